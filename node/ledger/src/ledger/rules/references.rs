//! Unique references in a journal that lacks a rule, and so in the logs of releases up to 0.5.0: a participant pays each UETR once, and a
//! return's id is used once for its payment. `claims.rs` goes on from these claims.
//!
//! A booked entry *claims* these, and a claim is kept like a key. Keys never change, so each further entry that may use the same reference
//! takes the claim's next *generation*.
//!
//! From the amendment for the payment rules on, each payer claims the entry's name, as [`crate::payment`] defines both. A POST claims for
//! its hold's payers, unless the hold has its UETR. Before that amendment, and so in the logs of 0.4.0, the rules are these:
//!
//! | entry | claims |
//! |---|---|
//! | PAYMENT, HOLD | its UETR, for the participant of each debited POSITION account; without any, for its first debited account's participant, or else that account |
//! | POST | the same for its hold's debits, unless the hold has that UETR |
//! | REVERSAL that returns | its `instruction_id` for the entry that it links to, unless that entry has it, too |
//!
//! Invariants: the generations of a claim have no gap; a refused entry claims nothing; a hold that has ended with nothing posted no longer
//! counts, which is decided without its fate; a claim from before the payment rules still counts.

use std::collections::{BTreeSet, HashMap};

use smallvec::SmallVec;
use tercet_proto::canonical::{EntryView, Hash, HashedEntry, PostingView, Sha256, sha256};
use tercet_proto::limits::MAX_PARTICIPANT_BYTES;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::booking::Target;
use super::repeated::Repeated;
use crate::identity::{Repetition, Rule};
use crate::ledger::Ledger;
use crate::ledger::command::{AppendView, Clause, HeldReturn};
use crate::ledger::journal::Journal;
use crate::ledger::journal::claim_shortcuts::ClaimShortcuts;
use crate::ledger::journal::keys::{Keys, Marker, MarkerKind};
use crate::ledger::storage::key_record::{CONTENT_BYTES, KeyRecord};
use crate::ledger::storage::store::LedgerError;
use crate::payment::{self, Name, Parties};
use crate::records::fee_marking;

/// The numbers of the fields in `References`.
const INSTRUCTION_ID: u8 = 2;
const UETR: u8 = 6;
/// One request adds no generation beyond this one to a claim that it has made itself. This bounds its work.
const SHARED_GENERATIONS_MAX: u16 = 16;
/// The content of the record of a hold's claim. Others have zeros.
pub(crate) const OF_A_HOLD: [u8; CONTENT_BYTES] = [1; CONTENT_BYTES];

fn reference<'a>(entry: &EntryView<'a>, tag: u8) -> Option<&'a str> {
    let found = entry.references().find(|reference| reference.tag == tag);
    found.map(|reference| reference.text).filter(|text| payment::is_given(text))
}

pub(crate) fn payer_claim(payer: &str, name: Name) -> Marker {
    if payer.len() <= MAX_PARTICIPANT_BYTES {
        Marker::new(MarkerKind::Payment, &[&name, payer.as_bytes()])
    } else {
        Marker::new(MarkerKind::PaymentOfLongName, &[&name, &sha256(payer.as_bytes())])
    }
}

/// The claim of a return from before the payment rules.
pub(crate) fn linked_claim(linked_key: &str, id: &str) -> Marker {
    let mut hash = Sha256::default();
    [linked_key.as_bytes(), &[0], id.as_bytes()].into_iter().for_each(|part| hash.update(part));
    Marker::new(MarkerKind::Return, &[&hash.finalize()])
}

pub(crate) fn posted_marker(hold: u64) -> Marker {
    Marker::new(MarkerKind::Posted, &[&hold.to_le_bytes()])
}

pub(crate) fn parties<'a>(journal: &'a Journal, entry: &EntryView<'a>) -> Parties<'a> {
    Parties::new(entry.postings(), |account| journal.accounts.owner(account))
}

/// The participant of a posting's account, if that is a POSITION account. Its balance is quicker to find than its declaration, and booking
/// needs the balance next.
pub(crate) fn position_participant<'a>(journal: &'a Journal, posting: &PostingView<'_>) -> Option<&'a str> {
    let (accounts, balances) = (&journal.accounts, &journal.balances);
    let declared = || {
        let account = accounts.get(posting.account).filter(|it| it.role() == Role::Position);
        account.map(|it| accounts.participant_of(it))
    };
    let terms = balances.find(posting.account, posting.currency).and_then(|balance| balances.terms(balance));
    let known = terms.filter(|it| it.participant > 0).map(|it| &**accounts.participant(it.participant));
    debug_assert!(known.is_none() || known == declared());
    known.or_else(declared)
}

