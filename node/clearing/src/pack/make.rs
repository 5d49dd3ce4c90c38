//! Makes a pack: fetches the sources of a sealed date, checks them, and writes the rest of the pack.

use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use futures::TryStreamExt;
use tercet_base::durable::{Access, create};
use tercet_ledger::records::{PACK_WITH_HOLDS, PACK_WITH_SEQS};
use tercet_proto::canonical::{DayRecord, DayRow, Hash};
use tercet_proto::client::{self, Client};
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;

use super::derived::{ShowProgress, Stage, derive, folders};
use super::error::{Error, Occupant};
use super::folder::{Staging, beside};
use super::format::{
    CREATION, ENTRIES, Labels, PackError, RECORD, ROWS, SEAL, SUMMARY, SealFile, VERSION, VERSION_WITH_HOLDS,
    VERSION_WITH_SEQS, json_file, write_entry,
};
use super::holds::HoldsWriter;
use super::output::Mode;
use super::signed;
use super::sources::{Day, read_record};
use crate::day::day_of;
use crate::failure::Failure;
use crate::hashed::parts_of;
use crate::holds::HoldCache;
use crate::signing::Signer;
use crate::statement::files::clearing_house;
use crate::{Host, Notice};

/// Which pack is to be made, and where.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub journal: &'a str,
    /// A sealed business date.
    pub date: &'a str,
    /// The folder of the pack.
    pub out: &'a Path,
    /// Reads what the client's node has, without asking the leader.
    pub is_local: bool,
}

impl Request<'_> {
    const fn consistency(&self) -> v1::Consistency {
        if self.is_local { v1::Consistency::Local } else { v1::Consistency::Linearizable }
    }
}

/// A pack that is in place.
#[derive(Debug)]
pub struct Made {
    pub record: DayRecord,
    pub version: u32,
    /// The number of folders with statements.
    pub folders: usize,
    /// The folder of its signatures. None: it is not signed.
    pub signatures: Option<PathBuf>,
    /// The record of another pack that was there before.
    pub replaced: Option<DayRecord>,
}

/// All sources but the entries.
pub(super) struct Head {
    pub(super) record: DayRecord,
    pub(super) journal: v1::Journal,
    pub(super) rows: Vec<DayRow>,
    pub(super) seal: SealFile,
    pub(super) clearing_house: String,
}

impl Head {
    pub(super) fn write(&self, dir: &Path, pack_version: u32) -> Result<(), PackError> {
        let currencies = self.journal.currencies.iter().map(|one| (one.code.clone(), one.digits())).collect();
        let labels = Labels { pack_version, clearing_house: self.clearing_house.clone(), currencies };
        let mut rows = Vec::new();
        self.rows.iter().for_each(|row| row.encode(&mut rows));
        let files = [
            (RECORD, self.record.to_bytes()),
            (CREATION, self.journal.creation_record.to_vec()),
            (ROWS, rows),
            (SEAL, json_file(&self.seal)),
            (SUMMARY, labels.used_by(&self.rows).summary(&self.journal.name, &self.record)),
        ];
        let write = |(name, bytes): &(&str, Vec<u8>)| {
            create(&dir.join(name), Access::Ordinary)
                .and_then(|mut file| file.write_all(bytes))
                .map_err(|error| PackError::of_io(name, error))
        };
        files.iter().try_for_each(write)
    }
}

/// The folders with statements.
pub(super) struct Statements {
    folders: usize,
    /// The paths of those without a camt.053.
    only_csv: Vec<String>,
}

/// Checks the sources in a folder, and adds the other files.
pub(super) fn complete(dir: &Path, show: ShowProgress) -> Result<Statements, PackError> {
    let day = Day::read(dir)?;
    let folders = folders(&day);
    derive(dir, &day, &folders, Mode::Write, show)?;
    let only_csv =
        folders.iter().filter(|folder| !folder.has_camt).map(|folder| folder.path.clone()).collect();
    Ok(Statements { folders: folders.len(), only_csv })
}

/// Makes a pack. `waiting` is called while the node builds the day file.
///
/// # Errors
/// The date is not sealed, the cluster cannot be reached, the files cannot be written, or what the node has sent does not give the day hash.
pub async fn make(
    client: &Client,
    host: &dyn Host,
    request: Request<'_>,
    signer: Option<&Signer>,
    waiting: client::Progress<'_>,
    show: ShowProgress,
) -> Result<Made, Error> {
    let (head, asked) = fetch_head(client, request, waiting).await?;
    let staging = Staging::new(request.out)?;
    let (dir, record) = (staging.dir(), &head.record);
    let replaced = read_record(request.out).ok().filter(|earlier| earlier != record);
    let signatures = beside(request.out, signed::ENDING)?;
    let left_signatures = Some(&*signatures).filter(|folder| signer.is_none() && folder.exists());
    if let Some(occupant) = replaced.as_ref().and_then(|earlier| occupant(earlier, record, left_signatures)) {
        return Err(Error::Occupied { folder: request.out.to_owned(), occupant });
    }
    let version = fetch_entries(client, request, record, &dir, asked, show).await?;
    head.write(&dir, version)?;
    let statements = host.start(move || complete(&dir, show)).await?.map_err(Error::Unchecked)?;
    for folder in &statements.only_csv {
        let message =
            format!("{folder} has only the CSV: an amount has more than the 18 digits of a camt.053");
        host.notify(Notice::OnlyCsv, &message);
    }
    let subject = signed::subject(request.journal, record);
    let signed =
        signer.map(|signer| signed::stage(&staging.dir(), &signatures, signer, &subject)).transpose()?;
    staging.commit()?;
    signed.map(Staging::commit).transpose()?;
    let signatures = signer.map(|_| signatures);
    Ok(Made { record: head.record, version, folders: statements.folders, signatures, replaced })
}

