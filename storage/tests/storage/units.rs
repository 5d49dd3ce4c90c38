//! The bytes of a unit: golden files, and what a reader makes of every damaged one.

use std::sync::Arc;

use bytes::Bytes;
use tercet_storage::LogRecord;
use tercet_storage::archive::{
    Archive, Cluster, Codec, Head, Limits, Start, UnitBuilder, UnitId, verify_unit,
};
use tercet_storage::folder::{Folder, SimFolder};

use crate::archive::complete;

/// Each part of a file begins a line.
const PLAIN: &str = "\
    544552434554554e0100000007000000164cf1ca8391532e4f239c556c0c195800000000000000000000000000000000\
    0000000000000000000000000000000000000000000000004cf1e331\
    9220d8950000000000000000000000000200000031000000310000000000000000000000000000000000000002070000\
    006d656d62657273010000000000000003000000000000000000000000\
    22d0a35e00000000020000000000000001000000230000002300000001000000000000000300000000000000010e0000\
    0066697273742070726f706f73616c\
    544552434554554e0100000007000000164cf1ca8391532e4f239c556c0c195800000000000000000000000000000000\
    0000000000000000000000000000000000000000000000000200000000000000ef32f24b8ede543f481d1387a3b7b445\
    f309dc6bb5caafe7751dc75372df3ba615000000000000000000000002000000020000001c0000009220d89500000000\
    000000000000000002000000310000003100000022d0a35e000000000200000000000000010000002300000023000000\
    000000000000000000000000000000000100000000000000010000000000000000000000000000000000000000000000\
    02070000006d656d6265727304010000fe9e9dd0";
const COMPRESSED: &str = "\
    544552434554554e0100000007000000164cf1ca8391532e4f239c556c0c19580300000000000000ef32f24b8ede543f\
    481d1387a3b7b445f309dc6bb5caafe7751dc75372df3ba6044a330a\
    af56611301000000030000000000000001000000790000001e00000028b52ffd2079ad00005802000400016400000061\
    6203009f9b060c3c002c\
    544552434554554e0100000007000000164cf1ca8391532e4f239c556c0c19580300000000000000ef32f24b8ede543f\
    481d1387a3b7b445f309dc6bb5caafe7751dc75372df3ba60300000000000000f14f622db5b8b6cd22aa9115a6589622\
    257dc4fd290fe56c6deadea254acbe1064000000000000000100000001000000010000001c000000af56611301000000\
    030000000000000001000000790000001e00000003000000000000000200000000000000000000000000000000000000\
    0000000002070000006d656d62657273d8000000ad67289d";
const TERMS: &str = "\
    3c000000544552434554544d010000000700000073475cb40a568e8da8a045ced110137e000000000000000000000000\
    0000000002070000006d656d626572739de93b11\
    5800000000000000000000000200000000000000ef32f24b8ede543f481d1387a3b7b445f309dc6bb5caafe7751dc753\
    72df3ba615000000000000000000000000000000000000000000000001000000000000000100000000000000d68525f4";
const OWNER: &str =
    "tercet archive 1\nincarnation 42\ncluster 164cf1ca8391532e4f239c556c0c1958\ncrc ebc0af48\n";
const FIRST_ID: &str = "ef32f24b8ede543f481d1387a3b7b445f309dc6bb5caafe7751dc75372df3ba6";
const SECOND_ID: &str = "f14f622db5b8b6cd22aa9115a6589622257dc4fd290fe56c6deadea254acbe10";

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

/// The golden units.
pub(crate) fn images() -> Vec<Vec<u8>> {
    vec![unhex(PLAIN), unhex(COMPRESSED)]
}

/// The golden `TERMS`.
pub(crate) fn terms_image() -> Vec<u8> {
    unhex(TERMS)
}

fn sample() -> Vec<LogRecord> {
    let record = |index, term, leader, tag, payload: Vec<u8>| LogRecord {
        index,
        term,
        leader,
        tag,
        payload: payload.into(),
    };
    vec![
        record(0, 0, 0, 2, b"members".to_vec()),
        record(1, 1, 3, 0, Vec::new()),
        record(2, 1, 3, 1, b"first proposal".to_vec()),
        record(3, 2, 4, 1, b"ab".repeat(50)),
    ]
}

