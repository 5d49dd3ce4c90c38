//! Tests of the link over a simulated line, with paused time.

use std::sync::Arc;
use std::sync::Mutex as Lock;

use futures::FutureExt;
use tokio::time::sleep_until;

use super::*;
use crate::raft::network::carrier::{CarriedAnswers, Carrier};
use crate::raft::network::pieces::{Gathering, received};

const SILENCE: Duration = Duration::from_millis(1_000);

/// The events on a line.
#[derive(Default)]
struct Seen {
    streams: usize,
    bytes: usize,
    /// The requests that have arrived, by the index of their first entry.
    requests: Vec<u64>,
}

/// A follower behind a line with this many bytes per second. A line with zero loses everything.
struct Line {
    bytes_per_second: Lock<u64>,
    /// After so many messages a stream takes no more, but still answers.
    messages_max: Lock<usize>,
    seen: Arc<Lock<Seen>>,
}

const ONE_WAY: Duration = Duration::from_millis(15);

impl Carrier for Line {
    fn append_entries(
        &self,
        _to: u64,
        mut requests: mpsc::UnboundedReceiver<v1::PeerAppendRequest>,
    ) -> BoxFuture<'static, Result<CarriedAnswers, String>> {
        let (answers, heard) = mpsc::unbounded_channel();
        let (rate, seen) = (*self.bytes_per_second.lock().unwrap(), self.seen.clone());
        seen.lock().unwrap().streams += 1;
        let messages_max = *self.messages_max.lock().unwrap();
        tokio::spawn(async move {
            let (mut gathering, mut free_at) = (Gathering::default(), Instant::now());
            for _ in 0..messages_max {
                let Some(message) = requests.recv().await else { break };
                let payload = |entry: &v1::PeerLogEntry| entry.payload.len();
                let bytes = message.piece.len() + message.entries.iter().map(payload).sum::<usize>() + 100;
                seen.lock().unwrap().bytes += bytes;
                if rate == 0 {
                    continue;
                }
                let takes = Duration::from_micros(bytes as u64 * 1_000_000 / rate);
                free_at = free_at.max(Instant::now()) + takes;
                let answers = answers.clone();
                let whole = gathering.take(message).unwrap();
                let answer = whole.map_or_else(
                    || received(None),
                    |request| {
                        let index = request.entries.first().map_or(0, |entry| entry.index);
                        seen.lock().unwrap().requests.push(index);
                        let log_id = Some(v1::PeerLogId { term: 1, index });
                        let matched = v1::PeerMatched { log_id, incarnation: 1 };
                        v1::PeerAppendResponse { result: Some(Said::Matched(matched)), ..Default::default() }
                    },
                );
                let due = free_at + 2 * ONE_WAY;
                tokio::spawn(async move {
                    sleep_until(due).await;
                    let _ = answers.send(Ok(answer));
                });
            }
        });
        async move { Ok(heard) }.boxed()
    }

    fn silence(&self) -> Duration {
        SILENCE
    }

    fn accept_answer(&self, _from: u64, _header: Option<&v1::Header>) -> Result<(), String> {
        Ok(())
    }

    fn header(&self, to_node: u64, group: u32) -> v1::Header {
        v1::Header { to_node, group, ..Default::default() }
    }

    fn compare(
        &self,
        _: u64,
        _: v1::PeerCompareRequest,
    ) -> BoxFuture<'static, Result<v1::PeerCompareResponse, String>> {
        std::future::pending().boxed()
    }

    fn vote(
        &self,
        _: u64,
        _: v1::PeerVoteRequest,
        _: bool,
    ) -> BoxFuture<'static, Result<v1::PeerVoteResponse, String>> {
        std::future::pending().boxed()
    }

    fn transfer_leader(
        &self,
        _: u64,
        _: v1::PeerTransferRequest,
    ) -> BoxFuture<'static, Result<v1::PeerTransferResponse, String>> {
        std::future::pending().boxed()
    }

    fn hello(&self, _: u64, _: v1::HelloRequest) -> BoxFuture<'static, Result<v1::HelloResponse, String>> {
        std::future::pending().boxed()
    }

    fn pledge(&self, _: u64, _: v1::PledgeRequest) -> BoxFuture<'static, Result<v1::PledgeResponse, String>> {
        std::future::pending().boxed()
    }

    fn in_reach_of(&self, _: u64) -> BoxFuture<'static, Result<Vec<u64>, String>> {
        std::future::pending().boxed()
    }

    fn fetch_records(
        &self,
        _: u64,
        _: v1::FetchRecordsRequest,
    ) -> BoxFuture<'static, Result<v1::FetchRecordsResponse, String>> {
        std::future::pending().boxed()
    }
}

fn link(bytes_per_second: u64) -> (AppendLink, Arc<Line>) {
    let line = Arc::new(Line {
        bytes_per_second: Lock::new(bytes_per_second),
        messages_max: Lock::new(usize::MAX),
        seen: Arc::default(),
    });
    (AppendLink::new(Way::Carried(line.clone(), 2), SILENCE), line)
}

fn request(index: u64, bytes: usize) -> v1::PeerAppendRequest {
    let entry = v1::PeerLogEntry { index, payload: vec![0; bytes].into(), ..Default::default() };
    v1::PeerAppendRequest { entries: vec![entry], ..Default::default() }
}

