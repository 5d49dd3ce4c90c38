//! What callers are told when leadership moves, and what a leader says of placement, on one real node. The other nodes are played:
//! a test says who of them follows, and who else claims to lead.

use std::collections::BTreeMap;
use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, ready};
use tercet_datadir::epoch::{Keeper, State};
use tercet_datadir::proof::{Proof, ProofSink};
use tercet_program::clock::now_us;
use tercet_proto::canonical::JournalSettings;
use tercet_proto::reason::Reason;
use tercet_proto::submission::Submission;
use tercet_proto::topology::{GeoRegime, Topology};
use tercet_replica::topology_truth::Truth;
use tercet_storage::disk::SimDisk;
use tercet_storage::index::Index;
use tercet_storage::{LogOptions, SegmentLog};
use tokio::sync::{mpsc, watch};

use super::asker::Asker;
use super::service::Service;
use super::*;
use crate::ledger::{Command, PreparedCommand, ProposalView};
use crate::placement::Class;
use crate::raft::group::Group;
use crate::raft::network::carrier::{CarriedAnswers, Carrier};
use crate::raft::network::transport::Transport;
use crate::replica::{Parts, Replica, Reports};

/// The remote node of the default topology. It answers only in tests that say so.
const REMOTE: u64 = 5;
/// Longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// The other nodes: they vote for this one and hold what it sends, except the remote one. `heard` has the number of messages to
/// node 2, and the last one.
#[derive(Default)]
struct Others {
    heard: watch::Sender<(u64, v1::PeerAppendRequest)>,
    /// Whether the remote node holds what it is sent, too.
    has_remote: AtomicBool,
}

/// Calls that nobody answers.
macro_rules! unanswered {
    ($($name:ident($request:ty) -> $answer:ty;)*) => {
        $(fn $name(&self, _: u64, _: $request) -> BoxFuture<'static, Result<$answer, String>> {
            Box::pin(pending())
        })*
    };
}

/// The line to the others.
struct Line(Arc<Others>);

impl Carrier for Line {
    fn header(&self, to_node: u64, group: u32) -> v1::Header {
        v1::Header { from_node: 1, to_node, group, ..Default::default() }
    }

    fn vote(
        &self,
        to_node: u64,
        request: v1::PeerVoteRequest,
        _: bool,
    ) -> BoxFuture<'static, Result<v1::PeerVoteResponse, String>> {
        let granted = v1::PeerVoteResponse { vote: request.vote, granted: true, ..Default::default() };
        Box::pin(ready(if to_node == REMOTE { Err("cut off".into()) } else { Ok(granted) }))
    }

    fn append_entries(
        &self,
        to_node: u64,
        mut requests: mpsc::UnboundedReceiver<v1::PeerAppendRequest>,
    ) -> BoxFuture<'static, Result<CarriedAnswers, String>> {
        let (answers, answered) = mpsc::unbounded_channel();
        let others = self.0.clone();
        tokio::spawn(async move {
            while let Some(request) = requests.recv().await {
                let last =
                    request.entries.last().map(|last| v1::PeerLogId { term: last.term, index: last.index });
                let matched = v1::PeerMatched { log_id: last.or(request.prev), incarnation: 1 };
                if to_node == 2 {
                    others.heard.send_modify(|(count, heard)| (*count, *heard) = (*count + 1, request));
                }
                let result = Some(v1::peer_append_response::Result::Matched(matched));
                if to_node != REMOTE || others.has_remote.load(Ordering::Relaxed) {
                    drop(answers.send(Ok(v1::PeerAppendResponse { result, ..Default::default() })));
                }
            }
        });
        Box::pin(ready(Ok(answered)))
    }

    fn in_reach_of(&self, _: u64) -> BoxFuture<'static, Result<Vec<u64>, String>> {
        Box::pin(pending())
    }

    fn accept_answer(&self, _: u64, _: Option<&v1::Header>) -> Result<(), String> {
        Ok(())
    }

    fn silence(&self) -> Duration {
        PATIENCE
    }

    unanswered! {
        transfer_leader(v1::PeerTransferRequest) -> v1::PeerTransferResponse;
        hello(v1::HelloRequest) -> v1::HelloResponse;
        pledge(v1::PledgeRequest) -> v1::PledgeResponse;
        fetch_records(v1::FetchRecordsRequest) -> v1::FetchRecordsResponse;
        compare(v1::PeerCompareRequest) -> v1::PeerCompareResponse;
    }
}

