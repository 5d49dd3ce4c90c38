//! The arguments that name a backup, and the exit codes of its errors.

use clap::Args;
use tercet_backup::{BackupError, ClusterId, Repository, Settings, Store};
use tercet_storage::cipher::WrappingKeys;

use crate::common::exit::{Exit, Failure};

/// Where a backup is.
#[derive(Debug, Clone, Args)]
pub(crate) struct StoreArgs {
    /// The URL that `backup run --to` was given: s3://BUCKET/PREFIX, file:///DIR or a path
    #[arg(long = "from", alias = "to", env = "TERCET_BACKUP_URL", value_name = "URL")]
    pub(crate) url: String,
    /// The id of the cluster, if the store holds the backups of several
    #[arg(long, value_name = "ID")]
    pub(crate) cluster: Option<ClusterId>,
    /// Takes the credentials for S3 from the machine's or container's metadata service
    #[arg(long)]
    pub(crate) instance_credentials: bool,
}

/// The backups of a store's clusters.
pub(crate) struct Opened {
    /// At least one.
    pub(crate) open: Vec<Repository>,
    /// Those that the keys do not open, and why.
    pub(crate) closed: Vec<(ClusterId, BackupError)>,
}

/// The failure of a verb that has done its work for the other clusters.
pub(crate) fn left_out(closed: &[(ClusterId, BackupError)]) -> Option<Failure> {
    let is_damaged = closed.iter().any(|(_, error)| matches!(error, BackupError::Damaged(_)));
    let reasons: Vec<_> = closed.iter().map(|(_, error)| error.to_string()).collect();
    let why = format!(
        "not every cluster was opened: {}; give a key of each, or choose one with --cluster",
        reasons.join("; ")
    );
    (!closed.is_empty())
        .then(|| Failure::new(if is_damaged { Exit::Verification } else { Exit::InPart }, why))
}

impl StoreArgs {
    /// Opens the store, without a request.
    ///
    /// # Errors
    /// The URL or a setting is wrong, or there are no credentials.
    pub(crate) fn store(&self) -> Result<Store, Failure> {
        let settings = Settings { instance_credentials: self.instance_credentials, ..Settings::default() };
        Ok(Store::open(&self.url, &settings)?)
    }

    /// The cluster that was named, or else all of the store, at least one. It blocks.
    ///
    /// # Errors
    /// The store fails, or holds no backup.
    pub(crate) fn clusters(&self, store: &Store) -> Result<Vec<ClusterId>, Failure> {
        let clusters = self.cluster.map_or_else(|| store.clusters(), |cluster| Ok(vec![cluster]))?;
        if clusters.is_empty() {
            let advice = "name the URL that `tercet backup run --to` was given, without a cluster's id";
            return Err(Failure::input(format!("{} holds no backup; {advice}", store.url())));
        }
        Ok(clusters)
    }

    /// Opens those backups of these clusters that the keys open. It blocks.
    ///
    /// # Errors
    /// As [`Self::clusters`], or the keys open none.
    pub(crate) fn open_some(&self, store: &Store, keys: &WrappingKeys) -> Result<Opened, Failure> {
        let (mut open, mut closed) = (Vec::new(), Vec::new());
        for cluster in self.clusters(store)? {
            match Repository::open(store, cluster, keys) {
                Err(error @ (BackupError::WrongKey(_) | BackupError::Damaged(_))) => {
                    closed.push((cluster, error))
                }
                opened => open.push(opened?),
            }
        }
        match closed.first() {
            Some((_, error)) if open.is_empty() => Err(error.clone().into()),
            _ => Ok(Opened { open, closed }),
        }
    }

    /// Opens the backups of all these clusters. It blocks.
    ///
    /// # Errors
    /// As [`Self::clusters`], or the keys do not open one of them.
    pub(crate) fn repositories(&self, keys: &WrappingKeys) -> Result<Vec<Repository>, Failure> {
        let store = self.store()?;
        let clusters = self.clusters(&store)?;
        let open = |cluster: &ClusterId| match Repository::open(&store, *cluster, keys) {
            Err(BackupError::WrongKey(why)) if clusters.len() > 1 => {
                Err(BackupError::WrongKey(format!("{why}; --cluster chooses one of {}", listed(&clusters)))
                    .into())
            }
            opened => Ok(opened?),
        };
        clusters.iter().map(open).collect()
    }

    /// Opens the backup of the cluster that was named, or of the only one. It blocks.
    ///
    /// # Errors
    /// As [`Self::repositories`], or there are several.
    pub(crate) fn repository(&self, keys: &WrappingKeys) -> Result<Repository, Failure> {
        let store = self.store()?;
        Ok(Repository::open(&store, self.only_cluster(&store)?, keys)?)
    }

    /// The cluster that was named, or the only one. It blocks.
    ///
    /// # Errors
    /// As [`Self::clusters`], or there are several.
    pub(crate) fn only_cluster(&self, store: &Store) -> Result<ClusterId, Failure> {
        match self.clusters(store)?[..] {
            [only] => Ok(only),
            ref several => Err(Failure::input(format!(
                "{} holds the backups of several clusters; `tercet backup list` shows them, and --cluster chooses one of {}",
                store.url(),
                listed(several)
            ))),
        }
    }
}

fn listed(clusters: &[ClusterId]) -> String {
    clusters.iter().map(ClusterId::to_string).collect::<Vec<_>>().join(", ")
}

/// Runs work that blocks on a thread of its own. The process does not wait for that thread when it ends.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        let exit = match error {
            BackupError::Input(_) => Exit::Input,
            BackupError::WrongKey(_) => Exit::Directory,
            BackupError::Damaged(_) => Exit::Verification,
            BackupError::Store(_) | BackupError::Source(_) => Exit::Failed,
            BackupError::Refused(_) => Exit::Refused,
        };
        Self::new(exit, error.to_string())
    }
}
