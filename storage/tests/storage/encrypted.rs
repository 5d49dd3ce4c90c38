//! A log with a key: it answers like a plain one, refuses other keys, and tells tampering from rot.

use tercet_storage::cipher::Key;
use tercet_storage::disk::{Disk as _, PowerLoss, SimDisk};
use tercet_storage::format::{BLOCK_BYTES, BatchHeader, HEADER_BYTES, HeaderError, Kind, ROW_BYTES};
use tercet_storage::inspect::{decrypt_payload, inspect_disk};
use tercet_storage::{ClosedLog, Held, LogError, LogOptions, LogRecord, LostRecord, SegmentLog};

use crate::harness::{ENCRYPTED, Stepped, all, ignore, key, point, record, records, small};
use crate::repair::{batches, place_of};

/// Changes bytes, but not their CRC: the CRC's polynomial.
const SAME_CRC: [u8; 5] = [0x41, 0x06, 0x71, 0xdb, 0x01];
const LOST: [LostRecord; 1] = [LostRecord::Entry { index: 3, term: Some(1), payload_crc: None }];

fn options() -> LogOptions {
    LogOptions { segment_bytes: 64 << 10, cache_bytes: 0, store: Some(ENCRYPTED), ..small() }
}

fn history() -> Vec<LogRecord> {
    records(0..40, 1, 2_000)
}

/// [`history`], whose first entries are in a sealed segment.
fn filled(options: LogOptions) -> (SimDisk, Stepped) {
    let disk = SimDisk::new(1);
    let mut stepped = Stepped::open(&disk, options).unwrap();
    stepped.log.append(1, history(), ignore()).unwrap();
    stepped.confirm();
    (disk, stepped)
}

fn reopen(disk: &SimDisk) -> Stepped {
    Stepped::open(&disk.power_loss(1, PowerLoss::LosesAll), options()).unwrap()
}

fn change(disk: &SimDisk, pattern: &[u8]) {
    let (header, at) = place_of(disk, 1, 3);
    disk.damage(header.segment, |bytes| {
        bytes[at + 9..].iter_mut().zip(pattern).for_each(|(byte, by)| *byte ^= by)
    });
}

/// Makes every CRC of the log right again, as a forger would.
fn renew_crcs(disk: &SimDisk) {
    let mut previous_crc = 0;
    for batch in inspect_disk(disk).unwrap().batches {
        disk.damage(batch.header.segment, |bytes| {
            let bytes = &mut bytes[batch.header.block as usize * BLOCK_BYTES..];
            for (number, record) in batch.records.iter().flatten().enumerate() {
                let mut row = record.row;
                row.crc = crc32fast::hash(&bytes[row.offset as usize..][..row.length as usize]);
                row.encode(&mut bytes[HEADER_BYTES + number * ROW_BYTES..]);
            }
            let (header, check) = BatchHeader::decode_keyed(bytes).unwrap();
            let table_crc = crc32fast::hash(&bytes[HEADER_BYTES..][..header.table_bytes() as usize]);
            let encoded = BatchHeader { table_crc, previous_crc, ..header }.encode_keyed(check);
            bytes[..HEADER_BYTES].copy_from_slice(&encoded);
            previous_crc = crc32fast::hash(&encoded[12..]);
        });
    }
}

/// Entry 3 is lost and not served. Once it is restored, the log is whole, also after a restart.
fn restore(disk: &SimDisk, mut stepped: Stepped) {
    assert_eq!(stepped.log.lost(1), LOST);
    assert_eq!(stepped.log.held(1, 3, Some(1)), Ok(Held::Faulty));
    stepped.log.restore(1, LogRecord { leader: 0, ..history()[3].clone() }, ignore()).unwrap();
    stepped.confirm();
    let again = reopen(disk);
    for log in [&stepped.log, &again.log] {
        assert_eq!(log.lost(1), []);
        assert_eq!(log.read(1, 3..4, 0).unwrap()[0].payload, history()[3].payload);
    }
    assert_eq!(again.log.key().unwrap().tamperings(), 0);
}

#[test]
fn an_encrypted_batch_byte_by_byte() {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let disk = SimDisk::new(1);
    let mut stepped = Stepped::open(&disk, options()).unwrap();
    stepped.log.append(9, vec![record(7, 3, &b"abc"[..])], ignore()).unwrap();
    stepped.confirm();
    let (header, at) = place_of(&disk, 9, 7);
    let image = disk.image(header.segment).unwrap();
    let (batch, stored) = (&image[header.block as usize * BLOCK_BYTES..], &image[at..at + 19]);
    assert_eq!(hex(&batch[96..104]), "0100000000000000", "algorithm, number of the key");
    assert_eq!(hex(&batch[104..128]), "45e6c6e62259a1921cfb108662cf08fc0000000000000000", "key check");
    assert_eq!(hex(stored), "d0b22144a8c00cdc332a1da2aea778745da23b", "ciphertext, tag");
    let rows = inspect_disk(&disk).unwrap().batches.into_iter().flat_map(|batch| batch.records.unwrap());
    let row = rows.map(|record| record.row).find(|row| row.kind == Kind::Entry).unwrap();
    assert_eq!((row.length, row.crc, header.payload_bytes), (19, crc32fast::hash(stored), 19));
    assert_eq!(decrypt_payload(&key(), &header, &row, stored.to_vec()), Some(b"abc".to_vec()));

    assert_eq!(BatchHeader::decode(batch), Err(HeaderError::Inconsistent));
    let (decoded, check) = BatchHeader::decode_keyed(batch).unwrap();
    assert_eq!(decoded.encode_keyed(check), batch[..HEADER_BYTES]);
}

