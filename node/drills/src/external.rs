//! A step whose fault people cause: what the drill's file says of it, and what the report says.
//!
//! Invariant: only a drill with such a step has these parts in its report.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tercet_clearing::text::counted;
use tercet_proto::v1;

use crate::people::People;
use crate::span::{Span, duration};
use crate::zone::{LEADER_ZONE, zone_in_words};

/// The drill's own client appends, and remembers its answers, for the whole time.
const WITHIN_MAX: Duration = Duration::from_secs(8 * 3_600);

/// What the report says of every such step.
pub const IS_EXTERNAL: &str =
    "The fault was external: the drill has only watched it, and an abort cannot heal it.";

/// People switch nodes off or cut them off, and bring them back.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct External {
    /// The nodes of this zone,
    pub zone: Option<String>,
    /// or of this site,
    site: Option<String>,
    /// or these.
    nodes: Option<Vec<String>>,
    /// For everything, until they have caught up again.
    pub within: Span,
    /// People also take over at the other nodes, and fail back.
    #[serde(default)]
    pub takeover: bool,
}

impl External {
    pub(crate) fn ensure_valid(&self) -> Result<(), String> {
        let given = [self.zone.is_some(), self.site.is_some(), self.nodes.is_some()];
        if given.into_iter().filter(|is_given| *is_given).count() != 1 {
            return Err("an external fault hits a zone, a site or nodes: give one of them".into());
        }
        if self.site.iter().chain(self.nodes.iter().flatten()).any(|name| name == LEADER_ZONE) {
            return Err(format!("only `zone` can be {LEADER_ZONE:?}"));
        }
        if self.nodes.as_ref().is_some_and(Vec::is_empty) {
            return Err("nodes: there is none".into());
        }
        if !(Duration::from_secs(1)..=WITHIN_MAX).contains(&self.within.0) {
            return Err(format!("within: from 1s to {}h", WITHIN_MAX.as_secs() / 3_600));
        }
        Ok(())
    }

    /// Whether the step names this node.
    pub fn names(&self, node: &v1::NodeInfo) -> bool {
        self.zone.as_ref() == Some(&node.zone)
            || self.site.as_ref() == Some(&node.site)
            || self.nodes.as_ref().is_some_and(|names| names.contains(&node.name))
    }

    /// The names that the cluster must have. A node must be left that can tell of the others.
    pub fn is_in(&self, members: &[v1::NodeInfo]) -> Result<(), String> {
        let mut names = self.nodes.iter().flatten();
        if let Some(name) = names.find(|name| members.iter().all(|node| node.name != **name)) {
            return Err(format!("no member is called {name:?}"));
        }
        match members.iter().filter(|node| self.names(node)).count() {
            0 => Err(format!("no member is in {}", self.place())),
            all if all == members.len() => Err("no node would be left to witness the fault".into()),
            _ => Ok(()),
        }
    }

    /// What is switched off: `zone a`.
    pub fn place(&self) -> String {
        match (&self.zone, &self.site, self.nodes.as_deref().unwrap_or_default()) {
            (Some(zone), ..) => zone_in_words(zone),
            (_, Some(site), _) => format!("site {site}"),
            (.., [node]) => format!("node {node}"),
            (.., nodes) => format!("nodes {}", nodes.join(", ")),
        }
    }

    /// The time limit as people write it: `10m`.
    pub fn limit(&self) -> String {
        match self.within.0.as_millis() {
            ms if ms.is_multiple_of(3_600_000) => format!("{}h", ms / 3_600_000),
            ms if ms.is_multiple_of(60_000) => format!("{}m", ms / 60_000),
            _ => self.within.to_string(),
        }
    }
}

impl fmt::Display for External {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = if self.takeover { ", takeover and failback" } else { "" };
        write!(f, "{}: external fault{more} within {}", self.place(), self.limit())
    }
}

/// What the drill has seen of such a step.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Witnessed {
    /// The nodes that the step names.
    pub nodes: Vec<String>,
    /// The stages that were completed, one after the other.
    pub stages: Vec<Timed>,
    pub latency: Latencies,
    /// What did not happen as the step says; empty: nothing, unless the drill was aborted.
    pub failure: String,
}

/// A stage, and how long it took.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Timed {
    pub what: String,
    /// Since the step's beginning.
    pub from_ms: f64,
    pub lasts_ms: f64,
}

/// Of appends of class `city`, by a client that follows the leader. None: it had no acknowledgement in that time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Latencies {
    pub before: Option<Latency>,
    /// From the fault's beginning until the step's last stage has ended.
    pub during: Option<Latency>,
    pub after: Option<Latency>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Latency {
    pub appends: u64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
}

impl Latency {
    /// By the nearest rank, so each figure was measured. None: there is no sample.
    pub fn from_samples(mut samples_ms: Vec<f64>) -> Option<Self> {
        samples_ms.sort_by(f64::total_cmp);
        let at = |percent: usize| samples_ms.get((samples_ms.len() * percent).div_ceil(100).checked_sub(1)?);
        Some(Self { appends: samples_ms.len() as u64, p50_ms: *at(50)?, p99_ms: *at(99)?, max_ms: *at(100)? })
    }
}

