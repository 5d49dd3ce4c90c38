//! The test bed of a benchmark: a floor, the nodes, and the channels that clients share. The nodes are five on this machine, or a
//! cluster that runs elsewhere (`elsewhere`).
//!
//! Invariants: floor and nodes use the same disk layer on the same file system; of a cluster elsewhere nothing is said that can only be
//! seen on its machines.

mod connect;
mod elsewhere;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use tercet_proto::client::{Client, ClientOptions};
use tercet_proto::topology::{DiskSetting, Topology};
use tercet_testbed::program::find_tercet;

use crate::WrongUsage;
use crate::conditions::Conditions;
use crate::figures::Floor;
use crate::floor;
use crate::guard::members::Members;
use crate::guard::{Guard, Target};
use crate::interrupt::or_signal;
use crate::nodes::{DEFAULT_NODES, InProcess, Nodes, Processes, grow, ready, topology};
use crate::preflight::free_bytes;
use crate::scratch;
use crate::settings::Settings;

pub(crate) use crate::progress::note;
pub(crate) use connect::ConnectArgs;
pub(crate) use elsewhere::ElsewhereArgs;

/// Arguments of every benchmark that runs nodes.
#[derive(Debug, Clone, Args)]
pub(crate) struct BedArgs {
    /// Raft groups of the cluster
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub(crate) groups: u32,
    /// Connections that the clients share
    #[arg(long, default_value_t = 4, value_name = "N")]
    pub(crate) channels: usize,
    /// Seconds for each of the two floors
    #[arg(long, default_value_t = 2.0, value_name = "SECONDS")]
    pub(crate) floor_seconds: f64,
    /// Where the nodes keep their data: a directory on the disk to be measured
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// How nodes and floor access the disk
    #[arg(long, value_enum, default_value_t = DiskArg::Auto)]
    disk: DiskArg,
    /// Whether nodes and load speak TLS; `cluster` takes `on,off` and measures both
    #[arg(long, value_enum, value_delimiter = ',', default_value = "off")]
    pub(crate) tls: Vec<Tls>,
    /// Run the five nodes in this process, for profilers
    #[arg(long, conflicts_with_all = ["tercet", "tls"])]
    pub(crate) in_process: bool,
    /// The `tercet` executable [default: that of $TERCET_BIN, else beside this one, else target/release/tercet]
    #[arg(long, value_name = "FILE")]
    pub(crate) tercet: Option<PathBuf>,
    /// Keep the nodes' data and output
    #[arg(long)]
    pub(crate) keep: bool,
    /// More arguments for `tercet serve`.
    #[arg(skip)]
    serve_flags: Vec<String>,
    /// The number of voters.
    #[arg(skip = DEFAULT_NODES)]
    voters: usize,
}

/// TLS, as an argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tls {
    /// Everybody speaks TLS
    On,
    /// Nobody does
    Off,
}

/// The disk layer, as an argument.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum DiskArg {
    /// io_uring, or portable where it is missing
    Auto,
    /// io_uring
    #[value(name = "io_uring")]
    IoUring,
    /// pwrite and fdatasync
    Portable,
}

impl DiskArg {
    /// The same as a setting of the topology.
    pub(crate) fn setting(self) -> DiskSetting {
        match self {
            Self::Auto => DiskSetting::Auto,
            Self::IoUring => DiskSetting::IoUring,
            Self::Portable => DiskSetting::Portable,
        }
    }
}

/// Running nodes, with the floor that their figures are compared with.
pub(crate) struct Bed {
    /// Where each node listens for clients, by its name.
    pub(crate) addresses: BTreeMap<String, String>,
    /// The nodes.
    pub(crate) nodes: Nodes,
    /// Clients, each with its own connection.
    pub(crate) channels: Vec<Client>,
    /// The floors; figures are given as multiples of the first.
    pub(crate) floors: Vec<Floor>,
    /// The leader of group 0 at the start, or at the last [`Bed::find_leader`].
    pub(crate) leader: String,
    /// The nodes' disk layer, as they describe it.
    pub(crate) disk: String,
    /// Guards the cases, and observes their conditions.
    pub(crate) guard: Guard,
    /// How the nodes were started or reached.
    pub(crate) settings: Settings,
    /// The name of a cluster elsewhere.
    cluster_name: String,
    /// Whether nodes and load speak TLS.
    has_tls: bool,
    /// Where the nodes have their data, if that is on this machine.
    data_dir: Option<PathBuf>,
}

impl Bed {
    /// The log of the node that led at the start; none if it is not on this machine.
    pub(crate) fn log_dir(&self) -> Option<PathBuf> {
        Some(self.data_dir.as_ref()?.join(&self.leader).join("log"))
    }

    /// Waits until the nodes agree on a leader, and notes it.
    pub(crate) async fn find_leader(&mut self) -> Result<()> {
        let client = self.channels.first().context("no channel")?;
        (self.leader, _) = ready(&mut self.nodes, &self.addresses, client).await?;
        Ok(())
    }

    /// Kills the leader's process for good, and waits for the next leader.
    pub(crate) async fn kill_leader(&mut self) -> Result<()> {
        self.find_leader().await?;
        self.nodes.kill(&self.leader)?;
        self.addresses.remove(&self.leader);
        self.find_leader().await
    }

    /// The nodes in words, as they were observed.
    pub(crate) fn describe(&self, seen: &Conditions) -> String {
        let (count, tls) = (seen.answering.len(), if self.has_tls { ", TLS" } else { "" });
        let started = if seen.absent.is_empty() { "five".to_owned() } else { count.to_string() };
        let nodes = match self.nodes {
            Nodes::Elsewhere => format!("cluster {} of {count} nodes elsewhere{tls}", self.cluster_name),
            Nodes::InProcess(_) => format!("{started} nodes (one process)"),
            Nodes::Processes(_) => format!("{started} nodes (processes{tls})"),
        };
        nodes + &seen.absence().map(|absence| format!(" ({absence})")).unwrap_or_default()
    }

