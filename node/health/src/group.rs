//! What becomes of each class of payments in one group, now or without some nodes.
//!
//! Invariants: that a class is refused now is the leader's word, or the word of nodes that have no leader; no loss makes a class better off;
//! while the members change, the old and the new voters must each hold a class; if the leader is lost, the remaining voters count only as
//! far as they reach each other.

use std::collections::BTreeSet;
use std::fmt;

use tercet_ledger::placement::{Class, Voter, electable, is_reachable};
use tercet_proto::v1;
use tercet_proto::views::{self, NodeState, NodeView};

use crate::Verdict;
use crate::member::{Earlier, Member, State, contact_timeout_ms, has_no_room, is_disputed};

/// A class whose oldest unplaced entry has waited this long is as good as refused: callers give up.
const STALLED_MS: u64 = 10_000;

/// A forecast does not count on a voter whose flushes take this long. An election takes ten of them, and callers give up before that.
const UNFIT_FLUSH_US: u64 = 1_000_000;

/// What becomes of payments of one class, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// They are acknowledged as the class demands.
    Accepted,
    /// Class geo is acknowledged as city, within the budget.
    AsCity,
    /// After a takeover, they are acknowledged without the zones that were given up.
    Alone,
    /// They wait for a voter that has not caught up.
    Delayed,
    /// The statuses do not tell which voters would have to hold them.
    VotersUnknown,
    /// Other nodes follow a leader that does not answer the observer.
    LeaderUnseen,
    /// No node answers the observer.
    Blind,
    /// The budget for doing without the remote site is spent.
    BudgetSpent,
    /// The voters that they need answer, but have not stored entries for long.
    Stalled,
    /// Too few voters, zones or sites take entries.
    Unreachable,
    /// After a loss, the remaining voters would be enough if they reached each other.
    DeadLink,
    /// The leader's disk is full or stalled; after a loss, that of a voter that may be elected.
    LeaderDisk,
    /// No majority holds the leader's entries.
    Disputed,
    /// A majority answers, and none of it leads.
    NoLeader,
    /// No majority answers.
    NoQuorum,
    /// A takeover has gone on without all nodes that answer.
    Fenced,
}

impl Service {
    /// What it means for the whole.
    #[must_use]
    pub fn verdict(self) -> Verdict {
        match self {
            Self::Accepted => Verdict::Safe,
            _ if self <= Self::Delayed => Verdict::Degraded,
            _ if self <= Self::Blind => Verdict::Unknown,
            _ => Verdict::Refused,
        }
    }

    /// Whether payments are acknowledged without waiting for a node.
    #[must_use]
    pub fn is_prompt(self) -> bool {
        self < Self::Delayed
    }

    /// A stable word for programs, and a phrase for people.
    #[must_use]
    pub const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Accepted => ("accepted", "accepted"),
            Self::AsCity => ("as_city", "acknowledged as city, within the budget"),
            Self::Alone => ("alone", "acknowledged without the zones that a takeover has given up"),
            Self::Delayed => ("delayed", "delayed until a voter has caught up"),
            Self::VotersUnknown => ("voters_unknown", "unknown: the members are changing"),
            Self::LeaderUnseen => {
                ("leader_unseen", "unknown: the leader does not answer, but others follow it")
            }
            Self::Blind => ("no_answer", "unknown: no node answers"),
            Self::BudgetSpent => {
                ("budget_spent", "refused: the budget for doing without the remote site is spent")
            }
            Self::Stalled => ("stalled", "not acknowledged: a voter that is needed stays far behind"),
            Self::Unreachable => ("unreachable", "refused: too few voters, zones or sites take entries"),
            Self::DeadLink => ("dead_link", "refused: the remaining voters do not reach each other"),
            Self::LeaderDisk => ("leader_disk", "refused: the leader's disk is full or stalled"),
            Self::Disputed => ("replicas_differ", "refused: the replicas hold different entries"),
            Self::NoLeader => ("no_leader", "refused: a majority answers, but has no leader"),
            Self::NoQuorum => ("no_quorum", "refused: there is no quorum"),
            Self::Fenced => ("fenced", "refused: a takeover has gone on without the nodes that answer"),
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words().1)
    }
}

