//! The requests of one stream are in F in the order sent, and none is acknowledged behind an unknown outcome that is not settled.
//!
//! An entry's position counts for a request only if no other attempt can have booked it.

use std::collections::{BTreeMap, VecDeque};

use tercet_proto::reason::Reason;

use super::{Evidence, Findings};
use crate::history::{Call, Operation, Outcome, Sent};

pub(super) fn check(evidence: &Evidence<'_>, findings: &mut Findings) {
    let mut streams: BTreeMap<&str, Vec<(&Operation, &[Sent])>> = BTreeMap::new();
    for operation in &evidence.history.operations {
        if let (Some(stream), Call::Append { entries, .. }) = (operation.stream(), &operation.call) {
            streams.entry(stream).or_default().push((operation, entries));
        }
    }
    for requests in streams.values() {
        check_positions(evidence, requests, findings);
        check_answers(requests, findings);
    }
}

fn check_positions(evidence: &Evidence<'_>, requests: &[(&Operation, &[Sent])], findings: &mut Findings) {
    let mut last: Option<(usize, u64)> = None;
    for (Operation { op, .. }, entries) in requests {
        let is_own = |sent: &&Sent| {
            let attempts = evidence.attempts(&sent.key).into_iter().flat_map(|attempts| &attempts.all);
            attempts.filter(|attempt| !attempt.refused()).map(|attempt| attempt.operation.op).eq([*op])
        };
        let Some(position) = entries.iter().filter(is_own).find_map(|sent| evidence.position(&sent.key))
        else {
            continue;
        };
        match last {
            Some((behind, earlier)) if position < behind => findings.add(format!(
                "operation {op} is in the final log before operation {earlier}, which its stream sent first"
            )),
            _ => last = Some((position, *op)),
        }
    }
}

fn check_answers(requests: &[(&Operation, &[Sent])], findings: &mut Findings) {
    let mut unsettled: VecDeque<(u64, &[Sent])> = VecDeque::new();
    for (operation, entries) in requests {
        // Without a return, the client has heard nothing, or a takeover has voided a receipt.
        let Some((_, outcome)) = &operation.returned else { continue };
        let is_repeated = unsettled.front().is_some_and(|(_, first)| first == entries);
        let settles = |reason| Reason::parse(reason).is_some_and(Reason::settles_earlier_attempts);
        match (outcome, unsettled.front()) {
            (Outcome::Unknown { .. }, _) if !is_repeated => unsettled.push_back((operation.op, entries)),
            (Outcome::Appended { .. }, _) if is_repeated => drop(unsettled.pop_front()),
            (Outcome::Refused { reason, .. }, _) if is_repeated && settles(reason) => drop(unsettled.pop_front()),
            (Outcome::Appended { .. }, Some((unknown, _))) => findings.add(format!(
                "operation {} is acknowledged behind operation {unknown} of its stream, whose outcome is unknown",
                operation.op
            )),
            _ => {}
        }
    }
}
