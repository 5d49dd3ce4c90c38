//! The entries and instructions of a settlement, from a session's positions. Pure.
//!
//! Invariants: the same positions give the same keys, ids and entries; only a reissue shares ids with another message; every amount fits an ISO 20022
//! message, because a larger one is split.

use std::collections::BTreeMap;

use tercet_interbank::MAX_AMOUNT;
use tercet_interbank::Transfer;
use tercet_interbank::{derived_id, derived_uetr};
use tercet_proto::canonical::Hash;
use tercet_proto::limits::MAX_POSTINGS;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;

/// So many postings to POSITION accounts, in so many entries, fit into one request with the longest names.
pub(super) const MAX_PARTS: u128 = 30_000;
pub const MAX_ENTRIES: usize = 1_000;

/// Credits less debits in one session and currency, by participant or by account. None is zero.
pub type Nets = BTreeMap<String, i128>;

/// One session in one currency.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    pub creation_hash: &'a Hash,
    pub session: u32,
    /// The session's business date.
    pub date: &'a str,
    pub currency: &'a str,
}

/// The two messages of a settlement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Leg {
    /// Net debtors pay the clearing house.
    PayIn,
    /// It pays net creditors.
    PayOut,
}

impl Leg {
    pub const BOTH: [Self; 2] = [Self::PayIn, Self::PayOut];

    pub const fn name(self) -> &'static str {
        match self {
            Self::PayIn => "pay-in",
            Self::PayOut => "pay-out",
        }
    }

    pub const fn of(net: i128) -> Self {
        if net < 0 { Self::PayIn } else { Self::PayOut }
    }
}

/// One pacs.009 of a session and currency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Which {
    /// Round 0 has the positions. A later one has their difference from what was sent before a restore.
    Leg(usize, Leg),
    /// Others pay in for a defaulter. From 1.
    Cover(usize),
    /// They get its late money. From 1.
    Repay(usize),
    /// Transfers of other messages, with their ids and a new value date. From 1.
    Reissue(usize, Leg),
}

impl Which {
    /// No number is higher.
    pub const MAX_NUMBER: usize = 999;

    pub fn all() -> impl Iterator<Item = Self> {
        let of_number = |at| {
            [
                Self::Leg(at, Leg::PayIn),
                Self::Leg(at, Leg::PayOut),
                Self::Cover(at),
                Self::Repay(at),
                Self::Reissue(at, Leg::PayIn),
                Self::Reissue(at, Leg::PayOut),
            ]
        };
        (0..=Self::MAX_NUMBER).flat_map(of_number)
    }

    /// Whether the same step writes both.
    pub fn is_beside(self, other: Self) -> bool {
        self == other
            || matches!((self, other), (Self::Reissue(one, _), Self::Reissue(other, _)) if one == other)
    }

    /// Part of its file's name, and of what its id is derived from.
    pub fn label(self) -> String {
        match self {
            Self::Leg(0, leg) => leg.name().to_owned(),
            Self::Leg(round, leg) => format!("difference-{round}-{}", leg.name()),
            Self::Cover(number) => format!("cover-{number}"),
            Self::Repay(number) => format!("repay-{number}"),
            Self::Reissue(number, leg) => format!("reissue-{number}-{}", leg.name()),
        }
    }

    /// What the ids of its transfers are derived from. Both legs of a round have the same.
    fn series(self) -> String {
        match self {
            Self::Leg(0, _) => "transfer".to_owned(),
            Self::Leg(round, _) => format!("transfer-{round}"),
            _ => format!("transfer-{}", self.label()),
        }
    }
}

/// What is left of the positions after the rounds that were sent.
pub fn difference(positions: &Nets, sent: &[Nets]) -> Nets {
    let mut left = positions.clone();
    for (participant, net) in sent.iter().flatten() {
        let left = left.entry(participant.clone()).or_default();
        *left = left.saturating_sub(*net);
    }
    left.retain(|_, net| *net != 0);
    left
}

/// The amounts into which a net is split.
fn parts(net: i128) -> impl Iterator<Item = i64> {
    let mut left = net.unsigned_abs();
    std::iter::from_fn(move || {
        let part = i64::try_from(left).unwrap_or(MAX_AMOUNT).min(MAX_AMOUNT);
        left -= u128::from(part.unsigned_abs());
        (part > 0).then_some(part)
    })
}

/// How many postings or transfers these nets take.
pub(super) fn count_parts(nets: &Nets) -> u128 {
    nets.values().map(|net| net.unsigned_abs().div_ceil(MAX_AMOUNT.unsigned_abs().into())).sum()
}

