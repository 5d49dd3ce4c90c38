//! Requests of one stream that overtake each other.

use super::*;

/// Puts all operations on streams: `stream_of` gives the number of each one's.
fn streamed(mut forge: Forge, stream_of: impl Fn(u64) -> u64) -> Forge {
    for line in &mut forge.lines {
        if let Line::Invoke { op, via, .. } = line {
            *via = crate::history::via_stream(via, stream_of(*op));
        }
    }
    forge
}

#[test]
fn requests_that_are_booked_in_another_order_are_caught() {
    let swapped = || {
        let mut forge = Forge::new();
        forge.append(1, 10, 50, "first");
        forge.append(3, 12, 52, "third");
        forge.append(2, 11, 51, "second");
        forge
    };
    assert_eq!(violated(&streamed(swapped(), |_| 1)), ["streams"]);
    assert!(swapped().judge().pass, "calls of their own may overtake each other");
    assert!(streamed(swapped(), |op| op % 2).judge().pass, "and so may streams");
}

#[test]
fn requests_without_an_answer_keep_their_order_too() {
    let mut forge = Forge::new();
    forge.unknown(2, 11, None, "second", true);
    forge.unknown(1, 10, None, "first", true);
    assert_eq!(violated(&streamed(forge, |_| 1)), ["streams"]);
}

#[test]
fn a_receipt_behind_an_unknown_outcome_is_caught() {
    let mut forge = Forge::new();
    forge.unknown(1, 10, Some(50), "first", false);
    forge.append(2, 11, 51, "second");
    assert_eq!(violated(&streamed(forge, |_| 1)), ["streams"]);
}

#[test]
fn a_stream_goes_on_behind_a_refusal_a_replay_and_a_settled_outcome() {
    let mut forge = Forge::new();
    forge.append(1, 0, 5, "old");
    forge.refused(2, 10, 20, "refused");
    forge.unknown(3, 11, Some(21), "lost", true);
    forge.replay(4, 30, 40, "lost");
    forge.append(5, 31, 41, "next");
    forge.replay(6, 32, 42, "old");
    assert_eq!(violated(&streamed(forge, |_| 1)), [""; 0]);
}
