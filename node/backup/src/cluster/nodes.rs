//! Reads a running cluster for a backup, and tells its nodes of a point. All calls block, on a thread outside the runtime.
//!
//! Invariants: a round uses only answers of one cluster and epoch; a node that fails is asked last for the rest of the round.

use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_storage::archive::{unit_name, verify_unit};
use tercet_storage::cipher::KeyId;
use tercet_storage::{GroupId, LogPoint, LogRecord};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::offloaded::offloaded;
use super::sources::{Answer, Sources, members, sources};
use crate::{
    BackupError, ClusterId, EpochName, Log, Offloaded, Round, StoreRequest, Unit, View, correction_us,
    now_us, offset_us,
};

/// For the topology, and for a report.
const BRIEF: Duration = Duration::from_secs(3);
/// How long the other nodes are waited for once enough have answered.
const STRAGGLERS: Duration = Duration::from_millis(250);
/// For one read. A node may have to fetch offloaded records.
const READ_LIMIT: Duration = Duration::from_secs(15);
/// How long a node gets to apply what a point must hold, and how often it is asked meanwhile.
const CATCH_UP: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

/// Words a node's failure, with what the program's user can do about it.
pub type Explain = fn(ClientError) -> String;

/// The way to a cluster.
pub struct Nodes {
    runtime: Handle,
    client: Client,
    explain: Explain,
    named: Vec<String>,
    /// From the last topology that was heard.
    others: Vec<String>,
}

/// A cluster during one round.
pub struct Live<'a> {
    nodes: &'a Nodes,
    began: Instant,
    /// `None` until the first answer.
    history: Option<(ClusterId, EpochName)>,
    groups: Vec<Sources>,
    pub(super) answers: Vec<Answer>,
    /// What to add to this machine's clock.
    pub correction_us: i64,
}

fn history(answer: &v1::ReadLogResponse) -> Option<(ClusterId, EpochName)> {
    let epoch = EpochName { number: answer.epoch, id: answer.epoch_id[..].try_into().ok()? };
    Some((ClusterId(answer.cluster_id[..].try_into().ok()?), epoch))
}

/// The sources of each group that any member has.
fn plan(answers: &[Answer]) -> Vec<Sources> {
    let members = members(answers);
    let groups = members.iter().map(|member| member.status.groups.len()).max().unwrap_or(0);
    (0..).take(groups).map(|group| sources(&members, group)).collect()
}

fn is_confirmed(groups: &[Sources]) -> bool {
    !groups.is_empty() && groups.iter().all(|group| group.reach.is_some())
}

/// What a node's failure means. Only a refusal that an operator must lift is final.
fn meaning(endpoint: &str, error: ClientError, explain: Explain) -> BackupError {
    let is_final = matches!(
        &error,
        ClientError::Refused(refusal) if [Reason::LevelRefused, Reason::PermissionDenied].contains(&refusal.reason)
    );
    let why = format!("{endpoint}: {}", explain(error));
    if is_final { BackupError::Refused(why) } else { BackupError::Source(why) }
}

/// The failure of all nodes: final only if each says so.
fn of_all(errors: Vec<BackupError>) -> BackupError {
    let passing = errors.iter().find(|error| !matches!(error, BackupError::Refused(_)));
    passing.or(errors.first()).cloned().unwrap_or_else(|| BackupError::Source("no node holds it".into()))
}

impl Nodes {
    /// `given` are the addresses that the operator has named. Must be called on a blocking thread of the runtime.
    pub fn new(client: Client, given: Vec<String>, explain: Explain) -> Self {
        let normal = |address| client.endpoint_of(&v1::NodeInfo { client: address, ..Default::default() });
        let named = given.into_iter().map(normal).collect();
        Self { runtime: Handle::current(), client, explain, named, others: Vec::new() }
    }

    fn endpoints(&self) -> impl Iterator<Item = &String> {
        self.named.iter().chain(&self.others)
    }