    /// What is free on the nodes' disk; none if it is not on this machine.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        free_bytes(self.data_dir.as_ref()?).ok()
    }
}

impl BedArgs {
    /// The same with TLS, or without.
    pub(crate) fn with_tls(&self, tls: Tls) -> Self {
        Self { tls: vec![tls], ..self.clone() }
    }

    /// The same with these arguments for the nodes' processes.
    pub(crate) fn with_serve_flags(&self, serve_flags: Vec<String>) -> Self {
        Self { serve_flags, ..self.clone() }
    }

    /// The same with this many voters and groups.
    pub(crate) fn with_size(&self, voters: usize, groups: u32) -> Self {
        Self { groups, voters, ..self.clone() }
    }

    /// Whether the nodes speak TLS.
    pub(crate) fn speaks_tls(&self) -> bool {
        self.tls.first() == Some(&Tls::On)
    }

    /// The directory for data.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The arguments that can move a figure.
    pub(crate) fn settings(&self) -> Settings {
        let Self {
            groups,
            channels,
            floor_seconds,
            dir,
            disk,
            tls: _,
            in_process,
            tercet,
            keep: _,
            serve_flags: _,
            voters: _,
        } = self;
        let program = find_tercet(tercet.as_deref()).ok().filter(|_| !in_process);
        Settings::default()
            .with("groups", groups)
            .with("channels", channels)
            .with("floor-seconds", floor_seconds)
            .with("dir", dir.display())
            .with_choice("disk", disk)
            .with("tls", if self.speaks_tls() { "on" } else { "off" })
            .with("in-process", in_process)
            .with("tercet", program.map_or("-".to_owned(), |program| program.display().to_string()))
    }

    /// Checks the bounds of the arguments.
    pub(crate) fn check(&self) -> Result<()> {
        if self.tls.len() > 1 {
            bail!("--tls: only `cluster` measures several settings in one run");
        }
        if self.channels == 0 || self.groups == 0 {
            bail!("--channels and --groups: at least 1 each");
        }
        if !(self.floor_seconds > 0.0 && self.floor_seconds <= 86_400.0) {
            bail!("--floor-seconds {}: above 0, at most a day", self.floor_seconds);
        }
        Ok(())
    }

    /// Measures the floor, starts the nodes, runs `work`, and cleans up.
    pub(crate) fn run<T>(
        &self,
        entry_bytes: usize,
        work: impl AsyncFnOnce(&mut Bed) -> Result<T>,
    ) -> Result<T> {
        self.check().context(WrongUsage)?;
        let scratch = scratch::directory(&self.dir, "cluster")?;
        let done = self.run_in(scratch.path(), entry_bytes, work);
        scratch::end(scratch, self.keep, done)
    }

    fn run_in<T>(
        &self,
        dir: &Path,
        entry_bytes: usize,
        work: impl AsyncFnOnce(&mut Bed) -> Result<T>,
    ) -> Result<T> {
        note("measuring the floor");
        let disk = self.disk.setting();
        let floor = floor::measure(dir, disk, Duration::from_secs_f64(self.floor_seconds), entry_bytes)?;
        let mut topology = topology(disk)?;
        grow(&mut topology, self.voters)?;
        topology.cluster.groups = self.groups;
        let processes = match self.in_process {
            true => None,
            false => {
                let tercet = find_tercet(self.tercet.as_deref())?;
                Some(Processes::start(&topology, &tercet, dir, self.speaks_tls(), &self.serve_flags)?)
            }
        };
        // One thread for the load: more would compete with the nodes for the cores, and a single client would wake across threads.
        // Nodes in this process need workers.
        let mut runtime = match processes {
            Some(_) => tokio::runtime::Builder::new_current_thread(),
            None => tokio::runtime::Builder::new_multi_thread(),
        };
        let runtime = runtime.enable_all().build()?;
        runtime.block_on(or_signal(async {
            let nodes = match processes {
                Some(processes) => Nodes::Processes(Box::new(processes)),
                None => Nodes::InProcess(InProcess::start(&topology, dir).await?),
            };
            let mut bed = self.on(&topology, nodes, vec![floor.write, floor.append], dir).await?;
            let done = work(&mut bed).await?;
            bed.nodes.stop().await?;
            Ok(done)
        }))
    }

    async fn on(&self, topology: &Topology, mut nodes: Nodes, floors: Vec<Floor>, dir: &Path) -> Result<Bed> {
        let addresses: BTreeMap<_, _> =
            topology.nodes.iter().map(|node| (node.name.clone(), node.client.clone())).collect();
        let options = ClientOptions { certs: nodes.certs().cloned(), ..ClientOptions::default() };
        let channels = self.connect(&addresses.values().cloned().collect::<Vec<_>>(), &options)?;
        let (leader, disk) = ready(&mut nodes, &addresses, channels.first().context("no channel")?).await?;
        Ok(Bed {
            addresses,
            nodes,
            channels,
            floors,
            leader,
            disk,
            guard: Guard::new(Target::OwnNodes, Members::of_topology(topology, &options)?),
            settings: self.settings(),
            cluster_name: topology.cluster.name.clone(),
            has_tls: self.speaks_tls(),
            data_dir: Some(dir.to_path_buf()),
        })
    }

    /// Makes the clients that share the load.
    fn connect(&self, endpoints: &[String], options: &ClientOptions) -> Result<Vec<Client>> {
        let connect = |_| Ok(Client::connect(endpoints.to_vec(), options.clone())?);
        (0..self.channels).map(connect).collect()
    }
}
