//! Watches a fault that people cause: asks the nodes, tells people what to do next, and words what the witness has found.
//!
//! Invariants: nothing is imposed and no command is run; each node is asked by itself, so a silent one delays no look.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use futures::future::join_all;
use prost::Message as _;
use tercet_ledger::access::Table;
use tercet_ledger::approval::Call;
use tercet_ledger::epoch::Record;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::views::NodeView;
use tercet_recovery::control::ask_all;

use crate::external::{External, Latencies, TakenOver, Timed, Witnessed};
use crate::host::Host;
use crate::leadership::Leader;
use crate::people::People;
use crate::presence::Presence;
use crate::probe::{Probe, locked};
use crate::report::{Mark, ms_between};
use crate::witness::{STEADY, Stage, Stop, Witness};

pub(crate) const NOT_OURS: &str = "a fault that is not the drill's";

const LOOK_PAUSE: Duration = Duration::from_millis(200);
/// A node whose last answer is older does not answer.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(1);
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(10);

/// An external step that is under way, or has ended.
pub(crate) struct Watch<'w> {
    host: &'w dyn Host,
    step: &'w External,
    begun: Instant,
    /// What the nodes said before it.
    before: Vec<NodeView>,
    /// What they said in the last look.
    latest: Mutex<Vec<NodeView>>,
    witness: Mutex<Witness<'w>>,
    outcome: Mutex<Option<Result<(), Stop>>>,
}

impl<'w> Watch<'w> {
    pub(crate) fn new(host: &'w dyn Host, step: &'w External, begun: Instant, before: Vec<NodeView>) -> Self {
        let witness = Mutex::new(Witness::new(step, before.clone()));
        Self { host, step, begun, before, latest: Mutex::default(), witness, outcome: Mutex::default() }
    }

    fn nodes(&self, are_named: bool) -> impl Iterator<Item = &v1::NodeInfo> {
        self.before.iter().map(|view| &view.info).filter(move |node| self.step.names(node) == are_named)
    }

    fn names(&self) -> Vec<String> {
        self.nodes(true).map(|node| node.name.clone()).collect()
    }

    /// Whether clients are expected to wait, for people to take over.
    pub(crate) fn awaits_takeover(&self) -> bool {
        self.step.takeover && !self.has_ended()
    }

    /// Whether the nodes are gone, and are to be given up.
    pub(crate) fn gives_up_operation(&self) -> bool {
        self.step.takeover && !locked(&self.witness).reached.is_empty()
    }

    /// Who led this group in the last look.
    pub(crate) fn leader(&self, group: u32) -> Option<Leader> {
        Leader::of_group(&locked(&self.latest), group)
    }

    pub(crate) fn has_ended(&self) -> bool {
        locked(&self.outcome).is_some()
    }

    /// Whether a takeover has ended the drill's operation.
    pub(crate) fn is_taken_over(&self) -> bool {
        locked(&self.witness).epoch.is_some()
    }

    /// Watches until the step has ended. Returns whether it has passed.
    ///
    /// # Errors
    /// Why the drill has to be aborted.
    pub(crate) async fn run(&self, client: &Client, probe: &Probe) -> Result<bool, String> {
        let answers: Vec<_> = self.before.iter().map(|view| Mutex::new((self.begun, view.clone()))).collect();
        let outcome = tokio::select! {
            _ = join_all(answers.iter().map(|answer| keep_asking(client, answer))) => Err(Stop::Blind),
            outcome = self.follow(&answers, probe) => outcome,
        };
        *locked(&self.outcome) = Some(outcome.clone());
        match outcome {
            Err(stop) if is_foreign(&stop) => Err(self.explain(&stop)),
            outcome => Ok(outcome.is_ok()),
        }
    }

    async fn follow(&self, answers: &[Mutex<(Instant, NodeView)>], probe: &Probe) -> Result<(), Stop> {
        // How many stages had been reached when people were last told.
        let mut told = None;
        loop {
            tokio::time::sleep(LOOK_PAUSE).await;
            let views: Vec<NodeView> = answers.iter().map(|answer| fresh(&locked(answer))).collect();
            locked(&self.latest).clone_from(&views);
            let (mut witness, now) = (locked(&self.witness), self.begun.elapsed());
            if witness.look(now, &views)? {
                return Ok(());
            }
            let reached = witness.reached.len();
            if self.step.takeover && reached > 0 {
                probe.keep_to_leader();
            }
            if told < Some(reached) && (reached > 0 || now >= STEADY) {
                for (stage, _) in &witness.reached[told.unwrap_or(0)..] {
                    self.host.say(&self.event(*stage));
                }
                if let Some(request) = witness.next().and_then(|stage| self.request(stage)) {
                    self.host.say(&request);
                }
                told = Some(reached);
            }
        }
    }

