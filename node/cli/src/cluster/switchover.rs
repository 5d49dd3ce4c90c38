//! `tercet switchover` and `tercet evacuate`: move leadership on purpose, for example before work in a datacenter.
//!
//! Both check first whether the cluster is fit for it. Then they change where leadership belongs, and move every group there. Each
//! move ends when the new leader's own first entry is placed.
//!
//! Invariants: nothing changes if a check fails; if a move fails, leadership belongs where it did before, and the cluster brings
//! back by itself what has moved; if this process dies, the cluster ends the operation and moves the other groups itself; the
//! last line names what stops working.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};
use tercet_drills::checks::{self, Check};
use tercet_drills::switchover::{Goal, move_all, successors};
use tercet_health::Safety;
use tercet_proto::canonical::sha256;
use tercet_proto::client::Client;
use tercet_proto::v1;

use crate::common::advice::advised;
use crate::common::connect::EndpointArgs;
use crate::common::drills::describe_checks;
use crate::common::exit::{Exit, Failure};
use crate::common::output::print;
use crate::common::views::{self, NodeView};

/// The cluster ends the operation after this time if this process has died.
const LASTS_MS: u64 = 30_000;
/// How long a new leader may take to hear from the other nodes.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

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
group back to the topology's preference. It ends an evacuation. Clients get no error. If a check fails, nothing is done (exit code 3).")]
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

Moves leadership out of the zone, keeps it out, and says whether the zone's nodes may be stopped; the last line names what stops
working then. One zone at a time: `tercet switchover` ends this.")]
pub(crate) struct EvacuateArgs {
    /// The zone to leave
    #[arg(value_name = "ZONE")]
    zone: String,
    #[command(flatten)]
    how: How,
}

/// Moves leadership to a zone.
///
/// # Errors
/// A check has failed, or a group could not be moved.
pub(crate) async fn switchover(args: SwitchoverArgs) -> Result<(), Failure> {
    let client = args.how.endpoint.connect()?;
    let topology = client.topology().await?;
    ensure_zone(&topology, &args.to)?;
    let views = views::gather(&client).await?;
    carry_out(&client, &args.how, &topology, &Goal::switchover(&topology, &views, &args.to)).await
}

/// Moves leadership out of a zone.
///
/// # Errors
/// A check has failed, or a group could not be moved.
pub(crate) async fn evacuate(args: EvacuateArgs) -> Result<(), Failure> {
    let client = args.how.endpoint.connect()?;
    let topology = client.topology().await?;
    ensure_zone(&topology, &args.zone)?;
    let views = views::gather(&client).await?;
    let zone = args.zone;
    let first = Some(tercet_drills::views::preference(&views).first)
        .filter(|first| *first != zone)
        .unwrap_or_default();
    let preference = v1::LeaderPreference { first, avoided: zone.clone() };
    let goal = Goal { what: format!("evacuation of zone {zone}"), preference, evacuated: Some(zone) };
    carry_out(&client, &args.how, &topology, &goal).await
}

async fn carry_out(
    client: &Client,
    how: &How,
    topology: &v1::TopologyInfo,
    goal: &Goal,
) -> Result<(), Failure> {
    // In this order: before a leader names a successor, it finds out who is still in contact.
    let successors = successors(client, topology, goal, |refusal| advised(&refusal.message, refusal)).await?;
    let (safety, views) = tercet_drills::views::confirmed(client, &topology.nodes).await;
    let evacuated = goal.evacuated.as_deref().map(|zone| (zone, &safety));
    let checks = checks::checks(topology, &views, &successors, evacuated, Some(&goal.what));
    if !how.json {
        print(&describe_checks(&checks))?;
    }
    let is_fit = checks.iter().all(Check::is_fine);
    let moved = if is_fit && !how.dry_run {
        move_for_good(client, topology, &views, goal).await?
    } else {
        Vec::new()
    };
    let after = match &goal.evacuated {
        Some(zone) if !moved.is_empty() => Some((zone, settled_without(client, topology, goal, zone).await)),
        _ => None,
    };
    let left = after.as_ref().map(|(zone, (safety, views))| checks::has_left(safety, views, zone));
    let newest = after.as_ref().map_or(&safety, |(_, (safety, _))| safety);
    let stops: Vec<&str> =
        goal.evacuated.iter().flat_map(|zone| checks::stops_without(newest, zone)).collect();
    if how.json {
        let checks: Vec<Value> = checks.iter().map(Check::to_value).collect();
        let led = moved.iter().map(|(group, to)| (group, &to.leader, to.term));
        let groups: Vec<Value> = led
            .map(|(group, leader, term)| json!({ "group": group, "leader": leader, "term": term }))
            .collect();
        let may_be_stopped = left.as_ref().map(Check::is_fine);
        let all =
            json!({ "checks": checks, "groups": groups, "may_be_stopped": may_be_stopped, "stops": stops });
        print(&all.to_string())?;
    } else {
        for (group, to) in &moved {
            print(&format!("group {group}: led by {} in term {}, which accepts writes", to.leader, to.term))?;
        }
    }
    let zone = goal.evacuated.as_deref().unwrap_or_default();
    match left {
        _ if !is_fit => {
            let in_the_way: Vec<&str> =
                checks.iter().filter_map(|check| check.found.as_ref().err()).map(String::as_str).collect();
            Err(Failure::new(
                Exit::Refused,
                format!("{}: nothing was done: {}", goal.what, in_the_way.join("; ")),
            ))
        }
        Some(Check { found: Err(why), mend, .. }) => {
            Err(Failure::failed(format!("zone {zone} must not be stopped now: {why}; {mend}")))
        }
        _ if how.json => Ok(()),
        _ => verdict(goal, &safety, &views, &stops, how.dry_run).map_or(Ok(()), |verdict| print(&verdict)),
    }
}

