//! Finds debts that speak against a payout, and what is implausible about a value date or a reference.
//!
//! Invariant: the clock raises doubts only; what is booked depends on the journal alone.

use std::collections::BTreeSet;

use jiff::civil::Date;
use tercet_base::utc;
use tercet_proto::refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;

use super::books::{Books, by_participant, stage_in};
use super::exposure::{Exposure, Item, Standing};
use super::findings::{Cause, Findings, List, name_step, objection};
use super::instructions::last_value_date;
use super::record::Record;
use crate::Notice;
use crate::failure::Failure;

/// The longest holidays, with their weekends.
const MAX_DAYS_AHEAD: i64 = 14;

fn days_between(earlier: &str, later: &str) -> i64 {
    let [earlier, later] = [earlier, later].map(|text| text.parse::<Date>().ok());
    earlier.zip(later).map_or(0, |(earlier, later)| later.duration_since(earlier).as_hours() / 24)
}

/// The date in UTC, some hours from now.
fn date_in(books: &Books<'_>, hours: i64) -> String {
    let at = utc::from_us((books.host.now_s() + hours * 3_600).saturating_mul(1_000_000));
    at.map(|at| at.date().to_string()).unwrap_or_default()
}

/// Whether a value date is over. `last_cut` is the newest date that the journal has cut off, `today` is the date in UTC, and `west` the
/// earliest date on earth.
///
/// The evening's cut-off leads to tomorrow, so it ends a day only together with the clock. The clock does not count in a journal that plays
/// another month: there it takes a second cut-off.
fn is_over(date: &str, last_cut: &str, (today, west): (&str, &str)) -> bool {
    let is_recent = |now| (1..=31).contains(&days_between(date, now));
    is_recent(west) || (date <= last_cut && is_recent(today)) || (date < last_cut && date < today)
}

/// The newest business date that is cut off. Empty: none is.
pub(super) fn last_cut<'a>(books: &Books<'_>, sessions: &'a [v1::Session]) -> &'a str {
    let dates = sessions.iter().map(|session| session.business_date.as_str());
    dates.filter(|date| *date < books.journal.business_date.as_str()).max().unwrap_or("")
}

/// Whether the central bank would refuse a value date by now.
pub fn is_past(books: &Books<'_>, sessions: &[v1::Session], date: &str) -> bool {
    is_over(date, last_cut(books, sessions), (&date_in(books, 0), &date_in(books, -12)))
}

/// The value date of a step that is given none: the session's, unless the journal has gone beyond that.
pub fn usual_date(books: &Books<'_>, record: &Record) -> String {
    record.terms.value_date(&books.session).max(&books.journal.business_date).to_owned()
}

/// Judges a value date. One that the operator has not given can only be past.
pub fn of_value_date(
    books: &Books<'_>,
    sessions: &[v1::Session],
    date: &str,
    is_given: bool,
    found: &mut Findings,
) {
    let (own, now) = (books.session.business_date.as_str(), books.journal.business_date.as_str());
    if is_given && date < own {
        found.risks.add(
            Cause::ValueDate,
            format!("the value date {date} is before the session's business date {own}"),
        );
    } else if is_given && days_between(now, date) > MAX_DAYS_AHEAD {
        found.risks.add(Cause::ValueDate, format!("the value date {date} is more than {MAX_DAYS_AHEAD} days after the journal's business date {now}"
        ));
    } else if is_past(books, sessions, date) {
        let why = format!("the value date {date} is past, so the central bank may refuse it");
        let why = books.host.advise(&objection(refusal::Cause::ValueDatePast, why));
        found.risks.add_case(Cause::ValueDate, why, format!("{date} is past"));
    }
}

/// Judges payouts in a currency, with a value date, to banks that owe something in any session or currency.
///
/// A debt is overdue if its value date is earlier and it is not booked as settled, or if the bank was stopped meanwhile.
pub fn of_payouts<'a>(
    books: &Books<'_>,
    exposure: &Exposure,
    (payees, own_currency, date): (impl Iterator<Item = &'a str>, &str, &str),
    found: &mut Findings,
) {
    let stopped: BTreeSet<_> =
        books.stopped().into_iter().map(|bank| books.names.participant(bank)).collect();
    let own = books.session.number;
    for bank in payees {
        let is_stopped = stopped.contains(&books.names.participant(bank));
        let (name, before) = (quote(bank), found.risks.0.len());
        for Item { session, currency, net, standing, .. } in
            exposure.of_bank(books, bank).iter().filter(|item| item.net < 0)
        {
            let debt = books.money(-net, currency);
            let finding = match standing {
                Standing::Covered => {
                    found.risks.add(Cause::PayeeInDefault, format!("{name} is paid, and still owes {debt} that others have covered in session {session}"))
                }
                _ if (*session, currency.as_str()) == (own, own_currency) => continue,
                // The currencies of one session may have different value dates.
                Standing::Prepared(due) if due.as_str() < date && *session != own => found.risks.add(
                    Cause::PayeeOwes,
                    format!("{name} is paid, and its {debt} of session {session} is overdue: it was due on {due}, and is not settled"),
                ),
                _ if is_stopped => {
                    found.risks.add(Cause::PayeeOwes, format!("{name} is paid, although it is frozen and its {debt} of session {session} is overdue"))
                }
                Standing::Prepared(due) if *session < own || due.as_str() < date => {
                    found.remark(Notice::DebtNotDue, Cause::PayeeOwes, format!("{name} is paid, and owes {debt} in session {session}, which is not settled yet"))
                }
                _ => continue,
            };
            finding.of(bank).amount(*session, currency, -net);
        }
        if is_stopped && found.risks.0.len() == before {
            found.risks.add(Cause::PayeeFrozen, format!("{name} is paid, although it is frozen")).of(bank);
        }
    }
}

