//! Takeovers on one real node, which has pledged to one. The other nodes are silent.

use std::collections::BTreeMap;
use std::future::pending;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use futures::future::{BoxFuture, ready};
use tercet_datadir::log::durable;
use tercet_proto::refusal::Cause;
use tercet_proto::topology::Topology;
use tercet_storage::disk::SimDisk;
use tercet_storage::index::Index;
use tercet_storage::{LogOptions, LogRecord, SegmentLog};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::*;
use crate::clock::now_us;
use crate::epoch::{Keeper, Loss, Survivor};
use crate::proof::{Proof, ProofSink};
use crate::raft::network::carrier::{CarriedAnswers, Carrier};
use crate::raft::network::transport::Transport;
use crate::replica::{Parts, Reports};
use crate::topology_truth::Truth;

const OWN: u64 = 5;

/// What the node does not do itself: it stores its state, and nobody answers its messages.
struct Beside {
    state: Mutex<State>,
    /// How many nodes were asked to pledge.
    asked: AtomicUsize,
}

/// Calls that nobody answers.
macro_rules! unanswered {
    ($($name:ident($request:ty) -> $answer:ty;)*) => {
        $(fn $name(&self, _: u64, _: $request) -> BoxFuture<'static, Result<$answer, String>> {
            Box::pin(pending())
        })*
    };
}

impl Carrier for Beside {
    fn header(&self, to_node: u64, group: u32) -> v1::Header {
        v1::Header { from_node: OWN, to_node, group, ..Default::default() }
    }

    fn vote(
        &self,
        _: u64,
        _: v1::PeerVoteRequest,
        _: bool,
    ) -> BoxFuture<'static, Result<v1::PeerVoteResponse, String>> {
        Box::pin(pending())
    }

    fn pledge(&self, _: u64, _: v1::PledgeRequest) -> BoxFuture<'static, Result<v1::PledgeResponse, String>> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        Box::pin(ready(Err("cut off".into())))
    }

    fn in_reach_of(&self, _: u64) -> BoxFuture<'static, Result<Vec<u64>, String>> {
        Box::pin(pending())
    }

    fn accept_answer(&self, _: u64, _: Option<&v1::Header>) -> Result<(), String> {
        Ok(())
    }

    fn silence(&self) -> Duration {
        OPEN_PATIENCE
    }

    unanswered! {
        transfer_leader(v1::PeerTransferRequest) -> v1::PeerTransferResponse;
        hello(v1::HelloRequest) -> v1::HelloResponse;
        fetch_records(v1::FetchRecordsRequest) -> v1::FetchRecordsResponse;
        compare(v1::PeerCompareRequest) -> v1::PeerCompareResponse;
        append_entries(mpsc::UnboundedReceiver<v1::PeerAppendRequest>) -> CarriedAnswers;
    }
}

impl Keeper for Beside {
    fn state(&self) -> State {
        self.state.lock().expect("a state").clone()
    }

    fn keep(&self, state: State) -> std::io::Result<()> {
        *self.state.lock().expect("a state") = state;
        Ok(())
    }

    fn raise_floor(&self, _group: u32, _index: u64) -> std::io::Result<()> {
        Ok(())
    }

    fn floor(&self, _group: u32) -> u64 {
        0
    }

    fn cluster_id(&self) -> Option<[u8; 16]> {
        Some([7; 16])
    }
}

impl ProofSink for Beside {
    fn keep(&self, _: u32, _: &Proof) -> std::io::Result<()> {
        Ok(())
    }

    fn kept(&self, _: u32) -> Option<Proof> {
        None
    }
}

impl Reports for Beside {
    fn event(&self, _: u32, _: &str, _: String) {}

    fn fail(&self, why: String) {
        panic!("the node fails: {why}");
    }
}

fn options() -> LogOptions {
    LogOptions { segment_bytes: 256 * 1024, batch_limit_bytes: 64 * 1024, ..LogOptions::default() }
}

/// A takeover by the node and node 4, which gives this up.
fn chosen(losses: &[Loss]) -> Record {
    Record {
        cluster_id: [7; 16],
        follows: Epoch::FIRST,
        made_at_us: 0,
        survivors: [4, OWN].map(|node| Survivor { node, incarnation: 1 }).to_vec(),
        lost_zones: Vec::new(),
        left_out: Vec::new(),
        groups: Vec::new(),
        losses: losses.to_vec(),
        confirmed_by: Vec::new(),
    }
}

/// A node with two groups that has pledged to this takeover, first to node 4 and then to itself.
async fn pledged_node(disk: SimDisk, losses: &[Loss]) -> (Arc<Replica>, Arc<Beside>) {
    let state = State::FIRST.pledge(chosen(losses), (1, 4)).expect("a member may pledge");
    let state = state.pledge(chosen(losses), (2, OWN)).expect("a greater ballot");
    let beside = Arc::new(Beside { state: Mutex::new(state), asked: AtomicUsize::new(0) });
    let mut topology = Topology::default_on(20_000).expect("the default topology");
    topology.cluster.groups = 2;
    let (log, _) = SegmentLog::open(Box::new(disk), options()).expect("a log");
    let replica = Replica::start(Parts {
        node_id: OWN,
        name: "c1".into(),
        incarnation: 1,
        topology: Truth::new(Path::new(""), topology, None, false).expect("a topology"),
        log,
        index: Arc::new(Index::in_memory()),
        ledgers: BTreeMap::new(),
        proofs: beside.clone(),
        peers: Transport::Carried(beside.clone()),
        clock: Arc::new(now_us),
        free_bytes: Arc::new(|| None),
        reports: beside.clone(),
        epochs: beside.clone(),
    });
    (replica.await.expect("the node starts"), beside)
}