/// Why an entry cannot make its claims.
#[derive(Clone, Copy)]
pub(crate) enum Obstacle {
    /// It repeats a booked entry.
    Repeats(Repeated),
    /// It repeats the entry with this number in its request.
    InRequest(Repeated, usize),
    /// It returns a POST, and the leader has not said what its name is.
    Unwitnessed,
}

fn duplicate(entry: &EntryView<'_>, seq: u64) -> Repeated {
    let rule = if entry.kind() == Kind::Reversal { Rule::ReturnId } else { Rule::UetrPaid };
    Repeated { how: Repetition::Duplicate, seq, rule }
}

/// What an entry does to the hold with this seq, if it is booked.
#[derive(Clone, Copy)]
pub(crate) enum Resolved {
    Voided(u64),
    /// It has all postings of the hold, so no earlier POST can have taken any.
    PostedWhole(u64),
    PostedInPart(u64),
}

impl Resolved {
    pub(crate) fn by(entry: &EntryView<'_>, target: &Target<'_>) -> Option<Self> {
        match entry.kind() {
            Kind::Void => Some(Self::Voided(target.seq)),
            Kind::Post if entry.raw_postings().eq(target.entry.raw_postings()) => {
                Some(Self::PostedWhole(target.seq))
            }
            Kind::Post => Some(Self::PostedInPart(target.seq)),
            _ => None,
        }
    }
}

/// Where the generations of a claim end.
#[derive(Default)]
struct Walked {
    /// The seq of the entry that stands in the way.
    user: Option<u64>,
    /// The generation to take. None: the request needs no further one.
    free: Option<Marker>,
    /// The seq of the request's first entry that has the claim.
    shared_with: Option<u64>,
}

/// The claims of one request's entries.
pub(crate) struct Claims<'a, 'p> {
    entries: &'a [HashedEntry<'p>],
    /// The entries whose references the request may use again.
    repeats: BTreeSet<u64>,
    /// Whether the request is all or nothing, so that its entries may share a claim.
    may_share: bool,
    held_returns: Vec<HeldReturn>,
    /// The claims that the entry in hand makes if it is booked.
    wanted: SmallVec<Marker, 1>,
    /// The seq and the number of each entry that has made a claim.
    claimants: SmallVec<(u64, usize), 1>,
    /// The effects of the entries that share a claim, by their numbers, and the first entry with each claim and effect.
    effects: HashMap<usize, Hash>,
    shares: HashMap<(Marker, Hash), usize>,
    /// The generations that do not stand in this request's way.
    passed: ClaimShortcuts,
    /// The seqs of the holds that the request has voided. They are open again if it is refused.
    voided: BTreeSet<u64>,
}

