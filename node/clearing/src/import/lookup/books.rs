//! The journal of an import as it was at the start, and look-ups in it.
//!
//! Invariant: all reads are linearizable, so what an earlier import has been told is in them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use tercet_ledger::identity::Origin;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::client::{ClientError, Found};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::append_request::OnRefusal;

use crate::context::{Context, Journals};
use crate::failure::Failure;
use crate::house::{DEFAULT_HOUSE, settlement_participants};
use crate::import::Order;
use crate::import::draft::calendar::{Calendar, date_text};
use crate::import::draft::keys::{LAST_ATTEMPT, attempt_key};
use crate::once::is_refused_as;
use crate::participants::Banks;
use crate::prefetch;
use crate::reservations::{Reservations, Reserved};

/// The first and the last date of a search, as FindEntries understands them.
pub(crate) type Dates = (Option<BusinessDate>, Option<BusinessDate>);

/// The entries under the attempts of some keys.
#[derive(Default)]
pub(crate) struct Attempts(pub(crate) HashMap<String, Vec<v1::StoredEntry>>);

impl Attempts {
    pub(crate) fn of(&self, stem: &str) -> &[v1::StoredEntry] {
        self.0.get(stem).map_or(&[], Vec::as_slice)
    }
}

/// A journal, with what an import has to know of it.
pub(crate) struct Books<'a> {
    pub(crate) client: &'a dyn Journals,
    pub(crate) journal: String,
    pub(crate) settings: v1::Journal,
    pub(crate) calendar: Calendar,
    pub(crate) currencies: Vec<CurrencySpec>,
    pub(crate) banks: Arc<Banks>,
    /// The clearing house's name.
    pub(crate) system: String,
    pub(crate) has_settlement_account: bool,
    /// By account.
    roles: HashMap<String, Role>,
    /// The accounts to which only a clearing operator may book a payment or a return.
    pub(crate) reserved: BTreeSet<String>,
}

