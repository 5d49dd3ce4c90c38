//! The files that follow from a pack's sources: balances, positions, and the statements of each bank.
//!
//! Invariants: their bytes depend on nothing but the sources; a bank's folder has only its own accounts; a thread has two of them open at
//! a time, however many banks there are.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use tercet_interbank::derived_id;
use tercet_interbank::is_bic;
use tercet_iso20022::write::WriteError;
use tercet_iso20022::write::camt::{Account, ClearingReference};
use tercet_iso20022::write::camt053::{self, Balance};
use tercet_iso20022::write::csv::{Cell, CsvWriter};
use tercet_iso20022::write::file::FileNames;
use tercet_iso20022::write::xml::{Heading, amount_fits};
use tercet_proto::canonical::{DayRow, Placed};
use tercet_proto::v1;
use tercet_proto::v1::posting::Side;

use super::format::{
    ACCOUNTS, BALANCES, BANKS, CAMT, ENTRIES, POSITIONS, PackError, STATEMENT, VERSION_WITH_SEQS, code_of,
    parse_frame,
};
use super::output::{Mode, Output};
use super::sources::{Day, PostingPlace};
use crate::Progress;
use crate::statement::files::{Section, StatementCsv};

/// More accounts without a participant than this share one folder.
const MAX_ACCOUNT_FOLDERS: usize = 10_000;
const MAX_THREADS: usize = 8;

/// A stage of making or checking a pack that may take long, with its number of steps.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    /// Entries are fetched.
    Entries(u64),
    /// The statements in so many folders are written or compared.
    Statements(u64),
}

/// Begins to show the progress of a stage.
pub type ShowProgress = fn(Stage) -> Progress;

/// A folder with statements.
#[derive(Debug)]
pub(super) struct Folder<'a> {
    /// Relative to the pack.
    pub(super) path: String,
    /// Whom the statements are for. Empty: nobody in particular.
    owner: &'a str,
    /// Places among the day's rows, ascending.
    rows: Vec<usize>,
    /// False: an amount has more digits than ISO 20022 allows, so there is only the CSV.
    pub(super) has_camt: bool,
}

impl Folder<'_> {
    /// Its files, relative to the pack.
    pub(super) fn files(&self) -> impl Iterator<Item = String> {
        std::iter::once(STATEMENT)
            .chain(self.has_camt.then_some(CAMT))
            .map(|name| format!("{}/{name}", self.path))
    }
}

/// The folders of a day: one for each participant with a row, and one for each other account.
pub(super) fn folders(day: &Day) -> Vec<Folder<'_>> {
    let (mut banks, mut accounts) =
        (BTreeMap::<&str, Vec<usize>>::new(), BTreeMap::<&str, Vec<usize>>::new());
    for (at, row) in day.rows.iter().enumerate() {
        match row.participant.as_str() {
            "" => accounts.entry(&row.account).or_default().push(at),
            participant => banks.entry(participant).or_default().push(at),
        }
    }
    if accounts.len() > MAX_ACCOUNT_FOLDERS {
        accounts = BTreeMap::from([("", accounts.into_values().flatten().collect())]);
    }
    let fits = |at: &usize| {
        let row = &day.rows[*at];
        let fits = |amount: i128| amount_fits(amount.unsigned_abs(), day.labels.digits(row));
        fits(row.opening) && fits(row.closing()) && !day.movements[*at].has_long_amount
    };
    let mut folders = Vec::new();
    for (parent, owners) in [(BANKS, banks), (ACCOUNTS, accounts)] {
        let mut names = FileNames::default();
        for (owner, rows) in owners {
            let path =
                if owner.is_empty() { parent.to_owned() } else { format!("{parent}/{}", names.name(owner)) };
            folders.push(Folder { path, owner, has_camt: rows.iter().all(fits), rows });
        }
    }
    folders
}

