//! The services of one in-process node. Only journal `j` exists.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use prost::Message;
use tercet_proto::canonical::sha256;
use tercet_proto::client::{LEADER_ID_METADATA, LEADER_METADATA};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::{NONE, Script, Stated, World};

#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) index: usize,
    pub(crate) world: Arc<World>,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Node {
    fn name_leader(&self, metadata: &mut MetadataMap) {
        let leader = self.world.leader.load(Ordering::SeqCst);
        if leader != NONE {
            metadata.insert(LEADER_ID_METADATA, (leader + 1).to_string().parse().unwrap());
            metadata.insert(LEADER_METADATA, self.world.advertised[leader].parse().unwrap());
        }
    }

    fn refuse(&self, refusal: Refusal) -> Status {
        let mut status = refusal.into_status();
        self.name_leader(status.metadata_mut());
        status
    }

    fn answer<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        self.name_leader(response.metadata_mut());
        response
    }

    fn check_journal(&self, journal: &str) -> Result<(), Status> {
        if journal == "j" {
            return Ok(());
        }
        Err(self.refuse(Refusal::new(Reason::JournalNotFound, "journal", format!("no journal {journal:?}"))))
    }

    /// Appends all or nothing, known keys included.
    fn commit(&self, request: &v1::AppendRequest) -> Result<v1::AppendResponse, Status> {
        let mut outcome = Ok(v1::AppendResponse::default());
        self.world.entries.send_modify(|entries| {
            let mut appended = entries.clone();
            let mut receipts = Vec::new();
            for (at, entry) in request.entries.iter().enumerate() {
                let known = appended.iter().position(|other| other.key == entry.key);
                if let Some(position) = known.filter(|&position| appended[position] != *entry) {
                    let refusal = Refusal::new(Reason::KeyConflict, "key", "other content")
                        .within(&format!("entries[{at}]"))
                        .with("seq", (position + 1).to_string());
                    outcome = Err(self.refuse(refusal));
                    return;
                }
                let seq = known.unwrap_or(appended.len()) as u64 + 1;
                if known.is_none() {
                    appended.push(entry.clone());
                }
                receipts.push(v1::Receipt {
                    journal: request.journal.clone(),
                    seq,
                    key: entry.key.clone(),
                    replayed: known.is_some(),
                    ..v1::Receipt::default()
                });
            }
            *entries = appended;
            outcome = Ok(v1::AppendResponse { receipts, ..Default::default() });
        });
        outcome
    }

    fn next_script(&self) -> Option<Script> {
        let mut scripts = self.world.nodes[self.index].scripts.lock().unwrap();
        let script = scripts.pop_front();
        if script == Some(Script::NoLeaderForEver) {
            scripts.push_front(Script::NoLeaderForEver);
        }
        script
    }

    fn no_leader(&self) -> Status {
        self.world.refusals.fetch_add(1, Ordering::SeqCst);
        self.refuse(Refusal::new(Reason::NoLeader, "", "this node does not lead"))
    }

    /// Another one for each history.
    fn chain_hash(&self, seq: u64) -> Bytes {
        let entries = self.world.entries.borrow();
        let keys = entries.iter().take(usize::try_from(seq).unwrap()).map(|entry| entry.key.as_str());
        keys.fold(sha256(b"j"), |hash, key| sha256(&[hash, sha256(key.as_bytes())].concat())).to_vec().into()
    }

    fn check_history(&self, from_seq: u64, after: &Bytes) -> Result<(), Status> {
        if from_seq == 0 && !after.is_empty() {
            let refusal = Refusal::new(Reason::RequestMalformed, "from_seq", "the hash needs a number");
            return Err(self.refuse(refusal));
        }
        if after.is_empty() || *after == self.chain_hash(from_seq - 1) {
            return Ok(());
        }
        Err(self.refuse(Refusal::new(Reason::HistoryForked, "after_chain_hash", "another history")))
    }

    /// Entries from `from` on, one a message; up to `to`, or for ever.
    fn entries(&self, from: u64, to: Option<u64>) -> Answers<v1::ReadResponse> {
        let (sender, receiver) = mpsc::channel(1);
        let node = self.clone();
        tokio::spawn(async move {
            let mut entries = node.world.entries.subscribe();
            let break_after = node.world.nodes[node.index].break_after.load(Ordering::SeqCst);
            let mut sent = 0;
            let mut seq = from;
            loop {
                if to.is_some_and(|to| seq > to) {
                    return;
                }
                let (head_seq, entry) = {
                    let known = entries.borrow_and_update();
                    let at = usize::try_from(seq).unwrap() - 1;
                    (known.len() as u64, known.get(at).cloned())
                };
                if seq > head_seq + 1 {
                    let _ = sender.send(Err(Status::unavailable("this site is lost"))).await;
                    return;
                }
                let Some(entry) = entry else {
                    // A client that has gone ends the waiting.
                    tokio::select! {
                        changed = entries.changed() => if changed.is_err() { return },
                        () = sender.closed() => return,
                    }
                    continue;
                };
                if break_after != 0 && sent == break_after {
                    node.world.broken_reads.fetch_add(1, Ordering::SeqCst);
                    let _ = sender.send(Err(Status::unavailable("broken on purpose"))).await;
                    return;
                }
                if seq == node.world.damaged_seq.load(Ordering::SeqCst) {
                    let damaged = Refusal::new(Reason::Internal, "", "the log lacks it");
                    let _ = sender.send(Err(node.refuse(damaged))).await;
                    return;
                }
                if seq != node.world.skip_seq.load(Ordering::SeqCst) {
                    let entries = vec![v1::StoredEntry {
                        seq,
                        entry_hash: sha256(entry.key.as_bytes()).to_vec().into(),
                        chain_hash: node.chain_hash(seq),
                        entry: Some(entry),
                        ..Default::default()
                    }];
                    if sender
                        .send(Ok(v1::ReadResponse { entries, head_seq, ..Default::default() }))
                        .await
                        .is_err()
                    {
                        return;
                    }
                    sent += 1;
                }
                seq += 1;
            }
        });
        Box::pin(ReceiverStream::new(receiver))
    }
}

