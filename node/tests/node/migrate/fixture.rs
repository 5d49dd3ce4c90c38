//! The unpacked cluster of commit 0160162, and the `tercet` command.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use tempfile::TempDir;
use tercet_proto::json::from_json;
use tercet_proto::topology::Topology;
use tercet_proto::v1;

use crate::support::free_address;

pub(super) const NODES: [&str; 5] = ["a1", "a2", "b1", "b2", "c1"];

pub(super) struct Fixture(TempDir);

impl Fixture {
    pub(super) fn unpack() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let packed = zstd::Decoder::new(&include_bytes!("../../fixtures/0160162/cluster.tar.zst")[..]);
        tar::Archive::new(packed.expect("a decoder")).unpack(dir.path()).expect("unpacked");
        Self(dir)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(super) fn old(&self) -> PathBuf {
        self.path("old")
    }

    pub(super) fn leave_out(&self, disks: &[&str]) {
        for disk in disks {
            std::fs::rename(self.old().join(disk), self.path(disk)).expect("moved");
        }
    }

    /// The old cluster's file, with free addresses and longer time-outs.
    pub(super) fn topology(&self) -> Topology {
        let mut topology = Topology::load(&self.path("topology.toml")).expect("the old topology file");
        // Two groups must keep their leaders on a machine that runs other tests.
        let timing = &mut topology.timing;
        (timing.heartbeat_ms, timing.election_min_ms, timing.election_max_ms) =
            (Some(200), Some(1_000), Some(2_000));
        for node in &mut topology.nodes {
            (node.peer, node.client) = (free_address(), free_address());
        }
        topology
    }

    pub(super) fn topology_file(&self) -> PathBuf {
        let path = self.path("free.toml");
        std::fs::write(&path, toml::to_string(&self.topology()).expect("TOML")).expect("written");
        path
    }

    pub(super) fn migrate(&self, new: &Path) -> Ran {
        tercet(&[&"migrate", &self.old(), &new, &"--json"])
    }

    /// Only for a node that must not start: it would run for ever.
    pub(super) fn serve(&self, node: &str, dir: &Path) -> Ran {
        tercet(&[
            &"serve",
            &"--trial",
            &"--topology",
            &self.topology_file(),
            &"--node",
            &node,
            &"--data-dir",
            &dir,
        ])
    }

    fn expected<M: prost::Message + Default>(&self, file: &str, message: &str) -> Vec<M> {
        let text =
            std::fs::read_to_string(self.path("expected").join(file)).expect("the old program's output");
        text.lines().map(|line| from_json(line, message).expect("a message")).collect()
    }

    pub(super) fn journals(&self) -> Vec<v1::Journal> {
        self.expected("journals.ndjson", "tercet.v1.Journal")
    }

    pub(super) fn entries(&self, journal: &str) -> Vec<v1::StoredEntry> {
        self.expected(&format!("entries.{journal}.ndjson"), "tercet.v1.StoredEntry")
    }

    pub(super) fn balances(&self, journal: &str) -> Vec<v1::Balance> {
        self.expected(&format!("balances.{journal}.ndjson"), "tercet.v1.Balance")
    }
}

/// Length and time of the last change of a directory and everything in it.
pub(super) fn files(dir: &Path) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let metadata = std::fs::metadata(dir).expect("there");
    let mut found =
        BTreeMap::from([(dir.to_path_buf(), (metadata.len(), metadata.modified().expect("a time")))]);
    for entry in std::fs::read_dir(dir).into_iter().flatten() {
        found.extend(files(&entry.expect("an entry").path()));
    }
    found
}

/// The first segment of a node's log, which holds all of the fixture's.
pub(super) fn first_segment(dir: &Path) -> std::fs::File {
    std::fs::File::options().read(true).write(true).open(dir.join("log/00000001.seg")).expect("a segment")
}

/// Damages the first log entry that holds a text.
pub(super) fn flip_bit_in(dir: &Path, text: &str) {
    let (segment, mut bytes) = (first_segment(dir), vec![0; 2 << 20]);
    segment.read_exact_at(&mut bytes, 0).expect("read");
    let at = bytes.windows(text.len()).position(|found| found == text.as_bytes()).expect("the text");
    segment.write_all_at(&[bytes[at] ^ 1], at as u64).expect("written");
}

pub(super) fn replace_in(path: &Path, from: &str, to: &str) {
    let text = std::fs::read_to_string(path).expect("a text");
    assert!(text.contains(from), "{text}");
    std::fs::write(path, text.replacen(from, to, 1)).expect("written");
}

/// How the command has ended.
#[derive(Debug)]
pub(super) struct Ran {
    code: Option<i32>,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

pub(super) fn command(arguments: &[&dyn AsRef<OsStr>]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tercet"));
    command.args(arguments.iter().map(|argument| argument.as_ref()));
    command
}

pub(super) fn tercet(arguments: &[&dyn AsRef<OsStr>]) -> Ran {
    let output = command(arguments).output().expect("the program runs");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    Ran { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

impl Ran {
    #[track_caller]
    pub(super) fn exits(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{self:?}");
        self
    }

    #[track_caller]
    pub(super) fn succeeds(self) -> Self {
        self.exits(0)
    }

    #[track_caller]
    pub(super) fn says(self, part: &str) -> Self {
        assert!(self.stderr.contains(part), "{part:?} is not in {self:?}");
        self
    }

    pub(super) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout).expect("one JSON object")
    }
}
