//! The report as one page of HTML that needs nothing else: the verdict, a picture of each step, and the checks.
//!
//! Invariants: every text from a file or a node is escaped; any report gives a page, because the console renders files that it has found.

use std::fmt::Write as _;

use jiff::Timestamp;
use maud::{Html, html};
use serde_json::Value;
use tercet_program::html::page;
use tercet_proto::money::format_count;

use crate::external::{IS_EXTERNAL, TakenOver, Witnessed};
use crate::report::{Mark, Report, StepReport};
pub(crate) use crate::span::duration;
use crate::untested::NotTested;

/// A picture's heights in pixels: where its bars begin below the marks' numbers, and its time axis. Widths are in percent.
const TOP: f64 = 56.0;
const AXIS: f64 = 152.0;
pub(crate) const STYLE: &str = "\
table{width:100%}td{overflow-wrap:anywhere}td:first-child,td.num{width:1%;white-space:nowrap}\
.verdict{padding:16px 24px;border-radius:8px;font-size:20px;font-weight:700;background:var(--blue-soft)}.verdict.bad{background:var(--red-soft)}\
.verdict::first-letter{text-transform:uppercase}\
dl{display:grid;grid-template-columns:repeat(auto-fit,minmax(176px,1fr));gap:16px;margin:24px 0}dt,small{color:var(--muted);font-size:13px}\
dd{margin:0;font-size:24px;font-weight:600;line-height:32px}small{display:block;font-weight:400;line-height:20px}\
svg{display:block;height:200px;overflow:visible;font-size:12px;text-anchor:middle;fill:var(--muted)}svg line{stroke:var(--muted)}\
.acks{fill:var(--blue)}.gap{fill:var(--red);opacity:.15}circle{fill:var(--ink);stroke:var(--card)}.number{fill:var(--card);font-weight:600}\
figure{margin:16px 0;break-inside:avoid}figcaption{color:var(--muted);font-size:13px}\
@media(max-width:40rem){.checks tr{display:block;padding:8px 0;border-bottom:1px solid var(--line)}\
.checks td{display:block;padding:0;border:0}.checks tr:first-child{display:none}}";

/// The page of a report.
pub(crate) fn render(report: &Report) -> String {
    let body = html! {
        h1 { "Drill " (report.drill) }
        (verdict(&report.verdict_in_words(), report.passed(), report.reservation().is_some(), &report.not_tested))
        @if report.salvage.iter().any(|one| one.history.is_some()) {
            p { "This page shows salvage as it stood when the drill ended. " code { "tercet drill verify" } " shows it as it stands now." }
        }
        (figures(report))
        (facts(report))
        @if let Some(takeover) = &report.takeover { (loss(takeover)) }
        @for (number, step) in (1_u32..).zip(&report.steps) {
            h2 { "Step " (number) ": " (step.what) }
            p {
                "It began " (duration(step.from_ms)) " into the drill. "
                @match step.rto_ms {
                    Some(ms) => { "The longest time without an acknowledgement was " (duration(ms)) "." }
                    None => { "Clients were not served." }
                }
            }
            @if let Some(leadership) = &step.leadership {
                p { "The leader of group " (leadership.group) ", which has the client's journal: " (leadership.to_string()) "." }
            }
            @if let Some(why) = &step.rto_not_tested { p { "This step did not test the RTO target: " (why) "." } }
            (Html::from_already_escaped(picture(step)))
            (marks(step))
            @if let Some(seen) = &step.external { (external(seen)) }
        }
        h2 { "Checks before the drill" }
        (check_table(&report.checks))
    };
    page(&format!("Drill {}", report.id), STYLE, &body)
}

/// The banner with the verdict and the targets that were not tested.
pub(crate) fn verdict(text: &str, has_passed: bool, has_reservation: bool, not_tested: &NotTested) -> Html {
    let is_qualified = has_passed && (has_reservation || !not_tested.is_empty());
    let amber = is_qualified.then_some("color:var(--amber);background:var(--amber-soft)");
    html! {
        p class={ "verdict " (if has_passed { "good" } else { "bad" }) } style=[amber] {
            (text)
            @for sentence in not_tested.sentences() { " " small { (sentence) } }
        }
    }
}

/// When the drill began, and how long it took.
pub(crate) fn when(begun: &str, ended: &str) -> String {
    let readable = || {
        let [begun, ended] = [begun, ended].map(|text| text.parse::<Timestamp>().ok());
        let shown = begun?.strftime("%-d %B %Y, %T UTC");
        Some(format!("{shown}, for {}", duration(ended?.duration_since(begun?).as_secs_f64() * 1e3)))
    };
    readable().unwrap_or_else(|| format!("{begun} to {ended}"))
}