    /// The statuses of the nodes, those that were named first, and why the others gave none.
    async fn statuses(&self) -> (Vec<Answer>, Vec<BackupError>) {
        let ask = |endpoint| async move { (endpoint, self.client.status(endpoint).await) };
        let mut asked: FuturesUnordered<_> = self.endpoints().map(String::as_str).map(ask).collect();
        let (mut answers, mut errors) = (Vec::new(), Vec::new());
        loop {
            let limit = if is_confirmed(&plan(&answers)) { STRAGGLERS } else { READ_LIMIT };
            let Ok(Some((endpoint, status))) = timeout(limit, asked.next()).await else {
                return (answers, errors);
            };
            let is_named = self.named.iter().any(|named| named == endpoint);
            match status {
                Ok(status) => answers.push(Answer { endpoint: endpoint.to_owned(), is_named, status }),
                Err(error) => errors.push(meaning(endpoint, error, self.explain)),
            }
            answers.sort_by_key(|answer| !answer.is_named);
        }
    }

    /// By how much the members' clocks are ahead of this machine's.
    async fn clocks(&self, answers: &[Answer]) -> Vec<i64> {
        let ask = |endpoint| {
            offset_us(async move {
                let request = v1::ReadLogRequest { from_index: u64::MAX, ..Default::default() };
                let now_us = self.client.read_log(endpoint, request, BRIEF).await.ok()?.now_us;
                Some(now_us..=now_us)
            })
        };
        let asked = members(answers).into_iter().map(|member| member.endpoint.as_str()).map(ask);
        futures::future::join_all(asked).await.into_iter().flatten().collect()
    }

    /// Begins a round. Its time is that of the nodes' clocks and this machine's together.
    pub fn look(&mut self) -> Result<(View, Live<'_>), BackupError> {
        if let Ok(Ok(topology)) =
            self.runtime.block_on(Box::pin(async { timeout(BRIEF, self.client.topology()).await }))
        {
            let members = topology.nodes.iter().filter(|node| !node.is_former() && !node.client.is_empty());
            let endpoints = members.map(|node| self.client.endpoint_of(node));
            self.others = endpoints.filter(|endpoint| !self.named.contains(endpoint)).collect();
        }
        let (began, time_us) = (Instant::now(), now_us());
        let (answers, errors) = self.runtime.block_on(Box::pin(self.statuses()));
        if answers.is_empty() {
            return Err(of_all(errors));
        }
        let named = answers.iter().filter(|answer| answer.is_named && !answer.status.cluster_id.is_empty());
        if named.map(|answer| &answer.status.cluster_id).collect::<std::collections::BTreeSet<_>>().len() > 1
        {
            return Err(BackupError::Input("--endpoint names nodes of different clusters".into()));
        }
        let groups = plan(&answers);
        if groups.is_empty() {
            let state = |Answer { status, .. }: &Answer| match status.cluster_id.as_str() {
                "" => format!("{} is in no cluster yet", status.node),
                _ => format!("{} is {} in epoch {}", status.node, status.standing, status.epoch),
            };
            let states: Vec<_> = answers.iter().map(state).collect();
            return Err(BackupError::Source(format!(
                "no member of the newest epoch answers: {}",
                states.join(", ")
            )));
        }
        let expected =
            members(&answers).first().map(|member| (member.status.cluster_id.clone(), member.status.epoch));
        let clocks = self.runtime.block_on(Box::pin(self.clocks(&answers)));
        let correction_us = correction_us(&clocks);
        let time_us = time_us.saturating_add(correction_us);
        let mut live = Live { nodes: self, began, history: None, groups, answers, correction_us };
        let ((cluster, epoch), head) = live.ask_any(0, |live, endpoint| {
            let head = live.ask(endpoint, 0, u64::MAX, None)?;
            let found = history(&head)
                .filter(|(cluster, epoch)| Some((cluster.to_string(), epoch.number)) == expected);
            found.map(|found| (found, head)).ok_or_else(|| changed(endpoint))
        })?;
        if clocks.is_empty() {
            return Err(BackupError::Source("no node has told its clock in time".into()));
        }
        live.history = Some((cluster, epoch));
        live.groups.resize_with(head.groups.min(1 << 16) as usize, Sources::default);
        let is_confirmed = is_confirmed(&live.groups);
        let v1::ReadLogResponse { cluster_name, groups, unit_bytes, .. } = head;
        Ok((View { cluster, cluster_name, epoch, groups, unit_bytes, time_us, is_confirmed }, live))
    }
}

