//! The requests of one stream that are in work, in order, and a stand-in that drives them while the client takes no answers.
//!
//! A stream of appends has no task of its own: HTTP/2 drives it by polling for answers. If a client takes none, HTTP/2 does not
//! poll, and the requests in work would stall together with everything they hold: above all their places in the admission, which
//! all clients share. So whenever an answer is returned while other requests are in work, those are left where a stand-in finds
//! them. After [`STAND_IN_AFTER`] the stand-in carries them out, and keeps their answers within the client's memory limit at the
//! door. After [`CALLER_PATIENCE`] it drops the answers, too.
//!
//! Every request of a stream beyond the first counts like a separate call. If its origin has no place for more calls, the stream is
//! processed one request at a time. So no origin can fill the admission with streams.
//!
//! Invariants: answers come in the order of the requests, whether the stand-in was involved or not; a client that sends one request
//! after the other pays nothing for this; an answer that a client does not take ends as unknown, never as refused.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use prost::Message;
use tercet_proto::v1;
use tercet_service::quota::Held;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::patient::CALLER_PATIENCE;
use crate::doors::Connection;

/// After this long without a poll for the next answer, the stand-in takes over.
const STAND_IN_AFTER: Duration = Duration::from_millis(500);

/// An answer with its reserved memory.
pub(super) struct Answered {
    pub(super) message: v1::AppendStreamResponse,
    pub(super) room: Option<Held>,
}

/// Some answers were not taken and have been dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GaveUp;

/// What drives the requests.
enum Driven<F: Future> {
    /// The stream itself, whenever it is polled for answers.
    Here(FuturesOrdered<F>),
    /// The stand-in. It sends the answers through the channel; the number tells how many are still to come.
    Elsewhere(mpsc::UnboundedReceiver<Answered>, usize),
}

/// The place where requests are left between two answers.
struct Bench<F: Future> {
    /// None: the stream has the requests, or they were given up.
    left: Option<Driven<F>>,
    /// How often requests have been left here.
    turn: u64,
    /// Wakes the stream. Polled by the stand-in, the requests do not do that any more.
    stream: Waker,
}

type Shared<F> = Mutex<Bench<F>>;

fn lock<F: Future>(bench: &Shared<F>) -> MutexGuard<'_, Bench<F>> {
    bench.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The requests in work; see the module's description.
pub(super) struct InWork<F: Future> {
    driven: Driven<F>,
    connection: Option<Arc<Connection>>,
    /// Made when it is first needed, together with the stand-in, which ends with the stream.
    bench: Option<(Arc<Shared<F>>, JoinSet<()>)>,
    is_left: bool,
}

impl<F: Future<Output = Answered> + Send + 'static> InWork<F> {
    /// Starts without requests. Answers that have to be kept reserve their memory at `connection`.
    pub(super) fn new(connection: Option<Arc<Connection>>) -> Self {
        Self { driven: Driven::Here(FuturesOrdered::new()), connection, bench: None, is_left: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        match &self.driven {
            Driven::Here(in_work) => in_work.is_empty(),
            Driven::Elsewhere(_, to_come) => *to_come == 0,
        }
    }

    /// Whether another request may be added, if at most `most` are allowed.
    pub(super) fn takes_more(&self, most: usize) -> bool {
        let has_place = || self.connection.as_ref().is_none_or(|connection| connection.has_spare_calls());
        match &self.driven {
            Driven::Here(in_work) => in_work.is_empty() || (in_work.len() < most && has_place()),
            Driven::Elsewhere(_, to_come) => *to_come == 0,
        }
    }

    /// The place of another request. Hold it while the request is in work. The first request needs none.
    pub(super) fn place(&self) -> Option<Held> {
        self.connection.as_ref().filter(|_| !self.is_empty())?.spare_call()
    }

    pub(super) fn push(&mut self, request: F) {
        if let Driven::Elsewhere(_, 0) = &self.driven {
            self.driven = Driven::Here(FuturesOrdered::new());
        }
        match &mut self.driven {
            Driven::Here(in_work) => in_work.push_back(request),
            // Cannot happen: `takes_more` is false in this state.
            Driven::Elsewhere(..) => {}
        }
    }

    /// The next answer. Call this only while requests are in work.
    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Answered, GaveUp>> {
        match &mut self.driven {
            Driven::Here(in_work) => in_work.poll_next_unpin(context).map(|answer| answer.ok_or(GaveUp)),
            Driven::Elsewhere(answers, to_come) => {
                let answer = ready!(answers.poll_recv(context));
                *to_come = to_come.saturating_sub(1);
                Poll::Ready(answer.ok_or(GaveUp))
            }
        }
    }

    /// Leaves the requests to the stand-in after an answer was returned: the next poll may come late. `context` is that of the last poll.
    pub(super) fn leave(&mut self, context: &Context<'_>) {
        if self.is_empty() {
            return;
        }
        let connection = &self.connection;
        let (bench, _) = self.bench.get_or_insert_with(|| {
            let bench = Arc::new(Mutex::new(Bench { left: None, turn: 0, stream: Waker::noop().clone() }));
            let mut stand_in = JoinSet::new();
            stand_in.spawn(stand_in_for(Arc::downgrade(&bench), connection.clone()));
            (bench, stand_in)
        });
        let mut bench = lock(bench);
        bench.left = Some(std::mem::replace(&mut self.driven, Driven::Here(FuturesOrdered::new())));
        bench.turn += 1;
        // Does nothing if it is the same one, as it nearly always is.
        bench.stream.clone_from(context.waker());
        self.is_left = true;
    }

    /// Takes the requests back from the stand-in.
    ///
    /// # Errors
    /// They were given up.
    pub(super) fn take_back(&mut self) -> Result<(), GaveUp> {
        if !std::mem::take(&mut self.is_left) {
            return Ok(());
        }
        let left = self.bench.as_ref().and_then(|(bench, _)| lock(bench).left.take());
        self.driven = left.ok_or(GaveUp)?;
        Ok(())
    }
}

