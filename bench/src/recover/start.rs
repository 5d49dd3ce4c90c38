//! Measures how a follower comes back at a given size: killed, stopped cleanly, without its index, and after it has missed entries.
//!
//! Invariants: nothing is appended while a node starts, so its goal does not move; a start is over when the node is a follower,
//! knows its leader, and has applied everything that the leader had when the process was started. Memory is the process's peak
//! until then.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use tercet_proto::roles::GroupRole;
use tercet_proto::v1;

use super::cluster::{Cluster, Point};
use super::pressure::{Appends, Loads, answered, beside, progress_bar};
use crate::load::{Case, recorder};
use crate::progress::note;

/// How long a start may take.
const PATIENCE: Duration = Duration::from_secs(900);
const POLL: Duration = Duration::from_millis(10);

/// How a node had stopped before a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum After {
    /// SIGTERM, which lets it write a last checkpoint.
    CleanStop,
    /// SIGKILL.
    Kill,
    /// SIGKILL, and the index is gone.
    KillWithoutIndex,
    /// SIGKILL, and the others went on appending.
    Away,
}

impl After {
    /// The same in words.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::CleanStop => "clean stop",
            Self::Kill => "kill -9",
            Self::KillWithoutIndex => "kill -9 and loss of the index",
            Self::Away => "kill -9, while the others went on",
        }
    }
}

/// One start.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Start {
    /// How the node had stopped.
    pub(crate) after: After,
    /// Entries that the ledger holds.
    pub(crate) entries: u64,
    /// How many of these were appended while it was away.
    pub(crate) missed: u64,
    /// How long the clean stop took.
    pub(crate) stop_seconds: Option<f64>,
    /// From the process's start until status answers.
    pub(crate) answers_seconds: f64,
    /// From the process's start until it has applied everything as a follower.
    pub(crate) serves_seconds: f64,
    /// CPU time until then.
    pub(crate) cpu_seconds: f64,
    /// Its highest resident memory until then.
    pub(crate) peak_bytes: u64,
}

/// Which starts are measured at a size.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    /// Only after a kill and after a clean stop.
    pub(super) is_brief: bool,
    /// How often each of those two is measured. The middle one counts.
    pub(super) repeats: usize,
    /// How long the others go on while the node is away ...
    pub(super) away: Duration,
    /// ... and with what.
    pub(super) appends: Appends,
}

/// Measures the starts of `node`, and adds each to `starts`.
pub(super) async fn measure_all(
    cluster: &mut Cluster,
    loads: &Loads<'_>,
    node: &str,
    plan: Plan,
    starts: &mut Vec<Start>,
) -> Result<()> {
    let once = usize::from(!plan.is_brief);
    // The kill comes first, so that the entries since the last checkpoint have to be applied again, as after a real crash.
    let kinds = [
        (After::Kill, plan.repeats),
        (After::CleanStop, plan.repeats),
        (After::KillWithoutIndex, once),
        (After::Away, once),
    ];
    for (after, repeats) in kinds {
        let mut all = Vec::new();
        for _ in 0..repeats {
            let start = measure(cluster, loads, node, after, plan).await?;
            note(&format!(
                "{} entries, {node} after {}: {:.2} s",
                start.entries,
                after.as_str(),
                start.serves_seconds
            ));
            all.push(start);
        }
        all.sort_by(|one, other| one.serves_seconds.total_cmp(&other.serves_seconds));
        starts.extend(all.into_iter().nth(repeats / 2));
    }
    Ok(())
}

async fn measure(
    cluster: &mut Cluster,
    loads: &Loads<'_>,
    node: &str,
    after: After,
    plan: Plan,
) -> Result<Start> {
    let (_, before) = cluster.settled().await?;
    let mut stop_seconds = None;
    match after {
        After::CleanStop => stop_seconds = Some(cluster.stop_node(node).await?.as_secs_f64()),
        After::Kill => cluster.kill(node)?,
        After::KillWithoutIndex => {
            cluster.kill(node)?;
            let index = cluster.data_dir(node).join("index");
            std::fs::remove_dir_all(&index).with_context(|| index.display().to_string())?;
        }
        After::Away => {
            cluster.kill(node)?;
            append_for(cluster, loads.of(plan.appends), plan.away).await?;
        }
    }
    let (_, now) = cluster.settled().await?;
    let begin = Instant::now();
    let answers = start(cluster, node, now).await?;
    let serves = begin.elapsed();
    let usage = cluster.usage(node)?;
    Ok(Start {
        after,
        entries: now.entries,
        missed: now.entries - before.entries,
        stop_seconds,
        answers_seconds: answers.as_secs_f64(),
        serves_seconds: serves.as_secs_f64(),
        cpu_seconds: usage.user_seconds + usage.system_seconds,
        peak_bytes: usage.peak_bytes,
    })
}

/// Lets the rest of the cluster append for a while.
async fn append_for(cluster: &Cluster, case: Case, time: Duration) -> Result<()> {
    let recorder = recorder()?;
    let waiting = async {
        tokio::time::sleep(time).await;
        anyhow::Ok(())
    };
    beside(cluster.channels(), case, &recorder, waiting).await?;
    answered(&recorder.outcome())
}

/// Starts a node and waits until it serves everything up to `goal`; returns the time until its status answered.
pub(super) async fn start(cluster: &mut Cluster, node: &str, goal: Point) -> Result<Duration> {
    let bar = progress_bar(&format!("{node} starts"), goal.entries);
    let begin = Instant::now();
    cluster.start_node(node)?;
    let mut answers = None;
    loop {
        cluster.check()?;
        let status = cluster.group_of(node).await;
        if let Some(status) = &status {
            let answers = *answers.get_or_insert_with(|| begin.elapsed());
            bar.set_position(status.entries);
            if serves(status, goal) {
                bar.finish_and_clear();
                return Ok(answers);
            }
        }
        if begin.elapsed() >= PATIENCE {
            bail!("{node} does not serve after {PATIENCE:?}; it should reach {goal:?} and says {status:?}");
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Whether a node with this status follows a leader and has applied everything up to `goal`.
fn serves(status: &v1::GroupStatus, goal: Point) -> bool {
    status.role() == Some(GroupRole::Follower)
        && !status.leader.is_empty()
        && status.applied_index >= goal.last_index
        && status.entries >= goal.entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_serves_when_it_follows_and_has_applied_everything() {
        let goal = Point { entries: 1_000, last_index: 7 };
        let whole = v1::GroupStatus {
            role: "follower".into(),
            leader: "a1".into(),
            applied_index: 7,
            entries: 1_000,
            ..v1::GroupStatus::default()
        };
        assert!(serves(&whole, goal));
        let but = |change: fn(&mut v1::GroupStatus)| {
            let mut status = whole.clone();
            change(&mut status);
            serves(&status, goal)
        };
        assert!(but(|status| status.entries = 1_001));
        assert!(!but(|status| status.entries = 999));
        assert!(!but(|status| status.applied_index = 6));
        assert!(!but(|status| status.leader.clear()));
        assert!(!but(|status| status.role = "candidate".into()));
    }
}
