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
    /// The names that it had before they became its aliases.
    former_names: &'a [String],
    /// The bank that it has been a part of, and the seq at which that ended.
    former_parent: Option<(&'a str, u64)>,
}

impl<'a> Bank<'a> {
    fn new(journal: &'a Journal, name: &'a str, account: &'a str, currency: [u8; 3], amount: u128) -> Self {
        let (former_names, former_parent) =
            (journal.accounts.former_names(name), journal.accounts.former_parent(name, account));
        Self { name, account, currency, amount, former_names, former_parent }
    }

    /// The names under which it may have claims, its own first.
    pub(super) fn spellings(&self) -> impl Iterator<Item = Spelling<'a>> + use<'a> {
        let other = |name, until| Spelling { name, is_present: false, until };
        std::iter::once(Spelling { name: self.name, is_present: true, until: None })
            .chain(self.former_names.iter().map(move |name| other(name.as_str(), None)))
            .chain(self.former_parent.map(|(name, seq)| other(name, Some(seq))))
    }
}

type Banks<'a> = SmallVec<Bank<'a>, 2>;

/// The payers and the payees. The usual entry has one of each, and needs no memory.
pub(super) fn banks<'a>(journal: &'a Journal, entry: &EntryView<'a>) -> [Banks<'a>; 2] {
    let of_posting = |posting: PostingView<'a>| {
        let (accounts, PostingView { account, currency, amount, .. }) = (&journal.accounts, posting);
        let name = position_participant(journal, &posting)
            .map_or_else(|| accounts.owner(account).0, |name| accounts.aliases().participant(name));
        Bank::new(journal, name, account, currency, amount.into())
    };
    if entry.postings().len() == 2 {
        return [Side::Debit, Side::Credit]
            .map(|side| entry.postings().filter(|it| it.side == side).map(of_posting).collect());
    }
    let parties = parties(journal, entry);
    [parties.payers, parties.payees].map(|side| {
        side.into_iter().map(|it| Bank::new(journal, it.bank, it.account, it.currency, it.amount)).collect()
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
