//! Reads what the statements and notifications of a file say of one account.
//!
//! Invariant: each element is compared or named, but for those that only identify the file.

use std::collections::{BTreeMap, BTreeSet};

use tercet_iso20022::message::{Balance, MessageType, StatedDate, minor_units};
use tercet_iso20022::read::statement::{Element, Entries, Report, Statements};
use tercet_iso20022::write::xml::account_id;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};

use super::entry;
use super::error::FileError;
use super::error::at_line;
use super::item::{Claim, Edge, Item, Source, StatedBalance, room_for, shifted, signed, widened};
use super::names::{Names, Party};
use super::summary::{self, Tally};
use super::unchecked::{Reason, Unchecked};

/// The elements of a header or a report that tell which file this is, and nothing of the account.
const IDENTIFYING: [&str; 10] = [
    "MsgId",
    "CreDtTm",
    "MsgRcpt",
    "OrgnlBizQry",
    "Id",
    "ElctrncSeqNb",
    "RptgSeq",
    "LglSeqNb",
    "CpyDplctInd",
    "RptgSrc",
];

/// The pages of one statement.
#[derive(Debug, Default)]
struct Pages {
    tally: Tally,
    numbers: BTreeSet<usize>,
    last: Option<usize>,
}

impl Pages {
    fn is_whole(&self) -> bool {
        self.numbers.is_empty()
            || self.last.is_some_and(|last| (1..=last).all(|page| self.numbers.contains(&page)))
    }
}

/// The balances at each end of a date, by currency.
type Balances = BTreeMap<([u8; 3], BusinessDate, Edge), Vec<StatedBalance>>;

pub(super) fn read(file: &Statements, names: &Names, known: &[CurrencySpec]) -> Result<Source, FileError> {
    let reports = Vec::from_iter(file.reports());
    let values = || reports.iter().map(|report| report.values);
    if reports.is_empty() {
        return Err(FileError::NoStatement);
    }
    let by_name = values().find(|report| report.name == names.account).map(|report| &*report.account);
    let found: BTreeSet<&str> = values().map(|report| &*report.account).collect();
    let (account, is_renamed) = match by_name.filter(|_| !found.contains(&*account_id(&names.account))) {
        Some(account) => (account, false),
        None => names.choose(&found)?,
    };
    let count = reports.iter().filter(|it| it.values.account == account).map(|it| it.entry_count).sum();
    let mut source = Source { items: room_for(count), claim: Claim::Notification, ..Source::default() };
    if is_renamed {
        source.rename(account, names);
    }
    for (name, line) in file.others() {
        // Anything else is a whole message or report of another kind, or an entry out of its place.
        let add = if *name == "SplmtryData" { Unchecked::add } else { Unchecked::add_doubt };
        add(&mut source.unchecked, Reason::NotRead, name, *line, "");
    }
    let (mut codes, mut balances) = (BTreeSet::new(), Balances::new());
    let (mut period, mut is_period_whole) = (None, true);
    let (mut read, mut statements) = (Vec::new(), BTreeMap::<_, Pages>::new());
    // A message's pages may hold statements of several accounts.
    let mut of_messages = Pages::default();
    let mut entries = file.entries()?;
    for report in &reports {
        let values = report.values;
        add_page(&mut of_messages, report.header.find("MsgPgntn"));
        if values.account != account {
            source.unchecked.add(Reason::OtherAccount, &report.element.name, values.line, &values.account);
            continue;
        }
        if report.message.kind == MessageType::Camt053 {
            source.claim = Claim::Statement;
        }
        let first = source.items.len();
        let tally = add_entries(&mut source, &mut entries, report, known)?;
        let items = &source.items[first..];
        let (from, to) = stated_period(report, items)?;
        is_period_whole &= from.is_some() && to.is_some();
        period = [from, to].into_iter().flatten().fold(period, widened);
        codes.extend(<[u8; 3]>::try_from(values.currency.as_bytes()));
        if values.currency.is_empty() {
            codes.extend(items.iter().map(|item| item.currency.code));
        }
        let is_in_currency = items.iter().all(|item| item.currency.code == values.currency.as_bytes())
            && values.balances.iter().all(|balance| balance.currency == values.currency);
        take_account(&mut source, report, names, is_in_currency);
        add_balances(&mut source, &mut balances, report, (from, to), known)?;

        let id = (report.element.find("Id").map_or("", Element::value), &*values.currency);
        let pages = statements.entry(id).or_default();
        pages.tally.join(&tally);
        add_page(pages, report.element.find("StmtPgntn").or(report.element.find("NtfctnPgntn")));
        read.push((report, id, tally));
    }
    let are_messages_whole = of_messages.is_whole();
    let whole: BTreeSet<_> =
        statements.iter().filter(|(_, pages)| pages.is_whole()).map(|(id, _)| *id).collect();
    for (report, id, tally) in read {
        if !are_messages_whole || !whole.contains(&id) {
            source.unchecked.add_doubt(Reason::MissingPages, "other pages", report.values.line, "");
        } else if let Some(summary) = report.element.find("TxsSummry") {
            source.mismatches.extend(summary::compare(summary, &tally, &statements[&id].tally));
        }
        report
            .element
            .all("Bal")
            .flat_map(|balance| ["Tp", "Amt", "CdtDbtInd", "Dt"].map(|name| balance.find(name)))
            .flatten()
            .for_each(Element::mark);
        if [report.values.from, report.values.to].into_iter().all(|end| date_in(report, end).is_some()) {
            report.element.take("FrToDt");
        }
        for element in [report.header, report.element] {
            IDENTIFYING.iter().filter_map(|name| element.find(name)).for_each(Element::mark);
            entry::add_unread(&mut source, element);
        }
    }
    if is_period_whole {
        (source.from, source.to) = period.unzip();
    } else {
        source.other_dates = period;
    }
    source.balances = balances.into_values().flatten().collect();
    codes.extend(source.balances.iter().map(|balance| balance.currency.code));
    source.currencies = (!codes.is_empty()).then(|| codes.into_iter().collect());
    Ok(source)
}

