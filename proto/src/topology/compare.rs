//! Finds the fields in which two topologies differ, and the consequences: the table in docs/reference/configuration.md.
//!
//! Invariants: every difference between two [`Agreed`] is found under exactly one rule, so [`differences`] is empty exactly when
//! they are equal; [`may_follow`] never permits a change of a field that safety depends on: groups, sites, the locations of zones
//! and nodes, the identity of nodes, and the meaning of class `geo`. Logs are applied by it, so it never changes.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};

use super::{Agreed, Role};

/// What a node does if its file differs from the cluster's topology.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It does not run.
    Refused,
    /// It runs with the cluster's value, and its status shows a warning.
    Ignored,
}

/// One row of the table.
#[derive(Debug, PartialEq, Eq)]
pub struct Rule {
    /// The field, as named in docs/reference/configuration.md.
    pub field: &'static str,
    /// What a node does when it starts, or when it learns the cluster's value.
    pub verdict: Verdict,
    /// The command that changes the cluster's value. None: it cannot be changed.
    pub command: Option<&'static str>,
}

const fn rule(field: &'static str, verdict: Verdict, command: Option<&'static str>) -> Rule {
    Rule { field, verdict, command }
}

const APPLY: Option<&str> = Some("tercet topology apply");
const REMOVE: Option<&str> = Some("tercet member remove");

static NAME: Rule = rule("cluster.name", Verdict::Refused, None);
static GROUPS: Rule = rule("cluster.groups", Verdict::Refused, None);
pub(super) static SITES: Rule = rule("sites", Verdict::Ignored, APPLY);
static ZONE_SITE: Rule = rule("zones.site", Verdict::Refused, None);
static ZONE_ADDED: Rule = rule("zones, one that only the file has", Verdict::Ignored, APPLY);
static ZONE_LACKING: Rule = rule("zones, one that the file lacks", Verdict::Ignored, REMOVE);
static ZONE_PREFERENCE: Rule = rule("zones.leader_preference", Verdict::Ignored, APPLY);
static NODE_NAME: Rule = rule("nodes.id, nodes.name", Verdict::Refused, None);
static NODE_ZONE: Rule = rule("nodes.zone", Verdict::Refused, None);
pub(super) static NODE_ROLE: Rule = rule("nodes.role", Verdict::Ignored, Some("tercet member promote"));
pub(super) static NODE_ADDED: Rule = rule("nodes, one that only the file has", Verdict::Ignored, APPLY);
static NODE_LACKING: Rule = rule("nodes, one that the file lacks", Verdict::Ignored, REMOVE);
static RTT: Rule = rule("timing.rtt_ms", Verdict::Ignored, APPLY);
static TIMING: Rule = rule("timing.heartbeat_ms, timing.election_*_ms", Verdict::Ignored, APPLY);
static STEADY: Rule = rule("timing.leader_steady_ms", Verdict::Ignored, APPLY);
static PREFER: Rule = rule("groups.prefer", Verdict::Ignored, APPLY);
static DURABILITY: Rule = rule("durability", Verdict::Ignored, None);

/// The table.
pub static RULES: [&Rule; 17] = [
    &NAME,
    &GROUPS,
    &SITES,
    &ZONE_SITE,
    &ZONE_ADDED,
    &ZONE_LACKING,
    &ZONE_PREFERENCE,
    &NODE_NAME,
    &NODE_ZONE,
    &NODE_ROLE,
    &NODE_ADDED,
    &NODE_LACKING,
    &RTT,
    &TIMING,
    &STEADY,
    &PREFER,
    &DURABILITY,
];

/// One field in which a file and the cluster differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The field, for example `zones[a].site`.
    pub field: String,
    /// The value in the file; empty: none.
    pub file: String,
    /// The value in the cluster; empty: none.
    pub cluster: String,
    /// The rule for this field.
    pub rule: &'static Rule,
}

