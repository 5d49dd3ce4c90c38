//! Finds out what a cluster consists of, and watches its nodes during a case.
//!
//! Invariants: it only reads; a node that does not answer is a finding, not an error.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::future::join_all;
use tercet_proto::client::ClientOptions;
use tercet_proto::tls::Certs;
use tercet_proto::topology::{Topology, is_loopback, reachable_from};
use tercet_proto::v1;

use super::metrics::Counters;
use super::report::{Cluster, Declared, Event, Node, NodeFigures};
use super::samples::{self, Sample, Samples};
use crate::WrongUsage;
use crate::guard::members::{Member, Members};
use crate::nodes::metrics_page;

/// The pause between two statuses of a node under load.
const PAUSE: Duration = Duration::from_millis(50);
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// A node that is watched.
struct Watched {
    node: Member,
    /// The address of its metrics, or why there is none.
    metrics: Result<String, &'static str>,
    /// Its status after the last case.
    last: Option<Sample>,
}

/// Watches the nodes of one cluster.
pub(super) struct Observer {
    cluster: Members,
    certs: Option<Arc<Certs>>,
    cluster_name: String,
    group: u32,
    members: Vec<Watched>,
    origin: Instant,
}

/// A node's metrics, and when they were read.
type Scrape = Result<(Counters, Instant)>;

/// The nodes before a case.
pub(super) struct Before {
    samples: Vec<Option<Sample>>,
    scrapes: Vec<Scrape>,
}

/// The nodes in a case.
pub(super) struct Seen {
    pub(super) leader: Option<String>,
    pub(super) nodes: Vec<NodeFigures>,
    pub(super) events: Vec<Event>,
}

impl Before {
    /// What is free on each node's disk, in the cluster's order.
    pub(super) fn free_bytes(&self) -> impl Iterator<Item = Option<f64>> {
        self.scrapes.iter().map(|scrape| scrape.as_ref().ok()?.0.free_bytes)
    }
}

impl Observer {
    /// Begins to watch the members of a cluster, and describes it. `topology` must be that cluster's.
    pub(super) async fn begin(
        members: &Members,
        info: &v1::TopologyInfo,
        options: &ClientOptions,
        topology: Option<&Topology>,
        journal: &str,
    ) -> Result<(Self, Cluster)> {
        topology.map_or(Ok(()), |file| ensure_same(file, info)).context("--topology").context(WrongUsage)?;
        let watched = |(member, node): (&Member, &v1::NodeInfo)| Watched {
            node: member.clone(),
            metrics: metrics_address(topology, node),
            last: None,
        };
        let observer = Self {
            members: members.iter().zip(&info.nodes).map(watched).collect(),
            cluster: members.clone(),
            certs: options.certs.clone(),
            cluster_name: info.cluster_name.clone(),
            group: 0,
            origin: Instant::now(),
        };
        let nodes = info.nodes.iter().zip(observer.sample_all().await).map(|(node, sample)| Node {
            name: node.name.clone(),
            zone: node.zone.clone(),
            site: node.site.clone(),
            incarnation: sample.map(|sample| sample.process.0.to_string()),
            host: None,
        });
        let cluster = Cluster {
            name: info.cluster_name.clone(),
            id: members.cluster_id().to_owned(),
            has_tls: options.certs.is_some(),
            groups: info.groups,
            journal: journal.to_owned(),
            group: 0,
            nodes: nodes.collect(),
            declared: topology.map(declared),
        };
        Ok((observer, cluster))
    }

    /// Watches this group from now on.
    pub(super) async fn follow(&mut self, group: u32) {
        self.group = group;
        let samples = self.sample_all().await;
        self.members.iter_mut().zip(samples).for_each(|(member, sample)| member.last = sample);
    }

    async fn sample(&self, member: &Watched) -> Option<Sample> {
        let sent = Instant::now();
        let status = self.cluster.status(&member.node).await?;
        let call_ms = sent.elapsed().as_secs_f64() * 1e3;
        let group = status.groups.into_iter().find(|group| group.group == self.group).unwrap_or_default();
        Some(Sample {
            at_ms: self.origin.elapsed().as_secs_f64() * 1e3,
            call_ms,
            process: (status.incarnation, status.start),
            leads: group.leader_id == member.node.id,
            group,
        })
    }

    async fn sample_all(&self) -> Vec<Option<Sample>> {
        join_all(self.members.iter().map(|member| self.sample(member))).await
    }

