//! The faults that payments may survive: dead links, slow disks and the like, for the banner, the map and a node's page. Pure.
//!
//! Invariant: what counts as a fault is decided by [`views::weaknesses`] and [`views::reaches`], as in `tercet health`.

use std::collections::BTreeSet;

use tercet_proto::views::{self, NodeView, Weakness, WeaknessKind};

use crate::contact;
use crate::figures::duration;
use crate::words::{Lang, Tone, say};

#[derive(Debug, Clone)]
pub(crate) struct Faults<'a> {
    views: &'a [NodeView],
    weaknesses: Vec<Weakness>,
    /// The nodes that are in contact. The links of the others are no faults of their own.
    present: Vec<&'a NodeView>,
    /// The pairs of them of which at least one does not reach the other, each once.
    pub(crate) dead_links: Vec<(&'a str, &'a str)>,
}

impl<'a> Faults<'a> {
    pub(crate) fn of(views: &'a [NodeView], present: Vec<&'a NodeView>) -> Self {
        let mut dead_links = Vec::new();
        for (at, &one) in present.iter().enumerate() {
            for &other in present[at + 1..].iter().filter(|other| contact::is_dead(views, one, other)) {
                dead_links.push((one.info.name.as_str(), other.info.name.as_str()));
            }
        }
        Self { views, weaknesses: views::weaknesses(views), present, dead_links }
    }

    fn with(&self, kind: WeaknessKind) -> Vec<String> {
        self.weaknesses.iter().filter(|found| found.kind == kind).map(|found| found.node.clone()).collect()
    }

    pub(crate) fn has(&self, node: &str, kind: WeaknessKind) -> bool {
        self.weaknesses.iter().any(|found| found.node == node && found.kind == kind)
    }

    pub(crate) fn is_dead(&self, one: &str, other: &str) -> bool {
        self.dead_links.iter().any(|link| *link == (one, other) || *link == (other, one))
    }

    /// How long the slowest flush of these nodes takes.
    fn flush(&self, lang: Lang, is_meant: impl Fn(&str) -> bool) -> String {
        let statuses =
            self.views.iter().filter(|view| is_meant(&view.info.name)).flat_map(|view| &view.status);
        duration(lang, statuses.map(|status| status.flush_us / 1_000).max().unwrap_or(0))
    }

    /// A few words for each fault of a node.
    pub(crate) fn labels(&self, lang: Lang, node: &str) -> Vec<(Tone, String)> {
        let mut labels = Vec::new();
        let unreached = lang.list(&ends(&self.dead_links, node));
        if !unreached.is_empty() {
            labels.push((Tone::Bad, say!(lang, "No link to {unreached}", "与 {unreached} 链路中断")));
        }
        if self.has(node, WeaknessKind::SlowDisk) {
            let flush = self.flush(lang, |name| name == node);
            labels.push((Tone::Warn, say!(lang, "Slow disk: {flush}", "磁盘缓慢：{flush}")));
        }
        for (kind, tone, label) in [
            (WeaknessKind::LossyLink, Tone::Warn, lang.t("Loses packets", "链路丢包")),
            (WeaknessKind::SlowNode, Tone::Warn, lang.t("Answers late", "响应迟缓")),
            (WeaknessKind::LostRecords, Tone::Bad, lang.t("Damaged archive", "归档受损")),
            (WeaknessKind::EncryptionLost, Tone::Bad, lang.t("Not encrypted", "未加密")),
        ] {
            labels.extend(self.has(node, kind).then(|| (tone, label.to_owned())));
        }
        labels
    }

    /// The pairs of datacenters between which there are several links, all dead.
    fn parted_zones(&self) -> Vec<(&'a str, &'a str)> {
        let zones: BTreeSet<&'a str> = self.present.iter().map(|&view| view.info.zone.as_str()).collect();
        let nodes =
            |zone| self.present.iter().filter(move |view| view.info.zone == zone).map(|view| &view.info.name);
        let is_parted = |&(one, other): &(&'a str, &'a str)| {
            one < other
                && nodes(one).count() * nodes(other).count() > 1
                && nodes(one).all(|from| nodes(other).all(|to| self.is_dead(from, to)))
        };
        zones.iter().flat_map(|&one| zones.iter().map(move |&other| (one, other))).filter(is_parted).collect()
    }

