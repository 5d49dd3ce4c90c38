//! Probes the lines to the other voters, and collects what they say of theirs. [`super::promptness`] judges the results.
//!
//! Invariants: probes have connections of their own, so they neither wait behind entries nor hold up a heartbeat; one is under way for each peer;
//! their results concern only who leads, which journals are indexed, and what operators are told.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tercet_proto::v1;
use tokio::time::{Instant, sleep, timeout};

use super::Replica;
use super::promptness::{Losses, Measured, Probed, Report, Verdict, Window, judge};
use crate::raft::network::transport::Transport;
use crate::raft::runtime::random_fraction;

/// The pause between two probes of a line, and that while some are late or unanswered. Each is varied widely, so that it keeps no step with a fault.
const CALM_PAUSE: Duration = Duration::from_millis(400);
const ALERT_PAUSE: Duration = Duration::from_millis(100);
/// So often, a probe is larger than a packet of Ethernet. These sizes take turns, and the last exceeds a jumbo frame.
const LARGE_EVERY: Duration = Duration::from_secs(1);
const LARGE_BYTES: [usize; 4] = [1_600, 1_600, 1_600, 9_100];
static PADDING: [u8; 9_100] = [0; 9_100];
/// For how long a peer's report counts.
const REPORT_LASTS: Duration = Duration::from_secs(3);
/// For how long it counts where it tells of a lossy line: the next one may need several attempts.
const LOSS_LASTS: Duration = Duration::from_secs(15);

#[derive(Default)]
struct Known {
    window: Window,
    losses: Losses,
    report: Option<(Instant, Report)>,
    /// Whether it was busy applying when it sent that report.
    is_busy: bool,
    /// When the first of the probes was sent that have had no answer since.
    silent_since: Option<Instant>,
}

impl Known {
    fn measured(&self) -> Measured {
        Measured { late: self.window.late(), bad_seconds: self.losses.bad_seconds() }
    }
}

/// What is known of the line to each peer, and of that peer's lines.
#[derive(Default)]
pub(super) struct Probes(Mutex<BTreeMap<u64, Known>>);

impl Probes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The verdict of the node `own` on these voters. `is_loaded`: its work explains its delays.
    pub(super) fn verdict(&self, own: u64, voters: &BTreeSet<u64>, is_loaded: bool) -> Verdict {
        let known = self.lock();
        let current = known.iter().filter_map(|(node, known)| {
            let (at, mut report) = known.report.clone()?;
            let age = at.elapsed();
            report.retain(|_, line| age < if line.is_lossy() { LOSS_LASTS } else { REPORT_LASTS });
            (!report.is_empty()).then_some((*node, report))
        });
        let own_report = known.iter().map(|(node, known)| (*node, known.measured())).collect();
        judge(voters, &current.chain([(own, own_report)]).collect(), is_loaded.then_some(own))
    }

    /// Whether at least half of the voters that answer are busy applying.
    pub(super) fn are_peers_busy(&self) -> bool {
        let known = self.lock();
        let current = known
            .values()
            .filter(|known| known.report.as_ref().is_some_and(|(at, _)| at.elapsed() < REPORT_LASTS));
        2 * current.clone().filter(|known| known.is_busy).count() >= current.count().max(1)
    }

    /// Whether one other node reaches another, by its last report. True unless it is known not to.
    pub(super) fn reaches(&self, from: u64, to: u64) -> bool {
        let known = self.lock();
        let report = known.get(&from).and_then(|known| known.report.as_ref());
        report.is_none_or(|(at, report)| {
            at.elapsed() >= REPORT_LASTS || report.get(&to).is_none_or(|line| line.late.is_some())
        })
    }
}

impl Replica {
    /// Completes a status with the state of this node's links and the speed of its disk.
    #[must_use]
    pub fn with_links(&self, status: v1::NodeStatus) -> v1::NodeStatus {
        let whole = |count: u128| u64::try_from(count).unwrap_or(u64::MAX);
        let link = |(node, known): (&u64, &Known)| v1::LinkStatus {
            node_id: *node,
            silent_ms: known.silent_since.map_or(0, |since| whole(since.elapsed().as_millis()).max(1)),
            slow: known.window.is_poor(),
            lossy: known.losses.is_lossy(),
        };
        let links = self.probes.lock().iter().map(link).collect();
        v1::NodeStatus { links, flush_us: whole(self.room().flush_time(self.log()).as_micros()), ..status }
    }
}

