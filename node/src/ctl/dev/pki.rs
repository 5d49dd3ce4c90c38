//! `dev --tls`: certificates for trying out, which are made again at each start.
//!
//! Invariant: the authorities stay, so that clients of an earlier start are still let in.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tercet_proto::tls::{Certs, Who};
use tercet_proto::topology::Topology;

use tercet_cli::exit::Failure;
use tercet_proto::tls::issue::{Authorities, write_client, write_node};

const VALID: Duration = Duration::from_secs(90 * 86_400);
const AUTHORITIES_VALID: Duration = Duration::from_secs(3_650 * 86_400);

/// The directory with all certificates.
pub(crate) struct Pki(PathBuf);

impl Pki {
    /// Makes a certificate for each node, and one for the person who tries the cluster.
    ///
    /// # Errors
    /// A file cannot be written.
    pub(crate) fn make(dir: &Path, topology: &Topology) -> Result<Self, Failure> {
        let ca = dir.join("ca");
        let authorities = if ca.exists() {
            Authorities::read(&ca)?
        } else {
            let made = Authorities::make(&topology.cluster.name, AUTHORITIES_VALID)?;
            made.write(&ca)?;
            made
        };
        for node in &topology.nodes {
            write_node(&authorities, &dir.join(&node.name), node, VALID)?;
        }
        write_client(&authorities, &dir.join("dev"), Who::Human("dev".into()), VALID)?;
        Ok(Self(dir.to_owned()))
    }

    /// The directory for clients.
    pub(crate) fn client_dir(&self) -> PathBuf {
        self.0.join("dev")
    }

    /// What to do if the access table refuses the client of `tercet dev`.
    pub(crate) fn how_to_get_in(&self) -> String {
        format!(
            "The access table does not grant enough to human/dev. Make a certificate for one of its names, and use it with TERCET_CERTS=me:\n  \
             tercet certs client --ca {} --out me human/NAME",
            self.0.join("ca").display()
        )
    }

    /// The client's certificates.
    ///
    /// # Errors
    /// They cannot be used.
    pub(crate) fn client(&self) -> Result<Arc<Certs>, Failure> {
        self.open("dev")
    }

    /// The certificates of a node, or of the client.
    ///
    /// # Errors
    /// They cannot be used.
    pub(crate) fn open(&self, name: &str) -> Result<Arc<Certs>, Failure> {
        Certs::open(&self.0.join(name)).map_err(|error| Failure::failed(error.to_string()))
    }
}
