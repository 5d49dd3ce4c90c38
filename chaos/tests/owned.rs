//! The rule of `tercet_testbed::owned`: a program replaces only what an earlier, finished or dead run of its own has written.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use tercet_testbed::owned::{OutputDir, OutputFile, beginning};

const RECORD: &str = ".program-files";

fn is_ours(path: &Path) -> bool {
    beginning(path, 4) == "ours"
}

fn claim(dir: &Path) -> io::Result<OutputDir> {
    OutputDir::claim(dir, "program", &["report", "log", "data"], is_ours)
}

fn finished_run(dir: &Path) {
    let run = claim(dir).unwrap();
    run.write("report", b"ours: a report").unwrap();
    fs::write(run.create_file("log").unwrap(), "a log").unwrap();
    fs::write(run.create_dir("data").unwrap().join("segment"), "entries").unwrap();
}

#[test]
fn what_a_finished_run_has_written_is_replaced_and_cleared() {
    let dir = tempfile::tempdir().unwrap();
    finished_run(dir.path());
    finished_run(dir.path());
    claim(dir.path()).unwrap().clear().unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn a_changed_file_stays_the_users_after_a_run_that_did_not_need_its_name() {
    let dir = tempfile::tempdir().unwrap();
    finished_run(dir.path());
    fs::write(dir.path().join("report"), "ours: a report, with notes").unwrap();
    OutputDir::claim(dir.path(), "program", &["log"], is_ours).unwrap().clear().unwrap();
    assert_eq!(claim(dir.path()).unwrap_err().kind(), ErrorKind::AlreadyExists);
}

#[test]
fn what_the_user_has_changed_since_is_refused() {
    let changes: [fn(&Path); 6] = [
        |dir| fs::write(dir.join("report"), "ours: a report, with notes").unwrap(),
        |dir| fs::write(dir.join("log"), "A log").unwrap(),
        |dir| fs::write(dir.join("data/notes"), "").unwrap(),
        |dir| fs::write(dir.join(RECORD), "notes").unwrap(),
        |dir| {
            let record = fs::read_to_string(dir.join(RECORD)).unwrap();
            fs::write(dir.join(RECORD), record.replace(" report", " ../report")).unwrap();
        },
        |dir| {
            fs::rename(dir.join("report"), dir.join("kept")).unwrap();
            std::os::unix::fs::symlink("kept", dir.join("report")).unwrap();
        },
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        finished_run(dir.path());
        change(dir.path());
        assert_eq!(claim(dir.path()).unwrap_err().kind(), ErrorKind::AlreadyExists, "case {case}");
    }
}

#[test]
fn what_a_dead_run_was_writing_is_replaced_unless_the_user_has_overwritten_it() {
    for (text, is_replaced) in [("ours: half a log", true), ("", true), ("notes", false)] {
        let dir = tempfile::tempdir().unwrap();
        let run = claim(dir.path()).unwrap();
        fs::write(run.create_file("log").unwrap(), text).unwrap();
        // A run that is killed leaves the record as it is now.
        let record = fs::read(dir.path().join(RECORD)).unwrap();
        drop(run);
        fs::write(dir.path().join(RECORD), record).unwrap();
        assert_eq!(claim(dir.path()).is_ok(), is_replaced, "{text}");
    }
}

#[test]
fn a_living_run_keeps_others_out() {
    let dir = tempfile::tempdir().unwrap();
    let _run = claim(dir.path()).unwrap();
    assert_eq!(claim(dir.path()).unwrap_err().kind(), ErrorKind::ResourceBusy);
    let file = || OutputFile::claim(&dir.path().join("trace"), "program", is_ours);
    let _writing = file().unwrap();
    assert_eq!(file().unwrap_err().kind(), ErrorKind::ResourceBusy);
}

#[test]
fn contents_decide_for_a_single_file_and_only_the_record_for_a_directory() {
    for (text, is_own) in [("ours: a report", true), ("notes", false)] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("report");
        fs::write(&path, text).unwrap();
        assert_eq!(OutputFile::claim(&path, "program", is_ours).is_ok(), is_own, "{text}");
        assert_eq!(claim(dir.path()).unwrap_err().kind(), ErrorKind::AlreadyExists, "{text}");
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }
}