fn add_page(pages: &mut Pages, pagination: Option<&Element>) {
    let Some((pagination, number)) =
        pagination.and_then(|one| Some((one, one.find("PgNb")?.text.parse().ok()?)))
    else {
        return;
    };
    pagination.mark();
    pages.numbers.insert(number);
    if pagination.find("LastPgInd").is_some_and(|last| matches!(&*last.text, "true" | "1")) {
        pages.last = pages.last.max(Some(number));
    }
}

fn add_entries(
    source: &mut Source,
    entries: &mut Entries<'_>,
    report: &Report<'_>,
    known: &[CurrencySpec],
) -> Result<Tally, FileError> {
    let mut tally = Tally::default();
    entries.each(report, |element, transactions| {
        let side = entry::direction(element);
        let amount =
            element.find("Amt").zip(side).and_then(|(amount, side)| entry::amount(amount, side, known));
        tally.add(side, amount, transactions.len(), entry::is_booked(transactions));
        entry::add(source, report.message, element, transactions, known)
    })?;
    Ok(tally)
}

/// Compares what a report says of the account itself.
fn take_account(source: &mut Source, report: &Report<'_>, names: &Names, is_in_currency: bool) {
    let Some(account) = report.element.find("Acct") else { return };
    account.take("Id");
    if let Some(currency) = account.take("Ccy").filter(|_| !is_in_currency) {
        source.unchecked.add(Reason::Unclear, "Acct/Ccy", currency.line, &currency.text);
    }
    let is_own = |name: &str| names.party(name, &names.own) == Party::Same;
    let is_house = |name: &str| name == names.house || names.bank(name) == Some(&names.house);
    for (name, what, fits) in [
        ("Nm", "Acct/Nm", &is_own as &dyn Fn(&str) -> bool),
        ("Ownr", "Acct/Ownr", &is_own),
        ("Svcr", "Acct/Svcr", &is_house),
    ] {
        let Some(element) = account.find(name) else { continue };
        let stated = if element.text.is_empty() {
            entry::take_names(element)
        } else {
            account.take(name).map(Element::value).into_iter().collect()
        };
        if let Some(first) = stated.first().filter(|_| !stated.iter().any(|name| fits(name))) {
            source.unchecked.add(Reason::OwnValue, what, element.line, first);
        }
    }
}