/// Why the pack of `new` must not replace that of `earlier`. `left_signatures` is a folder of signatures that would stay as it is.
fn occupant(earlier: &DayRecord, new: &DayRecord, left_signatures: Option<&Path>) -> Option<Occupant> {
    if earlier.journal_hash != new.journal_hash {
        Some(Occupant::OtherJournal)
    } else if earlier.date == new.date {
        Some(Occupant::OtherHistory { day_hash: earlier.hash() })
    } else {
        left_signatures.map(|folder| Occupant::Signed { signatures: folder.to_owned(), date: earlier.date })
    }
}

/// Also returns the version that the seal asks for. So the pack of a date that an earlier release has sealed keeps its bytes.
async fn fetch_head(
    client: &Client,
    wanted: Request<'_>,
    waiting: client::Progress<'_>,
) -> Result<(Head, u32), Error> {
    let (name, consistency) = (wanted.journal, wanted.consistency());
    let request = v1::GetDayRequest {
        journal: name.to_owned(),
        date: wanted.date.to_owned(),
        consistency: consistency.into(),
        ..Default::default()
    };
    let answer = client.day_with_balances(&request, waiting).await?;
    let (day, record) = day_of(&answer)?;
    if day.seal_seq == 0 {
        return Err(Error::NotSealed {
            journal: name.to_owned(),
            date: wanted.date.to_owned(),
            is_local: wanted.is_local,
        });
    }
    let get = |seq| {
        let by = Some(By::Seq(seq));
        client.get_entry(v1::GetEntryRequest {
            journal: name.to_owned(),
            by,
            consistency: consistency.into(),
        })
    };
    let seal = get(day.seal_seq).await?;
    let asked = match seal.entry.iter().flat_map(|it| &it.references).next().map(|ids| &*ids.instruction_id) {
        Some(PACK_WITH_SEQS) => VERSION_WITH_SEQS,
        Some(PACK_WITH_HOLDS) => VERSION_WITH_HOLDS,
        _ => VERSION,
    };
    let (content, store) = parts_of(&seal)?;
    let chain_before = Hash::try_from(&get(day.seal_seq - 1).await?.chain_hash[..]).ok();
    let rows: Option<Vec<DayRow>> = answer.balances.iter().map(DayRow::from_proto).collect();
    let faulty = || Failure::failed("the cluster sent a faulty hash or row");
    let (chain_before, rows) = chain_before.zip(rows).ok_or_else(faulty)?;
    let head = Head {
        journal: client.get_journal(name, consistency).await?,
        rows,
        seal: SealFile::new(&content, &store, &chain_before)?,
        clearing_house: clearing_house(client, name, record.frozen_seq).await?,
        record,
    };
    Ok((head, asked))
}

/// Returns the version of the pack.
async fn fetch_entries(
    client: &Client,
    wanted: Request<'_>,
    record: &DayRecord,
    dir: &Path,
    asked: u32,
    show: ShowProgress,
) -> Result<u32, Error> {
    let failed = |error| PackError::of_io(ENTRIES, error);
    let mut file =
        BufWriter::with_capacity(1 << 20, create(&dir.join(ENTRIES), Access::Ordinary).map_err(failed)?);
    let request = v1::ReadRequest {
        journal: wanted.journal.to_owned(),
        from_seq: record.first_seq,
        to_seq: record.frozen_seq,
        consistency: wanted.consistency().into(),
        ..Default::default()
    };
    let (mut cache, mut holds) = (HoldCache::new(client, &request), HoldsWriter::create(dir)?);
    let mut chunks = client.read_chunks(request);
    let progress = show(Stage::Entries(record.frozen_seq - record.first_seq + 1));
    while let Some(chunk) = chunks.try_next().await? {
        for stored in &chunk {
            let (content, store) = parts_of(stored)?;
            write_entry(&mut file, &content, &store).map_err(failed)?;
        }
        if asked >= VERSION_WITH_HOLDS {
            let is_of_date = |stored: &&v1::StoredEntry| {
                record.sessions.is_empty() || record.sessions.contains(&stored.session)
            };
            let own: Vec<_> = chunk.iter().filter(is_of_date).collect();
            for (stored, hold) in own.iter().zip(cache.holds_of(&own).await?) {
                stored.entry.as_ref().zip(hold).map_or(Ok(()), |(post, hold)| holds.add(post, &hold))?;
            }
        }
        progress(chunk.len() as u64);
    }
    file.flush().map_err(failed)?;
    Ok(holds.finish(asked)?)
}