/// Drives the requests that are left on a bench, for as long as the bench exists.
async fn stand_in_for<F>(bench: Weak<Shared<F>>, connection: Option<Arc<Connection>>)
where
    F: Future<Output = Answered> + Send + 'static,
{
    let (mut seen, mut since) = (0, Instant::now());
    loop {
        sleep(STAND_IN_AFTER).await;
        let Some(shared) = bench.upgrade() else { return };
        let begun = {
            let mut bench = lock(&shared);
            if bench.turn != seen {
                (seen, since) = (bench.turn, Instant::now());
                continue;
            }
            match bench.left.take() {
                Some(Driven::Here(in_work)) => {
                    let (sender, answers) = mpsc::unbounded_channel();
                    bench.left = Some(Driven::Elsewhere(answers, in_work.len()));
                    // The stream may be waiting for an answer, and has to do so at the channel now. If the client takes none,
                    // HTTP/2 does not poll the stream even then.
                    bench.stream.wake_by_ref();
                    Some((in_work, sender))
                }
                // If the caller has been away for too long, the requests are taken here and dropped.
                Some(elsewhere) if since.elapsed() < CALLER_PATIENCE => {
                    bench.left = Some(elsewhere);
                    None
                }
                _ => None,
            }
        };
        drop(shared);
        if let Some((in_work, sender)) = begun {
            carry_out(in_work, sender, connection.as_ref()).await;
        }
    }
}

