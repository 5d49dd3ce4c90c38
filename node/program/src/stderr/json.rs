//! Lines of standard error as JSON, for log collectors.
//!
//! Invariants: a line is one object with `timestamp`, `level`, `target`, `message` and `fields`; it is never cut, because the queue
//! takes it whole.
//!
//! The JSON format of `tracing-subscriber` cannot put `message` beside `fields`, and has no limit on a line's length.

use std::fmt;

use serde_json::{Map, Value, json};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::MESSAGE_BYTES_MAX;

/// What is kept of a message that is too long. A byte takes at most six in JSON.
const KEPT_BYTES: usize = MESSAGE_BYTES_MAX / 8;

/// A line, with its newline.
pub(super) fn line(level: Level, target: &str, message: &str, fields: &Value) -> String {
    let mut now = String::new();
    // Writing into a string does not fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut now));
    let begin = format!(r#"{{"timestamp":"{now}","level":"{level}","target":{}"#, json!(target));
    let whole = format!("{begin},\"message\":{},\"fields\":{fields}}}\n", json!(message));
    if whole.len() <= MESSAGE_BYTES_MAX {
        return whole;
    }
    let kept = &message[..message.floor_char_boundary(KEPT_BYTES)];
    format!("{begin},\"message\":{},\"fields\":{{\"cut\":true}}}}\n", json!(kept))
}

/// Formats the events of the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct JsonEvents;

impl<S, N> FormatEvent<S, N> for JsonEvents
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut found = Fields::default();
        event.record(&mut found);
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        out.write_str(&line(level, target, &found.messages.join(": "), &found.others.into()))
    }
}

#[derive(Default)]
struct Fields {
    /// An event may have a field of this name beside its own message.
    messages: Vec<String>,
    others: Map<String, Value>,
}

impl Fields {
    fn add(&mut self, field: &Field, value: Value) {
        match value {
            Value::String(text) if field.name() == "message" => self.messages.push(text),
            value => drop(self.others.insert(field.name().to_owned(), value)),
        }
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_is_one_object_on_one_line_that_the_queue_takes_whole() {
        for message in
            ["plain".to_owned(), "two\nlines, \"清算\"".to_owned(), "\u{1}清".repeat(MESSAGE_BYTES_MAX)]
        {
            let line = line(Level::WARN, "tercet", &message, &json!({ "group": 7 }));
            assert!(line.len() <= MESSAGE_BYTES_MAX && line.find('\n') == Some(line.len() - 1));
            let read: Value = serde_json::from_str(&line).expect("JSON");
            let kept = read["message"].as_str().expect("a message");
            assert!(message.starts_with(kept) && !kept.is_empty());
            let fields = if kept == message { json!({ "group": 7 }) } else { json!({ "cut": true }) };
            assert_eq!((&read["level"], &read["fields"]), (&json!("WARN"), &fields));
        }
    }
}
