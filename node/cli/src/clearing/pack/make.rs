//! `tercet pack make`: fetches the sources of a sealed date, checks them, and writes the rest of the pack.

use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use futures::TryStreamExt;
use serde_json::json;
use tercet_base::durable::{Access, create};
use tercet_clearing::Notice;
use tercet_clearing::holds::HoldCache;
use tercet_ledger::records::{PACK_WITH_HOLDS, PACK_WITH_SEQS};
use tercet_proto::canonical::{DayRecord, DayRow, Hash};
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;

use super::derived::{derive, folders};
use super::folder::{Staging, beside};
use super::format::{
    CREATION, ENTRIES, Labels, PackError, RECORD, ROWS, SEAL, SUMMARY, SealFile, VERSION, VERSION_WITH_HOLDS,
    VERSION_WITH_SEQS, json_file, write_entry,
};
use super::holds::HoldsWriter;
use super::output::Mode;
use super::signed;
use super::sources::{Day, read_record};
use crate::clearing::hashed::parts_of;
use crate::clearing::signing::SignArgs;
use crate::clearing::statement::files::clearing_house;
use crate::common::books::consistency;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::frozen::{day_of, progress};
use crate::common::once::parse_date;
use crate::common::output::{counted, hex, notify, print, printable, progress_bar};

/// Arguments of `tercet pack make`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet pack make 2026-01-05 --journal interbank --out pack/
  tercet pack make 2026-01-05 --journal interbank --out pack/ --sign certs/house
  tercet pack make 2026-01-05 --journal interbank --out from-c1/ --local --endpoint 127.0.0.1:7205

The date must be sealed. Every node gives the same bytes. The pack appears whole or not at all, and replaces the pack of another date in that folder; a
folder with other files, or with the same date of another history, is refused.
Give each bank only its own folder below banks/: the rest shows everybody's payments.
Signatures go into DIR.signed, where each bank has a folder that it can verify alone.")]
pub(crate) struct MakeArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The sealed business date
    #[arg(value_name = "YYYY-MM-DD", value_parser = parse_date)]
    date: String,
    /// The folder of the pack
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Reads the day from the node at the first endpoint, and from no other
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    sign: SignArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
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

/// Checks the sources in a folder, and adds the other files. Returns the number of folders with statements.
pub(super) fn complete(dir: &Path) -> Result<usize, PackError> {
    let day = Day::read(dir)?;
    let folders = folders(&day);
    derive(dir, &day, &folders, Mode::Write)?;
    for folder in folders.iter().filter(|folder| !folder.has_camt) {
        notify(
            Notice::OnlyCsv,
            &format!("{} has only the CSV: an amount has more than the 18 digits of a camt.053", folder.path),
        );
    }
    Ok(folders.len())
}

