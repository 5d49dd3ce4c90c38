//! Tracks the leader of a group, and moves leadership to the preferred zone.
//!
//! [`LeadershipPolicy`] makes the decisions; this module supplies the time and the actions. Before leadership moves, the chosen
//! node is asked which nodes it reaches. A node that reaches fewer nodes than the leader would lose leadership again at once.
//!
//! A leader with a stalled disk gives leadership away at once (docs/contributors/design-storage.md): none of its proposals can become durable
//! locally, and the memory for waiting ones is limited. While its disk is stalled, the node is not a candidate for any leader
//! (`Group::candidates`). After that it first has to be stable for a while again.
//!
//! A leader with a full disk hands over if a majority has room. Disks that fill up together cause no move, which would use their last space.
//!
//! A leader that is slow while another voter is sound ([`super::promptness`]) steps down for it. Leadership does not return to a slow
//! voter, nor from within the site to its zone.
//!
//! Invariant: only the leader moves leadership, and only to a node that has lately answered.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::topology::Topology;
use tokio::time::{Instant, MissedTickBehavior};

use super::Replica;
use super::promptness::Verdict;
use crate::ledger::Preference;
use crate::placement::{Candidate, LeadershipPolicy, better_leader, refuge};
use crate::raft::group::Group;

/// Pause between two checks of the voters.
const LOOK: Duration = Duration::from_millis(250);
/// How long a node may take to report which nodes it reaches. It waits for nodes that do not answer.
const LOOK_AROUND_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a transfer may take.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// For how long a leader has to be slow. Like the wait for a preferred zone, it doubles with recent changes of leader.
const SLOW_FOR: Duration = Duration::from_secs(1);

/// Reports every change of a group's leader, and moves leadership while this node leads.
pub(super) async fn keep(replica: Arc<Replica>, group: u32) {
    let mut keeper = Keeper {
        policy: LeadershipPolicy::new(replica.topology.leader_steady()),
        flight: LeadershipPolicy::new(SLOW_FOR),
        slow: BTreeSet::new(),
        origin: Instant::now(),
        last: None,
        predecessor: None,
        replica,
    };
    loop {
        let running = keeper.replica.groups.when_running(group).await;
        let replica = keeper.replica.clone();
        tokio::select! {
            biased;
            () = keeper.follow(&running) => {}
            () = replica.groups.until_replaced(&running) => {}
        }
    }
}

struct Keeper {
    replica: Arc<Replica>,
    policy: LeadershipPolicy,
    /// Decides when a slow or full leader gives leadership away.
    flight: LeadershipPolicy,
    /// The voters that were last reported as slow.
    slow: BTreeSet<u64>,
    origin: Instant,
    /// The term and leader that were reported last.
    last: Option<(u64, Option<u64>)>,
    /// The last leader other than this node.
    predecessor: Option<u64>,
}

