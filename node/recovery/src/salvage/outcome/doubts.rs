//! Reviews the verdict on an entry's key against what else has happened since: to its hold or payment, its references, and its account.
//!
//! A lost POST whose hold has ended is booked as a PAYMENT under the POST's own key, if that is free. So the key keeps it from being paid
//! twice, in whatever order histories are salvaged.
//!
//! Invariant: an entry that may have been refused, or may be booked already under another key, is only ever offered as `doubtful`.

use tercet_ledger::identity::{Form, Label, Origin};
use tercet_ledger::payment::{agrees, is_given, return_id, strongest_reference};
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use super::attempts::rebooked_stem;
use super::{Holders, Judge, Old, Verdict, attempt_keys, has_same_effect, is_imported, rebook};
use crate::salvaged::now::{Dates, Now};

const OTHER_POSITIONS: &str =
    "its session holds other payments now, so the instructions differ from those that were sent";

/// A session is prepared only once, so no command instructs a difference afterwards.
const PREPARED_OTHERWISE: &str = "If `tercet settle prepare --sent` has instructed the difference to the present positions, transfer nothing \
     more. Otherwise no command does: have the central bank correct its transfers to those positions. Then leave it out";

/// A POST's own references, with its hold's in place of those that it lacks.
pub(super) fn inherit(own: Option<&v1::References>, hold: Option<&v1::References>) -> Option<v1::References> {
    let (Some(own), Some(hold)) = (own, hold) else { return own.or(hold).cloned() };
    let mut filled = own.clone();
    filled.fill_from(hold.clone());
    Some(filled)
}

fn debits(entry: &v1::Entry) -> impl Iterator<Item = &v1::Posting> {
    entry.postings.iter().filter(|posting| posting.side() == Side::Debit)
}

fn amount(entry: &v1::Entry) -> String {
    debits(entry)
        .map(|posting| format!("{} minor units of {}", posting.amount, posting.currency))
        .collect::<Vec<_>>()
        .join(" and ")
}

/// Whether `left` has enough for all `wanted` postings, on the same side or on the opposite one.
fn covers(left: &[v1::Posting], wanted: &[v1::Posting], same_side: bool) -> bool {
    let sum = |postings: &[v1::Posting], like: &v1::Posting, same_side: bool| -> i128 {
        let is_like = |one: &&v1::Posting| {
            (&one.account, &one.currency) == (&like.account, &like.currency)
                && (one.side == like.side) == same_side
        };
        postings.iter().filter(is_like).map(|one| i128::from(one.amount)).sum()
    };
    wanted.iter().all(|like| sum(wanted, like, true) <= sum(left, like, same_side))
}

fn has_expired(hold: &v1::Entry, dates: &Dates) -> bool {
    !hold.expires_on.is_empty() && hold.expires_on < dates.open
}

/// Whether two imported payments have one sender, type of message and date, as far as their keys tell. Rows may have been edited.
fn have_one_origin(one: &v1::Entry, other: &v1::Entry) -> bool {
    let has_date = one.business_date == other.business_date;
    match [one, other].map(|it| Origin::of(&it.key)) {
        [Some(one), Some(other)] => one == other && one.form != Form::Row && (one.date.is_some() || has_date),
        [None, None] => false,
        _ => has_date,
    }
}

impl Holders {
    /// The new history's own entries of one kind that link to the same entry as this one.
    fn linked(&self, entry: &v1::Entry, kind: Kind) -> impl Iterator<Item = &v1::Entry> {
        let target = |entry: &v1::Entry| entry.link.as_ref().map(|link| super::transaction_of(&link.key));
        let wanted = target(entry);
        let others = self.others.iter().filter_map(|other| other.entry.as_ref());
        others.filter(move |other| other.kind() == kind && target(other) == wanted)
    }

    /// The keys and amounts of the new history's own POSTs of the hold that this entry links to.
    pub(super) fn describe_posts(&self, entry: &v1::Entry) -> String {
        let posts =
            self.linked(entry, Kind::Post).map(|post| format!("{} ({})", quote(&post.key), amount(post)));
        posts.collect::<Vec<_>>().join(", ")
    }

