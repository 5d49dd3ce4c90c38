//! `tercet rejoin --site`: writes one request for approval that covers the rejoining of a whole site.
//!
//! Invariant: the request names no node that votes or runs in the present epoch, because it would also permit replacing that node.

use tercet_datadir::epoch::Standing;
use tercet_ledger::approval::{CALLS_MAX, Call};
use tercet_ledger::epoch::Epoch;
use tercet_proto::text::quote;
use tercet_proto::v1::change_member_request::Change;
use tercet_proto::views::{newest_epoch, steering};

use crate::common::approvals::ApprovalArgs;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::members::{calls, changes};
use crate::common::output::print;
use crate::common::views::{NodeView, ask_all};

/// Writes the request.
///
/// # Errors
/// The site is unknown, none of its nodes has to rejoin, or the file cannot be written.
pub(super) async fn ask(site: &str, endpoint: &EndpointArgs, approval: &ApprovalArgs) -> Result<(), Failure> {
    let client = endpoint.connect()?;
    let topology = client.topology().await?;
    let views = ask_all(&client, topology.nodes).await;
    let nodes = left_out(&views, site)?;
    let mut requested = Vec::new();
    for node in &nodes {
        let per_group = calls(&changes(&client, node, Change::Replace, &[], false).await?)?;
        if topology.groups > 1 {
            requested.extend(per_group.first().and_then(Call::in_every_group));
        } else {
            requested.extend(per_group);
        }
    }
    if requested.len() > CALLS_MAX {
        let why = format!(
            "{} nodes are more than the {CALLS_MAX} calls that one approval holds: ask for each node with --data-dir",
            nodes.len()
        );
        return Err(Failure::new(Exit::Refused, why));
    }
    approval.asks(endpoint, &client, requested).await?;
    print(&format!("the request covers {}", nodes.join(", ")))
}

/// The nodes of the site that may still have to rejoin. A silent learner is among them, because its rejoin may have been interrupted.
fn left_out<'v>(views: &'v [NodeView], site: &str) -> Result<Vec<&'v str>, Failure> {
    if views.iter().all(|view| view.info.site != site) {
        return Err(Failure::input(format!("--site: the cluster has no site {}", quote(site))));
    }
    let refused = |why: &str| Failure::new(Exit::Refused, why);
    let leader =
        steering(views).ok_or_else(|| Failure::failed("no leader answers: look at `tercet status`"))?;
    let epoch = newest_epoch(views);
    if epoch <= Epoch::FIRST.number {
        return Err(refused("there has been no takeover: there is nothing to rejoin"));
    }
    let is_present = |view: &NodeView| {
        leader.groups.iter().any(|group| group.voter_ids.contains(&view.info.id))
            || view
                .status
                .as_ref()
                .is_ok_and(|status| status.epoch == epoch && status.standing() != Some(Standing::Fenced))
    };
    let nodes: Vec<&str> = views
        .iter()
        .filter(|view| view.info.site == site && !view.info.is_former() && !is_present(view))
        .map(|view| view.info.name.as_str())
        .collect();
    if nodes.is_empty() {
        return Err(refused(&format!(
            "every node of site {site} belongs to the cluster's present epoch, {epoch}: there is nothing to rejoin"
        )));
    }
    Ok(nodes)
}
