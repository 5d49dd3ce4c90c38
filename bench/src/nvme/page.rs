//! The page of a run: what the machine carries, for everybody; then every figure beside its floor, for those who want to know more.
//!
//! Invariants: the page is a pure function of the run's value; it loads nothing and needs no scripts; every plot has its numbers as a
//! table, too.

mod answers;
pub(super) mod parts;
mod sections;

use maud::{Html, html};
use tercet_program::html::page;

use super::disturbed;
use super::run::{Outcome, Run, State, Step};
use crate::preflight::{Finding, Level};
use parts::{Verdict, details, list, table, verdict};

pub(super) const STYLE: &str = "\
h2{border-top:1px solid var(--line);padding-top:24px}h3{font-size:1rem;margin:1.5rem 0 .3rem}\
.verdict{font-size:1.15rem;font-weight:600}.wide{overflow-x:auto}li,p{overflow-wrap:anywhere}td{overflow-wrap:break-word}td.num{white-space:nowrap}\
figure{margin:1rem 0;max-width:36rem}.beside{display:grid;gap:0 1.5rem;grid-template-columns:repeat(auto-fit,minmax(min(100%,20rem),1fr))}figcaption,.small{font-size:.85rem;color:var(--muted)}\
.disturbed{font-size:13px;padding:8px 16px;border-left:4px solid var(--amber);border-radius:8px;background:var(--amber-soft);color:var(--amber)}\
details{margin:.5rem 0}summary{cursor:pointer;color:var(--blue)}\
code{overflow-wrap:anywhere;background:var(--page);padding:.1em .3em}\
@media(max-width:40rem){td,th{padding-right:.6rem;font-size:.9rem}}\
@media print{details>*{display:block}details::details-content{content-visibility:visible;display:block}h2,figure,tr{break-inside:avoid}}";

const READING: [&str; 5] = [
    "p50 is the median latency. p99 is the 99th percentile: 1 % of the requests took longer.",
    "All five nodes and the clients ran on this one machine, and shared its cores. On machines of their own, nodes reach a higher throughput; long links between zones add a round trip to the latency.",
    "Nodes and clients did not use TLS. A cluster over several machines uses TLS, which takes more CPU time. To see how much: tercet-bench cluster --tls on,off",
    "A payment is one debit and one credit with a random key and 256 bytes of text. It counts when it is on disk in two zones.",
    "A payment is also called an entry, and a request an append. It has one payment, or a batch of them.",
];

/// The page.
pub(super) fn of(run: &Run) -> String {
    let title = "Benchmark of this machine";
    let disturbed = disturbed::steps(run);
    let body = html! {
        h1 { (title) }
        @for (found, answer) in answers::summary(run) { (verdict(found, &answer)) }
        (state(run))
        @if !disturbed.is_empty() {
            div.disturbed {
                p {
                    b { "Disturbed:" } " the machine can reach a higher throughput and a lower latency than these steps show. "
                    "Repeat each with the command in its section."
                }
                (list(&disturbed))
            }
        }
        p { "Tercet " (run.version) " on " (run.machine.to_string()) ". Measured on " (run.begun) " in " (super::minutes(run.seconds)) "." }
        (answers::all(run))
        (plots(run))
        (warnings(run))
        h2 { "The machine" }
        (details(&format!("{} checks", run.findings.len()), &checks(&run.findings)))
        (floors(run))
        @for step in &run.steps { (section(run, step)) }
        h2 { "How to read this page" }
        (list(&READING))
    };
    page(title, STYLE, &body)
}

/// The answers with which the page begins and what disturbed them, as lines for a terminal.
pub(super) fn main_figures(run: &Run) -> Vec<String> {
    let answers = answers::summary(run).into_iter().map(|(_, answer)| answer);
    let disturbed = disturbed::steps(run);
    answers.chain((!disturbed.is_empty()).then(|| format!("Disturbed: {}", disturbed.join(" ")))).collect()
}

