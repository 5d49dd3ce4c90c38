//! Implements the methods of a generated service trait by the service's own `async fn`s of the same names.
//!
//! `#[async_trait]` would do that too, but it gives each method lifetime bounds of its own. The compiler caches by those bounds, so it
//! would prove again for every method that the node and all nested futures are `Send`. The functions here have no bounds.

use futures::future::BoxFuture;
use tercet_proto::v1;
use tonic::{Request, Response, Status, Streaming};

use super::admin::{AdminService, WatchEventsStream};
use super::entries::Messages;
use super::ledger::{AppendStreamStream, LedgerService};
use super::peer::{Answers, PeerService};

/// Takes the service's type, and then `method(Request) -> Response;` for each method of the trait.
macro_rules! handlers {
    ($service:ty: $($method:ident($request:ty) -> $response:ty;)*) => {$(
        fn $method<'service: 'call, 'call>(
            &'service self,
            request: Request<$request>,
        ) -> BoxFuture<'call, Result<Response<$response>, Status>> {
            fn boxed(
                service: &$service,
                request: Request<$request>,
            ) -> BoxFuture<'_, Result<Response<$response>, Status>> {
                Box::pin(service.$method(request))
            }
            boxed(self, request)
        }
    )*};
}

impl v1::ledger_server::Ledger for LedgerService {
    type AppendStreamStream = AppendStreamStream;
    type ReadStream = Messages;
    type TailStream = Messages;
    type StreamBalancesStream = Messages<v1::GetBalancesResponse>;
    type GetStatementStream = Messages<v1::GetStatementResponse>;
    type FindEntriesStream = Messages<v1::FindEntriesResponse>;

    handlers! {
        LedgerService:
        create_journal(v1::CreateJournalRequest) -> v1::Journal;
        get_journal(v1::GetJournalRequest) -> v1::Journal;
        list_journals(v1::ListJournalsRequest) -> v1::ListJournalsResponse;
        append(v1::AppendRequest) -> v1::AppendResponse;
        append_stream(Streaming<v1::AppendRequest>) -> AppendStreamStream;
        append_many(v1::AppendManyRequest) -> v1::AppendManyResponse;
        read(v1::ReadRequest) -> Messages;
        get_entry(v1::GetEntryRequest) -> v1::StoredEntry;
        tail(v1::TailRequest) -> Messages;
        get_balances(v1::GetBalancesRequest) -> v1::GetBalancesResponse;
        get_account(v1::GetAccountRequest) -> v1::Account;
        list_accounts(v1::ListAccountsRequest) -> v1::ListAccountsResponse;
        list_holds(v1::ListHoldsRequest) -> v1::ListHoldsResponse;
        get_range(v1::GetRangeRequest) -> v1::GetRangeResponse;
        get_session(v1::GetSessionRequest) -> v1::Session;
        list_sessions(v1::ListSessionsRequest) -> v1::ListSessionsResponse;
        plan_settlement(v1::PlanSettlementRequest) -> v1::SettlementPlan;
        get_positions(v1::GetPositionsRequest) -> v1::GetPositionsResponse;
        get_day(v1::GetDayRequest) -> v1::GetDayResponse;
        stream_balances(v1::StreamBalancesRequest) -> Messages<v1::GetBalancesResponse>;
        get_statement(v1::GetStatementRequest) -> Messages<v1::GetStatementResponse>;
        find_entries(v1::FindEntriesRequest) -> Messages<v1::FindEntriesResponse>;
    }
}

impl v1::admin_server::Admin for AdminService {
    type WatchEventsStream = WatchEventsStream;

