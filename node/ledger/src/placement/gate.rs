//! The placement gate of one group as pure logic: it takes events, and returns the replies that may be sent.
//!
//! Raft commits by majority. A client gets its receipt only when the gate finds the entry flushed wherever its class demands.
//!
//! Invariants: no reply is released before the watermark of its class covers its index (for `geo` under a regime record: the
//! watermark of `city`); when this node stops leading, every held reply is released as unknown, and a reply for a term that has
//! ended is unknown at once, so that no receipt rests on what a later leader knows; acknowledgements of another term, or from a
//! node's former data directory, do not count; a watermark never decreases, because placed entries stay committed; waiting replies
//! of class `geo` never delay those of class `city`.
//!
//! | file | purpose |
//! |---|---|
//! | `contact` | the followers' answers and their times: which classes can be reached, what the remote site can prove |
//! | `remembered` | what other nodes have acknowledged and voted, to notice when one has lost some of it |

mod contact;
mod remembered;
#[cfg(test)]
mod tests;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tercet_proto::v1;

use self::contact::Contacts;
use super::{
    Acks, Class, Placed, ReplyQueue, Voter, Watermarks, held_in_its_site_without, holders, majority_mark,
    watermark,
};

pub use self::contact::ProofPart;
pub use self::remembered::{GoneBack, LogEnd, Remembered};

/// The time of an event, by the clocks of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// Monotone, since the gate was made.
    pub since_start: Duration,
    /// UTC, microseconds since 1970.
    pub utc_us: i64,
}

/// The result that a held reply gets when it is released.
#[derive(Clone, Debug)]
pub enum Release {
    /// Placed as its class demands, at least in these zones. Shared by all requests of a proposal.
    Placed(Arc<v1::Attestation>),
    /// This node stopped leading first; it does not know the outcome.
    Demoted,
}

/// Released replies with their results.
pub type Released<T> = Vec<(T, Release)>;

/// The state of the log when a node begins to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermStart {
    /// The term that it leads.
    pub term: u64,
    /// The first index that this leader writes itself in this term.
    pub own_from: u64,
    /// The last index of its log.
    pub last: u64,
    /// The last index that is flushed on its disk.
    pub durable: u64,
}

/// The reason why a voter must not be removed: the other voters in its site lack entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lacking {
    /// The index through which they have acknowledged the log to this leader.
    pub held: u64,
    /// The index through which entries may have become class `geo` because of the leaving voter.
    pub needed: u64,
}

/// A held reply, and since when it has been waiting.
struct Waiting<T> {
    reply: T,
    since: Moment,
}

/// What this node knows as the leader of one term.
struct Leading {
    acks: Acks,
    contacts: Contacts,
    /// The last index of the log when this node began to lead. Everything that former leaders have acknowledged is at or below it.
    inherited: u64,
    /// The voter that is about to be removed. An entry that only this voter holds in its site no longer becomes placed.
    leaving: Option<u64>,
    /// The process from which each node has answered.
    processes: BTreeMap<u64, u64>,
}

impl Leading {
    /// Whether a node answers from this process. True if its process is unknown.
    fn is_answered_by(&self, node: u64, nonce: u64) -> bool {
        self.processes.get(&node).is_none_or(|now| *now == nonce)
    }

    /// The watermark of a class. While the members change, it must hold for the old and the new voters; while a voter is leaving, with and
    /// without that voter.
    fn watermark(&mut self, class: Class, [voters, before]: [&[Voter]; 2]) -> u64 {
        let rest: Vec<Voter> = match self.leaving {
            None => Vec::new(),
            Some(leaving) => voters.iter().filter(|voter| voter.node_id != leaving).cloned().collect(),
        };
        self.acks.watermark(class, &[voters, before, &rest])
    }
}

/// The placement gate; see the module's description. `T` is the type of a reply.
pub struct Gate<T> {
    node_id: u64,
    contact_lost_after: Duration,
    /// Whether a takeover has given up zones. If so, a majority of the voters is enough for an acknowledgement.
    is_alone: bool,
    /// The sites where class `geo` has to be, even if they have no voter: see [`super::geo_sites`].
    sites: BTreeSet<String>,
    voters: Vec<Voter>,
    /// The old half while the members change, because a commit needs its majority, too. Otherwise empty.
    before: Vec<Voter>,
    /// Sites that class `geo` needs but that have no voter now. While there is one, nothing more becomes `geo`.
    unheld_sites: Vec<String>,
    leading: Option<Leading>,
    /// This node can no longer lead a term below this one.
    newest_term: u64,
    queue: ReplyQueue<Waiting<T>>,
    /// The highest index that was acknowledged as class `geo` without being degraded.
    geo_acked: u64,
    placed: Placed,
    /// What each other node has acknowledged and voted in this run.
    remembered: BTreeMap<u64, Remembered>,
    /// Nodes that have lost acknowledged entries or votes.
    gone_back: BTreeMap<u64, GoneBack>,
    /// The newest term in which this node was granted a vote, and the longest time that a voter took to answer.
    slowest_vote: (u64, Duration),
}

