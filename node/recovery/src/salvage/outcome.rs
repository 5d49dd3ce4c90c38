//! Compares what the lost city made of an entry with what the journal has made of it since. Pure.
//!
//! A recorded refusal is final for its key, so what was booked then and is refused now can only be booked under another one. The keys of a
//! transaction are its *attempts*. For an imported one they are those that `tercet import` tries, so the same message finds it.
//!
//! Invariant: an attempt is offered only if refused entries have all those before it, so at most one is ever booked.

mod attempts;
mod conversion;
mod doubts;
mod rejections;
mod timeouts;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use tercet_base::hex::encode as hex;
use tercet_clearing::import::Tombstone;
use tercet_clearing::participants::Banks;
use tercet_datadir::salvage::Evidence;
use tercet_ledger::identity::{Label, Origin};
use tercet_ledger::left_out;
use tercet_proto::canonical::EntryHasher;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;

pub(super) use self::attempts::{attempt_keys, is_imported, rebooked_hash, transaction_of};
pub(super) use self::conversion::all_rules;
pub(super) use self::rejections::{as_refusal, is_rejection, may_get_tombstone};
use self::timeouts::LostHolds;
pub(super) use self::timeouts::{is_timeout, sets_timeout};
use crate::salvaged::now::{Dates, Now, has_import_suffix, now};
use crate::salvaged::{Outcome, Outcomes, Recorded, Salvaged};

/// An entry of the lost city.
pub(super) struct Old {
    pub(super) entry: v1::Entry,
    /// Without what the new history says.
    pub(super) salvaged: Salvaged,
    pub(super) then: Recorded,
    /// Why it was recorded as refused.
    pub(super) refusal: Option<v1::Refusal>,
    pub(super) recorded_at_us: i64,
    /// Tells its request from the others of its journal, if that request was all or nothing.
    pub(super) request: Option<(u64, u32)>,
    /// Records before it are lost, so nobody knows whether it was booked or refused.
    pub(super) is_behind_gap: bool,
    /// Its client has a receipt only if a survivor took over from an older copy of its directory.
    pub(super) is_unlikely: bool,
    /// A look-up or a refusal can have shown it, even if its client has no receipt.
    pub(super) may_be_shown: bool,
    /// Its request has changed accounts with no more than a writer's rights.
    pub(super) is_by_writer: bool,
}

impl Old {
    /// Whether anybody can have been told what has become of it.
    fn may_be_known(&self) -> bool {
        self.salvaged.evidence != Evidence::NotAcknowledged || self.may_be_shown
    }
}

/// Names an entry on the command line and in reports.
pub(super) fn name_of(old: &Old) -> String {
    format!("{}:{}", old.salvaged.journal, old.entry.key)
}

/// What the journal has under the keys of an old entry.
#[derive(Debug, Default)]
pub(super) struct Holders {
    pub(super) own: Option<v1::StoredEntry>,
    /// From the first attempt, until one is free or booked. Empty if its own key is booked, or is free and the first attempt.
    pub(super) attempts: Vec<v1::StoredEntry>,
    /// It is an imported return, and its payment's key has a suffix and is free.
    pub(super) lacks_payment: bool,
    /// Its key is used by an entry that lies in a hole.
    pub(super) is_unreadable: bool,
    /// The booked entries with another key of the same transaction.
    pub(super) rebooked: Vec<v1::StoredEntry>,
    /// The entry that it links to.
    pub(super) target: Option<v1::StoredEntry>,
    /// That entry lies in a hole, so nothing can link to it.
    pub(super) is_target_unreadable: bool,
    /// That entry is an open hold whose time-out is running. Only for a lost time-out.
    pub(super) is_target_timing_out: bool,
    /// What is left of that entry, if it is an open hold that others have posted.
    pub(super) left_of_hold: Vec<v1::Posting>,
    /// The booked entries that only the new history has, and that have its target, one of its references, or its account, or
    /// that set the time-out of holds or convert the journal as it does.
    pub(super) others: Vec<v1::StoredEntry>,
    /// Some entries of the new history lie in a hole, so `others` may be incomplete.
    pub(super) may_lack_others: bool,
    /// If its mark would be missing once it is left out: the entry that it links to, and the hold of that.
    pub(super) unmarked: Option<Vec<v1::Entry>>,
    /// It ends a session that has ended.
    pub(super) has_ended: bool,
    /// It settles a session that holds other payments now than it did then.
    pub(super) has_other_positions: bool,
    /// It changes an account, and may have refused entries of the new history. These are the first that are not undone.
    pub(super) forbidden: Option<Vec<String>>,
    pub(super) has_unique_references: bool,
    pub(super) has_all_rules: bool,
    /// The journal has class geo.
    pub(super) is_geo: bool,
    /// The banks that either history has declared.
    pub(super) banks: Arc<Banks>,
}

