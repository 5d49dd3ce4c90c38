//! The journal of an import as it was at the start, and look-ups in it.
//!
//! Invariant: all reads are linearizable, so what an earlier import has been told is in them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::client::{ClientError, Found};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::get_entry_request::By;

use super::Order;
use super::answers::Answers;
use super::calendar::{Calendar, date_text};
use super::keys::{Key, LAST_ATTEMPT};
use super::missing::Present;
use crate::context::{Context, Host, Journals};
use crate::failure::Failure;
use crate::house::{DEFAULT_HOUSE, settlement_participants};
use crate::once::{self, is_refused_as};
use crate::participants::Banks;
use crate::reservations::{Reservations, Reserved};

/// So many look-ups are in flight at a time.
const LOOKUPS_IN_FLIGHT: usize = 32;

/// The first and the last date of a search, as FindEntries understands them.
pub(super) type Dates = (Option<BusinessDate>, Option<BusinessDate>);

/// A journal, with what an import has to know of it.
pub(super) struct Books<'a> {
    pub(super) client: &'a dyn Journals,
    pub(super) host: &'a dyn Host,
    pub(super) journal: String,
    pub(super) settings: v1::Journal,
    pub(super) calendar: Calendar,
    pub(super) head_seq: u64,
    pub(super) answers: Option<Answers<'a>>,
    pub(super) currencies: Vec<CurrencySpec>,
    pub(super) banks: Arc<Banks>,
    /// The clearing house's name.
    pub(super) system: String,
    has_settlement_account: bool,
    /// By account.
    roles: HashMap<String, Role>,
    /// The accounts to which only a clearing operator may book a payment or a return.
    pub(super) reserved: BTreeSet<String>,
}

impl<'a> Books<'a> {
    /// Reads a journal's accounts and dates. One that lacks a rule is refused: a payment that it has rejected could still be booked.
    pub(super) async fn open(
        context: Context<'a>,
        settings: v1::Journal,
        order: &Order,
    ) -> Result<Self, Failure> {
        let (Context { journals: client, host }, journal) = (context, settings.name.clone());
        if settings.all_rules_from == 0 {
            let why = "import waits until the raise to level 6 has given this journal every rule. Nothing is booked or answered: import the \
                       same files then";
            let refusal = Refusal::new(Reason::LevelRefused, "", why).because(Cause::NotConverted);
            return Err(Failure::refused(refusal.with("journal", journal)));
        }
        let accounts = client.accounts(&journal).await?;
        let declared = settlement_participants(&accounts);
        let system = system_name(order.system.clone(), &declared).map_err(Failure::refused)?;
        let rules = accounts.iter().flat_map(|account| &account.rule);
        Ok(Self {
            answers: None,
            reserved: reserved_accounts(&settings, &accounts),
            roles: rules.map(|rule| (rule.account.clone(), rule.role())).collect(),
            has_settlement_account: !declared.is_empty(),
            calendar: Calendar::read(client, &settings).await?,
            head_seq: settings.head.as_ref().map_or(0, |head| head.seq),
            currencies: currencies_of(&settings),
            banks: Arc::new(Banks::new(&accounts, &system)),
            system,
            client,
            host,
            journal,
            settings,
        })
    }

