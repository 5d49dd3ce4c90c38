//! `tercet switchover` and `tercet evacuate`: move leadership on purpose, for example before work in a datacenter.
//!
//! Both check first whether the cluster is fit for it. Then they change where leadership belongs, and move every group there. Each
//! move ends when the new leader's own first entry is placed.
//!
//! Invariants: nothing changes if a check fails; if a move fails, leadership belongs where it did before, and the cluster brings
//! back by itself what has moved; if this process dies, the cluster ends the operation and moves the other groups itself.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1;

use super::checks::{self, Check};
use super::connect::EndpointArgs;
use super::exit::{Exit, Failure};
use super::output::print;
use super::status::{self, NodeView};

/// The cluster ends the operation after this time if this process has died.
const LASTS_MS: u64 = 30_000;
/// How many times a move is tried, and the pause in between. A successor may die, and the others have to notice.
const ATTEMPTS: u32 = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);
/// How long a new leader may take to hear from the other nodes.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const SETTLE_PAUSE: Duration = Duration::from_millis(50);

/// Arguments that both verbs have.
#[derive(Debug, Args)]
struct How {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Only checks: changes nothing
    #[arg(long)]
    dry_run: bool,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet switchover`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet switchover --to b --dry-run
  tercet switchover --to b

Leadership stays in the zone, also after a failover and back. A switchover to the zone that the topology prefers gives every
group back to the topology's preference. Clients get no error. If a check fails, nothing is done (exit code 3).")]
pub(crate) struct SwitchoverArgs {
    /// The zone that shall lead
    #[arg(long, value_name = "ZONE")]
    to: String,
    #[command(flatten)]
    how: How,
}

/// Arguments of `tercet evacuate`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet evacuate a --dry-run
  tercet evacuate a

Moves leadership out of the zone, keeps it out, and says whether the zone's nodes may be stopped. `tercet switchover` ends this.")]
pub(crate) struct EvacuateArgs {
    /// The zone to leave
    #[arg(value_name = "ZONE")]
    zone: String,
    #[command(flatten)]
    how: How,
}

/// What an operation is to achieve.
pub(super) struct Goal {
    what: String,
    preference: v1::LeaderPreference,
    evacuated: Option<String>,
}

/// Moves leadership to a zone.
///
/// # Errors
/// A check has failed, or a group could not be moved.
pub(crate) async fn switchover(args: SwitchoverArgs) -> Result<(), Failure> {
    let client = args.how.endpoint.connect()?;
    let topology = client.topology().await?;
    ensure_zone(&topology, &args.to)?;
    let views = status::gather(&client).await?;
    carry_out(&client, &args.how, &topology, &views, &Goal::switchover(&topology, &args.to)).await
}

/// Moves leadership out of a zone.
///
/// # Errors
/// A check has failed, or a group could not be moved.
pub(crate) async fn evacuate(args: EvacuateArgs) -> Result<(), Failure> {
    let client = args.how.endpoint.connect()?;
    let topology = client.topology().await?;
    ensure_zone(&topology, &args.zone)?;
    let views = status::gather(&client).await?;
    let zone = args.zone;
    let first = Some(status::preference(&views).first).filter(|first| *first != zone).unwrap_or_default();
    let preference = v1::LeaderPreference { first, avoided: zone.clone() };
    let goal = Goal { what: format!("evacuation of zone {zone}"), preference, evacuated: Some(zone) };
    carry_out(&client, &args.how, &topology, &views, &goal).await
}

/// Checks that some node is in the zone.
///
/// # Errors
/// There is none.
pub(super) fn ensure_zone(topology: &v1::TopologyInfo, zone: &str) -> Result<(), Failure> {
    let is_known = topology.nodes.iter().any(|node| node.zone == zone);
    if is_known { Ok(()) } else { Err(Failure::input(format!("no node is in a zone {zone:?}"))) }
}

/// For each group: who would lead by the goal, or why nobody there can.
///
/// # Errors
/// The cluster does not answer.
pub(super) async fn successors(
    client: &Client,
    topology: &v1::TopologyInfo,
    goal: &Goal,
) -> Result<Vec<(u32, Result<String, String>)>, Failure> {
    let mut successors = Vec::new();
    for group in 0..topology.groups {
        let found = match client.move_leader(goal.request(group, true)).await {
            Ok(would) => Ok(would.leader),
            Err(ClientError::Refused(refusal)) => Err(refusal.message),
            Err(error) => return Err(error.into()),
        };
        successors.push((group, found));
    }
    Ok(successors)
}

async fn carry_out(
    client: &Client,
    how: &How,
    topology: &v1::TopologyInfo,
    views: &[NodeView],
    goal: &Goal,
) -> Result<(), Failure> {
    let successors = successors(client, topology, goal).await?;
    let checks = checks::checks(topology, views, &successors, goal.evacuated.as_deref());
    if !how.json {
        print(&checks::describe(&checks))?;
    }
    let is_fit = checks.iter().all(Check::is_fine);
    let moved =
        if is_fit && !how.dry_run { move_all(client, topology, views, goal).await? } else { Vec::new() };
    let left = match &goal.evacuated {
        Some(zone) if !moved.is_empty() => Some(without(client, zone).await?),
        _ => None,
    };
    if how.json {
        let checks: Vec<Value> = checks.iter().map(Check::to_value).collect();
        let led = moved.iter().map(|(group, to)| (group, &to.leader, to.term));
        let groups: Vec<Value> = led
            .map(|(group, leader, term)| json!({ "group": group, "leader": leader, "term": term }))
            .collect();
        let may_be_stopped = left.as_ref().map(Check::is_fine);
        print(&json!({ "checks": checks, "groups": groups, "may_be_stopped": may_be_stopped }).to_string())?;
    } else {
        for (group, to) in &moved {
            print(&format!(
                "group {group}: led by {} in term {}; its first entry is placed",
                to.leader, to.term
            ))?;
        }
    }
    let zone = goal.evacuated.as_deref().unwrap_or_default();
    match left {
        _ if !is_fit => Err(Failure::new(Exit::Refused, format!("{}: nothing was done", goal.what))),
        Some(left) if !left.is_fine() => Err(Failure::failed(format!(
            "zone {zone} must not be stopped now:\n{}",
            checks::describe(&[left])
        ))),
        Some(_) if !how.json => print(&format!("zone {zone} may be stopped")),
        _ => Ok(()),
    }
}

/// Moves every group, as an operation of its own.
async fn move_all(
    client: &Client,
    topology: &v1::TopologyInfo,
    views: &[NodeView],
    goal: &Goal,
) -> Result<Vec<(u32, v1::TransferLeaderResponse)>, Failure> {
    let id = rand::random();
    let moved = move_within(client, topology, views, goal, id).await;
    let end = v1::SetOperationRequest { id, what: goal.what.clone(), lasts_ms: 0, preference: None };
    client.set_operation(end).await?;
    moved
}

/// Moves every group within the operation with this id, which this begins or extends. If one cannot be moved, leadership belongs where it
/// did before.
///
/// # Errors
/// Another operation is under way, or why the first group was not moved.
pub(super) async fn move_within(
    client: &Client,
    topology: &v1::TopologyInfo,
    views: &[NodeView],
    goal: &Goal,
    id: u64,
) -> Result<Vec<(u32, v1::TransferLeaderResponse)>, Failure> {
    let begin = v1::SetOperationRequest {
        id,
        what: goal.what.clone(),
        lasts_ms: LASTS_MS,
        preference: Some(goal.preference.clone()),
    };
    client.set_operation(begin.clone()).await?;
    let (mut moved, mut failed) = (Vec::new(), None);
    for group in 0..topology.groups {
        match move_group(client, goal, group).await {
            Ok(to) => moved.push((group, to)),
            Err(error) => failed = failed.or(Some(error)),
        }
    }
    if failed.is_some() {
        let preference = Some(status::preference(views));
        client.set_operation(v1::SetOperationRequest { preference, ..begin }).await?;
    }
    failed.map_or(Ok(moved), |error| Err(error.into()))
}

async fn move_group(
    client: &Client,
    goal: &Goal,
    group: u32,
) -> Result<v1::TransferLeaderResponse, ClientError> {
    for _ in 1..ATTEMPTS {
        match client.move_leader(goal.request(group, false)).await {
            Err(ClientError::Refused(_)) => tokio::time::sleep(ATTEMPT_PAUSE).await,
            done => return done,
        }
    }
    client.move_leader(goal.request(group, false)).await
}

/// Whether the cluster can go on without the zone that leadership has left. A new leader has to hear from the other nodes first.
async fn without(client: &Client, zone: &str) -> Result<Check, Failure> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        let check = checks::without(&status::gather(client).await?, zone);
        if check.is_fine() || Instant::now() >= deadline {
            return Ok(check);
        }
        tokio::time::sleep(SETTLE_PAUSE).await;
    }
}

impl Goal {
    /// Leadership belongs to a zone.
    pub(super) fn switchover(topology: &v1::TopologyInfo, zone: &str) -> Self {
        let first = if zone == topology.preferred_zone { String::new() } else { zone.to_owned() };
        let preference = v1::LeaderPreference { first, avoided: String::new() };
        Self { what: format!("switchover to zone {zone}"), preference, evacuated: None }
    }

    fn request(&self, group: u32, check_only: bool) -> v1::TransferLeaderRequest {
        v1::TransferLeaderRequest { group, to: String::new(), by: Some(self.preference.clone()), check_only }
    }
}
