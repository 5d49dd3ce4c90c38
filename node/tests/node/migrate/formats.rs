//! Every command that meets an older or a newer format names it, exits with 78, and leaves the directory alone.

use std::os::unix::fs::FileExt as _;
use std::path::Path;

use tercet_storage::StoreId;
use tercet_storage::format::HEADER_BYTES;
use tercet_storage::index::Index;

use super::fixture::{Fixture, Ran, files, first_segment, replace_in, tercet};

fn assert_refused(ran: Ran, parts: &[&str]) {
    let ran = parts.iter().fold(ran.exits(78), |ran, part| ran.says(part));
    for advice in ["damaged", "empty", "member replace"] {
        assert!(!ran.stderr.contains(advice), "{ran:?}");
    }
}

/// `dir` is that of node a1.
fn assert_all_refuse(fixture: &Fixture, dir: &Path, parts: &[&str]) {
    let folder = dir.parent().expect("a folder");
    let before = files(folder);
    let commands = [
        fixture.serve("a1", dir),
        tercet(&[&"dev", &"--once", &"--data-dir", &folder, &"--topology", &fixture.topology_file()]),
        tercet(&[&"inspect", &dir]),
        tercet(&[&"inspect", &dir.join("log")]),
        tercet(&[&"epoch", &"show", &dir]),
        tercet(&[&"epoch", &"restore", &dir]),
        tercet(&[
            &"rejoin",
            &"--data-dir",
            &dir,
            &"--discard",
            &"--endpoint",
            &crate::support::free_address(),
        ]),
        tercet(&[&"salvage", &dir, &"--certificate", &fixture.path("position.json")]),
    ];
    commands.into_iter().for_each(|ran| assert_refused(ran, parts));
    assert_eq!(files(folder), before);
}

#[test]
fn a_directory_of_0160162_is_sent_to_migrate() {
    let fixture = Fixture::unpack();
    let (dir, parts) = (fixture.old().join("disk-1"), ["older format", "0160162", "tercet migrate"]);
    assert_all_refuse(&fixture, &dir, &parts);
    std::fs::remove_file(dir.join("NODE")).expect("removed");
    assert_all_refuse(&fixture, &dir, &parts);
}

#[test]
fn a_newer_format_is_named_with_its_file() {
    let fixture = Fixture::unpack();
    let new = fixture.path("new");
    fixture.migrate(&new).succeeds();
    tercet(&[&"dev", &"--once", &"--data-dir", &new, &"--topology", &fixture.topology_file()]).succeeds();
    let dir = new.join("a1");
    for (file, today, newer, named) in [
        ("NODE", "format = 1", "format = 2", "NODE has format 2"),
        ("NODE", "starts", "more = 1\nstarts", "NODE has further fields"),
        ("EPOCH", "format = 1", "format = 2", "EPOCH has format 2"),
        ("TOPOLOGY", "format = 1", "format = 2", "TOPOLOGY has format 2"),
        ("TOPOLOGY", "level = 5", "level = 99", "level 99"),
    ] {
        replace_in(&dir.join(file), today, newer);
        assert_all_refuse(&fixture, &dir, &["newer format", "newer version", named]);
        replace_in(&dir.join(file), newer, today);
    }

    let (segment, mut header) = (first_segment(&dir), [0; HEADER_BYTES]);
    segment.read_exact_at(&mut header, 0).expect("read");
    let mut newer = header;
    newer[12] = 2;
    let crc = crc32fast::hash(&newer[12..]);
    newer[8..12].copy_from_slice(&crc.to_le_bytes());
    segment.write_all_at(&newer, 0).expect("written");
    assert_all_refuse(&fixture, &dir, &["newer version", "00000001.seg has format version 2"]);
    segment.write_all_at(&header, 0).expect("written");

    let store = std::fs::read_to_string(dir.join("log/STORE")).expect("a note");
    let open = || {
        Index::open_of(&dir.join("index"), StoreId::parse(store.trim()).expect("an id")).expect("an index")
    };
    let meta = b"\0\0\0\0M";
    open().commit(vec![(meta.to_vec(), Some(vec![99]))]).expect("written");
    assert_refused(fixture.serve("a1", &dir), &["newer version", "index has format version 99"]);
    assert_eq!(open().get(meta).expect("read"), Some(vec![99]), "the index is not rebuilt");
}