impl Subject<'_> {
    fn derive(&self, how: fn(&[&[u8]]) -> String, what: &str, whose: &str, part: usize) -> String {
        let (session, part) = (self.session.to_le_bytes(), (part as u64).to_le_bytes());
        how(&[
            self.creation_hash,
            &session,
            self.currency.as_bytes(),
            what.as_bytes(),
            whose.as_bytes(),
            &part,
        ])
    }

    /// The `MsgId` of a pacs.009.
    pub fn message_id(&self, which: Which) -> String {
        self.derive(derived_id, &which.label(), "", 0)
    }

    /// The `MsgId` of a participant's camt.054. The `edition` of a session's first FINAL is empty.
    pub fn notice_id(&self, edition: &str, participant: &str) -> String {
        self.derive(derived_id, &format!("notice{edition}"), participant, 0)
    }

    /// The UETR of a participant's transfer, or of a further part of it.
    pub fn uetr(&self, which: Which, participant: &str, part: usize) -> String {
        self.derive(derived_uetr, &which.series(), participant, part)
    }

    /// The key of an entry.
    pub fn key(&self, end: &str) -> String {
        crate::records::settlement_key(self.session, self.currency, end)
    }

    /// What moves a participant's position between it and the clearing house. Neither amount nor direction changes the ids.
    pub fn transfers_of(&self, which: Which, participant: &str, net: i128, house: &str) -> Vec<Transfer> {
        let (debtor, creditor) = if net < 0 { (participant, house) } else { (house, participant) };
        let transfer = |(part, amount): (usize, i64)| Transfer {
            id: self.derive(derived_id, &which.series(), participant, part),
            uetr: self.uetr(which, participant, part),
            debtor: debtor.to_owned(),
            creditor: creditor.to_owned(),
            amount: amount.unsigned_abs(),
        };
        parts(net).enumerate().map(transfer).collect()
    }

    /// The transactions of one message.
    pub fn transfers(&self, which: Which, by_participant: &Nets, house: &str) -> Vec<Transfer> {
        let belongs = |net: i128| !matches!(which, Which::Leg(_, leg) if leg != Leg::of(net));
        let own = by_participant.iter().filter(|(_, net)| belongs(**net));
        own.flat_map(|(participant, net)| self.transfers_of(which, participant, *net, house)).collect()
    }

    /// A SETTLEMENT entry without postings.
    pub fn entry(&self, key_end: &str, stage: Stage, reference: &str) -> v1::Entry {
        let (session, currency) = (self.session, self.currency.to_owned());
        let key = self.key(key_end);
        let body = v1::Settlement { session, currency, stage: stage.into(), reference: reference.to_owned() };
        v1::Entry {
            key,
            kind: Kind::Settlement.into(),
            business_date: self.date.to_owned(),
            body: Some(Body::Settlement(Box::new(body))),
            ..v1::Entry::default()
        }
    }

    /// The entries of the stage FINAL: at least one. What the postings of an entry leave over goes to `settlement_account`.
    ///
    /// Debits and credits take turns, so that what is left over is never more than one posting may have.
    pub fn final_entries(
        &self,
        by_account: &Nets,
        settlement_account: &str,
        (reference, retractions): (&str, usize),
    ) -> Vec<v1::Entry> {
        let again = if retractions == 0 { String::new() } else { format!("-again-{retractions}") };
        let posting = |account: &str, credit: i64| v1::Posting {
            account: account.to_owned(),
            side: if credit < 0 { Side::Debit } else { Side::Credit }.into(),
            amount: credit.abs(),
            currency: self.currency.to_owned(),
        };
        let side = |leg: Leg, sign: i64| {
            let nets = by_account.iter().filter(move |(_, net)| Leg::of(**net) == leg);
            nets.flat_map(move |(account, net)| parts(*net).map(move |part| (account, sign * part)))
        };
        let (mut credits, mut debits) = (side(Leg::PayIn, 1), side(Leg::PayOut, -1));
        let (mut entries, mut postings, mut left_over) = (Vec::new(), Vec::new(), 0_i64);
        let mut close = |postings: &mut Vec<v1::Posting>, left_over: &mut i64| {
            postings.extend((*left_over != 0).then(|| posting(settlement_account, -*left_over)));
            let number = entries.len() + 1;
            let references = v1::References {
                end_to_end_id: reference.to_owned(),
                transaction_id: self.derive(derived_id, "entry", &again, number),
                ..v1::References::default()
            };
            let entry = self.entry(&format!("final{again}-{number}"), Stage::Final, reference);
            entries.push(v1::Entry {
                postings: std::mem::take(postings),
                references: Some(references),
                ..entry
            });
            *left_over = 0;
        };
        loop {
            let next = match left_over > 0 {
                true => debits.next().or_else(|| credits.next()),
                false => credits.next().or_else(|| debits.next()),
            };
            let Some((account, credit)) = next else { break };
            if postings.len() == MAX_POSTINGS - 1 || (left_over + credit).abs() > MAX_AMOUNT {
                close(&mut postings, &mut left_over);
            }
            postings.push(posting(account, credit));
            left_over += credit;
        }
        close(&mut postings, &mut left_over);
        entries
    }
}

/// What a posting adds to its account's balance.
pub fn credit_of(posting: &v1::Posting) -> i128 {
    if posting.side() == Side::Debit { -i128::from(posting.amount) } else { posting.amount.into() }
}

#[cfg(test)]
mod tests {
    use tercet_proto::canonical::encode_entry;

    use super::*;

    const SUBJECT: Subject<'_> =
        Subject { creation_hash: &[7; 32], session: 3, date: "2026-01-05", currency: "CNY" };