impl Difference {
    /// Describes the field and both values. `here` and `there` name their origins.
    #[must_use]
    pub fn between(&self, here: &str, there: &str) -> String {
        let said = |value: &str| if value.is_empty() { "nothing".to_owned() } else { value.to_owned() };
        format!("{}: {} in {here}, {} in {there}", self.field, said(&self.file), said(&self.cluster))
    }
}

impl Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.between("this node's file", "the cluster"))
    }
}

struct Found(Vec<Difference>);

impl Found {
    fn note<T: PartialEq + Debug>(
        &mut self,
        rule: &'static Rule,
        field: impl Into<String>,
        file: &T,
        cluster: &T,
    ) {
        if file != cluster {
            let (file, cluster) = (format!("{file:?}"), format!("{cluster:?}"));
            self.0.push(Difference { field: field.into(), file, cluster, rule });
        }
    }

    fn one_sided(&mut self, rule: &'static Rule, field: String, file: String, cluster: String) {
        self.0.push(Difference { field, file, cluster, rule });
    }
}

/// All differences, in the order of the table.
#[must_use]
pub fn differences(file: &Agreed, cluster: &Agreed) -> Vec<Difference> {
    let mut found = Found(Vec::new());
    found.note(&NAME, "cluster.name", &file.name, &cluster.name);
    found.note(&GROUPS, "cluster.groups", &file.groups, &cluster.groups);
    found.note(&SITES, "sites", &file.sites, &cluster.sites);
    zones(&mut found, file, cluster);
    nodes(&mut found, file, cluster);
    timing(&mut found, file, cluster);
    let prefer = |agreed: &Agreed| -> BTreeMap<u32, Vec<String>> {
        agreed.preferences.iter().map(|settings| (settings.id, settings.prefer.clone())).collect()
    };
    found.note(&PREFER, "groups.prefer", &prefer(file), &prefer(cluster));
    let (ours, theirs) = (&file.durability, &cluster.durability);
    found.note(&DURABILITY, "durability.geo_regime", &ours.geo_regime.as_str(), &theirs.geo_regime.as_str());
    let field = "durability.degrade_after_ms";
    found.note(&DURABILITY, field, &ours.degrade_after_ms, &theirs.degrade_after_ms);
    let (ours, theirs) = (&ours.budget, &theirs.budget);
    found.note(&DURABILITY, "durability.budget.entries", &ours.entries, &theirs.entries);
    found.note(&DURABILITY, "durability.budget.seconds", &ours.seconds, &theirs.seconds);
    found.note(&DURABILITY, "durability.budget.amounts", &ours.amounts, &theirs.amounts);
    found.0
}

fn zones(found: &mut Found, file: &Agreed, cluster: &Agreed) {
    for zone in &file.zones {
        let field = |what: &str| format!("zones[{}].{what}", zone.name);
        match cluster.zones.iter().find(|other| other.name == zone.name) {
            Some(other) => {
                found.note(&ZONE_SITE, field("site"), &zone.site, &other.site);
                let (ours, theirs) = (&zone.leader_preference, &other.leader_preference);
                found.note(&ZONE_PREFERENCE, field("leader_preference"), ours, theirs);
            }
            None => {
                let said = format!("site {}, leader_preference {}", zone.site, zone.leader_preference);
                found.one_sided(&ZONE_ADDED, format!("zones[{}]", zone.name), said, String::new());
            }
        }
    }
    for zone in cluster.zones.iter().filter(|zone| !file.zones.iter().any(|own| own.name == zone.name)) {
        let said = format!("site {}, leader_preference {}", zone.site, zone.leader_preference);
        found.one_sided(&ZONE_LACKING, format!("zones[{}]", zone.name), String::new(), said);
    }
}

