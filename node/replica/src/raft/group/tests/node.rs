//! A group on one real node. The test plays a former leader. The other nodes vote for this one, and answer only what the test does.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, ready};
use tercet_proto::canonical::JournalSettings;
use tercet_proto::topology::Topology;
use tercet_proto::v1;
use tercet_storage::disk::SimDisk;
use tercet_storage::index::Index;
use tercet_storage::{LogOptions, SegmentLog};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::clock::now_us;
use crate::epoch::{Keeper, State};
use crate::ledger::{Command, ProposalBuilder, ProposalHeader, Rebirth};
use crate::placement::Class;
use crate::proof::{Proof, ProofSink};
use crate::raft::codec::entry_to_wire;
use crate::raft::group::Group;
use crate::raft::network::carrier::{CarriedAnswers, Carrier};
use crate::raft::network::transport::Transport;
use crate::raft::types::{Entry, EntryPayload, Membership, Proposal, log_id};
use crate::replica::{Parts, Replica, Reports};
use crate::topology_truth::Truth;

/// Longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Everything around the node.
struct Surroundings {
    floor: AtomicU64,
    sent: mpsc::UnboundedSender<Sent>,
}

/// An append request of the node.
struct Sent {
    to: u64,
    request: v1::PeerAppendRequest,
    stream: mpsc::UnboundedSender<Result<v1::PeerAppendResponse, String>>,
}

impl Sent {
    /// Answers as a node without a log does, but takes no entries.
    fn answer_as_empty(&self) {
        if let Some(prev) = self.request.prev {
            let result = Some(v1::peer_append_response::Result::Conflict(prev));
            drop(self.stream.send(Ok(v1::PeerAppendResponse { result, ..Default::default() })));
        } else if self.request.entries.is_empty() {
            self.accept();
        }
    }

    fn accept(&self) {
        let last = self.request.entries.last().map(|it| v1::PeerLogId { term: it.term, index: it.index });
        let log_id = last.or(self.request.prev);
        let result =
            Some(v1::peer_append_response::Result::Matched(v1::PeerMatched { log_id, incarnation: 0 }));
        drop(self.stream.send(Ok(v1::PeerAppendResponse { result, ..Default::default() })));
    }
}

macro_rules! unanswered {
    ($($name:ident($request:ty) -> $answer:ty;)*) => {
        $(fn $name(&self, _: u64, _: $request) -> BoxFuture<'static, Result<$answer, String>> {
            Box::pin(pending())
        })*
    };
}

impl Carrier for Surroundings {
    fn header(&self, to_node: u64, group: u32) -> v1::Header {
        v1::Header { to_node, group, ..Default::default() }
    }

    fn vote(
        &self,
        _: u64,
        request: v1::PeerVoteRequest,
        _: bool,
    ) -> BoxFuture<'static, Result<v1::PeerVoteResponse, String>> {
        Box::pin(ready(Ok(v1::PeerVoteResponse { vote: request.vote, granted: true, ..Default::default() })))
    }

    fn append_entries(
        &self,
        to: u64,
        mut requests: mpsc::UnboundedReceiver<v1::PeerAppendRequest>,
    ) -> BoxFuture<'static, Result<CarriedAnswers, String>> {
        let (sent, (stream, answers)) = (self.sent.clone(), mpsc::unbounded_channel());
        tokio::spawn(async move {
            while let Some(request) = requests.recv().await {
                drop(sent.send(Sent { to, request, stream: stream.clone() }));
            }
        });
        Box::pin(ready(Ok(answers)))
    }

    fn in_reach_of(&self, _: u64) -> BoxFuture<'static, Result<Vec<u64>, String>> {
        Box::pin(pending())
    }

    fn accept_answer(&self, _: u64, _: Option<&v1::Header>) -> Result<(), String> {
        Ok(())
    }

    fn silence(&self) -> Duration {
        TIMEOUT
    }

    unanswered! {
        transfer_leader(v1::PeerTransferRequest) -> v1::PeerTransferResponse;
        hello(v1::HelloRequest) -> v1::HelloResponse;
        pledge(v1::PledgeRequest) -> v1::PledgeResponse;
        fetch_records(v1::FetchRecordsRequest) -> v1::FetchRecordsResponse;
        compare(v1::PeerCompareRequest) -> v1::PeerCompareResponse;
    }
}

