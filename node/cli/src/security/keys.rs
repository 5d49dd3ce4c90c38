//! `tercet keys`: makes wrapping keys, and changes which of them open a data directory or a backup.
//!
//! Invariants: no key is printed; a key file is never overwritten; at every moment either a former key or a new one opens the data.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;
use tercet_backup::{ClusterId, Repository};
use tercet_base::durable::{Access, NewFile};
use tercet_datadir::identity;
use tercet_storage::cipher::{KeyId, KeySource, WrappingKeys, new_key_text};

use crate::common::exit::{Exit, Failure};
pub use crate::common::key_args::KeyArgs;
pub use crate::common::key_args::VaultArgs;
use crate::common::output::{notice, print, printable};
use crate::common::store_args::{StoreArgs, blocking};

const OLD_VERSIONS: &str = "if the bucket keeps versions, a removed key is not revoked: it opens the backup until you delete every \
    version of its objects CLUSTER-ID/keys/*/REMOVED-KEY-ID with the store's own tools";

/// The subcommands of `tercet keys`.
#[derive(Debug, Subcommand)]
pub(crate) enum KeysCommand {
    /// Writes a new random key into a file
    New(NewArgs),
    /// Changes the keys that open a data directory or a backup
    Rewrap(RewrapArgs),
}

/// Arguments of `tercet keys new`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet keys new /etc/tercet/city.key

