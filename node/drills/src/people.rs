//! Who has run a drill or confirmed a takeover, who has approved it, and why.
//!
//! Invariant: an approver is named only if the signature is valid and the access table counts it. Nodes check the approvers' certificates
//! only where the table requires an approval, so the report says whether it did.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tercet_ledger::access::Table;
use tercet_ledger::approval::{Asked, Call};
use tercet_proto::tls::{Subject, Who, is_signed_by};
use tercet_proto::v1;

/// The people behind an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct People {
    /// The name in the operator's certificate. None: it is not recorded.
    pub operator: Option<String>,
    pub approvers: Vec<String>,
    /// Whether the cluster has required and checked the approval.
    pub approval_checked: bool,
    pub reason: Option<String>,
}

impl People {
    /// Reads an approval that the cluster has accepted. None: it does not cover this call.
    pub fn from_approval(approval: &v1::Approval, call: &Call, table: Option<&Table>) -> Option<Self> {
        let asked = Asked::parse(&approval.asked).ok().filter(|asked| asked.calls.contains(call))?;
        let signer = |one: &v1::Signature| {
            let certificate = one.certificates.first()?;
            let who = Subject::of(certificate).ok()?.name.who;
            let counts =
                matches!(who, Who::Human(_)) && table.is_none_or(|table| table.allows(&who, call.act()));
            (counts && is_signed_by(certificate, approval.asked.as_bytes(), &one.signature)).then_some(who)
        };
        let person = |who: &Who| table.map_or_else(|| who.to_string(), |table| table.person(who));
        let mut by_person: BTreeMap<String, String> = approval
            .signatures
            .iter()
            .filter_map(signer)
            .map(|who| (person(&who), who.to_string()))
            .collect();
        by_person.remove(&person(&asked.requester.parse().ok()?));
        Some(Self {
            operator: Some(asked.requester),
            approvers: by_person.into_values().collect(),
            approval_checked: table.is_some_and(|table| call.needs(table.approvals()) > 0),
            reason: Some(asked.reason),
        })
    }

    /// The operator, the approvers and the reason, as text.
    pub fn describe(&self) -> [String; 3] {
        let approvers = match self.approvers.join(", ") {
            names if names.is_empty() => "nobody".into(),
            names if self.approval_checked => names,
            names => format!("{names} (not checked by the cluster, which required no approval)"),
        };
        let text = |text: &Option<String>| text.as_deref().unwrap_or("not recorded").to_owned();
        [text(&self.operator), approvers, text(&self.reason)]
    }
}
