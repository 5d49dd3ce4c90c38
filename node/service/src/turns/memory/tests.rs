//! The memory's decisions one by one, and a node under callers that repeat at once, in simulated time.

use super::super::queue::{Message, Queue, Verdict};
use super::*;

const LIMIT: usize = 64 * MIB;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A message that arrives at once. Returns its place, and whether it is kept.
fn send(memory: &mut Memory, (origin, mark): (usize, u64), bytes: usize, now: Duration) -> (u64, bool) {
    let (id, is_kept) = memory.enter(origin, mark, bytes, now);
    if !is_kept {
        memory.drained(id, None, now);
    }
    (id, is_kept)
}

#[test]
fn a_refusal_leaves_most_of_the_deadline() {
    let mut memory = Memory::new(MIB);
    let [_, (shed, _)] = [1, 2].map(|mark| memory.enter(1, mark, MIB, ms(0)));
    memory.drained(shed, Some(ms(4_000)), ms(0));
    assert_eq!([memory.advance(ms(499)), memory.advance(ms(500))], [vec![], vec![shed]]);
}

#[test]
fn a_shed_message_is_refused_when_there_is_room_and_keeps_its_place() {
    let mut memory = Memory::new(4 * MIB);
    let (kept, _) = memory.enter(1, 1, 3 * MIB, ms(0));
    let (shed, is_kept) = send(&mut memory, (1, 2), 3 * MIB, ms(0));
    assert!(!is_kept && memory.advance(ms(10)).is_empty());
    memory.leave(kept);
    assert_eq!(memory.advance(ms(20)), [shed]);
    memory.leave(shed);
    let (newcomer, is_kept) = send(&mut memory, (1, 3), 3 * MIB, ms(30));
    assert!(!is_kept, "the room is kept for the one that was refused");
    assert!(memory.enter(1, 2, 3 * MIB, ms(40)).1);
    assert!(memory.advance(ms(3_029) + PAUSE_MAX).is_empty());
    assert_eq!(memory.advance(ms(3_030) + PAUSE_MAX), [newcomer], "it hears before its attempt is over");
    memory.advance(ms(3_030) + PAUSE_MAX + AWAY_MAX);
    assert_eq!(memory.places.len(), 1, "who does not come back is forgotten");
}

#[test]
fn messages_that_never_end_shut_out_no_other_origin() {
    let mut memory = Memory::new(LIMIT);
    let mut kept = |origin| (0..100).filter(|mark| memory.enter(origin, *mark, 4 * MIB, ms(0)).1).count();
    assert_eq!([kept(1), kept(2), kept(3)], [16, 8, 5]);
    assert!(send(&mut memory, (4, 0), 4 * MIB, ms(0)).1);
}

/// What callers have seen in a minute.
#[derive(Debug, Default)]
struct Seen {
    /// The part of the time in which the node has worked on something that it then answered, in percent.
    useful_percent: u64,
    answered: u64,
    refused: u64,
    /// From the first attempt to the answer.
    slowest_ms: u64,
    /// The most that a single payment would have waited behind the messages in work.
    behind_ms: u64,
    most_kept_bytes: usize,
}

