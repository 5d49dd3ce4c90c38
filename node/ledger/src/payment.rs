//! What a payment is. The ledger, import, delivery, search, reconciliation and salvage all ask here. Pure.
//!
//! | term | meaning |
//! |---|---|
//! | payment | a root (a PAYMENT or a HOLD), its POSTs and their returns. A POST with other references begins another payment |
//! | fee | a credit to an account that is declared to collect fees, or what stays in an account that belongs to no bank |
//! | payee | any other bank that is credited |
//! | payer | a bank that is debited, unless it is a payee whose debit does not exceed the fees |
//! | amount | what the payees get: without fees, and without the leg that moves the same money between other accounts |
//! | name | what a payer moves money under only once: the UETR of a payment, or the own id of a return together with its payment |
//!
//! Invariants: a fee never changes who pays whom; the order and the size of postings never tell a fee from a payee; names never change,
//! because the ledger stores them.

use std::collections::BTreeMap;

use tercet_proto::canonical::{Hash, PostingView, sha256};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

/// The bytes under which a payer moves money once.
pub type Name = [u8; 16];

/// Whether a reference tells its transaction from others. ISO 20022 writes NOTPROVIDED for one that is absent.
pub fn is_given(reference: &str) -> bool {
    !matches!(reference, "" | "NOTPROVIDED")
}

/// Whether two references are equal. None: one of them is absent.
pub fn agrees(one: &str, other: &str) -> Option<bool> {
    (is_given(one) && is_given(other)).then_some(one == other)
}

/// What the POSTs of one payment have in common beside their hold: the UETR, or else the TxId, or else the end-to-end id.
pub fn strongest_reference(ids: &v1::References) -> &str {
    [&*ids.uetr, &ids.transaction_id, &ids.end_to_end_id].into_iter().find(|id| is_given(id)).unwrap_or("")
}

/// Gives a POST the references and the payload that only its hold has.
pub fn inherit(post: &mut v1::Entry, hold: &v1::Entry) {
    if post.payload.is_empty() {
        post.payload = hold.payload.clone();
    }
    if let Some(held) = &hold.references {
        post.references.get_or_insert_default().fill_from(held.clone());
    }
}

/// Whether an entry that links to a hold is found by the hold's references.
pub fn resolves_hold(kind: Kind) -> bool {
    matches!(kind, Kind::Post | Kind::Void)
}

/// The id of a return, which is its `instruction_id` unless that is copied from the entry that it links to, or from that entry's hold.
pub fn return_id<'a>(own: &'a str, of_payment: &[&str]) -> Option<&'a str> {
    (is_given(own) && !of_payment.contains(&own)).then_some(own)
}

fn name(parts: &[&str]) -> Name {
    let hash = sha256(parts.join("\0").as_bytes());
    std::array::from_fn(|at| hash[at])
}

/// The name of a return with this [`return_id`]. `payment` has the inherited references of the entry that it links to.
///
/// A UETR stands for the root, so the name also holds for the PAYMENT that salvage books in place of a POST.
pub fn return_name(id: &str, root_key: &str, payment: &v1::References) -> Name {
    let root = if payment.uetr.is_empty() { root_key } else { "" };
    name(&["return", root, strongest_reference(payment), id])
}

/// The name of a payment is the 16 bytes of its UETR. An entry that is only a fee has its own, so it never stands in a payment's way.
pub fn payment_name(uetr: &str, is_fee: bool) -> Name {
    let digits = uetr.bytes().filter_map(|digit| char::from(digit).to_digit(16));
    if is_fee {
        name(&["fee", uetr])
    } else {
        digits.fold(0, |sum, it| sum << 4 | u128::from(it)).to_be_bytes()
    }
}

/// What an account is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Bank,
    Fees,
    Other,
}

/// The sum of an entry's postings to one side of an account, in one currency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Party<'a> {
    /// The account's participant, or else its own name.
    pub bank: &'a str,
    pub account: &'a str,
    pub purpose: Purpose,
    pub currency: [u8; 3],
    pub amount: u128,
}

