//! The events: a lane for each node on one time axis, and a list.

use maud::{Html, html};

use super::Context;
use super::parts::{at, badge, columns, needs, pager, text};
use crate::figures::{SECOND, clock, duration, exact_moment, moment, percent};
use crate::history::{History, Span, Spans};
use crate::route::View;
use crate::words::events::describe;
use crate::words::{Lang, Tone};

const ROWS: usize = 100;
/// The newest so many events of a node are marked in its lane.
const MARKS: usize = 200;
const HOUR: i64 = 3_600 * SECOND;
/// A node counts as observed so long after it was last looked at.
const BETWEEN_LOOKS: i64 = 2 * SECOND;

pub(super) fn screen(context: &Context<'_>, history: &History, minutes: u32, before_us: i64) -> Html {
    let Context { lang, cluster, now_us, .. } = *context;
    let earliest = history.observed.values().filter_map(|spans| spans.0.first()).map(|span| span.from).min();
    let length = match minutes {
        0 => earliest
            .map_or(0, |from| now_us.saturating_sub(from).saturating_mul(21) / 20)
            .clamp(60 * SECOND, HOUR),
        _ => i64::from(minutes.min(525_600)) * 60 * SECOND,
    };
    let axis = Span { from: now_us - length, to: now_us };
    html! {
        div .title {
            h1 { (lang.t("Events", "事件")) }
            nav .choice aria-label=(lang.t("Time axis", "时间范围")) {
                @for choice in [0, 10, 60, 1_440] {
                    a href=(View::Events { minutes: choice, before_us: 0 }.href(lang)) aria-current=[(choice == minutes).then_some("true")] {
                        @if choice == 0 { (lang.t("Auto", "自动")) } @else { (duration(lang, u64::from(choice) * 60_000)) }
                    }
                }
            }
        }
        @if cluster.hides_events {
            (needs(lang, "monitor, operator, clearing-operator, security-admin, auditor"))
        } @else {
            (lanes(context, history, axis))
            (list(context, history, minutes, before_us))
        }
    }
}

fn x_of(axis: Span, at_us: i64) -> f64 {
    percent(at_us.saturating_sub(axis.from), axis.to - axis.from)
}

fn boxes(class: &str, axis: Span, spans: &[Span]) -> Html {
    html! {
        @for span in spans.iter().filter(|span| span.to >= axis.from && span.from <= axis.to) {
            @let from = x_of(axis, span.from);
            @let (y, height) = if class == "led" { ("12", "16") } else { ("0", "40") };
            rect class=(class) x=(at(from)) y=(y) width=(at((x_of(axis, span.to) - from).max(0.1))) height=(height) {}
        }
    }
}

/// Round times on the axis, at most six.
fn ticks(axis: Span) -> Vec<i64> {
    let steps = [15, 30, 60, 120, 300, 600, 900, 3_600, 21_600, 86_400].map(|seconds| seconds * SECOND);
    let length = axis.to - axis.from;
    let step = steps.into_iter().find(|step| length / step <= 5).unwrap_or(length / 5);
    (1..=6).map(|number| (axis.from / step + number) * step).filter(|tick| *tick < axis.to).collect()
}

