//! Every checkpoint of a release is converted and read, and means what its log means. The rows whose form has not changed are written again
//! byte for byte.
//!
//! A node rebuilds an index that it cannot read, and then answers correctly. So answers alone would not show a changed format.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_node::identity::key::unlock;
use tercet_node::keys::{Conversions, ConvertError, SledKeys, lost_tables};
use tercet_node::ledger::{CommandView, Conversion, Ledger, Mark, Policies, ProposalView};
use tercet_node::raft::snapshot::{decode_stored_membership, encode_stored_membership};
use tercet_proto::v1::abandoned_history::State;
use tercet_storage::archive::Archive;
use tercet_storage::cipher::{self, KeySource, WrappingKeys};
use tercet_storage::disk::{DiskChoice, open_directory};
use tercet_storage::folder::{DirFolder, Folder};
use tercet_storage::index::{Index, TableOptions};
use tercet_storage::{LogOptions, LogRecord, SegmentLog};

use super::cluster::{Cluster, fixtures};

/// The tags of a group's index keys (`ledger/storage/store.rs`).
const TAGS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";
/// The rows whose bytes depend on the level or on when checkpoints were taken: balances, open holds, unplaced balances, odd keys, and the list of
/// tables. The digest compares their content.
const VARYING: &[u8] = b"BbHWYT";
const TAG_TABLE: u8 = b'T';
const TAG_HOLD: u8 = b'H';

const ENCRYPTED: &str = "an encrypted index";
const SLOT: &str = "a hold in a slot";

/// Whether each optional part of a checkpoint was seen.
type Coverage = BTreeMap<String, bool>;

#[test]
fn checkpoints_mean_the_same_after_a_conversion_that_is_stopped_at_each_commit() {
    let mut coverage: Coverage = TAGS.chars().map(|tag| (format!("tag {tag}"), false)).collect();
    coverage.extend([ENCRYPTED, SLOT].map(|part| (part.into(), false)));
    // The first byte of the row `T`: how far a release has come with its own conversion.
    coverage.extend([1, 2, 4].map(|stage| (format!("stage {stage}"), false)));
    for fixture in fixtures() {
        let cluster = Cluster::unpack(&fixture);
        for node in &cluster.topology.nodes {
            let place = format!("{}, {}", fixture.display(), node.name);
            check_node(&cluster, &cluster.path(&node.name), &place, &mut coverage);
        }
    }
    coverage.retain(|_, is_seen| !*is_seen);
    assert!(coverage.is_empty(), "no checkpoint has {:?}", coverage.keys());
}

fn check_node(cluster: &Cluster, directory: &Path, place: &str, coverage: &mut Coverage) {
    let keys = WrappingKeys::load(&[KeySource::File(cluster.path("node.key"))]);
    let key = unlock(directory, &keys).expect(place);
    let disk = open_directory(&directory.join("log"), DiskChoice::Portable).expect(place);
    let segment_bytes = u64::from(cluster.topology.storage.segment_mib) << 20;
    let options = LogOptions { segment_bytes, ..LogOptions::default() };
    let (log, _) = SegmentLog::open_keyed(disk, options, key.as_ref(), &mut |_| Ok(())).expect(place);
    let index = Index::open_of_keyed(&directory.join("index"), log.store(), key.as_ref());
    let index = Arc::new(index.expect(place));
    assert_eq!(index.moved_aside(), None, "{place}");
    let folder = cipher::folder(DirFolder::new(directory), key.as_ref());
    let archive = Archive::read_only(folder.clone()).expect(place);
    log.attach(archive.clone()).expect(place);

    for group in 0..cluster.topology.cluster.groups {
        let place = &format!("{place}, group {group}");
        let recorded = pairs(&index, &Ledger::key_prefix(group));
        coverage.extend(recorded.keys().map(|key| (format!("tag {}", char::from(key[4])), true)));
        coverage.extend(key.as_ref().map(|_| (ENCRYPTED.into(), true)));
        let stage = recorded.iter().find(|(key, _)| key[4..] == [TAG_TABLE]).map(|(_, value)| value[0]);
        coverage.extend(stage.map(|stage| (format!("stage {stage}"), true)));
        coverage.extend(recorded.keys().any(|key| is_slot(key)).then(|| (SLOT.into(), true)));
        convert_with_stops(&index, &folder, group, place);
        let restored = Ledger::restore(group, Arc::new(SledKeys(index.clone()))).expect(place);
        let Some((_, applied)) = restored.applied() else { continue };
        assert_eq!(lost_tables(&index, group), None, "{place}");
        if archive.last_offloaded(group).is_some() || archive.totals(group).holes > 0 {
            // Its old records are in the backup or lost. The transcript compares its answers.
            continue;
        }
        let mut stored = pairs(&index, &Ledger::key_prefix(group));
        let records = read_log(&log, group, applied);
        let mut replayed = replay(group, &records);
        assert_same_state(&restored, &replayed, place);
        assert_same_keys(&restored, &replayed, &records, place);

        let checkpoint = replayed.whole_checkpoint().expect("a checkpoint");
        checkpoint.write_table().expect("a table is written");
        let writes = checkpoint.to_writes();
        let mut written: BTreeMap<_, _> =
            writes.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        stored.retain(|key, _| !VARYING.contains(&key[4]));
        written.retain(|key, _| !VARYING.contains(&key[4]));
        for key in stored.keys().chain(written.keys()).collect::<BTreeSet<_>>() {
            assert_eq!(stored.get(key), written.get(key), "{place}: key {}", key.escape_ascii());
        }
        for (part, is_there) in optional_parts(&restored) {
            *coverage.entry(part.into()).or_default() |= is_there;
        }

        let membership = [b"raft-membership/".as_slice(), &group.to_be_bytes()].concat();
        let membership = index.get(&membership).expect(place).expect("a membership");
        let decoded = decode_stored_membership(&membership).expect(place);
        assert_eq!(encode_stored_membership(&decoded).expect(place), membership, "{place}: membership");
    }
    log.close();
}