fn changed(endpoint: &str) -> BackupError {
    BackupError::Source(format!("{endpoint} belongs to another cluster or epoch than when the round began"))
}

impl Live<'_> {
    fn ask(
        &self,
        endpoint: &str,
        group: GroupId,
        from_index: u64,
        last_index: Option<u64>,
    ) -> Result<v1::ReadLogResponse, BackupError> {
        let request = v1::ReadLogRequest { group, from_index, last_index, max_bytes: 0 };
        let answer =
            self.nodes.runtime.block_on(Box::pin(self.nodes.client.read_log(endpoint, request, READ_LIMIT)));
        let answer = answer.map_err(|error| meaning(endpoint, error, self.nodes.explain))?;
        if self.history.is_some_and(|own| history(&answer) != Some(own)) {
            return Err(changed(endpoint));
        }
        Ok(answer)
    }

    /// Tries a group's sources in turn. The one that succeeds is the first from then on.
    pub(super) fn ask_any<T>(
        &mut self,
        group: GroupId,
        attempt: impl Fn(&Self, &str) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let mut errors = Vec::new();
        let endpoints = self.groups.get(group as usize).map(|of| of.endpoints.clone()).unwrap_or_default();
        for (failed, endpoint) in endpoints.iter().enumerate() {
            match attempt(self, endpoint) {
                Ok(value) => {
                    self.groups[group as usize].endpoints.rotate_left(failed);
                    return Ok(value);
                }
                Err(error) => errors.push(error),
            }
        }
        Err(match of_all(errors) {
            BackupError::Source(why) => BackupError::Source(format!("group {group}: {why}")),
            error => error,
        })
    }

    /// Asks the node with this name first, if it has answered.
    pub(super) fn prefer(&mut self, group: GroupId, node: &str) {
        let answer = self.answers.iter().find(|answer| answer.status.node == node);
        if let Some((answer, sources)) = answer.zip(self.groups.get_mut(group as usize)) {
            sources.endpoints.sort_by_key(|endpoint| *endpoint != answer.endpoint);
        }
    }

    /// The name of the node at an endpoint.
    pub(super) fn name_of<'a>(&'a self, endpoint: &'a str) -> &'a str {
        self.answers
            .iter()
            .find(|answer| answer.endpoint == endpoint)
            .map_or(endpoint, |answer| &answer.status.node)
    }

    /// One call of ReadCheckpoint.
    pub(super) fn checkpoint_step(
        &self,
        endpoint: &str,
        request: v1::ReadCheckpointRequest,
        limit: Option<Duration>,
    ) -> Result<v1::ReadCheckpointResponse, BackupError> {
        let call = self.nodes.client.read_checkpoint(endpoint, request, limit.unwrap_or(READ_LIMIT));
        let answer = self
            .nodes
            .runtime
            .block_on(Box::pin(call))
            .map_err(|error| meaning(endpoint, error, self.nodes.explain))?;
        let is_own = |(cluster, epoch): (ClusterId, EpochName)| {
            (&answer.cluster_id[..], answer.epoch, &answer.epoch_id[..])
                == (&cluster.0[..], epoch.number, &epoch.id[..])
        };
        if self.history.is_some_and(is_own) { Ok(answer) } else { Err(changed(endpoint)) }
    }

    /// Whether some node has a unit of this group, or of any, whose records are lost everywhere.
    pub fn has_holes(&self, group: Option<GroupId>) -> bool {
        let groups = self.answers.iter().flat_map(|answer| &answer.status.groups);
        let archives = groups
            .filter(|of| group.is_none_or(|group| of.group == group))
            .filter_map(|of| of.archive.as_ref());
        archives.into_iter().any(|archive| archive.holes > 0)
    }

    /// The time by the nodes' clocks and this machine's together.
    pub fn now_us(&self) -> i64 {
        now_us().saturating_add(self.correction_us)
    }

    /// Sends a report without a point, which a node answers with what it knows of the store. A node of a release that knows only one
    /// store takes it for a late report, and answers with that store. So one that knows no store is not asked. `None`: no answer.
    pub fn ask_of_store(
        &self,
        view: &View,
        url: &str,
        key_id: u64,
        request: StoreRequest,
    ) -> Vec<(&Answer, Option<v1::BackupStatus>)> {
        let request = v1::ReportBackupRequest {
            cluster_id: view.cluster.0.to_vec().into(),
            epoch: view.epoch.number,
            epoch_id: view.epoch.id.to_vec().into(),
            age_ms: u64::MAX,
            interval_ms: request.interval_ms(),
            key_id,
            name_us: 0,
            url: url.to_owned(),
        };
        let (client, request) = (&self.nodes.client, &request);
        let asked = members(&self.answers).into_iter().filter(|member| member.status.backup.is_some());
        let asked = asked.map(|member| async move {
            let answer = timeout(READ_LIMIT, client.report_backup(&member.endpoint, request.clone())).await;
            (member, answer.ok().and_then(Result::ok))
        });
        self.nodes.runtime.block_on(futures::future::join_all(asked))
    }

    /// What the nodes were told last of the store at this URL, whose backup has these keys.
    pub fn told(&self, view: &View, url: &str, keys: &[KeyId]) -> Result<Vec<v1::BackupStatus>, BackupError> {
        let mut told = Vec::new();
        for key_id in keys.iter().map(|id| u64::from_be_bytes(id.0)) {
            let answers = self.ask_of_store(view, url, key_id, StoreRequest::Ask);
            if !answers.is_empty() && answers.iter().all(|(_, known)| known.is_none()) {
                return Err(BackupError::Source("no node has said which point it was told of".into()));
            }
            told.extend(
                answers.into_iter().filter_map(|(_, known)| known).filter(|known| known.key_id == key_id),
            );
        }
        Ok(told)
    }

    /// Has the nodes forget a store, or that it was replaced. Returns how many knew it, and the endpoints of those that may still do.
    pub fn forget(&self, view: &View, url: &str, request: StoreRequest) -> (usize, Vec<String>) {
        let answered = |endpoint: &&String| self.answers.iter().any(|answer| answer.endpoint == **endpoint);
        let mut left: Vec<_> =
            self.nodes.endpoints().filter(|endpoint| !answered(endpoint)).cloned().collect();
        let is_own = |known: &v1::BackupStatus| known.url == url;
        let first = self.ask_of_store(view, url, 0, request);
        // The second answer shows whether the node has obeyed.
        let again = self.ask_of_store(view, url, 0, request);
        let kept = again.iter().filter(|(_, known)| known.as_ref().is_none_or(is_own));
        left.extend(kept.map(|(member, _)| member.endpoint.clone()));
        let forgot = first
            .iter()
            .filter(|(member, known)| known.as_ref().is_some_and(is_own) && !left.contains(&member.endpoint));
        (forgot.count(), left)
    }

    /// Tells every node of a point. Returns how many have taken it. `interval` is when the next is due.
    pub fn report(&self, url: &str, view: &View, round: &Round, interval: Option<Duration>) -> usize {
        let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let request = v1::ReportBackupRequest {
            cluster_id: view.cluster.0.to_vec().into(),
            epoch: view.epoch.number,
            epoch_id: view.epoch.id.to_vec().into(),
            age_ms: millis(self.began.elapsed()),
            interval_ms: interval.map_or(0, millis),
            key_id: u64::from_be_bytes(round.key_id.0),
            name_us: round.point.name.time_us,
            url: url.to_owned(),
        };
        let (client, request) = (&self.nodes.client, &request);
        let tell =
            |endpoint| async move { timeout(BRIEF, client.report_backup(endpoint, request.clone())).await };
        let told = futures::future::join_all(self.nodes.endpoints().map(String::as_str).map(tell));
        self.nodes.runtime.block_on(told).iter().filter(|told| matches!(told, Ok(Ok(_)))).count()
    }
}

