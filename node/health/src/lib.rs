//! Whether payments are safe. `tercet health`, the console, the metrics, the probe `/voter` and the checks before a change all decide here,
//! so they agree. What is public serves Tercet's other crates, and is no interface for other programs.
//!
//! | module | purpose |
//! |---|---|
//! | `group` | what becomes of each class in one group, now or without some nodes |
//! | `member` | whether a node counts |
//! | `losses` | the smallest losses that stop a class |
//! | `concerns` | what is wrong although payments may be accepted |
//! | `sites` | which sites lack an access table |
//! | `confirm` | asks again until the answer rests on nothing stale; the only part that reads a clock |
//!
//! Invariants: [`Safety::of`] is a pure function of the nodes' statuses; a class needs what the
//! placement gate demands, by the gate's own function; of several groups the worst counts; what the leader hears counts, not what the
//! observer reaches; a forecast counts only voters that have caught up.

mod concerns;
mod confirm;
mod group;
mod losses;
mod member;
mod sites;

use std::borrow::Cow;
use std::collections::BTreeSet;

pub use tercet_ledger::placement::Class;
use tercet_proto::v1;
use tercet_proto::views::{self, NodeState, NodeView};

pub use concerns::{Concern, ConcernKind, concerns};
pub use confirm::confirm;
pub use group::{Group, Service, working_leader};
pub use losses::Losses;
pub use member::{Earlier, Member, State, contact_timeout_ms, own_state};
pub use sites::sites_without;

/// The answer in one word, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Every class is accepted in full, every voter counts, and any one zone may be lost.
    Safe,
    /// Every class is accepted, but not all is as it should be.
    Degraded,
    /// The nodes that know do not answer.
    Unknown,
    /// Some class is refused.
    Refused,
}

/// What is wrong with a node, from the least to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// It does not answer the observer, and no leader misses it.
    Unanswered,
    /// The topology wants it to vote, and it does not.
    NoVote,
    /// It lacks so many committed records, or has not applied them.
    Behind(u64),
    /// Its disk is full or stalled, or its replica is stopped or disputed.
    TakesNoEntries,
    /// It answers the observer, but not its leader.
    CutOff,
    /// It answers neither.
    Down,
    /// A takeover has gone on without it, and it may still acknowledge entries.
    NotFenced,
}

/// A node with its worst trouble in any group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The node's name.
    pub node: String,
    /// What is wrong.
    pub trouble: Trouble,
    /// Whether it is only meant to learn, so that no payment depends on it.
    pub is_learner: bool,
}

/// What the nodes' statuses say of payments.
#[derive(Debug, Clone)]
pub struct Safety {
    /// Every group; at least group 0.
    pub groups: Vec<Group>,
    /// In the order of the topology.
    pub findings: Vec<Finding>,
}

impl Safety {
    /// Judges the nodes' answers. `earlier` makes it exact who is in contact and has caught up.
    #[must_use]
    pub fn of(views: &[NodeView], earlier: Option<&Earlier>) -> Self {
        let views = &*without_strangers(views);
        let groups: Vec<Group> =
            views::groups(views).into_iter().map(|number| Group::of(views, number, earlier)).collect();
        let findings = views.iter().filter_map(|view| finding(views, &groups, view)).collect();
        Self { groups, findings }
    }

    /// What becomes of payments of a class now.
    #[must_use]
    pub fn service(&self, class: Class) -> Service {
        self.service_without(class, &BTreeSet::new())
    }

    /// What would become of them without these nodes.
    #[must_use]
    pub fn service_without(&self, class: Class, lost: &BTreeSet<u64>) -> Service {
        self.groups.iter().map(|group| group.service_without(class, lost)).max().unwrap_or(Service::Blind)
    }