fn nodes(found: &mut Found, file: &Agreed, cluster: &Agreed) {
    for node in &file.nodes {
        let field = |what: &str| format!("nodes[{}].{what}", node.name);
        let named = cluster.nodes.iter().find(|other| other.name == node.name);
        match cluster.node(node.id) {
            Some(other) => {
                found.note(&NODE_NAME, format!("nodes[id = {}].name", node.id), &node.name, &other.name);
                found.note(&NODE_ZONE, field("zone"), &node.zone, &other.zone);
                found.note(&NODE_ROLE, field("role"), &node.role.as_str(), &other.role.as_str());
            }
            None => match named {
                Some(named) => found.note(&NODE_NAME, field("id"), &node.id, &named.id),
                None => {
                    let said = format!("id {} in zone {}", node.id, node.zone);
                    found.one_sided(&NODE_ADDED, format!("nodes[{}]", node.name), said, String::new());
                }
            },
        }
    }
    for node in cluster.nodes.iter().filter(|node| file.node(node.id).is_none()) {
        let said = format!("id {} in zone {}", node.id, node.zone);
        found.one_sided(&NODE_LACKING, format!("nodes[{}]", node.name), String::new(), said);
    }
}

fn timing(found: &mut Found, file: &Agreed, cluster: &Agreed) {
    // Differences in pairs with a zone that only one side has follow from that zone.
    let shared = |zone: &str| {
        let has = |agreed: &Agreed| agreed.zones.iter().any(|known| known.name == zone);
        has(file) && has(cluster)
    };
    let pairs =
        file.rtt_us.keys().chain(cluster.rtt_us.keys().filter(|pair| !file.rtt_us.contains_key(*pair)));
    for pair in pairs {
        let (ours, theirs) = (file.rtt_us.get(pair), cluster.rtt_us.get(pair));
        if ours != theirs {
            let said = |us: Option<&u64>| us.map(|us| format!("{} us", us)).unwrap_or_default();
            let rule =
                if shared(&pair.0) && shared(&pair.1) || ours.is_some() { &RTT } else { &ZONE_LACKING };
            found.one_sided(rule, format!("timing.rtt_ms.{}-{}", pair.0, pair.1), said(ours), said(theirs));
        }
    }
    let (ours, theirs) = (&file.timing, &cluster.timing);
    found.note(&TIMING, "timing.heartbeat_ms", &ours.heartbeat_ms, &theirs.heartbeat_ms);
    found.note(&TIMING, "timing.election_min_ms", &ours.election_min_ms, &theirs.election_min_ms);
    found.note(&TIMING, "timing.election_max_ms", &ours.election_max_ms, &theirs.election_max_ms);
    found.note(&STEADY, "timing.leader_steady_ms", &file.leader_steady_ms, &cluster.leader_steady_ms);
}

