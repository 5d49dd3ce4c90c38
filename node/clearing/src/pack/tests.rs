//! Packs of a small journal in memory: what they say, and that nothing in them can change unnoticed.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use tempfile::TempDir;
use tercet_proto::canonical::{
    BusinessDate, CreationRecord, DayRecord, DayRow, EntryHasher, EntryResult, Hash, JournalSettings,
    Refused, chain, merkle, store_part,
};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;

use super::folder::{Staging, list};
use super::format::{ENTRIES, PackError, RECORD, ROWS, SOURCES, SUMMARY, SealFile, VERSION, write_entry};
use super::make::{Head, complete};
use super::verify::check_follows;
use super::{Day, Error};
use crate::hashed::Hashed;
use crate::inclusion::{Proof, ProofFault};

const DATES: [&str; 2] = ["2026-01-05", "2026-01-06"];
/// Accounts and their participants.
const ACCOUNTS: [(&str, &str); 4] = [("=1+1", "../x"), ("A", "<b>"), ("A2", "<b>"), ("S", "")];

/// An entry's content and store part.
type Parts = (Vec<u8>, Vec<u8>);

fn check(dir: &Path) -> Result<Day, PackError> {
    super::check(dir, |_| Box::new(|_| {}))
}

fn entry(kind: Kind, payment: Option<(&str, &str, i64, &str)>, body: Option<Body>) -> v1::Entry {
    let postings = payment.into_iter().flat_map(|(from, to, amount, currency)| {
        [(from, Side::Debit), (to, Side::Credit)].map(|(account, side)| v1::Posting {
            account: account.into(),
            side: side.into(),
            amount,
            currency: currency.into(),
        })
    });
    let business_date = DATES[0].into();
    v1::Entry { kind: kind.into(), business_date, postings: postings.collect(), body, ..Default::default() }
}

fn parts(seq: u64, session: u32, is_booked: bool, entry: v1::Entry) -> Parts {
    let refused = EntryResult::recorded(Refused::at(Reason::LimitExceeded, 0)).unwrap();
    let result = if is_booked { EntryResult::BOOKED } else { refused };
    let content = EntryHasher::of(&v1::Entry { key: format!("k{seq}"), ..entry }).unwrap().into_content();
    (content, store_part(seq, 1_000_000 * i64::try_from(seq).unwrap(), session, result, "").to_vec())
}

fn hashed((content, store): &Parts) -> Hashed<'_> {
    Hashed::parse(content, store).unwrap()
}

/// The first date has the sessions 1 and 3, the second one 2 and 5. Their ranges overlap.
struct Journal {
    creation: CreationRecord,
    entries: Vec<Parts>,
}

impl Journal {
    fn new(amount: i64) -> Self {
        let request = v1::CreateJournalRequest {
            name: "j".into(),
            currencies: vec![v1::Currency { code: "CNY".into(), digits: None }],
            business_date: DATES[0].into(),
            ..Default::default()
        };
        let settings = JournalSettings::from_request(&request).unwrap();
        let creation =
            CreationRecord { settings, algorithm: v1::HashAlgorithm::Sha256, group: 0, created_at_us: 0 };
        let add_currencies = vec![v1::Currency { code: "XAU".into(), digits: Some(4) }];
        let amendment = Body::Amendment(Box::new(v1::Amendment { add_currencies, ..Default::default() }));
        let (currency, stage) = ("CNY".into(), v1::settlement::Stage::Final.into());
        let settlement = v1::Settlement { session: 1, currency, stage, reference: "R".into() };
        let pay = |kind, from, to, amount| entry(kind, Some((from, to, amount, "CNY")), None);
        let note = || entry(Kind::Note, None, None);
        let entries = [
            (1, true, entry(Kind::Amendment, None, Some(amendment))),
            (1, true, v1::Entry { payload: "secret".into(), ..pay(Kind::Payment, "A", "=1+1", amount) }),
            (1, true, entry(Kind::Payment, Some(("A2", "=1+1", 5, "XAU")), None)),
            (1, false, pay(Kind::Payment, "A", "=1+1", 1)),
            (1, true, pay(Kind::Hold, "A", "=1+1", 2)),
            (1, true, note()),
            (2, true, pay(Kind::Payment, "=1+1", "A2", 40)),
            (3, true, pay(Kind::Adjustment, "=1+1", "A", 100)),
            (3, true, note()),
            (
                2,
                true,
                entry(
                    Kind::Settlement,
                    Some(("S", "A", 700, "CNY")),
                    Some(Body::Settlement(Box::new(settlement))),
                ),
            ),
            (2, true, note()),
            (5, true, note()),
        ];
        let entries = (1..)
            .zip(entries)
            .map(|(seq, (session, is_booked, entry))| parts(seq, session, is_booked, entry));
        Self { creation, entries: entries.collect() }
    }