/// A disk with ten entries in each group, of which these are damaged.
async fn damaged_disk(damaged: &[(u32, u64)]) -> SimDisk {
    let disk = SimDisk::new(1);
    let text = |group: u32, index: u64| format!("group {group}, entry {index}").into_bytes();
    let (log, _) = SegmentLog::open(Box::new(disk.clone()), options()).expect("a log");
    for (group, index) in (0..10).flat_map(|index| [(0, index), (1, index)]) {
        let record = LogRecord { index, term: 1, leader: 1, tag: 1, payload: text(group, index).into() };
        durable(|done| log.append(group, vec![record], done)).await.expect("written");
    }
    log.close();
    for text in damaged.iter().map(|(group, index)| text(*group, *index)) {
        let of = |segment| {
            let bytes = disk.image(segment)?;
            Some((segment, bytes.windows(text.len()).position(|found| found == text)?))
        };
        let (segment, at) = (0..4).find_map(of).expect("it is in the log");
        disk.damage(segment, |bytes| bytes[at] ^= 1);
    }
    disk
}

/// Regression: the disk had lost more in another group by the restart, so nothing was given up. But only the first damaged group was looked at, and
/// the answer was to restart the node, each time.
///
/// Regression: the damage had to be exactly what people had accepted. If a sector became readable again, or another survivor was damaged earlier, the
/// takeover could neither go on nor be taken back.
#[tokio::test]
async fn who_goes_on_is_told_what_nobody_has_accepted_yet() {
    let loss = |group, after| Loss { group, after };
    let restart = (Cause::RestartNeeded, None);
    let accept = |group, after| (Cause::LossNotAccepted, Some((group, after)));
    // damaged entries, what people have accepted, what they are told, what they have to accept
    let rows = [
        (vec![(0, 5)], vec![loss(0, 4)], restart, vec![loss(0, 4)]),
        (vec![(0, 5), (1, 3)], vec![loss(0, 4)], accept("1", "2"), vec![loss(0, 4), loss(1, 2)]),
        (vec![(0, 5)], vec![loss(0, 2)], restart, vec![loss(0, 2)]),
        (vec![(0, 5)], vec![loss(0, 7)], accept("0", "4"), vec![loss(0, 4)]),
    ];
    for (damaged, accepted, told, needed) in rows {
        let (node, _) = pledged_node(damaged_disk(&damaged).await, &accepted).await;
        let refused = logs::survey(&node).await.expect_err("the log is damaged");
        let fact = |key| refused.metadata.get(key).map(String::as_str);
        let said = (refused.cause().expect("a cause"), fact("group").zip(fact("after_index")));
        assert_eq!(said, told, "{damaged:?}, {accepted:?}: {refused}");
        assert_eq!(logs::judge_losses(&node, &needed), Ok(()), "{damaged:?}, {accepted:?}");
        let more = needed.iter().map(|loss| Loss { after: loss.after - 1, ..*loss }).collect::<Vec<_>>();
        assert!(logs::judge_losses(&node, &more).is_err(), "more than is necessary");
        let pledged = node.epochs.state().pledge(chosen(&needed), (3, OWN));
        assert!(pledged.is_ok(), "{damaged:?}, {accepted:?}: {pledged:?}");
    }
}

/// Regression: a survivor that was only slow to answer was asked to pledge, and stopped although it served.
#[tokio::test]
async fn who_gives_up_stops_no_node_that_is_silent() {
    let (node, beside) = pledged_node(SimDisk::new(1), &[]).await;
    let told = abort(&node).await.expect_err("node 4 may have fixed the takeover").to_string();
    assert!(told.contains("b2 may have fixed the takeover"), "{told}");
    assert_eq!(beside.asked.load(Ordering::Relaxed), 0);
}

/// Regression: the time for an election ran from the beginning of the request. After a slow takeover nothing was left of it, and people were told that
/// none was under way.
#[tokio::test]
async fn the_time_for_an_election_begins_when_the_epoch_is_open() {
    let (node, beside) = pledged_node(SimDisk::new(1), &[]).await;
    let begun = Instant::now();
    tokio::time::pause();
    let opens = async {
        sleep(ELECTION_PATIENCE * 2).await;
        // The disk works in real time.
        tokio::time::resume();
        Keeper::keep(&*beside, State::FIRST).expect("stored");
        node.let_go().await.expect("the groups start");
        tokio::time::pause();
    };
    let (told, ()) = tokio::join!(opened(&node), opens);
    let told = told.expect_err("nobody votes").to_string();
    assert!(told.contains("no takeover is under way"), "{told}");
    assert!(begun.elapsed() >= ELECTION_PATIENCE * 3, "{:?}", begun.elapsed());
}