pub(crate) fn figure(name: &str, value: Option<String>, note: &str) -> Html {
    html! { div { dt { (name) } dd { (value.as_deref().unwrap_or("-")) small { (note) } } } }
}

/// The note below a figure that has a target.
pub(crate) fn target(limit: &str, is_tested: bool) -> String {
    format!("target: at most {limit}{}", if is_tested { "" } else { " (not tested)" })
}

/// What was reached, beside the targets.
fn figures(report: &Report) -> Html {
    let (probed, targets) = (report.probed.as_ref(), report.targets);
    let (rto, rpo) = (duration(targets.rto.0.as_secs_f64() * 1e3), format_count(targets.rpo));
    let sent =
        probed.map_or("no client ran".into(), |probed| format!("of {} sent", format_count(probed.sent)));
    let figures = [
        figure(
            "Recovery time (RTO)",
            report.rto_ms.map(duration),
            &target(&rto, report.not_tested.rto.is_none()),
        ),
        figure(
            "Missing entries (RPO)",
            probed.map(|one| format_count(one.missing)),
            &target(&rpo, report.not_tested.rpo.is_none()),
        ),
        figure("Acknowledged appends", probed.map(|one| format_count(one.acknowledged)), &sent),
    ];
    html! { dl { @for figure in figures { (figure) } } }
}

fn facts(report: &Report) -> Html {
    let probed = report.probed.as_ref().map_or("none ran".into(), |probed| {
        let [refused, unknown] = [probed.refused, probed.unknown].map(format_count);
        format!("appended to journal {}: {refused} refused, {unknown} unknown", probed.journal)
    });
    let mut rows = vec![("Time", when(&report.begun, &report.ended)), ("Client", probed)];
    rows.extend(report.audit_facts());
    rows.extend([("Version", report.version.clone()), ("Record", report.id.clone())]);
    fact_table(&rows)
}

/// What a takeover has given up.
fn loss(takeover: &TakenOver) -> Html {
    html! {
        h2 { "What was lost" }
        p { (takeover.statement()) }
        p { "The position certificate says of all clients' entries:" }
        ul { @for line in &takeover.certificate { li { (line) } } }
    }
}

/// The stages of an external fault, and the latency around it.
fn external(seen: &Witnessed) -> Html {
    html! {
        p { (IS_EXTERNAL) " The step names " (seen.nodes.join(", ")) "." }
        (number_table(&Witnessed::STAGES, &seen.stage_rows()))
        (number_table(&Witnessed::LATENCY, &seen.latency_rows()))
        p { small {
            "Appends of class city, by a client on the drill's machine that follows the leader. "
            "The fault counts from its beginning until its last stage has ended."
        } }
    }
}

/// A column of names, and columns of numbers. Nothing without a row.
fn number_table(header: &[&str], rows: &[Vec<String>]) -> Html {
    let class = |column: usize| (column > 0).then_some("num");
    html! {
        @if !rows.is_empty() {
            table {
                tr { @for (column, name) in header.iter().enumerate() { th class=[class(column)] { (name) } } }
                @for row in rows {
                    tr { @for (column, cell) in row.iter().enumerate() { td class=[class(column)] { (cell) } } }
                }
            }
        }
    }
}

pub(crate) fn fact_table(rows: &[(&str, String)]) -> Html {
    html! { table { @for (name, value) in rows { tr { th { (name) } td { (value) } } } } }
}

pub(crate) fn check_table(checks: &[Value]) -> Html {
    html! {
        table .checks {
            tr { th { "result" } th { "check" } th { "found" } th { "why it matters" } }
            @for check in checks {
                tr {
                    @if check["ok"] == true { td .good { "ok" } } @else { td .bad { "NO" } }
                    @for field in ["check", "found", "why"] { td { (check[field].as_str().unwrap_or_default()) } }
                }
            }
        }
    }
}

/// Round times between two others, at most seven.
fn ticks(from_ms: f64, to_ms: f64) -> Vec<f64> {
    let least = (to_ms - from_ms) / 6.0;
    let power = 10_f64.powf(least.log10().floor());
    let step = [1.0, 2.0, 5.0].map(|factor| factor * power).into_iter().find(|step| *step >= least);
    let step = step.unwrap_or(10.0 * power);
    (0..7)
        .map(|number| ((from_ms / step).ceil() + f64::from(number)) * step)
        .filter(|ms| *ms <= to_ms)
        .collect()
}

