//! `[[steps]]`: the faults, each with its time, target and duration.

use std::time::Duration;

use serde::Deserialize;

use super::grey::{Grey, Loss, Share};
use super::{ScenarioError, Span, invalid};
use crate::blow::{Blow, Party, Target, Wire};
use crate::members::Members;
use tercet_testbed::proxy::LinkFault;

/// A step as written in the file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StepFile {
    at: Option<Span>,
    after: Option<Span>,
    on: Option<String>,
    fault: String,
    zone: Option<String>,
    node: Option<String>,
    links: Option<Vec<String>>,
    #[serde(rename = "for")]
    lasts: Option<Span>,
    from: Option<Vec<String>>,
    direction: Option<Direction>,
    flap: Option<Span>,
    delay: Option<Span>,
    jitter: Option<Span>,
    bytes_per_second: Option<u64>,
    loss_percent: Option<f64>,
    larger_than_bytes: Option<u16>,
    writes: Option<Writes>,
    gap_at_most: Option<Span>,
    leader_changes_at_most: Option<u64>,
    rate_at_least: Option<f64>,
    leader_moves_within: Option<Span>,
}

/// The expected effect of a fault on appends while it lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum Writes {
    /// No append is acknowledged, except those that were already on their way.
    #[serde(rename = "stop")]
    Stop,
    /// Appends are acknowledged until the fault's end.
    #[serde(rename = "go on")]
    GoOn,
}

/// The direction of the affected bytes, seen from the node or zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Direction {
    Both,
    In,
    Out,
}

/// When a step begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    /// This long after the workload has begun.
    At(Duration),
    /// This long after every earlier fault has been undone and every node has caught up.
    AfterRecovery(Duration),
}

/// One fault of a scenario.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// When it begins.
    pub when: When,
    /// The fault then waits until the next append is acknowledged to a client, and begins at that moment.
    pub on_acknowledgement: bool,
    /// The fault.
    pub blow: Blow,
    /// The target.
    pub target: Target,
    /// How long until it is undone; none: never.
    pub lasts: Option<Duration>,
    /// The expected effect on appends while it lasts.
    pub writes: Option<Writes>,
    /// The longest allowed gap between acknowledgements until the next step; none: the scenario's limit.
    pub gap_at_most: Option<Duration>,
    /// How often another node, or the same one in another term, may begin to lead until the next step.
    pub leader_changes_at_most: Option<u64>,
}

impl StepFile {
    pub(super) fn resolve(&self, field: &str, members: &Members) -> Result<Step, ScenarioError> {
        let when = match (self.at, self.after) {
            (Some(at), None) => When::At(at.into()),
            (None, Some(after)) => When::AfterRecovery(after.into()),
            _ => return invalid(field, "needs `at` or `after`, and not both"),
        };
        let on_acknowledgement = match self.on.as_deref() {
            None => false,
            Some("acknowledgement") => true,
            Some(other) => {
                return invalid(format!("{field}.on"), format!("{other:?} is not \"acknowledgement\""));
            }
        };
        let blow = self.blow(field)?;
        self.refuse_unused(field, blow)?;
        let target = match blow {
            Blow::Link { .. } => self.wires(field, members)?,
            _ => self.nodes(field, members)?,
        };
        let is_one_node = match &target {
            Target::Node(_) | Target::Leader => true,
            Target::Zone(zone) => members.of_zone(zone).count() == 1,
            _ => false,
        };
        if matches!(blow, Blow::TakeOver | Blow::Rejoin) && !is_one_node {
            return invalid(field, format!("{} needs exactly one `node`", self.fault));
        }
        Ok(Step {
            when,
            on_acknowledgement,
            blow,
            target,
            lasts: self.lasts.map(Duration::from),
            writes: self.writes,
            gap_at_most: self.gap_at_most.map(Duration::from),
            leader_changes_at_most: self.leader_changes_at_most,
        })
    }

