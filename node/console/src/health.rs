//! The cluster's state in a sentence. Pure.
//!
//! Invariants: who leads and who is missed is decided by [`tercet_proto::views`], and what a loss would mean by the leader, as in
//! `tercet status`; of several groups the worst counts.

use std::collections::BTreeSet;

use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::views::{self, NodeState, NodeView};

use crate::words::{Lang, Tone, say};

/// After so long without an answer, contact counts as lost.
const SILENT_MS: u64 = 1_200;
/// After so long without a majority, a node's leader does not count.
const LEADERLESS_MS: u64 = 1_000;

/// Whether appends are taken, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Service {
    Accepting,
    /// Class geo is acknowledged as city.
    Degraded,
    /// After a takeover, without the zones that were given up.
    Alone,
    /// Class geo is refused.
    CityOnly,
    /// Other nodes follow a leader that does not answer the console.
    LeaderUnseen,
    /// A majority answers, and none of it leads.
    Electing,
    /// The leader cannot place entries.
    Refusing,
    NoQuorum,
    /// No node answers the console.
    Blind,
}

impl Service {
    /// Whether nodes say that no append is taken. The console's own lack of contact proves nothing.
    pub(crate) const fn is_stopped(self) -> bool {
        matches!(self, Self::Electing | Self::Refusing | Self::NoQuorum)
    }
}

/// What the headline says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Health {
    pub(crate) service: Service,
    /// The members, and those of them that answer the console.
    members: usize,
    answering: usize,
    /// Zones of which no member serves, and the other members that do not.
    missing_zones: Vec<String>,
    missing_nodes: Vec<String>,
    /// Zones whose loss would stop class city, and those whose loss would lose entries.
    vital_zones: Vec<String>,
    unsafe_zones: Vec<String>,
    has_forecast: bool,
    is_unfenced: bool,
    has_warnings: bool,
}

/// The leader of a group, if it has its majority.
pub(crate) fn working_leader(views: &[NodeView], group: u32) -> Option<(&str, &v1::GroupStatus)> {
    views::leader_of(views, group).filter(|(_, status)| status.without_quorum_ms < LEADERLESS_MS)
}

/// What a leader knows of a node.
pub(crate) fn replica(leader: &v1::GroupStatus, node: u64) -> Option<&v1::ReplicaStatus> {
    leader.replicas.iter().find(|replica| replica.node_id == node)
}

/// Whether a member that does not lead a group has stopped answering its leader.
pub(crate) fn is_silent(views: &[NodeView], group: u32, view: &NodeView) -> bool {
    let leader = working_leader(views, group).filter(|(name, _)| *name != view.info.name);
    let known = leader.and_then(|(_, leader)| replica(leader, view.info.id));
    known.is_some_and(|known| known.last_contact_ms.is_none_or(|ms| ms >= SILENT_MS))
}

/// Whether a node answers the console and every leader, and belongs to the present epoch.
pub(crate) fn serves(views: &[NodeView], view: &NodeView) -> bool {
    views::state(views, view) == NodeState::Up
        && !views::groups(views).into_iter().any(|group| is_silent(views, group, view))
}

/// Whether a node that does not serve may only be hidden from the console: no other node has told that it misses it.
pub(crate) fn may_serve_unseen(views: &[NodeView], group: u32, view: &NodeView) -> bool {
    view.status.is_err()
        && match working_leader(views, group) {
            Some((_, leader)) => replica(leader, view.info.id).is_some() && !is_silent(views, group, view),
            None => !service(views, group).is_stopped(),
        }
}

/// Whether a node serves, and every group has another node as its leader.
pub(crate) fn follows_calmly(views: &[NodeView], node: &str) -> bool {
    let is_led = |group| working_leader(views, group).is_some_and(|(leader, _)| leader != node);
    views.iter().any(|view| view.info.name == node && serves(views, view))
        && views::groups(views).into_iter().all(is_led)
}

/// The status of a class.
pub(crate) fn class(status: &v1::GroupStatus, class: v1::DurabilityClass) -> Option<&v1::ClassStatus> {
    status.classes.iter().find(|known| known.durability_class() == class)
}

