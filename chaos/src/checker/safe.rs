//! F has every entry that a safe tail has shown, and such a tail is never told of another history. No takeover excuses either: the histories
//! that the harness records have only takeovers by an intact site.

use super::reads::piece;
use super::{Evidence, Findings};
use crate::history::{Call, HISTORY_FORKED, Outcome};

pub(super) fn check(evidence: &Evidence<'_>, findings: &mut Findings) {
    for operation in &evidence.history.operations {
        let (Call::TailSafe { from }, Some((_, outcome))) = (&operation.call, &operation.returned) else {
            continue;
        };
        let why = match outcome {
            Outcome::Entries { head, entries } => piece(evidence, *from, *head, entries).err(),
            Outcome::Refused { reason, .. } if reason == HISTORY_FORKED => {
                Some("its last entry is gone".to_owned())
            }
            _ => None,
        };
        if let Some(why) = why {
            findings.add(format!("operation {}, a safe tail from {from}: {why}", operation.op));
        }
    }
}
