//! The settings of a start that are flags of `tercet serve`, beyond [`ServerConfig`](super::ServerConfig).

use std::net::IpAddr;
use std::path::PathBuf;

use tercet_backup::Backups;
use tercet_storage::cipher::WrappingKeys;
use tercet_storage::index::TableOptions;

/// See the module's description. Begin with the default, and change its fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StartOptions {
    /// The highest level of a new cluster that this node forms.
    pub form_level: u16,
    /// Whether a data directory of an older level is migrated. Otherwise it is refused.
    pub migrate: bool,
    /// The node listens there, on the topology's ports. Others still dial the topology's addresses.
    pub bind: Option<IpAddr>,
    /// The memory for the filters of keys, of all groups together.
    pub key_filter_bytes: u64,
    /// The keys that open the data directory. With any, a new directory is encrypted.
    pub keys: WrappingKeys,
    /// A former data directory, whose units a copy takes instead of fetching them.
    pub reuse: Option<PathBuf>,
    /// The backups that old units are offloaded to. Without stores, all units stay on the node.
    pub offload: Backups,
    /// A unit is offloaded when it is this many days old.
    pub keep_local_days: u32,
    /// The file of the calendar that alarms follow.
    pub calendar: Option<PathBuf>,
    /// Whether a plain data directory is intended, even if the node was encrypted before.
    pub unencrypted: bool,
}

impl StartOptions {
    /// The default of [`StartOptions::keep_local_days`].
    pub const KEEP_LOCAL_DAYS: u32 = 90;
}

impl Default for StartOptions {
    fn default() -> Self {
        let key_filter_bytes = TableOptions::default().filter_bytes;
        Self {
            form_level: crate::level::SPOKEN,
            migrate: false,
            bind: None,
            key_filter_bytes,
            keys: WrappingKeys::default(),
            reuse: None,
            offload: Backups::default(),
            keep_local_days: Self::KEEP_LOCAL_DAYS,
            calendar: None,
            unencrypted: false,
        }
    }
}
