//! Seeds a new node in an idle cluster, and compares that with a plain copy of a follower's files on the same disk.
//!
//! Invariant: the plain copy reads and writes every byte, and ends when each file is synced, as a node's copy does.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use tercet_proto::v1::change_member_request::Change;

use super::cluster::{Cluster, NEWCOMER};
use super::seed::seed;
use crate::interrupt;

/// Both ways to get a node's data.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Copying {
    /// From the new node's start until it has applied everything.
    pub(crate) seed_seconds: f64,
    /// How long the plain copy took.
    pub(crate) plain_seconds: f64,
    /// What it copied.
    pub(crate) plain_bytes: u64,
}

/// Measures both, and removes the new node and the copies.
pub(super) async fn measure(cluster: &mut Cluster, follower: &str) -> Result<Copying> {
    let (_, point) = cluster.settled().await?;
    let (from, to) = (cluster.data_dir(follower), cluster.data_dir(NEWCOMER));
    let remove = || fs::remove_dir_all(&to).with_context(|| to.display().to_string());
    let parts: &[&str] =
        if from.join("archive").exists() { &["archive", "tables", "index"] } else { &["log", "index"] };
    let begin = Instant::now();
    let plain_bytes = parts.iter().map(|part| copy(&from.join(part), &to.join(part))).sum::<Result<u64>>()?;
    let plain_seconds = begin.elapsed().as_secs_f64();
    remove()?;

    let begin = Instant::now();
    seed(cluster, point, 1).await?;
    let seed_seconds = begin.elapsed().as_secs_f64();
    cluster.change_newcomer(Change::Remove).await?;
    cluster.stop_node(NEWCOMER).await?;
    remove()?;
    Ok(Copying { seed_seconds, plain_seconds, plain_bytes })
}

/// Copies a file or a directory, and returns its bytes. What the running node removes meanwhile is left out.
fn copy(from: &Path, to: &Path) -> Result<u64> {
    interrupt::check()?;
    if !from.is_dir() {
        return match copy_file(from, to) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
            copied => copied.with_context(|| format!("copying {}", from.display())),
        };
    }
    fs::create_dir_all(to).with_context(|| to.display().to_string())?;
    let names = fs::read_dir(from)?.map(|file| Ok(file?.file_name())).collect::<Result<Vec<_>>>()?;
    names.iter().map(|name| copy(&from.join(name), &to.join(name))).sum()
}

/// Not `fs::copy`, which may only share the file's blocks.
fn copy_file(from: &Path, to: &Path) -> io::Result<u64> {
    let (mut from, mut buffer, mut bytes) = (File::open(from)?, vec![0; 1 << 20], 0);
    let mut to = File::create(to)?;
    while let read @ 1.. = from.read(&mut buffer)? {
        to.write_all(&buffer[..read])?;
        bytes += read as u64;
    }
    to.sync_data()?;
    Ok(bytes)
}
