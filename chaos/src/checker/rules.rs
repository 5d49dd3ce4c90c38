//! Every entry of F was booked or refused as a naive model of the ledger demands after those before it, and lies in the right session. The
//! positions that replicas state are the model's, and those of each session and currency sum to zero. The FINAL entries of a request
//! cancel them.

use std::collections::BTreeMap;

use tercet_proto::canonical::CreationRecord;
use tercet_proto::v1::entry::Kind;
use tercet_testbed::oracle::{Oracle, Verdict};

use super::evidence::Logged;
use super::{Evidence, Findings};

pub(super) fn check(evidence: &Evidence<'_>, findings: &mut Findings) {
    // `chain` reports a record that cannot be read.
    let record = evidence.finals.first().map(|log| CreationRecord::parse(&log.creation_record.0));
    let Some(Ok(record)) = record else { return };
    let mut oracle = Oracle::new(record.settings);
    for (at, logged) in evidence.log.iter().enumerate() {
        let (entry, Ok(view)) = (logged.entry, &logged.view) else { continue };
        let Some(result) = entry.result() else {
            findings.add(format!("seq {}: {:?} is no refusal", entry.seq, entry.refused));
            continue;
        };
        let (open, _) = oracle.open();
        if evidence.net_request(logged).is_some() {
            oracle.begin_net();
        }
        // No client of the harness sends an entry together with one that it is about.
        let before = entry.seq.saturating_sub(1);
        let expected = match oracle.take(entry.seq, &view.to_proto(), before, |_| true) {
            Verdict::Booked(session, _) => (session, None),
            Verdict::Refused(refused) => (open, Some(refused)),
            // Every entry is witnessed here.
            Verdict::Unwitnessed => continue,
        };
        let found = (entry.session, result.refused());
        if found != expected {
            findings.add(format!(
                "seq {}, {:?}: session and refusal are {found:?}, the rules give {expected:?}",
                entry.seq,
                view.kind()
            ));
        }
        if !evidence.net_goes_on(at)
            && let Err(refused) = oracle.end_net()
        {
            findings.add(format!("seq {} ends a request whose net the rules refuse: {refused:?}", entry.seq));
        }
        let goes_on =
            || evidence.log.get(at + 1).is_some_and(|next| are_sent_together(evidence, logged, next));
        if view.kind() == Kind::Settlement
            && !goes_on()
            && let Err(refused) = oracle.end_request()
        {
            findings.add(format!("seq {} ends a request that the rules refuse: {refused:?}", entry.seq));
        }
    }
    check_positions(evidence, &oracle, findings);
}

/// Whether a request had both entries.
fn are_sent_together(evidence: &Evidence<'_>, one: &Logged<'_>, other: &Logged<'_>) -> bool {
    let operations = |logged: &Logged<'_>| -> Vec<u64> {
        let attempts = logged.view.as_ref().ok().and_then(|view| evidence.attempts(view.key()));
        let all = attempts.iter().flat_map(|attempts| &attempts.all);
        let possible = all.filter(|attempt| attempt.content == logged.content && !attempt.refused());
        possible.map(|attempt| attempt.operation.op).collect()
    };
    let of_other = operations(other);
    operations(one).iter().any(|op| of_other.contains(op))
}

fn check_positions(evidence: &Evidence<'_>, oracle: &Oracle, findings: &mut Findings) {
    let Some(log) = evidence.finals.first().filter(|log| !log.positions.is_empty()) else { return };
    let mut sums: BTreeMap<(u32, &str), i128> = BTreeMap::new();
    let mut expected = oracle.positions().clone();
    for row in &log.positions {
        let place = (row.session, row.participant.clone(), row.currency.clone());
        let stated: Option<i128> = row.position.parse().ok();
        *sums.entry((row.session, &row.currency)).or_default() += stated.unwrap_or_default();
        let model = expected.remove(&place);
        if stated.is_none() || stated != model {
            findings.add(format!("the position {row:?} is {model:?} by the rules"));
        }
    }
    for (place, position) in expected.iter().filter(|(_, position)| **position != 0) {
        findings.add(format!("the position {place:?} of {position} is not stated"));
    }
    for ((session, currency), sum) in sums.iter().filter(|(_, sum)| **sum != 0) {
        findings.add(format!("session {session}: the positions in {currency} sum to {sum}"));
    }
}
