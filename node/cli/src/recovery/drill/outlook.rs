//! What a drill would meet and do, by what the nodes say. Changes nothing.
//!
//! Invariant: a drill that only observes and one that is carried out see the same checks.

use std::collections::BTreeSet;
use std::time::Duration;

use tercet_proto::client::Client;
use tercet_proto::tls::Who;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use time::OffsetDateTime;

use super::external::states;
use super::presence::{Presence, presence, trusted_leader};
use super::probe;
use crate::common::checks::{self, Check};
use crate::common::drills::external::External;
use crate::common::drills::plan::{Drill, Kind, Lines, Mode, Step};
use crate::common::exit::Failure;
use crate::common::leadership::{Goal, successors};
use crate::common::views::{self, NodeView, groups, leader_of};
use crate::recovery::takeover;
use tercet_ledger::access::{Act, Table};
use tercet_ledger::placement::{Outlook, Ranked, Voter, outlook};

/// How long a node may take to say what a takeover by it would do.
const PLAN_TIMEOUT: Duration = Duration::from_secs(10);

/// The checks before a drill by `who`: of the cluster, and one for each step.
///
/// # Errors
/// No node answers.
pub(super) async fn all(
    client: &Client,
    drill: &Drill,
    who: Option<&Who>,
    now: OffsetDateTime,
) -> Result<Vec<Check>, Failure> {
    let topology = client.topology().await?;
    let views = views::gather_members(client).await?;
    let mut found = vec![hours(drill, now), nodes(drill, &views), journal(client, drill, who).await];
    found.extend(checks::checks(&topology, &views, &[], None, None));
    found.push(evacuation(drill, &views));
    for (number, step) in (1..).zip(&drill.steps) {
        found.push(Check {
            what: format!("step {number}: {step}"),
            found: of_step(client, drill, &topology, &views, step).await?,
            why: "a drill must not do what nobody expects",
            mend: "change the step, or allow it: expect_outage = true",
        });
    }
    Ok(found)
}

/// Whether a drill would count on a zone that may be stopped at any moment.
fn evacuation(drill: &Drill, views: &[NodeView]) -> Check {
    let counts_on = |zone: &String| {
        drill.steps.iter().any(|step| match step {
            Step::Switchover { to } => to == zone,
            Step::Fault { kind: Kind::Cut, zone: cut, .. } => {
                cut.as_ref() != Some(zone) && !drill.expect_outage
            }
            Step::External(step) => step.zone.as_ref() != Some(zone) && !drill.expect_outage,
            _ => false,
        })
    };
    let zone = checks::evacuated(views).filter(counts_on);
    Check {
        what: "evacuations".into(),
        found: zone.map_or(Ok("none is in the way".into()), |zone| Err(format!("zone {zone} is evacuated"))),
        why: "an evacuated zone may be stopped at any moment",
        mend: "end that with `tercet switchover` when the zone is back",
    }
}

/// What stops working during the drill, a sentence for each step and effect.
pub(super) fn stops(drill: &Drill, views: &[NodeView]) -> Vec<String> {
    let mut said = Vec::new();
    for (number, step) in (1..).zip(&drill.steps) {
        if !matches!(step, Step::Fault { kind: Kind::Cut, .. } | Step::External(_)) {
            continue;
        }
        // A group on its leader, and whether it would still take class city and class geo.
        let writable = |group| match (step, step.lines()) {
            (_, Ok(Some(lines))) => loss(views, &lines, group)
                .map(|(status, loss)| (status, !checks::is_fatal(loss), loss.geo_writable)),
            (Step::External(step), _) => without(views, step, group)
                .map(|(status, left)| (status, left.city.reachable, left.geo.reachable)),
            _ => None,
        };
        let effect = |group| match writable(group) {
            Some((_, true, true)) => None,
            Some((status, true, false)) => Some(checks::geo_without_its_sites(status)),
            _ => Some("appends are refused"),
        };
        let effects: BTreeSet<&str> = groups(views).into_iter().filter_map(effect).collect();
        said.extend(effects.into_iter().map(|what| format!("during step {number}, {what}")));
    }
    said
}

fn hours(drill: &Drill, now: OffsetDateTime) -> Check {
    let hit = drill.blocked.iter().find(|blocked| blocked.covers(now));
    let hit = hit.filter(|_| drill.mode == Mode::Live);
    Check {
        what: "hours".into(),
        found: hit.map_or(Ok("no blocked time".into()), |blocked| Err(format!("blocked: {blocked}"))),
        why: "a drill costs a few seconds of service",
        mend: "run it later",
    }
}