fn start() -> Start {
    Start { cluster: Cluster::named(b"cluster"), group: 7, first: 0, previous: UnitId::NONE, origin: None }
}

fn build(records: &[LogRecord], codec: Codec, block_bytes: usize) -> (Vec<u8>, Head) {
    let mut builder = UnitBuilder::new(Vec::new(), start(), codec, block_bytes).unwrap();
    records.iter().for_each(|record| builder.push(record).unwrap());
    builder.finish().unwrap()
}

fn records_of(unit: &[u8]) -> Vec<LogRecord> {
    let head = verify_unit(unit).unwrap();
    (0..head.blocks.len()).flat_map(|number| head.read_block(unit, number).unwrap()).collect()
}

#[test]
fn the_files_of_an_archive_are_the_golden_ones() {
    let folder = Arc::new(SimFolder::new(0));
    let archive =
        Archive::open(folder.clone(), Limits { block_bytes: 40, ..Limits::default() }, "42").unwrap();
    archive.claim(start().cluster).unwrap();
    let unit = complete(archive.write_next(7, 2, Codec::Plain).unwrap(), &sample()).unwrap().0;
    assert_eq!(unit.id.unwrap().to_string(), FIRST_ID);
    assert_eq!(folder.paths(), ["archive/7/0-2.unit", "archive/7/TERMS", "archive/OWNER"]);
    let files: Vec<_> = folder.paths().iter().map(|path| folder.read(path).unwrap()).collect();
    assert_eq!(files, [unhex(PLAIN), unhex(TERMS), OWNER.into()]);
}

/// What zstd writes may change with its version, so a compressed unit is pinned only for reading.
#[test]
fn the_golden_units_are_read() {
    let [plain, compressed] = [PLAIN, COMPRESSED].map(unhex);
    assert_eq!([records_of(&plain), records_of(&compressed)].concat(), sample());
    let head = Head::read(&compressed).unwrap();
    assert_eq!((head.start.previous.to_string(), head.id.to_string()), (FIRST_ID.into(), SECOND_ID.into()));
    assert_eq!((head.start.origin.as_ref(), head.codec), (sample().first(), Codec::Zstd));
}

#[test]
fn the_id_ignores_leaders_and_storage_and_nothing_else() {
    let id = |change: fn(&mut LogRecord), codec, block_bytes| {
        let mut records = sample();
        change(&mut records[3]);
        let (unit, head) = build(&records, codec, block_bytes);
        assert_eq!(records_of(&unit), records);
        head.id
    };
    let usual = id(|_| (), Codec::Plain, 40);
    assert_eq!(id(|record| record.leader = 0, Codec::Zstd, 1), usual);
    assert_ne!(id(|record| record.term += 1, Codec::Plain, 40), usual);
    assert_ne!(id(|record| record.tag += 1, Codec::Plain, 40), usual);
    assert_ne!(id(|record| record.payload = Bytes::from(b"ba".repeat(50)), Codec::Plain, 40), usual);
}

#[test]
fn every_flipped_bit_and_every_other_length_is_noticed() {
    for unit in images() {
        for bit in 0..unit.len() * 8 {
            let mut damaged = unit.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(verify_unit(&damaged).is_err(), "bit {bit}");
        }
        assert!((0..unit.len()).all(|length| verify_unit(&unit[..length]).is_err()));
        assert!(verify_unit(&[&unit[..], &[0]].concat()).is_err());
        assert!(verify_unit(&[&unit[..], &unit[..]].concat()).is_err());
    }
}

#[test]
fn a_builder_refuses_a_gap_and_an_empty_unit() {
    let mut builder = UnitBuilder::new(Vec::new(), start(), Codec::Plain, 40).unwrap();
    assert!(builder.push(&sample()[1]).is_err());
    assert!(builder.finish().is_err());
}
