//! `tercet status`: shows every node's own view, side by side.
//!
//! Invariants: each node is asked separately and with a time limit, so a lost node costs a time-out but hides nothing; the group's
//! leader is the node that claims to lead in the highest epoch and term.

mod placement;

use clap::Args;
use serde_json::{Value, json};
use tercet_drills::views::preference;
use tercet_health::{ConcernKind, Safety, concerns};
use tercet_proto::client::Client;
use tercet_proto::json::to_json;
use tercet_proto::roles::GroupRole;
use tercet_proto::topology::how_to_go_on_without;
use tercet_proto::v1;
use tercet_proto::views::{backup, group_of, state, steering, warnings};

use crate::cluster::level;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::output::{Column, counted, print, printable, table, utc};
pub use crate::common::views::{NodeView, gather};
use crate::common::views::{ask_all, groups, leader_of, unsalvaged_json, unsalvaged_lines};

/// Full name of [`v1::NodeStatus`].
const NODE_STATUS: &str = "tercet.v1.NodeStatus";
/// How long the list of journals is waited for. The status of a broken cluster must not wait for it.
const JOURNALS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

/// Arguments of `tercet status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet status
  tercet status --endpoint 127.0.0.1:7201,127.0.0.1:7203 --json | jq '.nodes[].state'

Asks one endpoint for the topology, then every node of it for its own view. `lag` is the distance of a node's last index
from the leader's. Below, as the leader knows it: how far each class is placed, what is degraded and why, and for each zone
and site what its loss would mean now: who would lead, the RPO of each class in entries and milliseconds, and whether entries
would still be taken. Then the age and the store of the backup, if there is one.
Exit code 0 as long as one endpoint answers; unreachable nodes are shown as such. For monitors, use `tercet health`.")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Shows the status of every node.
///
/// # Errors
/// No endpoint answers.
pub(crate) async fn status(args: StatusArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let topology = client.topology().await?;
    let advice = level::advice(&topology).map(|advice| format!("\n{advice}")).unwrap_or_default();
    let (views, outdated) = tokio::join!(ask_all(&client, topology.nodes), outdated_journals(&client));
    if args.json {
        let mut value = to_value(&views)?;
        value["journals_without_payment_rules"] = json!(outdated.ok());
        return print(&value.to_string());
    }
    let line = |name: &String| {
        format!(
            "\nwarning: journal {name} has the unique references of level 4, under which a return of a held payment, or a transfer that is \
twice in one request, can be paid twice; `tercet level raise` converts it"
        )
    };
    let journals = match outdated {
        Ok(names) => names.iter().map(line).collect(),
        Err(why) => {
            format!("\nnote: it is unknown whether a journal lacks the payment rules: {}", printable(&why))
        }
    };
    print(&format!("{}{journals}{advice}", describe(&views)))
}

/// The journals whose unique references lack the rules of level 5, or the reason why they are unknown.
async fn outdated_journals(client: &Client) -> Result<Vec<String>, String> {
    let journals = tokio::time::timeout(JOURNALS_TIMEOUT, client.list_journals(v1::Consistency::Local))
        .await
        .map_err(|_| format!("the journals were not listed within {} s", JOURNALS_TIMEOUT.as_secs()))?
        .map_err(|error| format!("the journals cannot be listed: {error}"))?;
    let outdated =
        journals.into_iter().filter(|it| it.unique_references_from > 0 && it.payment_rules_from == 0);
    Ok(outdated.map(|it| it.name).collect())
}

/// The table, a line for each group's leader, and the nodes' warnings.
pub fn describe(views: &[NodeView]) -> String {
    let groups = groups(views);
    let mut text = status_table(views, &groups);
    for &group in &groups {
        let line = match leader_of(views, group) {
            Some((name, status)) => {
                let journals = counted(status.journals, "journal", "journals");
                let entries = counted(status.entries, "entry", "entries");
                let in_all =
                    format!("{journals}, {entries}, {}", counted(status.accounts, "account", "accounts"));
                format!("group {group}: led by {name} in term {}; {in_all}", status.term)
            }
            None => format!("group {group}: no node says that it leads"),
        };
        text.push_str(&format!("\n{line}"));
        if let Some((_, status)) = leader_of(views, group) {
            text.push_str(&placement::describe(status));
        }
    }
    text.push_str(&operation_lines(views));
    if views.iter().any(|view| view.status.as_ref().is_ok_and(|status| status.trial)) {
        text.push_str("\ntrial: this cluster is not for real money");
    }
    if let Some(backup) = backup(views) {
        let (age, at) = (backup.age_seconds, utc(backup.point_at_us));
        let stale = if backup.stale { "STALE, " } else { "" };
        text.push_str(&format!("\nbackup: {stale}{age} s old; its newest point is from {at}"));
        if !backup.url.is_empty() {
            text.push_str(&format!(", in {}", printable(&backup.url)));
        }
    }
    for v1::ClearingAlarm { journal, message, .. } in tercet_proto::views::clearing_alarms(views) {
        let of = if journal.is_empty() { String::new() } else { format!("journal {journal}: ") };
        text.push_str(&format!("\nalarm: {}", printable(&(of + message))));
    }
    for line in alarms(views).into_iter().chain(unsalvaged_lines(views)) {
        text.push_str(&format!("\nalarm: {}", printable(&line)));
    }
    for warning in warnings(views) {
        text.push_str(&format!("\nwarning: {}", printable(&warning)));
    }
    text
}

