//! The last ten minutes of a figure, as a small line.

use std::fmt::Write as _;

use maud::{Html, html};

use super::Context;
use crate::figures::percent;
use crate::history::{History, SAMPLED_US, Sample};
use crate::words::say;

/// What a line shows.
pub(super) struct Line<'a> {
    pub(super) name: &'a str,
    pub(super) unit: &'a str,
    /// The scale reaches at least this value, so that a quiet line lies low.
    pub(super) least: u64,
    pub(super) format: fn(u64) -> String,
    pub(super) of: &'a dyn Fn(&Sample) -> Option<u64>,
}

pub(super) fn sparklines(context: &Context<'_>, history: &History, lines: &[Line<'_>]) -> Html {
    html! {
        section .sparklines data-region aria-label=(context.lang.t("The last ten minutes", "最近十分钟")) {
            @for line in lines { (sparkline(context, history, line)) }
        }
    }
}

/// The line breaks where nothing is known.
fn sparkline(&Context { lang, now_us, .. }: &Context<'_>, history: &History, line: &Line<'_>) -> Html {
    let Line { name, unit, least, format, of } = *line;
    let peak = history.samples.iter().filter_map(of).max().unwrap_or(0);
    let (mut path, mut is_drawing) = (String::new(), false);
    for sample in &history.samples {
        if let Some(value) = of(sample) {
            let x = percent(sample.at_us - (now_us - SAMPLED_US), SAMPLED_US);
            let y = 100.0 - percent(value, peak.max(least));
            let _ =
                if is_drawing { write!(path, "L{x:.1} {y:.0}") } else { write!(path, "M{x:.1} {y:.0}h0") };
        }
        is_drawing = of(sample).is_some();
    }
    let (now, peak) = (history.samples.back().and_then(of), format(peak));
    html! {
        div .card.sparkline {
            h2 { (name) }
            p .value { (now.map_or_else(|| "–".to_owned(), format)) small { (unit) } }
            svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true" {
                path .base d="M0 100H100" {}
                path .line d=(path) {}
            }
            p .ends { span { (lang.t("10 min ago", "10 分钟前")) } span { (say!(lang, "peak {peak}", "峰值 {peak}")) } span { (lang.t("now", "现在")) } }
        }
    }
}