/// Whether a group takes appends.
pub(crate) fn service(views: &[NodeView], group: u32) -> Service {
    if views.iter().all(|view| view.status.is_err()) {
        return Service::Blind;
    }
    let Some((name, leader)) = working_leader(views, group) else { return without_leader(views, group) };
    let node = views.iter().find(|view| view.info.name == name).and_then(|view| view.status.as_ref().ok());
    // The status has no fields for a full disk and for replicas that dispute each other.
    let stops = |warning: &String| {
        warning.contains(Reason::DiskFull.as_str()) || warning.contains("nothing is served")
    };
    let is_stopped = node.is_some_and(|node| node.disk_stalled_ms > 0 || node.warnings.iter().any(stops));
    let [city, geo] = [v1::DurabilityClass::City, v1::DurabilityClass::Geo]
        .map(|which| class(leader, which).cloned().unwrap_or_default());
    let is_cut_off = !geo.unreachable.is_empty();
    if is_stopped || !city.unreachable.is_empty() {
        Service::Refusing
    } else if leader.alone {
        Service::Alone
    } else if !geo.exhausted.is_empty() || is_cut_off && !geo.degraded && leader.geo_regime != "adaptive" {
        Service::CityOnly
    } else if geo.degraded || is_cut_off {
        Service::Degraded
    } else {
        Service::Accepting
    }
}

fn without_leader(views: &[NodeView], group: u32) -> Service {
    let up = views.iter().filter(|view| views::state(views, view) == NodeState::Up);
    let up: Vec<_> = up.filter_map(|view| Some((view.info.id, views::group_of(view, group)?))).collect();
    let votes = |(id, status): &&(u64, &v1::GroupStatus)| status.voter_ids.contains(id);
    let voters = up.iter().map(|(_, status)| status.voter_ids.len()).max().unwrap_or(0);
    if up.iter().any(|(_, status)| status.leader_id != 0 && status.without_quorum_ms < LEADERLESS_MS) {
        Service::LeaderUnseen
    } else if up.iter().filter(votes).count() > voters / 2 {
        Service::Electing
    } else {
        Service::NoQuorum
    }
}

impl Health {
    pub(crate) fn of(views: &[NodeView]) -> Self {
        let groups = views::groups(views);
        let members: Vec<_> = views.iter().filter(|view| !views::has_left(views, &view.info)).collect();
        let (serving, missing): (Vec<&NodeView>, Vec<&NodeView>) =
            members.iter().copied().partition(|view| serves(views, view));
        let (alone, with_zone): (Vec<&NodeView>, Vec<&NodeView>) = missing
            .into_iter()
            .partition(|view| serving.iter().any(|other| other.info.zone == view.info.zone));
        let leaders = groups.iter().filter_map(|group| working_leader(views, *group));
        // A zone that is gone already cannot be lost next.
        let is_left = |loss: &&v1::LossStatus| {
            loss.kind == "zone" && serving.iter().any(|view| view.info.zone == loss.name)
        };
        let losses: Vec<_> = leaders.flat_map(|(_, leader)| &leader.losses).filter(is_left).collect();
        let zones = |is_meant: fn(&v1::LossStatus) -> bool| {
            sorted(losses.iter().filter(|loss| is_meant(loss)).map(|loss| &loss.name))
        };
        Self {
            service: groups.iter().map(|group| service(views, *group)).max().unwrap_or(Service::Blind),
            members: members.len(),
            answering: members.iter().filter(|view| view.status.is_ok()).count(),
            missing_zones: sorted(with_zone.iter().map(|view| &view.info.zone)),
            missing_nodes: sorted(alone.iter().map(|view| &view.info.name)),
            vital_zones: zones(|loss| !loss.city_writable),
            unsafe_zones: zones(|loss| loss.rpo.iter().any(|rpo| rpo.entries > 0)),
            has_forecast: !losses.is_empty(),
            is_unfenced: views.iter().any(|view| views::state(views, view) == NodeState::NotFenced),
            has_warnings: !views::warnings(views).is_empty(),
        }
    }

    /// The tone, and one word for it.
    pub(crate) fn badge(&self, lang: Lang) -> (Tone, &'static str) {
        let is_whole = [&self.missing_zones, &self.missing_nodes, &self.vital_zones, &self.unsafe_zones]
            .iter()
            .all(|names| names.is_empty());
        match self.service {
            Service::Blind => (Tone::Bad, lang.t("No contact", "无法连接")),
            Service::Electing | Service::Refusing | Service::NoQuorum => {
                (Tone::Bad, lang.t("Stopped", "服务中断"))
            }
            _ if self.is_unfenced => (Tone::Bad, lang.t("Not fenced", "未隔离")),
            Service::LeaderUnseen => (Tone::Warn, lang.t("Unknown", "状态不明")),
            Service::Degraded | Service::Alone | Service::CityOnly => {
                (Tone::Warn, lang.t("Degraded", "降级运行"))
            }
            Service::Accepting if !is_whole => (Tone::Warn, lang.t("At risk", "存在风险")),
            Service::Accepting if self.has_warnings => (Tone::Warn, lang.t("Warnings", "有告警")),
            Service::Accepting => (Tone::Good, lang.t("Healthy", "运行正常")),
        }
    }