    fn chain_at(&self, seq: usize) -> Hash {
        self.entries[..seq]
            .iter()
            .fold(self.creation.chain_hash(), |hash, one| chain(&hash, &hashed(one).entry_hash()))
    }

    fn entries_of(&self, day: usize) -> Vec<&Parts> {
        self.entries.iter().filter(|one| [[1, 3], [2, 5]][day].contains(&hashed(one).session)).collect()
    }

    fn rows(&self, day: usize) -> Vec<DayRow> {
        let before = if day == 0 { Vec::new() } else { self.rows(day - 1) };
        let open = |row: DayRow| DayRow { opening: row.closing(), debits: 0, credits: 0, ..row };
        let mut rows: BTreeMap<_, _> =
            before.into_iter().map(|row| ((row.account.clone(), row.currency), open(row))).collect();
        let own = self.entries_of(day).into_iter().map(hashed);
        for posting in own
            .filter(|one| one.is_booked && one.entry.kind() != Kind::Hold)
            .flat_map(|one| one.entry.postings())
        {
            let (account, currency) = (posting.account.to_owned(), posting.currency);
            let participant = BTreeMap::from(ACCOUNTS)[posting.account].to_owned();
            let new = DayRow { account: account.clone(), currency, participant, ..Default::default() };
            rows.entry((account, currency)).or_insert(new).post(posting.side, posting.amount);
        }
        rows.into_values().collect()
    }

    fn leaves(&self, day: usize) -> Vec<Hash> {
        self.entries_of(day).into_iter().map(|one| merkle::leaf(&hashed(one).entry_hash())).collect()
    }

    fn record(&self, day: usize, rows: &[DayRow]) -> DayRecord {
        let [first, cutoff, frozen] = [[1, 6, 9], [7, 11, 12]][day];
        let row_leaf = |row: &DayRow| {
            let mut bytes = Vec::new();
            row.encode(&mut bytes);
            merkle::leaf(&bytes)
        };
        let count = |is_booked| {
            self.entries_of(day).into_iter().filter(|one| hashed(one).is_booked == is_booked).count() as u64
        };
        DayRecord {
            journal_hash: self.creation.chain_hash(),
            date: BusinessDate::parse(DATES[day]).unwrap(),
            previous_day_hash: if day == 0 { [0; 32] } else { self.record(0, &self.rows(0)).hash() },
            booked: count(true),
            refused: count(false),
            rows: rows.len() as u64,
            entries_root: merkle::root(&self.leaves(day)),
            balances_root: merkle::root(&rows.iter().map(row_leaf).collect::<Vec<_>>()),
            first_seq: first as u64,
            cutoff_seq: cutoff as u64,
            frozen_seq: frozen as u64,
            chain_before: self.chain_at(first - 1),
            chain_after: self.chain_at(frozen),
            sessions: [[1, 3], [2, 5]][day].to_vec(),
        }
    }

    /// A pack whose day record and seal vouch for these rows, and which gives XAU so many digits.
    fn pack_with(&self, day: usize, rows: Vec<DayRow>, gold_digits: u32) -> Result<TempDir, PackError> {
        let (dir, record) = (tempfile::tempdir().unwrap(), self.record(day, &rows));
        let (day_hash, previous_day_hash) =
            (record.hash().to_vec().into(), record.previous_day_hash.to_vec().into());
        let body =
            Body::DaySeal(Box::new(v1::DaySeal { date: DATES[day].into(), day_hash, previous_day_hash }));
        let (content, store) = parts(20, 4, true, entry(Kind::DaySeal, None, Some(body)));
        let currencies = [("CNY", 2), ("XAU", gold_digits), ("USD", 2)];
        let journal = v1::Journal {
            name: "j".into(),
            creation_record: self.creation.to_bytes().into(),
            currencies: currencies
                .map(|(code, digits)| v1::Currency { code: code.into(), digits: Some(digits) })
                .to_vec(),
            ..Default::default()
        };
        let mut entries = Vec::new();
        for one in self
            .entries
            .iter()
            .filter(|one| (record.first_seq..=record.frozen_seq).contains(&hashed(one).seq))
        {
            write_entry(&mut entries, &one.0, &one.1).unwrap();
        }
        fs::write(dir.path().join(ENTRIES), entries).unwrap();
        let seal = SealFile::new(&content, &store, &[9; 32])?;
        Head { record, journal, rows, seal, clearing_house: "TERCET".into() }.write(dir.path(), VERSION)?;
        complete(dir.path(), |_| Box::new(|_| {})).map(|_| dir)
    }

