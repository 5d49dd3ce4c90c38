//! Finds debts that speak against a payout, and what is implausible about a value date or a reference.
//!
//! A *risk* needs `--anyway`. A *doubt* is a warning, because the step may be right.
//!
//! Invariant: the clock raises doubts only; what is booked or refused depends on the journal alone.

use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::settlement::Stage;
use time::macros::format_description;
use time::{Date, OffsetDateTime};

use super::books::{Books, by_participant, settlement_in, stage_in};
use super::claims::covered_debts;
use super::plan::Nets;
use super::record::{Record, Terms};
use crate::failure::Failure;
use crate::once;

/// The longest holidays, with their weekends.
const MAX_DAYS_AHEAD: i64 = 14;

/// What speaks against a step, in sentences.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) risks: Vec<String>,
    pub(super) doubts: Vec<String>,
}

/// Another closed session that is not settled in a currency.
pub(super) struct Unsettled {
    pub(super) number: u32,
    pub(super) currency: String,
    pub(super) positions: Nets,
    /// None: it is not prepared.
    pub(super) value_date: Option<String>,
}

fn date_of(text: &str) -> Option<Date> {
    Date::parse(text, format_description!("[year]-[month]-[day]")).ok()
}

fn days_between(earlier: &str, later: &str) -> i64 {
    date_of(earlier).zip(date_of(later)).map_or(0, |(earlier, later)| (later - earlier).whole_days())
}

/// The date in UTC, some hours from now.
fn date_in(books: &Books<'_>, hours: i64) -> String {
    OffsetDateTime::from_unix_timestamp(books.host.now_s() + hours * 3_600)
        .map_or_else(|_| String::new(), |at| at.date().to_string())
}

/// Whether a value date is over. `today` is the date in UTC, and `west` the earliest date on earth.
///
/// The evening's cut-off leads to tomorrow, so a journal's date alone does not end a day. The clock alone does not either, in a journal that
/// plays another month.
fn is_over(date: &str, journal_date: &str, (today, west): (&str, &str)) -> bool {
    (date < journal_date && date != today) || (1..=31).contains(&days_between(date, west))
}

/// The value date of a step that is given none: the session's, unless the journal has gone beyond that.
pub(super) fn usual_date(books: &Books<'_>, record: &Record) -> String {
    record.terms.value_date(&books.session).max(&books.journal.business_date).to_owned()
}

/// Judges a value date. One that the operator has not given is never a risk.
pub(super) fn of_value_date(books: &Books<'_>, date: &str, is_given: bool, found: &mut Findings) {
    let (own, now) = (books.session.business_date.as_str(), books.journal.business_date.as_str());
    if is_given && date < own {
        found.risks.push(format!("the value date {date} is before the session's business date {own}"));
    } else if is_given && days_between(now, date) > MAX_DAYS_AHEAD {
        found.risks.push(format!(
            "the value date {date} is more than {MAX_DAYS_AHEAD} days after the journal's business date {now}"
        ));
    } else if is_over(date, now, (&date_in(books, 0), &date_in(books, -12))) {
        found.doubts.push(format!("the value date {date} is past, so the central bank may refuse it; --value-date gives another the first time"));
    }
}

/// The other closed sessions in which a bank can owe something that matters: those that are prepared, and all if a bank is stopped.
pub(super) async fn unsettled(
    books: &Books<'_>,
    sessions: &[v1::Session],
) -> Result<Vec<Unsettled>, Failure> {
    let (client, journal, has_stopped) = (books.client, &books.journal.name, !books.stopped().is_empty());
    let mut found = Vec::new();
    for session in sessions.iter().filter(|session| session.closed && session.number != books.session.number)
    {
        let is_prepared = session.settlements.iter().any(|one| one.stage() == Stage::Prepared);
        if !(is_prepared || (has_stopped && session.settlements.is_empty() && session.entries > 0)) {
            continue;
        }
        let rows = client.positions(journal, session.number).await?.positions;
        let currencies = books.journal.currencies.iter().map(|currency| &currency.code);
        for currency in currencies.filter(|currency| stage_in(session, currency) != Stage::Final) {
            let mut value_date = None;
            if let Some(known) = settlement_in(session, currency) {
                let terms = Terms::of(&once::get(client, journal, By::Seq(known.prepared_seq)).await?);
                value_date = Some(terms.value_date(session).to_owned());
            }
            let (number, positions) = (session.number, by_participant(&rows, currency)?);
            found.push(Unsettled { number, currency: currency.clone(), positions, value_date });
        }
    }
    Ok(found)
}

