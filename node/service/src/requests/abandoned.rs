//! Reads the abandoned histories, and records their salvage or write-off. This runs on the leader of group 0.
//!
//! Invariants: an answer includes the history that the present epoch has abandoned; no history is closed while a node that a takeover has
//! given up may still acknowledge entries; the node, and not the caller, decides from a report whether the history is salvaged; no
//! report replaces a decision that its salvage has not read.

use prost::Message as _;
use tercet_ledger::old_ends::drops_unread_decision;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_proto::v1::old_end::Basis;

use crate::ledger::{Command, Journal, Preference, describe_history};
use crate::level;
use crate::raft::group::NoReadPoint;
use crate::replica::Replica;
use crate::requests::route::REQUEST_TIMEOUT;
use crate::succession::{ends, unfenced};

const REPORT_BYTES_MAX: usize = 768 << 10;
const REASON_BYTES_MAX: usize = 1_000;
const OPERATOR_BYTES_MAX: usize = 1_000;

/// All histories, by a linearizable read.
///
/// # Errors
/// NO_LEADER, or RECOVERING until the epoch has begun and the ledger is at a level that records ends.
pub async fn histories(replica: &Replica) -> Result<Vec<v1::AbandonedHistory>, Refusal> {
    let zero = replica.group_zero()?;
    if !zero.is_opened() {
        return Err(Refusal::new(Reason::Recovering, "", "the epoch has not begun yet"));
    }
    zero.linearizable_point(None, REQUEST_TIMEOUT).await.map_err(|error| match error {
        NoReadPoint::NotLeader(_) => Refusal::new(Reason::NoLeader, "", "leadership has just moved"),
        NoReadPoint::Refused(refusal) => refusal,
    })?;
    replica.ensure_level(level::OLDEST, "")?;
    Ok(zero.state().ledger().abandoned().cloned().collect())
}

/// The open histories that are not presumed complete, as far as this node has applied the log.
pub fn unsalvaged(node: &Replica) -> Vec<v1::UnsalvagedHistory> {
    let Ok(zero) = node.group_zero() else { return Vec::new() };
    let mut open: Vec<v1::AbandonedHistory> =
        zero.state().ledger().abandoned().filter(|history| history.state() == State::Open).cloned().collect();
    open.retain(|history| !node.presumed_by(history).is_ok_and(|by| !by.is_empty()));
    let concerns_production = !open.is_empty()
        && node
            .groups
            .running()
            .iter()
            .any(|group| group.state().ledger().journals(None).any(Journal::is_production));
    open.into_iter()
        .map(|history| v1::UnsalvagedHistory {
            description: describe_history(&history),
            id: history.id,
            concerns_production,
        })
        .collect()
}

/// Answers `GetRecovery`.
pub async fn answer(node: &Replica, request: v1::GetRecoveryRequest) -> Result<v1::Recovery, Refusal> {
    let mut recovery = show(node).await?;
    for history in &mut recovery.histories {
        history.presumed_by = node.presumed_by(history)?;
    }
    if let Some(place) = request.record_at {
        recovery.record = ends::committed_record(node, place.group, place.index).await?;
    }
    Ok(recovery)
}

/// All histories with every end that this node has heard of, and the settings that lost changes are compared with.
pub async fn show(node: &Replica) -> Result<v1::Recovery, Refusal> {
    let unfenced = unfenced::nodes(node).into_iter().map(|id| node.name_of(id)).collect();
    if node.group_zero()?.is_opened() {
        ends::record_heard(node)
            .await
            .map_err(|refusal| Refusal::new(Reason::NoLeader, "", refusal.message))?;
    }
    let mut recovery = v1::Recovery { histories: histories(node).await?, unfenced, ..Default::default() };
    if let Some(cluster) = node.group_zero()?.state().ledger().cluster() {
        let Preference { first, avoided } = cluster.operations.preference.clone();
        recovery.leader_preference = Some(v1::LeaderPreference { first, avoided });
        recovery.level = cluster.level.into();
        recovery.topology = cluster.topology.encode().into();
    }
    Ok(recovery)
}

/// Records the end of a directory that `tercet rejoin` sets aside, and returns its history.
pub async fn record_end(
    node: &Replica,
    request: v1::RecordEndRequest,
) -> Result<v1::AbandonedHistory, Refusal> {
    histories(node).await?;
    let owner = ends::record(node, &request.end.unwrap_or_default()).await?;
    let zero = node.group_zero()?;
    let history = owner.and_then(|owner| zero.state().ledger().abandoned().nth(owner).cloned());
    history.ok_or_else(|| {
        Refusal::new(Reason::RequestMalformed, "end", "the cluster tracks no history of its epoch")
    })
}

/// Puts the name of the caller's certificate on all statements that the cluster has not recorded before.
fn attribute(evidence: &mut v1::salvage_report::Evidence, history: &v1::AbandonedHistory, by: &str) {
    let earlier =
        history.salvage.iter().flat_map(|report| &report.evidence).flat_map(|evidence| &evidence.statements);
    let authors = earlier.map(|statement| &statement.by).chain(history.ends.iter().map(|end| &end.stated_by));
    let authors: Vec<&String> = authors.chain([&history.by]).filter(|name| !name.is_empty()).collect();
    let stated =
        evidence.ends.iter_mut().filter(|end| end.basis() == Basis::Stated).map(|end| &mut end.stated_by);
    for name in stated.chain(evidence.statements.iter_mut().map(|statement| &mut statement.by)) {
        if !authors.contains(&&*name) {
            by.clone_into(name);
        }
    }
}

