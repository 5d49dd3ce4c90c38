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

/// Says how the outcomes differ.
pub fn explain(Outcomes { then, now }: &Outcomes, why: Option<&str>) -> String {
    let now = match (why, now) {
        (Some(why), _) => why.to_owned(),
        (_, Some(now)) if now.key == then.key => format!("now {}", in_words(&now.result)),
        (_, Some(now)) => format!("now {} under key {}", in_words(&now.result), now.key),
        (_, None) => "now the entry that it links to is not as it was".to_owned(),
    };
    format!("then {}; {now}", in_words(&then.result))
}