    /// The dead links in few sentences: those between two datacenters share one, and so do nodes that miss the same others.
    pub(crate) fn link_sentences(&self, lang: Lang) -> Vec<String> {
        let (mut left, mut said) = (self.dead_links.clone(), Vec::new());
        let zone_of = |node: &str| {
            self.present.iter().find(|view| view.info.name == node).map(|view| view.info.zone.as_str())
        };
        for (one, other) in self.parted_zones() {
            let ends = [Some(one), Some(other)];
            left.retain(|(from, to)| {
                ends != [zone_of(from), zone_of(to)] && ends != [zone_of(to), zone_of(from)]
            });
            said.push(say!(
                lang,
                "The link between datacenters {one} and {other} is dead.",
                "数据中心 {one} 与 {other} 之间的链路已中断。"
            ));
        }
        loop {
            let nodes: BTreeSet<&str> = left.iter().flat_map(|&(one, other)| [one, other]).collect();
            let Some(to) = nodes.iter().map(|node| ends(&left, node)).max_by_key(Vec::len) else {
                return said;
            };
            let from: Vec<&str> = nodes.into_iter().filter(|node| ends(&left, node) == to).collect();
            left.retain(|(one, other)| !from.contains(one) && !from.contains(other));
            let mut sides = [from.into_iter().map(str::to_owned).collect(), to];
            sides.sort();
            let is_single = sides.iter().all(|side| side.len() == 1);
            let [from, to] = sides.map(|side| lang.all(&side));
            said.push(if is_single {
                say!(
                    lang,
                    "The link between {from} and {to} is dead.",
                    "节点 {from} 与 {to} 之间的链路已中断。"
                )
            } else {
                say!(
                    lang,
                    "The links from {from} to {to} are dead.",
                    "节点 {from} 与 {to} 之间的链路已中断。"
                )
            });
        }
    }

    /// A sentence for each other kind of fault, the gravest first.
    pub(crate) fn node_sentences(&self, lang: Lang) -> Vec<String> {
        let flush = self.flush(lang, |name| self.has(name, WeaknessKind::SlowDisk));
        let slow_disk = [
            format!("has a slow disk: a flush takes {flush}"),
            format!("have slow disks: a flush takes up to {flush}"),
            format!("磁盘缓慢，刷盘耗时达 {flush}"),
        ];
        [
            (
                WeaknessKind::LostRecords,
                ["has damaged or lost records", "have damaged or lost records", "的归档记录受损或丢失"],
            ),
            (
                WeaknessKind::EncryptionLost,
                ["is no longer encrypted", "are no longer encrypted", "已不再加密"],
            ),
            (WeaknessKind::SlowDisk, slow_disk.each_ref().map(String::as_str)),
            (WeaknessKind::LossyLink, ["loses packets", "lose packets", "的链路丢包"]),
            (WeaknessKind::SlowNode, ["answers late", "answer late", "响应迟缓"]),
        ]
        .into_iter()
        .filter_map(|(kind, predicate)| sentence(lang, NODE, &self.with(kind), predicate))
        .collect()
    }
}

/// The other ends of a node's links, sorted.
fn ends(links: &[(&str, &str)], node: &str) -> Vec<String> {
    let both_ways = links.iter().flat_map(|&(one, other)| [(one, other), (other, one)]);
    let ends: BTreeSet<&str> = both_ways.filter(|(from, _)| *from == node).map(|(_, to)| to).collect();
    ends.into_iter().map(str::to_owned).collect()
}

/// The subjects of a [`sentence`], in English and Chinese.
pub(crate) const NODE: [&str; 2] = ["Node", "节点"];
pub(crate) const ZONE: [&str; 2] = ["Datacenter", "数据中心"];

/// `Nodes a1 and b1 are behind.` The predicate is given in the singular, the plural and Chinese. None: there are no names.
pub(crate) fn sentence(
    lang: Lang,
    [what, chinese_what]: [&str; 2],
    names: &[String],
    [singular, plural, chinese]: [&str; 3],
) -> Option<String> {
    let (ending, predicate) = match names.len() {
        0 => return None,
        1 => ("", singular),
        _ => ("s", plural),
    };
    let names = lang.all(names);
    Some(say!(lang, "{what}{ending} {names} {predicate}.", "{chinese_what} {names} {chinese}。"))
}
