//! The commands that bring lost settlements and seals back. Pure.
//!
//! Their entries are never appended again as they were: they state positions and hashes of the old history, which the commands compute
//! anew.

use std::collections::BTreeMap;

use tercet_base::hex::encode as hex;
use tercet_clearing::text::printable;
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::settlement::Stage;

/// A seal is refused while the recovery is open, and the recovery stays open until the lost seal is repeated.
const DURING_RECOVERY: &str = " --anyway=open-recovery --reason 'repeats a seal of the lost history'";

/// A command to repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repeat {
    pub journal: String,
    pub command: String,
    /// What to know before it is run.
    pub advice: String,
}

/// Its place among the commands of a journal: settlements by session, currency and stage, then seals by date.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    Settlement(u32, String, usize),
    Seal(String),
}

/// The commands for the entries that a takeover has lost, each once.
#[derive(Debug, Default)]
pub(super) struct Repeats(BTreeMap<(String, Turn), Repeat>);

/// Whether an entry is brought back by a command, and gets no line.
pub(super) fn is_repeated(entry: &v1::Entry) -> bool {
    matches!(entry.body, Some(Body::Settlement(_) | Body::DaySeal(_)))
}

/// A flag with a user's text, as a shell takes it.
fn flag(name: &str, text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte);
    if text.bytes().all(is_plain) && !text.starts_with('-') {
        return format!("{name} {text}");
    }
    format!("{name}='{}'", printable(text).replace('\'', r"'\''"))
}

impl Repeats {
    /// Notes a lost entry. Of several for the same step, the first counts: it is the most certain.
    pub(super) fn add(&mut self, journal: &str, entry: &v1::Entry) {
        let (turn, command, advice) = match &entry.body {
            Some(Body::Settlement(lost)) => {
                let (session, currency) = (lost.session, &lost.currency);
                let which = format!("{session} --journal {journal} --currency {currency}");
                let reference = flag("--reference", &lost.reference);
                let turn = |stage| {
                    let order = [Stage::Prepared, Stage::Retracted, Stage::Final];
                    Turn::Settlement(
                        session,
                        currency.clone(),
                        order.iter().position(|one| *one == stage).unwrap_or(order.len()),
                    )
                };
                if lost.stage() == Stage::Retracted {
                    // What was lost of the retracted settlement is not to be repeated.
                    for stage in [Stage::Final, Stage::Corrected] {
                        self.0.remove(&(journal.to_owned(), turn(stage)));
                    }
                }
                let (command, advice) = if lost.stage().is_correction() {
                    let verb = if lost.stage() == Stage::Retracted { "retract" } else { "correct" };
                    (
                        format!("tercet settle {verb} {which} {reference}"),
                        "This correction is lost. It is refused, and not needed, if its FINAL is lost, too"
                            .to_owned(),
                    )
                } else if lost.stage() == Stage::Final {
                    (
                        format!("tercet settle final {which} {reference} --expect DIR"),
                        "FINAL is lost, and the money has moved. DIR has the instructions that were sent. Later payments may \
                         need the caps that this frees"
                            .to_owned(),
                    )
                } else {
                    (
                        format!("tercet settle prepare {which} --out DIR"),
                        format!(
                            "PREPARED is lost, and the money may have moved. Restore the entries of session {session} before \
                             closing it, book no others in it, and send no instruction twice"
                        ),
                    )
                };
                (turn(lost.stage()), command, advice)
            }
            Some(Body::DaySeal(lost)) => (
                Turn::Seal(lost.date.clone()),
                format!("tercet day seal {} --journal {journal}{DURING_RECOVERY}", lost.date),
                format!(
                    "The seal with day hash {} is lost. If entries of that date were lost, too, restore them first; the hash \
                     will differ, and whoever has the old one must be told",
                    hex(&lost.day_hash)
                ),
            ),
            _ => return,
        };
        self.0.entry((journal.to_owned(), turn)).or_insert(Repeat {
            journal: journal.to_owned(),
            command,
            advice,
        });
    }

    /// In the order in which they are to be run.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Repeat> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_lost_step_is_one_command_in_its_order() {
        let settlement = |session, stage: Stage, reference: &str| {
            let (currency, reference) = ("CNY".into(), reference.into());
            Body::Settlement(Box::new(v1::Settlement { session, currency, stage: stage.into(), reference }))
        };
        let mut repeats = Repeats::default();
        for body in [
            Body::DaySeal(Box::new(v1::DaySeal { date: "2026-01-05".into(), ..Default::default() })),
            settlement(3, Stage::Final, "early"),
            settlement(3, Stage::Retracted, "early"),
            settlement(3, Stage::Final, "R-3"),
            settlement(2, Stage::Final, "it's $x"),
            settlement(2, Stage::Prepared, ""),
            settlement(1, Stage::Final, "R-1"),
            settlement(1, Stage::Final, "R-1"),
        ] {
            let entry = v1::Entry { body: Some(body), ..Default::default() };
            assert!(is_repeated(&entry));
            repeats.add("j", &entry);
        }
        assert_eq!(
            repeats.iter().map(|repeat| repeat.command.as_str()).collect::<Vec<_>>(),
            [
                "tercet settle final 1 --journal j --currency CNY --reference R-1 --expect DIR",
                "tercet settle prepare 2 --journal j --currency CNY --out DIR",
                r"tercet settle final 2 --journal j --currency CNY --reference='it'\''s $x' --expect DIR",
                "tercet settle retract 3 --journal j --currency CNY --reference early",
                "tercet settle final 3 --journal j --currency CNY --reference R-3 --expect DIR",
                "tercet day seal 2026-01-05 --journal j --anyway=open-recovery --reason 'repeats a seal of the lost history'",
            ]
        );
        assert!(!is_repeated(&v1::Entry {
            body: Some(Body::Amendment(Box::default())),
            ..Default::default()
        }));
    }
}
