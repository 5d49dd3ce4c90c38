//! Asks the other nodes what they hold, and describes the takeover that this node would lead.
//!
//! Invariants: planning changes nothing; only nodes that answer now are counted; logs are compared only within one epoch, and a later epoch's
//! intact copy is never given up unless the operator names it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_datadir::log::committed_index;
use tercet_ledger::premises;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::topology::Role;
use tercet_proto::v1;

use super::survivors::{Condition, NoTakeover, Selection, Situation};
use super::{Answers, contact, fence, greet_all, logs, older_nodes, refused};
use crate::epoch::{Epoch, Loss, Record, Standing, State, Survivor};
use crate::placement::Electorate;
use crate::raft::electorate;
use crate::replica::Replica;
use crate::replica::repair::{describe, lost_for_good};
use crate::topology_truth::places;

/// A leader that was heard within this many election time-outs is not lost.
const LEADERLESS_ELECTIONS: u64 = 3;

/// Describes this node's logs for a node that plans a takeover.
pub(super) fn describe_copy(node: &Replica) -> v1::PeerCopy {
    let limit = Duration::from_millis(node.topology.timing().election_max_ms * LEADERLESS_ELECTIONS);
    let log = |group| {
        let state = node.log().state(group);
        let last = state.durable_last.filter(|last| last.index >= node.epochs.keeper.floor(group));
        let led = node.group(group).ok().filter(|group| group.out_of_contact() < limit);
        v1::PeerLog {
            last: last.map(|last| v1::PeerLogId { term: last.term, index: last.index }),
            committed: committed_index(&state),
            damaged: logs::intact_through(node.log(), group).is_some(),
            members: electorate::to_wire(&node.electorate(group)),
            leader: led.and_then(|group| group.leader()).unwrap_or(0),
            contact: Some(contact::to_wire(contact::own(node, group))),
        }
    };
    let removed = node.group_zero().is_ok_and(|zero| zero.is_removed());
    v1::PeerCopy { logs: (0..node.groups.count()).map(log).collect(), removed }
}

/// A node that has answered.
struct Responder {
    epoch: Epoch,
    incarnation: u64,
    is_fenced: bool,
    condition: Condition,
    /// Empty if its version does not describe it.
    copy: v1::PeerCopy,
}

impl Responder {
    fn of(answer: v1::HelloResponse) -> Option<Self> {
        let condition = match &answer.copy {
            Some(copy) if copy.logs.iter().any(|log| log.damaged) => Condition::Damaged,
            Some(copy) if copy.logs.iter().any(|log| log.last.is_none()) => Condition::Partial,
            None if answer.fresh || answer.recovering || answer.stranger => Condition::Partial,
            _ => Condition::Intact,
        };
        let header = answer.header?;
        Some(Self {
            epoch: Epoch::named_by(&header),
            incarnation: header.incarnation,
            is_fenced: answer.fenced == Some(true),
            condition,
            copy: answer.copy.unwrap_or_default(),
        })
    }

    /// Whether it could help to acknowledge entries.
    fn may_serve(&self) -> bool {
        self.condition == Condition::Intact && !self.is_fenced && !self.copy.removed
    }
}

/// This node and the nodes that answer it, at one moment.
pub(super) struct Survey<'a> {
    node: &'a Replica,
    /// This node's state after it has heard the answers.
    pub(super) state: State,
    responders: BTreeMap<u64, Responder>,
    /// The other nodes that run, but at an older level.
    older: BTreeMap<u64, u32>,
}

impl<'a> Survey<'a> {
    /// Asks all nodes. An answer of a later epoch fences this one.
    pub(super) async fn take(node: &'a Replica) -> Self {
        let (mut answers, mut older): (Answers, _) = futures::join!(greet_all(node, true), older_nodes(node));
        older.retain(|id, _| !answers.contains_key(id));
        fence::keep_own(node, &mut answers.clone()).await;
        let state = node.epochs.state();
        let own = v1::HelloResponse {
            header: Some(v1::Header {
                incarnation: node.params.incarnation,
                ..node.params.peers.header(0, 0)
            }),
            fenced: Some(state.standing == Standing::Fenced),
            copy: Some(describe_copy(node)),
            ..Default::default()
        };
        answers.insert(node.id(), own);
        let responders = answers.into_iter().filter_map(|(id, answer)| Some((id, Responder::of(answer)?)));
        Self { node, state, responders: responders.collect(), older }
    }

    fn names(&self, nodes: impl IntoIterator<Item = u64>) -> String {
        nodes.into_iter().map(|id| self.node.name_of(id)).collect::<Vec<_>>().join(", ")
    }