/// What is missing, and why.
fn state(run: &Run) -> Html {
    let missing: Vec<String> = run.steps.iter().filter_map(missing).collect();
    let why = match run.state {
        State::Ended if missing.is_empty() => return Html::default(),
        State::Ended => "Not everything could be measured.",
        State::Interrupted => "The run was interrupted. This is what it had found until then.",
        State::Running => {
            "The run was still going on when this page was written. If it does not go on, it was killed."
        }
    };
    html! { (verdict(Verdict::Bad, why)) p { "Missing:" } (list(&missing)) }
}

/// The first plot of each step.
fn plots(run: &Run) -> Html {
    let plot = |step: &Step| {
        let Outcome::Measured(measured) = &step.outcome else { return None };
        let figure = parts::first_figure(sections::of(run, step.kind, &measured.figures))?;
        Some(html! { div { h3 { (step.kind.title()) } (figure) } })
    };
    let plots: Vec<Html> = run.steps.iter().filter_map(plot).collect();
    html! {
        @if !plots.is_empty() {
            h2 { "The main plots" }
            @if let Some(why) = run.void() { (verdict(Verdict::Bad, &format!("These plots do not count. {why}"))) }
            div.beside { @for plot in plots { (plot) } }
        }
    }
}

fn missing(step: &Step) -> Option<String> {
    let why = match &step.outcome {
        Outcome::Measured(measured) => format!("incomplete: {}", measured.failure.as_ref()?),
        Outcome::Waiting => "not begun".to_owned(),
        Outcome::Running => "begun, not finished".to_owned(),
        Outcome::Interrupted => "interrupted".to_owned(),
        Outcome::Failed(why) => format!("failed: {why}"),
    };
    Some(format!("{}: {why}", step.kind.title()))
}

fn warnings(run: &Run) -> Html {
    let of = |finding: &Finding| format!("{}: {}. {}", finding.what, finding.found, finding.why);
    let found = run.findings.iter().filter(|finding| finding.level >= Level::Warning).map(of);
    let busy = (!disturbed::steps(run).is_empty())
        .then(|| "The machine was not steady during the steps that the top of this page lists.".to_owned());
    let all: Vec<String> = found.chain(run.less.iter().cloned()).chain(busy).collect();
    html! {
        h2 { "What may make these figures better or worse than in production?" }
        @if all.is_empty() { p { "Nothing was found." } } @else { (list(&all)) }
    }
}

pub(super) fn checks(findings: &[Finding]) -> Html {
    let rows: Vec<Vec<String>> = findings
        .iter()
        .map(|finding| {
            let level = match finding.level {
                Level::Fine => "fine",
                Level::Note => "note",
                Level::Warning | Level::Void => "WARNING",
            };
            vec![finding.what.clone(), level.to_owned(), finding.found.clone(), finding.why.clone()]
        })
        .collect();
    table(&["checked", "", "found", "why it matters"], &rows)
}

/// The medians beside what the disk needs.
fn floors(run: &Run) -> Html {
    let rows = sections::ratios(run);
    html! {
        @if !rows.is_empty() {
            h2 { "Latency against the disk baseline" }
            p {
                "The floor is the baseline: one small durable write on this disk, without Tercet, measured just before the step. A payment needs at least one such write, and a round trip to another zone. Steps during which the machine was not steady are left out."
            }
            (table(&["", "p50 latency", "floor", "ratio to the floor"], &rows))
        }
    }
}

fn section(run: &Run, step: &Step) -> Html {
    html! {
        h2 { (step.kind.title()) }
        @if let Outcome::Measured(measured) = &step.outcome {
            @if let Some(why) = &measured.failure { (verdict(Verdict::Bad, &format!("Incomplete: {why}."))) }
            (sections::of(run, step.kind, &measured.figures))
            p {
                (format!(
                    "It took {:.0} s. Meanwhile other processes used {:.0} % of the CPU, and the hypervisor took {:.0} %.",
                    measured.seconds, measured.neighbours.others_percent, measured.neighbours.steal_percent
                ))
            }
        } @else {
            p { (missing(step).unwrap_or_default()) }
        }
        p.small { "To repeat it: " code { (step.command) } }
    }
}

