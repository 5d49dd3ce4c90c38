//! Recomputes a journal on every replica and compares the replicas with each other.
//!
//! Invariants: the head that all replicas are compared with is read once, linearizably, before any replica is read; each replica is
//! asked for its own copy (LOCAL, without following the leader); a replica that was not read through to the head never counts as
//! verified.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use serde_json::{Value, json};
use tercet_proto::canonical::Hash;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::limits::MAX_BALANCE_PAGE;
use tercet_proto::reason::{Reason, Retry};
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use tokio::time::Instant;

use self::chain::{Fault, Kept, Recomputed, key_of, name_gaps};
pub(crate) use self::reader::{Reader, is_damage};
use crate::common::exit::{Exit, Failure};
use crate::common::output::{counted, hex, printable};
use crate::common::views::{NodeView, gather, is_member};

pub(crate) mod chain;
mod reader;

/// Pause between two checks of a lagging replica's head.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The result for one replica.
#[derive(Debug, Clone)]
pub struct Verdict {
    /// The node.
    pub(crate) node: String,
    /// Its zone.
    pub(crate) zone: String,
    /// The result.
    pub(crate) finding: Finding,
}

/// The result for a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Finding {
    /// Everything is correct, through the head.
    Verified {
        /// The entries up to this one were not read.
        after_seq: u64,
        /// The head's seq.
        seq: u64,
        /// The chain hash there, in hexadecimal.
        chain_hash: String,
        /// The number of balances that were compared.
        balances: u64,
    },
    /// Something differs.
    Wrong(String),
    /// The replica did not reach the head in time.
    Lagging(String),
    /// The replica answered that it cannot read its data, or cannot vouch for them.
    Unreadable(String),
    /// The replica did not answer.
    Unreachable(String),
}

/// What is verified of a replica. The default is everything.
#[derive(Clone, Default)]
pub(crate) struct Scope {
    /// Where the recomputation begins, if not at the creation record.
    pub(crate) start: Option<Arc<Recomputed>>,
    /// A seq from there on, and the chain hash that it must have.
    pub(crate) passes: Option<(u64, Hash)>,
    /// Gets the recomputation at the head, from the first replica whose chain leads there.
    pub(crate) at_head: Option<Arc<OnceLock<Kept>>>,
}

/// Verifies a journal on every node that belongs to its group, concurrently.
///
/// # Errors
/// The topology or the head cannot be read. Problems of single replicas are in the verdicts.
pub async fn verify_all(client: &Client, journal: &str, wait: Duration) -> Result<Vec<Verdict>, Failure> {
    let views = gather(client).await?;
    let head = client.get_journal(journal, Consistency::Linearizable).await?;
    Ok(verify_each(client, &views, &head, wait, |_| Scope::default()).await)
}

/// Verifies the members of a journal's group up to `head`. Each has a task of its own, because hashing takes most of the time.
pub(crate) async fn verify_each(
    client: &Client,
    views: &[NodeView],
    head: &v1::Journal,
    wait: Duration,
    scope_of: impl Fn(&NodeView) -> Scope,
) -> Vec<Verdict> {
    let members = views.iter().filter(|view| is_member(views, head.group, view.info.id));
    let checks = members.map(|view| {
        let (client, info, head, scope) = (client.clone(), view.info.clone(), head.clone(), scope_of(view));
        let check = tokio::spawn(async move { verify_replica(&client, &info, &head, wait, scope).await });
        async move {
            let (Ok(finding) | Err(finding)) =
                check.await.unwrap_or_else(|error| Err(Finding::Unreadable(error.to_string())));
            Verdict { node: view.info.name.clone(), zone: view.info.zone.clone(), finding }
        }
    });
    join_all(checks.collect::<Vec<_>>()).await
}

