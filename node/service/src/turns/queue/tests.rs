//! The queue's decisions one by one, and a node under five times its capacity, in simulated time.

use std::collections::VecDeque;

use super::*;

const MIB: usize = 1 << 20;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn queue() -> Queue {
    Queue::new(64 << 20, ms(30))
}

fn message(connection: usize, bytes: usize, patience_ms: Option<u64>) -> Message {
    Message { connection, bytes, patience: patience_ms.map(ms), is_call: true }
}

/// The place of a message without a deadline.
fn send(queue: &mut Queue, connection: usize, bytes: usize, now: Duration) -> u64 {
    match queue.enter(message(connection, bytes, None), now) {
        Verdict::Begins(id) | Verdict::Waits(id, _) => id,
        refused => panic!("{refused:?}"),
    }
}

#[test]
fn the_window_follows_what_is_finished_in_time() {
    // In MiB and ms: the turn's cost, the load, its time, and the window that follows one of 8 MiB.
    for (cost, load, took, next) in
        [(4, 8, 200, 8), (4, 8, 400, 7), (4, 8, 100, 10), (4, 8, 0, 10), (1, 1, 50, 8)]
    {
        assert_eq!(next_window(8 << 20, cost << 20, load << 20, ms(took)), next << 20, "{load}, {took} ms");
    }
    assert!(next_window(8 << 20, 300, 300, ms(2_000)) > 8_388_000, "one slow payment means little");
}

#[test]
fn turns_that_wait_for_something_else_stop_counting() {
    for (is_begun, travels, counts_for) in
        [(false, false, BEGIN_MAX), (true, false, TURN_MAX), (true, true, ms(1_460))]
    {
        let mut queue = queue();
        let ids = [0; 3].map(|_| send(&mut queue, 1, MIB - 256, ms(0)));
        assert!(!is_begun || queue.begin(ids[0], ms(0)));
        if travels {
            queue.travels(ids[0], ms(0));
        }
        assert!(queue.advance(counts_for - ms(1)).is_empty() && !queue.begin(ids[1], ms(0)));
        assert_eq!(queue.advance(counts_for), [ids[1]]);
        ids.iter().for_each(|id| queue.leave(*id, counts_for));
        assert!(queue.lines.is_empty() && queue.load + queue.waiting_cost + queue.waiting_lines == 0);
    }
}

#[test]
fn connections_and_sizes_do_not_wait_for_each_others_backlog() {
    let mut queue = queue();
    let flood = [0; 20].map(|_| send(&mut queue, 1, MIB, ms(0)));
    assert!(matches!(queue.enter(message(1, 300, Some(5_000)), ms(0)), Verdict::Begins(_)));
    let (smaller, other) = (send(&mut queue, 1, 40_000, ms(0)), send(&mut queue, 2, MIB, ms(0)));
    queue.leave(flood[0], ms(1));
    assert_eq!(queue.advance(ms(1)), [smaller, flood[1]]);
    queue.leave(flood[1], ms(2));
    assert_eq!(queue.advance(ms(2)), [other]);
}

#[test]
fn neither_a_round_trip_nor_an_idle_nodes_slowness_refuses() {
    // The cost in work beside each message, whether it travels, and whether a deadline of 100 ms is refused after turns of 90 ms.
    for (beside, travels, is_refused) in [(0, false, false), (40_000, true, false), (40_000, false, true)] {
        let mut queue = queue();
        for now in (0..20).map(|round| ms(90 * round)) {
            let id = send(&mut queue, 1, 10_000, now);
            queue.begin(id, now);
            if travels {
                queue.travels(id, now);
            }
            queue.leave(id, now + ms(90));
        }
        send(&mut queue, 2, beside, ms(1_800));
        let verdict = queue.enter(message(1, 10_000, Some(100)), ms(1_800));
        assert_eq!(matches!(verdict, Verdict::TooLate(_)), is_refused, "{beside}, {travels}: {verdict:?}");
    }
}

#[test]
fn what_waits_is_bounded_without_deadlines_too() {
    let mut queue = Queue::new(4 << 20, ms(0));
    let taken = (0..1_000).take_while(|_| queue.enter(message(1, 16 << 10, None), ms(0)) != Verdict::Full);
    assert!((500..540).contains(&taken.count()));
    assert!(matches!(queue.enter(message(2, 300, None), ms(0)), Verdict::Begins(_)));
}