/// Checks that the cluster's topology may change from `now` to `next` at level 1. [`super::may_revise`] permits more.
///
/// # Errors
/// Every difference that no command of that level may make.
pub fn may_follow(now: &Agreed, next: &Agreed) -> Result<(), Vec<Difference>> {
    let is_voter = |difference: &Difference| {
        difference.rule == &NODE_ADDED
            && next
                .nodes
                .iter()
                .any(|node| node.role == Role::Voter && difference.field == format!("nodes[{}]", node.name))
    };
    let refused: Vec<Difference> = differences(next, now)
        .into_iter()
        .filter(|difference| {
            let is_fixed = [&SITES, &ZONE_LACKING, &NODE_ROLE, &NODE_LACKING].contains(&difference.rule);
            difference.rule.command.is_none() || is_fixed || is_voter(difference)
        })
        .collect();
    if refused.is_empty() { Ok(()) } else { Err(refused) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{GroupSettings, Node, Topology, Zone};

    type Change = fn(&mut Topology);

    /// One change of each field, its rule, and whether the cluster may accept it.
    const CHANGES: [(Change, &Rule, bool); 20] = [
        (|t| t.cluster.name = "other".into(), &NAME, false),
        (|t| t.cluster.groups = 2, &GROUPS, false),
        (|t| t.sites[0].name = "north".into(), &SITES, false),
        (|t| t.zones[0].site = "west".into(), &ZONE_SITE, false),
        (
            |t| t.zones.push(Zone { name: "d".into(), site: "east".into(), leader_preference: 4 }),
            &ZONE_ADDED,
            true,
        ),
        (|t| drop(t.zones.pop()), &ZONE_LACKING, false),
        (|t| t.zones[0].leader_preference = 9, &ZONE_PREFERENCE, true),
        (|t| t.nodes[0].name = "a9".into(), &NODE_NAME, false),
        (|t| t.nodes[0].id = 9, &NODE_NAME, false),
        (|t| t.nodes[0].zone = "b".into(), &NODE_ZONE, false),
        (|t| t.nodes[0].role = Role::Learner, &NODE_ROLE, false),
        (
            |t| t.nodes.push(Node { id: 6, name: "c2".into(), role: Role::Learner, ..t.nodes[4].clone() }),
            &NODE_ADDED,
            true,
        ),
        (|t| t.nodes.push(Node { id: 6, name: "c2".into(), ..t.nodes[4].clone() }), &NODE_ADDED, false),
        (|t| drop(t.nodes.pop()), &NODE_LACKING, false),
        (
            |t| t.timing.rtt_ms = t.timing.rtt_ms.iter().map(|(pair, ms)| (pair.clone(), ms * 0.9)).collect(),
            &RTT,
            true,
        ),
        (|t| t.timing.heartbeat_ms = Some(80), &TIMING, true),
        (|t| t.timing.leader_steady_ms = Some(9), &STEADY, true),
        (|t| t.groups.push(GroupSettings { id: 0, prefer: vec!["b".into()] }), &PREFER, true),
        (|t| t.durability.degrade_after_ms = 3_000, &DURABILITY, false),
        (|t| t.durability.geo_regime = crate::topology::GeoRegime::Adaptive, &DURABILITY, false),
    ];

    #[test]
    fn every_field_has_its_rule() {
        let now = Topology::default_on(7_000).unwrap();
        assert_eq!(differences(&now.agreed(), &now.agreed()), []);
        for (change, rule, taken) in CHANGES {
            let mut file = now.clone();
            change(&mut file);
            let found = differences(&file.agreed(), &now.agreed());
            assert!(found.iter().any(|difference| difference.rule == rule), "{}: {found:?}", rule.field);
            assert_eq!(may_follow(&now.agreed(), &file.agreed()).is_ok(), taken, "{}: {found:?}", rule.field);
        }
        for rule in RULES {
            assert!(CHANGES.iter().any(|(_, tried, _)| *tried == rule), "{} is not tried", rule.field);
        }
    }

    #[test]
    fn what_is_each_nodes_own_matter_differs_in_nothing() {
        let now = Topology::default_on(7_000).unwrap();
        let changes: [Change; 7] = [
            |t| t.nodes[0].peer = "10.0.0.1:1".into(),
            |t| t.nodes[0].client = "10.0.0.1:1".into(),
            |t| t.nodes[0].metrics = None,
            |t| t.storage.segment_mib = 16,
            |t| t.limits.inflight_requests = 1,
            |t| t.security.insecure = true,
            |t| t.drills.allow = true,
        ];
        for change in changes {
            let mut file = now.clone();
            change(&mut file);
            assert_eq!(differences(&file.agreed(), &now.agreed()), []);
        }
    }

    /// The table in docs/reference/configuration.md is the same as this one.
    #[test]
    fn the_configuration_page_has_the_table() {
        let page = include_str!("../../../docs/reference/configuration.md");
        for rule in RULES {
            let verdict = match rule.verdict {
                Verdict::Refused => "refused",
                Verdict::Ignored => "ignored, with a warning",
            };
            let command = rule.command.map_or("nothing".to_owned(), |command| format!("`{command}`"));
            let fields: Vec<String> = rule
                .field
                .split(", ")
                .map(
                    |field| {
                        if field.starts_with("one that") { field.to_owned() } else { format!("`{field}`") }
                    },
                )
                .collect();
            let row = format!("| {} | {verdict} | {command} |", fields.join(", "));
            assert!(page.contains(&row), "docs/reference/configuration.md lacks the row\n{row}");
        }
    }
}
