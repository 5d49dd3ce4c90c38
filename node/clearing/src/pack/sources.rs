//! Reads the sources of a pack and checks them against its day record. Making and verifying a pack both begin here.
//!
//! Invariant: a [`Day`] exists only for sources that give the record's chain hash, roots and counts, and whose rows are the sums of the
//! date's postings.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use tercet_base::hex::decode as unhex;
use tercet_base::input;
use tercet_interbank::MAX_AMOUNT;
use tercet_iso20022::write::xml::amount_fits;
use tercet_proto::canonical::{
    BodyView, CreationRecord, CurrencySpec, DayRecord, DayRow, Hash, Reader, SealView, chain, merkle, sha256,
};
use tercet_proto::limits::MAX_CURRENCY_DIGITS;
use tercet_proto::v1::entry::Kind;

use super::format::{
    CREATION, ENTRIES, Labels, PackError, RECORD, ROWS, SEAL, SUMMARY, SealFile, VERSION, VERSION_WITH_HOLDS,
    VERSION_WITH_SEQS, code_of, ensure, json_file, parse_frame, read_frame,
};
use super::holds::Holds;
use crate::day::parse_hash;
use crate::hashed::Hashed;

/// More than a valid source can have, other than entries and rows.
const MAX_SMALL_BYTES: u64 = 64 << 20;
/// More than a row has.
const MAX_ROW_BYTES: u64 = 160;
/// Leaves are folded in blocks of so many, a power of two.
const BLOCK_LEAVES: usize = 1_024;

/// Where a booked posting stands in `entries.bin`.
#[derive(Debug, Clone, Copy)]
pub(super) struct PostingPlace {
    pub(super) offset: u64,
    pub(super) length: u32,
    pub(super) posting: u8,
}

/// What the date's postings do to one row.
#[derive(Debug, Default)]
pub(super) struct Movements {
    /// By seq.
    pub(super) places: Vec<PostingPlace>,
    /// Whether a posting has more digits than ISO 20022 allows.
    pub(super) has_long_amount: bool,
    /// Debits and credits of each session, without settlements. A row has few sessions.
    pub(super) by_session: BTreeMap<u32, DayRow>,
}

/// A sealed date, as the sources of a pack have it.
#[derive(Debug)]
pub struct Day {
    pub record: DayRecord,
    pub journal: String,
    pub(super) labels: Labels,
    /// The currencies whose digits neither the creation record nor an amendment in the pack gives.
    pub unproven_digits: Vec<String>,
    pub seal: SealFile,
    pub(super) sealed_at_us: i64,
    pub(super) rows: Vec<DayRow>,
    /// One for each row.
    pub(super) movements: Vec<Movements>,
    /// None in version 1.
    pub(super) holds: Option<Holds>,
}

fn read(dir: &Path, name: &str, most: u64) -> Result<Vec<u8>, PackError> {
    input::read(&dir.join(name), most).map_err(|error| {
        if input::is_too_large(&error) {
            PackError::wrong(name, format!("it is too long: {error}"))
        } else {
            PackError::of_io(name, error)
        }
    })
}

/// The day record of a pack.
pub(super) fn read_record(dir: &Path) -> Result<DayRecord, PackError> {
    DayRecord::parse(&read(dir, RECORD, MAX_SMALL_BYTES)?).map_err(|error| PackError::wrong(RECORD, error))
}

/// Refuses a pack of an unknown version. This comes first, because any other check might take such a pack for a forged one.
fn check_version(dir: &Path) -> Result<(), PackError> {
    #[derive(serde::Deserialize)]
    struct Summary {
        #[serde(default)]
        pack_version: serde_json::Value,
    }
    let summary: Summary = serde_json::from_slice(&read(dir, SUMMARY, MAX_SMALL_BYTES)?)
        .map_err(|error| PackError::wrong(SUMMARY, error))?;
    let version = &summary.pack_version;
    let why = format!(
        "the pack has version {version}; this program reads {VERSION} to {VERSION_WITH_SEQS}. Nothing was checked: a later version needs the \
         verifier of a later release"
    );
    ensure((VERSION..=VERSION_WITH_SEQS).any(|known| *version == known), SUMMARY, &why)
}

