//! What `tercet migrate` refuses.

use std::fs::File;

use tercet_storage::disk::{DiskChoice, open_directory};
use tercet_storage::index::Index;
use tercet_storage::{LogOptions, LogRecord, SegmentLog};

use super::fixture::{Fixture, files, flip_bit_in, replace_in, tercet};

#[test]
fn new_must_be_empty_and_apart_from_old() {
    let fixture = Fixture::unpack();
    let (old, link, used) = (fixture.old(), fixture.path("link"), fixture.path("expected"));
    std::os::unix::fs::symlink(&old, &link).expect("a link");
    let before = files(&fixture.path(""));
    for new in [
        &old,
        &old.join("new"),
        &link.join("disk-1/x/y"),
        &fixture.path("none/../old/new"),
        &fixture.path(""),
    ] {
        fixture.migrate(new).exits(2).says("apart from");
    }
    fixture.migrate(&used).exits(2).says("not empty");
    fixture.migrate(&fixture.path("topology.toml")).exits(2).says("no folder");
    for (old, why) in
        [(old.join("disk-1"), "one node's"), (used, "no node directory"), (fixture.path("x"), "no such")]
    {
        tercet(&[&"migrate", &old, &fixture.path("new")]).exits(2).says(why);
    }
    assert_eq!(files(&fixture.path("")), before);
}

#[test]
fn a_running_node_and_a_second_migration_are_refused() {
    let fixture = Fixture::unpack();
    let (new, other) = (fixture.path("new"), fixture.path("other"));
    std::fs::create_dir(&other).expect("made");
    let being_written = File::open(&other).expect("there");
    being_written.lock().expect("locked");
    fixture.migrate(&other).exits(1).says("another `tercet migrate`");
    let running = File::open(fixture.old().join("disk-5/LOCK")).expect("there");
    running.lock().expect("locked");
    fixture.migrate(&new).exits(1).says("disk-5").says("still running");
    assert!(!new.exists());
}

#[test]
fn directories_that_may_lack_entries_are_refused() {
    type Harm = fn(&Fixture);
    let rows: [(Harm, &str); 6] = [
        (|fixture| fixture.leave_out(&["disk-2", "disk-3", "disk-4"]), "directory that counts: a1, c1"),
        (
            |fixture| {
                fixture.leave_out(&["disk-2", "disk-3"]);
                std::fs::remove_dir_all(fixture.old().join("disk-4/log")).expect("removed");
            },
            "disk-4 does not count",
        ),
        (
            |fixture| {
                fixture.leave_out(&["disk-2", "disk-3"]);
                let node = fixture.old().join("disk-4/NODE");
                let text = std::fs::read_to_string(&node).expect("a text");
                let bound = text.lines().find(|line| line.starts_with("incarnation")).expect("a line");
                replace_in(&node, bound, "incarnation = 7");
            },
            "does not know node b2 by this directory",
        ),
        (
            |fixture| {
                (1..=5).for_each(|disk| flip_bit_in(&fixture.old().join(format!("disk-{disk}")), "k-17"))
            },
            "in every directory",
        ),
        (
            |fixture| replace_in(&fixture.old().join("disk-3/NODE"), "cluster_id = \"", "cluster_id = \"0"),
            "different clusters",
        ),
        (
            |fixture| replace_in(&fixture.old().join("disk-3/NODE"), "format = 1", "format = 2"),
            "newer version",
        ),
    ];
    for (harm, why) in rows {
        let fixture = Fixture::unpack();
        harm(&fixture);
        fixture.migrate(&fixture.path("new")).exits(78).says(why);
        assert!(!fixture.path("new").exists(), "{why}");
    }
}

#[test]
fn a_checkpoint_that_contradicts_the_logs_ends_the_migration() {
    // The index' tag, a byte of its first value in group 0, and what is said: the chain hash, the debits, the applied index.
    for (tag, at, code, why) in
        [(b'J', 20, 5, "chain of journal"), (b'B', 0, 5, "balances"), (b'M', 12, 78, "lacks it")]
    {
        let fixture = Fixture::unpack();
        let index = Index::open(&fixture.old().join("disk-5/index")).expect("an index");
        let mut first = None;
        let mut take = |key: &[u8], value: &[u8]| first.replace((key.to_vec(), value.to_vec())).is_some();
        index.scan_prefix(&[0, 0, 0, 0, tag], &mut take).expect("read");
        let (key, mut value) = first.expect("a value");
        value[at] ^= 1;
        index.commit(vec![(key, Some(value))]).expect("written");
        drop(index);
        let new = fixture.path("new");
        fixture.migrate(&new).exits(code).says("index of disk-5").says(why);
        fixture.serve("a1", &new.join("a1")).exits(78).says("not finished");
    }
}

/// Adds an entry with this payload to group 1 of an old node.
fn extend_log(fixture: &Fixture, disk: &str, tag: u8, payload: &'static [u8]) {
    let disk = open_directory(&fixture.old().join(disk).join("log"), DiskChoice::Portable).expect("a disk");
    let (log, _) = SegmentLog::open(disk, LogOptions { segment_bytes: 16 << 20, ..LogOptions::default() })
        .expect("a log");
    let last = log.state(1).last.expect("an entry");
    let record =
        LogRecord { index: last.index + 1, term: last.term, leader: 0, tag, payload: payload.into() };
    log.append(1, vec![record], Box::new(drop)).expect("taken");
    log.close();
}

#[test]
fn copies_of_a_log_entry_that_differ_end_the_migration() {
    let fixture = Fixture::unpack();
    extend_log(&fixture, "disk-2", 0, b"");
    extend_log(&fixture, "disk-3", 0, b"other");
    fixture.migrate(&fixture.path("new")).exits(5).says("disk-2 and disk-3 hold different ones");
}

#[test]
fn a_repeat_notices_that_the_old_cluster_has_gone_on() {
    let fixture = Fixture::unpack();
    let new = fixture.path("new");
    fixture.migrate(&new).succeeds();
    let before = files(&new);
    tercet(&[&"migrate", &new, &fixture.path("again")]).exits(78).says("today's format");
    extend_log(&fixture, "disk-2", 0, b"");
    fixture.migrate(&new).exits(2).says("another state of this cluster");
    assert_eq!(files(&new), before);
}
