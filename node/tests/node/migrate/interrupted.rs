//! A migration that is killed is never served, and the same command finishes it.

use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use tercet_node::identity::format::UNFINISHED_MIGRATION;

use super::fixture::{Fixture, NODES, command, files, tercet};
use crate::support::PATIENCE;

fn assert_not_served(fixture: &Fixture, new: &Path) {
    let before = files(new);
    for dir in [new.join("a1"), new.join("c1"), new.join(UNFINISHED_MIGRATION).join("a1")] {
        fixture.serve("a1", &dir).exits(78).says("is not finished").says("tercet migrate");
    }
    tercet(&[&"dev", &"--once", &"--data-dir", &new]).exits(78).says("is not finished");
    assert_eq!(files(new), before);
}

fn assert_finished_as(new: &Path, whole: &Path) {
    let names = |dir: &Path| -> Vec<_> {
        let paths = files(dir).into_keys().filter(|path| path.parent() == Some(dir));
        paths.filter_map(|path| Some(path.file_name()?.to_owned())).collect()
    };
    assert_eq!(names(new), names(whole));
    for file in ["receipts.csv", "migration.json"] {
        assert_eq!(
            std::fs::read(new.join(file)).expect("there"),
            std::fs::read(whole.join(file)).expect("there")
        );
    }
}

#[test]
fn a_killed_migration_is_repeated() {
    let fixture = Fixture::unpack();
    let (new, whole, before) = (fixture.path("new"), fixture.path("whole"), files(&fixture.old()));
    fixture.migrate(&whole).succeeds();
    let work = new.join(UNFINISHED_MIGRATION);
    // In the order in which they are made. Each run starts on what the one before has left.
    for stage in ["", "a1/log", "c1/log/STORE", "receipts.csv"] {
        let mut child =
            command(&[&"migrate", &fixture.old(), &new]).stdout(Stdio::null()).spawn().expect("it runs");
        let deadline = Instant::now() + PATIENCE;
        while !work.join(stage).exists()
            && child.try_wait().expect("a child").is_none()
            && Instant::now() < deadline
        {
            std::thread::yield_now();
        }
        child.kill().expect("killed");
        child.wait().expect("it has ended");
        // It may have been faster than the signal.
        if work.exists() {
            assert_not_served(&fixture, &new);
        }
    }
    fixture.migrate(&new).succeeds();
    assert_finished_as(&new, &whole);
    assert_eq!(files(&fixture.old()), before);
}

/// The renames at the end are too quick to be hit by a signal, so each state between two of them is made by hand.
#[test]
fn a_migration_that_was_killed_while_it_published_writes_no_directory_again() {
    let fixture = Fixture::unpack();
    let new = fixture.path("new");
    fixture.migrate(&new).succeeds();
    let (work, directories) =
        (new.join(UNFINISHED_MIGRATION), NODES.map(|node| files(&new.join(node).join("log"))));
    let names = [&NODES[..], &["receipts.csv", "migration.json"]].concat();
    for published in 0..=names.len() {
        std::fs::create_dir(&work).expect("made");
        for name in &names[published..] {
            std::fs::rename(new.join(name), work.join(name)).expect("moved");
        }
        assert_not_served(&fixture, &new);
        fixture.migrate(&new).succeeds();
        assert!(!work.exists() && names.iter().all(|name| new.join(name).exists()), "{published}");
        assert_eq!(NODES.map(|node| files(&new.join(node).join("log"))), directories);
    }
}
