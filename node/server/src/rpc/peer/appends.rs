//! The follower's side of the append streams.
//!
//! Invariants: answers come in the order of the requests, of which several are processed at the same time; a piece of a request is
//! answered on arrival; every answer states how long its request was held here, so that the leader can compute the time on the
//! line.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{Stream, StreamExt};
use tercet_proto::v1;
use tokio::time::{Instant, sleep_until};
use tonic::{Request, Status, Streaming};

use super::parcels::Parcel;
use super::{AppendAnswer, PeerService, appended, internal};
use crate::raft::group::Group;
use crate::raft::network::pieces;
use crate::rpc::stopping::Stopping;

/// Maximum number of append requests of one stream that are in work at the same time.
const APPENDS_AT_ONCE: usize = 64;

/// One append stream: its requests in work, and the source of further ones. It has no task of its own: the code that sends the
/// answers drives it.
pub(super) struct Appends {
    service: PeerService,
    /// None when the leader has closed its side, or has sent a message that cannot be answered.
    requests: Option<Streaming<v1::PeerAppendRequest>>,
    /// The sender and the group of the last message.
    from: Option<(u64, Arc<Group>)>,
    in_work: FuturesOrdered<BoxFuture<'static, AppendAnswer>>,
    /// The arrival times of the requests in work.
    came: VecDeque<Instant>,
    parcel: Parcel,
    stopping: Stopping,
}

impl Appends {
    /// Makes the stream for this request.
    pub(super) fn new(service: PeerService, request: Request<Streaming<v1::PeerAppendRequest>>) -> Self {
        Self {
            stopping: Stopping::new(service.node.stopping.clone()),
            service,
            parcel: Parcel::of(&request),
            requests: Some(request.into_inner()),
            from: None,
            in_work: FuturesOrdered::new(),
            came: VecDeque::new(),
        }
    }

    /// The stream of all answers.
    pub(super) fn answers(self) -> impl Stream<Item = AppendAnswer> + Send {
        futures::stream::unfold(self, |mut appends| async move {
            appends.next().await.map(|answer| (answer, appends))
        })
    }

    /// The next answer, in the order of the requests. None if all requests are answered and no more come, or if the node stops.
    async fn next(&mut self) -> Option<AppendAnswer> {
        loop {
            if self.requests.is_none() && self.in_work.is_empty() {
                return None;
            }
            let takes_more = self.in_work.len() < APPENDS_AT_ONCE;
            let piece_due = self.parcel.due();
            tokio::select! {
                biased;
                Some(answer) = self.in_work.next(), if !self.in_work.is_empty() => {
                    let held = self.came.pop_front().map_or(Duration::ZERO, |came| came.elapsed());
                    let held_us = u64::try_from(held.as_micros()).unwrap_or(u64::MAX);
                    return Some(answer.map(|answer| v1::PeerAppendResponse { held_us, ..answer }));
                }
                request = next_of(&mut self.requests), if takes_more && self.requests.is_some() => match request {
                    Some(request) => self.begin(request),
                    None => self.requests = None,
                },
                () = self.stopping.stopped() => return None,
                () = async { sleep_until(piece_due).await }, if takes_more && self.parcel.gathering.is_begun() => return None,
            }
        }
    }

    /// Starts processing a message. The work is polled in the order of arrival, so Raft sees the requests in that order.
    fn begin(&mut self, message: v1::PeerAppendRequest) {
        self.came.push_back(Instant::now());
        let from = message.header.as_ref().map_or(0, |header| header.from_node);
        let work: BoxFuture<'static, AppendAnswer> = match self.judge(message) {
            Ok((group, request)) => {
                self.from = Some((from, group.clone()));
                match request {
                    Some(request) => Box::pin(appended(self.service.node.clone(), group, Box::new(request))),
                    None => {
                        let header = self.service.node.identity.answer_header(from, group.id());
                        Box::pin(std::future::ready(Ok(pieces::received(Some(header)))))
                    }
                }
            }
            Err(status) => {
                self.requests = None;
                Box::pin(std::future::ready(Err(status)))
            }
        };
        self.in_work.push_back(work);
    }

    /// The group of a message, with the request that it contains or completes.
    fn judge(
        &mut self,
        message: v1::PeerAppendRequest,
    ) -> Result<(Arc<Group>, Option<v1::PeerAppendRequest>), Status> {
        let group = self.service.group_of(&message)?;
        if message.piece_of == 0 && !self.parcel.gathering.is_begun() {
            return Ok((group, Some(message)));
        }
        if message.piece_of > 0 {
            self.parcel.makes_room(message.piece_from, message.piece_of)?;
        }
        match self.parcel.gathering.take(message).map_err(internal)? {
            Some(request) => Ok((self.service.group_of(&request)?, Some(request))),
            None => Ok((group, None)),
        }
    }
}

/// Runs even if the connection breaks: then the stream is not polled to its end, but dropped.
impl Drop for Appends {
    fn drop(&mut self) {
        if let Some((leader, group)) = self.from.take() {
            group.stream_closed(leader);
        }
    }
}

/// The next request. A broken stream counts as ended: the leader will open another one.
async fn next_of(requests: &mut Option<Streaming<v1::PeerAppendRequest>>) -> Option<v1::PeerAppendRequest> {
    requests.as_mut()?.message().await.ok().flatten()
}