#[cfg(test)]
mod tests {
    use super::super::run::{Asked, FORMAT, Figures, Kind, Measured};
    use super::*;
    use crate::failover::cluster::Fault;
    use crate::failover::report::{Report as Failover, Round};
    use crate::figures::{CaseFigures, Floor, Latency};
    use crate::neighbours::Neighbours;
    use crate::report::Report;

    fn latency(p50_us: f64, p99_us: f64) -> Latency {
        Latency { count: 1_000, p50_us, p99_us, p999_us: p99_us * 2.0, max_us: p99_us * 3.0 }
    }

    fn floor(p50_us: f64) -> Floor {
        Floor { name: "one durable 4 KiB write".into(), seconds: 1.0, latency: latency(p50_us, 200.0) }
    }

    fn case(due: f64, p99_us: f64, too_high: Option<&str>) -> CaseFigures {
        let too_high = too_high.map(str::to_owned);
        CaseFigures { too_high, ..CaseFigures::of_open_loop(due, latency(p99_us / 4.0, p99_us)) }
    }

    fn sweep(cases: Vec<CaseFigures>, floor_us: f64, (others_percent, steal_percent): (f64, f64)) -> Outcome {
        Outcome::Measured(Box::new(Measured {
            seconds: 30.0,
            floor: floor(floor_us),
            neighbours: Neighbours { others_percent, steal_percent, throttled_percent: 0.0 },
            figures: Figures::Sweep(Report::of_cases(cases)),
            failure: None,
        }))
    }

    fn run(state: State, outcomes: Vec<(Kind, Outcome)>) -> Run {
        let step =
            |(kind, outcome)| Step { kind, command: "tercet-bench x".into(), planned_seconds: 30.0, outcome };
        Run {
            format: FORMAT.into(),
            version: "0.1.0".into(),
            begun: "2026-12-24T03:00:00Z".into(),
            command: "tercet-bench nvme".into(),
            asked: Asked { per_second: 20_000.0, p99_ms: 30.0 },
            state,
            seconds: 30.0,
            machine: Report::of_cases(Vec::new()).machine,
            findings: vec![Finding {
                what: "file system".into(),
                found: "ext4".into(),
                level: Level::Warning,
                why: "It is old.".into(),
            }],
            less: Vec::new(),
            steps: outcomes.into_iter().map(step).collect(),
        }
    }

    #[test]
    fn the_page_stands_alone_and_has_the_figures_of_the_json() {
        let cases = vec![
            case(10_000.0, 8_410.0, None),
            case(20_000.0, 12_300.0, None),
            case(40_000.0, 90_000.0, Some("p99 is above 30 ms")),
        ];
        let run = run(State::Ended, vec![(Kind::Sweep, sweep(cases, 80.0, (2.0, 0.5)))]);
        let page = of(&run);
        for expected in [
            "within 30 ms: yes, within 12.3 ms",
            "measured for 3 s",
            "8.41 ms",
            "90.0 ms",
            "<td>no</td>",
            "ext4",
        ] {
            assert!(page.contains(expected), "{expected}");
        }
        for outside in ["http:", "https:", "src=", "url(", "<script", "<fast>"] {
            assert!(!page.contains(outside), "{outside}");
        }
        let again: Run = serde_json::from_str(&serde_json::to_string(&run).unwrap()).unwrap();
        assert_eq!(of(&again), page, "the JSON is the same run");
    }

