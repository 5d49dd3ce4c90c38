//! Finds the payments of a group return, which names only their message. No search has MsgIds, so they come from a bank's statements.
//!
//! Invariants: a group return gives back all that its bank has received by one message or delivery, or nothing; a NOTE records which payments
//! those are before the first is given back, so later payments and aliases change nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tercet_iso20022::message::{Amount, GroupReturn, minor_units};
use tercet_iso20022::write::forward::may_have_carried;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::books::Books;
use super::held::{self, Payment};
use super::returns::is_between;
use crate::import::causes::Cause;
use crate::import::draft::keys::{Key, Stem};
use crate::import::paid::Paid;
use crate::import::read::input::{Group, Instruction};
use crate::records::IMPORT_MESSAGE;

/// The payload of that NOTE.
#[derive(Serialize, Deserialize)]
struct Members {
    /// The debited and the credited account of each payment.
    accounts: BTreeSet<[String; 2]>,
    /// The key of the last one.
    last: String,
}

/// The payments that the return has had before, or else those that it has now.
pub(crate) async fn find(
    books: &Books<'_>,
    back: &Instruction<'_>,
    group: &GroupReturn<'_>,
) -> Result<Group, ClientError> {
    let stem = Stem::of(back);
    let key = format!("{IMPORT_MESSAGE}-{}", Key::of(&[&stem.to_string()]));
    let recorded = async || {
        let note = books.named(vec![key.clone()]).await?.pop().and_then(|stored| stored.entry);
        Ok::<Option<Members>, ClientError>(note.and_then(|note| serde_json::from_slice(&note.payload).ok()))
    };
    if let Some(members) = recorded().await? {
        return payments(books, back, group, Some(&members)).await.map(|(group, _)| group);
    }
    // One that was rejected as a whole stays one transaction, which gets that answer again.
    let [own, refused] = [stem.to_string(), stem.refused_for(back.part.rules.order.sender.as_deref())];
    let answers = books.attempts([&own, &refused].into_iter()).await?;
    if !answers.of(&own).is_empty() && !back.is_confirmed_by_name()
        || !answers.of(&refused).is_empty() && !back.is_confirmed()
    {
        return Ok(Err(Cause::NoPayment));
    }
    let (found, members) = payments(books, back, group, None).await?;
    if found.is_err() || back.objection.is_some() {
        return Ok(found);
    }
    let note = books.note(key.clone(), serde_json::to_vec(&members).unwrap_or_default());
    if books.append_notes(vec![note]).await?.iter().all(|receipt| receipt.seq > 0) {
        return Ok(found);
    }
    payments(books, back, group, recorded().await?.as_ref()).await.map(|(group, _)| group)
}

/// Whether a payment has come by the message that a return names, or was delivered by it.
fn is_of_message(named: &str, message_id: &str, seq: u64) -> bool {
    message_id == named || !message_id.is_empty() && may_have_carried(named, seq)
}

