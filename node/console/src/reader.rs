//! Reads journals from one node, and says why that has failed.

use futures::{StreamExt, TryStreamExt};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;

/// How many calls of one page are in flight.
const AT_ONCE: usize = 16;

/// Why something cannot be shown. The texts are the node's or the client's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Problem {
    Refused(Reason, String),
    Unanswered(String),
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused(refusal) => Self::Refused(refusal.reason, refusal.message),
            other => Self::Unanswered(other.to_string()),
        }
    }
}

impl Problem {
    pub(crate) fn is(&self, reason: Reason) -> bool {
        matches!(self, Self::Refused(known, _) if *known == reason)
    }

    /// Whether the viewer may lack a role: to such a viewer a node says that the journal does not exist.
    pub(crate) fn may_be_denial(&self) -> bool {
        self.is(Reason::PermissionDenied) || self.is(Reason::JournalNotFound)
    }

    /// Whether the same question may soon have an answer.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::Refused(reason, _) => {
                reason.retry() == tercet_proto::reason::Retry::SameRequest && !self.may_be_denial()
            }
            Self::Unanswered(_) => true,
        }
    }
}

/// The answer, or None if it is a refusal for this reason.
pub(crate) fn unless<T>(reason: Reason, answer: Result<T, Problem>) -> Result<Option<T>, Problem> {
    match answer {
        Err(problem) if problem.is(reason) => Ok(None),
        other => other.map(Some),
    }
}

/// Runs some calls at a time. The answers come in any order.
pub(crate) async fn together<F: Future>(calls: Vec<F>) -> Vec<F::Output> {
    futures::stream::iter(calls).buffer_unordered(AT_ONCE).collect().await
}

/// A client of one node.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    pub(crate) client: Client,
    /// The node's name if reads show its own copy. None: they are linearizable.
    pub(crate) local: Option<String>,
}

impl Reader {
    pub(crate) fn consistency(&self) -> i32 {
        self.level().into()
    }

    const fn level(&self) -> v1::Consistency {
        if self.local.is_some() { v1::Consistency::Local } else { v1::Consistency::Linearizable }
    }

    pub(crate) async fn journal(&self, name: &str) -> Result<v1::Journal, Problem> {
        Ok(self.client.get_journal(name, self.level()).await?)
    }

    pub(crate) async fn journals(
        &self,
        page: &str,
        page_size: u32,
    ) -> Result<v1::ListJournalsResponse, Problem> {
        let (page_token, consistency) = (page.to_owned(), self.consistency());
        Ok(self
            .client
            .journals_page(&v1::ListJournalsRequest { page_size, page_token, consistency, group: None })
            .await?)
    }

    pub(crate) async fn entry(&self, journal: &str, by: By) -> Result<v1::StoredEntry, Problem> {
        let request =
            v1::GetEntryRequest { journal: journal.into(), by: Some(by), consistency: self.consistency() };
        Ok(self.client.get_entry(request).await?)
    }

    /// Up to `count` entries that end with seq `to`, the newest first.
    pub(crate) async fn newest(
        &self,
        journal: &str,
        to: u64,
        count: u64,
    ) -> Result<Vec<v1::StoredEntry>, Problem> {
        if to == 0 {
            return Ok(Vec::new());
        }
        let request = v1::ReadRequest {
            journal: journal.into(),
            from_seq: to.saturating_sub(count) + 1,
            to_seq: to,
            consistency: self.consistency(),
            ..Default::default()
        };
        let mut entries: Vec<_> = self.client.read(request).try_collect().await?;
        entries.reverse();
        Ok(entries)
    }

    /// A session as the node has it, without a round among the voters: a page shows many. 0: the open one.
    pub(crate) async fn session(&self, journal: &str, number: u32) -> Result<v1::Session, Problem> {
        let consistency = v1::Consistency::Local.into();
        Ok(self
            .client
            .get_session(&v1::GetSessionRequest { journal: journal.into(), number, consistency })
            .await?)
    }

    pub(crate) async fn balances(
        &self,
        journal: &str,
        account: &str,
        page: &str,
        page_size: u32,
    ) -> Result<v1::GetBalancesResponse, Problem> {
        let (journal, account, page_token) = (journal.into(), account.into(), page.into());
        let request = v1::GetBalancesRequest {
            journal,
            account,
            page_size,
            page_token,
            consistency: self.consistency(),
        };
        Ok(self.client.balances_page(request).await?)
    }
}

/// The seq of a journal's newest entry.
pub(crate) fn head(journal: &v1::Journal) -> u64 {
    journal.head.as_ref().map_or(0, |head| head.seq)
}

pub(crate) fn is_systems(journal: &v1::Journal) -> bool {
    journal.name.starts_with(tercet_proto::limits::RESERVED_JOURNAL_PREFIX)
}

pub(crate) fn has_sessions(journal: &v1::Journal) -> bool {
    journal.days() == v1::DaysRule::Sessions
}
