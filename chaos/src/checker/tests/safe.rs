//! Safe tails: they may lag, and no takeover excuses the loss of what they have shown.

use super::*;
use crate::history::{HISTORY_FORKED, Takeover};

/// Two entries, a read of so many, and a takeover that keeps one.
fn taken_over(call: Call, read: u64) -> Forge {
    let mut forge = Forge::new();
    forge.append(1, 10, 20, "kept");
    forge.append(2, 30, 40, "lost");
    forge.read_from(3, 50, 60, 1, read);
    for line in &mut forge.lines {
        if let Line::Invoke { op: 3, call: made, .. } = line {
            *made = call.clone();
        }
    }
    forge.log.entries.pop();
    forge.lines.push(Line::Takeover(Takeover { t: 70, seq: 1 }));
    forge
}

#[test]
fn a_takeover_excuses_an_ordinary_read_and_no_safe_tail() {
    assert_eq!(violated(&taken_over(Call::ReadFrom { from: 1 }, 2)), [""; 0]);
    assert_eq!(violated(&taken_over(Call::TailSafe { from: 1 }, 2)), ["safe tail"]);
    let mut lagging = taken_over(Call::TailSafe { from: 1 }, 0);
    assert_eq!(violated(&lagging), [""; 0]);
    *lagging.outcome(3) = Outcome::Refused { reason: HISTORY_FORKED.into(), message: String::new() };
    assert_eq!(violated(&lagging), ["safe tail"]);
}