impl Keeper {
    /// Never completes.
    async fn follow(&mut self, group: &Group) {
        let mut seen = group.leadership();
        // The last term in which this node has placed an entry of its own.
        let mut ready = None;
        let mut looks = tokio::time::interval(LOOK);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let now = *seen.borrow_and_update();
            self.report(group, now.term, now.leader);
            tokio::select! {
                biased;
                changed = seen.changed() => if changed.is_err() {
                    return std::future::pending().await;
                },
                () = group.until_placing(), if now.leads && ready != Some(now.term) => {
                    ready = Some(now.term);
                    let what = format!("{} has placed its first entry in term {}", self.replica.name, now.term);
                    self.replica.event(group.id(), "leader_ready", what);
                }
                _ = looks.tick() => if now.leads {
                    self.look(group).await;
                }
            }
        }
    }

    fn report(&mut self, group: &Group, term: u64, leader: Option<u64>) {
        if self.last == Some((term, leader)) {
            return;
        }
        self.last = Some((term, leader));
        self.predecessor = leader.filter(|id| *id != self.replica.id()).or(self.predecessor);
        let who = leader.map_or("nobody".into(), |id| self.replica.name_of(id));
        self.replica.event(group.id(), "leader_changed", format!("leader is {who} in term {term}"));
        if leader.is_some() {
            self.replica.leader_changes.fetch_add(1, Ordering::Relaxed);
            self.policy.leader_changed(self.origin.elapsed());
            self.flight.leader_changed(self.origin.elapsed());
            self.slow.clear();
        }
    }

    async fn look(&mut self, group: &Group) {
        if let Some(still) = self.replica.room().stands_still() {
            return self.leave(group, still).await;
        }
        let replica = self.replica.clone();
        if *replica.leaving.borrow() || replica.operation().is_some() {
            // A node that is stopping gives away the leadership of all groups together, and a planned operation moves it itself.
            return;
        }
        let own = replica.id();
        let mut candidates = self.candidates(group);
        // A leader has more work than its followers, so under load its probes are late first. One that is starved leaves them idle.
        let is_loaded =
            replica.probes.are_peers_busy() || replica.timeout_burst.lock().excuses(Instant::now());
        let verdict =
            replica.probes.verdict(own, &candidates.iter().map(|one| one.node_id).collect(), is_loaded);
        self.report_slow(group, &verdict.slow);
        let with_room = replica.room().state().tight.and_then(|_| majority_with_room(own, &candidates));
        if let Some(with_room) = with_room {
            if let Some(to) = self.flight.look(self.origin.elapsed(), own, &with_room)
                && !self.hand_over(group, to, "this node's disk is full").await
            {
                self.flight.transfer_failed(self.origin.elapsed());
            }
            return;
        }
        if let Some(to) = self.flight.look(self.origin.elapsed(), own, &refuges(own, &candidates, &verdict)) {
            return self.step_down(group, to).await;
        }
        // A slow leader leaves logs of different lengths, so any voter may win the election, even a remote one. The preferred voters were never
        // away, and have little to prove.
        let steady = replica.topology.leader_steady();
        let stands_in = self.predecessor.is_some_and(|id| verdict.slow.contains(&id));
        self.policy.set_steady(if stands_in { steady / 10 } else { steady });
        let targets = targets(&replica.topology, own, &candidates, &verdict.slow);
        let Some(to) = self.policy.look(self.origin.elapsed(), own, &targets) else { return };
        if let Err(refusal) = group.may_transfer(to) {
            tracing::debug!(to, %refusal, "leadership does not move yet");
            return;
        }
        candidates.retain(|one| !verdict.slow.contains(&one.node_id));
        if let Err(why) = reaches_as_much(&replica, to, &candidates).await {
            tracing::info!(group = group.id(), to = replica.name_of(to), why, "leadership does not move yet");
            self.policy.doubt(to);
            return;
        }
        let name = replica.name_of(to);
        replica.event(
            group.id(),
            "leader_moving",
            format!("leadership goes to {name}, whose zone is preferred"),
        );
        if let Err(refusal) = group.transfer_leader(to, TRANSFER_TIMEOUT).await {
            self.policy.transfer_failed(self.origin.elapsed());
            replica.event(group.id(), "leader_not_moved", format!("{name} does not lead: {refusal}"));
        }
    }

    fn report_slow(&mut self, group: &Group, slow: &BTreeSet<u64>) {
        for node in slow.difference(&self.slow) {
            let name = self.replica.name_of(*node);
            let what =
                format!("{name} exchanges messages late with most voters: it loses packets, or is starved");
            self.replica.event(group.id(), "peer_slow", what);
        }
        self.slow.clone_from(slow);
    }

    async fn step_down(&mut self, group: &Group, to: u64) {
        let name = self.replica.name_of(to);
        let what = format!("leadership goes to {name}: this node is slow, and {name} is not");
        self.replica.event(group.id(), "leader_moving", what);
        if let Err(refusal) = group.step_down_for(to, TRANSFER_TIMEOUT).await
            && group.is_leader()
        {
            self.flight.transfer_failed(self.origin.elapsed());
            self.replica.event(group.id(), "leader_not_moved", format!("{name} does not lead: {refusal}"));
        }
    }

    fn candidates(&self, group: &Group) -> Vec<Candidate> {
        let topology = &self.replica.topology;
        group.candidates(|id| {
            let zone = topology.node_by_id(id).map_or("", |entry| entry.zone.as_str());
            topology.leader_rank(group.id(), zone)
        })
    }

    /// This node's disk is stalled, so it hands leadership to the best fit node. If no node is fit, this node keeps leading with a
    /// limited number of waiting requests. It must not step down for good: its disk may recover while all other nodes are down.
    async fn leave(&mut self, group: &Group, still: Duration) {
        let Some(to) = refuge(self.replica.id(), &self.candidates(group)) else { return };
        let why = format!("no write of this node's disk has finished for {} ms", still.as_millis());
        self.hand_over(group, to, &why).await;
    }

    /// Returns whether this node has ceased to lead.
    async fn hand_over(&mut self, group: &Group, to: u64, why: &str) -> bool {
        let name = self.replica.name_of(to);
        self.replica.event(group.id(), "leader_moving", format!("leadership goes to {name}: {why}"));
        if let Err(refusal) = group.transfer_leader(to, TRANSFER_TIMEOUT).await
            && group.is_leader()
        {
            self.replica.event(group.id(), "leader_not_moved", format!("{name} does not lead: {refusal}"));
            return false;
        }
        true
    }
}

