//! Lets the nodes that are left continue without a majority of the voters: pledge, record, write, open (docs/contributors/design-replication.md).
//!
//! ```text
//! member --confirmed--> pledged: groups stopped --logs read--> record stored: next epoch --vote, members written--> member, leads
//! ```
//!
//! Invariants: nothing happens automatically: a person confirms the plan; each step is durable before the next one, and a node that
//! was killed between two steps continues there (when it starts, or with `resume`); the epoch is raised before anything is
//! written to the logs, because an old leader that heard of the new term could otherwise truncate them.

use std::time::Duration;

use futures::future::join_all;
use prost::Message as _;
use tercet_ledger::premises;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1;
use tokio::time::{Instant, timeout};

use super::plan::Survey;
pub use super::plan::plan;
use super::{contact, fence, greet_own, logs, refused, unfenced};
use crate::data_dir::hex;
use crate::epoch::{Ballot, Contact, Epoch, Record, Standing, Start, State};
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::replica::epochs::Later;

/// How long the groups may take to elect their leaders and open the epoch.
const OPEN_PATIENCE: Duration = Duration::from_secs(20);
/// How long they may take if the epoch is open already, and only an election is missing. A client repeats its request after five seconds.
const ELECTION_PATIENCE: Duration = Duration::from_secs(4);
/// Time limit for a pledge: a survivor stops its groups and waits for its disk before it answers.
const PLEDGE_PATIENCE: Duration = Duration::from_secs(8);
const OPEN_LOOK: Duration = Duration::from_millis(10);
/// Maximum size of the names of those who confirm.
const CONFIRMERS_BYTES_MAX: usize = 1_000;

fn fenced() -> Refusal {
    refused("this node is fenced: a later epoch has begun without it").because(Cause::Fenced)
}

