//! Finds the other side of a posting whose entry has a fee. A node names that side only if it is a single account.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use tercet_ledger::payment::{Parties, Party, Purpose, is_compound, only_bank};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::posting::Side;

use crate::house::house_name;
use crate::participants::Banks;
use crate::prefetch::named;
use crate::records::FeeAccounts;

const KEYS_IN_A_CALL: usize = 500;
const CALLS_IN_FLIGHT: usize = 2;
/// A look-up by key waits while one of its payments has not reached its own class. A statement must not wait for that.
const PATIENCE: Duration = Duration::from_secs(2);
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

/// Looks up the entry of each line that [`is_missing`], and sets the counterparty if the entry tells it. Returns whether any has changed.
///
/// Many keys fit into one call, but only one seq. So seqs serve only for what the keys have not given.
pub(crate) async fn complete(
    client: &Client,
    journal: &str,
    banks: &Banks,
    lines: &mut [v1::StatementLine],
) -> Result<bool, ClientError> {
    let mut open = Vec::from_iter(lines.iter_mut().filter(|line| is_missing(line)).map(Lookup::new));
    let by_keys = async |batch: &mut [Lookup<'_>]| {
        let keys = batch.iter().map(|lookup| lookup.line.key.clone()).collect();
        let dates = || batch.iter().map(|lookup| lookup.line.date.as_str());
        let dates = [dates().min(), dates().max()].map(Option::unwrap_or_default);
        let found = tokio::time::timeout(PATIENCE, named(client, journal, keys, dates)).await;
        let Ok(Ok(found)) = found else { return false };
        answer_each(batch, &found, banks);
        true
    };
    let calls = stream::iter(open.chunks_mut(KEYS_IN_A_CALL)).map(&by_keys).buffer_unordered(CALLS_IN_FLIGHT);
    calls.all(std::future::ready).await;

    let by_seq = async |lookup: &mut Lookup<'_>| {
        let by = Some(By::Seq(lookup.line.seq));
        let request = v1::GetEntryRequest { journal: journal.to_owned(), by, ..Default::default() };
        lookup.answer(&client.get_entry(request).await?, banks);
        Ok::<(), ClientError>(())
    };
    let rest = stream::iter(open.iter_mut().filter(|lookup| !lookup.is_answered));
    rest.map(&by_seq).buffer_unordered(LOOKUPS_IN_FLIGHT).try_collect::<()>().await?;
    Ok(open.iter().any(|lookup| !is_missing(lookup.line)))
}

/// A line whose entry is wanted.
struct Lookup<'a> {
    line: &'a mut v1::StatementLine,
    is_answered: bool,
}

impl<'a> Lookup<'a> {
    const fn new(line: &'a mut v1::StatementLine) -> Self {
        Self { line, is_answered: false }
    }

    fn answer(&mut self, stored: &v1::StoredEntry, banks: &Banks) {
        let other = stored.entry.as_ref().and_then(|entry| counterparty(entry, self.line, banks));
        self.line.counterparty = other.unwrap_or_default().to_owned();
        self.is_answered = true;
    }
}

/// Goes by seqs, because a key also finds the entries that have it as a reference.
fn answer_each(batch: &mut [Lookup<'_>], found: &[v1::StoredEntry], banks: &Banks) {
    let by_seq: HashMap<_, _> = found.iter().map(|stored| (stored.seq, stored)).collect();
    for lookup in batch {
        if let Some(stored) = by_seq.get(&lookup.line.seq) {
            lookup.answer(stored, banks);
        }
    }
}
