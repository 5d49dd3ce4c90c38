//! Decides when the requests that wait for one journal leave, and how many at a time. Time is passed as an argument.
//!
//! Invariants: requests leave in the order in which they came; while one waits, a sender gathers or a message is in flight, so none is
//! forgotten; at most one sender gathers.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Most requests of a message.
pub(super) const MESSAGE_REQUESTS_MAX: usize = 512;
/// Most bytes of a message's requests.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// With so many messages in flight, requests wait for an answer. So messages grow with the load.
const MESSAGES_IN_FLIGHT: usize = 2;
/// They do not wait if the last message left this long ago: on a long line, that would add much to their latency and save little.
pub(super) const SPACING: Duration = Duration::from_millis(2);
/// With so many requests in flight they wait in any case, because a node would refuse many more.
const REQUESTS_IN_FLIGHT_MAX: usize = 1_024;

/// The waiting requests, each with its size, and what is in flight.
#[derive(Debug)]
pub(super) struct Queue<T> {
    waiting: VecDeque<(T, usize)>,
    is_gathering: bool,
    messages: usize,
    requests: usize,
    last_sent: Option<Instant>,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), is_gathering: false, messages: 0, requests: 0, last_sent: None }
    }
}

impl<T> Queue<T> {
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Adds a request. Returns whether a sender must begin to gather.
    pub(super) fn push(&mut self, request: T, bytes: usize, now: Instant) -> bool {
        self.waiting.push_back((request, bytes));
        self.begin_gathering(now)
    }

    /// Ends the gathering. Returns the next message, and whether another sender must gather what is left. A single request is no message:
    /// it goes alone, and nothing waits for it.
    pub(super) fn take(&mut self, now: Instant) -> (Vec<T>, bool) {
        let mut bytes = 0;
        let fitting = self.waiting.iter().take(MESSAGE_REQUESTS_MAX).take_while(|(_, more)| {
            bytes += more;
            bytes <= MESSAGE_BYTES_MAX
        });
        let count = fitting.count().max(1).min(self.waiting.len());
        let message = self.waiting.drain(..count).map(|(request, _)| request).collect();
        if count > 1 {
            self.messages += 1;
            self.requests += count;
            self.last_sent = Some(now);
        }
        self.is_gathering = false;
        (message, self.resume(now))
    }

    /// Returns whether a sender must begin to gather the requests that wait.
    pub(super) fn resume(&mut self, now: Instant) -> bool {
        !self.waiting.is_empty() && self.begin_gathering(now)
    }

    /// Notes that a message of `count` requests has ended. Returns whether its sender gathers again. It does so even if nothing waits: the
    /// callers that it wakes often have their next requests ready.
    pub(super) fn on_answer(&mut self, count: usize, now: Instant) -> bool {
        self.messages = self.messages.saturating_sub(1);
        self.requests = self.requests.saturating_sub(count);
        self.begin_gathering(now)
    }

    fn begin_gathering(&mut self, now: Instant) -> bool {
        let is_spaced = || self.last_sent.is_none_or(|sent| now.saturating_duration_since(sent) >= SPACING);
        let begins = !self.is_gathering
            && self.requests < REQUESTS_IN_FLIGHT_MAX
            && (self.messages < MESSAGES_IN_FLIGHT || is_spaced());
        self.is_gathering |= begins;
        begins
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds so many requests. Returns how many senders they start.
    fn push(queue: &mut Queue<usize>, count: usize, bytes: usize, now: Instant) -> usize {
        (0..count).filter(|number| queue.push(*number, bytes, now)).count()
    }

    #[test]
    fn requests_wait_only_behind_two_recent_messages() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        for count in [1, 1, 1, 2, 3] {
            assert_eq!(push(&mut queue, count, 100, now), 1);
            assert_eq!(queue.take(now), ((0..count).collect(), false));
        }
        assert_eq!(push(&mut queue, 4, 100, now), 0);
        assert!(queue.on_answer(2, now));
        assert_eq!(queue.take(now).0.len(), 4);
        assert_eq!(push(&mut queue, 2, 100, now), 0);
        assert!(!queue.resume(now) && queue.resume(now + SPACING));
        assert!(!queue.on_answer(3, now + SPACING), "one sender gathers");
    }

    #[test]
    fn messages_and_what_is_in_flight_are_bounded() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        push(&mut queue, 1_500, 100, now);
        for goes_on in [true, false] {
            let (message, gathers) = queue.take(now);
            assert_eq!((message.len(), gathers), (MESSAGE_REQUESTS_MAX, goes_on));
        }
        assert_eq!(push(&mut queue, 1, 100, now + SPACING), 0);
        assert!(queue.on_answer(MESSAGE_REQUESTS_MAX, now));
        let mut queue = Queue::default();
        push(&mut queue, 20, 16 << 10, now);
        assert_eq!(queue.take(now), ((0..16).collect(), true));
    }
}