impl Keeper for Surroundings {
    fn state(&self) -> State {
        State::FIRST
    }

    fn keep(&self, _: State) -> io::Result<()> {
        Ok(())
    }

    fn raise_floor(&self, _: u32, index: u64) -> io::Result<()> {
        self.floor.fetch_max(index, Ordering::Relaxed);
        Ok(())
    }

    fn floor(&self, _: u32) -> u64 {
        self.floor.load(Ordering::Relaxed)
    }

    fn cluster_id(&self) -> Option<[u8; 16]> {
        None
    }
}

impl ProofSink for Surroundings {
    fn keep(&self, _: u32, _: &Proof) -> io::Result<()> {
        Ok(())
    }

    fn kept(&self, _: u32) -> Option<Proof> {
        None
    }
}

impl Reports for Surroundings {
    fn event(&self, _: u32, _: &str, _: String) {}

    fn fail(&self, why: String) {
        panic!("the node fails: {why}");
    }
}

fn topology() -> Topology {
    Topology::default_on(20_000).expect("the default topology")
}

/// Starts an empty node. Returns its group, and the append requests that it sends.
async fn start(node_id: u64) -> (Arc<Group>, mpsc::UnboundedReceiver<Sent>) {
    let (sent, requests) = mpsc::unbounded_channel();
    let around = Arc::new(Surroundings { floor: AtomicU64::new(0), sent });
    let (log, _) = SegmentLog::open(Box::new(SimDisk::new(1)), LogOptions::default()).expect("a log");
    let replica = Replica::start(Parts {
        node_id,
        name: format!("n{node_id}"),
        incarnation: 1,
        topology: Truth::new(Path::new(""), topology(), None, false).expect("a topology"),
        log,
        index: Arc::new(Index::in_memory()),
        ledgers: BTreeMap::new(),
        proofs: around.clone(),
        peers: Transport::Carried(around.clone()),
        clock: Arc::new(now_us),
        free_bytes: Arc::new(|| None),
        reports: around.clone(),
        epochs: around,
    });
    (replica.await.expect("the node starts").group_zero().expect("its group runs"), requests)
}

fn members(voters: &[u64], learners: &[u64]) -> EntryPayload {
    let voters: BTreeSet<u64> = voters.iter().copied().collect();
    EntryPayload::Membership(Membership::new_with_defaults(vec![voters], learners.iter().copied()))
}

fn proposal(commands: &[Command]) -> EntryPayload {
    let mut builder = ProposalBuilder::new(ProposalHeader { leader: 2, ..ProposalHeader::default() });
    commands.iter().for_each(|command| builder.push(command).expect("a command"));
    EntryPayload::Normal(Proposal(builder.finish()))
}

/// Node 2 sends its whole log as the leader of term 1. Returns when the group has applied what is committed.
async fn follow(group: &Group, log: &[EntryPayload], committed: u64) {
    let entry = |(index, payload): (u64, &EntryPayload)| {
        let entry = Entry { log_id: log_id(index.min(1), index), payload: payload.clone() };
        entry_to_wire(entry).expect("an entry")
    };
    let request = v1::PeerAppendRequest {
        vote: Some(v1::PeerVote { term: 1, voted_for: Some(2), committed: true }),
        entries: (0..).zip(log).map(entry).collect(),
        committed: Some(v1::PeerLogId { term: 1, index: committed }),
        ..Default::default()
    };
    group.handle_append(Box::new(request)).await.expect("an answer");
    let mut applied = group.state.applied();
    let is_applied = timeout(TIMEOUT, applied.wait_for(|applied| *applied >= committed)).await.is_ok();
    assert!(is_applied, "entry {committed} is not applied");
}

/// Without a floor, node 5 could stand for election by the first membership, in which its id was that of another directory.
#[tokio::test]
async fn an_empty_node_gets_its_floor_from_a_leader_that_has_not_committed_anything() {
    let log = [
        members(&[1, 2, 3, 4, 5], &[]),
        EntryPayload::Blank,
        members(&[1, 2, 3, 4], &[]),
        members(&[1, 2, 3, 4], &[5]),
        EntryPayload::Blank,
        EntryPayload::Blank,
    ];
    for (what, heard, floor) in
        [("the commit that it has heard", 4, 4), ("the last membership but one", 1, 2)]
    {
        let (leader, mut sent) = start(1).await;
        follow(&leader, &log, heard).await;
        leader.raft.trigger().elect(false).await.expect("Raft runs");
        let mut request = v1::PeerAppendRequest::default();
        while request.entries.is_empty() || request.prev.is_some() {
            let next = timeout(TIMEOUT, sent.recv()).await.expect("it is elected").expect("a request");
            if next.to == 5 {
                next.answer_as_empty();
                request = next.request;
            }
        }
        // A slow line delivers the first entry alone.
        request.entries.truncate(1);

        let (empty, _) = start(5).await;
        empty.handle_append(Box::new(request)).await.expect("an answer");
        assert_eq!((empty.params.epochs.floor(0), empty.is_copied()), (floor, false), "{what}");
    }
}