/// This node's answer to a probe, without its header.
#[must_use]
pub fn answer(replica: &Replica) -> v1::PeerProbeResponse {
    let searched_journals = replica.search.some_searched_here();
    let busy = replica.groups.running().iter().any(|group| group.state().is_busy());
    let known = replica.probes.lock();
    let lines = known.iter().map(|(node, known)| {
        let Measured { late, bad_seconds } = known.measured();
        v1::PeerLine { node: *node, late, bad_seconds }
    });
    v1::PeerProbeResponse { header: None, lines: lines.collect(), searched_journals, busy }
}

/// Never completes.
pub(super) async fn run(replica: Arc<Replica>) {
    let others: Vec<u64> = match &replica.params.peers {
        Transport::Grpc(peers) => peers.ids().collect(),
        Transport::Carried(_) => replica
            .params
            .known
            .iter()
            .map(|node| node.node_id)
            .filter(|node| *node != replica.id())
            .collect(),
    };
    let probing = join_all(others.into_iter().map(|node| watch(&replica, &replica.params.peers, node)));
    futures::future::join(probing, count_losses(&replica)).await;
    std::future::pending().await
}

/// Notes each second's packets of every line.
async fn count_losses(replica: &Replica) {
    let Transport::Grpc(peers) = &replica.params.peers else { return };
    loop {
        sleep(Duration::from_secs(1)).await;
        let mut all = replica.probes.lock();
        for (node, line) in peers.lines() {
            let packets = line.take_packets();
            if let Some(known) = all.get_mut(node) {
                known.losses.note(packets);
            }
        }
    }
}

async fn watch(replica: &Replica, peers: &Transport, node: u64) {
    let lease = Duration::from_millis(replica.params.timing.election_max_ms);
    let (mut pause, mut large_at, mut sizes) = (CALM_PAUSE, None::<Instant>, LARGE_BYTES);
    loop {
        sleep(pause.mul_f64(0.2 + 1.6 * random_fraction())).await;
        pause = CALM_PAUSE;
        if !is_wanted(replica, node) {
            replica.probes.lock().remove(&node);
            continue;
        }
        // Work on large proposals delays probes as it delays heartbeats.
        let extension = || replica.groups.shared.burden.extension();
        let ask = |padding: &'static [u8]| async move {
            let answer = timeout(lease * 5 + extension(), peers.probe(node, padding)).await;
            // TCP would hold the next probe back behind this one.
            answer.inspect_err(|_| peers.renew_probes(node)).ok().flatten()
        };
        let (began, is_large) = (Instant::now(), large_at.is_none_or(|at| at.elapsed() >= LARGE_EVERY));
        let mut answer = ask(if is_large { &PADDING[..sizes[0]] } else { &[] }).await;
        let took = began.elapsed();
        let probed = if answer.is_some() {
            if is_large {
                large_at = Some(began);
                sizes.rotate_left(1);
            }
            Probed::Answered(took)
        } else if is_large && took >= lease {
            answer = ask(&[]).await;
            if answer.is_some() { Probed::OnlySmall } else { Probed::Unanswered }
        } else {
            Probed::Unanswered
        };
        let allowance = (lease + extension()) / 4;
        for journal in answer.iter().flat_map(|answer| &answer.searched_journals) {
            replica.search.want(journal);
        }
        let mut all = replica.probes.lock();
        let known = all.entry(node).or_default();
        // A link that passes only small packets carries no entries.
        let is_silent = !matches!(probed, Probed::Answered(_));
        known.window.note(probed, allowance);
        known.silent_since = known.silent_since.or(Some(began)).filter(|_| is_silent);
        if let Some(answer) = answer {
            let measured = |line: &v1::PeerLine| Measured { late: line.late, bad_seconds: line.bad_seconds };
            let report = answer.lines.iter().map(|line| (line.node, measured(line))).collect();
            known.report = Some((Instant::now(), report));
            known.is_busy = answer.busy;
        }
        if known.window.late().is_none_or(|late| late > 0) || known.losses.bad_seconds() > 0 {
            pause = ALERT_PAUSE;
        }
    }
}

/// Whether this node and `node` vote in one group.
fn is_wanted(replica: &Replica, node: u64) -> bool {
    replica.groups.running().iter().any(|group| {
        let gate = group.gate();
        gate.is_voter(node) && gate.is_voter(replica.id())
    })
}
