//! Probes the lines to the other voters, and collects what they say of theirs. [`super::promptness`] judges the results.
//!
//! Invariants: probes have connections of their own, so they neither wait behind entries nor hold up a heartbeat; one is under way for each peer;
//! their results concern only who leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tercet_proto::v1;
use tokio::time::{Instant, sleep, timeout};

use super::Replica;
use super::promptness::{Probed, Report, Verdict, Window, judge};
use crate::raft::network::peers::Peers;
use crate::raft::network::transport::Transport;

/// The pause between two probes of a line, and that while some are late. Each is varied widely, so that it keeps no step with a fault.
const CALM_PAUSE: Duration = Duration::from_millis(400);
const ALERT_PAUSE: Duration = Duration::from_millis(100);
/// So often, a probe is larger than a packet of Ethernet. These sizes take turns, and the last exceeds a jumbo frame.
const LARGE_EVERY: Duration = Duration::from_secs(1);
const LARGE_BYTES: [usize; 4] = [1_600, 1_600, 1_600, 9_100];
static PADDING: [u8; 9_100] = [0; 9_100];
/// For how long a peer's report counts.
const REPORT_LASTS: Duration = Duration::from_secs(3);

#[derive(Default)]
struct Known {
    window: Window,
    report: Option<(Instant, Report)>,
}

/// What is known of the line to each peer, and of that peer's lines.
#[derive(Default)]
pub(super) struct Probes(Mutex<BTreeMap<u64, Known>>);

impl Probes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The verdict of the node `own` on these voters.
    pub(super) fn verdict(&self, own: u64, voters: &BTreeSet<u64>) -> Verdict {
        let known = self.lock();
        let current = known.iter().filter_map(|(node, known)| {
            let (at, report) = known.report.as_ref()?;
            (at.elapsed() < REPORT_LASTS).then(|| (*node, report.clone()))
        });
        let own_report = known.iter().map(|(node, known)| (*node, known.window.late())).collect();
        judge(voters, &current.chain([(own, own_report)]).collect())
    }
}

/// This node's answer to a probe, without its header.
#[doc(hidden)]
#[must_use]
pub fn answer(replica: &Replica) -> v1::PeerProbeResponse {
    let known = replica.probes.lock();
    let lines = known.iter().map(|(node, known)| v1::PeerLine { node: *node, late: known.window.late() });
    v1::PeerProbeResponse { header: None, lines: lines.collect() }
}

/// Never completes.
pub(super) async fn run(replica: Arc<Replica>) {
    // A simulated network has no packets.
    if let Transport::Grpc(peers) = &replica.params.peers {
        join_all(peers.ids().map(|node| watch(&replica, peers, node))).await;
    }
    std::future::pending().await
}

async fn watch(replica: &Replica, peers: &Peers, node: u64) {
    let lease = Duration::from_millis(replica.params.timing.election_max_ms);
    let (mut pause, mut large_at, mut sizes) = (CALM_PAUSE, None::<Instant>, LARGE_BYTES);
    loop {
        sleep(pause.mul_f64(rand::random_range(0.2..1.8))).await;
        pause = CALM_PAUSE;
        if !is_wanted(replica, node) {
            replica.probes.lock().remove(&node);
            continue;
        }
        // Work on large proposals delays probes as it delays heartbeats.
        let extension = || replica.groups.burden.extension();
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
        let mut all = replica.probes.lock();
        let known = all.entry(node).or_default();
        known.window.note(probed, allowance);
        if let Some(answer) = answer {
            let report = answer.lines.iter().map(|line| (line.node, line.late)).collect();
            known.report = Some((Instant::now(), report));
        }
        if known.window.late().is_some_and(|late| late > 0) {
            pause = ALERT_PAUSE;
        }
    }
}

/// Whether this node and `node` vote in one group, at a level that has probes.
fn is_wanted(replica: &Replica, node: u64) -> bool {
    replica.topology.level() >= crate::level::PROBES
        && replica.groups.running().iter().any(|group| {
            let gate = group.gate();
            gate.is_voter(node) && gate.is_voter(replica.id())
        })
}
