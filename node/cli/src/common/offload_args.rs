//! The arguments that name the stores of offloaded units.
//!
//! Invariant: a store counts once, however it is spelled, and none lies in a data directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tercet_backup::{Backups, Settings, Store};
use tercet_storage::cipher::{KeyError, WrappingKeys};

use crate::common::exit::Failure;
use crate::common::key_args::KeyArgs;

/// For how long a node's request to a store is repeated. Its reader gives up sooner.
const NODE_PATIENCE: Duration = Duration::from_secs(20);

/// The backups that hold offloaded units.
#[derive(Debug, Clone, Default, Args)]
pub struct OffloadArgs {
    /// A backup of this cluster that holds its old units: s3://BUCKET/PREFIX or a directory; may be given several times. It is only read
    #[arg(long, value_name = "URL")]
    offload: Vec<String>,
    /// A key that opens those backups and nothing else. --key-file and --key-command are tried, too
    #[arg(long, value_name = "FILE", requires = "offload")]
    offload_key_file: Vec<PathBuf>,
    /// A shell command that prints such a key
    #[arg(long, value_name = "COMMAND", requires = "offload")]
    offload_key_command: Vec<String>,
    /// Lets S3's credentials come from the machine's metadata service
    #[arg(long, requires = "offload")]
    instance_credentials: bool,
}

impl OffloadArgs {
    /// Stores that have no keys of their own.
    pub(crate) fn from_urls(urls: &[String]) -> Self {
        Self { offload: urls.to_vec(), ..Self::default() }
    }

    /// Whether no store is named.
    pub fn is_empty(&self) -> bool {
        self.offload.is_empty()
    }

    /// The stores for an offline tool, with their own keys and `shared` ones. It makes no request.
    pub(crate) fn for_tool(&self, shared: &WrappingKeys) -> Result<Backups, Failure> {
        self.open(shared, Settings::default().patience)
    }

    /// The stores for the node with this data directory. It makes no request.
    ///
    /// # Errors
    /// A URL is wrong, there are too few stores, or there is no key.
    pub fn for_node(
        &self,
        shared: &WrappingKeys,
        data_dir: &Path,
        is_single: bool,
    ) -> Result<Backups, Failure> {
        if self.offload.len() == 1 && !is_single {
            return Err(Failure::input(
                "--offload: an offloaded unit is on no node any more, so it needs stores in two sites: \
                 give --offload twice, or accept the risk with --single-store",
            ));
        }
        let backups = self.open(shared, NODE_PATIENCE)?;
        let (mut seen, own) = (Vec::new(), resolved(data_dir));
        for url in backups.stores.iter().map(Store::url) {
            let place = place_of(url);
            if seen.contains(&place) {
                return Err(Failure::input(format!("--offload: the store {url} is named twice")));
            }
            if place.starts_with(&own) {
                return Err(Failure::input(format!("--offload: {url} lies in the data directory")));
            }
            seen.push(place);
        }
        Ok(backups)
    }

    fn open(&self, shared: &WrappingKeys, patience: Duration) -> Result<Backups, Failure> {
        let settings = Settings { instance_credentials: self.instance_credentials, patience };
        let open = |url: &String| {
            Store::locate(url, &settings).map_err(|error| Failure::input(format!("--offload: {error}")))
        };
        let stores: Vec<Store> = self.offload.iter().map(open).collect::<Result<_, _>>()?;
        let (key_file, key_command) = (self.offload_key_file.clone(), self.offload_key_command.clone());
        let own = KeyArgs { key_file, key_command }.load();
        let keys = WrappingKeys::from([own.available(), shared.available()].concat());
        if !stores.is_empty() && keys.is_empty() {
            let why = own.failures().iter().chain(shared.failures()).next().cloned();
            let mut failure = Failure::from(why.unwrap_or(KeyError::Missing));
            failure.message = format!("--offload: backups are encrypted, and {}", failure.message);
            return Err(failure);
        }
        Ok(Backups { stores, keys })
    }
}

/// The same for all spellings of a store.
fn place_of(url: &str) -> PathBuf {
    match url.split_once("://") {
        Some(("s3", _)) => PathBuf::from(url),
        Some((_, path)) => resolved(Path::new(path)),
        None => resolved(Path::new(url)),
    }
}

/// An absolute path without links, as far as it exists. A mount that hangs must not hold up a start, so it may stay as it is.
fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let (given, (tell, answer)) = (path.clone(), std::sync::mpsc::channel());
    let real = move || {
        let real = |above: &Path| Some(above.canonicalize().ok()?.join(given.strip_prefix(above).ok()?));
        drop(tell.send(given.ancestors().find_map(real)));
    };
    drop(std::thread::Builder::new().spawn(real));
    answer.recv_timeout(Duration::from_secs(2)).ok().flatten().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use tercet_storage::cipher::Key;

    use super::*;

    #[test]
    fn a_node_needs_two_different_stores_outside_its_directory_and_a_key() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = |name: &str| dir.path().join(name).display().to_string();
        std::fs::create_dir(path("one")).expect("a directory");
        std::os::unix::fs::symlink(path("one"), path("link")).expect("a link");
        let keys = WrappingKeys::from(vec![Key::from_bytes([1; 32])]);
        for (offload, is_single, keys, refusal) in [
            (vec![], false, WrappingKeys::default(), ""),
            (vec![path("one"), path("two")], false, keys.clone(), ""),
            (vec![path("one")], true, keys.clone(), ""),
            (vec![path("one")], false, keys.clone(), "--single-store"),
            (vec![path("one")], true, WrappingKeys::default(), "--key-file"),
            (vec![path("one"), format!("file://{}/", path("link"))], false, keys.clone(), "twice"),
            (vec![path("data/backup")], true, keys.clone(), "data directory"),
        ] {
            let args = OffloadArgs { offload, ..OffloadArgs::default() };
            let said = args
                .for_node(&keys, &dir.path().join("data"), is_single)
                .err()
                .map(|failure| failure.message);
            assert_eq!(said.is_some(), !refusal.is_empty(), "{args:?}: {said:?}");
            assert!(said.is_none_or(|said| said.contains(refusal)), "{args:?}");
        }
    }
}
