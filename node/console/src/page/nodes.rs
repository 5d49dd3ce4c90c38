//! The table of the nodes' latencies and disks, and the page of one node.

use maud::{Html, html};
use tercet_health::{Class, Service, Verdict};
use tercet_proto::money::format_count;
use tercet_proto::v1;
use tercet_proto::views::{self, NodeView};

use super::parts::{badge, bar, columns, fact, figure, link, notice, text};
use super::sparklines::{Line, sparklines};
use super::{Context, map};
use crate::figures::{SECOND, bytes, duration, exact_moment, milliseconds, moment, percent};
use crate::health::Health;
use crate::history::{History, NodeSample, Sample};
use crate::words::events::describe;
use crate::words::{Lang, Tone, say};

const EVENTS: usize = 10;
/// A disk is nearly full if less than this part of it is left for appends.
const LOW_PERCENT: f64 = 10.0;

fn or_dash(value: Option<String>) -> String {
    value.unwrap_or_else(|| "–".to_owned())
}

/// The median and the 99th percentile of the appends that clients have sent to a node.
fn latencies(&Context { now_us, .. }: &Context<'_>, history: &History, node: &str) -> [String; 2] {
    let recent = history.latencies.get(node).map(|window| window.recent(now_us)).unwrap_or_default();
    [50, 99].map(|percent| or_dash(recent.percentile_us(percent).map(|us| milliseconds(us) + " ms")))
}

fn disk(lang: Lang, view: &NodeView) -> Html {
    let Some(space) = view.status.as_ref().ok().and_then(|status| status.disk_space) else {
        return html! { "–" };
    };
    let usable = space.free_bytes.saturating_sub(space.reserve_bytes);
    let (tone, word) = match percent(usable, space.total_bytes) {
        _ if usable == 0 => (Tone::Bad, Some(lang.t("Full", "已满"))),
        left if left < LOW_PERCENT => (Tone::Warn, Some(lang.t("Nearly full", "即将写满"))),
        _ => (Tone::Good, None),
    };
    let (free, total) = (bytes(space.free_bytes), bytes(space.total_bytes));
    html! {
        span { (say!(lang, "{free} free of {total}", "可用 {free}，共 {total}")) @if let Some(word) = word { " " (badge(tone, word)) } }
        (bar(tone, 100.0 - percent(space.free_bytes, space.total_bytes)))
    }
}

pub(super) fn table(context: &Context<'_>, history: &History) -> Html {
    let Context { lang, cluster, .. } = *context;
    let names = [lang.t("Node", "节点"), lang.t("Disk space", "磁盘空间")];
    let figures = [lang.t("Latency p50", "时延 p50"), lang.t("Latency p99", "时延 p99")];
    html! {
        @if cluster.views.iter().any(|view| view.status.is_ok()) {
            section #nodes.card data-region {
                h2 { (lang.t("Nodes", "节点")) }
                table .rows {
                    (columns(&names, &figures))
                    tbody { @for view in map::shown(&cluster.views) {
                        tr {
                            th scope="row" { (link(lang, &view.info.name)) }
                            td data-label=(names[1]) { (disk(lang, view)) }
                            @for (column, value) in figures.into_iter().zip(latencies(context, history, &view.info.name)) { (figure(column, &value)) }
                        }
                    } }
                }
                p .muted { (lang.t(
                    "Latency is that of the appends that clients have sent to the node in the last ten seconds.",
                    "时延取自最近十秒内客户端发往该节点的写入请求。",
                )) }
            }
        }
    }
}

pub(super) fn screen(context: &Context<'_>, history: &History, health: &Health<'_>, name: &str) -> Html {
    let Context { lang, cluster, .. } = *context;
    let title = html! { h1 { (lang.t("Node ", "节点 ")) (text(name)) } };
    let Some(view) = cluster.views.iter().find(|view| view.info.name == name) else {
        return html! { (title) (notice(Tone::Plain, html! { (lang.t("The topology has no such node.", "拓扑中没有此节点。")) })) };
    };
    let standings = views::groups(&cluster.views)
        .into_iter()
        .rev()
        .map(|group| map::standing(context, health, group, view));
    let standing = standings.max_by_key(|(tone, _)| *tone);
    let of = |figure: fn(&NodeSample) -> Option<u64>| move |sample: &Sample| figure(sample.nodes.get(name)?);
    let lines = [
        Line {
            name: lang.t("Latency p99", "时延 p99"),
            unit: " ms",
            least: 10_000,
            format: milliseconds,
            of: &of(|node| node.p99_us),
        },
        Line {
            name: lang.t("Lag", "复制延迟"),
            unit: lang.t(" log records", " 条日志"),
            least: 10,
            format: format_count,
            of: &of(|node| node.lag),
        },
        Line {
            name: lang.t("Free disk space", "可用磁盘空间"),
            unit: "",
            least: 1,
            format: bytes,
            of: &of(|node| node.free_bytes),
        },
    ];
    html! {
        div .title data-region {
            (title)
            p {
                @for (tone, label) in health.faults.labels(lang, name) { (badge(tone, &label)) " " }
                @if let Some((tone, word)) = standing { (badge(tone, word)) }
            }
        }
        div .notices data-region {
            @if let Err(why) = &view.status {
                (notice(Tone::Bad, html! { strong { (lang.t("It does not answer this console.", "该节点未响应控制台。")) } " " span lang="en" { (text(why)) } }))
            }
            (without_it(lang, health, view))
        }
        (sparklines(context, history, &lines))
        (facts(context, history, view))
        @if let Ok(status) = &view.status { (groups(context, health, view, status)) (warnings(lang, status)) }
        @if !cluster.hides_events { (events(lang, history, name)) }
    }
}