    /// The nodes whose logs can be compared with this node's.
    fn peers(&self) -> impl Iterator<Item = (u64, &Responder)> {
        let same = self.responders.iter().filter(|(_, other)| other.epoch == self.state.epoch);
        same.map(|(id, other)| (*id, other))
    }

    /// The nodes that go on in a later epoch, or in a rival one.
    fn successors(&self) -> impl Iterator<Item = (u64, &Responder)> {
        let own = self.state.epoch;
        let later = self
            .responders
            .iter()
            .filter(move |(_, other)| other.epoch != own && other.epoch.number >= own.number);
        later.map(|(id, other)| (*id, other))
    }

    fn logs(&self, group: u32) -> impl Iterator<Item = (u64, &v1::PeerLog)> {
        self.peers().filter_map(move |(id, other)| Some((id, other.copy.logs.get(group as usize)?)))
    }

    /// The newest voters of a group that any node knows.
    fn electorate(&self, group: u32) -> Electorate {
        let copied = self.logs(group).filter(|(_, log)| log.last.is_some());
        let told = copied.map(|(_, log)| electorate::from_wire(log.members.as_ref()));
        let newest = told.fold(self.node.electorate(group), Electorate::newest);
        // A damaged log does not tell its members, and there may be no checkpoint yet.
        if newest.halves.is_empty() {
            Electorate::first(self.node.topology.voters().map(|voter| voter.id))
        } else {
            newest
        }
    }

    /// The part of the record that people choose. It excludes the ends of the logs, which move while the city still writes.
    ///
    /// # Errors
    /// TAKEOVER_REFUSED: no takeover is needed, or none is possible here; the message says what to do instead.
    pub(super) fn choices(&self, without: &[String], losses: &[v1::AcceptedLoss]) -> Result<Record, Refusal> {
        let (node, fenced_by) = (self.node, self.state.fenced_by());
        if let Some(level) = self.older.values().min() {
            let names = self.names(self.older.keys().copied());
            return Err(refused(format!(
                "some nodes are not lost, but run at level {level}, below this version ({names}): migrate them, too, or stop them"
            )));
        }
        let id_of = |name: &String| match node.topology.node(name) {
            Some(found) if found.id != node.id() => Ok(found.id),
            Some(_) => {
                Err(refused(format!("{name} cannot be left out of its own takeover: ask another node")))
            }
            None => Err(refused(format!("there is no node {} to be left out", quote(name)))),
        };
        let without = without.iter().map(id_of).collect::<Result<BTreeSet<u64>, Refusal>>()?;
        let mut ahead = self
            .successors()
            .filter(|(id, other)| other.condition == Condition::Intact && !without.contains(id));
        if let Some((id, other)) = ahead.next().filter(|_| fenced_by.is_some()) {
            let (name, number) = (node.name_of(id), other.epoch.number);
            return Err(refused(format!(
                "this node is fenced, and {name} holds the later history of epoch {number}: ask {name}"
            )));
        }
        let Selection { survivors, mut left_out } = self.select(&without)?;
        left_out.extend(fenced_by.iter().flat_map(|record| &record.survivors).map(|survivor| survivor.node));
        let has_survivor = |zone: &str| {
            survivors.iter().filter_map(|id| node.topology.node_by_id(*id)).any(|one| one.zone == zone)
        };
        // A zone whose nodes were removed or retired has nothing to lose.
        let is_in_use = |zone: &str| {
            let votes =
                |id| (0..node.groups.count()).any(|group| node.electorate(group).everybody().contains(&id));
            let mut there = node.topology.nodes.iter().filter(|one| one.zone == zone);
            there.any(|one| one.role != Role::Former && (!one.peer.is_empty() || votes(one.id)))
        };
        let zones = node.topology.zones.iter().map(|zone| zone.name.clone());
        let lost_zones = zones.filter(|zone| !has_survivor(zone) && is_in_use(zone));
        let survivor =
            |id: &u64| Some(Survivor { node: *id, incarnation: self.responders.get(id)?.incarnation });
        let cluster_id = node.epochs.keeper.cluster_id();
        Ok(Record {
            cluster_id: cluster_id.ok_or_else(|| refused("this node does not know its cluster yet"))?,
            follows: fenced_by.map_or(self.state.epoch, Record::epoch),
            made_at_us: 0,
            survivors: survivors.iter().filter_map(survivor).collect(),
            lost_zones: lost_zones.collect(),
            left_out: left_out.into_iter().collect(),
            losses: losses.iter().map(|loss| Loss { group: loss.group, after: loss.after_index }).collect(),
            groups: Vec::new(),
            confirmed_by: Vec::new(),
        })
    }