/// Carries out requests and sends their answers, as long as there is memory for the answers.
async fn carry_out<F: Future<Output = Answered>>(
    mut in_work: FuturesOrdered<F>,
    sender: mpsc::UnboundedSender<Answered>,
    connection: Option<&Arc<Connection>>,
) {
    let mut sender = Some(sender);
    while let Some(mut answer) = in_work.next().await {
        if let (None, Some(connection)) = (&answer.room, connection) {
            answer.room =
                connection.try_answer_bytes(u32::try_from(answer.message.encoded_len()).unwrap_or(u32::MAX));
            if answer.room.is_none() {
                sender = None;
            }
        }
        // Once the channel is closed, the stream knows that answers are missing.
        if let Some(sender) = &sender {
            drop(sender.send(answer));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::net::{IpAddr, Ipv4Addr};

    use futures::FutureExt;
    use futures::future::BoxFuture;
    use tercet_proto::topology::Limits;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::doors::{Bound, Bounds, Door, Origin};

    type Work = BoxFuture<'static, Answered>;

    /// A request that takes a second, with a permit from a shared semaphore.
    fn request(number: u64, permits: &Arc<Semaphore>) -> Work {
        let permit = permits.clone().try_acquire_owned().expect("a permit");
        async move {
            sleep(Duration::from_secs(1)).await;
            drop(permit);
            Answered {
                message: v1::AppendStreamResponse { leader_id: number, ..Default::default() },
                room: None,
            }
        }
        .boxed()
    }

    /// A caller that may have this many bytes of answers in flight.
    fn caller(bytes: usize) -> (Arc<Door>, Arc<Connection>) {
        let bounds = Bounds::of_clients(&Limits::default(), 100);
        let answer_bytes = Bound { total: 2 * bytes, each: bytes };
        let door = Door::new("client", Bounds { answer_bytes, ..bounds });
        let caller = door.enter(Origin::Address(IpAddr::V4(Ipv4Addr::LOCALHOST))).expect("room");
        (door, caller)
    }

    async fn next(in_work: &mut InWork<Work>) -> Result<Answered, GaveUp> {
        poll_fn(|context| in_work.poll_next(context)).await
    }

    async fn leave(in_work: &mut InWork<Work>) {
        poll_fn(|context| {
            in_work.leave(context);
            Poll::Ready(())
        })
        .await;
    }

    async fn begun(caller: Arc<Connection>, permits: &Arc<Semaphore>) -> InWork<Work> {
        let mut in_work = InWork::new(Some(caller));
        (1..=9).for_each(|number| in_work.push(request(number, permits)));
        assert_eq!(next(&mut in_work).await.expect("an answer").message.leader_id, 1);
        leave(&mut in_work).await;
        in_work
    }

    /// Regression: a few clients that took no answers blocked the admission with their requests for ever, so no other client could
    /// append.
    #[tokio::test(start_paused = true)]
    async fn what_is_in_work_ends_though_nobody_takes_the_answers() {
        let (door, caller) = caller(1_000);
        let permits = Arc::new(Semaphore::new(9));
        let mut in_work = begun(caller, &permits).await;
        let began = Instant::now();
        let all = permits.acquire_many(9).await.expect("all come back");
        assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
        drop(all);
        assert!(door.held_bytes() > 0, "the answers count");
        // The client returns in time.
        sleep(CALLER_PATIENCE / 2).await;
        for wanted in 2..=9 {
            in_work.take_back().expect("nothing is lost");
            assert!(!in_work.is_empty());
            assert_eq!(next(&mut in_work).await.expect("an answer").message.leader_id, wanted);
            leave(&mut in_work).await;
        }
        in_work.take_back().expect("nothing was left");
        assert!(in_work.is_empty());
        assert_eq!(door.held_bytes(), 0);
        in_work.push(request(10, &permits));
        assert_eq!(next(&mut in_work).await.expect("an answer").message.leader_id, 10);
    }

    #[tokio::test(start_paused = true)]
    async fn answers_that_are_not_taken_go_in_the_end_and_at_once_without_room() {
        for (bytes, after) in [(1_000, 2 * CALLER_PATIENCE), (5, Duration::from_secs(5))] {
            let (door, caller) = caller(bytes);
            let permits = Arc::new(Semaphore::new(9));
            let mut in_work = begun(caller, &permits).await;
            sleep(after).await;
            assert_eq!(permits.available_permits(), 9);
            let mut end = in_work.take_back();
            while end.is_ok() {
                assert!(!in_work.is_empty(), "the client hears that answers are missing");
                end = next(&mut in_work).await.map(drop);
            }
            assert_eq!(door.held_bytes(), 0, "with room for {bytes} bytes");
        }
    }

    /// Regression: large answers went to the client without another poll for more. When they were sent, the stream was polled once, had no
    /// answer, and left the rest. The stand-in took it, and the next answer woke nobody: the client waited for ever.
    #[tokio::test(start_paused = true)]
    async fn who_waits_hears_of_an_answer_that_comes_after_the_stand_in_has_taken_over() {
        let mut in_work = InWork::new(None);
        let late = async {
            sleep(4 * STAND_IN_AFTER).await;
            Answered { message: v1::AppendStreamResponse::default(), room: None }
        };
        in_work.push(late.boxed());
        let waiting = poll_fn(|context| {
            in_work.take_back().expect("nothing is lost");
            let answer = in_work.poll_next(context);
            in_work.leave(context);
            answer
        });
        let began = Instant::now();
        // At its end the time-out polls once more, and would find the answer.
        let answer = tokio::time::timeout(CALLER_PATIENCE / 2, waiting).await.expect("an answer at last");
        assert!(
            answer.is_ok() && began.elapsed() < 5 * STAND_IN_AFTER,
            "nobody woke it: {:?}",
            began.elapsed()
        );
    }
}
