//! `tercet backup prune`: deletes old points, and the tails and checkpoints that only they need.

use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use tercet_backup::now_us;

use super::words::{damage_json, named, span};
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::KeyArgs;
use crate::common::output::{counted, even_unread, print};
use crate::common::store_args::{Opened, StoreArgs, left_out};

/// Arguments of `tercet backup prune`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet backup prune --from /mnt/backup --key-file backup.key
  tercet backup prune --from s3://bank/ledger --key-file backup.key --keep 7d --dry-run

No entry is ever deleted: units and each epoch's newest point stay, and that point can be restored to any earlier time. Tails repeat what a
later unit or tail holds, so a backup that is never pruned takes several times the room. Run this daily; --keep 0 frees most. It may run beside
a backup or a restore, and can be repeated. It prunes every cluster of the store, unless --cluster names one.

It keeps the newest checkpoint before the oldest point, and all later ones. It first reads the objects that take the place of tails and
checkpoints. If one is missing or damaged, it leaves that epoch alone and exits with 5. If the keys open
only some of the clusters, it prunes those and exits with 6.")]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    keys: KeyArgs,
    /// Keeps the points that are younger than this, by this machine's clock or by the newest point's time: 90s, 15m, 24h, 7d
    #[arg(long, value_name = "SPAN", default_value = "24h", value_parser = span)]
    keep: Duration,
    /// Only says what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) fn prune(args: &PruneArgs) -> Result<(), Failure> {
    let keep_us = args.keep.as_micros().try_into().unwrap_or(i64::MAX);
    let (mut values, mut lines, mut damage) = (Vec::new(), Vec::new(), Vec::new());
    let Opened { open, closed } = args.store.open_some(&args.store.store()?, &args.keys.load())?;
    for repository in open {
        let (pruned, checkpoints) = repository.prune_keeping(keep_us, now_us(), args.dry_run)?;
        values.push(json!({
            "cluster_id": repository.cluster().to_string(),
            "deleted_points": pruned.points,
            "deleted_tails": pruned.tails,
            "deleted_tail_bytes": pruned.tail_bytes,
            "deleted_checkpoints": checkpoints.objects,
            "deleted_checkpoint_bytes": checkpoints.bytes,
            "kept_points": pruned.kept_points,
            "damage": damage_json(&pruned.damage),
        }));
        lines.push(format!(
            "cluster {}: {} {} and {} ({}); {} left",
            repository.cluster(),
            if args.dry_run { "would delete" } else { "deleted" },
            counted(pruned.points, "point", "points"),
            counted(pruned.tails, "tail", "tails"),
            HumanBytes(pruned.tail_bytes),
            counted(pruned.kept_points, "point", "points")
        ));
        if checkpoints.bytes > 0 {
            let count = counted(checkpoints.objects, "checkpoint", "checkpoints");
            lines.push(format!("  and {count} ({})", HumanBytes(checkpoints.bytes)));
        }
        damage.extend(pruned.damage);
    }
    let json = || json!({ "dry_run": args.dry_run, "clusters": values }).to_string();
    even_unread(print(&if args.json { json() } else { lines.join("\n") }))?;
    if damage.is_empty() {
        return left_out(&closed).map_or(Ok(()), Err);
    }
    let why = format!("an epoch was not pruned, because {}; see `tercet backup verify`", named(&damage));
    Err(Failure::new(Exit::Verification, why))
}