    /// Passes on what the journal has.
    pub(super) fn with_present<T>(&self, take: impl FnOnce(&Present<'_>) -> T) -> T {
        take(&Present {
            journal: &self.journal,
            system: &self.system,
            has_settlement_account: self.has_settlement_account,
            currencies: &self.currencies,
            banks: &self.banks,
            has_account: &|name| self.roles.contains_key(name),
        })
    }

    /// Whether an entry posts to a CUSTOMER account, or to one that was declared since the import began and so may be one.
    pub(super) fn may_move_wallet(&self, entry: &v1::Entry) -> bool {
        entry.postings.iter().any(|it| self.roles.get(&it.account).is_none_or(|role| *role == Role::Customer))
    }

    /// Whether the journal records the rejections of transactions with this date. Those of a closed date cannot be booked anyway.
    pub(super) fn records_rejections(&self, date: BusinessDate) -> bool {
        !self.calendar.is_closed(date)
    }

    /// The entry that has a key.
    pub(super) async fn entry(&self, key: String) -> Result<Option<v1::StoredEntry>, ClientError> {
        match once::get(self.client, &self.journal, By::Key(key)).await {
            Ok(stored) => Ok(Some(detached(stored))),
            Err(error) if is_refused_as(&error, Reason::EntryNotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The entries that have one of these keys, in the order of the keys.
    pub(super) async fn entries(&self, keys: BTreeSet<String>) -> Result<Vec<v1::StoredEntry>, ClientError> {
        let found = concurrently(keys.into_iter().map(|key| self.entry(key)).collect()).await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Goes through the entries under the attempts of a key, until `pick` takes one.
    pub(super) async fn find_attempt<T>(
        &self,
        key: Key,
        pick: impl Fn(v1::StoredEntry) -> Option<T>,
    ) -> Result<Option<T>, ClientError> {
        for attempt in 1..=LAST_ATTEMPT {
            let Some(stored) = self.entry(key.text(attempt)).await? else { break };
            if let Some(picked) = pick(stored) {
                return Ok(Some(picked));
            }
        }
        Ok(None)
    }

    /// The entries from one seq to another, or with 0 to the end.
    pub(super) fn read(
        &self,
        from_seq: u64,
        to_seq: u64,
    ) -> BoxStream<'a, Result<v1::StoredEntry, ClientError>> {
        let journal = self.journal.clone();
        self.client.read(v1::ReadRequest { journal, from_seq, to_seq, ..Default::default() })
    }

    /// The entries with one of these references or keys. The node may leave out those before `from_seq`.
    pub(super) async fn find(
        &self,
        references: &[impl AsRef<str>],
        (from, to): Dates,
        from_seq: u64,
    ) -> Result<Found, ClientError> {
        if references.is_empty() {
            return Ok(Found::default());
        }
        let request = v1::FindEntriesRequest {
            journal: self.journal.clone(),
            references: references.iter().map(|it| it.as_ref().to_owned()).collect(),
            from_date: date_text(from),
            to_date: date_text(to),
            from_seq,
            ..Default::default()
        };
        match self.client.find_entries(&request).await {
            Err(error) if is_refused_as(&error, Reason::DayNotFound) => Ok(Found::default()),
            found => found,
        }
    }

    /// Appends entries that may use the references of some earlier ones again, and gives a receipt for each.
    pub(super) async fn append(
        &self,
        entries: Vec<v1::Entry>,
        on_refusal: OnRefusal,
        repeats_references_of: Vec<u64>,
    ) -> Result<Vec<v1::Receipt>, ClientError> {
        let (journal, on_refusal) = (self.journal.clone(), on_refusal.into());
        let request =
            v1::AppendRequest { journal, entries, on_refusal, repeats_references_of, ..Default::default() };
        Ok(self.client.append(request).await?.receipts)
    }

    /// Appends notes, of which some may have lost their keys.
    pub(super) async fn append_notes(&self, notes: Vec<v1::Entry>) -> Result<Vec<v1::Receipt>, ClientError> {
        if notes.is_empty() {
            return Ok(Vec::new());
        }
        self.append(notes, OnRefusal::Record, Vec::new()).await
    }
}

fn reserved_accounts(journal: &v1::Journal, accounts: &[v1::Account]) -> BTreeSet<String> {
    let reservations = Reservations::new(accounts);
    let reserved = accounts.iter().filter(|account| reservations.reserved(journal, account) != Reserved::No);
    reserved.filter_map(|account| Some(account.rule.as_ref()?.account.clone())).collect()
}

/// Runs look-ups side by side, and returns their results in order.
pub(super) async fn concurrently<T, E>(
    lookups: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    stream::iter(lookups).buffered(LOOKUPS_IN_FLIGHT).try_collect().await
}

/// The currencies of a journal.
pub(super) fn currencies_of(journal: &v1::Journal) -> Vec<CurrencySpec> {
    let spec = |it: &v1::Currency| {
        Some(CurrencySpec { code: it.code.as_bytes().try_into().ok()?, digits: it.digits().try_into().ok()? })
    };
    journal.currencies.iter().filter_map(spec).collect()
}

/// Frees the buffer of the answer that an entry came in.
pub(super) fn detached(mut stored: v1::StoredEntry) -> v1::StoredEntry {
    let copy = bytes::Bytes::copy_from_slice;
    if let Some(entry) = &mut stored.entry {
        entry.payload = copy(&entry.payload);
        entry.link.iter_mut().for_each(|link| link.content_hash = copy(&link.content_hash));
    }
    let (entry_hash, chain_hash) = Default::default();
    v1::StoredEntry { content_hash: copy(&stored.content_hash), entry_hash, chain_hash, ..stored }
}

/// All messages of a journal name one clearing house, so the user cannot contradict its SETTLEMENT account.
fn system_name(asked: Option<String>, declared: &[&str]) -> Result<String, Refusal> {
    match (asked, declared.iter().find(|name| !name.is_empty())) {
        (Some(asked), Some(first)) if !declared.contains(&asked.as_str()) => {
            let why = format!(
                "the journal's SETTLEMENT account names the clearing house {}, for good",
                quote(first)
            );
            Err(Refusal::new(Reason::AccountConflict, "--system", why))
        }
        (Some(asked), _) => Ok(asked),
        (None, first) => Ok(first.map_or(DEFAULT_HOUSE, |first| first).to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settlement_account_names_the_clearing_house() {
        let cases: [(Option<&str>, &[&str], Option<&str>); 6] = [
            (None, &[], Some("TERCET")),
            (Some("X"), &[], Some("X")),
            (None, &["", "A", "B"], Some("A")),
            (Some("B"), &["A", "B"], Some("B")),
            (Some("X"), &[""], Some("X")),
            (Some("X"), &["A"], None),
        ];
        for (asked, declared, name) in cases {
            assert_eq!(system_name(asked.map(str::to_owned), declared).ok().as_deref(), name);
        }
    }
}
