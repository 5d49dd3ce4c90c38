//! The answer of `tercet health`, as text and as JSON.
//!
//! Invariant: the first line of the text is the verdict with its reason, because monitors show no more.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tercet_health::{
    Class, Concern, ConcernKind, Finding, Losses, Safety, Service, Trouble, Verdict, concerns, unsalvaged,
};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::topology::{GeoRegime, how_to_go_on_without, lone_voter_cost};
use tercet_proto::views::{Weakness, WeaknessKind, leader_of, weaknesses};

use super::exit_of;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{counted, printable};
use crate::common::views::{NodeView, unsalvaged_json, unsalvaged_lines};

/// What was found.
pub(super) struct Report {
    safety: Safety,
    views: Vec<NodeView>,
    /// The nodes of `--without`.
    without: Option<BTreeSet<u64>>,
    /// Why the nodes could not be asked.
    error: Option<String>,
    /// Whether that error lies with the caller's arguments or rights, and says nothing about the cluster.
    is_caller_error: bool,
    concerns: Vec<Concern>,
}

impl Report {
    pub(super) fn new(
        safety: Safety,
        views: Vec<NodeView>,
        level: u32,
        without: Option<BTreeSet<u64>>,
    ) -> Self {
        Self {
            concerns: concerns(&views, level),
            safety,
            views,
            without,
            error: None,
            is_caller_error: false,
        }
    }

    pub(super) fn unknown(why: String) -> Self {
        Self {
            error: Some(why),
            is_caller_error: true,
            ..Self::new(Safety::of(&[], None), Vec::new(), 0, None)
        }
    }

    /// The report when no node has told the topology.
    pub(super) fn unanswered(error: ClientError) -> Self {
        let is_caller_error =
            matches!(&error, ClientError::Refused(refusal) if refusal.reason == Reason::PermissionDenied);
        Self { is_caller_error, ..Self::unknown(Failure::from(error).message) }
    }

    /// Whether the answer must mention that payments may be missing. `--without` asks only about new payments.
    fn awaits_salvage(&self) -> bool {
        self.without.is_none() && !unsalvaged(&self.views).is_empty()
    }

    /// Whether something is wrong on which the acceptance of payments does not depend.
    fn is_troubled(&self) -> bool {
        let is_loss = |found: &Weakness| {
            matches!(
                found.kind,
                WeaknessKind::LostRecords | WeaknessKind::EncryptionLost | WeaknessKind::LossyLink
            )
        };
        self.awaits_salvage() || !self.concerns.is_empty() || weaknesses(&self.views).iter().any(is_loss)
    }

    /// The verdict whose exit code applies. A cluster that does not answer takes no payments either.
    pub(super) fn severity(&self) -> Verdict {
        match self.verdict() {
            Verdict::Unknown if !self.is_caller_error => Verdict::Refused,
            verdict => verdict,
        }
    }

    fn headline(&self) -> String {
        match self.verdict() {
            _ if self.safety.verdict() == Verdict::Safe && self.awaits_salvage() => "NOT SALVAGED".into(),
            Verdict::Unknown if !self.is_caller_error => "NO ANSWER".into(),
            verdict => word(verdict).to_uppercase(),
        }
    }

    /// The answer to the question that was asked.
    fn verdict(&self) -> Verdict {
        match self.without.as_ref().map(|lost| self.safety.spares(lost)) {
            None if self.is_troubled() => self.safety.verdict().max(Verdict::Degraded),
            None => self.safety.verdict(),
            Some(Some(true)) => Verdict::Safe,
            Some(Some(false)) => Verdict::Refused,
            Some(None) => Verdict::Unknown,
        }
    }

    /// The voters of a site in the first group.
    fn voters_of(&self, site: &str) -> Vec<&str> {
        let votes =
            |id| self.safety.groups.first().and_then(|group| group.member(id)).is_some_and(|one| one.votes);
        let voters = self.views.iter().filter(|view| view.info.site == site && votes(view.info.id));
        voters.map(|view| view.info.name.as_str()).collect()
    }

    /// What the number of voters in each site costs: a single one stops class geo, and a site that is left alone may need all of its own.
    fn costs(&self) -> Vec<String> {
        let Some((_, leader)) = leader_of(&self.views, 0).filter(|(_, leader)| !leader.alone) else {
            return Vec::new();
        };
        let is_adaptive = leader.geo_regime == GeoRegime::Adaptive.as_str();
        let vital = self.safety.smallest_losses(Class::City).nodes;
        let is_vital = |name: &&str| vital.iter().any(|lost| *lost == [*name]);
        let sites: BTreeSet<&str> = self.views.iter().map(|view| view.info.site.as_str()).collect();
        let cost = |site| {
            match self.voters_of(site).as_slice() {
            [] => None,
            [only] => Some(lone_voter_cost(only, site, is_adaptive)),
            all => (all.len() == vital.len() && all.iter().all(is_vital)).then(|| {
                let (count, names) = (all.len(), all.join(", "));
                format!("all {count} nodes of site {site} are needed: the loss of any one of {names} stops all payments")
            }),
        }
        };
        sites.into_iter().filter_map(cost).collect()
    }

