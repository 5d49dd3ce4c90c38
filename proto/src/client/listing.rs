//! Listings of a journal's state, page by page, with the seq that each page shows.
//!
//! Invariant: a listing counts as one moment only if that is known.

use super::router::Prefer;
use super::run::Call;
use super::{Client, ClientError, ledger};
use crate::limits::{MAX_ACCOUNT_PAGE, MAX_BALANCE_PAGE, MAX_HOLD_PAGE};
use crate::v1;

/// The rows of all pages. The journal may grow between two pages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing<T> {
    /// The rows, in the order of the pages.
    pub rows: Vec<T>,
    /// Of each page: the seq that it shows, and the number of its rows.
    pages: Vec<(u64, usize)>,
    is_one_moment: bool,
}

impl<T> Listing<T> {
    /// Adds a page. Seq 0: the node has not said it.
    pub fn push_page(&mut self, seq: u64, rows: Vec<T>) {
        self.is_one_moment =
            self.pages.last().is_none_or(|(last, _)| self.is_one_moment && seq != 0 && seq == *last);
        self.pages.push((seq, rows.len()));
        self.rows.extend(rows);
    }

    /// Whether all rows show the journal after the same entry. Otherwise balances and positions need not sum to zero.
    #[must_use]
    pub const fn is_one_moment(&self) -> bool {
        self.is_one_moment
    }

    /// The lowest and the highest seq of the pages. None: a node has not said it.
    #[must_use]
    pub fn seqs(&self) -> Option<(u64, u64)> {
        let seqs = self.pages.iter().map(|(seq, _)| *seq);
        seqs.clone().min().filter(|lowest| *lowest > 0).zip(seqs.max())
    }

    /// Each row with the seq of its page.
    pub fn with_seqs(&self) -> impl Iterator<Item = (&T, u64)> {
        self.rows.iter().zip(self.pages.iter().flat_map(|(seq, count)| std::iter::repeat_n(*seq, *count)))
    }
}

fn linearizable(journal: &str) -> Call<'_> {
    Call::read(Some(journal), Prefer::for_consistency(v1::Consistency::Linearizable))
}

impl Client {
    /// Like [`Client::balances`], with the seqs of the pages.
    pub async fn balance_listing(
        &self,
        journal: &str,
        account: Option<&str>,
    ) -> Result<Listing<v1::Balance>, ClientError> {
        let mut request = v1::GetBalancesRequest {
            journal: journal.to_owned(),
            account: account.unwrap_or_default().to_owned(),
            page_size: MAX_BALANCE_PAGE,
            ..Default::default()
        };
        let mut listing = Listing::default();
        loop {
            let page = self.balances_page(request.clone()).await?;
            listing.push_page(page.as_of_seq, page.balances);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(listing);
            }
        }
    }

    /// Like [`Client::accounts`], with the seqs of the pages.
    pub async fn account_listing(
        &self,
        journal: &str,
        participant: Option<&str>,
    ) -> Result<Listing<v1::Account>, ClientError> {
        let mut request = v1::ListAccountsRequest {
            journal: journal.to_owned(),
            participant: participant.unwrap_or_default().to_owned(),
            page_size: MAX_ACCOUNT_PAGE,
            ..Default::default()
        };
        let mut listing = Listing::default();
        loop {
            let send = |channel, request| async move { ledger(channel).list_accounts(request).await };
            let page = self.run(linearizable(journal), request.clone(), send).await?;
            listing.push_page(page.as_of_seq, page.accounts);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(listing);
            }
        }
    }

    /// Like [`Client::holds`], with the seqs of the pages.
    pub async fn hold_listing(
        &self,
        journal: &str,
        account: Option<&str>,
    ) -> Result<Listing<v1::Hold>, ClientError> {
        let mut request = v1::ListHoldsRequest {
            journal: journal.to_owned(),
            account: account.unwrap_or_default().to_owned(),
            page_size: MAX_HOLD_PAGE,
            ..Default::default()
        };
        let mut listing = Listing::default();
        loop {
            let send = |channel, request| async move { ledger(channel).list_holds(request).await };
            let page = self.run(linearizable(journal), request.clone(), send).await?;
            listing.push_page(page.as_of_seq, page.holds);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(listing);
            }
        }
    }

    /// Like [`Client::positions`], with the seqs of the pages. They are of one moment if the session got no entry between them.
    pub async fn position_listing(
        &self,
        journal: &str,
        session: u32,
    ) -> Result<(v1::Session, Listing<v1::Position>), ClientError> {
        let mut request = v1::GetPositionsRequest {
            journal: journal.to_owned(),
            session,
            page_size: MAX_BALANCE_PAGE,
            ..Default::default()
        };
        let (mut listing, mut first_entries) = (Listing::default(), None);
        loop {
            let send = |channel, request| async move { ledger(channel).get_positions(request).await };
            let page = self.run(linearizable(journal), request.clone(), send).await?;
            let session = page.session.unwrap_or_default();
            listing.push_page(page.as_of_seq, page.positions);
            listing.is_one_moment = *first_entries.get_or_insert(session.entries) == session.entries;
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok((session, listing));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_one_moment_only_if_they_name_the_same_seq() {
        for (seqs, is_one_moment, range) in [
            (&[7][..], true, Some((7, 7))),
            (&[0], true, None),
            (&[7, 7], true, Some((7, 7))),
            (&[7, 9, 9], false, Some((7, 9))),
            (&[0, 0], false, None),
        ] {
            let mut listing = Listing::default();
            seqs.iter().for_each(|seq| listing.push_page(*seq, vec![*seq; 2]));
            assert_eq!((listing.is_one_moment(), listing.seqs()), (is_one_moment, range), "{seqs:?}");
            assert_eq!(listing.with_seqs().filter(|(row, seq)| *row == seq).count(), 2 * seqs.len());
        }
    }
}
