//! Tests of half-received requests: they are limited by their announced length, and ended when they make no progress.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr};

use futures::FutureExt;
use http_body_util::BodyExt;

use super::*;
use crate::doors::{Bound, Bounds, Door, Origin};

/// A request that arrives in these pieces, and then makes no progress.
struct Pieces(VecDeque<Bytes>);

impl http_body::Body for Pieces {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Polled {
        self.0.pop_front().map_or(Poll::Pending, |bytes| Poll::Ready(Some(Ok(Frame::data(bytes)))))
    }
}

fn framed(announced: u32, sent: usize) -> Vec<u8> {
    let mut bytes = vec![0];
    bytes.extend_from_slice(&announced.to_be_bytes());
    bytes.resize(5 + sent, 7);
    bytes
}

fn caller(door: &Arc<Door>, last: u8) -> Arc<Connection> {
    door.enter(Origin::Address(IpAddr::V4(Ipv4Addr::new(10, 0, 0, last)))).expect("room")
}

fn small_door() -> Arc<Door> {
    let few = Bound { total: 8, each: 8 };
    let bytes = Bound { total: 1_500, each: 1_000 };
    let bounds = Bounds::of_metrics(64);
    Door::new(
        "client",
        Bounds {
            connections: few,
            calls: few,
            request_bytes: bytes,
            answer_bytes: bytes,
            tails: few,
            ..bounds
        },
    )
}

fn counted(connection: &Arc<Connection>, is_stream: bool, pieces: Vec<Vec<u8>>) -> Counted {
    Counted {
        body: Body::new(Pieces(pieces.into_iter().map(Bytes::from).collect())),
        connection: connection.clone(),
        reading: Reading::new(1_000, is_stream),
        room: None,
        waiting: None,
        refused: None,
        owed: None,
    }
}

fn reason(status: &Status) -> Option<Reason> {
    Refusal::from_status(status).map(|refusal| refusal.reason)
}

/// Messages of any length are read correctly, however the pieces are cut.
#[test]
fn frames_are_read_however_they_are_cut() {
    let mut all = framed(0, 0);
    all.extend(framed(300, 300));
    all.extend(framed(7, 3));
    for cut in 0..all.len() {
        let mut reading = Reading::new(1_000, true);
        let (first, second) = (reading.piece(&all[..cut]), reading.piece(&all[cut..]));
        assert_eq!((first.good_bytes, second.good_bytes), (cut, all.len() - cut));
        assert_eq!((reading.complete, reading.to_come), (2, 4), "cut at {cut}");
        assert!(reading.owes());
    }
}

#[test]
fn what_is_before_a_fault_is_handed_on() {
    let mut bytes = framed(10, 10);
    let good = bytes.len();
    bytes.extend(framed(1_001, 5));
    let piece = Reading::new(1_000, true).piece(&bytes);
    assert_eq!((piece.good_bytes, piece.wrong), (good, Some(Wrong::TooLarge(1_001))));
    let mut twice = framed(10, 10);
    twice.extend(framed(10, 10));
    let piece = Reading::new(1_000, false).piece(&twice);
    assert_eq!((piece.good_bytes, piece.wrong), (good, Some(Wrong::TwoMessages)));
}

/// Regression: 150 requests of 16 MiB, of which 15 MiB were sent, took 2 GiB. Now memory is reserved for the announced length. A
/// caller without memory waits, is then refused, and does not affect the others.
#[tokio::test(start_paused = true)]
async fn half_received_requests_are_bounded_by_what_they_announce() {
    let door = small_door();
    let (hostile, honest) = (caller(&door, 1), caller(&door, 2));
    let mut first = counted(&hostile, false, vec![framed(900, 20)]);
    assert!(first.frame().await.expect("a piece").is_ok());
    assert_eq!(door.held_bytes(), 900);
    let mut second = counted(&hostile, false, vec![framed(900, 20)]);
    let refused = second.frame().await.expect("an answer").expect_err("no room");
    assert_eq!(reason(&refused), Some(Reason::Overloaded));
    let mut third = counted(&honest, false, vec![framed(500, 20), vec![7; 480]]);
    assert!(third.frame().now_or_never().expect("at once").expect("a piece").is_ok());
    assert!(third.frame().now_or_never().expect("at once").expect("a piece").is_ok());
    drop((first, second, third));
    assert_eq!(door.held_bytes(), 0);
}

/// A message in one piece needs no reservation. One of a stream releases its reservation at its end.
#[tokio::test(start_paused = true)]
async fn room_is_given_back_at_a_messages_end() {
    let door = small_door();
    let connection = caller(&door, 1);
    let mut stream = counted(&connection, true, vec![framed(700, 700), framed(700, 20), vec![7; 680]]);
    for held in [0, 700, 0] {
        assert!(stream.frame().await.expect("a piece").is_ok());
        assert_eq!(door.held_bytes(), held);
    }
    // A stream may be silent between two messages.
    let silent = tokio::time::timeout(Duration::from_secs(3_600), stream.frame()).await;
    assert!(silent.is_err(), "it is still open");
}

