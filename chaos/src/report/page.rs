//! A run as one self-contained HTML page: the faults, their effect on clients, and the leaders.
//!
//! Invariants: the page refers to nothing outside itself; the drawing's x axis is the workload's time, the same for every row.

use std::ops::Range;

use maud::{Html, html};
use tercet_program::html::page;

use super::{Acknowledgements, Report, Verdict, classes, to_ms};
use crate::history::{History, Places};

/// Width of the drawing, in its own units.
const WIDTH: f64 = 1_000.0;
/// Where the axis begins; the rows' names are to its left.
const LEFT: f64 = 90.0;
/// Height of a bar.
const BAR: f64 = 16.0;
/// Height of the acknowledgements' columns.
const COLUMNS: f64 = 90.0;
/// How many columns there are.
const SLICES: u64 = 200;
/// Longer gaps between acknowledgements are marked, in nanoseconds.
const GAP: u64 = 500_000_000;

const STYLE: &str = "\
main{max-width:70rem}td,th{border:0;padding-block:4px}svg text{font:11px system-ui,sans-serif;fill:#1c2733}\
.fault{fill:#d9822b}.ack{fill:#2f6fb0}.gap{fill:#b3261e;opacity:.15}.grid{stroke:#d5dbe1;stroke-width:1}\
.zone0{fill:#2f6fb0}.zone1{fill:#0a7a3d}.zone2{fill:#8a4fbf}.zone3{fill:#6b7785}.on{fill:#fff !important}";

/// Renders the page.
pub fn render(report: &Report, history: &History) -> String {
    let (colour, word) = match report.verdict {
        Verdict::Pass => ("good", "PASS"),
        Verdict::Violation => ("bad", "VIOLATION"),
    };
    let body = html! {
        h1 { (report.scenario) " " span class=(colour) { (word) } }
        table { @for (name, text) in facts(report) { tr { th { (name) } td { (text) } } } }
        h2 { "Timeline" }
        (Timeline::new(history).draw(report, &history.header.places))
        (faults(report))
        (findings(report))
    };
    page(&format!("{}: {word}", report.scenario), STYLE, &body)
}

fn facts(report: &Report) -> Vec<(&'static str, String)> {
    let mut rows = vec![
        ("seed", report.seed.to_string()),
        ("commit", report.commit.clone()),
        ("nodes", format!("version {}, SHA-256 {}", report.version, report.executable)),
        ("disk", report.disk.clone()),
    ];
    if let Some(judgement) = &report.judgement {
        for (name, counts) in [("appends", judgement.appends), ("reads", judgement.reads)] {
            let text = format!(
                "{} ok, {} refused, {} unknown, of {} in {:.1} s",
                counts.ok, counts.refused, counts.unknown, counts.invoked, report.workload_seconds
            );
            rows.push((name, text));
        }
        let text = format!(
            "{} entries; {} keys acknowledged; of the keys with an unknown outcome, {} were committed and {} were not",
            judgement.final_entries,
            judgement.acknowledged_keys,
            judgement.unknown_present,
            judgement.unknown_absent
        );
        let lost = format!("{} acknowledged keys lost{}", judgement.lost, classes(judgement));
        rows.extend([("final log", text), ("data loss (RPO)", lost)]);
    }
    let rto = format!("{:.0} ms, the longest time without an acknowledgement", report.rto_ms);
    rows.extend([("recovery time (RTO)", rto), ("processes killed", report.kills.to_string())]);
    if !report.proofs.is_empty() {
        let text =
            format!("{} health checks over blackholed links timed out, as expected", report.proofs.len());
        rows.push(("blackholes verified", text));
    }
    rows.extend(report.packets_dropped.map(|packets| ("packets dropped", packets.to_string())));
    rows
}

fn faults(report: &Report) -> Html {
    html! {
        h2 { "Faults" }
        table {
            tr { th { "start" } th { "end" } th { "fault" } th { "recovery time (RTO)" } }
            @for fault in &report.faults {
                tr {
                    td.num { (seconds(fault.span.begin)) }
                    td.num { (fault.span.end.map_or_else(|| "not healed".to_owned(), seconds)) }
                    td { (fault.span.what) }
                    td.num { (format!("{:.0} ms", fault.rto_ms)) }
                }
            }
        }
    }
}

fn findings(report: &Report) -> Html {
    let violations: Vec<_> = report.judgement.iter().flat_map(|judgement| &judgement.violations).collect();
    html! {
        @if !violations.is_empty() || !report.unmet.is_empty() { h2.bad { "Findings" } }
        @for violation in violations { pre { "VIOLATED " (violation.to_string()) } }
        @for unmet in &report.unmet { pre { "NOT MET " (unmet) } }
    }
}

fn seconds(nanoseconds: u64) -> String {
    format!("{:.2} s", to_ms(nanoseconds) / 1e3)
}

struct Timeline {
    acknowledgements: Acknowledgements,
    /// The length of the axis in nanoseconds.
    length: u64,
}

impl Timeline {
    fn new(history: &History) -> Self {
        let acknowledgements = Acknowledgements::of(history);
        let faults = history.faults.iter().map(|fault| fault.end.unwrap_or(fault.begin));
        let length = faults.chain([acknowledgements.end()]).max().unwrap_or(0).max(1);
        Self { acknowledgements, length }
    }

