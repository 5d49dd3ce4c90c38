//! Runs one step on a cluster, measures it, and checks its counts.
//!
//! Invariants: a command reaches only the benchmark's own cluster, whatever the user's variables and contexts say; the writing of inputs
//! and the checks are not measured.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::{Consistency, GetStatementRequest};
use tercet_testbed::child::last_lines;
use tercet_testbed::launcher::write_topology;
use tercet_testbed::processes::Processes;

use super::cases::{Amount, Check, Step, Work};
use super::clients::Adapter;
use super::inputs::{self, JOURNAL};
use super::report::{Cost, Spent};
use crate::bed::Bed;
use crate::clearing::bank;
use crate::nodes::{Nodes, Usage};
use crate::switch::journal::Journal;

/// The topology for a restore: the same nodes under another name.
const NEW_TOPOLOGY: &str = "new.toml";
/// The nodes are at rest when they use at most one tick of CPU time in this period.
const REST: Duration = Duration::from_millis(50);
const REST_CPU_SECONDS: f64 = 0.015;
const REST_PATIENCE: Duration = Duration::from_secs(10);

/// A cluster with a default journal, and a directory in which the commands run.
pub(super) struct Stage<'a> {
    pub(super) bed: &'a mut Bed,
    tercet: &'a Path,
    dir: &'a Path,
    journal: Journal,
    payments: usize,
}

/// GNU time and the command below it. Dropping it kills both.
struct Group(tokio::process::Child);

impl Drop for Group {
    fn drop(&mut self) {
        // A child that was waited for has no id.
        if let Some(pid) = self.0.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
            let _ = kill_process_group(pid, Signal::KILL);
        }
    }
}

impl<'a> Stage<'a> {
    pub(super) async fn new(
        bed: &'a mut Bed,
        tercet: &'a Path,
        dir: &'a Path,
        payments: usize,
    ) -> Result<Self> {
        let journal = Journal::create(bed, JOURNAL).await?;
        let mut stage = Self { bed, tercet, dir, journal, payments };
        let mut topology = stage.processes()?.topology.clone();
        topology.cluster.name = "restored".to_owned();
        write_topology(&topology, &dir.join(NEW_TOPOLOGY))?;
        stage.nodes_at_rest().await?;
        Ok(stage)
    }

    pub(super) async fn measure(&mut self, step: &Step) -> Result<Cost> {
        let out = format!("{}.out", step.name);
        if let Work::Tercet(line) = step.work {
            let mut inputs = line.split(' ').filter_map(|word| word.strip_prefix('@'));
            inputs.try_for_each(|input| inputs::write(self.dir, input, self.payments))?;
        }
        let mut adapter = match step.work {
            Work::Client(load) => Some(
                Adapter::warmed_up(load, step.name, self.tercet, &self.endpoints(), self.payments).await?,
            ),
            _ => None,
        };
        let head = self.head().await?;
        let before = self.nodes_at_rest().await?;
        let processes = self.processes()?;
        processes.running.keys().try_for_each(|name| Usage::reset_peak(processes.pid(name)?))?;

        let spent = match step.work {
            Work::Tercet(words) => self.command(words, &out).await?,
            Work::Client(_) => {
                adapter.as_mut().context("no adapter")?.load("measured", self.payments).await?
            }
            Work::GrpcStatement => self.grpc_statement().await?,
            Work::Fill => {
                self.journal.fill(Kind::Payment, 0..self.payments).await.map(|()| self.unmeasured())?
            }
            Work::Restore => self.restore().await.map(|()| self.unmeasured())?,
        };
        let nodes_cpu_seconds = self.nodes_at_rest().await? - before;
        let cost = Cost::new(&spent, nodes_cpu_seconds, self.bed.nodes.peak_mebibytes()?);

        let new_entries = self.head().await?.saturating_sub(head);
        let is_booked = adapter.is_none() || new_entries == spent.payments;
        ensure!(is_booked, "{} payments were acknowledged, and {new_entries} are booked", spent.payments);
        step.checks.iter().try_for_each(|check| self.check(check, &out, new_entries))?;
        Ok(cost)
    }

    fn unmeasured(&self) -> Spent {
        Spent { payments: self.payments, ..Spent::default() }
    }

    fn processes(&mut self) -> Result<&mut Processes> {
        let Nodes::Processes(processes) = &mut self.bed.nodes else { bail!("the nodes are no processes") };
        Ok(processes)
    }

    /// The leader's address comes first.
    fn endpoints(&self) -> Vec<&str> {
        let mut nodes = Vec::from_iter(&self.bed.addresses);
        nodes.sort_by_key(|(name, _)| **name != self.bed.leader);
        nodes.into_iter().map(|(_, address)| address.as_str()).collect()
    }

    async fn head(&self) -> Result<usize> {
        let journal =
            Box::pin(self.journal.client(0).get_journal(JOURNAL, Consistency::Linearizable)).await?;
        Ok(usize::try_from(journal.head.unwrap_or_default().seq)?)
    }

    /// Waits for the nodes' work in the background, so that it counts for the step that has caused it. Returns their CPU seconds so far.
    async fn nodes_at_rest(&self) -> Result<f64> {
        let cpu_seconds = || {
            let usage = self.bed.nodes.usage()?;
            anyhow::Ok(usage.iter().map(|(_, node)| node.cpu_seconds_since(&Usage::default())).sum::<f64>())
        };
        let begin = Instant::now();
        loop {
            let before = cpu_seconds()?;
            tokio::time::sleep(REST).await;
            let now = cpu_seconds()?;
            if now - before <= REST_CPU_SECONDS || begin.elapsed() > REST_PATIENCE {
                return Ok(now);
            }
        }
    }

