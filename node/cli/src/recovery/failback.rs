//! `tercet failback`: brings the nodes that have joined again back into office, one safe step after the other.
//!
//! Invariant: every step follows from what the cluster says now. So an interrupted failback is continued by running it again, and nothing is
//! done twice.

use std::time::{Duration, Instant};

use clap::Args;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::change_member_request::Change;

use crate::common::catch_up::{Reporter, copying};
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::members::{change_all, changes};
use crate::common::output::{notice, print};
use crate::common::views;
use tercet_ledger::epoch::Epoch;
use tercet_ledger::placement::{Voter, bears_any_zone, fatal_zones};

/// Arguments of `tercet failback`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet failback --plan
  tercet failback --endpoint c1:7201
  tercet failback a1 a2 b1 b3        if b3 takes the place of b2

Start the missing voters first, each after `tercet rejoin`. Clients go on meanwhile. The nodes begin to vote when they have caught up, and the
first ones together, so that the loss of one never stops the cluster. Then entries need the zones of their class again, and leadership returns to
the preferred zone. Run it again if it is interrupted.")]
pub(crate) struct FailbackArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Only shows what would be done next
    #[arg(long, visible_alias = "dry-run")]
    plan: bool,
    /// The nodes that shall vote with those that do [default: those that voted before the takeover, unless they were removed or retired]
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

const LOOK_PAUSE: Duration = Duration::from_millis(500);
/// A group may be without a leader for so long.
const LEADERLESS_MAX: Duration = Duration::from_secs(30);
/// A member that the leader has not heard for so long does not count.
const CONTACT_MS_MAX: u64 = 3_000;
/// How long members that do not answer are waited for, if nothing else is to be done.
const SILENT_MAX: Duration = Duration::from_secs(45);
/// A learner that lags no more than this can vote.
const CAUGHT_UP_ENTRIES: u64 = 64;
/// More nodes at once are not looked at.
const READY_MAX: usize = 10;

/// A node that shall vote.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Seat {
    name: String,
    voter: Voter,
    state: State,
}

/// How far a node is. The order matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Votes,
    CaughtUp,
    /// It copies the log, or does not answer yet.
    Behind,
    /// It is no member.
    Absent,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// Let these nodes vote.
    Promote(Vec<String>),
    /// These nodes are still copying the log.
    Wait(Vec<String>),
    /// These nodes have to join first.
    Rejoin(Vec<String>),
    /// These nodes have caught up, but if they voted, the loss of one of these zones would stop the cluster. No nodes: all vote, and it is so.
    Unsafe(Vec<String>, Vec<String>),
    /// All of them vote.
    Done,
}

/// What the cluster says now.
struct Look {
    step: Step,
    /// Whether any group still goes on alone.
    alone: bool,
    /// The members that shall vote, and that a leader has not heard lately.
    silent: Vec<String>,
    /// Whether there has been a takeover.
    was_taken_over: bool,
    /// How far the nodes are that copy files.
    copies: Vec<String>,
}

impl Look {
    /// Whether only the silent members can bring the next step about.
    fn waits_for_silent(&self) -> bool {
        match &self.step {
            Step::Wait(nodes) => nodes.iter().all(|node| self.silent.contains(node)),
            Step::Done => self.alone && !self.silent.is_empty(),
            _ => false,
        }
    }
}

/// The largest set of nodes that can begin to vote now, so that the loss of any one zone can be survived afterwards. Empty: there is none.
fn together(seats: &[Seat]) -> Vec<String> {
    let of = |state| seats.iter().filter(move |seat| seat.state == state);
    let ready: Vec<&Seat> = of(State::CaughtUp).take(READY_MAX).collect();
    let sets = (1..1_u32 << ready.len()).rev().map(|set| {
        let chosen = ready.iter().enumerate().filter(move |(at, _)| set & 1 << at != 0);
        chosen.map(|(_, seat)| *seat).collect::<Vec<_>>()
    });
    let voting: Vec<Voter> = of(State::Votes).map(|seat| seat.voter.clone()).collect();
    let is_safe = |chosen: &Vec<&Seat>| {
        let voters = voting.iter().chain(chosen.iter().map(|seat| &seat.voter)).cloned().collect::<Vec<_>>();
        bears_any_zone(&voters, &voters.iter().map(|voter| voter.node_id).collect())
    };
    let best = sets.filter(is_safe).max_by_key(Vec::len).unwrap_or_default();
    best.into_iter().map(|seat| seat.name.clone()).collect()
}

