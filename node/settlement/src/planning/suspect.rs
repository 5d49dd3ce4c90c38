//! Records of a settlement that wait for an operator's decision.
//!
//! Invariant: the key of a suspect's waiver never changes, because journals store such keys.

use tercet_proto::refusal::{Cause, Refusal};

use super::findings::{self, List, objection};
use crate::context::Host;

#[derive(Debug, Clone)]
pub enum Suspect {
    /// The entry `seq` may be forged. `name` describes it.
    Forged { journal: String, seq: u64, name: String, why: String },
    /// Reversals contradict the records. `seqs` lists them.
    Reversals { session: u32, why: String, seqs: String },
}

impl Suspect {
    pub fn objection(&self) -> Refusal {
        match self {
            Self::Forged { journal, seq, name, why } => {
                objection(Cause::RecordSuspect, format!("{name} may be forged: {why}"))
                    .with("journal", journal)
                    .with("seq", seq.to_string())
            }
            Self::Reversals { session, why, seqs } => objection(
                Cause::ReversalsContradict,
                format!("in session {session}, {why}: the reversals are seq {seqs}"),
            ),
        }
    }

    /// Adds it to the risks of a step.
    pub(super) fn add_to(&self, risks: &mut List, host: &dyn Host) {
        risks.add_case(findings::Cause::SuspectRecord, host.advise(&self.objection()), self.waiver_case());
    }

    /// The text that is hashed into the key of its waiver: the message of release 0.5.0. It is never shown.
    fn waiver_case(&self) -> String {
        match self {
            Self::Forged { journal, seq, name, why } => format!(
                "{name} may be forged: {why}. Look at it with `tercet entry --journal {journal} --seq {seq}`, then give --accept-record {seq} or --reject-record {seq}"
            ),
            Self::Reversals { session, why, seqs } => {
                format!(
                    "in session {session}, {why}: give --reject-record for each wrong reversal, among seq {seqs}"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Advising(&'static str);

    impl Host for Advising {
        fn notify(&self, _: crate::Notice, _: &str) {}

        fn advise(&self, objection: &Refusal) -> String {
            format!("{objection}{}", self.0)
        }

        fn now_s(&self) -> i64 {
            0
        }
    }

    /// The node and the command must name the same waiver, and it must be the one that release 0.5.0 has booked.
    #[test]
    fn the_waiver_of_suspects_does_not_depend_on_their_messages() {
        let suspects = [
            Suspect::Forged { journal: "j".into(), seq: 7, name: "seq 7".into(), why: "why".into() },
            Suspect::Reversals { session: 2, why: "why".into(), seqs: "8, 9".into() },
        ];
        for host in [Advising(""), Advising("; look at it")] {
            let mut risks = List::default();
            suspects.iter().for_each(|suspect| suspect.add_to(&mut risks, &host));
            assert_eq!(risks.by_doubt("step")[0].subject, "step, case 4826740eada2fd4f");
        }
    }
}