/// Refuses if nodes that would be given up show signs of life, unless the request says that this is known. `--resume` cannot say that, because
/// nobody has to approve it.
fn ensure_lost(survey: &Survey<'_>, chosen: &Record, request: &v1::TakeoverRequest) -> Result<(), Refusal> {
    let alive = survey.signs_of_life(chosen);
    if alive.is_empty() || request.city_answers && !request.resume {
        return Ok(());
    }
    let alive = alive.join(", ");
    Err(refused(format!("{alive}: only a new confirmation with city_answers gives them up"))
        .because(Cause::SignsOfLife))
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
    if !request.destroyed.is_empty() {
        // Nobody has to approve a request that resumes.
        if request.resume || !request.plan_hash.is_empty() {
            return Err(refused("nodes are declared destroyed in a request of its own"));
        }
        unfenced::declare_destroyed(node, &request.destroyed)?;
        return Ok(v1::TakeoverResponse { epoch: state.epoch.number, record: fence::record_of(node) });
    }
    match state.standing {
        Standing::Member if request.resume && state.record.is_none() => {
            return Err(refused("no takeover was begun here"));
        }
        // The takeover is complete, and was requested again.
        Standing::Member if request.resume || is_done(&state, &request.plan_hash) => {}
        Standing::Fenced if request.resume => return Err(fenced()),
        Standing::Member | Standing::Fenced => lead(node, confirmed(node, request).await?).await?,
        Standing::Pledged => go_on(node, state, request).await?,
        // It continues by itself.
        Standing::Adopting => {}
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
    let survey = Survey::take(node).await;
    match survey.state.standing {
        // An answer has brought the record.
        _ if survey.state.epoch != pledged.epoch => return Ok(()),
        Standing::Pledged => ensure_lost(&survey, &chosen, request)?,
        Standing::Fenced => return Err(fenced()),
        Standing::Member | Standing::Adopting => return Err(refused("the takeover was given up meanwhile")),
    }
    // The first approval may have expired before all survivors have judged it.
    let is_approved_anew = !request.resume && request.approval.is_some();
    let confirmed_by = if is_approved_anew { confirmation(node, request)? } else { chosen.confirmed_by };
    lead(node, Record { confirmed_by, ..chosen }).await
}

/// Whether the plan that was confirmed with this hash has begun the node's current epoch.
fn is_done(state: &State, plan_hash: &[u8]) -> bool {
    state.record.clone().is_some_and(|record| record.plan_hash() == plan_hash)
}

/// The confirmed choices, if they still match what would be done now.
async fn confirmed(node: &Replica, request: &v1::TakeoverRequest) -> Result<Record, Refusal> {
    let survey = Survey::take(node).await;
    let chosen = survey.choices(&request.without, &request.losses)?;
    if chosen.plan_hash().as_slice() != request.plan_hash.as_ref() {
        return Err(refused("what was confirmed is not what would be done now: look at the plan again"));
    }
    logs::judge_losses(node, &chosen.losses)?;
    ensure_lost(&survey, &chosen, request)?;
    Ok(Record { confirmed_by: confirmation(node, request)?, ..chosen })
}

/// What the record keeps of a request: all of it, if it has an approval or says who confirms it.
fn confirmation(node: &Replica, request: &v1::TakeoverRequest) -> Result<Vec<u8>, Refusal> {
    let mut kept = request.clone();
    kept.confirmers.retain(|name| !name.trim().is_empty() && node.topology.level() >= premises::LEVEL);
    if kept.confirmers.iter().map(String::len).sum::<usize>() > CONFIRMERS_BYTES_MAX {
        let why = format!("give names of at most {CONFIRMERS_BYTES_MAX} bytes");
        return Err(Refusal::new(Reason::RequestMalformed, "confirmers", why));
    }
    let is_needed = kept.approval.is_some() || !kept.confirmers.is_empty();
    Ok(if is_needed { kept.encode_to_vec() } else { Vec::new() })
}

/// Leads a takeover: all survivors stop and report where their logs end, then the record is fixed on this node's disk. Any other
/// node that leads a takeover needs this node's pledge, too. It then either learns of the fixed record, or makes this node's ballot
/// void. So there is only one record.
async fn lead(node: &Replica, chosen: Record) -> Result<(), Refusal> {
    let ballot = (node.epochs.state().ballot.0 + 1, node.id());
    let heard_us: Vec<_> =
        (0..node.groups.count()).map(|group| contact::last_quorum_us(node, group)).collect();
    let own = stop(node, chosen.clone(), ballot).await?;
    let others = chosen.survivors.iter().map(|survivor| survivor.node).filter(|id| *id != node.id());
    let asked = others.clone().map(|survivor| ask(node, survivor, &chosen, ballot.0));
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
    let vouches: Vec<bool> =
        [node.id()].into_iter().chain(others).map(|id| contact::vouches(node, &chosen, id)).collect();
    let mut record = chosen.fixed((node.params.clock)(), &said);
    for (group, (start, heard_us)) in record.groups.iter_mut().zip(heard_us).enumerate() {
        let contacts = said
            .iter()
            .zip(&vouches)
            .filter_map(|(starts, vouches)| Some((starts.get(group)?.contact, *vouches)));
        start.contact = contact::combine(&contacts.collect::<Vec<_>>(), heard_us);
    }
    if let Some(group) = record.groups.iter().position(|start| start.voters.is_empty()) {
        return Err(refused(format!("no survivor holds the whole log of group {group}")));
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
async fn stop(node: &Replica, chosen: Record, ballot: Ballot) -> Result<Vec<Start>, Refusal> {
    let _one_at_a_time = node.epochs.changing.lock().await;
    let state = node.epochs.state();
    let pledged = state.pledge(chosen.clone(), ballot).map_err(refused)?;
    if !fence::keep(node, pledged) {
        return Err(refused("EPOCH cannot be written, and the node stops"));
    }
    // Both need the groups, which run until they are held.
    unfenced::on_pledge(node, &chosen);
    let contacts: Vec<Contact> = (0..node.groups.count()).map(|group| contact::own(node, group)).collect();
    if state.standing == Standing::Member {
        node.hold().await;
        node.event(0, "pledged", format!("node {} has stopped for a takeover", node.name));
    }
    let starts = logs::survey(node).await?;
    Ok(starts.into_iter().zip(contacts).map(|(start, contact)| Start { contact, ..start }).collect())
}

/// Asks another survivor to pledge.
async fn ask(node: &Replica, survivor: u64, chosen: &Record, ballot: u64) -> Result<Pledged, Refusal> {
    let (name, header) = (node.name_of(survivor), Some(node.params.peers.header(survivor, 0)));
    let no_answer = |why: &dyn std::fmt::Display| {
        refused(format!("{name} does not pledge: {why}")).because(Cause::PledgeMissing).with("node", &*name)
    };
    let request = v1::PledgeRequest { header, chosen: chosen.encode().into(), ballot };
    let asked = timeout(PLEDGE_PATIENCE, node.params.peers.pledge(survivor, request)).await;
    let answer = asked.map_err(|error| no_answer(&error))?.map_err(|why| no_answer(&why))?;
    if !answer.refused.is_empty() {
        return Err(no_answer(&answer.refused).with("plan_hash", hex(&chosen.plan_hash())));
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
    if request.header.as_ref().is_some_and(|header| Epoch::named_by(header) != node.epochs.state().epoch) {
        return refused("its logs are of another epoch".into());
    }
    match stop(node, chosen.clone(), (request.ballot, by)).await {
        Ok(groups) => {
            v1::PledgeResponse { record: Record { groups, ..chosen }.encode().into(), ..Default::default() }
        }
        Err(refusal) => refused(refusal.message),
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
                "epoch {number} began earlier, and no takeover is under way; a group has no leader"
            ))
            .because(Cause::TakeoverOver));
        }
        if begun.elapsed() >= OPEN_PATIENCE {
            let why = "the node has taken over, and its groups are not led yet: ask again, with resume set";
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
        let own = node.epochs.keeper.cluster_id();
        let opened = opened.filter(|opened| own.is_none_or(|own| own == opened.record.cluster_id));
        let opened = opened.ok_or_else(|| refused("no takeover has begun that epoch here"))?;
        let record = &opened.record;
        certified.record = record.encode().into();
        let Some(start) = record.groups.get(group as usize) else { continue };
        let mut before = ledger.epochs().map(|earlier| earlier.record.epoch()).chain([Epoch::FIRST]);
        if group == 0 && !before.any(|earlier| earlier == record.follows) {
            certified.lost_epoch = record.follows.number;
        }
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
