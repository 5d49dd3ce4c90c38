//! What a drill would meet and do, by what the nodes say. Changes nothing.
//!
//! Invariants: a drill that only observes and one that is carried out see the same checks; what a step would stop is decided by
//! [`tercet_health`].

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use tercet_health::{Group, Safety};
use tercet_ledger::access::{Act, Table};
use tercet_proto::client::Client;
use tercet_proto::tls::Who;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use tercet_proto::views::{NodeView, groups, leader_of};

use crate::checks::{self, Check};
use crate::error::Error;
use crate::external::External;
use crate::host::Host;
use crate::leadership::Leader;
use crate::plan::{Drill, Kind, Lines, Mode, Step};
use crate::presence::{Presence, presence};
use crate::probe;
use crate::switchover::{Goal, successors};
use crate::views;
use crate::watch::states;

/// How long a node may take to say what a takeover by it would do.
const PLAN_TIMEOUT: Duration = Duration::from_secs(10);

const START_NODE: &str = "start the node";
const AWAIT_DRILL: &str = "wait until the other drill has ended";
const ALLOW_DRILLS: &str = "allow drills in its topology file: [drills] allow = true";

/// Whether payments are safe, and what the members have said.
///
/// # Errors
/// No node answers.
pub async fn look(client: &Client) -> Result<(Safety, Vec<NodeView>), Error> {
    let members: Vec<_> = views::gather_members(client).await?.into_iter().map(|view| view.info).collect();
    Ok(views::confirmed(client, &members).await)
}

/// The checks before a drill by `who`: of the cluster, and one for each step.
///
/// # Errors
/// No node answers.
pub async fn all(
    client: &Client,
    host: &dyn Host,
    drill: &Drill,
    safety: &Safety,
    views: &[NodeView],
    who: Option<&Who>,
    now: Timestamp,
) -> Result<Vec<Check>, Error> {
    let topology = client.topology().await?;
    let mut found = vec![hours(drill, now), nodes(drill, views), journal(client, drill, who).await];
    found.extend(checks::checks(&topology, views, &[], None, None));
    found.push(evacuation(drill, views));
    let (outlook, group) = (
        Outlook { client, host, drill, topology: &topology, safety, views },
        probe_group(client, drill).await,
    );
    for (number, step) in (1..).zip(&drill.steps) {
        found.push(Check {
            what: format!("step {number}: {step}"),
            found: outlook.of_step(step, group).await?,
            why: "a drill must not do what nobody expects",
            mend: "change the step, or allow it: expect_outage = true",
        });
    }
    let mut statuses = views.iter().flat_map(|view| &view.status).flat_map(|status| &status.groups);
    if drill.mode == Mode::Live && statuses.any(|group| group.geo_journals > 0) {
        found.push(geo_payments(&stops(drill, safety, views, group), drill.expect_outage));
    }
    Ok(found)
}

/// Whether the steps with these effects would stop the journals of class geo, which the probe would not notice.
fn geo_payments(effects: &[String], expect_outage: bool) -> Check {
    Check {
        what: "journals of class geo".into(),
        found: match effects.iter().find(|effect| effect.ends_with(checks::GEO_REFUSED)) {
            Some(effect) if expect_outage => Ok(effect.clone()),
            Some(effect) => Err(format!("{effect}, so their payments would stop")),
            None => Ok("they go on whenever class city does".into()),
        },
        why: "their payments need the remote site",
        mend: "change the step, or allow it: expect_outage = true",
    }
}

/// The group of the probe's journal, if a step depends on it. None also if the journal is still to be made.
pub async fn probe_group(client: &Client, drill: &Drill) -> Option<u32> {
    if !drill.steps.iter().any(Step::names_leader_zone) {
        return None;
    }
    // Without a leader this must not wait.
    client.get_journal(&drill.probe, Consistency::Local).await.ok().map(|journal| journal.group)
}

