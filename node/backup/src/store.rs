//! Where objects are kept: a directory, or a bucket of an S3-compatible store.
//!
//! Invariants: an object appears whole and durable, or not at all; opening makes no request; an object is missing only if the store
//! says so, and any other failure is the store's.

mod dir;
mod distinct;
mod memory;
mod s3;
mod url;
mod vendors;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::error::{BackupError, Damage, Result};
use crate::name::ClusterId;
pub use memory::Memory;
pub(crate) use vendors::COLD;

/// No object is larger: a unit's 64 MiB, and one more record. It bounds what a reader allocates.
const OBJECT_LIMIT_BYTES: u64 = 384 << 20;

/// How a store is reached.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Whether credentials may come from the machine's or container's metadata service.
    pub instance_credentials: bool,
    /// For about how long a request is repeated while it fails or is not answered.
    pub patience: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self { instance_credentials: false, patience: Duration::from_secs(60) }
    }
}

/// Whether an object may take the place of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Put {
    Create,
    /// Only for an object that is damaged.
    Replace,
}

/// What a store knows of an object besides its bytes, and a copy does not inherit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stamp {
    File { device: u64, inode: u64, changed: Duration },
    Object { written_s: i64 },
}

/// The requests of a store. Names are relative, with `/` between their parts.
pub(crate) trait Backend: Send + Sync {
    /// An object or a part of it, and the size of the whole. A range is cut at the object's end. `None`: there is no such object.
    fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>>;
    fn exists(&self, name: &str) -> Result<bool>;
    /// Returns false if the name may be taken already.
    fn put(&self, name: &str, content: Bytes, put: Put) -> Result<bool>;
    /// Calls `found` in any order with the last part of the name and the size of each object right below `dir` that sorts after `after`.
    fn list(&self, dir: &str, after: &str, found: &mut dyn FnMut(&str, u64)) -> Result<()>;
    /// The directories right below `dir`. Some may be empty.
    fn dirs(&self, dir: &str) -> Result<Vec<String>>;
    /// Deletes objects in this order. Those that are missing are skipped.
    fn delete(&self, names: &[String]) -> Result<()>;
    /// `None`: there is no such object, or the store does not tell.
    fn stamp(&self, _name: &str) -> Result<Option<Stamp>> {
        Ok(None)
    }
    /// Removes what interrupted puts have left below a cluster's directory.
    fn sweep(&self, _cluster: &str) -> Result<()> {
        Ok(())
    }
}

/// A store that holds the backups of any number of clusters. All calls block.
#[derive(Clone)]
pub struct Store {
    url: Arc<str>,
    pub(crate) backend: Arc<dyn Backend>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(&self.url)
    }
}

impl Store {
    /// Opens `s3://BUCKET/PREFIX`, `file:///DIR` or a path. S3's other settings are the `AWS_*` variables of the environment.
    pub fn open(url: &str, settings: &Settings) -> Result<Self> {
        let store = Self::locate(url, settings)?;
        let root = std::path::Path::new(store.url());
        if root.is_absolute() && root.exists() && !root.is_dir() {
            return Err(BackupError::Input(format!("{} is no directory", root.display())));
        }
        Ok(store)
    }