/// What the node stores besides its log, and whom it tells: nothing and nobody.
struct Nothing;

impl Keeper for Nothing {
    fn state(&self) -> State {
        State::FIRST
    }

    fn keep(&self, _: State) -> std::io::Result<()> {
        Ok(())
    }

    fn raise_floor(&self, _group: u32, _index: u64) -> std::io::Result<()> {
        Ok(())
    }

    fn floor(&self, _group: u32) -> u64 {
        0
    }

    fn cluster_id(&self) -> Option<[u8; 16]> {
        None
    }
}

impl ProofSink for Nothing {
    fn keep(&self, _: u32, _: &Proof) -> std::io::Result<()> {
        Ok(())
    }

    fn kept(&self, _: u32) -> Option<Proof> {
        None
    }
}

impl Reports for Nothing {
    fn event(&self, _: u32, _: &str, _: String) {}

    fn fail(&self, why: String) {
        panic!("the node fails: {why}");
    }
}

/// Forwards appends, and names the node that got the last one. Node 3 refuses them, the others never answer. Of all reads, only the first
/// page of journals is answered.
struct Forwards(watch::Sender<u64>);

impl Forward for Forwards {
    type Refused = Refusal;

    async fn append(
        &self,
        to: u64,
        _: &Caller,
        _: &Submission,
        _: Effect,
    ) -> Forwarded<v1::AppendResponse, Refusal> {
        self.0.send_replace(to);
        match to {
            3 => Err(Unanswered::Refused(Refusal::new(Reason::PlacementUnreachable, "", "a zone is lost"))),
            _ => pending().await,
        }
    }

    async fn create_journal(
        &self,
        _: u64,
        _: u32,
        _: &v1::CreateJournalRequest,
    ) -> Forwarded<v1::Journal, Refusal> {
        pending().await
    }

    async fn ask(&self, to: u64, _: u32, question: Question) -> Forwarded<Answer, Refusal> {
        let Question::Journals(request) = question else { return pending().await };
        // Node 2 leads group 0, and has not heard of the journals of group 1 yet. Node 3 leads that.
        let names = match (to, request.group) {
            (2, None | Some(0)) => &["a", "d"][..],
            (3, Some(1)) => &["b", "c", "e"],
            asked => panic!("{asked:?} is not a group with its leader"),
        };
        let size = request.page_size as usize;
        let journal = |name: &&str| v1::Journal { name: (*name).into(), ..Default::default() };
        let journals = names.iter().take(size).map(journal).collect();
        let next_page_token = if names.len() > size { "more" } else { "" }.into();
        Ok(Answer::Journals(v1::ListJournalsResponse { journals, next_page_token }))
    }
}

impl ForwardBundle for Forwards {
    async fn append_bundle(
        &self,
        _: u64,
        _: &Caller,
        _: v1::PeerBundle,
        _: Effect,
    ) -> Forwarded<v1::PeerBundleAnswer, Refusal> {
        pending().await
    }

    fn message(refused: Refusal) -> v1::Refusal {
        refused.into_message()
    }
}

fn journal(name: &str, class: v1::DurabilityClass) -> v1::CreateJournalRequest {
    v1::CreateJournalRequest {
        name: name.into(),
        currencies: vec![v1::Currency { code: "CZK".into(), digits: Some(2) }],
        default_class: class.into(),
        business_date: "2026-01-05".into(),
        accounts: v1::AccountsRule::Free.into(),
        days: v1::DaysRule::Labels.into(),
        ..Default::default()
    }
}

/// Node 1 of the default topology.
struct Bed {
    replica: Service,
    group: Arc<Group>,
    others: Arc<Others>,
    forwards: Forwards,
    disk: SimDisk,
}