/// Looks in the 30 business dates up to the return's own.
async fn payments(
    books: &Books<'_>,
    back: &Instruction<'_>,
    group: &GroupReturn<'_>,
    recorded: Option<&Members>,
) -> Result<(Group, Members), ClientError> {
    let mut members = Members { accounts: BTreeSet::new(), last: String::new() };
    let (bank, side) = match (back.debited_agent, back.credited_agent) {
        ("", "") => return Ok((Err(Cause::NoBanks), members)),
        ("", receiver) => (receiver, Side::Debit),
        (sender, _) => (sender, Side::Credit),
    };
    let accounts = match recorded {
        Some(it) => {
            BTreeSet::from_iter(it.accounts.iter().map(|pair| &*pair[usize::from(side == Side::Credit)]))
        }
        None => books.banks.accounts_of(bank).collect(),
    };
    if back.date > books.calendar.today {
        return Ok((Err(Cause::FutureDate), members));
    }
    // Payments of the return's date may have been rolled to the next one.
    let last = books.named(Vec::from_iter(recorded.map(|it| it.last.clone()))).await?.pop();
    let to = last.as_ref().and_then(|it| BusinessDate::parse(&it.accounting_date));
    let to = to.or(back.date.filter(|date| books.calendar.is_closed(*date)));
    let id = Some(back.original.message_id).filter(|id| id.len() <= 140);
    let searched = books.find(id.as_slice(), (None, to)).await?;
    let mut keys = BTreeSet::new();
    for date in &searched.period.dates {
        for &account in &accounts {
            let (journal, account, to_date) = (books.journal.clone(), account.to_owned(), date.clone());
            let request = v1::GetStatementRequest { journal, account, to_date, ..Default::default() };
            let lines = books.client.statement(&request, &|| {}).await?.lines;
            // The MsgId of a POST may stand only in its hold. Leaving the POST out would return a part of the group.
            let may_be_of_message = |line: &v1::StatementLine| {
                let id = line.references.as_ref().map_or("", |ids| &ids.message_id);
                matches!(line.kind(), Kind::Payment | Kind::Post)
                    && line.side() == side
                    && (is_of_message(back.original.message_id, id, line.seq)
                        || id.is_empty() && line.hold_unread)
            };
            keys.extend(lines.into_iter().filter(may_be_of_message).map(|line| line.key));
        }
    }
    let found = held::payments(books, books.named(Vec::from_iter(keys)).await?).await?;
    let mut payments = Vec::from_iter(found.into_iter().flat_map(|(.., legs)| legs));
    let last = last.map_or(u64::MAX, |stored| stored.seq);
    payments.retain(|paid| {
        let is_recorded = |it: &Members| it.accounts.contains(&[paid.debited.clone(), paid.credited.clone()]);
        is_of_message(back.original.message_id, &paid.references.message_id, paid.seq)
            // A program's payment is delivered as a row.
            && (paid.references.message_id == back.original.message_id || !paid.xml.is_empty())
            && paid.dates[0] <= back.date
            && paid.seq <= last
            // Its answer names each payment.
            && !back.part.rules.is_stranger_to(&books.banks.owner(&paid.credited))
            && recorded.map_or_else(|| is_between(back, paid, &books.banks), is_recorded)
            && paid.disagreement(back).is_none()
    });
    let is_delivery = payments.iter().any(|paid| paid.references.message_id != back.original.message_id);
    payments.sort_by_key(|paid| paid.seq);
    if payments.windows(2).any(|pair| pair[0].seq == pair[1].seq) {
        return Ok((Err(Cause::SeveralPayments), members));
    }
    let mut by_payment = BTreeMap::<_, Vec<Paid>>::new();
    for paid in payments {
        by_payment.entry(paid.whole().map(str::to_owned)).or_default().push(paid);
    }
    let mut wholes = BTreeMap::new();
    for (whole, parts) in by_payment {
        let mut payment = Payment::read(books, parts).await?;
        payment.drop_posts_after(back);
        wholes.insert(whole, payment);
    }
    let parts = wholes.values().flat_map(|payment| payment.parts.clone()).collect();
    let found = of_one_message(parts, group, is_delivery, &books.currencies).and_then(|parts| {
        members.accounts =
            parts.iter().map(|(paid, _)| [paid.debited.clone(), paid.credited.clone()]).collect();
        members.last = parts
            .iter()
            .max_by_key(|(paid, _)| paid.seq)
            .map(|(paid, _)| paid.key.clone())
            .unwrap_or_default();
        let mut payments = Vec::from_iter(parts.chunk_by(|(one, _), (next, _)| one.is_part_of_same(next)));
        payments.sort_by_key(|parts| parts[0].0.seq);
        let divided = payments.into_iter().map(|parts| {
            let named = Vec::from_iter(parts.iter().map(|(paid, _)| paid));
            let sum = named.iter().try_fold(0_i64, |sum, paid| sum.checked_add(paid.minor_units));
            let minor_units = sum.ok_or(Cause::NotDivisible)?;
            let payment = &wholes[&named[0].whole().map(str::to_owned)];
            Ok((payment.divide(back, minor_units, &named), Amount { minor_units, ..parts[0].1 }))
        });
        divided.collect()
    });
    Ok((found, members))
}

