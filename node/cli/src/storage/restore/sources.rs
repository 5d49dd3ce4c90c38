//! The stores that a restore reads: one, or several that make up for each other's damage.

use clap::Args;
use tercet_backup::{ClusterId, Repository, Store};
use tercet_storage::cipher::WrappingKeys;

use crate::common::exit::Failure;
use crate::common::store_args::StoreArgs;

/// Where a backup is.
#[derive(Debug, Clone, Args)]
pub(super) struct Sources {
    /// The URL that `backup run --to` was given: s3://BUCKET/PREFIX, file:///DIR or a path. Several stores of one cluster are combined
    #[arg(long = "from", alias = "to", env = "TERCET_BACKUP_URL", value_name = "URL", required = true)]
    pub(super) urls: Vec<String>,
    /// The id of the cluster, if the store holds the backups of several
    #[arg(long, value_name = "ID")]
    pub(super) cluster: Option<ClusterId>,
    /// Takes the credentials for S3 from the machine's or container's metadata service
    #[arg(long)]
    pub(super) instance_credentials: bool,
}

impl Sources {
    fn args(&self, url: &str) -> StoreArgs {
        StoreArgs { url: url.into(), cluster: self.cluster, instance_credentials: self.instance_credentials }
    }

    fn stores(&self) -> Result<Vec<Store>, Failure> {
        self.urls.iter().map(|url| self.args(url).store()).collect()
    }

    /// All stores as one, without a request.
    pub(super) fn store(&self) -> Result<Store, Failure> {
        Ok(Store::union(&self.stores()?))
    }

    /// Opens the backup. In a single store every damage is an error, as a drill needs it.
    pub(super) fn repository(&self, keys: &WrappingKeys) -> Result<Repository, Failure> {
        match &self.urls[..] {
            [only] => self.args(only).repository(keys),
            _ => self.combined(keys),
        }
    }

    /// Opens the backup, to read whatever is intact.
    pub(super) fn combined(&self, keys: &WrappingKeys) -> Result<Repository, Failure> {
        let store = self.store()?;
        let cluster = self.args(store.url()).only_cluster(&store)?;
        Ok(Repository::combine(&self.stores()?, cluster, keys)?)
    }
}