impl Bed {
    async fn new(degrade_after: Duration) -> Self {
        Self::with_groups(1, degrade_after).await
    }

    async fn with_groups(groups: u32, degrade_after: Duration) -> Self {
        let mut topology = Topology::default_on(20_000).expect("the default topology");
        topology.cluster.groups = groups;
        topology.durability.geo_regime = GeoRegime::Adaptive;
        topology.durability.degrade_after_ms = u64::try_from(degrade_after.as_millis()).expect("it is short");
        let disk = SimDisk::new(1);
        let (log, _) = SegmentLog::open(Box::new(disk.clone()), LogOptions::default()).expect("a log");
        let others = Arc::new(Others::default());
        let replica = Replica::start(Parts {
            node_id: 1,
            name: "a1".into(),
            incarnation: 1,
            topology: Truth::new(Path::new(""), topology, None, false).expect("a topology"),
            log,
            index: Arc::new(Index::in_memory()),
            ledgers: BTreeMap::new(),
            proofs: Arc::new(Nothing),
            peers: Transport::Carried(Arc::new(Line(others.clone()))),
            clock: Arc::new(now_us),
            free_bytes: Arc::new(|| None),
            reports: Arc::new(Nothing),
            epochs: Arc::new(Nothing),
        });
        let replica = replica.await.expect("the node starts");
        let group = replica.group_zero().expect("its group runs");
        let replica = Service::new(replica, Arc::new(Forwards(watch::Sender::default())), Arc::new(now_us));
        Self { replica, group, others, forwards: Forwards(watch::Sender::default()), disk }
    }

    /// The node leads, and has journal `j`.
    async fn leading(degrade_after: Duration) -> Self {
        let bed = Self::new(degrade_after).await;
        bed.lead().await;
        bed.create("j", v1::DurabilityClass::City).await;
        bed
    }

    /// Proposes a journal without any rule, because this cluster is never formed.
    async fn create(&self, name: &str, class: v1::DurabilityClass) {
        let settings = JournalSettings::from_request(&journal(name, class));
        let create = PreparedCommand::new(&Command::CreateJournal(settings.expect("settings")));
        let made = self.group.propose(Arc::new(create.expect("a command"))).await;
        assert!(matches!(made, crate::raft::proposer::Proposed::Done { .. }), "{made:?}");
    }

    async fn lead(&self) {
        self.group.initialize(&[1, 2, 3, 4, REMOTE]).await.expect("the group is formed");
        self.group.leadership().wait_for(|now| now.leads).await.expect("it is elected");
    }

    /// Another node says that it leads a term.
    async fn hears_leader(&self, leader: u64, term: u64) {
        self.hears_leader_of(0, leader, term).await;
    }

    async fn hears_leader_of(&self, group: u32, leader: u64, term: u64) {
        let group = self.replica.group(group).expect("the group runs");
        let vote = v1::PeerVote { term, voted_for: Some(leader), committed: true };
        let message = v1::PeerAppendRequest { vote: Some(vote), ..Default::default() };
        group.handle_append(Box::new(message)).await.expect("an answer");
    }

    async fn append(&self, class: v1::DurabilityClass) -> Result<v1::AppendResponse, Refusal> {
        self.append_keys(&["k"], class).await
    }

    async fn append_keys(
        &self,
        keys: &[&str],
        class: v1::DurabilityClass,
    ) -> Result<v1::AppendResponse, Refusal> {
        let note = |key: &&str| v1::Entry {
            key: (*key).into(),
            kind: v1::entry::Kind::Note.into(),
            business_date: "2026-01-05".into(),
            ..Default::default()
        };
        self.append_entries(keys.iter().map(note).collect(), class).await
    }

