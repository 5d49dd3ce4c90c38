//! Voids the holds whose time-out has passed. Every replica measures their age, and the leader appends an ordinary VOID for each.
//!
//! Invariants: a hold is voided only after it was placed for its whole time-out on this node's monotonic clock, so a wrong wall clock can
//! make it end late, but never early; each VOID is a request of its own, so a POST that comes first refuses no other VOID; a
//! journal that waits for a site or a store holds up no other.

mod ages;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tercet_ledger::records::timeout_key;
use tercet_proto::canonical::sha256;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::tls::Who;
use tercet_proto::v1;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::ages::Ages;
use self::timers::Timers;
use super::Replica;
use super::cursor::{Cursor, internal, mark, ranges_of};
use crate::ledger::{DueHolds, Journal, Ledger, PreparedCommand, Unhashed};
use crate::placement::{Cost, Watermarks};
use crate::raft::group::Group;
use crate::raft::runtime::run_blocking;

/// The pause between two rounds, and that after a failure or in a group without any time-out.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// How much longer a hold waits for the wall clock. A former leader may have recorded a time that is this far ahead.
const WALL_CLOCK_GRACE: Duration = Duration::from_secs(60);
/// How long a sweep waits for its VOIDs to be placed.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// The VOIDs that are prepared together end at this size.
const PREPARED_BYTES: usize = 256 << 10;
/// Maximum number of VOIDs in one proposal. Each reads its hold's key from a table, and probes and payments wait while they are applied.
const PROPOSED_AT_ONCE: usize = 256;
/// Maximum number of a group's sweeps that read at the same time.
const READERS_MAX: usize = 64;
/// Maximum number of listed holds that are checked while the ledger is locked.
const CHECKED_AT_ONCE: usize = 512;
/// Stands in a [`SweepId`] for the holds that state their own time-out.
const OWN: u64 = 0;

/// A journal, and the seq of the amendment that has set the time-out.
type SweepId = (Arc<str>, u64);

/// What the sweeps share with the requests.
#[derive(Default)]
pub(super) struct HoldTimers {
    /// By group. Lock the group's ledger first.
    clocks: Mutex<BTreeMap<u32, Clocks>>,
    /// Ends the pause of the groups without any time-out.
    permitted: Notify,
}

/// The ages of one group's holds.
#[derive(Default)]
struct Clocks {
    /// The running group and the epoch that they were measured in. In another, a seq may be another entry.
    history: (Weak<Group>, u64),
    /// Each with the seq through which no open hold has that time-out.
    ages: BTreeMap<SweepId, (Ages, u64)>,
    /// By journal.
    timers: BTreeMap<Arc<str>, Timers>,
}

/// Limits what sweeps do at the same time.
struct Turns {
    readers: Semaphore,
    /// One permit for each VOID. The proposer joins those of many journals.
    voids: Semaphore,
}

impl Turns {
    fn new() -> Self {
        Self { readers: Semaphore::new(READERS_MAX), voids: Semaphore::new(PROPOSED_AT_ONCE) }
    }
}

/// Never completes.
pub(super) async fn run(replica: Arc<Replica>, group: u32) {
    let replica = &*replica;
    let turns = &Turns::new();
    let mut running = FuturesUnordered::new();
    let mut busy = BTreeSet::<SweepId>::new();
    let mut pause = IDLE_PAUSE;
    loop {
        let round_end = Instant::now() + pause;
        while let Ok(Some(id)) = timeout_at(round_end, running.next()).await {
            busy.remove(&id);
        }
        _ = timeout_at(round_end, replica.hold_timers.permitted.notified()).await;
        let Ok(group) = replica.group(group) else { continue };
        let term = group.leading_term();
        let visible = group.visible();
        let is_recovering = term.is_some() && replica.is_recovery_open();
        let sweeps = replica.with_clocks(&group, |clocks, ledger| {
            let round = Round::new(replica, &group);
            let sweeps = clocks
                .advance(&round, ledger, visible, is_recovering, |id| term.is_some() && !busy.contains(id));
            pause = if clocks.ages.is_empty() && clocks.timers.is_empty() { IDLE_PAUSE } else { ROUND_PAUSE };
            sweeps
        });
        let Some(term) = term else { continue };
        for (id, sweep) in sweeps {
            busy.insert(id.clone());
            running.push(async move {
                if let Err(refusal) = sweep.run(replica, term, turns).await {
                    // The alarm `hold_overdue` tells operators if this lasts.
                    tracing::debug!(journal = &*id.0, %refusal, "holds cannot time out now");
                    sleep(IDLE_PAUSE).await;
                }
                id
            });
        }
    }
}