fn nodes(drill: &Drill, views: &[NodeView]) -> Check {
    let is_hit = |view: &NodeView| {
        let hits = |lines: &Lines| views.iter().any(|other| lines.hit(&view.info, &other.info));
        drill.mode == Mode::Live
            && drill.steps.iter().filter_map(|step| step.lines().ok().flatten()).any(|lines| hits(&lines))
    };
    let trouble = |view: &NodeView| match &view.status {
        Err(why) => Some(format!("{}: {why}", view.info.name)),
        Ok(status) if !status.fault.is_empty() => Some(format!("{}: {}", view.info.name, status.fault)),
        Ok(status) if is_hit(view) && !status.allows_drills => {
            Some(format!("{} does not allow drills", view.info.name))
        }
        Ok(_) => None,
    };
    let troubles: Vec<String> = views.iter().filter_map(trouble).collect();
    Check {
        what: "nodes".into(),
        found: if troubles.is_empty() { Ok("all are up".into()) } else { Err(troubles.join("; ")) },
        why: "with a node missing, a drill can become an outage",
        mend: "start the node; allow drills in its topology file: [drills] allow = true",
    }
}

/// Whether the drill's own client will be able to append. It begins when the drill's approval is used up already.
async fn journal(client: &Client, drill: &Drill, who: Option<&Who>) -> Check {
    let found = if drill.mode == Mode::Live {
        // Without a leader this must not wait.
        let journal = client.get_journal(&drill.probe, Consistency::Local).await.ok();
        let table = match who {
            Some(_) => client.access().await.map_err(|error| error.to_string()),
            None => Ok(v1::AccessTable::default()),
        };
        table.and_then(|table| may_probe(&drill.probe, journal.as_ref(), who, &table))
    } else {
        Ok("nothing is appended".into())
    };
    Check {
        what: "journal".into(),
        found,
        why: "a drill measures by what its own client appends",
        mend: "name a journal that is only for drills, in which the access table lets you be clearing-operator",
    }
}

fn may_probe(
    name: &str,
    journal: Option<&v1::Journal>,
    who: Option<&Who>,
    table: &v1::AccessTable,
) -> Result<String, String> {
    if journal.is_some_and(probe::holds_payments) {
        return Err(format!("journal {name} holds payments"));
    }
    // Who may make a journal may append to it.
    let act = if journal.is_some() { Act::Append } else { Act::Create };
    match who.filter(|_| table.version > 0) {
        Some(who) if !Table::read(&table.toml)?.allows_in(who, act, name) => {
            Err(format!("the access table does not let {who} append to {name}"))
        }
        _ => Ok(format!("notes can be appended to {name}")),
    }
}

async fn of_step(
    client: &Client,
    drill: &Drill,
    topology: &v1::TopologyInfo,
    views: &[NodeView],
    step: &Step,
) -> Result<Result<String, String>, Failure> {
    Ok(match step {
        Step::Wait { .. } => Ok("nothing changes".into()),
        Step::Fault { kind, .. } => {
            let lines = step.lines().map_err(Failure::input)?;
            let Some(lines) = lines else { return Ok(Ok(String::new())) };
            let members: Vec<v1::NodeInfo> = views.iter().map(|view| view.info.clone()).collect();
            match lines.are_in(&members) {
                Err(why) => Err(why),
                Ok(()) if *kind == Kind::Slow => Ok("everything goes on, slower".into()),
                Ok(()) => {
                    cut(views, &lines).or_else(|why| if drill.expect_outage { Ok(why) } else { Err(why) })
                }
            }
        }
        Step::External(step) => match (external(views, step, drill.expect_outage), step.takeover) {
            (Ok(_), true) => match views.iter().find(|view| !step.names(&view.info)) {
                Some(survivor) => takeover_by(client, &survivor.info).await?,
                None => Err("no node would be left".into()),
            },
            (found, _) => found,
        },
        Step::Switchover { to } if !topology.nodes.iter().any(|node| node.zone == *to) => {
            Err(format!("no node is in a zone {to:?}"))
        }
        Step::Switchover { to } => {
            let found = successors(client, topology, &Goal::switchover(topology, views, to)).await?;
            let said: Result<Vec<String>, String> = found.into_iter().map(|(_, found)| found).collect();
            said.map(|names| format!("{} would lead", names.join(", ")))
        }
        Step::Takeover { at } => match topology.nodes.iter().find(|node| node.name == *at) {
            None => Err(format!("there is no node {at:?}")),
            Some(node) => takeover_by(client, node).await?,
        },
    })
}