    /// Appends payments with these keys and amounts.
    async fn pay(&self, payments: &[(&str, i64)]) -> Result<v1::AppendResponse, Refusal> {
        let posting = |account: &str, side: v1::posting::Side, amount| v1::Posting {
            account: account.into(),
            side: side.into(),
            amount,
            currency: "CZK".into(),
        };
        let payment = |(key, amount): &(&str, i64)| v1::Entry {
            key: (*key).into(),
            kind: v1::entry::Kind::Payment.into(),
            business_date: "2026-01-05".into(),
            postings: vec![
                posting("A", v1::posting::Side::Debit, *amount),
                posting("B", v1::posting::Side::Credit, *amount),
            ],
            ..Default::default()
        };
        self.append_entries(payments.iter().map(payment).collect(), v1::DurabilityClass::Geo).await
    }

    async fn append_entries(
        &self,
        entries: Vec<v1::Entry>,
        class: v1::DurabilityClass,
    ) -> Result<v1::AppendResponse, Refusal> {
        let request = v1::AppendRequest {
            journal: "j".into(),
            entries,
            durability_class: class.into(),
            ..Default::default()
        };
        append::append(&self.replica, &self.forwards, Caller::default(), request.into()).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_read_waits_until_what_it_shows_is_applied() {
    let bed = Bed::leading(PATIENCE).await;
    let (held, is_held) = tokio::sync::oneshot::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let group = bed.group.clone();
    // Nothing can be applied while somebody reads the ledger.
    let reader = std::thread::spawn(move || {
        let _ledger = group.state().ledger();
        held.send(()).expect("the test waits");
        released.recv().expect("the test ends it");
    });
    is_held.await.expect("the ledger is held");
    let before = bed.group.gate().placed().known.city;
    let append = bed.append(v1::DurabilityClass::City);
    let read = async {
        let mut heard = bed.others.heard.subscribe();
        let is_committed =
            |message: &v1::PeerAppendRequest| message.committed.is_some_and(|at| at.index > before);
        drop(heard.wait_for(|(_, message)| is_committed(message)).await.expect("it is committed"));
        let mut read = std::pin::pin!(bed.group.linearizable_point(None, PATIENCE));
        let (count, _) = *heard.borrow_and_update();
        tokio::select! {
            biased;
            point = &mut read => panic!("{point:?} is shown, and not applied"),
            // By then the others have confirmed more than once that this node leads.
            _ = heard.wait_for(|(now, _)| *now > count + 5) => {}
        }
        release.send(()).expect("the ledger is held");
        let point = read.await.expect("a point");
        assert!(point.city > before && *bed.group.state().applied().borrow() >= point.city, "{point:?}");
    };
    let (appended, ()) = tokio::join!(append, read);
    appended.expect("a receipt");
    reader.join().expect("the reader ends");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_waits_at_a_leader_that_is_deposed_is_told_that_the_outcome_is_unknown() {
    let bed = Bed::leading(PATIENCE).await;
    let deposed = async {
        // It is applied, and waits for the remote site.
        while bed.group.gate().held(Class::Geo) == 0 {
            tokio::task::yield_now().await;
        }
        bed.hears_leader(2, bed.group.term() + 1).await;
    };
    let both = async { tokio::join!(bed.append(v1::DurabilityClass::Geo), deposed) };
    let (told, ()) = tokio::time::timeout(PATIENCE, both).await.expect("an answer");
    assert_eq!(told.expect_err("nobody knows").reason, Reason::OutcomeUnknown);
}

/// The first leader may have carried it out before it was deposed, so the second one's refusal does not speak for both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_forwarded_to_a_leader_that_is_deposed_may_have_been_carried_out() {
    let bed = Bed::new(PATIENCE).await;
    bed.hears_leader(2, 7).await;
    let deposed = async {
        bed.forwards.0.subscribe().wait_for(|to| *to == 2).await.expect("it is forwarded");
        bed.hears_leader(3, 8).await;
    };
    let (told, ()) = tokio::join!(bed.append(v1::DurabilityClass::City), deposed);
    assert_eq!(told.expect_err("it was refused").reason, Reason::OutcomeUnknown);
    assert_eq!(*bed.forwards.0.borrow(), 3, "the second one has refused it");
}

/// Regression: an append of class `geo` was in the log and waited for the remote site when its client gave up. The site was lost, and the
/// repeated request was refused as if nothing had been appended. The client paid by another way, and later the first payment took effect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_in_the_log_is_not_refused_when_its_class_cannot_be_reached_any_more() {
    use v1::DurabilityClass::{City, Geo};
    let bed = Bed::leading(PATIENCE).await;
    let (gate, term) = (bed.group.gate(), bed.group.term());
    let policy = crate::placement::Policy { adaptive: false, ..(*gate.policy()).clone() };
    gate.follow_policy(policy);
    tokio::select! {
        told = bed.append(Geo) => panic!("the remote site never answers: {told:?}"),
        () = async { while gate.held(Class::Geo) == 0 { tokio::task::yield_now().await } } => {}
    }
    gate.takes(term, REMOTE, "its disk is full");
    let reason = async |keys: &[&str]| bed.append_keys(keys, Geo).await.expect_err("no receipt").reason;
    assert_eq!(reason(&["new"]).await, Reason::PlacementUnreachable);
    assert_eq!(reason(&["k"]).await, Reason::OutcomeUnknown);
    assert_eq!(reason(&["new", "k"]).await, Reason::OutcomeUnknown);
    bed.append_keys(&["new"], City).await.expect("another class");
}

/// Regression: the remote site was lost, and the first payment after that exceeded the whole budget. It went into the log and waited. So
/// the regime could not change any more, and class `geo` was refused in all journals of the group until the site was back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payment_that_exceeds_the_budget_is_refused_alone_and_before_it_is_proposed() {
    let bed = Bed::new(PATIENCE).await;
    bed.others.has_remote.store(true, Ordering::Relaxed);
    bed.lead().await;
    bed.create("j", v1::DurabilityClass::City).await;
    // It is placed, so it costs nothing. But the log does not say so yet.
    bed.pay(&[("before", 60)]).await.expect("a receipt");

