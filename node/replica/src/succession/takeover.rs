//! Lets the remote site continue alone after the city is lost: plan, pledge, record, write, open (docs/design/takeover.md).
//!
//! ```text
//! member --confirmed--> pledged: groups stopped --logs read--> record stored: next epoch --vote, members written--> member, leads
//! ```
//!
//! Invariants: nothing happens automatically: a person confirms the plan; each step is durable before the next one, and a node that
//! was killed between two steps continues there (when it starts, or with `--resume`); the epoch is raised before anything is
//! written to the logs, because an old leader that heard of the new term could otherwise truncate them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use prost::Message as _;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tokio::time::{Instant, timeout};

use super::{fence, greet_own, logs};
use crate::epoch::{Ballot, Loss, Record, Standing, Start, State, Survivor};
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::replica::epochs::Later;

/// A city whose leader was heard within this many election time-outs is not lost.
const LEADERLESS_ELECTIONS: u64 = 3;
/// How long the groups may take to elect their leaders and open the epoch.
const OPEN_PATIENCE: Duration = Duration::from_secs(20);
/// How long they may take if the epoch is open already, and only an election is missing. A client repeats its request after five seconds.
const ELECTION_PATIENCE: Duration = Duration::from_secs(4);
/// Time limit for a pledge: a survivor stops its groups and waits for its disk before it answers.
const PLEDGE_PATIENCE: Duration = Duration::from_secs(8);
const OPEN_LOOK: Duration = Duration::from_millis(10);

fn refused(why: impl Into<String>) -> Refusal {
    Refusal::new(Reason::TakeoverRefused, "", why)
}

fn fenced() -> Refusal {
    refused("this node is fenced: a later epoch has begun without it")
}

/// The part of the record that people choose. It excludes the ends of the logs, which move while the city still writes. Every voter
/// at this site must take part. Without one that does not answer, class `geo` would be unproven; so a voter is left out only if the
/// operator names it.
async fn choices(node: &Replica, without: &[String], losses: &[v1::AcceptedLoss]) -> Result<Record, Refusal> {
    let own = node.id();
    let mut members: BTreeSet<u64> =
        (0..node.groups.count()).flat_map(|group| node.electorate(group).everybody()).collect();
    if members.is_empty() {
        // A damaged log does not tell its members, and there is no checkpoint yet.
        members.extend(node.params.voters.iter().map(|voter| voter.node_id));
    }
    let (here, elsewhere): (Vec<u64>, Vec<u64>) = members.iter().partition(|id| is_here(node, **id));
    let is_named = |id: &u64| without.iter().any(|name| *name == node.name_of(*id));
    let (left_out, here): (Vec<u64>, Vec<u64>) = here.into_iter().partition(is_named);
    if left_out.len() != without.iter().collect::<BTreeSet<_>>().len() {
        let voters: Vec<String> = left_out.iter().chain(&here).map(|id| node.name_of(*id)).collect();
        return Err(refused(format!("only voters at this site can be left out: {}", voters.join(", "))));
    }
    let site = node.topology.site_of(own).unwrap_or_default();
    if !here.contains(&own) {
        return Err(refused(format!("{} does not vote: ask a voter at the remote site", node.name)));
    }
    if here.len() > elsewhere.len() + left_out.len() {
        return Err(refused(format!("site {site} has a majority of the voters and goes on by itself")));
    }
    let answers = if here.len() > 1 { greet_own(node).await } else { BTreeMap::new() };
    let survivor = |id: u64| {
        let answered = answers.get(&id).and_then(|answer| Some(answer.header.as_ref()?.incarnation));
        let incarnation = if id == own { Some(node.params.incarnation) } else { answered };
        let silent = || refused(format!("{} votes at this site, too, and does not answer", node.name_of(id)));
        Ok(Survivor { node: id, incarnation: incarnation.ok_or_else(silent)? })
    };
    let cluster_id = node.epochs.keeper.cluster_id();
    let zones = node.topology.zones.iter().filter(|zone| zone.site != site);
    Ok(Record {
        cluster_id: cluster_id.ok_or_else(|| refused("this node does not know its cluster yet"))?,
        follows: node.epochs.state().epoch,
        made_at_us: 0,
        survivors: here.into_iter().map(survivor).collect::<Result<_, Refusal>>()?,
        lost_zones: zones.map(|zone| zone.name.clone()).collect(),
        left_out,
        losses: losses.iter().map(|loss| Loss { group: loss.group, after: loss.after_index }).collect(),
        groups: Vec::new(),
        confirmed_by: Vec::new(),
    })
}

