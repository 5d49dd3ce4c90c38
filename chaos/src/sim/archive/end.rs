//! What must hold of the archive when the faults have ended: followers catch up, logs return to their bound, and every key is found.

use std::time::Duration;

use tercet_datadir::level::SPOKEN;
use tercet_proto::canonical::EntryView;
use tercet_replica::replica::archive::log_bound_segments;
use tokio::time::{Instant, sleep};

use crate::history::FinalLog;
use crate::sim::archive_plan::FileFaultKind;
use crate::sim::cluster::{Cluster, Unmet};
use crate::sim::folder::unit_of;

/// How long a healed cluster may take for each of these.
const CATCH_UP: Duration = Duration::from_secs(15);
const WORK_OFF: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);
/// The newest units stay readable, because a follower may need them.
const SPARED_UNITS: usize = 2;

/// Waits until `lacking` says nothing.
async fn until(patience: Duration, lacking: impl Fn() -> Option<String>) -> Result<(), Unmet> {
    let deadline = Instant::now() + patience;
    while let Some(what) = lacking() {
        if Instant::now() > deadline {
            return Err(format!("liveness: {patience:?} after healing {what}"));
        }
        sleep(POLL).await;
    }
    Ok(())
}

/// Waits until these nodes know that the cluster is raised.
///
/// # Errors
/// One does not in time.
pub(in crate::sim) async fn raised(cluster: &Cluster, nodes: &[u64]) -> Result<(), Unmet> {
    let knows = |id: u64| {
        cluster.node(id).and_then(|node| node.desk()).is_some_and(|(_, node)| node.topology.level() == SPOKEN)
    };
    until(WORK_OFF, || {
        nodes.iter().find(|id| !knows(**id)).map(|id| format!("node {id} is not at level {SPOKEN}"))
    })
    .await
}

/// Waits until these nodes have applied all of group 0 that any of them holds now.
async fn caught_up(cluster: &Cluster, nodes: &[u64], patience: Duration, besides: &str) -> Result<(), Unmet> {
    let goal = nodes.iter().filter_map(|id| cluster.node(*id)?.durable_last(0)).max();
    let applied = |id: u64| Some(*cluster.node(id)?.group(0)?.state().applied().borrow());
    let lacking = || {
        let behind = nodes.iter().find(|id| applied(**id) < goal)?;
        Some(format!("node {behind} has applied {:?} of {goal:?}{besides}", applied(*behind)))
    };
    until(patience, lacking).await
}

/// Makes a node lead that has lost its old units and gets none of them back. Followers that do not need them must follow all the same.
///
/// # Errors
/// One does not, or the units are not repaired afterwards.
pub(in crate::sim) async fn lead_without_units(cluster: &Cluster, nodes: &[u64]) -> Result<(), Unmet> {
    cluster.mended(WORK_OFF).await?;
    let chosen = nodes.iter().find(|id| Some(**id) != cluster.leader(0));
    let Some(node) = chosen.and_then(|id| cluster.node(*id)) else { return Ok(()) };
    let mut units: Vec<_> =
        node.files("archive/0/").into_iter().filter_map(|path| Some((unit_of(&path)?, path))).collect();
    units.sort();
    units.truncate(units.len().saturating_sub(SPARED_UNITS));
    caught_up(cluster, nodes, WORK_OFF, "").await?;
    cluster.common.net.withhold_records(Some(node.id));
    for (_, path) in &units {
        node.damage_file(path, FileFaultKind::FileLost, 0);
    }
    cluster.transfer_leader(0, node.id).await;
    // The new leader's first entry is among those that all must apply.
    sleep(POLL).await;
    caught_up(cluster, nodes, CATCH_UP, &format!(", while {} lacks its old units", node.name)).await?;
    cluster.common.net.withhold_records(None);
    cluster.mended(WORK_OFF).await
}

/// Waits until these nodes run, and their logs are within the bound.
///
/// # Errors
/// What is left when the time is up.
pub(in crate::sim) async fn worked_off(cluster: &Cluster, nodes: &[u64]) -> Result<(), Unmet> {
    let bound = log_bound_segments(cluster.common.groups().end) as usize;
    let lacking = |id: &u64| {
        let node = cluster.node(*id)?;
        let (name, segments) = (&node.name, node.segment_files());
        if segments > bound {
            return Some(format!("the log of {name} has {segments} segments, and its bound is {bound}"));
        }
        node.desk().is_none().then(|| format!("{name} is down"))
    };
    until(WORK_OFF, || nodes.iter().find_map(lacking)).await
}

/// Checks that each of these nodes finds every entry of a group's final log by its key, and that all have the same tally and the same state.
///
/// # Errors
/// The first difference.
pub(in crate::sim) async fn check_keys(
    cluster: &Cluster,
    group: u32,
    nodes: &[u64],
    log: &FinalLog,
) -> Result<(), Unmet> {
    // States are equal only at one index, and a move of leadership adds an entry at any time.
    let applied = |id: &u64| cluster.node(*id)?.group(group)?.state().ledger().applied();
    let differing = || {
        let all: Vec<_> = nodes.iter().map(applied).collect();
        all.iter().any(|one| *one != all[0]).then(|| format!("the nodes have applied {all:?}"))
    };
    until(CATCH_UP, differing).await?;
    let keys =
        log.entries.iter().map(|entry| Ok((EntryView::parse(&entry.client_part.0)?.0.key(), entry.seq)));
    let keys: Vec<(&str, u64)> = keys.collect::<anyhow::Result<_>>().map_err(|error| error.to_string())?;
    let mut first = None;
    for node in nodes.iter().filter_map(|id| cluster.node(*id)) {
        let running = node.group(group).ok_or_else(|| format!("keys: {} does not serve", node.name))?;
        let ledger = running.state().ledger();
        for (key, seq) in &keys {
            let found = ledger.locate_key(&log.journal, key).map_err(|error| error.to_string());
            if found != Ok(Some(*seq)) {
                return Err(format!(
                    "keys: entry {seq} has the key {key}, for which {} finds {found:?}",
                    node.name
                ));
            }
        }
        let digest = ledger.digest().map_err(|error| format!("keys: {}: {error}", node.name))?;
        let own = ledger.applied().map(|(_, index)| (index, ledger.tally_at(index), digest));
        let (other, theirs) = *first.get_or_insert((&node.name, own));
        if own != theirs {
            return Err(format!("keys: the state is {own:?} on {}, and {theirs:?} on {other}", node.name));
        }
    }
    Ok(())
}