    let (gate, term) = (bed.group.gate(), bed.group.term());
    let mut policy = crate::placement::Policy { degrade_after_ms: 50, ..(*gate.policy()).clone() };
    policy.budget.amounts = [(*b"CZK", 100)].into();
    gate.follow_policy(policy);
    bed.others.has_remote.store(false, Ordering::Relaxed);
    // By the next answers of the others, the remote node's last one has come, too.
    bed.group.linearizable_point(None, PATIENCE).await.expect("the others answer");
    gate.takes(term, REMOTE, "its disk is full");
    let refused = async |payments: &[(&str, i64)]| {
        let refusal = bed.pay(payments).await.expect_err("it exceeds the budget");
        (refusal.reason, refusal.metadata.get("budget").cloned())
    };
    let of_100 = |sum| Some(format!("{sum} minor units of 100 CZK"));
    let applied = bed.group.state().ledger().applied();
    assert_eq!(refused(&[("huge", 101)]).await, (Reason::PlacementUnreachable, of_100(101)));
    assert_eq!(bed.group.state().ledger().applied(), applied, "it was not proposed");
    let receipts = bed.pay(&[("a", 60)]).await.expect("the budget covers it").receipts;
    assert!(receipts[0].attestation.as_ref().is_some_and(|attestation| attestation.degraded));

    assert_eq!(bed.group.regime().borrow().short, "", "the budget was not in force yet");
    assert_eq!(refused(&[("b", 41)]).await, (Reason::PlacementUnreachable, of_100(101)));
    assert_eq!(bed.group.regime().borrow().short, "101 minor units of 100 CZK", "operators are told");
    assert_eq!(refused(&[("a", 60), ("b", 41)]).await.0, Reason::OutcomeUnknown);
    bed.pay(&[("a", 60)]).await.expect("what is in the journal costs nothing");
    bed.pay(&[("a", 60), ("b", 40)]).await.expect("there is room for the new one");
}