    async fn scrape(&self, member: &Watched) -> Scrape {
        let address = member.metrics.as_ref().map_err(|why| anyhow!(*why))?;
        let page = metrics_page(address, self.certs.as_ref().map(|certs| certs.current()).as_deref()).await?;
        Ok((Counters::parse(&page, &self.cluster_name, &member.node.name)?, Instant::now()))
    }

    async fn scrape_all(&self) -> Vec<Scrape> {
        join_all(self.members.iter().map(|member| self.scrape(member))).await
    }

    /// Looks at the nodes, when their group has a leader.
    pub(super) async fn before(&self) -> Result<Before> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let (samples, scrapes) = tokio::join!(self.sample_all(), self.scrape_all());
            // The leader itself may be out of this machine's reach, and others forward to it.
            if samples.iter().flatten().any(|sample| sample.group.leader_id != 0) {
                return Ok(Before { samples, scrapes });
            }
            ensure!(Instant::now() < deadline, "no node has named a leader for {LEADER_TIMEOUT:?}");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Watches the nodes during some work.
    pub(super) async fn watch<T>(&mut self, before: Before, work: impl Future<Output = T>) -> (T, Seen) {
        let mut during = vec![Vec::new(); self.members.len()];
        // Once more, because a node that does not answer has held up the first reading. Rates would count that time.
        let again = self.members.iter().zip(before.scrapes).map(async |(member, first)| match first {
            Ok(_) => self.scrape(member).await,
            failed => failed,
        });
        let first_scrapes = join_all(again).await;
        let sampling = join_all(self.members.iter().zip(&mut during).map(async |(member, into)| {
            loop {
                into.extend(self.sample(member).await);
                tokio::time::sleep(PAUSE).await;
            }
        }));
        let (mut work, mut sampling) = (Box::pin(work), Box::pin(sampling));
        let done = tokio::select! {
            done = &mut work => done,
            // A cluster without members has nothing to sample.
            _ = &mut sampling => work.await,
        };
        drop(sampling);
        let (after, scrapes) = tokio::join!(self.sample_all(), self.scrape_all());
        let all: Vec<Samples> = (self.members.iter_mut().zip(before.samples).zip(during).zip(after))
            .map(|(((member, before), during), after)| Samples {
                node: member.node.name.clone(),
                earlier: std::mem::replace(&mut member.last, after.clone()),
                before,
                during,
                after,
            })
            .collect();
        let leader = samples::leader(&all);
        let nodes = self.members.iter().zip(&all).zip(first_scrapes.into_iter().zip(scrapes));
        let nodes = nodes.map(|((member, samples), (first, last))| {
            let rates = first.and_then(|(first, begin)| {
                let (last, end) = last?;
                ensure!(!samples.has_restarted(), "it was started again, and counts from zero");
                Ok(last.since(&first, (end - begin).as_secs_f64()))
            });
            NodeFigures {
                no_metrics: rates.as_ref().err().map(|error| format!("{error:#}")),
                metrics: rates.ok(),
                ..samples::figures(member.node.id, samples, leader)
            }
        });
        let (leader, events) = (leader.map(|leader| leader.node.clone()), samples::events(&all));
        (done, Seen { leader, nodes: nodes.collect(), events })
    }
}

/// An error if the file describes another cluster. It may lack members that came later.
fn ensure_same(file: &Topology, info: &v1::TopologyInfo) -> Result<()> {
    let (named, name) = (&file.cluster.name, &info.cluster_name);
    ensure!(named == name, "it describes the cluster {named:?}, and the endpoints are of {name:?}");
    for node in &info.nodes {
        if file.node(&node.name).is_some_and(|known| known.id != node.id || known.zone != node.zone) {
            bail!("it has another id or zone for {:?} than the cluster", node.name);
        }
    }
    Ok(())
}

fn metrics_address(topology: Option<&Topology>, node: &v1::NodeInfo) -> Result<String, &'static str> {
    let known =
        topology.ok_or("--topology was not given")?.node(&node.name).ok_or("--topology lacks the node")?;
    let address = reachable_from(
        known.metrics.as_ref().ok_or("--topology has no metrics address for it")?,
        &node.client,
    );
    if is_loopback(&address) && !is_loopback(&node.client) {
        return Err("its metrics listen on its own loopback address");
    }
    Ok(address)
}

fn declared(topology: &Topology) -> Vec<Declared> {
    let zones = || topology.zones.iter().map(|zone| &zone.name);
    let pairs = zones().flat_map(|from| zones().filter(move |to| *to != from).map(move |to| (from, to)));
    let of = |(from, to): (&String, &String)| {
        Some(Declared { zones: [from.clone(), to.clone()], round_trip_ms: topology.rtt_ms(from, to)? })
    };
    pairs.filter_map(of).collect()
}