/// Writes or compares all files that follow from the sources in `dir`.
pub(super) fn derive(
    dir: &Path,
    day: &Day,
    folders: &[Folder<'_>],
    mode: Mode,
    show: ShowProgress,
) -> Result<(), PackError> {
    balances(dir, day, mode).map_err(|error| PackError::of_io(BALANCES, error))?;
    positions(dir, day, mode).map_err(|error| PackError::of_io(POSITIONS, error))?;
    let entries = File::open(dir.join(ENTRIES)).map_err(|error| PackError::of_io(ENTRIES, error))?;
    let statements = Statements { dir, day, entries, mode };
    let (next, progress) = (AtomicUsize::new(0), show(Stage::Statements(folders.len() as u64)));
    let work = || {
        while let Some(folder) = folders.get(next.fetch_add(1, Ordering::Relaxed)) {
            statements.write(folder).inspect_err(|_| next.store(folders.len(), Ordering::Relaxed))?;
            progress(1);
        }
        Ok(())
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    std::thread::scope(|scope| {
        // Without further threads, this one does all the work.
        let spawn = |_| std::thread::Builder::new().spawn_scoped(scope, work).ok();
        let others: Vec<_> = (1..threads).filter_map(spawn).collect();
        let own = work();
        let join = |other: std::thread::ScopedJoinHandle<'_, _>| {
            other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        own.and_then(|()| others.into_iter().try_for_each(join))
    })
}

fn balances(dir: &Path, day: &Day, mode: Mode) -> io::Result<()> {
    let header = ["account", "currency", "participant", "opening", "debits", "credits", "closing"];
    let mut csv = CsvWriter::new(Output::open(&dir.join(BALANCES), mode)?, &header)?;
    for row in &day.rows {
        let texts = [row.account.as_str(), code_of(row), row.participant.as_str()].map(Cell::Text);
        let amounts = [row.opening, signed(row.debits), signed(row.credits), row.closing()];
        csv.row(&[&texts[..], &amounts.map(|amount| Cell::Amount(amount, day.labels.digits(row)))].concat())?;
    }
    csv.finish()?.finish()
}

/// Sums of 63-bit amounts do not reach the bound.
fn signed(sum: u128) -> i128 {
    i128::try_from(sum).unwrap_or(i128::MAX)
}

fn positions(dir: &Path, day: &Day, mode: Mode) -> io::Result<()> {
    let mut totals = BTreeMap::<(u32, &str, &str), (u32, i128, i128)>::new();
    for (row, moved) in day.rows.iter().zip(&day.movements) {
        for (session, sums) in &moved.by_session {
            let key = (*session, row.participant.as_str(), code_of(row));
            let (_, debits, credits) = totals.entry(key).or_insert((day.labels.digits(row), 0, 0));
            *debits += signed(sums.debits);
            *credits += signed(sums.credits);
        }
    }
    let header = ["session", "participant", "currency", "debits", "credits", "position"];
    let mut csv = CsvWriter::new(Output::open(&dir.join(POSITIONS), mode)?, &header)?;
    for ((session, participant, currency), (digits, debits, credits)) in totals {
        let names = [Cell::Number(session.into()), Cell::Text(participant), Cell::Text(currency)];
        let amounts = [debits, credits, credits - debits].map(|amount| Cell::Amount(amount, digits));
        csv.row(&[names, amounts].concat())?;
    }
    csv.finish()?.finish()
}

/// Begins a `Stmt`. In a pack, a servicer whose name has the form of a BIC is a `BICFI`, whatever other messages make of that name: packs
/// are verified by writing them again, also by earlier releases.
fn begin_stmt(
    section: &Section<'_>,
    out: &mut impl io::Write,
    heading: &Heading<'_>,
) -> Result<camt053::Statement, WriteError> {
    let (mut head, house) = (Vec::new(), heading.from);
    let stmt = section.begin_stmt(&mut head, heading)?;
    if is_bic(house) {
        let as_member = format!("<ClrSysMmbId><MmbId>{house}</MmbId></ClrSysMmbId>");
        head = String::from_utf8_lossy(&head)
            .replace(&as_member, &format!("<BICFI>{house}</BICFI>"))
            .into_bytes();
    }
    out.write_all(&head)?;
    Ok(stmt)
}

struct Statements<'a> {
    dir: &'a Path,
    day: &'a Day,
    entries: File,
    mode: Mode,
}

impl Statements<'_> {
    fn write(&self, folder: &Folder<'_>) -> Result<(), PackError> {
        let Self { dir, day, mode, .. } = *self;
        let (csv_name, camt_name) =
            (format!("{}/{STATEMENT}", folder.path), format!("{}/{CAMT}", folder.path));
        let in_csv = |error| PackError::of_io(&csv_name, error);
        let in_camt = |error| PackError::of_write(&camt_name, error);
        let (id, date) =
            (derived_id(&[&day.record.hash(), folder.path.as_bytes()]), day.record.date.to_string());
        let from = &day.labels.clearing_house;
        let heading =
            Heading { id: &id, created_us: day.sealed_at_us, from, to: folder.owner, envelope: false };
        let mut csv = Output::open(&dir.join(&csv_name), mode).and_then(StatementCsv::new).map_err(in_csv)?;
        let mut camt = None;
        if folder.has_camt {
            let out = Output::open(&dir.join(&camt_name), mode).map_err(|error| in_camt(error.into()))?;
            camt053::begin(camt.insert(out), &heading).map_err(in_camt)?;
        }
        let has_seqs = day.labels.pack_version >= VERSION_WITH_SEQS;
        let reference = if has_seqs { ClearingReference::Seq } else { ClearingReference::OfSender };
        let mut frame = Vec::new();
        for &at in &folder.rows {
            let row = &day.rows[at];
            let section = self.section(row, &date);
            csv.opening(&section).map_err(in_csv)?;
            let stmt = camt.as_mut().map(|out| {
                begin_stmt(&section, out, &heading).map(|stmt| (stmt.with_reference(reference), out))
            });
            let mut stmt = stmt.transpose().map_err(in_camt)?;
            let mut balance = row.opening;
            for place in &day.movements[at].places {
                let line = self.line(place, &mut balance, &mut frame)?;
                csv.line(&section, &line).map_err(|error| PackError::of_write(&csv_name, error))?;
                stmt.as_mut().map_or(Ok(()), |(stmt, out)| stmt.line(out, &line)).map_err(in_camt)?;
            }
            csv.closing(&section).map_err(in_csv)?;
            stmt.map_or(Ok(()), |(stmt, out)| stmt.end(out)).map_err(in_camt)?;
        }
        if let Some(mut out) = camt {
            camt053::end(&mut out, &heading).and_then(|()| Ok(out.finish()?)).map_err(in_camt)?;
        }
        csv.finish().and_then(Output::finish).map_err(in_csv)
    }

    fn section<'a>(&self, row: &'a DayRow, date: &'a str) -> Section<'a> {
        let digits = self.day.labels.digits(row);
        Section {
            account: Account { name: &row.account, owner: &row.participant, currency: code_of(row), digits },
            opening: Balance { date, amount: row.opening },
            closing: Balance { date, amount: row.closing() },
        }
    }

    /// Reads a posting's line, and adds the posting to `balance`.
    fn line(
        &self,
        place: &PostingPlace,
        balance: &mut i128,
        frame: &mut Vec<u8>,
    ) -> Result<v1::StatementLine, PackError> {
        frame.resize(place.length as usize, 0);
        self.entries.read_exact_at(frame, place.offset).map_err(|error| PackError::of_io(ENTRIES, error))?;
        let (hashed, at) = (parse_frame(frame)?, usize::from(place.posting));
        let (date, recorded_at_us) = (self.day.record.date, hashed.recorded_at_us);
        let placed = Placed { seq: hashed.seq, date, session: hashed.session, recorded_at_us };
        let line = hashed.entry.postings().nth(at).and_then(|posting| {
            let amount = i128::from(posting.amount);
            *balance = balance.saturating_add(if posting.side == Side::Debit { -amount } else { amount });
            hashed.entry.statement_line(at, &placed, *balance)
        });
        let mut line = line.ok_or_else(|| PackError::wrong(ENTRIES, "it has changed while it was read"))?;
        if let Some(holds) = &self.day.holds {
            holds.fill(&mut line)?;
        }
        Ok(line)
    }
}
