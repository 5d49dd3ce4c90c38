//! The overview: the state in a sentence, the map, the sparklines, the nodes, and what each loss would mean.

use maud::{Html, html};
use tercet_health::{Class, Service};
use tercet_proto::money::format_count;
use tercet_proto::v1;
use tercet_proto::views::{self, NodeState};

use super::parts::{badge, columns, command, figure, icon, notice, text};
use super::sparklines::{self, Line};
use super::{Context, alarms, map, nodes};
use crate::figures::{duration, entries, milliseconds, moment};
use crate::health::{Banner, Health, working_leader};
use crate::history::{History, Sample};
use crate::route::View;
use crate::words::{Lang, Tone, say};

const CLASSES: [v1::DurabilityClass; 2] = [v1::DurabilityClass::City, v1::DurabilityClass::Geo];

pub(super) fn screen(
    context: &Context<'_>,
    history: &History,
    health: &Health<'_>,
    group: u32,
    lost: &str,
) -> Html {
    let Context { lang, cluster, .. } = *context;
    let groups = views::groups(&cluster.views);
    let group = if groups.contains(&group) { group } else { 0 };
    let leader = working_leader(&cluster.views, group).map(|(_, status)| status);
    let loss = leader.and_then(|leader| leader.losses.iter().find(|loss| map::id_of(loss) == lost));
    html! {
        (headline(context, health))
        div .notices data-region {
            @if groups.len() > 1 { (group_choice(context, health, &groups, group)) }
            @if !cluster.unheard.is_empty() { (notice(Tone::Bad, text(&cluster.unheard))) }
            (alarms::histories(context))
            (alarms::notices(context, None))
        }
        (map::map(context, health, group, loss))
        div .notices data-region { @if let Some(loss) = loss { (what_if(lang, loss)) } }
        @match leader {
            Some(leader) => { (sparklines(context, history)) (forecast(lang, health, leader, lost)) }
            None => { (recovery(context, health, group)) (sparklines(context, history)) }
        }
        (nodes::table(context, history))
        (warnings(context))
    }
}

fn headline(&Context { lang, cluster, .. }: &Context<'_>, health: &Health<'_>) -> Html {
    let (tone, _) = health.badge(lang);
    let outline = match tone {
        Tone::Plain | Tone::Good => "M6 12.5l4 4 8-9",
        Tone::Warn => "M12 6v8M12 18v.01",
        Tone::Bad => "M7 7l10 10M17 7L7 17",
    };
    let running = views::steering(&cluster.views).and_then(|status| status.operation.as_ref());
    let warnings = views::warnings(&cluster.views).len();
    let Banner { cause, verdict, details } = health.banner(lang);
    let plural = if warnings == 1 { "warning" } else { "warnings" };
    html! {
        section #headline class={ "headline " (tone.class()) } data-region {
            span .mark { (icon(outline)) }
            div {
                h1 {
                    strong { (cause.as_deref().unwrap_or(verdict)) } " "
                    span {
                        @if cause.is_some() { em { (verdict) } (lang.t(" ", "")) }
                        (details.join(lang.t(" ", "")))
                    }
                }
                @if let Some(running) = running { p { (lang.t("Under way: ", "正在进行：")) (text(&running.what)) } }
                @if cluster.views.iter().any(|view| view.status.is_ok()) { (backup(lang, views::backup(&cluster.views))) }
            }
            @if warnings > 0 { a href="#warnings" { (say!(lang, "{warnings} {plural}", "{warnings} 条告警")) } }
        }
    }
}

fn backup(lang: Lang, backup: Option<&v1::BackupStatus>) -> Html {
    html! {
        p #backup {
            @if let Some(backup) = backup {
                @let (age, at) = (duration(lang, backup.age_seconds.max(1).saturating_mul(1_000)), moment(backup.point_at_us));
                @if backup.stale { (badge(Tone::Warn, lang.t("Stale", "备份滞后"))) " " }
                (say!(lang, "The backup is {age} old ({at} UTC).", "最近一次备份在 {age}前（{at} UTC）。"))
            } @else {
                (badge(Tone::Plain, lang.t("No backup", "暂无备份"))) " "
                (lang.t("No backup has reported to these nodes.", "各节点尚未收到备份完成的报告。"))
            }
        }
    }
}

