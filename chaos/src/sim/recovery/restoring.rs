//! The backup of the simulated cluster, the wrong files that call for a restore, and the restore itself.
//!
//! Invariants: the original is stopped before its successor starts; a restored cluster is backed up at once, as the manual demands.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tercet_backup::{BackupError, ClusterId, EpochName, Memory, Repository, Store, Unit, View, Writer};
use tercet_clearing::Reads;
use tercet_datadir::codec::CUTS;
use tercet_datadir::rebirth::Builder;
use tercet_recovery::restore::{self, InMemory, OldUnits, Request, Successor, Target, Through};
use tercet_replica::replica::Replica;
use tercet_storage::cipher::{Key, WrappingKeys};
use tercet_storage::{LogPoint, LogRecord};
use tokio::time::sleep;

use super::banks::{Channel, JOURNAL};
use super::operator::Goal;
use super::script::Aim;
use super::{Recovery, blocked};
use crate::sim::cluster::{Cluster, Unmet};
use crate::sim::house::connection::ACCESS;

/// The store of all clusters of a run.
pub(super) struct Backup {
    pub(super) store: Store,
    pub(super) keys: WrappingKeys,
}

impl Backup {
    pub(super) fn new() -> anyhow::Result<Self> {
        let store = Arc::new(Memory::default()).store("backup");
        Ok(Self { store, keys: WrappingKeys::from(vec![Key::generate()?]) })
    }
}

/// A moment that a restore can go back to.
#[derive(Debug, Clone, Copy, Default)]
struct Moment {
    /// The head of the house's journal.
    seq: u64,
    time_us: i64,
}

/// A file that should never have been imported.
#[derive(Debug, Clone, Copy)]
pub(super) struct WrongFile {
    /// Its position among the banks' files.
    file: usize,
    just_before: Moment,
    long_before: Moment,
}

/// The leader of each group.
struct Leaders(Vec<Arc<Replica>>);

fn unreadable(error: impl ToString) -> BackupError {
    BackupError::Source(error.to_string())
}

impl tercet_backup::Log for Leaders {
    fn goal(&mut self, group: u32, at_least: u64) -> Result<(LogPoint, u64), BackupError> {
        let running = self.0[group as usize].group(group).map_err(unreadable)?;
        let ledger = running.state().ledger();
        let applied = ledger.applied().filter(|(_, index)| *index >= at_least);
        let goal =
            applied.and_then(|(term, index)| Some((LogPoint { term, index }, ledger.tally_at(index)?)));
        goal.ok_or_else(|| unreadable("the leader is behind the backup"))
    }

    fn unit_at(&mut self, _: u32, _: u64) -> Result<Option<Unit>, BackupError> {
        Ok(None)
    }

    fn read(&mut self, group: u32, first: u64, last: u64) -> Result<Vec<LogRecord>, BackupError> {
        self.0[group as usize].log().read(group, first..last + 1, usize::MAX).map_err(unreadable)
    }
}