/// While `geo` is acknowledged as `city`, entries are shown that no remote disk holds. A node that took them for placed would do so
/// for ever, because watermarks never go back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_and_proposals_say_what_is_placed_and_not_what_is_shown() {
    let bed = Bed::leading(Duration::from_millis(50)).await;
    let receipts = bed.append(v1::DurabilityClass::Geo).await.expect("a receipt").receipts;
    assert!(receipts[0].attestation.as_ref().is_some_and(|attestation| attestation.degraded));
    let shown = bed.group.gate().placed().shown.geo;
    let mut heard = bed.others.heard.subscribe();
    let message = heard.wait_for(|(_, message)| message.city_watermark >= shown).await.expect("a message");
    assert_eq!(message.1.geo_watermark, 0);
    drop(message);
    bed.append(v1::DurabilityClass::City).await.expect("the same receipt");
    let last = *bed.group.state().applied().borrow();
    let proposal = bed.group.proposal_bytes(last).expect("the log can be read").expect("a proposal");
    let header = ProposalView::parse(&proposal).expect("a proposal").header();
    assert!(header.city_watermark >= shown && header.geo_watermark == 0, "{header:?}");
}

/// Regression: the line to the remote site broke when a cut-off was in the log, and its outcome was unknown. The journal was shown with the next
/// business date, so the repeated command said that the cut-off was done. Had the city been lost then, the date would have been open again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_off_is_shown_only_when_it_is_placed() {
    let bed = Bed::new(PATIENCE).await;
    bed.others.has_remote.store(true, Ordering::Relaxed);
    bed.lead().await;
    bed.create("g", v1::DurabilityClass::Geo).await;

    bed.others.has_remote.store(false, Ordering::Relaxed);
    let cutoff = v1::Cutoff { closing: "2026-01-05".into(), next: "2026-01-06".into(), session: 0 };
    let entry = v1::Entry {
        key: "cut".into(),
        kind: v1::entry::Kind::Cutoff.into(),
        business_date: cutoff.closing.clone(),
        body: Some(v1::entry::Body::Cutoff(Box::new(cutoff))),
        ..Default::default()
    };
    let request = v1::AppendRequest { journal: "g".into(), entries: vec![entry], ..Default::default() };
    tokio::select! {
        told = append::append(&bed.replica, &bed.forwards, Caller::default(), request.into()) => panic!("{told:?}"),
        () = async { while bed.group.gate().held(Class::Geo) == 0 { tokio::task::yield_now().await } } => {}
    }
    let newest = bed.group.state().ledger().journal("g").map(|journal| journal.business_date().to_string());
    assert_eq!(newest.as_deref(), Some("2026-01-06"), "it is applied");

    let asker = Asker { caller: Caller::default(), connection: None };
    let request = v1::GetJournalRequest { name: "g".into(), ..Default::default() };
    let shown = read::get_journal(&bed.replica, &bed.forwards, &asker, &request).await.expect("the journal");
    assert_eq!(shown.business_date, "2026-01-05");
    let request = v1::ListJournalsRequest::default();
    let (listed, _) =
        read::list_journals(&bed.replica, &bed.forwards, &asker, &request).await.expect("a page");
    assert_eq!(listed.journals, [shown]);
}

/// Regression: a consumer named the hash of the last entry that it had read, and no number. `Read` compared it with what is before entry 1 and
/// reported another history; `Tail` compared it with the head of the moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chain_hash_without_a_number_is_refused() {
    let bed = Bed::leading(PATIENCE).await;
    let receipts = bed.append(v1::DurabilityClass::City).await.expect("a receipt").receipts;
    let asker = || Asker { caller: Caller::default(), connection: None };
    let read = async |from_seq| {
        let after_chain_hash = receipts[0].chain_hash.clone();
        let request =
            v1::ReadRequest { journal: "j".into(), from_seq, after_chain_hash, ..Default::default() };
        entries::read(&bed.replica, &bed.forwards, asker(), &request).await.map(drop)
    };
    read(2).await.expect("it follows entry 1");
    assert_eq!(read(0).await.expect_err("no number").reason, Reason::RequestMalformed);
    let after_chain_hash = receipts[0].chain_hash.clone();
    let request =
        v1::TailRequest { journal: "j".into(), from_seq: 0, after_chain_hash, ..Default::default() };
    let stopping = watch::Sender::new(false).subscribe();
    let tail = entries::tail(&bed.replica, &bed.forwards, asker(), &request, stopping).await.map(drop);
    assert_eq!(tail.expect_err("no number").reason, Reason::RequestMalformed);
}