    /// What people have to do for a stage.
    fn request(&self, stage: Stage) -> Option<String> {
        let (place, names) = (self.step.place(), self.names().join(", "));
        Some(match stage {
            Stage::Gone => {
                format!("switch off {place} now ({names}); all must be back within {}", self.step.limit())
            }
            Stage::TakenOver => {
                let survivor = &self.nodes(false).next()?.client;
                format!("take over now: tercet takeover --endpoint {survivor} --plan")
            }
            Stage::Returned => format!("switch {place} on again when you are ready"),
            Stage::CaughtUp if self.step.takeover => {
                format!("`tercet rejoin` each of {names}, and start it with `tercet serve --join`")
            }
            Stage::FailedBack => "run `tercet failback`".into(),
            Stage::CaughtUp | Stage::Leading => return None,
        })
    }

    /// That a stage is reached.
    fn event(&self, stage: Stage) -> String {
        let place = self.step.place();
        match stage {
            Stage::Gone => format!("{place}: gone"),
            Stage::TakenOver => "the takeover is done".into(),
            Stage::Returned => format!("{place}: back"),
            Stage::CaughtUp => format!("{place}: caught up"),
            Stage::FailedBack => "the failback is done".into(),
            Stage::Leading => "leadership is back".into(),
        }
    }

    /// The time that leads up to a stage.
    const fn title(&self, stage: Stage) -> &'static str {
        match stage {
            Stage::Gone => "waiting for the fault",
            Stage::TakenOver => "takeover",
            Stage::Returned if self.step.takeover => "running alone",
            Stage::Returned => "fault",
            Stage::CaughtUp if self.step.takeover => "rejoin",
            Stage::CaughtUp => "catching up",
            Stage::FailedBack => "failback",
            Stage::Leading => "return of leadership",
        }
    }

    fn explain(&self, stop: &Stop) -> String {
        let place = self.step.place();
        match stop {
            Stop::Blind => "no node answers the drill: its own machine may have lost its network".into(),
            Stop::Others(nodes) => {
                let one = |(name, how): &(String, Option<Presence>)| {
                    format!("{name} {}", how.map_or("was restarted", state))
                };
                format!("{NOT_OURS}: {}", nodes.iter().map(one).collect::<Vec<_>>().join("; "))
            }
            Stop::UnplannedTakeover => "somebody has taken over, and the step has no takeover".into(),
            Stop::EarlyTakeover(nodes) => {
                format!(
                    "somebody has taken over before {place} was gone: {} still answered",
                    nodes.join(", ")
                )
            }
            Stop::NoTakeover => format!("{place} came back without a takeover"),
            Stop::Overdue(stage, nodes) => {
                let what = match stage {
                    Stage::Gone => format!("{place} was not seen to go"),
                    Stage::TakenOver => "nobody took over".into(),
                    Stage::Returned => format!("{place} did not come back"),
                    Stage::CaughtUp => format!("{place} did not catch up and take entries"),
                    Stage::FailedBack => "the failback was not done".into(),
                    Stage::Leading => "leadership did not return".into(),
                };
                let nodes = if nodes.is_empty() { String::new() } else { format!(": {}", states(nodes)) };
                format!("{what} within {}{nodes}", self.step.limit())
            }
        }
    }

    /// What was seen until now, and its marks for the step's picture.
    pub(crate) fn report(&self, probe: &Probe) -> (Witnessed, Vec<Mark>) {
        let (witness, now) = (locked(&self.witness), self.begun.elapsed());
        let ms = |at: Duration| ms_between(self.begun, self.begun + at);
        let (mut stages, mut marks, mut from) = (Vec::new(), Vec::new(), Duration::ZERO);
        for (stage, at) in &witness.reached {
            let (what, lasts_ms) = (self.title(*stage).into(), ms(at.saturating_sub(from)));
            stages.push(Timed { what, from_ms: ms(from), lasts_ms });
            let who = if *stage == Stage::Gone { states(&witness.gone) } else { String::new() };
            marks.push(Mark { at_ms: ms(*at), what: self.event(*stage), who });
            from = *at;
        }
        marks.extend(witness.strays.iter().map(|(at, stray)| Mark {
            at_ms: ms(*at),
            what: format!("{} is missed, although the step does not name it", stray.0),
            who: states(std::slice::from_ref(stray)),
        }));
        marks.sort_by(|one, other| one.at_ms.total_cmp(&other.at_ms));
        let between = |from, to| probe.latency(self.begun + from..self.begun + to);
        let (onset, ended) = (witness.onset(), witness.ended());
        let latency = Latencies {
            before: between(Duration::ZERO, onset.unwrap_or(now)),
            during: onset.and_then(|onset| between(onset, ended.unwrap_or(now))),
            after: ended.and_then(|ended| between(ended, now)),
        };
        let stop = locked(&self.outcome).clone().and_then(Result::err);
        let failure = stop.filter(|stop| !is_foreign(stop)).map(|stop| self.explain(&stop));
        (Witnessed { nodes: self.names(), stages, latency, failure: failure.unwrap_or_default() }, marks)
    }

    /// Tells people that the fault is theirs to end, if the step has not passed.
    pub(crate) fn leave(&self) {
        if locked(&self.witness).ended().is_none() {
            self.host.say("the drill cannot heal an external fault: bring back whatever is still off");
        }
    }

    /// The takeover that has happened, without its loss, and when the nodes were seen gone.
    pub(crate) async fn takeover(
        &self,
        client: &Client,
        table: Option<&Table>,
    ) -> Option<(TakenOver, Instant)> {
        let (epoch, gone) = {
            let witness = locked(&self.witness);
            (witness.epoch?, witness.reached.first().map_or_else(Instant::now, |(_, at)| self.begun + *at))
        };
        // The others may still be fenced.
        let survivor = client.endpoint_of(self.nodes(false).next()?);
        let read = async { client.only(&survivor, CERTIFICATE_TIMEOUT)?.certificate(epoch).await };
        let described = read.await.map_err(|error| self.host.explain(error.into())).and_then(|certified| {
            Ok((confirmed_by(&certified.record, table), self.host.describe_certificate(certified)?))
        });
        let (people, text) = described.unwrap_or_else(|why| (None, format!("it could not be read: {why}")));
        Some((
            TakenOver { epoch, loss: None, certificate: text.lines().map(str::to_owned).collect(), people },
            gone,
        ))
    }
}

