//! Explains how two outcomes of an entry differ, for reports and lists.

use super::{Outcomes, Recorded};

fn in_words(result: &Recorded) -> String {
    match result {
        Recorded::Booked { accounting_date, .. } if accounting_date.is_empty() => "booked".to_owned(),
        Recorded::Booked { session, accounting_date } => {
            format!("booked in session {session} of {accounting_date}")
        }
        Recorded::Refused { reason } => format!("refused as {reason}"),
        Recorded::Unknown => "perhaps booked".to_owned(),
    }
}

/// Says how the outcomes differ, and what can be done.
pub fn explain(
    Outcomes { then, now }: &Outcomes,
    why: Option<&str>,
    has_rebook: bool,
) -> (String, &'static str) {
    let advice = match (&then.result, now.as_ref().map(|now| &now.result)) {
        (Recorded::Refused { .. }, _) => {
            "Tell its sender, or undo it with `tercet reverse` or `tercet hold void`"
        }
        (_, Some(Recorded::Booked { .. })) => {
            "Compare it with the receipt, and with the instructions that were sent"
        }
        _ if has_rebook => "Remove the cause, if there is one, and book it with --rebook",
        _ => "It is not appended from this list: decide with `tercet salvage --book` and --accept or --leave",
    };
    let now = match (why, now) {
        (Some(why), _) => why.to_owned(),
        (_, Some(now)) if now.key == then.key => format!("now {}", in_words(&now.result)),
        (_, Some(now)) => format!("now {} under key {}", in_words(&now.result), now.key),
        (_, None) => "now the entry that it links to is not as it was".to_owned(),
    };
    (format!("then {}; {now}", in_words(&then.result)), advice)
}