impl Holders {
    /// Its own key comes first.
    fn all(&self) -> impl Iterator<Item = &v1::StoredEntry> {
        self.own.iter().chain(&self.attempts)
    }

    fn booked(&self) -> Option<&v1::StoredEntry> {
        self.all().find(|stored| stored.refused.is_none())
    }

    /// For a rejection: whether the journal has booked what that has rejected.
    fn has_in_force(&self, entry: &v1::Entry, verdict: &Verdict) -> bool {
        if is_rejection(entry) {
            return verdict.outcomes.is_some();
        }
        let has_effect = match entry.kind() {
            Kind::Account => self.forbidden.is_none(),
            Kind::Settlement => false,
            _ => !entry.postings.is_empty(),
        };
        let mut again = self.all().chain(&self.rebooked).chain(self.sent_again(entry));
        has_effect && again.any(|it| it.refused.is_none() && has_same_effect(entry, it) && !is_undone(it))
    }
}

/// What the new history says of an old entry; see [`Salvaged`].
#[derive(Debug)]
pub(super) struct Verdict {
    pub(super) now: Now,
    pub(super) now_seq: Option<u64>,
    pub(super) now_entry_hash: Option<String>,
    pub(super) outcomes: Option<Outcomes>,
    pub(super) rebook: Option<v1::Entry>,
    /// What a person has to consider before it is booked.
    pub(super) why: Option<String>,
    /// What is booked if a person accepts it in spite of a doubt.
    pub(super) doubtful: Option<v1::Entry>,
    /// The journal has its effect already, though not the entry itself.
    pub(super) is_moot: bool,
    /// No client has a receipt for it, but the lost history may have settled, sealed, delivered or shown it.
    pub(super) was_sent_out: bool,
    /// The journal's open date, if nothing has its key.
    pub(super) free_on: Option<String>,
    /// The mark that is due if it is left out.
    pub(super) mark: Option<v1::Entry>,
    /// It is a hold that has timed out with nothing posted.
    pub(super) has_timed_out: bool,
    /// The seq of a NOTE under its key that has the form of a tombstone for an entry that is left out. Any writer can append one.
    pub(super) left_out_at: Option<u64>,
    /// The journal has booked its money or its change of an account, and has not undone that.
    pub(super) is_in_force: bool,
}

pub(super) fn content_hash(entry: &v1::Entry) -> Option<Bytes> {
    Some(Bytes::copy_from_slice(&EntryHasher::of(entry).ok()?.content_hash()))
}

/// A POST or a REVERSAL that can no longer link to its target is booked as a PAYMENT, so these kinds count as one.
fn has_same_effect(entry: &v1::Entry, stored: &v1::StoredEntry) -> bool {
    let kind = |entry: &v1::Entry| {
        if matches!(entry.kind(), Kind::Post | Kind::Reversal) { Kind::Payment } else { entry.kind() }
    };
    stored.entry.as_ref().is_some_and(|other| {
        (kind(entry), &entry.postings, &entry.body) == (kind(other), &other.postings, &other.body)
            || timeouts::is_reduced(entry, other)
    })
}