/// The people in a takeover record. It names nobody if the takeover had no approval.
fn confirmed_by(record: &[u8], table: Option<&Table>) -> Option<People> {
    let request = Record::decode(record).ok()?.confirmed_by;
    let call = Call::of("Takeover", &request).ok()?;
    let approval = v1::TakeoverRequest::decode(request.as_slice()).ok()?.approval;
    Some(approval.and_then(|approval| People::from_approval(&approval, &call, table)).unwrap_or_default())
}

/// Whether something else has happened, which aborts the drill. Otherwise the step itself has failed.
const fn is_foreign(stop: &Stop) -> bool {
    matches!(stop, Stop::Blind | Stop::Others(_) | Stop::UnplannedTakeover)
}

const fn state(found: Presence) -> &'static str {
    match found {
        Presence::Present => "is in contact with the leader",
        Presence::CutOff => "answers, and no leader hears it",
        Presence::Leaderless => "answers, and has no leader",
        Presence::Unsettled => "answers",
        Presence::Off => "does not answer, and no leader hears it",
        Presence::OffWithMajority => "does not answer, and the others have no majority",
        Presence::OutOfSight => "does not answer the drill, and no node misses it",
    }
}

pub(crate) fn states(nodes: &[(String, Presence)]) -> String {
    nodes.iter().map(|(name, found)| format!("{name} {}", state(*found))).collect::<Vec<_>>().join("; ")
}

/// Keeps a node's latest answer, and when it came.
async fn keep_asking(client: &Client, answer: &Mutex<(Instant, NodeView)>) -> Infallible {
    let node = locked(answer).1.info.clone();
    loop {
        for view in ask_all(client, vec![node.clone()]).await {
            *locked(answer) = (Instant::now(), view);
        }
        tokio::time::sleep(LOOK_PAUSE / 2).await;
    }
}

fn fresh((at, view): &(Instant, NodeView)) -> NodeView {
    let status = if at.elapsed() > ANSWER_AGE_MAX { Err("no answer".into()) } else { view.status.clone() };
    NodeView { info: view.info.clone(), status }
}
