//! `tercet backup verify`: reads a whole backup, compares it with its cluster, and on request replays it.
//!
//! Invariant: exit code 0 means that each epoch's newest point can be restored, and that no object is damaged and no record lost.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use serde_json::{Value, json};
use tercet_backup::cluster::{Live, Nodes};
use tercet_backup::{BackupError, Damage, Repository, Verified, View};
use tercet_clearing::Notice;
use tercet_proto::v1::BackupStatus;

use super::compare::compare;
use super::deep::check_point;
use super::nodes::connect;
use super::words::{damage_json, lost_records, named, point_json, point_text, span};
use crate::common::accepted_loss::{AcceptedLoss, records_in};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::KeyArgs;
use crate::common::output::{counted, even_unread, notify, print, printable, progress_counter};
use crate::common::store_args::{StoreArgs, left_out};

/// Arguments of `tercet backup verify`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet backup verify --from /mnt/backup --key-file backup.key
  tercet backup verify --from s3://bank/ledger --key-file backup.key --deep --endpoint c1:7201
  tercet backup verify --from /mnt/backup --key-file safe.key --offline

It decrypts every object, recomputes the ids of the units, and checks that every point has its objects. It judges each key that the backup names, also
those that are not given. It only reads, and may run beside a backup or a prune.

It compares the backup with the running cluster, which needs the role backup: a store that was set back to an earlier time looks intact in
itself. With --offline it asks no node, and checks every cluster of the store, unless --cluster names one.

Exit code 1: the cluster does not answer. Exit code 5 names what is missing, damaged or set back; `tercet backup run --repair` writes it again
from the running cluster. Exit code 6: the keys open only some of the clusters, and those are intact; or
records are lost on every node and in the store. Exit code 78: wrong key.")]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    keys: KeyArgs,
    /// Also replays each epoch's newest point into a scratch index, and compares the tallies and every checkpoint
    #[arg(long)]
    deep: bool,
    /// Where the scratch index is made; by default in the directory for temporary files
    #[arg(long, value_name = "DIR", requires = "deep")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Asks no cluster, so a store that was set back or is stale goes unnoticed
    #[arg(long)]
    offline: bool,
    /// Fails if the newest point lacks records and is older than this; by default, when the nodes call it stale
    #[arg(long, value_name = "SPAN", value_parser = span, conflicts_with = "offline")]
    max_age: Option<Duration>,
    #[command(flatten)]
    loss: AcceptedLoss,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// What is known of all clusters so far.
#[derive(Default)]
struct Report {
    clusters: Vec<Value>,
    lines: Vec<String>,
    damage: Vec<Damage>,
    problems: Vec<String>,
    lost: Vec<String>,
    lost_records: u64,
}