/// What stops or endangers the payments of all journals.
fn alarms(views: &[NodeView]) -> Vec<String> {
    let away = Safety::of(views, None).site_away(views);
    let away = away.map(|site| format!("payments of class geo are refused; {}", how_to_go_on_without(site)));
    let others = concerns(views, 0).into_iter().filter(|concern| concern.kind != ConcernKind::NodeWarns);
    away.into_iter().chain(others.map(|concern| concern.message)).collect()
}

fn status_table(views: &[NodeView], groups: &[u32]) -> String {
    let with_group = groups.len() > 1;
    let mut columns = vec![Column::Text("node"), Column::Text("zone")];
    if with_group {
        columns.push(Column::Number("group"));
    }
    columns.push(Column::Text("role"));
    columns.extend(["term", "last", "committed", "applied", "lag"].map(Column::Number));
    columns.push(Column::Text("state"));
    let mut rows = Vec::new();
    for view in views {
        for &group in groups {
            let mut row = vec![view.info.name.clone(), view.info.zone.clone()];
            if with_group {
                row.push(group.to_string());
            }
            row.extend(group_cells(
                view,
                group,
                leader_of(views, group).map(|(_, leader)| leader.last_index),
            ));
            row.push(state(views, view).as_str().to_owned());
            rows.push(row);
        }
    }
    table(&columns, &rows)
}

/// Role, term, last, committed, applied, lag.
fn group_cells(view: &NodeView, group: u32, leader_last: Option<u64>) -> Vec<String> {
    match group_of(view, group) {
        Some(status) => vec![
            status.role.clone(),
            status.term.to_string(),
            status.last_index.to_string(),
            status.committed_index.to_string(),
            status.applied_index.to_string(),
            // A fenced node's log is of another history.
            leader_last
                .filter(|_| status.role() != Some(GroupRole::Fenced))
                .map_or_else(|| "-".to_owned(), |last| last.saturating_sub(status.last_index).to_string()),
        ],
        None => vec!["-".to_owned(); 6],
    }
}

/// What planned operations have set, and which one is under way: a line for each.
fn operation_lines(views: &[NodeView]) -> String {
    let v1::LeaderPreference { first, avoided } = preference(views);
    let mut text = String::new();
    if !first.is_empty() {
        text.push_str(&format!("\nleadership belongs to zone {first} (`tercet switchover`)"));
    }
    if !avoided.is_empty() {
        text.push_str(&format!("\nleadership avoids zone {avoided} (`tercet evacuate`)"));
    }
    if let Some(running) = steering(views).and_then(|status| status.operation.as_ref()) {
        text.push_str(&format!("\nunder way: {}, until {}", running.what, utc(running.until_us)));
    }
    text
}