/// Whether a node is at this node's site.
fn is_here(node: &Replica, id: u64) -> bool {
    node.topology.site_of(id) == node.topology.site_of(node.id())
}

/// Signs of life from the nodes that would be given up: those of the other zones, and those at this site that are to be left out.
async fn signs_of_life(node: &Replica, left_out: &[u64]) -> Vec<String> {
    let limit = Duration::from_millis(node.topology.timing().election_max_ms * LEADERLESS_ELECTIONS);
    let led = node.groups.running().into_iter().filter(|group| group.out_of_contact() < limit);
    let led =
        led.filter_map(|group| Some((group.leader().filter(|leader| !is_here(node, *leader))?, group.id())));
    let led = led.map(|(leader, group)| format!("{} leads group {group}", node.name_of(leader)));
    let answers = greet_own(node).await;
    let others = answers.keys().filter(|id| !is_here(node, **id) || left_out.contains(id));
    led.chain(others.map(|id| format!("{} answers", node.name_of(*id)))).collect()
}

/// Refuses if nodes that would be given up show signs of life, unless the request says that this is known. `--resume` cannot say that, because
/// nobody has to approve it.
async fn ensure_lost(node: &Replica, left_out: &[u64], request: &v1::TakeoverRequest) -> Result<(), Refusal> {
    let alive = signs_of_life(node, left_out).await;
    if alive.is_empty() || request.city_answers && !request.resume {
        return Ok(());
    }
    let alive = alive.join(", ");
    Err(refused(format!("{alive}: if they are to be given up all the same, confirm with --city-answers")))
}

/// Describes a takeover by this node: which nodes it would rest on and give up, and where every group and journal ends. Changes
/// nothing.
///
/// # Errors
/// TAKEOVER_REFUSED: a takeover is not needed, or not possible here.
pub async fn plan(node: &Replica, request: &v1::PlanTakeoverRequest) -> Result<v1::TakeoverPlan, Refusal> {
    let v1::PlanTakeoverRequest { without, losses } = request;
    let state = node.epochs.state();
    if state.standing == Standing::Fenced {
        return Err(fenced());
    }
    // If the node has pledged to a takeover, the plan is that takeover.
    let chosen = match state.next {
        Some(chosen) if without.is_empty() && losses.is_empty() => chosen,
        _ => choices(node, without, losses).await?,
    };
    if !losses.is_empty() {
        logs::judge_losses(node, &chosen.losses).map_err(refused)?;
    }
    let groups = (0..node.groups.count()).map(|group| {
        let state = node.log().state(group);
        let contact = logs::contact(node, group);
        let allowed = node.group(group).ok();
        let allowed =
            allowed.map(|group| group.state().ledger().policies().loosest_ms(&node.params.geo_policy));
        let index = |point: Option<tercet_storage::LogPoint>| point.map_or(0, |point| point.index);
        v1::TakeoverGroup {
            group,
            last_index: index(state.durable_last),
            committed_index: index(state.committed),
            damaged: crate::replica::repair::describe(&node.log().lost(group)),
            intact_index: logs::intact_through(node.log(), group),
            contact_us: contact.quorum_us.min(contact.echoed_us),
            geo_acked: contact.geo_acked,
            degrade_after_ms: allowed.unwrap_or(contact.degrade_after_ms),
            degraded_since: contact.degraded_since,
        }
    });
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
    Ok(v1::TakeoverPlan {
        plan_hash: chosen.plan_hash().to_vec().into(),
        epoch: chosen.number(),
        survivors: chosen.survivors.iter().map(|survivor| node.name_of(survivor.node)).collect(),
        lost_zones: chosen.lost_zones,
        losses: chosen
            .losses
            .iter()
            .map(|loss| v1::AcceptedLoss { group: loss.group, after_index: loss.after })
            .collect(),
        left_out: chosen.left_out.iter().map(|id| node.name_of(*id)).collect(),
        groups: groups.collect(),
        journals,
        signs_of_life: signs_of_life(node, &chosen.left_out).await,
        standing: node.epochs.state().standing.as_str().into(),
    })
}

/// Takes over, or resumes a takeover. Returns when this node accepts appends.
///
/// # Errors
/// TAKEOVER_REFUSED: the plan has changed, the city shows signs of life and the request does not allow that, or a log is damaged.
/// OUTCOME_UNKNOWN: the takeover is under way and can be resumed.
pub async fn take_over(
    node: &Replica,
    request: &v1::TakeoverRequest,
) -> Result<v1::TakeoverResponse, Refusal> {
    let state = node.epochs.state();
    match state.standing {
        Standing::Member if request.resume && state.record.is_none() => {
            return Err(refused("no takeover was begun here"));
        }
        // The takeover is complete, and was requested again.
        Standing::Member if request.resume || is_done(&state, &request.plan_hash) => {}
        Standing::Member => lead(node, confirmed(node, request).await?).await?,
        Standing::Pledged => go_on(node, state, request).await?,
        // It continues by itself.
        Standing::Adopting => {}
        Standing::Fenced => return Err(fenced()),
    }
    opened(node).await
}