/// The candidates as a full leader ranks them: every fit voter is better than itself. None: those are no majority, so no leader could take
/// appends. A voter with a full disk is not fit.
fn majority_with_room(own: u64, candidates: &[Candidate]) -> Option<Vec<Candidate>> {
    let ranked = |one: &Candidate| {
        if one.node_id == own { Candidate { preference: u32::MAX, fit: false, ..*one } } else { *one }
    };
    let ranked = Vec::from_iter(candidates.iter().map(ranked));
    (ranked.iter().filter(|one| one.fit).count() > ranked.len() / 2).then_some(ranked)
}

/// The candidates as a slow leader ranks them: every sound voter is better than itself. One that lags behind will do if no other does, because
/// the leader's own lines may be why it lags.
fn refuges(own: u64, candidates: &[Candidate], verdict: &Verdict) -> Vec<Candidate> {
    const LAGGING: u32 = u32::MAX / 2;
    let ranked = |one: &Candidate| Candidate {
        node_id: one.node_id,
        preference: match (one.node_id == own, one.fit) {
            (true, _) => u32::MAX,
            (false, true) => one.preference,
            (false, false) => one.preference.saturating_add(LAGGING),
        },
        fit: verdict.slow.contains(&own) && verdict.sound.contains(&one.node_id),
    };
    candidates.iter().map(ranked).collect()
}

/// The candidates for a move by preference. The zone of a slow voter is left out, because its nodes share switches and hosts, and a move within
/// the site gains too little for that risk. But a leader that ranks last is evacuated or has a wrong clock, and takes any voter that is not slow.
fn targets(
    topology: &Topology,
    leader: u64,
    candidates: &[Candidate],
    slow: &BTreeSet<u64>,
) -> Vec<Candidate> {
    let zone_of = |id| topology.node_by_id(id).map(|node| &node.zone);
    let last = candidates.iter().map(|one| one.preference).max();
    let may_stay = candidates.iter().any(|one| one.node_id == leader && Some(one.preference) < last);
    let is_suspect = |id| {
        let can_wait = may_stay && topology.site_of(id) == topology.site_of(leader);
        slow.iter().any(|slow| *slow == id || can_wait && zone_of(*slow) == zone_of(id))
    };
    candidates.iter().map(|one| Candidate { fit: one.fit && !is_suspect(one.node_id), ..*one }).collect()
}

/// Whether `to` reaches every voter that this leader reaches.
async fn reaches_as_much(replica: &Replica, to: u64, candidates: &[Candidate]) -> Result<(), String> {
    let answer = tokio::time::timeout(LOOK_AROUND_TIMEOUT, replica.params.peers.in_reach_of(to)).await;
    let reached: BTreeSet<u64> = answer.map_err(|_| "no answer".to_owned())??.into_iter().collect();
    let missing: Vec<String> = candidates
        .iter()
        .filter(|candidate| candidate.fit && !reached.contains(&candidate.node_id))
        .map(|candidate| replica.name_of(candidate.node_id))
        .collect();
    if missing.is_empty() { Ok(()) } else { Err(format!("it does not reach {}", missing.join(", "))) }
}

