//! A backup and its restore without a file, as the simulation runs them.

use std::sync::Arc;

use tercet_backup::{BackupError, ClusterId, EpochName, Log, Memory, Repository, Unit, View, Writer};
use tercet_datadir::codec::{CUTS, TAG_BLANK, TAG_PROPOSAL};
use tercet_datadir::rebirth::{BlockingLog, Builder, Medium};
use tercet_ledger::ledger::{Command, ProposalBuilder, ProposalHeader};
use tercet_proto::topology::Topology;
use tercet_storage::archive::{Archive, Limits};
use tercet_storage::cipher::{Key, WrappingKeys};
use tercet_storage::disk::{Disk as _, SimDisk};
use tercet_storage::folder::SimFolder;
use tercet_storage::index::Index;
use tercet_storage::{ClosedLog, LogOptions, LogPoint, LogRecord, SegmentLog, StoreId};

use crate::restore::plan::Plan;
use crate::restore::replay::Replay;
use crate::restore::{InMemory, OldUnits, Request, Successor, Target, build, choose, point_to_run};

const ORIGINAL: ClusterId = ClusterId([7; 16]);
const RESTORED: ClusterId = ClusterId([9; 16]);
const NOW_US: i64 = 1_798_315_200_000_000;

/// The log of a cluster's only group.
struct Original(Vec<LogRecord>);

impl Log for Original {
    fn goal(&mut self, group: u32, _: u64) -> Result<(LogPoint, u64), BackupError> {
        let mut replay = Replay::new(group, &Arc::new(Index::in_memory()));
        self.0.iter().for_each(|record| drop(replay.apply(record).unwrap()));
        let last = self.0.last().unwrap();
        Ok((last.point(), replay.ledger().tally_at(last.index).unwrap()))
    }

    fn unit_at(&mut self, _: u32, _: u64) -> Result<Option<Unit>, BackupError> {
        Ok(None)
    }

    fn read(&mut self, _: u32, first: u64, last: u64) -> Result<Vec<LogRecord>, BackupError> {
        Ok(self.0.iter().filter(|record| (first..=last).contains(&record.index)).cloned().collect())
    }
}

fn topology(name: &str) -> Topology {
    let mut topology = Topology::default_on(7_000).unwrap();
    (topology.cluster.name, topology.cluster.groups) = (name.into(), 1);
    topology
}

/// The proposal without a command ends a unit.
fn original() -> Original {
    let form = Command::FormCluster { cluster_id: ORIGINAL.0, topology: Box::new(topology("old").agreed()) };
    let proposal = |command: Option<Command>| {
        let mut builder = ProposalBuilder::new(ProposalHeader::default());
        command.iter().for_each(|command| builder.push(command).unwrap());
        (TAG_PROPOSAL, builder.finish())
    };
    let blank = || (TAG_BLANK, Default::default());
    let record = |(index, (tag, payload))| LogRecord { index, term: 1, leader: 0, tag, payload };
    Original((0..).zip([blank(), proposal(Some(form)), proposal(None), blank()]).map(record).collect())
}

fn back_up(log: &mut Original) -> Repository {
    let store = Arc::new(Memory::default()).store("memory");
    let keys = WrappingKeys::from(vec![Key::generate().unwrap()]);
    let view = View {
        cluster: ORIGINAL,
        cluster_name: "old".into(),
        epoch: EpochName { number: 1, id: [0; 16] },
        groups: 1,
        unit_bytes: 1 << 20,
        time_us: NOW_US,
        is_confirmed: true,
    };
    Writer::new(store.clone(), keys.clone(), CUTS).round(&view, log).unwrap();
    Repository::open(&store, ORIGINAL, &keys).unwrap()
}

fn build_node(host: &InMemory, repository: &Repository, plan: &Plan) -> (SimDisk, SimFolder) {
    let (disk, folder) = (SimDisk::new(1), SimFolder::new(1));
    let (log, driver, _) =
        SegmentLog::open_stepped(Box::new(disk.clone()), host.log_options.clone()).unwrap();
    let medium = Medium {
        node_id: 1,
        incarnation: 1,
        log: BlockingLog::stepped(log, driver),
        folder: Arc::new(folder.clone()),
        limits: Limits::default(),
        index: Arc::new(Index::in_memory()),
    };
    let builder = Builder::on(medium, plan.birth().unwrap()).unwrap();
    let point = point_to_run(repository, plan).unwrap();
    let reborn = build(host, repository, &point, plan, builder, OldUnits::Copied).unwrap();
    assert_eq!((reborn.cluster.id, reborn.floors), (RESTORED.0, vec![5]));
    (disk, folder)
}

#[test]
fn a_restore_in_memory_keeps_every_record_and_writes_the_same_bytes_each_time() {
    let log_options =
        LogOptions { segment_bytes: 16 << 20, store: Some(StoreId([1; 16])), ..LogOptions::default() };
    let (host, mut original) = (InMemory { now_us: NOW_US, log_options }, original());
    let repository = back_up(&mut original);
    let topology = topology("new");
    let successor = Successor { text: topology.to_toml().unwrap(), topology, access: None };
    let chosen = choose(&host, &repository, &Request::new(RESTORED, Target::End)).unwrap();
    let plan = chosen.plan(&host, &repository, "memory", &successor).unwrap();

    let [(disk, folder), (again, _)] = [(); 2].map(|()| build_node(&host, &repository, &plan));
    let first = disk.segments().unwrap()[0].number;
    assert!(disk.image(first) == again.image(first), "the segments differ");
    let mut log = ClosedLog::read_disk(Box::new(disk)).unwrap().unwrap();
    log.attach(Archive::read_only(Arc::new(folder)).unwrap());
    let kept: Vec<_> = (0..=3).map(|index| log.read(0, index).unwrap().unwrap()).collect();
    assert_eq!(kept, original.0);
    assert_eq!(log.state(0).committed.map(|last| last.index), Some(5));
}
