//! Finds the other side of a posting whose entry has a fee. A node names that side only if it is a single account.

use futures::{StreamExt, TryStreamExt, stream};
use tercet_ledger::payment::{Parties, Party, Purpose, is_compound, only_bank};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::posting::Side;

use crate::house::house_name;
use crate::participants::Banks;
use crate::records::FeeAccounts;

const LOOKUPS_IN_FLIGHT: usize = 32;

/// The account that has paid this line, or that it has paid. None: the line may be a fee, or the entry does not tell.
fn counterparty<'a>(entry: &'a v1::Entry, line: &v1::StatementLine, banks: &'a Banks) -> Option<&'a str> {
    let posting = entry.postings.get(line.posting as usize)?;
    let alike = entry.postings.iter().filter(|it| (&it.account, it.side) == (&posting.account, posting.side));
    let parties = banks.parties(entry);
    let is_own = |party: &&Party<'_>| party.account == posting.account;
    let others = if posting.side() == Side::Credit {
        let (payers, is_certain) = parties.payers_of(parties.payees.iter().find(is_own)?);
        is_certain.then_some(payers)?
    } else {
        parties.payers.iter().find(is_own)?;
        parties.payees.iter().filter(|payee| !is_own(payee)).copied().collect()
    };
    only_bank(&others).filter(|_| alike.count() == 1).and(others.first()).map(|party| party.account)
}

/// The banks of a journal, if it has an account that is declared to collect fees.
pub(crate) async fn banks_with_fees(client: &Client, journal: &str) -> Result<Option<Banks>, ClientError> {
    let accounts = client.accounts(journal, None).await?;
    let mut fees = FeeAccounts::default();
    let rules = accounts.iter().flat_map(|account| &account.rule);
    rules
        .filter(|rule| rule.role() != v1::account_rule::Role::Unspecified)
        .for_each(|rule| fees.observe(&rule.account));
    Ok((!fees.is_empty()).then(|| Banks::new(&accounts, house_name(&accounts))))
}

/// The banks of a journal. They are read only if [`parties`] needs them for one of these entries.
pub async fn banks_for(
    client: &Client,
    journal: &str,
    entries: &[v1::StoredEntry],
) -> Result<Banks, ClientError> {
    if !entries.iter().flat_map(|stored| &stored.entry).any(is_compound) {
        return Ok(Banks::default());
    }
    let accounts = client.accounts(journal, None).await?;
    Ok(Banks::new(&accounts, house_name(&accounts)))
}

/// Who pays whom in an entry of any kind.
pub fn parties<'a>(entry: &'a v1::Entry, banks: &'a Banks) -> Parties<'a> {
    if is_compound(entry) {
        banks.parties(entry)
    } else {
        Parties::of_entry(entry, |account| (account, Purpose::Other))
    }
}

/// Whether a line is part of a payment, and has no counterparty.
pub(crate) fn is_missing(line: &v1::StatementLine) -> bool {
    line.counterparty.is_empty() && matches!(line.kind(), Kind::Payment | Kind::Post | Kind::Reversal)
}

/// Looks up the entry of each line, and sets the counterparty if the entry tells it.
pub(crate) async fn complete(
    client: &Client,
    journal: &str,
    banks: &Banks,
    lines: Vec<&mut v1::StatementLine>,
) -> Result<(), ClientError> {
    let complete = async |line: &mut v1::StatementLine| {
        let request = v1::GetEntryRequest {
            journal: journal.to_owned(),
            by: Some(By::Seq(line.seq)),
            ..Default::default()
        };
        let entry = client.get_entry(request).await?.entry.unwrap_or_default();
        line.counterparty = counterparty(&entry, line, banks).unwrap_or_default().to_owned();
        Ok(())
    };
    stream::iter(lines).map(&complete).buffer_unordered(LOOKUPS_IN_FLIGHT).try_collect().await
}
