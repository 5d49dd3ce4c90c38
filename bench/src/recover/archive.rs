//! Measures the archive at a given size: how much disk units and tables take, and how long it takes to read an old entry.
//!
//! Invariants: sizes are taken when every node has archived, purged and compressed its whole log; old and recent entries are read
//! in turns, one at a time, and were appended in requests of the same size. A build without an archive is only read.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;
use tercet_storage::folder::{DirFolder, Folder};
use tercet_storage::table::{self, Damage, Table, TableError};

use super::cluster::{Cluster, GROUP};
use super::disk::Disk;
use super::pressure::{Appends, Loads, fill};
use crate::progress::note;
use crate::report::median;

/// How long a node's archive may stay as it is while it has work to do.
const STALLED: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(200);
/// So many old entries are read, and as many recent ones.
const READS: u64 = 200;
/// The recent entries are those of so many requests.
const RECENT_REQUESTS: u64 = 50;

/// A node's files once its whole log is in compressed units.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Archived {
    /// Entries that the ledger holds.
    pub(crate) entries: u64,
    /// What its directories hold.
    pub(crate) disk: Disk,
    /// The number of units.
    pub(crate) units: u64,
    /// The size of their files.
    pub(crate) unit_bytes: u64,
    /// The size of the records in them.
    pub(crate) record_bytes: u64,
    /// Keys in tables.
    pub(crate) keys: u64,
    /// What their rows and filters take.
    pub(crate) key_bytes: u64,
    /// Marks in tables.
    pub(crate) marks: u64,
    /// What they take.
    pub(crate) mark_bytes: u64,
}

/// The median time of reading one entry.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Reads {
    /// Of the older half of the ledger.
    pub(crate) old_us: f64,
    /// Of the last requests.
    pub(crate) recent_us: f64,
}

/// Has the whole log archived, and measures the files of `node`. `None`: the nodes have no archive.
pub(super) async fn measure(cluster: &mut Cluster, node: &str) -> Result<Option<Archived>> {
    let (_, point) = cluster.settled().await?;
    if cluster.status_of(node).await.with_context(|| format!("{node} does not answer"))?.log_bound_segments
        == 0
    {
        return Ok(None);
    }
    note("archiving and compressing the whole log");
    let cut = cluster.observer().cut_archive(GROUP).await.context("cutting the archive")?.index;
    for other in cluster.running() {
        archived_through(cluster, &other, cut).await?;
    }
    let status = archived_through(cluster, node, cut).await?;
    let mut archived = Archived {
        entries: point.entries,
        disk: Disk::of(&cluster.data_dir(node))?,
        units: status.units,
        unit_bytes: status.unit_bytes,
        record_bytes: status.payload_bytes,
        ..Archived::default()
    };
    add_tables(&cluster.data_dir(node), &mut archived)?;
    Ok(Some(archived))
}

async fn archived_through(cluster: &mut Cluster, node: &str, index: u64) -> Result<v1::ArchiveStatus> {
    let (mut seen, mut seen_at) = (None, Instant::now());
    loop {
        cluster.check()?;
        match cluster.group_of(node).await.and_then(|group| group.archive) {
            Some(status) if status.purged_records > index && status.uncompressed_units == 0 => {
                return Ok(status);
            }
            status if status.is_some() && status != seen => (seen, seen_at) = (status, Instant::now()),
            _ if seen_at.elapsed() > STALLED => {
                bail!("{node} has not archived and compressed its log through index {index}: {seen:?}")
            }
            _ => {}
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Status does not tell keys' bytes from marks', but the tables' heads do.
fn add_tables(data_dir: &Path, archived: &mut Archived) -> Result<()> {
    let (folder, dir) = (Arc::new(DirFolder::new(data_dir)), format!("{}/{GROUP}", table::DIR));
    for file in folder.list(&dir)?.iter().filter(|file| table::id_of(&file.name).is_some()) {
        let info = match Table::open_unlisted(folder.clone(), &format!("{dir}/{}", file.name)) {
            // A merge has just replaced it.
            Err(TableError::Damaged { damage: Damage::Missing, .. }) => continue,
            table => *table?.info(),
        };
        archived.keys += info.keys;
        archived.key_bytes += info.key_bytes();
        archived.marks += info.marks;
        archived.mark_bytes += info.mark_bytes();
    }
    Ok(())
}

/// Appends a few requests, and reads their entries in turns with old ones. `None`: one of the two has no entry.
pub(super) async fn read(
    cluster: &mut Cluster,
    loads: &Loads<'_>,
    appends: Appends,
) -> Result<Option<Reads>> {
    let case = loads.of(appends);
    let journal = case.work.journals.first().context("no journal")?;
    let (_, point) = cluster.settled().await?;
    let old = head(cluster, journal).await?;
    let requests = RECENT_REQUESTS * case.work.journals.len() as u64;
    fill(cluster, loads, appends, point.entries + requests * case.entries as u64).await?;
    let recent = head(cluster, journal).await? - old;
    if old == 0 || recent == 0 {
        return Ok(None);
    }
    let mut times = [Vec::new(), Vec::new()];
    for number in 0..READS {
        // Far from the one before, and at any place within its request.
        let among = |count: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15) % count;
        for (times, seq) in times.iter_mut().zip([1 + among(old.div_ceil(2)), old + 1 + among(recent)]) {
            let consistency = v1::Consistency::Linearizable.into();
            let request =
                v1::GetEntryRequest { journal: journal.clone(), by: Some(By::Seq(seq)), consistency };
            let begin = Instant::now();
            let entry = cluster
                .observer()
                .get_entry(request)
                .await
                .with_context(|| format!("reading entry {seq}"))?;
            times.push(begin.elapsed().as_secs_f64() * 1e6);
            if entry.seq != seq {
                bail!("entry {seq} was asked for, and entry {} came", entry.seq);
            }
        }
    }
    let [old_us, recent_us] = times.map(median);
    Ok(Some(Reads { old_us, recent_us }))
}

async fn head(cluster: &Cluster, journal: &str) -> Result<u64> {
    let journal = cluster.observer().get_journal(journal, v1::Consistency::Linearizable).await?;
    Ok(journal.head.map_or(0, |head| head.seq))
}
