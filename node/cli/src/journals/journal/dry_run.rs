//! `tercet journal amend --dry-run`: what an amendment would do, and what is implausible about it.
//!
//! Invariant: it appends nothing.

use serde_json::json;
use tercet_proto::canonical::CurrencySpec;
use tercet_proto::client::Client;
use tercet_proto::limits::MAX_CURRENCIES;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;

use crate::common::exit::Failure;
use crate::common::output::{counted, print, warn};

/// `amendment` has only what the journal lacks. It releases `suspended` holds.
pub(super) async fn show(
    client: &Client,
    journal: &v1::Journal,
    amendment: v1::Amendment,
    suspended: u64,
    as_json: bool,
) -> Result<(), Failure> {
    let refuse = |reason, why: &str| Err(Failure::refused(Refusal::new(reason, "", why)));
    if amendment.session_caps && journal.days() != v1::DaysRule::Sessions {
        return refuse(Reason::SessionsUnused, "session caps need a journal with sessions");
    }
    if amendment.settle_by_account && !amendment.session_caps && journal.session_caps_from == 0 {
        return refuse(Reason::SessionsUnused, "settlement by account needs session caps");
    }
    if journal.currencies.len() + amendment.add_currencies.len() > MAX_CURRENCIES {
        return refuse(
            Reason::CurrencyConflict,
            &format!("a journal has at most {MAX_CURRENCIES} currencies"),
        );
    }
    let accounts = client.accounts(&journal.name, None).await?;
    let banks = accounts
        .iter()
        .filter_map(|account| account.rule.as_ref())
        .filter(|rule| rule.role() == Role::Position);
    let capped = banks.filter(|rule| rule.limits.iter().any(|limit| limit.floor.is_some())).count() as u64;
    let (mut effects, mut doubts) = (Vec::new(), Vec::new());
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
        let accounts = counted(capped, "capped account", "capped accounts");
        if journal.production || amendment.production {
            doubts.push(format!("every bank would have the floor 0 in {code} until another is set"));
        } else if capped > 0 {
            doubts.push(format!("{accounts} would have no cap in {code} until one is set"));
        }
    }
    effects.extend(amendment.production.then(|| "it would be a production journal, for good".to_owned()));
    if amendment.session_caps {
        effects.push("session caps would be turned on".to_owned());
        doubts.extend(
            (capped == 0 && !amendment.production).then(|| "no POSITION account has a cap yet".to_owned()),
        );
    }
    effects.extend(amendment.unique_references.then(|| "references would be unique from here on".to_owned()));
    effects
        .extend(amendment.settle_by_account.then(|| "FINAL would be checked account by account".to_owned()));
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
    doubts.iter().for_each(|doubt| warn(doubt));
    if as_json {
        return print(
            &json!({ "journal": journal.name, "dry_run": true, "effects": effects, "implausible": doubts })
                .to_string(),
        );
    }
    let effects = if effects.is_empty() { "all is so already".to_owned() } else { effects.join("; ") };
    print(&format!("{}: {effects}\ndry run: nothing was changed", journal.name))
}
