//! Unpacks a release's cluster, and runs today's `tercet` on it.
//!
//! Invariants: addresses are free ones of this process; every process that is started here ends with its owner.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use tercet_proto::tls::Certs;
use tercet_proto::topology::{Node, Topology};
use tercet_testbed::child::{Child, Start};
use tercet_testbed::launcher::Launcher;
use tercet_testbed::metrics;
use tercet_testbed::processes::{Processes, TOPOLOGY_FILE};

use super::lists::releases;

/// How long one step may take on a busy machine.
const DEADLINE: Duration = Duration::from_secs(120);
const TERCET: &str = env!("CARGO_BIN_EXE_tercet");
/// In the unpacked folder, so that the user's own contexts stay out of it.
const CONTEXTS: &str = "contexts.toml";
/// Stands for a free address in `topology.template`.
const ADDRESS: &str = "@address@";
/// A directory below this level needs `--migrate`.
pub(super) const LOWEST_LEVEL: u16 = 5;

/// The archives of all releases, without `.tar.zst`.
pub(super) fn fixtures() -> Vec<PathBuf> {
    releases().iter().flat_map(|release| fixtures_of(release)).collect()
}

/// The archives of one release, without `.tar.zst`.
fn fixtures_of(release: &Path) -> Vec<PathBuf> {
    let stem = |name: &String| Some(release.join(name.strip_suffix(".tar.zst")?));
    let found: Vec<PathBuf> = names_in(release).iter().filter_map(stem).collect();
    assert!(!found.is_empty(), "{} has no archive", release.display());
    found
}

/// The names in a folder, sorted.
pub(super) fn names_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").file_name());
    let mut names: Vec<String> = entries.map(|name| name.into_string().expect("a name")).collect();
    names.sort();
    names
}

/// Repeats an attempt until it succeeds, and returns its last failure if the time is over.
pub(super) fn retry<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let deadline = Instant::now() + DEADLINE;
    let mut pause = Duration::from_millis(5);
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(pause),
            result => return result,
        }
        pause = (pause * 5 / 4).min(Duration::from_millis(500));
    }
}

/// The JSON values that follow each other in a text.
pub(super) fn json_values(text: &str) -> Result<Vec<Value>, String> {
    let values: Result<_, _> = serde_json::Deserializer::from_str(text).into_iter().collect();
    values.map_err(|error| format!("{error}: {text}"))
}

/// How a command has ended.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) code: Option<i32>,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

/// Commands run in the unpacked folder, and talk to the nodes that run.
pub(super) struct Cluster {
    nodes: Processes,
    pub(super) topology: Topology,
    /// Whether nodes start with `--migrate`: the directories were below [`LOWEST_LEVEL`] when they were unpacked.
    migrates: bool,
    folder: TempDir,
}

impl Cluster {
    pub(super) fn unpack(fixture: &Path) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let archive = File::open(fixture.with_extension("tar.zst")).expect("an archive");
        let archive = zstd::Decoder::new(archive).expect("a decoder");
        tar::Archive::new(archive).unpack(folder.path()).expect("the archive unpacks");

