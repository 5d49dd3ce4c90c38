//! Keeps asking every node for its status and its events, for all viewers together.
//!
//! Invariants: each node is asked by a task of its own, so a silent one delays no other and no page; nothing here needs a quorum; a node
//! that has refused the viewer is rarely asked again, because each refusal is written into `_audit`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::select_ok;
use tercet_health::Earlier;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::views::{self, NodeState, NodeView};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::figures::{now_us, rate};
use crate::health::{self, Health, working_leader};
use crate::history::{History, NodeSample, Sample, Span};
use crate::latency::Histogram;
use crate::reader::Reader;

/// With the page's own second, these two show a silent node within three seconds.
const POLL: Duration = Duration::from_millis(700);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_200);
/// For a follower that its leaders hear: they tell when it falls silent.
const CALM_POLL: Duration = Duration::from_millis(2_100);
/// However much happens.
const SHORTEST_POLL: Duration = Duration::from_millis(200);
/// Time limit for reading a journal from a node.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const SAMPLE: Duration = Duration::from_secs(2);
/// The topology is read again after so many samples.
const SAMPLES_A_TOPOLOGY: u32 = 3;
/// A voter has caught up if it holds what was committed so many samples ago. Its own status may be one calm poll old.
const SAMPLES_TO_CATCH_UP: usize = 2;
const AFTER_DENIAL: Duration = Duration::from_secs(30);

/// The cluster as it was last heard.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    /// In the order of the topology.
    pub(crate) views: Vec<NodeView>,
    /// What was committed a few seconds ago. None: the console has just started.
    pub(crate) earlier: Option<Earlier>,
    /// By node: when it has last answered.
    pub(crate) heard_us: BTreeMap<String, i64>,
    /// By node: the last index of each group that it has told.
    pub(crate) last_indexes: BTreeMap<String, BTreeMap<u32, u64>>,
    /// Why no endpoint has told the topology yet. Empty: one has.
    pub(crate) unheard: String,
    /// Whether the access table refuses the viewer everything, and whether it refuses the events.
    pub(crate) is_denied: bool,
    pub(crate) hides_events: bool,
}

impl<'a> Health<'a> {
    pub(crate) fn of(cluster: &'a Cluster) -> Self {
        Self::new(&cluster.views, cluster.earlier.as_ref())
    }
}

#[derive(Default)]
struct State {
    cluster: Cluster,
    nodes: Vec<v1::NodeInfo>,
    /// By node: a client that asks only it.
    clients: BTreeMap<String, Client>,
    history: History,
    /// What was committed at the last samples, the oldest first.
    looks: VecDeque<Earlier>,
}

/// The tasks' findings.
pub(crate) struct Watch {
    client: Client,
    endpoints: Vec<Client>,
    state: Mutex<State>,
    /// Told whenever a node or an endpoint has answered or failed to.
    heard: Notify,
    /// Told when a viewer opens a page: what was refused is asked again.
    opened: Notify,
    /// Told of events and lost connections, after which every node is asked at once.
    stirred: watch::Sender<()>,
}

fn is_denial(error: &ClientError) -> bool {
    error.refusal().is_some_and(|refusal| refusal.reason == Reason::PermissionDenied)
}

