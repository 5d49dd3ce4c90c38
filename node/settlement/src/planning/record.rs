//! What the journal records of a settlement beside its stage: the terms that PREPARED has fixed, and the numbered steps after it. Pure.
//!
//! ```text
//! settle-S-CUR-prepared   payload {"settle":TERMS}, or none for the usual terms
//! settle-S-CUR-step-N     a NOTE with {"cover":...}, {"repay":...} or {"reissue":...}, or a SETTLEMENT entry that is RETRACTED or CORRECTED
//! ```
//!
//! Invariants: the record alone decides the bytes of every instruction; a step takes the first free number, so of two commands that have
//! read the same record, one is refused.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;

use super::deed::{Cover, Deed, Movement, Reissue, Repay};
use super::plan::{Leg, Nets, Subject, Which};
use super::suspect::Suspect;
use super::waterfall::{Part, Shortfall};
use crate::failure::{Failure, FailureKind};
use crate::records::is_reserved_key;

/// What the first prepare has fixed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Terms {
    /// None: the session's business date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_date: Option<String>,
    /// The time of instructions that are older than this PREPARED.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_us: Option<i64>,
    /// What each round that was sent before a restore has paid to the participants.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sent: Vec<Nets>,
}

#[derive(Serialize, Deserialize)]
struct TermsPayload {
    settle: Terms,
}

/// A step as the journal has it.
#[derive(Debug, Clone)]
pub struct Step {
    pub stored: v1::StoredEntry,
    pub deed: Deed,
    /// Its ADJUSTMENT entries.
    pub adjustments: Vec<v1::StoredEntry>,
    /// For each of its movements, the amount that counts: less than its own if its ADJUSTMENT was reversed.
    pub amounts: Vec<i64>,
    /// Whether it counts for nothing, because it may be forged. It keeps its number, since files may have gone out under that.
    pub is_rejected: bool,
}

/// One session in one currency.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// None: it is not prepared.
    pub settlement: Option<v1::SessionSettlement>,
    pub prepared: Option<v1::StoredEntry>,
    pub terms: Terms,
    pub steps: Vec<Step>,
    /// How many keys of steps are used, also by entries that are none.
    pub used: usize,
    /// Why some of its entries wait for an operator's decision. They count as rejected meanwhile.
    pub suspects: Vec<Suspect>,
}

pub fn payload(value: &impl Serialize) -> Result<bytes::Bytes, Failure> {
    serde_json::to_vec(value).map(Into::into).map_err(|error| Failure::failed(error.to_string()))
}

impl Terms {
    /// Of a PREPARED entry. A program may have given that any payload, which stands for the usual terms unless it claims to have others.
    pub fn of(prepared: &v1::StoredEntry) -> Result<Self, Failure> {
        let payload = prepared.entry.as_ref().map_or(&[][..], |entry| &entry.payload);
        match serde_json::from_slice(payload) {
            Ok(TermsPayload { settle }) => Ok(settle),
            Err(error) if payload.starts_with(br#"{"settle":{"#) => {
                let why =
                    format!("the terms of the PREPARED at seq {} cannot be read: {error}", prepared.seq);
                Err(Failure::new(FailureKind::Verification, why))
            }
            Err(_) => Ok(Self::default()),
        }
    }

    /// The entry of the stage PREPARED.
    pub fn entry(&self, subject: Subject<'_>) -> Result<v1::Entry, Failure> {
        let mut entry = subject.entry("prepared", Stage::Prepared, "");
        if *self != Self::default() {
            entry.payload = payload(&TermsPayload { settle: self.clone() })?;
        }
        Ok(entry)
    }

    pub fn value_date<'a>(&'a self, session: &'a v1::Session) -> &'a str {
        self.value_date.as_deref().unwrap_or(&session.business_date)
    }
}

/// A lost PREPARED, with terms by which its instructions keep their time and so their bytes. A program's own entry stays as it is.
#[must_use]
pub fn prepared_again(lost: &v1::Entry, recorded_at_us: i64) -> v1::Entry {
    let terms = match serde_json::from_slice(&lost.payload) {
        _ if !is_reserved_key(&lost.key) => None,
        Ok(TermsPayload { settle }) => Some(settle),
        Err(_) => lost.payload.is_empty().then(Terms::default),
    };
    let dated = terms.map(|terms| Terms { created_us: terms.created_us.or(Some(recorded_at_us)), ..terms });
    let dated = dated.and_then(|settle| payload(&TermsPayload { settle }).ok());
    v1::Entry { payload: dated.unwrap_or_else(|| lost.payload.clone()), ..lost.clone() }
}