impl<T> Gate<T> {
    /// Makes a gate that does not know of any placed entry. A follower that has not answered for `contact_lost_after` is out of
    /// contact.
    #[must_use]
    pub fn new(node_id: u64, voters: Vec<Voter>, contact_lost_after: Duration) -> Self {
        Self {
            node_id,
            contact_lost_after,
            is_alone: false,
            sites: voters.iter().map(|voter| voter.site.clone()).collect(),
            voters,
            before: Vec::new(),
            unheld_sites: Vec::new(),
            leading: None,
            newest_term: 0,
            queue: ReplyQueue::new(),
            geo_acked: 0,
            placed: Placed::default(),
            remembered: BTreeMap::new(),
            gone_back: BTreeMap::new(),
            slowest_vote: (0, Duration::ZERO),
        }
    }

    /// Configures whether a takeover has given up zones.
    #[must_use]
    pub fn without_lost_zones(self, is_alone: bool) -> Self {
        Self { is_alone, ..self }
    }

    /// The entries that this node knows to be placed.
    #[must_use]
    pub const fn placed(&self) -> Placed {
        self.placed
    }

    /// This node can no longer lead a term below this one.
    #[must_use]
    pub const fn newest_term(&self) -> u64 {
        self.newest_term
    }

    /// Whether this node leads and an entry of its own term is placed. From then on replies are released.
    #[must_use]
    pub fn is_placing(&self) -> bool {
        self.leading.as_ref().is_some_and(|leading| leading.acks.is_placing())
    }

    /// Whether this node can begin to lead this term: the term is not over, and the node does not lead it yet.
    #[must_use]
    pub fn may_begin(&self, term: u64) -> bool {
        term >= self.newest_term && self.leading.as_ref().is_none_or(|leading| leading.acks.term() < term)
    }

    /// This node begins to lead a term. Acknowledgements start again, from what is known to be placed.
    pub fn lead(&mut self, start: TermStart, now: Moment) -> Released<T> {
        if !self.may_begin(start.term) {
            return Vec::new();
        }
        assert!(start.own_from <= start.last + 1, "what a leader writes follows its log: {start:?}");
        assert!(start.durable <= start.last, "more is flushed than the log holds: {start:?}");
        let mut acks = Acks::new(start.term, start.own_from, self.placed.known);
        // The entries on this node's own disk count at once.
        acks.acknowledge(start.term, self.node_id, start.durable);
        self.leading = Some(Leading {
            acks,
            contacts: Contacts::new(now.since_start),
            inherited: start.last,
            leaving: None,
            processes: BTreeMap::new(),
        });
        self.vote_took(start.term, Duration::ZERO);
        let mut released = self.drain();
        released.extend(self.advance());
        released
    }

    /// This node does not lead now, and will never again lead a term below `newest`.
    pub fn demote(&mut self, newest: u64) -> Released<T> {
        self.newest_term = self.newest_term.max(newest);
        self.leading = None;
        self.drain()
    }

    /// Another node leads `term`. Call this before acting on any field of its message. Otherwise the message's watermarks could
    /// release replies of this node's former term, with receipts that name no zones.
    pub fn led_by_another(&mut self, term: u64) -> Released<T> {
        self.newest_term = self.newest_term.max(term);
        if self.leading.as_ref().is_none_or(|leading| leading.acks.term() >= term) {
            return Vec::new();
        }
        self.demote(term)
    }

    fn drain(&mut self) -> Released<T> {
        self.queue.drain().into_iter().map(|waiting| (waiting.reply, Release::Demoted)).collect()
    }

    fn leading(&mut self, term: u64) -> Option<&mut Leading> {
        self.leading.as_mut().filter(|leading| leading.acks.term() == term)
    }

    /// Replaces the sites where class `geo` has to be. They count from the next [`Gate::set_voters`] on.
    pub fn set_sites(&mut self, sites: BTreeSet<String>) {
        self.sites = sites;
    }

