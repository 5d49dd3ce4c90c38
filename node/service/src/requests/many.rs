//! Carries out the independent appends of one message. Those to one journal go together in bundles, and the journals go side by side.
//!
//! Invariants: every request gets one answer, in the order of the message; a request is proposed only when those before it to its journal
//! have definite outcomes, or in one bundle with them; a definite refusal holds up nothing; the answers fit into one message.

use futures::future::join_all;
use tercet_proto::limits::{MAX_REQUEST_BYTES, MAX_REQUEST_ENTRIES, MAX_RESPONSE_BYTES};
use tercet_proto::reason::{Outcome, Reason};
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tokio::time::Instant;

use super::append::Admitted;
use super::append::bundle::append_front;
use super::route::Effect;
use super::size::receipts_bytes_max;
use super::{Caller, ForwardBundle, StreamAnswer, after_unknown_attempt};
use crate::requests::service::Service;

/// What every request has of the answer's size. Any refusal fits.
const ANSWER_BYTES_MIN: usize = 2 << 10;
/// What an answer has besides its receipts: the leader, the epoch, and length fields.
const ENVELOPE_BYTES: usize = 40;
/// After a bundle that was cut short, the next one has this many requests, or twice as many as were taken. So a leader that takes few is not
/// sent all the others again and again.
const BUNDLE_AFTER_CUT: usize = 64;

/// The requests of one message.
pub struct Many<'a> {
    service: &'a Service,
    caller: &'a Caller,
    queues: Vec<Queue>,
    /// None: the request is in a queue.
    answers: Vec<Option<StreamAnswer>>,
    /// The most that the answers may take together.
    answer_bytes: usize,
    zones_bytes: usize,
}

/// The requests to one journal, and their places in the message.
#[derive(Default)]
struct Queue {
    requests: Vec<Admitted>,
    places: Vec<usize>,
}

impl<'a> Many<'a> {
    /// Begins a message of `count` requests.
    #[must_use]
    pub fn new(service: &'a Service, caller: &'a Caller, count: usize) -> Self {
        Self {
            service,
            caller,
            queues: Vec::new(),
            answers: Vec::with_capacity(count),
            answer_bytes: count.saturating_mul(ANSWER_BYTES_MIN),
            zones_bytes: service.topology.zones.iter().map(|zone| zone.name.len() + 2).sum(),
        }
    }

    /// Takes the message's next request, or the refusal that it has met on its way here.
    pub fn push(&mut self, request: Result<Submission, Refusal>) {
        let queued = request.and_then(|request| self.enqueue(request));
        self.answers.push(queued.err().map(|refusal| Err(refusal.into_message())));
    }

    fn enqueue(&mut self, request: Submission) -> Result<(), Refusal> {
        let mut admitted = Admitted::new(self.service, self.caller, request)?;
        admitted.take_geo_share_early(self.service)?;
        let receipts = receipts_bytes_max(&admitted.request, self.zones_bytes);
        self.answer_bytes = with_receipts(self.answer_bytes, receipts).ok_or_else(|| {
            let why = "its receipts do not fit into the answer beside those of the others: send it alone";
            Refusal::new(Reason::Overloaded, "", why)
        })?;
        let is_its = |queue: &Queue| {
            queue.requests.first().is_some_and(|first| first.request.journal == admitted.request.journal)
        };
        let number = self.queues.iter().rposition(is_its).unwrap_or(self.queues.len());
        if number == self.queues.len() {
            let mut queue = Queue::default();
            // Most messages have one journal.
            if number == 0 {
                queue.requests.reserve(self.answers.capacity());
            }
            self.queues.push(queue);
        }
        self.queues[number].requests.push(admitted);
        self.queues[number].places.push(self.answers.len());
        Ok(())
    }

    /// The most that the answers may take together.
    #[must_use]
    pub fn answer_bytes(&self) -> usize {
        self.answer_bytes
    }

