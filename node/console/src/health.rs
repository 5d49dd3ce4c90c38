//! The cluster's state in a sentence. Pure.
//!
//! Invariants: whether payments are accepted, and what would stop them, is decided by [`tercet_health`], as in `tercet health`; what a loss
//! would lose is the leader's word, as in `tercet status`.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use tercet_health::working_leader;
use tercet_health::{Class, Group, Losses, Safety, Service, State, Trouble, Verdict};
use tercet_proto::v1;
use tercet_proto::views::{self, NodeView, WeaknessKind};

use crate::contact::{self, Contact};
use crate::faults::{Faults, NODE, ZONE, sentence};
use crate::words::{Lang, Tone, say};

/// The overview's banner.
#[derive(Debug)]
pub(crate) struct Banner {
    /// The gravest fault. None: there is none, or the verdict says it.
    pub(crate) cause: Option<String>,
    /// Whether payments are accepted.
    pub(crate) verdict: &'static str,
    /// The other faults, and what may be lost next.
    pub(crate) details: Vec<String>,
}

/// What the pages say of payments and nodes.
#[derive(Debug, Clone)]
pub(crate) struct Health<'a> {
    pub(crate) safety: Safety,
    pub(crate) faults: Faults<'a>,
    /// By node id.
    contacts: BTreeMap<u64, Contact>,
    views: &'a [NodeView],
}

/// Whether every group has a leader that answers.
pub(crate) fn is_led(views: &[NodeView]) -> bool {
    views::groups(views).into_iter().all(|group| working_leader(views, group).is_some())
}

/// What a leader knows of a node.
pub(crate) fn replica(leader: &v1::GroupStatus, node: u64) -> Option<&v1::ReplicaStatus> {
    leader.replicas.iter().find(|replica| replica.node_id == node)
}

/// The status of a class.
pub(crate) fn class(status: &v1::GroupStatus, class: v1::DurabilityClass) -> Option<&v1::ClassStatus> {
    status.classes.iter().find(|known| known.durability_class() == class)
}

/// How a node stands in a group. None: it is no member, or no leader says. A leader that has not heard a majority yet misses nobody: it has
/// only just been elected.
fn state_in(views: &[NodeView], group: &Group, node: &NodeView) -> Option<State> {
    let (_, leader) = working_leader(views, group.number)?;
    let is_heard = |id: &&u64| replica(leader, **id).is_some_and(|known| known.last_contact_ms.is_some());
    let is_new = 2 * leader.voter_ids.iter().filter(is_heard).count() <= leader.voter_ids.len();
    Some(group.member(node.info.id)?.state).filter(|state| !is_new || *state != State::Silent)
}

impl<'a> Health<'a> {
    pub(crate) fn new(views: &'a [NodeView], earlier: Option<&tercet_health::Earlier>) -> Self {
        let safety = Safety::of(views, earlier);
        let is_heard = |view: &NodeView| {
            let worst = safety.groups.iter().filter_map(|group| state_in(views, group, view)).max();
            worst.map(|state| state != State::Silent)
        };
        let contacts: BTreeMap<u64, Contact> =
            views.iter().map(|view| (view.info.id, contact::judge(views, view, is_heard))).collect();
        let present = views.iter().filter(|view| contacts.get(&view.info.id) != Some(&Contact::Lost));
        Self { faults: Faults::of(views, present.collect()), safety, contacts, views }
    }

    fn group(&self, number: u32) -> Option<&Group> {
        self.safety.groups.iter().find(|group| group.number == number)
    }

    /// What becomes of class city in a group.
    pub(crate) fn service(&self, group: u32) -> Service {
        self.group(group).map_or(Service::Blind, |group| group.service(Class::City))
    }

    /// Whether nodes say that a group takes no append. The console's own lack of contact proves nothing.
    pub(crate) fn is_stopped(&self, group: u32) -> bool {
        self.service(group).verdict() == Verdict::Refused
    }

    /// How a node stands in a group. None: it is no member, or no leader says.
    pub(crate) fn state(&self, group: u32, view: &NodeView) -> Option<State> {
        state_in(self.views, self.group(group)?, view)
    }

    /// Whether a member has stopped answering the leader of a group.
    pub(crate) fn is_silent(&self, group: u32, view: &NodeView) -> bool {
        self.state(group, view) == Some(State::Silent)
    }

    pub(crate) fn contact(&self, view: &NodeView) -> Contact {
        self.contacts.get(&view.info.id).copied().unwrap_or(Contact::Lost)
    }

