//! Catches a mistaken currency before a journal gets it, because a journal keeps its currencies for good.

use tercet_clearing::Notice;
use tercet_clearing::overrides::{Doubt, Finding};
use tercet_clearing::typed::iso_code_for;
use tercet_ledger::floors::{DefaultFloors, needs_floor};
use tercet_proto::canonical::CurrencySpec;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use crate::common::exit::{Failure, describe_refusal};
use crate::common::output::{counted, notify, printable};

/// Tells of a nickname such as RMB that has been accepted, because it came with its digits.
pub(super) fn tell_of_nicknames(asked: &[v1::Currency]) {
    for currency in asked {
        if let Some(code) = iso_code_for(&currency.code) {
            notify(
                Notice::CurrencyNickname,
                &format!(
                    "{} is not an ISO 4217 code, so payments in {code} will not match it; `tercet journal amend --add-currency {code}` adds that",
                    printable(&currency.code)
                ),
            );
        }
    }
}

/// The doubts about adding currencies in which accounts that have a floor would have none. A journal with every rule has no such account.
pub(super) fn floor_findings(
    journal: &v1::Journal,
    accounts: &[v1::Account],
    added: &[v1::Currency],
) -> Vec<Finding> {
    let floors = DefaultFloors::of_journal(journal);
    let loses_floor = |rule: &&v1::AccountRule| {
        let (name, role, participant) = (&rule.account, rule.role(), &rule.participant);
        needs_floor(name, role, participant)
            && !floors.cover(name, role, participant)
            && journal.currencies.iter().any(|known| floors.floor(rule, &known.code).is_some())
    };
    let count = accounts.iter().flat_map(|account| &account.rule).filter(loses_floor).count() as u64;
    let finding = |currency: &v1::Currency| Finding {
        doubt: Doubt::NoFloor,
        subject: format!("the addition of {}", currency.code),
        message: format!(
            "{} is not converted yet, so {} could pay any amount in {} until a floor is set",
            journal.name,
            counted(count, "account with a floor", "accounts with a floor"),
            currency.code
        ),
    };
    added.iter().filter(|_| count > 0).map(finding).collect()
}

/// Rewords the refusal of one of the currencies that were asked for. Its reason and exit code stay.
pub(super) fn explained(mut failure: Failure, asked: &[v1::Currency]) -> Failure {
    if let Some(refusal) = &failure.refusal
        && let Some(message) = asked.iter().find_map(|currency| advice(refusal, currency))
    {
        failure.message = describe_refusal(&Refusal::new(refusal.reason, "", message));
    }
    failure
}

/// What to write instead, if the refusal is about this currency.
fn advice(refusal: &Refusal, currency: &v1::Currency) -> Option<String> {
    let typed = &currency.code;
    let is_malformed = refusal.reason == Reason::CurrencyInvalid;
    let lacks_digits = refusal.reason == Reason::CurrenciesInvalid
        && refusal.field.ends_with(".digits")
        && refusal.message.contains(&format!(" {typed}"))
        && currency.digits.is_none()
        && CurrencySpec::of_iso(typed).is_none();
    match iso_code_for(typed) {
        Some(code) if is_malformed || lacks_digits => {
            Some(format!("{typed} is not an ISO 4217 code; the code is {code}"))
        }
        None if lacks_digits => Some(format!(
            "ISO 4217 has no minor unit for {typed}. Check the code, because a journal keeps its currencies for good; if it is right, \
             say how many digits it has, as in {typed}:2"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journals::journal::parse_currency;

    #[test]
    fn a_new_currency_is_doubted_where_it_escapes_a_floor() {
        use v1::account_rule::Role;

        for (production, all_rules_from, role, floor, is_doubted) in [
            (false, 0, Role::Position, Some(-5), true),
            (false, 0, Role::Position, None, false),
            (true, 0, Role::Position, Some(-5), false),
            (true, 0, Role::Internal, Some(0), true),
            (true, 1, Role::Internal, Some(0), false),
        ] {
            let [known, added] = ["CNY", "USD"].map(|code| vec![parse_currency(code).expect("a currency")]);
            let journal = v1::Journal { production, all_rules_from, currencies: known, ..Default::default() };
            let limits = vec![v1::Limit { currency: "CNY".into(), floor, ceiling: None }];
            let rule = Some(v1::AccountRule { role: role.into(), limits, ..Default::default() });
            let found = floor_findings(&journal, &[v1::Account { rule, ..Default::default() }], &added);
            assert_eq!(!found.is_empty(), is_doubted, "{journal:?} {role:?} {floor:?}");
        }
    }

    #[test]
    fn typed_currencies_get_advice_only_if_they_are_the_refused_ones() {
        let digits = |why: &str| Refusal::new(Reason::CurrenciesInvalid, "currencies[1].digits", why);
        let malformed = Refusal::new(Reason::CurrencyInvalid, "currencies[0].code", "three capital letters");
        for (asked, refusal, end) in [
            (
                "USD RMB",
                digits("ISO 4217 has no minor unit for RMB: say how many digits it has"),
                "the code is CNY",
            ),
            ("RMB", digits("say how many digits RMB has: 0 to 4"), "the code is CNY"),
            ("USD XAU RMB", digits("say how many digits XAU has: 0 to 4"), "as in XAU:2"),
            ("USD CNY:3 RMB", digits("CNY has 2 digits (ISO 4217), not 3"), "not 3"),
            ("usd", malformed.clone(), "the code is USD"),
            ("dollars", malformed, "three capital letters"),
        ] {
            let asked: Vec<_> =
                asked.split(' ').map(|one| parse_currency(one).expect("a currency")).collect();
            let failure = explained(Failure::refused(refusal.clone()), &asked);
            assert!(failure.message.ends_with(end), "{failure}");
            assert_eq!(failure.refusal.as_deref(), Some(&refusal));
        }
    }
}