/// Whether a booked entry is this one as salvage books it: under another key, on another date, or as a PAYMENT in place of a POST.
pub(super) fn stands_for(entry: &v1::Entry, stored: &v1::StoredEntry) -> bool {
    let target = |entry: &v1::Entry| entry.link.as_ref().map(|link| transaction_of(&link.key));
    let is_same = |other: &v1::Entry| {
        let (post, payment) = if entry.kind() == Kind::Post { (entry, other) } else { (other, entry) };
        match entry.kind == other.kind {
            true => (&entry.references, target(entry)) == (&other.references, target(other)),
            false => {
                doubts::inherit(post.references.as_ref(), payment.references.as_ref()) == payment.references
            }
        }
    };
    let other = stored.entry.as_ref().filter(|other| other.payload == entry.payload);
    stored.refused.is_none() && has_same_effect(entry, stored) && other.is_some_and(is_same)
}

/// The payload does not count: a file may have been saved in another way.
fn is_same_transaction(entry: &v1::Entry, stored: &v1::StoredEntry) -> bool {
    has_same_effect(entry, stored)
        && stored.entry.as_ref().is_some_and(|other| other.references == entry.references)
}

/// Whether nothing is left of a booked entry, and nothing was made of a hold.
pub(super) fn is_undone(stored: &v1::StoredEntry) -> bool {
    stored.undone.as_ref().is_some_and(|undone| undone.by_seq > 0 && undone.left.is_empty())
        || stored.fate.as_ref().is_some_and(|fate| matches!(fate.state(), State::Voided | State::Expired))
}

fn tombstone_in(stored: &v1::StoredEntry) -> Option<Tombstone> {
    stored.entry.as_ref().and_then(Tombstone::read)
}

fn outcome_of(stored: &v1::StoredEntry) -> Outcome {
    let result = match &stored.refused {
        Some(refusal) => Recorded::Refused { reason: refusal.reason.clone() },
        None => Recorded::Booked { session: stored.session, accounting_date: stored.accounting_date.clone() },
    };
    Outcome { key: stored.entry.as_ref().map(|entry| entry.key.clone()).unwrap_or_default(), result }
}

impl Verdict {
    fn new(now: Now, stored: Option<&v1::StoredEntry>) -> Self {
        Self {
            now,
            now_seq: stored.map(|stored| stored.seq),
            now_entry_hash: stored.map(|stored| hex(&stored.entry_hash)),
            outcomes: None,
            rebook: None,
            why: None,
            doubtful: None,
            is_moot: false,
            was_sent_out: false,
            free_on: None,
            mark: None,
            has_timed_out: false,
            left_out_at: None,
            is_in_force: false,
        }
    }

    /// A conflict about an entry that the journal does not have.
    pub(super) fn conflict(old: &Old, why: String, rebook: Option<v1::Entry>) -> Self {
        Self { why: Some(why), ..Self::of(Now::Conflict, old, None, rebook) }
    }

    /// One that shows both outcomes.
    fn of(now: Now, old: &Old, stored: Option<&v1::StoredEntry>, rebook: Option<v1::Entry>) -> Self {
        let then = Outcome { key: old.entry.key.clone(), result: old.then.clone() };
        let outcomes = Some(Outcomes { then, now: stored.map(outcome_of) });
        Self { outcomes, rebook, ..Self::new(now, stored) }
    }
}

/// The journal, the request and the TxId that the parts of one payment share.
type PartOf = (String, (u64, u32), String);

fn part_of(Old { entry, salvaged, request, .. }: &Old) -> Option<PartOf> {
    let ids = entry.references.as_ref().filter(|_| Label::of(&entry.key) == Some(Label::Part))?;
    Some((salvaged.journal.clone(), (*request)?, ids.transaction_id.clone()))
}

/// Judges the entries of the lost city in their order, after it has foreseen them all.
#[derive(Debug, Default)]
pub(super) struct Judge {
    /// The journals, sessions and currencies for which the city may have sent instructions.
    settled: HashSet<(String, u32, String)>,
    /// The postings that the city booked under a later attempt, by journal and transaction.
    resent: HashMap<(String, String), Vec<v1::Posting>>,
    /// The entries that cannot be linked to as they were, by journal and key. With the key and content hash of the entry in their stead.
    replaced: HashMap<(String, String), Option<(String, Bytes)>>,
    /// The lost holds that the journal does not have as they were, by journal and key.
    missing_holds: HashMap<(String, String), v1::Entry>,
    /// The keys of the PAYMENTs in place of lost POSTs, by journal and hold.
    paid_instead: HashMap<(String, String), Vec<String>>,
    /// How many POSTs a lost request has, by journal, request and hold.
    posts: HashMap<(String, (u64, u32), String), usize>,
    /// The postings of all parts of a payment.
    parts: HashMap<PartOf, Vec<v1::Posting>>,
    /// The postings of the lost reversals that are still to be booked, by journal and target.
    reversing: HashMap<(String, String), Vec<v1::Posting>>,
    /// By journal.
    holds: HashMap<String, LostHolds>,
}