    /// Carries out the requests. `is_retry`: an earlier attempt of the call may have done so.
    pub async fn append<W: ForwardBundle>(self, way: &W, is_retry: bool) -> Vec<StreamAnswer> {
        let Self { service, caller, queues, mut answers, .. } = self;
        let (mut places, mut appending) = (Vec::new(), Vec::new());
        for queue in queues {
            places.push(queue.places);
            appending.push(Box::pin(append_in_order(service, way, caller, queue.requests)));
        }
        let appended = join_all(appending).await;
        for (place, answer) in places.into_iter().flatten().zip(appended.into_iter().flatten()) {
            answers[place] = Some(answer);
        }
        let missing = || Err(Refusal::new(Reason::Internal, "", "the request has no answer").into_message());
        let answers = answers.into_iter().map(|answer| answer.unwrap_or_else(missing));
        answers.map(|answer| if is_retry { answer.map_err(after_unknown_attempt) } else { answer }).collect()
    }
}

/// The size of all answers if one of them has such receipts. None: they would not fit into a message.
fn with_receipts(answer_bytes: usize, receipts_bytes: usize) -> Option<usize> {
    let more = (receipts_bytes + ENVELOPE_BYTES).saturating_sub(ANSWER_BYTES_MIN);
    Some(answer_bytes + more).filter(|all| *all <= MAX_RESPONSE_BYTES)
}

/// Appends requests to one journal. Returns an answer for each.
async fn append_in_order<W: ForwardBundle>(
    service: &Service,
    way: &W,
    caller: &Caller,
    mut requests: Vec<Admitted>,
) -> Vec<StreamAnswer> {
    let deadline = Instant::now() + Effect::Writes(requests.iter().map(Admitted::len_bytes).sum()).patience();
    let (mut answers, mut most) = (Vec::with_capacity(requests.len()), usize::MAX);
    let refusal = loop {
        let count = bundle_len(&requests).min(most);
        let front = append_front(service, way, caller, &mut requests[..count]).await;
        requests.drain(..front.len());
        most = BUNDLE_AFTER_CUT.max(2 * front.len());
        let has_unknown = front.iter().any(is_unknown);
        answers.extend(front);
        if requests.is_empty() {
            return answers;
        }
        if has_unknown {
            let why =
                "an earlier request of this message has an unknown outcome; send both again, in their order";
            break Refusal::new(Reason::StreamAborted, "", why);
        }
        if Instant::now() >= deadline {
            let why = "the requests before it in this message have taken too long; nothing was proposed";
            break Refusal::new(Reason::Overloaded, "", why);
        }
    };
    let refused = refusal.into_message();
    for one in &requests {
        answers.push(Err(if one.is_attempted {
            after_unknown_attempt(refused.clone())
        } else {
            refused.clone()
        }));
    }
    answers
}

/// How many requests at the front may go together: as much as one request may be, and at least one.
fn bundle_len(requests: &[Admitted]) -> usize {
    let (mut bytes, mut entries) = (0, 0);
    let fitting = requests.iter().take_while(|one| {
        bytes += one.len_bytes();
        entries += one.request.entry_count();
        bytes <= MAX_REQUEST_BYTES && entries <= MAX_REQUEST_ENTRIES
    });
    fitting.count().max(1).min(requests.len())
}

/// Nothing is known of the outcome with a reason of a later version, either.
fn is_unknown(answer: &StreamAnswer) -> bool {
    let Err(refused) = answer else { return false };
    Reason::parse(&refused.reason).is_none_or(|reason| reason.outcome() == Outcome::Unknown)
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tercet_proto::limits::MAX_MANY_REQUESTS;

    use super::*;

    #[test]
    fn the_answers_of_a_message_fit_into_one() {
        let long = "\u{10ffff}".repeat(5_000);
        let refusal = Refusal::new(Reason::PlacementUnreachable, long.clone(), long.clone());
        let refusal = refusal.with("key", long.clone()).with("seq", long).into_message();
        assert!(refusal.encoded_len() + ENVELOPE_BYTES <= ANSWER_BYTES_MIN, "{}", refusal.encoded_len());
        let fullest = MAX_MANY_REQUESTS * ANSWER_BYTES_MIN;
        assert_eq!(with_receipts(fullest, 1_000), Some(fullest), "small requests always fit");
        let with_large = with_receipts(fullest, 3 << 19).expect("room for one");
        assert_eq!(with_receipts(with_large, 3 << 19), None);
        assert_eq!(with_receipts(with_large, 1_000), Some(with_large));
    }
}