/// The zones that the leader's zone can stand for now: that of this group's leader, or those of all leaders if the group is unknown.
fn leader_zones(views: &[NodeView], group: Option<u32>) -> Result<BTreeSet<String>, String> {
    let zone_of = |group| {
        let leader = Leader::of_group(views, group).ok_or_else(|| format!("group {group} has no leader"));
        leader.map(|leader| leader.zone)
    };
    group.map_or_else(|| groups(views), |group| vec![group]).into_iter().map(zone_of).collect()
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

/// What stops working during the drill, a sentence for each step and effect. `group` is the probe's.
pub fn stops(drill: &Drill, safety: &Safety, views: &[NodeView], group: Option<u32>) -> Vec<String> {
    let (mut said, zones) = (Vec::new(), leader_zones(views, group).unwrap_or_default());
    for (number, step) in (1..).zip(&drill.steps) {
        if !matches!(step, Step::Fault { kind: Kind::Cut, .. } | Step::External(_)) {
            continue;
        }
        let resolved: Vec<Step> = match step.names_leader_zone() {
            true => zones.iter().map(|zone| step.with_leader_in(zone)).collect(),
            false => vec![step.clone()],
        };
        let effect = |(step, group): (&Step, &Group)| {
            let lost = match (step, step.lines()) {
                (_, Ok(Some(lines))) => loss(views, &lines, group.number).map(|loss| nodes_of(views, loss)),
                _ => step.external().map(|step| ids(views, |node| step.names(node))),
            };
            match lost.filter(|lost| goes_on(group, lost)) {
                Some(lost) => checks::geo_without(group, &lost),
                None => Some("appends are refused"),
            }
        };
        let cases = resolved.iter().flat_map(|step| safety.groups.iter().map(move |group| (step, group)));
        let effects: BTreeSet<&str> = cases.filter_map(effect).collect();
        said.extend(effects.into_iter().map(|what| format!("during step {number}, {what}")));
    }
    said
}

fn hours(drill: &Drill, now: Timestamp) -> Check {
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
        // A zone's lines end at every node, so it does not matter which zone will lead.
        let lines_of = |step: &Step| step.with_leader_in(&view.info.zone).lines().ok().flatten();
        drill.mode == Mode::Live && drill.steps.iter().filter_map(lines_of).any(|lines| hits(&lines))
    };
    let trouble = |view: &NodeView| match &view.status {
        Err(why) => Some((format!("{}: {why}", view.info.name), START_NODE)),
        Ok(status) if !status.fault.is_empty() => {
            Some((format!("{}: {}", view.info.name, status.fault), AWAIT_DRILL))
        }
        Ok(status) if is_hit(view) && !status.allows_drills => {
            Some((format!("{} does not allow drills", view.info.name), ALLOW_DRILLS))
        }
        Ok(_) => None,
    };
    let (troubles, remedies): (Vec<String>, Vec<&str>) = views.iter().filter_map(trouble).unzip();
    Check {
        what: "nodes".into(),
        found: if troubles.is_empty() { Ok("all are up".into()) } else { Err(troubles.join("; ")) },
        why: "with a node missing, a drill can become an outage",
        mend: remedies.first().copied().unwrap_or(START_NODE),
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

/// A drill, and the state of the cluster in which its steps are judged.
pub(crate) struct Outlook<'o> {
    pub(crate) client: &'o Client,
    pub(crate) host: &'o dyn Host,
    pub(crate) drill: &'o Drill,
    pub(crate) topology: &'o v1::TopologyInfo,
    pub(crate) safety: &'o Safety,
    pub(crate) views: &'o [NodeView],
}

impl Outlook<'_> {
    /// What a step would do now, or what is in its way. `group` is the probe's.
    ///
    /// # Errors
    /// No node answers.
    pub(crate) async fn of_step(
        &self,
        step: &Step,
        group: Option<u32>,
    ) -> Result<Result<String, String>, Error> {
        if !step.names_leader_zone() {
            return of_resolved(self, step).await;
        }
        let zones = match leader_zones(self.views, group) {
            Ok(zones) => zones,
            Err(why) => return Ok(Err(why)),
        };
        let mut said = Vec::new();
        for zone in zones {
            match of_resolved(self, &step.with_leader_in(&zone)).await? {
                Ok(found) => said.push(format!("zone {zone} ({found})")),
                Err(why) => return Ok(Err(format!("now zone {zone} ({why})"))),
            }
        }
        Ok(Ok(format!("now {}", said.join(" or "))))
    }
}

