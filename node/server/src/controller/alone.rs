//! Checks that this process is the only one of its data directory, and that the directory has lost nothing. It asks the other nodes
//! before this one takes part, and every few seconds afterwards.
//!
//! The check waits only for answers that the node needs in any case. To take part it needs a majority of the voters, and each node
//! answers greetings before it takes part itself, so nodes that start together do not wait for each other. If an answering node has
//! heard a leader lately, that leader must answer, too: it knows best which processes are running and what was acknowledged. The
//! leader of a group answers from its memory. A node that has lost something stops, and has to be replaced (docs/contributors/design-replication.md).
//!
//! Invariants: until the answers are complete, this node asks for no vote, gives none and acknowledges nothing; it keeps asking,
//! and its status says that it waits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_proto::v1;

use super::hello_all;
use crate::identity::processes::{Alone, DOUBT_LEASES, Process, SaidOfProcesses, judge};
use crate::ledger::Registered;
use crate::node::Node;
use crate::placement::{Electorate, LogEnd, Remembered};
use crate::raft::codec::decode_vote;
use crate::raft::electorate;

/// Time limit for each greeting before this node takes part, unless a declared line needs more.
const FIRST_LIMIT: Duration = Duration::from_millis(300);
const FIRST_PAUSE: Duration = Duration::from_millis(30);
/// How often a node that takes part looks for another process of its directory.
const WATCH_PAUSE: Duration = Duration::from_secs(2);
const WATCH_LIMIT: Duration = Duration::from_millis(800);

/// Converts a process for a message.
pub(crate) fn to_wire(process: Process, silent: Duration) -> v1::PeerProcess {
    v1::PeerProcess {
        incarnation: process.incarnation,
        start: process.start,
        nonce: process.nonce,
        silent_ms: u64::try_from(silent.as_millis()).unwrap_or(u64::MAX),
    }
}

/// The last registered process of a node.
pub(crate) const fn registered(known: Registered) -> Process {
    Process { incarnation: known.incarnation, start: known.start, nonce: known.nonce }
}

fn said(answer: &v1::HelloResponse) -> SaidOfProcesses {
    let process = |told: &v1::PeerProcess| Process {
        incarnation: told.incarnation,
        start: told.start,
        nonce: told.nonce,
    };
    SaidOfProcesses {
        applied: answer.applied_index,
        registered: answer.registered.as_ref().map(process),
        other: answer.other.as_ref().map(|told| (process(told), Duration::from_millis(told.silent_ms))),
    }
}

/// This node's own applied state, which counts like an answer.
fn own_word(node: &Node) -> Option<SaidOfProcesses> {
    let zero = node.group_zero().ok()?;
    let ledger = zero.state().ledger();
    Some(SaidOfProcesses {
        applied: ledger.applied().map_or(0, |(_, index)| index),
        registered: ledger.registered(node.identity.node_id()).map(registered),
        other: None,
    })
}

/// Whether enough nodes have answered for this one to take part. Pure. `leaders` are the leaders that they have heard.
fn is_enough(own: u64, members: &Electorate, answered: &BTreeSet<u64>, leaders: &BTreeSet<u64>) -> bool {
    let is_there = |node| node == own || answered.contains(&node);
    let votes = members.everybody().contains(&own);
    (!votes || members.majority(is_there)) && leaders.iter().all(|leader| is_there(*leader))
}

/// Where this node's logs end, without groups that are being repaired.
fn log_ends(node: &Node) -> Vec<v1::PeerLogEnd> {
    let groups = (0..node.groups.count()).filter(|group| !node.log().is_damaged(*group));
    let end = |group| {
        let state = node.log().state(group);
        let vote = state.vote.as_ref().and_then(|bytes| decode_vote(bytes).ok());
        v1::PeerLogEnd {
            group,
            vote_term: vote.map_or(0, |vote| vote.leader_id.term),
            last_index: state.last.map_or(0, |last| last.index),
        }
    };
    groups.map(end).collect()
}

/// Describes what another node remembers and this one has lost.
fn forgotten(
    node: &Node,
    ends: &[v1::PeerLogEnd],
    answers: &BTreeMap<u64, v1::HelloResponse>,
) -> Option<String> {
    answers.iter().find_map(|(peer, answer)| {
        answer.remembered.iter().find_map(|told| {
            let end = ends.iter().find(|end| end.group == told.group)?;
            let known = Remembered {
                incarnation: node.identity.incarnation(),
                term: told.term,
                index: told.index,
                vote_term: told.vote_term,
            };
            let what = known.contradicted_by(LogEnd { vote_term: end.vote_term, last: end.last_index })?;
            Some(format!("group {}: {what}, as {} remembers", told.group, node.name_of(*peer)))
        })
    })
}

/// The directory that this node's id is now bound to, if it is another one. Then this directory was replaced while it was away, and
/// lacks what its successor has acknowledged. Only a node that has applied more than this one can know.
fn successor(own: Process, own_applied: u64, said: &[SaidOfProcesses]) -> Option<u64> {
    let newest = said.iter().max_by_key(|said| said.applied).filter(|said| said.applied > own_applied)?;
    newest.registered.map(|known| known.incarnation).filter(|known| ![0, own.incarnation].contains(known))
}