/// Goes on with the takeover that this node has pledged to, or begins another one that is confirmed now.
///
/// Regression: hours may lie between the two, and `--resume` did not look whether the city was back. It fenced a city that was served again.
async fn go_on(node: &Replica, pledged: State, request: &v1::TakeoverRequest) -> Result<(), Refusal> {
    let chosen = pledged.next.ok_or_else(|| refused("nothing is known of the takeover"))?;
    if !request.resume && chosen.plan_hash().as_slice() != request.plan_hash.as_ref() {
        return lead(node, confirmed(node, request).await?).await;
    }
    ensure_lost(node, &chosen.left_out, request).await?;
    let state = node.epochs.state();
    match state.standing {
        // An answer has brought the record.
        _ if state.epoch != pledged.epoch => return Ok(()),
        Standing::Pledged => {}
        Standing::Fenced => return Err(fenced()),
        Standing::Member | Standing::Adopting => return Err(refused("the takeover was given up meanwhile")),
    }
    // The first approval may have expired before all survivors have judged it.
    let is_approved_anew = !request.resume && request.approval.is_some();
    let confirmed_by = if is_approved_anew { request.encode_to_vec() } else { chosen.confirmed_by };
    lead(node, Record { confirmed_by, ..chosen }).await
}

/// Whether the plan that was confirmed with this hash has begun the node's current epoch.
fn is_done(state: &State, plan_hash: &[u8]) -> bool {
    state.record.clone().is_some_and(|record| record.plan_hash() == plan_hash)
}

/// The confirmed choices, if they still match what would be done now.
async fn confirmed(node: &Replica, request: &v1::TakeoverRequest) -> Result<Record, Refusal> {
    let chosen = choices(node, &request.without, &request.losses).await?;
    if chosen.plan_hash().as_slice() != request.plan_hash.as_ref() {
        return Err(refused("what was confirmed is not what would be done now: look at the plan again"));
    }
    logs::judge_losses(node, &chosen.losses).map_err(refused)?;
    ensure_lost(node, &chosen.left_out, request).await?;
    let confirmed_by = if request.approval.is_some() { request.encode_to_vec() } else { Vec::new() };
    Ok(Record { confirmed_by, ..chosen })
}

/// Leads a takeover: all survivors stop and report where their logs end, then the record is fixed on this node's disk. Any other
/// node that leads a takeover needs this node's pledge, too. It then either learns of the fixed record, or makes this node's ballot
/// void. So there is only one record.
async fn lead(node: &Replica, chosen: Record) -> Result<(), Refusal> {
    let ballot = (node.epochs.state().ballot.0 + 1, node.id());
    let own = stop(node, chosen.clone(), ballot).await.map_err(refused)?;
    let others = chosen.survivors.iter().filter(|survivor| survivor.node != node.id());
    let asked = others.map(|survivor| ask(node, survivor.node, &chosen, ballot.0));
    let mut said = vec![own];
    for answer in join_all(asked).await {
        match answer? {
            Pledged::EndsAt(starts) => said.push(starts),
            Pledged::Fixed(record) if record.has_survivor(node.id(), node.params.incarnation) => {
                return fix(node, ballot, record).await;
            }
            Pledged::Fixed(record) => {
                node.epochs.later.send_replace(Some(Later { record, is_answer: true }));
                return Err(fenced());
            }
        }
    }
    let record = chosen.fixed((node.params.clock)(), &said);
    if let Some(group) = record.groups.iter().position(|start| start.voters.is_empty()) {
        return Err(refused(format!("no node at this site holds the whole log of group {group}")));
    }
    fix(node, ballot, record).await
}

/// A survivor's answer.
enum Pledged {
    /// It has stopped, and its groups can continue from here.
    EndsAt(Vec<Start>),
    /// A takeover is fixed already, with this record.
    Fixed(Record),
}

/// Pledges this node to a takeover and stops its groups. Returns where they can continue.
async fn stop(node: &Replica, chosen: Record, ballot: Ballot) -> Result<Vec<Start>, String> {
    let _one_at_a_time = node.epochs.changing.lock().await;
    let state = node.epochs.state();
    let pledged = state.pledge(chosen, ballot)?;
    if !fence::keep(node, pledged) {
        return Err("EPOCH cannot be written, and the node stops".into());
    }
    if state.standing == Standing::Member {
        node.hold().await;
        node.event(0, "pledged", format!("node {} has stopped for a takeover", node.name));
    }
    logs::survey(node).await
}

