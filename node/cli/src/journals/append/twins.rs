//! Finds a payment that stands twice in one batch.
//!
//! The ledger lets the entries of one request share a UETR, as parts of one payment. But a batch is only a run of lines, so a payment that is
//! repeated in it would escape unique references.

use std::collections::HashMap;

use tercet_clearing::Notice;
use tercet_clearing::overrides::{Doubt, Overrides};
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::input::Batch;
use crate::common::exit::Failure;
use crate::common::once;
use crate::common::output::notify;
use crate::journals::likely::collects_fees;

fn accounts(entry: &v1::Entry, side: Side) -> impl Iterator<Item = &str> {
    entry.postings.iter().filter(move |posting| posting.side() == side).map(|posting| &*posting.account)
}

/// The positions of each two payments or holds that have different keys, the same UETR and the same payers.
fn pairs(entries: &[v1::Entry]) -> Vec<[usize; 2]> {
    let (mut seen, mut found) = (HashMap::<_, Vec<usize>>::new(), Vec::new());
    for (at, entry) in entries.iter().enumerate() {
        let uetr = entry.references.as_ref().map_or("", |ids| &ids.uetr);
        if !uetr.is_empty() && matches!(entry.kind(), Kind::Payment | Kind::Hold) {
            let earlier = seen.entry((uetr, Vec::from_iter(accounts(entry, Side::Debit)))).or_default();
            found.extend(earlier.iter().filter(|it| entries[**it].key != entry.key).map(|it| [*it, at]));
            earlier.push(at);
        }
    }
    found
}

/// Refuses a batch with two equal payments. Two that only share their UETR and payer are a doubt, unless one is the other's fee.
///
/// Any writer may send such a request, so that doubt needs no waiver. A caller who may not read the journal gets it for a fee, too.
pub(super) async fn ensure_none(
    client: &Client,
    batch: &Batch,
    file: &str,
    overrides: &Overrides,
) -> Result<(), Failure> {
    // The lost history has booked both of two salvaged lines, under the same rule.
    if batch.salvaged.iter().all(|line| line.as_ref().is_some_and(|line| line.seq.is_some())) {
        return Ok(());
    }
    let mut marks = HashMap::new();
    for pair in pairs(&batch.entries) {
        let entries = pair.map(|at| &batch.entries[at]);
        let is_equal = entries[0].postings == entries[1].postings;
        for account in entries.into_iter().flat_map(|entry| accounts(entry, Side::Credit)) {
            if !marks.contains_key(account) {
                marks.insert(account, collects_fees(client, &batch.journal, account).await.unwrap_or(false));
            }
        }
        let is_fee =
            entries.map(|entry| accounts(entry, Side::Credit).all(|it| marks.get(it) == Some(&true)));
        let is_booked = async |at: usize| {
            matches!(once::booked(client, &batch.journal, &entries[at].key).await, Ok(Some(_)))
        };
        if is_fee[0] != is_fee[1] || is_booked(0).await && is_booked(1).await {
            continue;
        }
        let [first, second] = pair.map(|at| batch.lines[at]);
        let shared = if is_equal { "postings" } else { "payer" };
        let why = format!("{file}:{second}: line {first} has the same UETR and {shared}");
        let doubt = Doubt::SharedUetr;
        let refusal = if is_equal {
            Refusal::new(Reason::KeyConflict, "", format!("{why}, so this batch is not sent"))
        } else if overrides.allows(doubt) {
            notify(Notice::Overridden, &format!("{why}, and they count as parts of one payment"));
            continue;
        } else {
            let why = format!(
                "{why}, so this batch is not sent. With --batch 1 the journal compares every line; if they are parts of one payment, give \
                 --anyway={doubt} --reason TEXT"
            );
            Refusal::new(Reason::ConditionFailed, "", why)
        };
        return Err(Failure::refused(refusal));
    }
    Ok(())
}
