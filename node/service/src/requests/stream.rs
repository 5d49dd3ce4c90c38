//! Keeps the order of one stream's appends to each journal (G2).
//!
//! Each journal of a stream has a queue. Its first request drives it: it takes those behind it along in a bundle, hands out their answers,
//! and then wakes the next first one. So a stream needs no task, and a request that finds its queue empty is an ordinary append.
//!
//! Invariants: a request leaves its queue only when those before it have their answers, or in one bundle with them; after an unknown
//! outcome, the journal takes nothing from this stream but that request again, until it is settled; any other request closes the stream; no
//! receipt follows an unknown outcome that is not settled; a definite refusal holds up nothing.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tercet_proto::canonical::{Hash, sha256};
use tercet_proto::limits::{MAX_REQUEST_BYTES, MAX_REQUEST_ENTRIES};
use tercet_proto::reason::{Outcome, Reason};
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;
use tokio::sync::oneshot;

use super::append::Admitted;
use super::append::bundle::append_front;
use super::{Caller, ForwardBundle, StreamAnswer, after_unknown_attempt};
use crate::requests::service::Service;

/// Most journals of a stream with requests that are in flight or not settled.
const QUEUES_MAX: usize = 256;

/// The order of one stream's requests.
pub struct StreamOrder {
    caller: Caller,
    /// Whether a library or a proxy has sent this stream before.
    is_retry: bool,
    queues: Mutex<Vec<Queue>>,
    is_closed: AtomicBool,
}

/// The requests of a stream to one journal.
#[derive(Default)]
struct Queue {
    journal: String,
    /// Whether a request drives the queue.
    is_driven: bool,
    /// The sender is gone once the request has been told to drive.
    waiting: VecDeque<(Admitted, Option<oneshot::Sender<Turn>>)>,
    unsettled: Unsettled,
    /// Twice what the last bundle has achieved, so that a leader that takes few requests is not sent all the others again and again.
    bundle_max: Option<usize>,
}

/// What a waiting request is woken with.
enum Turn {
    Answered(StreamAnswer),
    Drive,
}

/// A request's place in the order. Pass every ticket to [`StreamOrder::answer`], and poll them side by side.
pub struct Ticket(Place);

/// The numbers are those of queues.
enum Place {
    Refused(v1::Refusal),
    First(usize, Admitted),
    Behind(usize, oneshot::Receiver<Turn>),
}

impl StreamOrder {
    /// `is_retry`: an earlier attempt of the stream may have carried out its requests.
    #[must_use]
    pub fn new(caller: Caller, is_retry: bool) -> Self {
        Self { caller, is_retry, queues: Mutex::default(), is_closed: AtomicBool::new(false) }
    }

    /// Whether no further request will be carried out. The stream should end when all tickets are answered.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// A refusal as the client of this stream gets it.
    #[must_use]
    pub fn for_client(&self, refusal: Refusal) -> Refusal {
        if self.is_retry { refusal.after_unknown_attempt() } else { refusal }
    }

    /// Takes the stream's next request, or the refusal that it has met on its way here.
    #[must_use]
    pub fn submit(&self, service: &Service, request: Result<Submission, Refusal>) -> Ticket {
        let admitted = request.and_then(|request| Admitted::new(service, &self.caller, request));
        Ticket(admitted.and_then(|admitted| self.enqueue(service, admitted)).unwrap_or_else(|refusal| {
            let refusal = self.for_client(refusal);
            if refusal.reason.outcome() == Outcome::Unknown {
                self.is_closed.store(true, Ordering::Relaxed);
            }
            Place::Refused(refusal.into_message())
        }))
    }

    fn enqueue(&self, service: &Service, mut admitted: Admitted) -> Result<Place, Refusal> {
        let mut queues = self.queues();
        let number = queue_of(&mut queues, &admitted.request.journal).filter(|_| !self.is_closed());
        let Some(number) = number else { return Err(self.close()) };
        let queue = &mut queues[number];
        if queue.is_driven {
            admitted.take_geo_share_early(service)?;
            let (wake, turn) = oneshot::channel();
            queue.waiting.push_back((admitted, Some(wake)));
            return Ok(Place::Behind(number, turn));
        }
        if !queue.unsettled.admits(&admitted.request) {
            return Err(self.close());
        }
        queue.is_driven = true;
        Ok(Place::First(number, admitted))
    }