impl Witnessed {
    pub const STAGES: [&str; 3] = ["stage", "began after", "took"];
    pub const LATENCY: [&str; 5] = ["latency", "appends", "median", "p99", "longest"];

    /// The rows below [`Self::STAGES`].
    pub fn stage_rows(&self) -> Vec<Vec<String>> {
        let row = |stage: &Timed| vec![stage.what.clone(), duration(stage.from_ms), duration(stage.lasts_ms)];
        self.stages.iter().map(row).collect()
    }

    /// The rows below [`Self::LATENCY`].
    pub fn latency_rows(&self) -> Vec<Vec<String>> {
        let Latencies { before, during, after } = self.latency;
        let time = |ms: f64| if ms < 100.0 { format!("{ms:.1} ms") } else { duration(ms) };
        let row = |(when, found): (&str, Option<Latency>)| {
            let times = found.map_or([None; 3], |found| [found.p50_ms, found.p99_ms, found.max_ms].map(Some));
            let mut row = vec![when.to_owned(), found.map_or(0, |found| found.appends).to_string()];
            row.extend(times.map(|ms| ms.map_or("-".into(), time)));
            row
        };
        [("before", before), ("during", during), ("after", after)].map(row).to_vec()
    }
}

/// What a takeover has cost.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TakenOver {
    /// The epoch that it has begun.
    pub epoch: u64,
    /// Of the drill's own client. None: its journal could not be read.
    pub loss: Option<Loss>,
    /// What the position certificate says of all clients' entries, line by line.
    pub certificate: Vec<String>,
    /// By the takeover record. None: it could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub people: Option<People>,
}

/// What the drill's own client was told before the fault, and what is missing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Loss {
    pub city_acknowledged: u64,
    /// Degraded ones, too.
    pub city_missing: u64,
    pub geo_acknowledged: u64,
    pub geo_missing: u64,
    /// From the first missing one's acknowledgement to the last one before the fault.
    pub window_ms: f64,
    /// Acknowledged since the takeover, and missing.
    pub later_missing: u64,
}

impl Loss {
    /// What is missing although no takeover may give it up, whatever the target.
    pub fn broken_promise(&self) -> Option<String> {
        let missing = |count| counted(count, "entry is", "entries are") + " missing";
        match (self.geo_missing, self.later_missing) {
            (0, 0) => None,
            (0, later) => Some(format!("{} of those acknowledged since the takeover", missing(later))),
            (geo, _) => Some(format!("{} of class geo", missing(geo))),
        }
    }
}

impl TakenOver {
    /// What was lost, in sentences.
    pub fn statement(&self) -> String {
        let own = self.loss.map_or("The drill could not count its own losses.".into(), |loss| {
            let window = match loss.city_missing.saturating_add(loss.geo_missing) {
                0 => String::new(),
                _ => format!(" They were acknowledged in the last {} before it.", duration(loss.window_ms)),
            };
            format!(
                "Of the drill's own entries from before the fault, {} of {} of class city and {} of {} of class geo are missing.{window}",
                loss.city_missing, loss.city_acknowledged, loss.geo_missing, loss.geo_acknowledged
            )
        });
        format!(
            "A takeover has begun epoch {}. {own} That is a sample: other clients' last entries may be missing in any case, and only \
             `tercet salvage` can list them.",
            self.epoch
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_values_that_were_measured() {
        let of = |samples| {
            Latency::from_samples(samples).map(|one| (one.appends, one.p50_ms, one.p99_ms, one.max_ms))
        };
        assert_eq!(of(Vec::new()), None);
        assert_eq!(of(vec![7.0]), Some((1, 7.0, 7.0, 7.0)));
        assert_eq!(of((1..=200).rev().map(f64::from).collect()), Some((200, 100.0, 198.0, 200.0)));
    }

    #[test]
    fn a_step_names_members_and_leaves_a_witness() {
        let members =
            [("a1", "a", "east"), ("b1", "b", "east"), ("c1", "c", "west")].map(|(name, zone, site)| {
                v1::NodeInfo { name: name.into(), zone: zone.into(), site: site.into(), ..Default::default() }
            });
        for (place, expected) in [
            (r#"zone = "a""#, Ok("a1")),
            (r#"site = "east""#, Ok("a1b1")),
            (r#"nodes = ["c1", "a1"]"#, Ok("a1c1")),
            (r#"zone = "east""#, Err("no member is in zone east")),
            (r#"nodes = ["a1", "a7"]"#, Err("no member is called \"a7\"")),
            (r#"nodes = ["a1", "b1", "c1"]"#, Err("no node would be left to witness the fault")),
        ] {
            let step: External = toml::from_str(&format!("{place}\nwithin = \"1m\"")).unwrap();
            let named: String =
                members.iter().filter(|node| step.names(node)).map(|node| &*node.name).collect();
            let found = step.is_in(&members).map(|()| named);
            assert_eq!(found, expected.map(String::from).map_err(String::from), "{place}");
        }
    }
}
