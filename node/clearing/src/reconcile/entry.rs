//! Reads one `Ntry`: its items, what it says of them, and whether its amounts add up.
//!
//! Invariant: an element is taken only if it is compared. The rest is named.

use tercet_iso20022::message::{Direction, Message, StatedDate, Transaction, minor_units};
use tercet_iso20022::read::statement::Element;
use tercet_proto::canonical::CurrencySpec;

use super::details::{Details, Fact, Field, References, Role, Texts};
use super::error::FileError;
use super::error::at_line;
use super::facts::NEXT_NAME;
use super::item::Kind;
use super::item::money;
use super::item::{Item, Mismatch, Source, signed};
use super::unchecked::Reason;

pub(super) const NO_ZONE: &str = "a time with an offset is an instant, whose date depends on the place: pass the journal's, as in --time-zone Asia/Shanghai";

/// The schemas' longest text that is compared.
const MAX_FACT_CHARS: usize = 500;

/// The paths of a detail's facts, and what a report calls them.
const DETAIL_FACTS: [(&str, &str, Field); 8] = [
    ("Refs/MsgId", "MsgId", Field::MessageId),
    ("Refs/AcctSvcrRef", "AcctSvcrRef", Field::Place),
    ("Refs/InstrId", "InstrId", Field::InstructionId),
    ("Refs/ClrSysRef", "ClrSysRef", Field::ClearingReference),
    ("RltdDts/AccptncDtTm", "AccptncDtTm", Field::Time),
    ("RltdDts/IntrBkSttlmDt", "IntrBkSttlmDt", Field::Date),
    ("BkTxCd/Prtry/Cd", "BkTxCd", Field::Kind),
    ("AddtlTxInf", "AddtlTxInf", Field::Key),
];
/// Those that hold for each detail come first.
const ENTRY_FACTS: [(&str, &str, Field); 5] = [
    ("RvslInd", "RvslInd", Field::Reversal),
    ("ValDt", "ValDt", Field::Date),
    ("AcctSvcrRef", "AcctSvcrRef", Field::Place),
    ("BkTxCd/Prtry/Cd", "BkTxCd", Field::Kind),
    ("AddtlNtryInf", "AddtlNtryInf", Field::Note),
];
const SHARED_FACTS: usize = 2;

const BANKS: [(&str, &str, Role); 11] = [
    ("RltdAgts", "InstgAgt", Role::Agent(Direction::Debit)),
    ("RltdAgts", "DbtrAgt", Role::Party(Direction::Debit)),
    ("RltdPties", "DbtrAcct", Role::Party(Direction::Debit)),
    ("RltdPties", "Dbtr", Role::Party(Direction::Debit)),
    ("RltdAgts", "InstdAgt", Role::Agent(Direction::Credit)),
    ("RltdAgts", "CdtrAgt", Role::Party(Direction::Credit)),
    ("RltdPties", "CdtrAcct", Role::Party(Direction::Credit)),
    ("RltdPties", "Cdtr", Role::Party(Direction::Credit)),
    ("RltdAgts", "IntrmyAgt1", Role::Intermediary),
    ("RltdAgts", "IntrmyAgt2", Role::Intermediary),
    ("RltdAgts", "IntrmyAgt3", Role::Intermediary),
];

/// An amount with its sign: a debit is below zero.
pub(super) type Money = (CurrencySpec, i128);

pub(super) fn currency(code: &str, known: &[CurrencySpec]) -> Option<CurrencySpec> {
    known.iter().find(|known| known.code == code.as_bytes()).copied().or_else(|| CurrencySpec::of_iso(code))
}

pub(super) fn direction(parent: &Element) -> Option<Direction> {
    Direction::of_code(&parent.find("CdtDbtInd")?.text)
}

pub(super) fn amount(element: &Element, direction: Direction, known: &[CurrencySpec]) -> Option<Money> {
    let currency = currency(&element.currency, known)?;
    Some((currency, signed(direction, minor_units(&element.text, currency.digits).ok()?.into())))
}

/// The names of an agent, a party or an account, the surest first.
pub(super) fn take_names(element: &Element) -> Vec<&str> {
    let inner = ["FinInstnId", "Agt/FinInstnId", "Pty"].into_iter().find_map(|path| element.find(path));
    let ids = [
        "BICFI",
        "BIC",
        "Id/OrgId/AnyBIC",
        "Id/OrgId/BICOrBEI",
        "ClrSysMmbId",
        "Othr",
        "Id/Othr",
        "Id/IBAN",
        "Nm",
    ];
    let found = ids.into_iter().filter_map(|path| inner.unwrap_or(element).take(path));
    found.map(|id| id.find("MmbId").unwrap_or(id).value()).collect()
}