/// What speaks against this process, and since when it has been heard in every round of answers.
///
/// Hearing it once proves nothing, however long this node has asked before. A line that heals delivers the last messages of a process that
/// is long dead, and a node that is behind may know only the directory before this one.
#[derive(Debug, Default)]
struct Doubts {
    other_process: Option<Instant>,
    successor: Option<Instant>,
}

/// What a round of answers means for this process.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Clear,
    Doubtful,
    Stop { event: &'static str, why: String },
}

impl Doubts {
    /// Judges a round of answers. Pure.
    fn weigh(
        &mut self,
        own: Process,
        (said, successor): (&[SaidOfProcesses], Option<u64>),
        lease: Duration,
        now: Instant,
    ) -> Verdict {
        let before = std::mem::take(self);
        if let Some(by) = successor {
            let since = *self.successor.insert(before.successor.unwrap_or(now));
            if now - since <= lease * DOUBT_LEASES {
                return Verdict::Doubtful;
            }
            let why = format!(
                "its data directory was replaced: the cluster knows the node by incarnation {by} now"
            );
            return Verdict::Stop { event: "replaced", why };
        }
        let since = before.other_process.unwrap_or(now);
        match judge(own, said, lease, now - since) {
            Alone::Yes => Verdict::Clear,
            Alone::NotYet => {
                self.other_process = Some(since);
                Verdict::Doubtful
            }
            Alone::No(why) => Verdict::Stop { event: "not_alone", why },
        }
    }

    fn hear(&mut self, node: &Node, answers: &BTreeMap<u64, v1::HelloResponse>) -> Verdict {
        let (own, own_word) = (node.identity.process(), own_word(node));
        let said: Vec<SaidOfProcesses> = answers.values().map(said).chain(own_word).collect();
        // Does not apply to an empty directory: `admission` decides about that.
        let successor = successor(own, own_word.map_or(0, |own| own.applied), &said).filter(|_| !node.fresh);
        self.weigh(own, (&said, successor), node.identity.processes().lease(), Instant::now())
    }
}

/// Advice for the operator who reads why the node has stopped.
pub(crate) fn advice(node: &Node) -> String {
    format!(
        "it must not vote or acknowledge: bring the newest state of data directory {} back and run it once only, or empty it and let the \
         others take the node for lost with `tercet member replace {}`",
        node.identity.dir().display(),
        node.name
    )
}

fn stop(node: &Node, kind: &str, why: &str) {
    node.event(0, kind, format!("node {}: {why}", node.name));
    node.fail(format!("node {}: {why}; {}", node.name, advice(node)));
}

/// Waits until this node may take part. False: it may not, and stops.
pub(super) async fn may_begin(node: &Node) -> bool {
    let own = node.identity.node_id();
    let ends = log_ends(node);
    let mut doubts = Doubts::default();
    loop {
        let answers = hello_all(node, FIRST_LIMIT, &ends).await;
        if let Some(what) = forgotten(node, &ends, &answers) {
            stop(node, "went_back", &format!("its data directory was put back to an earlier state: {what}"));
            return false;
        }
        match doubts.hear(node, &answers) {
            Verdict::Stop { event, why } => {
                stop(node, event, &why);
                return false;
            }
            Verdict::Doubtful => {}
            Verdict::Clear => {
                let told = answers.values().map(|answer| electorate::from_wire(answer.members.as_ref()));
                let members = told.fold(node.electorate(0), Electorate::newest);
                let leaders = answers.values().map(|answer| answer.leader).filter(|leader| *leader != 0);
                let leaders = leaders.filter(|leader| node.peers.knows(*leader)).collect();
                // A new directory forms the cluster or asks for admission (`admission`). It has nothing to lose.
                let know = answers.iter().filter(|(_, answer)| !answer.recovering);
                if node.fresh || is_enough(own, &members, &know.map(|(id, _)| *id).collect(), &leaders) {
                    return true;
                }
            }
        }
        tokio::time::sleep(FIRST_PAUSE).await;
    }
}

/// Keeps checking while the node takes part. Two processes of one directory may have started where neither could reach the other.
pub(super) async fn keep_watch(node: Arc<Node>) {
    let mut admitted = node.admitted.subscribe();
    if admitted.wait_for(|admitted| *admitted).await.is_err() {
        return;
    }
    let mut doubts = Doubts::default();
    let mut told = BTreeSet::new();
    loop {
        tokio::time::sleep(WATCH_PAUSE).await;
        tell_of_others(&node, &mut told);
        let answers = hello_all(&node, WATCH_LIMIT, &[]).await;
        if let Verdict::Stop { event, why } = doubts.hear(&node, &answers) {
            return stop(&node, event, &why);
        }
    }
}