/// Whether a key is the group, `H`, the journal and a slot, whose highest bit is set.
fn is_slot(key: &[u8]) -> bool {
    key[4] == TAG_HOLD && key[9] >= 0x80
}

/// Converts a group in small portions, and begins anew before and after each commit, as a process does that was killed there. The first beginning
/// is refused for want of room.
fn convert_with_stops(index: &Arc<Index>, folder: &Arc<dyn Folder>, group: u32, place: &str) {
    let keys = SledKeys(index.clone());
    let mut options = TableOptions::default();
    index.attach(folder.clone(), options);
    let Some(whole) = Conversion::begin(group, &keys).expect(place) else { return };
    options.converted_at_once = usize::try_from(whole.size().items).expect(place) / 4;
    let next_commit = || Conversion::begin(group, &keys).expect(place)?.next_commit().expect(place);
    index.attach(folder.clone(), TableOptions { spare_bytes: u64::MAX / 4, ..options });
    let refused = Conversions::plan(&keys, [group]).err();
    assert!(matches!(refused, Some(ConvertError::NoRoom { .. })), "{place}: {refused:?}");
    index.attach(folder.clone(), options);
    while let Some((writes, _)) = next_commit().and_then(|_never_committed| next_commit()) {
        index.commit(writes).expect(place);
    }
}

fn read_log(log: &SegmentLog, group: u32, last: u64) -> Vec<LogRecord> {
    let mut records = Vec::new();
    while records.len() as u64 <= last {
        let more = log.read(group, records.len() as u64..last + 1, usize::MAX).expect("the log is read");
        assert!(!more.is_empty(), "the log ends before its checkpoint");
        records.extend(more);
    }
    records
}

/// The ledger that today's code makes of a log.
fn replay(group: u32, records: &[LogRecord]) -> Ledger {
    let mut ledger = Ledger::new(group, Arc::new(SledKeys(Arc::new(Index::in_memory()))));
    for record in records {
        if record.tag == TAG_PROPOSAL {
            ledger.apply(record.term, record.index, &record.payload).expect("a proposal applies");
        } else {
            ledger.apply_other(record.term, record.index).expect("an entry applies");
        }
    }
    ledger
}