        let mut text = fs::read_to_string(folder.path().join("topology.template")).expect("a topology");
        while text.contains(ADDRESS) {
            let address = tercet_node::loopback::free_address().expect("a free address");
            text = text.replacen(ADDRESS, &address.to_string(), 1);
        }
        let path = folder.path().join("topology.toml");
        fs::write(&path, text).expect("the topology is written");
        let topology = Topology::load(&path).expect("the release's topology file is read");
        let launcher =
            Launcher::new(Start::InFolder(folder.path().into()), TERCET.into(), None).expect("a launcher");
        let nodes =
            Processes::with(launcher, &topology, folder.path(), vec![("TERCET_CONFIG", CONTEXTS.into())]);
        let mut cluster = Self { nodes, topology, migrates: false, folder };
        let is_old = |node: &Node| cluster.level_of(&node.name).is_some_and(|level| level < LOWEST_LEVEL);
        cluster.migrates = cluster.topology.nodes.iter().any(is_old);
        cluster
    }

    /// The level that a node's directory states. None: the node has not got its cluster's topology yet.
    pub(super) fn level_of(&self, name: &str) -> Option<u16> {
        let text = fs::read_to_string(self.path(name).join("TOPOLOGY")).ok()?;
        let level = text.lines().find_map(|line| line.strip_prefix("level = ")).expect("a level");
        Some(level.parse().expect("a number"))
    }

    /// Kills the nodes, moves their directories and flags into `lost`, and gives the cluster the new name that a restore needs.
    pub(super) fn lose(&mut self) {
        self.nodes.running.clear();
        fs::create_dir(self.path("lost")).expect("a folder");
        let names =
            self.topology.nodes.iter().flat_map(|node| [node.name.clone(), format!("{}.flags", node.name)]);
        for name in names.filter(|name| self.path(name).exists()) {
            fs::rename(self.path(&name), self.path("lost").join(&name)).expect("it is moved");
        }
        let renamed =
            self.read("topology.toml").replace("cluster = { name = \"", "cluster = { name = \"new-");
        fs::write(self.path("topology.toml"), renamed).expect("the topology is written");
        // A restored directory needs no migration.
        self.migrates = false;
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// The nodes that run, or all if none does.
    fn addressed(&self) -> impl Iterator<Item = &Node> {
        let running = &self.nodes.running;
        let is_addressed = |node: &&Node| running.is_empty() || running.contains_key(&node.name);
        self.topology.nodes.iter().filter(is_addressed)
    }

    /// The flags of a node, without `--migrate`. The file `NAME.flags` may have some.
    fn flags_of(&self, name: &str) -> String {
        let certs = if self.path("certs").exists() { format!("--certs certs/{name}") } else { String::new() };
        let flags = format!("{name}.flags");
        let flags = if self.path(&flags).exists() { self.read(&flags) } else { String::new() };
        format!("{certs} {flags}")
    }

    /// The command that runs a node, without `--migrate`.
    pub(super) fn serve_line(&self, name: &str) -> String {
        format!("serve --topology topology.toml --node {name} --data-dir {name} {}", self.flags_of(name))
    }

    /// Starts nodes, and waits until they serve.
    pub(super) fn start(&mut self, names: &[String]) -> Result<(), String> {
        for name in names {
            let flags = self.flags_of(name) + if self.migrates { " --migrate" } else { "" };
            let flags = Vec::from_iter(flags.split_whitespace().map(String::from));
            fs::write(self.nodes.log(name), "").expect("the log is emptied");
            self.nodes.start_node(name, TOPOLOGY_FILE, &flags).expect("the node starts");
        }
        for name in names {
            retry(|| {
                let is_decided =
                    self.log_of(name).contains("serving clients") || self.check_running().is_err();
                is_decided.then_some(()).ok_or_else(|| format!("{name} does not serve"))
            })?;
        }
        self.check_running()
    }

    pub(super) fn pause(&mut self, name: &str) {
        self.nodes.running.get_mut(name).expect("a running node").child.pause().expect("a signal");
    }

    pub(super) fn kill(&mut self, name: &str) {
        self.nodes.kill(name).expect("a running node");
    }

    /// Fails if a node has ended by itself.
    pub(super) fn check_running(&mut self) -> Result<(), String> {
        self.nodes.check().map_err(|error| error.to_string())
    }

    pub(super) fn run(&self, line: &str) -> Result<Ended, String> {
        let file = |name: &str| File::create(self.path(name)).expect("a file");
        let endpoints: Vec<&str> = self.addressed().map(|node| node.client.as_str()).collect();
        let process = Command::new(TERCET)
            .args(line.split_whitespace())
            .current_dir(self.folder.path())
            .env_remove("TERCET_CERTS")
            .env("TERCET_TRIAL", "1")
            .env("TERCET_CONFIG", CONTEXTS)
            .env("TERCET_ENDPOINT", endpoints.join(","))
            .stdin(Stdio::null())
            .stdout(file("command.out"))
            .stderr(file("command.err"))
            .spawn();
        let mut command = Child::own(line, process.expect("tercet starts"));
        let status = retry(|| command.ended().expect("a child").ok_or_else(|| "it does not end".into()))?;
        Ok(Ended { code: status.code(), stdout: self.read("command.out"), stderr: self.read("command.err") })
    }

    /// The metrics pages of all running nodes. `certs`: the folder of a client's certificates.
    pub(super) fn metrics(&self, certs: Option<&str>) -> Result<String, String> {
        let certs = certs.map(|folder| Certs::open(&self.path(folder)).expect("certificates").current());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let page = |address| runtime.block_on(metrics::page(address, certs.as_deref(), DEADLINE));
        let pages = self.addressed().filter_map(|node| node.metrics.as_deref()).map(page);
        pages.collect::<Result<_, _>>().map_err(|error| format!("{error:#}"))
    }

    fn log_of(&self, name: &str) -> String {
        fs::read_to_string(self.nodes.log(name)).unwrap_or_default()
    }

    /// What the nodes have last written.
    pub(super) fn logs(&self) -> String {
        let log = |node: &Node| {
            let text = self.log_of(&node.name);
            let lines: Vec<&str> = text.lines().collect();
            format!("--- {}\n{}\n", node.name, lines[lines.len().saturating_sub(15)..].join("\n"))
        };
        self.topology.nodes.iter().map(log).collect()
    }
}
