//! A stream whose messages are made when the caller takes them, and that ends when the caller takes nothing.
//!
//! HTTP/2 polls for the next message when the previous one has been sent. Between two polls, the source is parked where a watcher
//! can reach it. After a while the watcher drops the data that was read ahead. After [`CALLER_PATIENCE`] it drops the source with
//! everything that it holds. A caller that returns later gets CALLER_STALLED.
//!
//! Invariants: no message is made for a caller that has not taken the previous one; a source without new data may wait as long as
//! it likes; a caller is given up for taking nothing, never for being slow.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tokio::task::JoinSet;
use tonic::Status;

use super::refuse;

/// A caller that takes nothing for this long is given up.
pub(super) const CALLER_PATIENCE: Duration = Duration::from_secs(60);
/// Interval of the watcher's checks, and the time after which data that was read ahead is dropped.
const LOOK: Duration = Duration::from_secs(10);

/// The source of a stream's messages.
pub(super) trait Source: Send + 'static {
    /// A message.
    type Item: Send + 'static;

    /// Makes the next message. None: the stream is complete. Not called again after an error.
    fn next(&mut self) -> impl Future<Output = Option<Result<Self::Item, Status>>> + Send;

    /// Drops the data that was read ahead. It only saves time.
    fn forget(&mut self);
}

struct Parked<S> {
    /// None: the source is working, or was dropped.
    source: Option<S>,
    /// How often the source has been parked.
    turn: u64,
    gave_up: bool,
}

type Parking<S> = Mutex<Parked<S>>;
type Working<S> = BoxFuture<'static, (S, Option<Result<<S as Source>::Item, Status>>)>;

fn lock<S>(parking: &Parking<S>) -> MutexGuard<'_, Parked<S>> {
    parking.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A patient stream; see the module's description.
pub(super) struct Patient<S: Source> {
    parking: Arc<Parking<S>>,
    working: Option<Working<S>>,
    /// The watcher of the parked source. It ends with the stream.
    _watch: JoinSet<()>,
}

impl<S: Source> Patient<S> {
    pub(super) fn new(source: S) -> Self {
        let parking = Arc::new(Mutex::new(Parked { source: Some(source), turn: 0, gave_up: false }));
        let mut watch = JoinSet::new();
        watch.spawn(look_after(Arc::downgrade(&parking)));
        Self { parking, working: None, _watch: watch }
    }

    /// Lets the source make the next message. None: the source was dropped.
    fn begin(&self) -> Option<Working<S>> {
        let mut source = lock(&self.parking).source.take()?;
        Some(Box::pin(async move {
            let made = source.next().await;
            (source, made)
        }))
    }
}

impl<S: Source> Stream for Patient<S> {
    type Item = Result<S::Item, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if this.working.is_none() {
            this.working = this.begin();
        }
        let Some(working) = &mut this.working else {
            let gave_up = std::mem::take(&mut lock(&this.parking).gave_up);
            return Poll::Ready(gave_up.then(|| Err(refuse(stalled()))));
        };
        let (source, made) = ready!(working.as_mut().poll(context));
        this.working = None;
        if let Some(Ok(_)) = &made {
            let mut parked = lock(&this.parking);
            parked.source = Some(source);
            parked.turn += 1;
        }
        Poll::Ready(made)
    }
}

fn stalled() -> Refusal {
    let why = format!("nothing was taken for {} s; go on behind the last entry", CALLER_PATIENCE.as_secs());
    Refusal::new(Reason::CallerStalled, "", why)
}

async fn look_after<S: Source>(parking: Weak<Parking<S>>) {
    let (mut seen, mut looks) = (None, 0);
    loop {
        tokio::time::sleep(LOOK).await;
        let Some(parking) = parking.upgrade() else { return };
        let mut parked = lock(&parking);
        if parked.source.is_none() || seen != Some(parked.turn) {
            (seen, looks) = (parked.source.is_some().then_some(parked.turn), 0);
            continue;
        }
        looks += 1;
        if LOOK * looks >= CALLER_PATIENCE {
            parked.gave_up = true;
            let gone = parked.source.take();
            drop(parked);
            drop(gone);
            return;
        }
        if let Some(source) = &mut parked.source {
            source.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Counts up, and holds a resource meanwhile.
    struct Numbers {
        next: u64,
        end: u64,
        held: Arc<()>,
        ahead: Option<Arc<()>>,
    }

    impl Source for Numbers {
        type Item = u64;

        async fn next(&mut self) -> Option<Result<u64, Status>> {
            if self.next == self.end {
                // Like a tail that waits for new entries.
                sleep(Duration::from_secs(3_600)).await;
            }
            self.next += 1;
            self.ahead = Some(self.held.clone());
            (self.next <= self.end).then_some(Ok(self.next))
        }

        fn forget(&mut self) {
            self.ahead = None;
        }
    }

    fn numbers(end: u64) -> (Patient<Numbers>, Arc<()>) {
        let held = Arc::new(());
        (Patient::new(Numbers { next: 0, end, held: held.clone(), ahead: None }), held)
    }

    /// Regression: data that was read for callers that took nothing was held until they disconnected.
    #[tokio::test(start_paused = true)]
    async fn who_takes_nothing_is_given_up_with_all_that_is_held_for_it() {
        let (mut stream, held) = numbers(3);
        assert!(matches!(stream.next().await, Some(Ok(1))));
        assert_eq!(Arc::strong_count(&held), 3, "the source and what it has read ahead");
        let began = Instant::now();
        while Arc::strong_count(&held) > 2 {
            sleep(Duration::from_secs(1)).await;
        }
        assert!(began.elapsed() <= 3 * LOOK, "what is read ahead goes soon");
        while Arc::strong_count(&held) > 1 {
            sleep(Duration::from_secs(1)).await;
        }
        let after = began.elapsed();
        assert!(after >= CALLER_PATIENCE && after <= CALLER_PATIENCE + 2 * LOOK, "{after:?}");
        let said = stream.next().await.and_then(Result::err).and_then(|status| Refusal::from_status(&status));
        assert_eq!(said.map(|refusal| refusal.reason), Some(Reason::CallerStalled));
        assert!(stream.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn who_is_slow_gets_everything_and_who_waits_for_news_may_wait() {
        let (mut stream, _held) = numbers(50);
        for wanted in 1..=50 {
            sleep(CALLER_PATIENCE - Duration::from_secs(1)).await;
            let got = stream.next().await;
            assert!(matches!(got, Some(Ok(got)) if got == wanted), "{wanted}: {got:?}");
        }
        // An hour without new entries.
        assert!(stream.next().await.is_none(), "it ends as its source does");
    }
}
