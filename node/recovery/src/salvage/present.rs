//! Asks the cluster what its journals hold for the entries of an abandoned epoch.
//!
//! Invariant: an entry that cannot be read is never taken for one that is not there.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use tercet_clearing::Journals;
use tercet_clearing::conversion::question_of;
use tercet_clearing::holds::booked_as;
use tercet_clearing::house::house_name;
use tercet_clearing::participants::Banks;
use tercet_clearing::prefetch::Prefetched;
use tercet_ledger::left_out::mark_key;
use tercet_ledger::payment::is_given;
use tercet_proto::client::ClientError;
use tercet_proto::limits::RESERVED_JOURNAL_PREFIX;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::{Consistency, DaysRule, LateRule};
use tercet_proto::views::NodeView;

use super::outcome::{
    Holders, Old, all_rules, as_refusal, attempt_keys, is_imported, is_rejection, is_timeout, is_undone,
    rebooked_hash, sets_timeout, stands_for, transaction_of,
};
use super::restrictions::Restrictions;
use crate::control::{Control, is_damage, open_late_session};
use crate::error::Error;
use crate::salvaged::Recorded;
use crate::salvaged::now::{Dates, has_import_suffix};

/// Maximum number of concurrent look-ups.
pub(super) const LOOKUPS: usize = 64;

/// Maximum number of entries that are named as forbidden by one lost change.
const NAMED_MAX: usize = 10;

/// Refuses to go on if the caller may not read a journal that was `kept`. One that is hidden looks like one that is not there.
pub fn ensure_shown<'a>(
    kept: impl IntoIterator<Item = &'a str>,
    is_shown: &dyn Fn(&str) -> bool,
) -> Result<(), Error> {
    match kept.into_iter().find(|name| !name.starts_with(RESERVED_JOURNAL_PREFIX) && !is_shown(name)) {
        Some(hidden) => Err(Error::HiddenJournal(hidden.to_owned())),
        None => Ok(()),
    }
}

/// What two entries can have in common, so that one matters for the other.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Topic {
    Target(String),
    Reference(String),
    Account(String),
    HoldTimeout,
    Conversion,
}

fn topics(entry: &v1::Entry) -> impl Iterator<Item = Topic> {
    let references =
        entry.references.iter().flat_map(|ids| [&ids.uetr, &ids.transaction_id, &ids.end_to_end_id]);
    // The returns of two POSTs may have only their id in common.
    let return_id =
        entry.references.iter().filter(|_| entry.kind() == Kind::Reversal).map(|ids| &ids.instruction_id);
    let references = references.chain(return_id).filter(|id| is_given(id)).cloned().map(Topic::Reference);
    let setting = if let Some(Body::Account(rule)) = &entry.body {
        Some(Topic::Account(rule.account.clone()))
    } else if all_rules(entry).is_some() || question_of(entry).is_some() {
        Some(Topic::Conversion)
    } else {
        sets_timeout(entry).then_some(Topic::HoldTimeout)
    };
    references.chain(setting).chain(entry.link.iter().map(|link| Topic::Target(transaction_of(&link.key))))
}

/// A journal of the cluster, with those of its newer entries that matter for the lost ones.
pub(super) struct Journal {
    pub(super) settings: v1::Journal,
    pub(super) dates: Dates,
    /// The entries that the lost history has booked, with their old seqs, by transaction.
    lost: HashMap<String, (Option<u64>, v1::Entry)>,
    /// The sessions and currencies in which only the new history has moved money.
    joined: HashSet<(u32, String)>,
    /// The keys of the holds that it has posted.
    posted: HashSet<String>,
    /// For each topic of a lost entry, the booked entries that only the new history has.
    others: HashMap<Topic, Vec<v1::StoredEntry>>,
    /// The booked entries of each transaction that either history has under a later attempt's key.
    rebooked: HashMap<String, Vec<v1::StoredEntry>>,
    /// The seqs of the open holds whose time-out is running. Read only if a time-out is lost.
    timing_out: HashSet<u64>,
    has_holes: bool,
    /// The accounts that the lost history has declared.
    lost_accounts: Vec<v1::Account>,
    banks: Arc<Banks>,
    restrictions: Restrictions,
}

