//! Records which nodes have answered the leader, and when.
//!
//! Invariants: contact is counted per term; a new leader has not heard any node yet, which is different from having lost them; a
//! class counts as unreachable only when contact is known to be lost, or when a follower reports that it takes no entries: such a
//! follower is as useless as one that does not answer.

use core::time::Duration;
use std::collections::BTreeMap;

use super::{Gate, Moment};
use crate::placement::{Class, Policy, Voter, is_reachable, is_spare, reachable, stands_for_its_site};

/// A follower is prompt if it has answered within this time, or has nothing to acknowledge.
const PROMPT: Duration = Duration::from_millis(10);
/// Maximum length of the reason that is stored for a follower.
const REFUSAL_CHARS_MAX: usize = 256;

/// The newest answer of one node. Monotonic times count from the creation of the gate.
#[derive(Clone, Copy)]
struct Contact {
    at: Duration,
    /// The clock when the request for that answer was sent.
    at_us: i64,
    /// The highest index that it has acknowledged in this term, and the clock when the request for that was sent.
    acked: u64,
    acked_us: i64,
    /// Whether connecting to the node has failed since.
    is_lost: bool,
}

/// The answers in one term.
pub(super) struct Contacts {
    since: Duration,
    /// For how long after the start of the term no answer is expected yet.
    grace: Duration,
    by_node: BTreeMap<u64, Contact>,
    /// The nodes whose last answer reported that they take no entries, with the reason.
    refusing: BTreeMap<u64, String>,
}

impl Contacts {
    pub(super) const fn new(since: Duration) -> Self {
        Self { since, grace: Duration::ZERO, by_node: BTreeMap::new(), refusing: BTreeMap::new() }
    }

    pub(super) fn answered(&mut self, node: u64, at: Duration, at_us: i64, index: Option<u64>) {
        let known = self.by_node.entry(node).or_insert(Contact {
            at,
            at_us,
            acked: 0,
            acked_us: at_us,
            is_lost: false,
        });
        (known.at, known.at_us, known.is_lost) = (at, at_us, false);
        // An answer to a heartbeat confirms again that the node holds everything up to there.
        if index.is_some_and(|index| index >= known.acked) {
            (known.acked, known.acked_us) = (index.unwrap_or(0), at_us);
        }
    }

    pub(super) fn lost(&mut self, node: u64) {
        if let Some(known) = self.by_node.get_mut(&node) {
            known.is_lost = true;
        }
    }

    /// Whether a new proposal can rely on the node: it takes entries, and has answered lately or the term is still young.
    fn may_count(&self, node: u64, lost_after: Duration, now: Duration) -> bool {
        let is_recent = |at: Duration| now.saturating_sub(at) < lost_after;
        !self.refusing.contains_key(&node)
            && match self.by_node.get(&node) {
                Some(contact) => !contact.is_lost && is_recent(contact.at),
                None => is_recent(self.since + self.grace),
            }
    }

    fn last(&self, node: u64) -> Option<Duration> {
        self.by_node.get(&node).map(|contact| contact.at)
    }

    /// The latest time since which a majority of the voters has answered. A node that has never answered counts as if it had at the
    /// end of the grace period.
    fn quorum_at(&self, voters: &[Voter], own: u64, now: Duration) -> Duration {
        let answered =
            |node| if node == own { now } else { self.last(node).unwrap_or(self.since + self.grace) };
        newest_of_majority(voters, answered).unwrap_or(now)
    }

    /// The latest UTC time since which a majority of the voters, including the leader, has answered.
    fn quorum_us(&self, voters: &[Voter], own: u64, now_us: i64) -> i64 {
        let last = |node: u64| self.by_node.get(&node).map_or(0, |contact| contact.at_us);
        newest_of_majority(voters, |node| if node == own { now_us } else { last(node) }).unwrap_or(0)
    }
}

fn newest_of_majority<K: Ord + Copy>(voters: &[Voter], at: impl Fn(u64) -> K) -> Option<K> {
    let mut times: Vec<K> = voters.iter().map(|voter| at(voter.node_id)).collect();
    times.sort_unstable_by_key(|at| std::cmp::Reverse(*at));
    times.get(voters.len() / 2).copied()
}

