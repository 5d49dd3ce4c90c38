//! Asks the voters what their logs hold, and answers such questions.
//!
//! Invariants: every node of the topology is asked, because any of them may have become a voter and may know the newest members; a
//! node that does not answer in time counts as not heard; an answer about a leader's log is read in one go, and the leadership is
//! checked before and after.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures::future::join_all;
use tercet_datadir::log::not_read;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_storage::{self as storage, LogPoint, LogRecord, SegmentLog};

use super::WANTED_AT_ONCE;
use super::judge::{Answer, Held, Why};
use crate::placement::Electorate;
use crate::raft::codec::decode_vote;
use crate::raft::electorate;
use crate::replica::Replica;

/// How long a voter may take to answer, and for each piece of its answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// Limit for the entries in one answer. An answer contains at least one entry.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// One wanted entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) index: u64,
    /// None: any entry at this index.
    pub(super) term: Option<u64>,
}

/// The answers of the other nodes.
pub(super) struct Survey {
    answers: BTreeMap<u64, v1::FetchRecordsResponse>,
    voters: Electorate,
    own: u64,
}

fn request(
    replica: &Replica,
    to: u64,
    group: u32,
    wanted: &[Wanted],
    vouched_by: Option<LogPoint>,
) -> v1::FetchRecordsRequest {
    let wanted = wanted.iter().map(|wanted| v1::WantedRecord { index: wanted.index, term: wanted.term });
    v1::FetchRecordsRequest {
        header: Some(replica.params.peers.header(to, group)),
        wanted: wanted.collect(),
        vouched_by: vouched_by.map(|point| v1::PeerLogId { term: point.term, index: point.index }),
    }
}

async fn ask(
    replica: &Replica,
    to: u64,
    request: v1::FetchRecordsRequest,
) -> Option<v1::FetchRecordsResponse> {
    let answer = replica.params.peers.fetch_records(to, request, PATIENCE).await;
    answer.inspect_err(|why| tracing::debug!(peer = to, why, "records not fetched")).ok()
}

fn record_of(fetched: &v1::FetchedRecord) -> Option<LogRecord> {
    let entry = fetched.entry.as_ref()?;
    let tag = u8::try_from(entry.tag).ok()?;
    Some(LogRecord {
        index: entry.index,
        term: entry.term,
        leader: fetched.leader,
        tag,
        payload: entry.payload.clone(),
    })
}

/// A leader, and the term that it leads. Within that term it only appends to its log, so answers that it gives as its leader go together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) node: u64,
    pub(super) term: u64,
    /// The last index of its log.
    pub(super) last: u64,
}

/// What a node answered about one entry.
fn held_of(fetched: &v1::FetchedRecord) -> Held {
    match fetched.held() {
        v1::fetched_record::Held::Intact => record_of(fetched).map_or(Held::Unknown, Held::Intact),
        v1::fetched_record::Held::Absent => Held::Absent,
        _ => Held::Unknown,
    }
}

/// The intact entries that a leader's answer begins with. None: it does not tell whether the leader holds the first one, or the node does
/// not lead `term` any more, and its log may have changed.
fn records_of_leader(
    answer: &v1::FetchRecordsResponse,
    term: u64,
    wanted: &[Wanted],
) -> Option<Vec<LogRecord>> {
    if answer.leads_term != term || matches!(held_of(answer.records.first()?), Held::Unknown) {
        return None;
    }
    let is_wanted = |record: &LogRecord, wanted: &Wanted| {
        record.index == wanted.index && wanted.term.is_none_or(|term| term == record.term)
    };
    let records = answer.records.iter().zip(wanted);
    let intact =
        records.map_while(|(fetched, wanted)| record_of(fetched).filter(|record| is_wanted(record, wanted)));
    Some(intact.collect())
}