fn lanes(&Context { lang, cluster, .. }: &Context<'_>, history: &History, axis: Span) -> Html {
    let (ticks, drills) = (ticks(axis), history.drills());
    html! {
        section #lanes.card data-region aria-label=(lang.t("Timeline", "时间线")) {
            svg .patterns aria-hidden="true" {
                pattern #hatch width="8" height="8" patternUnits="userSpaceOnUse" patternTransform="rotate(45)" { path d="M4 0v8" {} }
            }
            div .lanes {
                @for node in cluster.views.iter().map(|view| &view.info.name) {
                    @let mut observed = history.observed.get(node).cloned().unwrap_or_else(Spans::default);
                    @let () = observed.0.iter_mut().for_each(|span| span.to = span.to.saturating_add(BETWEEN_LOOKS));
                    strong { (node) }
                    svg .lane aria-hidden="true" {
                        (boxes("drill", axis, &drills.0))
                        (boxes("unseen", axis, &observed.gaps(axis)))
                        @for &tick in &ticks { @let x = at(x_of(axis, tick)); line .grid x1=(x) x2=(x) y1="0" y2="40" {} }
                        (boxes("led", axis, &history.leadership(node).0))
                        (marks(lang, history, node, axis))
                    }
                }
                span .muted { "UTC" }
                svg .axis aria-hidden="true" {
                    @for &tick in ticks.iter().filter(|tick| (4.0..96.0).contains(&x_of(axis, **tick))) {
                        text x=(at(x_of(axis, tick))) y="16" {
                            (if axis.to - axis.from > 24 * HOUR { moment(tick) } else { clock(tick) })
                        }
                    }
                }
            }
            ul .legend {
                li { svg aria-hidden="true" { rect .led width="24" height="16" {} } (lang.t("Leader", "主节点")) }
                li { svg aria-hidden="true" { rect .drill width="24" height="16" {} } (lang.t("Drill", "演练")) }
                li { svg aria-hidden="true" { rect .unseen width="24" height="16" {} } (lang.t("Not observed", "未观测")) }
                @for (tone, word) in [(Tone::Plain, lang.t("Event", "事件")), (Tone::Warn, lang.t("Warning", "告警")), (Tone::Bad, lang.t("Fault", "故障"))] {
                    li { svg aria-hidden="true" { circle class=(tone.class()) cx="16" cy="8" r="5" {} } (word) }
                }
            }
        }
    }
}

/// The worse a mark, the later it is drawn, so that it lies on top.
fn marks(lang: Lang, history: &History, node: &str, axis: Span) -> Html {
    let events = history.events.iter().rev().filter(|event| event.node == node && event.at_us >= axis.from);
    let mut marks: Vec<_> =
        events.take(MARKS).map(|event| (describe(lang, &event.kind), event.at_us)).collect();
    marks.sort_by_key(|((tone, _), _)| *tone);
    html! {
        @for ((tone, kind), at_us) in marks {
            circle class=(tone.class()) cx=(at(x_of(axis, at_us))) cy="20" r="5" { title { (clock(at_us)) " " (kind) } }
        }
    }
}

fn list(
    &Context { lang, cluster, .. }: &Context<'_>,
    history: &History,
    minutes: u32,
    before_us: i64,
) -> Html {
    let merged = history.merged(if before_us == 0 { i64::MAX } else { before_us }, ROWS);
    let has_groups = tercet_proto::views::groups(&cluster.views).len() > 1;
    let names = [
        lang.t("Time", "时间"),
        lang.t("Event", "事件"),
        lang.t("Told by", "报告节点"),
        lang.t("Message", "节点消息"),
    ];
    html! {
        section #events.card data-region aria-label=(lang.t("List of events", "事件列表")) {
            @if merged.is_empty() { p .muted { (lang.t("No event is known.", "暂无事件。")) } } @else {
                table .rows {
                    (columns(&names, &[]))
                    tbody { @for one in &merged {
                        @let (tone, kind) = describe(lang, &one.event.kind);
                        tr {
                            td .tight.muted { (exact_moment(one.event.at_us)) }
                            td .tight { (badge(tone, kind)) }
                            td { (one.nodes.iter().copied().collect::<Vec<_>>().join(" ")) }
                            td .wide lang="en" { @if has_groups { "[" (one.event.group) "] " } (text(&one.event.message)) }
                        }
                    } }
                }
            }
            (pager(lang, [
                (lang.t("Newest", "最新"), (before_us != 0).then_some(View::Events { minutes, before_us: 0 })),
                (lang.t("Older", "更早"), merged.get(ROWS - 1).map(|last| View::Events { minutes, before_us: last.event.at_us })),
            ]))
        }
    }
}
