//! Lengths of time, as plans state them and as reports show them.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A length of time: `20s`, `250ms`, `2m`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Span(pub Duration);

impl TryFrom<String> for Span {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        // Reports and faults count in milliseconds.
        let parsed =
            tercet_base::duration::parse(&text).ok().filter(|span| span.subsec_nanos() % 1_000_000 == 0);
        parsed.map(Self).ok_or_else(|| format!("{text:?} is no time such as 20s, 250ms or 2m"))
    }
}

impl From<Span> for String {
    fn from(span: Span) -> Self {
        span.to_string()
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.0.as_millis();
        if ms.is_multiple_of(1_000) { write!(f, "{}s", ms / 1_000) } else { write!(f, "{ms}ms") }
    }
}

/// `350 ms`, `2.45 s` or `3 min 5 s`.
pub fn duration(ms: f64) -> String {
    let seconds = (ms / 1e3).round();
    match ms.abs() {
        ..1e3 => format!("{ms:.0} ms"),
        ..12e4 => format!("{} s", (ms / 10.0).round() / 100.0),
        _ => format!("{} min {} s", (seconds / 60.0).floor(), seconds % 60.0),
    }
}