/// One Raft group.
#[derive(Debug, Clone)]
pub struct Group {
    /// Its number.
    pub number: u32,
    /// The node that leads it with a majority, if that answers.
    pub leader: Option<String>,
    /// Voters and learners. Empty without a leader.
    pub members: Vec<Member>,
    /// Whether old and new voters both count.
    pub is_changing: bool,
    pub(crate) contact_timeout_ms: u64,
    /// The voters, or the old and the new ones. None: they are not known.
    halves: Option<Vec<Vec<Voter>>>,
    is_alone: bool,
    /// The pairs of members of which the first does not reach the second.
    dead_links: BTreeSet<(u64, u64)>,
    /// The members whose disks are too slow to count on after a loss.
    unfit_disks: BTreeSet<u64>,
    /// Whether class geo goes on without the remote site, before callers give up.
    may_degrade: bool,
    /// By the leader's word, and without regard to members that are behind.
    city: Service,
    geo: Service,
}

/// The leader of a group with its status, if it answers and has its majority.
#[must_use]
pub fn working_leader(views: &[NodeView], group: u32) -> Option<(&str, &v1::GroupStatus)> {
    views::leader_of(views, group).filter(|(_, status)| has_quorum(status))
}

fn has_quorum(status: &v1::GroupStatus) -> bool {
    status.without_quorum_ms < contact_timeout_ms(status)
}

impl Group {
    pub(crate) fn of(views: &[NodeView], number: u32, earlier: Option<&Earlier>) -> Self {
        let statuses = views.iter().filter_map(|view| views::group_of(view, number));
        let contact_timeout_ms = statuses.map(contact_timeout_ms).max().unwrap_or(0);
        let Some((name, leader)) = working_leader(views, number) else {
            let service = without_leader(views, number);
            return Self {
                number,
                leader: None,
                members: Vec::new(),
                is_changing: false,
                contact_timeout_ms,
                halves: None,
                is_alone: false,
                dead_links: BTreeSet::new(),
                unfit_disks: BTreeSet::new(),
                may_degrade: false,
                city: service,
                geo: service,
            };
        };
        let node =
            views.iter().find(|view| view.info.name == name).and_then(|view| view.status.as_ref().ok());
        let [city, geo] = Class::ALL.map(|class| {
            let found = leader.classes.iter().find(|found| found.durability_class() == class.into());
            found.cloned().unwrap_or_default()
        });
        let may_degrade =
            geo.degraded || leader.geo_regime == "adaptive" && geo.degrade_after_ms < STALLED_MS;
        let city = match node {
            Some(node) if is_disputed(node, number) => Service::Disputed,
            Some(node) if has_no_room(node) => Service::LeaderDisk,
            _ => of_city(&city, leader.alone),
        };
        let is_changing = !(leader.joining_ids.is_empty() && leader.leaving_ids.is_empty());
        let ids = || leader.replicas.iter().map(|replica| replica.node_id);
        let links = ids().flat_map(|from| ids().map(move |to| (from, to)));
        let is_unfit =
            |view: &&NodeView| view.status.as_ref().is_ok_and(|status| status.flush_us >= UNFIT_FLUSH_US);
        Self {
            number,
            dead_links: links.filter(|(from, to)| !views::reaches(views, *from, *to)).collect(),
            unfit_disks: views.iter().filter(is_unfit).map(|view| view.info.id).collect(),
            leader: Some(name.to_owned()),
            members: leader
                .replicas
                .iter()
                .map(|replica| Member::of(views, leader, replica, earlier))
                .collect(),
            is_changing,
            contact_timeout_ms,
            halves: halves(views, leader),
            is_alone: leader.alone,
            may_degrade,
            city,
            geo: if leader.alone { city } else { city.max(of_geo(&geo, may_degrade)) },
        }
    }

    /// A voter or learner.
    #[must_use]
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Whether a node votes and has caught up, so that its loss can matter.
    #[must_use]
    pub fn counts_on(&self, id: u64) -> bool {
        self.member(id).is_some_and(|member| member.votes && member.state == State::CaughtUp)
    }