/// The zones whose loss would stop the cluster if all of these nodes voted.
fn fatal(seats: &[Seat]) -> Vec<String> {
    let voters: Vec<Voter> = seats.iter().map(|seat| seat.voter.clone()).collect();
    let zones = fatal_zones(&voters, &voters.iter().map(|voter| voter.node_id).collect());
    zones.into_iter().map(str::to_owned).collect()
}

/// Decides what to do next. `alone`: entries count without the lost zones, until the loss of any zone can be survived. Pure.
fn next(seats: &[Seat], alone: bool) -> Step {
    let of = |state| -> Vec<String> {
        seats.iter().filter(|seat| seat.state == state).map(|seat| seat.name.clone()).collect()
    };
    let (caught_up, fatal) = (of(State::CaughtUp), fatal(seats));
    match (together(seats), of(State::Behind), of(State::Absent)) {
        (ready, ..) if !ready.is_empty() => Step::Promote(ready),
        (_, behind, _) if !behind.is_empty() => Step::Wait(behind),
        (_, _, absent) if !absent.is_empty() => Step::Rejoin(absent),
        _ if !caught_up.is_empty() || alone && !fatal.is_empty() => Step::Unsafe(caught_up, fatal),
        _ => Step::Done,
    }
}

/// Brings the nodes back.
///
/// # Errors
/// What the cluster refused, or nodes that are still missing.
pub(crate) async fn failback(args: FailbackArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let (mut said, mut leaderless, mut stuck) = (String::new(), None, None);
    let mut reporter = Reporter::new(false);
    loop {
        let Some(seen) = look(&client, &args.nodes).await? else {
            // Leadership returns to the city meanwhile.
            if leaderless.get_or_insert_with(Instant::now).elapsed() >= LEADERLESS_MAX {
                return Err(Failure::failed(
                    "a group has had no leader for too long: look at `tercet status`",
                ));
            }
            tokio::time::sleep(LOOK_PAUSE).await;
            continue;
        };
        leaderless = None;
        stuck = seen.waits_for_silent().then(|| stuck.unwrap_or_else(Instant::now));
        let Look { step, alone, silent, was_taken_over, copies } = seen;
        let no_answer =
            if silent.is_empty() { String::new() } else { format!("; no answer from {}", silent.join(", ")) };
        if stuck.is_some_and(|since| since.elapsed() >= SILENT_MAX) {
            return Err(Failure::failed(format!("not back yet{no_answer}: start them, and run this again")));
        }
        let text = describe(&step, alone) + &no_answer;
        if args.plan {
            return print(&text);
        }
        // The last line says that all is done.
        if text != said && (alone || !matches!(step, Step::Done)) {
            notice(&format!("tercet: {text}"));
            said = text;
        }
        reporter.report(copies.join("; "));
        match step {
            Step::Promote(nodes) => {
                let Some((first, with)) = nodes.split_first() else { continue };
                let changes = changes(&client, first, Change::Promote, with, false).await?;
                if let Some(refused) = change_all(&client, changes, |_, _| Ok(())).await? {
                    return Err(refused);
                }
            }
            Step::Rejoin(missing) => {
                return Err(Failure::failed(format!(
                    "not back yet: {}; on each machine, stop the node, run `tercet rejoin`, start it, and run this again; \
                     if one is gone for good, `tercet member remove` it, or name the nodes that shall vote",
                    missing.join(", ")
                )));
            }
            Step::Unsafe(nodes, _) => {
                let force = nodes.split_first().map(|(first, with)| {
                    let with: String = with.iter().map(|name| format!(" --with {name}")).collect();
                    format!(", or force it: `tercet member promote {first}{with} --force`")
                });
                return Err(Failure::failed(format!(
                    "not back yet: name a node of another zone, too{}",
                    force.unwrap_or_default()
                )));
            }
            Step::Done if !alone => {
                let done = match was_taken_over {
                    true => "the city votes again, and entries need the zones of their class",
                    false => "there was no takeover, and all voters vote",
                };
                return print(&format!("{done}{no_answer}"));
            }
            Step::Done | Step::Wait(_) => tokio::time::sleep(LOOK_PAUSE).await,
        }
    }
}