/// What a peer holds intact of committed entries, in the order of `wanted`. One whose term is not known counts only if the peer's
/// log holds `voucher`. None: the peer does not answer.
pub(super) async fn intact_at(
    replica: &Replica,
    peer: u64,
    group: u32,
    wanted: &[Wanted],
    voucher: Option<LogPoint>,
) -> Option<Vec<Option<LogRecord>>> {
    let answer = ask(replica, peer, request(replica, peer, group, wanted, voucher)).await?;
    let intact = |(fetched, wanted): (&v1::FetchedRecord, &Wanted)| {
        let is_it = |record: &LogRecord| wanted.term.map_or(answer.vouched, |term| term == record.term);
        record_of(fetched).filter(|record| record.index == wanted.index && is_it(record))
    };
    Some(answer.records.iter().zip(wanted).map(intact).collect())
}

impl Survey {
    /// Asks every other node.
    pub(super) async fn of(
        replica: &Replica,
        group: u32,
        wanted: &[Wanted],
        vouched_by: Option<LogPoint>,
    ) -> Self {
        let own = replica.params.node_id;
        let others = replica.params.known.iter().map(|place| place.node_id).filter(|other| *other != own);
        let answers = join_all(others.map(|other| async move {
            let request = request(replica, other, group, wanted, vouched_by);
            ask(replica, other, request).await.map(|answer| (other, answer))
        }));
        let answers: BTreeMap<_, _> = answers.await.into_iter().flatten().collect();
        let told = answers.values().map(|answer| electorate::from_wire(answer.members.as_ref()));
        // A group whose members no node knows still has its first ones.
        let first = Electorate::first(replica.params.voters.iter().map(|voter| voter.node_id));
        let voters = told.fold(replica.electorate(group).newest(first), Electorate::newest);
        Self { answers, voters, own }
    }

    /// The voter sets whose majorities count, according to the newest membership heard.
    pub(super) const fn voters(&self) -> &Electorate {
        &self.voters
    }

    /// The intact entries of a leader's log, up to the first that it does not hold. None: it does not answer as the leader of that
    /// term, or cannot tell whether it holds the first one.
    pub(super) async fn of_leader(
        replica: &Replica,
        group: u32,
        leader: Leader,
        wanted: &[Wanted],
    ) -> Option<Vec<LogRecord>> {
        let request = request(replica, leader.node, group, wanted, None);
        records_of_leader(&ask(replica, leader.node, request).await?, leader.term, wanted)
    }

    /// Whether every other voter answered.
    pub(super) fn all_answered(&self) -> bool {
        self.voters
            .everybody()
            .into_iter()
            .all(|voter| voter == self.own || self.answers.contains_key(&voter))
    }

    /// What each node answered about the `at`-th wanted entry.
    pub(super) fn answers_about(&self, at: usize) -> Vec<Answer> {
        let about = |(node, answer): (&u64, &v1::FetchRecordsResponse)| {
            Some(Answer {
                node: *node,
                held: held_of(answer.records.get(at)?),
                vote_term: answer.vote_term,
                leads_term: answer.leads_term,
                vouched: answer.vouched,
            })
        };
        self.answers.iter().filter_map(about).collect()
    }

    /// A leader of a term not below `term`.
    pub(super) fn leader(&self, term: u64) -> Option<Leader> {
        let leads = |answer: &&v1::FetchRecordsResponse| answer.leads_term > 0 && answer.leads_term >= term;
        let leading = self.answers.iter().filter(|(_, answer)| leads(answer) && !answer.damaged);
        let (node, answer) = leading.max_by_key(|(_, answer)| answer.leads_term)?;
        let last = answer.last.as_ref().map_or(0, |last| last.index);
        Some(Leader { node: *node, term: answer.leads_term, last })
    }

    /// Why no leader can tell yet how the log went on. While this node's vote is lost, only all others together know the present term.
    pub(super) fn why_no_leader(&self, is_vote_lost: bool) -> Why {
        if is_vote_lost && !self.all_answered() { Why::NeedsOthers } else { Why::NeedsLeader }
    }

    /// The highest term in which an answering node has voted.
    pub(super) fn highest_vote_term(&self) -> u64 {
        self.answers.values().map(|answer| answer.vote_term.max(answer.leads_term)).max().unwrap_or(0)
    }
}