    /// An entry of the new history that may belong to the same return of a held payment. A return is divided among the POSTs by what is
    /// left of each, so the two histories may have other targets and amounts for it.
    fn other_share(&self, entry: &v1::Entry) -> Option<&v1::Entry> {
        let (own, link) = (entry.references.as_ref()?, entry.link.as_ref()?);
        let target = self.target.as_ref().and_then(|target| target.entry.as_ref());
        if entry.kind() != Kind::Reversal
            || is_imported(&link.key)
            || target.is_some_and(|it| it.kind() != Kind::Post)
        {
            return None;
        }
        let is_same = |ids: &v1::References| {
            ids.instruction_id == own.instruction_id
                && (is_given(&own.instruction_id) || ids.message_id == own.message_id)
        };
        self.others.iter().filter_map(|other| other.entry.as_ref()).find(|other| {
            other.kind() == Kind::Reversal
                && (is_imported(&entry.key) || is_imported(&other.key))
                && other.references.as_ref().is_some_and(is_same)
                && self.banks.parties(entry).has_payer_of(&self.banks.parties(other))
        })
    }

    /// Whether two returns have the same id. None: one of them has none of its own.
    fn have_same_return_id(&self, one: &v1::Entry, other: &v1::Entry) -> Option<bool> {
        let of_target = self.target.iter().flat_map(|it| &it.entry).flat_map(|it| &it.references);
        let copied = Vec::from_iter(of_target.map(|ids| &*ids.instruction_id));
        let [one, other] = [one, other].map(|it| return_id(&it.references.as_ref()?.instruction_id, &copied));
        Some(one? == other?)
    }

    /// The entry of the new history that is certainly the same as an imported one, under another key.
    pub(super) fn sent_again(&self, entry: &v1::Entry) -> Option<&v1::StoredEntry> {
        let (other, _) =
            self.duplicate_of(entry).filter(|(_, is_sure)| *is_sure && is_imported(&entry.key))?;
        self.others.iter().find(|stored| stored.entry.as_ref() == Some(other))
    }

    /// An entry of the new history that may be the same payment or return under another key, and whether the two have a name that a
    /// journal can keep unique.
    fn duplicate_of(&self, entry: &v1::Entry) -> Option<(&v1::Entry, bool)> {
        let (own, parties) = (entry.references.as_ref()?, self.banks.parties(entry));
        let pays = |entry: &v1::Entry| matches!(entry.kind(), Kind::Payment | Kind::Hold | Kind::Post);
        let others = self.others.iter().filter_map(|other| other.entry.as_ref());
        let found = others.filter_map(|other| {
            let (ids, theirs) = (other.references.as_ref()?, self.banks.parties(other));
            let same = |own, other| agrees(own, other) == Some(true);
            if !parties.has_payer_of(&theirs) {
                let is_received =
                    pays(entry) && pays(other) && same(&own.uetr, &ids.uetr) && parties.has_payee_of(&theirs);
                return is_received.then_some((other, false));
            } else if entry.kind() == Kind::Reversal && other.kind() == Kind::Reversal {
                let is_linked = self.linked(entry, Kind::Reversal).any(|linked| linked.key == other.key);
                // The POSTs of one payment have different keys, and a return may be divided among them in another way.
                let is_held = self.target.iter().flat_map(|it| &it.entry).all(|it| it.kind() == Kind::Post);
                let has_payment = agrees(strongest_reference(own), strongest_reference(ids));
                return match self.have_same_return_id(entry, other) {
                    Some(true) if is_linked || is_held && has_payment != Some(false) => {
                        Some((other, is_linked))
                    }
                    None if is_held && has_payment == Some(true) => {
                        let may_be_divided = is_imported(&entry.key) != is_imported(&other.key);
                        (may_be_divided || !is_linked && parties.pays_like(&theirs)).then_some((other, false))
                    }
                    _ => None,
                };
            }
            let (has_uetr, has_tx_id) =
                (same(&own.uetr, &ids.uetr), same(&own.transaction_id, &ids.transaction_id));
            let is_alike =
                (has_tx_id || same(&own.end_to_end_id, &ids.end_to_end_id)) && parties.pays_like(&theirs);
            let has_id_in_file = has_tx_id && is_imported(&entry.key) && is_imported(&other.key);
            let differ = [(&own.uetr, &ids.uetr), (&own.end_to_end_id, &ids.end_to_end_id)]
                .into_iter()
                .any(|(own, other)| agrees(own, other) == Some(false));
            let is_sent_again = has_id_in_file && is_alike && !differ && have_one_origin(entry, other);
            let [own_type, other_type] = [entry, other].map(|it| Origin::of(&it.key)?.form.message());
            let may_be_cover = own_type.zip(other_type).is_some_and(|(own, other)| own != other);
            let may_be_corrected = has_id_in_file && !differ && entry.business_date == other.business_date;
            (pays(entry) && pays(other) && (has_uetr || is_alike || may_be_corrected))
                .then_some((other, has_uetr && !may_be_cover || is_sent_again))
        });
        found.reduce(|first, next| if next.1 && !first.1 { next } else { first })
    }
}

