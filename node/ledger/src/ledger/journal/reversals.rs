//! How much of an entry has been reversed or returned.
//!
//! Invariants: per account, currency and side, all reversals of an entry together never exceed what it has booked; an entry is reversed
//! completely at most once. The entry's postings come from a witness, because applying never reads the log.

use std::collections::BTreeMap;

use tercet_proto::canonical::{CanonicalError, EntryView, PostingView, Reader, Refused};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use crate::ledger::storage::kept::Stored;
use crate::ledger::storage::store::{self, LedgerError};

/// What has been undone of one entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Undone {
    /// Sequence number of the last entry that has undone a part.
    pub by_seq: u64,
    is_whole: bool,
    /// Per account, currency and side of the entry, in the order of their first postings. Empty once it is whole.
    sums: Vec<u128>,
}

/// Account, currency, and whether it is a debit.
type Place<'a> = (&'a str, [u8; 3], bool);

fn place<'a>(posting: &PostingView<'a>) -> Place<'a> {
    (posting.account, posting.currency, posting.side == Side::Debit)
}

/// The state after a reversal with number `seq`. `target` is the entry that it undoes, and `undone` what was undone before.
pub(crate) fn reverse(
    relation: Relation,
    seq: u64,
    reversal: &EntryView<'_>,
    target: &EntryView<'_>,
    undone: Option<Undone>,
) -> Result<Undone, Refused> {
    let mut undone = undone.unwrap_or_default();
    if undone.is_whole {
        return Err(Refused::new(Reason::ReversedAlready).with(undone.by_seq));
    }
    // How much may still be undone, by place; the number is the place's position in `sums`.
    let mut left: BTreeMap<Place<'_>, (usize, u128)> = BTreeMap::new();
    for posting in target.postings() {
        let next = left.len();
        left.entry(place(&posting)).or_insert((next, 0)).1 += u128::from(posting.amount);
    }
    undone.sums.resize(left.len(), 0);
    left.values_mut().for_each(|(at, amount)| *amount -= undone.sums[*at]);
    for (number, posting) in reversal.postings().enumerate() {
        let wanted = u128::from(posting.amount);
        match left.get_mut(&undone_by(&posting)) {
            Some((at, amount)) if *amount >= wanted => {
                *amount -= wanted;
                undone.sums[*at] += wanted;
            }
            found => {
                let left = found.map_or(0, |(_, amount)| u64::try_from(*amount).unwrap_or(u64::MAX));
                return Err(Refused::at(Reason::ReversalExceeds, number).with(left));
            }
        }
    }
    undone.by_seq = seq;
    if left.values().all(|(_, amount)| *amount == 0) {
        return Ok(Undone { is_whole: true, sums: Vec::new(), ..undone });
    }
    if relation == Relation::Reverses { Err(falls_short(reversal, &left)) } else { Ok(undone) }
}

/// The place that a reversal's posting undoes.
fn undone_by<'a>(posting: &PostingView<'a>) -> Place<'a> {
    let (account, currency, is_debit) = place(posting);
    (account, currency, !is_debit)
}

/// The refusal of a reversal that does not undo all. It names the first posting that is too small, and what is left for it.
fn falls_short(reversal: &EntryView<'_>, left: &BTreeMap<Place<'_>, (usize, u128)>) -> Refused {
    let rest = |place: &Place<'_>| left.get(place).map_or(0, |(_, amount)| *amount);
    let short = reversal.postings().position(|posting| rest(&undone_by(&posting)) > 0);
    let Some(here) = short.and_then(|at| reversal.postings().nth(at)).map(|posting| undone_by(&posting))
    else {
        return Refused::new(Reason::ReversalExceeds);
    };
    let undone = reversal.postings().filter(|posting| undone_by(posting) == here);
    let wanted = rest(&here) + undone.map(|posting| u128::from(posting.amount)).sum::<u128>();
    Refused::at(Reason::ReversalExceeds, short.unwrap_or(0)).with(u64::try_from(wanted).unwrap_or(u64::MAX))
}

impl Undone {
    /// Converts it into a message. `postings` are those of the entry.
    #[must_use]
    pub fn to_proto(&self, postings: &[v1::Posting]) -> v1::Undone {
        let mut undone: Vec<(&v1::Posting, u128)> = Vec::new();
        let mut left = Vec::new();
        for posting in postings.iter().filter(|_| !self.is_whole) {
            let is_here = |known: &v1::Posting| {
                (&known.account, &known.currency, known.side)
                    == (&posting.account, &posting.currency, posting.side)
            };
            let at = undone.iter().position(|(known, _)| is_here(known)).unwrap_or_else(|| {
                undone.push((posting, self.sums.get(undone.len()).copied().unwrap_or(0)));
                undone.len() - 1
            });
            let amount = u128::from(posting.amount.unsigned_abs());
            let taken = undone[at].1.min(amount);
            undone[at].1 -= taken;
            if taken < amount {
                let amount = i64::try_from(amount - taken).unwrap_or(i64::MAX);
                left.push(v1::Posting { amount, ..posting.clone() });
            }
        }
        v1::Undone { by_seq: self.by_seq, left }
    }
}

impl Stored for Undone {
    /// By seq u64, whole u8, sums u8 count, each u128.
    fn encode(&self) -> Vec<u8> {
        let mut value = Vec::with_capacity(10 + self.sums.len() * 16);
        value.extend_from_slice(&self.by_seq.to_le_bytes());
        value.push(u8::from(self.is_whole));
        // An entry has at most 128 postings.
        value.push(u8::try_from(self.sums.len()).unwrap_or(u8::MAX));
        self.sums.iter().for_each(|sum| value.extend_from_slice(&sum.to_le_bytes()));
        value
    }

    fn decode(value: &[u8]) -> Result<Self, LedgerError> {
        store::read_all(value, "reversal", |reader: &mut Reader<'_>| {
            let by_seq = reader.u64("")?;
            let is_whole = match reader.u8("")? {
                0 => false,
                1 => true,
                _ => return Err(CanonicalError::Invalid { what: "reversal" }),
            };
            let count = reader.u8("")?;
            let sums =
                (0..count).map(|_| reader.array("").map(u128::from_le_bytes)).collect::<Result<_, _>>()?;
            Ok(Self { by_seq, is_whole, sums })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_is_told_by_posting() {
        let posting = |account: &str, side: Side, amount| v1::Posting {
            account: account.into(),
            side: side.into(),
            amount,
            currency: "CNY".into(),
        };
        let postings =
            [posting("A", Side::Debit, 30), posting("B", Side::Credit, 50), posting("A", Side::Debit, 20)];
        let undone = Undone { by_seq: 7, is_whole: false, sums: vec![35, 35] };
        let left = vec![posting("B", Side::Credit, 15), posting("A", Side::Debit, 15)];
        assert_eq!(undone.to_proto(&postings), v1::Undone { by_seq: 7, left });
        let whole = Undone { by_seq: 8, is_whole: true, sums: Vec::new() };
        assert_eq!(whole.to_proto(&postings), v1::Undone { by_seq: 8, left: Vec::new() });
    }
}
