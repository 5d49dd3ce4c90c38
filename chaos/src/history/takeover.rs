//! Which losses a takeover excuses: the remote site goes on with its own entries, and those that only the city had are not in the
//! final log.
//!
//! Invariants: never excused are an undegraded receipt of class `geo`, an entry up to the last one that was known to be committed,
//! what a safe tail has shown, and an answer to a request that was sent afterwards.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use tercet_proto::v1;

use super::{Call, Class, History, Outcome};

/// A takeover, as recorded in a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// When the next epoch had begun, in nanoseconds; it answers all later requests.
    pub t: u64,
    /// The journal's last entry that was known to be committed where the takeover went on. The city may have had other entries
    /// after it.
    pub seq: u64,
}

impl Takeover {
    /// Whether an answer from the former epoch no longer counts.
    fn voids(&self, outcome: &Outcome) -> bool {
        match outcome {
            Outcome::Appended { receipts } => {
                let promised = receipts.iter().filter_map(|receipt| receipt.attested.as_ref());
                let is_geo = promised.map(super::Attested::reliable).max() == Some(Class::Geo);
                !is_geo && receipts.iter().any(|receipt| receipt.seq > self.seq)
            }
            Outcome::Head { seq, .. } => *seq > self.seq,
            Outcome::Entries { head, .. } => *head > self.seq,
            Outcome::Refused { .. } | Outcome::Unknown { .. } => false,
        }
    }
}

/// The last entry of a journal that was known to be committed where a takeover went on; 0: there was none. None: the certificate does
/// not name the journal.
pub(crate) fn committed_of(certificate: &v1::PositionCertificate, journal: &str) -> Option<u64> {
    let is_it = |one: &&v1::CertifiedJournal| one.journal.as_ref().is_some_and(|known| known.name == journal);
    let certified = certificate.journals.iter().find(is_it)?;
    Some(certified.committed.as_ref().map_or(0, |head| head.seq))
}

impl History {
    /// The history as the remote site can know it: answers that only the lost city gave count as never given.
    #[must_use]
    pub fn carried_on(&self) -> Cow<'_, Self> {
        let Some(takeover) = self.takeover else { return Cow::Borrowed(self) };
        let mut history = self.clone();
        let before = history.operations.iter_mut().filter(|operation| operation.invoked <= takeover.t);
        for operation in before.filter(|operation| !matches!(operation.call, Call::TailSafe { .. })) {
            operation.returned.take_if(|(_, outcome)| takeover.voids(outcome));
        }
        Cow::Owned(history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Attested, ReceiptSeen};

    #[test]
    fn a_takeover_excuses_city_behind_its_start_and_nothing_else() {
        let takeover = Takeover { t: 0, seq: 7 };
        let appended = |seq, class, degraded| {
            let attested = Some(Attested { class, degraded, inherited: false, zones: Vec::new() });
            Outcome::Appended { receipts: vec![ReceiptSeen { seq, attested, ..ReceiptSeen::default() }] }
        };
        assert!(takeover.voids(&appended(8, Class::City, false)));
        assert!(takeover.voids(&appended(8, Class::Geo, true)), "it said that it was degraded");
        assert!(!takeover.voids(&appended(8, Class::Geo, false)));
        assert!(!takeover.voids(&appended(7, Class::City, false)));
        let head = |seq| Outcome::Head { seq, chain_hash: crate::history::Hash32::default() };
        assert!(takeover.voids(&head(8)) && !takeover.voids(&head(7)));
    }

    /// Regression: the first journal counted. With TLS that is the nodes' own `_audit` with a few entries, and then nearly everything
    /// that the city had acknowledged was excused.
    #[test]
    fn a_takeovers_start_is_that_of_the_journal() {
        let certified = |name: &str, seq| v1::CertifiedJournal {
            journal: Some(v1::Journal { name: name.into(), ..Default::default() }),
            committed: Some(v1::Head { seq, ..Default::default() }),
        };
        let journals = vec![certified("_audit", 5), certified("chaos", 900)];
        let certificate = v1::PositionCertificate { journals, ..Default::default() };
        assert_eq!(committed_of(&certificate, "chaos"), Some(900));
        assert_eq!(committed_of(&certificate, "other"), None);
    }
}