    pub(super) fn grey(&self, field: &str) -> Result<Grey, ScenarioError> {
        let loss = match (self.loss_percent, self.larger_than_bytes) {
            (None, None) if self.fault == "loss" => {
                return invalid(field, "loss needs `loss_percent` or `larger_than_bytes`");
            }
            (None, None) => None,
            (percent, bytes) => {
                let Some(share) = Share::from_fraction(percent.unwrap_or(100.0) / 100.0) else {
                    return invalid(format!("{field}.loss_percent"), "must be from 0.01 to 100");
                };
                Some(Loss { share, larger_than: bytes.unwrap_or(0) })
            }
        };
        let rate_at_least = self.rate_at_least.map(Share::from_fraction);
        if rate_at_least == Some(None) {
            return invalid(format!("{field}.rate_at_least"), "must be a share from 0 to 1, and above 0");
        }
        Ok(Grey {
            loss,
            stutter: self.flap.filter(|_| self.fault == "pause").map(Duration::from),
            rate_at_least: rate_at_least.flatten(),
            leader_moves_within: self.leader_moves_within.map(Duration::from),
        })
    }

    fn nodes(&self, field: &str, members: &Members) -> Result<Target, ScenarioError> {
        Ok(match (self.zone.as_deref(), self.node.as_deref()) {
            (Some("leader"), None) => Target::LeaderZone,
            (None, Some("leader")) => Target::Leader,
            (None, Some("all")) => Target::All,
            (Some(zone), None) if members.has_zone(zone) => Target::Zone(zone.to_owned()),
            (Some(zone), None) => {
                return invalid(format!("{field}.zone"), format!("there is no zone {zone:?}"));
            }
            (None, Some(node)) if members.node(node).is_some() => Target::Node(node.to_owned()),
            (None, Some(node)) => {
                return invalid(format!("{field}.node"), format!("there is no node {node:?}"));
            }
            _ => return invalid(field, "needs `zone` or `node`, and not both"),
        })
    }

    /// The affected links: as written, or those of a node or a zone.
    fn wires(&self, field: &str, members: &Members) -> Result<Target, ScenarioError> {
        let Some(links) = &self.links else {
            let wire = self.wire_of_nodes(field, members)?;
            return match wire.flaw(members) {
                Some(flaw) => invalid(format!("{field}.from"), flaw),
                None => Ok(Target::Wires(vec![wire])),
            };
        };
        if links.is_empty() {
            return invalid(format!("{field}.links"), "names no link");
        }
        let named = [self.zone.is_some(), self.node.is_some(), self.from.is_some(), self.direction.is_some()];
        if named.contains(&true) {
            return invalid(field, "`links` says it all; leave `zone`, `node`, `from` and `direction` out");
        }
        let wires = links.iter().map(|text| {
            Wire::parse(text, members)
                .and_then(|wire| wire.flaw(members).map_or(Ok(wire), |flaw| Err(format!("{text:?} {flaw}"))))
                .map_err(|why| ScenarioError::Invalid { field: format!("{field}.links"), why })
        });
        Ok(Target::Wires(wires.collect::<Result<_, _>>()?))
    }

    fn wire_of_nodes(&self, field: &str, members: &Members) -> Result<Wire, ScenarioError> {
        let one = match self.nodes(field, members)? {
            Target::Node(node) => Party::Node(node),
            Target::Zone(zone) => Party::Zone(zone),
            Target::Leader => Party::Leader,
            Target::LeaderZone => Party::LeaderZone,
            Target::All | Target::Wires(_) => {
                return invalid(format!("{field}.node"), "name links with `links` instead");
            }
        };
        let from = match &self.from {
            None => vec![Party::Everything],
            Some(names) => {
                let party = |name: &String| {
                    Party::parse(name, members)
                        .map_err(|why| ScenarioError::Invalid { field: format!("{field}.from"), why })
                };
                names.iter().map(party).collect::<Result<_, _>>()?
            }
        };
        let direction = self.direction.unwrap_or(Direction::Both);
        Ok(Wire {
            left: vec![one],
            right: from,
            forth: direction != Direction::In,
            back: direction != Direction::Out,
        })
    }