impl Journal {
    /// The old seq of the lost entry that a booked one stands for. None: only the new history has it.
    fn old_seq(&self, stored: &v1::StoredEntry) -> Option<u64> {
        let entry = stored.entry.as_ref()?;
        let (seq, lost) = self.lost.get(&transaction_of(&entry.key))?;
        // The return of a held payment keeps its key when it is divided among the POSTs in another way.
        let is_other_share = lost.link.as_ref().is_some_and(|link| !is_imported(&link.key))
            && (&lost.link, &lost.postings) != (&entry.link, &entry.postings);
        (is_imported(&lost.key) && !is_other_share || stands_for(lost, stored)).then(|| seq.unwrap_or(0))
    }

    fn note(&mut self, stored: &v1::StoredEntry) {
        let Some(entry) = stored.entry.as_ref().filter(|it| stored.refused.is_none() && !is_rejection(it))
        else {
            return;
        };
        let transaction = transaction_of(&entry.key);
        let is_new = self.old_seq(stored).is_none();
        self.restrictions.note(stored.seq, &stored.author, entry, is_new);
        if is_new && entry.kind().moves_balances() && entry.kind() != Kind::Settlement {
            self.joined
                .extend(entry.postings.iter().map(|posting| (stored.session, posting.currency.clone())));
        }
        // The changes of an account or of the time-out must keep their order, even if all of them are lost ones.
        if is_new || entry.kind() == Kind::Account || sets_timeout(entry) {
            for topic in topics(entry) {
                self.others.entry(topic).and_modify(|others| others.push(stored.clone()));
            }
        }
        if rebooked_hash(&entry.key).is_some() || self.rebooked.contains_key(&transaction) {
            self.rebooked.entry(transaction).or_default().push(stored.clone());
        }
    }
}

/// The answer to a look-up.
enum Lookup {
    Free,
    Found(Box<v1::StoredEntry>),
    InHole,
}

impl Lookup {
    fn found(self) -> Option<v1::StoredEntry> {
        if let Self::Found(stored) = self { Some(*stored) } else { None }
    }
}

/// The cluster's journals at one moment.
pub(super) struct Present<'a> {
    client: &'a dyn Control,
    /// If the cluster's log has holes: a client that does not wait for their repair.
    probe: Option<Box<dyn Control>>,
    pub(super) journals: BTreeMap<String, Journal>,
}

impl<'a> Present<'a> {
    pub(super) async fn read(client: &'a dyn Control) -> Result<Self, Error> {
        let journals = stream::iter(client.journals().await?);
        let journals =
            journals.map(|journal| read_journal(client, journal)).buffered(LOOKUPS).try_collect().await?;
        let has_holes = |view: &&NodeView| {
            let mut groups = view.status.iter().flat_map(|status| &status.groups);
            groups.any(|group| {
                group.is_leader() && group.archive.as_ref().is_some_and(|archive| archive.holes > 0)
            })
        };
        let views = client.views().await?;
        let probe = views.iter().find(has_holes).map(|view| client.at(&view.info));
        Ok(Self { client, probe: probe.transpose()?, journals })
    }

    /// Notes what has to be searched for a lost entry.
    pub(super) fn foresee(&mut self, old: &Old) {
        let (entry, Some(journal)) = (&old.entry, self.journals.get_mut(&old.salvaged.journal)) else {
            return;
        };
        journal.others.extend(topics(entry).map(|topic| (topic, Vec::new())));
        if let Some(Body::Account(rule)) = &entry.body {
            let rule = Some((**rule).clone());
            journal.lost_accounts.push(v1::Account { rule, declared_seq: u64::MAX, ..Default::default() });
        }
        journal
            .posted
            .extend(entry.link.iter().filter(|_| entry.kind() == Kind::Post).map(|link| link.key.clone()));
        if (matches!(old.then, Recorded::Booked { .. }) || old.is_behind_gap) && !is_rejection(entry) {
            journal.lost.insert(transaction_of(&entry.key), (old.salvaged.seq, entry.clone()));
            journal.restrictions.foresee(entry);
        }
        if rebooked_hash(&entry.key).is_some() {
            journal.rebooked.entry(transaction_of(&entry.key)).or_default();
        }
    }

