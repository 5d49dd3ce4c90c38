//! Catches a mistaken currency before a journal gets it, because a journal keeps its currencies for good.

use tercet_clearing::typed::iso_code_for;
use tercet_proto::canonical::CurrencySpec;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use crate::common::exit::{Failure, describe_refusal};
use crate::common::output::{printable, warn};

/// Warns of a nickname such as RMB that has been accepted, because it came with its digits.
pub(super) fn warn_of_nicknames(asked: &[v1::Currency]) {
    for currency in asked {
        if let Some(code) = iso_code_for(&currency.code) {
            warn(&format!(
                "{} is not an ISO 4217 code, so payments in {code} will not match it; `tercet journal amend --add-currency {code}` adds that",
                printable(&currency.code)
            ));
        }
    }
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
