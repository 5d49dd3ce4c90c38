//! Finds pay-outs for which the clearing house gets no money.
//!
//! Pay-outs may exceed pay-ins by what the house holds already. That is a deposit, which comes from a TRANSIT account, and what
//! comes from an INTERNAL account that cannot be overdrawn, such as a refunded fee or returned collateral. What banks pay
//! into an INTERNAL account is owed to that account, and funds no pay-out from another.

use futures::{StreamExt, TryStreamExt, stream};
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::settlement::Stage;

use super::books::{Books, SESSIONS_AT_ONCE, balance_of, by_participant, stage_in, stated_floor};
use super::claims::is_own;
use super::findings::{Cause, List};
use super::plan::{Nets, credit_of};
use super::risks::ACCOUNTS_SHOWN;
use crate::failure::Failure;
use crate::records::fee_marking;

/// Adds the risk that the participants are paid money that nobody has paid in.
pub(super) async fn of_funding(
    books: &Books<'_>,
    sessions: &[v1::Session],
    currency: &str,
    risks: &mut List,
) -> Result<(), Failure> {
    let excess: i128 = books.by_participant(currency)?.values().sum();
    if excess <= 0 && !may_be_masked(books, currency) {
        return Ok(());
    }
    let nets = books
        .sum_entries(&books.session, currency, |entry, account| {
            may_lack_funds(books, entry, account, currency)
        })
        .await?;
    let mut payers = unfunded_payers(books, currency, &nets, 0);
    if payers.is_empty() && nets.values().any(|net| *net < 0) {
        payers = unfunded_payers(books, currency, &nets, uncollected(books, sessions, currency).await?);
    }
    let kept: i128 = nets.iter().map(|(name, net)| (*net).min(held_for(books, name, currency)).max(0)).sum();
    let unfunded = (excess + kept).min(payers.iter().map(|(_, paid)| paid).sum());
    if unfunded <= 0 {
        return Ok(());
    }
    let shown = |(account, paid): &(&str, i128)| {
        let participant =
            Some(books.names.participant(account)).filter(|name| books.accounts_of(name).next().is_some());
        let alias = participant.map(|name| format!(", another name of {}", quote(&name))).unwrap_or_default();
        format!("{} from {}{alias}", books.money(*paid, currency), quote(account))
    };
    let why = format!(
        "no bank or deposit funds {} of the pay-outs. It was paid from accounts that belong to no position: {}",
        books.money(unfunded, currency),
        payers.iter().take(ACCOUNTS_SHOWN).map(shown).collect::<Vec<_>>().join("; ")
    );
    risks.add_case(Cause::Unfunded, why, excess.to_string()).amount(books.session.number, currency, unfunded);
    Ok(())
}

/// What the house owes to an INTERNAL account.
fn held_for(books: &Books<'_>, name: &str, currency: &str) -> i128 {
    let balance = books.internal.get(name).filter(|_| !is_own(name)).and_then(|it| balance_of(it, currency));
    balance.and_then(|it| it.balance.parse().ok()).unwrap_or(0)
}

/// Whether pay-ins to INTERNAL accounts may hide a pay-out from another account. If not, the session's entries need not be read.
fn may_be_masked(books: &Books<'_>, currency: &str) -> bool {
    let is_of_others = |row: &&v1::Position| row.participant.is_empty() && row.currency == currency;
    books.positions.iter().filter(is_of_others).any(|row| row.debits != "0")
        && books.internal.keys().any(|name| held_for(books, name, currency) > 0)
}

/// Whether a posting to this account is the other side of a change in the banks' positions, and no deposit.
pub fn may_lack_funds(books: &Books<'_>, entry: &v1::Entry, account: &str, currency: &str) -> bool {
    // Where writers may use the account, a payment from it is no operator's word.
    let is_deposit = books
        .transit
        .get(account)
        .is_some_and(|is_reserved| *is_reserved || entry.kind() == Kind::Adjustment);
    let of_banks =
        entry.postings.iter().filter(|it| it.currency == currency && books.banks.contains_key(&it.account));
    !is_deposit && !books.banks.contains_key(account) && of_banks.map(credit_of).sum::<i128>() != 0
}

/// The accounts among `nets` that have paid banks with money that the house may not hold, each with its amount, the largest first.
/// `uncollected` has reached such accounts from banks that are not instructed to pay it yet.
pub fn unfunded_payers<'a>(
    books: &Books<'_>,
    currency: &str,
    nets: &'a Nets,
    uncollected: i128,
) -> Vec<(&'a str, i128)> {
    let is_overdrawn =
        |account: &v1::Account| balance_of(account, currency).is_some_and(|it| it.balance.starts_with('-'));
    // An overdrawn account may have filled any other, except one that banks fill with fees.
    let is_any_overdrawn =
        books.internal.iter().any(|(name, account)| !is_own(name) && is_overdrawn(account));
    let balance =
        |account| balance_of(account, currency).and_then(|it| it.balance.parse::<i128>().ok()).unwrap_or(0);
    let collects_fees = |name: &str| books.internal.contains_key(&fee_marking(name));
    let fees: i128 =
        books.internal.iter().filter(|(name, _)| collects_fees(name)).map(|(_, it)| balance(it)).sum();
    // The wallets' money is with their own bank. Once it has left the fee accounts, any account may have passed it on.
    let has_left_fees = books.from_wallets.get(currency).is_some_and(|paid| *paid > fees.max(0));
    let held = |name: &str| {
        let account = books
            .internal
            .get(name)
            .filter(|it| !is_overdrawn(it) && stated_floor(it, currency).unwrap_or(0) >= 0)?;
        (!has_left_fees && (!is_any_overdrawn || collects_fees(name))).then(|| balance(account))
    };
    let mut payers: Vec<(&str, i128)> = nets
        .iter()
        .filter(|(name, net)| **net < 0 && held(name).is_none_or(|left| left < uncollected))
        .map(|(name, net)| (name.as_str(), -net))
        .collect();
    payers.sort_by_key(|(_, paid)| -paid);
    payers
}

/// What banks have paid to other accounts in the earlier sessions that are not prepared.
async fn uncollected(books: &Books<'_>, sessions: &[v1::Session], currency: &str) -> Result<i128, Failure> {
    let earlier =
        sessions.iter().filter(|it| it.number < books.session.number && it.closed && it.entries > 0);
    let unprepared = earlier.filter(|it| stage_in(it, currency) == Stage::Unspecified);
    let reads = Vec::from_iter(unprepared.map(|it| books.client.positions(&books.journal.name, it.number)));
    let (mut answers, mut sum) = (stream::iter(reads).buffered(SESSIONS_AT_ONCE), 0);
    while let Some(answer) = answers.try_next().await? {
        sum -= by_participant(&answer.positions, currency)?.values().sum::<i128>().min(0);
    }
    Ok(sum)
}
