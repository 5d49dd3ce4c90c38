//! `tercet backup list`: shows what a store holds. It reads listings, and each epoch's newest point.

use clap::Args;
use indicatif::HumanBytes;
use serde_json::{Value, json};
use tercet_backup::{Amount, PointName, Repository};

use super::words::{age, epoch_id, point_json, point_text};
use crate::exit::Failure;
use crate::key_args::KeyArgs;
use crate::output::{counted, print, printable, utc, warn};
use crate::store_args::StoreArgs;

/// Arguments of `tercet backup list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet backup list --from /mnt/backup --key-file backup.key
  tercet backup list --from s3://bank/ledger --key-file backup.key --limit 1000 --json

It shows every cluster of the store, unless --cluster names one. Each takeover begins an epoch. An epoch's newest point holds its whole log, so
a restore to an earlier time needs no older point.")]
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
    let repositories = args.store.repositories(&args.keys.load())?;
    let shown: Vec<_> = repositories.iter().map(|one| cluster(one, args.limit)).collect::<Result<_, _>>()?;
    let (values, texts): (Vec<_>, Vec<_>) = shown.into_iter().unzip();
    print(&if args.json { json!({ "clusters": values }).to_string() } else { texts.join("\n\n") })
}

/// A cluster's backup, as JSON and as text.
fn cluster(repository: &Repository, limit: usize) -> Result<(Value, String), Failure> {
    let (mut epochs, mut lines, mut name) = (Vec::new(), Vec::new(), None);
    for epoch in repository.epochs()? {
        let ((newest, skipped), points) = (repository.newest_good_point(epoch)?, repository.points(epoch)?);
        skipped.iter().for_each(|damage| warn(&damage.to_string()));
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
    let usage = repository.usage()?;
    let value = |amount: Amount| json!({ "objects": amount.objects, "bytes": amount.bytes });
    let text = |amount: Amount, one, many| {
        format!("{} ({})", counted(amount.objects, one, many), HumanBytes(amount.bytes))
    };
    let text = format!(
        "cluster {} ({})\nopened by the keys {}\n{}, {}, {}\n{}",
        repository.cluster(),
        printable(name.as_deref().unwrap_or("name unknown")),
        keys.join(", "),
        text(usage.units, "unit", "units"),
        text(usage.tails, "tail", "tails"),
        text(usage.points, "point", "points"),
        lines.join("\n")
    );
    let value = json!({
        "cluster_id": repository.cluster().to_string(),
        "cluster_name": name,
        "keys": keys,
        "units": value(usage.units),
        "tails": value(usage.tails),
        "points": value(usage.points),
        "epochs": epochs,
    });
    Ok((value, text))
}