impl Judge {
    /// Whether the lost history may have sent instructions for any session of a journal.
    pub(super) fn has_settlements(&self, journal: &str) -> bool {
        self.settled.iter().any(|(settled, ..)| settled == journal)
    }

    /// Whether an entry would be settled twice or never in session `now`: it leaves or joins a session with instructions.
    pub(super) fn changes_settlement(&self, old: &Old, now: u32) -> bool {
        let is_settled = |session| {
            let is_settled = |posting: &v1::Posting| {
                self.settled.contains(&(old.salvaged.journal.clone(), session, posting.currency.clone()))
            };
            old.entry.kind().moves_balances() && old.entry.postings.iter().any(is_settled)
        };
        matches!(old.then, Recorded::Booked { session, .. } if session != now && (is_settled(session) || is_settled(now)))
    }

    /// Notes the PAYMENT that stands for a POST. Returns the keys of its hold, and of the PAYMENTs for that hold's earlier POSTs.
    pub(super) fn sharing_claim(
        &mut self,
        post: &Old,
        payment: Option<&v1::Entry>,
        hold: Option<&v1::Entry>,
    ) -> Vec<String> {
        let Some(link) = &post.entry.link else { return Vec::new() };
        let paid = self.paid_instead.entry((post.salvaged.journal.clone(), link.key.clone())).or_default();
        let sharing = hold.map(|hold| hold.key.clone()).into_iter().chain(paid.iter().cloned()).collect();
        paid.extend(payment.map(|payment| payment.key.clone()));
        sharing
    }

    /// Notes what matters for earlier entries.
    pub(super) fn foresee(&mut self, old: &Old) {
        let Old { entry, salvaged, then, .. } = old;
        if salvaged.evidence == Evidence::Refused || matches!(then, Recorded::Refused { .. }) {
            return;
        }
        self.holds.entry(salvaged.journal.clone()).or_default().foresee(old);
        if let Some(payment) = part_of(old) {
            self.parts.entry(payment).or_default().extend_from_slice(&entry.postings);
        }
        if let Some((request, link)) =
            old.request.zip(entry.link.as_ref()).filter(|_| entry.kind() == Kind::Post)
        {
            *self.posts.entry((salvaged.journal.clone(), request, link.key.clone())).or_default() += 1;
        }
        if let Some(Body::Settlement(lost)) = &entry.body {
            self.settled.insert((salvaged.journal.clone(), lost.session, lost.currency.clone()));
        } else if (has_import_suffix(&entry.key) || rebooked_hash(&entry.key).is_some())
            && !is_rejection(entry)
        {
            self.resent
                .insert((salvaged.journal.clone(), transaction_of(&entry.key)), entry.postings.clone());
        }
    }

    /// `dates`: those of the journal, if it is there. None: nothing has to be said or done about it.
    pub(super) fn decide(&mut self, old: &Old, dates: Option<&Dates>, holders: &Holders) -> Option<Verdict> {
        let own = holders.own.as_ref();
        let free_on =
            dates.filter(|_| own.is_none() && !holders.is_unreadable).map(|dates| dates.open.clone());
        let verdict = if matches!(old.then, Recorded::Refused { .. }) {
            let is_final = old.may_be_known() && (may_get_tombstone(&old.entry) || is_rejection(&old.entry));
            let conflict = match dates.filter(|_| is_rejection(&old.entry)) {
                // A rejection counts even if a cut-off has refused its NOTE.
                Some(dates) => Some(self.of_rejection(old, dates, holders, false))
                    .filter(|verdict| verdict.outcomes.is_some() && old.may_be_known()),
                None => self.of_refused(old, holders).filter(|_| !is_timeout(&old.entry)),
            };
            conflict.or_else(|| (is_final && free_on.is_some()).then(|| Verdict::new(Now::New, None)))?
        } else {
            self.compare(old, dates, holders)?
        };
        let is_left_out = |own: &&v1::StoredEntry| tombstone_in(own).is_some_and(|it| it.is_left_out());
        Some(Verdict {
            free_on,
            mark: dates.and_then(|dates| self.mark_of(old, holders, &dates.open)),
            left_out_at: own.filter(is_left_out).filter(|_| !is_rejection(&old.entry)).map(|own| own.seq),
            is_in_force: holders.has_in_force(&old.entry, &verdict),
            ..verdict
        })
    }

