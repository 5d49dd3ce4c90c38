//! Voids the holds whose time-out has passed. Every replica measures their age, and the leader appends an ordinary VOID for each.
//!
//! Invariants: a hold is voided only after it was placed for its whole time-out on this node's monotonic clock, so a wrong wall clock can
//! make it end late, but never early; each VOID is a request of its own, so a POST that comes first refuses no other VOID; a
//! journal that waits for a site or a store holds up no other.

mod ages;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tercet_ledger::records::timeout_key;
use tercet_proto::canonical::sha256;
use tercet_proto::refusal::Refusal;
use tercet_proto::tls::Who;
use tercet_proto::v1;
use tercet_storage::mutants::Mutant;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use self::ages::Ages;
use super::Replica;
use super::cursor::{Cursor, internal, mark, ranges_of};
use crate::ledger::{DueHolds, PreparedCommand, Unhashed};
use crate::placement::Cost;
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

/// The ages of one group's holds.
#[derive(Default)]
struct Clocks {
    /// The running group and the epoch that they were measured in. In another, a seq may be another entry.
    history: (Weak<Group>, u64),
    /// By journal, and by the amendment that has set the time-out.
    ages: BTreeMap<(Arc<str>, u64), Ages>,
}

/// Never completes.
pub(super) async fn run(replica: Arc<Replica>, group: u32) {
    let turn = &Mutex::new(());
    let (mut clocks, mut running, mut busy) = (Clocks::default(), FuturesUnordered::new(), BTreeSet::new());
    loop {
        let round_end = Instant::now() + if clocks.ages.is_empty() { IDLE_PAUSE } else { ROUND_PAUSE };
        while let Ok(Some(period)) = timeout_at(round_end, running.next()).await {
            busy.remove(&period);
        }
        sleep_until(round_end).await;
        let Ok(group) = replica.group(group) else { continue };
        let sweeps = clocks.advance(&replica, &group);
        let Some(term) = group.leading_term() else { continue };
        for sweep in sweeps {
            let period = (sweep.journal.clone(), sweep.after);
            if busy.insert(period.clone()) {
                running.push(async move {
                    if let Err(refusal) = sweep.run(term, turn).await {
                        // The alarm `hold_overdue` tells operators if this lasts.
                        tracing::debug!(journal = &*period.0, %refusal, "holds cannot time out now");
                        sleep(IDLE_PAUSE).await;
                    }
                    period
                });
            }
        }
    }
}

impl Clocks {
    /// Notes the placed heads. Returns the work for the periods that have open holds which are old enough.
    fn advance(&mut self, replica: &Arc<Replica>, group: &Arc<Group>) -> Vec<Sweep> {
        let (visible, now_us) = (group.visible(), (replica.params.clock)());
        let ledger = group.state().ledger();
        if self.history.0.as_ptr() != Arc::as_ptr(group) || self.history.1 != ledger.epoch() {
            *self = Self { history: (Arc::downgrade(group), ledger.epoch()), ages: BTreeMap::new() };
        }
        let (now, mut known, mut sweeps) = (Instant::now(), std::mem::take(&mut self.ages), Vec::new());
        for (journal, period) in ledger.timeout_periods() {
            let (name, after) = (journal.name().clone(), *period.seqs.start());
            let duration = Duration::from_secs(period.seconds.into());
            // An index that cannot be read stops the group by itself.
            let placed = ledger.head_at(&name, visible.of(journal.class())).ok().flatten();
            let placed = placed.map_or(0, |head| head.seq).min(*period.seqs.end());
            let mut ages = known.remove(&(name.clone(), after)).unwrap_or_default();
            ages.note(now, placed, duration + WALL_CLOCK_GRACE);
            let through =
                if Mutant::TimeoutEarly.is_planted() { placed } else { ages.older_than(now, duration) };
            let due = DueHolds {
                through,
                now_us,
                regardless_through: ages.older_than(now, duration + WALL_CLOCK_GRACE),
            };
            if journal.holds_after(after).next().is_some_and(|oldest| oldest <= through) {
                sweeps.push(Sweep {
                    replica: replica.clone(),
                    group: group.clone(),
                    journal: name.clone(),
                    after,
                    due,
                    unreadable: None,
                });
            }
            self.ages.insert((name, after), ages);
        }
        sweeps
    }
}

/// One pass over the holds of one period.
struct Sweep {
    replica: Arc<Replica>,
    group: Arc<Group>,
    journal: Arc<str>,
    /// The holds through this seq were looked at.
    after: u64,
    due: DueHolds,
    /// Why some of them were passed over.
    unreadable: Option<Refusal>,
}

impl Sweep {
    /// The outcomes do not matter: a hold that stays open, for example because a cut-off has changed the date, is found by the next pass.
    async fn run(mut self, term: u64, turn: &Mutex<()>) -> Result<(), Refusal> {
        while self.after < self.due.through && self.group.leading_term() == Some(term) {
            let voids;
            (voids, self) = run_blocking(move || (self.next_voids(), self)).await.map_err(internal)?;
            let (voids, mut proposed) = (voids?, Vec::new());
            if voids.len() > PROPOSED_AT_ONCE {
                self.replica.timeout_burst.lock().note(Instant::now());
            }
            for voids in voids.chunks(PROPOSED_AT_ONCE) {
                // The group's sweeps take turns, or the proposer would join their VOIDs. A turn does not wait for the remote site.
                let (_turn, mut applied) = (turn.lock().await, self.group.state().applied());
                proposed.extend(self.group.propose_together(term, voids.to_vec()));
                drop(timeout(ROUND_PAUSE, applied.changed()).await);
            }
            timeout(PLACEMENT_TIMEOUT, join_all(proposed)).await.map_err(internal)?;
        }
        self.unreadable.map_or(Ok(()), Err)
    }

    fn next_voids(&mut self) -> Result<Vec<Arc<PreparedCommand>>, Refusal> {
        let is_recovering = self.replica.is_recovery_open();
        let mut due = Vec::new();
        while due.is_empty() && self.after < self.due.through {
            let ledger = self.group.state().ledger();
            let journal = ledger.journal(&self.journal).ok_or_else(|| internal("the journal is gone"))?;
            due = ledger.timed_holds(journal, is_recovering)?.next_due(&mut self.after, self.due)?;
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
        let void = PreparedCommand::append_by(&request, &Who::Node(self.replica.id()).to_string())?
            .with_witnesses(&[(0, content)])?;
        self.group.ensure_appendable(&void)?;
        Ok(Arc::new(void))
    }
}
