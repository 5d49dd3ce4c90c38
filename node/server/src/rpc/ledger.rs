//! The Ledger service: the entry point of each method.

use std::pin::{Pin, pin};
use std::sync::Arc;

use futures::Stream;
use prost::Message;
use tercet_proto::census::decode_counted;
use tercet_proto::limits::{DEFAULT_JOURNAL_PAGE, MAX_JOURNAL_PAGE};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;
use tercet_service::quota::Held;
use tonic::{Request, Response, Status, Streaming};

use super::answers::Room;
use super::append::{answer_counted, append_counted, room_for_receipts};
use super::bodies::Visitor;
use super::bulk::{self, Place, Sieved};
use super::in_work::Answered;
use super::{answer, append_many, append_stream, asker_of, attempts, caller_of, entries, guard, refuse};
use crate::access::Act;
use crate::controller::topology::until_formed;
use crate::doors::Connection;
use crate::node::Node;
use crate::raft::group::Group;
use crate::requests::append::create_journal;
use crate::requests::stream::StreamOrder;
use crate::requests::turn::{geo_group, in_turn};
use crate::requests::{self, balances, clearing, read, settlement};

/// The Ledger service. One instance serves the client address, another one the peer address.
#[derive(Clone)]
pub struct LedgerService {
    node: Arc<Node>,
    from_peers: bool,
}

impl LedgerService {
    /// Makes the Ledger service of `node`. `from_peers`: trust the hop count.
    #[must_use]
    pub fn new(node: Arc<Node>, from_peers: bool) -> Self {
        Self { node, from_peers }
    }

    /// Checks what the caller may do with a journal. Behind the peer port the node that forwards has done that.
    fn ensure<T>(&self, request: &Request<T>, act: Act, journal: &str) -> Result<(), Status> {
        self.judge(Visitor::of(request).map(|one| &**one), act, journal).map_err(refuse)
    }

    fn judge(&self, connection: Option<&Connection>, act: Act, journal: &str) -> Result<(), Refusal> {
        if self.from_peers { Ok(()) } else { guard::ensure(&self.node, connection, act, journal) }
    }

    fn judge_append(&self, connection: Option<&Connection>, request: &Submission) -> Result<(), Refusal> {
        if self.from_peers { Ok(()) } else { guard::ensure_append(&self.node, connection, request) }
    }

    /// Makes an answer about `journal`, with the leader of its group in the metadata.
    fn answer<T>(&self, journal: &str, result: Result<T, Status>) -> Result<Response<T>, Status> {
        match self.group_of(journal) {
            Some(group) => answer(&self.node, &group, result),
            None => result.map(Response::new),
        }
    }

    /// Makes an answer whose memory was reserved before.
    fn answer_of<T>(
        &self,
        journal: &str,
        made: Result<(T, Option<Held>), Status>,
    ) -> Result<Response<T>, Status> {
        self.answer_in(journal, made.map(|(message, held)| (message, Room::of(held))))
    }

    /// Makes an answer that reserves memory while it is sent.
    fn answer_in<T>(&self, journal: &str, made: Result<(T, Room), Status>) -> Result<Response<T>, Status> {
        let (message, room) = match made {
            Ok(made) => made,
            Err(status) => return self.answer(journal, Err(status)),
        };
        let mut response = self.answer(journal, Ok(message))?;
        response.extensions_mut().insert(room);
        Ok(response)
    }

    /// The journal's group, or the first group if the journal's is unknown.
    fn group_of(&self, journal: &str) -> Option<Arc<Group>> {
        self.node.replica.group_or_zero(journal)
    }

    /// The id of the node that leads a journal's group. 0: unknown.
    fn leader_of(&self, journal: &str) -> u64 {
        self.group_of(journal).and_then(|group| group.leader()).unwrap_or_default()
    }
}

/// Answers a read of one journal whose answer is one message.
macro_rules! read_of {
    ($service:ident, $request:ident, $read:path) => {{
        let asker = asker_of(&$service.node, &$request, $service.from_peers)?;
        $service.ensure(&$request, Act::Read, &$request.get_ref().journal)?;
        let request = $request.into_inner();
        let found = $read(&$service.node, &*$service.node.peers, &asker, &request).await;
        $service.answer_of(&request.journal, found)
    }};
}