    /// Closes the stream. Returns the refusal for a request that is not carried out because of that.
    fn close(&self) -> Refusal {
        self.is_closed.store(true, Ordering::Relaxed);
        let why = "an earlier request of this stream has an unknown outcome; send both again, in their order, on a new stream";
        Refusal::new(Reason::StreamAborted, "", why)
    }

    /// Carries out a request when it is its turn.
    ///
    /// # Errors
    /// The reason for refusing the request.
    pub async fn answer<W: ForwardBundle>(&self, service: &Service, way: &W, ticket: Ticket) -> StreamAnswer {
        match ticket.0 {
            Place::Refused(refused) => Err(refused),
            Place::First(number, mut admitted) => {
                let answer = admitted.append(service, way, &self.caller).await.map_err(W::message);
                let queue = &mut self.queues()[number];
                let answer = queue.unsettled.on_answer(&admitted.request, self.of_retry(answer));
                self.wake_next(queue);
                answer
            }
            Place::Behind(number, turn) => match turn.await {
                Ok(Turn::Answered(answer)) => answer,
                // Boxed, so that requests that find their queue empty do not carry its size.
                Ok(Turn::Drive) => Box::pin(self.drive(service, way, number)).await,
                Err(_) => Err(given_up()),
            },
        }
    }

    /// Appends the front of a queue. Returns the answer of its first request.
    async fn drive<W: ForwardBundle>(&self, service: &Service, way: &W, number: usize) -> StreamAnswer {
        // The answers before have made room. What the stream reads into it should go with this bundle, and not wait for the next.
        tokio::task::yield_now().await;
        let (mut requests, wakes): (Vec<_>, Vec<_>) = {
            let queue = &mut self.queues()[number];
            let count = queue.bundle_len();
            queue.waiting.drain(..count).unzip()
        };
        let answers = append_front(service, way, &self.caller, &mut requests).await;
        let queue = &mut self.queues()[number];
        let was_cut = answers.len() < requests.len() || queue.bundle_max == Some(requests.len());
        queue.bundle_max = was_cut.then_some(2 * answers.len());
        let (mut taken, mut own) = (requests.into_iter().zip(wakes), None);
        for (answer, (admitted, wake)) in answers.into_iter().zip(&mut taken) {
            let answer = queue.unsettled.on_answer(&admitted.request, self.of_retry(answer));
            match wake {
                // The stream may have gone.
                Some(wake) => drop(wake.send(Turn::Answered(answer))),
                None => own = Some(answer),
            }
        }
        taken.rev().for_each(|untouched| queue.waiting.push_front(untouched));
        self.wake_next(queue);
        own.unwrap_or_else(|| Err(given_up()))
    }

    /// Lets the next request drive the queue, or refuses all that wait if it would overtake an unknown outcome.
    fn wake_next(&self, queue: &mut Queue) {
        match queue.waiting.front_mut() {
            Some((next, wake)) if queue.unsettled.admits(&next.request) => {
                // The stream may have gone.
                drop(wake.take().map(|wake| wake.send(Turn::Drive)));
                return;
            }
            _ => queue.is_driven = false,
        }
        while let Some((admitted, wake)) = queue.waiting.pop_front() {
            let refusal = self.for_client(self.close());
            let refusal = if admitted.is_attempted { refusal.after_unknown_attempt() } else { refusal };
            drop(wake.map(|wake| wake.send(Turn::Answered(Err(refusal.into_message())))));
        }
    }

    fn of_retry(&self, answer: StreamAnswer) -> StreamAnswer {
        if self.is_retry { answer.map_err(after_unknown_attempt) } else { answer }
    }

    fn queues(&self) -> MutexGuard<'_, Vec<Queue>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn given_up() -> v1::Refusal {
    Refusal::new(Reason::OutcomeUnknown, "", "the stream was given up").into_message()
}

/// The number of a journal's queue. An idle queue is used again for another journal. None: there are too many.
fn queue_of(queues: &mut Vec<Queue>, journal: &str) -> Option<usize> {
    if let Some(number) = queues.iter().position(|queue| queue.journal == journal) {
        return Some(number);
    }
    let idle = queues.iter().position(|queue| !queue.is_driven && queue.unsettled.0.is_empty());
    let number = idle.or((queues.len() < QUEUES_MAX).then_some(queues.len()))?;
    if number == queues.len() {
        queues.push(Queue::default());
    }
    journal.clone_into(&mut queues[number].journal);
    queues[number].bundle_max = None;
    Some(number)
}

