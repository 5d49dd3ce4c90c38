//! Reads what the accounts of listed entries are for. That tells the amount of a payment from its fees and its other legs.

use std::collections::{BTreeMap, BTreeSet};

use tercet_ledger::payment::{Parties, Purpose, is_compound};
use tercet_ledger::records::fee_marking;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;

use super::Content;
use crate::reader::{Problem, Reader, together, unless};

/// One load looks up so many accounts at most.
const LOOKUPS: usize = 200;

/// By journal and account.
#[derive(Debug, Clone, Default)]
pub(crate) struct Purposes(pub(crate) BTreeMap<(String, String), Purpose>);

impl Purposes {
    /// Those that a view needs. What `kept` has is not read again, and what cannot be read is left out.
    pub(crate) async fn read(reader: &Reader, content: &Content, kept: Option<&Self>) -> Self {
        let mut needed = BTreeSet::new();
        for (journal, entries) in lists(content) {
            let compound = entries.iter().flat_map(|stored| &stored.entry).filter(|entry| is_compound(entry));
            let postings = compound.flat_map(|entry| &entry.postings);
            needed.extend(postings.map(|posting| (journal.name.clone(), posting.account.clone())));
        }
        let mut known = kept.cloned().unwrap_or_default().0;
        known.retain(|key, _| needed.remove(key));
        let look_up = |key: (String, String)| async move {
            purpose(reader, &key.0, &key.1).await.map(|purpose| (key, purpose))
        };
        known.extend(
            together(needed.into_iter().take(LOOKUPS).map(look_up).collect()).await.into_iter().flatten(),
        );
        Self(known)
    }

    /// The amount of an entry in each currency. None: an account that it depends on was not read.
    pub(crate) fn amount(&self, journal: &str, entry: &v1::Entry) -> Option<BTreeMap<[u8; 3], i128>> {
        let purpose = |account: &str| match is_compound(entry) {
            true => self.0.get(&(journal.to_owned(), account.to_owned())).copied(),
            false => Some(Purpose::Other),
        };
        let is_known = entry.postings.iter().all(|posting| purpose(&posting.account).is_some());
        let owner = |account| (account, purpose(account).unwrap_or(Purpose::Other));
        is_known.then(|| Parties::of_entry(entry, owner).amount())
    }
}

/// The entries that a view lists, with their journals.
fn lists(content: &Content) -> Vec<(&v1::Journal, &[v1::StoredEntry])> {
    match content {
        Content::Entries(journal, entries) => vec![(journal, entries)],
        Content::Span(journal, Ok(span)) => vec![(journal, &span.entries)],
        Content::Entry(voucher) => vec![(&voucher.journal, &voucher.trail)],
        Content::Search(search) => {
            let found = search.journals.iter().map(|found| (&found.journal, &found.entries[..]));
            found.chain(search.voucher.iter().map(|voucher| (&voucher.journal, &voucher.trail[..]))).collect()
        }
        _ => Vec::new(),
    }
}

async fn purpose(reader: &Reader, journal: &str, account: &str) -> Result<Purpose, Problem> {
    Ok(if role(reader, journal, fee_marking(account)).await? != Role::Unspecified {
        Purpose::Fees
    } else if role(reader, journal, account.to_owned()).await? == Role::Position {
        Purpose::Bank
    } else {
        Purpose::Other
    })
}

async fn role(reader: &Reader, journal: &str, account: String) -> Result<Role, Problem> {
    let request =
        v1::GetAccountRequest { journal: journal.to_owned(), account, consistency: reader.consistency() };
    let found =
        unless(Reason::AccountNotFound, reader.client.get_account(request).await.map_err(Problem::from))?;
    Ok(found.and_then(|account| account.rule).map_or(Role::Unspecified, |rule| rule.role()))
}

#[cfg(test)]
mod tests {
    use v1::posting::Side;

    use super::*;

    #[test]
    fn a_payment_with_two_legs_has_an_amount_once_its_accounts_are_known() {
        let legs = [("wallet", Side::Debit), ("pool", Side::Credit), ("A", Side::Debit), ("B", Side::Credit)];
        let posting = |(account, side): (&str, Side)| v1::Posting {
            account: account.into(),
            side: side.into(),
            amount: 50,
            currency: "CNY".into(),
        };
        let entry = |legs: &[(&str, Side)]| v1::Entry {
            kind: v1::entry::Kind::Payment.into(),
            postings: legs.iter().copied().map(posting).collect(),
            ..Default::default()
        };
        let (mut purposes, amount) = (Purposes::default(), Some([(*b"CNY", 50)].into()));
        assert_eq!(purposes.amount("j", &entry(&legs[2..])), amount);
        for (account, _) in legs {
            assert_eq!(purposes.amount("j", &entry(&legs)), None);
            let purpose = if account.len() == 1 { Purpose::Bank } else { Purpose::Other };
            purposes.0.insert(("j".into(), account.into()), purpose);
        }
        assert_eq!(purposes.amount("j", &entry(&legs)), amount);
    }
}
