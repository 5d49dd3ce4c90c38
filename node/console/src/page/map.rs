//! The map of the overview: cities, their datacenters, a tile for each node, the lines from the leader, and the dead links.
//!
//! Only the browser knows where the tiles lie, so the script gives each line its course.

use maud::{Html, html};
use tercet_health::State;
use tercet_proto::money::format_count;
use tercet_proto::roles::GroupRole;
use tercet_proto::v1;
use tercet_proto::views::{self, NodeState, NodeView};

use super::Context;
use super::parts::{badge, bar, button_to, link};
use crate::contact::Contact;
use crate::figures::{duration, ms_between};
use crate::health::{self, Health, working_leader};
use crate::route::View;
use crate::words::{Tone, say};

/// The widest part that the style sheet knows, in tiles.
const WIDEST: usize = 6;

/// How an address names a loss.
pub(super) fn id_of(loss: &v1::LossStatus) -> String {
    format!("{}:{}", loss.kind, loss.name)
}

struct Map<'a> {
    context: &'a Context<'a>,
    health: &'a Health<'a>,
    group: u32,
    leader: Option<(&'a str, &'a v1::GroupStatus)>,
    /// The loss whose switch is on.
    loss: Option<&'a v1::LossStatus>,
}

/// Nodes by one of their places, in the order in which these first occur.
fn by_place<'a>(
    nodes: &[&'a NodeView],
    place: fn(&v1::NodeInfo) -> &str,
) -> Vec<(&'a str, Vec<&'a NodeView>)> {
    let mut places: Vec<(&str, Vec<&NodeView>)> = Vec::new();
    for &node in nodes {
        match places.iter_mut().find(|(name, _)| *name == place(&node.info)) {
            Some((_, there)) => there.push(node),
            None => places.push((place(&node.info), vec![node])),
        }
    }
    places
}

/// A voter that a takeover has left out stays on the map. One that was removed does not.
pub(super) fn shown(views: &[NodeView]) -> Vec<&NodeView> {
    let is_shown =
        |view: &&NodeView| !view.info.is_former() || views::state(views, view) != NodeState::NoMember;
    views.iter().filter(is_shown).collect()
}

/// What is to be said of a node first.
pub(super) fn standing<'a>(
    context: &Context<'_>,
    health: &Health<'_>,
    group: u32,
    view: &'a NodeView,
) -> (Tone, &'a str) {
    let (lang, views) = (context.lang, &context.cluster.views);
    let status = views::group_of(view, group);
    let role = status.map_or(Some(GroupRole::Stopped), v1::GroupStatus::role);
    let word = role.map_or_else(|| status.map_or("", |status| &status.role), |role| lang.role(role));
    let leader = working_leader(views, group).map(|(name, _)| name);
    match (views::state(views, view), health.state(group, view)) {
        (NodeState::Unreachable, _) => (Tone::Bad, lang.t("Unreachable", "无法连接")),
        (NodeState::NotFenced, _) => (Tone::Bad, lang.t("Not fenced", "未隔离")),
        (NodeState::Fenced, _) => (Tone::Warn, lang.role(GroupRole::Fenced)),
        (NodeState::NoMember, _) => (Tone::Warn, lang.t("No member", "非成员")),
        _ if matches!(role, Some(GroupRole::Stopped | GroupRole::Quarantined)) => (Tone::Bad, word),
        (_, Some(State::Silent)) => (Tone::Bad, lang.t("Cut off", "与主节点失联")),
        _ if health.contact(view) == Contact::Lost => (Tone::Bad, lang.t("Cut off", "已失联")),
        (_, Some(State::TakesNoEntries)) => (Tone::Warn, lang.t("Takes no entries", "暂停写入")),
        (_, Some(State::Behind(_))) => (Tone::Warn, lang.t("Behind", "日志落后")),
        _ if leader.is_none() && health.is_stopped(group) => (Tone::Warn, lang.t("No leader", "无主节点")),
        _ if role == Some(GroupRole::Leader) && leader.is_some_and(|name| name != view.info.name) => {
            (Tone::Warn, lang.t("Former leader", "原主节点"))
        }
        _ => (Tone::Plain, word),
    }
}

pub(super) fn map(
    context: &Context<'_>,
    health: &Health<'_>,
    group: u32,
    loss: Option<&v1::LossStatus>,
) -> Html {
    let views = &context.cluster.views;
    let map = Map { context, health, group, leader: working_leader(views, group), loss };
    let nodes = shown(views);
    let led = |view: &&&NodeView| {
        map.leader.is_some_and(|(name, leader)| {
            name != view.info.name
                && health::replica(leader, view.info.id).is_some()
                && !health.faults.is_dead(name, &view.info.name)
        })
    };
    html! {
        section #map.map data-region aria-label=(context.lang.t("Cities, datacenters and nodes", "两地三中心拓扑")) {
            @for (site, nodes) in by_place(&nodes, |info| &info.site) {
                (map.area("site", site, &nodes, html! {
                    @for (zone, nodes) in by_place(&nodes, |info| &info.zone) {
                        (map.area("zone", zone, &nodes, html! { @for node in &nodes { (map.tile(node)) } }))
                    }
                }))
            }
            svg .wires aria-hidden="true" {
                @for node in nodes.iter().filter(led) {
                    @let is_behind = matches!(health.state(group, node), Some(State::Behind(_)));
                    path .lost[health.is_silent(group, node)] .behind[is_behind] data-to=(node.info.name) {}
                }
                @for (from, to) in &health.faults.dead_links {
                    g .dead data-from=(from) data-to=(to) { path .course {} path .cross {} }
                }
            }
        }
    }
}