/// Converts the verdicts into success or a failure.
///
/// # Errors
/// Exit code 5 if anything differs, 1 if a replica was not verified.
pub fn conclude(journal: &str, verdicts: &[Verdict], allow_unreachable: bool) -> Result<(), Failure> {
    let names = |matches: fn(&Finding) -> bool| -> Vec<&str> {
        verdicts
            .iter()
            .filter(|verdict| matches(&verdict.finding))
            .map(|verdict| verdict.node.as_str())
            .collect()
    };
    let wrong = names(|finding| matches!(finding, Finding::Wrong(_)));
    if !wrong.is_empty() {
        let message = format!("journal {journal}: verification failed on {}", wrong.join(", "));
        return Err(Failure::new(Exit::Verification, message));
    }
    let mut missing = names(|finding| matches!(finding, Finding::Lagging(_) | Finding::Unreadable(_)));
    if !allow_unreachable {
        missing.extend(names(|finding| matches!(finding, Finding::Unreachable(_))));
    }
    if !missing.is_empty() {
        return Err(Failure::failed(format!("journal {journal}: not verified on {}", missing.join(", "))));
    }
    if names(|finding| matches!(finding, Finding::Verified { .. })).is_empty() {
        return Err(Failure::failed(format!("journal {journal}: no replica was verified")));
    }
    Ok(())
}

/// Describes a replica's verdict in one line.
pub fn describe(verdict: &Verdict) -> String {
    let found = match &verdict.finding {
        Finding::Verified { after_seq, seq, chain_hash, balances } => {
            let read = counted(seq - after_seq, "entry", "entries");
            let read = match after_seq {
                0 => read,
                _ => format!("{read} after seq {after_seq}, which is where reading began"),
            };
            format!("ok: {read}, chain hash {chain_hash}, {}", counted(*balances, "balance", "balances"))
        }
        Finding::Wrong(what) => format!("WRONG: {what}"),
        Finding::Lagging(what) => format!("lagging: {what}"),
        Finding::Unreadable(why) => format!("not verified: {why}"),
        Finding::Unreachable(why) => format!("unreachable: {why}"),
    };
    format!("{} (zone {}): {}", verdict.node, verdict.zone, printable(&found))
}

pub(crate) fn to_value(verdict: &Verdict) -> Value {
    let (word, detail) = match &verdict.finding {
        Finding::Verified { after_seq, seq, chain_hash, balances } => (
            "ok",
            json!({ "after_seq": after_seq, "seq": seq, "chain_hash": chain_hash, "balances": balances }),
        ),
        Finding::Wrong(what) => ("wrong", json!(what)),
        Finding::Lagging(what) => ("lagging", json!(what)),
        Finding::Unreadable(why) => ("not_verified", json!(why)),
        Finding::Unreachable(why) => ("unreachable", json!(why)),
    };
    json!({ "node": verdict.node, "zone": verdict.zone, "result": word, "detail": detail })
}

impl From<Fault> for Finding {
    fn from(fault: Fault) -> Self {
        Self::Wrong(fault.to_string())
    }
}

impl From<ClientError> for Finding {
    fn from(error: ClientError) -> Self {
        let text = error.to_string();
        match error {
            ClientError::Refused(refusal) => match refusal.reason {
                Reason::Internal | Reason::Recovering | Reason::StorageFailed | Reason::ReplicasDiffer => {
                    Self::Unreadable(text)
                }
                // Any other refusal that allows a retry says nothing about the data.
                reason if reason.retry() == Retry::SameRequest => Self::Unreachable(text),
                // Data is missing which must be there.
                _ => Self::Wrong(text),
            },
            ClientError::Unexpected { .. } => Self::Wrong(text),
            _ => Self::Unreachable(text),
        }
    }
}