impl Verdict {
    /// The entry that would be booked for it, with or without a flag.
    pub(in crate::salvage) fn offer(&self, old: &Old) -> Option<v1::Entry> {
        self.doubtful
            .clone()
            .or_else(|| self.rebook.clone())
            .or_else(|| (self.now == Now::New).then(|| old.entry.clone()))
    }

    /// A conflict that only a person's word books.
    pub(super) fn doubt(old: &Old, why: String, doubtful: Option<v1::Entry>) -> Self {
        Self { doubtful, ..Self::conflict(old, why, None) }
    }

    pub(super) fn moot(self, why: &str) -> Self {
        let now = if self.now == Now::New { Now::Conflict } else { self.now };
        Self { now_seq: self.now_seq, why: Some(why.to_owned()), is_moot: true, ..Self::new(now, None) }
    }
}

impl Judge {
    pub(super) fn review(
        &mut self,
        old: &Old,
        dates: &Dates,
        holders: &Holders,
        mut verdict: Verdict,
    ) -> Verdict {
        let entry = &old.entry;
        if matches!(entry.body, Some(Body::Settlement(_) | Body::DaySeal(_))) {
            let is_there =
                holders.booked().and_then(|it| it.entry.as_ref()).is_some_and(|it| it.kind == entry.kind);
            let (now, why) = match is_there {
                true => (Now::Present, format!("{OTHER_POSITIONS}. {PREPARED_OTHERWISE}")),
                false => (verdict.now, OTHER_POSITIONS.to_owned()),
            };
            return Verdict { now, why: holders.has_other_positions.then_some(why), ..verdict };
        }
        if holders.is_unreadable {
            return Verdict::doubt(
                old,
                "its key is used by an entry that lies in a hole, and cannot be compared".into(),
                None,
            );
        }
        let is_booked_twice = verdict.now == Now::Conflict
            && holders.all().chain(&holders.rebooked).any(|stored| super::stands_for(entry, stored));
        if verdict.now == Now::Present || is_booked_twice {
            return verdict;
        }
        if entry.kind() == Kind::Hold
            && self
                .holds
                .get_mut(&old.salvaged.journal)
                .is_some_and(|holds| holds.drop_if_timed_out(&entry.key))
        {
            return Verdict {
                has_timed_out: true,
                ..verdict.moot("the hold had timed out with nothing posted")
            };
        }
        if holders.has_ended
            || matches!(&entry.body, Some(Body::Cutoff(cutoff)) if cutoff.closing < dates.open)
        {
            return verdict.moot("its session or business date has ended already");
        }
        // The same message has the same key, and another one the same references.
        if is_imported(&entry.key) {
            match holders.booked().or(holders.sent_again(entry)).filter(|again| has_same_effect(entry, again))
            {
                Some(again) if self.changes_settlement(old, again.session) => {
                    return self.of_booked_twice(old, again, None);
                }
                Some(_) => return verdict.moot("it has been imported again"),
                None => {}
            }
        }
        if let Some(other) = holders.other_share(entry) {
            let why = format!(
                "{} may be the same return, divided among the payment's POSTs in another way. Compare the sums with `tercet find`",
                quote(&other.key)
            );
            return Verdict::doubt(old, why, verdict.offer(old));
        }
        if let Some(booked) = holders.booked() {
            return of_used_key(old, dates, booked, verdict);
        }
        if entry.kind() == Kind::Hold && has_expired(entry, dates) {
            return verdict.moot("the hold would have expired by now");
        }
        if verdict.now == Now::DateClosed {
            verdict.rebook = rebook(entry, None, dates, holders);
        } else if verdict.now == Now::Conflict && verdict.outcomes.is_none() {
            verdict.why = Some("another entry was refused under its key".to_owned());
            verdict.doubtful = rebook(entry, None, dates, holders);
        }
        verdict = match entry.kind() {
            _ if holders.is_target_unreadable => {
                let payment = v1::Entry { kind: Kind::Payment.into(), link: None, ..entry.clone() };
                let payment = rebook(&payment, None, dates, holders).filter(|_| entry.kind() != Kind::Void);
                Verdict::doubt(
                    old,
                    "the entry that it links to lies in a hole, so only a PAYMENT can move its money".into(),
                    payment,
                )
            }
            Kind::Post | Kind::Void => self.of_resolution(old, dates, holders, verdict),
            Kind::Reversal => self.of_reversal(old, holders, verdict),
            _ => verdict,
        };
        let offer = verdict.offer(old);
        if old.is_behind_gap && !verdict.is_moot {
            let why = "records before it are lost, so nobody can tell whether it was booked or refused. Ask its sender for the receipt";
            return Verdict::doubt(old, why.into(), offer);
        }
        let Some(offer) = offer.filter(|_| verdict.doubtful.is_none()) else { return verdict };
        let changed = holders
            .others
            .iter()
            .filter_map(|other| other.entry.as_ref())
            .rfind(|other| other.kind() == Kind::Account && other.body != entry.body);
        let hold = holders
            .target
            .as_ref()
            .and_then(|hold| hold.entry.as_ref())
            .filter(|_| offer.kind() == Kind::Post);
        let references = inherit(offer.references.as_ref(), hold.and_then(|hold| hold.references.as_ref()));
        let (why, is_refused) =
            match (holders.duplicate_of(&v1::Entry { references, ..offer.clone() }), changed) {
                (Some((other, is_unique)), _) => (
                    format!("{} has its references, and may be the same payment", quote(&other.key)),
                    is_unique && holders.has_unique_references,
                ),
                (_, Some(other)) => (
                    format!(
                        "{} has changed the account since, and this older change would override that",
                        quote(&other.key)
                    ),
                    false,
                ),
                _ => return verdict,
            };
        match verdict.now {
            Now::New | Now::DateClosed if !is_refused => {
                Verdict { why: Some(why), doubtful: Some(offer), rebook: None, ..verdict }
            }
            _ => Verdict::doubt(old, why, Some(offer)),
        }
    }

