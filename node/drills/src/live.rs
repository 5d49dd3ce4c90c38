//! Carries a drill out: imposes its faults, moves leadership, and watches over everything meanwhile.
//!
//! ```text
//! operation begun -> probe running -> each step, then recovered -> faults healed, operation ended -> probe judged
//! ```
//!
//! Invariants: whatever ends the steps, the faults are healed and the operation is over; leadership stays where a step has moved it only
//! while the operation lasts; a fault that no step imposes or names aborts it; nodes that belong to no group are left alone; the
//! leader's zone is resolved once, when its step begins, so a fault never follows the leader.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use jiff::Timestamp;
use tercet_ledger::access::Table;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1;
use tercet_proto::views::NodeView;
use tercet_recovery::control::ask_all;

use crate::error::Error;
use crate::host::Host;
use crate::leadership::{Leader, Leadership};
use crate::outlook;
use crate::plan::{Drill, Kind, Lines, Step};
use crate::probe::{Probe, locked};
use crate::report::{Mark, Report, StepReport, ms_between};
use crate::switchover::{Goal, move_all};
use crate::views;
use crate::watch::{NOT_OURS, Watch};

/// Nodes end a fault after this time unless it is imposed again.
const FAULT_LASTS_MS: u64 = 6_000;
const RENEW_PAUSE: Duration = Duration::from_secs(2);
/// The cluster ends the operation after this time if this process has died.
const OPERATION_LASTS_MS: u64 = 30_000;
const EXTEND_PAUSE: Duration = Duration::from_secs(10);
const GUARD_PAUSE: Duration = Duration::from_millis(250);
const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// How long the cluster may take to recover from a step.
const RECOVERY: Duration = Duration::from_secs(60);
/// Clients are served when they wait for no longer than this.
const SERVED: Duration = Duration::from_millis(200);
/// Before the first step. After each one, clients have to be served for so long.
const CALM: Duration = Duration::from_secs(1);

/// How long the operation's end is asked for. An external fault may have left no leader.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// An event of a node, and when this process heard of it.
struct Heard {
    at: Instant,
    event: v1::Event,
}

/// The step that is being carried out.
struct Present {
    what: String,
    /// The zone that the leader's zone was resolved to, if the step names that.
    leader_zone: Option<String>,
    /// Who led the probe's group at the beginning.
    leader: Option<Leader>,
    begun: Instant,
    /// When its fault was in force on all nodes.
    imposed: Option<Instant>,
}

struct Run<'r> {
    client: &'r Client,
    host: &'r dyn Host,
    drill: &'r Drill,
    /// Each step of the drill with real names only, once it has begun.
    resolved: &'r [OnceLock<Step>],
    topology: v1::TopologyInfo,
    /// What the nodes said before.
    before: Vec<NodeView>,
    /// What they said when all were last well.
    well: Mutex<Vec<NodeView>>,
    /// The external step that is under way, or has ended the drill.
    watch: Mutex<Option<Arc<Watch<'r>>>>,
    operation: u64,
    begun: Instant,
    present: Mutex<Option<Present>>,
    heard: Mutex<Vec<Heard>>,
}

/// The request that begins a drill's operation.
pub fn beginning(drill: &Drill, operation: u64) -> v1::SetOperationRequest {
    v1::SetOperationRequest {
        id: operation,
        what: drill.operation(),
        lasts_ms: OPERATION_LASTS_MS,
        preference: None,
    }
}

/// Carries the drill out, and adds what happened to the report.
///
/// # Errors
/// Another operation is under way, or the cluster does not answer: nothing has been imposed then.
pub async fn run(
    client: &Client,
    host: &dyn Host,
    drill: &Drill,
    table: Option<&Table>,
    report: &mut Report,
) -> Result<(), Error> {
    let before = views::gather_members(client).await?;
    let nodes = before.iter().map(|view| view.info.clone()).collect();
    let resolved = vec![OnceLock::new(); drill.steps.len()];
    let run = Run {
        client,
        host,
        drill,
        resolved: &resolved,
        topology: v1::TopologyInfo { nodes, ..client.topology().await? },
        well: Mutex::new(before.clone()),
        watch: Mutex::default(),
        before,
        // 0 stands for every drill.
        operation: rand::random::<u64>().max(1),
        begun: Instant::now(),
        present: Mutex::default(),
        heard: Mutex::default(),
    };
    client.set_operation(beginning(drill, run.operation)).await?;
    let done = Box::pin(run.with_probe(table, report)).await;
    run.clean_up().await;
    done
}