impl Day {
    /// Reads and checks the sources in a folder.
    pub(super) fn read(dir: &Path) -> Result<Self, PackError> {
        check_version(dir)?;
        let record = read_record(dir)?;
        let creation = read(dir, CREATION, MAX_SMALL_BYTES)?;
        ensure(sha256(&creation) == record.journal_hash, CREATION, "its hash is not that in the day record")?;
        let settings =
            CreationRecord::parse(&creation).map_err(|error| PackError::wrong(CREATION, error))?.settings;
        let rows = read_rows(dir, &record)?;
        let labels = read_labels(dir, &settings.name, &record, &rows)?;
        let (seal, sealed_at_us) = read_seal(dir, &record)?;
        let mut day = Self {
            record,
            journal: settings.name,
            unproven_digits: labels.currencies.keys().cloned().collect(),
            holds: (labels.pack_version >= VERSION_WITH_HOLDS).then(|| Holds::open(dir)).transpose()?,
            labels,
            seal,
            sealed_at_us,
            movements: rows.iter().map(|_| Movements::default()).collect(),
            rows,
        };
        let amended = day.scan_entries(dir)?;
        for known in settings.currencies.iter().chain(&amended) {
            let code = known.code_text();
            let is_same =
                day.labels.currencies.get(&code).is_none_or(|digits| *digits == u32::from(known.digits));
            ensure(is_same, SUMMARY, &format!("{code} has {} digits in the journal", known.digits))?;
            day.unproven_digits.retain(|other| *other != code);
        }
        Ok(day)
    }

    /// Follows the chain through the range, and notes the date's postings. Returns the currencies that amendments in the range add.
    fn scan_entries(&mut self, dir: &Path) -> Result<Vec<CurrencySpec>, PackError> {
        let Self { record, rows, movements, labels, holds, .. } = self;
        let failed = |error| PackError::of_io(ENTRIES, error);
        let mut file = BufReader::with_capacity(1 << 20, File::open(dir.join(ENTRIES)).map_err(failed)?);
        let row_at: HashMap<(&str, [u8; 3]), usize> =
            rows.iter().enumerate().map(|(at, row)| ((row.account.as_str(), row.currency), at)).collect();
        let mut sums = vec![DayRow::default(); rows.len()];
        let (mut chain_hash, mut tree, mut counts) = (record.chain_before, Tree::default(), [0_u64; 2]);
        let (mut frame, mut next_offset, mut amended, mut last_time) = (Vec::new(), 0, Vec::new(), i64::MIN);
        for seq in record.first_seq..=record.frozen_seq {
            read_frame(&mut file, &mut frame).map_err(failed)?;
            let (offset, length) = (next_offset, u32::try_from(frame.len()).unwrap_or(u32::MAX));
            next_offset += u64::from(length);
            let hashed = parse_frame(&frame)?;
            if hashed.seq != seq {
                return Err(PackError::wrong(
                    ENTRIES,
                    format!("seq {} stands where {seq} must be", hashed.seq),
                ));
            }
            let (entry_hash, kind) = (hashed.entry_hash(), hashed.entry.kind());
            (chain_hash, last_time) = (chain(&chain_hash, &entry_hash), hashed.recorded_at_us);
            if kind == Kind::Amendment
                && let Some(BodyView::Amendment(amendment)) = hashed.entry.extras().body
            {
                amended.extend(amendment.currencies().filter(|_| hashed.is_booked));
            }
            if !record.sessions.is_empty() && record.sessions.binary_search(&hashed.session).is_err() {
                continue;
            }
            tree.push(merkle::leaf(&entry_hash));
            counts[usize::from(hashed.is_booked)] += 1;
            if !hashed.is_booked || !kind.moves_balances() {
                continue;
            }
            if let Some(holds) = holds.as_mut().filter(|_| kind == Kind::Post) {
                holds.check_next(&hashed)?;
            }
            for (posting, one) in (0..=u8::MAX).zip(hashed.entry.postings()) {
                let at = row_at.get(&(one.account, one.currency));
                let &at =
                    at.ok_or_else(|| PackError::wrong(ENTRIES, format!("seq {seq} posts to no row")))?;
                sums[at].post(one.side, one.amount);
                let moved = &mut movements[at];
                moved.places.push(PostingPlace { offset, length, posting });
                moved.has_long_amount |= one.amount > MAX_AMOUNT.unsigned_abs()
                    && !amount_fits(one.amount.into(), labels.digits(&rows[at]));
                if kind != Kind::Settlement && !record.sessions.is_empty() {
                    moved.by_session.entry(hashed.session).or_default().post(one.side, one.amount);
                }
            }
        }
        ensure(file.fill_buf().map_err(failed)?.is_empty(), ENTRIES, "it goes on after the day's last seq")?;
        ensure(chain_hash == record.chain_after, ENTRIES, "its chain does not end as the day record says")?;
        let is_same = tree.root() == record.entries_root && counts == [record.refused, record.booked];
        ensure(is_same, ENTRIES, "the date's entries are not those of the day record")?;
        let is_sum = |(row, sum): (&DayRow, &DayRow)| (row.debits, row.credits) == (sum.debits, sum.credits);
        ensure(
            rows.iter().zip(&sums).all(is_sum),
            ROWS,
            "its debits and credits are not those of the entries",
        )?;
        ensure(last_time <= self.sealed_at_us, SEAL, "it is older than the day's last entry")?;
        holds.as_mut().map_or(Ok(()), Holds::check_end)?;
        Ok(amended)
    }
}