    fn serves(&self, view: &NodeView) -> bool {
        self.contact(view) == Contact::Kept
    }

    /// Whether a node that does not serve may only be hidden from the console: no other node has told that it misses it.
    pub(crate) fn may_serve_unseen(&self, group: u32, view: &NodeView) -> bool {
        view.status.is_err()
            && match working_leader(self.views, group) {
                Some(_) => self.state(group, view).is_some_and(|state| state != State::Silent),
                None => !self.is_stopped(group),
            }
    }

    /// Whether a node serves and reaches the others, and every group has another node as its leader.
    pub(crate) fn follows_calmly(&self, node: &str) -> bool {
        self.views.iter().any(|view| view.info.name == node && self.serves(view))
            && !self.faults.has(node, WeaknessKind::DeadLink)
            && self
                .safety
                .groups
                .iter()
                .all(|group| group.leader.as_ref().is_some_and(|leader| leader != node))
    }

    fn services(&self) -> [Service; 2] {
        Class::ALL.map(|class| self.safety.service(class))
    }

    /// The nodes that have such a trouble.
    fn troubled(&self, is_meant: fn(Trouble) -> bool) -> Vec<String> {
        let found = self.safety.findings.iter().filter(|finding| is_meant(finding.trouble));
        found.map(|finding| finding.node.clone()).collect()
    }

    fn is_unfenced(&self) -> bool {
        !self.troubled(|trouble| trouble == Trouble::NotFenced).is_empty()
    }

    fn awaits_salvage(&self) -> bool {
        !tercet_health::unsalvaged(self.views).is_empty()
    }

