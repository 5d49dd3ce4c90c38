//! A cluster that runs elsewhere: nothing is started, and only what a client can see is measured.
//!
//! Invariants: the floor is the round trip of a small call to the leader, because the disks of other machines cannot be seen from here;
//! memory, CPU and log counters of the nodes are left out.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::{ArgGroup, Args};
use tercet_proto::client::Client;

use super::{Bed, BedArgs, ConnectArgs};
use crate::WrongUsage;
use crate::figures::{Floor, Latency};
use crate::guard::members::Members;
use crate::guard::{Guard, Target};
use crate::interrupt::or_signal;
use crate::load::{nanos, new_histogram};
use crate::nodes::{Nodes, ready};
use crate::progress::note;
use crate::settings::Settings;

/// Calls before the measured ones.
const WARM_UP: usize = 20;

/// Arguments of benchmarks that can use a cluster elsewhere.
#[derive(Debug, Clone, Args)]
#[command(group(
    ArgGroup::new("elsewhere")
        .args(["endpoints", "context"])
        .multiple(true)
        .conflicts_with_all(["tercet", "in_process", "dir", "disk", "tls", "groups", "keep"])
))]
pub(crate) struct ElsewhereArgs {
    #[command(flatten)]
    connect: ConnectArgs,
}

impl ElsewhereArgs {
    /// Runs `work` on the cluster elsewhere, if one was named, else on nodes of `bed`'s own.
    pub(crate) fn run<T>(
        &self,
        bed: &BedArgs,
        entry_bytes: usize,
        work: impl AsyncFnOnce(&mut Bed) -> Result<T>,
    ) -> Result<T> {
        if !self.connect.is_given() {
            return bed.run(entry_bytes, work);
        }
        bed.check().context(WrongUsage)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(or_signal(async {
            let mut bed = self.bed(bed).await?;
            work(&mut bed).await
        }))
    }

    async fn bed(&self, args: &BedArgs) -> Result<Bed> {
        let (endpoints, options) = self.connect.resolve()?;
        let (members, topology) = Members::discover(&endpoints, &options).await?;
        let channels = args.connect(&endpoints, &options).context("--endpoints")?;
        let first = channels.first().context("no channel")?;
        let addresses: BTreeMap<_, _> =
            members.iter().map(|member| (member.name.clone(), member.endpoint.clone())).collect();
        let mut nodes = Nodes::Elsewhere;
        let (leader, disk) = ready(&mut nodes, &addresses, first).await?;
        let address = addresses.get(&leader).context("the leader is not in the topology")?;
        note("measuring the round trip to the leader");
        let floor = round_trip(first, address, Duration::from_secs_f64(args.floor_seconds)).await?;
        Ok(Bed {
            addresses,
            nodes,
            channels,
            floors: vec![floor],
            leader,
            disk,
            guard: Guard::new(Target::Running, members),
            settings: Settings::default()
                .with("endpoints", endpoints.join(","))
                .with("groups", topology.groups)
                .with("channels", args.channels)
                .with("floor-seconds", args.floor_seconds)
                .with("tls", if options.certs.is_some() { "on" } else { "off" }),
            cluster_name: topology.cluster_name,
            has_tls: options.certs.is_some(),
            data_dir: None,
        })
    }
}

/// Asks the leader for its status, one call at a time.
async fn round_trip(client: &Client, leader: &str, time: Duration) -> Result<Floor> {
    let mut histogram = new_histogram()?;
    for _ in 0..WARM_UP {
        client.status(leader).await.context("asking the leader for its status")?;
    }
    let begin = Instant::now();
    while begin.elapsed() < time {
        let sent = Instant::now();
        client.status(leader).await.context("asking the leader for its status")?;
        histogram.saturating_record(nanos(sent.elapsed()));
    }
    Ok(Floor {
        name: "round trip of a status call to the leader".to_owned(),
        seconds: begin.elapsed().as_secs_f64(),
        latency: Latency::of(&histogram),
    })
}
