//! Reads the votes that nodes have stored, with `tercet inspect` on their logs after the nodes have stopped. These show what the
//! nodes did across restarts, not only what they answered.
//!
//! Invariant: a node's votes come in the order in which they were stored.

use std::collections::BTreeMap;
use std::process::Stdio;

use futures::future::try_join_all;
use serde_json::Value;
use tokio::process::Command;

use super::{Node, ProcessCluster};
use crate::error::ClusterError;
use crate::history::StoredVote;

/// The number of each node's data directory, by the node's name.
pub(crate) type Incarnations = BTreeMap<String, u64>;

impl ProcessCluster {
    /// The incarnation of every remaining node.
    ///
    /// # Errors
    /// A process has ended by itself.
    pub async fn incarnations(&self) -> Result<Incarnations, ClusterError> {
        let statuses = self.statuses().await?;
        Ok(statuses.into_iter().flatten().map(|status| (status.node, status.incarnation)).collect())
    }

    /// Every vote that is still in the logs of the remaining nodes, which must have stopped.
    ///
    /// # Errors
    /// A log cannot be listed.
    pub async fn stored_votes(&self, incarnations: &Incarnations) -> Result<Vec<StoredVote>, ClusterError> {
        let remaining = self.nodes.iter().filter(|node| !node.is_gone());
        let reading = remaining.map(|node| {
            let incarnation = incarnations.get(&node.member.name).copied().unwrap_or_default();
            self.votes_of(node, incarnation)
        });
        // In the order of the nodes, whoever is read first.
        Ok(try_join_all(reading).await?.into_iter().flatten().collect())
    }

    async fn votes_of(&self, node: &Node, incarnation: u64) -> Result<Vec<StoredVote>, ClusterError> {
        let harness =
            |why: String| ClusterError::Harness(format!("the votes of node {}: {why}", node.member.name));
        let output = Command::new(&self.launcher.tercet)
            .args(["inspect", "--json"])
            .arg(&node.config.data_dir)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
            .map_err(|error| harness(error.to_string()))?;
        if !output.status.success() {
            return Err(harness(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
        }
        let (mut votes, mut is_purged) = (Vec::new(), false);
        for line in String::from_utf8_lossy(&output.stdout).lines() {
            let batch: Value = serde_json::from_str(line).map_err(|error| harness(error.to_string()))?;
            is_purged |= batch["type"] == "group" && batch["has_vote"] == true && !batch["purged"].is_null();
            let records = batch["records"].as_array().into_iter().flatten();
            votes.extend(records.filter_map(|record| {
                let vote = &record["vote"];
                Some(StoredVote {
                    node: node.member.name.clone(),
                    incarnation,
                    group: u32::try_from(record["group"].as_u64()?).ok()?,
                    term: vote["term"].as_u64()?,
                    for_node: vote["node"].as_u64()?,
                    committed: vote["won"].as_bool()?,
                })
            }));
        }
        // The votes of purged segments are gone, except for the last, which each segment repeats in its first batch.
        if votes.is_empty() && !is_purged {
            return Err(harness("there is none in its log".into()));
        }
        Ok(votes)
    }
}
