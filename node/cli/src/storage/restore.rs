//! `tercet restore`: makes a new cluster from a backup and one of its keys. [`tercet_recovery::restore`] does the work.
//!
//! | module | purpose |
//! |---|---|
//! | `target`, `sources` | read what people ask for, and combine stores |
//! | `plan_file`, `describe` | the plan as a file, and in words |
//! | `failure` | exit codes and advice |
//! | `place` | builds a node's directory aside, and renames it |
//! | `recheck` | reads a directory that was built before |
//! | `drill`, `chains` | rehearse all that, and verify the result |
//! | `loss`, `fork` | compare that result with the running cluster |
//!
//! Invariants: the backup is only read; a plan and a run ask no node; nothing is written before the key has opened the backup.

mod chains;
mod describe;
mod drill;
mod failure;
mod fork;
mod loss;
mod place;
mod plan_file;
mod recheck;
mod sources;
mod target;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;
use tercet_backup::{ClusterId, PointName, Repository, Store};
use tercet_base::input;
use tercet_clearing::Notice;
use tercet_clearing::overrides::Doubt;
use tercet_datadir::identity::{Resting, key};
use tercet_datadir::rebirth::Builder;
use tercet_ledger::access::Table;
use tercet_proto::topology::{Topology, TopologyError};
use tercet_recovery::restore::lineage::Lineage;
use tercet_recovery::restore::plan::{Plan, field};
use tercet_recovery::restore::{
    EpochChoice, OldUnits, Reading, Request, Successor, Target, Through, build, choose, grown_until,
    point_to_run, was_encrypted,
};
use tercet_storage::cipher::WrappingKeys;

use self::place::Place;
use self::recheck::Recheck;
use self::sources::Sources;
use self::target::{parse_epoch, parse_through};
use crate::common::anyway::AnywayArgs;
use crate::common::doubted::stop_unless;
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::KeyArgs;
use crate::common::machine::Machine;
use crate::common::moments::parse_time;
use crate::common::output::{counted, notify, print, printable, utc};
use crate::common::store_args::blocking;

/// `tercet restore`
#[derive(Debug, Subcommand)]
pub(crate) enum RestoreCommand {
    /// Writes the plan for a new cluster, and says what it keeps and what is lost
    Plan(PlanArgs),
    /// Builds one node's data directory from a restore plan
    Run(RunArgs),
    /// Restores the newest point into a scratch directory, verifies it, and writes a report
    Drill(drill::DrillArgs),
}

/// Arguments of `tercet restore plan`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet restore plan --from /mnt/backup --key-file backup.key --topology new.toml --out plan.json
  tercet restore plan --from s3://bank/ledger --key-file backup.key --topology new.toml --until 2026-01-05T14:03:00+08:00
  tercet restore plan --from s3://bank/ledger --key-file backup.key --topology new.toml --through interbank:4711 --access access.toml