    fn mark_of(&self, old: &Old, holders: &Holders, date: &str) -> Option<v1::Entry> {
        let targets = holders.unmarked.as_deref()?;
        let parts = part_of(old).filter(|_| old.entry.link.is_none()).and_then(|it| self.parts.get(&it));
        let whole = parts.map(|postings| v1::Entry { postings: postings.clone(), ..old.entry.clone() });
        left_out::mark(&old.entry, whole.as_ref().map_or(targets, std::slice::from_ref), date)
    }

    /// Of an entry that the lost history has not recorded as refused.
    fn compare(&mut self, old: &Old, dates: Option<&Dates>, holders: &Holders) -> Option<Verdict> {
        let (Old { entry, salvaged, .. }, own) = (old, holders.own.as_ref());
        let has_same_content = own.map(|own| hex(&own.content_hash) == salvaged.content_hash);
        let now = match now(dates, entry, has_same_content) {
            Now::New if holders.lacks_payment => Now::ImportAgain,
            now => now,
        };
        let by_key = Verdict::new(now, own);
        // A refusal that was not recorded left the key free, and promised nothing.
        let Some(dates) = dates.filter(|_| salvaged.evidence != Evidence::Refused) else {
            return (!is_timeout(entry)).then_some(by_key);
        };
        if is_rejection(entry) {
            return Some(self.of_rejection(old, dates, holders, has_same_content == Some(true)));
        }
        let verdict = self.of_booked(old, dates, holders, by_key);
        let verdict = self.review(old, dates, holders, verdict);
        if is_timeout(entry) {
            return self.holds.get(&salvaged.journal)?.review_timeout(old, holders, verdict);
        }
        let verdict = timeouts::review_amendment(old, holders, verdict);
        let mut verdict = conversion::review_conversion(old, holders, verdict);
        if tercet_ledger::records::is_waiver_key(&entry.key)
            && has_same_content == Some(false)
            && !verdict.is_moot
        {
            verdict = verdict.moot("the same doubt has been waived again");
        }
        // The change is booked first, so that it refuses what comes next.
        if let Some(forbidden) = holders.forbidden.as_ref().filter(|named| !named.is_empty())
            && (verdict.now == Now::Present || verdict.why.is_some())
        {
            let why = format!(
                "while this change of an account was lost, the journal has booked what it may have refused: {}. Undo that with `tercet \
                 reverse` or `tercet hold void`, unless it may stay",
                forbidden.join(", ")
            );
            verdict.why = Some(verdict.why.map_or(why.clone(), |first| format!("{first}; {why}")));
        }
        let is_there = has_same_content == Some(true) && own.is_some_and(|own| own.refused.is_none());
        if !is_there && verdict.now != Now::New {
            if entry.kind() == Kind::Hold {
                self.missing_holds.insert((salvaged.journal.clone(), entry.key.clone()), entry.clone());
            }
            // What links to an entry of a closed date is judged again once that is booked.
            let instead = verdict
                .rebook
                .as_ref()
                .filter(|_| verdict.now != Now::DateClosed)
                .and_then(|it| Some((it.key.clone(), content_hash(it)?)));
            self.replaced.insert((salvaged.journal.clone(), entry.key.clone()), instead);
        }
        Some(verdict)
    }