impl Replica {
    fn with_clocks<T>(&self, group: &Arc<Group>, work: impl FnOnce(&mut Clocks, &Ledger) -> T) -> T {
        let ledger = group.state().ledger();
        let mut all = self.hold_timers.clocks.lock();
        let clocks = all.entry(group.id()).or_default();
        if clocks.history.0.as_ptr() != Arc::as_ptr(group) || clocks.history.1 != ledger.epoch() {
            *clocks = Clocks { history: (Arc::downgrade(group), ledger.epoch()), ..Clocks::default() };
        }
        work(clocks, &ledger)
    }

    /// Call it when a journal has permitted own time-outs, so that the first of them is punctual, too.
    pub fn wake_hold_timers(&self) {
        self.hold_timers.permitted.notify_waiters();
    }

    /// The keys of the holds that these requests to one journal post. Empty if no own time-out of that journal is due.
    pub fn posts_to_check<'a>(
        &self,
        group: &Group,
        requests: impl Iterator<Item = &'a Submission>,
    ) -> Vec<String> {
        let now = Instant::now();
        let all = self.hold_timers.clocks.lock();
        let has_due = |request: &&Submission| {
            let timers = all.get(&group.id()).and_then(|clocks| clocks.timers.get(request.journal.as_str()));
            timers.is_some_and(|timers| timers.due(now).next().is_some())
        };
        let entries = requests.take_while(has_due).flat_map(Submission::entries);
        let posts = entries.filter(|entry| entry.kind() == v1::entry::Kind::Post);
        posts.filter_map(|post| Some(post.extras().link?.key.to_owned())).collect()
    }

    /// Voids those of the holds with these keys whose own time-out is due. One that cannot be voided now can still be posted: without a
    /// VOID, a refusal would not be final.
    pub async fn void_if_due(&self, group: &Arc<Group>, journal: &str, keys: Vec<String>) {
        if keys.is_empty() {
            return;
        }
        let Some(term) = group.leading_term() else { return };
        let journal: Arc<str> = journal.into();
        let locate = {
            let (group, journal) = (group.clone(), journal.clone());
            move || -> Vec<u64> {
                // An index that cannot be read stops the group by itself.
                keys.iter()
                    .filter_map(|key| group.state().ledger().locate_key(&journal, key).ok().flatten())
                    .collect()
            }
        };
        let Ok(seqs) = run_blocking(locate).await else { return };
        let sweep = self.with_clocks(group, |clocks, _| {
            Round::new(self, group).sweep_listed(&journal, clocks.timers.get(&journal)?, seqs.into_iter())
        });
        let turns = Turns::new();
        if let Some(sweep) = sweep
            && let Err(refusal) = sweep.run(self, term, &turns).await
        {
            tracing::debug!(journal = &*journal, %refusal, "holds cannot time out before their POSTs");
        }
    }
}

/// One look at a group's holds.
struct Round<'a> {
    node: u64,
    group: &'a Arc<Group>,
    now: Instant,
    now_us: i64,
}

impl<'a> Round<'a> {
    fn new(replica: &Replica, group: &'a Arc<Group>) -> Self {
        Self { node: replica.id(), group, now: Instant::now(), now_us: (replica.params.clock)() }
    }

    fn sweep(&self, journal: &Arc<str>, after: u64, through: u64, regardless_through: u64) -> Sweep {
        let due = DueHolds { through, now_us: self.now_us, regardless_through };
        Sweep {
            node: self.node,
            group: self.group.clone(),
            journal: journal.clone(),
            after,
            due,
            listed: BTreeMap::new(),
            unreadable: None,
        }
    }