It reads the whole backup, replays what follows the newest checkpoint, asks no node, and writes only the plan's file. Each plan has a new cluster id: give every voter the same file, for
`tercet restore run`. Exit code 5: an object is damaged or missing; the message names the newest point that is whole. Exit code 78: wrong key.
Exit code 3: the store has a restored cluster that may hold later payments.")]
pub(crate) struct PlanArgs {
    #[command(flatten)]
    store: Sources,
    #[command(flatten)]
    keys: KeyArgs,
    /// The new cluster's topology, with a new name and as many groups as the original had
    #[arg(long, value_name = "FILE")]
    topology: PathBuf,
    /// The new cluster's access table [default: the original's]
    #[arg(long, value_name = "FILE")]
    access: Option<PathBuf>,
    /// Keeps what was recorded up to this time, which needs a date and a zone
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "through")]
    until: Option<i64>,
    /// Keeps this entry with the others of its proposal, and what was recorded before
    #[arg(long, value_name = "JOURNAL:SEQ", value_parser = parse_through)]
    through: Option<Through>,
    /// The history to restore, as NUMBER or NUMBER-ID [default: the highest]
    #[arg(long, value_name = "EPOCH", value_parser = parse_epoch)]
    epoch: Option<EpochChoice>,
    /// An older point to restore from, as points/EPOCH/TIME, if the newest is damaged
    #[arg(long, value_name = "POINT", conflicts_with = "epoch")]
    point: Option<PointName>,
    /// Makes the point again from the units and tails, if the newest is damaged or missing
    #[arg(long, conflicts_with = "point")]
    rebuild: bool,
    /// Accepts a loss: if records are damaged or missing, restores from a checkpoint behind them, or else to the last moment before the gap
    #[arg(long, conflicts_with = "through")]
    partial: bool,
    /// Leaves the objects before the checkpoint unread, so that the plan's time does not grow with the history. --partial overrides it
    #[arg(long)]
    quick: bool,
    /// Uses no checkpoint, and replays the whole log
    #[arg(long, conflicts_with = "quick")]
    replay: bool,
    /// The plan's file; it replaces an earlier plan
    #[arg(long, value_name = "FILE", default_value = "plan.json")]
    out: PathBuf,
    /// Where the scratch index is made [default: the directory for temporary files]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    anyway: AnywayArgs,
    /// Prints the plan as one JSON object, which serves as its file, too
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet restore run`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet restore run plan.json --node a1 --data-dir /var/lib/tercet/a1 --key-file backup.key
  tercet restore run plan.json --node c1 --data-dir /var/lib/tercet/c1 --key-file backup.key --node-key-file west.key

Run it for each voter, as the user who runs the node. Then start them all with `tercet serve` and the plan's topology. --key-file opens the
backup; the directory is encrypted only with --node-key-file or --node-key-command. If the original had encrypted nodes, one of these or
--unencrypted is needed.

The directory appears only when it is whole and checked. The same command can be run again, also after it was killed: it then checks a directory
that is already there. Exit code 5: an object, or a part of that directory, is damaged or missing. Exit code 78: wrong or missing key.")]
pub(crate) struct RunArgs {
    /// The file that `tercet restore plan` has written
    #[arg(value_name = "PLAN")]
    plan: PathBuf,
    /// The node's name in the plan's topology
    #[arg(long, value_name = "NAME")]
    node: String,
    /// Its data directory, which is new or empty
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Where this machine finds the backup; several stores are combined [default: the plan's first]
    #[arg(long, value_name = "URL")]
    from: Vec<String>,
    /// Takes the credentials for S3 from the machine's or container's metadata service
    #[arg(long)]
    instance_credentials: bool,
    #[command(flatten)]
    keys: KeyArgs,
    /// Encrypts the directory for the key in this file, which `serve --key-file` then needs; may be given several times
    #[arg(long, value_name = "FILE")]
    node_key_file: Vec<PathBuf>,
    /// The same for the key that this shell command prints
    #[arg(long, value_name = "COMMAND")]
    node_key_command: Vec<String>,
    /// Builds a plain directory, although the original had encrypted nodes
    #[arg(long, conflicts_with_all = ["node_key_file", "node_key_command"])]
    unencrypted: bool,
    /// Leaves the units before the checkpoint in the backup. The node then needs `serve --offload` with that store
    #[arg(long)]
    offload: bool,
    /// Where a scratch index is made, as for the check of an existing directory [default: the directory for temporary files]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    anyway: AnywayArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Runs a subcommand.
///
/// # Errors
/// See the subcommands' exit codes.
pub(crate) async fn restore(command: RestoreCommand) -> Result<(), Failure> {
    match command {
        RestoreCommand::Plan(args) => blocking(move || make_plan(&args)).await,
        RestoreCommand::Run(args) => blocking(move || run(&args)).await,
        RestoreCommand::Drill(args) => drill::drill(args).await,
    }
}

/// Reads and checks the files of the new cluster.
fn load_successor(topology: &Path, access: Option<&Path>) -> Result<Successor, Failure> {
    let text = input::read_text(topology, input::SMALL)
        .map_err(|source| TopologyError::Read { path: topology.into(), source })?;
    let table = |path: &Path| {
        let text = input::read_text(path, input::SMALL).map_err(|error| Failure::unreadable(path, &error))?;
        Table::parse(&text).map_err(|why| Failure::input(format!("--access: {}: {why}", path.display())))?;
        Ok::<_, Failure>(text)
    };
    Ok(Successor { topology: Topology::parse(&text)?, text, access: access.map(table).transpose()? })
}

fn make_plan(args: &PlanArgs) -> Result<(), Failure> {
    let successor = load_successor(&args.topology, args.access.as_deref())?;
    plan_file::ensure_place(&args.out)?;
    let target =
        args.until.map(Target::Until).or(args.through.clone().map(Target::Through)).unwrap_or(Target::End);
    let keys = args.keys.load();
    let repository = args.store.combined(&keys)?;
    let (store, host) = (args.store.store()?, &Machine::new(args.scratch.as_deref()));
    let reading = match (args.replay, args.partial, args.quick) {
        (true, ..) => Reading::Replay,
        (_, true, _) => Reading::Partial,
        (.., true) => Reading::Quick,
        _ => Reading::Whole,
    };
    let request = Request {
        cluster_id: ClusterId(rand::random()),
        target,
        epoch: args.epoch,
        point: args.point,
        rebuilds: args.rebuild,
        is_partial: args.partial,
        reading,
    };
    let mut chosen = choose(host, &repository, &request)?;
    if let Some(why) = Lineage::read(host, &store, &keys).warning(repository.cluster()) {
        stop_unless(&args.anyway.given()?, Doubt::OtherHistory, Exit::Refused, &why)?;
        chosen.accepted_doubt = Some(why);
    }
    let mut plan = chosen.plan(host, &repository, store.url(), &successor)?;
    if let [_, _, ..] = &args.store.urls[..] {
        plan.notes.push(format!(
            "Give `tercet restore run` the same stores: --from {}",
            args.store.urls.join(" --from ")
        ));
    }
    plan_file::save(&plan, &args.out)?;
    successor.topology.warnings().iter().for_each(|warning| notify(Notice::Unreachable, warning));
    if args.json {
        plan.through
            .iter()
            .filter_map(describe::overshoot)
            .for_each(|warning| notify(Notice::PlanDetail, &warning));
        return print(&plan_file::to_value(&plan)?.to_string());
    }
    let voters: Vec<&str> = successor.topology.voters().map(|node| node.name.as_str()).collect();
    print(&format!(
        "{}\nClients must never reach both clusters, or a payment could be booked in each.\n\n\
         The plan is {out}. For each of {}: tercet restore run {out} --node NAME --data-dir DIR --key-file FILE",
        describe::describe(&plan),
        voters.join(", "),
        out = printable(&args.out.display().to_string())
    ))
}

fn run(args: &RunArgs) -> Result<(), Failure> {
    let (plan, dir) = (plan_file::load(&args.plan)?, &args.data_dir);
    let topology = Topology::parse(&plan.topology)?;
    if topology.node(&args.node).is_none() {
        let names: Vec<&str> = topology.nodes.iter().map(|node| node.name.as_str()).collect();
        return Err(Failure::input(format!(
            "--node: the plan has no node {:?}; it has {}",
            args.node,
            names.join(", ")
        )));
    }
    let node_keys =
        KeyArgs { key_file: args.node_key_file.clone(), key_command: args.node_key_command.clone() };
    if !place::has_node(dir) {
        place::ensure_empty(dir)?;
    }
    let urls = if args.from.is_empty() { vec![plan.backup.url.clone()] } else { args.from.clone() };
    let cluster = Some(field(&plan.backup.cluster_id)?);
    let sources = Sources { urls, cluster, instance_credentials: args.instance_credentials };
    let (store, repository) = (sources.store()?, sources.combined(&args.keys.load())?);
    let is_new = !place::has_node(dir) && build_anew(args, &plan, (&store, &repository), &node_keys)?;
    if !is_new {
        let node_keys = &node_keys.load();
        ensure_restored(args, &plan, node_keys)?;
        let scratch = args.scratch.as_deref();
        Recheck { plan: &plan, topology: &topology, node_keys, may_be_offloaded: args.offload, scratch }
            .ensure_whole(dir)?;
        place::tidy(dir)?;
    }
    let (entries, is_encrypted) = (plan.kept_and_lost().0, !key::is_plain(dir));
    if args.json {
        let done = json!({
            "node": args.node, "data_dir": dir.to_string_lossy(), "cluster_id": plan.cluster_id, "cluster_name": plan.cluster_name,
            "entries": entries, "encrypted": is_encrypted, "created": is_new,
        });
        return print(&done.to_string());
    }
    print(&printable(&format!(
        "{} {} node {} of cluster {} ({}), restored with {}. It is {}. Start it with `tercet serve`; the first start needs every voter.",
        dir.display(),
        if is_new { "holds" } else { "is unchanged: it already holds" },
        args.node,
        plan.cluster_name,
        plan.cluster_id,
        counted(entries, "entry", "entries"),
        if is_encrypted { "encrypted" } else { "not encrypted" },
    )))
}

/// Builds the directory. False: a killed run had built it, and only its files were moved into place.
fn build_anew(
    args: &RunArgs,
    plan: &Plan,
    (store, repository): (&Store, &Repository),
    node_keys: &KeyArgs,
) -> Result<bool, Failure> {
    let dir = &args.data_dir;
    let node_keys = node_keys.load();
    if !node_keys.is_empty() {
        node_keys.all()?;
    }
    // A second history under one id would mix with the first in its backup. The credentials need not allow this listing.
    if store.clusters().is_ok_and(|all| all.iter().any(|id| id.to_string() == plan.cluster_id)) {
        return Err(Failure::input(format!(
            "the plan's cluster {id} has run, and has a backup of its own. Replace one of its nodes with `tercet member replace`, or make a \
             new plan with --cluster {id}",
            id = plan.cluster_id
        )));
    }
    let point = point_to_run(repository, plan)?;
    ensure_not_grown(args, repository, plan)?;
    place::tidy(dir)?;
    if place::has_node(dir) {
        return Ok(false);
    }
    let host = &Machine::new(args.scratch.as_deref());
    if node_keys.is_empty() && !args.unencrypted && was_encrypted(host, repository, &point)? {
        return Err(Failure::new(
            Exit::Directory,
            "the backup's cluster had encrypted nodes, and this directory would hold its entries in plain text: give a key with \
             --node-key-file or --node-key-command, or confirm with --unencrypted; nothing was written",
        ));
    }
    // The library that makes the index' files sets no modes.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let place = Place::take(dir)?;
    let old = if args.offload { OldUnits::Offloaded } else { OldUnits::Copied };
    let builder = Builder::begin(&place.building(), &args.node, plan.birth()?, &node_keys)?;
    build(host, repository, &point, plan, builder, old)?;
    if args.offload && plan.checkpoints.is_empty() {
        notify(
            Notice::RestoreDetail,
            "--offload: the plan begins with no checkpoint, so the node has all its units",
        );
    } else if args.offload {
        notify(
            Notice::RestoreDetail,
            &format!(
                "the old units stay in {}: start the node with --offload for it, and keep the backup of cluster {} until the new cluster has its own there",
                store.url(),
                plan.backup.cluster_id
            ),
        );
    }
    place.finish().map(|()| true)
}

/// A plan to the end is meant to lose nothing that the backup holds.
fn ensure_not_grown(args: &RunArgs, repository: &Repository, plan: &Plan) -> Result<(), Failure> {
    if let Some(newest_us) = grown_until(repository, plan)? {
        let why = format!(
            "the backup has grown beyond the plan's point of {}, up to {}, and only what the plan says is restored",
            plan.backup.time,
            utc(newest_us)
        );
        // Whoever has made the plan from an older point has chosen that.
        if parse_time(&plan.made_at).is_ok_and(|made_us| newest_us < made_us) {
            notify(Notice::PlanDetail, &why);
        } else {
            let why =
                format!("{why}. Is the original still running? Stop it, and make a new plan for all nodes");
            stop_unless(&args.anyway.given()?, Doubt::PlanOutdated, Exit::Refused, &why)?;
        }
    }
    Ok(())
}

/// Checks that a node's directory is the one that this command would build.
fn ensure_restored(args: &RunArgs, plan: &Plan, node_keys: &WrappingKeys) -> Result<(), Failure> {
    let dir = &args.data_dir;
    let Resting { node, cluster_id, .. } = &Resting::find(dir)?;
    let why = if (node, cluster_id) != (&args.node, &plan.cluster_id) {
        let cluster = if *cluster_id == plan.cluster_id {
            "the plan's cluster".into()
        } else {
            format!("another cluster ({cluster_id})")
        };
        format!("it holds node {node} of {cluster}")
    } else if !node_keys.is_empty() && key::unlock(dir, node_keys)?.is_none() {
        "it was restored without encryption".into()
    } else {
        return Ok(());
    };
    Err(Failure::input(format!(
        "--data-dir: {} is not empty: {why}; a restore needs a new or empty directory",
        dir.display()
    )))
}
