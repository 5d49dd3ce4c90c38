//! What speaks against a step. A *risk* stops it unless the operator says `--anyway`. A *doubt* is a warning, because the step may be right.

use tercet_proto::v1::SettlementRisk;
pub(super) use tercet_proto::v1::settlement_risk::Kind as Cause;

use crate::context::Host;
use crate::failure::{Failure, FailureKind};

#[derive(Debug, Clone, Default)]
pub(super) struct List(pub(super) Vec<SettlementRisk>);

impl List {
    /// Adds a finding, and returns it for its details.
    pub(super) fn add(&mut self, cause: Cause, message: String) -> Details<'_> {
        let at = self.0.len();
        self.0.push(SettlementRisk { kind: cause.into(), message, ..Default::default() });
        Details(&mut self.0[at])
    }

    /// Adds a finding about a step that PlanSettlement does not plan.
    pub(super) fn push(&mut self, message: String) {
        self.add(Cause::Unspecified, message);
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|finding| finding.message.clone())
    }
}

/// A finding whose details can be filled in.
pub(super) struct Details<'a>(&'a mut SettlementRisk);

impl Details<'_> {
    pub(super) fn of(self, participant: &str) -> Self {
        participant.clone_into(&mut self.0.participant);
        self
    }

    pub(super) fn amount(self, session: u32, currency: &str, amount: i128) {
        (self.0.session, self.0.currency, self.0.amount) = (session, currency.to_owned(), amount.to_string());
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Findings {
    pub(super) risks: List,
    pub(super) doubts: List,
}

impl Findings {
    pub(super) fn warn_of_doubts(&self, host: &dyn Host) {
        self.doubts.messages().for_each(|doubt| host.warn(&doubt));
    }

    /// Warns of the doubts, and refuses the risks unless `anyway`.
    pub(super) fn judge(&self, host: &dyn Host, anyway: bool) -> Result<(), Failure> {
        self.warn_of_doubts(host);
        accept(host, &self.risks.messages().collect::<Vec<_>>(), anyway)
    }

    pub(super) fn messages(&self) -> Vec<String> {
        self.doubts.messages().chain(self.risks.messages()).collect()
    }

    pub(super) fn into_proto(self) -> impl Iterator<Item = SettlementRisk> {
        self.risks.0.into_iter().map(|risk| SettlementRisk { blocks: true, ..risk }).chain(self.doubts.0)
    }
}

/// Goes on with a warning under `--anyway`, and refuses otherwise.
pub(super) fn accept(host: &dyn Host, risks: &[String], anyway: bool) -> Result<(), Failure> {
    if anyway || risks.is_empty() {
        risks.iter().for_each(|risk| host.warn(risk));
        return Ok(());
    }
    Err(Failure::new(
        FailureKind::Refused,
        format!("{}; no instruction is written without --anyway", risks.join("; ")),
    ))
}
