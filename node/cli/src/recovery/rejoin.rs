//! `tercet rejoin`: gives a node that a takeover has left out an empty data directory, so that it can join the cluster again.
//!
//! Invariants: the old directory is kept whole beside the new one, unless its deletion is asked for; the two change places in one step, so a
//! supervisor that starts the node at any moment finds either the one or the other; the old directory is fenced, and the cluster knows
//! its end, before it is set aside; a directory that was set aside, or a copy of it, does not take a running node out of the cluster.

mod site;

use std::path::{Path, PathBuf};

use clap::Args;
use tercet_clearing::Notice;
use tercet_datadir::ends::of_old_log;
use tercet_datadir::epoch::Standing;
use tercet_datadir::identity::{self, Resting};
use tercet_datadir::salvage::OldLog;
use tercet_ledger::old_ends::End as _;
use tercet_proto::client::Client;
use tercet_proto::v1::change_member_request::Change;
use tercet_proto::v1::old_end::Basis;
use tercet_recovery::abandoned;
use tercet_storage::cipher::WrappingKeys;

use crate::common::approvals::ApprovalArgs;
use crate::common::catch_up;
use crate::common::connect::{EndpointArgs, present_epoch};
use crate::common::exit::{Exit, Failure};
use crate::common::members::{calls, change_all, changes};
use crate::common::output::{notice, notify, print};
use crate::common::views::ask_all;
use crate::recovery::ends::{UnreadableLog, is_whole, read_log, read_segments};

/// Arguments of `tercet rejoin`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet rejoin --data-dir /var/lib/tercet/a1 --endpoint c1:7201
  tercet rejoin --site east --ask rejoin-east --reason 'the city is back' --endpoint c1:7201

Stop the node first, run this on its machine, and start the node again with `tercet serve --join`: it copies everything from the others. The old directory stays beside the
new one (a1.epoch-1). Keep it until `tercet salvage` has listed what only the city had acknowledged.

With --site it only writes one request for approval, on any machine. Pass that file and its signature to the rejoin of each node of the site.
Exit code 6: the node has rejoined, but its old directory could not be fenced.")]
pub(crate) struct RejoinArgs {
    /// The node's data directory
    #[arg(long, value_name = "DIR", required_unless_present = "site")]
    data_dir: Option<PathBuf>,
    /// With --ask: requests one approval for all nodes of this site that still have to rejoin
    #[arg(long, value_name = "SITE", requires = "ask", conflicts_with_all = ["data_dir", "discard", "wait", "approved"])]
    site: Option<String>,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    approval: ApprovalArgs,
    /// Deletes the old directory, unless a salvage may still need it
    #[arg(long)]
    discard: bool,
    /// With --discard: deletes it even then, although it may hold the only copies of acknowledged entries
    #[arg(long, requires = "discard")]
    unsalvaged: bool,
    /// Then shows the node's progress, and returns when it runs again and has caught up
    #[arg(long)]
    wait: bool,
}

/// Replaces the directory, and tells the cluster.
///
/// # Errors
/// The directory is in use, is none, is not the one that its node uses, or belongs to the cluster's present epoch; or what the cluster refused.
pub(crate) async fn rejoin(args: RejoinArgs) -> Result<(), Failure> {
    match (&args.site, &args.data_dir) {
        (Some(site), _) => site::ask(site, &args.endpoint, &args.approval).await,
        (None, Some(data_dir)) => rejoin_node(data_dir, &args).await,
        (None, None) => Err(Failure::input("give --data-dir or --site")),
    }
}