    /// Replaces the voters. `before` holds the voters of the old half while the change is not committed. A new voter starts without
    /// acknowledgements: the known ones may refer to a data directory that it has lost since, while it was a learner or no member.
    /// Its next answer states what it holds.
    pub fn set_voters(&mut self, voters: Vec<Voter>, before: Vec<Voter>) -> Released<T> {
        if let Some(leading) = &mut self.leading {
            let known = self.voters.iter().chain(&self.before).map(|voter| voter.node_id);
            let known: Vec<u64> = known.chain([self.node_id]).collect();
            let joining = voters.iter().map(|voter| voter.node_id);
            joining.filter(|node| !known.contains(node)).for_each(|node| leading.acks.forget(node));
            // Once the new voters exclude the leaving node, `leaving` is no longer needed.
            leading.leaving =
                leading.leaving.filter(|node| voters.iter().any(|voter| voter.node_id == *node));
        }
        let is_unheld = |site: &&String| !voters.iter().any(|voter| voter.site == **site);
        self.unheld_sites = self.sites.iter().filter(is_unheld).cloned().collect();
        (self.voters, self.before) = (voters, before);
        self.advance()
    }

    /// Whether a node votes, in the new membership or in the one that is being replaced.
    #[must_use]
    pub fn is_voter(&self, node: u64) -> bool {
        self.voters.iter().chain(&self.before).any(|voter| voter.node_id == node)
    }

    /// The voters.
    #[must_use]
    pub fn voters(&self) -> &[Voter] {
        &self.voters
    }

    /// Prepares the removal of a voter. From now on until the voters change, an entry that only this voter holds in its site no
    /// longer becomes placed. The other voters there must hold everything that may have become placed that way before, under this
    /// leader or a former one.
    ///
    /// # Errors
    /// They do not: up to which index they hold the log, and up to which they have to. Unless it is forced, nothing has changed
    /// then.
    pub fn leave(&mut self, node: u64, force: bool) -> Result<(), Lacking> {
        let Some(leading) = &mut self.leading else { return Ok(()) };
        let needed = self.placed.known.geo.max(leading.inherited);
        let lacking = held_in_its_site_without(node, &self.voters, leading.acks.by_node())
            .filter(|held| *held < needed)
            .map(|held| Lacking { held, needed });
        if force || lacking.is_none() {
            leading.leaving = Some(node);
        }
        lacking.map_or(Ok(()), Err)
    }

    /// Cancels [`Gate::leave`]: the voter was not removed.
    pub fn stay(&mut self) -> Released<T> {
        if let Some(leading) = &mut self.leading {
            leading.leaving = None;
        }
        self.advance()
    }

    /// A follower has flushed everything up to `index` (`None`: nothing yet), matched in `term`, in the data directory of this
    /// `incarnation` (0: unknown). `asked` is when the request was sent.
    pub fn acknowledged(
        &mut self,
        term: u64,
        (node, incarnation): (u64, u64),
        index: Option<u64>,
        asked: Duration,
        now: Moment,
    ) -> Released<T> {
        let Some(leading) = self.leading.as_mut().filter(|leading| leading.acks.term() == term) else {
            return Vec::new();
        };
        if incarnation != 0 {
            leading.acks.meet(node, incarnation);
        }
        let is_back =
            |back: &GoneBack| back.incarnation == incarnation && leading.is_answered_by(node, back.nonce);
        if self.gone_back.get(&node).is_some_and(is_back) {
            return Vec::new();
        }
        let on_the_way = now.since_start.saturating_sub(asked).as_micros();
        let asked_us = now.utc_us.saturating_sub(i64::try_from(on_the_way).unwrap_or(i64::MAX));
        leading.contacts.answered(node, now.since_start, asked_us, index);
        let Some(index) = index else { return Vec::new() };
        leading.acks.acknowledge(term, node, index);
        self.remembered.entry(node).or_default().acknowledged(incarnation, term, index);
        self.advance()
    }

    /// This node's own log has been flushed through `index`.
    pub fn flushed(&mut self, index: u64) -> Released<T> {
        let Some(leading) = &mut self.leading else { return Vec::new() };
        leading.acks.acknowledge(leading.acks.term(), self.node_id, index);
        self.advance()
    }

    /// A leader's message or proposal states that everything up to these watermarks is placed.
    pub fn learn(&mut self, floor: Watermarks) {
        self.placed.learn(floor);
    }

