//! What speaks against an irreversible step. In a production journal, the leader or the command refuses the step until a NOTE, the
//! *waiver*, records who has overridden the doubt and why. Pure.
//!
//! Invariants: a waiver's key derives from one doubt and one subject, so it allows nothing else; the subject says what the step does,
//! and does not depend on the step's key; the names and subjects never change, because waivers are stored.

use std::fmt;

use tercet_base::hex;
use tercet_calendar::days_between;
pub use tercet_calendar::has_begun;
use tercet_proto::canonical::{BusinessDate, sha256};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;

use crate::records::WAIVER;

/// Maximum number of weekdays that a cut-off skips without a doubt. Easter closes so many in a row.
const HOLIDAYS_IN_A_ROW: usize = 2;

/// A kind of doubt. docs/clearing/journals.md explains each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    SkippedDays,
    FutureDate,
    InheritedHold,
    SimilarAccount,
    NoFloor,
    OpenRecovery,
    /// Never raised. Its waiver covers every [`Doubt::OpenRecovery`] of one recovery.
    WholeRecovery,
    Unsettled,
    NoRemoteSite,
    BeyondCap,
    SettledByHand,
    PayeeInDefault,
    PayeeOwes,
    ValueDate,
    Restored,
    SuspectRecord,
    NotCompared,
    LostRecords,
    OtherHistory,
    PlanOutdated,
    UnusualStep,
    Unfunded,
    PayeeFrozen,
    DebtorFrozen,
    ReferenceUsed,
    EarlierUnsettled,
    HashDiffers,
    IncompleteFile,
    HiddenRows,
    StaleFormulas,
    HiddenColumns,
    UnreadSheet,
    OtherSender,
}

const NAMES: &[(Doubt, &str)] = &[
    (Doubt::SkippedDays, "skipped-days"),
    (Doubt::FutureDate, "future-date"),
    (Doubt::InheritedHold, "inherited-hold"),
    (Doubt::SimilarAccount, "similar-account"),
    (Doubt::NoFloor, "no-floor"),
    (Doubt::OpenRecovery, "open-recovery"),
    (Doubt::WholeRecovery, "whole-recovery"),
    (Doubt::Unsettled, "unsettled"),
    (Doubt::NoRemoteSite, "no-remote-site"),
    (Doubt::BeyondCap, "beyond-cap"),
    (Doubt::SettledByHand, "settled-by-hand"),
    (Doubt::PayeeInDefault, "payee-in-default"),
    (Doubt::PayeeOwes, "payee-owes"),
    (Doubt::ValueDate, "value-date"),
    (Doubt::Restored, "restored"),
    (Doubt::SuspectRecord, "suspect-record"),
    (Doubt::NotCompared, "not-compared"),
    (Doubt::LostRecords, "lost-records"),
    (Doubt::OtherHistory, "other-history"),
    (Doubt::PlanOutdated, "plan-outdated"),
    (Doubt::UnusualStep, "unusual-step"),
    (Doubt::Unfunded, "unfunded"),
    (Doubt::PayeeFrozen, "payee-frozen"),
    (Doubt::DebtorFrozen, "debtor-frozen"),
    (Doubt::ReferenceUsed, "reference-used"),
    (Doubt::EarlierUnsettled, "earlier-unsettled"),
    (Doubt::HashDiffers, "hash-differs"),
    (Doubt::IncompleteFile, "incomplete-file"),
    (Doubt::HiddenRows, "hidden-rows"),
    (Doubt::StaleFormulas, "stale-formulas"),
    (Doubt::HiddenColumns, "hidden-columns"),
    (Doubt::UnreadSheet, "unread-sheet"),
    (Doubt::OtherSender, "other-sender"),
];

impl Doubt {
    pub fn names() -> impl Iterator<Item = &'static str> {
        NAMES.iter().map(|(_, name)| *name)
    }

    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        NAMES.iter().find(|(_, known)| *known == name).map(|(doubt, _)| *doubt)
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAMES.iter().find(|(doubt, _)| doubt == self).map_or("", |(_, name)| name))
    }
}