/// The last line of an operation that has passed its checks. `safety` and `views` are from before it. None: there is nothing to add.
fn verdict(goal: &Goal, safety: &Safety, views: &[NodeView], stops: &[&str], is_dry: bool) -> Option<String> {
    if let Some(zone) = &goal.evacuated {
        let verdict = match is_dry {
            true => format!("nothing was done; zone {zone} can be evacuated"),
            false => format!("zone {zone} may be stopped"),
        };
        let stops: String = stops.iter().map(|what| format!("; while it is down, {what}")).collect();
        return Some(verdict + &stops);
    }
    let ends = if is_dry { "would end" } else { "has ended" };
    let ended = checks::evacuated(views)
        .map(|zone| format!("the evacuation of zone {zone} {ends}: evacuate it again before you stop it"));
    let said: Vec<String> = ended.into_iter().chain(checks::weaknesses(safety, views)).collect();
    (!said.is_empty()).then(|| said.join("; "))
}

/// Changes where leadership belongs, and moves every group there, as an operation of its own. If one cannot be moved, leadership belongs
/// where it did before.
async fn move_for_good(
    client: &Client,
    topology: &v1::TopologyInfo,
    views: &[NodeView],
    goal: &Goal,
) -> Result<Vec<(u32, v1::TransferLeaderResponse)>, Failure> {
    // The same goal has the same number, so a repetition takes over the operation of a process that has died.
    let id = u64::from_le_bytes(sha256(goal.what.as_bytes()).first_chunk().copied().unwrap_or_default());
    let set = |lasts_ms, preference| {
        client.set_operation(v1::SetOperationRequest { id, what: goal.what.clone(), lasts_ms, preference })
    };
    let moved = async {
        set(LASTS_MS, Some(goal.preference.clone())).await?;
        let moved = move_all(client, topology, goal).await;
        if moved.is_err() {
            set(LASTS_MS, Some(tercet_drills::views::preference(views))).await?;
        }
        moved
    };
    let moved = moved.await;
    let ended = set(0, None).await;
    Ok(moved.and_then(|moved| ended.map(|_| moved))?)
}

/// What the nodes say once leadership has left a zone. A new leader has to hear from the other nodes first.
async fn settled_without(
    client: &Client,
    topology: &v1::TopologyInfo,
    goal: &Goal,
    zone: &str,
) -> (Safety, Vec<NodeView>) {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        let (safety, views) = tercet_drills::views::confirmed(client, &topology.nodes).await;
        if checks::has_left(&safety, &views, zone).is_fine() || Instant::now() >= deadline {
            return (safety, views);
        }
        if checks::led_from(&views, zone).next().is_some() {
            // An election has brought leadership back. If it cannot be moved again, the verdict says so.
            drop(move_all(client, topology, goal).await);
        }
    }
}

/// Checks that some node is in the zone.
///
/// # Errors
/// There is none.
fn ensure_zone(topology: &v1::TopologyInfo, zone: &str) -> Result<(), Failure> {
    let is_known = topology.nodes.iter().any(|node| node.zone == zone);
    if is_known {
        Ok(())
    } else {
        Err(Failure::input(format!("no node is in a zone {zone:?}; `tercet status` shows the zones")))
    }
}