    /// Like [`Store::open`], without a look at a directory, whose mount may hang.
    pub fn locate(url: &str, settings: &Settings) -> Result<Self> {
        let path = match url.split_once("://") {
            Some(("s3", rest)) => {
                let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
                    Some((name.into_string().ok()?, value.into_string().ok()?))
                };
                let (rest, environment) = url::settle(rest, &std::env::vars_os().filter_map(text).collect())?;
                return Ok(Self::over(url, Arc::new(s3::S3::open(rest, settings, &environment)?)));
            }
            Some(("file", path)) if path.starts_with('/') => path,
            None if !url.is_empty() && !url.starts_with("s3:") && !url.starts_with("file:") => url,
            // The URL is not repeated: it may hold a password.
            _ => {
                let forms =
                    "s3://BUCKET/PREFIX, file:///DIR or a path; AWS_ENDPOINT names an S3 store's address";
                return Err(BackupError::Input(format!("a backup's URL is {forms}")));
            }
        };
        let root =
            std::path::absolute(path).map_err(|error| BackupError::Input(format!("{path}: {error}")))?;
        Ok(Self::over(&root.to_string_lossy(), Arc::new(dir::Dir::new(&root))))
    }

    pub(crate) fn over(url: &str, backend: Arc<dyn Backend>) -> Self {
        Self { url: url.into(), backend }
    }

    /// The URL as it was given, or a directory's absolute path.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The clusters that have a backup here, in the order of their ids.
    pub fn clusters(&self) -> Result<Vec<ClusterId>> {
        let mut clusters: Vec<_> =
            self.backend.dirs("")?.iter().filter_map(|name| name.parse().ok()).collect();
        clusters.sort_unstable();
        // The directory of a deleted backup may stay, and must not make the choice ambiguous.
        if clusters.len() > 1 {
            let kinds = ["keys", "points", "units", "tails"];
            let if_used = |cluster| Ok(self.any_object(cluster, &kinds)?.map(|_| cluster));
            clusters =
                clusters.into_iter().map(if_used).filter_map(Result::transpose).collect::<Result<_>>()?;
        }
        Ok(clusters)
    }

    /// The name of some object of a cluster, of one of these kinds.
    pub(crate) fn any_object(&self, cluster: ClusterId, kinds: &[&str]) -> Result<Option<String>> {
        let mut dirs: Vec<_> = kinds.iter().rev().map(|kind| format!("{cluster}/{kind}")).collect();
        while let Some(dir) = dirs.pop() {
            let mut any = None;
            self.backend.list(&dir, "", &mut |name, _| any = Some(format!("{dir}/{name}")))?;
            if any.is_some() {
                return Ok(any);
            }
            dirs.extend(self.backend.dirs(&dir)?.iter().map(|below| format!("{dir}/{below}")));
        }
        Ok(None)
    }

    /// Like [`Backend::get`], for an object that must be there.
    pub(crate) fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<(Bytes, u64)> {
        self.backend.get(name, range)?.ok_or_else(|| Damage::missing(name).into())
    }

    /// The last parts of the names of the objects right below `dir`, which must be known to be few.
    pub(crate) fn names(&self, dir: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        self.backend.list(dir, "", &mut |name, _| names.push(name.to_owned()))?;
        names.sort_unstable();
        Ok(names)
    }

    /// Calls `each` with the objects right below `dir`, a thousand at a time: the last parts of their names, and their sizes.
    pub(crate) fn batches(
        &self,
        dir: &str,
        mut each: impl FnMut(&[(String, u64)]) -> Result<()>,
    ) -> Result<()> {
        let (mut batch, mut result) = (Vec::new(), Ok(()));
        self.backend.list(dir, "", &mut |name, bytes| {
            if result.is_ok() {
                batch.push((name.to_owned(), bytes));
            }
            if batch.len() == 1_000 {
                result = each(&std::mem::take(&mut batch));
            }
        })?;
        result.and_then(|()| each(&batch))
    }
}

/// Does small requests side by side, so that their round trips overlap. The results are in the order of the items.
pub(crate) fn side_by_side<T: Sync, R: Send>(
    items: &[T],
    each: impl Fn(&T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let of_share = |share: &[T]| share.iter().map(&each).collect::<Result<Vec<R>>>();
    if items.len() <= 2 {
        return of_share(items);
    }
    std::thread::scope(|scope| {
        let shares = items.chunks(items.len().div_ceil(8).max(1));
        let threads: Vec<_> = shares.map(|share| scope.spawn(move || of_share(share))).collect();
        let mut results = Vec::with_capacity(items.len());
        for thread in threads {
            results.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(results)
    })
}

/// The memory for so many bytes of an object.
fn room_for(name: &str, bytes: u64) -> Result<usize> {
    let room = usize::try_from(bytes).ok().filter(|_| bytes <= OBJECT_LIMIT_BYTES);
    room.ok_or_else(|| Damage::corrupt(name, "it is larger than any object of a backup").into())
}
