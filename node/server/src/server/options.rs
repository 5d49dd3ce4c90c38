//! The settings of a start that are flags of `tercet serve`, beyond [`ServerConfig`](super::ServerConfig).

use std::net::IpAddr;
use std::path::PathBuf;

use tercet_storage::index::TableOptions;

/// See the module's description. Begin with the default, and change its fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StartOptions {
    /// A new cluster that this node forms raises itself no higher than this.
    pub form_level: u16,
    /// The node listens there, on the topology's ports. Others still dial the topology's addresses.
    pub bind: Option<IpAddr>,
    /// The memory for the filters of keys, of all groups together.
    pub key_filter_bytes: u64,
    /// A former data directory, whose units a copy takes instead of fetching them.
    pub reuse: Option<PathBuf>,
}

impl Default for StartOptions {
    fn default() -> Self {
        let key_filter_bytes = TableOptions::default().filter_bytes;
        Self { form_level: crate::level::SPOKEN, bind: None, key_filter_bytes, reuse: None }
    }
}