/// The other sessions that are settled under a reference.
pub fn of_reference(books: &Books<'_>, sessions: &[v1::Session], reference: &str) -> Option<String> {
    let is_same = |one: &v1::SessionSettlement| {
        !one.reference.is_empty() && one.reference.trim().eq_ignore_ascii_case(reference.trim())
    };
    let mut others = sessions.iter().rev().filter(|session| session.number != books.session.number);
    let other = others.find(|session| session.settlements.iter().any(is_same))?;
    Some(format!("{} is the reference of session {} already", quote(reference), other.number))
}

/// Names a FINAL in its waivers.
pub fn final_step_name(books: &Books<'_>, currency: &str, record: &Record) -> String {
    name_step(books, &format!("FINAL {}", record.retractions().count() + 1), currency)
}

/// Adds the risk that a restore has lost steps of a prepared session.
pub fn of_lost_steps(books: &Books<'_>, record: &Record, risks: &mut List) {
    if record.settlement.as_ref().is_some_and(|known| books.restored_seq >= Some(known.prepared_seq)) {
        let why = "the session is older than a restore, which may have lost a cover or a reissue";
        risks.add(Cause::Restored, why.to_owned());
    }
}

/// What makes it doubtful that all the money has moved. Nothing does, if no money has to move.
pub async fn of_final(
    books: &Books<'_>,
    sessions: &[v1::Session],
    (currency, record): (&str, &Record),
    reference: &str,
) -> Result<Findings, Failure> {
    let mut found = Findings::default();
    if books.by_participant(currency)?.is_empty() {
        return Ok(found);
    }
    let doubts = &mut found.risks;
    if let Some(why) = of_reference(books, sessions, reference) {
        doubts.add(Cause::ReferenceUsed, why);
    }
    if record.retractions().any(|(_, _, retracted)| retracted == reference) {
        doubts.add(
            Cause::ReferenceUsed,
            format!("a settlement of this session as {} was retracted", quote(reference)),
        );
    }
    let date = &*last_value_date(books, currency, record)?;
    if date > books.journal.business_date.as_str()
        && !(0..=31).contains(&days_between(date, &date_in(books, 14)))
    {
        doubts.add(Cause::ValueDate, format!("its value date {date} has not come"));
    }
    let stopped = books.stopped();
    for (bank, net) in books.by_participant(currency)? {
        if net < 0 && stopped.contains(bank.as_str()) && record.shortfall_of(&bank).is_none() {
            let why = format!(
                "{} is frozen, and nobody has covered its {}: has it paid?",
                quote(&bank),
                books.money(-net, currency)
            );
            doubts.add(Cause::DebtorFrozen, why).of(&bank).amount(books.session.number, currency, -net);
        }
    }
    let is_waiting =
        |it: &&v1::Session| it.number < books.session.number && stage_in(it, currency) == Stage::Prepared;
    for waiting in sessions.iter().filter(is_waiting) {
        let positions = books.client.positions(&books.journal.name, waiting.number).await?.positions;
        if !by_participant(&positions, currency)?.is_empty() {
            let why = format!(
                "the earlier session {} is prepared in {currency}, too, and not settled: is that one meant?",
                waiting.number
            );
            doubts.add(Cause::EarlierUnsettled, why);
            break;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_date_is_over_by_the_journal_or_by_the_calendar() {
        for (last_cut, today, west, over) in [
            ("", "2026-01-05", "2026-01-04", false),
            // After the evening's cut-off.
            ("2026-01-05", "2026-01-05", "2026-01-05", false),
            ("2026-01-05", "2026-01-06", "2026-01-05", true),
            // Nobody has cut off.
            ("", "2026-01-06", "2026-01-05", false),
            ("", "2026-01-07", "2026-01-06", true),
            // A rehearsal of another month.
            ("", "2026-09-01", "2026-09-01", false),
            ("2026-01-05", "2026-09-01", "2026-09-01", false),
            ("2026-01-06", "2026-09-01", "2026-09-01", true),
            ("2026-01-06", "2026-01-04", "2026-01-04", false),
        ] {
            assert_eq!(is_over("2026-01-05", last_cut, (today, west)), over, "{last_cut} {today}");
        }
    }
}
