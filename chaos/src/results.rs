//! The directory of a run's results: the names in it, and how each is recognised by its contents.
//!
//! Invariants: once a directory is claimed it holds no result of an earlier run, so none can be taken for that of a run that fails or is
//! skipped; nothing in it is deleted or replaced unless [`tercet_testbed::owned`] finds it to be the harness's own.

use std::path::{Path, PathBuf};

use anyhow::Result;
use serde_json::Value;
use tercet_proto::topology::Topology;
use tercet_testbed::owned::{OutputDir, beginning};

use crate::history::FinalLog;
use crate::members::Members;
use crate::workload::JOURNAL;

/// The owner of the files.
pub(crate) const PROGRAM: &str = "tercet-chaos";
pub(crate) const HISTORY: &str = "history.jsonl";
pub(crate) const REPORT_JSON: &str = "report.json";
pub(crate) const REPORT_HTML: &str = "report.html";
pub(crate) const ADAPTER_LOG: &str = "adapter.log";
const FINAL: &str = "final.jsonl";
/// The nodes' output and topology files.
const NODES: &str = "nodes";
/// The nodes' data, unless the user names another directory.
pub const DATA: &str = "tercet-chaos-data";
/// The names that only the conformance suite writes, with [`DATA`] for its nodes.
pub const OF_CLIENTS: [&str; 2] = [ADAPTER_LOG, DATA];

/// No report or header line is longer.
const READ_LIMIT: u64 = 16 << 20;

/// A claimed directory.
#[derive(Debug)]
pub struct Results(OutputDir);

impl Results {
    /// Locks the directory and deletes the results of earlier runs. `more` are names that this run needs beyond the usual ones.
    ///
    /// # Errors
    /// Another run uses it, or a name is taken by a file of somebody else. Then nothing has been changed.
    pub fn claim(dir: &Path, more: &[&str]) -> Result<Self> {
        let members = Members::default_five();
        let mut variable = node_files(&members);
        // Every group of replicas that can differ from the rest.
        for group in 1..1_u32 << members.iter().len() {
            let chosen = members.iter().enumerate().filter(|(at, _)| (group >> at) & 1 == 1);
            variable.push(final_name(&chosen.map(|(_, member)| member.name.as_str()).collect::<Vec<_>>()));
        }
        let usual = [HISTORY, FINAL, REPORT_JSON, REPORT_HTML];
        let names: Vec<&str> =
            usual.iter().chain(more).copied().chain(variable.iter().map(String::as_str)).collect();
        let dir = OutputDir::claim(dir, PROGRAM, &names, is_result)?;
        dir.clear()?;
        Ok(Self(dir))
    }

    /// The files in it.
    pub fn files(&self) -> &OutputDir {
        &self.0
    }

    /// Creates the files for the nodes' output and topologies, and returns their directory.
    pub(crate) fn prepare_nodes(&self) -> Result<PathBuf> {
        for name in node_files(&Members::default_five()) {
            self.0.create_file(&name)?;
        }
        Ok(self.0.path().join(NODES))
    }

    /// Writes the final logs and reads them back, so that the stored files are judged.
    pub(crate) fn save_and_load(&self, logs: &[FinalLog]) -> Result<Vec<FinalLog>> {
        let mut loaded = Vec::new();
        for (at, log) in logs.iter().enumerate() {
            let replicas: Vec<&str> = log.replicas.iter().map(String::as_str).collect();
            let path = self.0.create_file(&if at == 0 { FINAL.to_owned() } else { final_name(&replicas) })?;
            log.save(&path)?;
            loaded.push(FinalLog::load(&path)?);
        }
        Ok(loaded)
    }
}

fn node_files(members: &Members) -> Vec<String> {
    members
        .iter()
        .flat_map(|member| ["toml", "log"].map(|kind| format!("{NODES}/{}.{kind}", member.name)))
        .collect()
}

/// The file of replicas that differ from the others.
fn final_name(replicas: &[&str]) -> String {
    format!("final-{}.jsonl", replicas.join("-"))
}

/// Whether a file has the contents that the harness writes under its name.
fn is_result(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if name == DATA {
        return is_data(path);
    }
    if !path.is_file() {
        return false;
    }
    let text = beginning(path, READ_LIMIT);
    let json = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
    let header = json(text.lines().next().unwrap_or_default());
    let is_header = |kind: &str| header["type"] == kind && header["journal"] == JOURNAL;
    let follows_a_start = || is_topology(&path.with_file_name(NODES).join("a1.toml"));
    match name {
        // A killed run may not have flushed the header.
        HISTORY => is_header("header") || text.is_empty() && follows_a_start(),
        FINAL => is_header("final"),
        REPORT_JSON => {
            let report = json(&text);
            ["scenario", "executable", "proofs", "verdict"].iter().all(|field| report.get(field).is_some())
        }
        REPORT_HTML => text.contains("<tr><th>processes killed</th>") && text.ends_with("</html>\n"),
        // The adapter may write anything. Only a measurement of throughput has no history.
        ADAPTER_LOG => {
            let history = beginning(&path.with_file_name(HISTORY), READ_LIMIT);
            let is_of_clients = |header: &str| json(header)["scenario"] == "clients";
            follows_a_start() && history.lines().next().is_none_or(is_of_clients)
        }
        _ if name.ends_with(".toml") => is_topology(path),
        _ if name.ends_with(".log") => {
            is_topology(&path.with_extension("toml")) && (text.is_empty() || text.contains("tercet"))
        }
        _ => {
            let replicas = header["replicas"].as_array().into_iter().flatten().filter_map(Value::as_str);
            is_header("final") && name == final_name(&replicas.collect::<Vec<_>>())
        }
    }
}

fn is_topology(path: &Path) -> bool {
    path.is_file()
        && Topology::parse(&beginning(path, READ_LIMIT))
            .is_ok_and(|topology| topology.cluster.name == "chaos")
}

/// Whether a directory holds nothing but the nodes' directories, their disk images and their certificates.
fn is_data(dir: &Path) -> bool {
    let members = Members::default_five();
    let is_known = |entry: std::io::Result<std::fs::DirEntry>| {
        let name = entry.map(|entry| entry.file_name().to_string_lossy().into_owned()).unwrap_or_default();
        let stem = name.strip_suffix(".img").unwrap_or(&name);
        let is_of_nodes = members.node(stem).is_some() || stem == "certs";
        stem == "probe" || is_of_nodes && is_topology(&dir.with_file_name(NODES).join("a1.toml"))
    };
    std::fs::read_dir(dir).is_ok_and(|mut entries| entries.all(is_known))
}