/// Banks use MsgIds again on other days, and those of each other. `OrgnlCreDtTm` tells days apart, and the count and sums must fit.
/// A delivery has the payments of several messages, and only its count or sum shows that they are all found.
fn of_one_message(
    mut payments: Vec<Paid>,
    group: &GroupReturn<'_>,
    is_delivery: bool,
    currencies: &[CurrencySpec],
) -> Result<Vec<(Paid, Amount)>, Cause> {
    let date_of = |paid: &Paid| paid.held.as_ref().map_or(paid.dates[0], |held| held.date);
    let messages = |payments: &[Paid]| {
        payments.iter().map(|it| (&it.debited, date_of(it))).collect::<BTreeSet<_>>().len()
    };
    let created = group.original_created;
    // A message settles on the day on which it is made, or later.
    payments.retain(|paid| is_delivery || paid.dates.iter().any(|date| *date >= created));
    // Payments of later days may be the rest of the same message. Only a count or a sum shows that they are not.
    let has_totals =
        group.count.is_some_and(|count| count.parse() != Ok(0)) || group.sums.iter().any(Option::is_some);
    if has_totals
        && !is_delivery
        && messages(&payments) > 1
        && payments.iter().any(|paid| date_of(paid) == created)
    {
        payments.retain(|paid| date_of(paid) == created);
    }
    match messages(&payments) {
        0 => return Err(Cause::NoPayment),
        _ if is_delivery && !has_totals => return Err(Cause::WrongCount),
        _ if is_delivery => {}
        1 => {}
        _ => return Err(Cause::SeveralPayments),
    }
    let with_amount = |paid: Paid| {
        let currency = *currencies.iter().find(|it| it.code == paid.currency.as_bytes())?;
        let amount = Amount { minor_units: paid.minor_units, currency };
        Some((paid, amount))
    };
    let payments: Vec<_> =
        payments.into_iter().map(with_amount).collect::<Option<_>>().ok_or(Cause::NoPayment)?;
    let digits = payments.iter().map(|(_, amount)| amount.currency.digits).max().unwrap_or(0);
    let scaled = |it: &Amount| i128::from(it.minor_units) * 10_i128.pow((digits - it.currency.digits).into());
    let sum: i128 = payments.iter().map(|(_, amount)| scaled(amount)).sum();
    // Some banks count the transactions of the return, which has none. The POSTs of one hold may count as one payment.
    let counts =
        [0, payments.len(), BTreeSet::from_iter(payments.iter().map(|(paid, _)| paid.whole())).len()];
    if group.count.is_some_and(|count| !count.parse().is_ok_and(|count| counts.contains(&count))) {
        Err(Cause::WrongCount)
    } else if group.sums.iter().flatten().any(|text| minor_units(text, digits).map(i128::from) != Ok(sum))
        || group.currency.is_some_and(|code| payments.iter().any(|(paid, _)| paid.currency != code))
    {
        Err(Cause::WrongSum)
    } else {
        Ok(payments)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_group_is_one_message_with_the_count_and_sum_that_are_named() {
        let paid = |day, minor_units| Paid {
            dates: [BusinessDate::parse(&format!("2026-01-0{day}")); 2],
            minor_units,
            currency: "CNY".into(),
            ..Paid::default()
        };
        for (original_created, count, total, currency, expected) in [
            ("2026-01-05T09:00:00", "2", "1.07", "CNY", Ok(2)),
            ("2026-01-06T09:00:00", "0", "0.5", "CNY", Ok(1)),
            ("2026-01-05T09:00:00", "2", "", "CNY", Ok(2)),
            ("2026-01-05T09:00:00", "0", "1.07", "CNY", Ok(2)),
            ("2026-01-05T09:00:00", "0", "", "CNY", Err(Cause::SeveralPayments)),
            ("", "2", "1.07", "CNY", Err(Cause::SeveralPayments)),
            ("2026-01-04T09:00:00", "2", "1.07", "CNY", Err(Cause::SeveralPayments)),
            ("2026-01-07T09:00:00", "1", "0.5", "CNY", Err(Cause::NoPayment)),
            ("2026-01-05T09:00:00", "3", "1.07", "CNY", Err(Cause::WrongCount)),
            ("2026-01-05T09:00:00", "2", "1", "CNY", Err(Cause::WrongSum)),
            ("2026-01-05T09:00:00", "2", "1.07", "USD", Err(Cause::WrongSum)),
        ] {
            let group = GroupReturn {
                count: Some(count),
                sums: [Some(total).filter(|it| !it.is_empty()), None],
                currency: Some(currency),
                original_created: original_created.get(..10).and_then(BusinessDate::parse),
            };
            let payments = vec![paid(5, 100), paid(5, 7), paid(6, 50)];
            let found = of_one_message(payments, &group, false, &[CurrencySpec::of_iso("CNY").unwrap()]);
            assert_eq!(found.map(|payments| payments.len()), expected, "{group:?}");
        }
    }

    #[test]
    fn a_control_sum_adds_currencies_with_different_decimals() {
        let codes = ["JPY", "CNY"];
        let payments = codes.map(|code| Paid { minor_units: 5, currency: code.into(), ..Paid::default() });
        let group =
            GroupReturn { count: None, sums: [None, Some("5.05")], currency: None, original_created: None };
        let currencies = codes.map(|code| CurrencySpec::of_iso(code).unwrap());
        let found = of_one_message(payments.into(), &group, false, &currencies).unwrap();
        assert!(
            found.iter().map(|it| it.1).eq(currencies.map(|currency| Amount { minor_units: 5, currency }))
        );
    }
}