    /// Like [`Gate::learn`], but without the zones that a takeover has given up.
    pub fn learn_alone(&mut self, index: u64) {
        self.placed.learn_alone(index);
    }

    /// The log says whether lost zones are still given up.
    pub fn follow_alone(&mut self, is_alone: bool) -> Released<T> {
        self.is_alone = is_alone;
        self.advance()
    }

    /// The log, applied through `applied`, says since which record `geo` is acknowledged as `city`. `None`: it is not.
    pub fn follow_regime(&mut self, degraded_since: Option<u64>, applied: u64) -> Released<T> {
        let before = self.placed;
        self.placed.follow_regime(degraded_since, applied);
        if self.placed.is_news_after(&before) { self.advance() } else { Vec::new() }
    }

    /// Raises the watermarks according to the acknowledgements, and releases the replies that they cover.
    fn advance(&mut self) -> Released<T> {
        let Some(leading) = &mut self.leading else {
            let held = Class::ALL.map(|class| self.queue.waiting(class));
            assert!(
                held == [0; 2],
                "{held:?} replies wait on a node that does not lead: nothing releases them"
            );
            return Vec::new();
        };
        let halves = [self.voters.as_slice(), self.before.as_slice()];
        let city = leading.watermark(Class::City, halves);
        let geo = if self.unheld_sites.is_empty() { leading.watermark(Class::Geo, halves) } else { 0 };
        self.placed.learn(Watermarks { city, geo });
        if self.is_alone {
            let index = leading.acks.alone_watermark(&halves);
            self.placed.learn_alone(index);
        }
        let mut released = Vec::new();
        for class in Class::ALL {
            for (index, waiting) in self.queue.release(class, self.placed.shown.of(class)) {
                let attestation = attest(&self.voters, &leading.acks, self.placed, class, index);
                if class == Class::Geo && !attestation.degraded {
                    self.geo_acked = index.max(self.geo_acked);
                }
                released.push((waiting.reply, Release::Placed(attestation.into())));
            }
        }
        let (acked, placed) = (self.geo_acked, self.placed.known.geo);
        assert!(acked <= placed, "acknowledged as geo through {acked}, placed through {placed}");
        released
    }

    /// Holds a reply until `index`, proposed or read in `term`, is placed as `class` demands. This node has either begun to lead
    /// that term, or the term is over.
    pub fn hold(&mut self, term: u64, index: u64, class: Class, reply: T, now: Moment) -> Released<T> {
        if self.leading(term).is_none() {
            return vec![(reply, Release::Demoted)];
        }
        self.queue.push(index, class, Waiting { reply, since: now });
        self.advance()
    }

    /// How long the oldest held reply of class `geo` has waited.
    #[must_use]
    pub fn oldest_geo_wait(&self, now: Moment) -> Option<Duration> {
        let oldest = self.queue.first(Class::Geo)?;
        Some(now.since_start.saturating_sub(oldest.since.since_start))
    }

    /// Everything that former leaders have acknowledged is at or below this index. None on a follower.
    #[must_use]
    pub fn inherited(&self) -> Option<u64> {
        self.leading.as_ref().map(|leading| leading.inherited)
    }

    /// How many replies of a class are held now.
    #[must_use]
    pub fn held(&self, class: Class) -> usize {
        self.queue.waiting(class)
    }
}

/// Describes the placement of an index when a reply of class `asked` is released. The class may be known from a watermark that came
/// with a proposal or from another leader. The zones are those that have acknowledged the entry to this leader.
fn attest(voters: &[Voter], acks: &Acks, placed: Placed, asked: Class, index: u64) -> v1::Attestation {
    if index > placed.known.city.max(placed.known.geo) && index <= placed.alone() {
        return v1::Attestation {
            zones: holders(voters, acks.by_node(), index),
            degraded: true,
            inherited: index > majority_mark(voters, acks.by_node()),
            alone: true,
            ..Default::default()
        };
    }
    let reached = if index <= placed.known.geo { Class::Geo } else { Class::City };
    let zones = holders(voters, acks.by_node(), index);
    let inherited = index > watermark(reached, voters, acks.by_node());
    assert!(inherited || zones.len() >= 2, "entry {index} counts as {reached}, and only {zones:?} hold it");
    v1::Attestation {
        zones,
        durability_class: v1::DurabilityClass::from(reached).into(),
        degraded: reached < asked,
        inherited,
        alone: false,
    }
}