    /// Reads the entries of a journal after `shared`, the last one that both histories have.
    pub(super) async fn search(
        &mut self,
        lost: &tercet_ledger::ledger::Journal,
        shared: u64,
    ) -> Result<(), Error> {
        let name: &str = lost.name();
        let Some(mut journal) = self.journals.remove(name) else { return Ok(()) };
        journal.restrictions.begin_at(lost);
        // A POST may be booked with its hold's references.
        let holds = stream::iter(&journal.posted).map(|key| self.by_key(name, key)).buffered(LOOKUPS);
        for hold in holds.try_collect::<Vec<_>>().await?.into_iter().filter_map(|hold| hold.found()?.entry) {
            journal.others.extend(topics(&hold).map(|topic| (topic, Vec::new())));
        }
        if journal.lost.values().any(|(_, entry)| is_timeout(entry)) {
            let open = self.client.holds(name, None).await?.into_iter();
            let running = open.filter(|hold| hold.times_out_at_us > 0 && !hold.timeout_suspended);
            journal.timing_out = running.map(|hold| hold.seq).collect();
        }
        let head =
            journal.settings.head.as_ref().filter(|_| !journal.lost.is_empty()).map_or(0, |head| head.seq);
        let mut next = shared + 1;
        while next <= head {
            let request = v1::ReadRequest {
                journal: name.to_owned(),
                from_seq: next,
                to_seq: head,
                ..Default::default()
            };
            let mut entries = self.probe.as_deref().unwrap_or(self.client).read(request);
            while let Some(Ok(stored)) = entries.next().await {
                next = stored.seq + 1;
                journal.note(&stored);
            }
            // If the read has failed, single entries pass a hole, or show the cause.
            while next <= head {
                let single = self.get(name, By::Seq(next)).await?.found();
                next += 1;
                journal.has_holes |= single.is_none();
                if let Some(stored) = single {
                    journal.note(&stored);
                    break;
                }
                journal.restrictions.note_hole(next - 1);
            }
        }
        if journal.others.values().any(|others| !others.is_empty()) {
            let accounts = [
                (self.client as &dyn Journals).accounts(name).await?,
                std::mem::take(&mut journal.lost_accounts),
            ]
            .concat();
            journal.banks = Arc::new(Banks::new(&accounts, house_name(&accounts)));
        }
        self.journals.insert(name.to_owned(), journal);
        Ok(())
    }

    async fn get(&self, journal: &str, by: By) -> Result<Lookup, Error> {
        let request = v1::GetEntryRequest {
            journal: journal.to_owned(),
            by: Some(by),
            consistency: Consistency::Linearizable.into(),
        };
        if let Some(probe) = &self.probe {
            match probe.get_entry(request.clone()).await {
                Ok(stored) => return Ok(Lookup::Found(Box::new(stored))),
                Err(error) if is_damage(&error) => return Ok(Lookup::InHole),
                Err(_) => {}
            }
        }
        match self.client.get_entry(request).await {
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::EntryNotFound => Ok(Lookup::Free),
            stored => Ok(Lookup::Found(Box::new(stored?))),
        }
    }

    /// Whether a journal has this chain hash at a seq. True if that entry lies in a hole.
    pub(super) async fn may_have(&self, journal: &str, seq: u64, chain_hash: &[u8]) -> Result<bool, Error> {
        Ok(match self.get(journal, By::Seq(seq)).await? {
            Lookup::Found(stored) => stored.chain_hash == chain_hash,
            Lookup::InHole => true,
            Lookup::Free => false,
        })
    }

    async fn by_key(&self, journal: &str, key: &str) -> Result<Lookup, Error> {
        let found = self.get(journal, By::Key(key.to_owned())).await?;
        Ok(if let Lookup::Found(stored) = found {
            Lookup::Found(Box::new(as_refusal(*stored)))
        } else {
            found
        })
    }

    /// Names the first of these entries that are not undone.
    async fn name_in_force(&self, journal: &str, seqs: BTreeSet<u64>) -> Result<Vec<String>, Error> {
        let (mut named, mut seqs) = (Vec::new(), seqs.into_iter());
        while named.len() < NAMED_MAX
            && let Some(seq) = seqs.next()
        {
            named.extend(match self.get(journal, By::Seq(seq)).await?.found() {
                Some(stored) if is_undone(&stored) => None,
                Some(stored) => stored.entry.map(|entry| format!("{} (seq {seq})", quote(&entry.key))),
                None => Some(format!("seq {seq}, which lies in a hole")),
            });
        }
        named.extend(
            seqs.next_back().map(|last| format!("and up to {} more through seq {last}", seqs.len() + 1)),
        );
        Ok(named)
    }