/// The answer of `tercet health --without`.
fn without_it(lang: Lang, health: &Health<'_>, view: &NodeView) -> Html {
    let lost = [view.info.id].into();
    let [city, geo] = Class::ALL.map(|class| health.safety.service_without(class, &lost));
    let (tone, said) = match health.safety.spares(&lost) {
        _ if health.safety.service(Class::City).verdict() > Verdict::Degraded => return html! {},
        None => return html! {},
        Some(true) if geo == Service::AsCity => (
            Tone::Warn,
            lang.t(
                "Without this node, class geo is acknowledged as city.",
                "没有此节点时，异地级支付降级为同城确认。",
            ),
        ),
        Some(true) => (Tone::Good, lang.t("This node can be spared now.", "此节点当前可以停机。")),
        Some(false) if city.is_prompt() => (
            Tone::Warn,
            lang.t("Without this node, class geo would stop.", "若失去此节点，异地级支付将中断。"),
        ),
        Some(false) => {
            (Tone::Warn, lang.t("Without this node, payments would stop.", "若失去此节点，支付将中断。"))
        }
    };
    html! { p #spared class={ "notice " (tone.class()) } { (said) } }
}

fn facts(context: &Context<'_>, history: &History, view: &NodeView) -> Html {
    let (lang, info) = (context.lang, &view.info);
    let [median, tail] = latencies(context, history, &info.name);
    html! {
        section #facts.card data-region aria-label=(lang.t("Facts", "基本信息")) {
            dl .grid {
                (fact(lang.t("Datacenter and city", "数据中心与城市"), text(&format!("{}, {}", info.zone, info.site))))
                (fact(lang.t("Client address", "客户端地址"), text(&info.client)))
                (fact(lang.t("Peer address", "节点间地址"), text(&info.peer)))
                @if let Ok(status) = &view.status {
                    (fact(lang.t("Disk space", "磁盘空间"), disk(lang, view)))
                    (fact(lang.t("Latency p50 and p99", "时延 p50 与 p99"), html! { (median) ", " (tail) }))
                    (fact(lang.t("Memory", "内存"), html! { (bytes(status.resident_bytes)) }))
                    (fact(lang.t("Version", "版本"), text(&status.version)))
                    (fact(lang.t("Running for", "已运行"), html! { (duration(lang, status.uptime_seconds.saturating_mul(1_000))) }))
                    (fact(lang.t("Data directory", "数据目录"), text(&format!("{} ({})", status.data_dir, status.disk))))
                    @if let Some(certificate) = &status.certificate {
                        (fact(lang.t("Certificate valid until", "证书有效期至"), html! { (moment(certificate.expires_at_s.saturating_mul(SECOND))) }))
                    }
                }
            }
        }
    }
}

fn groups(context: &Context<'_>, health: &Health<'_>, view: &NodeView, status: &v1::NodeStatus) -> Html {
    let lang = context.lang;
    let names = [lang.t("Group", "复制组"), lang.t("Role", "角色"), lang.t("Leader", "主节点")];
    let figures = [
        lang.t("Term", "任期"),
        lang.t("Last index", "最新日志序号"),
        lang.t("Committed", "已提交"),
        lang.t("Applied", "已应用"),
    ];
    html! {
        section #groups.card data-region {
            h2 { (lang.t("Groups", "复制组")) }
            table .rows {
                (columns(&names, &figures))
                tbody { @for group in &status.groups {
                    @let (tone, word) = map::standing(context, health, group.group, view);
                    @let values = [group.term, group.last_index, group.committed_index, group.applied_index];
                    tr {
                        th scope="row" data-label=(names[0]) { (group.group) }
                        td data-label=(names[1]) { (badge(tone, word)) }
                        td data-label=(names[2]) { @if group.leader.is_empty() { "–" } @else { (link(lang, &group.leader)) } }
                        @for (column, value) in figures.into_iter().zip(values) { (figure(column, &format_count(value))) }
                    }
                } }
            }
        }
    }
}

fn warnings(lang: Lang, status: &v1::NodeStatus) -> Html {
    html! {
        @if !status.warnings.is_empty() {
            section #warnings.card data-region {
                h2 { (lang.t("Warnings", "告警")) }
                ul .lines lang="en" { @for warning in &status.warnings { li { (text(warning)) } } }
            }
        }
    }
}

fn events(lang: Lang, history: &History, node: &str) -> Html {
    let newest: Vec<_> =
        history.events.iter().rev().filter(|event| event.node == node).take(EVENTS).collect();
    html! {
        @if !newest.is_empty() {
            section #events.card data-region {
                h2 { (lang.t("Newest events", "最新事件")) }
                table .rows {
                    (columns(&[lang.t("Time", "时间"), lang.t("Event", "事件"), lang.t("Message", "节点消息")], &[]))
                    tbody { @for event in newest {
                        @let (tone, kind) = describe(lang, &event.kind);
                        tr {
                            td .tight.muted { (exact_moment(event.at_us)) }
                            td .tight { (badge(tone, kind)) }
                            td .wide lang="en" { (text(&event.message)) }
                        }
                    } }
                }
            }
        }
    }
}