/// No test of the client asks for accounts or sessions.
fn not_served() -> Status {
    Status::unimplemented("not served by the tests' nodes")
}

#[tonic::async_trait]
impl v1::ledger_server::Ledger for Node {
    type AppendStreamStream = Answers<v1::AppendStreamResponse>;
    type ReadStream = Answers<v1::ReadResponse>;
    type TailStream = Answers<v1::ReadResponse>;

    async fn create_journal(
        &self,
        _: Request<v1::CreateJournalRequest>,
    ) -> Result<Response<v1::Journal>, Status> {
        Err(self.refuse(Refusal::new(Reason::JournalExists, "name", "only j exists here")))
    }

    async fn get_journal(
        &self,
        request: Request<v1::GetJournalRequest>,
    ) -> Result<Response<v1::Journal>, Status> {
        let name = request.into_inner().name;
        self.check_journal(&name)?;
        if self.world.nodes[self.index].is_full_of_reads.load(Ordering::SeqCst) {
            return Err(self.refuse(Refusal::new(Reason::Overloaded, "", "too many reads")));
        }
        let seq = self.world.entries.borrow().len() as u64;
        let head = Some(v1::Head { seq, chain_hash: self.chain_hash(seq) });
        Ok(self.answer(v1::Journal { name, head, ..v1::Journal::default() }))
    }

    async fn list_journals(
        &self,
        _: Request<v1::ListJournalsRequest>,
    ) -> Result<Response<v1::ListJournalsResponse>, Status> {
        Ok(self.answer(v1::ListJournalsResponse::default()))
    }