/// Acknowledgements as bars over the time, with a numbered line for everything that happened. It contains none of the report's texts.
#[expect(clippy::cast_precision_loss, reason = "a few hundred parts")]
fn picture(step: &StepReport) -> String {
    let shown = &step.acknowledged;
    let span_ms = shown.part_ms * shown.counts.len() as f64;
    let x = |ms: f64| ((ms - shown.from_ms) / span_ms * 100.0).clamp(0.0, 100.0);
    let most = shown.counts.iter().copied().max().unwrap_or(0);
    let mut svg =
        String::from("<svg role=\"img\" aria-label=\"acknowledged appends over the time of the step\">\n");
    let mut rect = |class: &str, from: f64, width: f64, height: f64| {
        let y = AXIS - height;
        let _ = writeln!(
            svg,
            "<rect class=\"{class}\" x=\"{from:.2}%\" y=\"{y:.1}\" width=\"{width:.2}%\" height=\"{height:.1}\"/>"
        );
    };
    if let Some((from, to)) = step.gap_ms {
        rect("gap", x(from), (x(to) - x(from)).max(0.1), AXIS - TOP);
    }
    let width = 100.0 / shown.counts.len().max(1) as f64;
    for (at, count) in shown.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
        // By the square root: after a gap many answers come at once.
        rect(
            "acks",
            at as f64 * width,
            width * 0.8,
            (f64::from(*count) / f64::from(most)).sqrt() * (AXIS - TOP),
        );
    }
    let line = |x: f64, from: f64, to: f64| {
        format!("<line x1=\"{x:.2}%\" x2=\"{x:.2}%\" y1=\"{from}\" y2=\"{to}\"/>")
    };
    let _ = writeln!(svg, "<line x2=\"100%\" y1=\"{AXIS}\" y2=\"{AXIS}\"/>");
    for ms in ticks(shown.from_ms, shown.from_ms + span_ms) {
        // Adding zero turns -0 into 0.
        let (at, seconds) = (x(ms), ms / 1e3 + 0.0);
        let _ = writeln!(
            svg,
            "{}<text x=\"{at:.2}%\" y=\"{}\">{seconds} s</text>",
            line(at, AXIS, AXIS + 5.0),
            AXIS + 20.0
        );
    }
    let _ = writeln!(svg, "<text x=\"50%\" y=\"{}\">time since the step began</text>", AXIS + 42.0);
    // Neighbours stand at different heights, because they may be milliseconds apart.
    let placed = || {
        (1..)
            .zip(&step.marks)
            .map(|(number, mark)| (number, x(mark.at_ms), 9.0 + 18.0 * f64::from((number - 1) % 3)))
    };
    svg.extend(placed().map(|(_, at, y)| line(at, y, AXIS)));
    for (number, at, y) in placed() {
        let _ = writeln!(
            svg,
            "<circle cx=\"{at:.2}%\" cy=\"{y}\" r=\"9\"/><text class=\"number\" x=\"{at:.2}%\" y=\"{}\">{number}</text>",
            y + 4.0
        );
    }
    format!(
        "<figure>{svg}</svg><figcaption>Bars: acknowledged appends in each {}, on a square-root scale up to {most}.{}\
         </figcaption></figure>\n",
        duration(shown.part_ms),
        shading(step)
    )
}

/// The part of a picture's caption that explains its shaded area.
fn shading(step: &StepReport) -> String {
    match step.gap_ms {
        // An older report keeps the caption of its release.
        _ if step.leadership.is_none() => " Shaded: the longest time without one.".into(),
        None => String::new(),
        Some((from, to)) => format!(
            " Shaded: the longest time without one, which lasted {} and ended {} into the step.",
            duration(to - from),
            duration(to)
        ),
    }
}

/// What the numbers in a step's picture stand for.
fn marks(step: &StepReport) -> Html {
    html! {
        @if !step.marks.is_empty() {
            table {
                tr { th { "no." } th .num { "after" } th { "what happened" } }
                @for (number, Mark { at_ms, what, who }) in (1_u32..).zip(&step.marks) {
                    tr { td { (number) } td .num { (duration(*at_ms)) } td { (label(what)) small { (who) } } }
                }
            }
        }
    }
}

/// An event of the timeline, for people. The report's JSON keeps the name that programs know.
fn label(event: &str) -> &str {
    if event == "its first entry is placed" { "the new leader accepts writes" } else { event }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_readable() {
        let shown = [349.6, 2_454.0, 10_000.0, 185_000.0].map(duration);
        assert_eq!(shown, ["350 ms", "2.45 s", "10 s", "3 min 5 s"]);
    }

    #[test]
    fn the_axis_has_round_times_whatever_a_file_says() {
        assert_eq!(ticks(-500.0, 1_400.0), [-500.0, 0.0, 500.0, 1_000.0]);
        assert_eq!(ticks(-500.0, 10_500.0), [0.0, 2_000.0, 4_000.0, 6_000.0, 8_000.0, 10_000.0]);
        for to_ms in [-1.0, 0.0, f64::INFINITY, f64::NAN] {
            assert!(ticks(0.0, to_ms).len() <= 7);
        }
    }
}