    /// Whether payments are accepted.
    pub(crate) const fn headline(&self, lang: Lang) -> &'static str {
        match self.service {
            Service::Accepting | Service::Degraded | Service::Alone => {
                lang.t("Accepting payments.", "正常受理支付。")
            }
            Service::CityOnly => lang.t("Accepting payments of class city only.", "仅受理同城级支付。"),
            Service::LeaderUnseen => lang.t("The leader does not answer.", "主节点无响应。"),
            Service::Electing | Service::Refusing | Service::NoQuorum => {
                lang.t("Not accepting payments.", "无法受理支付。")
            }
            Service::Blind => lang.t("No node answers this console.", "控制台无法连接任何节点。"),
        }
    }

    /// The sentences after the headline: what is missing, what follows from it, and what may be lost next.
    pub(crate) fn details(&self, lang: Lang) -> Vec<String> {
        let mut said = Vec::new();
        if self.is_unfenced {
            let why = lang
                .t("Nodes of the former epoch still run: stop them.", "旧纪元的节点仍在运行，请立即停止。");
            said.push(why.to_owned());
        }
        for (names, one, many, chinese) in [
            (&self.missing_zones, "Datacenter", "Datacenters", "数据中心"),
            (&self.missing_nodes, "Node", "Nodes", "节点"),
        ] {
            let (what, is) = if names.len() == 1 { (one, "is") } else { (many, "are") };
            if !names.is_empty() && self.service != Service::Blind {
                let names = lang.all(names);
                said.push(say!(lang, "{what} {names} {is} out of contact.", "{chinese} {names} 已失联。"));
            }
        }
        said.extend(self.cause(lang));
        if self.service <= Service::CityOnly {
            said.extend(self.outlook(lang));
        }
        said
    }

    fn cause(&self, lang: Lang) -> Option<String> {
        let Self { members, answering, .. } = self;
        let answer = if *answering == 1 { "answers" } else { "answer" };
        Some(match self.service {
            Service::Accepting | Service::CityOnly => return None,
            Service::Degraded => say!(
                lang,
                "Class geo is acknowledged without the remote city.",
                "异地级支付已降级为同城确认。"
            ),
            Service::Alone => say!(
                lang,
                "After a takeover, the remaining nodes go on alone.",
                "灾备接管后，由剩余节点独立运行。"
            ),
            Service::LeaderUnseen => say!(lang, "Other nodes still follow it.", "其他节点仍在跟随该主节点。"),
            Service::Electing => {
                say!(lang, "The nodes have not elected a leader yet.", "各节点尚未选出主节点。")
            }
            Service::Refusing => {
                say!(lang, "The leader cannot store entries safely.", "主节点无法安全写入分录。")
            }
            Service::NoQuorum => say!(
                lang,
                "There is no quorum: {answering} of {members} nodes {answer}.",
                "未达到多数派：{members} 个节点中有 {answering} 个响应。"
            ),
            Service::Blind => say!(lang, "The cluster's state is not known.", "集群状态未知。"),
        })
    }

    fn outlook(&self, lang: Lang) -> Vec<String> {
        let (vital, lossy) = (lang.either(&self.vital_zones), lang.either(&self.unsafe_zones));
        let mut said = Vec::new();
        if !vital.is_empty() {
            said.push(say!(
                lang,
                "Losing datacenter {vital} would stop payments.",
                "若再失去数据中心 {vital}，支付将中断。"
            ));
        }
        if !lossy.is_empty() {
            said.push(say!(
                lang,
                "Losing datacenter {lossy} would lose data.",
                "若失去数据中心 {lossy}，将丢失数据。"
            ));
        }
        if said.is_empty() && self.has_forecast && self.missing_zones.is_empty() {
            said.push(say!(
                lang,
                "Any one datacenter can be lost without losing data.",
                "任一数据中心故障均不会丢失数据。"
            ));
        }
        said
    }
}

fn sorted<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    names.cloned().collect::<BTreeSet<_>>().into_iter().collect()
}
