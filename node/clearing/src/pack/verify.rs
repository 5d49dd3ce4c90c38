//! Checks a pack and inclusion proofs, offline.
//!
//! Invariant: every byte of every file is either hashed into the day hash or compared with what is written again, and no other file is there.

use std::collections::BTreeSet;
use std::path::Path;

use tercet_proto::canonical::{CurrencySpec, Hash};
use tercet_proto::v1;

use super::derived::{ShowProgress, derive, folders};
use super::folder::list;
use super::format::{BALANCES, HOLDS, POSITIONS, PackError, RECORD, ROWS, SOURCES, SUMMARY, ensure};
use super::output::Mode;
use super::sources::Day;
use crate::inclusion::Proof;
use crate::text::hex;

/// Whether a folder has a day record, as a pack has and a bank's signed folder has not.
#[must_use]
pub fn is_pack(dir: &Path) -> bool {
    dir.join(RECORD).exists()
}

/// Checks everything in a pack.
pub fn check(dir: &Path, show: ShowProgress) -> Result<Day, PackError> {
    let found = list(dir)?;
    let day = Day::read(dir)?;
    for code in &day.unproven_digits {
        let is_iso = |iso: CurrencySpec| day.labels.currencies.get(code) == Some(&iso.digits.into());
        ensure(
            CurrencySpec::of_iso(code).is_none_or(is_iso),
            SUMMARY,
            &format!("{code} has other digits in ISO 4217"),
        )?;
    }
    let folders = folders(&day);
    let mut due: BTreeSet<String> = folders.iter().flat_map(|folder| folder.files()).collect();
    due.extend(SOURCES.iter().chain(&[BALANCES, POSITIONS]).map(|name| (*name).to_owned()));
    due.extend(day.holds.as_ref().map(|_| HOLDS.to_owned()));
    if let Some(name) = found.symmetric_difference(&due).next() {
        let why = if due.contains(name) { "it is missing" } else { "it is no part of this pack" };
        return Err(PackError::wrong(name, why));
    }
    derive(dir, &day, &folders, Mode::Compare, show)?;
    Ok(day)
}

/// Checks that a day goes on where another one has ended.
pub fn check_follows(day: &Day, previous: &Day) -> Result<(), PackError> {
    let (record, before) = (&day.record, &previous.record);
    let follows = record.previous_day_hash == before.hash()
        && record.journal_hash == before.journal_hash
        && record.first_seq == before.cutoff_seq + 1;
    ensure(
        follows,
        RECORD,
        &format!("it does not follow the day hash of the previous pack, of {}", before.date),
    )?;
    let closings = previous.rows.iter().map(|row| (&row.account, row.currency, row.closing()));
    let openings = day.rows.iter().map(|row| (&row.account, row.currency, row.opening));
    let is_same =
        closings.filter(|(.., amount)| *amount != 0).eq(openings.filter(|(.., amount)| *amount != 0));
    ensure(is_same, ROWS, "its opening balances are not the closing balances of the previous pack")?;
    let has_same_digits =
        |(code, digits)| previous.labels.currencies.get(code).is_none_or(|other| other == digits);
    ensure(
        day.labels.currencies.iter().all(has_same_digits),
        SUMMARY,
        "a currency has other digits in the previous pack",
    )
}

/// Checks that a pack has this day hash and is of this journal, as far as they are given.
pub fn check_expected(day: &Day, day_hash: Option<Hash>, journal: Option<&str>) -> Result<(), PackError> {
    let found = day.record.hash();
    if let Some(expected) = day_hash.filter(|expected| *expected != found) {
        return Err(PackError::wrong(
            RECORD,
            format!("the day hash is {}, not {}", hex(&found), hex(&expected)),
        ));
    }
    ensure(
        journal.is_none_or(|name| name == day.journal),
        RECORD,
        &format!("it is of the journal {}", day.journal),
    )
}

/// Checks that the file `name` with these bytes is a proof of the day with this hash. Returns it with its entry.
pub fn check_proof(name: &str, bytes: &[u8], day_hash: &Hash) -> Result<(Proof, v1::Entry), PackError> {
    let proof: Proof = serde_json::from_slice(bytes).map_err(|error| PackError::wrong(name, error))?;
    let entry = proof.check().map_err(|fault| PackError::wrong(name, fault))?;
    let other = format!("it is of {} with day hash {}, not {}", proof.date, proof.day_hash, hex(day_hash));
    ensure(proof.day_hash == hex(day_hash), name, &other)?;
    Ok((proof, entry))
}
