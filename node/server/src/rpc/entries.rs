//! Converts feeds of entries into gRPC streams.
//!
//! Invariant: messages for a reader are made one at a time, each with its reserved memory (`answers`); a reader that takes nothing
//! is given up (`patient`).

use std::pin::Pin;

use futures::Stream;
use tercet_proto::v1;
use tonic::Status;

use super::answers::Room;
use super::patient::{Patient, Source};
use super::refuse;
use crate::requests::entries::Feed;

/// A stream of messages with entries.
pub(super) type Messages = Pin<Box<dyn Stream<Item = Result<v1::ReadResponse, Status>> + Send>>;

struct Served {
    feed: Feed,
    room: Room,
}

/// Converts a feed into a stream. Also returns the memory reserved for its messages.
pub(super) fn stream(feed: Feed) -> (Messages, Room) {
    let room = Room::default();
    (Box::pin(Patient::new(Served { feed, room: room.clone() })), room)
}

impl Source for Served {
    type Item = v1::ReadResponse;

    async fn next(&mut self) -> Option<Result<v1::ReadResponse, Status>> {
        let (message, room) = match self.feed.next().await? {
            Ok(made) => made,
            Err(refusal) => return Some(Err(refuse(refusal))),
        };
        room.into_iter().for_each(|room| self.room.add(room));
        Some(Ok(message))
    }

    fn forget(&mut self) {
        self.feed.forget();
    }
}
