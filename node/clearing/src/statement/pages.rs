//! Reads the pages of one statement, and the counterparties that they lack.

use tercet_proto::client::{Client, ClientError, Progress};
use tercet_proto::v1;
use tokio::sync::OnceCell;

use crate::counterparties::{self, banks_with_fees, is_missing};
use crate::participants::Banks;

pub(super) struct Reader<'a> {
    client: &'a Client,
    request: v1::GetStatementRequest,
    waiting: Progress<'a>,
    /// Read once, so that a page has the same counterparties each time. None: no account collects fees.
    banks: OnceCell<Option<Banks>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(client: &'a Client, request: v1::GetStatementRequest, waiting: Progress<'a>) -> Self {
        Self { client, request, waiting, banks: OnceCell::new() }
    }

    /// The first page has an empty token. Any other can be read again, and has the same postings then.
    pub(super) async fn page(&self, token: &str) -> Result<v1::GetStatementResponse, ClientError> {
        let request = v1::GetStatementRequest { page_token: token.to_owned(), ..self.request.clone() };
        self.client.statement_page(&request, self.waiting).await
    }

    /// Names the payer or payee of the lines whose entries have a fee. Returns whether any line has changed.
    pub(super) async fn add_counterparties(
        &self,
        lines: &mut [v1::StatementLine],
    ) -> Result<bool, ClientError> {
        if !lines.iter().any(is_missing) {
            return Ok(false);
        }
        let journal = &self.request.journal;
        match self.banks.get_or_try_init(|| banks_with_fees(self.client, journal)).await? {
            Some(banks) => counterparties::complete(self.client, journal, banks, lines).await,
            None => Ok(false),
        }
    }
}