/// Checks one replica. Both variants of the result hold a finding, so that `?` ends the check with the finding that stopped it.
async fn verify_replica(
    client: &Client,
    replica: &v1::NodeInfo,
    head: &v1::Journal,
    wait: Duration,
    scope: Scope,
) -> Result<Finding, Finding> {
    let endpoint = client.endpoint_of(replica);
    let client = client.only(&endpoint, wait)?;
    let reader = Reader { client: &client, endpoint: &endpoint, journal: head };
    let target = head.head.clone().unwrap_or_default();
    let local = wait_for_head(&client, &head.name, target.seq, wait).await?;
    if local.creation_record != head.creation_record {
        return Err(Finding::Wrong("its creation record is not that of the other replicas".to_owned()));
    }
    let mut recomputed = Recomputed::from_creation(&local)?;
    if let Some(start) = scope.start.filter(|start| start.seq() > 0) {
        // Without new entries, nothing else would show that this replica has the same history.
        let own = entry_at(&client, &head.name, start.seq(), Consistency::Local).await?;
        ensure_at(&start, (own.seq, &own.chain_hash), "its own is")?;
        recomputed = Arc::unwrap_or_clone(start);
    }
    let after_seq = recomputed.seq();
    if let Some((seq, chain_hash)) = scope.passes {
        reader.read_through(&mut recomputed, seq).await?;
        ensure_at(&recomputed, (seq, &chain_hash), "it has to be")?;
    }
    reader.read_through(&mut recomputed, target.seq).await?;
    ensure_at(&recomputed, (target.seq, &target.chain_hash), "the head's is")?;
    if !recomputed.gaps().is_empty() {
        return Err(Finding::Unreadable(format!(
            "{} lost on every node, in a hole of the log. The hashes of the other entries are right; balances are compared only with --from-day and a date after the hole",
            name_gaps(recomputed.gaps())
        )));
    }
    let chain_hash = hex(recomputed.chain_hash());
    if let Some(at_head) = scope.at_head {
        at_head.get_or_init(|| recomputed.keep());
    }
    let balances = compare_balances(&client, &head.name, &mut recomputed).await?;
    recomputed.compare_currencies(&local)?;
    Ok(Finding::Verified { after_seq, seq: target.seq, chain_hash, balances })
}

/// Checks that the recomputation stands at this seq with this chain hash, unless that entry is lost.
fn ensure_at(recomputed: &Recomputed, (seq, stated): (u64, &[u8]), whose: &str) -> Result<(), Finding> {
    if recomputed.seq() == seq && (recomputed.is_in_gap() || recomputed.chain_hash() == stated) {
        return Ok(());
    }
    Err(Finding::Wrong(format!(
        "seq {seq}: chain hash {}, {whose} {}",
        hex(recomputed.chain_hash()),
        hex(stated)
    )))
}

/// The entry with this seq.
pub(crate) async fn entry_at(
    client: &Client,
    journal: &str,
    seq: u64,
    consistency: Consistency,
) -> Result<v1::StoredEntry, ClientError> {
    let (journal, by) = (journal.to_owned(), Some(v1::get_entry_request::By::Seq(seq)));
    client.get_entry(v1::GetEntryRequest { journal, by, consistency: consistency.into() }).await
}