#[test]
fn it_answers_like_a_plain_log_and_stores_no_payload() {
    let answers = [LogOptions { store: small().store, ..options() }, options()].map(|options| {
        let (disk, mut stepped) = filled(options.clone());
        let log = stepped.log.clone();
        // An index is written twice: the first batch is still in flight when its entry is replaced.
        log.append(1, records(40..42, 2, 100), ignore()).unwrap();
        stepped.driver.rest(stepped.now_us);
        log.truncate_after(1, Some(point(40, 2)), ignore()).unwrap();
        log.append(1, vec![record(41, 3, vec![0; 100]), record(42, 3, Vec::new())], ignore()).unwrap();
        let waiting = log.unfinished_bytes();
        stepped.confirm();
        let shows = |image: Vec<u8>| image.windows(8).any(|window| window == b"of term ");
        let shown = disk.segments().unwrap().iter().any(|file| shows(disk.image(file.number).unwrap()));
        assert_eq!(shown, log.key().is_none());
        let again = Stepped::open(&disk.power_loss(1, PowerLoss::LosesAll), options).unwrap();
        let read = [&log, &again.log].map(|log| {
            let held = [2, 3].map(|term| log.held(1, 41, Some(term)));
            (all(log, 1).unwrap(), log.read(1, 0..9, 4_000).unwrap(), log.payload_bytes(1, 2..99), held)
        });
        (read, waiting, log.unfinished_bytes())
    });
    assert_eq!(answers[0], answers[1]);
    assert_eq!((answers[1].1, answers[1].2), (300, 0));
}

#[test]
fn a_wrong_key_is_refused_and_changes_nothing() {
    let (encrypted, plain) = (filled(options()).0, filled(small()).0);
    // Damage does not hide the key.
    let first = &batches(&encrypted)[0];
    encrypted.damage(first.segment, |bytes| bytes[104] ^= 1);
    for (disk, key) in
        [(&encrypted, None), (&encrypted, Some(Key::from_bytes([2; 32]))), (&plain, Some(key()))]
    {
        let events = disk.events();
        let opened = SegmentLog::open_keyed(Box::new(disk.clone()), options(), key.as_ref(), &mut |_| {
            panic!("the log is judged")
        });
        assert!(opened.is_err_and(|error| error.is_wrong_key()));
        let read = ClosedLog::read_disk_keyed(Box::new(disk.clone()), key.as_ref());
        assert!(read.and_then(|log| log.unwrap().read(1, 3)).is_err_and(|error| error.is_wrong_key()));
        assert_eq!((disk.events(), key.map_or(0, |key| key.tamperings())), (events, 0));
    }
    let closed = |key: Option<Key>| ClosedLog::read_disk_keyed(Box::new(encrypted.clone()), key.as_ref());
    let (without, with) = (closed(None).unwrap().unwrap(), closed(Some(key())).unwrap().unwrap());
    assert!(without.is_encrypted() && without.report() == with.report());
    assert_eq!(with.read(1, 3), Ok(Some(history()[3].clone())));
}

#[test]
fn a_repair_must_match_the_crc_that_rot_has_left() {
    let (disk, _) = filled(options());
    change(&disk, &[1]);
    let stepped = Stepped::open(&disk, options()).unwrap();
    let refused = stepped.log.restore(1, record(3, 1, vec![7; 2_000]), ignore());
    assert_eq!(refused, Err(LogError::NotTheLostEntry { group: 1, index: 3, field: "payload" }));
    assert_eq!(stepped.log.key().unwrap().tamperings(), 0);
    restore(&disk, stepped);
}

/// The CRC that a forger has written must not keep the real entry out.
#[test]
fn tampering_is_found_at_the_start_and_repaired() {
    let (disk, _) = filled(options());
    change(&disk, &[1]);
    renew_crcs(&disk);
    assert!(inspect_disk(&disk).unwrap().findings.iter().all(|finding| !finding.verdict.is_rot()));
    let stepped = Stepped::open(&disk, options()).unwrap();
    assert!(stepped.report.findings[0].detail.contains("tampering"), "{:?}", stepped.report);
    assert_eq!(stepped.log.key().unwrap().tamperings(), 1);
    restore(&disk, stepped);
}

#[test]
fn tampering_is_found_by_a_read_or_the_scrubber_and_repaired() {
    for scrubs in [false, true] {
        let (disk, stepped) = filled(options());
        change(&disk, &SAME_CRC);
        if scrubs {
            let found = stepped.log.scrubber().step(u64::MAX).unwrap().findings;
            assert!(found[0].finding.detail.contains("tampering") && found[0].lost == [(1, 3)], "{found:?}");
        } else {
            assert_eq!(stepped.log.read(1, 3..4, 0), Err(LogError::Rot { group: 1, index: 3 }));
        }
        assert_eq!(stepped.log.key().unwrap().tamperings(), 1);
        restore(&disk, stepped);
    }
}