impl Map<'_> {
    /// A city or a datacenter.
    fn area(&self, kind: &str, name: &str, nodes: &[&NodeView], inside: Html) -> Html {
        let lang = self.context.lang;
        let id = format!("{kind}:{name}");
        let is_on = self.loss.is_some_and(|loss| id_of(loss) == id);
        let has_forecast =
            self.leader.is_some_and(|(_, leader)| leader.losses.iter().any(|loss| id_of(loss) == id));
        let is_missing = nodes.iter().all(|node| self.health.contact(node) == Contact::Lost);
        let runs = nodes.iter().any(|node| views::state(&self.context.cluster.views, node) == NodeState::Up);
        let is_down = is_missing && !nodes.iter().any(|node| self.health.may_serve_unseen(self.group, node));
        let title = if kind == "zone" {
            say!(lang, "Datacenter {name}", "数据中心 {name}")
        } else {
            say!(lang, "City {name}", "城市 {name}")
        };
        let question = lang.t("What if it were lost now?", "假如此刻故障？");
        let other =
            View::Overview { group: self.group, lost: if is_on { String::new() } else { id.clone() } };
        html! {
            div class={ (kind) " w" (nodes.len().min(WIDEST)) @if is_on { " gone" } @if is_down { " down" } } data-area=(id) {
                div .head {
                    @if kind == "zone" { h3 { (title) } } @else { h2 { (title) } }
                    span {
                        @if is_down && runs { (badge(Tone::Bad, lang.t("Cut off", "已失联"))) }
                        @else if is_down { (badge(Tone::Bad, lang.t("Down", "不可用"))) }
                        @else if is_missing { (badge(Tone::Warn, lang.t("Unknown", "状态不明"))) }
                    }
                    @if has_forecast {
                        (button_to(lang, &other, html! {
                            button .switch role="switch" aria-checked=(is_on) aria-label={ (question) " " (title) } { (question) }
                        }))
                    }
                }
                div .inside { (inside) }
            }
        }
    }

    fn tile(&self, view: &NodeView) -> Html {
        let Context { lang, cluster, now_us, .. } = *self.context;
        let name = &view.info.name;
        let leads = self.leader.filter(|(leader, _)| leader == name).map(|(_, status)| status);
        let is_next = self.loss.is_some_and(|loss| loss.leader_nodes.contains(name));
        let (tone, word) = standing(self.context, self.health, self.group, view);
        let known =
            self.leader.and_then(|(_, leader)| Some((leader, health::replica(leader, view.info.id)?)));
        // That a node answers the console says nothing of its contact with the cluster.
        let last_answer_us = cluster.heard_us.get(name).filter(|_| view.status.is_err());
        let heard_ms = known.and_then(|(_, known)| known.last_contact_ms);
        let heard_ms = heard_ms.or_else(|| last_answer_us.map(|heard| ms_between(*heard, now_us)));
        let index = views::group_of(view, self.group).map(|status| format_count(status.last_index));
        let faults = self.health.faults.labels(lang, name);
        let tone = if faults.is_empty() { tone } else { tone.max(Tone::Warn) };
        html! {
            div class={ "tile " (tone.class()) @if leads.is_some() { " leader" } @if is_next { " next" } } data-node=(name) {
                p .name { strong { (link(lang, name)) } span { (word) } }
                @for (tone, label) in &faults { p class={ "fault " (tone.class()) } { (label) } }
                p .flag { @if is_next { (lang.t("Would lead", "接任主节点")) } }
                @if let Some(&v1::GroupStatus { term, .. }) = leads {
                    p { (say!(lang, "Term {term}", "任期 {term}")) }
                } @else if let Some((leader, known)) = known {
                    // A new leader knows nothing of a node that it has not heard.
                    @let told = cluster.last_indexes.get(name).and_then(|told| told.get(&self.group).copied());
                    @let held = if known.matched_index == 0 { told } else { Some(known.matched_index) };
                    @let lag = leader.last_index.saturating_sub(held.unwrap_or(0));
                    // By its digits: the bar is full at 100,000.
                    (bar(tone.max(Tone::Good), ((lag as f64 + 1.0).log10() * 20.0).min(100.0)))
                    @let lag = held.map_or_else(|| "?".to_owned(), |_| format_count(lag));
                    p { (say!(lang, "Lag {lag}", "落后 {lag} 条")) }
                }
                @if let Some(index) = index.filter(|_| leads.is_some() || known.is_none()) {
                    p { (say!(lang, "Index {index}", "日志序号 {index}")) }
                }
                @if leads.is_none() {
                    p { (match heard_ms.map(|ms| duration(lang, ms)) {
                        Some(ago) => say!(lang, "Heard {ago} ago", "{ago}前联系"),
                        None if view.status.is_ok() && known.is_some() => say!(lang, "Not heard by the leader", "主节点未收到其响应"),
                        None if view.status.is_ok() => say!(lang, "Answers the console", "可响应控制台"),
                        None => say!(lang, "Never heard", "从未联系"),
                    }) }
                }
            }
        }
    }
}