fn add_balances(
    source: &mut Source,
    balances: &mut Balances,
    report: &Report<'_>,
    (from, to): (Option<BusinessDate>, Option<BusinessDate>),
    known: &[CurrencySpec],
) -> Result<(), FileError> {
    let mut own = Balances::new();
    for balance in &report.values.balances {
        let what = format!("balance {} {}", balance.code, balance.subtype);
        let Some(edge) = edge_of(balance) else {
            source.unchecked.add(Reason::NotInJournal, what.trim_end(), balance.line, &balance.amount_text);
            continue;
        };
        let own_date = date_in(report, balance.date);
        let stated =
            stated_balance(balance, edge, if edge == Edge::Opening { from } else { to }.or(own_date), known)?;
        // An opening balance may have the date of the closing before it.
        if let Some(date) =
            own_date.filter(|date| *date > stated.date || *date < stated.date && edge == Edge::Closing)
        {
            source.unchecked.add(
                Reason::Unclear,
                &format!("date of {}", what.trim_end()),
                balance.line,
                &date.to_string(),
            );
        }
        // OPBD and PRCD are one balance if they agree.
        let same = own.entry((stated.currency.code, stated.date, edge)).or_default();
        if same.last().is_none_or(|other| other.amount != stated.amount) {
            same.push(stated);
        }
    }
    // Of several statements of one date, the first opens it and the last closes it.
    for (key, mut dropped) in own {
        let kept = balances.entry(key).or_default();
        if kept.is_empty() || key.2 == Edge::Closing {
            std::mem::swap(kept, &mut dropped);
        }
        for one in dropped.iter().filter(|one| kept.first().is_none_or(|kept| kept.amount != one.amount)) {
            source.unchecked.add(Reason::NotInJournal, "balance within a date", one.line, "");
        }
    }
    Ok(())
}

/// None: it is not a booked balance at an end of the period, such as one between two pages.
fn edge_of(balance: &Balance) -> Option<Edge> {
    match &*balance.code {
        _ if balance.subtype == "INTM" => None,
        "OPBD" | "PRCD" => Some(Edge::Opening),
        "CLBD" => Some(Edge::Closing),
        _ => None,
    }
}

/// None: there is no date, or it is an instant and there is no zone.
fn date_in(report: &Report<'_>, stated: Option<StatedDate>) -> Option<BusinessDate> {
    report.message.business_date(stated?)
}

/// The first and last date that a statement names. Times in `FrToDt` may lie in the nights around it, so the balances narrow them.
fn stated_period(
    report: &Report<'_>,
    items: &[Item],
) -> Result<(Option<BusinessDate>, Option<BusinessDate>), FileError> {
    let values = report.values;
    // One end of the period, by `FrToDt` and by its balance. Either does without the other.
    let dates = |end: Option<StatedDate>, edge| {
        let mut balances = values.balances.iter().filter(|balance| edge_of(balance) == Some(edge));
        let stated = [end, balances.find_map(|balance| balance.date)];
        match stated.map(|one| date_in(report, one)) {
            [None, None] if stated != [None; 2] => Err(at_line(values.line, entry::NO_ZONE)),
            dates => Ok(dates),
        }
    };
    let ([first, opened], [last, closed]) =
        (dates(values.from, Edge::Opening)?, dates(values.to, Edge::Closing)?);
    let to = [last, closed].into_iter().flatten().filter(|to| Some(*to) >= first).min();
    // Many banks give an opening balance the date of the closing before it.
    let is_first_date =
        |date| first.is_some() || to == Some(date) || items.iter().any(|item| item.date == Some(date));
    let opened = opened.and_then(|date| if is_first_date(date) { Some(date) } else { shifted(date, 1) });
    Ok((first.max(opened.filter(|from| to.is_none_or(|to| *from <= to))), to))
}

fn stated_balance(
    balance: &Balance,
    edge: Edge,
    date: Option<BusinessDate>,
    known: &[CurrencySpec],
) -> Result<StatedBalance, FileError> {
    let wrong = |what: &str| at_line(balance.line, &format!("the balance has no valid {what}"));
    let currency = entry::currency(&balance.currency, known).ok_or_else(|| wrong("currency"))?;
    let amount = i128::from(minor_units(&balance.amount_text, currency.digits).map_err(|_| wrong("amount"))?);
    let amount = signed(balance.direction.ok_or_else(|| wrong("CdtDbtInd"))?, amount);
    let date = date.ok_or_else(|| wrong("date"))?;
    Ok(StatedBalance { line: balance.line, currency, date, edge, amount })
}