    fn nets(amounts: impl IntoIterator<Item = i128>) -> Nets {
        amounts.into_iter().enumerate().map(|(at, net)| (format!("B{at:03}"), net)).collect()
    }

    #[test]
    fn final_entries_are_valid_and_cancel_every_account() {
        let huge = 5 * i128::from(i64::MAX);
        for (nets, count) in [
            (nets([]), 1),
            (nets([-700, 700]), 1),
            (nets([100]), 1),
            (nets((1..=250).flat_map(|amount| [amount * 3, -amount])), 4),
            (nets([huge, -huge + 1, -1]), 1),
            (nets([-1, -huge, huge + 1]), 1),
            (nets([-huge]), 47),
        ] {
            let entries = SUBJECT.final_entries(&nets, "HOUSE", ("R1", 0));
            let mut left = nets.clone();
            for entry in &entries {
                encode_entry(entry, &mut Vec::new()).unwrap();
                for posting in &entry.postings {
                    assert!(posting.amount <= MAX_AMOUNT);
                    *left.entry(posting.account.clone()).or_default() += credit_of(posting);
                }
            }
            assert_eq!(left.remove("HOUSE").unwrap_or(0), nets.values().sum::<i128>());
            assert!(left.values().all(|net| *net == 0), "{left:?}");
            assert_eq!(entries.len(), count, "{nets:?}");
        }
    }

    #[test]
    fn debtors_pay_in_and_creditors_are_paid_in_parts_that_fit() {
        let positions = nets([-i128::from(MAX_AMOUNT) - 5, 9]);
        let told = |leg| {
            let transfers = SUBJECT.transfers(Which::Leg(0, leg), &positions, "HOUSE").into_iter();
            transfers.map(|one| format!("{} {} {}", one.debtor, one.creditor, one.amount)).collect::<Vec<_>>()
        };
        assert_eq!(told(Leg::PayIn), ["B000 HOUSE 999999999999999999", "B000 HOUSE 5"]);
        assert_eq!(told(Leg::PayOut), ["HOUSE B001 9"]);
        assert_eq!(count_parts(&positions), 3);
    }

    #[test]
    fn no_two_messages_share_an_id() {
        let mut ids = std::collections::BTreeSet::new();
        for which in Which::all().take(12) {
            assert!(ids.insert(SUBJECT.message_id(which)), "{which:?}");
            // A bank is in one leg of a round.
            let is_new = ids.insert(SUBJECT.uetr(which, "A", 0));
            assert_eq!(is_new, !matches!(which, Which::Leg(_, Leg::PayOut)), "{which:?}");
        }
    }

    #[test]
    fn what_was_sent_and_the_difference_add_up_to_the_positions() {
        let sent = [nets([-49_951, 49_951, 7]), nets([0, 0, -3])];
        assert_eq!(
            difference(&nets([49, -49, 4, 1]), &sent),
            Nets::from([("B000".into(), 50_000), ("B001".into(), -50_000), ("B003".into(), 1)])
        );
    }

    /// The central bank must refuse a second instruction for the same session, whatever has become of the position.
    #[test]
    fn ids_depend_on_journal_session_currency_and_participant_only() {
        let uetr = |subject: Subject<'_>, bank, net| {
            subject.transfers_of(Which::Leg(0, Leg::of(net)), bank, net, "H").remove(0).uetr
        };
        let first = uetr(SUBJECT, "A", 1);
        assert_eq!(uetr(SUBJECT, "A", -2), first);
        assert_ne!(uetr(SUBJECT, "B", 1), first);
        for other in [
            Subject { creation_hash: &[8; 32], ..SUBJECT },
            Subject { session: 4, ..SUBJECT },
            Subject { currency: "USD", ..SUBJECT },
        ] {
            assert_ne!(uetr(other, "A", 1), first);
        }
    }

    /// The central bank must recognise an instruction that a later version repeats.
    #[test]
    fn ids_are_the_same_in_every_version() {
        assert_eq!(SUBJECT.message_id(Which::Leg(0, Leg::PayIn)), "025df91a929b09a81ebc339654832a78");
        assert_eq!(SUBJECT.notice_id("", "A"), "12b10fddeac73734d424d9d3e65df4a7");
        for (which, id) in [
            (Which::Leg(0, Leg::PayIn), "c745a23e3671818e8dd6ca4739dd2296"),
            (Which::Leg(1, Leg::PayIn), "e63f8fb166b3f8704bfc0e837e0bda49"),
            (Which::Cover(1), "cf96b7f5f01b83782bb4d848b55d4834"),
        ] {
            assert_eq!(SUBJECT.transfers_of(which, "A", -1, "H")[0].id, id);
        }
    }

    #[test]
    fn a_final_after_a_retraction_is_no_repetition() {
        let [first, again] =
            [0, 1].map(|count| SUBJECT.final_entries(&nets([1]), "H", ("R1", count)).remove(0));
        assert_eq!([first.key, again.key], ["settle-3-CNY-final-1", "settle-3-CNY-final-again-1-1"]);
        assert_ne!(first.references, again.references);
        assert_eq!(first.references.unwrap().end_to_end_id, "R1");
    }
}