    async fn append(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        let request = request.into_inner();
        self.world.nodes[self.index].appends.fetch_add(1, Ordering::SeqCst);
        self.check_journal(&request.journal)?;
        if self.world.leader.load(Ordering::SeqCst) != self.index {
            return Err(self.no_leader());
        }
        match self.next_script() {
            None => self.commit(&request).map(|response| self.answer(response)),
            Some(Script::CommitThenUnknown) => {
                self.commit(&request)?;
                Err(self.refuse(Refusal::new(Reason::OutcomeUnknown, "", "the leader changed")))
            }
            Some(Script::CommitThenUnavailable) => {
                self.commit(&request)?;
                Err(Status::unavailable("connection reset"))
            }
            Some(Script::CommitThenHang) => {
                self.commit(&request)?;
                std::future::pending().await
            }
            Some(Script::CommitLate) => {
                tokio::time::sleep(Duration::from_secs(1)).await;
                self.commit(&request).map(|response| self.answer(response))
            }
            Some(Script::HangOnce) => std::future::pending().await,
            Some(Script::JournalNotFound) => {
                self.check_journal("gone").map(|()| self.answer(v1::AppendResponse::default()))
            }
            Some(Script::NoLeaderForEver) => Err(self.no_leader()),
        }
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<v1::AppendRequest>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        use v1::append_stream_response::Result as Ended;
        let node = self.clone();
        let answers = request.into_inner().then(move |request| {
            let node = node.clone();
            async move {
                let result = match node.append(Request::new(request?)).await {
                    Ok(appended) => Ended::Appended(appended.into_inner()),
                    Err(status) => match Refusal::from_status(&status) {
                        Some(refusal) => Ended::Refused(refusal.into_message()),
                        // As when the connection breaks.
                        None => return Err(status),
                    },
                };
                let leader = node.world.leader.load(Ordering::SeqCst);
                let leader_id = if leader < node.world.nodes.len() { leader as u64 + 1 } else { 0 };
                Ok(v1::AppendStreamResponse { result: Some(result), leader_id, epoch: 0 })
            }
        });
        Ok(self.answer(Box::pin(answers) as Self::AppendStreamStream))
    }

    async fn append_many(
        &self,
        request: Request<v1::AppendManyRequest>,
    ) -> Result<Response<v1::AppendManyResponse>, Status> {
        use v1::append_stream_response::Result as Ended;
        let (requests, knobs) = (request.into_inner().requests, &self.world.nodes[self.index]);
        knobs.messages.lock().unwrap().push(requests.len());
        let refused = *knobs.many_refused.lock().unwrap();
        if let Some(reason) = refused {
            return Err(self.refuse(Refusal::new(reason, "", "not together")));
        }
        let mut answers = Vec::new();
        for request in requests {
            let request = v1::AppendRequest::decode(request).unwrap();
            let result = match self.append(Request::new(request)).await {
                Ok(appended) => Ended::Appended(appended.into_inner()),
                // One without a reason is as when the connection breaks.
                Err(status) => Ended::Refused(Refusal::from_status(&status).ok_or(status)?.into_message()),
            };
            answers.push(v1::AppendStreamResponse { result: Some(result), ..Default::default() });
        }
        Ok(self.answer(v1::AppendManyResponse { answers }))
    }

    async fn read(&self, request: Request<v1::ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let request = request.into_inner();
        self.check_journal(&request.journal)?;
        self.check_history(request.from_seq, &request.after_chain_hash)?;
        let head = self.world.entries.borrow().len() as u64;
        let to = if request.to_seq == 0 { head } else { request.to_seq.min(head) };
        Ok(self.answer(self.entries(request.from_seq.max(1), Some(to))))
    }

    async fn get_entry(&self, _: Request<v1::GetEntryRequest>) -> Result<Response<v1::StoredEntry>, Status> {
        Err(not_served())
    }

    async fn tail(&self, request: Request<v1::TailRequest>) -> Result<Response<Self::TailStream>, Status> {
        let request = request.into_inner();
        self.check_journal(&request.journal)?;
        self.check_history(request.from_seq, &request.after_chain_hash)?;
        assert_ne!(request.from_seq, 0, "the client settles the first seq itself");
        self.world.tails.fetch_add(1, Ordering::SeqCst);
        Ok(self.answer(self.entries(request.from_seq, None)))
    }

    /// Three balances a page; the token is where to go on.
    async fn get_account(&self, _: Request<v1::GetAccountRequest>) -> Result<Response<v1::Account>, Status> {
        Err(not_served())
    }

    async fn list_accounts(
        &self,
        _: Request<v1::ListAccountsRequest>,
    ) -> Result<Response<v1::ListAccountsResponse>, Status> {
        Err(not_served())
    }

    async fn list_holds(
        &self,
        _: Request<v1::ListHoldsRequest>,
    ) -> Result<Response<v1::ListHoldsResponse>, Status> {
        Err(not_served())
    }

    async fn get_session(&self, _: Request<v1::GetSessionRequest>) -> Result<Response<v1::Session>, Status> {
        Err(not_served())
    }

    async fn get_range(
        &self,
        _: Request<v1::GetRangeRequest>,
    ) -> Result<Response<v1::GetRangeResponse>, Status> {
        Err(not_served())
    }

