//! Tests with the data directories of a small city, written by the log itself.

use std::path::Path;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use tercet_datadir::codec::{TAG_MEMBERSHIP, TAG_PROPOSAL, membership_of};
use tercet_datadir::epoch::{Contact, Epoch, Loss, Record, Start, Survivor};
use tercet_datadir::identity::{Drawn, Identity};
use tercet_datadir::salvage::{Evidence, OldLog, histories};
use tercet_ledger::ledger::{Command, PreparedCommand, ProposalBuilder, ProposalHeader, Registered};
use tercet_ledger::placement::Budget;
use tercet_ledger::placement::Voter;
use tercet_proto::canonical::{BusinessDate, CurrencySpec, JournalSettings};
use tercet_proto::v1;
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_storage::archive::{Archive, Cluster, Codec, Limits, Progress, unit_name};
use tercet_storage::disk::{DiskChoice, open_directory};
use tercet_storage::folder::DirFolder;
use tercet_storage::{LogOptions, LogPoint, LogRecord, SegmentLog, StoreId};

use super::summary::in_words;
use super::*;
use crate::common::output::hex;
use crate::common::sample::sample_entries;
use crate::common::scratch::scratch_index;

const CLUSTER: [u8; 16] = [7; 16];

/// What a leader wrote at one index: its term, what it knew to be placed as `city`, and the keys of the entries.
type Written = (u64, u64, &'static [&'static str]);

fn proposal(city_watermark: u64, keys: &[&str], others: &[Command]) -> Bytes {
    let header = ProposalHeader { leader: 1, city_watermark, ..ProposalHeader::default() };
    let mut builder = ProposalBuilder::new(header);
    others.iter().for_each(|command| builder.push(command).expect("valid"));
    for key in keys {
        let entries = sample_entries(1).into_iter();
        let business_date = if key.starts_with("late") { "1999-01-03" } else { "1999-01-04" }.to_owned();
        let entry =
            |entry| v1::Entry { key: (*key).to_owned(), business_date: business_date.clone(), ..entry };
        let (entries, on_refusal) = (entries.map(entry).collect(), OnRefusal::Record.into());
        let mut request =
            v1::AppendRequest { journal: "j".into(), entries, on_refusal, ..Default::default() };
        if key.starts_with("geo") {
            request.set_durability_class(DurabilityClass::Geo);
        }
        builder.push_prepared(&PreparedCommand::append(&request).expect("valid"));
    }
    builder.finish()
}

/// The entry that makes the journal and binds the nodes to their directories.
fn beginning() -> Bytes {
    let settings = JournalSettings {
        name: "j".into(),
        currencies: vec![CurrencySpec { code: *b"CZK", digits: 2 }],
        class: DurabilityClass::City,
        business_date: BusinessDate::parse("1999-01-04").expect("a date"),
        rules: Default::default(),
    };
    let bind = |node_id| Command::RegisterNode {
        node_id,
        registered: Registered { incarnation: node_id, ..Registered::default() },
    };
    let commands: Vec<Command> =
        std::iter::once(Command::CreateJournal(settings)).chain((1..=5).map(bind)).collect();
    proposal(0, &[], &commands)
}

/// Writes a node's data directory. Entry 0 is the membership, entry 1 the beginning; then come `written`.
fn data_dir(above: &Path, node: u64, written: &[Written]) -> PathBuf {
    let records = written.iter().map(|(term, mark, keys)| (*term, TAG_PROPOSAL, proposal(*mark, keys, &[])));
    data_dir_of(above, node, node, records.collect())
}

/// The same with any records: their terms, tags and payloads.
fn data_dir_of(above: &Path, node: u64, incarnation: u64, others: Vec<(u64, u8, Bytes)>) -> PathBuf {
    let (dir, name) = (above.join(format!("n{node}")), format!("n{node}"));
    let drawn = Drawn { incarnation, store: StoreId([1; 16]), nonce: 1 };
    let identity = Identity::open(&dir, "c", node, &name, drawn).expect("a new directory");
    identity.learn_cluster_id(&hex(&CLUSTER)).expect("learnt");
    let disk = open_directory(&dir.join("log"), DiskChoice::Portable).expect("a disk");
    let options =
        LogOptions { segment_bytes: 256 * 1024, batch_limit_bytes: 64 * 1024, ..LogOptions::default() };
    let (log, _) = SegmentLog::open(disk, options).expect("a log");
    let first = [
        (1, TAG_MEMBERSHIP, membership_of(&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5])),
        (1, TAG_PROPOSAL, beginning()),
    ];
    for (index, (term, tag, payload)) in (0..).zip(first.into_iter().chain(others)) {
        let (done, finished) = mpsc::channel();
        let records = vec![LogRecord { index, term, leader: 1, tag, payload }];
        log.append(0, records, Box::new(move |result| drop(done.send(result)))).expect("accepted");
        finished.recv().expect("answered").expect("durable");
    }
    log.close();
    dir
}