    /// Of a POST or a VOID.
    fn of_resolution(&self, old: &Old, dates: &Dates, holders: &Holders, verdict: Verdict) -> Verdict {
        let entry = &old.entry;
        let Some(link) = &entry.link else { return verdict };
        let stored = holders.target.as_ref().filter(|target| target.refused.is_none());
        let missing = self.missing_holds.get(&(old.salvaged.journal.clone(), link.key.clone()));
        let Some(hold) = missing.or_else(|| stored?.entry.as_ref()) else { return verdict };
        let fate = stored.and_then(|stored| stored.fate.as_ref()).map(v1::Fate::state);
        let has_ended = has_expired(hold, dates)
            || fate.is_some_and(|fate| fate != State::Open)
            || holders.linked(entry, Kind::Void).next().is_some();
        let (posts, name) = (holders.describe_posts(entry), quote(&link.key));
        if entry.kind() == Kind::Void {
            return match (posts.is_empty() && fate != Some(State::Posted), has_ended) {
                (true, true) => verdict.moot("its hold has ended already"),
                (true, false) => verdict,
                _ => {
                    let why = format!("it cancelled the hold {name}, which has been paid since: {posts}");
                    Verdict::doubt(old, why, verdict.offer(old).filter(|_| !has_ended))
                }
            };
        }
        let references = inherit(entry.references.as_ref(), hold.references.as_ref());
        let payment = v1::Entry { kind: Kind::Payment.into(), link: None, references, ..entry.clone() };
        let payment = rebook(&payment, None, dates, holders).map(|it| self.labelled(old, it, holders));
        if !posts.is_empty() {
            let why = format!(
                "it posted {} of the hold {name}, which has been posted again since: {posts}. That may be the same payment",
                amount(entry)
            );
            let is_admitted = !has_ended && covers(&holders.left_of_hold, &entry.postings, true);
            Verdict::doubt(old, why, if is_admitted { verdict.offer(old) } else { payment })
        } else if !has_ended {
            verdict
        } else if holders.may_lack_others || fate == Some(State::Posted) {
            Verdict::doubt(
                old,
                format!("its hold {name} has ended, and may have been paid under another key"),
                payment,
            )
        } else {
            let has_timed_out =
                stored.and_then(|stored| stored.fate.as_ref()).is_some_and(|fate| fate.timed_out);
            let end = if has_timed_out { "has timed out" } else { "has been voided or has expired" };
            let why = format!("its hold {name} {end}, so it can only be booked as a PAYMENT");
            Verdict { why: Some(why), ..Verdict::of(Now::Conflict, old, holders.own.as_ref(), payment) }
        }
    }