/// The node that should lead a group under `preference`; runs on the group's leader, which may be that node. It is in the zone that
/// comes first. If a zone is avoided, any other zone will do.
///
/// # Errors
/// TRANSFER_REFUSED: no node there can lead now, and why.
pub async fn successor(replica: &Replica, group: &Group, preference: &Preference) -> Result<u64, Refusal> {
    let topology = replica.topology.preferring(preference);
    let zone_of = |id| topology.node_by_id(id).map_or("", |node| node.zone.as_str());
    let rank = |id| topology.leader_rank(group.id(), zone_of(id));
    let (own, candidates) = (replica.id(), group.candidates(rank));
    // The topology's first zone may have been retired.
    let best = candidates.iter().map(|candidate| rank(candidate.node_id)).min();
    let belongs = |id| match (preference.first.as_str(), preference.avoided.as_str()) {
        ("", "") => Some(rank(id)) == best,
        (first, "") => zone_of(id) == first,
        (_, avoided) => zone_of(id) != avoided,
    };
    let mut there: Vec<&Candidate> =
        candidates.iter().filter(|candidate| belongs(candidate.node_id)).collect();
    there.sort_by_key(|candidate| (candidate.preference, candidate.node_id != own, candidate.node_id));
    let mut why_not = Vec::new();
    for candidate in there {
        let id = candidate.node_id;
        let why = if id == own {
            return Ok(id);
        } else if let Err(refusal) = group.may_transfer(id) {
            refusal.message
        } else if !candidate.fit {
            "it takes no entries, or its clock is off".into()
        } else if let Err(why) = reaches_as_much(replica, id, &candidates).await {
            why
        } else {
            return Ok(id);
        };
        why_not.push(format!("{}: {why}", replica.name_of(id)));
    }
    let why =
        if why_not.is_empty() { "no node there votes in this group".into() } else { why_not.join("; ") };
    Err(Refusal::new(Reason::TransferRefused, "to", why))
}

/// The zone to which leadership would move by itself if `leader` led; runs on the group's leader. None: it would stay.
#[must_use]
pub fn returns_to(replica: &Replica, group: &Group, leader: u64) -> Option<String> {
    let zone_of = |id| replica.topology.node_by_id(id).map_or("", |node| node.zone.as_str());
    let candidates = group.candidates(|id| replica.topology.leader_rank(group.id(), zone_of(id)));
    better_leader(leader, &candidates).map(|id| zone_of(id).to_owned())
}

impl Replica {
    /// How often this node has heard of a new leader since its start, in all groups.
    #[must_use]
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_stays_out_of_a_slow_voters_zone_if_it_can_stay_in_the_site() {
        // The nodes 1 and 2 are in zone a, 3 and 4 in b, and 5 is remote.
        let topology = Topology::default_on(7_000).unwrap();
        let cases: [(&str, [u32; 5], u64, &[u64], _); 7] = [
            ("nobody is slow", [1, 1, 2, 2, 3], 3, &[], Some(1)),
            ("a1 is slow", [1, 1, 2, 2, 3], 3, &[1], None),
            ("another zone has the slow one", [1, 1, 2, 2, 3], 3, &[4, 5], Some(1)),
            ("the remote site leads", [1, 1, 2, 2, 3], 5, &[1], Some(2)),
            ("the same while b is evacuated", [1, 1, 3, 3, 2], 5, &[1], Some(2)),
            ("the leader is evacuated", [1, 1, 3, 3, 2], 3, &[1], Some(2)),
            ("the leader's clock is off", [1, 1, u32::MAX, 2, 3], 3, &[1], Some(2)),
        ];
        for (what, ranks, leader, slow, expected) in cases {
            let candidate = |(node_id, preference)| Candidate { node_id, preference, fit: true };
            let candidates: Vec<_> = (1..).zip(ranks).map(candidate).collect();
            let targets = targets(&topology, leader, &candidates, &slow.iter().copied().collect());
            assert_eq!(better_leader(leader, &targets), expected, "{what}");
        }
    }
}