/// The root of a Merkle tree, without keeping its leaves.
#[derive(Default)]
struct Tree {
    blocks: Vec<Hash>,
    leaves: Vec<Hash>,
}

impl Tree {
    fn push(&mut self, leaf: Hash) {
        if self.leaves.len() == BLOCK_LEAVES {
            self.blocks.push(merkle::root(&self.leaves));
            self.leaves.clear();
        }
        self.leaves.push(leaf);
    }

    fn root(mut self) -> Hash {
        self.blocks.push(merkle::root(&self.leaves));
        merkle::root(&self.blocks)
    }
}

fn read_rows(dir: &Path, record: &DayRecord) -> Result<Vec<DayRow>, PackError> {
    let bytes = read(dir, ROWS, record.rows.saturating_mul(MAX_ROW_BYTES))?;
    let (mut reader, mut rows, mut tree) = (Reader::new(&bytes), Vec::new(), Tree::default());
    while !reader.is_empty() {
        let before = reader.rest();
        rows.push(DayRow::read(&mut reader).map_err(|error| PackError::wrong(ROWS, error))?);
        tree.push(merkle::leaf(&before[..before.len() - reader.rest().len()]));
    }
    let is_same = rows.len() as u64 == record.rows && tree.root() == record.balances_root;
    ensure(is_same, ROWS, "its rows are not those of the day record")?;
    let is_sorted = rows.is_sorted_by(|a, b| (&a.account, a.currency) < (&b.account, b.currency));
    ensure(is_sorted, ROWS, "its rows are out of order")?;
    let mut openings = BTreeMap::<[u8; 3], i128>::new();
    for row in &rows {
        let sum = openings.entry(row.currency).or_default();
        *sum = sum.saturating_add(row.opening);
    }
    ensure(openings.values().all(|sum| *sum == 0), ROWS, "the opening balances do not sum to zero")?;
    let is_new = record.first_seq == 1;
    let begins_empty = record.chain_before == record.journal_hash && rows.iter().all(|row| row.opening == 0);
    ensure(!is_new || begins_empty, RECORD, "the journal's first date does not begin with an empty journal")?;
    Ok(rows)
}

fn read_labels(dir: &Path, journal: &str, record: &DayRecord, rows: &[DayRow]) -> Result<Labels, PackError> {
    let bytes = read(dir, SUMMARY, MAX_SMALL_BYTES)?;
    let labels: Labels = serde_json::from_slice(&bytes).map_err(|error| PackError::wrong(SUMMARY, error))?;
    let labels = labels.used_by(rows);
    let has_digits =
        |row| labels.currencies.get(code_of(row)).is_some_and(|digits| *digits <= MAX_CURRENCY_DIGITS);
    ensure(rows.iter().all(has_digits), SUMMARY, "it lacks the digits of a currency")?;
    ensure(bytes == labels.summary(journal, record), SUMMARY, "it does not say what the day record says")?;
    Ok(labels)
}

fn read_seal(dir: &Path, record: &DayRecord) -> Result<(SealFile, i64), PackError> {
    let bytes = read(dir, SEAL, MAX_SMALL_BYTES)?;
    let stated: SealFile = serde_json::from_slice(&bytes).map_err(|error| PackError::wrong(SEAL, error))?;
    let parts = unhex(&stated.content).zip(unhex(&stated.store_part)).zip(parse_hash(&stated.chain_before));
    let ((content, store), before) =
        parts.ok_or_else(|| PackError::wrong(SEAL, "a field is not hexadecimal"))?;
    let file = SealFile::new(&content, &store, &before)?;
    ensure(bytes == json_file(&file), SEAL, "its fields do not follow from its content and store part")?;
    let seal = Hashed::parse(&content, &store).map_err(|error| PackError::wrong(SEAL, error))?;
    let body =
        SealView { date: record.date, day_hash: record.hash(), previous_day_hash: record.previous_day_hash };
    let is_its_seal = seal.is_booked && seal.entry.extras().body == Some(BodyView::DaySeal(body));
    ensure(is_its_seal, SEAL, "it does not seal the day record")?;
    let follows =
        seal.seq > record.frozen_seq + 1 || (seal.seq > record.frozen_seq && before == record.chain_after);
    ensure(follows, SEAL, "it does not follow the day's entries")?;
    Ok((file, seal.recorded_at_us))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folded_blocks_give_the_root_of_their_leaves() {
        for count in [0, 1, BLOCK_LEAVES, BLOCK_LEAVES + 1, 3 * BLOCK_LEAVES] {
            let leaves: Vec<Hash> = (0..count).map(|at| sha256(&at.to_le_bytes())).collect();
            let mut tree = Tree::default();
            leaves.iter().for_each(|leaf| tree.push(*leaf));
            assert_eq!(tree.root(), merkle::root(&leaves), "{count}");
        }
    }
}
