//! Entries that are about another one: reversals, and what ends a hold.
//!
//! Invariant: a booked hold that is neither open nor ended by an entry has expired.

use tercet_proto::canonical::{EntryHasher, Refused};
use tercet_proto::reason::Reason;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::fate::State;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{Entry, Fate, Posting};

use super::{Account, Oracle, Sums, Verdict, account, left};

fn opposite(side: Side) -> Side {
    if side == Side::Debit { Side::Credit } else { Side::Debit }
}

impl Oracle {
    /// What has become of the hold with this key. None: no hold is booked under it.
    #[must_use]
    pub fn fate(&self, key: &str) -> Option<Fate> {
        self.known.get(key).filter(|known| known.entry.kind() == Kind::Hold && known.session.is_some())?;
        let state = if self.holds.contains_key(key) { State::Open } else { State::Expired };
        Some(self.fates.get(key).copied().unwrap_or(Fate { state: state.into(), ..Fate::default() }))
    }

    /// The entry that a link leads to.
    pub(super) fn target(&self, entry: &Entry, head: u64) -> Result<Entry, Verdict> {
        let refuse = |reason| Err(Verdict::Refused(Refused::new(reason)));
        let link = entry.link.clone().unwrap_or_default();
        let Some(target) = self.known.get(&link.key).filter(|known| known.seq <= head).cloned() else {
            return refuse(Reason::TargetNotFound);
        };
        let content = EntryHasher::of(&target.entry).map(|hasher| hasher.content_hash());
        if !content.is_ok_and(|content| content.as_slice() == &link.content_hash[..]) {
            return refuse(Reason::TargetMismatch);
        }
        if target.session.is_none() {
            return refuse(Reason::TargetKind);
        }
        Ok(target.entry)
    }

    /// A REVERSAL, POST or VOID entry.
    pub(super) fn resolve(&mut self, seq: u64, entry: &Entry, target: &Entry) -> Result<(), Verdict> {
        let refuse = |reason| Err(Verdict::Refused(Refused::new(reason)));
        let link = entry.link.clone().unwrap_or_default();
        let kind = target.kind();
        if entry.kind() == Kind::Reversal {
            if !matches!(kind, Kind::Payment | Kind::Adjustment | Kind::Post) {
                return refuse(Reason::TargetKind);
            }
            return self.undo(seq, entry, target, link.relation()).map_err(Verdict::Refused);
        }
        if kind != Kind::Hold {
            return refuse(Reason::TargetKind);
        }
        if self.is_expired(&target.expires_on) {
            return refuse(Reason::HoldExpired);
        }
        let Some((expires_on, mut held)) = self.holds.get(&link.key).cloned() else {
            return refuse(Reason::HoldResolved);
        };
        for (at, posting) in entry.postings.iter().enumerate() {
            let mut missing = posting.amount;
            for one in
                held.iter_mut().filter(|one| account(one) == account(posting) && one.side == posting.side)
            {
                let taken = missing.min(one.amount);
                (one.amount, missing) = (one.amount - taken, missing - taken);
            }
            if missing > 0 {
                let left = left(i128::from(posting.amount - missing));
                return Err(Verdict::Refused(Refused::at(Reason::HoldExceeded, at).with(left)));
            }
        }
        let is_gone = entry.kind() == Kind::Void || held.iter().all(|one| one.amount == 0);
        if is_gone {
            let state = if entry.kind() == Kind::Void { State::Voided } else { State::Posted };
            self.fates.insert(link.key.clone(), Fate { state: state.into(), by_seq: seq, ..Fate::default() });
        }
        self.set_hold(link.key, (!is_gone).then_some((expires_on, held)));
        Ok(())
    }

    fn undo(&mut self, seq: u64, entry: &Entry, target: &Entry, relation: Relation) -> Result<(), Refused> {
        let mut total = Sums::new();
        for posting in &target.postings {
            *total.entry((account(posting), posting.side())).or_default() += i128::from(posting.amount);
        }
        let (by_seq, undone) = self.undone.entry(target.key.clone()).or_default();
        if total == *undone {
            return Err(Refused::new(Reason::ReversedAlready).with(*by_seq));
        }
        for (at, posting) in entry.postings.iter().enumerate() {
            let place = (account(posting), opposite(posting.side()));
            let rest = total.get(&place).map_or(0, |total| total - undone.get(&place).unwrap_or(&0));
            if i128::from(posting.amount) > rest {
                return Err(Refused::at(Reason::ReversalExceeds, at).with(left(rest)));
            }
            *undone.entry(place).or_default() += i128::from(posting.amount);
        }
        *by_seq = seq;
        if relation != Relation::Reverses {
            return Ok(());
        }
        // A REVERSES must undo all that is left. The first of its postings that is too small counts.
        let rest = |place: &(Account, Side)| {
            total.get(place).map_or(0, |total| total - undone.get(place).unwrap_or(&0))
        };
        let undoes = |one: &Posting| (account(one), opposite(one.side()));
        if total.keys().all(|place| rest(place) == 0) {
            return Ok(());
        }
        let Some(at) = entry.postings.iter().position(|one| rest(&undoes(one)) > 0) else {
            return Err(Refused::new(Reason::ReversalExceeds));
        };
        let place = undoes(&entry.postings[at]);
        let here = entry.postings.iter().filter(|one| undoes(one) == place);
        let here: i128 = here.map(|one| i128::from(one.amount)).sum();
        Err(Refused::at(Reason::ReversalExceeds, at).with(left(rest(&place) + here)))
    }
}