impl Watch {
    pub(crate) fn new(client: Client, endpoints: &[String]) -> Result<Self, ClientError> {
        let endpoints =
            endpoints.iter().map(|one| client.only(one, ANSWER_TIMEOUT)).collect::<Result<_, _>>()?;
        Ok(Self {
            client,
            endpoints,
            state: Mutex::default(),
            heard: Notify::new(),
            opened: Notify::new(),
            stirred: watch::Sender::new(()),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn cluster(&self) -> Cluster {
        self.state().cluster.clone()
    }

    pub(crate) fn with_history<T>(&self, read: impl FnOnce(&History) -> T) -> T {
        read(&self.state().history)
    }

    pub(crate) fn page_opened(&self) {
        self.opened.notify_waiters();
    }

    /// Waits until every node has been asked once, or the endpoints have failed.
    pub(crate) async fn until_asked(&self) {
        let is_asked = |state: &State| {
            !state.cluster.unheard.is_empty()
                || !state.nodes.is_empty() && state.cluster.views.len() == state.nodes.len()
        };
        loop {
            let heard = self.heard.notified();
            if is_asked(&self.state()) {
                return;
            }
            heard.await;
        }
    }

    /// Where to read journals: at the leader while every group has one, otherwise from a node's own copy.
    pub(crate) fn reader(&self) -> Option<Reader> {
        let state = self.state();
        let views = &state.cluster.views;
        let is_led = health::is_led(views);
        let node = match working_leader(views, 0) {
            Some((leader, _)) if is_led => leader,
            _ => best_copy(views)?,
        };
        Some(Reader { client: state.clients.get(node)?.clone(), local: (!is_led).then(|| node.to_owned()) })
    }

    /// Follows the topology, runs the nodes' tasks and takes samples. Never completes; dropping it ends the tasks.
    pub(crate) async fn run(self: Arc<Self>) {
        let sampling = async {
            let mut before = None;
            loop {
                sleep(SAMPLE).await;
                sample(&mut self.state(), &mut before);
            }
        };
        let following = async {
            let mut tasks = JoinSet::new();
            loop {
                let topology = self.topology().await;
                let is_denied = topology.as_ref().is_err_and(is_denial);
                let is_known = self.learn(topology, &mut tasks);
                self.heard.notify_waiters();
                let pause = if is_known { SAMPLE * SAMPLES_A_TOPOLOGY } else { POLL };
                if is_denied { self.after_denial().await } else { sleep(pause).await }
            }
        };
        tokio::join!(sampling, following);
    }

    async fn after_denial(&self) {
        let _ = timeout(AFTER_DENIAL, self.opened.notified()).await;
    }

    async fn topology(&self) -> Result<v1::TopologyInfo, ClientError> {
        let clients = self.reader().map_or_else(|| self.endpoints.clone(), |reader| vec![reader.client]);
        let mut asked = Vec::new();
        for client in clients {
            asked.push(Box::pin(async move { client.topology().await }));
        }
        // A client has at least one endpoint.
        select_ok(asked).await.map(|(topology, _)| topology)
    }

    /// Starts the nodes' tasks anew if the nodes have changed. Returns whether a topology is known.
    fn learn(
        self: &Arc<Self>,
        topology: Result<v1::TopologyInfo, ClientError>,
        tasks: &mut JoinSet<()>,
    ) -> bool {
        let mut state = self.state();
        let topology = match topology {
            Ok(topology) if !topology.nodes.is_empty() => topology,
            _ if !state.nodes.is_empty() => return true,
            failed => {
                state.cluster.is_denied = failed.as_ref().is_err_and(is_denial);
                state.cluster.unheard =
                    failed.map_or_else(|why| why.to_string(), |_| "the topology has no nodes".into());
                return false;
            }
        };
        state.cluster.unheard.clear();
        state.cluster.name = topology.cluster_name;
        let place = |node: &v1::NodeInfo| (node.name.clone(), node.client.clone());
        if !state.nodes.iter().map(place).eq(topology.nodes.iter().map(place)) {
            *tasks = JoinSet::new();
            state.cluster.views.retain(|view| topology.nodes.iter().any(|node| node.name == view.info.name));
            state.clients.clear();
            for node in &topology.nodes {
                let (name, endpoint) = (node.name.clone(), self.client.endpoint_of(node));
                state
                    .clients
                    .extend(self.client.only(&endpoint, READ_TIMEOUT).ok().map(|only| (name.clone(), only)));
                tasks.spawn(self.clone().poll(name.clone(), endpoint.clone()));
                tasks.spawn(self.clone().follow_events(name, endpoint));
            }
        }
        state.nodes = topology.nodes;
        true
    }

    async fn poll(self: Arc<Self>, node: String, endpoint: String) {
        let mut stirred = self.stirred.subscribe();
        loop {
            let began = Instant::now();
            stirred.mark_unchanged();
            let answer = timeout(ANSWER_TIMEOUT, self.client.status(&endpoint)).await;
            let is_denied = matches!(&answer, Ok(Err(error)) if is_denial(error));
            let status = match answer {
                Ok(answer) => answer.map_err(|error| error.to_string()),
                Err(_) => Err(format!("no answer within {} ms", ANSWER_TIMEOUT.as_millis())),
            };
            if status.is_err() && self.answers(&node) {
                self.stirred.send_replace(());
            }
            note(&mut self.state(), &node, status, is_denied);
            self.heard.notify_waiters();
            if is_denied {
                self.after_denial().await;
                continue;
            }
            let is_calm = Health::of(&self.state().cluster).follows_calmly(&node);
            let _ = timeout_at(began + if is_calm { CALM_POLL } else { POLL }, stirred.changed()).await;
            sleep_until(began + SHORTEST_POLL).await;
        }
    }

    fn answers(&self, node: &str) -> bool {
        self.state().cluster.views.iter().any(|view| view.info.name == node && view.status.is_ok())
    }

    async fn follow_events(self: Arc<Self>, node: String, endpoint: String) {
        loop {
            let heard = self.heard.notified();
            if !self.answers(&node) {
                heard.await;
            } else if self.read_events(&node, &endpoint).await.is_err_and(|error| is_denial(&error)) {
                self.state().cluster.hides_events = true;
                self.opened.notified().await;
            } else {
                sleep(POLL).await;
            }
        }
    }

    /// Reads a node's events until its stream ends or it stops answering. The stream is opened before the past is listed, so none is missed.
    async fn read_events(&self, node: &str, endpoint: &str) -> Result<(), ClientError> {
        let mut stream = self.client.watch_events(endpoint).await?;
        self.state().cluster.hides_events = false;
        let (mut from, mut is_listed) = (now_us(), false);
        while self.answers(node) {
            if !is_listed && let Ok(past) = self.client.list_events(endpoint).await {
                (from, is_listed) = (from.min(past.complete_from_us), true);
                let mut state = self.state();
                past.events.into_iter().for_each(|event| state.history.add_event(event));
            }
            let to = now_us();
            self.state().history.observed.entry(node.to_owned()).or_default().add(Span { from, to });
            from = to;
            let Ok(message) = timeout(POLL, stream.message()).await else { continue };
            self.stirred.send_replace(());
            let Ok(Some(event)) = message else { break };
            self.state().history.add_event(event);
        }
        Ok(())
    }
}

/// The node that has applied most. One that has started after the quorum was lost comes last, because it shows no journal.
pub(crate) fn best_copy(views: &[NodeView]) -> Option<&str> {
    let up = views.iter().filter(|view| views::state(views, view) == NodeState::Up);
    let up: Vec<_> =
        up.filter_map(|view| Some((view.info.name.as_str(), view.status.as_ref().ok()?))).collect();
    let lost_ms = up.iter().flat_map(|(_, status)| &status.groups).map(|group| group.without_quorum_ms).max();
    let rank = |(_, status): &(&str, &v1::NodeStatus)| {
        let applied: u128 = status.groups.iter().map(|group| u128::from(group.applied_index)).sum();
        (status.uptime_seconds >= lost_ms.unwrap_or(0) / 1_000, applied)
    };
    Some(up.into_iter().max_by_key(rank)?.0)
}

/// Keeps a node's answer.
fn note(state: &mut State, node: &str, status: Result<v1::NodeStatus, String>, is_denied: bool) {
    let State { cluster, nodes, history, .. } = state;
    let Some(info) = nodes.iter().find(|info| info.name == node).cloned() else { return };
    if status.is_ok() || is_denied {
        cluster.is_denied = is_denied;
    }
    if let Ok(status) = &status {
        let now = now_us();
        let before = cluster.heard_us.insert(node.to_owned(), now);
        let answered = cluster.views.iter().any(|view| view.info.name == node && view.status.is_ok());
        let since = Span { from: before.filter(|_| answered).unwrap_or(now), to: now };
        let leads = |group: &v1::GroupStatus| {
            group.is_leader()
                && working_leader(&cluster.views, group.group).is_some_and(|(leader, _)| leader == node)
        };
        if status.groups.iter().any(leads) {
            history.led.entry(node.to_owned()).or_default().add(since);
        }
        if status.operation.as_ref().is_some_and(|running| running.what.starts_with("drill ")) {
            history.drilled.add(since);
        }
        history.latencies.entry(node.to_owned()).or_default().add(now, status);
        let indexes = status.groups.iter().map(|group| (group.group, group.last_index));
        cluster.last_indexes.insert(node.to_owned(), indexes.collect());
    }
    cluster.views.retain(|view| view.info.name != node);
    cluster.views.push(NodeView { info, status });
    cluster.views.sort_by_key(|view| nodes.iter().position(|info| info.name == view.info.name));
}

/// A node's count of entries, and when it was heard.
type Counted = (String, (u64, i64));

/// Adds a sample. A rate compares two answers of one node, because nodes apply entries at different times.
fn sample(state: &mut State, before: &mut Option<Counted>) {
    state.looks.push_back(Earlier::of(&state.cluster.views));
    if state.looks.len() > SAMPLES_TO_CATCH_UP {
        state.cluster.earlier = state.looks.pop_front();
    }
    let Cluster { views, heard_us, .. } = &state.cluster;
    let counted = views::steering(views).and_then(|status| {
        let entries = status.groups.iter().fold(0_u64, |sum, group| sum.saturating_add(group.entries));
        Some((status.node.clone(), (entries, *heard_us.get(&status.node)?)))
    });
    let compared = before.as_ref().zip(counted.as_ref()).filter(|(before, now)| before.0 == now.0);
    let entries_a_second = compared.and_then(|(before, now)| rate(before.1, now.1));
    *before = counted;
    let leaders: Vec<_> =
        views::groups(views).into_iter().filter_map(|group| working_leader(views, group)).collect();
    let remote_lag = |&(name, leader): &(&str, &v1::GroupStatus)| {
        let site = &views.iter().find(|view| view.info.name == name)?.info.site;
        let remote =
            views.iter().filter(|view| view.info.site != *site && leader.voter_ids.contains(&view.info.id));
        let held =
            remote.filter_map(|view| Some(health::replica(leader, view.info.id)?.matched_index)).max()?;
        Some(leader.last_index.saturating_sub(held))
    };
    let budget = |&(_, leader): &(&str, &v1::GroupStatus)| {
        let geo = health::class(leader, v1::DurabilityClass::Geo)?;
        let spent = geo.spent_entries.saturating_mul(100).div_ceil(geo.budget_entries.max(1));
        Some(if geo.exhausted.is_empty() { spent } else { 100 })
    };
    let at_us = now_us();
    let latency = |view: &NodeView| {
        state.history.latencies.get(&view.info.name).map(|window| window.recent(at_us)).unwrap_or_default()
    };
    let of_node = |view: &NodeView| {
        let lag = |&(_, leader): &(&str, &v1::GroupStatus)| {
            // A new leader knows nothing of a node that it has not heard.
            let known =
                health::replica(leader, view.info.id).filter(|known| known.last_contact_ms.is_some())?;
            Some(leader.last_index.saturating_sub(known.matched_index))
        };
        let sample = NodeSample {
            p99_us: latency(view).percentile_us(99),
            lag: leaders.iter().filter_map(lag).max(),
            free_bytes: view.status.as_ref().ok().and_then(|status| Some(status.disk_space?.free_bytes)),
        };
        (view.info.name.clone(), sample)
    };
    let sample = Sample {
        at_us,
        p99_us: views.iter().map(latency).fold(Histogram::default(), Histogram::plus).percentile_us(99),
        nodes: views.iter().map(of_node).collect(),
        entries_a_second,
        remote_lag: leaders.iter().filter_map(remote_lag).max(),
        budget_percent: leaders.iter().filter_map(budget).max(),
    };
    state.history.add_sample(sample);
}
