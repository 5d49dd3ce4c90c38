//! `tercet dev` on a folder that is not its own: one of another format, or one that `tercet migrate` has written.
//!
//! Invariants: no node starts unless all may; nothing is appended to a migrated cluster, whose journals are somebody's ledger and lack the
//! rules that the sample needs.

use std::path::{Path, PathBuf};

use tercet_cli::exit::Failure;
use tercet_cli::money::format_count;
use tercet_cli::output::print_aside;
use tercet_cli::sample::{self, Order};
use tercet_cli::verify;
use tercet_proto::client::Client;
use tercet_proto::topology::Topology;
use tercet_proto::v1::Consistency;

use super::{VERIFY_WAIT, load};
use crate::ctl::serve::exit_of;
use crate::identity::migrated::Migrated;
use crate::server::{ServerError, check_dir};

/// Checks the directories in the folder, without changing anything. Returns whether the cluster is a migrated one.
///
/// # Errors
/// Exit code 78 for another format or an unfinished migration, 2 if the topology is not that of the migrated cluster.
pub(super) fn check_folder(folder: &Path, topology: &Topology) -> Result<bool, Failure> {
    const ADVICE: &str = "name the cluster's topology file with --topology";
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut dirs: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    dirs.sort_unstable();
    // Other directories matter only if a new cluster would be formed beside them.
    let is_own = |dir: &PathBuf| topology.nodes.iter().any(|node| dir.ends_with(&node.name));
    if dirs.iter().any(is_own) {
        dirs.retain(is_own);
    }
    for dir in [folder].into_iter().chain(dirs.iter().map(PathBuf::as_path)) {
        check_dir(dir, topology).map_err(|error| match error {
            ServerError::Truth(_) => Failure::input(format!("{error}; {ADVICE}")),
            error => Failure::new(exit_of(&error), error.to_string()),
        })?;
    }
    let is_migrated = topology.nodes.iter().any(|node| Migrated::is_in(&folder.join(&node.name)));
    if !is_migrated && dirs.iter().any(|dir| Migrated::is_in(dir)) {
        return Err(Failure::input(format!(
            "{} holds a migrated cluster with other nodes: {ADVICE}",
            folder.display()
        )));
    }
    Ok(is_migrated)
}

/// Shows what the cluster has of the sample, and its status, and verifies every journal.
///
/// # Errors
/// The cluster's refusal, or exit code 5 if a verification fails.
pub(super) async fn show(client: &Client, orders: &[Order]) -> Result<(), Failure> {
    let journals = client.list_journals(Consistency::Linearizable).await?;
    print_aside("the cluster is a migrated one: the sample is not loaded\n".to_owned()).await?;
    if journals.iter().any(|journal| journal.name == sample::JOURNAL) {
        let keys = load::keys(client).await?;
        let known = orders.iter().filter(|order| keys.contains(&order.order_id)).count() as u64;
        let (journal, count) = (sample::JOURNAL, format_count(known));
        print_aside(format!("journal {journal}: 0 orders appended, {count} known already\n")).await?;
        if known > 0 {
            let (banks, _) = load::banks(client).await?;
            print_aside(format!("{}\n", load::banks_table(&banks))).await?;
        }
    }
    print_aside(format!("{}\n", super::describe_nodes(client).await?)).await?;
    for journal in &journals {
        let verdicts = verify::verify_all(client, &journal.name, VERIFY_WAIT).await?;
        print_aside(format!("journal {}", journal.name)).await?;
        for verdict in &verdicts {
            print_aside(format!("verify {}", verify::describe(verdict))).await?;
        }
        verify::conclude(&journal.name, &verdicts, false)?;
    }
    Ok(())
}