/// Node 5 went on alone from entry 2.
fn record() -> Record {
    let last = LogPoint { term: 1, index: 2 };
    Record {
        cluster_id: CLUSTER,
        follows: Epoch::FIRST,
        made_at_us: 0,
        survivors: vec![Survivor { node: 5, incarnation: 5 }],
        lost_zones: vec!["a".into(), "b".into()],
        left_out: Vec::new(),
        groups: vec![Start { last, committed: 1, term: 1_001, voters: vec![5], contact: Contact::default() }],
        losses: Vec::new(),
        confirmed_by: Vec::new(),
    }
}

/// An entry's key, seq and evidence.
type Row = (String, Option<u64>, Evidence);

fn row(key: &str, seq: Option<u64>, evidence: Evidence) -> Row {
    (key.to_owned(), seq, evidence)
}

/// What the directories hold behind entry 2.
fn found(dirs: &[PathBuf]) -> Vec<Row> {
    found_with_notes(dirs).0
}

fn found_with_notes(dirs: &[PathBuf]) -> (Vec<Row>, Vec<String>) {
    found_after(&record(), dirs)
}

fn open(dirs: &[PathBuf], record: &Record) -> Result<Vec<OldLog>, Failure> {
    let all = [Abandoned::untracked(record.clone(), record.follows)];
    Ok(disks::open(dirs, &Default::default(), &all)?.into_iter().map(|(_, log)| log).collect())
}