impl<'r> Run<'r> {
    fn extension(&self, lasts_ms: u64) -> v1::SetOperationRequest {
        v1::SetOperationRequest { lasts_ms, ..beginning(self.drill, self.operation) }
    }

    /// What the members say now.
    async fn gather(&self) -> Vec<NodeView> {
        ask_all(self.client, self.topology.nodes.clone()).await
    }

    fn watch(&self) -> Option<Arc<Watch<'r>>> {
        locked(&self.watch).clone()
    }

    async fn with_probe(&self, table: Option<&Table>, report: &mut Report) -> Result<(), Error> {
        let probe =
            Probe::start(self.client, &self.topology.nodes, self.drill, &report.id, &report.business_date())
                .await?;
        let carried_out = tokio::select! {
            biased;
            why = self.guard(&probe) => Err(why),
            why = self.watch_nodes() => Err(why),
            why = self.extend() => Err(why),
            why = self.host.interrupted() => Err(why),
            why = self.listen() => Err(why),
            done = self.steps(&probe, &mut report.steps) => done,
        };
        // Before the open answers are awaited: they may need the lines.
        self.heal().await;
        if let Err(why) = carried_out {
            self.host.say(&format!("the drill is aborted: {why}"));
            report.aborted = why;
            report.steps.extend(self.report(&probe, None));
        }
        let mut gone = None;
        if let Some(watch) = self.watch() {
            watch.leave();
            (report.takeover, gone) = watch.takeover(self.client, table).await.unzip();
        }
        let finished = tokio::select! {
            finished = probe.finish(gone) => finished.map_err(|error| self.host.explain(error)),
            why = self.host.interrupted() => Err(why),
        };
        match finished {
            Ok((probed, loss)) => {
                report.probed = Some(probed);
                report.takeover.iter_mut().for_each(|takeover| takeover.loss = loss);
            }
            // There is a report all the same.
            Err(why) if report.aborted.is_empty() => {
                report.aborted = format!("nobody knows what is missing: {why}");
            }
            Err(_) => {}
        }
        Ok(())
    }

    async fn steps(&self, probe: &Probe, reports: &mut Vec<StepReport>) -> Result<(), String> {
        let mut is_announced = false;
        for (step, resolved) in self.drill.steps.iter().zip(self.resolved) {
            // An external step is watched from the first moment, because people may be early.
            if step.external().is_none() {
                *locked(&self.watch) = None;
                if !std::mem::replace(&mut is_announced, true) {
                    tokio::time::sleep(CALM).await;
                    self.announced().await?;
                }
            }
            let leader = self.leader_before(step, probe.group()).await?;
            let leader_zone =
                leader.as_ref().filter(|_| step.names_leader_zone()).map(|leader| leader.zone.clone());
            let step = match &leader_zone {
                Some(zone) => resolved.get_or_init(|| step.with_leader_in(zone)),
                None => step,
            };
            let what = if leader_zone.is_some() { format!("the leader's {step}") } else { step.to_string() };
            if step.external().is_none() {
                self.host.say(&what);
            }
            *locked(&self.present) =
                Some(Present { what, leader_zone, leader, begun: Instant::now(), imposed: None });
            let has_passed = self.carry_out(step, probe).await?;
            // Before the report: clients may have to wait for longer than the step takes.
            let leader = if has_passed {
                self.recovered(probe).await?;
                Leader::of_group(&locked(&self.well), probe.group())
            } else {
                None
            };
            reports.extend(self.report(probe, leader));
            if !has_passed {
                break;
            }
        }
        Ok(())
    }

    /// Who leads this group just before a step. A step that names the leader's zone waits until there is a leader, and until it passes
    /// its check for that zone: leadership may have moved since the checks before the drill.
    async fn leader_before(&self, step: &Step, group: u32) -> Result<Option<Leader>, String> {
        if !step.names_leader_zone() {
            let views =
                if step.external().is_some() { locked(&self.well).clone() } else { self.gather().await };
            return Ok(Leader::of_group(&views, group));
        }
        let begun = Instant::now();
        loop {
            let (safety, views) = views::confirmed(self.client, &self.topology.nodes).await;
            let outlook = outlook::Outlook {
                client: self.client,
                host: self.host,
                drill: self.drill,
                topology: &self.topology,
                safety: &safety,
                views: &views,
            };
            match outlook.of_step(step, Some(group)).await.map_err(|error| self.host.explain(error))? {
                Ok(_) => {
                    let leader = Leader::of_group(&views, group);
                    *locked(&self.well) = views;
                    return Ok(leader);
                }
                Err(why) if begun.elapsed() > RECOVERY => return Err(format!("{step}: {why}")),
                Err(_) => tokio::time::sleep(GUARD_PAUSE).await,
            }
        }
    }

    /// Waits until every node has heard of the drill: others refuse its faults.
    async fn announced(&self) -> Result<(), String> {
        let begun = Instant::now();
        let what = self.extension(0).what;
        loop {
            let views = self.gather().await;
            let knows = |view: &&NodeView| {
                let running = view.status.as_ref().ok().and_then(|status| status.operation.as_ref());
                running.is_some_and(|running| running.what == what)
            };
            match views.iter().find(|view| !knows(view)) {
                None => return Ok(()),
                Some(view) if begun.elapsed() > RECOVERY => {
                    return Err(format!("{} has not heard of the drill", view.info.name));
                }
                Some(_) => tokio::time::sleep(GUARD_PAUSE).await,
            }
        }
    }

    /// Returns whether the step has passed.
    async fn carry_out(&self, step: &'r Step, probe: &Probe) -> Result<bool, String> {
        let done = match step {
            Step::External(step) => {
                let begun = locked(&self.present).as_ref().map_or_else(Instant::now, |present| present.begun);
                let watch = Arc::new(Watch::new(self.host, step, begun, locked(&self.well).clone()));
                *locked(&self.watch) = Some(Arc::clone(&watch));
                return watch.run(self.client, probe).await;
            }
            Step::Wait { r#for } => {
                tokio::time::sleep(r#for.0).await;
                Ok(())
            }
            Step::Switchover { to } => {
                let goal = Goal::switchover(&self.topology, &self.before, to);
                move_all(self.client, &self.topology, &goal)
                    .await
                    .map(drop)
                    .map_err(|error| error.to_string())
            }
            Step::Fault { kind, by, r#for, .. } => {
                let Some(lines) = step.lines()? else { return Ok(true) };
                let by = by.filter(|_| *kind == Kind::Slow).map_or(Duration::ZERO, |by| by.0);
                let until = Instant::now() + r#for.0;
                self.inject(&lines, by).await?;
                if let Some(present) = &mut *locked(&self.present) {
                    present.imposed = Some(Instant::now());
                }
                self.hold(&lines, by, until).await
            }
            Step::Takeover { at } => Err(format!("a takeover by {at} is only evaluated")),
        };
        done.map(|()| true)
    }

    /// Keeps a fault until its time is over, then ends it.
    async fn hold(&self, lines: &Lines, by: Duration, until: Instant) -> Result<(), String> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            tokio::time::sleep(left.min(RENEW_PAUSE)).await;
            if Instant::now() >= until {
                self.heal().await;
                return Ok(());
            }
            self.inject(lines, by).await?;
        }
    }

    /// Imposes the fault on both ends of each line, or keeps it for longer.
    async fn inject(&self, lines: &Lines, by: Duration) -> Result<(), String> {
        let asked = self.topology.nodes.iter().map(|node| async move {
            let others = self.topology.nodes.iter().filter(|other| lines.hit(node, other));
            let nodes: Vec<String> = others.map(|other| other.name.clone()).collect();
            if nodes.is_empty() {
                return Ok(());
            }
            let request = v1::InjectFaultRequest {
                operation: self.operation,
                nodes,
                delay_ms: u64::try_from(by.as_millis()).unwrap_or(u64::MAX),
                lasts_ms: FAULT_LASTS_MS,
            };
            let done = self.client.inject_fault(&self.client.endpoint_of(node), request).await;
            done.map(drop).map_err(|error| match error {
                ClientError::Refused(refusal) => format!("{} imposes no fault: {refusal}", node.name),
                error => format!("{NOT_OURS}: {}: {error}", node.name),
            })
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Ends the drill's faults. A node that does not answer ends them by itself.
    async fn heal(&self) {
        if !self.drill.steps.iter().any(|step| matches!(step, Step::Fault { .. })) {
            return;
        }
        let asked = self.topology.nodes.iter().map(|node| async {
            if let Err(error) = self.client.heal_faults(&self.client.endpoint_of(node), self.operation).await
            {
                self.host.say(&format!("{}: {error}; its faults end by themselves", node.name));
            }
        });
        join_all(asked).await;
    }

    /// Ends the faults and the operation. Leadership then returns to where it belongs.
    async fn clean_up(&self) {
        self.heal().await;
        if self.watch().is_some_and(|watch| watch.is_taken_over()) {
            return;
        }
        match tokio::time::timeout(END_TIMEOUT, self.client.set_operation(self.extension(0))).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => self.host.say(&format!("the drill's operation ends by itself: {error}")),
            Err(_) => self.host.say("the drill's operation ends by itself: no leader answers"),
        }
    }

    /// Waits until clients have been served, and every node has followed a leader, for a while.
    async fn recovered(&self, probe: &Probe) -> Result<(), String> {
        let begun = Instant::now();
        let mut calm_since = begun;
        loop {
            let views = self.gather().await;
            let follows = |group: &v1::GroupStatus| group.leader_id != 0 && group.without_quorum_ms < 1_000;
            let is_whole =
                |view: &NodeView| view.status.as_ref().is_ok_and(|status| status.groups.iter().all(follows));
            if !views.iter().all(is_whole) || probe.waits_since(self.begun) >= SERVED {
                calm_since = Instant::now();
            }
            if calm_since.elapsed() >= CALM {
                *locked(&self.well) = views;
                return Ok(());
            }
            if begun.elapsed() > RECOVERY {
                return Err(format!("the cluster has not recovered in {} s", RECOVERY.as_secs()));
            }
            tokio::time::sleep(GUARD_PAUSE).await;
        }
    }

    /// Completes when the drill has to be aborted, whether any node answers or not.
    async fn guard(&self, probe: &Probe) -> String {
        loop {
            tokio::time::sleep(GUARD_PAUSE).await;
            // A takeover takes as long as people do, and an abort would not shorten it.
            let is_expected = self.watch().is_some_and(|watch| watch.awaits_takeover());
            if !is_expected && probe.waits_since(self.begun) > self.drill.max_gap.0 {
                return format!("clients have waited for longer than {}", self.drill.max_gap);
            }
            if let Some(blocked) = self.drill.blocked.iter().find(|hours| hours.covers(Timestamp::now())) {
                return format!("a blocked time has begun: {blocked}");
            }
        }
    }

    /// Completes when a node does not answer, twice in a row: the drill does not touch the lines to clients. An external step
    /// watches the nodes itself.
    async fn watch_nodes(&self) -> String {
        let mut was_missing = false;
        loop {
            tokio::time::sleep(LOOK_PAUSE).await;
            if self.watch().is_some_and(|watch| !watch.has_ended()) {
                was_missing = false;
                continue;
            }
            let views = self.gather().await;
            let missing: Vec<String> = views
                .iter()
                .filter_map(|view| Some(format!("{}: {}", view.info.name, view.status.as_ref().err()?)))
                .collect();
            if was_missing && !missing.is_empty() {
                return format!("{NOT_OURS}: {}", missing.join("; "));
            }
            was_missing = !missing.is_empty();
        }
    }

    /// Keeps the operation under way. Never completes.
    async fn extend(&self) -> String {
        loop {
            tokio::time::sleep(EXTEND_PAUSE).await;
            // While nobody leads group 0, this takes long and fails. It must not wait for a new epoch.
            tokio::select! {
                biased;
                () = self.given_up() => {}
                _ = self.client.set_operation(self.extension(OPERATION_LASTS_MS)) => {}
            }
        }
    }

    /// Completes once a takeover is due, which ends the operation. Beginning it again would need another approval, and would keep
    /// leadership from returning.
    async fn given_up(&self) {
        while !self.watch().is_some_and(|watch| watch.gives_up_operation()) {
            tokio::time::sleep(GUARD_PAUSE).await;
        }
    }

    /// Remembers the events of all nodes, also after their restarts. Never completes.
    async fn listen(&self) -> String {
        join_all(self.topology.nodes.iter().map(|node| self.listen_to(node))).await;
        std::future::pending().await
    }

    async fn listen_to(&self, node: &v1::NodeInfo) {
        loop {
            if let Ok(mut events) = self.client.watch_events(&self.client.endpoint_of(node)).await {
                while let Some(Ok(event)) = events.next().await {
                    locked(&self.heard).push(Heard { at: Instant::now(), event });
                }
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }

    /// Ends the present step. Returns what it has done to clients, and the nodes' part in it. `recovered_under` leads the probe's group
    /// if the cluster has recovered from the step.
    fn report(&self, probe: &Probe, recovered_under: Option<Leader>) -> Option<StepReport> {
        let Present { what, leader_zone, leader, begun, imposed } = locked(&self.present).take()?;
        let after = recovered_under.or_else(|| self.watch()?.leader(probe.group()));
        let ended = Instant::now();
        let gap = probe.longest_gap(begun, ended);
        let (external, marks) = self.watch().map(|watch| watch.report(probe)).unzip();
        let mut marks = marks.unwrap_or_default();
        let mut mark = |at: Instant, what: &str, who: &str| {
            marks.push(Mark { at_ms: ms_between(begun, at), what: what.into(), who: who.into() });
        };
        if let Some(imposed) = imposed {
            mark(imposed, "the fault is in force", "");
        }
        let heard = locked(&self.heard);
        let of_step = heard.iter().filter(|heard| heard.at >= begun && heard.event.group == probe.group());
        for (heard, what) in first_election(&of_step.collect::<Vec<_>>()) {
            mark(heard.at, what, &heard.event.message);
        }
        // Without a change of the leader, the longest gap is only the largest of many small ones.
        if let Some((_, end)) = gap.filter(|(from, to)| *to - *from > SERVED) {
            mark(end, if end == ended { "clients still wait" } else { "clients are served again" }, "");
        }
        marks.sort_by(|one, other| one.at_ms.total_cmp(&other.at_ms));
        let gap_ms = gap.map(|(from, to)| (ms_between(begun, from), ms_between(begun, to)));
        let last_mark = marks.last().map_or(0.0, |mark| mark.at_ms);
        let shown_until = gap_ms.map_or(last_mark, |(_, end)| end.max(last_mark));
        Some(StepReport {
            what,
            from_ms: ms_between(self.begun, begun),
            lasts_ms: ms_between(begun, ended),
            rto_ms: gap.map(|(from, to)| ms_between(from, to)),
            gap_ms,
            acknowledged: probe.picture(begun, shown_until),
            marks,
            external,
            leader_zone,
            leadership: Some(Leadership { group: probe.group(), before: leader, after }),
            rto_not_tested: None,
        })
    }
}

/// The stages of the first election among these events, each with its name in the timeline. The winner's request for votes may be
/// missing, because a node reports only the first of each term. A request that is heard after the winner is therefore left out.
fn first_election<'h>(events: &[&'h Heard]) -> Vec<(&'h Heard, &'static str)> {
    let names_leader =
        |heard: &&Heard| heard.event.kind == "leader_changed" && !heard.event.message.contains("nobody");
    let (before, after) = events.split_at(events.iter().position(names_leader).unwrap_or(events.len()));
    let stages = [
        (before.iter().find(|heard| heard.event.kind == "election"), "first request for votes"),
        (after.first(), "a leader is elected"),
        (events.iter().find(|heard| heard.event.kind == "leader_ready"), "its first entry is placed"),
    ];
    stages.into_iter().filter_map(|(heard, what)| Some((*heard?, what))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeline_shows_no_request_for_votes_after_the_winner() {
        let at = Instant::now();
        let hear = |message: &str| {
            let kind = match &message[..3] {
                "ask" => "election",
                "put" => "leader_ready",
                _ => "leader_changed",
            };
            Heard {
                at,
                event: v1::Event { kind: kind.into(), message: message.into(), ..Default::default() },
            }
        };
        for (story, expected) in [
            ("nobody ask2 ask3 won3 put3 ask4 won4 put4", "ask2 won3 put3"),
            ("won3 ask4 put3", "won3 put3"),
            ("nobody ask2", "ask2"),
            ("nobody", ""),
        ] {
            let events: Vec<Heard> = story.split(' ').map(hear).collect();
            let stages = first_election(&Vec::from_iter(&events));
            let shown: Vec<&str> = stages.iter().map(|(heard, _)| heard.event.message.as_str()).collect();
            assert_eq!(shown.join(" "), expected, "{story}");
        }
    }
}