impl<'a> Books<'a> {
    /// Reads a journal's accounts and dates. One that lacks a rule is refused: a payment that it has rejected could still be booked.
    pub(crate) async fn open(
        context: Context<'a>,
        settings: v1::Journal,
        order: &Order,
    ) -> Result<Self, Failure> {
        let (Context { journals: client, .. }, journal) = (context, settings.name.clone());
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
            reserved: reserved_accounts(&settings, &accounts),
            roles: rules.map(|rule| (rule.account.clone(), rule.role())).collect(),
            has_settlement_account: !declared.is_empty(),
            calendar: Calendar::read(client, &settings).await?,
            currencies: currencies_of(&settings),
            banks: Arc::new(Banks::new(&accounts, &system)),
            system,
            client,
            journal,
            settings,
        })
    }

    /// Whether the account was declared when the import began.
    pub(crate) fn has_account(&self, name: &str) -> bool {
        self.roles.contains_key(name)
    }

    /// Whether an entry posts to a CUSTOMER account, or to one that was declared since the import began and so may be one.
    pub(crate) fn may_move_wallet(&self, entry: &v1::Entry) -> bool {
        entry.postings.iter().any(|it| self.roles.get(&it.account).is_none_or(|role| *role == Role::Customer))
    }

    /// The entries that have one of these keys, or have claimed one of these UETRs.
    pub(crate) async fn named(&self, names: Vec<String>) -> Result<Vec<v1::StoredEntry>, ClientError> {
        prefetch::named(self.client, &self.journal, names, [""; 2]).await
    }

    /// The entries by which banks have paid these UETRs. Those of other banks may be among them.
    pub(crate) async fn paid_by(
        &self,
        uetrs_and_banks: Vec<(&str, &str)>,
    ) -> Result<Vec<v1::StoredEntry>, ClientError> {
        let payer = |bank| self.banks.sole_payer(bank).unwrap_or_default().to_owned();
        let names =
            Vec::from_iter(uetrs_and_banks.into_iter().map(|(uetr, bank)| (uetr.to_owned(), payer(bank))));
        let request = |names: Vec<(String, String)>| {
            let (references, payers) = names.into_iter().unzip();
            v1::FindEntriesRequest { references, payers, ..Default::default() }
        };
        prefetch::by_name(self.client, &self.journal, names, request).await
    }

    /// Looks up the attempts of some keys, each up to the first that is free or has booked its transaction.
    pub(crate) async fn attempts(
        &self,
        stems: impl Iterator<Item = &String>,
    ) -> Result<Attempts, ClientError> {
        let (mut found, mut keys) = (Attempts::default(), Vec::from_iter(stems.cloned()));
        for attempt in 1..=LAST_ATTEMPT {
            let suffix = attempt_key("", attempt);
            for stored in self.named(std::mem::take(&mut keys)).await? {
                let Some(entry) = &stored.entry else { continue };
                let stem = entry.key.strip_suffix(&suffix).unwrap_or(&entry.key).to_owned();
                // The key of an earlier release may have booked another transaction.
                let is_last =
                    stored.refused.is_none() && !entry.postings.is_empty() && Origin::of(&stem).is_some();
                let attempts = found.0.entry(stem.clone()).or_default();
                if attempts.len() < attempt {
                    keys.extend((!is_last).then(|| attempt_key(stem, attempt + 1)));
                    attempts.push(stored);
                }
            }
        }
        Ok(found)
    }

    /// The entries that have these seqs.
    pub(crate) async fn by_seqs(
        &self,
        seqs: impl Iterator<Item = u64>,
    ) -> Result<HashMap<u64, v1::StoredEntry>, ClientError> {
        let seqs = Vec::from_iter(BTreeSet::from_iter(seqs.filter(|seq| *seq > 0)));
        let request = |seqs| v1::FindEntriesRequest { seqs, ..Default::default() };
        let found = prefetch::by_name(self.client, &self.journal, seqs, request).await?;
        Ok(found.into_iter().map(|stored| (stored.seq, stored)).collect())
    }

    /// The entries with one of these references or keys.
    pub(crate) async fn find(
        &self,
        references: &[impl AsRef<str>],
        (from, to): Dates,
    ) -> Result<Found, ClientError> {
        if references.is_empty() {
            return Ok(Found::default());
        }
        let request = v1::FindEntriesRequest {
            journal: self.journal.clone(),
            references: references.iter().map(|it| it.as_ref().to_owned()).collect(),
            from_date: date_text(from),
            to_date: date_text(to),
            ..Default::default()
        };
        match self.client.find_entries(&request).await {
            Err(error) if is_refused_as(&error, Reason::DayNotFound) => Ok(Found::default()),
            found => found,
        }
    }

    /// A note on the journal's date. If a cut-off refuses it, it keeps its key and its payload, and serves as well.
    pub(crate) fn note(&self, key: String, payload: Vec<u8>) -> v1::Entry {
        let (kind, business_date) = (v1::entry::Kind::Note.into(), date_text(self.calendar.today));
        v1::Entry { key, kind, business_date, payload: payload.into(), ..Default::default() }
    }

    /// Appends notes, of which some may have lost their keys.
    pub(crate) async fn append_notes(
        &self,
        entries: Vec<v1::Entry>,
    ) -> Result<Vec<v1::Receipt>, ClientError> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let (journal, on_refusal) = (self.journal.clone(), OnRefusal::Record.into());
        Ok(self
            .client
            .append(v1::AppendRequest { journal, entries, on_refusal, ..Default::default() })
            .await?
            .receipts)
    }
}

fn reserved_accounts(journal: &v1::Journal, accounts: &[v1::Account]) -> BTreeSet<String> {
    let reservations = Reservations::new(accounts);
    let reserved = accounts.iter().filter(|account| reservations.reserved(journal, account) != Reserved::No);
    reserved.filter_map(|account| Some(account.rule.as_ref()?.account.clone())).collect()
}

/// The currencies of a journal.
pub(crate) fn currencies_of(journal: &v1::Journal) -> Vec<CurrencySpec> {
    let spec = |it: &v1::Currency| {
        Some(CurrencySpec { code: it.code.as_bytes().try_into().ok()?, digits: it.digits().try_into().ok()? })
    };
    journal.currencies.iter().filter_map(spec).collect()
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
