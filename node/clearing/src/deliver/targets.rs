//! Looks up the payments that reversals undo.
//!
//! Invariant: what it finds for a reversal follows from the entries before that one, so a file that is written again has the same bytes.

use std::collections::{BTreeSet, HashMap};

use futures::{StreamExt, TryStreamExt, stream};
use tercet_ledger::payment::strongest_reference;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::posting::Side;

use crate::context::Journals;
use crate::holds::{booked_as, fill, linked_key, linking_to};
use crate::import::{definition_key, is_imported};
use crate::once::{self, is_refused_as};
use crate::prefetch::Prefetched;

const LOOKUPS_IN_FLIGHT: usize = 32;
/// No business date lies before this one.
const FIRST_DATE: &str = "2000-01-01";

/// The entry that a reversal undoes.
pub(super) struct Target {
    /// A POST has what it inherits.
    pub(super) stored: v1::StoredEntry,
    pub(super) hold: Option<v1::StoredEntry>,
    /// The definition of its message, if import has recorded one.
    pub(super) definition: Option<String>,
    /// What all POSTs of its payment have paid to the account that returns it. None: that is this entry's amount.
    pub(super) posted: Option<i64>,
}

/// The sum of an entry's credits to the account that a return debits first.
fn paid_to_returner(paid: &v1::StoredEntry, back: &v1::Entry) -> i64 {
    let is_returned = |it: &&v1::Posting| {
        let debit = back.postings.first().map(|debit| (&debit.account, &debit.currency));
        it.side() == Side::Credit && debit == Some((&it.account, &it.currency))
    };
    paid.entry
        .iter()
        .flat_map(|it| &it.postings)
        .filter(is_returned)
        .fold(0, |sum, it| sum.saturating_add(it.amount))
}

/// The key of a booked POST's hold.
fn hold_key(stored: &v1::StoredEntry) -> Option<&str> {
    booked_as(stored, Kind::Post).and(linked_key(stored))
}

fn reference(stored: &v1::StoredEntry) -> &str {
    stored.entry.as_ref().and_then(|entry| entry.references.as_ref()).map_or("", strongest_reference)
}

/// The journal, whether its delivery follows the model of a payment, and whether it has every rule.
#[derive(Clone, Copy)]
pub(super) struct Targets<'a> {
    pub(super) client: &'a dyn Journals,
    pub(super) journal: &'a str,
    pub(super) has_payment_rules: bool,
    pub(super) has_all_rules: bool,
}

impl Targets<'_> {
    /// The targets of the booked reversals among some entries, by the reversals' seqs.
    pub(super) async fn find(
        self,
        entries: &[&v1::StoredEntry],
    ) -> Result<HashMap<u64, Target>, ClientError> {
        let reversals = || {
            entries.iter().filter_map(|it| Some((it.seq, booked_as(it, Kind::Reversal)?, linked_key(it)?)))
        };
        let known = self.prefetch(reversals().map(|(.., key)| key.to_owned()).collect()).await;
        let lookups = Vec::from_iter(reversals().map(|(seq, _, key)| self.read(&known, seq, key)));
        let mut targets: HashMap<_, _> =
            stream::iter(lookups).buffer_unordered(LOOKUPS_IN_FLIGHT).try_collect().await?;

        let mut of_parts = Vec::new();
        for (seq, back, _) in reversals().filter(|(_, back, _)| self.has_payment_rules && is_imported(back)) {
            let Some(Target { stored, hold: Some(hold), .. }) = targets.get(&seq) else { continue };
            if paid_to_returner(stored, back) < paid_to_returner(hold, back) {
                of_parts.push((seq, back, hold.clone()));
            }
        }
        let posts = self.posts(of_parts.iter().map(|(.., hold)| hold)).await?;
        for (seq, back, _) in of_parts {
            let Some(target) = targets.get_mut(&seq) else { continue };
            let of_payment = posts.get(&(
                linked_key(&target.stored).unwrap_or_default().to_owned(),
                reference(&target.stored).to_owned(),
            ));
            let earlier = of_payment.into_iter().flatten().filter(|post| post.seq < seq);
            target.posted = earlier.map(|post| paid_to_returner(post, back)).reduce(i64::saturating_add);
        }
        Ok(targets)
    }

    /// The entries with these keys, with their holds and the notes about their messages.
    async fn prefetch(self, keys: BTreeSet<String>) -> Prefetched {
        let mut known = Prefetched::default();
        if self.has_all_rules {
            known.add(self.client, self.journal, keys.clone()).await;
            let further = |paid| hold_key(paid).map(str::to_owned).or_else(|| self.note_key(paid));
            let further = keys.iter().filter_map(|key| known.entry(key)).filter_map(further).collect();
            known.add(self.client, self.journal, further).await;
        }
        known
    }

    /// The key of the note that may name the definition of a payment's message.
    fn note_key(self, paid: &v1::StoredEntry) -> Option<String> {
        paid.entry
            .as_ref()
            .filter(|entry| self.has_payment_rules && is_imported(entry))
            .and_then(definition_key)
    }

    async fn get(self, known: &Prefetched, key: &str) -> Result<v1::StoredEntry, ClientError> {
        match known.entry(key) {
            Some(stored) => Ok(stored.clone()),
            None => once::get(self.client, self.journal, By::Key(key.to_owned())).await,
        }
    }

    async fn read(self, known: &Prefetched, seq: u64, key: &str) -> Result<(u64, Target), ClientError> {
        let stored = self.get(known, key).await?;
        let mut target = Target { stored, hold: None, definition: None, posted: None };
        if let Some(key) = hold_key(&target.stored) {
            let hold = self.get(known, key).await?;
            hold.entry.iter().for_each(|hold| fill(&mut target.stored, hold));
            target.hold = Some(hold);
        }
        if let Some(key) = self.note_key(&target.stored).filter(|key| !known.is_free(key)) {
            let note = match self.get(known, &key).await {
                Err(error) if is_refused_as(&error, Reason::EntryNotFound) => None,
                note => Some(note?).filter(|note| note.seq < seq).and_then(|note| note.entry),
            };
            target.definition = note.and_then(|note| String::from_utf8(note.payload.into()).ok());
        }
        Ok((seq, target))
    }

    /// The booked POSTs of some holds, by their hold's key and their strongest reference.
    async fn posts<'h>(
        self,
        holds: impl Iterator<Item = &'h v1::StoredEntry> + Clone,
    ) -> Result<HashMap<(String, String), Vec<v1::StoredEntry>>, ClientError> {
        let from =
            holds.clone().map(|hold| hold.accounting_date.as_str()).min().unwrap_or_default().max(FIRST_DATE);
        let holds: HashMap<&str, &v1::Entry> =
            holds.flat_map(|it| &it.entry).map(|it| (&*it.key, it)).collect();
        let keys: BTreeSet<String> = holds.keys().map(|key| (*key).to_owned()).collect();
        let mut posts = HashMap::<_, Vec<_>>::new();
        for mut post in linking_to(self.client, self.journal, &keys, (from, "")).await? {
            if let Some(hold) = hold_key(&post).and_then(|key| holds.get(key)) {
                fill(&mut post, hold);
                posts.entry((hold.key.clone(), reference(&post).to_owned())).or_default().push(post);
            }
        }
        Ok(posts)
    }
}
