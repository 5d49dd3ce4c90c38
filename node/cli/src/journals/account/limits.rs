//! The flags that set an account's limits.

use clap::Args;
use tercet_clearing::{Notice, typed};
use tercet_proto::limits::NO_FLOOR;
use tercet_proto::text::quote;
use tercet_proto::v1;

use crate::common::books::{digits_of, digits_of_typed};
use crate::common::exit::Failure;
use crate::common::output::notify;
use crate::money::format_amount;

/// Limits in one currency, or no floor in any.
#[derive(Debug, Args)]
pub(super) struct Limits {
    /// The currency of the limits
    #[arg(long, value_name = "CODE")]
    pub(super) currency: Option<String>,
    /// The debit cap: the most that the account may owe, such as 1,000.00. With 0 it can pay only what it has received
    #[arg(long, value_name = "AMOUNT", allow_hyphen_values = true, requires = "currency")]
    #[arg(conflicts_with = "floor")]
    cap: Option<String>,
    /// The lowest balance (credits - debits). The floor -1,000.00 is the same as the debit cap 1,000.00
    #[arg(long, value_name = "AMOUNT", allow_hyphen_values = true, requires = "currency")]
    floor: Option<String>,
    /// No floor, as for a cash or equity account. Without --currency: in all the currencies that the journal has now
    #[arg(long, conflicts_with_all = ["cap", "floor"])]
    unlimited: bool,
    /// The highest balance
    #[arg(long, value_name = "AMOUNT", allow_hyphen_values = true, requires = "currency")]
    ceiling: Option<String>,
}

impl Limits {
    /// Whether no limit is given.
    pub(super) const fn is_empty(&self) -> bool {
        self.cap.is_none() && self.floor.is_none() && self.ceiling.is_none() && !self.unlimited
    }

    /// The limits in minor units, one for each currency that is meant. Tells of a positive floor, which is usually a debit cap without its minus.
    pub(super) fn read(&self, journal: &v1::Journal) -> Result<Vec<v1::Limit>, Failure> {
        if self.currency.is_none() {
            let lifted = journal.currencies.iter().filter(|_| self.unlimited);
            let lifted = lifted.map(|it| v1::Limit {
                currency: it.code.clone(),
                floor: Some(NO_FLOOR),
                ceiling: None,
            });
            return Ok(lifted.collect());
        }
        let limit = self.parse(journal)?;
        if let Some(floor) = limit.floor.filter(|floor| *floor > 0) {
            let floor = format_amount(floor.into(), digits_of(journal, &limit.currency));
            notify(
                Notice::PositiveFloor,
                &format!(
                    "with the floor {floor} {}, the account must keep that much and can owe nothing. To let it owe that amount, run \
                 `tercet account limit` with --cap {floor}",
                    limit.currency
                ),
            );
        }
        Ok(vec![limit])
    }

    fn parse(&self, journal: &v1::Journal) -> Result<v1::Limit, Failure> {
        let code = self.currency.as_deref().unwrap_or_default();
        let digits = digits_of_typed(journal, code).map_err(|failure| failure.while_doing("--currency"))?;
        let amount = |flag: &str, text: Option<&str>, parse: fn(&str, u32) -> Result<i64, String>| {
            let Some(text) = text else { return Ok(None) };
            parse(text, digits)
                .map(Some)
                .map_err(|why| Failure::input(format!("{flag}: {} {why}", quote(text))))
        };
        let cap = amount("--cap", self.cap.as_deref(), typed::amount)?;
        let floor = amount("--floor", self.floor.as_deref(), typed::signed_amount)?;
        let ceiling = amount("--ceiling", self.ceiling.as_deref(), typed::signed_amount)?;
        let floor = floor.or(cap.map(|cap| -cap)).or(self.unlimited.then_some(NO_FLOOR));
        Ok(v1::Limit { currency: code.to_owned(), floor, ceiling })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Verb {
        #[command(flatten)]
        limits: Limits,
    }

    #[test]
    fn typed_limits_make_a_cap_a_negative_floor() {
        let currencies = vec![v1::Currency { code: "CNY".into(), digits: Some(2) }];
        let journal = v1::Journal { currencies, ..Default::default() };
        let parse = |flags: &str| {
            let words = ["verb", "--currency"].into_iter().chain(flags.split(' '));
            let limits = Verb::try_parse_from(words).map_err(|error| error.to_string())?.limits;
            limits
                .parse(&journal)
                .map(|limit| (limit.floor, limit.ceiling))
                .map_err(|failure| failure.message)
        };
        for (flags, floor, ceiling) in [
            ("CNY --cap 1,000.00", Some(-100_000), None),
            ("CNY --cap 0 --ceiling 5", Some(0), Some(500)),
            ("CNY --floor -1,000.00 --ceiling=-0.01", Some(-100_000), Some(-1)),
            ("CNY --unlimited --ceiling 5", Some(NO_FLOOR), Some(500)),
            ("CNY --floor 1000", Some(100_000), None),
        ] {
            assert_eq!(parse(flags), Ok((floor, ceiling)), "{flags}");
        }
        for (flags, why) in [
            ("CNY --cap -1000.00", "must not be negative"),
            ("CNY --cap 1,000", "ambiguous"),
            ("CNY --cap 1 --floor 1", "cannot be used with"),
            ("CNY --cap 1 --unlimited", "cannot be used with"),
            ("RMB --cap 1", "the ISO 4217 code is CNY"),
        ] {
            assert!(parse(flags).is_err_and(|told| told.contains(why)), "{flags}");
        }
    }
}
