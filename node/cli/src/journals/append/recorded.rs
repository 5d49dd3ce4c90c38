//! Says why an entry was recorded as refused. Its receipt has only the reason's general description, which never changes.

use tercet_ledger::ledger::RefusedEntry;
use tercet_proto::canonical::{CurrencySpec, EntryResult, PostingView};
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};

use crate::common::advice::advised_for;

/// The currencies of a journal. Empty if it cannot be read, as for a caller who may only append: amounts are then given in minor units.
pub(super) async fn currencies(client: &Client, journal: &str) -> Vec<CurrencySpec> {
    let Ok(journal) = client.get_journal(journal, v1::Consistency::Linearizable).await else {
        return Vec::new();
    };
    let spec = |currency: &v1::Currency| {
        Some(CurrencySpec {
            code: currency.code.as_bytes().try_into().ok()?,
            digits: currency.digits?.try_into().ok()?,
        })
    };
    journal.currencies.iter().filter_map(spec).collect()
}

/// The refusal with the entry's names and amounts. None: the receipt's own message says as much.
pub(super) fn explain(
    refusal: &v1::Refusal,
    entry: &v1::Entry,
    currencies: &[CurrencySpec],
) -> Option<String> {
    let postings: Vec<_> = entry.postings.iter().map(view).collect::<Option<_>>()?;
    let named = RefusedEntry {
        postings: &postings,
        is_hold: entry.kind() == Kind::Hold,
        target: entry.link.as_ref().map(|link| link.key.as_str()),
        account: if let Some(Body::Account(rule)) = &entry.body { Some(rule.account.as_str()) } else { None },
        currencies,
    };
    let refused = EntryResult::from_proto(Some(refusal))?.refused()?;
    let why = named.explain(refused)?;
    Some(named.cause(refused).map(|cause| advised_for(&why, cause)).unwrap_or(why))
}

fn view(posting: &v1::Posting) -> Option<PostingView<'_>> {
    Some(PostingView {
        side: posting.side(),
        currency: posting.currency.as_bytes().try_into().ok()?,
        amount: posting.amount.try_into().ok()?,
        account: &posting.account,
    })
}
