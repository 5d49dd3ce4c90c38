//! Reports the state of one group of a simulated node to the network and to the witness whenever it changes.
//!
//! Invariant: only a group that takes part can be reached; a group that was replaced is no longer watched.

use std::sync::Arc;
use std::time::Duration;

use tercet_replica::raft::group::Group;
use tercet_replica::raft::runtime::Scope;
use tercet_replica::replica::Replica;
use tercet_replica::replica::groups::Standing;

use super::common::Common;
use super::counts::Counted;
use super::net::Target;

/// How often a node's progress is compared with that of others.
const WATCH: Duration = Duration::from_millis(50);
/// The balances are summed up once in this many rounds.
const BALANCES_EVERY: u32 = 20;

/// Reports the state of a node's group; see the module.
pub struct Standings {
    /// The node.
    pub id: u64,
    /// The group's number.
    pub group: u32,
    /// The state that it shares with the others.
    pub common: Common,
    /// Its tasks.
    pub scope: Arc<Scope>,
    /// The replica that holds its group.
    pub replica: Arc<Replica>,
}

impl Standings {
    /// Reports the current state.
    pub fn tell(&self) {
        let (net, name, number) = (&self.common.net, &self.replica.name, self.group);
        match self.replica.groups.get(number) {
            Ok(group) => {
                self.common.witness.runs((number, self.id), self.replica.log().is_damaged(number));
                self.watch(&group);
                let (scope, replica) = (self.scope.clone(), self.replica.clone());
                net.set_target(self.id, number, Some(Target { scope, replica, group }));
                net.trace().event(format_args!("{name} serves group {number}"));
            }
            Err(refusal) => {
                net.set_target(self.id, number, None);
                net.trace().event(format_args!("{name} does not serve group {number}: {}", refusal.message));
            }
        }
    }

    /// Reports every change from this call on, however late the task first runs, as long as the node runs.
    pub fn follow(self) -> impl Future<Output = ()> {
        // The identity of the running group, because a takeover starts another one.
        let running = |standing: &Standing| match standing {
            Standing::Running(group) => Some(Arc::as_ptr(group) as usize),
            Standing::Quarantined(_) | Standing::Held(_) => None,
        };
        let mut slot = self.replica.groups.follow(self.group);
        let mut runs = slot.as_mut().and_then(|slot| running(&slot.borrow_and_update()));
        async move {
            let Some(mut slot) = slot else { return };
            while slot.changed().await.is_ok() {
                let now = running(&slot.borrow_and_update());
                // A repair reports its progress again and again; only a change of the running group counts.
                if now != std::mem::replace(&mut runs, now) {
                    self.tell();
                }
            }
        }
    }

    /// Reports the group's leadership and progress to the witness, as long as it takes part.
    fn watch(&self, group: &Arc<Group>) {
        let (id, number, witness) = (self.id, self.group, self.common.witness.clone());
        let (trace, name) = (self.common.net.trace_handle(), self.replica.name.clone());
        let (mut leadership, stopping) = (group.leadership(), group.clone());
        self.scope.spawn(async move {
            loop {
                let now = *leadership.borrow_and_update();
                trace.event(format_args!("{name} group {number} {now:?}"));
                if now.leads {
                    witness.leads((number, id), now.term);
                }
                tokio::select! {
                    biased;
                    _ = stopping.given_up() => return,
                    changed = leadership.changed() => if changed.is_err() {
                        return;
                    },
                }
            }
        });
        self.watch_gate(group);
        let witness = self.common.witness.clone();
        let (group, log) = (group.clone(), self.replica.log().clone());
        self.scope.spawn(async move {
            let watched = async {
                let mut tables = 0;
                for round in 0..u32::MAX {
                    let now = group.state().ledger().tables().list().len();
                    if now < std::mem::replace(&mut tables, now) {
                        witness.count(Counted::Merge);
                    }
                    witness.shows(id, &group, &log);
                    witness.applied(id, &group, &log);
                    if round.is_multiple_of(BALANCES_EVERY) {
                        witness.ledger(id, &group.state().ledger());
                    }
                    tokio::time::sleep(WATCH).await;
                }
            };
            tokio::select! {
                biased;
                _ = group.given_up() => {}
                () = watched => {}
            }
        });
    }

    /// Reports to the witness every change of what the group takes for placed. This does not end or pause with the node, because
    /// messages that say the same may be on their way.
    fn watch_gate(&self, group: &Arc<Group>) {
        let (seat, witness) = ((self.group, self.id), self.common.witness.clone());
        let (mut placed, there) = (group.gate().watch(), Arc::downgrade(group));
        let log = self.replica.log().clone();
        tokio::spawn(async move {
            while placed.changed().await.is_ok() {
                let known = placed.borrow().known;
                witness.placed(seat, known, there.upgrade().as_deref(), &log);
            }
        });
    }
}
