//! Tests that the bytes in flight to a caller are counted until they are sent.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use http_body_util::BodyExt;
use tercet_proto::topology::Limits;
use tokio::time::Instant;

use super::*;
use crate::doors::{Bound, Bounds, Door, Origin};

/// An answer that consists of these frames, all available at once.
struct Frames(VecDeque<Bytes>);

impl http_body::Body for Frames {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Polled {
        Poll::Ready(self.0.pop_front().map(|bytes| Ok(Frame::data(bytes))))
    }
}

const EACH: usize = 100_000;

fn door() -> Arc<Door> {
    let bounds = Bounds::of_clients(&Limits::default(), 100);
    Door::new("client", Bounds { answer_bytes: Bound { total: 3 * EACH / 2, each: EACH }, ..bounds })
}

fn caller(door: &Arc<Door>, last: u8) -> Arc<Connection> {
    door.enter(Origin::Address(IpAddr::V4(Ipv4Addr::new(10, 0, 0, last)))).expect("room")
}

fn answer(connection: &Arc<Connection>, frames: &[usize], room: Option<Room>) -> Answer {
    let frames = frames.iter().map(|bytes| Bytes::from(vec![7; *bytes])).collect();
    Answer {
        body: Body::new(Frames(frames)),
        whose: Some(Whose {
            connection: connection.clone(),
            _call: connection.call().expect("a place"),
            has_ended: false,
        }),
        room,
        loose: 0,
        waiting: None,
    }
}

async fn data(answer: &mut Answer) -> Bytes {
    answer.frame().await.expect("a frame").expect("no error").into_data().expect("data")
}

/// Regression: answers that readers did not take were held without a limit, 5.6 GiB within seconds.
#[tokio::test]
async fn frames_count_until_they_have_been_sent() {
    let door = door();
    let mut answer = answer(&caller(&door, 1), &[300, 300, 60_000, 5, 4_091], None);
    for _ in 0..2 {
        data(&mut answer).await;
        assert_eq!(door.held_bytes(), 0, "a receipt costs nothing");
    }
    let large = data(&mut answer).await;
    assert_eq!((large.len(), door.held_bytes()), (60_000, 60_600), "with those before");
    let rest = (data(&mut answer).await, data(&mut answer).await);
    assert!(answer.frame().await.is_none());
    drop((answer, rest));
    assert_eq!(door.held_bytes(), 60_600, "HTTP/2 still has it");
    drop(large);
    assert_eq!(door.held_bytes(), 0);
}

#[tokio::test]
async fn many_small_frames_count_too() {
    let door = door();
    let mut answer = answer(&caller(&door, 1), &[300; 200], None);
    let mut on_their_way = Vec::new();
    for _ in 0..200 {
        on_their_way.push(data(&mut answer).await);
    }
    assert!(door.held_bytes() >= 200 * 300 - LOOSE_BYTES, "{}", door.held_bytes());
    drop(on_their_way);
    assert_eq!(door.held_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn who_takes_nothing_waits_for_room_and_the_others_have_theirs() {
    let door = door();
    let (hostile, honest) = (caller(&door, 1), caller(&door, 2));
    let mut first = answer(&hostile, &[90_000, 50_000], None);
    let stuck = data(&mut first).await;
    let began = Instant::now();
    let (more, ()) = tokio::join!(data(&mut first), async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        drop(stuck);
    });
    assert_eq!((more.len(), began.elapsed().as_secs()), (50_000, 2), "as soon as there is room");

    let mut second = answer(&hostile, &[90_000], None);
    let trailers =
        second.frame().await.expect("an end").expect("no error").into_trailers().expect("trailers");
    let status = Status::from_header_map(&trailers).expect("a status");
    let reason = Refusal::from_status(&status).map(|refusal| refusal.reason);
    assert_eq!(reason, Some(Reason::OutcomeUnknown), "it may have been an append");
    assert!(second.frame().await.is_none());
    assert_eq!(data(&mut answer(&honest, &[60_000], None)).await.len(), 60_000);
}

/// A frame with reserved memory uses no other caller's share.
#[tokio::test]
async fn room_that_was_taken_before_goes_with_the_frame() {
    let door = door();
    let caller = caller(&door, 1);
    let room = Room::of(caller.try_answer_bytes(99_000).map(|held| held.shrunk(70_000)));
    let mut answer = answer(&caller, &[70_000], Some(room));
    let large = data(&mut answer).await;
    assert_eq!(door.held_bytes(), 70_000);
    drop(answer);
    assert_eq!(door.held_bytes(), 70_000);
    drop(large);
    assert_eq!(door.held_bytes(), 0);
}