    /// A conflict if a client can have heard of the refusal, and the journal moves money for it that the city did not move.
    fn of_refused(&self, old: &Old, holders: &Holders) -> Option<Verdict> {
        let Old { entry, salvaged, .. } = old;
        let resent = self.resent.get(&(salvaged.journal.clone(), transaction_of(&entry.key)));
        let booked =
            holders.booked().filter(|booked| is_same_transaction(entry, booked) && !is_undone(booked))?;
        (old.may_be_known() && resent != Some(&entry.postings))
            .then(|| Verdict::of(Now::Conflict, old, Some(booked), None))
    }

    /// `by_key` is the verdict on its key and content alone.
    fn of_booked(&self, old: &Old, dates: &Dates, holders: &Holders, by_key: Verdict) -> Verdict {
        let Old { entry, salvaged, .. } = old;
        let (own, booked) = (holders.own.as_ref(), holders.booked());
        if let Some(own) = own.filter(|own| by_key.now == Now::Present && own.refused.is_none()) {
            let is_same = old.then == Recorded::Unknown || old.then == outcome_of(own).result;
            return if is_same { by_key } else { self.of_booked_twice(old, own, None) };
        }
        if let Some(instead) =
            own.into_iter().chain(&holders.rebooked).find(|stored| stands_for(entry, stored))
        {
            return self.of_booked_twice(old, instead, instead.entry.clone());
        }
        let target = entry
            .link
            .as_ref()
            .and_then(|link| self.replaced.get(&(salvaged.journal.clone(), link.key.clone())));
        // A key of the releases up to 0.5.0 has no origin. Then that of a return follows from that of its payment.
        let has_origin = Origin::of(&entry.key).is_some();
        if is_imported(&entry.key) && target.is_some_and(|instead| instead.is_none() || !has_origin) {
            return Verdict { now: Now::ImportAgain, ..by_key };
        }
        // Those releases have also given a suffix to another message with the same transaction.
        let is_transaction = has_origin || is_imported(&entry.key) && !has_import_suffix(&entry.key);
        let is_ours = |stored: &&v1::StoredEntry| {
            is_transaction
                || is_same_transaction(entry, stored)
                || tombstone_in(stored).is_some_and(|it| it.content_hash == salvaged.content_hash)
        };
        let refused = holders.all().filter(|stored| stored.refused.is_some()).find(is_ours);
        if refused.is_none() && target.is_none() {
            return by_key;
        }
        match booked {
            Some(booked) if !has_same_effect(entry, booked) => {
                Verdict::of(Now::Conflict, old, Some(booked), None)
            }
            Some(_) if own.is_none() => by_key,
            Some(booked) => self.of_booked_twice(old, booked, booked.entry.clone()),
            None => match rebook(entry, target, dates, holders) {
                // The lost history had those rejections, too, and an operator has lifted them.
                Some(same) if same == *entry && holders.all().flat_map(|it| &it.entry).all(is_rejection) => {
                    Verdict::new(Now::New, None)
                }
                instead => Verdict::of(Now::Conflict, old, refused.or(own), instead),
            },
        }
    }

    /// Of an entry that both histories have booked.
    fn of_booked_twice(&self, old: &Old, booked: &v1::StoredEntry, instead: Option<v1::Entry>) -> Verdict {
        let is_unsettled = self.changes_settlement(old, booked.session);
        Verdict::of(if is_unsettled { Now::Conflict } else { Now::Present }, old, Some(booked), instead)
    }
}

/// The entry under its first free attempt, with a link to what stands for its target, and on the open date if its own is closed.
fn rebook(
    entry: &v1::Entry,
    target: Option<&Option<(String, Bytes)>>,
    dates: &Dates,
    holders: &Holders,
) -> Option<v1::Entry> {
    if matches!(entry.kind(), Kind::Cutoff | Kind::Session) {
        // Another entry has ended its session.
        return None;
    }
    let mut entry = v1::Entry { key: attempt_keys(&entry.key).nth(holders.attempts.len())?, ..entry.clone() };
    if let (Some(link), Some(target)) = (&mut entry.link, target) {
        (link.key, link.content_hash) = target.clone()?;
    }
    if dates.is_closed_for(&entry) {
        entry.business_date.clone_from(&dates.open);
    }
    // A hold may have expired by that date.
    content_hash(&entry).map(|_| entry)
}

#[cfg(test)]
mod tests;