    /// See [`Holders::unmarked`]. Entries that are lost themselves may be booked before this one is left out.
    async fn unmarked(
        &self,
        old: &Old,
        journal: &Journal,
        holders: &Holders,
    ) -> Result<Option<Vec<v1::Entry>>, Error> {
        let (name, entry) = (&old.salvaged.journal, &old.entry);
        let Some(key) = mark_key(entry) else { return Ok(None) };
        // While its key is free, the mark goes with its tombstone.
        let is_free = holders.own.is_none() && !holders.is_unreadable;
        let is_booked = holders.own.as_ref().is_some_and(|own| stands_for(entry, own));
        if is_booked || !is_free && !matches!(self.by_key(name, &key).await?, Lookup::Free) {
            return Ok(None);
        }
        let booked_or_lost = |stored: Option<v1::StoredEntry>, link: &v1::Link| {
            let lost = || Some(journal.lost.get(&transaction_of(&link.key))?.1.clone());
            stored.filter(|it| it.refused.is_none()).and_then(|it| it.entry).or_else(lost)
        };
        let target = entry.link.as_ref().and_then(|link| booked_or_lost(holders.target.clone(), link));
        let hold = match target.as_ref().and_then(|target| target.link.as_ref()) {
            Some(link) => booked_or_lost(self.by_key(name, &link.key).await?.found(), link),
            None => None,
        };
        Ok(Some(target.into_iter().chain(hold).collect()))
    }

    /// What has the keys of some lost entries, by journal. Only a single look-up can pass a hole.
    pub(super) async fn prefetch(&self, lost: &[Old]) -> HashMap<String, Prefetched> {
        let mut keys = BTreeMap::<&str, BTreeSet<String>>::new();
        for Old { entry, salvaged, .. } in lost.iter().filter(|_| self.probe.is_none()) {
            if self.journals.get(&salvaged.journal).is_some_and(|it| it.settings.all_rules_from > 0) {
                keys.entry(&salvaged.journal).or_default().insert(entry.key.clone());
            }
        }
        let look_up = async |(journal, keys): (&str, BTreeSet<String>)| {
            let mut known = Prefetched::default();
            known.add(self.client, journal, keys).await;
            (journal.to_owned(), known)
        };
        stream::iter(Vec::from_iter(keys.into_iter().map(look_up))).buffered(LOOKUPS).collect().await
    }

    /// What has the key of a lost entry. Only a single look-up gives a hold its fate.
    async fn own(&self, old: &Old, known: Option<&Prefetched>) -> Result<Lookup, Error> {
        let key = &old.entry.key;
        match known.and_then(|known| known.entry(key)) {
            Some(stored) if booked_as(stored, Kind::Hold).is_none() => {
                Ok(Lookup::Found(Box::new(as_refusal(stored.clone()))))
            }
            _ if known.is_some_and(|known| known.is_free(key)) => Ok(Lookup::Free),
            _ => self.by_key(&old.salvaged.journal, key).await,
        }
    }