/// One node that works off `per_ms` bytes in a millisecond, in the order of the turns. Receiving a message costs a twentieth of that. Each
/// caller sends its next message, or a refused one again, after 5 ms.
fn simulate(callers: usize, bytes: usize, per_ms: usize) -> Seen {
    const MINUTE_MS: u64 = 60_000;
    #[derive(Clone, Copy, Default)]
    struct Caller {
        sends_at: Option<u64>,
        first_sent: u64,
        place: (u64, bool),
        turn: u64,
        mark: u64,
    }
    let first = |mark| Caller { sends_at: Some(0), mark, ..Caller::default() };
    let mut all: Vec<Caller> = (0..callers as u64).map(first).collect();
    let (mut memory, mut queue) = (Memory::new(LIMIT), Queue::new(LIMIT as u64, ms(0)));
    let (mut seen, message) =
        (Seen::default(), Message { connection: 1, bytes, patience: None, is_call: false });
    let (mut in_work, mut receiving) = (VecDeque::<(usize, usize)>::new(), 0);
    for now in (0..MINUTE_MS).step_by(5) {
        let mut called = queue.advance(ms(now));
        for caller in all.iter_mut().filter(|caller| caller.sends_at.is_some_and(|at| at <= now)) {
            (caller.sends_at, caller.place) = (None, send(&mut memory, (1, caller.mark), bytes, ms(now)));
            receiving += bytes / 20;
            match caller.place.1.then(|| queue.enter(message, ms(now))) {
                Some(Verdict::Begins(id)) => {
                    caller.turn = id;
                    called.push(id);
                }
                Some(Verdict::Waits(id, _)) => caller.turn = id,
                refused => assert_eq!(refused, None),
            }
        }
        for id in called {
            let number = all.iter().position(|caller| caller.turn == id).expect("somebody's turn");
            queue.begin(id, ms(now));
            memory.leave(all[number].place.0);
            in_work.push_back((number, bytes));
        }
        for id in memory.advance(ms(now)) {
            let caller = all.iter_mut().find(|caller| caller.place.0 == id).expect("somebody's place");
            caller.sends_at = Some(now + 5);
            seen.refused += 1;
        }
        // Receiving and working share the processor.
        let received = receiving.min(if in_work.is_empty() { 5 * per_ms } else { 5 * per_ms / 2 });
        receiving -= received;
        let mut power = 5 * per_ms - received;
        while let Some((number, left)) = in_work.front_mut().filter(|_| power > 0) {
            let done = power.min(*left);
            (power, *left) = (power - done, *left - done);
            if *left == 0 {
                let caller = &mut all[*number];
                queue.leave(caller.turn, ms(now + 5));
                seen.slowest_ms = seen.slowest_ms.max(now - caller.first_sent);
                (caller.sends_at, caller.first_sent) = (Some(now + 5), now + 5);
                caller.mark += callers as u64;
                seen.answered += 1;
                in_work.pop_front();
            }
        }
        let behind: usize = in_work.iter().map(|(_, left)| left).sum();
        seen.behind_ms = seen.behind_ms.max((behind / per_ms) as u64);
        let kept = all.iter().filter(|caller| caller.sends_at.is_none() && caller.place.1).count();
        seen.most_kept_bytes = seen.most_kept_bytes.max(kept * bytes);
    }
    let unanswered = all.iter().map(|caller| MINUTE_MS.saturating_sub(caller.first_sent));
    seen.slowest_ms = unanswered.fold(seen.slowest_ms, u64::max);
    seen.useful_percent = seen.answered * bytes as u64 * 100 / (per_ms as u64 * MINUTE_MS);
    seen
}

#[test]
fn an_overloaded_node_keeps_its_rate_and_serves_everybody_in_time() {
    // Batches of 8,000 with and without payload at 100,000 entries a second, at a third of that, and many smaller batches.
    for (callers, bytes, per_ms) in
        [(64, 3_000_000, 37_000), (64, 900_000, 11_000), (64, 3_000_000, 12_000), (256, 370_000, 37_000)]
    {
        let seen = simulate(callers, bytes, per_ms);
        let round_ms = (callers * bytes / per_ms) as u64;
        let case = format!("{callers} callers, {bytes} bytes, {per_ms} a ms: {seen:?}");
        assert!(seen.useful_percent >= 80, "{case}");
        assert!(seen.slowest_ms < 3 * round_ms / 2, "{case}");
        assert!(seen.behind_ms < 600, "{case}");
        assert!(seen.most_kept_bytes <= LIMIT + LIMIT / 4, "{case}");
    }
}

#[test]
fn ordinary_traffic_is_not_refused_however_slow_the_node_is() {
    for (callers, bytes) in [(4, 370_000), (40, 370_000), (4, 4 * MIB), (256, 64 << 10)] {
        for per_ms in [37_000, 1_000, 100] {
            let seen = simulate(callers, bytes, per_ms);
            assert!(seen.refused == 0 && seen.answered > 0, "{callers}, {bytes}, {per_ms}: {seen:?}");
        }
    }
}
