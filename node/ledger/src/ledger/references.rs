//! Unique references: a participant pays each UETR once, and a return's id is used once for its payment.
//!
//! A booked entry *claims* these, and a claim is kept like a key. Keys never change, so each further entry that may use the same reference
//! takes the claim's next *generation*.
//!
//! | entry | claims |
//! |---|---|
//! | PAYMENT, HOLD | its UETR, for the participant of each debited POSITION account; without any, for its first debited account's participant, or else that account |
//! | POST | the same for its hold's debits, unless the hold has that UETR |
//! | REVERSAL that returns | its `instruction_id` for its payment, unless that is the payment's own |
//!
//! Invariants: the generations of a claim have no gap; a refused entry claims nothing; a hold that has ended with nothing posted no longer
//! counts, which is decided without its fate.

use std::collections::BTreeSet;

use tercet_proto::canonical::{EntryView, Sha256, sha256};
use tercet_proto::limits::MAX_PARTICIPANT_BYTES;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::command::AppendView;
use super::journal::Journal;
use super::keys::{Keys, Marker, MarkerKind};
use super::runs::{CONTENT_BYTES, KeyRecord};
use super::store::LedgerError;

/// The numbers of the fields in `References`.
const INSTRUCTION_ID: u8 = 2;
const UETR: u8 = 6;
/// What ISO 20022 writes for a reference that is absent.
const NOT_PROVIDED: &str = "NOTPROVIDED";
/// One request adds no generation beyond this one to a claim that it has made itself. This bounds its work.
const SHARED_GENERATIONS_MAX: u16 = 16;
/// The content of the record of a hold's claim. Others have zeros.
const OF_A_HOLD: [u8; CONTENT_BYTES] = [1; CONTENT_BYTES];

fn reference<'a>(entry: &EntryView<'a>, tag: u8) -> Option<&'a str> {
    let found = entry.references().find(|reference| reference.tag == tag);
    found.map(|reference| reference.text).filter(|text| !text.is_empty() && *text != NOT_PROVIDED)
}

/// The 16 bytes of a UETR. Its form was checked when the entry was encoded.
fn uetr_bytes(uetr: &str) -> [u8; 16] {
    let digits = uetr.chars().filter_map(|digit| digit.to_digit(16));
    digits.fold(0_u128, |sum, digit| sum << 4 | u128::from(digit)).to_be_bytes()
}

fn payment_claim(claimant: &str, uetr: [u8; 16]) -> Marker {
    if claimant.len() <= MAX_PARTICIPANT_BYTES {
        Marker::new(MarkerKind::Payment, &[&uetr, claimant.as_bytes()])
    } else {
        Marker::new(MarkerKind::PaymentOfLongName, &[&uetr, &sha256(claimant.as_bytes())])
    }
}

fn posted_marker(hold: u64) -> Marker {
    Marker::new(MarkerKind::Posted, &[&hold.to_le_bytes()])
}

/// The claims of one request's entries.
pub(super) struct Claims {
    /// The entries whose references the request may use again.
    repeats: BTreeSet<u64>,
    /// Whether the request is all or nothing, so that its entries may share a claim.
    may_share: bool,
    /// The claims that the entry in hand makes if it is booked.
    wanted: Vec<Marker>,
}

impl Claims {
    /// None: the journal does not have the rule.
    pub(super) fn of(journal: &Journal, view: &AppendView<'_>) -> Option<Self> {
        journal.options.unique_references?;
        let repeats = view.repeated_references();
        Some(Self { repeats: repeats.collect(), may_share: !view.records_refusals(), wanted: Vec::new() })
    }