/// What a takeover by this node would carry on and give up now.
async fn takeover_by(client: &Client, node: &v1::NodeInfo) -> Result<Result<String, String>, Failure> {
    let asked = client.only(&client.endpoint_of(node), PLAN_TIMEOUT)?;
    let plan = asked.plan_takeover(v1::PlanTakeoverRequest::default()).await;
    Ok(plan.map(|plan| takeover::outlook(&plan)).map_err(|error| error.to_string()))
}

/// A group on its leader, and what is left of it without the nodes of an external step.
fn without<'v>(views: &'v [NodeView], step: &External, group: u32) -> Option<(&'v v1::GroupStatus, Outlook)> {
    let (_, status) = trusted_leader(views, group)?;
    let nodes = || views.iter().map(|view| &view.info);
    let ranked = |node: &v1::NodeInfo| Ranked {
        voter: Voter::new(node.id, node.zone.as_str(), node.site.as_str()),
        preference: 0,
    };
    let voters: Vec<Ranked> =
        nodes().filter(|node| status.voter_ids.contains(&node.id)).map(ranked).collect();
    let lost = nodes().filter(|node| step.names(node)).map(|node| node.id).collect();
    Some((status, outlook(&voters, &lost, |_, _| None)))
}

/// What the cluster would do without the nodes of an external step. All must be there, or nobody could see them go.
fn external(views: &[NodeView], step: &External, expect_outage: bool) -> Result<String, String> {
    step.is_in(&views.iter().map(|view| view.info.clone()).collect::<Vec<_>>())?;
    let mut absent: Vec<_> =
        views.iter().map(|view| (view.info.name.clone(), presence(views, view))).collect();
    absent.retain(|(_, found)| *found != Presence::Present);
    if !absent.is_empty() {
        return Err(format!("not every node is in contact with a leader: {}", states(&absent)));
    }
    let of_group = |group| {
        let (_, left) = without(views, step, group).ok_or_else(|| format!("group {group} has no leader"))?;
        match (left.city.reachable, left.geo.reachable) {
            _ if step.takeover && left.quorum => {
                Err(format!("group {group} would keep a majority: it needs no takeover"))
            }
            (true, true) => Ok(format!("group {group} goes on")),
            (true, false) => Ok(format!("group {group} goes on, without class geo")),
            (false, _) if expect_outage => Ok(format!("group {group} would stop")),
            (false, _) => Err(format!("group {group} would stop")),
        }
    };
    Ok(groups(views).into_iter().map(of_group).collect::<Result<Vec<_>, _>>()?.join("; "))
}

/// The site that is as if lost when `site` is cut off from the other one: the nodes of the larger side still have each other.
fn smaller_side<'v>(views: &'v [NodeView], voter_ids: &[u64], site: &'v str) -> &'v str {
    let voters = || views.iter().map(|view| &view.info).filter(|node| voter_ids.contains(&node.id));
    let inside = voters().filter(|node| node.site == site).count();
    let other = voters().find(|node| node.site != site).map(|node| node.site.as_str());
    other.filter(|_| inside * 2 > voters().count()).unwrap_or(site)
}

/// A group on its leader, and the loss that these lines are to it.
fn loss<'v>(
    views: &'v [NodeView],
    lines: &Lines,
    group: u32,
) -> Option<(&'v v1::GroupStatus, &'v v1::LossStatus)> {
    let (leader, status) = leader_of(views, group)?;
    let leads_in = views.iter().find(|view| view.info.name == leader).map(|view| &view.info.zone);
    let (kind, name) = match lines {
        Lines::OfZone(zone) => ("zone", zone.as_str()),
        Lines::OfSite(site) => ("site", smaller_side(views, &status.voter_ids, site)),
        // The leader stays with the remote site, as if the other zone were lost.
        Lines::Between([a, b]) => ("zone", if leads_in == Some(a) { b.as_str() } else { a.as_str() }),
    };
    Some((status, status.losses.iter().find(|loss| loss.kind == kind && loss.name == *name)?))
}

