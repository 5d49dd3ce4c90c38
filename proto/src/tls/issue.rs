//! Makes a cluster's authorities, and the directories of its nodes and clients.
//!
//! | file | purpose |
//! |---|---|
//! | `authority` | the two authorities of a cluster, and what they sign |
//! | [`files`] | writes keys and certificates |
//! | `signing_request` | reads requests that other tools have made |

mod authority;
pub mod files;
mod signing_request;

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

pub use self::authority::{Authorities, Request, Signed};
use super::files::host_of;
use super::{CERT, CLIENT_CA, KEY, NODE_CA, Name, Who};
use crate::topology;

/// Why a key or a certificate was not made.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// A name, a request or a file that was given does not fit.
    #[error("{0}")]
    Input(String),
    /// A file cannot be written, or signing has failed.
    #[error("{0}")]
    Failed(String),
}

/// The hosts of a node's addresses.
fn hosts(node: &topology::Node) -> Vec<String> {
    let addresses = [Some(&node.client), Some(&node.peer), node.metrics.as_ref()];
    let host = |address: &String| host_of(address).map(str::to_owned);
    let mut hosts: Vec<String> = addresses.into_iter().flatten().filter_map(host).collect();
    if hosts.iter().any(|host| host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())) {
        hosts.push("localhost".into());
    }
    hosts.sort_unstable();
    hosts.dedup();
    hosts
}

/// Whom a certificate is for, and until when.
pub struct Written {
    /// Whom it is for.
    pub name: Name,
    /// The end of its validity, in RFC 3339.
    pub until: String,
}

/// Writes what a node needs for TLS.
///
/// # Errors
/// The files cannot be written.
pub fn write_node(
    authorities: &Authorities,
    dir: &Path,
    node: &topology::Node,
    valid: Duration,
) -> Result<Written, IssueError> {
    let request = Request::new(authorities.name_of(Who::Node(node.id)), hosts(node))?;
    write(authorities, dir, &request, valid)
}

/// Writes what a client needs for TLS.
///
/// # Errors
/// The files cannot be written.
pub fn write_client(
    authorities: &Authorities,
    dir: &Path,
    who: Who,
    valid: Duration,
) -> Result<Written, IssueError> {
    write(authorities, dir, &Request::new(authorities.name_of(who), Vec::new())?, valid)
}

fn write(
    authorities: &Authorities,
    dir: &Path,
    request: &Request,
    valid: Duration,
) -> Result<Written, IssueError> {
    let (certificate, until) = authorities.sign(request, valid)?;
    files::make_dir(dir)?;
    if matches!(request.name().who, Who::Node(_)) {
        files::replace(&dir.join(CLIENT_CA), authorities.clients_pem())?;
    }
    files::replace(&dir.join(NODE_CA), authorities.nodes_pem())?;
    files::replace_secret(&dir.join(KEY), &request.key_pem())?;
    files::replace(&dir.join(CERT), &certificate)?;
    Ok(Written { name: request.name().clone(), until })
}