/// Regression: the leader of group 0 listed the journals of all groups, as far as it had heard of them. A journal that had just been made in
/// another group was missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn journals_are_listed_by_the_leaders_of_their_groups() {
    let bed = Bed::with_groups(2, PATIENCE).await;
    bed.hears_leader_of(0, 2, 7).await;
    bed.hears_leader_of(1, 3, 7).await;
    let asker = Asker { caller: Caller::default(), connection: None };
    let list = async |group, page_size| {
        let request = v1::ListJournalsRequest { group, page_size, ..Default::default() };
        let (page, _) = read::list_journals(&bed.replica, &bed.forwards, &asker, &request).await?;
        let names: String = page.journals.iter().map(|journal| journal.name.as_str()).collect();
        Ok::<_, Refusal>((names, !page.next_page_token.is_empty()))
    };
    for (group, size, names, has_more) in
        [(None, 5, "abcde", false), (None, 4, "abcd", true), (None, 1, "a", true), (Some(1), 2, "bc", true)]
    {
        assert_eq!(list(group, size).await.expect("a page"), (names.into(), has_more), "{group:?}, {size}");
    }
    assert_eq!(list(Some(2), 5).await.expect_err("there are two").reason, Reason::GroupNotFound);
}

/// Only newly booked entries get brief receipts, and never the last one that is added: its chain hash covers them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brief_receipts_leave_out_only_what_the_last_new_one_covers() {
    let bed = Bed::leading(PATIENCE).await;
    let city = v1::DurabilityClass::City;
    bed.append_keys(&["known", "taken"], city).await.expect("receipts");
    let note = |key: &str, date: &str| v1::Entry {
        key: key.into(),
        kind: v1::entry::Kind::Note.into(),
        business_date: date.into(),
        ..Default::default()
    };
    let (open, closed) = ("2026-01-05", "2026-01-04");
    let sent = [("a", open), ("known", open), ("late", closed), ("b", open), ("c", open), ("taken", closed)];
    let request = v1::AppendRequest {
        journal: "j".into(),
        entries: sent.iter().map(|(key, date)| note(key, date)).collect(),
        on_refusal: v1::append_request::OnRefusal::Record.into(),
        brief_receipts: true,
        ..Default::default()
    };
    let answer = append::append(&bed.replica, &bed.forwards, Caller::default(), request.into()).await;
    let receipts = answer.expect("receipts").receipts;
    let told = |one: &v1::Receipt| (one.seq, one.attestation.is_some(), one.replayed, one.refused.is_some());
    let expected = [
        (3, false, false, false),
        (1, true, true, false),
        (4, true, false, true),
        (5, false, false, false),
        (6, true, false, false),
        (0, true, false, true),
    ];
    assert_eq!(receipts.iter().map(told).collect::<Vec<_>>(), expected);
    assert_eq!(receipts[0], v1::Receipt { seq: 3, ..Default::default() });
    let again = bed.append_keys(&["c"], city).await.expect("a receipt").receipts;
    assert_eq!((receipts[4].key.as_str(), &receipts[4].chain_hash), ("c", &again[0].chain_hash));
}

/// The term in a node's status does not fall after a power cut.
#[tokio::test]
async fn a_term_that_the_disk_has_not_taken_is_not_reported() {
    let bed = Bed::new(PATIENCE).await;
    bed.hears_leader(2, 5).await;
    assert_eq!(bed.group.status().term, 5);
    bed.disk.stop_at(bed.disk.events());
    let vote = v1::PeerVote { term: 6, voted_for: Some(3), committed: true };
    let message = v1::PeerAppendRequest { vote: Some(vote), ..Default::default() };
    let answer = bed.group.handle_append(Box::new(message)).await.expect("an answer");
    assert!(matches!(answer.result, Some(v1::peer_append_response::Result::Fatal(_))), "{answer:?}");
    let status = bed.group.status();
    assert_eq!(status.term, 5);
    assert_ne!(status.leader_id, 3);
}