fn describe(step: &Step, alone: bool) -> String {
    match step {
        Step::Promote(nodes) => format!("{} can vote: let them, all at once", nodes.join(", ")),
        Step::Wait(nodes) => format!("{}: still copying the log", nodes.join(", ")),
        Step::Rejoin(nodes) => format!("{} have to join first: `tercet rejoin`", nodes.join(", ")),
        Step::Unsafe(nodes, zones) => {
            let who = if nodes.is_empty() {
                "all nodes vote, and entries still count without the lost zones".into()
            } else {
                format!("{} cannot vote yet", nodes.join(", "))
            };
            format!("{who}: the loss of zone {} would stop the cluster", zones.join(" or of zone "))
        }
        Step::Done if alone => {
            "all nodes vote; entries still count without the lost zones, which ends by itself".into()
        }
        Step::Done => "nothing is left to do".into(),
    }
}

/// Whether the cluster can lose any zone again, and the nodes that still do not vote would take that away.
pub(super) async fn is_as_far_as_safe(client: &Client) -> Result<bool, Failure> {
    Ok(look(client, &[]).await?.is_some_and(|look| !look.alone && matches!(look.step, Step::Unsafe(..))))
}

/// The next step. None: a group has no leader now. A node is as far as it is in the group where it is least far.
async fn look(client: &Client, chosen: &[String]) -> Result<Option<Look>, Failure> {
    let views = views::gather(client).await?;
    if let Some(unknown) = chosen.iter().find(|name| views.iter().all(|view| view.info.name != **name)) {
        return Err(Failure::input(format!("the cluster has no node {unknown:?}; see `tercet status`")));
    }
    let leader = |group| views::leader_of(&views, group).map(|(_, status)| status);
    let Some(groups) = views::groups(&views).into_iter().map(leader).collect::<Option<Vec<_>>>() else {
        return Ok(None);
    };
    // A log of large batches lacks few entries although it lacks much.
    let state_in = |node, status: &v1::GroupStatus| match state(node, status) {
        State::CaughtUp if copying(&views, node, status.group).is_some() => State::Behind,
        state => state,
    };
    let copies_of = |node: &v1::NodeInfo| {
        let copies = groups.iter().filter_map(|status| copying(&views, node.id, status.group));
        copies.map(|copy| format!("{}: group {} {}", node.name, copy.group, copy.message)).collect::<Vec<_>>()
    };
    let seat = |node: &v1::NodeInfo| Seat {
        name: node.name.clone(),
        voter: Voter::new(node.id, node.zone.as_str(), node.site.as_str()),
        state: groups.iter().map(|status| state_in(node.id, status)).max().unwrap_or(State::Absent),
    };
    let votes = |node: &v1::NodeInfo| groups.iter().any(|status| status.voter_ids.contains(&node.id));
    let is_wanted = |node: &&v1::NodeInfo| match chosen {
        [] => node.is_voter() || votes(node),
        chosen => chosen.contains(&node.name) || votes(node),
    };
    let seats: Vec<Seat> = views.iter().map(|view| &view.info).filter(is_wanted).map(seat).collect();
    let is_silent = |seat: &&Seat| {
        let mut replicas = groups.iter().flat_map(|status| &status.replicas);
        replicas.any(|replica| replica.node_id == seat.voter.node_id && !is_heard(replica))
    };
    let alone = groups.iter().any(|status| status.alone);
    Ok(Some(Look {
        step: next(&seats, alone),
        alone,
        copies: views.iter().flat_map(|view| copies_of(&view.info)).collect(),
        silent: seats.iter().filter(is_silent).map(|seat| seat.name.clone()).collect(),
        was_taken_over: views
            .iter()
            .flat_map(|view| &view.status)
            .any(|status| status.epoch > Epoch::FIRST.number),
    }))
}

