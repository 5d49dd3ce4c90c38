//! The checker: judges a history against the final log. Pure and exact; no clock, no network, no cluster.
//!
//! F is the final log, equal on every replica after healing. Its positions fix the order of all appends. So linearizability, which
//! is NP-hard to check for other stores, needs only one sweep here ([`order`]): the history is linearizable if and only if no
//! operation that returned before another was invoked stands behind it in that order. All other guarantees are checked entry by
//! entry.
//!
//! Invariants: a history is accepted only if every invariant holds; unknown operations may be in F or not, and those in F
//! count as having returned at infinity; no verdict depends on the order of the file's lines.
//!
//! | invariant | promises |
//! |---|---|
//! | [`coverage`] | there is something to judge, and no node's final log is missing |
//! | [`replicas`] | all replicas hold the same log and the same balances |
//! | [`dense`] | seq is 1, 2, 3 ... without a gap |
//! | [`chain`] | every hash recomputes, from the creation record on |
//! | [`exactly_once`] | no key is in F twice, and no two attempts with one key made an entry |
//! | [`acknowledged`] | every receipt's entry is in F, at the position and with the content that the receipt states |
//! | [`refused`] | F has no entry whose every attempt was refused |
//! | [`phantom`] | F has no entry that no client sent |
//! | [`atomic`] | a request is in F completely or not at all |
//! | [`order`] | appends and reads are linearizable |
//! | [`streams`] | a stream's requests are in F in the order sent, and none is acknowledged behind an unknown outcome |
//! | [`reads`] | every read returned a part of F's prefix |
//! | [`safe`] | F has all that a safe tail has shown, even after a takeover |
//! | [`balances`] | every entry and every currency sum to zero; stated balances are those of F |
//! | [`rules`] | every entry was booked or refused, and lies, as a naive model of the ledger has it; so do positions |
//! | [`seals`] | every seal has the hashes that F gives its date and the date before |
//! | [`limits`] | no entry has moved a balance beyond a limit |
//! | [`answers`] | the journal's rules refuse a request only where they may |
//! | [`placement`] | receipts state, and replicas hold, what the class demands |
//! | [`leaders`] | one leader per term; terms never fall; commit and applied never fall between starts |
//! | [`votes`] | stored votes never go back, in a term they are for one node, and one node wins it |

mod acknowledged;
mod answers;
mod atomic;
pub(crate) mod balances;
mod chain;
mod coverage;
mod dense;
mod evidence;
mod exactly_once;
#[cfg(test)]
mod forge;
mod leaders;
mod limits;
mod order;
mod phantom;
mod placement;
mod reads;
mod refused;
mod replicas;
mod rules;
mod safe;
mod salvaged;
#[cfg(test)]
mod sample;
mod seals;
mod streams;
#[cfg(test)]
mod tests;
mod votes;

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::history::{Call, Class, FinalLog, History, Outcome};
use evidence::Evidence;

pub use coverage::Checked;
pub use salvaged::{Salvaged, check_salvaged};

/// The most messages that are kept per invariant.
const MAX_MESSAGES: usize = 20;

type Invariant = fn(&Evidence<'_>, &mut Findings);

const INVARIANTS: &[(&str, Invariant)] = &[
    ("replicas", replicas::check),
    ("dense", dense::check),
    ("chain", chain::check),
    ("exactly once", exactly_once::check),
    ("acknowledged", acknowledged::check),
    ("refused", refused::check),
    ("phantom", phantom::check),
    ("atomic", atomic::check),
    ("order", order::check),
    ("streams", streams::check),
    ("reads", reads::check),
    ("safe tail", safe::check),
    ("balances", balances::check),
    ("rules", rules::check),
    ("seals", seals::check),
    ("limits", limits::check),
    ("answers", answers::check),
    ("placement", placement::check),
    ("leaders", leaders::check),
    ("votes", votes::check),
];

/// The violations that one invariant has found, in words.
#[derive(Debug, Default)]
struct Findings {
    count: u64,
    messages: Vec<String>,
}

impl Findings {
    fn add(&mut self, message: impl Into<String>) {
        self.count += 1;
        if self.messages.len() < MAX_MESSAGES {
            self.messages.push(message.into());
        }
    }
}

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// Its name.
    pub invariant: &'static str,
    /// How often it was violated.
    pub count: u64,
    /// The first findings.
    pub messages: Vec<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} found", self.invariant, self.count)?;
        for message in &self.messages {
            write!(f, "\n  {message}")?;
        }
        Ok(())
    }
}

