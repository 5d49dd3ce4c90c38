//! StreamBalances: all balances of a journal as of one entry, from this node.
//!
//! Invariant: nothing is sent before that entry is placed.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use super::asker::Asker;
use super::balances::{message, shown_index};
use super::entries::caught_up;
use super::route::REQUEST_TIMEOUT;
use super::steps::Steps;
use super::{Forward, refuse};
use crate::ledger::AvailablePage;
use crate::replica::Replica;
use crate::replica::journal_not_found;

/// The balances that one message looks at.
const PAGE_ROWS: usize = 1_024;

fn too_many() -> Refusal {
    let why =
        "too many listings of this journal's balances are under way at this node; another node may have room";
    Refusal::new(Reason::Overloaded, "", why)
}

/// StreamBalances.
///
/// # Errors
/// The reason for refusing the request.
pub async fn stream_balances<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: Asker,
    request: &v1::StreamBalancesRequest,
) -> Result<Steps<v1::GetBalancesResponse>, W::Refused> {
    let group = caught_up(replica, way, &asker, (&request.journal, request.consistency)).await?;
    let (of_group, name, point) = (group.clone(), request.journal.clone(), group.visible());
    let begin = move || {
        let ledger = of_group.state().ledger();
        let journal = ledger.journal(&name).ok_or_else(|| journal_not_found(&name))?;
        let shown = shown_index(&ledger, journal, point)?;
        let head = ledger.head_at(&name, shown)?.ok_or_else(|| journal_not_found(&name))?;
        Ok((
            journal.balance_snapshot(shown).ok_or_else(too_many)?,
            (journal.classes().at(shown), shown),
            head.seq,
        ))
    };
    let (snapshot, (class, shown), as_of_seq) = asker.work(begin).await.map_err(refuse)?;
    group.wait_placed(class, shown, REQUEST_TIMEOUT).await.map_err(refuse)?;
    let name = request.journal.clone();
    Ok(Steps::new(asker, move || {
        let page = group
            .state()
            .ledger()
            .journal(&name)
            .and_then(|journal| journal.available_page(&snapshot, PAGE_ROWS));
        let AvailablePage { rows, is_last } = page.ok_or_else(too_many)?;
        let balances = rows.into_iter().map(message).collect();
        Ok((v1::GetBalancesResponse { balances, next_page_token: String::new(), as_of_seq }, is_last))
    }))
}