    /// Runs a command, with its standard output in the file `out`. GNU time starts it, because the kernel counts the memory of a parent
    /// in its child's peak.
    async fn command(&self, line: &str, out: &str) -> Result<Spent> {
        let mut command = tokio::process::Command::new("time");
        command.args(["-f", "%U %S %M", "-o", "usage"]).arg(self.tercet);
        for word in line.split(' ') {
            if word == "{hash}" {
                command.arg(self.field("day-seal.out", "/day_hash")?.as_str().context("no day hash")?);
            } else {
                command.arg(word.trim_start_matches('@'));
            }
        }
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("TERCET_"))
        {
            command.env_remove(name);
        }
        command.env("TERCET_ENDPOINT", self.endpoints().join(",")).env("TERCET_JOURNAL", JOURNAL);
        command.env("TERCET_CONFIG", "no-contexts.toml").env("TMPDIR", self.dir);
        let file = |name: &str| File::create(self.dir.join(name));
        command.current_dir(self.dir).stdin(Stdio::null()).stdout(file(out)?).stderr(file("errors")?);

        let begin = Instant::now();
        let mut group = Group(command.process_group(0).spawn().context("starting GNU time")?);
        let (status, took) = (group.0.wait().await?, begin.elapsed());
        ensure!(status.success(), "tercet {line}: {status}: {}", last_lines(&self.said(out)?));
        let usage: Vec<f64> = fs::read_to_string(self.dir.join("usage"))?
            .split_whitespace()
            .map(str::parse)
            .collect::<Result<_, _>>()?;
        let [user, system, peak_kib] = usage[..] else { bail!("`time` is not GNU time") };
        Ok(Spent {
            payments: self.payments,
            took,
            cpu_seconds: user + system,
            peak_mib: Some(peak_kib / 1_024.0),
        })
    }

    async fn grpc_statement(&self) -> Result<Spent> {
        let request =
            GetStatementRequest { journal: JOURNAL.to_owned(), account: bank(0), ..Default::default() };
        let (before, begin) = (Usage::of(std::process::id())?, Instant::now());
        let payments = Box::pin(self.journal.client(0).statement(&request, &|_| ())).await?.lines.len();
        let (took, after) = (begin.elapsed(), Usage::of(std::process::id())?);
        ensure!(payments == self.payments, "the statement has {payments} lines");
        Ok(Spent { payments, took, cpu_seconds: after.cpu_seconds_since(&before), peak_mib: None })
    }

    async fn restore(&mut self) -> Result<()> {
        let (names, old) = (Vec::from_iter(self.bed.addresses.keys().cloned()), self.dir.join("old"));
        let (data, topology) = (self.processes()?.dir.clone(), self.dir.join(NEW_TOPOLOGY));
        names.iter().try_for_each(|name| self.bed.nodes.kill(name))?;
        fs::create_dir(&old)?;
        self.command("restore plan --from store --key-file backup.key --topology new.toml", "plan.out")
            .await?;
        for name in &names {
            let line = format!("restore run plan.json --node {name} --data-dir new --key-file backup.key");
            self.command(&line, "run.out").await?;
            fs::rename(data.join(name), old.join(name))?;
            fs::rename(self.dir.join("new"), data.join(name))?;
            self.processes()?.start_node(name, &topology.to_string_lossy(), &[])?;
        }
        self.bed.find_leader().await
    }

    /// The output in this file, and then the last command's standard error.
    fn said(&self, file: &str) -> Result<String> {
        Ok(fs::read_to_string(self.dir.join(file))? + &fs::read_to_string(self.dir.join("errors"))?)
    }

    /// A field of the last line of JSON that has it, in this file or on standard error.
    fn field(&self, file: &str, pointer: &str) -> Result<Value> {
        let text = self.said(file)?;
        let find = |line| serde_json::from_str::<Value>(line).ok()?.pointer(pointer).cloned();
        text.lines().rev().find_map(find).with_context(|| format!("no {pointer} in: {}", last_lines(&text)))
    }

    fn check(&self, check: &Check, out: &str, new_entries: usize) -> Result<()> {
        let (seen, amount) = match *check {
            Check::NewEntries(amount) => (new_entries, amount),
            Check::Printed(text, amount) => (occurrences(&self.dir.join(out), text)?, amount),
            Check::Written(path, text, amount) => (occurrences(&self.dir.join(path), text)?, amount),
            Check::Field(pointer, amount) => (serde_json::from_value(self.field(out, pointer)?)?, amount),
        };
        let is_right = match amount {
            Amount::Each => seen == self.payments,
            Amount::AtLeastEach => seen >= self.payments,
            Amount::Exactly(count) => seen == count,
        };
        ensure!(is_right, "a count is wrong: {check:?} has found {seen}");
        Ok(())
    }
}

/// How often a text stands in a file, or in the files below a directory.
fn occurrences(path: &Path, text: &str) -> Result<usize> {
    if path.is_dir() {
        return fs::read_dir(path)?.map(|entry| occurrences(&entry?.path(), text)).sum();
    }
    let mut file = BufReader::new(File::open(path).with_context(|| path.display().to_string())?);
    let (mut line, mut count) = (Vec::new(), 0);
    while file.read_until(b'\n', &mut line)? > 0 {
        count += String::from_utf8_lossy(&line).matches(text).count();
        line.clear();
    }
    Ok(count)
}
