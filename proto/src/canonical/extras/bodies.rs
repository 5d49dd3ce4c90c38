//! Validates and writes the bodies of ACCOUNT and HOLD entries.

use super::AccountLimit;
use crate::canonical::rules::{currency_code, is_name, is_new_account, name_fault, put_short_text};
use crate::limits::{MAX_ACCOUNT_BYTES, MAX_CURRENCIES, MAX_HOLD_TIMEOUT_SECONDS, MAX_PARTICIPANT_BYTES};
use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::text::quote;
use crate::v1;
use crate::v1::account_rule::{Role, Status};
use crate::v1::posting::Side;

pub(super) fn is_timeout(seconds: u32) -> bool {
    (1..=MAX_HOLD_TIMEOUT_SECONDS).contains(&seconds)
}

pub(super) fn write_timeout(seconds: u32, out: &mut Vec<u8>) -> Result<(), Refusal> {
    if !is_timeout(seconds) {
        let why =
            format!("{seconds} is not 1 to {MAX_HOLD_TIMEOUT_SECONDS}; give longer holds an expires_on");
        return Err(Refusal::new(Reason::KindInvalid, "hold.timeout_seconds", why));
    }
    out.extend_from_slice(&seconds.to_le_bytes());
    Ok(())
}

pub(super) fn write_rule(rule: &v1::AccountRule, out: &mut Vec<u8>) -> Result<(), Refusal> {
    let refuse = |field: &str, message: String| {
        Err(Refusal::new(Reason::AccountRuleInvalid, format!("account.{field}"), message))
    };
    if !is_new_account(&rule.account) {
        let message = name_fault(&rule.account, MAX_ACCOUNT_BYTES);
        return Err(Refusal::new(Reason::AccountInvalid, "account.account", message));
    }
    if !(rule.participant.is_empty() || is_name(&rule.participant, MAX_PARTICIPANT_BYTES)) {
        return refuse("participant", name_fault(&rule.participant, MAX_PARTICIPANT_BYTES));
    }
    let (Ok(side), Ok(role), Ok(status)) =
        (Side::try_from(rule.normal_side), Role::try_from(rule.role), Status::try_from(rule.status))
    else {
        return refuse("account", "has a side, role or status that is not known".to_owned());
    };
    put_short_text(out, &rule.account);
    out.extend([side as u8, role as u8, status as u8]);
    put_short_text(out, &rule.participant);
    if rule.limits.len() > MAX_CURRENCIES {
        return refuse("limits", format!("{} are more than {MAX_CURRENCIES}", rule.limits.len()));
    }
    out.push(u8::try_from(rule.limits.len()).unwrap_or(0));
    for (at, limit) in rule.limits.iter().enumerate() {
        let field = format!("limits[{at}]");
        let Some(currency) = currency_code(limit.currency.as_bytes()) else {
            return refuse(&field, format!("{} is not three capital letters", quote(&limit.currency)));
        };
        if rule.limits[..at].iter().any(|before| before.currency == limit.currency) {
            return refuse(&field, format!("{} stands there twice", limit.currency));
        }
        if let (Some(floor), Some(ceiling)) = (limit.floor, limit.ceiling)
            && floor > ceiling
        {
            return refuse(&field, format!("the floor {floor} is above the ceiling {ceiling}"));
        }
        AccountLimit { currency, floor: limit.floor, ceiling: limit.ceiling }.encode(out);
    }
    Ok(())
}