    /// What becomes of payments of a class now.
    #[must_use]
    pub fn service(&self, class: Class) -> Service {
        self.service_without(class, &BTreeSet::new())
    }

    /// A site of which no voter takes entries, if that is all that stops class geo.
    #[must_use]
    pub fn site_away<'v>(&self, views: &'v [NodeView]) -> Option<&'v str> {
        let is_stopped = matches!(self.geo, Service::Unreachable | Service::BudgetSpent);
        let serves = |view: &NodeView| {
            self.member(view.info.id)
                .is_some_and(|member| member.votes && member.state < State::TakesNoEntries)
        };
        let is_away = |site: &&str| !views.iter().any(|view| view.info.site == *site && serves(view));
        // A site whose nodes have all left may be retired, so those with members go first.
        let members = views.iter().filter(|view| self.member(view.info.id).is_some());
        let mut sites = members.chain(views).map(|view| view.info.site.as_str());
        sites.find(is_away).filter(|_| is_stopped && self.city == Service::Accepted)
    }

    /// What would become of them without these nodes.
    #[must_use]
    pub fn service_without(&self, class: Class, lost: &BTreeSet<u64>) -> Service {
        let now = if class == Class::City { self.city } else { self.geo };
        let is_hit = lost.iter().any(|id| self.member(*id).is_some_and(|member| member.votes));
        let Some(halves) = &self.halves else {
            return if is_hit && self.leader.is_some() { now.max(Service::VotersUnknown) } else { now };
        };
        let unreliable = if is_hit { lost | &self.unfit_disks } else { lost.clone() };
        let needed = |class| match () {
            () if self.works(halves, class, (lost, &unreliable), State::CaughtUp) => Service::Accepted,
            () if class == Class::Geo && self.may_degrade => Service::AsCity,
            () if !is_hit || self.works(halves, class, (lost, lost), State::Behind(u64::MAX)) => {
                Service::Delayed
            }
            () if self.holds(halves, class, lost, State::Behind(u64::MAX)) => Service::DeadLink,
            () => Service::Unreachable,
        };
        match now.max(needed(Class::City)).max(needed(class)) {
            after if after.verdict() != Verdict::Refused && self.may_elect_a_full_disk(lost) => {
                Service::LeaderDisk
            }
            after => after,
        }
    }

    fn lost_leader(&self, lost: &BTreeSet<u64>) -> Option<&Member> {
        self.members.iter().find(|one| Some(&one.name) == self.leader.as_ref() && lost.contains(&one.id))
    }

    /// Whether the voters that are not `unreliable`, and no worse off than `worst`, would serve a class after the loss of `lost`. The
    /// present leader reaches them all. A new one is certain only with enough links, and has to reach the voters that the class needs.
    fn works(
        &self,
        halves: &[Vec<Voter>],
        class: Class,
        (lost, unreliable): (&BTreeSet<u64>, &BTreeSet<u64>),
        worst: State,
    ) -> bool {
        let Some(leader) = self.lost_leader(lost) else {
            return self.holds(halves, class, unreliable, worst);
        };
        let voters: BTreeSet<u64> = self.members.iter().filter(|one| one.votes).map(|one| one.id).collect();
        let are_enough =
            |class, reached: &BTreeSet<u64>| self.holds(halves, class, &(&voters - reached), worst);
        let reaches = |from, to| !self.dead_links.contains(&(from, to));
        let mut next =
            electable(&(&voters - unreliable), reaches, |reached| are_enough(Class::City, reached));
        // Leadership returns to the leader's zone if it can.
        let is_near = |id: u64| self.member(id).is_some_and(|one| one.zone == leader.zone);
        if next.iter().any(|(id, _)| is_near(*id)) {
            next.retain(|(id, _)| is_near(*id));
        }
        !next.is_empty() && next.iter().all(|(_, reached)| are_enough(class, reached))
    }

    /// Whether the leader is lost, and may be followed by a voter that takes no entries. Elections do not look at disks, and leadership does
    /// not leave a full one. The voters of the leader's zone stand first.
    fn may_elect_a_full_disk(&self, lost: &BTreeSet<u64>) -> bool {
        let Some(leader) = self.lost_leader(lost) else { return false };
        let left = || self.members.iter().filter(|one| one.votes && !lost.contains(&one.id));
        let stays_in_zone = left().any(|one| one.zone == leader.zone && one.state == State::CaughtUp);
        left().any(|one| one.state == State::TakesNoEntries && (one.zone == leader.zone || !stays_in_zone))
    }

    /// Whether the voters that have caught up could place entries of class city without these nodes, whatever else stands in the way. With
    /// `leave`, the nodes no longer count towards the size of a majority. None: it cannot be told.
    #[must_use]
    pub fn could_place_without(&self, nodes: &BTreeSet<u64>, leave: bool) -> Option<bool> {
        let mut halves = self.halves.clone()?;
        if leave {
            halves.iter_mut().for_each(|half| half.retain(|voter| !nodes.contains(&voter.node_id)));
        }
        Some(self.works(&halves, Class::City, (nodes, nodes), State::CaughtUp))
    }

    /// Whether the voters that are not lost, and no worse off than `worst`, are enough for a class.
    fn holds(&self, halves: &[Vec<Voter>], class: Class, lost: &BTreeSet<u64>, worst: State) -> bool {
        let counts = |id| !lost.contains(&id) && self.member(id).is_some_and(|member| member.state <= worst);
        let is_majority =
            |half: &[Voter]| half.iter().filter(|voter| counts(voter.node_id)).count() > half.len() / 2;
        halves
            .iter()
            .all(|half| if self.is_alone { is_majority(half) } else { is_reachable(class, half, counts) })
    }
}

