//! Compares what a file says of an entry beside its amount and date. It is pure.
//!
//! Invariant: each fact agrees, is a difference, or is said not to be compared. What a bank may rightly state otherwise is no difference.

use tercet_iso20022::message::Direction;
use tercet_iso20022::write::xml::date_time;
use tercet_proto::text::spelling::plain_form;
use tercet_proto::v1::entry::Kind as EntryKind;

use super::details::{Fact, Field, Labels, Posting, Role, Texts};
use super::item::{Kind, Line, Source};
use super::names::{Names, Party};
use super::unchecked::Reason;

/// Stands between several names of one bank. No file's text has it.
pub(super) const NEXT_NAME: &str = "\0";

impl<'a> Fact<&'a str> {
    /// The text, or the first of a bank's names.
    fn shown(&self) -> &'a str {
        self.text.split(NEXT_NAME).next().unwrap_or_default()
    }

    /// The first of its names that the journal knows.
    fn party(&self, names: &Names, account: &str) -> Party {
        let mut parties = self.text.split(NEXT_NAME).map(|name| names.party(name, account));
        parties.find(|party| *party != Party::Unknown).unwrap_or(Party::Unknown)
    }
}

/// A value on both sides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Values<Text = String> {
    pub name: &'static str,
    pub file: Text,
    pub journal: Text,
}

/// A fact that does not plainly agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding<'a> {
    Differs(Kind, Values<&'a str>),
    /// With its name and its text.
    Unchecked(Reason, &'static str, &'a str),
}

pub(super) const fn opposite(direction: Direction) -> Direction {
    match direction {
        Direction::Debit => Direction::Credit,
        Direction::Credit => Direction::Debit,
    }
}

/// The bank on the other side of a file's item, if the journal knows it.
pub(super) fn other_bank<'a>(item: &Line, labels: &Labels, names: &'a Names) -> Option<&'a str> {
    let side = opposite(item.direction);
    let facts = |role| item.details.facts(labels).filter(move |fact| fact.field == Field::Bank(role));
    let texts =
        facts(Role::Agent(side)).chain(facts(Role::Party(side))).flat_map(|fact| fact.text.split(NEXT_NAME));
    texts.filter_map(|name| names.bank(name)).find(|bank| *bank != names.house)
}

/// `file` is an item of `source`.
pub(super) fn findings<'a>(
    source: &'a Source,
    file: &'a Line,
    journal: &'a Line,
    names: &'a Names,
) -> Vec<Finding<'a>> {
    let posting = journal.details.posting();
    let is_reversal = posting.is_some_and(|posting| posting.kind == EntryKind::Reversal);
    let mut found = references(file.texts(), journal.texts(), source.has_own_ids || is_reversal);
    let Some(posting) = posting else { return found };
    let facts = Vec::from_iter(file.details.facts(&source.labels));
    let sides = |own| {
        let mut found = banks(&facts, own, &names.own, names);
        found.extend(banks(&facts, opposite(own), posting.counterparty, names));
        found
    };
    let agrees = |found: &Vec<Finding<'_>>| !found.iter().any(|one| matches!(one, Finding::Differs(..)));
    let straight = sides(file.direction);
    // A bank may report a return with the roles of the payment that is returned.
    let turned =
        (is_reversal && file.has_roles && !agrees(&straight)).then(|| sides(opposite(file.direction)));
    found.extend(turned.filter(agrees).unwrap_or(straight));
    found.extend(facts.iter().filter_map(|fact| other(*fact, journal, &posting, names)));
    found
}

/// Whether two references are one, but for what a spreadsheet takes from the front of a number.
fn is_alike(one: &str, other: &str) -> bool {
    one.trim_start_matches(['\'', '0']) == other.trim_start_matches(['\'', '0'])
}

/// The strongest reference that both have must agree exactly; [`super::compare`] sees to that. These are the others.
fn references<'a>(file: Texts<'a>, journal: Texts<'a>, has_own_id: bool) -> Vec<Finding<'a>> {
    let (own, other) = (file.references, journal.references);
    let (mut found, mut is_settled, mut differs) = (Vec::new(), false, false);
    for (name, file, theirs, may_be_own) in [
        ("UETR", own.uetr, other.uetr, false),
        ("TxId", own.transaction_id, other.transaction_id, has_own_id),
        ("EndToEndId", own.end_to_end_id, other.end_to_end_id, false),
    ] {
        if file.is_empty() || theirs.is_empty() {
            let is_lost = !file.is_empty() && file != journal.key;
            found.extend(is_lost.then_some(Finding::Unchecked(Reason::NotInJournal, name, file)));
        } else if !is_settled {
            (is_settled, differs) = (true, file != theirs);
        } else if !differs && !is_alike(file, theirs) {
            differs = !may_be_own;
            found.push(match may_be_own {
                true => Finding::Unchecked(Reason::OwnValue, name, file),
                false => Finding::Differs(Kind::Reference, Values { name, file, journal: theirs }),
            });
        }
    }
    found
}

