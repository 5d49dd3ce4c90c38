//! The lost steps of clearing: the stages of a settlement, covers, repayments, reissues and seals.
//!
//! Their files have left the house, so a step is booked again as it was, and only if it still says the truth. Otherwise a person takes it
//! again with its command, which computes it anew.
//!
//! Invariant: a step of a settlement is repeated only if its session is closed, and has the positions that it had.

use std::collections::BTreeSet;

use tercet_base::hex::encode as hex;
use tercet_clearing::Journals;
use tercet_clearing::settle::prepared_again;
use tercet_clearing::text::printable;
use tercet_datadir::salvage::History;
use tercet_ledger::records::{is_reserved_key, step_subject};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::salvage_report::Pending;
use tercet_proto::v1::settlement::Stage;

use super::outcome::Old;
use crate::error::Error;

/// A seal is refused while the recovery is open, and the recovery stays open until the lost seal is repeated.
const DURING_RECOVERY: &str = " --anyway=open-recovery --reason 'repeats a seal of the lost history'";

/// Whether an entry is a stage or a seal. Its command gives it the same key again.
pub(super) fn is_repeated(entry: &v1::Entry) -> bool {
    matches!(entry.body, Some(Body::Settlement(_) | Body::DaySeal(_)))
}

/// Whether an entry belongs to a step.
pub(super) fn is_step(entry: &v1::Entry) -> bool {
    let is_of_session =
        |rest: &str| rest.starts_with(|first: char| first.is_ascii_digit()) || rest.starts_with("late-");
    is_repeated(entry)
        || is_reserved_key(&entry.key) && entry.key.strip_prefix("settle-").is_some_and(is_of_session)
}

/// The session and currency of a stage, or of the record of another step of a settlement.
pub(super) fn settlement_of(entry: &v1::Entry) -> Option<(u32, &str)> {
    match &entry.body {
        Some(Body::Settlement(stage)) => Some((stage.session, &stage.currency)),
        _ => step_subject(&entry.key),
    }
}

/// The entry that repeats a stage or a seal.
pub(super) fn entry_for(old: &Old) -> v1::Entry {
    match &old.entry.body {
        Some(Body::Settlement(lost)) if lost.stage() == Stage::Prepared => {
            prepared_again(&old.entry, old.recorded_at_us)
        }
        _ => old.entry.clone(),
    }
}

/// Whether a session is closed, and has the positions that it had in the lost history. None: those are unknown.
pub(super) async fn has_same_positions(
    client: &dyn Journals,
    groups: &[History<'_>],
    journal: &str,
    (session, currency): (u32, &str),
) -> Result<Option<bool>, Error> {
    let group = groups.iter().find(|group| group.is_exact() && group.ledger().journal(journal).is_some());
    let Some(group) = group else { return Ok(None) };
    let Some(then) = group.ledger().session(journal, session).map_err(Error::other)? else { return Ok(None) };
    let is_closed = match client.session(journal, session).await {
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::SessionNotFound => false,
        found => found?.closed,
    };
    if !is_closed {
        return Ok(Some(false));
    }
    let then = then.positions.iter().filter(|row| row.currency == currency.as_bytes());
    let then: BTreeSet<_> =
        then.map(|row| (row.participant.to_string(), row.totals.balance().to_string())).collect();
    let now = client.positions(journal, session).await?.positions.into_iter();
    let now: BTreeSet<_> =
        now.filter(|row| row.currency == currency).map(|row| (row.participant, row.position)).collect();
    Ok(Some(then.symmetric_difference(&now).all(|(_, position)| position == "0")))
}

/// A flag with a user's text, as a shell takes it.
fn flag(name: &str, text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte);
    if text.bytes().all(is_plain) && !text.starts_with('-') {
        return format!("{name} {text}");
    }
    format!("{name}='{}'", printable(text).replace('\'', r"'\''"))
}

/// What a person does about a step that salvage does not repeat, and why it does not.
pub(super) fn by_hand(journal: &str, entry: &v1::Entry, obstacle: &str) -> Pending {
    let (command, advice) = match &entry.body {
        Some(Body::Settlement(lost)) => {
            let which = format!("{} --journal {journal} --currency {}", lost.session, lost.currency);
            let reference = flag("--reference", &lost.reference);
            let (command, advice) = match lost.stage() {
                Stage::Retracted => (format!("tercet settle retract {which} {reference}"), "This retraction is lost"),
                Stage::Corrected => (format!("tercet settle correct {which} {reference}"), "This correction is lost"),
                Stage::Final => (
                    format!("tercet settle final {which} {reference} --expect DIR"),
                    "FINAL is lost, and the money has moved. DIR has the instructions that were sent",
                ),
                _ => (
                    format!("tercet settle prepare {which} --sent SENT --out DIR"),
                    "PREPARED is lost, and the money may have moved. SENT has the instructions that the central bank has taken, so \
                     that only the difference is instructed. If it has taken none, give --none-sent instead",
                ),
            };
            (command, advice.to_owned())
        }
        Some(Body::DaySeal(lost)) => (
            format!("tercet day seal {} --journal {journal}{DURING_RECOVERY}", lost.date),
            format!(
                "The seal with day hash {} is lost. If the new hash differs, whoever has the old one must be told",
                hex(&lost.day_hash)
            ),
        ),
        _ => (
            String::new(),
            "This cover, repayment or reissue is lost. Repeat its `tercet settle` command, and send no instruction twice. If it is \
             still named then, leave it out"
                .to_owned(),
        ),
    };
    let why = format!("{advice}. Salvage does not repeat it: {obstacle}");
    Pending { entry: format!("{journal}:{}", entry.key), why, command, flag: String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_and_a_seal_have_their_commands() {
        let settlement = |stage: Stage, reference: &str| {
            let (currency, reference) = ("CNY".into(), reference.into());
            Body::Settlement(Box::new(v1::Settlement {
                session: 2,
                currency,
                stage: stage.into(),
                reference,
            }))
        };
        for (body, command) in [
            (
                settlement(Stage::Prepared, ""),
                "tercet settle prepare 2 --journal j --currency CNY --sent SENT --out DIR",
            ),
            (
                settlement(Stage::Final, "it's $x"),
                r"tercet settle final 2 --journal j --currency CNY --reference='it'\''s $x' --expect DIR",
            ),
            (
                settlement(Stage::Retracted, "early"),
                "tercet settle retract 2 --journal j --currency CNY --reference early",
            ),
            (
                Body::DaySeal(Box::new(v1::DaySeal { date: "2026-01-05".into(), ..Default::default() })),
                "tercet day seal 2026-01-05 --journal j --anyway=open-recovery --reason 'repeats a seal of the lost history'",
            ),
        ] {
            let entry = v1::Entry { body: Some(body), ..Default::default() };
            assert!(is_step(&entry));
            assert_eq!(by_hand("j", &entry, "").command, command);
        }
    }

    #[test]
    fn all_entries_of_a_cover_are_of_a_step_and_an_operators_word_is_none() {
        for (key, expected) in [
            ("settle-1-CNY-step-1", true),
            ("settle-1-CNY-step-1-part-2", true),
            ("settle-1-CNY-step-1-account-1", true),
            ("settle-restored-7-1", false),
            ("settle-4711", false),
        ] {
            assert_eq!(is_step(&v1::Entry { key: key.into(), ..Default::default() }), expected, "{key}");
        }
    }
}