    fn names(&self, ids: &BTreeSet<u64>) -> Vec<&str> {
        self.views
            .iter()
            .filter(|view| ids.contains(&view.info.id))
            .map(|view| view.info.name.as_str())
            .collect()
    }

    fn summary(&self) -> String {
        if let Some(error) = &self.error {
            return error.clone();
        }
        let Some(lost) = &self.without else {
            let now = payments(|class| self.safety.service(class));
            let troubles = self.safety.findings.iter().filter(|finding| !finding.is_learner);
            let mut said = vec![now];
            said.extend(troubles.map(|finding| format!("{} {}", finding.node, words(finding.trouble).1)));
            if self.safety.groups.iter().any(|group| group.is_changing) {
                said.push("the members are changing".into());
            }
            let vital = self.safety.smallest_losses(Class::City).zones;
            if said.len() == 1 && !vital.is_empty() {
                said.push(format!("the loss of zone {} would stop them", vital.join(" or ")));
            }
            if self.awaits_salvage() {
                said.push("acknowledged payments may be missing until salvage is done".into());
            }
            said.extend(weaknesses(&self.views).iter().map(describe_weakness));
            said.extend(self.safety.site_away(&self.views).map(how_to_go_on_without));
            let (of_nodes, others): (Vec<_>, Vec<_>) =
                self.concerns.iter().partition(|concern| concern.kind == ConcernKind::NodeWarns);
            said.extend(others.into_iter().map(|concern| concern.message.clone()));
            // Nodes warn of every outage, too. The first line names a warning only if nothing else explains the verdict.
            if said.len() == 1 && self.safety.verdict() == Verdict::Safe {
                said.extend(of_nodes.first().map(|concern| concern.message.clone()));
            }
            return said.join("; ");
        };
        let answer = match self.verdict() {
            Verdict::Safe => "can be spared",
            Verdict::Unknown => "may be needed",
            _ => "cannot be spared",
        };
        let after = payments(|class| self.safety.service_without(class, lost));
        format!("{} {answer}: without that, {after}", self.names(lost).join(", "))
    }

    /// The verdict, then a line for each class, for each group that is worse off than another, for each node in trouble, and for
    /// each weakness, warning and cost.
    pub(super) fn describe(&self) -> String {
        let mut lines = vec![format!("{}: {}", self.headline(), self.summary())];
        for class in Class::ALL.into_iter().filter(|_| self.error.is_none()) {
            let worst = self.safety.service(class);
            let mut line = format!("class {class} is {worst}");
            let hit = self.safety.groups.iter().filter(|group| group.service(class) == worst);
            let hit: Vec<String> = hit.map(|group| group.number.to_string()).collect();
            if hit.len() < self.safety.groups.len() {
                line += &format!(" (group {})", hit.join(", "));
            }
            if let Some(losses) = in_words(&self.safety.smallest_losses(class)) {
                line += &format!("; it stops with the loss of {losses}");
            }
            lines.push(line);
        }
        lines.extend(self.safety.findings.iter().map(|finding| self.about(finding)));
        lines.extend(
            weaknesses(&self.views).iter().map(|weakness| format!("node {}", describe_weakness(weakness))),
        );
        lines.extend(unsalvaged_lines(&self.views));
        let of_nodes = self.concerns.iter().filter(|concern| concern.kind == ConcernKind::NodeWarns);
        lines.extend(of_nodes.map(|concern| format!("node {}", concern.message)));
        lines.extend(self.costs());
        lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
    }

    fn about(&self, Finding { node, trouble, is_learner }: &Finding) -> String {
        let view = self.views.iter().find(|view| view.info.name == *node);
        let why = match (trouble, view.map(|view| &view.status)) {
            (_, Some(Err(why))) => format!(": {why}"),
            (Trouble::Behind(records @ 1..), _) => format!(": {}", counted(*records, "record", "records")),
            (Trouble::TakesNoEntries, Some(Ok(status))) if !status.warnings.is_empty() => {
                format!(": {}", status.warnings.join("; "))
            }
            _ => String::new(),
        };
        format!("{} {node} {}{why}", if *is_learner { "learner" } else { "node" }, words(*trouble).1)
    }

