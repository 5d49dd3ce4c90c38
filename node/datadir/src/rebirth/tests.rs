//! Tests of restored directories, read back as a start reads them.

use tercet_proto::canonical::{BusinessDate, CurrencySpec, JournalSettings};
use tercet_proto::v1::DurabilityClass;
use tercet_storage::ClosedLog;
use tercet_storage::archive::{Codec, Progress};

use super::*;
use crate::identity::Resting;

fn birth() -> Birth {
    let mut topology = Topology::default_on(7_000).unwrap();
    (topology.cluster.groups, topology.storage.segment_mib) = (2, 16);
    Birth { cluster_id: [9; 16], topology, access: None }
}

/// A log with a proposal for each list of commands. An empty list is a cut.
fn log_of(proposals: &[&[Command]]) -> Vec<LogRecord> {
    let first = (TAG_MEMBERSHIP, membership_of(&[7], &[7]));
    let proposal = |commands: &&[Command]| {
        let mut builder = ProposalBuilder::new(ProposalHeader::default());
        commands.iter().for_each(|command| builder.push(command).unwrap());
        (TAG_PROPOSAL, builder.finish())
    };
    let record = |(index, (tag, payload))| LogRecord { index, term: index / 2, leader: 0, tag, payload };
    (0..).zip([first].into_iter().chain(proposals.iter().map(proposal))).map(record).collect()
}

/// Group 0 has two units and a tail. Group 1 ends with a unit, and holds a journal that group 0 has not mapped.
fn original() -> [Vec<LogRecord>; 2] {
    let form = Command::FormCluster { cluster_id: [7; 16], topology: Box::new(birth().topology.agreed()) };
    let map = |name: &str| Command::MapJournal { name: name.into() };
    let create = Command::CreateJournal(JournalSettings {
        name: "late".into(),
        currencies: vec![CurrencySpec { code: *b"CZK", digits: 2 }],
        class: DurabilityClass::Geo,
        business_date: BusinessDate::parse("2026-03-02").unwrap(),
        rules: Default::default(),
    });
    [log_of(&[&[form], &[], &[map("a")], &[], &[map("b")]]), log_of(&[&[create], &[]])]
}

fn build(dir: &Path, node: &str) {
    let mut builder = Builder::begin(dir, node, birth(), &WrappingKeys::default()).unwrap();
    for (group, records) in (0..).zip(original()) {
        records.into_iter().for_each(|record| builder.push(group, record).unwrap());
    }
    builder.finish().unwrap();
}

fn records_in(log: &ClosedLog, group: u32) -> Vec<LogRecord> {
    let state = log.state(group);
    assert!(state.committed == state.last && state.vote.is_some());
    (0..=state.last.unwrap().index).map(|index| log.read(group, index).unwrap().unwrap()).collect()
}

#[test]
fn all_nodes_get_the_same_log_and_belong_to_the_new_cluster() {
    let above = tempfile::tempdir().unwrap();
    let [one, other] = ["a1", "b1"].map(|node| {
        let dir = above.path().join(node);
        build(&dir, node);
        let log = ClosedLog::read_dir(&dir.join("log")).unwrap().unwrap();
        [0, 1].map(|group| records_in(&log, group))
    });
    assert_eq!(one, other);
    for (restored, original) in one.iter().zip(original()) {
        assert_eq!((restored.len(), &restored[..original.len()]), (original.len() + 2, &original[..]));
    }
    let dir = above.path().join("a1");
    let node = Resting::find(&dir).unwrap();
    assert_eq!((node.cluster_id, node.epoch.floors), (hex(&[9; 16]), vec![7, 4]));
    let index = Arc::new(Index::open(&dir.join("index")).unwrap());
    index.attach(Arc::new(DirFolder::new(&dir)), TableOptions::default());
    assert_eq!(rows::checkpointed_voters(&index, 1).voters(), (1..=5).collect());
    let zero = Ledger::restore(0, Arc::new(SledKeys(index))).unwrap();
    assert_eq!((zero.cluster_id(), zero.applied()), (Some([9; 16]), Some((1_002, 7))));
    assert_eq!((zero.mapped_group("late"), zero.geo_watermark()), (Some(1), 6));
}

#[test]
fn the_log_keeps_the_level_of_the_original_and_the_directory_needs_no_migration() {
    for (had, has) in [(1, 2), (2, 2), (3, 3), (6, 6)] {
        let above = tempfile::tempdir().unwrap();
        let dir = above.path().join("a1");
        let form =
            Command::FormCluster { cluster_id: [7; 16], topology: Box::new(birth().topology.agreed()) };
        let zero = log_of(&[&[form, Command::RaiseLevel { level: had, outside: Vec::new() }]]);
        let mut builder = Builder::begin(&dir, "a1", birth(), &WrappingKeys::default()).unwrap();
        for (group, records) in (0..).zip([zero, log_of(&[])]) {
            records.into_iter().for_each(|record| builder.push(group, record).unwrap());
        }
        builder.finish().unwrap();
        let index = Arc::new(Index::open(&dir.join("index")).unwrap());
        index.attach(Arc::new(DirFolder::new(&dir)), TableOptions::default());
        let zero = Ledger::restore(0, Arc::new(SledKeys(index))).unwrap();
        assert_eq!(zero.cluster().unwrap().level, has, "every release appends the same records");
        let stated = format!("level = {}\n", has.max(5));
        assert!(std::fs::read_to_string(dir.join("TOPOLOGY")).unwrap().contains(&stated));
    }
}

#[test]
fn its_units_are_those_that_an_archiver_writes() {
    let above = tempfile::tempdir().unwrap();
    let (restored, replayed) = (above.path().join("a1"), above.path().join("new"));
    build(&restored, "a1");
    let restored = Archive::read_only(Arc::new(DirFolder::new(&restored))).unwrap();
    std::fs::create_dir(&replayed).unwrap();
    let replayed = Archive::open(Arc::new(DirFolder::new(&replayed)), Limits::default(), "1").unwrap();
    replayed.claim(Cluster::named(&[9; 16])).unwrap();
    let [records, _] = original();
    for (first, last) in [(0, 2), (3, 4)] {
        let mut job = replayed.write_next(0, last, Codec::Zstd).unwrap();
        job.supply(&records[first..]).unwrap();
        while !matches!(job.step().unwrap(), Progress::Done(_)) {}
    }
    let ids =
        |archive: &Archive| -> Vec<_> { archive.units(0).iter().map(|unit| (unit.last, unit.id)).collect() };
    assert_eq!((ids(&restored), restored.cluster()), (ids(&replayed), replayed.cluster()));
}

#[test]
fn records_that_are_no_whole_log_are_refused() {
    let above = tempfile::tempdir().unwrap();
    let (dir, keys) = (above.path().join("a1"), WrappingKeys::default());
    assert!(matches!(Builder::begin(&dir, "nobody", birth(), &keys), Err(BuildError::Input(_))));
    let mut builder = Builder::begin(&dir, "a1", birth(), &keys).unwrap();
    let [records, _] = original();
    assert!(matches!(builder.push(0, records[1].clone()), Err(BuildError::Record { index: 1, .. })));
    assert!(matches!(builder.push(2, records[0].clone()), Err(BuildError::Input(_))));
    builder.push(0, records[0].clone()).unwrap();
    assert!(matches!(builder.finish(), Err(BuildError::Record { group: 1, index: 0, .. })));
    assert!(matches!(Builder::begin(&dir, "a1", birth(), &keys), Err(BuildError::Input(_))), "not empty");
}