    async fn list_sessions(
        &self,
        _: Request<v1::ListSessionsRequest>,
    ) -> Result<Response<v1::ListSessionsResponse>, Status> {
        Err(not_served())
    }

    async fn plan_settlement(
        &self,
        _: Request<v1::PlanSettlementRequest>,
    ) -> Result<Response<v1::SettlementPlan>, Status> {
        Err(not_served())
    }

    type StreamBalancesStream = Answers<v1::GetBalancesResponse>;

    async fn stream_balances(
        &self,
        _: Request<v1::StreamBalancesRequest>,
    ) -> Result<Response<Self::StreamBalancesStream>, Status> {
        Err(not_served())
    }

    type GetStatementStream = Answers<v1::GetStatementResponse>;

    async fn get_statement(
        &self,
        _: Request<v1::GetStatementRequest>,
    ) -> Result<Response<Self::GetStatementStream>, Status> {
        Err(not_served())
    }

    type FindEntriesStream = Answers<v1::FindEntriesResponse>;

    async fn find_entries(
        &self,
        _: Request<v1::FindEntriesRequest>,
    ) -> Result<Response<Self::FindEntriesStream>, Status> {
        Err(not_served())
    }

    async fn get_day(&self, _: Request<v1::GetDayRequest>) -> Result<Response<v1::GetDayResponse>, Status> {
        Err(not_served())
    }

    async fn get_positions(
        &self,
        _: Request<v1::GetPositionsRequest>,
    ) -> Result<Response<v1::GetPositionsResponse>, Status> {
        Err(not_served())
    }

    async fn get_balances(
        &self,
        request: Request<v1::GetBalancesRequest>,
    ) -> Result<Response<v1::GetBalancesResponse>, Status> {
        let request = request.into_inner();
        self.check_journal(&request.journal)?;
        let entries = self.world.entries.borrow().clone();
        let postings = entries.iter().flat_map(|entry| &entry.postings);
        let balances: Vec<v1::Balance> = postings
            .filter(|posting| request.account.is_empty() || posting.account == request.account)
            .map(|posting| v1::Balance { account: posting.account.clone(), ..v1::Balance::default() })
            .collect();
        let from: usize = request.page_token.parse().unwrap_or(0);
        let to = (from + 3).min(balances.len());
        let next_page_token = if to < balances.len() { to.to_string() } else { String::new() };
        let balances = balances[from..to].to_vec();
        Ok(self.answer(v1::GetBalancesResponse { balances, next_page_token, ..Default::default() }))
    }
}

#[tonic::async_trait]
impl v1::admin_server::Admin for Node {
    type WatchEventsStream = Answers<v1::Event>;

    async fn get_status(&self, _: Request<v1::GetStatusRequest>) -> Result<Response<v1::NodeStatus>, Status> {
        let leads = self.world.leader.load(Ordering::SeqCst) == self.index;
        let role = if leads { "leader" } else { "follower" };
        let group = v1::GroupStatus { term: 1, role: role.to_owned(), ..v1::GroupStatus::default() };
        Ok(Response::new(v1::NodeStatus {
            node_id: self.index as u64 + 1,
            groups: vec![group],
            ..v1::NodeStatus::default()
        }))
    }

    async fn get_topology(
        &self,
        _: Request<v1::GetTopologyRequest>,
    ) -> Result<Response<v1::TopologyInfo>, Status> {
        let knobs = &self.world.nodes[self.index];
        knobs.topologies.fetch_add(1, Ordering::SeqCst);
        let stated = {
            let mut levels = knobs.levels.lock().unwrap();
            if levels.len() > 1 { levels.pop_front() } else { levels.front().copied() }
        };
        let (level, speaks) = match stated.unwrap_or(Stated::Level(6, 6)) {
            Stated::Level(level, speaks) => (level, speaks),
            Stated::Refused(reason) => return Err(self.refuse(Refusal::new(reason, "", "no topology"))),
            Stated::Bare(code) => return Err(Status::new(code, "no topology")),
            Stated::Empty => return Ok(Response::new(v1::TopologyInfo::default())),
            Stated::Silent => return std::future::pending().await,
        };
        let node = |(index, client): (usize, &String)| v1::NodeInfo {
            speaks,
            id: index as u64 + 1,
            client: client.clone(),
            ..v1::NodeInfo::default()
        };
        let nodes = self.world.advertised.iter().enumerate().map(node).collect();
        Ok(Response::new(v1::TopologyInfo { nodes, level, ..v1::TopologyInfo::default() }))
    }