/// What a leader tells a remote node, so that this node can prove it after the loss of the leader's city.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProofPart {
    /// The leader's time when it sent the last request that a quorum has answered; 0: none in this term.
    pub quorum_us: i64,
    /// The newest acknowledgement of the receiving node that the leader has counted, and when its request was sent. If the oldest
    /// waiting reply of class `geo` is older than that, its time is used instead: the regime degrades by its age, and a node that
    /// answers can still lag.
    pub echoed: (u64, i64),
    /// The highest index that was acknowledged as `geo`.
    pub geo_acked: u64,
    /// Whether the leader may acknowledge `geo` as `city` by itself. `degrade_after_ms` says after how long.
    pub adaptive: bool,
    /// See `adaptive`.
    pub degrade_after_ms: u64,
    /// The regime record under which it does so now.
    pub degraded_since: Option<u64>,
}

impl<T> Gate<T> {
    /// Checks whether `class` can be reached with the nodes in contact. While the members change, this must hold for the old and
    /// the new voters, because a commit needs both.
    ///
    /// # Errors
    /// What is missing, for PLACEMENT_UNREACHABLE.
    pub fn reachable(&self, class: Class, now: Moment) -> Result<(), String> {
        let Some(leading) = &self.leading else { return Ok(()) };
        let contacts = &leading.contacts;
        let may_count =
            |node| node == self.node_id || contacts.may_count(node, self.contact_lost_after, now.since_start);
        let halves = [&self.before, &self.voters];
        halves.into_iter().filter(|half| !half.is_empty()).try_for_each(|half| {
            let is_majority =
                || half.iter().filter(|voter| may_count(voter.node_id)).count() > half.len() / 2;
            if is_reachable(class, half, may_count) || self.is_alone && is_majority() {
                return Ok(());
            }
            let nodes = half.iter().map(|voter| voter.node_id);
            reachable(class, half, &nodes.filter(|node| may_count(*node)).collect()).map_err(|missing| {
                let refusing = half.iter().filter_map(|voter| contacts.refusing.get(&voter.node_id));
                refusing.fold(missing, |missing, why| format!("{missing}; {why}"))
            })
        })?;
        match self.unheld_sites.as_slice() {
            [site, ..] if class == Class::Geo && !self.is_alone => {
                Err(format!("class geo cannot be reached: nobody votes in site {site}"))
            }
            _ => Ok(()),
        }
    }

    /// A voter has granted its vote in `term` after this time. Before it answers the new leader it stores a vote again, so the leader
    /// does not take it for lost during twice that time.
    pub fn vote_took(&mut self, term: u64, took: Duration) {
        self.slowest_vote = self.slowest_vote.max((term, took));
        let (newest, slowest) = self.slowest_vote;
        if let Some(leading) = self.leading(newest) {
            leading.contacts.grace = slowest * 2;
        }
    }

    /// A site that class `geo` needs, and of which no voter is in contact with this leader.
    #[must_use]
    pub fn absent_site(&self, now: Moment) -> Option<&str> {
        let contacts = &self.leading.as_ref().filter(|_| !self.is_alone)?.contacts;
        let may_count =
            |node| node == self.node_id || contacts.may_count(node, self.contact_lost_after, now.since_start);
        let is_held =
            |site: &str| self.voters.iter().any(|voter| voter.site == site && may_count(voter.node_id));
        let sites = self.voters.iter().map(|voter| &voter.site).chain(&self.unheld_sites);
        sites.map(String::as_str).find(|site| !is_held(site))
    }

    /// Whether a site that class `geo` needs has no voter.
    #[must_use]
    pub const fn lacks_a_site(&self) -> bool {
        !self.unheld_sites.is_empty()
    }

    /// A follower's answer in `term` states why it takes no entries. Empty: it takes them. Returns true if that has changed.
    pub fn takes(&mut self, term: u64, node: u64, why_not: &str) -> bool {
        let Some(leading) = self.leading(term) else { return false };
        let refusing = &mut leading.contacts.refusing;
        if why_not.is_empty() {
            return refusing.remove(&node).is_some();
        }
        refusing.insert(node, why_not.chars().take(REFUSAL_CHARS_MAX).collect()).is_none()
    }