/// Reports events about other nodes, each of them once.
fn tell_of_others(node: &Node, told: &mut BTreeSet<(u32, u64, u64)>) {
    for group in node.groups.running() {
        for (other, back) in group.gate().all_gone_back() {
            if told.insert((group.id(), other, back.incarnation)) {
                node.event(group.id(), "follower_went_back", went_back(node, group.id(), other, back.had));
            }
        }
    }
    for other in node.identity.processes().twins() {
        let process = node.identity.processes().taken(other).unwrap_or_default();
        if told.insert((u32::MAX, other, process.nonce)) {
            node.event(0, "directory_copied", twins(node, other));
        }
    }
}

/// A description for events and status.
pub(crate) fn went_back(node: &Node, group: u32, other: u64, had: u64) -> String {
    let name = node.name_of(other);
    format!(
        "{name} has forgotten what it acknowledged of group {group} (up to entry {had}): its data directory was put back to an earlier \
         state; it counts for nothing until it is replaced with `tercet member replace {name}`"
    )
}

/// A description for events and status.
pub(crate) fn twins(node: &Node, other: u64) -> String {
    format!(
        "two processes run as node {}: its data directory was copied; the later one is to stop",
        node.name_of(other)
    )
}

#[cfg(test)]
mod tests {
    use tercet_proto::topology::Topology;

    use super::*;
    use crate::controller::greeting_limit;

    /// Regression: over a declared line of 300 ms no greeting was answered in time. A node that restarted there never took part again.
    #[test]
    fn a_greeting_may_take_as_long_as_the_declared_line_needs() {
        let mut topology = Topology::parse(include_str!("../../../../topology.toml")).expect("a topology");
        assert_eq!(greeting_limit(&topology, FIRST_LIMIT), FIRST_LIMIT);
        topology.timing.rtt_ms.insert("a-c".to_owned(), 300.0);
        assert_eq!(greeting_limit(&topology, FIRST_LIMIT).as_millis(), 900);
    }

    /// Regression: a node was replaced, then started from its old directory. It voted, and entries that its successor had
    /// acknowledged as part of a majority were lost.
    #[test]
    fn a_directory_that_was_replaced_hears_of_its_successor() {
        let own = Process { incarnation: 7, start: 4, nonce: 9 };
        let says = |applied, incarnation| SaidOfProcesses {
            applied,
            registered: Some(Process { incarnation, start: 1, nonce: 3 }),
            other: None,
        };
        assert_eq!(successor(own, 50, &[says(60, 8), says(40, 7)]), Some(8));
        assert_eq!(
            successor(own, 50, &[says(60, 7), says(40, 8)]),
            None,
            "who is behind knows only the one before"
        );
        assert_eq!(successor(own, 70, &[says(60, 8)]), None, "nobody knows better than this node");
        let loosed = SaidOfProcesses { applied: 60, ..SaidOfProcesses::default() };
        assert_eq!(successor(own, 50, &[loosed, says(55, 8)]), None, "the id is free");
        assert_eq!(successor(own, 50, &[]), None);
    }

    /// Regression: a node was restarted while it was cut off. The lines healed and delivered the last messages of the process before. The node
    /// had been asking for seconds by then, so it took the first report of that process for proof that it was a copy, and stopped.
    #[test]
    fn only_a_doubt_that_lasts_stops_the_node() {
        let own = Process { incarnation: 7, start: 4, nonce: 9 };
        let other = Some((Process { start: 3, ..own }, Duration::ZERO));
        let heard = [SaidOfProcesses { other, ..SaidOfProcesses::default() }];
        for (doubt, expected) in [((&heard[..], None), "not_alone"), ((&[][..], Some(8)), "replaced")] {
            let (mut doubts, begin, ms) = (Doubts::default(), Instant::now(), Duration::from_millis);
            let mut round = |at_ms, answers| doubts.weigh(own, answers, ms(100), begin + ms(at_ms));
            assert_eq!(round(0, (&[], None)), Verdict::Clear);
            assert_eq!(round(4_000, doubt), Verdict::Doubtful);
            assert_eq!(round(4_150, (&[], None)), Verdict::Clear);
            assert_eq!(round(5_000, doubt), Verdict::Doubtful, "another line has healed");
            assert_eq!(round(5_300, doubt), Verdict::Doubtful);
            assert!(matches!(round(5_310, doubt), Verdict::Stop { event, .. } if event == expected));
        }
    }

    #[test]
    fn a_majority_is_heard_and_the_leader_among_them() {
        let five = Electorate::first(1..=5);
        let enough = |own, heard: &[u64], leaders: &[u64]| {
            is_enough(own, &five, &heard.iter().copied().collect(), &leaders.iter().copied().collect())
        };
        assert!(!enough(3, &[], &[]) && !enough(3, &[1], &[]));
        assert!(enough(3, &[1, 2], &[]), "three of five can begin together");
        assert!(!enough(3, &[2, 4, 5], &[1]), "somebody hears the leader: it must answer");
        assert!(enough(3, &[1, 2, 4], &[1]) && enough(3, &[1, 2], &[3]));
        assert!(enough(6, &[], &[]), "who has no vote needs nobody");
        assert!(enough(1, &[], &[]) != enough(6, &[], &[]));
        assert!(is_enough(1, &Electorate::first([1]), &BTreeSet::new(), &BTreeSet::new()), "the only voter");
    }
}
