//! Exports a journal as Parquet files, each time what is new (docs/clearing/audit.md#export-for-sql).
//!
//! | file | purpose |
//! |---|---|
//! | `rows` | the two tables, and the rows of an entry |
//! | `file` | writes one Parquet file |
//! | `part` | the files of consecutive entries, by date |
//! | `chain` | recomputes the hashes |
//! | `ahead` | does that beside the writing |
//! | `manifest` | what has been exported |
//! | `folder` | the directory of a journal's export |
//!
//! Invariants: the manifest is replaced last, so after a kill the next run removes what it does not list, and every seq stands in
//! exactly one file; only entries whose chain was recomputed are listed; after a fork nothing changes until the caller asks.

mod ahead;
mod chain;
mod error;
mod file;
mod folder;
mod manifest;
mod part;
mod rows;

use std::path::PathBuf;

use tercet_proto::canonical::sha256;
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::v1::{self, Consistency};

use self::ahead::Ahead;
use self::chain::Chain;
pub use self::error::ExportError;
use self::folder::Folder;
use self::manifest::{Cursor, Manifest, hex};
use self::part::Part;
use self::rows::Digits;

/// What to export, and where.
#[derive(Debug, Clone)]
pub struct Request {
    /// The journal, with the head up to which it is exported.
    pub journal: v1::Journal,
    /// The id of the cluster that keeps it.
    pub cluster_id: String,
    /// That cluster's epoch.
    pub epoch: u64,
    /// The directory that gets a folder for the journal.
    pub out: PathBuf,
    /// Whether files of a history that a takeover has given up are moved aside.
    pub after_takeover: bool,
    /// Whether all files of earlier runs are compared with their SHA-256, and not only a share.
    pub verify: bool,
}

/// What a run has done.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
pub struct Exported {
    /// The last seq that the files hold.
    pub last_seq: u64,
    /// Its chain hash, in hexadecimal.
    pub chain_hash: String,
    /// The entries that this run has written.
    pub entries: u64,
    /// The files that it has written.
    pub files: u64,
    /// The files that it has moved aside.
    pub void_files: u64,
    /// The files whose SHA-256 it has compared.
    pub verified_files: u64,
}

/// Writes the entries that the directory lacks. `progress` hears the seq of each. Blocks while it writes.
///
/// # Errors
/// See [`ExportError`]. What earlier runs have exported stays as it is.
pub async fn export(
    client: &Client,
    request: &Request,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Exported, ExportError> {
    let Request { journal, cluster_id, .. } = request;
    let origin = Cursor { seq: 0, chain_hash: sha256(&journal.creation_record) };
    let (folder, mut manifest) =
        Folder::open(&request.out, Manifest::new(cluster_id, &journal.name, origin))?;
    let mut done = Exported::default();
    if manifest.origin != origin || !is_in_history(client, &journal.name, manifest.cursor).await? {
        if !request.after_takeover {
            return Err(ExportError::Forked { seq: manifest.cursor.seq });
        }
        let void = manifest.rewind(origin, last_common(client, &manifest, origin).await?);
        folder.set_aside(&void, request.epoch)?;
        folder.keep(&manifest)?;
        done.void_files = void.len() as u64;
    }
    folder.check(&manifest, request.verify)?;
    done.verified_files = if request.verify { manifest.files.len() as u64 } else { 0 };
    folder.remove_unlisted(&manifest)?;
    let (begun_at, files_before) = (manifest.cursor.seq, manifest.files.len());
    let written = write_new(client, journal, &folder, &mut manifest, progress).await;
    // After a failure this gives the space back.
    let removed = folder.remove_unlisted(&manifest);
    written.and(removed)?;
    Ok(Exported {
        last_seq: manifest.cursor.seq,
        chain_hash: hex(&manifest.cursor.chain_hash),
        entries: manifest.cursor.seq - begun_at,
        files: (manifest.files.len() - files_before) as u64,
        ..done
    })
}

async fn write_new(
    client: &Client,
    journal: &v1::Journal,
    folder: &Folder,
    manifest: &mut Manifest,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<(), ExportError> {
    let head = journal.head.as_ref().map_or(0, |head| head.seq);
    if head <= manifest.cursor.seq {
        return Ok(());
    }
    let entries = client.read_chunks(v1::ReadRequest {
        journal: journal.name.clone(),
        from_seq: manifest.cursor.seq + 1,
        to_seq: head,
        consistency: Consistency::Linearizable.into(),
        after_chain_hash: manifest.cursor.chain_hash.to_vec().into(),
        ..Default::default()
    });
    let (digits, mut part) = (Digits::of(journal), Part::default());
    let mut entries = Ahead::new(entries, Chain::after(manifest.cursor));
    while let Some(chunk) = entries.next().await? {
        for (stored, entry, cursor) in chunk.iter() {
            part.push(folder, stored, entry, &digits)?;
            progress(stored.seq);
            if part.is_full() || stored.seq == head {
                let mut next = manifest.clone();
                next.extend(std::mem::take(&mut part).finish(folder)?, cursor);
                folder.keep(&next)?;
                *manifest = next;
            }
        }
    }
    // Only a takeover between the two requests makes a journal shorter.
    if manifest.cursor.seq < head { Err(ExportError::Forked { seq: head }) } else { Ok(()) }
}

/// Whether the journal has an entry with this seq and chain hash.
async fn is_in_history(client: &Client, journal: &str, cursor: Cursor) -> Result<bool, ExportError> {
    if cursor.seq == 0 {
        return Ok(true);
    }
    let request = v1::GetEntryRequest {
        journal: journal.to_owned(),
        by: Some(v1::get_entry_request::By::Seq(cursor.seq)),
        consistency: Consistency::Linearizable.into(),
    };
    match client.get_entry(request).await {
        Ok(stored) => Ok(*stored.chain_hash == cursor.chain_hash),
        Err(error) if error.refusal().is_some_and(|refusal| refusal.reason == Reason::EntryNotFound) => {
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// The newest end of a part that the journal still has. A chain hash covers all entries before it.
async fn last_common(client: &Client, manifest: &Manifest, origin: Cursor) -> Result<Cursor, ExportError> {
    for end in manifest.part_ends().into_iter().rev() {
        if is_in_history(client, &manifest.journal, end).await? {
            return Ok(end);
        }
    }
    Ok(origin)
}