    /// Returns the seq of an earlier entry that has a reference of this one. `target` is the payment that it returns, or the hold that it posts.
    pub(super) fn first_user<'e>(
        &mut self,
        journal: &Journal,
        keys: &Keys,
        entry: &EntryView<'e>,
        target: Option<&EntryView<'e>>,
    ) -> Result<Option<u64>, LedgerError> {
        self.wanted.clear();
        if let Some(payment) = target.filter(|_| entry.kind() == Kind::Reversal) {
            let id =
                reference(entry, INSTRUCTION_ID).filter(|id| Some(*id) != reference(payment, INSTRUCTION_ID));
            let Some(id) = id else { return Ok(None) };
            let mut hash = Sha256::default();
            [payment.key().as_bytes(), &[0], id.as_bytes()].into_iter().for_each(|part| hash.update(part));
            return self.want(journal, keys, Marker::new(MarkerKind::Return, &[&hash.finalize()]));
        }
        let uetr_of = |entry| reference(entry, UETR).map(uetr_bytes);
        let is_claimed = |uetr: &[u8; 16]| {
            matches!(entry.kind(), Kind::Payment | Kind::Hold)
                || target.is_some_and(|hold| uetr_of(hold) != Some(*uetr))
        };
        let Some(uetr) = uetr_of(entry).filter(is_claimed) else { return Ok(None) };
        let (accounts, aliases) = (&journal.accounts, journal.accounts.aliases());
        let debited = || {
            target
                .unwrap_or(entry)
                .postings()
                .filter(|posting| posting.side == Side::Debit)
                .map(|posting| posting.account)
        };
        let positions = debited()
            .filter_map(|name| accounts.get(name).filter(|account| account.role() == Role::Position));
        let mut claimants = positions.map(|account| accounts.participant_of(account)).peekable();
        let owner = |name| {
            accounts
                .get(name)
                .map(|account| accounts.participant_of(account))
                .filter(|owner| !owner.is_empty())
        };
        let other =
            claimants.peek().is_none().then(|| debited().next().map(|name| owner(name).unwrap_or(name)));
        for claimant in claimants.chain(other.flatten()).map(|name| aliases.participant(name)) {
            // What a participant has claimed before it became an alias stays claimed.
            for former in accounts.former_names(claimant) {
                if let (Some(seq), _) = self.walk(journal, keys, payment_claim(former, uetr))? {
                    return Ok(Some(seq));
                }
            }
            if let Some(seq) = self.want(journal, keys, payment_claim(claimant, uetr))? {
                return Ok(Some(seq));
            }
        }
        Ok(None)
    }

    fn want(&mut self, journal: &Journal, keys: &Keys, claim: Marker) -> Result<Option<u64>, LedgerError> {
        let (user, free) = self.walk(journal, keys, claim)?;
        self.wanted.extend(free.filter(|free| !self.wanted.contains(free)));
        Ok(user)
    }

    /// Goes through the generations of a claim. Returns the entry that stands in the way, or else the generation to take.
    fn walk(
        &self,
        journal: &Journal,
        keys: &Keys,
        claim: Marker,
    ) -> Result<(Option<u64>, Option<Marker>), LedgerError> {
        let mut last = 0;
        for generation in 0..=u16::MAX {
            let marker = claim.of_generation(generation);
            let Some(record) = keys.find_marker(journal.id, &marker)? else {
                return Ok((None, Some(marker)));
            };
            last = record.seq();
            if last > journal.head.seq && self.may_share {
                // A payment keeps the claim for all of its request. A hold may end.
                if record.content != OF_A_HOLD || generation >= SHARED_GENERATIONS_MAX {
                    return Ok((None, None));
                }
            } else if !self.repeats.contains(&last)
                && (record.content != OF_A_HOLD || hold_counts(journal, keys, last)?)
            {
                break;
            }
        }
        Ok((Some(last), None))
    }

    /// The entry that [`Claims::first_user`] has passed is booked with this seq.
    pub(super) fn keep(
        &mut self,
        journal: &Journal,
        keys: &mut Keys,
        seq: u64,
        entry: &EntryView<'_>,
    ) -> Result<(), LedgerError> {
        if entry.kind() == Kind::Post {
            let hold = entry.extras().link.and_then(|link| keys.journal_key(journal.id, link.key));
            if let Some(hold) = hold.map(|key| keys.find(&key)).transpose()?.flatten() {
                let marker = posted_marker(hold.seq());
                self.wanted.extend(keys.find_marker(journal.id, &marker)?.is_none().then_some(marker));
            }
        }
        let content = if entry.kind() == Kind::Hold { OF_A_HOLD } else { [0; CONTENT_BYTES] };
        self.wanted
            .drain(..)
            .for_each(|marker| keys.insert_marker(journal.id, &marker, KeyRecord::new(seq, false, content)));
        Ok(())
    }
}

/// Whether a hold is open, or something of it was posted.
fn hold_counts(journal: &Journal, keys: &Keys, seq: u64) -> Result<bool, LedgerError> {
    let is_open = journal.holds.get(seq).is_some_and(|hold| !hold.is_expired(journal.days.date()));
    Ok(is_open || keys.find_marker(journal.id, &posted_marker(seq))?.is_some())
}

/// The refusal of an entry whose reference the entry `seq` has. The leader adds that entry's key, which applying cannot read.
pub(super) fn refusal(entry: &EntryView<'_>, seq: u64) -> Refusal {
    let name = if entry.kind() == Kind::Reversal { "instruction_id" } else { "uetr" };
    Refusal::new(
        Reason::KeyConflict,
        format!("references.{name}"),
        format!("seq {seq} has this {name} already"),
    )
    .with("key", entry.key())
    .with("seq", seq.to_string())
    .with("duplicate_of", "")
}