    fn select(&self, without: &BTreeSet<u64>) -> Result<Selection, Refusal> {
        let (node, is_fenced) = (self.node, self.state.standing == Standing::Fenced);
        let counts = |(id, other): &(u64, &Responder)| {
            *id == node.id() || !other.copy.removed && (is_fenced || !other.is_fenced)
        };
        let answering: BTreeMap<u64, Condition> =
            self.peers().filter(counts).map(|(id, other)| (id, other.condition)).collect();
        let groups = if is_fenced { 0 } else { node.groups.count() };
        let mut electorates: Vec<Electorate> = (0..groups).map(|group| self.electorate(group)).collect();
        if self.responders.get(&node.id()).is_some_and(|own| own.copy.removed) {
            // It has only heard of its removal, so its log still calls it a voter. Class `geo` has gone on without it.
            for half in electorates.iter_mut().flat_map(|voters| &mut voters.halves) {
                half.retain(|voter| *voter != node.id());
            }
        }
        let places = places(&node.topology);
        let situation = Situation {
            own: node.id(),
            places: &places,
            electorates: &electorates,
            answering: &answering,
            without,
        };
        let selected = situation.select().and_then(|selection| match answering.get(&node.id()) {
            // Only a node that has stopped for a takeover can give up the end of its log.
            Some(Condition::Damaged) if is_fenced => Err(NoTakeover::NoCopy),
            _ => Ok(selection),
        });
        selected.map_err(|why| {
            refused(match why {
                NoTakeover::Majority(voters) => {
                    format!("a majority of the voters answers ({}) and goes on by itself. No takeover is needed", self.names(voters))
                }
                NoTakeover::Silent(id) => {
                    let name = node.name_of(id);
                    let why = format!("{name} votes at this site, too, and does not answer");
                    return refused(why).because(Cause::VoterSilent).with("node", name);
                }
                NoTakeover::AskAnother(nodes) => {
                    format!("the log of {} is not intact: ask a node whose log is ({})", node.name, self.names(nodes))
                }
                NoTakeover::NoCopy => "no node that answers holds a whole log: start one that does, if need be from the old directory that \
                     was set aside when it rejoined"
                    .into(),
            })
        })
    }

    /// Signs of life from the nodes that a takeover would give up.
    pub(super) fn signs_of_life(&self, chosen: &Record) -> Vec<String> {
        let is_given_up = |id: u64| id != 0 && chosen.survivors.iter().all(|survivor| survivor.node != id);
        let nodes = || self.peers().chain(self.successors());
        let leaders = nodes()
            .flat_map(|(_, other)| (0_u32..).zip(&other.copy.logs))
            .map(|(group, log)| (group, log.leader));
        let leaders: BTreeSet<(u32, u64)> = leaders.filter(|(_, leader)| is_given_up(*leader)).collect();
        let led = leaders
            .into_iter()
            .map(|(group, leader)| format!("{} leads group {group}", self.node.name_of(leader)));
        let others = nodes().filter(|(id, other)| is_given_up(*id) && other.may_serve());
        let answering = others.map(|(id, _)| id).chain(self.older.keys().copied());
        led.chain(answering.map(|id| format!("{} answers", self.node.name_of(id)))).collect()
    }

    /// Where a group would go on, by the logs of all survivors.
    fn group(&self, group: u32, chosen: &Record) -> v1::TakeoverGroup {
        let node = self.node;
        let survives = |id: u64| chosen.survivors.iter().any(|survivor| survivor.node == id);
        let ends = self.logs(group).filter_map(|(id, log)| Some((id, log.last?)));
        let mut ends: Vec<(u64, v1::PeerLogId)> = ends.collect();
        ends.sort_by_key(|(id, last)| Reverse((last.term, last.index, survives(*id))));
        let kept = || self.logs(group).filter(|(id, _)| survives(*id));
        let contacts =
            kept().map(|(id, log)| (contact::from_wire(log.contact), contact::vouches(node, chosen, id)));
        let contact = contact::combine(&contacts.collect::<Vec<_>>(), contact::last_quorum_us(node, group));
        let allowed = node.group(group).ok();
        let allowed =
            allowed.map(|group| group.state().ledger().policies().loosest_ms(&node.params.geo_policy));
        let last_index = ends.iter().find(|(id, _)| survives(*id)).map_or(0, |(_, last)| last.index);
        let committed = kept().map(|(_, log)| log.committed).max().unwrap_or(0);
        let log = |(id, last): (u64, v1::PeerLogId)| v1::TakeoverLog {
            node: node.name_of(id),
            last_term: last.term,
            last_index: last.index,
            survives: survives(id),
        };
        v1::TakeoverGroup {
            group,
            last_index,
            committed_index: committed.min(last_index).min(logs::shared_through(&self.state, group)),
            damaged: describe(&lost_for_good(node.log(), group)),
            intact_index: logs::intact_through(node.log(), group),
            contact_us: contact.last_us(),
            geo_acked: contact.geo_acked,
            degrade_after_ms: allowed.unwrap_or(contact.degrade_after_ms),
            degraded_since: contact.degraded_since,
            unexplained_gap: !contact.is_vouched(),
            logs: ends.into_iter().map(log).collect(),
        }
    }
}