    fn members(&self) -> impl Iterator<Item = &'a NodeView> {
        self.views.iter().filter(|view| !views::has_left(self.views, &view.info))
    }

    fn is_served(&self, zone: &str) -> bool {
        self.members().any(|view| view.info.zone == zone && self.serves(view))
    }

    /// The zones whose loss would lose entries. One that is gone already cannot be lost next.
    fn lossy_zones(&self) -> Vec<String> {
        let leaders = self.safety.groups.iter().filter_map(|group| working_leader(self.views, group.number));
        let lossy = leaders.flat_map(|(_, leader)| &leader.losses).filter(|loss| {
            loss.kind == "zone" && loss.rpo.iter().any(|rpo| rpo.entries > 0) && self.is_served(&loss.name)
        });
        sorted(lossy.map(|loss| &loss.name))
    }

    /// The tone, and one word for it.
    pub(crate) fn badge(&self, lang: Lang) -> (Tone, &'static str) {
        let [city, geo] = self.services();
        match self.safety.verdict() {
            _ if city == Service::Blind => (Tone::Bad, lang.t("No contact", "无法连接")),
            _ if city.verdict() == Verdict::Refused => (Tone::Bad, lang.t("Stopped", "服务中断")),
            _ if self.is_unfenced() => (Tone::Bad, lang.t("Not fenced", "未隔离")),
            Verdict::Refused => (Tone::Bad, lang.t("Partly stopped", "部分中断")),
            Verdict::Unknown => (Tone::Warn, lang.t("Unknown", "状态不明")),
            Verdict::Degraded if geo != Service::Accepted => (Tone::Warn, lang.t("Degraded", "降级运行")),
            Verdict::Safe if self.awaits_salvage() => (Tone::Warn, lang.t("Not salvaged", "尚未追补")),
            Verdict::Safe if self.lossy_zones().is_empty() => match views::warnings(self.views).is_empty() {
                true => (Tone::Good, lang.t("Healthy", "运行正常")),
                false => (Tone::Warn, lang.t("Warnings", "有告警")),
            },
            _ => (Tone::Warn, lang.t("At risk", "存在风险")),
        }
    }

    /// Whether payments are accepted.
    fn verdict(&self, lang: Lang) -> &'static str {
        let [city, geo] = self.services();
        match (city.verdict(), geo.verdict()) {
            _ if city == Service::Blind => {
                lang.t("No node answers this console.", "控制台无法连接任何节点。")
            }
            (Verdict::Refused, _) => lang.t("Not accepting payments.", "无法受理支付。"),
            (Verdict::Unknown, _) => lang.t("The leader does not answer.", "主节点无响应。"),
            (_, Verdict::Refused) => lang.t("Accepting payments of class city only.", "仅受理同城级支付。"),
            _ => lang.t("Accepting payments.", "正常受理支付。"),
        }
    }

    pub(crate) fn banner(&self, lang: Lang) -> Banner {
        let [city, geo] = self.services();
        let explanation = self.explanation(lang, if city.verdict() > Verdict::Degraded { city } else { geo });
        let mut details = self.causes(lang);
        match explanation {
            // The verdict is the cause if the console's own lack of contact is all that is known.
            Some(why) if city == Service::Blind || city == Service::LeaderUnseen && details.is_empty() => {
                return Banner { cause: None, verdict: self.verdict(lang), details: vec![why] };
            }
            Some(why) => details.insert(details.len().min(1), why),
            None if details.is_empty() => details.extend(self.lesser_cause(lang)),
            None => {}
        }
        let cause = (!details.is_empty()).then(|| details.remove(0));
        details.extend(self.outlook(lang, cause.is_none()));
        Banner { cause, verdict: self.verdict(lang), details }
    }

    /// What is wrong with the nodes and their links. The gravest comes first, and a fault comes before what may follow from it.
    fn causes(&self, lang: Lang) -> Vec<String> {
        let troubled = |is_meant: fn(Trouble) -> bool, predicate| {
            sentence(lang, NODE, &self.troubled(is_meant), predicate)
        };
        let mut said = Vec::new();
        if self.is_unfenced() {
            let why = lang
                .t("Nodes of the former epoch still run: stop them.", "旧纪元的节点仍在运行，请立即停止。");
            said.push(why.to_owned());
        }
        if self.awaits_salvage() {
            let why = lang.t("Acknowledged payments may be missing.", "已确认的支付可能仍有缺失。");
            said.push(why.to_owned());
        }
        said.extend(self.contact_sentences(lang));
        said.extend(troubled(
            |trouble| trouble == Trouble::TakesNoEntries,
            ["is taking no entries", "are taking no entries", "已暂停写入"],
        ));
        said.extend(self.faults.node_sentences(lang));
        said.extend(troubled(
            |trouble| matches!(trouble, Trouble::Behind(_)),
            ["is behind", "are behind", "日志落后"],
        ));
        // After a takeover most nodes have no vote, and the explanation says so.
        if self.safety.service(Class::City) != Service::Alone {
            said.extend(troubled(
                |trouble| trouble == Trouble::NoVote,
                ["is without a vote", "are without a vote", "没有投票权"],
            ));
        }
        said
    }

    /// Who is out of contact, and which links are dead between the others.
    fn contact_sentences(&self, lang: Lang) -> Vec<String> {
        let with = |contact| self.members().filter(move |view| self.contact(view) == contact);
        let is_zone_lost = |lost: &&NodeView| {
            self.members().all(|view| view.info.zone != lost.info.zone || self.contact(view) == Contact::Lost)
        };
        let (with_zone, alone): (Vec<&NodeView>, Vec<&NodeView>) =
            with(Contact::Lost).partition(is_zone_lost);
        let lost = ["is out of contact", "are out of contact", "已失联"];
        let mut said = Vec::new();
        said.extend(sentence(lang, ZONE, &sorted(with_zone.iter().map(|view| &view.info.zone)), lost));
        said.extend(sentence(lang, NODE, &sorted(alone.iter().map(|view| &view.info.name)), lost));
        said.extend(self.faults.link_sentences(lang));
        said.extend(sentence(
            lang,
            NODE,
            &sorted(with(Contact::MissesLeader).map(|view| &view.info.name)),
            ["does not reach the leader", "do not reach the leader", "无法连接主节点"],
        ));
        said
    }

    /// Why the banner is amber although the nodes and their links work.
    fn lesser_cause(&self, lang: Lang) -> Option<String> {
        if views::backup(self.views).is_some_and(|backup| backup.stale) {
            return Some(lang.t("The backup is stale.", "备份已滞后。").to_owned());
        }
        let warns = |view: &&NodeView| view.status.as_ref().is_ok_and(|status| !status.warnings.is_empty());
        let names = sorted(self.views.iter().filter(warns).map(|view| &view.info.name));
        sentence(lang, NODE, &names, ["has a warning", "have warnings", "有告警"])
    }

    /// Why a class is not served as usual.
    fn explanation(&self, lang: Lang, service: Service) -> Option<String> {
        let (members, answering) =
            (self.members().count(), self.members().filter(|view| view.status.is_ok()).count());
        let answer = if answering == 1 { "answers" } else { "answer" };
        let fixed = match service {
            Service::Accepted | Service::VotersUnknown => return None,
            Service::Unreachable if self.services()[0].verdict() != Verdict::Refused => return None,
            Service::AsCity => {
                lang.t("Class geo is acknowledged without the remote city.", "异地级支付已降级为同城确认。")
            }
            Service::Alone => lang
                .t("After a takeover, the remaining nodes go on alone.", "灾备接管后，由剩余节点独立运行。"),
            Service::Delayed | Service::Stalled => {
                lang.t("Payments wait for a node to catch up.", "支付正在等待节点追平日志。")
            }
            Service::BudgetSpent => lang.t("The budget of class geo is spent.", "异地级降级额度已用尽。"),
            Service::LeaderUnseen => lang.t("Other nodes still follow it.", "其他节点仍在跟随该主节点。"),
            Service::NoLeader => lang.t("The nodes have not elected a leader yet.", "各节点尚未选出主节点。"),
            Service::DeadLink => {
                lang.t("The remaining nodes do not reach each other.", "剩余节点之间无法互通。")
            }
            Service::Unreachable | Service::LeaderDisk | Service::Disputed => {
                lang.t("The leader cannot store entries safely.", "主节点无法安全写入分录。")
            }
            Service::Fenced => lang.t(
                "A takeover has gone on without the nodes that answer.",
                "有响应的节点已在灾备接管中被隔离。",
            ),
            Service::Blind => lang.t("The cluster's state is not known.", "集群状态未知。"),
            Service::NoQuorum => {
                return Some(say!(
                    lang,
                    "There is no quorum: {answering} of {members} nodes {answer}.",
                    "未达到多数派：{members} 个节点中有 {answering} 个响应。"
                ));
            }
        };
        Some(fixed.to_owned())
    }

    /// The losses that are near enough for the banner. It reassures only if `is_sound`.
    fn outlook(&self, lang: Lang, is_sound: bool) -> Vec<String> {
        let [city, geo] = Class::ALL.map(|class| self.safety.smallest_losses(class));
        let is_near =
            |losses: &Losses| !losses.zones.is_empty() || losses.nodes.iter().any(|set| set.len() <= 2);
        let lossy = lang.either(&self.lossy_zones());
        let mut said = Vec::new();
        if is_near(&city) {
            said.extend(self.would_stop(lang, Class::City, &city));
        }
        if !lossy.is_empty() {
            said.push(say!(
                lang,
                "Losing datacenter {lossy} would lose data.",
                "若失去数据中心 {lossy}，将丢失数据。"
            ));
        } else if is_sound && self.safety.verdict() == Verdict::Safe {
            let safe = lang
                .t("Any one datacenter can be lost without losing data.", "任一数据中心故障均不会丢失数据。");
            said.push(safe.to_owned());
        }
        if is_near(&geo) && geo.nodes != city.nodes {
            said.extend(self.would_stop(lang, Class::Geo, &geo));
        }
        said
    }

    /// The smallest losses that stop a class. A zone is left out if one of its nodes is enough.
    pub(crate) fn would_stop(&self, lang: Lang, class: Class, losses: &Losses) -> Option<String> {
        let nodes = match losses.any_of() {
            Some((1, names)) => {
                let names = lang.either(&names);
                say!(lang, "node {names}", "节点 {names}")
            }
            Some((count, names)) if count < names.len() => {
                let names = lang.all(&names);
                say!(lang, "any {count} of the nodes {names}", "节点 {names} 中的任意 {count} 个")
            }
            _ => {
                let sets: Vec<String> = losses.nodes.iter().map(|set| set.join(" + ")).collect();
                let sets = lang.either(&sets);
                say!(lang, "nodes {sets}", "节点 {sets}")
            }
        };
        let is_enough = |view: &NodeView| losses.nodes.iter().any(|set| *set == [view.info.name.as_str()]);
        let is_news =
            |zone: &&String| !self.views.iter().any(|view| view.info.zone == **zone && is_enough(view));
        let zones = lang.either(&sorted(losses.zones.iter().filter(is_news)));
        let lost = match (losses.nodes.is_empty(), zones.is_empty()) {
            (true, true) => return None,
            (false, true) => nodes,
            (true, false) => say!(lang, "datacenter {zones}", "数据中心 {zones}"),
            (false, false) => say!(lang, "datacenter {zones}, or {nodes},", "数据中心 {zones}，或{nodes}"),
        };
        Some(match class {
            Class::City => say!(lang, "Losing {lost} would stop payments.", "若再失去{lost}，支付将中断。"),
            Class::Geo => {
                say!(lang, "Losing {lost} would stop class geo.", "若失去{lost}，异地级支付将中断。")
            }
        })
    }
}

fn sorted<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    names.cloned().collect::<BTreeSet<_>>().into_iter().collect()
}
