//! The report as one page of HTML that needs nothing else: a picture of each step, the checks, and the verdict.
//!
//! Invariant: every text from a file or a node is escaped.

use std::fmt::Write as _;

use serde_json::Value;

use super::report::{Mark, Report, StepReport};
use tercet_replica::html::{self, escaped};

/// The size of a picture in its own units.
const WIDTH: f64 = 900.0;
const BARS: f64 = 60.0;
const ROW: f64 = 18.0;
const STYLE: &str = "\
table{width:100%}.verdict{font-size:1.2rem;font-weight:600}\
svg text{font:11px system-ui,sans-serif;fill:#1c2733;paint-order:stroke;stroke:#fff;stroke-width:3px}";

/// The page of a report.
pub(super) fn of(report: &Report) -> String {
    let colour = if report.passed() { "good" } else { "bad" };
    let title = format!("Drill {}", report.id);
    let mut page = format!(
        "<h1>{}</h1>\n<p class=\"verdict {colour}\">{}</p>\n",
        escaped(&title),
        escaped(&report.verdict)
    );
    page.push_str(&facts(report));
    for (number, step) in (1..).zip(&report.steps) {
        let waited = step.rto_ms.map_or("clients were not served".into(), |ms| {
            format!("the longest time without an acknowledgement was {ms:.0} ms")
        });
        let _ = write!(
            page,
            "<h2>Step {number}: {}</h2>\n<p>{waited}</p>\n{}",
            escaped(&step.what),
            picture(step)
        );
    }
    page.push_str(&checks(&report.checks));
    html::page(&title, STYLE, &page)
}

fn facts(report: &Report) -> String {
    let probed = report.probed.as_ref().map_or("no client ran".into(), |probed| {
        format!(
            "{} appends to journal {}: {} acknowledged, {} refused, {} unknown, {} acknowledged and missing",
            probed.sent, probed.journal, probed.acknowledged, probed.refused, probed.unknown, probed.missing
        )
    });
    let reached = report.rto_ms.map_or("-".into(), |ms| format!("{ms:.0} ms"));
    let rows = [
        ("cluster", report.cluster_id.clone()),
        ("time", format!("{} to {}", report.begun, report.ended)),
        ("recovery time (RTO)", format!("{reached}; target {}", report.targets.rto)),
        ("the drill's own client (RPO)", format!("{probed}; at most {} may be missing", report.targets.rpo)),
        ("version", report.version.clone()),
    ];
    let rows: String = rows
        .iter()
        .map(|(name, value)| format!("<tr><th>{name}</th><td>{}</td></tr>\n", escaped(value)))
        .collect();
    format!("<table>\n{rows}</table>\n")
}

fn checks(checks: &[Value]) -> String {
    let text = |check: &Value, field: &str| escaped(check[field].as_str().unwrap_or_default());
    let row = |check: &Value| {
        let (class, word) = if check["ok"] == true { ("good", "ok") } else { ("bad", "NO") };
        format!(
            "<tr><td class=\"{class}\">{word}</td><td>{}</td><td>{}</td><td>{}</td></tr>\n",
            text(check, "check"),
            text(check, "found"),
            text(check, "why")
        )
    };
    let rows: String = checks.iter().map(row).collect();
    format!(
        "<h2>Checks before the drill</h2>\n<table>\n<tr><th></th><th>check</th><th>found</th><th>why it matters</th></tr>\n{rows}</table>\n"
    )
}

/// Acknowledgements as bars over the time, with a line for everything that happened.
#[expect(clippy::cast_precision_loss, reason = "a few hundred parts")]
fn picture(step: &StepReport) -> String {
    let shown = &step.acknowledged;
    let span_ms = shown.part_ms * shown.counts.len() as f64;
    let x = |ms: f64| ((ms - shown.from_ms) / span_ms * WIDTH).clamp(0.0, WIDTH);
    let most = f64::from(shown.counts.iter().copied().max().unwrap_or(0).max(1));
    let height = BARS + ROW * (step.marks.len() as f64 + 2.0);
    let mut svg = format!(
        "<svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"acknowledged appends over the time of the step\">\n"
    );
    if let Some((from, to)) = step.gap_ms {
        let (from, to) = (x(from), x(to));
        let _ = writeln!(
            svg,
            "<rect x=\"{from:.1}\" y=\"0\" width=\"{:.1}\" height=\"{BARS}\" fill=\"#f6d5d2\"/>",
            (to - from).max(1.0)
        );
    }
    let width = WIDTH / shown.counts.len().max(1) as f64;
    for (at, count) in shown.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
        // By the square root: after a gap many answers come at once.
        let tall = (f64::from(*count) / most).sqrt() * (BARS - 4.0);
        let _ = writeln!(
            svg,
            "<rect x=\"{:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{tall:.1}\" fill=\"#3b7dba\"/>",
            at as f64 * width,
            BARS - tall,
            (width - 0.5).max(0.5)
        );
    }
    svg.push_str(&line(x(0.0), BARS + ROW, "the step begins"));
    for (row, Mark { at_ms, what, who }) in (2..).zip(&step.marks) {
        let said = if who.is_empty() { String::new() } else { format!(" ({who})") };
        svg.push_str(&line(x(*at_ms), BARS + ROW * f64::from(row), &format!("{at_ms:.0} ms: {what}{said}")));
    }
    svg.push_str("</svg>\n");
    svg
}

/// A line down from the bars to its text, which is on the side with more room.
fn line(x: f64, y: f64, text: &str) -> String {
    let (anchor, at) = if x < WIDTH / 2.0 { ("start", x + 4.0) } else { ("end", x - 4.0) };
    format!(
        "<line x1=\"{x:.1}\" y1=\"0\" x2=\"{x:.1}\" y2=\"{y:.1}\" stroke=\"#1c2733\" stroke-width=\"1\"/>\n\
         <text x=\"{at:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{}</text>\n",
        escaped(text)
    )
}
