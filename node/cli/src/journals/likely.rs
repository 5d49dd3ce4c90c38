//! Finds out whether an account exists, and which one was probably meant if it does not.

use tercet_clearing::records::fee_marking;
use tercet_ledger::likeness::Skeleton;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::limits::MAX_BALANCE_PAGE;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;

use crate::common::once::is_refused_as;

/// So many pages of declared accounts are compared with a name, and one page of balances. A journal may have millions.
const ACCOUNT_PAGES: usize = 4;
const ACCOUNTS_PER_PAGE: u32 = 500;

/// Whether an account is declared or has postings.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(super) async fn exists(client: &Client, journal: &str, account: &str) -> Result<bool, ClientError> {
    match client.account(journal, account).await {
        Err(error) if is_refused_as(&error, Reason::AccountNotFound) => {
            Ok(!client.balances(journal, Some(account)).await?.is_empty())
        }
        declared => declared.map(|_| true),
    }
}

/// Whether an account is marked as collecting fees.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(super) async fn collects_fees(
    client: &Client,
    journal: &str,
    account: &str,
) -> Result<bool, ClientError> {
    match client.account(journal, &fee_marking(account)).await {
        Err(error) if is_refused_as(&error, Reason::AccountNotFound) => Ok(false),
        marking => Ok(marking?.rule.is_some_and(|rule| rule.role() != v1::account_rule::Role::Unspecified)),
    }
}

/// `; "AB" exists`, for a message about the missing account `typed`. `except` is an account that cannot have been meant. Empty if no
/// account is similar, or if the journal cannot be read: a hint must not change how a command ends.
pub(super) async fn hint(client: &Client, journal: &str, typed: &str, except: Option<&str>) -> String {
    let known = candidates(client, journal, typed).await.unwrap_or_default();
    let known = known.iter().map(String::as_str).filter(|name| Some(*name) != except);
    nearest(typed, known).map(|name| format!("; {} exists", quote(name))).unwrap_or_default()
}

/// An account that has this name in another case, or without its outer blanks.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(super) async fn respelt(
    client: &Client,
    journal: &str,
    typed: &str,
) -> Result<Option<String>, ClientError> {
    let trimmed = typed.trim();
    for other in [trimmed.to_owned(), trimmed.to_uppercase(), trimmed.to_lowercase()] {
        if other != typed && !other.is_empty() && exists(client, journal, &other).await? {
            return Ok(Some(other));
        }
    }
    Ok(None)
}

/// Accounts to compare a name with. The same name in another case is found in a journal of any size.
async fn candidates(client: &Client, journal: &str, typed: &str) -> Result<Vec<String>, ClientError> {
    if let Some(other) = respelt(client, journal, typed).await? {
        return Ok(vec![other]);
    }
    let journal = journal.to_owned();
    let request = v1::GetBalancesRequest {
        journal: journal.clone(),
        page_size: MAX_BALANCE_PAGE,
        ..Default::default()
    };
    let balances = client.balances_page(request).await?.balances;
    let mut names: Vec<String> = balances.into_iter().map(|balance| balance.account).collect();
    let mut request = v1::ListAccountsRequest { journal, page_size: ACCOUNTS_PER_PAGE, ..Default::default() };
    for _ in 0..ACCOUNT_PAGES {
        let page = client.accounts_page(&request).await?;
        names.extend(page.accounts.into_iter().filter_map(|account| Some(account.rule?.account)));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    Ok(names)
}

/// The known name with the fewest typing errors, if any is near enough.
fn nearest<'a>(typed: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let skeleton = Skeleton::new(typed);
    let others = known.filter(|name| *name != typed);
    let near = others.filter_map(|name| Some((skeleton.distance(&Skeleton::new(name), false)?, name)));
    near.min().map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_accounts_lead_to_the_nearest_other_one() {
        let known = ["AB", "BANK-A", "BANK-B", "ICBKCNBJ"];
        for (typed, likely) in [
            ("ab", Some("AB")),
            ("bank_b", Some("BANK-B")),
            ("ICBKCNJB", Some("ICBKCNBJ")),
            ("AC", None),
            ("AB", None),
            ("fund", None),
        ] {
            assert_eq!(nearest(typed, known.into_iter()), likely, "{typed}");
        }
    }
}