    /// Regression: a reader of the first line saw a green "yes" for a disk in memory, where /tmp is on many systems. When that was gone,
    /// the sentences below it still said what the machine carries.
    #[test]
    fn a_disk_in_memory_carries_nothing() {
        let page = |level, first_error: Option<&str>| {
            let rate = || case(20_000.0, 12_300.0, None);
            let Outcome::Measured(mut batches) = sweep(Vec::new(), 80.0, (2.0, 0.5)) else { unreachable!() };
            let batch = CaseFigures { first_error: first_error.map(str::to_owned), ..rate() };
            batches.figures = Figures::Cluster(Report::of_cases(vec![batch]));
            let rates = sweep(vec![rate()], 80.0, (2.0, 0.5));
            let steps = vec![(Kind::Sweep, rates), (Kind::Growth, Outcome::Measured(batches))];
            let mut run = run(State::Ended, steps);
            run.findings[0].level = level;
            of(&run)
        };
        let good = [
            "verdict good\">20,000 payments a second",
            "It sustains 20,000 a second",
            "the machine sustains",
        ];
        let said = |page: &str| good.map(|words| page.contains(words));
        assert_eq!(said(&page(Level::Warning, None)), [true; 3]);
        assert_eq!(said(&page(Level::Warning, Some("DISK_FULL"))), [true, true, false]);
        let void = page(Level::Void, None);
        assert_eq!(said(&void), [false; 3]);
        assert!(void.contains("within 30 ms: not shown. It is old."), "the reason is the finding's");
        assert!(!void.contains("verdict good"));
        assert!(void.contains("These figures do not count. It is old."));
    }

    #[test]
    fn what_is_missing_is_named_with_its_reason() {
        let run = run(
            State::Running,
            vec![
                (Kind::Sweep, Outcome::Failed("the disk is <full>".into())),
                (Kind::Failover, Outcome::Running),
                (Kind::Log, Outcome::Waiting),
            ],
        );
        let page = of(&run);
        for expected in [
            "it was killed",
            "Rising rates of payments: failed: the disk is &lt;full&gt;",
            "Loss of a zone: begun, not finished",
            "The log alone: not begun",
            "This has not been measured.",
        ] {
            assert!(page.contains(expected), "{expected}");
        }
    }

    /// Regression: one loss that could not be measured threw away all before it, also entries that were found to be lost. Later the page
    /// named them, but the command ended as if all was well.
    #[test]
    fn a_step_that_fails_late_keeps_its_figures_and_is_no_good_answer() {
        let run = |lost| {
            let round = Round {
                kind: Fault::Kill,
                zone: "a".into(),
                leader: "a1".into(),
                new_leader: "b1".into(),
                gap_ms: 120.0,
                elected_ms: None,
                acknowledged: 500,
                lost,
            };
            let Outcome::Measured(mut measured) = sweep(Vec::new(), 80.0, (0.0, 0.0)) else { unreachable!() };
            let machine = Report::of_cases(Vec::new()).machine;
            let (timing, rounds) = (String::new(), vec![round]);
            measured.figures = Figures::Failover(Failover { machine, timing, failed_requests: 0, rounds });
            measured.failure = Some("the client has not been answered for 120s".into());
            run(State::Ended, vec![(Kind::Failover, Outcome::Measured(measured))])
        };
        let good = of(&run(0));
        for expected in ["120 ms at most", "Loss of a zone: incomplete: the client has not been answered"] {
            assert!(good.contains(expected), "{expected}");
        }
        assert!(!good.contains("verdict good"));
        let said = main_figures(&run(3)).join("\n");
        for expected in ["clients wait 120 ms at most.", "Was anything lost? Yes: 3 of 500", "ended early"] {
            assert!(said.contains(expected), "{said}");
        }
        assert!(of(&run(3)).contains("verdict bad\">Yes: 3 of 500"));
        let error = |lost| super::super::conclusion(&run(lost), Ok(())).unwrap_err().to_string();
        assert_eq!(error(3), "3 of 500 acknowledged payments were lost");
        assert!(error(0).starts_with("1 of 1 steps are missing"));
    }