/// Who pays whom in one entry. A side without a bank has its other accounts in that place.
#[derive(Debug, Clone, Default)]
pub struct Parties<'a> {
    pub payers: Vec<Party<'a>>,
    pub payees: Vec<Party<'a>>,
    /// The debited accounts of no bank, from which a payee's money may have come, too.
    other_sources: Vec<Party<'a>>,
    /// Each credit by itself. One may be the payment, and another to the same account a fee that the payee earns.
    single_credits: Vec<Party<'a>>,
}

fn total<'p, 'a: 'p>(parties: impl IntoIterator<Item = &'p Party<'a>>, currency: [u8; 3]) -> u128 {
    parties.into_iter().filter(|party| party.currency == currency).map(|party| party.amount).sum()
}

impl<'a> Parties<'a> {
    /// `owner` gives the participant and the purpose of an account.
    pub fn new(
        postings: impl Iterator<Item = PostingView<'a>>,
        owner: impl Fn(&'a str) -> (&'a str, Purpose),
    ) -> Self {
        let (mut debits, mut credits, mut single_credits) = (Vec::<Party<'a>>::new(), Vec::new(), Vec::new());
        for PostingView { side, currency, amount, account } in postings {
            let (bank, purpose) = owner(account);
            let party = Party { bank, account, purpose, currency, amount: amount.into() };
            single_credits.extend((side != Side::Debit).then_some(party));
            let sums = if side == Side::Debit { &mut debits } else { &mut credits };
            match sums.iter_mut().find(|sum| (sum.account, sum.currency) == (account, currency)) {
                Some(sum) => sum.amount += party.amount,
                None => sums.push(party),
            }
        }
        let is_bank = |party: &Party<'_>| party.purpose == Purpose::Bank;
        let (payees, fees): (Vec<_>, Vec<_>) = credits.into_iter().partition(is_bank);
        let (debited_banks, mut other_sources): (Vec<_>, Vec<_>) = debits.into_iter().partition(is_bank);
        let kept = |fee: &Party<'_>| {
            let passed_on =
                other_sources.iter().filter(|it| (it.account, it.purpose) == (fee.account, Purpose::Other));
            fee.amount.saturating_sub(total(passed_on, fee.currency))
        };
        let pays_only_fees = |debit: &Party<'_>| {
            let of_bank = debited_banks.iter().filter(|other| other.bank == debit.bank);
            // A bank that is debited alone, and is paid in another currency, changes money.
            let has_other_payer = debited_banks.iter().any(|other| other.bank != debit.bank);
            payees
                .iter()
                .any(|it| it.bank == debit.bank && (has_other_payer || it.currency == debit.currency))
                && total(of_bank, debit.currency)
                    <= fees.iter().filter(|fee| fee.currency == debit.currency).map(kept).sum()
        };
        let mut payers = Vec::from_iter(debited_banks.iter().filter(|debit| !pays_only_fees(debit)).copied());
        if payers.is_empty() {
            payers.extend(other_sources.first().or(debited_banks.first()));
        }
        other_sources.retain(|source| source.purpose == Purpose::Other);
        Self { payers, payees: if payees.is_empty() { fees } else { payees }, other_sources, single_credits }
    }

    /// The same for an entry as clients have it.
    pub fn of_entry(entry: &'a v1::Entry, owner: impl Fn(&'a str) -> (&'a str, Purpose)) -> Self {
        let view = |posting: &'a v1::Posting| PostingView {
            side: posting.side(),
            currency: posting.currency.as_bytes().try_into().unwrap_or_default(),
            amount: posting.amount.unsigned_abs(),
            account: &posting.account,
        };
        Self::new(entry.postings.iter().map(view), owner)
    }

    /// The payees whose credits are the payment. Where no bank is paid, these are neither accounts that collect fees, nor those that
    /// pass everything on.
    pub fn receivers(&self) -> Vec<Party<'a>> {
        let is_receiver = |payee: &&Party<'_>| {
            let passed_on = self.other_sources.iter().filter(|source| source.account == payee.account);
            payee.purpose != Purpose::Fees && total(passed_on, payee.currency) < payee.amount
        };
        let receivers = Vec::from_iter(self.payees.iter().filter(is_receiver).copied());
        if receivers.is_empty() { self.payees.clone() } else { receivers }
    }

    /// The amount of the payment in each currency.
    pub fn amount(&self) -> BTreeMap<[u8; 3], i128> {
        let mut sums = BTreeMap::new();
        for Party { currency, amount, .. } in self.receivers() {
            let sum: &mut i128 = sums.entry(currency).or_default();
            *sum = sum.saturating_add_unsigned(amount);
        }
        sums
    }

    /// Whether the entry credits only accounts that are declared to collect fees.
    pub fn is_fee(&self) -> bool {
        !self.payees.is_empty() && self.payees.iter().all(|payee| payee.purpose == Purpose::Fees)
    }

    /// Whether the entry credits such an account and no bank. With a further credit it may be a fee or a payment, and counts as both.
    pub fn may_be_fee(&self) -> bool {
        self.payees.iter().any(|payee| payee.purpose == Purpose::Fees)
    }

    /// The payers from which a payee may have its money, and whether the entry tells that it has.
    pub fn payers_of(&self, payee: &Party<'_>) -> (Vec<Party<'a>>, bool) {
        let may_pay = |it: &&Party<'_>| it.currency == payee.currency && it.account != payee.account;
        let sources = self.payers.iter().chain(&self.other_sources).filter(may_pay);
        let payees = self.payees.iter().filter(|other| other.currency == payee.currency);
        let is_certain = only_bank(sources).or(only_bank(payees)).is_some();
        (self.payers.iter().filter(may_pay).copied().collect(), is_certain)
    }

    /// Whether a bank pays in both entries. A fee is compared only with fees.
    pub fn has_payer_of(&self, other: &Parties<'_>) -> bool {
        (self.is_fee() == other.is_fee() || self.may_be_fee() && other.may_be_fee())
            && self.payers.iter().any(|own| other.payers.iter().any(|payer| payer.bank == own.bank))
    }

    /// Whether a bank is paid in both entries.
    pub fn has_payee_of(&self, other: &Parties<'_>) -> bool {
        self.payees.iter().any(|own| other.payees.iter().any(|payee| payee.bank == own.bank))
    }

    /// Whether a bank is paid in both entries, and they agree on the amount before or after fees.
    pub fn pays_like(&self, other: &Parties<'_>) -> bool {
        let theirs = other.amounts();
        self.has_payee_of(other) && self.amounts().iter().any(|amount| theirs.contains(amount))
    }

    /// What each payer pays, and what each payee gets in all and by each posting.
    fn amounts(&self) -> Vec<(Side, &'a str, [u8; 3], u128)> {
        let paid = self.payers.iter().map(|it| (Side::Debit, it.bank, it.currency, it.amount));
        let singly = self
            .single_credits
            .iter()
            .filter(|it| self.payees.iter().any(|payee| payee.account == it.account));
        let got = self.credits().into_iter().chain(singly.map(|it| ((it.bank, it.currency), it.amount)));
        paid.chain(got.map(|((bank, currency), amount)| (Side::Credit, bank, currency, amount))).collect()
    }

    fn credits(&self) -> BTreeMap<(&'a str, [u8; 3]), u128> {
        let mut sums = BTreeMap::new();
        self.payees.iter().for_each(|it| *sums.entry((it.bank, it.currency)).or_default() += it.amount);
        sums
    }

    /// A hash of the payees, their amounts and the key that a return links to. Entries of one request share a name only if it differs.
    pub fn effect(&self, linked_key: &str) -> Hash {
        let mut bytes = linked_key.as_bytes().to_vec();
        for ((bank, currency), amount) in self.credits() {
            bytes.extend([&[0][..], &currency, &amount.to_le_bytes(), bank.as_bytes()].concat());
        }
        sha256(&bytes)
    }
}

/// Whether it depends on what its accounts are for, who pays how much to whom in an entry.
pub fn is_compound(entry: &v1::Entry) -> bool {
    entry.postings.len() > 2
        && matches!(entry.kind(), Kind::Payment | Kind::Hold | Kind::Post | Kind::Reversal)
}

/// The bank of some parties, if they have exactly one.
pub fn only_bank<'p, 'a: 'p>(parties: impl IntoIterator<Item = &'p Party<'a>>) -> Option<&'a str> {
    let mut banks = parties.into_iter().map(|party| party.bank);
    banks.next().filter(|first| banks.all(|bank| bank == *first))
}

#[cfg(test)]
mod tests;