    async fn watch_events(
        &self,
        _: Request<v1::WatchEventsRequest>,
    ) -> Result<Response<Self::WatchEventsStream>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn list_events(
        &self,
        _: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn transfer_leader(
        &self,
        _: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn set_operation(
        &self,
        _: Request<v1::SetOperationRequest>,
    ) -> Result<Response<v1::SetOperationResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn change_member(
        &self,
        _: Request<v1::ChangeMemberRequest>,
    ) -> Result<Response<v1::ChangeMemberResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn apply_topology(
        &self,
        _: Request<v1::ApplyTopologyRequest>,
    ) -> Result<Response<v1::ApplyTopologyResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn plan_takeover(
        &self,
        _: Request<v1::PlanTakeoverRequest>,
    ) -> Result<Response<v1::TakeoverPlan>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn takeover(
        &self,
        _: Request<v1::TakeoverRequest>,
    ) -> Result<Response<v1::TakeoverResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn get_certificate(
        &self,
        _: Request<v1::GetCertificateRequest>,
    ) -> Result<Response<v1::PositionCertificate>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn abort_takeover(
        &self,
        _: Request<v1::AbortTakeoverRequest>,
    ) -> Result<Response<v1::AbortTakeoverResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn inject_fault(
        &self,
        _: Request<v1::InjectFaultRequest>,
    ) -> Result<Response<v1::InjectFaultResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn heal_faults(
        &self,
        _: Request<v1::HealFaultsRequest>,
    ) -> Result<Response<v1::HealFaultsResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn get_access(
        &self,
        _: Request<v1::GetAccessRequest>,
    ) -> Result<Response<v1::AccessTable>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn use_approval(
        &self,
        _: Request<v1::UseApprovalRequest>,
    ) -> Result<Response<v1::UseApprovalResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn reload_certificates(
        &self,
        _: Request<v1::ReloadCertificatesRequest>,
    ) -> Result<Response<v1::Certificate>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn set_access(
        &self,
        _: Request<v1::SetAccessRequest>,
    ) -> Result<Response<v1::AccessTable>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn get_recovery(
        &self,
        _: Request<v1::GetRecoveryRequest>,
    ) -> Result<Response<v1::Recovery>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn record_end(
        &self,
        _: Request<v1::RecordEndRequest>,
    ) -> Result<Response<v1::AbandonedHistory>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn record_salvage(
        &self,
        _: Request<v1::RecordSalvageRequest>,
    ) -> Result<Response<v1::AbandonedHistory>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn write_off_history(
        &self,
        _: Request<v1::WriteOffHistoryRequest>,
    ) -> Result<Response<v1::AbandonedHistory>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn record_drill(
        &self,
        _: Request<v1::RecordDrillRequest>,
    ) -> Result<Response<v1::RecordDrillResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn get_policy(
        &self,
        _: Request<v1::GetPolicyRequest>,
    ) -> Result<Response<v1::GroupPolicy>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn set_policy(
        &self,
        _: Request<v1::SetPolicyRequest>,
    ) -> Result<Response<v1::GroupPolicy>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn list_units(
        &self,
        _: Request<v1::ListUnitsRequest>,
    ) -> Result<Response<v1::ListUnitsResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn read_log(
        &self,
        _: Request<v1::ReadLogRequest>,
    ) -> Result<Response<v1::ReadLogResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn read_old_directory(
        &self,
        _: Request<v1::ReadOldDirectoryRequest>,
    ) -> Result<Response<v1::ReadOldDirectoryResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn read_checkpoint(
        &self,
        _: Request<v1::ReadCheckpointRequest>,
    ) -> Result<Response<v1::ReadCheckpointResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn report_backup(
        &self,
        _: Request<v1::ReportBackupRequest>,
    ) -> Result<Response<v1::BackupStatus>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn cut_archive(
        &self,
        _: Request<v1::CutArchiveRequest>,
    ) -> Result<Response<v1::CutArchiveResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }

    async fn raise_level(
        &self,
        _: Request<v1::RaiseLevelRequest>,
    ) -> Result<Response<v1::RaiseLevelResponse>, Status> {
        Err(Status::unimplemented("not used here"))
    }
}
