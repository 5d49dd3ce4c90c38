//! What the two stages of a settlement have in common: their result, and their failures.
//!
//! Invariant: all currencies are checked before the first is appended, and a failure after that says what is booked.

use std::path::PathBuf;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_settlement::planning::plan::Nets;

use crate::failure::{Failure, FailureKind};

/// A stage that a session has reached in one currency.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reached {
    /// ISO 4217 code.
    pub currency: String,
    /// The first entry of the stage.
    pub seq: u64,
    /// Whether it was reached before.
    pub replayed: bool,
    /// The positions that are not zero, by participant, in minor units.
    pub positions: Nets,
    /// The files that were written.
    pub files: Vec<PathBuf>,
    #[allow(missing_docs)]
    pub value_date: String,
    /// After a restore: what is left to instruct, by participant.
    pub difference: Option<Nets>,
    /// What is implausible.
    pub doubts: Vec<String>,
}

/// A failure after this run has appended something: then it is not true that nothing was done.
pub(super) fn after(done: &[Reached], mut failure: Failure) -> Failure {
    let done: Vec<&str> = done.iter().filter(|one| !one.replayed).map(|one| one.currency.as_str()).collect();
    if !done.is_empty() {
        failure.kind =
            if failure.kind == FailureKind::Unknown { FailureKind::Unknown } else { FailureKind::InPart };
        failure
            .message
            .push_str(&format!("\nalready booked: {}; repeat the command for the rest", done.join(", ")));
    }
    failure
}

pub(super) fn settled_already(session: u32, settlement: &v1::SessionSettlement) -> Refusal {
    let why = format!(
        "session {session} is settled in {}, as {}",
        settlement.currency,
        quote(&settlement.reference)
    );
    let refusal = Refusal::new(Reason::SettledAlready, "", why).with("seq", settlement.final_seq.to_string());
    refusal.with("reference", settlement.reference.clone())
}

pub(super) fn add_files(done: &mut [Reached], files: Result<Vec<PathBuf>, Failure>) -> Result<(), Failure> {
    let files = files.map_err(|failure| after(done, failure))?;
    if let Some(last) = done.last_mut() {
        last.files = files;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_after_one_currency_is_booked_says_so() {
        let reached = |replayed| Reached {
            currency: "CNY".into(),
            seq: 1,
            replayed,
            positions: Nets::new(),
            files: Vec::new(),
            value_date: String::new(),
            difference: None,
            doubts: Vec::new(),
        };
        for (replayed, exit, expected) in [
            (true, FailureKind::Refused, FailureKind::Refused),
            (false, FailureKind::Refused, FailureKind::InPart),
            (false, FailureKind::Failed, FailureKind::InPart),
            (false, FailureKind::Unknown, FailureKind::Unknown),
        ] {
            assert_eq!(after(&[reached(replayed)], Failure::new(exit, "why")).kind, expected);
        }
    }
}
