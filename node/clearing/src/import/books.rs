//! The journal of an import as it was at the start, and look-ups in it.
//!
//! Invariant: all reads are linearizable, so what an earlier import has been told is in them.

use std::sync::Arc;

use futures::stream::BoxStream;
use tercet_ledger::level;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::client::{ClientError, Found};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::get_entry_request::By;

use super::calendar::Calendar;
use crate::context::{Context, Host, Journals};
use crate::failure::Failure;
use crate::house::{DEFAULT_HOUSE, settlement_participants};
use crate::once::{self, is_refused_as};
use crate::participants::Banks;

/// So many look-ups are in flight at a time.
pub(super) const LOOKUPS_IN_FLIGHT: usize = 32;

/// A journal, with what an import has to know of it.
pub(super) struct Books<'a> {
    pub(super) client: &'a dyn Journals,
    pub(super) host: &'a dyn Host,
    pub(super) journal: String,
    pub(super) calendar: Calendar,
    pub(super) head_seq: u64,
    /// Whether the nodes index references, so that a search does not scan its dates.
    pub(super) is_indexed: bool,
    pub(super) currencies: Vec<CurrencySpec>,
    pub(super) banks: Arc<Banks>,
    /// The clearing house's name.
    pub(super) system: String,
    pub(super) has_settlement_account: bool,
}

impl<'a> Books<'a> {
    /// Reads a journal that has to exist.
    pub(super) async fn open(
        context: Context<'a>,
        journal: String,
        system: Option<String>,
    ) -> Result<Self, Failure> {
        match context.journals.get_journal(&journal).await {
            Ok(found) => Self::of(context, journal, Some(&found), system).await,
            Err(error) if is_refused_as(&error, Reason::JournalNotFound) => {
                let mut failure = Failure::from(error);
                failure.message.push_str("; --init creates this journal");
                Err(failure)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Reads the accounts of a journal, if it was found.
    pub(super) async fn of(
        context: Context<'a>,
        journal: String,
        found: Option<&v1::Journal>,
        system: Option<String>,
    ) -> Result<Self, Failure> {
        let Context { journals: client, host } = context;
        let accounts = if found.is_some() { client.accounts(&journal).await? } else { Vec::new() };
        let declared = settlement_participants(&accounts);
        let currency = |currency: &v1::Currency| {
            let code = currency.code.as_bytes().try_into().ok()?;
            Some(CurrencySpec { code, digits: u8::try_from(currency.digits()).ok()? })
        };
        let system = system_name(system, &declared).map_err(Failure::refused)?;
        let calendar = match found {
            Some(found) => Calendar::read(client, found).await?,
            None => Calendar::default(),
        };
        Ok(Self {
            has_settlement_account: !declared.is_empty(),
            calendar,
            is_indexed: client.topology().await?.level >= level::CLEARING_RULES.into(),
            head_seq: found.and_then(|found| found.head.as_ref()).map_or(0, |head| head.seq),
            currencies: found.iter().flat_map(|found| &found.currencies).filter_map(currency).collect(),
            banks: Arc::new(Banks::new(&accounts, &system)),
            system,
            client,
            host,
            journal,
        })
    }

    /// The entry that has a key.
    pub(super) async fn entry(&self, key: String) -> Result<Option<v1::StoredEntry>, ClientError> {
        match once::get(self.client, &self.journal, By::Key(key)).await {
            Ok(stored) => Ok(Some(detached(stored))),
            Err(error) if is_refused_as(&error, Reason::EntryNotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The entries from one seq to another, or with 0 to the end.
    pub(super) fn read(
        &self,
        from_seq: u64,
        to_seq: u64,
    ) -> BoxStream<'a, Result<v1::StoredEntry, ClientError>> {
        self.client.read(v1::ReadRequest {
            journal: self.journal.clone(),
            from_seq,
            to_seq,
            ..Default::default()
        })
    }

    /// The entries with one of these references or keys. None: the cluster is at level 1, which has no search.
    pub(super) async fn find(
        &self,
        references: impl Iterator<Item = &str>,
        dates: (Option<BusinessDate>, Option<BusinessDate>),
    ) -> Result<Option<Found>, ClientError> {
        self.find_from(0, references, dates).await
    }

    /// The same, but the node may leave out the entries before `from_seq`.
    pub(super) async fn find_from(
        &self,
        from_seq: u64,
        references: impl Iterator<Item = &str>,
        (from, to): (Option<BusinessDate>, Option<BusinessDate>),
    ) -> Result<Option<Found>, ClientError> {
        let text = |date: Option<BusinessDate>| date.map(|date| date.to_string()).unwrap_or_default();
        let request = v1::FindEntriesRequest {
            journal: self.journal.clone(),
            references: references.map(str::to_owned).collect(),
            from_date: text(from),
            to_date: text(to),
            from_seq,
            ..Default::default()
        };
        if request.references.is_empty() {
            return Ok(Some(Found::default()));
        }
        match self.client.find_entries(&request).await {
            Err(error) if is_refused_as(&error, Reason::DayNotFound) => Ok(Some(Found::default())),
            Err(error)
                if [Reason::LevelRefused, Reason::MethodUnknown]
                    .iter()
                    .any(|it| is_refused_as(&error, *it)) =>
            {
                Ok(None)
            }
            found => found.map(Some),
        }
    }

    /// Appends entries, and gives a receipt for each.
    pub(super) async fn append(
        &self,
        entries: Vec<v1::Entry>,
        on_refusal: OnRefusal,
    ) -> Result<Vec<v1::Receipt>, ClientError> {
        self.append_repeating(entries, on_refusal, Vec::new()).await
    }

    /// The same for entries that may use the references of some earlier ones again.
    pub(super) async fn append_repeating(
        &self,
        entries: Vec<v1::Entry>,
        on_refusal: OnRefusal,
        repeats_references_of: Vec<u64>,
    ) -> Result<Vec<v1::Receipt>, ClientError> {
        let (journal, on_refusal) = (self.journal.clone(), on_refusal.into());
        Ok(self
            .client
            .append(v1::AppendRequest {
                journal,
                entries,
                on_refusal,
                repeats_references_of,
                ..Default::default()
            })
            .await?
            .receipts)
    }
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
