//! Asks every node for its own hash of a frozen date, and counts the answers.
//!
//! Invariants: no node answers for another one; only voters count; once a majority agrees, the others get a limited time.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tercet_proto::canonical::DayRecord;
use tercet_proto::client::{Client, ClientError, Progress};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tokio::time::{Instant, sleep, timeout_at};

use crate::common::exit::{Exit, Failure};
use crate::common::output::{hex, printable};
use crate::common::views::{gather, is_member, leader_of};

/// How long a node may be unreachable or lag while its answer is needed for a majority.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two questions to a node that lags.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A member of the journal's group, with its latest answer.
struct Member {
    name: String,
    endpoint: String,
    is_voter: bool,
    /// Whether it answered when it was last asked. Only such a node is waited for beyond the majority.
    is_expected: bool,
    /// Its record, or why there is none.
    answer: Result<DayRecord, String>,
}

/// What a majority of the voters computes.
#[derive(Debug)]
pub(super) struct Agreement {
    pub(super) record: DayRecord,
    /// The nodes that compute it, too.
    pub(super) agreed: Vec<String>,
    /// The others, each with what it computes, or why it gives no hash.
    pub(super) different: Vec<(String, String)>,
    pub(super) silent: Vec<(String, String)>,
}

/// The members of a journal's group.
pub(super) struct Members(Vec<Member>);

impl Members {
    /// Finds them. After a takeover, only the leader knows who votes.
    pub(super) async fn of(client: &Client, group: u32) -> Result<Self, Failure> {
        let views = gather(client).await?;
        let voters = leader_of(&views, group).map(|(_, status)| &status.voter_ids);
        let members = views.iter().filter(|view| is_member(&views, group, view.info.id)).map(|view| Member {
            name: view.info.name.clone(),
            endpoint: client.endpoint_of(&view.info),
            is_voter: voters.map_or(view.info.is_voter(), |voters| voters.contains(&view.info.id)),
            is_expected: view.status.is_ok() || voters.is_none(),
            answer: Err(String::new()),
        });
        Ok(Self(members.collect()))
    }

    /// Asks all of them. `wait`: how long the others may take once a majority agrees.
    pub(super) async fn ask(
        &mut self,
        client: &Client,
        request: &v1::GetDayRequest,
        wait: Duration,
        progress: Progress<'_>,
    ) -> Result<Agreement, Failure> {
        let (mut asked, mut awaited) = (FuturesUnordered::new(), BTreeSet::new());
        for (at, member) in self.0.iter_mut().enumerate() {
            let endpoint = member.endpoint.clone();
            asked.push(async move { (at, own_record(client, &endpoint, request, progress).await) });
            awaited.extend(member.is_expected.then_some(at));
            member.answer = Err("it has not answered in time".to_owned());
        }
        let mut deadline = None;
        while deadline.is_none() || !awaited.is_empty() {
            let next = match deadline {
                None => asked.next().await,
                Some(deadline) => timeout_at(deadline, asked.next()).await.ok().flatten(),
            };
            let Some((at, answer)) = next else { break };
            awaited.remove(&at);
            self.0[at].answer = answer;
            deadline = deadline.or_else(|| self.majority().map(|_| Instant::now() + wait));
        }
        self.0.iter_mut().for_each(|member| member.is_expected = member.answer.is_ok());
        self.count()
    }

    fn majority(&self) -> Option<&DayRecord> {
        let voters = || self.0.iter().filter(|member| member.is_voter);
        let records = || voters().filter_map(|member| member.answer.as_ref().ok());
        records().find(|record| records().filter(|other| other == record).count() > voters().count() / 2)
    }