#[tokio::test(start_paused = true)]
async fn who_stands_still_is_refused_and_who_is_slow_is_not() {
    let door = small_door();
    let connection = caller(&door, 1);
    let cases = [
        (false, vec![], "nothing at all"),
        (false, vec![framed(900, 20)], "a part"),
        (false, vec![framed(20, 20)], "no end"),
        (true, vec![framed(900, 20)], "a part, on a stream"),
    ];
    for (is_stream, pieces, what) in cases {
        let began = Instant::now();
        let mut body = counted(&connection, is_stream, pieces);
        let refused = loop {
            match body.frame().await.expect("an answer") {
                Ok(_) => {}
                Err(refused) => break refused,
            }
        };
        assert_eq!(reason(&refused), Some(Reason::CallerStalled), "{what}");
        assert_eq!(began.elapsed().as_secs(), PROGRESS_PATIENCE.as_secs(), "{what}");
    }
    // At 64 kB/s, 4 MiB take over a minute.
    let mut reading = counted(&connection, false, Vec::new());
    reading.reading = Reading::new(5 << 20, false);
    let (sender, receiver) = tokio::sync::mpsc::channel::<Result<Frame<Bytes>, Status>>(1);
    reading.body =
        Body::new(http_body_util::StreamBody::new(tokio_stream::wrappers::ReceiverStream::new(receiver)));
    reading.connection = Door::new(
        "client",
        Bounds { request_bytes: Bound { total: 5 << 20, each: 5 << 20 }, ..small_door().bounds },
    )
    .enter(Origin::Here)
    .expect("room");
    let sending = tokio::spawn(async move {
        let whole = Bytes::from(framed(4 << 20, 4 << 20));
        for piece in whole.chunks(64 << 10) {
            tokio::time::sleep(Duration::from_secs(1)).await;
            sender.send(Ok(Frame::data(whole.slice_ref(piece)))).await.expect("taken");
        }
    });
    let whole = reading.collect().await.expect("all of it").to_bytes();
    assert_eq!(whole.len(), 5 + (4 << 20));
    sending.await.expect("sent");
}

#[test]
fn the_methods_that_take_a_stream_are_known() {
    let paths = streaming_methods();
    for method in ["Ledger/AppendStream", "Peer/AppendEntries", "Peer/Forward"] {
        assert!(paths.contains(&format!("/tercet.v1.{method}")), "{method} in {paths:?}");
    }
    assert!(!paths.iter().any(|path| path.ends_with("/Append")));
}

fn compressed(plain_bytes: usize) -> Vec<u8> {
    let mut packed = Vec::new();
    let mut encoder = flate2::read::GzEncoder::new(&[7; 100_000][..plain_bytes], flate2::Compression::fast());
    std::io::Read::read_to_end(&mut encoder, &mut packed).expect("gzip");
    [&[1][..], &u32::try_from(packed.len()).expect("small").to_be_bytes(), &packed].concat()
}

fn inflating(connection: &Arc<Connection>, pieces: Vec<Vec<u8>>) -> gzip::Inflating {
    gzip::Inflating::new(Body::new(counted(connection, true, pieces)), connection.clone(), 1_000)
}

async fn next_message(body: &mut gzip::Inflating) -> Result<Vec<u8>, Option<Reason>> {
    let frame = body.frame().await.expect("a frame").map_err(|status| reason(&status))?;
    Ok(frame.into_data().expect("data").into())
}

/// Each message of a stream says for itself whether it is compressed.
#[tokio::test]
async fn compressed_messages_are_inflated_however_they_are_cut() {
    let all = [compressed(600), framed(3, 3), compressed(0)].concat();
    for cut in 0..all.len() {
        let door = small_door();
        let mut body = inflating(&caller(&door, 1), vec![all[..cut].to_vec(), all[cut..].to_vec()]);
        for expected in [framed(600, 600), framed(3, 3), framed(0, 0)] {
            assert_eq!(next_message(&mut body).await, Ok(expected), "cut at {cut}");
        }
    }
}

/// A small message must not make a node hold more than a large one may.
#[tokio::test]
async fn what_is_inflated_is_limited_and_counted() {
    let door = small_door();
    let connection = caller(&door, 1);
    let mut broken = compressed(10);
    broken[5] = 0;
    for (message, reason) in [
        (compressed(1_001), Reason::RequestTooLarge),
        (compressed(100_000), Reason::RequestTooLarge),
        (broken, Reason::RequestMalformed),
    ] {
        assert_eq!(next_message(&mut inflating(&connection, vec![message])).await, Err(Some(reason)));
    }
    let mut first = inflating(&connection, vec![compressed(1_000)]);
    assert!(next_message(&mut first).await.is_ok());
    assert_eq!(door.held_bytes(), 1_000);
    let mut second = inflating(&connection, vec![compressed(1_000)]);
    assert_eq!(next_message(&mut second).await, Err(Some(Reason::Overloaded)));
    drop(first);
    assert_eq!(door.held_bytes(), 0);
}