/// Asks another survivor to pledge.
async fn ask(node: &Replica, survivor: u64, chosen: &Record, ballot: u64) -> Result<Pledged, Refusal> {
    let (name, header) = (node.name_of(survivor), Some(node.params.peers.header(survivor, 0)));
    let no_answer = |why: &dyn std::fmt::Display| {
        refused(format!("{name} does not pledge: {why}; go on with --resume when it does, or --abort"))
    };
    let request = v1::PledgeRequest { header, chosen: chosen.encode().into(), ballot };
    let asked = timeout(PLEDGE_PATIENCE, node.params.peers.pledge(survivor, request)).await;
    let answer = asked.map_err(|error| no_answer(&error))?.map_err(|why| no_answer(&why))?;
    if !answer.refused.is_empty() {
        return Err(no_answer(&answer.refused));
    }
    let record = Record::decode(&answer.record).map_err(|error| no_answer(&error))?;
    Ok(if answer.is_fixed { Pledged::Fixed(record) } else { Pledged::EndsAt(record.groups) })
}

/// Answers a node that leads a takeover.
pub async fn pledged(node: &Replica, request: &v1::PledgeRequest, by: u64) -> v1::PledgeResponse {
    let refused = |refused: String| v1::PledgeResponse { refused, ..Default::default() };
    let chosen = match Record::decode(&request.chosen) {
        Ok(chosen) if chosen.has_survivor(node.id(), node.params.incarnation) => chosen,
        Ok(_) => return refused("the takeover does not rest on this data directory".into()),
        Err(error) => return refused(error.to_string()),
    };
    if let Some(record) = node.epochs.state().record.filter(|record| record.follows == chosen.follows) {
        return v1::PledgeResponse { record: record.encode().into(), is_fixed: true, ..Default::default() };
    }
    match stop(node, chosen.clone(), (request.ballot, by)).await {
        Ok(groups) => {
            v1::PledgeResponse { record: Record { groups, ..chosen }.encode().into(), ..Default::default() }
        }
        Err(why) => refused(why),
    }
}

/// Fixes the record unless another takeover has come first. Then begins its epoch, and tells the other nodes.
async fn fix(node: &Replica, ballot: Ballot, record: Record) -> Result<(), Refusal> {
    {
        let _one_at_a_time = node.epochs.changing.lock().await;
        let state = node.epochs.state();
        if state.epoch == record.epoch() {
            return Ok(());
        }
        if state.ballot != ballot {
            return Err(refused(format!("{} leads another takeover now", node.name_of(state.ballot.1))));
        }
        let unknown = |why: String| Refusal::new(Reason::OutcomeUnknown, "", why);
        if !fence::keep(node, state.adopt(record).map_err(refused)?) {
            return Err(unknown("EPOCH cannot be written, and the node stops".into()));
        }
        fence::begin(node).await.map_err(unknown)?;
    }
    // Greetings carry the record. Nodes that have pledged adopt it, and nodes that were left out are fenced.
    greet_own(node).await;
    Ok(())
}

/// Whether the group has a leader that can acknowledge. One that has lost the others goes on leading.
fn is_led(group: &Group) -> bool {
    let voters = group.members().voters;
    let has_majority = || group.in_contact().intersection(&voters).count() > voters.len() / 2;
    group.leader().is_some() && (!group.is_leader() || has_majority())
}

/// Waits until every group has a leader and has opened the epoch.
async fn opened(node: &Replica) -> Result<v1::TakeoverResponse, Refusal> {
    let begun = Instant::now();
    let mut open_since = None;
    loop {
        let running = node.groups.running();
        let is_open =
            running.len() == node.groups.count() as usize && running.iter().all(|group| group.is_opened());
        let state = node.epochs.state();
        if is_open && running.iter().all(|group| is_led(group)) {
            let record = state.record.map_or_else(Vec::new, |record| record.encode());
            return Ok(v1::TakeoverResponse { epoch: state.epoch.number, record: record.into() });
        }
        if is_open && open_since.get_or_insert_with(Instant::now).elapsed() >= ELECTION_PATIENCE {
            let number = state.epoch.number;
            return Err(refused(format!(
                "epoch {number} began earlier, and no takeover is under way; a group has no leader: if the city is lost again, begin with --plan"
            )));
        }
        if begun.elapsed() >= OPEN_PATIENCE {
            let why = "the node has taken over, and its groups are not led yet: ask again with --resume";
            return Err(Refusal::new(Reason::OutcomeUnknown, "", why));
        }
        tokio::time::sleep(OPEN_LOOK).await;
    }
}