fn is_heard(replica: &v1::ReplicaStatus) -> bool {
    replica.last_contact_ms.is_some_and(|ms| ms <= CONTACT_MS_MAX)
}

fn state(node: u64, status: &v1::GroupStatus) -> State {
    let lag = |replica: &v1::ReplicaStatus| status.last_index.saturating_sub(replica.matched_index);
    match status.replicas.iter().find(|replica| replica.node_id == node) {
        _ if status.voter_ids.contains(&node) => State::Votes,
        Some(replica) if is_heard(replica) && lag(replica) <= CAUGHT_UP_ENTRIES => State::CaughtUp,
        Some(_) => State::Behind,
        None => State::Absent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seats(text: &str) -> Vec<Seat> {
        let seat = |(id, one): (u64, &str)| {
            let (name, state) = one.split_once(':').expect("name:state");
            let state = match state {
                "votes" => State::Votes,
                "ready" => State::CaughtUp,
                "behind" => State::Behind,
                _ => State::Absent,
            };
            let (zone, site) = (&name[..1], if name.starts_with('c') { "west" } else { "east" });
            Seat { name: name.into(), voter: Voter::new(id, zone, site), state }
        };
        (1..).zip(text.split_whitespace()).map(seat).collect()
    }

    #[test]
    fn a_learner_that_has_died_is_not_caught_up() {
        let heard = |ms| {
            let replica = v1::ReplicaStatus { node_id: 1, last_contact_ms: Some(ms), ..Default::default() };
            state(1, &v1::GroupStatus { replicas: vec![replica], ..Default::default() })
        };
        assert_eq!([heard(90), heard(60_000)], [State::CaughtUp, State::Behind]);
    }

    #[test]
    fn the_first_nodes_that_return_vote_together() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let promote = |nodes: &[&str]| Step::Promote(names(nodes));
        let rows = [
            ("nobody is back", "a1:no b1:no c1:votes", Step::Rejoin(names(&["a1", "b1"]))),
            ("one alone would be fatal", "a1:ready b1:no c1:votes", Step::Rejoin(names(&["b1"]))),
            ("two in two zones", "a1:ready a2:no b1:ready b2:no c1:votes", promote(&["a1", "b1"])),
            ("two in one zone", "a1:ready a2:ready b1:behind c1:votes", Step::Wait(names(&["b1"]))),
            (
                "four voters cannot lose two",
                "a1:ready a2:ready b1:ready b2:no c1:votes",
                promote(&["a1", "b1"]),
            ),
            (
                "so one more waits",
                "a1:votes a2:ready b1:votes b2:behind c1:votes",
                Step::Wait(names(&["b2"])),
            ),
            ("and two follow", "a1:votes a2:ready b1:votes b2:ready c1:votes", promote(&["a2", "b2"])),
            ("all", "a1:votes a2:votes b1:votes b2:votes c1:votes", Step::Done),
            // Regression: these were called done, and the command waited for ever, or said that the city votes again.
            (
                "two in one zone, and no others",
                "a1:ready a2:ready c1:votes",
                Step::Unsafe(names(&["a1", "a2"]), names(&["a", "c"])),
            ),
            (
                "a fourth voter",
                "a1:votes a2:ready b1:votes c1:votes",
                Step::Unsafe(names(&["a2"]), names(&["a"])),
            ),
            ("by force", "a1:votes a2:votes c1:votes", Step::Unsafe(Vec::new(), names(&["a", "c"]))),
        ];
        for (what, seen, expected) in rows {
            assert_eq!(next(&seats(seen), true), expected, "{what}");
        }
        assert_eq!(next(&seats("a1:votes a2:votes b1:votes"), false), Step::Done, "it was never better");
    }
}
