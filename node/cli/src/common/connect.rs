//! Connects verbs to the cluster: the `--endpoint` argument, and clients for the cluster or for one of its nodes.
//!
//! Invariant: a question to one node is never answered by another one: its client neither follows the leader nor tries other
//! endpoints.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tercet_base::duration;
use tercet_datadir::epoch::Standing;
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tercet_proto::tls::Certs;
use tercet_proto::v1;

use crate::common::exit::Failure;
use crate::common::retries::{DEFAULT_ENDPOINT, telling_of_retries};

/// Where the cluster is, for every verb that talks to one.
#[derive(Debug, Clone, Args)]
pub(crate) struct EndpointArgs {
    /// A node's client address; may be given several times or separated by commas
    #[arg(
        long = "endpoint",
        env = "TERCET_ENDPOINT",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        default_value = DEFAULT_ENDPOINT
    )]
    endpoints: Vec<String>,
    /// The directory with this client's certificates; with them only TLS is spoken
    #[arg(long, env = "TERCET_CERTS", value_name = "DIR")]
    certs: Option<PathBuf>,
    /// How long a request may take, repetitions included: seconds, or a duration such as 500ms or 2m
    #[arg(long, value_name = "DURATION", default_value = "30", value_parser = parse_timeout)]
    timeout: Duration,
}

/// Parses the value of `--timeout`.
///
/// # Errors
/// It is no duration, or not between a millisecond and an hour.
pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration::parse_or_seconds(text).map_err(|error| error.to_string())?;
    let allowed = Duration::from_millis(1)..=Duration::from_secs(3_600);
    if allowed.contains(&timeout) { Ok(timeout) } else { Err("expected 1ms to 1h".to_owned()) }
}

impl EndpointArgs {
    /// For a verb that asks a cluster only if its own arguments name one.
    pub(crate) const fn of(endpoints: Vec<String>, certs: Option<PathBuf>) -> Self {
        Self { endpoints, certs, timeout: Duration::from_secs(30) }
    }

    /// With such a verb's own `--timeout`.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The directory with this client's certificates.
    pub(crate) fn certs(&self) -> Option<&Path> {
        self.certs.as_deref()
    }

    fn options(&self) -> Result<ClientOptions, Failure> {
        let certs = self.certs.as_deref().map(Certs::open).transpose();
        Ok(ClientOptions {
            deadline: self.timeout,
            certs: certs.map_err(|error| Failure::input(error.to_string()))?,
            ..ClientOptions::default()
        })
    }

    /// What a client is made of.
    ///
    /// # Errors
    /// The certificates cannot be used.
    pub(crate) fn endpoints_and_options(&self) -> Result<(Vec<String>, ClientOptions), Failure> {
        Ok((self.endpoints.clone(), self.options()?))
    }

    /// Makes a client that follows the leader.
    ///
    /// # Errors
    /// An endpoint is malformed, or the certificates cannot be used. Whether a node can be reached shows only with the first request.
    pub(crate) fn connect(&self) -> Result<Client, Failure> {
        Ok(telling_of_retries(Client::connect(self.endpoints.clone(), self.options()?)?))
    }

    /// Makes a client that uses only the first endpoint, for questions about that node.
    ///
    /// # Errors
    /// As [`EndpointArgs::connect`].
    pub(crate) fn connect_to_one(&self) -> Result<Client, Failure> {
        let options = ClientOptions { follow_leader: false, ..self.options()? };
        Ok(telling_of_retries(Client::connect(self.endpoints.iter().take(1).cloned().collect(), options)?))
    }

    /// The cluster's id and the epoch of the node at the first endpoint, which may be fenced.
    ///
    /// # Errors
    /// It does not answer.
    pub(crate) async fn epoch_of_one(&self, client: &Client) -> Result<(String, u64), Failure> {
        let first = v1::NodeInfo {
            client: self.endpoints.first().cloned().unwrap_or_default(),
            ..Default::default()
        };
        let endpoint = client.endpoint_of(&first);
        // A status is asked for once, and a connection that breaks must not end a takeover.
        let status = match client.status(&endpoint).await {
            Err(ClientError::Unreachable { .. }) => client.status(&endpoint).await?,
            answer => answer?,
        };
        Ok((status.cluster_id, status.epoch))
    }
}

/// The cluster's id and newest epoch, by those that answer and are not fenced. All survivors may have stopped for a takeover.
pub(crate) async fn present_epoch(client: &Client) -> Result<(String, u64), Failure> {
    let topology = client.topology().await?;
    let asked =
        topology.nodes.iter().map(|node| async { client.status(&client.endpoint_of(node)).await.ok() });
    let answers = futures::future::join_all(asked).await.into_iter().flatten();
    let members = answers.filter(|status: &v1::NodeStatus| {
        matches!(status.standing(), Some(Standing::Member | Standing::Pledged))
    });
    // A node that has just joined does not know the cluster's id yet.
    let newest = members.max_by_key(|status| (status.epoch, !status.cluster_id.is_empty()));
    let newest = newest.ok_or_else(|| Failure::failed("no member of the cluster answers"))?;
    Ok((newest.cluster_id, newest.epoch))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Verb {
        #[command(flatten)]
        endpoint: EndpointArgs,
    }

    #[test]
    fn endpoints_are_repeated_or_separated_by_commas() {
        let parsed = |args: &[&str]| Verb::parse_from(args).endpoint.endpoints;
        assert_eq!(parsed(&["verb", "--endpoint", "http://h:1,h:2"]), ["http://h:1", "h:2"]);
        assert_eq!(parsed(&["verb", "--endpoint", "h:1", "--endpoint", "h:2"]), ["h:1", "h:2"]);
    }

    #[test]
    fn a_timeout_is_seconds_or_has_a_unit() {
        let ms = |text| {
            Verb::try_parse_from(["verb", "--timeout", text])
                .ok()
                .map(|verb| verb.endpoint.timeout.as_millis())
        };
        assert_eq!(
            ["5", "5s", "500ms", "1m30s", "3600"].map(ms),
            [5_000, 5_000, 500, 90_000, 3_600_000].map(Some)
        );
        assert_eq!(["0", "0s", "3601", "2h", "5 seconds"].map(ms), [None; 5]);
    }
}
