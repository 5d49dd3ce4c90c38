//! Records the salvage or the write-off of an abandoned history; runs on the leader of group 0.
//!
//! Invariants: no history is closed while a node that a takeover has given up may still acknowledge entries; the node, and not the caller,
//! decides from a report whether the history is salvaged.

use prost::Message as _;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;

use crate::ledger::{Command, describe_history};
use crate::node::Node;
use crate::requests::abandoned;
use crate::succession::unfenced;

const REPORT_BYTES_MAX: usize = 256 << 10;
const REASON_BYTES_MAX: usize = 1_000;

/// The open histories, as far as this node has applied the log.
pub(crate) fn unsalvaged(node: &Node) -> Vec<v1::UnsalvagedHistory> {
    let Ok(zero) = node.group_zero() else { return Vec::new() };
    let ledger = zero.state().ledger();
    let open = ledger.abandoned().filter(|history| history.state() == State::Open);
    open.map(|history| v1::UnsalvagedHistory {
        id: history.id.clone(),
        description: describe_history(history),
    })
    .collect()
}

/// All histories, by a linearizable read.
pub(crate) async fn show(node: &Node) -> Result<v1::Recovery, Refusal> {
    let histories = abandoned::histories(node).await?;
    Ok(v1::Recovery {
        histories,
        unfenced: unfenced::nodes(node).into_iter().map(|id| node.name_of(id)).collect(),
    })
}

pub(crate) async fn record_salvage(
    node: &Node,
    by: &str,
    request: v1::RecordSalvageRequest,
) -> Result<v1::AbandonedHistory, Refusal> {
    let report = request.report.unwrap_or_default();
    if report.sources.is_empty() && report.gaps.is_empty() || report.encoded_len() > REPORT_BYTES_MAX {
        let why = format!("it must name its sources, and have at most {REPORT_BYTES_MAX} bytes");
        return Err(Refusal::new(Reason::RequestMalformed, "report", why));
    }
    report.left.iter().try_for_each(|left| check_reason(&left.reason))?;
    let recovery = show(node).await?;
    if recovery.histories.last().is_some_and(|newest| newest.id != request.newest_id) {
        let why = "there has been another takeover or restore since the salvage began: run it again";
        return Err(Refusal::new(Reason::TakeoverRefused, "newest_id", why));
    }
    let is_complete = report.gaps.is_empty() && report.pending == 0 && report.first_pending.is_empty();
    let state = if is_complete && recovery.unfenced.is_empty() { State::Salvaged } else { State::Open };
    let change = v1::AbandonedHistory { id: request.id, salvage: Some(report), ..Default::default() };
    record(node, by, state, change).await
}

pub(crate) async fn write_off(
    node: &Node,
    by: &str,
    v1::WriteOffHistoryRequest { id, reason, force }: v1::WriteOffHistoryRequest,
) -> Result<v1::AbandonedHistory, Refusal> {
    check_reason(&reason)?;
    let v1::Recovery { histories, unfenced } = show(node).await?;
    let open = histories.iter().find(|history| history.id == id && history.state() == State::Open);
    let pending = open.and_then(|history| history.salvage.as_ref()).map_or(0, |report| report.pending);
    if pending > 0 && !force {
        let why = format!(
            "the last salvage has left {pending} of its entries undecided. Decide them first, or use --force if their sources are gone"
        );
        return Err(Refusal::new(Reason::TakeoverRefused, "", why));
    }
    if !unfenced.is_empty() {
        let why = format!(
            "{} may still acknowledge entries. Start them so that they are fenced, or run `tercet takeover --destroyed NODE`",
            unfenced.join(", ")
        );
        return Err(Refusal::new(Reason::TakeoverRefused, "", why));
    }
    record(node, by, State::WrittenOff, v1::AbandonedHistory { id, reason, ..Default::default() }).await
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
    node: &Node,
    by: &str,
    state: State,
    change: v1::AbandonedHistory,
) -> Result<v1::AbandonedHistory, Refusal> {
    let zero = node.group_zero()?;
    let change = v1::AbandonedHistory { by: by.to_owned(), state: state.into(), ..change };
    let find = || {
        let found = zero.state().ledger().abandoned().find(|history| history.id == change.id).cloned();
        let why = "there is no such history; `tercet recovery status` lists them";
        found.ok_or_else(|| Refusal::new(Reason::RequestMalformed, "id", why))
    };
    let before = find()?;
    zero.carry_out(&Command::RecordHistory(change.encode_to_vec())).await?;
    let after = find()?;
    if after.state != before.state {
        let how = if after.state() == State::Salvaged { "salvaged" } else { "written off" };
        node.event(0, "history_closed", format!("{}, is {how}", describe_history(&after)));
    }
    Ok(after)
}
