//! What the verbs that read day files share: the progress of a node that builds one, day hashes, periods, and `--out`.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use prost::Message;
use serde_json::json;
use tercet_iso20022::write::file::write_file;
use tercet_proto::canonical::Hash;
use tercet_proto::json::to_json;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use crate::common::exit::Failure;
use crate::common::output::{notice, print, printable};

/// The least time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Makes a function that writes to standard error how far a node is with a day file.
pub(crate) fn progress(is_json: bool) -> impl Fn(&Refusal) + Sync {
    let last = Mutex::new(None::<Instant>);
    move |refusal| {
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_some_and(|last| last.elapsed() < PROGRESS_INTERVAL) {
            return;
        }
        *last = Some(Instant::now());
        let fact = |name: &str| refusal.metadata.get(name).map_or_else(|| "?".into(), |text| printable(text));
        notice(&if is_json {
            json!({ "progress": refusal.metadata }).to_string()
        } else {
            let (date, seq, head) = (fact("date"), fact("seq"), fact("head_seq"));
            let share = percent_read(refusal).map(|percent| format!(" ({percent}%)")).unwrap_or_default();
            format!("tercet: waiting for the day file of {date}: the node is at seq {seq} of {head}{share}")
        });
    }
}

/// Says that the POSTs of a statement from this seq on lack the references of their holds.
pub(crate) fn unread_holds(first_seq: u64) -> String {
    format!(
        "from seq {first_seq} on, POSTs may lack the references of their holds, which are offloaded and cannot be read; the amounts are complete. See `tercet archive show`, and try again when a store is back"
    )
}

/// How much of a date the node has read.
fn percent_read(refusal: &Refusal) -> Option<u64> {
    let number = |name: &str| refusal.metadata.get(name)?.parse::<u64>().ok();
    let before = number("first_seq")?.saturating_sub(1);
    let (read, all) = (number("seq")?.saturating_sub(before), number("head_seq")?.saturating_sub(before));
    read.min(all).checked_mul(100)?.checked_div(all)
}

/// Parses a hash in hexadecimal.
pub(crate) fn parse_hash(text: &str) -> Result<Hash, String> {
    tercet_clearing::day::parse_hash(text)
        .ok_or_else(|| "it is not 64 hexadecimal digits, as `tercet day seal` prints them".into())
}

/// The protobuf JSON of a message of `tercet.v1`.
///
/// # Errors
/// `name` is not its type.
pub(crate) fn json_of(message: &impl Message, name: &str) -> Result<String, Failure> {
    to_json(message, &format!("tercet.v1.{name}")).map_err(|error| Failure::failed(error.to_string()))
}

/// The same of several, as an array.
///
/// # Errors
/// As [`json_of`].
pub(crate) fn json_array(messages: &[impl Message], name: &str) -> Result<String, Failure> {
    let each: Result<Vec<String>, Failure> = messages.iter().map(|message| json_of(message, name)).collect();
    Ok(format!("[{}]", each?.join(",")))
}

/// # Errors
/// `--from` is after `--to`. Dates compare like their texts.
pub(crate) fn check_period(from: Option<&str>, to: Option<&str>) -> Result<(), Failure> {
    match from.zip(to) {
        Some((from, to)) if from > to => Err(Failure::input(format!("--from {from} is after --to {to}"))),
        _ => Ok(()),
    }
}

/// The business dates of a period, for people.
pub(crate) fn describe_period(period: &v1::Period) -> String {
    printable(&match period.dates.as_slice() {
        [] => {
            format!("no business date (the journal has none from {} to {})", period.from_date, period.to_date)
        }
        [only] => format!("the business date {only}"),
        [first, .., last] => format!("the {} business dates from {first} to {last}", period.dates.len()),
    })
}

/// Writes a text, which ends with one newline, to a file or else to standard output.
///
/// # Errors
/// It cannot be written.
pub(crate) fn write_out(out: Option<&Path>, text: &str) -> Result<(), Failure> {
    let text = text.strip_suffix('\n').unwrap_or(text);
    let Some(path) = out else { return print(text) };
    let bytes = [text.as_bytes(), b"\n"].concat();
    write_file(path, &bytes).map_err(|error| Failure::failed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use tercet_proto::reason::Reason;

    use super::*;

    #[test]
    fn progress_counts_from_the_first_entry_of_the_date() {
        for (first, seq, percent) in
            [("901", "925", Some(25)), ("901", "0", Some(0)), ("1001", "1000", None), ("", "925", None)]
        {
            let refusal = Refusal::new(Reason::DayNotReady, "", "").with("head_seq", "1000");
            assert_eq!(percent_read(&refusal.with("first_seq", first).with("seq", seq)), percent);
        }
    }

    #[test]
    fn a_hash_is_64_hexadecimal_digits_in_any_case() {
        assert_eq!(parse_hash(&format!("{}\n", "aB".repeat(32))), Ok([0xab; 32]));
        for text in [String::new(), "ab".repeat(31), "ab".repeat(33), "xy".repeat(32), "清".repeat(32)] {
            assert!(parse_hash(&text).is_err(), "{text}");
        }
    }
}
