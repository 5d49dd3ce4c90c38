//! The payers and payees of an entry, and the names under which each may have claims.

use smallvec::SmallVec;
use tercet_proto::canonical::{EntryView, PostingView};
use tercet_proto::v1::posting::Side;

use crate::ledger::journal::Journal;
use crate::ledger::rules::references::{parties, position_participant};

/// A payer or a payee.
#[derive(Clone, Copy)]
pub(super) struct Bank<'a> {
    pub(super) name: &'a str,
    pub(super) account: &'a str,
    pub(super) currency: [u8; 3],
    pub(super) amount: u128,
}

type Banks<'a> = SmallVec<Bank<'a>, 2>;

/// The payers and the payees. The usual entry has one of each, and needs no memory.
pub(super) fn banks<'a>(journal: &'a Journal, entry: &EntryView<'a>) -> [Banks<'a>; 2] {
    let of_posting = |posting: PostingView<'a>| {
        let (accounts, PostingView { account, currency, amount, .. }) = (&journal.accounts, posting);
        let name = position_participant(journal, &posting)
            .map_or_else(|| accounts.owner(account).0, |name| accounts.aliases().participant(name));
        Bank { name, account, currency, amount: amount.into() }
    };
    if entry.postings().len() == 2 {
        return [Side::Debit, Side::Credit]
            .map(|side| entry.postings().filter(|it| it.side == side).map(of_posting).collect());
    }
    let parties = parties(journal, entry);
    [parties.payers, parties.payees].map(|side| {
        let banks = side.into_iter();
        banks
            .map(|it| Bank { name: it.bank, account: it.account, currency: it.currency, amount: it.amount })
            .collect()
    })
}

/// A name under which a bank may have claims.
#[derive(Clone, Copy)]
pub(super) struct Spelling<'a> {
    pub(super) name: &'a str,
    pub(super) is_present: bool,
    /// The bank has been a part of the one with this name only before this seq, so that another may have made the claim.
    pub(super) until: Option<u64>,
}

/// The bank's own name first.
pub(super) fn spellings<'a>(journal: &'a Journal, bank: &Bank<'a>) -> SmallVec<Spelling<'a>, 2> {
    let other = |name, until| Spelling { name, is_present: false, until };
    let mut all = SmallVec::from([Spelling { name: bank.name, is_present: true, until: None }]);
    all.extend(journal.accounts.former_names(bank.name).iter().map(|name| other(name.as_str(), None)));
    all.extend(
        journal.accounts.former_parent(bank.name, bank.account).map(|(name, seq)| other(name, Some(seq))),
    );
    all
}