    fn blow(&self, field: &str) -> Result<Blow, ScenarioError> {
        let flap = self.flap.map(Duration::from);
        let link = |fault| Blow::Link { fault, flap };
        Ok(match self.fault.as_str() {
            "kill" => Blow::Kill,
            "wipe" => Blow::Wipe,
            "replace" => Blow::Replace,
            "takeover" => Blow::TakeOver,
            "rejoin" => Blow::Rejoin,
            "pause" => Blow::Pause,
            "power-loss" => Blow::PowerLoss,
            "fill" => Blow::Fill,
            "stall" => match flap {
                Some(flap) => Blow::Stall { flap },
                None => return invalid(field, "stall needs `flap`: how long each stall is"),
            },
            "blackhole" | "loss" => link(LinkFault::Blackhole),
            "reset" => link(LinkFault::Reset),
            "half-open" => link(LinkFault::HalfOpen),
            "slow" => link(LinkFault::Slow {
                delay: self.delay.unwrap_or_default().into(),
                jitter: self.jitter.unwrap_or_default().into(),
                bytes_per_second: self.bytes_per_second,
            }),
            other => {
                let known = "blackhole, loss, reset, half-open, slow, kill, wipe, replace, takeover, rejoin, pause, power-loss, fill and stall";
                return invalid(
                    format!("{field}.fault"),
                    format!("{other:?} is not known; there are {known}"),
                );
            }
        })
    }

    fn refuse_unused(&self, field: &str, blow: Blow) -> Result<(), ScenarioError> {
        let of_links = matches!(blow, Blow::Link { .. });
        let slow = matches!(blow, Blow::Link { fault: LinkFault::Slow { .. }, .. });
        let half_open = matches!(blow, Blow::Link { fault: LinkFault::HalfOpen, .. });
        let stall = matches!(blow, Blow::Stall { .. });
        let given = [
            ("from", self.from.is_some(), of_links),
            ("links", self.links.is_some(), of_links),
            ("direction", self.direction.is_some(), of_links),
            ("flap", self.flap.is_some(), (of_links && !half_open) || stall || blow == Blow::Pause),
            ("loss_percent", self.loss_percent.is_some(), self.fault == "loss"),
            ("larger_than_bytes", self.larger_than_bytes.is_some(), self.fault == "loss"),
            ("delay", self.delay.is_some(), slow),
            ("jitter", self.jitter.is_some(), slow),
            ("bytes_per_second", self.bytes_per_second.is_some(), slow),
        ];
        for (name, given, used) in given {
            if given && !used {
                return invalid(
                    format!("{field}.{name}"),
                    format!("means nothing with fault {:?}", self.fault),
                );
            }
        }
        let delays = [self.delay, self.jitter].into_iter().flatten().any(|span| !span.is_zero());
        if slow && !delays && self.bytes_per_second.is_none() {
            return invalid(field, "slow needs `delay`, `jitter` or `bytes_per_second`, above zero");
        }
        if self.lasts.is_some_and(Span::is_zero) {
            return invalid(format!("{field}.for"), "must be above zero");
        }
        if !stall && self.flap.zip(self.lasts).is_some_and(|(flap, lasts)| flap >= lasts) {
            return invalid(format!("{field}.flap"), "must be shorter than `for`, or nothing flaps");
        }
        if self.flap.is_some_and(Span::is_zero) {
            return invalid(format!("{field}.flap"), "must be above zero");
        }
        if self.bytes_per_second == Some(0) {
            return invalid(
                format!("{field}.bytes_per_second"),
                "must be above zero; nothing at all is a blackhole",
            );
        }
        match (self.lasts, blow) {
            (None, Blow::Wipe | Blow::TakeOver | Blow::Rejoin) => Ok(()),
            (Some(_), Blow::Wipe | Blow::TakeOver | Blow::Rejoin) => {
                invalid(format!("{field}.for"), "what was wiped or taken over does not come back")
            }
            (None, _) => invalid(format!("{field}.for"), "every fault needs an end"),
            (Some(_), _) => Ok(()),
        }
    }
}