/// The first journals that keep clearing from going on at once, as far as this node has applied the log.
fn city_journals(node: &Replica, groups: &[v1::TakeoverGroup]) -> Vec<String> {
    const NAMED_MAX: usize = 20;
    let mut names = Vec::new();
    for planned in groups {
        let Ok(group) = node.group(planned.group) else { continue };
        let ledger = group.state().ledger();
        let found = premises::city_journals(&ledger, planned.last_index, planned.committed_index);
        names.extend(found.take(NAMED_MAX - names.len()).map(str::to_owned));
    }
    names
}

/// Whether the survivors hold all of class `geo` that a group has answered. It foresees what [`premises`] will say of the record.
fn has_every_receipt(node: &Replica, planned: &v1::TakeoverGroup) -> bool {
    !planned.unexplained_gap
        && planned.degrade_after_ms == 0
        && planned.degraded_since == 0
        && planned.intact_index.is_none()
        && node.group(planned.group).is_ok_and(|group| !group.state().ledger().is_alone())
}

/// Describes a takeover by this node: which nodes it would rest on and give up, and where every group and journal ends. Changes
/// nothing.
///
/// # Errors
/// TAKEOVER_REFUSED: a takeover is not needed, or not possible here.
pub async fn plan(node: &Replica, request: &v1::PlanTakeoverRequest) -> Result<v1::TakeoverPlan, Refusal> {
    let v1::PlanTakeoverRequest { without, losses } = request;
    let survey = Survey::take(node).await;
    let state = &survey.state;
    // If the node has pledged to a takeover, the plan is that takeover.
    let chosen = match state.next.clone().filter(|_| state.standing == Standing::Pledged) {
        Some(chosen) if without.is_empty() && losses.is_empty() => chosen,
        _ => survey.choices(without, losses)?,
    };
    if !losses.is_empty() {
        logs::judge_losses(node, &chosen.losses)?;
    }
    let mut journals = Vec::new();
    for group in node.groups.running() {
        let ledger = group.state().ledger();
        journals.extend(ledger.journals(None).map(|journal| v1::TakeoverJournal {
            journal: journal.name().to_string(),
            group: group.id(),
            seq: journal.head().seq,
            chain_hash: journal.head().chain_hash.to_vec().into(),
        }));
    }
    let groups: Vec<_> = (0..node.groups.count()).map(|group| survey.group(group, &chosen)).collect();
    let city_journals = city_journals(node, &groups);
    let nothing_missing = node.topology.level() >= premises::LEVEL
        && chosen.left_out.is_empty()
        && chosen.losses.is_empty()
        && city_journals.is_empty()
        && groups.iter().all(|group| has_every_receipt(node, group));
    let accepted = |loss: &Loss| v1::AcceptedLoss { group: loss.group, after_index: loss.after };
    Ok(v1::TakeoverPlan {
        plan_hash: chosen.plan_hash().to_vec().into(),
        epoch: chosen.number(),
        survivors: chosen.survivors.iter().map(|survivor| node.name_of(survivor.node)).collect(),
        lost_zones: chosen.lost_zones.clone(),
        losses: chosen.losses.iter().map(accepted).collect(),
        left_out: chosen.left_out.iter().map(|id| node.name_of(*id)).collect(),
        groups,
        journals,
        nothing_missing,
        city_journals,
        signs_of_life: survey.signs_of_life(&chosen),
        standing: state.standing.as_str().into(),
        now_us: (node.params.clock)(),
        lost_epoch: state.fenced_by().map_or(0, Record::number),
        lost_epoch_began_us: state.fenced_by().map_or(0, |record| record.made_at_us),
        node: node.name.clone(),
    })
}