/// Names what is left of an element.
pub(super) fn add_unread(source: &mut Source, element: &Element) {
    element.for_each_unread(&mut |parent, child| {
        source.unchecked.add(Reason::NotRead, &format!("{parent}/{}", child.name), child.line, child.value());
    });
}

pub(super) fn is_booked(transactions: &[Transaction<'_>]) -> bool {
    !transactions.first().is_some_and(|first| ["PDNG", "INFO", "FUTR"].contains(&first.status))
}

pub(super) fn add(
    source: &mut Source,
    message: &Message,
    entry: &Element,
    transactions: &[Transaction<'_>],
    known: &[CurrencySpec],
) -> Result<(), FileError> {
    if !is_booked(transactions) {
        source.unchecked.add_count(Reason::NotBooked, "pending entries", transactions.len() as u64);
        return Ok(());
    }
    let details: Vec<_> = entry.all("NtryDtls").flat_map(|group| group.all("TxDtls")).collect();
    let (first, is_split) = (source.items.len(), transactions.len() > 1);
    let shared =
        take_facts(message, entry, &ENTRY_FACTS[..if is_split { SHARED_FACTS } else { ENTRY_FACTS.len() }]);
    for (at, one) in transactions.iter().enumerate() {
        let (None, Some(amount), Some(direction)) = (&one.fault, one.amount, one.direction) else {
            return Err(at_line(
                one.line,
                one.fault.as_ref().map_or("the entry is malformed", |fault| &fault.sentence),
            ));
        };
        if one.needs_zone {
            return Err(at_line(one.line, NO_ZONE));
        }
        if amount.minor_units == 0 {
            source.unchecked.add(Reason::NotInJournal, "entry of zero", one.line, "");
            continue;
        }
        let detail = details.get(at).filter(|_| details.len() == transactions.len());
        let mut facts = shared.clone();
        facts.extend(detail.into_iter().flat_map(|detail| take_detail(message, detail)));
        let references =
            References { uetr: one.uetr, transaction_id: one.tx_id, end_to_end_id: one.end_to_end_id };
        let texts = Texts { references, place: one.servicer_reference, ..Texts::default() };
        let details = Details::stated(texts, None, &facts, &mut source.labels);
        let item = Item {
            date: one.date,
            has_roles: true,
            ..Item::new(one.line.into(), direction, amount.currency, amount.minor_units.into())
        };
        source.items.push(item.with_details(&details, &mut source.spool));
    }
    entry.take("BookgDt");
    entry.find("Sts").filter(|status| status.value() == "BOOK").inspect(|status| status.mark());
    if !is_split {
        entry.take("Amt");
        entry.take("CdtDbtInd");
    }
    let items = first..source.items.len();
    for (element, stated, found) in amounts(entry, &details, is_split, known) {
        let (line, items) = (element.line, items.clone());
        let name = if element.name == "Amt" { "Ntry/Amt".into() } else { format!("Btch/{}", element.name) };
        source.mismatches.push(Mismatch { kind: Kind::EntryTotal, line, name, stated, found, items });
    }
    add_unread(source, entry);
    Ok(())
}

fn take_facts(message: &Message, parent: &Element, paths: &[(&str, &'static str, Field)]) -> Vec<Fact> {
    let fact = |&(path, name, field): &(&str, &'static str, Field)| {
        let text = parent.take(path)?.value();
        let date =
            StatedDate::parse(text).filter(|_| field == Field::Date).and_then(|it| message.business_date(it));
        let text = date.map_or_else(|| text.chars().take(MAX_FACT_CHARS).collect(), |date| date.to_string());
        Some(Fact { field, name, text })
    };
    paths.iter().filter_map(fact).collect()
}

fn take_detail(message: &Message, detail: &Element) -> Vec<Fact> {
    for path in ["Refs/UETR", "Refs/TxId", "Refs/EndToEndId"] {
        detail.take(path);
    }
    let mut facts = take_facts(message, detail, &DETAIL_FACTS);
    for (group, name, role) in BANKS {
        let names = detail.find(group).and_then(|group| group.find(name)).map(take_names).unwrap_or_default();
        facts.extend((!names.is_empty()).then(|| Fact {
            field: Field::Bank(role),
            name,
            text: names.join(NEXT_NAME),
        }));
    }
    facts
}

/// None: there is none, or one has no amount or another currency.
fn sum(mut amounts: impl Iterator<Item = Option<Money>>) -> Option<Money> {
    let first = amounts.next()??;
    amounts.try_fold(first, |(currency, sum), next| {
        next.filter(|next| next.0 == currency).map(|next| (currency, sum.saturating_add(next.1)))
    })
}

fn shown((currency, amount): Money) -> String {
    format!("{} {}", money(amount.abs(), currency), if amount < 0 { "DBIT" } else { "CRDT" })
}

/// Takes the amounts and counts of an entry that can be compared with each other. Returns those that differ, with both values.
fn amounts<'e>(
    entry: &'e Element,
    details: &[&'e Element],
    is_split: bool,
    known: &[CurrencySpec],
) -> Vec<(&'e Element, String, String)> {
    let side = direction(entry);
    let of = |parent: &Element, path: &str| amount(parent.find(path)?, direction(parent).or(side)?, known);
    // The amount that the reader takes for a detail.
    let own_path = |detail: &Element| {
        let booked = entry.find("Amt").map(|amount| &amount.currency);
        let paths =
            ["Amt", "AmtDtls/TxAmt/Amt"].into_iter().filter_map(|path| Some((path, detail.find(path)?)));
        paths.min_by_key(|(_, amount)| Some(&amount.currency) != booked).map_or("Amt", |(path, _)| path)
    };
    let own = |detail: &Element| of(detail, own_path(detail));
    let (total, of_details) = (of(entry, "Amt"), sum(details.iter().map(|detail| own(detail))));
    let groups: Vec<_> = entry.all("NtryDtls").collect();
    let count =
        |group: &Element| group.find("Btch/NbOfTxs").and_then(|count| count.text.parse::<usize>().ok());
    // One detail may be an excerpt of a batch, or lack the charges. Some banks fill its amount with 0.
    let is_excerpt =
        !is_split && groups.iter().any(|group| count(group).is_some_and(|count| count > details.len()));
    let has_charges = details.iter().chain([&entry]).any(|parent| parent.find("Chrgs").is_some());
    let is_loose = !is_split && (is_excerpt || has_charges || of_details.is_some_and(|(_, sum)| sum == 0));

    let mut wrong = Vec::new();
    let pair = total.zip(of_details).filter(|(total, sum)| total.0 == sum.0 && (total == sum || !is_loose));
    if let (Some((total, sum)), Some(element)) = (pair, entry.find("Amt")) {
        element.mark();
        entry.take("CdtDbtInd");
        wrong.extend((total != sum).then(|| (element, shown(total), shown(sum))));
    }
    for detail in details {
        if is_split || pair.is_some() {
            detail.take(own_path(detail));
        }
        if direction(detail).is_some_and(|own| is_split || pair.is_some() || Some(own) == side) {
            detail.take("CdtDbtInd");
        }
    }
    for (parent, booked) in details
        .iter()
        .map(|detail| (*detail, own(detail).filter(|_| is_split).or(total)))
        .chain([(entry, total)])
    {
        for path in ["AmtDtls/InstdAmt/Amt", "AmtDtls/TxAmt/Amt"] {
            if booked.is_some() && of(parent, path) == booked {
                parent.take(path);
            }
        }
    }
    for (group, batch) in groups.iter().filter_map(|group| Some((*group, group.find("Btch")?))) {
        let listed = group.all("TxDtls").count();
        if let Some(stated) = count(group).filter(|stated| *stated == listed || listed > 1) {
            wrong.extend(
                batch
                    .take("NbOfTxs")
                    .filter(|_| stated != listed)
                    .map(|one| (one, stated.to_string(), listed.to_string())),
            );
        }
        let sums = [sum(group.all("TxDtls").map(own)), total.filter(|_| groups.len() == 1)];
        let Some(stated) = of(batch, "TtlAmt") else { continue };
        let other = sums.into_iter().flatten().find(|sum| sum.0 == stated.0);
        let agrees = sums.contains(&Some(stated));
        if let Some(other) = other.filter(|_| agrees || !has_charges && (listed != 1 || !is_excerpt)) {
            batch.take("CdtDbtInd");
            wrong.extend(
                batch.take("TtlAmt").filter(|_| !agrees).map(|one| (one, shown(stated), shown(other))),
            );
        }
    }
    wrong
}