/// Answers a read of one journal whose messages are made step by step.
macro_rules! steps_of {
    ($service:ident, $request:ident, $read:path) => {{
        let asker = asker_of(&$service.node, &$request, $service.from_peers)?;
        $service.ensure(&$request, Act::Read, &$request.get_ref().journal)?;
        let request = $request.into_inner();
        let steps = $read(&$service.node, &*$service.node.peers, asker, &request).await;
        $service.answer_in(&request.journal, steps.map(entries::steps))
    }};
}

pub(super) type AppendStreamStream =
    Pin<Box<dyn Stream<Item = Result<v1::AppendStreamResponse, Status>> + Send>>;

/// The methods of the service, which `handlers.rs` connects to the generated trait.
impl LedgerService {
    pub(super) async fn create_journal(
        &self,
        request: Request<v1::CreateJournalRequest>,
    ) -> Result<Response<v1::Journal>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        self.ensure(&request, Act::Create, &request.get_ref().name)?;
        let request = request.into_inner();
        let journal = request.name.clone();
        let created = create_journal(&self.node, &*self.node.peers, caller, request).await;
        if created.is_ok() && !self.from_peers {
            // Otherwise the caller could take a new cluster for one that needs a raise.
            until_formed(&self.node).await;
        }
        self.answer(&journal, created)
    }

    pub(super) async fn get_journal(
        &self,
        request: Request<v1::GetJournalRequest>,
    ) -> Result<Response<v1::Journal>, Status> {
        let asker = asker_of(&self.node, &request, self.from_peers)?;
        self.ensure(&request, Act::Read, &request.get_ref().name)?;
        let (caller, request) = (Visitor::of(&request).map(|one| &**one), request.get_ref());
        let mut journal = read::get_journal(&self.node, &*self.node.peers, &asker, request).await;
        if let Ok(v1::Journal { delivery: Some(delivery), .. }) = &mut journal {
            delivery.may_record = self.from_peers || guard::delivers(&self.node, caller, &request.name);
        }
        self.answer(&request.name, journal)
    }

    pub(super) async fn list_journals(
        &self,
        request: Request<v1::ListJournalsRequest>,
    ) -> Result<Response<v1::ListJournalsResponse>, Status> {
        let asker = asker_of(&self.node, &request, self.from_peers)?;
        let caller = Visitor::of(&request).filter(|_| !self.from_peers).cloned();
        let mut request = request.into_inner();
        let size = match request.page_size {
            0 => DEFAULT_JOURNAL_PAGE as usize,
            size => size as usize,
        };
        loop {
            let listed = read::list_journals(&self.node, &*self.node.peers, &asker, &request).await;
            let (mut page, held) = match listed {
                Ok(listed) => listed,
                Err(status) => return Err(status),
            };
            page.journals.retain(|journal| guard::sees(&self.node, caller.as_deref(), &journal.name));
            let has_more = page.journals.len() > size || !page.next_page_token.is_empty();
            if page.journals.is_empty() && has_more {
                // Nothing on this page is for the caller.
                (request.page_token, request.page_size) = (page.next_page_token, MAX_JOURNAL_PAGE);
                continue;
            }
            page.journals.truncate(size);
            // A token names the journal that it follows, so it must be one that the caller may see.
            let last = page.journals.last().filter(|_| has_more);
            page.next_page_token =
                last.map(|last| read::journals_after(&request, &last.name)).unwrap_or_default();
            return self.answer_of("", Ok((page, held)));
        }
    }

    pub(super) async fn append(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        let (request, turn) = bulk::in_turn(request, Submission::decode).await.map_err(refuse)?;
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        self.judge_append(Visitor::of(&request).map(|one| &**one), request.get_ref()).map_err(refuse)?;
        let geo = turn
            .as_ref()
            .and_then(|_| geo_group(&self.node, &request.get_ref().journal, request.get_ref().class()));
        let room =
            room_for_receipts(Visitor::of(&request), request.get_ref(), geo.is_some()).map_err(refuse)?;
        let request = request.into_inner();
        let journal = request.journal.clone();
        let appended =
            in_turn(turn, geo.as_deref(), false, pin!(append_counted(&self.node, caller, request))).await;
        match (room, appended) {
            (Some(held), Ok(appended)) => {
                let held = held.shrunk(appended.encoded_len());
                self.answer_of(&journal, Ok((appended, Some(held))))
            }
            (_, appended) => self.answer(&journal, appended),
        }
    }

    pub(super) async fn append_stream(
        &self,
        request: Request<Streaming<v1::AppendRequest>>,
    ) -> Result<Response<AppendStreamStream>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let connection = Visitor::of(&request).cloned();
        let is_first_node = caller.hops == 0;
        let order = Arc::new(StreamOrder::new(caller, attempts::is_retry(request.metadata().as_ref())));
        let (service, at, of_stream) = (self.clone(), connection.clone(), order.clone());
        // Each request of class `geo` holds a clone while it is in work. Those behind it may have to wait for the remote site, too.
        let geo_in_work = Arc::new(());
        let work = move |request: Result<Submission, Refusal>,
                         (place, turn): (Option<Held>, Option<Place>)| {
            let (service, order) = (service.clone(), of_stream.clone());
            // That of a request without a turn is not known.
            let journal = request.as_ref().ok().map(|request| request.journal.clone());
            let geo = request
                .as_ref()
                .ok()
                .and_then(|request| geo_group(&service.node, &request.journal, request.class()));
            let own_geo = geo.as_ref().map(|_| geo_in_work.clone());
            let is_behind_geo = Arc::strong_count(&geo_in_work) > 1;
            let geo = geo.or_else(|| service.group_of(journal.as_ref().filter(|_| is_behind_geo)?));
            let allowed = request.and_then(|request| {
                service.judge_append(at.as_deref(), &request)?;
                Ok((room_for_receipts(at.as_ref(), &request, geo.is_some())?, request))
            });
            let (request, room) = match allowed {
                Ok((room, request)) => (Ok(request), room),
                Err(refusal) => (Err(refusal), None),
            };
            let is_counted = is_first_node && request.is_ok();
            // Here, and not in the future: this is called in the order of the requests.
            let ticket = order.submit(&service.node, request);
            async move {
                let _held = (place, own_geo);
                let answer = in_turn(
                    turn,
                    geo.as_deref(),
                    true,
                    pin!(answer_counted(&service.node, &order, ticket, is_counted)),
                )
                .await;
                let refused = answer.as_ref().err().filter(|_| is_first_node);
                if let Some(reason) = refused.and_then(|refused| Reason::parse(&refused.reason)) {
                    service.node.metrics.refused(reason);
                }
                let leader_id = journal.map_or(0, |journal| service.leader_of(&journal));
                let epoch = service.node.identity.epoch_number();
                Answered { message: append_stream::message(answer, (leader_id, epoch)), room }
            }
        };
        let (room, stopping) = (Room::default(), self.node.stopping.clone());
        let requests = (Sieved::of(&request).cloned(), request.into_inner());
        let answers = append_stream::answers(requests, order, stopping, (connection, room.clone()), work);
        self.answer_in("", Ok((Box::pin(answers) as AppendStreamStream, room)))
    }

    pub(super) async fn append_many(
        &self,
        request: Request<v1::AppendManyRequest>,
    ) -> Result<Response<v1::AppendManyResponse>, Status> {
        let (request, turn) =
            bulk::in_turn(request, decode_counted::<v1::AppendManyRequest>).await.map_err(refuse)?;
        let sender = append_many::Sender {
            caller: caller_of(&self.node, &request, self.from_peers)?,
            connection: Visitor::of(&request).cloned(),
            is_retry: attempts::is_retry(request.metadata().as_ref()),
        };
        let allow = |one: &Submission| self.judge_append(sender.connection.as_deref(), one);
        let requests = request.into_inner().requests;
        let appended =
            append_many::append(&self.node, &sender, (requests, turn), allow).await.map_err(refuse)?;
        let (journal, epoch) = (appended.first_journal().to_owned(), self.node.identity.epoch_number());
        self.answer_of(&journal, Ok(appended.into_response(|journal| self.leader_of(journal), epoch)))
    }

    pub(super) async fn read(
        &self,
        request: Request<v1::ReadRequest>,
    ) -> Result<Response<entries::Messages>, Status> {
        let asker = asker_of(&self.node, &request, self.from_peers)?;
        self.ensure(&request, Act::Read, &request.get_ref().journal)?;
        let request = request.into_inner();
        let feed = requests::entries::read(&self.node, &*self.node.peers, asker, &request).await;
        self.answer_in(&request.journal, feed.map(entries::stream))
    }

    pub(super) async fn get_entry(
        &self,
        request: Request<v1::GetEntryRequest>,
    ) -> Result<Response<v1::StoredEntry>, Status> {
        read_of!(self, request, read::get_entry)
    }

    pub(super) async fn tail(
        &self,
        request: Request<v1::TailRequest>,
    ) -> Result<Response<entries::Messages>, Status> {
        let asker = asker_of(&self.node, &request, self.from_peers)?;
        self.ensure(&request, Act::Read, &request.get_ref().journal)?;
        let request = request.into_inner();
        let stopping = self.node.stopping.clone();
        let feed = requests::entries::tail(&self.node, &*self.node.peers, asker, &request, stopping).await;
        self.answer_in(&request.journal, feed.map(entries::stream))
    }

    pub(super) async fn get_balances(
        &self,
        request: Request<v1::GetBalancesRequest>,
    ) -> Result<Response<v1::GetBalancesResponse>, Status> {
        read_of!(self, request, balances::get_balances)
    }

    pub(super) async fn get_account(
        &self,
        request: Request<v1::GetAccountRequest>,
    ) -> Result<Response<v1::Account>, Status> {
        read_of!(self, request, clearing::get_account)
    }

    pub(super) async fn list_accounts(
        &self,
        request: Request<v1::ListAccountsRequest>,
    ) -> Result<Response<v1::ListAccountsResponse>, Status> {
        read_of!(self, request, clearing::list_accounts)
    }

    pub(super) async fn list_holds(
        &self,
        request: Request<v1::ListHoldsRequest>,
    ) -> Result<Response<v1::ListHoldsResponse>, Status> {
        read_of!(self, request, clearing::list_holds)
    }

    pub(super) async fn get_session(
        &self,
        request: Request<v1::GetSessionRequest>,
    ) -> Result<Response<v1::Session>, Status> {
        read_of!(self, request, clearing::get_session)
    }

    pub(super) async fn get_range(
        &self,
        request: Request<v1::GetRangeRequest>,
    ) -> Result<Response<v1::GetRangeResponse>, Status> {
        read_of!(self, request, read::get_range)
    }

    pub(super) async fn list_sessions(
        &self,
        request: Request<v1::ListSessionsRequest>,
    ) -> Result<Response<v1::ListSessionsResponse>, Status> {
        read_of!(self, request, clearing::list_sessions)
    }

    pub(super) async fn plan_settlement(
        &self,
        request: Request<v1::PlanSettlementRequest>,
    ) -> Result<Response<v1::SettlementPlan>, Status> {
        let asker = asker_of(&self.node, &request, self.from_peers)?;
        self.ensure(&request, Act::Read, &request.get_ref().journal)?;
        let request = request.into_inner();
        let (node, clock) = (&self.node, Arc::new(tercet_base::clock::now_us));
        let plan = settlement::plan(node.replica.clone(), node.peers.clone(), clock, asker, request.clone());
        self.answer_of(&request.journal, plan.await.map_err(refuse))
    }

    pub(super) async fn get_positions(
        &self,
        request: Request<v1::GetPositionsRequest>,
    ) -> Result<Response<v1::GetPositionsResponse>, Status> {
        read_of!(self, request, clearing::get_positions)
    }

    pub(super) async fn get_day(
        &self,
        request: Request<v1::GetDayRequest>,
    ) -> Result<Response<v1::GetDayResponse>, Status> {
        read_of!(self, request, requests::days::get_day)
    }

    pub(super) async fn stream_balances(
        &self,
        request: Request<v1::StreamBalancesRequest>,
    ) -> Result<Response<entries::Messages<v1::GetBalancesResponse>>, Status> {
        steps_of!(self, request, requests::all_balances::stream_balances)
    }

    pub(super) async fn get_statement(
        &self,
        request: Request<v1::GetStatementRequest>,
    ) -> Result<Response<entries::Messages<v1::GetStatementResponse>>, Status> {
        steps_of!(self, request, requests::statement::get_statement)
    }

    pub(super) async fn find_entries(
        &self,
        request: Request<v1::FindEntriesRequest>,
    ) -> Result<Response<entries::Messages<v1::FindEntriesResponse>>, Status> {
        steps_of!(self, request, requests::find::find_entries)
    }
}