fn send(link: &mut AppendLink, index: u64, bytes: usize) {
    link.send(request(index, bytes), bytes, Instant::now()).expect("sent");
}

async fn due(link: &mut AppendLink) -> u64 {
    loop {
        if let Heard::Due(answer) = link.answer().await.expect("an answer") {
            let Some(Said::Matched(matched)) = answer.result else { panic!("{answer:?}") };
            return matched.log_id.unwrap().index;
        }
    }
}

/// Regression: a request that took longer than five election time-outs was given up and sent again, for ever.
#[tokio::test(start_paused = true)]
async fn a_large_request_gets_through_every_line_and_is_sent_once() {
    for bytes_per_second in [8_000, 64_000, 1_000_000] {
        let (mut link, line) = link(bytes_per_second);
        let begun = Instant::now();
        send(&mut link, 1, 300);
        assert_eq!(due(&mut link).await, 1);
        send(&mut link, 2, 1 << 20);
        assert_eq!(due(&mut link).await, 2);
        let seen = line.seen.lock().unwrap();
        assert_eq!((seen.streams, &seen.requests[..]), (1, &[1, 2][..]), "at {bytes_per_second} B/s");
        assert!(seen.bytes < (1 << 20) * 115 / 100, "{} bytes at {bytes_per_second} B/s", seen.bytes);
        let least = Duration::from_secs((1 << 20) / bytes_per_second);
        assert!(begun.elapsed() < least * 3 / 2 + SILENCE, "{:?} at {bytes_per_second} B/s", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn on_a_fast_line_requests_leave_whole() {
    let (mut link, line) = link(1_000_000_000);
    for round in 0..6 {
        let mut sent = 0;
        while sent < 8 && link.has_room() {
            // The first requests open the window.
            assert!(round < 4 || link.room() >= 20_000, "round {round}");
            send(&mut link, sent, 20_000);
            sent += 1;
        }
        assert!(round < 4 || sent == 8, "round {round}");
        for index in 0..sent {
            assert_eq!(due(&mut link).await, index);
        }
    }
    assert_eq!(line.seen.lock().unwrap().streams, 1);
}

/// Regression: a heartbeat that openraft had given up closed its stream, and the follower took its leader for lost.
#[tokio::test(start_paused = true)]
async fn what_nobody_waits_for_is_passed_over_and_the_stream_stays() {
    let (mut link, line) = link(1_000_000);
    let sent_at = Instant::now();
    send(&mut link, 1, 100);
    link.begin();
    send(&mut link, 2, 100);
    let Ok(Heard::Late(_, at)) = link.answer().await else { panic!("the first answer is late") };
    assert_eq!(at, sent_at);
    assert_eq!(due(&mut link).await, 2);
    // Also in the middle of a request. A new node was never seeded over a thin line: the leader had abandoned a request whose pieces filled the
    // window, and was not told when their answers had made room again.
    send(&mut link, 3, 100_000);
    assert!(!link.has_room());
    link.begin();
    assert_eq!(link.unanswered(), 0);
    while !link.has_room() {
        let heard = tokio::time::timeout(SILENCE, link.answer()).await.expect("the caller is told");
        assert!(matches!(heard, Ok(Heard::Late(..))));
    }
    send(&mut link, 4, 100);
    assert_eq!(due(&mut link).await, 4);
    let seen = line.seen.lock().unwrap();
    assert_eq!((seen.streams, &seen.requests[..]), (1, &[1, 2, 4][..]));
}

/// Regression: the same, but the stream ended instead of answering. The follower got nothing more from this leader.
#[tokio::test(start_paused = true)]
async fn the_end_of_a_stream_that_nobody_waits_for_makes_room() {
    let (mut link, line) = link(0);
    send(&mut link, 1, 100_000);
    link.begin();
    assert!(!link.has_room());
    let heard = tokio::time::timeout(SILENCE * 2, link.answer()).await.expect("the caller is told");
    assert!(matches!(heard, Ok(Heard::Ended)) && link.has_room());
    *line.bytes_per_second.lock().unwrap() = 1_000_000;
    send(&mut link, 2, 100);
    assert_eq!(due(&mut link).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_silent_stream_is_given_up_and_the_next_one_has_more_time() {
    let (mut link, line) = link(0);
    for patience in [1, 2, 4, 8, 8] {
        let begun = Instant::now();
        send(&mut link, 1, 100);
        assert!(matches!(link.answer().await, Err(LinkError::Broken(why)) if why.contains("silent")));
        assert_eq!(begun.elapsed().as_millis(), (SILENCE * patience).as_millis());
    }
    assert_eq!(line.seen.lock().unwrap().streams, 5);
    *line.bytes_per_second.lock().unwrap() = 1_000_000;
    send(&mut link, 2, 100);
    assert_eq!(due(&mut link).await, 2);
    assert_eq!(link.setbacks, 0);
}

/// Regression: a stream that took no more in the middle of a request was noticed while the answer to a piece was processed. The caller
/// was told that nobody had waited, and openraft took the entry to be on its way.
#[tokio::test(start_paused = true)]
async fn a_request_that_breaks_off_is_an_error() {
    let (mut link, line) = link(64_000);
    *line.messages_max.lock().unwrap() = 1;
    send(&mut link, 1, 1 << 20);
    assert_eq!(link.unanswered(), 1);
    let heard = link.answer().await;
    assert!(matches!(heard, Err(LinkError::Broken(why)) if why == "the stream has ended"));
}