    /// Looks a lost entry up. `known` is what [`Self::prefetch`] has found in its journal.
    pub(super) async fn holders(&self, old: &Old, known: Option<&Prefetched>) -> Result<Holders, Error> {
        let (name, entry) = (&old.salvaged.journal, &old.entry);
        let Some(journal) = self.journals.get(name) else { return Ok(Holders::default()) };
        let own = self.own(old, known).await?;
        let rebooked = |key: &str| journal.rebooked.get(&transaction_of(key)).into_iter().flatten();
        let mut holders = Holders {
            is_unreadable: matches!(own, Lookup::InHole),
            own: own.found(),
            rebooked: rebooked(&entry.key).cloned().collect(),
            may_lack_others: journal.has_holes,
            has_unique_references: journal.settings.unique_references_from > 0,
            has_all_rules: journal.settings.all_rules_from > 0,
            is_geo: journal.settings.default_class() == v1::DurabilityClass::Geo,
            banks: Arc::clone(&journal.banks),
            ..Holders::default()
        };
        if holders.own.as_ref().map_or(has_import_suffix(&entry.key), |own| own.refused.is_some()) {
            for key in attempt_keys(&entry.key) {
                let attempt = self.by_key(name, &key).await?;
                holders.is_unreadable |= matches!(attempt, Lookup::InHole);
                let Some(stored) = attempt.found() else { break };
                let is_booked = stored.refused.is_none();
                holders.attempts.push(stored);
                if is_booked {
                    break;
                }
            }
        }
        if let Some(link) = &entry.link {
            let moved = rebooked(&link.key).find_map(|stored| stored.entry.as_ref());
            let target = self.by_key(name, moved.map_or(&link.key, |moved| &moved.key)).await?;
            holders.is_target_unreadable = matches!(target, Lookup::InHole);
            // An imported return names its payment's key, which may be another one once that is imported again.
            holders.lacks_payment = matches!(target, Lookup::Free)
                && has_import_suffix(&link.key)
                && holders.own.is_none()
                && is_imported(&entry.key);
            holders.target = target.found();
            holders.is_target_timing_out =
                holders.target.as_ref().is_some_and(|hold| journal.timing_out.contains(&hold.seq));
        }
        holders.unmarked = self.unmarked(old, journal, &holders).await?;
        let hold = holders.target.as_ref().filter(|_| entry.kind() == Kind::Post);
        // A POST has the references of its hold, also if that is lost and will not be booked.
        let lost_hold = entry.link.as_ref().filter(|_| entry.kind() == Kind::Post);
        let lost_hold =
            lost_hold.and_then(|link| journal.lost.get(&transaction_of(&link.key))).map(|(_, hold)| hold);
        let about = topics(entry)
            .chain(hold.and_then(|hold| hold.entry.as_ref()).or(lost_hold).into_iter().flat_map(topics));
        for other in about.filter_map(|topic| journal.others.get(&topic)).flatten() {
            let is_later =
                journal.old_seq(other).is_none_or(|seq| old.salvaged.seq.is_some_and(|own| seq > own));
            if is_later && holders.others.iter().all(|known| known.content_hash != other.content_hash) {
                holders.others.push(other.clone());
            }
        }
        // Only a look-up shows what has been undone.
        let others = holders.others.iter_mut().filter(|_| is_imported(&entry.key));
        for again in holders.rebooked.iter_mut().chain(others) {
            if again.entry.as_ref().is_some_and(|again| again.postings == entry.postings)
                && let Some(found) = self.get(name, By::Seq(again.seq)).await?.found()
            {
                (again.undone, again.fate) = (found.undone, found.fate);
            }
        }
        let refused = journal.restrictions.refused_by(entry);
        if !refused.is_empty() {
            holders.forbidden = Some(self.name_in_force(name, refused).await?);
        }
        if let Some(hold) = hold.filter(|hold| {
            !holders.others.is_empty() && hold.fate.as_ref().is_some_and(|fate| fate.state() == State::Open)
        }) {
            let open = self
                .client
                .holds(name, entry.postings.first().map(|posting| posting.account.as_str()))
                .await?;
            holders.left_of_hold = open
                .into_iter()
                .find(|open| open.seq == hold.seq)
                .map(|open| open.postings)
                .unwrap_or_default();
        }
        if let Some(Body::Session(end)) =
            entry.body.as_ref().filter(|_| journal.settings.days() == DaysRule::Sessions)
        {
            holders.has_ended = match self.client.session(name, end.number).await {
                Err(ClientError::Refused(refusal)) if refusal.reason == Reason::SessionNotFound => false,
                session => session?.closed,
            };
        }
        if let Some(Body::Settlement(lost)) = &entry.body {
            holders.has_other_positions = journal.joined.contains(&(lost.session, lost.currency.clone()));
        }
        Ok(holders)
    }
}

async fn read_journal(client: &dyn Control, settings: v1::Journal) -> Result<(String, Journal), Error> {
    let late = match settings.days() {
        DaysRule::Sessions => open_late_session(client, &settings.name).await?,
        _ => None,
    };
    let (late, rolls_late) = (late.map(|session| session.business_date), settings.late() == LateRule::Roll);
    let dates = Dates { open: settings.business_date.clone(), late, rolls_late };
    let (lost, joined, posted, others, rebooked, timing_out) = Default::default();
    Ok((
        settings.name.clone(),
        Journal {
            settings,
            dates,
            lost,
            joined,
            posted,
            others,
            rebooked,
            timing_out,
            has_holes: false,
            lost_accounts: Vec::new(),
            banks: Arc::default(),
            restrictions: Restrictions::default(),
        },
    ))
}
