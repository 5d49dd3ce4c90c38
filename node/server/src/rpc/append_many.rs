//! Many independent appends in one call: decodes, checks and counts each, and reserves memory for the answers. `requests::many` carries
//! them out.
//!
//! Invariants: if the call as a whole is refused, nothing was proposed; every request beyond the first counts like a separate call, so no
//! origin can fill the admission with few messages.

use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use prost::Message;
use tercet_proto::census::Undecoded;
use tercet_proto::limits::MAX_MANY_REQUESTS;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;
use tercet_service::quota::Held;
use tonic::{Code, Status};

use super::append::reserve_answer_bytes;
use super::append_stream::message;
use super::bulk::Place;
use super::named::broken_stream;
use crate::doors::Connection;
use crate::metrics::CountedAppend;
use crate::node::Node;
use crate::requests::many::Many;
use crate::requests::turn::{geo_group, in_turn};
use crate::requests::{Caller, StreamAnswer};

/// Who has sent a message.
pub(super) struct Sender {
    pub(super) caller: Caller,
    /// None: the call did not come through a port.
    pub(super) connection: Option<Arc<Connection>>,
    /// Whether a library or a proxy has sent this call before.
    pub(super) is_retry: bool,
}

/// The results of a message.
pub(super) struct Appended {
    answers: Vec<StreamAnswer>,
    /// The journals of the requests, in their order, each with the number of consecutive requests to it.
    journals: Vec<(String, usize)>,
    room: Option<Held>,
}

impl Appended {
    /// The journal of the first request.
    pub(super) fn first_journal(&self) -> &str {
        self.journals.first().map_or("", |(journal, _)| journal)
    }

    /// The call's answer, and the memory that is reserved for it.
    pub(super) fn into_response(
        self,
        leader_of: impl Fn(&str) -> u64,
        epoch: u64,
    ) -> (v1::AppendManyResponse, Option<Held>) {
        let leaders =
            self.journals.iter().flat_map(|(journal, count)| std::iter::repeat_n(leader_of(journal), *count));
        let mut answers = Vec::with_capacity(self.answers.len());
        answers
            .extend(self.answers.into_iter().zip(leaders).map(|(one, leader)| message(one, (leader, epoch))));
        let response = v1::AppendManyResponse { answers };
        let room = self.room.map(|room| room.shrunk(response.encoded_len()));
        (response, room)
    }
}

/// Carries out the encoded `requests`, as far as `allow` lets them.
///
/// # Errors
/// The reason for refusing the whole call.
pub(super) async fn append(
    node: &Node,
    sender: &Sender,
    (requests, turn): (Vec<Bytes>, Option<Place>),
    allow: impl Fn(&Submission) -> Result<(), Refusal>,
) -> Result<Appended, Refusal> {
    // A node whose group 0 does not run refuses the whole call.
    node.group_zero()?;
    ensure_count(requests.len())?;
    let (connection, is_first_node) = (sender.connection.as_ref(), sender.caller.hops == 0);
    let arrived = Instant::now();
    let mut many = Many::new(&node.service, &sender.caller, requests.len());
    let (mut places, mut counts) = (Vec::with_capacity(requests.len()), Vec::with_capacity(requests.len()));
    let mut journals: Vec<(String, usize)> = Vec::new();
    // `asked`: the class that was looked up last for the present journal.
    let (mut geo, mut asked) = (None, None);
    for encoded in requests {
        let decoded = Submission::decode(encoded).map_err(|undecoded| match undecoded {
            Undecoded::Refused(refusal) => refusal,
            Undecoded::Malformed(error) => broken_stream(&Status::internal(error.to_string())),
        });
        let journal = decoded.as_ref().map_or("", |request| request.journal.as_str());
        match journals.last_mut() {
            Some((last, count)) if last.as_str() == journal => *count += 1,
            _ => {
                journals.push((journal.to_owned(), 1));
                asked = None;
            }
        }
        let allowed = decoded.and_then(|request| {
            allow(&request)?;
            if geo.is_none() && turn.is_some() && asked.replace(request.class()) != Some(request.class()) {
                geo = geo_group(node, &request.journal, request.class());
            }
            // The first one has the call's own place.
            let needs_place = connection.filter(|_| !places.is_empty());
            places.push(needs_place.map(|at| at.spare_call().ok_or_else(too_many)).transpose()?);
            Ok(request)
        });
        counts.push((is_first_node && allowed.is_ok()).then(|| CountedAppend::since(&node.metrics, arrived)));
        many.push(allowed);
    }
    let room =
        connection.map(|connection| reserve_answer_bytes(connection, many.answer_bytes(), geo.is_some()));
    let room =
        room.transpose().inspect_err(|_| counts.iter_mut().flatten().for_each(CountedAppend::refused))?;
    let answers =
        in_turn(turn, geo.as_deref(), false, pin!(many.append(&*node.peers, sender.is_retry))).await;
    drop(places);
    for (answer, counted) in answers.iter().zip(counts) {
        match (answer, counted) {
            (Ok(appended), Some(mut counted)) => counted.acknowledged(appended.receipts.len()),
            (Err(refused), Some(mut counted)) if Code::from_i32(refused.code) != Code::Unknown => {
                counted.refused()
            }
            _ => {}
        }
        let refused = answer.as_ref().err().filter(|_| is_first_node);
        if let Some(reason) = refused.and_then(|refused| Reason::parse(&refused.reason)) {
            node.metrics.refused(reason);
        }
    }
    Ok(Appended { answers, journals, room })
}

fn ensure_count(count: usize) -> Result<(), Refusal> {
    let reason = match count {
        0 => Reason::RequestMalformed,
        1..=MAX_MANY_REQUESTS => return Ok(()),
        _ => Reason::RequestTooLarge,
    };
    Err(Refusal::new(reason, "requests", format!("{count} requests; a message has 1 to {MAX_MANY_REQUESTS}")))
}

fn too_many() -> Refusal {
    let why = "too many requests of this address or of all callers are in flight; try again shortly";
    Refusal::new(Reason::Overloaded, "", why)
}
