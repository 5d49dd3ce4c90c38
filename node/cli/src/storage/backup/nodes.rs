//! Connects the verbs of a backup to the cluster.

use tercet_backup::cluster::Nodes;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;

use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;

/// Must be called on a blocking thread of the runtime.
pub(super) fn connect(endpoint: &EndpointArgs) -> Result<Nodes, Failure> {
    let (given, client) = (endpoint.endpoints_and_options()?.0, endpoint.connect()?);
    Ok(Nodes::new(client, given, explain))
}

fn explain(error: ClientError) -> String {
    let is_denied = error.refusal().is_some_and(|refusal| refusal.reason == Reason::PermissionDenied);
    let advice = if is_denied { "; give --certs a certificate with the role backup" } else { "" };
    format!("{}{advice}", Failure::from(error))
}