fn found_after(record: &Record, dirs: &[PathBuf]) -> (Vec<Row>, Vec<String>) {
    let scratch = scratch_index(None, &[]).expect("a directory");
    let disks = open(dirs, record).expect("readable");
    let places = [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c")];
    let places = places.map(|(id, zone)| Voter::new(id, zone, if zone == "c" { "west" } else { "east" }));
    let histories = histories(record, &disks, &places, &scratch.index).expect("readable");
    let entries = histories[0].entries().map(|found| found.expect("readable"));
    let rows = entries.map(|found| (found.entry.key, found.receipt.map(|(seq, _)| seq), found.evidence));
    (rows.collect(), histories[0].notes.iter().map(in_words).collect())
}

/// Damages the log of a directory at the place of a text.
fn damage(dir: &Path, text: &str, how: fn(&mut [u8], usize)) {
    for segment in std::fs::read_dir(dir.join("log")).expect("a log") {
        let path = segment.expect("a file").path();
        let mut bytes = std::fs::read(&path).expect("readable");
        let at = bytes.windows(text.len()).position(|bytes| bytes == text.as_bytes());
        if let Some(at) = at {
            how(&mut bytes, at);
            std::fs::write(&path, bytes).expect("written");
            return;
        }
    }
    panic!("{text} is nowhere in the log");
}

/// Moves the beginning of a directory's log into units that end at these indexes.
fn archive(dir: &Path, ends: &[u64]) {
    let disk = open_directory(&dir.join("log"), DiskChoice::Portable).expect("a disk");
    let options =
        LogOptions { segment_bytes: 256 * 1024, batch_limit_bytes: 64 * 1024, ..LogOptions::default() };
    let (log, _) = SegmentLog::open(disk, options).expect("a log");
    let archive = Archive::open(Arc::new(DirFolder::new(dir)), Limits::default(), "1").expect("an archive");
    log.attach(archive.clone()).and_then(|()| archive.claim(Cluster::named(&CLUSTER))).expect("claimed");
    for end in ends {
        let mut job = archive.write_next(0, *end, Codec::Zstd).expect("begun");
        while !matches!(job.step().expect("written"), Progress::Done(_)) {
            log.feed(&mut job).expect("read");
        }
    }
    log.purge(0, archive.end(0).expect("a unit"), Box::new(drop)).expect("purged");
    log.close();
}

#[test]
fn units_are_read_like_the_log_and_a_disk_that_lacks_one_may_have_held_everything() {
    let above = tempfile::tempdir().expect("a directory");
    let written: &[Written] = &[(1, 0, &["both"]), (1, 0, &["placed"]), (1, 3, &["on one disk"])];
    let dirs =
        [(1, 3), (2, 2), (3, 2), (4, 2)].map(|(node, end)| data_dir(above.path(), node, &written[..end]));
    dirs.iter().for_each(|dir| archive(dir, &[1, 3]));
    let expected = |last| [row("placed", Some(2), Evidence::Acknowledged), row("on one disk", Some(3), last)];
    assert_eq!(found(&dirs), expected(Evidence::NotAcknowledged));

    // The disk that ends last has neither the records nor their terms.
    std::fs::remove_dir_all(dirs[0].join("archive")).expect("removed");
    assert_eq!(found(&dirs), expected(Evidence::NotAcknowledged));
    let (alone, notes) = found_with_notes(&dirs[..1]);
    assert_eq!(alone, [row("on one disk", None, Evidence::Possible)]);
    assert!(notes.iter().any(|note| note.starts_with("LOST: entries 0 to 3")), "{notes:?}");

    std::fs::remove_file(dirs[1].join("archive/0").join(unit_name(0, 1))).expect("removed");
    assert_eq!(found(&dirs), expected(Evidence::NotAcknowledged), "two disks of one zone are too few");
    std::fs::create_dir(dirs[2].join("incoming")).expect("made");
    std::fs::write(dirs[2].join("incoming/READY"), "").expect("written");
    assert_eq!(found(&dirs), expected(Evidence::Possible));
}

#[test]
fn what_a_replaced_leader_wrote_was_never_acknowledged() {
    let above = tempfile::tempdir().expect("a directory");
    let both: Written = (1, 0, &["both"]);
    // Node 1 led term 1 and died with two entries of its own. The client of one has sent it again.
    let old: &[Written] = &[both, (1, 0, &["lost", "again"])];
    let new: &[Written] = &[both, (2, 0, &["placed"]), (2, 3, &["again", "both"]), (2, 3, &["on one disk"])];
    let dirs = [
        data_dir(above.path(), 1, old),
        data_dir(above.path(), 2, &new[..3]),
        data_dir(above.path(), 3, new),
        data_dir(above.path(), 4, &new[..3]),
    ];
    let placed = row("placed", Some(2), Evidence::Acknowledged);
    let lost = row("lost", None, Evidence::NotAcknowledged);
    let expected = |again, on_one_disk| {
        [placed.clone(), row("again", Some(3), again), row("on one disk", Some(4), on_one_disk), lost.clone()]
    };
    assert_eq!(found(&dirs), expected(Evidence::Possible, Evidence::NotAcknowledged));
    // Nobody has seen the disks of 2 and 4: with node 3 they were enough.
    assert_eq!(found(&[dirs[0].clone(), dirs[2].clone()]), expected(Evidence::Possible, Evidence::Possible));
}

#[test]
fn a_damaged_entry_comes_from_another_disk_and_without_one_nothing_behind_it_is_numbered() {
    let above = tempfile::tempdir().expect("a directory");
    let written: &[Written] = &[(1, 0, &["both"]), (1, 0, &["damaged-one"]), (1, 3, &["behind it"])];
    let dirs = [data_dir(above.path(), 1, written), data_dir(above.path(), 3, written)];
    damage(&dirs[0], "damaged-one", |bytes, at| bytes[at] ^= 1);
    let whole =
        [row("damaged-one", Some(2), Evidence::Acknowledged), row("behind it", Some(3), Evidence::Possible)];
    assert_eq!(found(&dirs), whole);
    assert_eq!(found(&dirs[..1]), [row("behind it", None, Evidence::Possible)]);
}

/// Regression: without the accounts, funds and cut-offs of a part that is lost, payments that the city had booked looked refused. They
/// were left out without a word.
#[test]
fn what_looks_refused_behind_a_gap_is_listed() {
    let above = tempfile::tempdir().expect("a directory");
    let written: &[Written] = &[(1, 0, &["both"]), (1, 0, &["the lost part"]), (1, 4, &["late"])];
    let dir = [data_dir(above.path(), 1, written)];
    assert_eq!(found(&dir), [row("the lost part", Some(2), Evidence::Acknowledged)], "the other is refused");
    damage(&dir[0], "the lost part", |bytes, at| bytes[at] ^= 1);
    assert_eq!(found(&dir), [row("late", None, Evidence::Possible)]);
}

/// Regression: it was said that the disks held nothing more, when nobody could read what they held.
#[test]
fn what_no_disk_can_read_is_said() {
    let above = tempfile::tempdir().expect("a directory");
    let written: &[Written] = &[(1, 0, &["both"]), (1, 0, &["one"]), (1, 0, &["another"])];
    let payload: fn(&mut [u8], usize) = |bytes, at| bytes[at] ^= 1;
    let batch: fn(&mut [u8], usize) = |bytes, at| bytes[at / 4_096 * 4_096..][..4_096].fill(0xff);
    for (node, how, said) in [
        (1, payload, "LOST: entries 3 to 4 of group 0"),
        (2, batch, "LOST: what n2 may have held of group 0"),
    ] {
        let dir = data_dir(above.path(), node, written);
        ["one", "another"].iter().for_each(|key| damage(&dir, key, how));
        let (rows, notes) = found_with_notes(&[dir]);
        assert_eq!(rows, []);
        assert!(notes.iter().any(|note| note.starts_with(said)), "{notes:?}");
    }
}

/// Regression: what was lost before the position was not named, although it makes everything behind it uncertain.
#[test]
fn a_gap_that_the_takeover_has_carried_on_is_named_because_nothing_behind_it_is_certain() {
    let above = tempfile::tempdir().expect("a directory");
    let dirs = [data_dir(above.path(), 1, &[(1, 0, &["carried on"]), (1, 3, &["behind it"])])];
    let acknowledged = [row("behind it", Some(2), Evidence::Acknowledged)];
    assert_eq!(found_with_notes(&dirs), (acknowledged.to_vec(), vec![]));
    damage(&dirs[0], "carried on", |bytes, at| bytes[at] ^= 1);
    let said = "LOST: entry 2 of group 0: no given directory can read what was there";
    assert_eq!(
        found_with_notes(&dirs),
        (vec![row("behind it", None, Evidence::Possible)], vec![said.to_owned()])
    );
}

#[test]
fn a_directory_of_another_history_is_refused_by_name() {
    let above = tempfile::tempdir().expect("a directory");
    let dirs = [data_dir(above.path(), 1, &[])];
    let refusal = |record: &Record| open(&dirs, record).err().expect("refused").message;
    let other = Record { cluster_id: [8; 16], ..record() };
    assert!(refusal(&other).contains("n1: node n1 is of cluster"), "{}", refusal(&other));
    let later = Record { follows: Epoch { number: 3, id: [1; 16] }, ..record() };
    assert!(refusal(&later).contains("node n1 is in epoch 1"), "{}", refusal(&later));
    let in_use = open(&[dirs[0].clone(), dirs[0].clone()], &record()).err().expect("refused");
    assert!(in_use.message.contains("another process is using it"), "{in_use}");
}

/// Regression: a journal that the caller may not read was called `no_journal`, and nobody appended its payments.
#[test]
fn a_hidden_journal_is_not_taken_for_a_missing_one() {
    let kept = ["_audit", "cards", "j"];
    ensure_shown(kept, &|name| ["cards", "j", "new"].contains(&name)).expect("all are shown");
    let refused = Failure::from(ensure_shown(kept, &|name| name == "j").expect_err("cards is hidden"));
    assert_eq!(
        (refused.exit, &*refused.message),
        (Exit::Refused, "your certificate may not read journal cards")
    );
}

/// Entry 3 is on both disks of zone a. Whether it can have been acknowledged depends on what zone b and node 5 may have held.
const AHEAD: &[Written] = &[(1, 0, &["both"]), (1, 0, &["in question"])];

/// The directories of nodes 1 and 2, which hold that entry, and of node 3, which does not.
fn three_disks(above: &Path) -> Vec<PathBuf> {
    vec![data_dir(above, 1, AHEAD), data_dir(above, 2, AHEAD), data_dir(above, 3, &AHEAD[..1])]
}

/// The evidence of that entry with one more directory.
fn with_fourth(record: &Record, fourth: impl FnOnce(&Path) -> PathBuf) -> Evidence {
    let above = tempfile::tempdir().expect("a directory");
    let dirs = [three_disks(above.path()), vec![fourth(above.path())]].concat();
    found_after(record, &dirs).0.iter().find(|(key, ..)| key == "in question").expect("it is listed").2
}

#[test]
fn only_a_whole_disk_proves_that_its_node_lacked_an_entry() {
    assert_eq!(with_fourth(&record(), |above| data_dir(above, 4, &AHEAD[..1])), Evidence::NotAcknowledged);
    let batch: fn(&mut [u8], usize) = |bytes, at| bytes[at / 4_096 * 4_096..][..4_096].fill(0xff);
    let last_batch: fn(&mut [u8], usize) = |bytes, at| {
        bytes[at / 4_096 * 4_096..].fill(0);
        bytes[at / 4_096 * 4_096..][..4_096].fill(0xff);
    };
    for (how, what) in [(batch, "a lost batch"), (last_batch, "a lost batch that nothing follows")] {
        let damaged = |above: &Path| {
            let dir = data_dir(above, 4, AHEAD);
            damage(&dir, "in question", how);
            dir
        };
        assert_eq!(with_fourth(&record(), damaged), Evidence::Possible, "{what}");
    }
}

#[test]
fn a_directory_that_its_node_did_not_use_last_proves_nothing() {
    let former =
        |above: &Path| data_dir_of(above, 4, 99, vec![(1, TAG_PROPOSAL, proposal(0, &["both"], &[]))]);
    assert_eq!(with_fourth(&record(), former), Evidence::Possible);
}

#[test]
fn a_directory_that_cannot_be_read_may_have_held_everything() {
    let without_log = |above: &Path| {
        let dir = data_dir(above, 4, &AHEAD[..1]);
        std::fs::remove_dir_all(dir.join("log")).expect("removed");
        dir
    };
    assert_eq!(with_fourth(&record(), without_log), Evidence::Possible);
}

#[test]
fn a_survivor_that_gave_up_entries_may_have_held_them() {
    let record = Record { losses: vec![Loss { group: 0, after: 2 }], ..record() };
    assert_eq!(with_fourth(&record, |above| data_dir(above, 4, &AHEAD[..1])), Evidence::Possible);
}

#[test]
fn voters_that_were_in_force_behind_the_position_count() {
    let above = tempfile::tempdir().expect("a directory");
    let entry = |key| (1, TAG_PROPOSAL, proposal(0, &[key], &[]));
    let fewer = (1, TAG_MEMBERSHIP, membership_of(&[1, 3, 5], &[1, 3, 5]));
    let ahead = [entry("both"), fewer, entry("in question")];
    let dir = |node, records: usize| data_dir_of(above.path(), node, node, ahead[..records].to_vec());
    let dirs = [dir(1, 3), dir(2, 1), dir(3, 3), dir(4, 1)];
    assert_eq!(found(&dirs), [row("in question", Some(2), Evidence::Possible)]);
}

#[test]
fn what_a_survivor_held_of_a_replaced_leader_hides_nothing() {
    let above = tempfile::tempdir().expect("a directory");
    // Node 5's entry 2 is of term 1. The city's is of term 2.
    let dirs = [data_dir(above.path(), 1, &[(2, 0, &["only in the city"]), (2, 2, &[])])];
    assert_eq!(found(&dirs), [row("only in the city", Some(1), Evidence::Acknowledged)]);
}

#[test]
fn class_geo_can_have_been_acknowledged_without_the_remote_site_only_if_the_log_allows_it() {
    let degraded = Some(Budget { entries: 100, seconds: 100, ..Budget::default() });
    for (before, expected) in [
        (None, Evidence::NotAcknowledged),
        (Some(Command::SetRegime { reason: "silent".into(), degraded }), Evidence::Possible),
        (Some(Command::OpenEpoch(Box::new(record()))), Evidence::Possible),
    ] {
        let above = tempfile::tempdir().expect("a directory");
        let records = [proposal(0, &["both"], before.as_slice()), proposal(0, &["geo"], &[])];
        let records = records.map(|payload| (1, TAG_PROPOSAL, payload));
        let dirs = [1, 2, 3, 4].map(|node| data_dir_of(above.path(), node, node, records.to_vec()));
        assert_eq!(found(&dirs), [row("geo", Some(2), expected)], "{before:?}");
    }
}

#[test]
fn a_gap_may_hide_a_change_of_the_voters_that_makes_earlier_entries_possible() {
    let above = tempfile::tempdir().expect("a directory");
    let longer = [AHEAD, &[(1, 0, &["the lost part"]), (1, 0, &[])]].concat();
    let written = |node| if node == 1 { &longer[..] } else { &AHEAD[..1] };
    let dirs = [1, 2, 3, 4].map(|node| data_dir(above.path(), node, written(node)));
    assert_eq!(found(&dirs)[0], row("in question", Some(2), Evidence::NotAcknowledged));
    damage(&dirs[0], "the lost part", |bytes, at| bytes[at] ^= 1);
    assert_eq!(found(&dirs), [row("in question", Some(2), Evidence::Possible)]);
}