/// The certificate of the takeover that began `epoch`, or the newest one for 0: which entries it has carried on. Every node of the
/// epoch returns the same one.
///
/// # Errors
/// TAKEOVER_REFUSED: there was no such takeover; INTERNAL: the index cannot be read.
pub fn certificate(node: &Replica, epoch: u64) -> Result<v1::PositionCertificate, Refusal> {
    let mut certified = v1::PositionCertificate::default();
    for group in 0..node.groups.count() {
        let running = node.group(group)?;
        let ledger = running.state().ledger();
        let opened =
            ledger.epochs().filter(|opened| epoch == 0 || opened.record.epoch().number == epoch).last();
        let opened = opened.ok_or_else(|| refused("no takeover has begun that epoch here"))?;
        let record = &opened.record;
        certified.record = record.encode().into();
        let Some(start) = record.groups.get(group as usize) else { continue };
        let told = Some(start.contact.degrade_after_ms).filter(|ms| *ms > 0);
        let logged = Some(opened.policies.loosest_ms(&node.params.geo_policy)).filter(|ms| *ms > 0);
        certified.degrade_after_ms.push(told.into_iter().chain(logged).min().unwrap_or(0));
        let head = |journal: &str, index| ledger.head_at(journal, index);
        for journal in ledger.journals(None) {
            let heads = (head(journal.name(), start.last.index), head(journal.name(), start.committed));
            let (Ok(kept), Ok(committed)) = heads else {
                return Err(Refusal::new(Reason::Internal, "", "the index cannot be read"));
            };
            // A journal that was created later has no head at that point.
            if let Some(kept) = kept {
                let committed = committed
                    .map(|head| v1::Head { seq: head.seq, chain_hash: head.chain_hash.to_vec().into() });
                certified.journals.push(v1::CertifiedJournal {
                    journal: Some(journal.to_proto(kept, start.last.index)),
                    committed,
                });
            }
        }
    }
    Ok(certified)
}

/// Aborts a takeover whose record is not fixed yet.
///
/// # Errors
/// TAKEOVER_REFUSED: there is no takeover, it is too late, or another node could still fix a record that rests on this one.
pub async fn abort(node: &Replica) -> Result<(), Refusal> {
    let pledged = node.epochs.state();
    ensure_void(node, &pledged).await?;
    let _one_at_a_time = node.epochs.changing.lock().await;
    let state = node.epochs.state();
    if state.standing == Standing::Pledged && state.ballot != pledged.ballot {
        return Err(refused(format!("{} leads another takeover now", node.name_of(state.ballot.1))));
    }
    let member = state.abort().map_err(refused)?;
    if !fence::keep(node, member) {
        return Err(Refusal::new(Reason::Internal, "", "EPOCH cannot be written, and the node stops"));
    }
    node.let_go().await.map_err(|error| Refusal::new(Reason::Internal, "", error.to_string()))?;
    node.event(0, "takeover_aborted", format!("node {} takes part again", node.name));
    Ok(())
}

/// Makes sure that no other node has fixed a record that rests on this one, or still can. Each node that has this one's pledge must have given
/// its takeover up, or pledge to this node now, which makes its own ballot void.
async fn ensure_void(node: &Replica, pledged: &State) -> Result<(), Refusal> {
    let others: Vec<u64> = pledged.pledged_to.iter().copied().filter(|id| *id != node.id()).collect();
    let is_bound = pledged.standing == Standing::Pledged && !others.is_empty();
    let Some(chosen) = pledged.next.as_ref().filter(|_| is_bound) else { return Ok(()) };
    let answers = greet_own(node).await;
    if node.epochs.state().epoch != pledged.epoch {
        // An answer has brought the record. It is too late.
        return Ok(());
    }
    for id in others.into_iter().filter(|id| answers.get(id).is_none_or(|answer| answer.pledged)) {
        let name = node.name_of(id);
        if id == pledged.ballot.1 {
            return Err(refused(format!("{name} leads the takeover: give it up at {name} first")));
        }
        // A node that is asked stops. One that did not answer may only be slow, and serve.
        let is_silent = !answers.contains_key(&id);
        if is_silent || !matches!(ask(node, id, chosen, pledged.ballot.0 + 1).await, Ok(Pledged::EndsAt(_))) {
            return Err(refused(format!(
                "{name} may have fixed the takeover: ask again when it answers; if it is lost and the city is back, empty the directory and replace \
                 this node"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