impl fmt::Display for Survey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let others: Vec<u64> =
            self.voters.everybody().into_iter().filter(|voter| *voter != self.own).collect();
        let heard = others.iter().filter(|voter| self.answers.contains_key(voter)).map(u64::to_string);
        let heard: Vec<String> = heard.collect();
        write!(f, "{} of {} other voters answer: {}", heard.len(), others.len(), heard.join(", "))
    }
}

/// Answers a peer with this node's copies of the entries that the peer has lost.
///
/// # Errors
/// GROUP_NOT_FOUND, more than [`WANTED_AT_ONCE`] entries wanted, or the log cannot be read.
pub fn answer(
    replica: &Replica,
    request: &v1::FetchRecordsRequest,
) -> Result<v1::FetchRecordsResponse, Refusal> {
    let group = request.header.as_ref().map_or(0, |header| header.group);
    if group >= replica.groups.count() {
        let why = format!("there is no group {group}; this cluster has {}", replica.groups.count());
        return Err(Refusal::new(Reason::GroupNotFound, "header.group", why));
    }
    if request.wanted.len() > WANTED_AT_ONCE {
        let why = format!("{} are more than {WANTED_AT_ONCE}", request.wanted.len());
        return Err(Refusal::new(Reason::RequestMalformed, "wanted", why));
    }
    let log = replica.log();
    let leads_before = leads_term(replica, group);
    // Told as it was before: an entry that is missing now may still come if the vote for a later term follows only then.
    let voted_before = vote_term(log, group);
    let holds_voucher = || {
        request.vouched_by.as_ref().is_some_and(|point| {
            log.point(group, point.index) == Some(LogPoint { term: point.term, index: point.index })
        })
    };
    let vouched_before = holds_voucher();
    let mut records = Vec::with_capacity(request.wanted.len());
    let mut bytes = 0;
    for wanted in &request.wanted {
        let held = log.held(group, wanted.index, wanted.term);
        // If the log is short of descriptors, the whole request fails: the node must not answer whether it holds the entry.
        let held = held.map_err(|error| not_read(&error))?;
        let record = fetched(held);
        bytes += record.entry.as_ref().map_or(0, |entry| entry.payload.len());
        if bytes > ANSWER_BYTES_MAX && !records.is_empty() {
            break;
        }
        records.push(record);
    }
    let damaged = log.is_damaged(group);
    let state = log.state(group);
    let led = [leads_before, leads_term(replica, group)];
    Ok(v1::FetchRecordsResponse {
        header: request.header.as_ref().map(|header| replica.params.peers.header(header.from_node, group)),
        records,
        vote_term: voted_before,
        leads_term: led_throughout(led, vote_term(log, group)),
        last: state
            .last
            .filter(|_| !damaged)
            .map(|point| v1::PeerLogId { term: point.term, index: point.index }),
        vouched: vouched_before && holds_voucher(),
        damaged,
        members: electorate::to_wire(&replica.electorate(group)),
    })
}

fn fetched(held: storage::Held) -> v1::FetchedRecord {
    use v1::fetched_record::Held;
    let only = |held: Held| v1::FetchedRecord { held: held.into(), ..Default::default() };
    match held {
        storage::Held::Intact(record) => v1::FetchedRecord {
            held: Held::Intact.into(),
            leader: record.leader,
            entry: Some(v1::PeerLogEntry {
                term: record.term,
                index: record.index,
                tag: record.tag.into(),
                payload: record.payload,
            }),
        },
        storage::Held::Absent => only(Held::Absent),
        storage::Held::Faulty => only(Held::Faulty),
        storage::Held::Purged => only(Held::Purged),
    }
}

pub(super) fn vote_term(log: &SegmentLog, group: u32) -> u64 {
    let vote = log.state(group).vote;
    vote.and_then(|bytes| decode_vote(&bytes).ok()).map_or(0, |vote| vote.leader_id.term)
}

/// The term that this node led before and after it looked into its log; 0: none. A deposed leader has voted in a later term before its
/// log changes, but openraft reports that it does not lead any more only afterwards.
fn led_throughout([before, after]: [u64; 2], vote_term: u64) -> u64 {
    if before == after && vote_term == after { after } else { 0 }
}