async fn rejoin_node(data_dir: &Path, args: &RejoinArgs) -> Result<(), Failure> {
    identity::format::check(data_dir)?;
    let is_empty = std::fs::read_dir(data_dir).is_ok_and(|mut entries| entries.next().is_none());
    if let Some(kept) = identity::finish_set_aside(data_dir)? {
        // If the node has run since, `--discard` means its present directory, and nobody has said that this one is not needed.
        dispose(&kept, args.discard && is_empty, args).await?;
    }
    if is_empty {
        if args.wait {
            notice(
                "tercet: --wait: the directory names no node any more; `tercet failback` waits for all of them",
            );
        }
        return print(&format!("{} is empty already: start the node now", data_dir.display()));
    }
    let mut old = Resting::find(data_dir)?;
    let client = args.endpoint.connect()?;
    let (cluster_id, epoch) = present_epoch(&client).await?;
    let refused = |why: String| Err(Failure::new(Exit::Refused, why));
    if !old.cluster_id.is_empty() && old.cluster_id != cluster_id {
        return refused(format!(
            "the directory is of another cluster than the one at the endpoint, {cluster_id}"
        ));
    }
    let (node, own) = (&old.node.clone(), old.epoch.clone());
    if own.epoch.number > epoch && own.standing != Standing::Fenced {
        return refused(format!(
            "{node} is in epoch {}, later than the cluster at the endpoint, {epoch}: if it is started, it fences that cluster",
            own.epoch.number
        ));
    }
    if own.epoch.number >= epoch && own.standing != Standing::Fenced {
        return refused(format!(
            "{node} belongs to the cluster's present epoch, {epoch}: there is nothing to rejoin; if its disk is lost, `tercet member replace {node}`"
        ));
    }
    let aside =
        "keep this one for `tercet salvage`, and rejoin only the directory that the node is started with";
    if identity::is_set_aside(data_dir, own.epoch.number) {
        return refused(format!("{} has been set aside by an earlier rejoin: {aside}", data_dir.display()));
    }
    if is_running(&client, node, &cluster_id, epoch).await? {
        return refused(format!(
            "{node} runs in the present epoch, {epoch}, from another directory: {aside}"
        ));
    }
    let unapproved = client.clone();
    let changes = changes(&client, node, Change::Replace, &[], false).await?;
    let Some(client) = args.approval.client(&args.endpoint, client, calls(&changes)?).await? else {
        return Ok(());
    };
    let log = read_log(data_dir, &old, &WrappingKeys::default()).or_else(|_| read_segments(data_dir, &old));
    if let Ok(log) = &log {
        ensure_end_is_new(&unapproved, &old, log).await?;
    }
    // If all was done before, only the directory is left.
    drop(change_all(&client, changes, |_, _| Ok(())).await?);
    let unfenced = fence_and_record(&unapproved, data_dir, &mut old, log).await?;
    if !identity::key::is_plain(data_dir) {
        notify(Notice::Unencrypted, "the old directory is encrypted, so start the node with its key");
    }
    let kept = identity::set_aside(data_dir, own.epoch.number)?;
    dispose(&kept, args.discard, args).await?;
    if kept.join("archive").is_dir() {
        notice(&format!(
            "tercet: with `tercet serve --reuse {}` the node fetches only the units that it lacks",
            kept.display()
        ));
    }
    print(&format!(
        "start {node} now, with `tercet serve --join`; `tercet failback` lets it vote when it has caught up"
    ))?;
    if args.wait {
        catch_up::wait(&client, node, false).await?;
        print(&format!("{node} has caught up"))?;
    }
    unfenced.filter(|_| kept.exists()).map_or(Ok(()), |why| Err(Failure::new(Exit::InPart, why)))
}

/// Whether a node answers as a member of this epoch.
async fn is_running(client: &Client, node: &str, cluster_id: &str, epoch: u64) -> Result<bool, Failure> {
    let named = client.topology().await?.nodes.into_iter().filter(|info| info.name == node).collect();
    Ok(ask_all(client, named).await.iter().flat_map(|view| &view.status).any(|status| {
        status.cluster_id == cluster_id
            && status.epoch == epoch
            && status.standing() != Some(Standing::Fenced)
    }))
}

/// Refuses a directory that was put back after it had been fenced, if only a digest could tell its end from the recorded one. The cluster
/// would take the two for the same.
async fn ensure_end_is_new(client: &Client, old: &Resting, log: &OldLog) -> Result<(), Failure> {
    let all = abandoned::all(client).await?;
    let Some(owner) = abandoned::owner_of(&all, &old.cluster_id, old.epoch.epoch) else { return Ok(()) };
    let end = of_old_log(log, all[owner].record.cluster_id, old.epoch.epoch);
    let mut reported = all[owner].stored.ends.iter().filter(|known| known.basis() == Basis::Fenced);
    if old.epoch.standing == Standing::Fenced
        || end.has_digests()
        || !reported.any(|known| known.is_same(&end))
    {
        return Ok(());
    }
    let why = format!(
        "the directory of {} was put back after it had been fenced, and its last records cannot be read here: start the node once, so that \
         it is fenced and reports them, and then run this again",
        old.node
    );
    Err(Failure::new(Exit::Refused, why))
}