fn group_choice(
    &Context { lang, .. }: &Context<'_>,
    health: &Health<'_>,
    groups: &[u32],
    shown: u32,
) -> Html {
    html! {
        nav .choice aria-label=(lang.t("Groups", "复制组")) {
            @for &group in groups {
                a href=(View::Overview { group, lost: String::new() }.href(lang)) aria-current=[(group == shown).then_some("true")] {
                    (say!(lang, "Group {group}", "复制组 {group}"))
                    @if health.is_stopped(group) {
                        " " (badge(Tone::Bad, lang.t("Stopped", "服务中断")))
                    }
                }
            }
        }
    }
}

fn place(lang: Lang, loss: &v1::LossStatus) -> String {
    let name = &loss.name;
    if loss.kind == "zone" {
        say!(lang, "Datacenter {name}", "数据中心 {name}")
    } else {
        say!(lang, "City {name}", "城市 {name}")
    }
}

fn next_leader(lang: Lang, loss: &v1::LossStatus) -> String {
    if loss.leader_zone.is_empty() {
        lang.t("nobody", "无").to_owned()
    } else {
        lang.either(&loss.leader_nodes)
    }
}

const fn writable(lang: Lang, loss: &v1::LossStatus) -> &'static str {
    match (loss.city_writable, loss.geo_writable) {
        (true, true) => lang.t("city, geo", "同城级、异地级"),
        (true, false) => lang.t("city only", "仅同城级"),
        (false, true) => lang.t("geo only", "仅异地级"),
        (false, false) => lang.t("nothing", "均不可写"),
    }
}

fn rpo(lang: Lang, loss: &v1::LossStatus, class: v1::DurabilityClass) -> String {
    match loss.rpo.iter().find(|rpo| rpo.durability_class() == class) {
        None => "–".to_owned(),
        Some(rpo) if rpo.entries == 0 => entries(lang, 0),
        Some(rpo) => format!("{} ({})", entries(lang, rpo.entries), duration(lang, rpo.milliseconds)),
    }
}

fn what_if(lang: Lang, loss: &v1::LossStatus) -> Html {
    let (place, leader, writable) = (place(lang, loss), next_leader(lang, loss), writable(lang, loss));
    let [city, geo] = CLASSES.map(|class| rpo(lang, loss, class));
    html! {
        p #what-if.notice.good {
            strong { (say!(lang, "{place}, if it were lost now:", "假如此刻失去{place}：")) } " "
            @if loss.leader_zone.is_empty() {
                (lang.t("nobody would lead before a takeover. ", "灾备接管前将没有主节点。"))
            } @else {
                (say!(lang, "{leader} would lead. ", "将由 {leader} 担任主节点。"))
            }
            (say!(
                lang,
                "Still writable: {writable}. Class city would lose {city}, class geo {geo}.",
                "写入能力：{writable}。同城级将丢失 {city}，异地级将丢失 {geo}。"
            ))
        }
    }
}

fn forecast(lang: Lang, health: &Health<'_>, leader: &v1::GroupStatus, lost: &str) -> Html {
    let names = [
        lang.t("Lost", "故障范围"),
        lang.t("Next leader", "接任主节点"),
        lang.t("Still writable", "写入能力"),
    ];
    let figures = [lang.t("Class city loses", "同城级丢失"), lang.t("Class geo loses", "异地级丢失")];
    html! {
        section #forecast.card data-region {
            h2 { (lang.t("If it were lost now", "故障推演")) }
            table .rows {
                (columns(&names, &figures))
                tbody { @for loss in &leader.losses {
                    tr .chosen[map::id_of(loss) == lost] {
                        th scope="row" { (place(lang, loss)) }
                        td data-label=(names[1]) { (next_leader(lang, loss)) }
                        td data-label=(names[2]) { (writable(lang, loss)) }
                        @for (class, column) in CLASSES.into_iter().zip(figures) { (figure(column, &rpo(lang, loss, class))) }
                    }
                } }
            }
            @for class in Class::ALL {
                @if let Some(said) = health.would_stop(lang, class, &health.safety.smallest_losses(class)) { p { (said) } }
            }
            p .muted { (lang.t(
                "Class city waits for a majority in two datacenters. Class geo also waits for the remote city.",
                "同城级 (city) 须经两个数据中心的多数派确认；异地级 (geo) 还须经异地灾备中心确认。",
            )) }
        }
    }
}

