//! What speaks against a step. A *risk* stops it unless the operator says `--anyway`. A *remark* is harmless, and becomes a notice.

use std::collections::BTreeMap;

use tercet_base::hex;
use tercet_proto::canonical::sha256;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{self, Refusal};
use tercet_proto::v1::SettlementRisk;
pub use tercet_proto::v1::settlement_risk::Kind as Cause;

use super::books::Books;
use crate::Notice;
use crate::context::Host;
use crate::failure::Failure;
use crate::overrides::{Doubt, Finding};

/// What speaks against a step, for [`Host::advise`].
pub fn objection(cause: refusal::Cause, why: String) -> Refusal {
    Refusal::new(Reason::SettlementMismatch, "", why).because(cause)
}

/// A risk, or what a plan says of a remark.
#[derive(Debug, Clone)]
pub struct Risk {
    pub told: SettlementRisk,
    /// What the key of its waiver is made from, if it has no participant. None: its message, which then must never change.
    case: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct List(pub Vec<Risk>);

impl List {
    /// Adds a finding, and returns it for its details.
    pub fn add(&mut self, cause: Cause, message: String) -> Details<'_> {
        let at = self.0.len();
        self.0.push(Risk {
            told: SettlementRisk { kind: cause.into(), message, ..Default::default() },
            case: None,
        });
        Details(&mut self.0[at].told)
    }

    /// Adds a risk whose waiver is named after `case`, and not after its message.
    pub(super) fn add_case(&mut self, cause: Cause, message: String, case: String) -> Details<'_> {
        let told = SettlementRisk { kind: cause.into(), message, ..Default::default() };
        let at = self.0.len();
        self.0.push(Risk { told, case: Some(case) });
        Details(&mut self.0[at].told)
    }

    /// Adds a finding about a step that PlanSettlement does not plan.
    pub fn push(&mut self, message: String) {
        self.add(Cause::Unspecified, message);
    }

    /// One finding for each kind of risk. Its subject covers the banks concerned, so a waiver does not extend to one that defaults later.
    pub fn by_doubt(&self, step: &str) -> Vec<Finding> {
        let mut kinds = BTreeMap::<Doubt, Vec<&Risk>>::new();
        self.0.iter().for_each(|risk| kinds.entry(doubt_of(&risk.told)).or_default().push(risk));
        let case = |Risk { told: risk, case }: &Risk| match &*risk.participant {
            "" => format!("{}\0", case.as_ref().unwrap_or(&risk.message)),
            bank => format!("{bank}\0{}\0{}\0", risk.session, risk.currency),
        };
        let finding = |(doubt, risks): (Doubt, Vec<&Risk>)| {
            let cases =
                hex::encode(&sha256(risks.iter().copied().map(case).collect::<String>().as_bytes())[..8]);
            let is_about_step = matches!(doubt, Doubt::NoRemoteSite | Doubt::Restored);
            let subject = if is_about_step { step.to_owned() } else { format!("{step}, case {cases}") };
            Finding {
                doubt,
                subject,
                message: risks.iter().map(|risk| &*risk.told.message).collect::<Vec<_>>().join("; "),
            }
        };
        kinds.into_iter().map(finding).collect()
    }

    pub fn messages(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|risk| risk.told.message.clone())
    }
}

/// A finding whose details can be filled in.
pub struct Details<'a>(&'a mut SettlementRisk);

impl Details<'_> {
    pub fn of(self, participant: &str) -> Self {
        participant.clone_into(&mut self.0.participant);
        self
    }

    pub fn amount(self, session: u32, currency: &str, amount: i128) {
        (self.0.session, self.0.currency, self.0.amount) = (session, currency.to_owned(), amount.to_string());
    }
}

#[derive(Debug, Clone, Default)]
pub struct Findings {
    pub risks: List,
    pub remarks: Vec<(Notice, SettlementRisk)>,
}

impl Findings {
    /// Adds a remark, and returns it for its details.
    pub fn remark(&mut self, notice: Notice, cause: Cause, message: String) -> Details<'_> {
        let at = self.remarks.len();
        self.remarks.push((notice, SettlementRisk { kind: cause.into(), message, ..Default::default() }));
        Details(&mut self.remarks[at].1)
    }

    pub fn extend(&mut self, other: &Self) {
        self.risks.0.extend_from_slice(&other.risks.0);
        self.remarks.extend_from_slice(&other.remarks);
    }

    /// For a step that was taken before: nothing can stop it.
    pub fn demote_risks(&mut self) {
        self.remarks.extend(self.risks.0.drain(..).map(|risk| (Notice::DoneBefore, risk.told)));
    }

    pub fn tell_remarks(&self, host: &dyn Host) {
        self.remarks.iter().for_each(|(notice, told)| host.notify(*notice, &told.message));
    }

    /// Tells the remarks, and refuses the risks that are not overridden. `step` is from [`name_step`].
    pub async fn judge(&self, books: &Books<'_>, step: &str) -> Result<(), Failure> {
        self.tell_remarks(books.host);
        accept(books, &self.risks.by_doubt(step)).await
    }

    pub fn messages(&self) -> Vec<String> {
        self.remarks.iter().map(|(_, told)| told.message.clone()).chain(self.risks.messages()).collect()
    }

    /// The risks, which block, and then the remarks.
    pub(super) fn into_plan(mut self) -> impl Iterator<Item = Risk> {
        self.risks.0.iter_mut().for_each(|risk| risk.told.blocks = true);
        self.risks.0.into_iter().chain(self.remarks.into_iter().map(|(_, told)| Risk { told, case: None }))
    }
}

pub(super) fn doubt_of(risk: &SettlementRisk) -> Doubt {
    match risk.kind() {
        Cause::BeyondCap => Doubt::BeyondCap,
        Cause::SettledByHand => Doubt::SettledByHand,
        Cause::PayeeInDefault => Doubt::PayeeInDefault,
        Cause::PayeeOwes => Doubt::PayeeOwes,
        Cause::ValueDate => Doubt::ValueDate,
        Cause::Restored => Doubt::Restored,
        Cause::SuspectRecord => Doubt::SuspectRecord,
        Cause::NotAtRemoteSite => Doubt::NoRemoteSite,
        Cause::Unfunded => Doubt::Unfunded,
        Cause::PayeeFrozen => Doubt::PayeeFrozen,
        Cause::DebtorFrozen => Doubt::DebtorFrozen,
        Cause::ReferenceUsed => Doubt::ReferenceUsed,
        Cause::EarlierUnsettled => Doubt::EarlierUnsettled,
        _ => Doubt::UnusualStep,
    }
}

/// Names a step in its waivers. A restore may keep a waiver and lose its step, so the name changes then.
pub fn name_step(books: &Books<'_>, what: &str, currency: &str) -> String {
    let restore =
        books.restored_seq.map(|seq| format!(" after the restore to seq {seq}")).unwrap_or_default();
    format!("{what} of session {} in {currency}{restore}", books.session.number)
}

/// Appends the waivers if all risks are overridden, and refuses otherwise.
pub async fn accept(books: &Books<'_>, risks: &[Finding]) -> Result<(), Failure> {
    let (Books { journal, overrides, .. }, client) = (books, books.writer()?);
    overrides.check(client, journal, risks).await?;
    if !books.dry_run {
        overrides.record(client, journal, risks).await?;
    }
    risks.iter().for_each(|risk| books.host.notify(Notice::Overridden, &risk.message));
    Ok(())
}