    #[test]
    fn a_disturbed_step_is_marked() {
        let cases = || vec![case(20_000.0, 50_000.0, Some("p99 is above 30 ms"))];
        let steps = [(80.0, (2.0, 0.0)), (82.0, (40.0, 0.0)), (200.0, (2.0, 0.0)), (81.0, (2.0, 3.0))];
        let run =
            run(State::Ended, steps.map(|(us, others)| (Kind::Sweep, sweep(cases(), us, others))).into());
        let page = of(&run);
        assert_eq!(page.to_lowercase().matches(">disturbed").count(), 1);
        assert_eq!(page.matches("<li>Rising rates of payments: ").count(), 3);
        assert_eq!(main_figures(&run).concat().matches("Disturbed").count(), 1);
        assert!(page.contains("other processes used 40 % of the CPU."));
        assert!(page.contains("the disk needed 200 us"));
        assert!(page.contains("the hypervisor took 3 % of the CPU, and its pauses"));
        assert!(page.contains("within 30 ms: no, it took 50.0 ms"));
    }

    #[test]
    fn the_page_and_the_terminal_begin_with_the_answer() {
        let answer = "20,000 payments a second with a p99 latency within 30 ms: yes, within 12.0 ms.";
        for (others_percent, is_marked) in [(2.0, false), (40.0, true)] {
            let outcome = sweep(vec![case(20_000.0, 12_000.0, None)], 80.0, (others_percent, 0.0));
            let run = run(State::Ended, vec![(Kind::Sweep, outcome)]);
            let (page, said) = (of(&run), main_figures(&run));
            assert!(page.contains(&format!("</h1><p class=\"verdict good\">{answer}</p>")), "{page}");
            let (top, rest) = page.split_once("<h2>").unwrap();
            assert!(!top.contains("<figure>") && rest.contains("<figure>"));
            assert_eq!(top.contains("Disturbed"), is_marked);
            assert!(!rest.to_lowercase().contains("disturbed"));
            assert_eq!(
                said[..2],
                [answer, "It sustains 20,000 a second or more: higher rates were not tried."]
            );
            assert_eq!(said.last().unwrap().contains("other processes used 40 %"), is_marked);
        }
    }

    /// Regression: "no" was said for 20,000 when nothing above 2,500 had been measured, on a machine that others used.
    #[test]
    fn the_answer_rests_on_the_rate_that_was_asked_for() {
        let late = || case(20_000.0, 50_000.0, Some("p99 is above 30 ms"));
        let slow = CaseFigures { entries_per_second: 9_000.0, ..late() };
        let failed = case(20_000.0, 12_000.0, Some("1 requests failed"));
        let refused = CaseFigures { failed: 7, first_error: Some("DISK_FULL".into()), ..slow.clone() };
        let rows = [
            (vec![case(20_000.0, 12_000.0, None)], 40.0, "yes, within 12.0 ms"),
            // Regression: a full disk was taken for a slow machine, and nothing on the page told the two apart.
            (vec![refused], 0.0, "9,000 a second were answered. 7 requests failed, the first: DISK_FULL"),
            // A repetition without a failure counts, even if it was slower.
            (vec![failed, case(20_000.0, 13_000.0, None)], 0.0, "yes, within 13.0 ms"),
            (vec![late()], 0.0, "no, it took 50.0 ms"),
            (vec![late()], 40.0, "not shown. It took 50.0 ms, but meanwhile other processes used 40 %"),
            (vec![slow], 40.0, "no, only 9,000 a second were answered"),
            (vec![case(2_500.0, 50_000.0, Some("p99 is above 30 ms"))], 0.0, "this rate was not measured"),
        ];
        for (cases, others_percent, expected) in rows {
            let outcome = sweep(cases, 80.0, (others_percent, 0.0));
            let page = of(&run(State::Ended, vec![(Kind::Sweep, outcome)]));
            assert!(page.contains(expected), "{expected}");
        }
    }
}
