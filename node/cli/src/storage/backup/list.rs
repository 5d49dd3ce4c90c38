//! `tercet backup list`: shows what a store holds. It reads listings, and each epoch's newest point.

use clap::Args;
use indicatif::HumanBytes;
use serde_json::{Value, json};
use tercet_backup::{Amount, PointName, Repository};
use tercet_clearing::Notice;
use tercet_recovery::restore::lineage::{Lineage, Relatives};

use super::words::{age, epoch_id, point_json, point_text};
use crate::common::exit::Failure;
use crate::common::key_args::KeyArgs;
use crate::common::machine::Machine;
use crate::common::output::{counted, notify, print, printable, utc};
use crate::common::store_args::{Opened, StoreArgs};

/// Arguments of `tercet backup list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet backup list --from /mnt/backup --key-file backup.key
  tercet backup list --from s3://bank/ledger --key-file backup.key --limit 1000 --json

It shows every cluster of the store, unless --cluster names one. Each takeover begins an epoch. An epoch's newest point holds its whole log, so
a restore to an earlier time needs no older point.

A cluster is marked SUPERSEDED if a restored cluster's backup holds all of its last epoch, and it has written no point since.
Other clusters with a common history, such as a rehearsal's copy and its original, are marked FORKED. Of a cluster that the keys do not open,
it shows what the objects' names tell. Exit code 78: they open none.")]
pub(crate) struct ListArgs {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    keys: KeyArgs,
    /// How many of each epoch's newest points are named
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    limit: usize,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) fn list(args: &ListArgs) -> Result<(), Failure> {
    let (store, keys) = (args.store.store()?, args.keys.load());
    let Opened { open: mut all, closed } = args.store.open_some(&store, &keys)?;
    for (cluster, why) in closed {
        notify(Notice::SpareKey, &why.to_string());
        all.push(Repository::without_key(&store, cluster));
    }
    let lineage = Lineage::read(&Machine::new(None), &store, &keys);
    let shown: Vec<_> = all.iter().map(|one| cluster(one, &lineage, args.limit)).collect::<Result<_, _>>()?;
    let (values, texts): (Vec<_>, Vec<_>) = shown.into_iter().unzip();
    print(&if args.json { json!({ "clusters": values }).to_string() } else { texts.join("\n\n") })
}

/// A cluster's backup, as JSON and as text.
fn cluster(repository: &Repository, lineage: &Lineage, limit: usize) -> Result<(Value, String), Failure> {
    let (mut epochs, mut lines, mut name) = (Vec::new(), Vec::new(), None);
    let (id, is_open) = (repository.cluster(), !repository.key_ids().is_empty());
    let (origin, Relatives { successor, forks }) = (lineage.origin(id), lineage.relatives(id));
    lines.extend(origin.map(|origin| format!("restored from the history that began with cluster {origin}")));
    lines.extend(successor.map(|successor| format!("SUPERSEDED by the restored cluster {successor}")));
    if successor.is_some() && repository.epochs()?.len() > 1 {
        lines.push("keep it until the recovery is finished: its earlier epochs may hold entries that are not salvaged".into());
    }
    lines.extend(forks.iter().map(|fork| {
        format!("FORKED: cluster {fork} began with the same history, and neither replaces the other")
    }));
    for epoch in repository.epochs()? {
        let (newest, skipped) =
            if is_open { repository.newest_good_point(epoch)? } else { (None, Vec::new()) };
        let points = repository.points(epoch)?;
        skipped.iter().for_each(|damage| notify(Notice::DamageBypassed, &damage.to_string()));
        let (oldest, named) =
            (points.first().map(|oldest| utc(oldest.time_us)), &points[points.len().saturating_sub(limit)..]);
        let count = counted(points.len() as u64, "point", "points");
        lines.push(format!("epoch {epoch}: {count} since {}", oldest.as_deref().unwrap_or_default()));
        lines.extend(
            newest
                .iter()
                .map(|point| format!("  newest {}; {} s old", point_text(point), age(point).as_secs())),
        );
        lines.extend(named.iter().map(|point| format!("  {point}")));
        let of_point = |point: &PointName| json!({ "name": point.to_string(), "time": utc(point.time_us) });
        epochs.push(json!({
            "epoch": epoch.number,
            "epoch_id": epoch_id(epoch),
            "point_count": points.len(),
            "oldest_time": oldest,
            "newest": newest.as_ref().map(point_json),
            "points": named.iter().map(of_point).collect::<Vec<_>>(),
        }));
        name = newest.map(|point| point.cluster_name).or(name);
    }
    if epochs.is_empty() {
        lines.push("no point is complete yet".to_owned());
    }
    let keys: Vec<_> = repository.wrapper_ids()?.iter().map(ToString::to_string).collect();
    let partial = repository.judge_keys()?.into_iter().filter(|(_, opens)| !opens);
    let partial: Vec<_> = partial.map(|(id, _)| id.to_string()).collect();
    lines.extend(
        partial
            .iter()
            .map(|id| format!("the key {id} does NOT open every point; see `tercet backup verify`")),
    );
    let (usage, checkpoints) = (repository.usage()?, repository.checkpoint_usage()?);
    let value = |amount: Amount| json!({ "objects": amount.objects, "bytes": amount.bytes });
    let text = |amount: Amount, one, many| {
        format!("{} ({})", counted(amount.objects, one, many), HumanBytes(amount.bytes))
    };
    let text = format!(
        "cluster {} ({})\nopened by the keys {}\n{}, {}, {}, {}\n{}",
        id,
        printable(name.as_deref().unwrap_or(if is_open { "name unknown" } else { "not opened" })),
        keys.join(", "),
        text(usage.units, "unit", "units"),
        text(usage.tails, "tail", "tails"),
        text(usage.points, "point", "points"),
        text(checkpoints, "checkpoint", "checkpoints"),
        lines.join("\n")
    );
    let value = json!({
        "cluster_id": id.to_string(),
        "cluster_name": name,
        "opened": is_open,
        "origin": origin.map(|origin| origin.to_string()),
        "superseded_by": successor.map(|successor| successor.to_string()),
        "forks": forks.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "keys": keys,
        "failing_keys": partial,
        "units": value(usage.units),
        "tails": value(usage.tails),
        "points": value(usage.points),
        "checkpoints": value(checkpoints),
        "epochs": epochs,
    });
    Ok((value, text))
}