impl Step {
    /// A step that counts as it is recorded.
    pub fn new(stored: v1::StoredEntry, deed: Deed) -> Self {
        let amounts = deed.movements().iter().map(|movement| movement.part.amount).collect();
        Self { stored, deed, adjustments: Vec::new(), amounts, is_rejected: false }
    }

    /// Its movements, each with the amount that counts.
    fn movements(&self) -> impl Iterator<Item = (Movement<'_>, i64)> {
        self.deed.movements().into_iter().zip(self.amounts.iter().copied()).filter(|_| !self.is_rejected)
    }

    /// Whether nothing of it was reversed.
    pub fn is_whole(&self) -> bool {
        self.movements().all(|(movement, amount)| movement.part.amount == amount)
    }

    /// Whether it is rejected, or all of it was reversed.
    pub fn is_void(&self) -> bool {
        self.is_rejected || !self.amounts.is_empty() && self.amounts.iter().all(|amount| *amount == 0)
    }
}

impl Record {
    /// What it would be after a PREPARED with these terms.
    pub fn planned(terms: Terms) -> Self {
        Self { terms, ..Self::default() }
    }

    /// What it would be after one more step.
    pub fn with(&self, deed: Deed) -> Self {
        let mut record = self.clone();
        record.steps.push(Step::new(v1::StoredEntry::default(), deed));
        record
    }

    /// The end of the next step's key.
    pub fn next_step(&self) -> String {
        format!("step-{}", self.used + 1)
    }

    /// The settlement, if it is FINAL.
    pub fn settled(&self) -> Option<&v1::SessionSettlement> {
        self.settlement.as_ref().filter(|known| known.stage() == Stage::Final)
    }