/// What is kept beside a ledger must hide neither a new journal nor a rebirth that names another group.
#[tokio::test]
async fn a_journals_group_and_class_follow_the_ledger() {
    let (cluster_id, journals) = ([9; 16], vec![("j".to_owned(), 2)]);
    let rebirth = Rebirth { cluster_id, topology: topology().agreed(), access: None, journals };
    let wanted = v1::CreateJournalRequest {
        name: "j".into(),
        currencies: vec![v1::Currency { code: "CZK".into(), digits: Some(2) }],
        default_class: v1::DurabilityClass::Geo.into(),
        business_date: "2026-01-05".into(),
        ..Default::default()
    };
    let create = Command::CreateJournal(JournalSettings::from_request(&wanted).expect("settings"));
    let log = [
        members(&[2, 3, 4], &[1]),
        EntryPayload::Blank,
        proposal(&[Command::AdoptJournal { name: "j".into(), group: 0 }, create]),
        proposal(&[Command::Rebirth(Box::new(rebirth))]),
    ];
    let (zero, _) = start(1).await;
    for (committed, group, class) in
        [(1, None, Class::City), (2, Some(0), Class::Geo), (3, Some(2), Class::Geo)]
    {
        follow(&zero, &log, committed).await;
        let ask = || (zero.mapped_group("j"), zero.class_of_journal("j"));
        assert_eq!([ask(), ask()], [(group, class); 2], "after entry {committed}");
    }
}

/// A leader wakes from a pause with answers in its sockets. They say nothing about who leads by now.
#[tokio::test]
async fn answers_to_earlier_requests_confirm_no_read() {
    let (leader, mut sent) = start(1).await;
    follow(&leader, &[members(&[1, 2, 3, 4, 5], &[]), EntryPayload::Blank], 1).await;
    let (is_writing, mut unread) = (Cell::new(false), BTreeMap::<u64, Sent>::new());
    let write = async {
        loop {
            if leader.linearizable_point(None, TIMEOUT).await.is_ok() {
                is_writing.set(true);
                let EntryPayload::Normal(entry) =
                    proposal(&[Command::AdoptJournal { name: "j".into(), group: 0 }])
                else {
                    return;
                };
                drop(leader.raft.client_write(entry).await);
            } else if !leader.is_leader() {
                leader.raft.trigger().elect(false).await.expect("Raft runs");
                drop(leader.raft.wait(Some(Duration::from_secs(1))).current_leader(1, "elected").await);
            }
        }
    };
    let hold_answers = async {
        while unread.len() < 4 {
            let next = sent.recv().await.expect("a request");
            if is_writing.get() && !next.request.entries.is_empty() {
                unread.entry(next.to).or_insert(next);
            } else if !unread.values().any(|held| held.stream.same_channel(&next.stream)) {
                next.accept();
            }
        }
    };
    tokio::select! {
        biased;
        () = hold_answers => {}
        _ = timeout(TIMEOUT, write) => panic!("the entry is not sent to every follower"),
    }
    // Two answers commit the entry. The other two are read when the news of that commit has left.
    let wake = async {
        [2, 3].iter().for_each(|node| unread.remove(node).expect("an answer").accept());
        while let Some(next) = sent.recv().await {
            let tells_commit = |_: &u64, held: &mut Sent| {
                held.stream.same_channel(&next.stream) && next.request.committed == next.request.prev
            };
            unread.extract_if(.., tells_commit).for_each(|(_, held)| held.accept());
        }
    };
    tokio::select! {
        biased;
        point = leader.linearizable_point(None, TIMEOUT) => assert!(point.is_err(), "a read at {point:?}"),
        () = wake => panic!("the node has ended"),
    }
}