fn to_value(views: &[NodeView]) -> Result<Value, Failure> {
    let failed = |error: &dyn std::fmt::Display| Failure::failed(error.to_string());
    let mut nodes = Vec::with_capacity(views.len());
    for view @ NodeView { info, status } in views {
        let mut node = json!({
            "id": info.id, "name": info.name, "zone": info.zone, "site": info.site,
            "client": info.client, "peer": info.peer, "member_role": info.role, "state": state(views, view).as_str(),
        });
        match status {
            Ok(status) => {
                let text = to_json(status, NODE_STATUS).map_err(|error| failed(&error))?;
                node["status"] = serde_json::from_str(&text).map_err(|error| failed(&error))?;
            }
            Err(why) => node["error"] = json!(why),
        }
        nodes.push(node);
    }
    let leaders: Vec<Value> = groups(views)
        .into_iter()
        .map(|group| match leader_of(views, group) {
            Some((name, status)) => json!({ "group": group, "leader": name, "term": status.term }),
            None => json!({ "group": group, "leader": Value::Null }),
        })
        .collect();
    let backup = backup(views).map(|backup| {
        json!({ "age_seconds": backup.age_seconds, "point_at": utc(backup.point_at_us), "stale": backup.stale, "url": backup.url })
    });
    Ok(json!({
        "backup": backup, "groups": leaders, "nodes": nodes, "warnings": warnings(views),
        "unsalvaged": unsalvaged_json(views), "alarms": alarms(views),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(name: &str, zone: &str, role: &str, term: u64, last: u64) -> NodeView {
        let group = v1::GroupStatus {
            role: role.to_owned(),
            term,
            last_index: last,
            committed_index: last,
            applied_index: last - 1,
            journals: 1,
            entries: 6_471,
            accounts: 202,
            voter_ids: (0..5).collect(),
            ..v1::GroupStatus::default()
        };
        let info = v1::NodeInfo {
            id: ["a1", "a2", "b1", "b2", "c1"].iter().position(|known| *known == name).unwrap_or(9) as u64,
            name: name.to_owned(),
            zone: zone.to_owned(),
            client: "127.0.0.1:7201".to_owned(),
            ..v1::NodeInfo::default()
        };
        let status =
            v1::NodeStatus { node: name.to_owned(), groups: vec![group], ..v1::NodeStatus::default() };
        NodeView { info, status: Ok(status) }
    }

    fn lost(name: &str, zone: &str) -> NodeView {
        NodeView { status: Err("connection refused".to_owned()), ..view(name, zone, "follower", 1, 1) }
    }

    #[test]
    fn the_table_shows_every_node_its_lag_and_the_leader() {
        let views = [view("a1", "a", "leader", 3, 20), view("b1", "b", "follower", 3, 17), lost("c1", "c")];
        assert_eq!(
            describe(&views),
            "node  zone  role      term  last  committed  applied  lag  state\n\
             a1    a     leader       3    20         20       19    0  up\n\
             b1    b     follower     3    17         17       16    3  up\n\
             c1    c     -            -     -          -        -    -  unreachable\n\
             group 0: led by a1 in term 3; 1 journal, 6,471 entries, 202 accounts\n\
             warning: c1: unreachable at 127.0.0.1:7201: connection refused"
        );
    }

    #[test]
    fn planned_operations_are_shown() {
        let mut views = [view("a1", "a", "follower", 3, 20), view("b1", "b", "leader", 3, 20)];
        let status = views[1].status.as_mut().expect("up");
        status.leader_preference = Some(v1::LeaderPreference { first: "b".into(), avoided: "a".into() });
        status.operation = Some(v1::RunningOperation { what: "evacuation of zone a".into(), until_us: 0 });
        let text = describe(&views);
        let lines: Vec<&str> = text.lines().rev().take(3).collect();
        assert_eq!(
            lines,
            [
                "under way: evacuation of zone a, until 1970-01-01T00:00:00Z",
                "leadership avoids zone a (`tercet evacuate`)",
                "leadership belongs to zone b (`tercet switchover`)",
            ]
        );
    }

    /// Regression: a node that had been removed and stopped was reported as missing for ever.
    #[test]
    fn a_node_that_has_left_is_not_missed() {
        let text = describe(&[view("a1", "a", "leader", 3, 20), lost("b3", "b")]);
        assert!(text.contains("no member") && !text.contains("warning"), "{text}");
    }

    #[test]
    fn a_deposed_leader_that_does_not_know_it_yet_is_not_the_leader() {
        let views = [view("a1", "a", "leader", 3, 20), view("b1", "b", "leader", 4, 21)];
        assert_eq!(leader_of(&views, 0).map(|(name, _)| name), Some("b1"));
    }

    /// Terms tell nothing across epochs: a city that is cut off keeps raising its own.
    #[test]
    fn nodes_of_an_epoch_that_is_over_are_shown_as_fenced_or_warned_of() {
        let mut views = [
            view("a1", "a", "leader", 9_000, 30),
            view("b1", "b", "fenced", 3, 20),
            view("c1", "c", "leader", 1_004, 25),
        ];
        for (view, (epoch, standing)) in views.iter_mut().zip([(1, "member"), (1, "fenced"), (2, "member")]) {
            let status = view.status.as_mut().expect("up");
            (status.epoch, status.standing) = (epoch, standing.into());
        }
        assert_eq!(leader_of(&views, 0).map(|(name, _)| name), Some("c1"));
        assert_eq!(views.each_ref().map(|view| state(&views, view).as_str()), ["not fenced", "fenced", "up"]);
        assert!(
            matches!(&warnings(&views)[..], [only] if only.starts_with("a1: NOT FENCED")),
            "{:?}",
            warnings(&views)
        );
    }

    #[test]
    fn without_an_answer_nobody_leads() {
        let text = describe(&[lost("a1", "a"), lost("b1", "b")]);
        assert!(text.contains("group 0: no node says that it leads"), "{text}");
    }

    #[test]
    fn nodes_of_other_clusters_and_at_wrong_addresses_are_warned_of() {
        let mut views = [view("a1", "a", "leader", 3, 20), view("b1", "b", "follower", 3, 20)];
        for (view, cluster) in views.iter_mut().zip(["aa", "bb"]) {
            let status = view.status.as_mut().expect("up");
            status.cluster_id = cluster.to_owned();
            status.node = "a1".to_owned();
        }
        let warnings = warnings(&views);
        assert_eq!(
            warnings,
            ["b1: 127.0.0.1:7201 is served by node a1", "the nodes belong to 2 clusters: aa, bb"]
        );
    }

    #[test]
    fn the_json_holds_leaders_states_and_statuses() {
        let value = to_value(&[view("a1", "a", "leader", 3, 20), lost("c1", "c")]).expect("json");
        assert_eq!(value["groups"], json!([{ "group": 0, "leader": "a1", "term": 3 }]));
        assert_eq!(value["nodes"][0]["state"], "up");
        assert_eq!(value["nodes"][0]["status"]["node"], "a1");
        assert_eq!(value["nodes"][1]["state"], "unreachable");
    }
}