/// Fences the old directory, so that it can never resume its epoch, and tells the cluster where its logs end. Returns why it is not fenced.
async fn fence_and_record(
    client: &Client,
    dir: &Path,
    old: &mut Resting,
    log: Result<OldLog, UnreadableLog>,
) -> Result<Option<String>, Failure> {
    let unread = |why: &UnreadableLog| {
        notify(
            Notice::OldDirectory,
            &format!("the old log cannot be read, so its end is not recorded: {why}"),
        );
    };
    let log = log.inspect_err(unread).ok();
    let whole = log.as_ref().filter(|log| is_whole(dir, old, log));
    let all = abandoned::all(client).await?;
    let Some(takeover) = all.last().and_then(|newest| newest.takeover()) else { return Ok(None) };
    // A full or failing disk must not keep the node from rejoining.
    let unfenced = old.fence(dir, takeover, whole.map_or(0, |log| log.log.report().durable_mark)).err();
    let epoch = old.epoch.epoch;
    if let Some((log, owner)) = log.as_ref().zip(abandoned::owner_of(&all, &old.cluster_id, epoch)) {
        let is_final = whole.is_some() && old.epoch.standing == Standing::Fenced;
        let mut end = of_old_log(log, takeover.cluster_id, epoch);
        end.set_tail(all[owner].tail_of(log, epoch));
        abandoned::record_end(client, &all[owner], end, is_final).await?;
    }
    Ok(unfenced.map(|error| format!("the node has rejoined, but never start the old directory again, because it could not be fenced: {error}")))
}

/// Why old directories may still be needed. None: every history that the cluster tracks is salvaged or written off.
async fn need_of_salvage(endpoint: &EndpointArgs) -> Option<String> {
    match async { Ok::<_, Failure>(abandoned::all(&endpoint.connect()?).await?) }.await {
        Ok(all) => all
            .iter()
            .find(|history| history.is_open())
            .map(|open| format!("{} is not salvaged yet", open.describe())),
        Err(failure) => {
            Some(format!("the cluster does not say whether it is salvaged ({})", failure.message))
        }
    }
}

/// Says where the old directory is, or deletes it.
async fn dispose(kept: &Path, discard: bool, args: &RejoinArgs) -> Result<(), Failure> {
    let need = if discard && !args.unsalvaged { need_of_salvage(&args.endpoint).await } else { None };
    if let Some(why) = &need {
        notify(
            Notice::OldDirectory,
            &format!(
                "--discard: nothing is deleted, because {why}. Delete the old directory when `tercet recovery status` says that the history is closed"
            ),
        );
    }
    if !discard || need.is_some() {
        notice(&format!("tercet: the old directory is kept in {}", kept.display()));
        return Ok(());
    }
    std::fs::remove_dir_all(kept).map_err(|error| Failure::failed(format!("{}: {error}", kept.display())))?;
    notice(&format!("tercet: {} is deleted", kept.display()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use tercet_storage::StoreId;

    use super::*;
    use tercet_datadir::identity::{Drawn, Identity};

    #[derive(Parser)]
    struct Verb {
        #[command(flatten)]
        args: RejoinArgs,
    }

    /// Regression: a directory that an interrupted `rejoin` had left was deleted when somebody discarded the next one, before anything was checked.
    #[tokio::test]
    async fn only_the_directory_that_is_replaced_is_discarded() {
        for node_has_run_since in [true, false] {
            let above = tempfile::tempdir().expect("a directory");
            let (dir, left) = (above.path().join("a1"), above.path().join("a1.joining"));
            let drawn = Drawn { incarnation: 7, store: StoreId([1; 16]), nonce: 1 };
            drop(Identity::open(&left, "c", 1, "a1", drawn).expect("a new directory"));
            std::fs::create_dir(&dir).expect("made");
            if node_has_run_since {
                std::fs::write(dir.join("file"), "").expect("written");
            }
            let dir = dir.to_str().expect("a path");
            let line = [
                "rejoin",
                "--data-dir",
                dir,
                "--endpoint",
                "http://127.0.0.1:1",
                "--discard",
                "--unsalvaged",
            ];
            let done = rejoin(Verb::try_parse_from(line).expect("arguments").args).await;
            assert_eq!(done.is_err(), node_has_run_since, "{done:?}");
            assert_eq!(above.path().join("a1.epoch-1").exists(), node_has_run_since);
        }
    }
}
