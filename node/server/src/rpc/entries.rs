//! Converts feeds of entries, and other answers that are made step by step, into gRPC streams.
//!
//! Invariant: messages for a reader are made one at a time, each with its reserved memory (`answers`); a reader that takes nothing
//! is given up (`patient`).

use std::pin::Pin;

use futures::Stream;
use prost::Message;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_service::quota::Held;
use tonic::Status;

use super::answers::Room;
use super::patient::{Patient, Source};
use super::refuse;
use crate::requests::entries::Feed;
use crate::requests::steps::Steps;

/// A stream of messages with entries.
pub(super) type Messages<M = v1::ReadResponse> = Pin<Box<dyn Stream<Item = Result<M, Status>> + Send>>;

struct Served<F> {
    feed: F,
    room: Room,
}

/// Converts a feed into a stream. Also returns the memory reserved for its messages.
pub(super) fn stream(feed: Feed) -> (Messages, Room) {
    let room = Room::default();
    (Box::pin(Patient::new(Served { feed, room: room.clone() })), room)
}

/// The same for steps.
pub(super) fn steps<M: Message + 'static>(feed: Steps<M>) -> (Messages<M>, Room) {
    let room = Room::default();
    (Box::pin(Patient::new(Served { feed, room: room.clone() })), room)
}

impl<F> Served<F> {
    fn pass_on<M>(&self, made: Result<(M, Option<Held>), Refusal>) -> Result<M, Status> {
        let (message, room) = made.map_err(refuse)?;
        room.into_iter().for_each(|room| self.room.add(room));
        Ok(message)
    }
}

impl Source for Served<Feed> {
    type Item = v1::ReadResponse;

    async fn next(&mut self) -> Option<Result<v1::ReadResponse, Status>> {
        let made = self.feed.next().await?;
        Some(self.pass_on(made))
    }

    fn forget(&mut self) {
        self.feed.forget();
    }
}

impl<M: Message + 'static> Source for Served<Steps<M>> {
    type Item = M;

    async fn next(&mut self) -> Option<Result<M, Status>> {
        let made = self.feed.next().await?;
        Some(self.pass_on(made))
    }

    fn forget(&mut self) {}
}