/// Compares the banks of the debited or the credited side with the journal's account on it.
fn banks<'a>(facts: &[Fact<&'a str>], side: Direction, account: &'a str, names: &Names) -> Vec<Finding<'a>> {
    let of = |role| facts.iter().copied().filter(move |fact| fact.field == Field::Bank(role));
    let unchecked = |reason, fact: Fact<&'a str>| Finding::Unchecked(reason, fact.name, fact.shown());
    let stated = || of(Role::Agent(side)).chain(of(Role::Party(side)));
    if account.is_empty() {
        return stated().map(|fact| unchecked(Reason::NotInJournal, fact)).collect();
    }
    let party = |fact: Fact<&str>| fact.party(names, account);
    // One bank of the chain is the journal's, or may be it.
    let mut is_settled = stated().chain(of(Role::Intermediary)).any(|fact| party(fact) == Party::Same)
        || of(Role::Agent(side)).chain(of(Role::Intermediary)).any(|fact| party(fact) == Party::Unknown);
    let finding = |fact: Fact<&'a str>| match party(fact) {
        Party::Same => None,
        Party::House if fact.field == Field::Bank(Role::Agent(side)) => None,
        Party::Unknown => Some(unchecked(Reason::UnknownBank, fact)),
        _ if std::mem::replace(&mut is_settled, true) => Some(unchecked(Reason::FurtherBank, fact)),
        _ => Some(Finding::Differs(
            Kind::Counterparty,
            Values { name: fact.name, file: fact.shown(), journal: account },
        )),
    };
    stated().filter_map(finding).collect()
}

fn other<'a>(
    fact: Fact<&'a str>,
    journal: &Line,
    posting: &Posting<'_>,
    names: &Names,
) -> Option<Finding<'a>> {
    let Fact { name, text, .. } = fact;
    let unchecked = |reason| Some(Finding::Unchecked(reason, name, fact.shown()));
    let is_text = |theirs: &str| plain_form(theirs).trim() == plain_form(text).trim();
    let theirs = match fact.field {
        Field::Bank(Role::Intermediary) => {
            let is_named = |account: &str| matches!(fact.party(names, account), Party::Same | Party::House);
            return unchecked(Reason::FurtherBank)
                .filter(|_| ![&names.own, posting.counterparty].into_iter().any(is_named));
        }
        Field::Bank(_) => return None,
        Field::Reversal => {
            // Banks do not agree on whether a return is a reversal.
            let Posting { is_reversal, is_return, .. } = *posting;
            let values = Values { name, file: text, journal: posting.kind.as_str_name() };
            return match text {
                "true" | "1" => (!is_reversal).then_some(Finding::Differs(Kind::Reversal, values)),
                "false" | "0" => {
                    (is_reversal && !is_return).then_some(Finding::Differs(Kind::Reversal, values))
                }
                _ => unchecked(Reason::NotRead),
            };
        }
        Field::Reference => {
            let Texts { references, key, .. } = journal.texts();
            let all =
                [posting.transaction_id, posting.end_to_end_id, references.uetr, posting.instruction_id, key];
            return unchecked(Reason::OwnValue).filter(|_| !all.into_iter().any(is_text));
        }
        Field::Date if posting.business_date.is_some_and(|date| text == date.to_string()) => return None,
        Field::Date => journal.date.map(|date| date.to_string()).unwrap_or_default(),
        Field::MessageId => posting.message_id.to_owned(),
        Field::InstructionId => posting.instruction_id.to_owned(),
        // A bank's own books may have what the sender has written there.
        Field::ClearingReference if is_text(posting.clearing_system_reference) => return None,
        Field::Place => journal.texts().place.to_owned(),
        Field::Key => journal.texts().key.to_owned(),
        Field::Seq | Field::ClearingReference => journal.at.to_string(),
        Field::Session => posting.session.to_string(),
        Field::Time => date_time(posting.recorded_at_us).unwrap_or_default(),
        Field::Kind => posting.kind.as_str_name().to_owned(),
        Field::Note => posting.note.to_owned(),
    };
    unchecked(if theirs.is_empty() { Reason::NotInJournal } else { Reason::OwnValue })
        .filter(|_| !is_text(&theirs))
}