impl<'a, 'p> Claims<'a, 'p> {
    /// The claims of a request. None: the journal does not have the rule.
    pub(crate) fn for_request(
        journal: &Journal,
        view: &AppendView<'_>,
        entries: &'a [HashedEntry<'p>],
    ) -> Option<Self> {
        journal.options.unique_references?;
        let held_return = |clause| if let Clause::HeldReturn(it) = clause { Some(it) } else { None };
        Some(Self {
            entries,
            repeats: view.repeated_references().collect(),
            may_share: !view.records_refusals(),
            held_returns: view.clauses().filter_map(held_return).collect(),
            wanted: SmallVec::new(),
            claimants: SmallVec::new(),
            effects: HashMap::new(),
            shares: HashMap::new(),
            passed: ClaimShortcuts::default(),
            voided: BTreeSet::new(),
        })
    }

    /// Looks for an entry that has a reference of the one with this number. `target` is the payment that it returns, or the hold that it posts.
    pub(crate) fn first_user(
        &mut self,
        journal: &Journal,
        keys: &Keys,
        number: usize,
        target: Option<&EntryView<'p>>,
    ) -> Result<Option<Obstacle>, LedgerError> {
        self.wanted.clear();
        let entry = &self.entries[number].view;
        if let Some(returned) = target.filter(|_| entry.kind() == Kind::Reversal) {
            return self.claim_return(journal, keys, number, returned);
        }
        let is_claimed = |uetr: &&str| {
            matches!(entry.kind(), Kind::Payment | Kind::Hold)
                || target.is_some_and(|hold| reference(hold, UETR) != Some(*uetr))
        };
        let Some(uetr) = reference(entry, UETR).filter(is_claimed) else { return Ok(None) };
        let (accounts, root) = (&journal.accounts, target.unwrap_or(entry));
        let debited = || root.postings().filter(|it| it.side == Side::Debit);
        // Both rules agree on the usual entry, which has one debit and cannot be only a fee. The older one needs no memory.
        if journal.options.payment_rules.is_some()
            && (debited().nth(1).is_some() || !accounts.fees().is_empty())
        {
            let parties = parties(journal, root);
            if let Some(seq) = self.user_before_fees(journal, keys, &parties, uetr)? {
                return Ok(Some(self.booked(number, seq)));
            }
            let mut claim = |is_fee| {
                let payers = parties.payers.iter().map(|payer| payer.bank);
                self.claim(journal, keys, number, payment::payment_name(uetr, is_fee), payers)
            };
            return match claim(parties.is_fee())? {
                None if parties.may_be_fee() && !parties.is_fee() => claim(true),
                obstacle => Ok(obstacle),
            };
        }
        let participants = debited().filter_map(|it| position_participant(journal, &it));
        let mut payers = participants.map(|name| accounts.aliases().participant(name)).peekable();
        let other = payers.peek().is_none().then(|| debited().next().map(|it| accounts.owner(it.account).0));
        self.claim(journal, keys, number, payment::payment_name(uetr, false), payers.chain(other.flatten()))
    }

    fn booked(&self, number: usize, seq: u64) -> Obstacle {
        Obstacle::Repeats(duplicate(&self.entries[number].view, seq))
    }

    /// For an entry that is only a fee: one that has claimed its UETR while fees had no name of their own, and so may be the same fee.
    fn user_before_fees(
        &self,
        journal: &Journal,
        keys: &Keys,
        parties: &Parties<'_>,
        uetr: &str,
    ) -> Result<Option<u64>, LedgerError> {
        if !parties.is_fee() {
            return Ok(None);
        }
        let markings = parties.payees.iter().filter_map(|it| journal.accounts.get(&fee_marking(it.account)));
        let named_from =
            markings.map(|it| it.declared_seq).max().max(journal.payment_rules().map(|[_, from]| from));
        for payer in &parties.payers {
            for name in
                journal.accounts.former_names(payer.bank).iter().map(String::as_str).chain([payer.bank])
            {
                let user =
                    self.walk(journal, keys, payer_claim(name, payment::payment_name(uetr, false)))?.user;
                if user.is_some() && user < named_from {
                    return Ok(user);
                }
            }
        }
        Ok(None)
    }

    fn claim_return(
        &mut self,
        journal: &Journal,
        keys: &Keys,
        number: usize,
        returned: &EntryView<'_>,
    ) -> Result<Option<Obstacle>, LedgerError> {
        let entry = &self.entries[number].view;
        let [own, copied] = [entry, returned].map(|it| reference(it, INSTRUCTION_ID).unwrap_or_default());
        let Some(id) = payment::return_id(own, &[copied]) else { return Ok(None) };
        let old_claim = self.walk(journal, keys, linked_claim(returned.key(), id))?;
        if journal.options.payment_rules.is_none() {
            self.wanted.extend(old_claim.free);
            return Ok(old_claim.user.map(|seq| self.booked(number, seq)));
        }
        let (name, earlier_seq) = if returned.kind() == Kind::Post {
            let found = self.held_returns.binary_search_by_key(&number, |it| it.entry as usize);
            let Ok(at) = found else { return Ok(Some(Obstacle::Unwitnessed)) };
            (self.held_returns[at].name, self.held_returns[at].earlier_seq)
        } else {
            let references = returned.to_proto().references.unwrap_or_default();
            (Some(payment::return_name(id, returned.key(), &references)), None)
        };
        let Some(name) = name else { return Ok(None) };
        if let Some(seq) = old_claim.user.or(earlier_seq.filter(|seq| !self.repeats.contains(seq))) {
            return Ok(Some(self.booked(number, seq)));
        }
        self.claim(journal, keys, number, name, parties(journal, entry).payers.iter().map(|payer| payer.bank))
    }

    /// Claims a name for each of some payers.
    fn claim<'n>(
        &mut self,
        journal: &Journal,
        keys: &Keys,
        number: usize,
        name: Name,
        payers: impl Iterator<Item = &'n str>,
    ) -> Result<Option<Obstacle>, LedgerError> {
        for payer in payers {
            // What a participant has claimed before it became an alias stays claimed.
            for former in journal.accounts.former_names(payer) {
                if let Some(seq) = self.walk(journal, keys, payer_claim(former, name))?.user {
                    return Ok(Some(self.booked(number, seq)));
                }
            }
            let claim = payer_claim(payer, name);
            let Walked { user, free, shared_with } = self.walk(journal, keys, claim)?;
            let repeated = shared_with.and_then(|seq| self.share(journal, claim, seq, number));
            let repeated =
                repeated.map(|first| Obstacle::InRequest(duplicate(&self.entries[number].view, 0), first));
            if let Some(obstacle) = user.map(|seq| self.booked(number, seq)).or(repeated) {
                return Ok(Some(obstacle));
            }
            let new = free.filter(|free| !self.wanted.contains(free));
            self.wanted.extend(new);
        }
        Ok(None)
    }

    /// Notes that an entry shares a claim with the one that has `first_seq`. Returns the number of a sharer that has the same effect.
    fn share(&mut self, journal: &Journal, claim: Marker, first_seq: u64, number: usize) -> Option<usize> {
        journal.options.payment_rules?;
        let first = self.claimants[self.claimants.binary_search_by_key(&first_seq, |(seq, _)| *seq).ok()?].1;
        let entries = self.entries;
        let link = |number: usize, kind| {
            let entry = &entries[number].view;
            entry.extras().link.filter(|_| entry.kind() == kind).map(|link| link.key)
        };
        let [_, equal] = [first, number].map(|number| {
            let effect =
                || parties(journal, &entries[number].view).effect(link(number, Kind::Reversal).unwrap_or(""));
            let effect = *self.effects.entry(number).or_insert_with(effect);
            *self.shares.entry((claim, effect)).or_insert(number)
        });
        // The POSTs of one hold are parts of one payment, and the hold limits their sum.
        let are_parts = link(equal, Kind::Post).is_some_and(|hold| link(number, Kind::Post) == Some(hold));
        (equal != number && !are_parts).then_some(equal)
    }

    /// Goes through the generations of a claim.
    fn walk(&self, journal: &Journal, keys: &Keys, claim: Marker) -> Result<Walked, LedgerError> {
        let (mut last, mut walked) = (0, Walked::default());
        let ended = journal.ended_claims.first_generation(&claim);
        let first = ended.max(self.passed.first_generation(&claim));
        let mut have_all_ended = first == ended;
        for generation in first..=u16::MAX {
            let marker = claim.of_generation(generation);
            let Some(record) = keys.find_marker(journal.id, &marker)? else {
                return Ok(Walked { free: Some(marker), ..walked });
            };
            last = record.seq();
            if last > journal.head.seq && self.may_share {
                walked.shared_with.get_or_insert(last);
                // A payment keeps the claim for all of its request. A hold may end.
                if record.content != OF_A_HOLD || generation >= SHARED_GENERATIONS_MAX {
                    return Ok(walked);
                }
            } else if !self.repeats.contains(&last)
                && (record.content != OF_A_HOLD || hold_counts(journal, keys, last)?)
            {
                break;
            } else if walked.shared_with.is_none() {
                self.passed.note(claim, generation);
                have_all_ended &= !self.repeats.contains(&last) && !self.voided.contains(&last);
                if have_all_ended {
                    journal.ended_claims.note(claim, generation);
                }
            }
        }
        Ok(Walked { user: Some(last), ..walked })
    }

    /// The entry that [`Claims::first_user`] has passed is booked with this seq.
    pub(crate) fn keep(
        &mut self,
        journal: &Journal,
        keys: &mut Keys,
        seq: u64,
        number: usize,
        resolved: Option<Resolved>,
    ) -> Result<(), LedgerError> {
        let entry = &self.entries[number].view;
        if !self.wanted.is_empty() {
            self.claimants.push((seq, number));
        }
        match resolved {
            Some(Resolved::Voided(hold)) => _ = self.voided.insert(hold),
            Some(Resolved::PostedWhole(hold)) => self.wanted.push(posted_marker(hold)),
            Some(Resolved::PostedInPart(hold)) => {
                let marker = posted_marker(hold);
                self.wanted.extend(keys.find_marker(journal.id, &marker)?.is_none().then_some(marker));
            }
            None => {}
        }
        let content = if entry.kind() == Kind::Hold { OF_A_HOLD } else { [0; CONTENT_BYTES] };
        self.wanted
            .drain(..)
            .for_each(|marker| keys.insert_marker(journal.id, &marker, KeyRecord::new(seq, false, content)));
        Ok(())
    }
}

/// Whether a hold is open, or something of it was posted.
pub(crate) fn hold_counts(journal: &Journal, keys: &Keys, seq: u64) -> Result<bool, LedgerError> {
    let is_open = journal.holds.get(seq).is_some_and(|hold| !hold.is_expired(journal.days.date()));
    Ok(is_open || keys.find_marker(journal.id, &posted_marker(seq))?.is_some())
}

impl Ledger {
    /// The seq of a return that has used an id for the entry with this key, before the journal had the payment rules.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn return_before_rules(
        &self,
        journal: &str,
        key: &str,
        id: &str,
    ) -> Result<Option<u64>, LedgerError> {
        let Some(journal) = self.journal(journal) else { return Ok(None) };
        Ok(self.keys.find_marker(journal.id, &linked_claim(key, id))?.map(|record| record.seq()))
    }
}