/// Records a report, and returns its history.
pub async fn record_salvage(
    node: &Replica,
    by: &str,
    request: v1::RecordSalvageRequest,
) -> Result<v1::AbandonedHistory, Refusal> {
    let mut report = request.report.unwrap_or_default();
    if report.sources.is_empty() && report.gaps.is_empty() || report.encoded_len() > REPORT_BYTES_MAX {
        let why = format!("it must name its sources, and have at most {REPORT_BYTES_MAX} bytes");
        return Err(Refusal::new(Reason::RequestMalformed, "report", why));
    }
    report.left.iter().try_for_each(|left| check_reason(&left.reason))?;
    let _alone = node.recording_salvage.lock().await;
    let recovery = show(node).await?;
    if recovery.histories.last().is_some_and(|newest| newest.id != request.newest_id) {
        let why = "there has been another takeover or restore since the salvage began: run it again";
        return Err(Refusal::new(Reason::TakeoverRefused, "newest_id", why));
    }
    let history = recovery.histories.iter().find(|history| history.id == request.id);
    if history.is_some_and(|history| drops_unread_decision(history, &report, request.decisions_read)) {
        let why = "another salvage has recorded a decision that this one has not read: run it again, with the nodes' release";
        return Err(Refusal::new(Reason::TakeoverRefused, "decisions_read", why));
    }
    if let Some((evidence, history)) = report.evidence.as_mut().zip(history).filter(|_| !by.is_empty()) {
        attribute(evidence, history, by);
    }
    if let Some(evidence) = &mut report.evidence {
        evidence.ends.iter_mut().chain(&mut evidence.read).for_each(|end| ends::fit_to_level(node, end));
    }
    let is_fenced =
        recovery.unfenced.is_empty() || history.is_some_and(|history| history.state() == State::Salvaged);
    let is_complete = report.gaps.is_empty() && report.pending == 0 && report.first_pending.is_empty();
    let state = if is_complete && is_fenced { State::Salvaged } else { State::Open };
    let change = v1::AbandonedHistory { id: request.id, salvage: Some(report), ..Default::default() };
    record(node, name_to_record(by, &request.operator)?, state, change).await
}

/// Closes a history although entries may be missing.
pub async fn write_off(
    node: &Replica,
    by: &str,
    v1::WriteOffHistoryRequest { id, reason, force, operator }: v1::WriteOffHistoryRequest,
) -> Result<v1::AbandonedHistory, Refusal> {
    check_reason(&reason)?;
    let by = name_to_record(by, &operator)?;
    let v1::Recovery { histories, unfenced, .. } = show(node).await?;
    let open = histories.iter().find(|history| history.id == id && history.state() == State::Open);
    let pending = open.and_then(|history| history.salvage.as_ref()).map_or(0, |report| report.pending);
    if pending > 0 && !force {
        let why = format!(
            "the last salvage has left {pending} of its entries undecided. Decide them first, or force it if their sources are gone"
        );
        return Err(Refusal::new(Reason::TakeoverRefused, "", why).because(Cause::EntriesUndecided));
    }
    if !unfenced.is_empty() {
        let why = format!(
            "{} may still acknowledge entries. Start them so that they are fenced, or declare them destroyed",
            unfenced.join(", ")
        );
        return Err(Refusal::new(Reason::TakeoverRefused, "", why).because(Cause::NodesUnfenced));
    }
    record(node, by, State::WrittenOff, v1::AbandonedHistory { id, reason, ..Default::default() }).await
}

/// The name in the caller's certificate, or without one, the name that the caller has given.
fn name_to_record<'a>(certified: &'a str, given: &'a str) -> Result<&'a str, Refusal> {
    if given.len() > OPERATOR_BYTES_MAX {
        let why = format!("give a name of at most {OPERATOR_BYTES_MAX} bytes");
        return Err(Refusal::new(Reason::RequestMalformed, "operator", why));
    }
    Ok(if certified.is_empty() { given } else { certified })
}

fn check_reason(reason: &str) -> Result<(), Refusal> {
    if reason.trim().is_empty() || reason.len() > REASON_BYTES_MAX {
        let why = format!("give a reason of 1 to {REASON_BYTES_MAX} bytes");
        return Err(Refusal::new(Reason::RequestMalformed, "reason", why));
    }
    Ok(())
}

/// Returns the history as it is afterwards.
async fn record(
    node: &Replica,
    by: &str,
    state: State,
    change: v1::AbandonedHistory,
) -> Result<v1::AbandonedHistory, Refusal> {
    let zero = node.group_zero()?;
    let change = v1::AbandonedHistory { by: by.to_owned(), state: state.into(), ..change };
    let find = || {
        let found = zero.state().ledger().abandoned().find(|history| history.id == change.id).cloned();
        let why = "there is no such history";
        found.ok_or_else(|| Refusal::new(Reason::RequestMalformed, "id", why).because(Cause::HistoryUnknown))
    };
    let before = find()?;
    zero.carry_out(&Command::RecordHistory(change.encode_to_vec())).await?;
    let after = find()?;
    if after.state != before.state {
        let (kind, how) = match after.state() {
            State::Open => ("history_opened", "open again"),
            State::Salvaged => ("history_closed", "salvaged"),
            State::WrittenOff => ("history_closed", "written off"),
        };
        node.event(0, kind, format!("{}, is {how}", describe_history(&after)));
    }
    Ok(after)
}