    fn pack(&self, day: usize) -> TempDir {
        self.pack_with(day, self.rows(day), 4).unwrap()
    }
}

fn lines(pack: &TempDir, name: &str) -> Vec<String> {
    fs::read_to_string(pack.path().join(name)).unwrap().lines().skip(1).map(str::to_owned).collect()
}

#[track_caller]
fn wrong_file<T>(result: Result<T, PackError>, what: &str) -> String {
    match result {
        Err(PackError::Wrong { file, .. }) => file,
        Err(other) => panic!("{what}: {other}"),
        Ok(_) => panic!("{what}: it is not noticed"),
    }
}

/// Refused entries, holds and entries of the other date count nowhere, and a settlement in no position.
#[test]
fn statements_and_positions_have_only_the_booked_postings_of_the_date() {
    let journal = Journal::new(700);
    let [first, second] = [0, 1].map(|day| journal.pack(day));
    assert_eq!(
        lines(&first, "banks/%3Cb%3E/statement.csv"),
        [
            "opening,A,CNY,2026-01-05,,,,,,,0.00,,,,,",
            "entry,A,CNY,2026-01-05,2,1970-01-01T00:00:02.000Z,1,PAYMENT,DEBIT,7.00,-7.00,'=1+1,,,,k2",
            "entry,A,CNY,2026-01-05,8,1970-01-01T00:00:08.000Z,3,ADJUSTMENT,CREDIT,1.00,-6.00,'=1+1,,,,k8",
            "closing,A,CNY,2026-01-05,,,,,,,-6.00,,,,,",
            "opening,A2,XAU,2026-01-05,,,,,,,0.0000,,,,,",
            "entry,A2,XAU,2026-01-05,3,1970-01-01T00:00:03.000Z,1,PAYMENT,DEBIT,0.0005,-0.0005,'=1+1,,,,k3",
            "closing,A2,XAU,2026-01-05,,,,,,,-0.0005,,,,,",
        ]
    );
    assert_eq!(lines(&second, "positions.csv"), ["2,../x,CNY,0.40,0.00,-0.40", "2,<b>,CNY,0.00,0.40,0.40"]);
    assert_eq!(
        lines(&second, "accounts/S/statement.csv").last().unwrap(),
        "closing,S,CNY,2026-01-06,,,,,,,-7.00,,,,,"
    );
    assert!(!fs::read(first.path().join(ENTRIES)).unwrap().windows(6).any(|bytes| bytes == b"secret"));
    let [first, second] = [first, second].map(|pack| check(pack.path()).unwrap());
    check_follows(&second, &first).unwrap();
    assert_eq!(wrong_file(check_follows(&first, &second), "the wrong order"), RECORD);
}

/// In the second date's pack, no entry gives the digits of XAU, and the seal does not follow its range at once.
#[test]
fn every_change_of_a_file_is_noticed() {
    let pack = Journal::new(700).pack(1);
    for name in list(pack.path()).unwrap() {
        let path = pack.path().join(&name);
        let bytes = fs::read(&path).unwrap();
        let fails_with = |changed: &[u8], what: &str| {
            fs::write(&path, changed).unwrap();
            wrong_file(check(pack.path()), &format!("{name}, {what}"));
        };
        // The other files are compared as a whole, so a sample of their bytes tells.
        let step = if SOURCES.contains(&name.as_str()) { 1 } else { bytes.len() / 5 };
        for at in (0..bytes.len()).step_by(step).chain([bytes.len() - 1]) {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            fails_with(&changed, &format!("byte {at}"));
        }
        fails_with(&bytes[..bytes.len() - 1], "shorter");
        fails_with(&[&bytes[..], b"\n"].concat(), "longer");
        fs::remove_file(&path).unwrap();
        assert_eq!(wrong_file(check(pack.path()), "missing"), name);
        fs::write(&path, bytes).unwrap();
    }
    check(pack.path()).unwrap();
}