fn of_city(city: &v1::ClassStatus, is_alone: bool) -> Service {
    if !city.unreachable.is_empty() {
        Service::Unreachable
    } else if is_alone {
        // The watermarks stand still until the zones are back.
        Service::Alone
    } else if city.behind_ms >= STALLED_MS {
        Service::Stalled
    } else {
        Service::Accepted
    }
}

fn of_geo(geo: &v1::ClassStatus, may_degrade: bool) -> Service {
    let (is_cut_off, is_stalled) = (!geo.unreachable.is_empty(), geo.behind_ms >= STALLED_MS);
    if !geo.exhausted.is_empty() || may_degrade && geo.refused {
        Service::BudgetSpent
    } else if geo.degraded || may_degrade && (is_cut_off || is_stalled) {
        Service::AsCity
    } else if is_cut_off {
        Service::Unreachable
    } else if is_stalled {
        Service::Stalled
    } else {
        Service::Accepted
    }
}

/// The old and the new voters, which are the same unless the members change. None: the observer's topology lacks one of them.
fn halves(views: &[NodeView], leader: &v1::GroupStatus) -> Option<Vec<Vec<Voter>>> {
    let voter = |id: &u64| {
        let info = &views.iter().find(|view| view.info.id == *id)?.info;
        Some(Voter::new(*id, &info.zone, &info.site))
    };
    let without =
        |others: &Vec<u64>| leader.voter_ids.iter().filter(|id| !others.contains(id)).map(voter).collect();
    [&leader.joining_ids, &leader.leaving_ids].into_iter().map(without).collect()
}

fn without_leader(views: &[NodeView], group: u32) -> Service {
    let with = |state| views.iter().filter(move |view| views::state(views, view) == state);
    if with(NodeState::Up).next().is_none() {
        return if with(NodeState::Fenced).next().is_some() { Service::Fenced } else { Service::Blind };
    }
    let up: Vec<_> =
        with(NodeState::Up).filter_map(|view| Some((view.info.id, views::group_of(view, group)?))).collect();
    let votes = |(id, status): &&(u64, &v1::GroupStatus)| status.voter_ids.contains(id);
    let voters = up.iter().map(|(_, status)| status.voter_ids.len()).max().unwrap_or(0);
    if up.iter().any(|(_, status)| status.leader_id != 0 && has_quorum(status)) {
        Service::LeaderUnseen
    } else if up.iter().filter(votes).count() > voters / 2 {
        Service::NoLeader
    } else {
        Service::NoQuorum
    }
}