impl Queue {
    /// How many of the waiting requests may go together: as much as one request may be, so that the receipts fit into a message.
    fn bundle_len(&self) -> usize {
        let (mut bytes, mut entries) = (0, 0);
        let fitting =
            self.waiting.iter().take(self.bundle_max.unwrap_or(usize::MAX)).take_while(|(one, _)| {
                bytes += one.len_bytes();
                entries += one.request.entry_count();
                self.unsettled.0.is_empty() && bytes <= MAX_REQUEST_BYTES && entries <= MAX_REQUEST_ENTRIES
            });
        fitting.count().max(1).min(self.waiting.len())
    }
}

/// The requests to a journal whose outcome is unknown, in their order, by the hashes of their keys. Pure.
#[derive(Default)]
struct Unsettled(VecDeque<Hash>);

impl Unsettled {
    /// Whether a request may be carried out now.
    fn admits(&self, request: &Submission) -> bool {
        self.0.is_empty() || self.is_first(request)
    }

    fn is_first(&self, request: &Submission) -> bool {
        self.0.front().is_some_and(|first| *first == hash_of_keys(request))
    }

    /// Notes the answer to a request, and returns it as the client gets it.
    fn on_answer(&mut self, request: &Submission, answer: StreamAnswer) -> StreamAnswer {
        // Nothing is known of the outcome with a reason of a later version.
        let reason =
            answer.as_ref().err().map(|refused| Reason::parse(&refused.reason).unwrap_or(Reason::Internal));
        if self.is_first(request) {
            if reason.is_none_or(Reason::settles_earlier_attempts) {
                self.0.pop_front();
            }
            return answer;
        }
        let answer = match reason {
            Some(reason) if reason.outcome() == Outcome::Definite => return answer,
            Some(_) => answer,
            None if self.admits(request) => return answer,
            // It was in one bundle with the request whose outcome is unknown.
            None => {
                let why = "it went together with a request whose outcome is unknown: send both again with the same keys";
                Err(Refusal::new(Reason::OutcomeUnknown, "", why).into_message())
            }
        };
        self.0.push_back(hash_of_keys(request));
        answer
    }
}

/// Valid keys have no control characters, so a line break separates them.
fn hash_of_keys(request: &Submission) -> Hash {
    let keys: Vec<&str> = request.keys().collect();
    sha256(keys.join("\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(key: &str) -> Submission {
        let (kind, business_date) = (v1::entry::Kind::Note.into(), "2026-01-05".into());
        let entries = vec![v1::Entry { key: key.into(), kind, business_date, ..Default::default() }];
        v1::AppendRequest { entries, ..Default::default() }.into()
    }

    #[test]
    fn only_the_unknown_request_itself_follows_an_unknown_outcome() {
        const UNKNOWN: Option<Reason> = Some(Reason::OutcomeUnknown);
        // The key, its answer (None: a receipt), what the client hears, and the keys that may come next.
        let steps = [
            ("a", None, None, "abc"),
            ("a", Some(Reason::Overloaded), Some(Reason::Overloaded), "abc"),
            ("a", UNKNOWN, UNKNOWN, "a"),
            ("b", None, UNKNOWN, "a"),
            ("a", Some(Reason::LimitExceeded), Some(Reason::LimitExceeded), "a"),
            ("a", UNKNOWN, UNKNOWN, "a"),
            ("a", None, None, "b"),
            ("b", Some(Reason::KeyConflict), Some(Reason::KeyConflict), "abc"),
            ("c", Some(Reason::Internal), Some(Reason::Internal), "c"),
        ];
        let mut unsettled = Unsettled::default();
        for (step, (key, reason, heard, next)) in steps.into_iter().enumerate() {
            let refused = |reason| Err(Refusal::new(reason, "", "why").into_message());
            let answer = reason.map_or_else(|| Ok(v1::AppendResponse::default()), refused);
            let answer = unsettled.on_answer(&request(key), answer);
            assert_eq!(answer.err().and_then(|refused| Reason::parse(&refused.reason)), heard, "step {step}");
            let admitted = ["a", "b", "c"].into_iter().filter(|key| unsettled.admits(&request(key)));
            assert_eq!(admitted.collect::<String>(), next, "step {step}");
        }
    }
}