async fn of_resolved(outlook: &Outlook<'_>, step: &Step) -> Result<Result<String, String>, Error> {
    let &Outlook { client, host, drill, topology, safety, views } = outlook;
    Ok(match step {
        Step::Wait { .. } => Ok("nothing changes".into()),
        Step::Fault { kind, .. } => {
            let lines = step.lines().map_err(Error::InvalidStep)?;
            let Some(lines) = lines else { return Ok(Ok(String::new())) };
            let members: Vec<v1::NodeInfo> = views.iter().map(|view| view.info.clone()).collect();
            match lines.are_in(&members) {
                Err(why) => Err(why),
                Ok(()) if *kind == Kind::Slow => Ok("everything goes on, slower".into()),
                Ok(()) => cut(safety, views, &lines)
                    .or_else(|why| if drill.expect_outage { Ok(why) } else { Err(why) }),
            }
        }
        Step::External(step) => match (external(safety, views, step, drill.expect_outage), step.takeover) {
            (Ok(_), true) => match views.iter().find(|view| !step.names(&view.info)) {
                Some(survivor) => takeover_by(client, host, &survivor.info).await?,
                None => Err("no node would be left".into()),
            },
            (found, _) => found,
        },
        Step::Switchover { to } if !topology.nodes.iter().any(|node| node.zone == *to) => {
            Err(format!("no node is in a zone {to:?}"))
        }
        Step::Switchover { to } => {
            let goal = Goal::switchover(topology, views, to);
            let found = successors(client, topology, &goal, |refusal| host.advise(refusal)).await?;
            let said: Result<Vec<String>, String> = found.into_iter().map(|(_, found)| found).collect();
            said.map(|names| format!("{} would lead", names.join(", ")))
        }
        Step::Takeover { at } => match topology.nodes.iter().find(|node| node.name == *at) {
            None => Err(format!("there is no node {at:?}")),
            Some(node) => takeover_by(client, host, node).await?,
        },
    })
}

/// What a takeover by this node would carry on and give up now.
async fn takeover_by(
    client: &Client,
    host: &dyn Host,
    node: &v1::NodeInfo,
) -> Result<Result<String, String>, Error> {
    let asked = client.only(&client.endpoint_of(node), PLAN_TIMEOUT)?;
    let plan = asked.plan_takeover(v1::PlanTakeoverRequest::default()).await;
    Ok(plan.map(|plan| host.describe_takeover(&plan)).map_err(|error| error.to_string()))
}

fn ids(views: &[NodeView], is_meant: impl Fn(&v1::NodeInfo) -> bool) -> BTreeSet<u64> {
    views.iter().filter(|view| is_meant(&view.info)).map(|view| view.info.id).collect()
}

/// The nodes of a lost zone or site.
fn nodes_of(views: &[NodeView], loss: &v1::LossStatus) -> BTreeSet<u64> {
    ids(views, |node| loss.name == if loss.kind == "zone" { node.zone.as_str() } else { node.site.as_str() })
}

fn goes_on(group: &Group, lost: &BTreeSet<u64>) -> bool {
    group.could_place_without(lost, false) == Some(true)
}

/// The end of a sentence about a group that goes on.
fn but_geo(group: &Group, lost: &BTreeSet<u64>) -> &'static str {
    checks::geo_without(group, lost).map_or("", |_| ", without class geo")
}