/// Makes a pack.
///
/// # Errors
/// The date is not sealed, the cluster cannot be reached, or the files cannot be written. Exit code 5 if what the node has sent does not give
/// the day hash.
pub(super) async fn make(args: MakeArgs) -> Result<(), Failure> {
    let signer = args.sign.load()?;
    let client = if args.local { args.endpoint.connect_to_one()? } else { args.endpoint.connect()? };
    let (head, asked) = fetch_head(&client, &args).await?;
    let staging = Staging::new(&args.out)?;
    let (dir, record) = (staging.dir(), &head.record);
    let earlier = read_record(&args.out).ok().filter(|earlier| earlier != record);
    let beside = beside(&args.out, signed::ENDING)?;
    let in_the_way = earlier.as_ref().and_then(|earlier| {
        if earlier.journal_hash != record.journal_hash {
            Some("it has the pack of another journal".to_owned())
        } else if earlier.date == record.date {
            let hash = hex(&earlier.hash());
            Some(format!("it has a pack of the same date with the day hash {hash}, so of another history, which this cluster cannot make again"))
        } else {
            let is_left = signer.is_none() && beside.exists();
            is_left.then(|| format!("the banks' folders in {} would stay those of {}", beside.display(), earlier.date))
        }
    });
    if let Some(why) = in_the_way {
        return Err(Failure::input(format!("--out {}: {why}; name another folder", args.out.display())));
    }
    let version = fetch_entries(&client, &args, record, &dir, asked).await?;
    head.write(&dir, version)?;
    let completed = tokio::task::spawn_blocking(move || complete(&dir)).await;
    let completed = completed.map_err(|error| Failure::failed(error.to_string()))?;
    let folders = completed.map_err(|error| Failure::from(error).while_doing("no pack is made"))?;
    let subject = format!("journal {}, date {}, day hash {}", args.journal, record.date, hex(&record.hash()));
    let signatures =
        signer.as_ref().map(|signer| signed::stage(&staging.dir(), &beside, signer, &subject)).transpose()?;
    staging.commit()?;
    signatures.map(Staging::commit).transpose()?;
    if let Some(earlier) = earlier {
        notify(
            Notice::PackReplaced,
            &format!("this has replaced the pack of {} with day hash {}", earlier.date, hex(&earlier.hash())),
        );
    }
    let (date, day_hash, entries) = (&args.date, hex(&record.hash()), record.booked + record.refused);
    if args.json {
        let out = args.out.to_string_lossy();
        let mut made = json!({
            "journal": args.journal, "date": date, "day_hash": day_hash, "entries": entries, "folders": folders, "out": out,
            "pack_version": version,
        });
        if signer.is_some() {
            made["signed"] = json!(beside.to_string_lossy());
        }
        return print(&made.to_string());
    }
    let (entries, folders) =
        (counted(entries, "entry", "entries"), counted(folders as u64, "folder", "folders"));
    let (journal, out) = (printable(&args.journal), args.out.display());
    let signed = signer.map(|_| format!("; signed in {}", beside.display())).unwrap_or_default();
    print(&format!(
        "{journal}: the pack of {date} is in {out}: {entries}, {folders} with statements{signed}\nday hash {day_hash}"
    ))
}

/// Also returns the version that the seal asks for. So the pack of a date that an earlier release has sealed keeps its bytes.
async fn fetch_head(client: &Client, args: &MakeArgs) -> Result<(Head, u32), Failure> {
    let (name, consistency) = (&args.journal, consistency(args.local));
    let request = v1::GetDayRequest {
        journal: name.clone(),
        date: args.date.clone(),
        consistency: consistency.into(),
        ..Default::default()
    };
    let answer = client.day_with_balances(&request, &progress(args.json)).await?;
    let (day, record) = day_of(&answer)?;
    if day.seal_seq == 0 {
        let (date, place) = (&args.date, if args.local { " as far as this node knows" } else { "" });
        let why = format!("{date} is not sealed{place}; run `tercet day seal {date} --journal {name}` first");
        return Err(Failure::new(Exit::Refused, why));
    }
    let get = |seq| {
        let by = Some(By::Seq(seq));
        client.get_entry(v1::GetEntryRequest { journal: name.clone(), by, consistency: consistency.into() })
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
    args: &MakeArgs,
    record: &DayRecord,
    dir: &Path,
    asked: u32,
) -> Result<u32, Failure> {
    let failed = |error| PackError::of_io(ENTRIES, error);
    let mut file =
        BufWriter::with_capacity(1 << 20, create(&dir.join(ENTRIES), Access::Ordinary).map_err(failed)?);
    let request = v1::ReadRequest {
        journal: args.journal.clone(),
        from_seq: record.first_seq,
        to_seq: record.frozen_seq,
        consistency: consistency(args.local).into(),
        ..Default::default()
    };
    let (mut cache, mut holds) = (HoldCache::new(client, &request), HoldsWriter::create(dir)?);
    let mut chunks = client.read_chunks(request);
    let bar = progress_bar(record.frozen_seq - record.first_seq + 1, "entries");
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
        bar.inc(chunk.len() as u64);
    }
    bar.finish_and_clear();
    file.flush().map_err(failed)?;
    Ok(holds.finish(asked)?)
}