impl Recovery<'_> {
    pub(super) fn host(&self) -> InMemory {
        InMemory {
            now_us: self.cluster.trace().now_us(),
            log_options: self.cluster.common.log_options.clone(),
        }
    }

    /// One round of the backup, if the story has any use for it.
    pub(super) fn back_up(&mut self) -> Result<(), Unmet> {
        let common = &self.cluster.common;
        let leaders = common.groups().map(|group| Some(self.cluster.leading(group)?.replica));
        let Some(leaders) = leaders.collect::<Option<Vec<_>>>().filter(|_| self.script.has_restore()) else {
            return Ok(());
        };
        let epoch = leaders[0].epochs.state().epoch;
        let view = View {
            cluster: ClusterId(common.cluster_id),
            cluster_name: common.topology.cluster.name.clone(),
            epoch: EpochName { number: epoch.number, id: epoch.id },
            groups: self.script.groups,
            unit_bytes: self.script.unit_bytes,
            time_us: self.cluster.trace().now_us(),
            is_confirmed: true,
        };
        let mut writer =
            Writer::new(self.backup.store.clone(), self.backup.keys.clone(), CUTS).with_agreed_time();
        writer.round(&view, &mut Leaders(leaders)).map_err(blocked("a backup"))?;
        self.count("rounds of the backup");
        Ok(())
    }

    async fn moment(&self) -> Result<Moment, Unmet> {
        let journal = self.connect().get_journal(JOURNAL).await.map_err(blocked("reading the head"))?;
        let time_us = self.cluster.trace().now_us();
        sleep(Duration::from_millis(1)).await;
        Ok(Moment { seq: journal.head.unwrap_or_default().seq, time_us })
    }

    /// A bank sends a file by mistake, after some right payments. Nobody notices it yet.
    pub(super) async fn send_wrong_file(&mut self) -> Result<(), Unmet> {
        let long_before = self.moment().await?;
        self.work(1).await?;
        let (just_before, file) = (self.moment().await?, self.sent.files.len());
        self.wrong_files.push(WrongFile { file, just_before, long_before });
        let channel = if self.rng.random() { Channel::Message } else { Channel::Rows };
        let payments = self.new_payments(1);
        self.send_by(channel, &payments).await
    }

    /// The operator notices the newest wrong file, and names a target before it.
    fn notice_wrong_file(&mut self, aim: Aim) -> Target {
        let Some(wrong) = self.wrong_files.pop() else { return Target::End };
        let file = self.sent.files[wrong.file].clone();
        let named = self.rng.random::<bool>().then_some(file.path);
        self.withdraw(file.instructions[0].payment, named);
        let Moment { seq, time_us } =
            if aim == Aim::TooEarly { wrong.long_before } else { wrong.just_before };
        if self.rng.random() {
            Target::Until(time_us)
        } else {
            Target::Through(Through { journal: JOURNAL.into(), seq })
        }
    }

    /// Stops the cluster, and goes on with one that is restored from its backup.
    pub(super) async fn restore(&mut self, aim: Aim) -> Result<(), Unmet> {
        let target = if aim == Aim::End {
            Target::End
        } else {
            self.back_up()?;
            self.notice_wrong_file(aim)
        };
        self.count("restores");
        self.note(format_args!("the cluster is restored to {target:?}"));
        let voters = self.cluster.first_voters();
        self.kill(&voters)?;
        self.interrupt_clearing()?;
        // In one of three losses, most disks are found only after the recovery.
        let are_late = aim == Aim::End && self.rng.random_ratio(1, 3);
        for id in voters.iter().filter(|id| !self.destroyed.contains(id)) {
            let image = self.node(*id)?.image();
            if are_late && self.rng.random_ratio(3, 4) {
                self.copies.missing.push(image);
            } else {
                self.copies.set_aside(image);
            }
        }
        self.destroyed.clear();

        let original = ClusterId(self.cluster.common.cluster_id);
        let successor =
            Arc::new(self.cluster.successor(self.plan, self.archive).map_err(blocked("a new topology"))?);
        self.build(&successor, original, target)?;
        (self.cluster, self.is_restored) = (successor, true);
        self.cluster.start_restored().await?;
        self.follow(Goal::Serving).await?;
        self.back_up()
    }

    /// Plans a restore, and builds the directory of each voter.
    fn build(&self, cluster: &Cluster, original: ClusterId, target: Target) -> Result<(), Unmet> {
        let (host, Backup { store, keys }) = (self.host(), &self.backup);
        let repository = Repository::combine(std::slice::from_ref(store), original, keys)
            .map_err(blocked("opening the backup"))?;
        let topology = (*cluster.common.topology).clone();
        let text = topology.to_toml().map_err(blocked("writing the topology"))?;
        // The plan asks for a table if that was changed behind the target. The operator has only the first one.
        let access = (target != Target::End).then(|| ACCESS.to_owned());
        let request = Request::new(ClusterId(cluster.common.cluster_id), target);
        let plan = restore::choose(&host, &repository, &request)
            .and_then(|chosen| {
                chosen.plan(&host, &repository, store.url(), &Successor { topology, text, access })
            })
            .map_err(blocked("restore plan"))?;
        let point = restore::point_to_run(&repository, &plan).map_err(blocked("restore run"))?;
        for node in cluster.first_voters().into_iter().filter_map(|id| cluster.node(id)) {
            let medium = node.medium().map_err(blocked("opening a new directory"))?;
            let builder = Builder::on(medium, plan.birth().map_err(blocked("reading the plan"))?);
            let builder = builder.map_err(blocked("restore run"))?;
            let reborn = restore::build(&host, &repository, &point, &plan, builder, OldUnits::Copied);
            node.finish_restore(reborn.map_err(blocked("restore run"))?).map_err(blocked("restore run"))?;
        }
        Ok(())
    }
}