/// Number of operations by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// All operations of this kind.
    pub invoked: u64,
    /// Acknowledged or answered.
    pub ok: u64,
    /// Definitely without effect.
    pub refused: u64,
    /// Unknown, or never returned.
    pub unknown: u64,
}

/// Acknowledged and lost keys of one class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct ByClass {
    /// Different keys that were acknowledged.
    pub acknowledged: u64,
    /// Those of them that are not in F.
    pub lost: u64,
}

/// The checker's judgement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Judgement {
    /// No violation.
    pub pass: bool,
    /// Append operations.
    pub appends: Counts,
    /// Read operations.
    pub reads: Counts,
    /// Entries of F.
    pub final_entries: u64,
    /// Different keys that were acknowledged.
    pub acknowledged_keys: u64,
    /// Keys that are in F although no client got a receipt for them.
    pub unknown_present: u64,
    /// Keys of unknown outcome that are not in F.
    pub unknown_absent: u64,
    /// RPO in entries: acknowledged keys that are not in F, whether a takeover excuses that or not.
    pub lost: u64,
    /// The same by the strongest class that a receipt of the key promises.
    pub by_class: BTreeMap<Class, ByClass>,
    /// Empty when it passes.
    pub violations: Vec<Violation>,
}

/// Judges a history. `finals` holds one log for each group of replicas that returned the same; one log if all agree.
///
/// After a takeover, answers that only the lost city gave violate nothing (see [`History::carried_on`]). They are counted all the same:
/// an excused loss is a loss. Missing evidence is a violation.
pub fn check(history: &History, finals: &[FinalLog]) -> Judgement {
    let mut judgement = check_invariants(history, finals);
    let messages = coverage::missing(history, finals);
    if !messages.is_empty() {
        judgement.pass = false;
        judgement.violations.push(Violation {
            invariant: "evidence",
            count: messages.len() as u64,
            messages,
        });
    }
    judgement
}

/// Like [`check`], for callers that make sure of the evidence themselves. The simulation changes the members, which a history does not
/// show, and a case of the conformance suite may be about appends that all fail.
pub(crate) fn check_invariants(history: &History, finals: &[FinalLog]) -> Judgement {
    let violations = violations(&history.carried_on(), finals);
    let evidence = Evidence::new(history, finals);
    let (appends, reads) = count(history);
    Judgement {
        pass: violations.is_empty(),
        appends,
        reads,
        final_entries: evidence.log.len() as u64,
        acknowledged_keys: evidence.attempts_by_key().filter(|attempts| attempts.acknowledged()).count()
            as u64,
        unknown_present: evidence.unresolved().filter(|key| evidence.position(key).is_some()).count() as u64,
        unknown_absent: evidence.unresolved().filter(|key| evidence.position(key).is_none()).count() as u64,
        lost: evidence
            .attempts_by_key()
            .filter(|attempts| attempts.acknowledged() && evidence.position(attempts.key).is_none())
            .count() as u64,
        by_class: by_class(&evidence),
        violations,
    }
}

fn violations(history: &History, finals: &[FinalLog]) -> Vec<Violation> {
    let evidence = Evidence::new(history, finals);
    let mut violations = Vec::new();
    for &(invariant, check) in INVARIANTS {
        let mut findings = Findings::default();
        check(&evidence, &mut findings);
        if findings.count > 0 {
            violations.push(Violation { invariant, count: findings.count, messages: findings.messages });
        }
    }
    violations
}

fn by_class(evidence: &Evidence<'_>) -> BTreeMap<Class, ByClass> {
    let mut classes: BTreeMap<Class, ByClass> = BTreeMap::new();
    for attempts in evidence.attempts_by_key() {
        let Some(class) = attempts.promised() else { continue };
        let counts = classes.entry(class).or_default();
        counts.acknowledged += 1;
        counts.lost += u64::from(evidence.position(attempts.key).is_none());
    }
    classes
}

fn count(history: &History) -> (Counts, Counts) {
    let (mut appends, mut reads) = (Counts::default(), Counts::default());
    for operation in &history.operations {
        let counts = if matches!(operation.call, Call::Append { .. }) { &mut appends } else { &mut reads };
        counts.invoked += 1;
        match &operation.returned {
            Some((_, Outcome::Refused { .. })) => counts.refused += 1,
            Some((_, Outcome::Unknown { .. })) | None => counts.unknown += 1,
            Some(_) => counts.ok += 1,
        }
    }
    (appends, reads)
}