pub(super) fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let (store, keys) = (args.store.store()?, args.keys.load());
    let mut nodes = (!args.offline).then(|| connect(&args.endpoint)).transpose()?;
    let mut live = nodes.as_mut().map(Nodes::look).transpose().map_err(|error| {
        Failure::from(error).while_doing(
            "the backup cannot be compared with its cluster, and only --offline does without that",
        )
    })?;
    let clusters = match (&live, args.store.cluster) {
        (Some((view, _)), Some(named)) if named != view.cluster => {
            return Err(Failure::input(format!(
                "--endpoint names the cluster {}, not {named}; --offline checks the backup of a cluster that does not run",
                view.cluster
            )));
        }
        (Some((view, _)), _) => vec![view.cluster],
        (None, _) => args.store.clusters(&store)?,
    };
    let (mut report, mut closed) = (Report::default(), Vec::new());
    for &cluster in &clusters {
        let (damage, problems) = match Repository::open(&store, cluster, &keys) {
            Ok(repository) => {
                // The nodes are asked first, so that a point that is written meanwhile does not look lost.
                let told =
                    live.as_ref().map(|(view, live)| live.told(view, store.url(), &repository.key_ids()));
                let told = told.transpose()?.unwrap_or_default();
                check(args, &repository, live.as_mut().map(|live| (live, &told[..])), &mut report)?;
                continue;
            }
            Err(BackupError::Damaged(damage)) => (vec![damage], Vec::new()),
            Err(BackupError::Input(why)) if live.is_some() => (Vec::new(), vec![why]),
            Err(error @ BackupError::WrongKey(_)) if closed.len() + 1 < clusters.len() => {
                let id = cluster.to_string();
                report.lines.push(format!("cluster {id}: not verified, because no given key opens it"));
                report.clusters.push(json!({ "cluster_id": id, "opened": false, "damage": [], "problems": [error.to_string()] }));
                closed.push((cluster, error));
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        report.add(json!({ "cluster_id": cluster.to_string() }), damage, problems);
    }
    let is_intact = report.damage.is_empty() && report.problems.is_empty();
    let verdict = match (!report.lost.is_empty(), closed.is_empty()) {
        (true, _) => {
            "the backup has all that the cluster has, but LACKS RECORDS that were lost on every node"
        }
        (false, true) if args.offline => {
            "the backup is intact in itself; it was not compared with its cluster"
        }
        (false, true) => "the backup is intact",
        (false, false) => "the clusters that were read are intact",
    };
    report.lines.extend(is_intact.then(|| verdict.to_owned()));
    let is_complete = closed.is_empty() && (report.lost.is_empty() || args.loss.covers(report.lost_records));
    let json = || {
        json!({ "ok": is_intact && is_complete, "compared": !args.offline, "clusters": report.clusters })
            .to_string()
    };
    even_unread(print(&if args.json { json() } else { report.lines.join("\n") }))?;
    if !report.damage.is_empty() {
        let advice = "`tercet backup run --repair` writes objects again from the running cluster";
        report.problems.push(format!("{}; {advice}", named(&report.damage)));
    }
    if !is_intact {
        return Err(Failure::new(Exit::Verification, [report.problems, report.lost].concat().join("; ")));
    }
    if !report.lost.is_empty() {
        args.loss.ensure_covers(report.lost_records, &report.lost.join("; "))?;
    }
    left_out(&closed).map_or(Ok(()), Err)
}

impl Report {
    fn add(&mut self, mut cluster: Value, damage: Vec<Damage>, problems: Vec<String>) {
        (cluster["damage"], cluster["problems"]) = (damage_json(&damage), json!(problems));
        self.clusters.push(cluster);
        let findings = damage.iter().map(Damage::to_string).chain(problems.iter().cloned());
        self.lines.extend(findings.map(|finding| printable(&finding)));
        self.damage.extend(damage);
        self.problems.extend(problems);
    }
}

fn read_all(repository: &Repository) -> Result<Verified, BackupError> {
    let counter = progress_counter("MiB");
    let verified = repository.verify(&mut |bytes| counter.set_position(bytes >> 20));
    counter.finish_and_clear();
    verified
}

fn check(
    args: &VerifyArgs,
    repository: &Repository,
    live: Option<(&mut (View, Live<'_>), &[BackupStatus])>,
    report: &mut Report,
) -> Result<(), Failure> {
    repository.unused_keys()?.iter().for_each(|warning| notify(Notice::SpareKey, warning));
    let verified = read_all(repository)?;
    if verified.unnamed_records > 0 {
        let records = counted(verified.unnamed_records, "record", "records");
        notify(
            Notice::BackupPending,
            &format!(
                "no point names the newest {records}: a backup is under way or was interrupted, or its last point is lost"
            ),
        );
    }
    let (damage, mut problems, mut points) = (verified.damage(), Vec::new(), Vec::new());
    let objects = counted(verified.objects, "object", "objects");
    report.lines.push(format!(
        "cluster {}: {objects} read, {}",
        repository.cluster(),
        HumanBytes(verified.bytes)
    ));
    for point in &verified.newest {
        let (mut value, mut line) = (point_json(point), format!("  newest {}", point_text(point)));
        match args.deep.then(|| check_point(repository, point, args.scratch.as_deref())) {
            None => {}
            Some(Ok(replayed)) => {
                value["replayed"] = json!({ "entries": replayed.entries, "journals": replayed.journals, "checkpoints": replayed.checkpoints });
                line += &format!(
                    "; {} replayed to the same tallies",
                    counted(replayed.entries, "entry", "entries")
                );
                if replayed.checkpoints > 0 {
                    line += &format!(
                        ", and to the state of {}",
                        counted(replayed.checkpoints, "checkpoint", "checkpoints")
                    );
                }
            }
            Some(Err(failure)) if failure.exit == Exit::Verification => {
                problems.push(format!("{} cannot be replayed: {failure}", point.name));
            }
            Some(Err(failure)) => return Err(failure),
        }
        points.push(value);
        report.lines.push(line);
    }
    report.lost.extend(lost_records(&verified.holes));
    report.lost_records = report.lost_records.saturating_add(records_in(&verified.holes));
    let holes = verified.holes.iter().flat_map(|holes| {
        holes.lost.iter().map(
            |lost| json!({ "group": holes.group, "first_index": lost.start(), "last_index": lost.end() }),
        )
    });
    let keys = repository.judge_keys()?;
    let verdict = |opens| if opens { "opens" } else { "does NOT open" };
    report
        .lines
        .extend(keys.iter().map(|(id, opens)| format!("  the key {id} {} every point", verdict(*opens))));
    let keys: Vec<_> = keys
        .iter()
        .map(|(id, opens)| json!({ "key_id": id.to_string(), "opens_every_point": opens }))
        .collect();
    let mut value = json!({
        "cluster_id": repository.cluster().to_string(),
        "keys": keys,
        "objects": verified.objects,
        "bytes": verified.bytes,
        "points": points,
        "lost_records": holes.collect::<Vec<_>>(),
    });
    if let Some((live, told)) = live {
        let compared = compare(repository, &verified.newest, live, told, args.max_age)?;
        value["behind_records"] = compared.behind_records.into();
        report.lines.push(format!(
            "  the cluster is {} ahead",
            counted(compared.behind_records, "record", "records")
        ));
        problems.extend(compared.problems);
    }
    report.add(value, damage, problems);
    Ok(())
}
