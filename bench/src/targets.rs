//! A table of figures, each beside its target if it has one.

use std::fmt;

use serde::Serialize;

use crate::settings::Setup;

/// A figure, and its target if it has one.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Row {
    what: String,
    seen: f64,
    at_least: Option<f64>,
    at_most: Option<f64>,
}

impl Row {
    pub(crate) fn new(what: impl Into<String>, seen: f64) -> Self {
        Self { what: what.into(), seen, at_least: None, at_most: None }
    }

    pub(crate) fn at_least(self, limit: f64) -> Self {
        Self { at_least: Some(limit), ..self }
    }

    pub(crate) fn at_most(self, limit: f64) -> Self {
        Self { at_most: Some(limit), ..self }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
    #[serde(flatten)]
    pub(crate) setup: Setup,
}

impl Table {
    /// Fails if a figure has missed its target.
    pub(crate) fn ensure_met(&self) -> anyhow::Result<()> {
        let is_met = |row: &&Row| {
            row.at_least.is_none_or(|limit| row.seen >= limit)
                && row.at_most.is_none_or(|limit| row.seen <= limit)
        };
        let missed: Vec<_> =
            self.rows.iter().filter(|row| !is_met(row)).map(|row| row.what.as_str()).collect();
        anyhow::ensure!(missed.is_empty(), "targets are missed: {}", missed.join("; "));
        Ok(())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.rows.iter().map(|row| row.what.len()).fold(44, usize::max);
        let line = |Row { what, seen, at_least, at_most }: &Row| {
            let verdict = |is_met| if is_met { "met" } else { "MISSED" };
            let low = at_least.map(|limit| format!("  at least {limit}: {}", verdict(*seen >= limit)));
            let high = at_most.map(|limit| format!("  at most {limit}: {}", verdict(*seen <= limit)));
            let digits = if seen.fract() == 0.0 || *seen >= 100.0 { 0 } else { 2 };
            let seen = if seen.is_nan() { "unknown".to_owned() } else { format!("{seen:.digits$}") };
            format!("{what:<width$}{seen:>10}{}", low.or(high).unwrap_or_default())
        };
        write!(f, "{}\n{}", self.setup, self.rows.iter().map(line).collect::<Vec<_>>().join("\n"))
    }
}
