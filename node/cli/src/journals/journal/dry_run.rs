//! `tercet journal amend --dry-run`: what an amendment would do, and what is implausible about it.
//!
//! Invariant: it appends nothing.

use serde_json::json;
use tercet_clearing::overrides::Finding;
use tercet_proto::canonical::CurrencySpec;
use tercet_proto::limits::MAX_CURRENCIES;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use crate::common::exit::Failure;
use crate::common::output::{counted, print};

/// `amendment` has only what the journal lacks. It releases `suspended` holds.
pub(super) fn show(
    journal: &v1::Journal,
    amendment: &v1::Amendment,
    suspended: u64,
    findings: &[Finding],
    as_json: bool,
) -> Result<(), Failure> {
    let refuse = |reason, why: &str| Err(Failure::refused(Refusal::new(reason, "", why)));
    if journal.currencies.len() + amendment.add_currencies.len() > MAX_CURRENCIES {
        return refuse(
            Reason::CurrencyConflict,
            &format!("a journal has at most {MAX_CURRENCIES} currencies"),
        );
    }
    let mut effects = Vec::new();
    let mut doubts = Vec::from_iter(findings.iter().map(|finding| finding.message.clone()));
    for v1::Currency { code, digits } in &amendment.add_currencies {
        let iso = CurrencySpec::of_iso(code).map(|known| u32::from(known.digits));
        if journal.currencies.iter().any(|known| known.code == *code)
            || digits.zip(iso).is_some_and(|(asked, iso)| asked != iso)
        {
            return refuse(Reason::CurrencyConflict, &format!("{code} has other digits"));
        }
        let digits = digits
            .or(iso)
            .ok_or_else(|| Failure::input(format!("{code} needs its digits, such as {code}:2")))?;
        effects.push(format!("{code} would be added, with {digits} digits"));
        doubts.extend(iso.is_none().then(|| format!("{code} is no currency of ISO 4217 with minor units")));
        if journal.production {
            effects.push(format!("every bank would have the floor 0 in {code} until another is set"));
        }
    }
    if amendment.default_class() == v1::DurabilityClass::Geo {
        effects.push(
            "its class would be geo, for good: payments would wait for the remote site, and be refused without it".to_owned(),
        );
    }
    effects.extend(amendment.hold_timeout_seconds.map(|seconds| match seconds {
        0 => "later holds would not time out".to_owned(),
        _ => format!("later holds without an expiry date would time out after {seconds}s"),
    }));
    if amendment.own_hold_timeouts {
        effects.push("later holds could state their own time-out".to_owned());
    }
    if amendment.release_inherited_holds {
        effects.push(format!("{} would time out", counted(suspended, "suspended hold", "suspended holds")));
        doubts.push(
            "the recovery is not finished: a hold whose POST is lost would be voided, although it was paid"
                .to_owned(),
        );
    }
    if as_json {
        return print(
            &json!({ "journal": journal.name, "dry_run": true, "effects": effects, "implausible": doubts })
                .to_string(),
        );
    }
    let effects = if effects.is_empty() { "all is so already".to_owned() } else { effects.join("; ") };
    let doubts = Vec::from_iter(doubts.iter().map(|doubt| ["\nimplausible: ", doubt].concat())).concat();
    print(&format!("{}: {effects}{doubts}\ndry run: nothing was changed", journal.name))
}