    /// None: none of these holds is due.
    fn sweep_listed(
        &self,
        journal: &Arc<str>,
        timers: &Timers,
        seqs: impl Iterator<Item = u64>,
    ) -> Option<Sweep> {
        let clock = |overdue: Duration| if overdue < WALL_CLOCK_GRACE { self.now_us } else { i64::MAX };
        let listed: BTreeMap<u64, i64> =
            seqs.filter_map(|seq| Some((seq, clock(timers.overdue(seq, self.now)?)))).collect();
        let through = *listed.last_key_value()?.0;
        Some(Sweep { listed, ..self.sweep(journal, 0, through, 0) })
    }
}

impl Clocks {
    /// Notes the placed heads. Returns the wanted sweeps that have open holds which are old enough.
    fn advance(
        &mut self,
        round: &Round<'_>,
        ledger: &Ledger,
        visible: Watermarks,
        is_recovering: bool,
        is_wanted: impl Fn(&SweepId) -> bool,
    ) -> Vec<(SweepId, Sweep)> {
        // An index that cannot be read stops the group by itself.
        let placed_head = |journal: &Journal| {
            ledger
                .head_at(journal.name(), journal.classes().shown(visible))
                .ok()
                .flatten()
                .map_or(0, |head| head.seq)
        };
        let suspended_through = |journal: &Journal| {
            ledger
                .timed_holds(journal, is_recovering && journal.hold_count() > 0)
                .map_or(0, |holds| holds.suspended_through())
        };
        let (now, mut known, mut sweeps) = (round.now, std::mem::take(&mut self.ages), Vec::new());
        for (journal, period) in ledger.timeout_periods() {
            let id = (journal.name().clone(), *period.seqs.start());
            let duration = Duration::from_secs(period.seconds.into());
            let placed = placed_head(journal).min(*period.seqs.end());
            let (mut ages, after) = known.remove(&id).unwrap_or_else(|| (Ages::default(), id.1));
            ages.note(now, placed, duration + WALL_CLOCK_GRACE);
            let through = ages.older_than(now, duration);
            let after = journal.first_plain_hold(after, through).map_or(after.max(through), |seq| seq - 1);
            let start = after.max(suspended_through(journal));
            if is_wanted(&id) && journal.first_plain_hold(start, through).is_some() {
                let regardless_through = ages.older_than(now, duration + WALL_CLOCK_GRACE);
                sweeps.push((id.clone(), round.sweep(&id.0, start, through, regardless_through)));
            }
            self.ages.insert(id, (ages, after));
        }
        for journal in ledger.journals_with_own_timeouts() {
            let id = (journal.name().clone(), OWN);
            let timers = self.timers.entry(id.0.clone()).or_default();
            timers.advance(journal, placed_head(journal), suspended_through(journal), now);
            if is_wanted(&id)
                && let Some(sweep) = round.sweep_listed(&id.0, timers, timers.due(now))
            {
                sweeps.push((id, sweep));
            }
        }
        sweeps
    }
}

/// One pass over the holds of one period, or over some that state their own time-out.
struct Sweep {
    node: u64,
    group: Arc<Group>,
    journal: Arc<str>,
    /// The holds through this seq were looked at.
    after: u64,
    due: DueHolds,
    /// The holds with their own time-out, each with the wall clock that it is judged by. Empty: it sweeps a period.
    listed: BTreeMap<u64, i64>,
    /// Why some of them were passed over.
    unreadable: Option<Refusal>,
}

impl Sweep {
    /// The outcomes do not matter: a hold that stays open, for example because a cut-off has changed the date, is found by the next pass.
    async fn run(mut self, replica: &Replica, term: u64, turns: &Turns) -> Result<(), Refusal> {
        while self.after < self.due.through && self.group.leading_term() == Some(term) {
            let reading = turns.readers.acquire().await.map_err(internal)?;
            let is_recovering = replica.is_recovery_open();
            let voids;
            (voids, self) =
                run_blocking(move || (self.next_voids(is_recovering), self)).await.map_err(internal)?;
            drop(reading);
            let (voids, mut proposed) = (voids?, Vec::new());
            if voids.len() > PROPOSED_AT_ONCE {
                replica.timeout_burst.lock().note(Instant::now());
            }
            for voids in voids.chunks(PROPOSED_AT_ONCE) {
                // A turn does not wait for the remote site.
                let count = u32::try_from(voids.len()).map_err(internal)?;
                let _turn = turns.voids.acquire_many(count).await.map_err(internal)?;
                let mut applied = self.group.state().applied();
                proposed.extend(self.group.propose_together(term, voids.to_vec()));
                drop(timeout(ROUND_PAUSE, applied.changed()).await);
            }
            timeout(PLACEMENT_TIMEOUT, join_all(proposed)).await.map_err(internal)?;
        }
        self.unreadable.map_or(Ok(()), Err)
    }