impl Log for Live<'_> {
    fn goal(&mut self, group: GroupId, at_least: u64) -> Result<(LogPoint, u64), BackupError> {
        let reach = self.groups.get(group as usize).and_then(|of| of.reach);
        let wanted = at_least.max(reach.unwrap_or(0));
        self.ask_any(group, |live, endpoint| {
            let asked = Instant::now();
            loop {
                let head = live.ask(endpoint, group, u64::MAX, None)?;
                let index = head.applied_index;
                if index >= wanted {
                    return Ok((LogPoint { term: head.applied_term, index }, head.tally));
                }
                if asked.elapsed() >= CATCH_UP {
                    let whose = if wanted == at_least { "the backup" } else { "the leader" };
                    let why =
                        format!("{} is behind {whose}: it has applied record {index} of {wanted}", head.node);
                    return Err(BackupError::Source(why));
                }
                std::thread::sleep(POLL);
            }
        })
    }

    fn unit_at(&mut self, group: GroupId, index: u64) -> Result<Option<Unit>, BackupError> {
        // A last index before the first asks for no record.
        let head = self.ask_any(group, |live, endpoint| live.ask(endpoint, group, index, Some(0)))?;
        let unit =
            head.units.first().and_then(|unit| Unit::with_id(unit.first_index, unit.last_index, &unit.id));
        Ok(unit.filter(|unit| (unit.first..=unit.last).contains(&index)))
    }

    fn offloaded(&self, group: GroupId) -> Offloaded {
        offloaded(&self.answers, group)
    }

    fn unit_with_holes(&mut self, group: GroupId, unit: &Unit) -> Result<Option<Vec<u8>>, BackupError> {
        if !self.has_holes(Some(group)) {
            return Ok(None);
        }
        let (name, step) = (unit_name(unit.first, unit.last), v1::read_checkpoint_request::Step::Read.into());
        let fetched = self.ask_any(group, |live, endpoint| {
            let mut bytes = Vec::new();
            loop {
                let (name, offset) = (name.clone(), bytes.len() as u64);
                let request = v1::ReadCheckpointRequest { group, step, name, offset, ..Default::default() };
                let answer = live.checkpoint_step(endpoint, request, None)?;
                bytes.extend_from_slice(&answer.piece);
                if answer.piece.is_empty() || bytes.len() as u64 >= answer.file_bytes {
                    let damaged = |why| {
                        BackupError::Source(format!(
                            "{endpoint}: its unit {} is damaged: {why}",
                            unit.name(group)
                        ))
                    };
                    return verify_unit(&bytes).map_err(damaged).map(|_| bytes);
                }
            }
        });
        // That no node gives the unit is no reason to end the backup.
        fetched
            .map(Some)
            .map_err(|error| BackupError::Source(format!("records are lost on every node; {error}")))
    }

    fn read(&mut self, group: GroupId, first: u64, last: u64) -> Result<Vec<LogRecord>, BackupError> {
        self.ask_any(group, |live, endpoint| {
            let answer = live.ask(endpoint, group, first, Some(last))?;
            let record = |(expected, v1::LogRecord { index, term, leader, tag, payload })| {
                let tag = u8::try_from(tag).ok().filter(|_| index == expected && index <= last)?;
                Some(LogRecord { index, term, leader, tag, payload })
            };
            let records: Option<Vec<_>> = (first..=u64::MAX).zip(answer.records).map(record).collect();
            let none = || BackupError::Source(format!("{} has not applied record {first}", answer.node));
            records.filter(|records| !records.is_empty()).ok_or_else(none)
        })
    }
}