Only the file's owner can read it. A file that holds a key already is left as it is, and that key's id is printed. Keep a copy away from the
nodes: without a key, nothing that is encrypted for it can be read.")]
pub(crate) struct NewArgs {
    /// The key file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet keys rewrap`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("data").required(true).args(["data_dir", "backup"])))]
#[command(group(ArgGroup::new("new").required(true).multiple(true).args(["new_key_file", "new_key_command"])))]
#[command(after_help = "\
Examples:
  tercet keys rewrap --data-dir /var/lib/tercet/a1 --key-file old.key --new-key-file new.key
  tercet keys rewrap --backup s3://bank/ledger --key-file old.key --new-key-file new.key --new-key-file safe.key

Afterwards exactly the new keys open the data: to keep a key, name it as a new one, too. The data is not written again, and its node may be
running; give that the new key before its next start. The same command can be run again, also after it was killed. It names the keys that it
removes. In a store it changes the backups of all clusters, or of none if one does not open; --cluster chooses one. Exit code 78 if no given key
opens the data. In a bucket with versioning, a removed key opens the backup until all versions of the objects that it names are deleted.")]
pub(crate) struct RewrapArgs {
    /// A node's data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// A backup's URL or directory
    #[arg(long, value_name = "URL", aliases = ["from", "to"])]
    backup: Option<String>,
    /// Takes only this cluster's backup [default: all in the store]
    #[arg(long, value_name = "ID", conflicts_with = "data_dir")]
    cluster: Option<ClusterId>,
    /// Takes the credentials for S3 from the machine's or container's metadata service
    #[arg(long, conflicts_with = "data_dir")]
    instance_credentials: bool,
    #[command(flatten)]
    present: KeyArgs,
    /// A file with a key that is to open the data; may be given several times
    #[arg(long, value_name = "FILE")]
    new_key_file: Vec<PathBuf>,
    /// A shell command that prints such a key; may be given several times
    #[arg(long, value_name = "COMMAND")]
    new_key_command: Vec<String>,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Runs a subcommand.
///
/// # Errors
/// A key cannot be had or is wrong, or a file cannot be written.
pub(crate) async fn keys(command: KeysCommand) -> Result<(), Failure> {
    match command {
        KeysCommand::New(args) => new(&args),
        KeysCommand::Rewrap(args) => blocking(move || rewrap(&args)).await,
    }
}

fn new(args: &NewArgs) -> Result<(), Failure> {
    let (path, is_new) = (&args.file, args.file.symlink_metadata().is_err());
    if is_new {
        write_new(path).map_err(|error| Failure::failed(format!("{}: {error}", path.display())))?;
    }
    let refused = |error| Failure::input(format!("{error}; the file is left as it is"));
    let id = KeySource::File(path.clone()).load().map_err(refused)?.id();
    if args.json {
        return print(
            &json!({ "file": path.to_string_lossy(), "key_id": id.to_string(), "created": is_new })
                .to_string(),
        );
    }
    let what = if is_new { "holds the new key" } else { "is unchanged: it already holds the key" };
    print(&printable(&format!("{} {what} {id}", path.display())))
}

/// The file appears whole or not at all, and is durable.
fn write_new(path: &Path) -> io::Result<()> {
    let (_, text) = new_key_text()?;
    NewFile::new(path, Access::Key).never_replacing().put(text.as_bytes())
}

fn rewrap(args: &RewrapArgs) -> Result<(), Failure> {
    let new =
        KeyArgs { key_file: args.new_key_file.clone(), key_command: args.new_key_command.clone() }.load();
    let wrappers: Vec<String> = new.all()?.iter().map(|key| key.id().to_string()).collect();
    let present = args.present.load();
    let (place, changes) = match (&args.data_dir, &args.backup) {
        (Some(dir), _) => (
            dir.display().to_string(),
            vec![Change { cluster: None, removed: rewrap_dir(dir, &present, &new)?, objects: Vec::new() }],
        ),
        (None, url) => {
            let (url, cluster) = (url.clone().unwrap_or_default(), args.cluster);
            let store = StoreArgs { url, cluster, instance_credentials: args.instance_credentials };
            let place = cluster.map_or_else(|| store.url.clone(), |id| format!("{id} in {}", store.url));
            (place, rewrap_backup(&store, &present, &new)?)
        }
    };
    let removed: BTreeSet<&String> = changes.iter().flat_map(|change| &change.removed).collect();
    let objects: Vec<&String> = changes.iter().flat_map(|change| &change.objects).collect();
    let is_bucket = args.backup.as_deref().is_some_and(|url| url.starts_with("s3://"));
    if args.json {
        let of_cluster = |change: &Change| {
            Some(json!({ "cluster_id": change.cluster?.to_string(), "removed_keys": change.removed }))
        };
        let clusters: Vec<_> = changes.iter().filter_map(of_cluster).collect();
        let done = json!({ "data": place, "wrapping_keys": wrappers, "removed": removed.len(), "removed_keys": removed, "clusters": clusters, "deleted_objects": objects, "old_versions_may_remain": is_bucket });
        return print(&done.to_string());
    }
    if !removed.is_empty() {
        notice("tercet: give the new keys to whatever uses this data, before it starts the next time");
    }
    let mut lines: Vec<_> = changes.iter().map(Change::describe).collect();
    let opens = printable(&format!("{place} opens with the key {}", wrappers.join(" or ")));
    if is_bucket {
        lines.push(opens);
        lines.push(format!(
            "{OLD_VERSIONS}{}",
            if objects.is_empty() { "" } else { ". This run has deleted:" }
        ));
        lines.extend(objects.iter().map(|object| printable(&format!("  {object}"))));
    } else {
        lines.push(format!("{opens}, and with no other"));
    }
    print(&lines.join("\n"))
}

/// What has become of a data directory, or of one cluster's backup.
struct Change {
    cluster: Option<ClusterId>,
    /// The ids of the wrapping keys that open it no more.
    removed: Vec<String>,
    /// The deleted objects that were wrapped under those.
    objects: Vec<String>,
}

impl Change {
    fn describe(&self) -> String {
        let whose = self.cluster.map(|cluster| format!("cluster {cluster}: ")).unwrap_or_default();
        match &self.removed[..] {
            [] => format!("{whose}removed no key"),
            [one] => format!("{whose}removed the key {one}"),
            several => format!("{whose}removed the keys {}", several.join(", ")),
        }
    }
}

/// Returns the ids of the wrapping keys that open it no more.
fn rewrap_dir(dir: &Path, present: &WrappingKeys, new: &WrappingKeys) -> Result<Vec<String>, Failure> {
    std::fs::read_dir(dir).map_err(|error| Failure::failed(format!("{}: {error}", dir.display())))?;
    let Some(done) = identity::key::rewrap(dir, present, new)? else {
        let why = "is no encrypted data directory; `tercet member replace` gives a node a new one";
        return Err(Failure::input(format!("--data-dir: {} {why}", dir.display())));
    };
    let is_kept = |id: &&KeyId| new.available().iter().any(|key| key.id() == **id);
    Ok(done.former.iter().filter(|id| !is_kept(id)).map(ToString::to_string).collect())
}

/// Takes the backups of all clusters in the store, unless one is named.
fn rewrap_backup(
    args: &StoreArgs,
    present: &WrappingKeys,
    new: &WrappingKeys,
) -> Result<Vec<Change>, Failure> {
    // All are opened first, so that a wrong key changes none of them.
    let known = WrappingKeys::from([present.available(), new.available()].concat());
    let backups = args.repositories(&known).map_err(|failure| match present.all() {
        Err(lacking) if failure.exit == Exit::Directory => lacking.into(),
        _ => failure,
    })?;
    let store = args.store()?;
    let place = store.url().split('?').next().unwrap_or_default().trim_end_matches('/');
    let change = |backup: &Repository| -> Result<Change, Failure> {
        let cluster = backup.cluster();
        let removed = tercet_backup::rewrap(&store, cluster, present, new)?.removed;
        let forms = |key: KeyId| removed.iter().map(move |by| format!("{place}/{cluster}/keys/{key}/{by}"));
        let objects = backup.key_ids().into_iter().flat_map(forms).collect();
        Ok(Change {
            cluster: Some(cluster),
            removed: removed.iter().map(ToString::to_string).collect(),
            objects,
        })
    };
    backups.iter().map(change).collect()
}