    fn count(&self) -> Result<Agreement, Failure> {
        let told = |member: &Member| match &member.answer {
            Ok(record) => hex(&record.hash()),
            Err(why) => printable(why),
        };
        let Some(record) = self.majority() else {
            let hashes = self.0.iter().filter(|member| member.answer.is_ok()).map(told);
            let exit = if BTreeSet::from_iter(hashes).len() > 1 { Exit::Verification } else { Exit::Failed };
            let lines: Vec<String> =
                self.0.iter().map(|one| format!("{}: {}", one.name, told(one))).collect();
            let why = format!("no majority of the voters gives the same day hash\n{}", lines.join("\n"));
            return Err(Failure::new(exit, why));
        };
        let (mut agreed, mut different, mut silent) = (Vec::new(), Vec::new(), Vec::new());
        for member in &self.0 {
            match &member.answer {
                Ok(own) if own == record => agreed.push(member.name.clone()),
                Ok(_) => different.push((member.name.clone(), told(member))),
                Err(_) => silent.push((member.name.clone(), told(member))),
            }
        }
        Ok(Agreement { record: record.clone(), agreed, different, silent })
    }
}

/// The record that one node computes. The date is known to be frozen, so a node that says otherwise lags.
async fn own_record(
    client: &Client,
    endpoint: &str,
    request: &v1::GetDayRequest,
    progress: Progress<'_>,
) -> Result<DayRecord, String> {
    let client = client.only(endpoint, NODE_TIMEOUT).map_err(|error| error.to_string())?;
    let request = v1::GetDayRequest { consistency: v1::Consistency::Local.into(), ..request.clone() };
    let give_up = Instant::now() + NODE_TIMEOUT;
    let lags = [Reason::DayOpen, Reason::DayNotFound, Reason::JournalNotFound, Reason::LevelRefused];
    loop {
        match client.day(&request, progress).await {
            Ok(answer) => {
                return DayRecord::parse(&answer.day.unwrap_or_default().record)
                    .map_err(|error| error.to_string());
            }
            Err(ClientError::Refused(refusal))
                if lags.contains(&refusal.reason) && Instant::now() < give_up =>
            {
                sleep(POLL_INTERVAL).await;
            }
            Err(error) => return Err(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tercet_proto::canonical::BusinessDate;

    use super::*;

    /// A letter stands for a record and `-` for no answer. Learners come after a blank.
    fn members(answers: &str) -> Members {
        let record = |letter: u8| DayRecord {
            journal_hash: [0; 32],
            date: BusinessDate::parse("2026-01-05").unwrap(),
            previous_day_hash: [0; 32],
            booked: letter.into(),
            refused: 0,
            rows: 0,
            entries_root: [0; 32],
            balances_root: [0; 32],
            first_seq: 1,
            cutoff_seq: 1,
            frozen_seq: 1,
            chain_before: [0; 32],
            chain_after: [0; 32],
            sessions: Vec::new(),
        };
        let member = |(at, letter): (usize, u8)| Member {
            name: at.to_string(),
            endpoint: String::new(),
            is_voter: !answers[..at].contains(' '),
            is_expected: true,
            answer: if letter == b'-' { Err("down".into()) } else { Ok(record(letter)) },
        };
        Members(answers.bytes().enumerate().filter(|(_, letter)| *letter != b' ').map(member).collect())
    }

    #[test]
    fn a_majority_of_all_voters_must_give_the_same_record() {
        for (answers, counted) in [
            ("aaaaa", Ok((b'a', [5, 0, 0]))),
            ("ba-aa", Ok((b'a', [3, 1, 1]))),
            ("a b-", Ok((b'a', [1, 1, 1]))),
            ("aa---", Err(Exit::Failed)),
            ("aa--", Err(Exit::Failed)),
            ("a-- aa", Err(Exit::Failed)),
            ("aabb-", Err(Exit::Verification)),
        ] {
            let sizes =
                |of: Agreement| (of.record.booked, [of.agreed.len(), of.different.len(), of.silent.len()]);
            let found = members(answers).count().map(sizes).map_err(|failure| failure.exit);
            assert_eq!(found, counted.map(|(letter, sizes)| (u64::from(letter), sizes)), "{answers}");
        }
    }
}