#[test]
fn whatever_is_added_is_noticed() {
    let additions: [fn(&Path) -> std::io::Result<()>; 4] = [
        |dir| fs::write(dir.join(".hidden"), ""),
        |dir| fs::write(dir.join("banks/camt053.xml"), ""),
        |dir| fs::create_dir(dir.join("banks/C")),
        |dir| std::os::unix::fs::symlink("day.bin", dir.join("link")),
    ];
    for add in additions {
        let pack = Journal::new(700).pack(0);
        add(pack.path()).unwrap();
        wrong_file(check(pack.path()), "an addition");
    }
}

/// These packs agree with their day hash, as those of a faulty node would.
#[test]
fn rows_and_digits_must_follow_from_the_entries_and_the_day_before() {
    let journal = Journal::new(700);
    let mut rows = journal.rows(0);
    rows[0].credits += 1;
    assert_eq!(wrong_file(journal.pack_with(0, rows, 4), "other credits"), ROWS);
    assert_eq!(wrong_file(journal.pack_with(0, journal.rows(0), 3), "other digits"), SUMMARY);

    let first = check(journal.pack(0).path()).unwrap();
    let after_first =
        |rows, digits| check_follows(&check(journal.pack_with(1, rows, digits)?.path())?, &first);
    let mut rows = journal.rows(1);
    rows[0].opening += 1;
    rows[2].opening -= 1;
    assert_eq!(wrong_file(after_first(rows, 4), "other openings"), ROWS);
    assert_eq!(wrong_file(after_first(journal.rows(1), 3), "other digits than before"), SUMMARY);
}

#[test]
fn an_amount_beyond_iso_20022_leaves_a_bank_its_csv() {
    let pack = Journal::new(i64::MAX).pack(0);
    let files = list(pack.path()).unwrap();
    assert!(files.contains("banks/%3Cb%3E/statement.csv") && !files.contains("banks/%3Cb%3E/camt053.xml"));
    check(pack.path()).unwrap();
}

#[test]
fn a_pack_replaces_only_a_pack_and_only_when_it_is_whole() {
    let parent = tempfile::tempdir().unwrap();
    let out = parent.path().join("pack");
    let staged = |text: &str| {
        let staging = Staging::new(&out).unwrap();
        fs::write(staging.dir().join(RECORD), text).unwrap();
        staging
    };
    staged("first").commit().unwrap();
    let unfinished = staged("second");
    assert!(matches!(Staging::new(&out), Err(Error::Busy(_))), "a second run at the same time");
    drop(unfinished);
    assert_eq!(fs::read_to_string(out.join(RECORD)).unwrap(), "first");
    // What a run that was killed leaves.
    fs::create_dir_all(parent.path().join(".pack.part/new/banks")).unwrap();
    staged("third").commit().unwrap();
    assert_eq!(Vec::from_iter(list(parent.path()).unwrap()), ["pack/day.bin"]);
    assert_eq!(fs::read_to_string(out.join(RECORD)).unwrap(), "third");

    fs::create_dir_all(out.join("banks/A")).unwrap();
    fs::write(out.join("banks/A/signature"), "").unwrap();
    assert!(matches!(Staging::new(&out), Err(Error::ForeignFile { .. })));
}

#[test]
fn a_proof_holds_only_as_it_is_written() {
    let journal = Journal::new(700);
    let (record, (content, store)) = (journal.record(0, &journal.rows(0)), journal.entries[3].clone());
    let sent = v1::InclusionProof {
        leaf_index: 3,
        path: merkle::path(&journal.leaves(0), 3).iter().map(|hash| hash.to_vec().into()).collect(),
        content: content.into(),
        store_part: store.into(),
        ..Default::default()
    };
    let proof = Proof::new(&record, &sent).unwrap();
    assert_eq!((proof.seq, proof.booked, proof.check().unwrap().key.as_str()), (4, false, "k4"));
    assert_eq!(Proof::new(&journal.record(1, &journal.rows(1)), &sent), Err(ProofFault::Path));
    let bytes = serde_json::to_vec(&proof).unwrap();
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert!(
            !serde_json::from_slice::<Proof>(&changed).is_ok_and(|proof| proof.check().is_ok()),
            "byte {at}"
        );
    }
    let mut booked = proof;
    booked.booked = true;
    assert_eq!(booked.check(), Err(ProofFault::Fields));
}