/// What the cluster would do without these lines.
fn cut(views: &[NodeView], lines: &Lines) -> Result<String, String> {
    let mut said = Vec::new();
    for group in groups(views) {
        match loss(views, lines, group) {
            Some((_, loss)) if !checks::is_fatal(loss) => {
                let geo = if loss.geo_writable { "" } else { ", without class geo" };
                said.push(format!("group {group} goes on, led in zone {}{geo}", loss.leader_zone));
            }
            _ if leader_of(views, group).is_none() => return Err(format!("group {group} has no leader")),
            _ => return Err(format!("group {group} would stop")),
        }
    }
    Ok(said.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: all checks passed and the approval was used up before the drill's own client was refused.
    #[test]
    fn whoever_may_not_append_hears_it_before_the_drill() {
        let grant = |roles: &str| {
            let toml =
                format!(r#"grants = [{{ who = "human/li.wei", roles = [{roles}], journals = ["notes"] }}]"#);
            v1::AccessTable { version: 1, toml }
        };
        let with = |code: &str| {
            let currencies = vec![v1::Currency { code: code.into(), ..Default::default() }];
            v1::Journal { currencies, ..Default::default() }
        };
        let (notes, payments) = (with("XXX"), with("CNY"));
        let (none, operator) = (v1::AccessTable::default(), grant(r#""operator""#));
        let (writer, clearing) = (grant(r#""reader", "writer""#), grant(r#""clearing-operator""#));
        // journal, table, whether the drill may run
        let rows = [
            (None, &none, true),
            (Some(&payments), &none, false),
            (None, &operator, false),
            (Some(&notes), &operator, false),
            (None, &writer, false),
            (Some(&notes), &writer, true),
            (None, &clearing, true),
        ];
        let who = "human/li.wei".parse().expect("a name");
        for (journal, table, may) in rows {
            let said = may_probe("notes", journal, Some(&who), table);
            assert_eq!(said.is_ok(), may, "{journal:?} {}: {said:?}", table.toml);
        }
    }

    #[test]
    fn an_external_fault_needs_a_whole_cluster_and_leave_to_stop_it() {
        for (step, letters, expect_outage, expected) in [
            ("zone = 'a'", "Lffff", false, Ok("group 0 goes on")),
            ("site = 'west'", "Lffff", false, Ok("group 0 goes on, without class geo")),
            ("nodes = ['a1', 'b1', 'c1']", "Lffff", false, Err("group 0 would stop")),
            ("site = 'east'", "Lffff", true, Ok("group 0 would stop")),
            (
                "zone = 'a'\ntakeover = true",
                "Lffff",
                true,
                Err("group 0 would keep a majority: it needs no takeover"),
            ),
            (
                "zone = 'a'",
                "cfLff",
                true,
                Err("not every node is in contact with a leader: a1 answers, and no leader hears it"),
            ),
        ] {
            let parsed = toml::from_str(&format!("{step}\nwithin = '1m'")).expect("a step");
            let found = external(&super::super::presence::tests::cluster(letters), &parsed, expect_outage);
            assert_eq!(found, expected.map(String::from).map_err(String::from), "{step}");
        }
    }

    #[test]
    fn a_city_that_is_cut_off_from_the_remote_site_goes_on() {
        let view = |(name, site): (&str, &str)| {
            let (name, site) = (name.to_owned(), site.to_owned());
            let zone = name.chars().take(1).collect();
            let info = v1::NodeInfo { name, site, zone, role: "voter".into(), ..Default::default() };
            NodeView { info, status: Ok(v1::NodeStatus::default()) }
        };
        let mut views = [("a1", "east"), ("b1", "east"), ("c1", "west")].map(view);
        let loss = |name: &str, goes_on: bool| v1::LossStatus {
            kind: "site".into(),
            name: name.into(),
            leader_zone: if goes_on { "a".into() } else { String::new() },
            city_writable: goes_on,
            ..Default::default()
        };
        let losses = vec![loss("east", false), loss("west", true)];
        let group =
            v1::GroupStatus { role: "leader".into(), losses, voter_ids: vec![0], ..Default::default() };
        views[0].status = Ok(v1::NodeStatus { groups: vec![group], ..Default::default() });
        for site in ["east", "west"] {
            let said = cut(&views, &Lines::OfSite(site.into()));
            assert_eq!(said, Ok("group 0 goes on, led in zone a, without class geo".into()), "{site}");
        }
    }
}