/// In place of the forecast: how far each node's log goes, and the first step of a takeover if the nodes that answer have no leader.
fn recovery(&Context { lang, cluster, .. }: &Context<'_>, health: &Health<'_>, group: u32) -> Html {
    let last_index = |node: &str| cluster.last_indexes.get(node)?.get(&group).copied();
    let up = cluster.views.iter().filter(|view| views::state(&cluster.views, view) == NodeState::Up);
    let furthest =
        up.rev().max_by_key(|view| last_index(&view.info.name)).filter(|_| health.is_stopped(group));
    let (title, advice) = match health.service(group) {
        Service::Blind => (
            lang.t("The console cannot see the cluster", "控制台无法观测集群"),
            lang.t(
                "It may be running as usual. Check this machine's network, the endpoints and your certificate, and look from another machine.",
                "集群可能仍在正常运行。请检查本机网络、节点地址和您的证书，并从另一台机器查看。",
            ),
        ),
        Service::LeaderUnseen => (
            lang.t("The console cannot see the leader", "控制台无法观测主节点"),
            lang.t(
                "Payments may be accepted as usual. If this lasts, check the network from this machine to the leader.",
                "支付可能仍在正常受理。若持续如此，请检查本机到主节点的网络。",
            ),
        ),
        _ => (
            lang.t("The nodes that answer have no leader", "有响应的节点没有主节点"),
            lang.t(
                "Start every node that still has its data: a majority elects a leader by itself. Silent nodes may also be serving behind a broken link.",
                "请先启动所有数据完好的节点：达到多数派后会自动选出主节点。无响应的节点也可能只是链路中断，仍在提供服务。",
            ),
        ),
    };
    let column = lang.t("Last index", "最新日志序号");
    html! {
        section #recovery.card.halves data-region {
            div {
                h2 { (title) }
                p { (advice) }
                @if let Some(view) = furthest {
                    p { (lang.t(
                        "If the others are lost, see what a takeover would keep. This changes nothing:",
                        "若其余节点无法恢复，可先查看灾备接管方案（此命令不做任何更改）：",
                    )) }
                    (command(&format!("tercet takeover --endpoint {} --plan", view.info.client)))
                }
            }
            table {
                (columns(&[lang.t("Node", "节点"), lang.t("Source", "来源")], &[column]))
                tbody { @for view in &cluster.views {
                    @let last = last_index(&view.info.name);
                    tr {
                        th scope="row" { (view.info.name) }
                        td { (match (&view.status, last) {
                            (Ok(_), _) => lang.t("answers now", "实时"),
                            (Err(_), Some(_)) => lang.t("its last answer", "失联前最后一次响应"),
                            (Err(_), None) => lang.t("never heard", "从未响应"),
                        }) }
                        (figure(column, &last.map_or_else(|| "–".to_owned(), format_count)))
                    }
                } }
            }
        }
    }
}

fn warnings(&Context { lang, cluster, .. }: &Context<'_>) -> Html {
    let mut said = views::warnings(&cluster.views);
    for (_, leader) in
        views::groups(&cluster.views).into_iter().filter_map(|group| working_leader(&cluster.views, group))
    {
        for class in &leader.classes {
            let degraded = class.degraded.then_some(&class.reason);
            let causes = [&class.unreachable, &class.exhausted]
                .into_iter()
                .chain(degraded)
                .filter(|why| !why.is_empty());
            let name = Lang::English.class(class.durability_class());
            said.extend(causes.map(|why| format!("group {}: class {name}: {why}", leader.group)));
        }
    }
    html! {
        @if !said.is_empty() {
            section #warnings.card data-region {
                h2 { (lang.t("Warnings", "告警")) }
                ul .lines lang="en" { @for warning in &said { li { (text(warning)) } } }
            }
        }
    }
}

fn sparklines(context: &Context<'_>, history: &History) -> Html {
    let lang = context.lang;
    let count = |name, unit, least, of: &'static dyn Fn(&Sample) -> Option<u64>| Line {
        name,
        unit,
        least,
        format: format_count,
        of,
    };
    let latency = lang.t("Latency p99", "时延 p99");
    let lines = [
        count(lang.t("Entries a second", "每秒分录数"), "", 10, &|sample| sample.entries_a_second),
        Line { name: latency, unit: " ms", least: 10_000, format: milliseconds, of: &|sample| sample.p99_us },
        count(
            lang.t("Remote lag", "异地复制延迟"),
            lang.t(" log records", " 条日志"),
            10,
            &|sample| sample.remote_lag,
        ),
        count(lang.t("Geo budget used", "异地级降级额度已用"), " %", 100, &|sample| {
            sample.budget_percent
        }),
    ];
    sparklines::sparklines(context, history, &lines)
}