/// What the cluster would do without the nodes of an external step. All must be there, or nobody could see them go.
fn external(
    safety: &Safety,
    views: &[NodeView],
    step: &External,
    expect_outage: bool,
) -> Result<String, String> {
    step.is_in(&views.iter().map(|view| view.info.clone()).collect::<Vec<_>>())?;
    let mut absent: Vec<_> =
        views.iter().map(|view| (view.info.name.clone(), presence(views, view))).collect();
    absent.retain(|(_, found)| *found != Presence::Present);
    if !absent.is_empty() {
        return Err(format!("not every node is in contact with a leader: {}", states(&absent)));
    }
    let lost = ids(views, |node| step.names(node));
    let of_group = |group: &Group| {
        let number = group.number;
        let voters = || group.members.iter().filter(|member| member.votes);
        let keeps_majority =
            voters().filter(|voter| !lost.contains(&voter.id)).count() * 2 > voters().count();
        if step.takeover && keeps_majority {
            Err(format!("group {number} would keep a majority: it needs no takeover"))
        } else if goes_on(group, &lost) {
            Ok(format!("group {number} goes on{}", but_geo(group, &lost)))
        } else if expect_outage {
            Ok(format!("group {number} would stop"))
        } else {
            Err(format!("group {number} would stop"))
        }
    };
    Ok(safety.groups.iter().map(of_group).collect::<Result<Vec<_>, _>>()?.join("; "))
}

/// The site that is as if lost when `site` is cut off from the other one: the nodes of the larger side still have each other.
fn smaller_side<'v>(views: &'v [NodeView], voter_ids: &[u64], site: &'v str) -> &'v str {
    let voters = || views.iter().map(|view| &view.info).filter(|node| voter_ids.contains(&node.id));
    let inside = voters().filter(|node| node.site == site).count();
    let other = voters().find(|node| node.site != site).map(|node| node.site.as_str());
    other.filter(|_| inside * 2 > voters().count()).unwrap_or(site)
}

/// The loss that these lines are to a group, as its leader foresees it.
fn loss<'v>(views: &'v [NodeView], lines: &Lines, group: u32) -> Option<&'v v1::LossStatus> {
    let (leader, status) = leader_of(views, group)?;
    let leads_in = views.iter().find(|view| view.info.name == leader).map(|view| &view.info.zone);
    let (kind, name) = match lines {
        Lines::OfZone(zone) => ("zone", zone.as_str()),
        Lines::OfSite(site) => ("site", smaller_side(views, &status.voter_ids, site)),
        // The leader stays with the remote site, as if the other zone were lost.
        Lines::Between([a, b]) => ("zone", if leads_in == Some(a) { b.as_str() } else { a.as_str() }),
    };
    status.losses.iter().find(|loss| loss.kind == kind && loss.name == *name)
}

