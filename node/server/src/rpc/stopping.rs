//! Notifies streams, which check for it on every poll, that the node is stopping.
//!
//! A new wait on a watch channel locks the list of its waiters twice. A stream of appends is polled several times per request, so
//! its wait is registered once and kept.

use std::future::{Future, poll_fn};
use std::task::{Context, Poll, Waker};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

/// One stream's wait for the node to stop.
pub(super) struct Stopping {
    stopping: watch::Receiver<bool>,
    /// The registered wait, and the waker that it will wake.
    wait: Option<(BoxFuture<'static, ()>, Waker)>,
}

impl Stopping {
    pub(super) fn new(stopping: watch::Receiver<bool>) -> Self {
        Self { stopping, wait: None }
    }

    /// Completes when the node stops. Cancel-safe: dropping the future loses nothing.
    pub(super) fn stopped(&mut self) -> impl Future<Output = ()> + '_ {
        poll_fn(|context| self.poll(context))
    }

    /// Ready if the node is stopping. Otherwise the polling task is woken when it does.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if *self.stopping.borrow() {
            return Poll::Ready(());
        }
        if let Some((_, waker)) = &self.wait
            && waker.will_wake(context.waker())
        {
            return Poll::Pending;
        }
        let mut stopping = self.stopping.clone();
        // The sender lives as long as the node.
        let mut wait = async move { drop(stopping.wait_for(|stop| *stop).await.map(|_| ())) }.boxed();
        let polled = wait.poll_unpin(context);
        self.wait = Some((wait, context.waker().clone()));
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::task::noop_waker;

    #[tokio::test]
    async fn whoever_asks_again_is_still_woken() {
        let (stop, stopping) = watch::channel(false);
        let mut stopping = Stopping::new(stopping);
        // Another task has polled before.
        assert!(stopping.poll(&mut Context::from_waker(&noop_waker())).is_pending());
        let waits = tokio::spawn(async move {
            for _ in 0..3 {
                assert!(futures::poll!(std::pin::pin!(stopping.stopped())).is_pending());
            }
            stopping.stopped().await;
        });
        tokio::task::yield_now().await;
        stop.send_replace(true);
        waits.await.expect("woken");
    }
}
