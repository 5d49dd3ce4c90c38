//! What salvage writes to standard error beside its list: sums, and what is lost.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tercet_datadir::salvage::{Evidence, History, Note};
use tercet_proto::v1;
use tercet_proto::v1::posting::Side;
use tercet_recovery::salvaged::now::Now;

use crate::common::meaning::describe;
use crate::common::output::{Column, notice, printable, table};
use crate::money::{format_amount, format_count};

const BOOK: &str = "tercet salvage DIR --book";

/// The entries of one journal that have the same evidence and would find the same.
pub(super) type Kind = (String, Evidence, Now);

/// The digits of the minor unit, by journal and currency.
pub(super) type Digits = BTreeMap<(String, String), u32>;

/// Their number, and the sum of their debits by currency.
#[derive(Default)]
pub(super) struct Sum {
    entries: u64,
    amounts: BTreeMap<String, i128>,
}

impl Sum {
    pub(super) fn add(&mut self, entry: &v1::Entry) {
        self.entries += 1;
        for posting in entry.postings.iter().filter(|posting| posting.side() == Side::Debit) {
            *self.amounts.entry(posting.currency.clone()).or_default() += i128::from(posting.amount);
        }
    }
}

pub(super) fn in_words(note: &Note) -> String {
    match note {
        Note::Lost { group, entries } => {
            let (first, last) = entries.clone().into_inner();
            let which =
                if first == last { format!("entry {first}") } else { format!("entries {first} to {last}") };
            format!("LOST: {which} of group {group}: no given directory can read what was there")
        }
        Note::LostEnd { group, node, after } => {
            format!(
                "LOST: what {node} may have held of group {group} behind entry {after}: its log is damaged there"
            )
        }
        Note::System { journal, entries } => {
            format!("only listed: {entries} entries of {journal}, a journal of the system")
        }
        Note::Voters { group, index, halves } => {
            format!("only listed: entry {index} of group {group}: voters {halves:?}")
        }
        Note::Command { group, index, command } => {
            format!("only listed: entry {index} of group {group}: {}", describe(command))
        }
    }
}

/// Writes what is lost of a group, and what is only listed.
pub(super) fn tell_notes(history: &History<'_>) {
    for note in &history.notes {
        let is_covered = matches!(note, Note::Lost { .. }) && history.is_exact();
        notice(&(in_words(note) + if is_covered { "; a checkpoint has its effects" } else { "" }));
    }
}

/// Names a lost stage of a settlement, or a seal.
pub(super) fn tell_step(journal: &str, key: &str, as_json: bool) {
    let advice = format!("{journal}:{key} is lost. Salvage repeats it in its turn, or says what to run");
    notice(&match as_json {
        true => json!({ "journal": journal, "repeat": BOOK, "advice": advice }).to_string(),
        false => format!("REPEAT: {BOOK}\n  {}.", printable(&advice)),
    });
}

/// Writes the sums.
pub(super) fn conclude(digits: &Digits, sums: &BTreeMap<Kind, Sum>, has_steps: bool, as_json: bool) {
    if as_json {
        for ((journal, evidence, now), Sum { entries, amounts }) in sums {
            // Amounts are strings, as in entries: many readers of JSON would round them.
            let amounts: BTreeMap<_, _> = amounts.iter().map(|(code, sum)| (code, sum.to_string())).collect();
            let sum = json!({
                "journal": journal, "evidence": evidence, "now": now, "entries": entries, "amounts": amounts,
            });
            notice(&sum.to_string());
        }
        return;
    }
    if sums.is_empty() {
        if !has_steps {
            notice("what can be read of the old disks holds nothing that the takeover has not carried on");
        }
        return;
    }
    let word = |value: Value| value.as_str().unwrap_or_default().to_owned();
    let rows: Vec<Vec<String>> = sums
        .iter()
        .map(|((journal, evidence, now), sum)| {
            let amount = |(code, minor): (&String, &i128)| {
                let digits = digits.get(&(journal.clone(), code.clone())).copied();
                format!("{} {code}", format_amount(*minor, digits.unwrap_or(0)))
            };
            let amounts: Vec<String> = sum.amounts.iter().map(amount).collect();
            vec![
                journal.clone(),
                word(json!(evidence)),
                word(json!(now)),
                format_count(sum.entries),
                amounts.join(", "),
            ]
        })
        .collect();
    let columns = [
        Column::Text("journal"),
        Column::Text("evidence"),
        Column::Text("now"),
        Column::Number("entries"),
        Column::Number("debits"),
    ];
    notice(&table(&columns, &rows));
}