    /// A site whose absence is all that stops class geo in some group.
    #[must_use]
    pub fn site_away<'v>(&self, views: &'v [NodeView]) -> Option<&'v str> {
        self.groups.iter().find_map(|group| group.site_away(views))
    }

    /// The answer to "are payments safe?".
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let worst = Class::ALL.into_iter().map(|class| self.service(class).verdict()).max();
        match worst.unwrap_or(Verdict::Unknown) {
            Verdict::Safe if !self.is_whole() => Verdict::Degraded,
            verdict => verdict,
        }
    }

    fn is_whole(&self) -> bool {
        self.findings.iter().all(|finding| finding.is_learner)
            && !self.groups.iter().any(|group| group.is_changing)
            && self.vital_zones(Class::City).is_empty()
    }

    /// Whether every class that a group accepts now would be accepted without these nodes. A cluster that has stopped spares none. None: it
    /// cannot be told.
    #[must_use]
    pub fn spares(&self, lost: &BTreeSet<u64>) -> Option<bool> {
        let mut answer = Some(true);
        for (group, class) in self.groups.iter().flat_map(|group| Class::ALL.map(|class| (group, class))) {
            if class == Class::Geo && group.service(class).verdict() == Verdict::Refused {
                continue;
            }
            match group.service_without(class, lost) {
                after if after.is_prompt() => {}
                after if after.verdict() == Verdict::Unknown => answer = None,
                _ => return Some(false),
            }
        }
        answer
    }
}

/// The histories that are neither salvaged nor written off, each once. The leader's answer counts; without one, those of all nodes in the
/// newest epoch do. They are no part of [`Safety`], because new payments do not depend on them.
#[must_use]
pub fn unsalvaged(views: &[NodeView]) -> Vec<v1::UnsalvagedHistory> {
    let views = &*without_strangers(views);
    if let Some(leader) = views::steering(views) {
        return leader.unsalvaged.clone();
    }
    let (epoch, mut seen) = (views::newest_epoch(views), BTreeSet::new());
    let current = views.iter().flat_map(|view| &view.status).filter(|status| status.epoch == epoch);
    current
        .flat_map(|status| &status.unsalvaged)
        .filter(|history| seen.insert(&history.id))
        .cloned()
        .collect()
}

/// Disregards the answers of nodes that have another one's address, or belong to another cluster than most.
fn without_strangers(views: &[NodeView]) -> Cow<'_, [NodeView]> {
    let ids = || views.iter().flat_map(|view| &view.status).map(|status| &status.cluster_id);
    let usual = ids().filter(|id| !id.is_empty()).max_by_key(|id| ids().filter(|other| other == id).count());
    let mut known = Cow::Borrowed(views);
    for (at, view) in views.iter().enumerate() {
        let Ok(status) = &view.status else { continue };
        if status.node != view.info.name || !status.cluster_id.is_empty() && Some(&status.cluster_id) != usual
        {
            known.to_mut()[at].status = Err("another node has its address".into());
        }
    }
    known
}

fn finding(views: &[NodeView], groups: &[Group], view: &NodeView) -> Option<Finding> {
    let (answers, should_vote) = (view.status.is_ok(), view.info.is_voter());
    let is_stalled = view.status.as_ref().is_ok_and(|status| status.disk_stalled_ms > 0);
    let of_group = |group: &Group| {
        let member = group.member(view.info.id);
        let lacks_its_vote = should_vote && !member.is_some_and(|member| member.votes);
        match member.map(|member| member.state) {
            _ if group.leader.is_none() => {
                (!answers && !view.info.is_former()).then_some(Trouble::Unanswered)
            }
            // A node whose disk has stalled cannot store its new leader's vote, and so does not answer it.
            Some(State::Silent) if is_stalled => Some(Trouble::TakesNoEntries),
            Some(State::Silent) => Some(if answers { Trouble::CutOff } else { Trouble::Down }),
            Some(State::TakesNoEntries) => Some(Trouble::TakesNoEntries),
            Some(State::Behind(records)) => Some(Trouble::Behind(records)),
            _ if lacks_its_vote => Some(Trouble::NoVote),
            state => (state.is_some() && !answers).then_some(Trouble::Unanswered),
        }
    };
    let is_unfenced = views::state(views, view) == NodeState::NotFenced;
    let trouble = if is_unfenced { Trouble::NotFenced } else { groups.iter().filter_map(of_group).max()? };
    let votes = groups.iter().any(|group| group.member(view.info.id).is_some_and(|member| member.votes));
    Some(Finding {
        node: view.info.name.clone(),
        trouble,
        is_learner: !(votes || should_vote || is_unfenced),
    })
}