    pub(super) fn to_value(&self) -> Value {
        let Self { safety, .. } = self;
        let mut classes = by_class(|class| safety.service(class));
        for class in Class::ALL {
            let Losses { nodes, zones } = safety.smallest_losses(class);
            classes[class.as_str()]["smallest_losses"] = json!({ "nodes": nodes, "zones": zones });
        }
        let groups = safety.groups.iter().map(|group| {
            let voters = group.members.iter().filter(|member| member.votes);
            let caught_up = voters.clone().filter(|voter| group.counts_on(voter.id));
            json!({
                "group": group.number, "leader": group.leader, "classes": by_class(|class| group.service(class)),
                "voters": voters.map(|voter| &voter.name).collect::<Vec<_>>(),
                "caught_up": caught_up.map(|voter| &voter.name).collect::<Vec<_>>(),
            })
        });
        let findings = safety.findings.iter().map(|finding| {
            json!({
                "node": finding.node, "kind": words(finding.trouble).0, "learner": finding.is_learner,
                "message": self.about(finding),
            })
        });
        let warnings = weaknesses(&self.views).into_iter().map(|weakness| {
            json!({ "node": weakness.node, "kind": weakness.kind.as_str(), "message": describe_weakness(&weakness) })
        });
        let concerns =
            self.concerns.iter().map(|it| json!({ "kind": it.kind.as_str(), "message": it.message }));
        let without = self.without.as_ref().map(|lost| {
            let classes = by_class(|class| safety.service_without(class, lost));
            json!({ "nodes": self.names(lost), "spared": safety.spares(lost), "classes": classes })
        });
        json!({
            "verdict": word(self.verdict()), "exit_code": exit_of(self.severity()).map_or(0, Exit::code),
            "summary": self.summary(), "classes": classes, "groups": groups.collect::<Vec<_>>(),
            "findings": findings.collect::<Vec<_>>(), "warnings": warnings.collect::<Vec<_>>(), "without": without,
            "unsalvaged": unsalvaged_json(&self.views), "concerns": concerns.collect::<Vec<_>>(), "costs": self.costs(),
            "site_away": safety.site_away(&self.views),
        })
    }
}

fn describe_weakness(weakness: &Weakness) -> String {
    format!("{} {}", weakness.node, weakness.message)
}

const fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Safe => "safe",
        Verdict::Degraded => "degraded",
        Verdict::Refused => "refused",
        Verdict::Unknown => "unknown",
    }
}

/// A stable word for programs, and a phrase for people.
const fn words(trouble: Trouble) -> (&'static str, &'static str) {
    match trouble {
        Trouble::Unanswered => ("unanswered", "does not answer this command"),
        Trouble::NoVote => ("no_vote", "does not vote"),
        Trouble::Behind(_) => ("behind", "is behind"),
        Trouble::TakesNoEntries => ("takes_no_entries", "takes no entries"),
        Trouble::CutOff => ("cut_off", "is cut off from its leader"),
        Trouble::Down => ("down", "is down"),
        Trouble::NotFenced => ("not_fenced", "is NOT FENCED, and must be stopped"),
    }
}

/// What becomes of both classes, in one clause if it is the same.
fn payments(service: impl Fn(Class) -> Service) -> String {
    match Class::ALL.map(service) {
        [city, geo] if city == geo => format!("payments are {city}"),
        [city, geo] => format!("class city is {city}, and class geo is {geo}"),
    }
}

fn by_class(service: impl Fn(Class) -> Service) -> Value {
    let of = |class: Class| {
        let service = service(class);
        let accepted = (service.verdict() != Verdict::Unknown).then(|| service.verdict() != Verdict::Refused);
        (class.as_str().to_owned(), json!({ "accepted": accepted, "state": service.words().0 }))
    };
    Value::Object(Class::ALL.into_iter().map(of).collect())
}

/// `any 2 of a2, b1, b2, c1, or of zone b`. None: no such loss is known.
fn in_words(losses: &Losses) -> Option<String> {
    let nodes = match losses.any_of() {
        Some((1, names)) => names.join(" or "),
        Some((count, names)) if count < names.len() => format!("any {count} of {}", names.join(", ")),
        _ => losses.nodes.iter().map(|set| set.join(" and ")).collect::<Vec<_>>().join(", or of "),
    };
    let zones = (!losses.zones.is_empty()).then(|| format!("zone {}", losses.zones.join(" or ")));
    let all: Vec<String> = Some(nodes).filter(|nodes| !nodes.is_empty()).into_iter().chain(zones).collect();
    (!all.is_empty()).then(|| all.join(", or of "))
}