/// Waits until the replica's head has reached `seq`, and returns the replica's copy of the journal.
async fn wait_for_head(
    client: &Client,
    journal: &str,
    seq: u64,
    wait: Duration,
) -> Result<v1::Journal, Finding> {
    let give_up = Instant::now() + wait;
    loop {
        let reached = match client.get_journal(journal, Consistency::Local).await {
            Ok(local) => {
                let reached = local.head.as_ref().map_or(0, |head| head.seq);
                if reached >= seq {
                    return Ok(local);
                }
                format!("at seq {reached} of {seq}")
            }
            // A replica that has not applied the creation yet only lags.
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::JournalNotFound => {
                format!("does not have the journal yet, {seq} entries elsewhere")
            }
            Err(error) => return Err(error.into()),
        };
        if Instant::now() >= give_up {
            return Err(Finding::Lagging(format!("{reached} after {} s", wait.as_secs())));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Continues the recomputation up to `seq`, with the replica's own entries.
async fn read_through(
    client: &Client,
    journal: &str,
    recomputed: &mut Recomputed,
    seq: u64,
) -> Result<(), Finding> {
    if recomputed.seq() >= seq {
        return Ok(());
    }
    let request = v1::ReadRequest {
        journal: journal.to_owned(),
        from_seq: recomputed.seq() + 1,
        to_seq: seq,
        consistency: Consistency::Local.into(),
        ..Default::default()
    };
    let mut chunks = client.read_chunks(request);
    while let Some(chunk) = chunks.next().await {
        chunk?.iter().try_for_each(|entry| recomputed.push(entry))?;
    }
    if recomputed.seq() == seq {
        return Ok(());
    }
    Err(Finding::Wrong(format!(
        "a read up to seq {seq}, which the replica has, ended at seq {}",
        recomputed.seq()
    )))
}

/// Compares every balance. If the journal grows meanwhile, each page belongs to a later entry than the one before. So each page is
/// compared with the entries up to its own `as_of_seq`.
async fn compare_balances(
    client: &Client,
    journal: &str,
    recomputed: &mut Recomputed,
) -> Result<u64, Finding> {
    let mut request = v1::GetBalancesRequest {
        journal: journal.to_owned(),
        consistency: Consistency::Local.into(),
        page_size: MAX_BALANCE_PAGE,
        ..v1::GetBalancesRequest::default()
    };
    let mut after = None;
    let mut compared = 0;
    loop {
        let page = client.balances_page(request.clone()).await?;
        if page.as_of_seq < recomputed.seq() {
            let read = recomputed.seq();
            return Err(Finding::Wrong(format!(
                "balances as of seq {}, after seq {read} was read",
                page.as_of_seq
            )));
        }
        read_through(client, journal, recomputed, page.as_of_seq).await?;
        let last = page.next_page_token.is_empty();
        recomputed.compare_balances(&page.balances, after.as_ref(), last)?;
        compared += u64::try_from(page.balances.len()).unwrap_or(0);
        if last {
            return Ok(compared);
        }
        after = page.balances.last().map(key_of).or(after);
        request.page_token = page.next_page_token;
    }
}

#[cfg(test)]
mod tests {
    use tercet_proto::refusal::Refusal;

    use super::*;

    fn verdict(node: &str, finding: Finding) -> Verdict {
        Verdict { node: node.to_owned(), zone: "a".to_owned(), finding }
    }

    fn verified() -> Finding {
        Finding::Verified { after_seq: 0, seq: 6_471, chain_hash: "ab".to_owned(), balances: 14 }
    }

    #[test]
    fn one_replica_that_differs_fails_the_verification() {
        let verdicts = [
            verdict("a1", verified()),
            verdict("b1", Finding::Wrong("seq 7: ...".to_owned())),
            verdict("c1", Finding::Unreachable("refused".to_owned())),
        ];
        let failure = conclude("j", &verdicts, true).expect_err("wrong");
        assert_eq!(failure.exit, Exit::Verification);
        assert_eq!(failure.message, "journal j: verification failed on b1");
    }

    #[test]
    fn a_replica_that_was_not_read_fails_unless_it_may_be_unreachable() {
        let unreachable =
            [verdict("a1", verified()), verdict("c1", Finding::Unreachable("refused".to_owned()))];
        assert_eq!(conclude("j", &unreachable, false).expect_err("not verified").exit, Exit::Failed);
        conclude("j", &unreachable, true).expect("allowed");
        let lagging =
            [verdict("a1", verified()), verdict("c1", Finding::Lagging("at seq 1 of 2".to_owned()))];
        assert_eq!(conclude("j", &lagging, true).expect_err("not verified").exit, Exit::Failed);
    }

    /// Regression: a replica whose index was damaged counted as unreachable, so the nightly verification excused it.
    #[test]
    fn a_replica_that_cannot_read_its_data_is_never_excused() {
        let found = |reason| Finding::from(ClientError::Refused(Refusal::new(reason, "", "why")));
        for reason in [Reason::Internal, Reason::Recovering, Reason::StorageFailed, Reason::ReplicasDiffer] {
            let verdicts = [verdict("a1", verified()), verdict("b1", found(reason))];
            let failure = conclude("j", &verdicts, true).expect_err("not verified");
            assert_eq!(failure.message, "journal j: not verified on b1", "{reason}");
        }
        assert!(matches!(found(Reason::Overloaded), Finding::Unreachable(_)));
        assert!(matches!(found(Reason::EntryNotFound), Finding::Wrong(_)));
    }

    #[test]
    fn nothing_verified_is_no_success() {
        assert!(conclude("j", &[], true).is_err());
        let none = [verdict("a1", Finding::Unreachable("refused".to_owned()))];
        assert!(conclude("j", &none, true).is_err());
    }

    #[test]
    fn verdicts_are_one_line_each() {
        let line = describe(&verdict("a1", verified()));
        assert_eq!(line, "a1 (zone a): ok: 6,471 entries, chain hash ab, 14 balances");
        let value = to_value(&verdict("a1", Finding::Lagging("x".to_owned())));
        assert_eq!(value, json!({ "node": "a1", "zone": "a", "result": "lagging", "detail": "x" }));
    }
}