fn assert_same_state(restored: &Ledger, replayed: &Ledger, place: &str) {
    assert_eq!(restored.applied(), replayed.applied(), "{place}");
    assert_eq!(restored.digest().expect(place), replayed.digest().expect(place), "{place}: digest");
    // The digest does not decode what stays in the index until it is asked for.
    for journal in replayed.journals(None) {
        let name = journal.name();
        for seq in 1..=journal.head().seq {
            // A journal has fewer sessions than entries.
            let session = u32::try_from(seq).expect("a small journal");
            let lookups = |of: &Ledger| {
                // Its sessions are private. They show in the entries that the transcripts read.
                let Mark {
                    first_seq, count, log_index, recorded_at_us, chain_before, skipped, refused, ..
                } = of.locate(name, seq).expect(place).expect("a mark");
                let mark = (first_seq, count, log_index, recorded_at_us, chain_before, skipped, refused);
                (mark, of.undone(name, seq), of.session(name, session))
            };
            assert_eq!(lookups(restored), lookups(replayed), "{place}: {name} {seq}");
        }
    }
}

/// The digest covers what is stored with a key, but not whether the key finds it.
fn assert_same_keys(restored: &Ledger, replayed: &Ledger, records: &[LogRecord], place: &str) {
    for record in records.iter().filter(|record| record.tag == TAG_PROPOSAL) {
        for command in ProposalView::parse(&record.payload).expect(place).commands() {
            let CommandView::Append(append) = command.expect(place) else { continue };
            for key in append.entries().map(|entry| entry.expect(place).key()) {
                let seq_in = |ledger: &Ledger| ledger.locate_key(append.journal(), key);
                assert_eq!(seq_in(restored), seq_in(replayed), "{place}: key {key:?}");
            }
        }
    }
}

fn pairs(index: &Index, prefix: &[u8]) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut pairs = BTreeMap::new();
    let scanned =
        index.scan_prefix(prefix, &mut |key, value| pairs.insert(key.to_vec(), value.to_vec()).is_none());
    scanned.expect("the index is read");
    pairs
}

/// What a checkpoint leaves out or at zero unless something rare has happened, and whether this one has it.
fn optional_parts(ledger: &Ledger) -> Vec<(&'static str, bool)> {
    let operations = ledger.cluster().map(|cluster| cluster.operations.clone()).unwrap_or_default();
    let degraded = ledger.regime().degraded();
    let marks = || {
        let all = ledger.journals(None).flat_map(|one| (1..=one.head().seq).map(|seq| (one.name(), seq)));
        all.filter_map(|(name, seq)| ledger.locate(name, seq).expect("a mark"))
    };
    let journals = || ledger.journals(None).map(|one| one.to_proto(one.head(), u64::MAX));
    let reports = || ledger.abandoned().filter_map(|history| history.salvage.as_ref());
    vec![
        ("a zone that leads", !operations.preference.first.is_empty()),
        ("an avoided zone", !operations.preference.avoided.is_empty()),
        ("an operation", operations.running(ledger.epoch(), 0).is_some()),
        ("a policy in force", ledger.policies().in_force().is_some()),
        ("a next policy", ledger.policies().next().is_some()),
        ("a budget of amounts", degraded.is_some_and(|degraded| !degraded.budget.amounts.is_empty())),
        ("time spent degraded", degraded.is_some_and(|degraded| degraded.elapsed_ms > 0)),
        ("an exhausted budget", degraded.is_some_and(|degraded| degraded.exhausted.is_some())),
        ("entries that wait for the remote site", ledger.regime().waiting().entries > 0),
        ("a mark that skips an entry", marks().any(|mark| mark.skipped.is_some())),
        ("a mark with a refusal", marks().any(|mark| mark.refused.is_some())),
        ("an epoch with policies", ledger.epochs().any(|epoch| epoch.policies != Policies::default())),
        ("an epoch that left a node out", ledger.epochs().any(|epoch| !epoch.record.left_out.is_empty())),
        ("an epoch with a loss", ledger.epochs().any(|epoch| !epoch.record.losses.is_empty())),
        ("an epoch after failback", ledger.epochs().any(|epoch| epoch.is_closed)),
        ("unique references", journals().any(|journal| journal.unique_references_from > 0)),
        ("settlement by account", journals().any(|journal| journal.settle_by_account_from > 0)),
        ("a time-out of holds", journals().any(|journal| journal.hold_timeout_seconds > 0)),
        ("an open history", ledger.abandoned().any(|history| history.state() == State::Open)),
        ("a write-off", ledger.abandoned().any(|history| history.state() == State::WrittenOff)),
        ("a salvage with undecided entries", reports().any(|report| !report.first_pending.is_empty())),
        ("a salvage that left an entry out", reports().any(|report| !report.left.is_empty())),
    ]
}