    fn next_voids(&mut self, is_recovering: bool) -> Result<Vec<Arc<PreparedCommand>>, Refusal> {
        let mut due = Vec::new();
        while due.is_empty() && self.after < self.due.through {
            let ledger = self.group.state().ledger();
            let journal = ledger.journal(&self.journal).ok_or_else(|| internal("the journal is gone"))?;
            let holds = ledger.timed_holds(journal, is_recovering)?;
            if self.listed.is_empty() {
                due = holds.next_due(&mut self.after, self.due)?;
            } else {
                for (&seq, &now_us) in self.listed.range(self.after + 1..).take(CHECKED_AT_ONCE) {
                    self.after = seq;
                    due.extend(holds.is_due(seq, now_us)?.then_some(seq));
                }
            }
        }
        let (mut unread, mut voids, mut bytes) = (ranges_of(due), Vec::new(), 0);
        let read = Cursor::new(&self.group, &self.journal).each_of(&mut unread, |hold| {
            let void = self.void_of(hold);
            bytes += void.as_ref().map_or(PREPARED_BYTES, |void| void.len_bytes());
            voids.push(void);
            bytes < PREPARED_BYTES
        });
        if let Some(&next) = unread.front().map(RangeInclusive::start) {
            self.after = next - 1;
            // A proposal that is damaged here must not keep the holds of later ones open.
            if let Err(refusal) = read {
                self.unreadable = Some(refusal);
                self.after = mark(&self.group, &self.journal, next)?.last_seq();
            }
        }
        let mut voids = voids.into_iter().collect::<Result<Vec<_>, _>>()?;
        // Entries that wait for a lost site beyond the budget would keep the degraded regime from beginning.
        let class = self.group.class_of_journal(&self.journal);
        let cost = |count: usize| Cost { entries: count as u64, ..Cost::default() };
        while !voids.is_empty() && self.group.ensure_affordable(class, || cost(voids.len())).is_err() {
            voids.truncate(voids.len() / 2);
            self.after = self.due.through;
        }
        Ok(voids)
    }

    /// The VOID of a hold, if the leader may propose it now.
    fn void_of(&self, hold: &Unhashed<'_>) -> Result<Arc<PreparedCommand>, Refusal> {
        let content = hold.entry.content();
        let content_hash = sha256(&content);
        let (key, date) = {
            let ledger = self.group.state().ledger();
            let (mut key, mut attempt) = (timeout_key(&content_hash), 1_u64);
            // The key is reserved only where there is an access table, and not against clearing operators.
            while ledger.locate_key(&self.journal, &key)?.is_some() {
                attempt += 1;
                key = format!("{}-{attempt}", timeout_key(&content_hash));
            }
            (
                key,
                ledger.journal(&self.journal).ok_or_else(|| internal("the journal is gone"))?.business_date(),
            )
        };
        let link = v1::Link {
            relation: v1::link::Relation::Voids.into(),
            key: hold.entry.key().to_owned(),
            content_hash: content_hash.to_vec().into(),
        };
        let void = v1::Entry {
            key,
            kind: v1::entry::Kind::Void.into(),
            business_date: date.to_string(),
            link: Some(Box::new(link)),
            ..Default::default()
        };
        let request = v1::AppendRequest {
            journal: self.journal.to_string(),
            entries: vec![void],
            ..Default::default()
        };
        let void = PreparedCommand::append_by(&request, &Who::Node(self.node).to_string())?
            .with_witnesses(&[(0, content)])?;
        self.group.ensure_appendable(&void)?;
        Ok(Arc::new(void))
    }
}