/// The term that this node leads now; 0: none.
fn leads_term(replica: &Replica, group: u32) -> u64 {
    replica.groups.get(group).ok().and_then(|running| running.leading_term()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a node copied the lost end of its log from a leader that was deposed meanwhile. What it had copied was truncated there
    /// and replaced, and the rest came from the new log: it acknowledged entries that it did not hold.
    #[test]
    fn only_a_leader_of_the_same_term_continues_the_copy() {
        let record = LogRecord { index: 7, term: 3, leader: 1, tag: 1, payload: "entry".into() };
        let wanted = [Wanted { index: 7, term: None }, Wanted { index: 8, term: None }];
        let records = vec![fetched(storage::Held::Intact(record.clone())), fetched(storage::Held::Absent)];
        let answer = |leads_term| v1::FetchRecordsResponse {
            records: records.clone(),
            leads_term,
            ..Default::default()
        };
        assert_eq!(records_of_leader(&answer(5), 5, &wanted), Some(vec![record]));
        for leads_term in [0, 6] {
            assert_eq!(records_of_leader(&answer(leads_term), 5, &wanted), None);
        }
        assert_eq!(led_throughout([5, 5], 5), 5);
        for (led, vote_term) in [([5, 0], 5), ([0, 5], 5), ([5, 5], 6), ([0, 0], 5)] {
            assert_eq!(led_throughout(led, vote_term), 0, "{led:?} {vote_term}");
        }
    }

    /// Regression: the leader's copy of an entry was damaged, and that looked as if it had none. The node that asked dropped its own intact
    /// copy, which may have been the last one.
    #[test]
    fn a_leader_whose_copy_is_damaged_does_not_say_that_it_has_none() {
        let record = LogRecord { index: 7, term: 3, leader: 1, tag: 1, payload: "entry".into() };
        let wanted = [Wanted { index: 7, term: Some(3) }];
        let cases = [
            (Some(storage::Held::Intact(record.clone())), Some(vec![record.clone()])),
            (Some(storage::Held::Intact(LogRecord { term: 4, ..record })), Some(vec![])),
            (Some(storage::Held::Absent), Some(vec![])),
            (Some(storage::Held::Faulty), None),
            (Some(storage::Held::Purged), None),
            (None, None),
        ];
        for (held, expected) in cases {
            let records = held.clone().map(fetched).into_iter().collect();
            let answer = v1::FetchRecordsResponse { records, leads_term: 5, ..Default::default() };
            assert_eq!(records_of_leader(&answer, 5, &wanted), expected, "{held:?}");
        }
    }

    /// Regression: while the vote is lost, no leader counts before all others have answered. A node that waited for a dead voter said that
    /// it waited for a leader, although there was one.
    #[test]
    fn who_has_lost_its_vote_waits_for_all_others_before_a_leader() {
        let survey = |answering: &[u64]| Survey {
            answers: answering.iter().map(|node| (*node, v1::FetchRecordsResponse::default())).collect(),
            voters: Electorate::first(1..=3),
            own: 1,
        };
        assert_eq!(survey(&[2]).why_no_leader(true), Why::NeedsOthers);
        assert_eq!(survey(&[2, 3]).why_no_leader(true), Why::NeedsLeader);
        assert_eq!(survey(&[2]).why_no_leader(false), Why::NeedsLeader);
    }

    /// A node that lacks a damaged entry counts towards dropping it, so one whose copy is damaged, too, must not look like that.
    #[test]
    fn a_copy_that_is_damaged_is_not_absent() {
        let record = LogRecord { index: 7, term: 3, leader: 1, tag: 1, payload: "entry".into() };
        let cases = [
            (storage::Held::Intact(record.clone()), Held::Intact(record)),
            (storage::Held::Absent, Held::Absent),
            (storage::Held::Faulty, Held::Unknown),
            (storage::Held::Purged, Held::Unknown),
        ];
        for (held, expected) in cases {
            let answer = v1::FetchRecordsResponse { records: vec![fetched(held)], ..Default::default() };
            let survey = Survey { answers: [(2, answer)].into(), voters: Electorate::first(1..=3), own: 1 };
            assert_eq!(survey.answers_about(0)[0].held, expected);
        }
    }
}