    /// Each with its number, from 1. Void ones are included.
    fn counted<'a, T: 'a>(
        &'a self,
        pick: fn(&'a Deed) -> Option<T>,
    ) -> impl Iterator<Item = (usize, &'a Step, T)> {
        let picked = self.steps.iter().filter_map(move |step| Some((step, pick(&step.deed)?)));
        picked.enumerate().map(|(at, (step, what))| (at + 1, step, what))
    }

    pub fn covers(&self) -> impl Iterator<Item = (usize, &Step, &Cover)> {
        self.all_covers().filter(|(_, step, _)| !step.is_void())
    }

    pub fn all_covers(&self) -> impl Iterator<Item = (usize, &Step, &Cover)> {
        self.counted(|deed| if let Deed::Cover(cover) = deed { Some(cover) } else { None })
    }

    pub fn repayments(&self) -> impl Iterator<Item = (usize, &Step, &Repay)> {
        self.all_repayments().filter(|(_, step, _)| !step.is_void())
    }

    pub fn all_repayments(&self) -> impl Iterator<Item = (usize, &Step, &Repay)> {
        self.counted(|deed| if let Deed::Repay(repay) = deed { Some(repay) } else { None })
    }

    pub fn reissues(&self) -> impl Iterator<Item = (usize, &Step, &Reissue)> {
        self.counted(|deed| if let Deed::Reissue(reissue) = deed { Some(reissue) } else { None })
    }

    /// When the debts are due. Only a reissue of all pay-ins moves that: a single bank that gets more time is overdue.
    pub fn due_date<'a>(&'a self, session: &'a v1::Session) -> &'a str {
        let pay_in = Which::Leg(self.terms.sent.len(), Leg::PayIn).label();
        let moved = self.reissues().filter(|(_, _, reissue)| reissue.unexecuted.contains(&pay_in)).last();
        moved.map_or(self.terms.value_date(session), |(_, _, reissue)| &reissue.value_date)
    }

    pub fn retractions(&self) -> impl Iterator<Item = (usize, &Step, &String)> {
        self.counted(|deed| if let Deed::Retracted(reference) = deed { Some(reference) } else { None })
    }

    pub fn corrections(&self) -> impl Iterator<Item = (usize, &Step, &String)> {
        self.counted(|deed| if let Deed::Corrected(reference) = deed { Some(reference) } else { None })
    }

    /// A bank's shortfall in each cover. A later one corrects what the bank has paid, and its parts cover only the difference.
    pub(super) fn shortfalls_of(&self, bank: &str) -> Vec<&Shortfall> {
        let all = self.covers().flat_map(|(_, _, cover)| &cover.shortfalls);
        all.filter(|shortfall| shortfall.bank == bank).collect()
    }

    /// What a bank has failed to pay, if that is covered.
    pub fn shortfall_of(&self, bank: &str) -> Option<&Shortfall> {
        self.shortfalls_of(bank).pop()
    }

    /// The banks that were covered.
    pub fn defaulters(&self) -> BTreeSet<&str> {
        self.covers().flat_map(|(_, _, cover)| &cover.shortfalls).map(|one| one.bank.as_str()).collect()
    }

    /// What covers have given for a bank, whatever was repaid since.
    pub fn covered_for(&self, bank: &str) -> i64 {
        let all = self.covers().flat_map(|(_, step, _)| step.movements());
        all.filter(|(movement, _)| movement.bank == bank)
            .map(|(_, amount)| amount)
            .fold(0, i64::saturating_add)
    }

    /// What those who covered for a bank are still owed, in the order in which they were drawn on. This is the one figure of that debt.
    pub fn owed_by(&self, bank: &str) -> Vec<Part> {
        let mut owed = self.sums_of(bank);
        owed.retain(|part| part.amount > 0);
        owed.sort_by_key(|part| part.tier as u8);
        owed
    }

    /// What reversals have made impossible: a repayment is undone twice, or somebody has got back more than the covers have taken.
    pub(super) fn contradiction(&self) -> Option<String> {
        let replaced = self.repayments().filter_map(|(_, _, repay)| Some(repay.replaces.as_ref()?.number));
        for number in replaced {
            if self.all_repayments().any(|(other, step, _)| other == number && !step.is_whole()) {
                return Some(format!("repayment {number} was corrected, and is reversed as well"));
            }
        }
        let repaid =
            self.repayments().flat_map(|(_, step, _)| step.movements()).map(|(movement, _)| movement.bank);
        let mut sums = repaid.collect::<BTreeSet<_>>().into_iter().flat_map(|bank| self.sums_of(bank));
        // A repayment of a forged cover stays as it is when that cover is rejected.
        let is_reversed = self.all_covers().any(|(_, step, _)| !step.is_whole());
        let overpaid = sums.find(|part| is_reversed && part.amount < 0)?;
        Some(format!("{} was repaid for a cover that is reversed", tercet_proto::text::quote(&overpaid.name)))
    }

    /// What each source and survivor has given for a bank, less what it has got back.
    fn sums_of(&self, bank: &str) -> Vec<Part> {
        let mut owed: Vec<Part> = Vec::new();
        for (Movement { part, raises, .. }, amount) in
            self.steps.iter().flat_map(Step::movements).filter(|(it, _)| it.bank == bank)
        {
            let amount = if raises { amount } else { amount.saturating_neg() };
            match owed.iter_mut().find(|known| (known.tier, &known.name) == (part.tier, &part.name)) {
                Some(known) => known.amount = known.amount.saturating_add(amount),
                None => owed.push(Part { amount, ..part.clone() }),
            }
        }
        owed
    }

    /// The sum of [`Record::owed_by`].
    pub fn debt_of(&self, bank: &str) -> i128 {
        self.owed_by(bank).iter().map(|part| i128::from(part.amount)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::super::books::Books;
    use super::super::examples::session;
    use super::*;

    fn stored(entry: v1::Entry) -> v1::StoredEntry {
        v1::StoredEntry { entry: Some(entry), ..Default::default() }
    }

    #[test]
    fn prepared_keeps_its_terms() {
        let books = Books::example(Vec::new());
        let sent = vec![[("A".into(), i128::MIN)].into()];
        let terms = Terms { value_date: Some("2026-01-07".into()), created_us: Some(1), sent };
        assert_eq!(Terms::of(&stored(terms.entry(books.subject("CNY")).unwrap())).unwrap(), terms);
        let with = |payload: &'static str| {
            Terms::of(&stored(v1::Entry { payload: payload.into(), ..Default::default() })).ok()
        };
        assert_eq!(with("a program's own"), Some(Terms::default()));
        assert_eq!(with(r#"{"settle":{"sent":7}}"#), None);
        assert!(Terms::default().entry(books.subject("CNY")).unwrap().payload.is_empty());
    }

    #[test]
    fn only_final_settles() {
        for stage in [Stage::Prepared, Stage::Final] {
            let record = Record { settlement: session(2, &[stage]).settlements.pop(), ..Record::default() };
            assert_eq!(record.settled().is_some(), stage == Stage::Final);
        }
    }
}