/// What callers have seen, in entries and milliseconds.
#[derive(Debug, Default)]
struct Seen {
    booked: u64,
    in_time: u64,
    refused_at_once: u64,
    refused_later: u64,
    payer_ms: u64,
}

/// For 20 s, a node that books `per_ms` entries in a millisecond is offered `percent` of that, with deadlines of 5 s. A connection carries
/// 256 calls. The others wait in the client, which does not take that off their deadlines. Connection 0 is that of a single payer.
fn simulate(entries: u64, per_ms: u64, percent: u64, connections: usize) -> Seen {
    let (mut queue, mut seen) = (queue(), Seen::default());
    let mut unsent = vec![VecDeque::new(); connections + 1];
    let mut open = vec![0; connections + 1];
    // By place: the connection, when it was made, and by when it must be called.
    let mut places = BTreeMap::new();
    let (mut in_work, mut made, mut power) = (VecDeque::new(), 0, 0);
    let size = |connection| if connection == 0 { 1 } else { entries };
    for now in 0..20_000 {
        while made * entries < now * per_ms * percent / 100 {
            made += 1;
            unsent[1 + usize::try_from(made).expect("small") % connections].push_back(now);
        }
        unsent[0].extend((now % 100 == 0).then_some(now));
        let mut called = queue.advance(ms(now));
        for (connection, unsent) in unsent.iter_mut().enumerate() {
            while let Some(at) = unsent.pop_front_if(|_| open[connection] < 256) {
                let bytes = usize::try_from(60 * size(connection)).expect("small");
                let (id, latest) = match queue.enter(message(connection, bytes, Some(5_000)), ms(now)) {
                    Verdict::Begins(id) => (id, None),
                    Verdict::Waits(id, latest) => (id, latest),
                    Verdict::TooLate(_) | Verdict::Full => {
                        assert!(connection > 0, "the payer is refused");
                        seen.refused_at_once += entries;
                        continue;
                    }
                };
                called.extend(latest.is_none().then_some(id));
                open[connection] += 1;
                places.insert(id, (connection, at, latest));
            }
        }
        in_work.extend(called.into_iter().filter(|id| queue.begin(*id, ms(now))));
        power = if in_work.is_empty() { 0 } else { power + per_ms };
        while let Some(id) = in_work.pop_front_if(|id| power >= size(places[id].0)) {
            let (connection, at, _) = places.remove(&id).expect("a place");
            queue.leave(id, ms(now));
            (power, open[connection]) = (power - size(connection), open[connection] - 1);
            seen.booked += size(connection);
            seen.in_time += if now - at < 5_000 { size(connection) } else { 0 };
            seen.payer_ms = seen.payer_ms.max(if connection == 0 { now - at } else { 0 });
        }
        if now % 250 == 0 {
            places.retain(|id, (connection, _, latest)| {
                let stays = latest.is_none_or(|latest| ms(now) < latest) || in_work.contains(id);
                if !stays {
                    queue.leave(*id, ms(now));
                    open[*connection] -= 1;
                    seen.refused_later += entries;
                }
                stays
            });
        }
    }
    seen
}

#[test]
fn an_overloaded_node_keeps_its_rate_and_answers_what_it_books() {
    // The entries of a request, the capacity in a millisecond, and the connections.
    for (entries, per_ms, connections) in [
        (1, 5, 32),
        (30, 30, 32),
        (300, 130, 1),
        (300, 130, 4),
        (300, 30, 32),
        (2_000, 130, 4),
        (8_000, 40, 16),
    ] {
        let seen = simulate(entries, per_ms, 500, connections);
        let case = format!("{entries} entries, {per_ms} a ms, {connections} connections: {seen:?}");
        assert!(seen.in_time * 100 >= seen.booked * 99 && seen.in_time >= per_ms * 19_000, "{case}");
        assert!(seen.refused_later * 10 <= seen.refused_at_once && seen.payer_ms < 700, "{case}");
    }
}

#[test]
fn below_its_capacity_a_node_refuses_nothing() {
    for (entries, per_ms) in [(1, 2), (30, 30), (300, 130), (8_000, 130), (8_000, 10)] {
        let seen = simulate(entries, per_ms, 90, 4);
        assert_eq!(seen.refused_at_once + seen.refused_later, 0, "{entries}, {per_ms}: {seen:?}");
    }
}