    fn x(&self, t: u64) -> f64 {
        LEFT + (WIDTH - LEFT) * to_ms(t.min(self.length)) / to_ms(self.length)
    }

    fn draw(&self, report: &Report, places: &Places) -> Html {
        let leaders_at = BAR * 1.25;
        let faults_at = leaders_at + BAR * 2.5;
        let columns_at = faults_at + BAR * 1.25 * to_rows(report.faults.len()) + BAR;
        let bottom = columns_at + COLUMNS;
        html! {
            svg viewBox={ "0 0 " (WIDTH) " " (coordinate(bottom + 24.0)) } role="img"
                aria-label="leaders, faults and acknowledgements over time" {
                @for (from, to) in self.acknowledgements.gaps(GAP) {
                    @let title = format!("{:.0} ms without an acknowledgement", to_ms(to - from));
                    (self.bar("gap", from..to, leaders_at..bottom, &title))
                }
                (self.axis(bottom))
                (self.leaders(report, places, leaders_at))
                @for (fault, row) in report.faults.iter().zip(0_u32..) {
                    @let (span, y) = (&fault.span, faults_at + BAR * 1.25 * f64::from(row));
                    (label(y, &format!("fault {}", span.fault)))
                    (self.bar("fault", span.begin..span.end.unwrap_or(self.length), y..y + BAR, &span.what))
                }
                (self.columns(columns_at))
            }
        }
    }

    /// A rectangle over a span of time, wide enough to be seen.
    fn bar(&self, class: &str, time: Range<u64>, y: Range<f64>, title: &str) -> Html {
        let (left, right) = (self.x(time.start), self.x(time.end));
        html! {
            rect class=(class) x=(coordinate(left)) y=(coordinate(y.start)) width=(coordinate((right - left).max(1.0)))
                height=(coordinate(y.end - y.start)) { @if !title.is_empty() { title { (title) } } }
        }
    }

    fn axis(&self, bottom: f64) -> Html {
        const SECOND: u64 = 1_000_000_000;
        let step = [1, 2, 5, 10, 20, 60, 300]
            .into_iter()
            .find(|step| self.length / (step * SECOND) <= 15)
            .unwrap_or(3_600);
        html! {
            @for at in (0..=self.length / SECOND).filter(|at| at % step == 0) {
                @let x = coordinate(self.x(at * SECOND));
                line.grid x1=(x) y1="12" x2=(x) y2=(coordinate(bottom)) {}
                text x=(x) y=(coordinate(bottom + 14.0)) text-anchor="middle" { (at) " s" }
            }
        }
    }

    /// The leaders, coloured by zone. Each bar lasts from when a node was first seen to lead until the next leader was.
    fn leaders(&self, report: &Report, places: &Places, y: f64) -> Html {
        let mut zones: Vec<&str> = places.values().map(|place| place.zone.as_str()).collect();
        zones.sort_unstable();
        zones.dedup();
        let ends = report.leaders.iter().skip(1).map(|next| next.t).chain([self.length]);
        html! {
            (label(y, "leader"))
            @for (leader, end) in report.leaders.iter().zip(ends) {
                @let zone = places.get(&leader.node).map_or("?", |place| place.zone.as_str());
                @let colour = zones.iter().position(|known| *known == zone).unwrap_or(3).min(3);
                @let title = format!("{}, zone {zone}, term {}", leader.node, leader.term);
                (self.bar(&format!("zone{colour}"), leader.t..end, y..y + BAR, &title))
                text.on x=(coordinate(self.x(leader.t) + 3.0)) y=(coordinate(y + 12.0)) { (leader.node) }
            }
        }
    }

    /// Acknowledged appends per slice of time.
    fn columns(&self, top: f64) -> Html {
        let slice = (self.length / SLICES).max(1);
        let counts: Vec<usize> =
            (0..SLICES).map(|at| self.acknowledgements.between(at * slice, (at + 1) * slice)).collect();
        let (most, bottom) = (counts.iter().copied().max().unwrap_or(0).max(1), top + COLUMNS);
        html! {
            (label(top, "acknowledged"))
            (label(top + BAR, &format!("max {:.0}/s", per_second(most, slice))))
            @for (at, count) in (0_u64..).zip(counts).filter(|(_, count)| *count > 0) {
                (self.bar("ack", at * slice..(at + 1) * slice, bottom - COLUMNS * ratio(count, most)..bottom, ""))
            }
        }
    }
}

fn coordinate(value: f64) -> String {
    format!("{value:.1}")
}

fn label(y: f64, text: &str) -> Html {
    html! { text x="0" y=(coordinate(y + 12.0)) { (text) } }
}

#[expect(clippy::cast_precision_loss, reason = "counts of a run are far below 2^52")]
fn ratio(count: usize, most: usize) -> f64 {
    count as f64 / most as f64
}

fn to_rows(count: usize) -> f64 {
    ratio(count, 1)
}

fn per_second(count: usize, slice: u64) -> f64 {
    ratio(count, 1) / (to_ms(slice) / 1e3)
}