    /// Gives the PAYMENT in place of a POST the label that its link has stood for: its hold's, or that of a part if its request has
    /// several POSTs of that hold.
    fn labelled(&self, post: &Old, mut payment: v1::Entry, holders: &Holders) -> v1::Entry {
        let hold = post.entry.link.as_ref().map_or("", |link| &link.key);
        let posts =
            post.request.and_then(|it| self.posts.get(&(post.salvaged.journal.clone(), it, hold.to_owned())));
        let label = Label::of(hold).or((posts > Some(&1)).then_some(Label::Part));
        let has_ids = payment
            .references
            .as_ref()
            .is_some_and(|ids| is_given(&ids.uetr) || is_given(&ids.transaction_id));
        if holders.has_all_rules && has_ids && label.is_some() && Label::of(&payment.key).is_none() {
            payment.key = format!("{}:2", rebooked_stem(&post.entry.key, label));
        }
        payment
    }

    fn of_reversal(&mut self, old: &Old, holders: &Holders, verdict: Verdict) -> Verdict {
        let entry = &old.entry;
        let (Some(link), Some(other)) = (&entry.link, holders.linked(entry, Kind::Reversal).next()) else {
            return verdict;
        };
        let earlier = self.reversing.entry((old.salvaged.journal.clone(), link.key.clone())).or_default();
        let wanted: Vec<_> = earlier.iter().chain(&entry.postings).cloned().collect();
        let left = holders.target.as_ref().and_then(|target| match &target.undone {
            Some(undone) if undone.by_seq > 0 => Some(&undone.left),
            _ => target.entry.as_ref().map(|target| &target.postings),
        });
        let why = format!(
            "it gave {} of {} back, and {} has given {} back since",
            amount(entry),
            quote(&link.key),
            quote(&other.key),
            amount(other)
        );
        if link.relation() == Relation::Reverses || left.is_some_and(|left| !covers(left, &wanted, false)) {
            return Verdict::doubt(
                old,
                format!("{why}, so too little is left. `tercet reverse` undoes the rest"),
                None,
            );
        }
        earlier.extend(entry.postings.iter().cloned());
        let is_alike = |other: &v1::Entry| {
            let [own, theirs] = [entry, other].map(|it| holders.banks.parties(it));
            own.has_payer_of(&theirs)
                && own.pays_like(&theirs)
                && holders.have_same_return_id(entry, other) != Some(false)
        };
        if holders.linked(entry, Kind::Reversal).any(is_alike) {
            return Verdict::doubt(old, format!("{why}. That may be the same return"), verdict.offer(old));
        }
        verdict
    }
}

/// Of an entry whose key, or a later attempt's, belongs to another booked entry.
fn of_used_key(old: &Old, dates: &Dates, booked: &v1::StoredEntry, verdict: Verdict) -> Verdict {
    let entry = &old.entry;
    if verdict.outcomes.is_some() || is_imported(&entry.key) {
        return verdict;
    }
    let moved = rebook(entry, None, dates, &Holders::default())
        .filter(|_| !tercet_ledger::records::is_reserved_key(&entry.key));
    let doubtful = moved.zip(attempt_keys(&entry.key).nth(1)).map(|(entry, key)| v1::Entry { key, ..entry });
    Verdict {
        why: Some(format!("its key belongs to a different entry now, seq {}", booked.seq)),
        doubtful,
        ..verdict
    }
}