/// A doubt about one step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub doubt: Doubt,
    /// What a waiver allows, such as "the seal of 2026-01-05". It has at most 200 bytes.
    pub subject: String,
    /// For people.
    pub message: String,
}

/// Whether a finding is waived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Waiver {
    Booked,
    /// A NOTE with this key would waive it.
    Missing(String),
}

/// Joins a step and the recovery in the subject of [`Doubt::OpenRecovery`].
const DURING: &str = " during ";

impl Finding {
    /// The keys that its waiver may have, without end. Each is used only if all earlier ones belong to entries that are no waivers.
    pub fn waiver_keys(&self) -> impl Iterator<Item = String> + use<> {
        let id = hex::encode(&sha256(format!("{}\0{}", self.doubt, self.subject).as_bytes())[..16]);
        (1_u64..).map(
            move |number| {
                if number == 1 { format!("{WAIVER}{id}") } else { format!("{WAIVER}{id}-{number}") }
            },
        )
    }

    /// The wider finding whose waiver covers this one, too.
    #[must_use]
    pub fn wider(&self) -> Option<Self> {
        let (_, recovery) = self.subject.split_once(DURING).filter(|_| self.doubt == Doubt::OpenRecovery)?;
        Some(Self {
            doubt: Doubt::WholeRecovery,
            subject: recovery.to_owned(),
            message: self.message.clone(),
        })
    }

    /// Its refusal. Released clients would take a reason of its own for a lost attempt.
    #[must_use]
    pub fn refusal(&self, waiver_key: &str) -> Refusal {
        Refusal::new(Reason::ConditionFailed, "", &*self.message)
            .because((self.doubt == Doubt::OpenRecovery).then_some(Cause::RecoveryOpen))
            .with("doubt", self.doubt.to_string())
            .with("subject", &*self.subject)
            .with("waiver_key", waiver_key)
    }

    /// The finding behind a refusal. None: the refusal has another cause.
    #[must_use]
    pub fn behind(refusal: &Refusal) -> Option<Self> {
        Some(Self {
            doubt: Doubt::named(refusal.metadata.get("doubt")?)?,
            subject: refusal.metadata.get("subject")?.clone(),
            message: refusal.message.clone(),
        })
    }
}

/// A step that ends a session or a business date for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Cutoff { closing: BusinessDate, next: BusinessDate },
    Session(u32),
    Seal(BusinessDate),
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cutoff { closing, next } => write!(f, "the cut-off from {closing} to {next}"),
            Self::Session(number) => write!(f, "the end of session {number}"),
            Self::Seal(date) => write!(f, "the seal of {date}"),
        }
    }
}

impl Ending {
    /// None: the entry ends nothing.
    #[must_use]
    pub fn by_entry(entry: &v1::Entry) -> Option<Self> {
        Some(match entry.body.as_ref()? {
            Body::Cutoff(cutoff) => Self::Cutoff {
                closing: BusinessDate::parse(&cutoff.closing)?,
                next: BusinessDate::parse(&cutoff.next)?,
            },
            Body::Session(close) => Self::Session(close.number),
            Body::DaySeal(seal) => Self::Seal(BusinessDate::parse(&seal.date)?),
            _ => return None,
        })
    }

    /// The doubts about its dates, at `now_s` seconds since 1970.
    #[must_use]
    pub fn date_findings(self, now_s: i64) -> Vec<Finding> {
        let Self::Cutoff { closing, next } = self else { return Vec::new() };
        let finding = |doubt, message| Finding { doubt, subject: self.to_string(), message };
        let mut found = Vec::new();
        let (days, weekdays) = days_between(closing, next);
        if weekdays > HOLIDAYS_IN_A_ROW {
            let why = format!(
                "{closing} to {next} passes over {days} days, and none of them can be a business date afterwards: are they holidays, or is the next date mistyped?"
            );
            found.push(finding(Doubt::SkippedDays, why));
        }
        if !has_begun(closing, now_s) {
            found.push(finding(Doubt::FutureDate, format!("{closing} has not begun yet")));
        }
        found
    }