    handlers! {
        AdminService:
        get_status(v1::GetStatusRequest) -> v1::NodeStatus;
        get_topology(v1::GetTopologyRequest) -> v1::TopologyInfo;
        watch_events(v1::WatchEventsRequest) -> WatchEventsStream;
        list_events(v1::ListEventsRequest) -> v1::ListEventsResponse;
        transfer_leader(v1::TransferLeaderRequest) -> v1::TransferLeaderResponse;
        set_operation(v1::SetOperationRequest) -> v1::SetOperationResponse;
        change_member(v1::ChangeMemberRequest) -> v1::ChangeMemberResponse;
        apply_topology(v1::ApplyTopologyRequest) -> v1::ApplyTopologyResponse;
        get_policy(v1::GetPolicyRequest) -> v1::GroupPolicy;
        set_policy(v1::SetPolicyRequest) -> v1::GroupPolicy;
        plan_takeover(v1::PlanTakeoverRequest) -> v1::TakeoverPlan;
        takeover(v1::TakeoverRequest) -> v1::TakeoverResponse;
        get_certificate(v1::GetCertificateRequest) -> v1::PositionCertificate;
        get_recovery(v1::GetRecoveryRequest) -> v1::Recovery;
        record_salvage(v1::RecordSalvageRequest) -> v1::AbandonedHistory;
        record_end(v1::RecordEndRequest) -> v1::AbandonedHistory;
        read_old_directory(v1::ReadOldDirectoryRequest) -> v1::ReadOldDirectoryResponse;
        write_off_history(v1::WriteOffHistoryRequest) -> v1::AbandonedHistory;
        abort_takeover(v1::AbortTakeoverRequest) -> v1::AbortTakeoverResponse;
        inject_fault(v1::InjectFaultRequest) -> v1::InjectFaultResponse;
        heal_faults(v1::HealFaultsRequest) -> v1::HealFaultsResponse;
        get_access(v1::GetAccessRequest) -> v1::AccessTable;
        set_access(v1::SetAccessRequest) -> v1::AccessTable;
        use_approval(v1::UseApprovalRequest) -> v1::UseApprovalResponse;
        reload_certificates(v1::ReloadCertificatesRequest) -> v1::Certificate;
        record_drill(v1::RecordDrillRequest) -> v1::RecordDrillResponse;
        list_units(v1::ListUnitsRequest) -> v1::ListUnitsResponse;
        cut_archive(v1::CutArchiveRequest) -> v1::CutArchiveResponse;
        read_log(v1::ReadLogRequest) -> v1::ReadLogResponse;
        read_checkpoint(v1::ReadCheckpointRequest) -> v1::ReadCheckpointResponse;
        report_backup(v1::ReportBackupRequest) -> v1::BackupStatus;
        raise_level(v1::RaiseLevelRequest) -> v1::RaiseLevelResponse;
    }
}

impl v1::peer_server::Peer for PeerService {
    type AppendEntriesStream = Answers<v1::PeerAppendResponse>;
    type FetchRecordsStream = Answers<v1::PeerPiece>;
    type ForwardStream = Answers<v1::PeerForwardResponse>;

    handlers! {
        PeerService:
        hello(v1::HelloRequest) -> v1::HelloResponse;
        found(v1::FoundRequest) -> v1::FoundResponse;
        append_entries(Streaming<v1::PeerAppendRequest>) -> Answers<v1::PeerAppendResponse>;
        vote(v1::PeerVoteRequest) -> v1::PeerVoteResponse;
        pre_vote(v1::PeerVoteRequest) -> v1::PeerVoteResponse;
        transfer_leader(v1::PeerTransferRequest) -> v1::PeerTransferResponse;
        fetch_records(v1::FetchRecordsRequest) -> Answers<v1::PeerPiece>;
        forward(Streaming<v1::PeerForwardRequest>) -> Answers<v1::PeerForwardResponse>;
        pledge(v1::PledgeRequest) -> v1::PledgeResponse;
        compare(v1::PeerCompareRequest) -> v1::PeerCompareResponse;
        probe(v1::PeerProbeRequest) -> v1::PeerProbeResponse;
        offer_copy(v1::OfferCopyRequest) -> v1::OfferCopyResponse;
        fetch_file(v1::FetchFileRequest) -> v1::FetchFileResponse;
    }
}