/// What the cluster would do without these lines.
fn cut(safety: &Safety, views: &[NodeView], lines: &Lines) -> Result<String, String> {
    let mut said = Vec::new();
    for group in &safety.groups {
        let number = group.number;
        match loss(views, lines, number).map(|loss| (&loss.leader_zone, nodes_of(views, loss))) {
            Some((zone, lost)) if !zone.is_empty() && goes_on(group, &lost) => {
                said.push(format!("group {number} goes on, led in zone {zone}{}", but_geo(group, &lost)));
            }
            _ if leader_of(views, number).is_none() => return Err(format!("group {number} has no leader")),
            _ => return Err(format!("group {number} would stop")),
        }
    }
    Ok(said.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::presence::tests::cluster;

    #[test]
    fn a_drill_stops_payments_of_class_geo_only_if_it_expects_an_outage() {
        let effect = |what: &str| [format!("during step 1, {what}")];
        assert!(!geo_payments(&effect(checks::GEO_REFUSED), false).is_fine());
        assert!(geo_payments(&effect(checks::GEO_REFUSED), true).is_fine());
        assert!(geo_payments(&[], false).is_fine());
    }

    /// Regression: all checks passed and the approval was used up before the drill's own client was refused.
    #[test]
    fn whoever_may_not_append_hears_it_before_the_drill() {
        let grant = |roles: &str| {
            let toml =
                format!(r#"grants = [{{ who = "human/li.wei", roles = [{roles}], journals = ["notes"] }}]"#);
            v1::AccessTable { version: 1, toml, ..Default::default() }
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
            ("zone = 'a'", "Lffsf", false, Err("group 0 would stop")),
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
            let views = cluster(letters);
            let found = external(&Safety::of(&views, None), &views, &parsed, expect_outage);
            assert_eq!(found, expected.map(String::from).map_err(String::from), "{step}");
        }
    }

    fn cut_of(letters: &str, lines: &Lines) -> Result<String, String> {
        let loss = |(kind, name, leader_zone): (&str, &str, &str)| v1::LossStatus {
            kind: kind.into(),
            name: name.into(),
            leader_zone: leader_zone.into(),
            ..Default::default()
        };
        let mut views = cluster(letters);
        views[0].status.as_mut().expect("a leader").groups[0].losses =
            [("zone", "a", "b"), ("site", "east", ""), ("site", "west", "a")].map(loss).into();
        cut(&Safety::of(&views, None), &views, lines)
    }

    #[test]
    fn the_leaders_zone_is_that_of_the_probes_group() {
        let mut views = cluster("Lffff");
        let second = v1::GroupStatus { group: 1, role: "leader".into(), ..Default::default() };
        views[2].status.as_mut().expect("b1 answers").groups.push(second);
        let zones = |group| leader_zones(&views, group).map(|zones| Vec::from_iter(zones).join(" "));
        assert_eq!([Some(0), Some(1), None].map(zones), ["a", "b", "a b"].map(|zones| Ok(zones.into())));
        assert_eq!(zones(Some(2)), Err("group 2 has no leader".into()));
    }

    #[test]
    fn every_node_must_allow_a_fault_in_the_leaders_zone() {
        let drill = "name = 'n'\nmode = 'live'\ntargets = { rto = '1s' }\n\
                     steps = [{ do = 'fault', kind = 'cut', zone = '@leader', for = '1s' }]";
        let found = nodes(&drill.parse().expect("a drill"), &cluster("Lffff")).found;
        assert_eq!(found.expect_err("drills are not allowed").matches("does not allow").count(), 5);
    }

    #[test]
    fn the_advice_about_a_node_fits_its_trouble() {
        let drill = "name = 'n'\nmode = 'live'\ntargets = { rto = '1s' }\n\
                     steps = [{ do = 'fault', kind = 'cut', zone = 'a', for = '1s' }]";
        let drill = drill.parse().expect("a drill");
        for (letters, allows_drills, fault, advice) in [
            ("Lfffx", true, "", "start the node"),
            ("Lffff", true, "a drill has made the lines to c1 cut", "wait until the other drill"),
            ("Lffff", false, "", "allow drills"),
        ] {
            let mut views = cluster(letters);
            for status in views.iter_mut().flat_map(|view| &mut view.status) {
                status.allows_drills = allows_drills;
                status.fault = fault.into();
            }
            let check = nodes(&drill, &views);
            assert!(!check.is_fine() && check.mend.starts_with(advice), "{:?}: {}", check.found, check.mend);
        }
    }

    #[test]
    fn a_city_that_is_cut_off_from_the_remote_site_goes_on() {
        for site in ["east", "west"] {
            let said = cut_of("Lffff", &Lines::OfSite(site.into()));
            assert_eq!(said, Ok("group 0 goes on, led in zone a, without class geo".into()), "{site}");
        }
    }

    #[test]
    fn a_zone_is_not_cut_off_while_a_voter_that_is_then_needed_is_far_behind() {
        let zone = Lines::OfZone("a".into());
        assert_eq!(cut_of("Lffff", &zone), Ok("group 0 goes on, led in zone b".into()));
        assert_eq!(cut_of("Lffsf", &zone), Err("group 0 would stop".into()));
    }
}