    /// The doubt about taking it during the recovery with this id. None: the id is empty, so no recovery is open.
    #[must_use]
    pub fn recovery_finding(self, recovery: &str) -> Option<Finding> {
        let risk = format!("acknowledged payments may be missing that belong before {self}");
        during(&self.to_string(), recovery, &risk)
    }
}

/// The doubt about importing files during the recovery with this id. None: the id is empty.
#[must_use]
pub fn import_during(recovery: &str) -> Option<Finding> {
    during("import", recovery, "answers may be missing, and a file could get other ones than its bank has")
}

/// The same about delivering.
#[must_use]
pub fn delivery_during(recovery: &str) -> Option<Finding> {
    during("delivery", recovery, "payments and files may be missing that the banks have already")
}

fn during(step: &str, recovery: &str, risk: &str) -> Option<Finding> {
    (!recovery.is_empty()).then(|| Finding {
        doubt: Doubt::OpenRecovery,
        subject: format!("{step}{DURING}recovery {recovery}"),
        message: format!("a recovery is open, so {risk}"),
    })
}

/// The doubt about sealing a date while one of its sessions is not settled.
#[must_use]
pub fn unsettled(date: BusinessDate, session: u32) -> Finding {
    Finding {
        doubt: Doubt::Unsettled,
        subject: Ending::Seal(date).to_string(),
        message: format!("session {session} of {date} is not settled"),
    }
}

/// The doubt about a step that may stay in one site.
#[must_use]
pub fn without_remote_site(subject: String) -> Finding {
    let message =
        format!("{subject} goes on even if it does not reach the remote site, so a takeover could undo it");
    Finding { doubt: Doubt::NoRemoteSite, subject, message }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::records::is_waiver_key;

    /// Noon of 2026-04-02.
    const NOW_S: i64 = 1_775_131_200;

    fn cutoff(closing: &str, next: &str) -> Ending {
        Ending::Cutoff {
            closing: BusinessDate::parse(closing).unwrap(),
            next: BusinessDate::parse(next).unwrap(),
        }
    }

    #[test]
    fn a_weekend_and_easter_raise_no_doubt() {
        for (closing, next, expected) in [
            ("2026-01-09", "2026-01-12", &[][..]),
            ("2026-04-02", "2026-04-07", &[]),
            ("2026-04-02", "2026-04-08", &[Doubt::SkippedDays]),
            ("2026-04-07", "2026-04-08", &[Doubt::FutureDate]),
            ("2026-04-07", "2062-04-08", &[Doubt::SkippedDays, Doubt::FutureDate]),
        ] {
            let found = cutoff(closing, next).date_findings(NOW_S);
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.doubt)), expected, "{closing} to {next}");
        }
    }

    #[test]
    fn a_waiver_allows_one_doubt_about_one_step_in_one_recovery() {
        let mut found = Vec::new();
        for step in
            [cutoff("2026-05-04", "2026-06-01"), cutoff("2026-05-04", "2026-06-02"), Ending::Session(1)]
        {
            found.extend(step.date_findings(NOW_S));
            found.extend(["", "a", "b"].into_iter().filter_map(|recovery| step.recovery_finding(recovery)));
        }
        let keys: BTreeSet<String> = found.iter().flat_map(|it| it.waiver_keys().take(2)).collect();
        assert_eq!(keys.len(), 20);
        assert!(keys.iter().all(|key| is_waiver_key(key)));
        let wider: BTreeSet<String> = found.iter().filter_map(Finding::wider).map(|it| it.subject).collect();
        assert_eq!(Vec::from_iter(wider), ["recovery a", "recovery b"]);
        for finding in found {
            let received = Refusal::from_status(&finding.refusal("key").into_status()).unwrap();
            assert_eq!(Finding::behind(&received), Some(finding));
        }
    }
}