/// Judges payouts with a value date to banks that owe something, in any currency.
///
/// A debt is overdue if its value date is earlier and it is not booked as settled, or if the bank was stopped meanwhile.
pub(super) fn of_payouts<'a>(
    books: &Books<'_>,
    others: &[Unsettled],
    (payees, date): (impl Iterator<Item = &'a str>, &str),
    found: &mut Findings,
) -> Result<(), Failure> {
    let stopped = books.stopped();
    for bank in payees {
        let (name, is_stopped, before) = (quote(bank), stopped.contains(bank), found.risks.len());
        for (debt, currency) in covered_debts(books, bank)? {
            found.risks.push(format!(
                "{name} is paid, and still owes {} that others have covered",
                books.money(debt, currency)
            ));
        }
        for Unsettled { number, currency, positions, value_date } in others {
            let Some(net) = positions.get(bank).filter(|net| **net < 0) else { continue };
            let debt = books.money(-net, currency);
            match value_date.as_deref() {
                Some(due) if due < date => {
                    found.risks.push(format!("{name} is paid, and its {debt} of session {number} is overdue: it was due on {due}, and is not settled"));
                }
                _ if is_stopped => found.risks.push(format!(
                    "{name} is paid, although it is frozen and its {debt} of session {number} is overdue"
                )),
                Some(_) if *number < books.session.number => {
                    found.doubts.push(format!(
                        "{name} is paid, and owes {debt} in session {number}, which is not settled yet"
                    ));
                }
                _ => {}
            }
        }
        if is_stopped && found.risks.len() == before {
            found.doubts.push(format!("{name} is paid, although it is frozen"));
        }
    }
    Ok(())
}

/// The other sessions that are settled under a reference.
pub(super) fn of_reference(books: &Books<'_>, sessions: &[v1::Session], reference: &str) -> Option<String> {
    let is_same = |one: &v1::SessionSettlement| one.reference.trim().eq_ignore_ascii_case(reference.trim());
    let mut others = sessions.iter().rev().filter(|session| session.number != books.session.number);
    let other = others.find(|session| session.settlements.iter().any(is_same))?;
    Some(format!("{} is the reference of session {} already", quote(reference), other.number))
}

/// What makes it doubtful that all the money has moved.
pub(super) fn of_final(
    books: &Books<'_>,
    sessions: &[v1::Session],
    (currency, record): (&str, &Record),
    reference: &str,
) -> Result<Vec<String>, Failure> {
    let mut doubts = Vec::from_iter(of_reference(books, sessions, reference));
    if record.retractions().any(|(_, _, retracted)| retracted == reference) {
        doubts.push(format!("a settlement of this session as {} was retracted", quote(reference)));
    }
    let date = record.terms.value_date(&books.session);
    if date > books.journal.business_date.as_str()
        && !(0..=31).contains(&days_between(date, &date_in(books, 14)))
    {
        doubts.push(format!("its value date {date} has not come"));
    }
    let stopped = books.stopped();
    for (bank, net) in books.by_participant(currency)? {
        if net < 0 && stopped.contains(bank.as_str()) && record.shortfall_of(&bank).is_none() {
            doubts.push(format!(
                "{} is frozen, and nobody has covered its {}: has it paid?",
                quote(&bank),
                books.money(-net, currency)
            ));
        }
    }
    let mut earlier = sessions.iter().filter(|session| session.number < books.session.number);
    if let Some(waiting) = earlier.find(|session| stage_in(session, currency) == Stage::Prepared) {
        doubts.push(format!(
            "the earlier session {} is prepared in {currency}, too, and not settled: is that one meant?",
            waiting.number
        ));
    }
    Ok(doubts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_date_is_over_by_the_journal_or_by_the_calendar() {
        for (journal, today, west, over) in [
            ("2026-01-05", "2026-01-05", "2026-01-04", false),
            // After the evening's cut-off.
            ("2026-01-06", "2026-01-05", "2026-01-05", false),
            ("2026-01-06", "2026-01-06", "2026-01-05", true),
            // Nobody has cut off.
            ("2026-01-05", "2026-01-06", "2026-01-05", false),
            ("2026-01-05", "2026-01-07", "2026-01-06", true),
            // A rehearsal of another month.
            ("2026-01-05", "2026-09-01", "2026-09-01", false),
            ("2026-01-07", "2026-09-01", "2026-09-01", true),
        ] {
            assert_eq!(is_over("2026-01-05", journal, (today, west)), over, "{journal} {today}");
        }
    }
}