    /// A follower's answer in `term` came too late to count as an acknowledgement. It only proves that the follower was following
    /// at `at` or later.
    pub fn in_contact_since(&mut self, term: u64, node: u64, at: Duration) {
        let Some(leading) = self.leading(term) else { return };
        if let Some(known) = leading.contacts.by_node.get_mut(&node).filter(|known| known.at < at) {
            (known.at, known.is_lost) = (at, false);
        }
    }

    /// A follower cannot be connected to in `term`: it is out of contact until it answers again.
    pub fn lost(&mut self, term: u64, node: u64) {
        if let Some(leading) = self.leading(term) {
            leading.contacts.lost(node);
        }
    }

    /// The nodes whose last answer to this leader said that they take no entries, and why.
    #[must_use]
    pub fn refusals(&self) -> BTreeMap<u64, String> {
        self.leading.as_ref().map(|leading| leading.contacts.refusing.clone()).unwrap_or_default()
    }

    /// Whether any follower has reported that it takes no entries.
    #[must_use]
    pub fn is_any_refusing(&self) -> bool {
        self.leading.as_ref().is_some_and(|leading| !leading.contacts.refusing.is_empty())
    }

    /// What the leader knows of each voter: (node, matched index, time since the last answer). Empty on a follower.
    #[must_use]
    pub fn replicas(&self, now: Moment) -> Vec<(u64, u64, Option<Duration>)> {
        let Some(leading) = &self.leading else { return Vec::new() };
        let known = |voter: &Voter| {
            let node_id = voter.node_id;
            let matched = leading.acks.by_node().get(&node_id).copied().unwrap_or(0);
            let contact = leading.contacts.last(node_id).map(|at| now.since_start.saturating_sub(at));
            let own = (node_id == self.node_id).then_some(Duration::ZERO);
            (node_id, matched, contact.or(own))
        };
        self.voters.iter().map(known).collect()
    }

    /// Whether the entries under way reach their classes without this follower's answer, by other followers that answer promptly.
    /// `is_geo`: one of them has class `geo`.
    #[must_use]
    pub fn is_spare(&self, target: u64, is_geo: bool, now: Moment) -> bool {
        let Some(leading) = &self.leading else { return false };
        let acked = |node: u64| leading.acks.by_node().get(&node).copied().unwrap_or(0);
        let own = acked(self.node_id);
        let is_recent = |at: Duration| now.since_start.saturating_sub(at) < PROMPT;
        let answered = |node: u64| leading.contacts.last(node).is_some_and(is_recent);
        let takes = |node: u64| !leading.contacts.refusing.contains_key(&node);
        let is_prompt = |node| acked(node) >= own || answered(node) && takes(node);
        let geo_needs_it = is_geo && stands_for_its_site(&self.voters, self.node_id, target, is_prompt);
        !geo_needs_it && is_spare(&self.voters, self.node_id, target, is_prompt)
    }

    /// How long no majority of the voters has answered this leader; this node counts if it votes. None: this node does not lead.
    #[must_use]
    pub fn without_quorum(&self, now: Moment) -> Option<Duration> {
        let leading = self.leading.as_ref()?;
        let halves = [&self.before, &self.voters].into_iter().filter(|half| !half.is_empty());
        let since = |half: &Vec<Voter>| leading.contacts.quorum_at(half, self.node_id, now.since_start);
        halves.map(|half| now.since_start.saturating_sub(since(half))).max()
    }

    /// The proof to send to `target` if that node is in another site. None: it is in the same site, or this node does not lead.
    #[must_use]
    pub fn proof_for(&self, target: u64, policy: &Policy, now: Moment) -> Option<ProofPart> {
        let leading = self.leading.as_ref()?;
        let site = |node: u64| self.voters.iter().find(|voter| voter.node_id == node).map(|v| &v.site);
        if site(target)? == site(self.node_id)? {
            return None;
        }
        let oldest_us = self.queue.first(Class::Geo).map_or(i64::MAX, |waiting| waiting.since.utc_us);
        let echoed = leading.contacts.by_node.get(&target);
        Some(ProofPart {
            quorum_us: leading.contacts.quorum_us(&self.voters, self.node_id, now.utc_us),
            echoed: echoed.map_or((0, 0), |contact| (contact.acked, contact.acked_us.min(oldest_us))),
            geo_acked: self.geo_acked,
            adaptive: policy.adaptive,
            degrade_after_ms: policy.degrade_after_ms,
            degraded_since: self.placed.degraded_since(),
        })
    }
}
