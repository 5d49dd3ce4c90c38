//! A stream whose messages are made on a blocking thread, each when the caller takes it.
//!
//! Invariants: a step takes a bounded time, so its message may be empty; memory for a message is reserved before it is made.

use futures::future::BoxFuture;
use prost::Message;
use tercet_proto::refusal::Refusal;

use super::asker::Asker;
use crate::quota::Held;

/// Memory for making one message.
const STEP_BYTES: usize = 512 << 10;

/// Makes a message, and tells whether it is the last.
type Step<M> = Box<dyn FnMut() -> Result<(M, bool), Refusal> + Send>;

/// Ends when a message may be sent.
type Wait<M> = Box<dyn Fn(&M) -> BoxFuture<'static, Result<(), Refusal>> + Send + Sync>;

/// The messages for one caller.
pub struct Steps<M> {
    asker: Asker,
    /// None: the stream has ended.
    step: Option<Step<M>>,
    wait: Option<Wait<M>>,
}

impl<M: Message + 'static> Steps<M> {
    pub(super) fn new(
        asker: Asker,
        step: impl FnMut() -> Result<(M, bool), Refusal> + Send + 'static,
    ) -> Self {
        Self { asker, step: Some(Box::new(step)), wait: None }
    }

    /// Holds each message back until `wait` has ended.
    pub(super) fn waiting(
        self,
        wait: impl Fn(&M) -> BoxFuture<'static, Result<(), Refusal>> + Send + Sync + 'static,
    ) -> Self {
        Self { wait: Some(Box::new(wait)), ..self }
    }

    /// The next message, with its reserved memory. None: the stream is complete, or was refused.
    pub async fn next(&mut self) -> Option<Result<(M, Option<Held>), Refusal>> {
        let mut step = self.step.take()?;
        let made = async {
            let room = self.asker.room(STEP_BYTES).await?;
            let ((message, is_last), step) = self.asker.work(move || Ok((step()?, step))).await?;
            let waiting = self.wait.as_ref().map(|wait| wait(&message));
            if let Some(waiting) = waiting {
                waiting.await?;
            }
            self.step = (!is_last).then_some(step);
            let room = room.map(|room| room.shrunk(message.encoded_len()));
            Ok((message, room))
        };
        Some(made.await)
    }
}
