//! GetDay: a frozen business date as this node computes it, with its rows and inclusion proofs.
//!
//! Invariant: a proof is checked against the day's root before it is sent.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tercet_proto::canonical::{DayRow, Hash, merkle};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::asker::Asker;
use super::entries::open_source;
use super::page::Pages;
use super::read::internal;
use super::scan::{Source, optional_date};
use super::{Forward, refuse};
use crate::data_dir::hex;
use crate::ledger::{BLOCK_ENTRIES, DaySummary};
use crate::quota::Held;
use crate::replica::Replica;
use crate::replica::cursor::Cursor;
use crate::replica::days::Unread;

/// Memory for a page of rows and a proof.
const ANSWER_BYTES: usize = 512 << 10;

/// GetDay. Returns the answer with its reserved memory.
///
/// # Errors
/// The reason for refusing the request.
pub async fn get_day<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::GetDayRequest,
) -> Result<(v1::GetDayResponse, Option<Held>), W::Refused> {
    let source = open_source(replica, way, asker, (&request.journal, request.consistency)).await?;
    let days = days_through(&source, asker, request).await.map_err(refuse)?;
    let held = asker.room(ANSWER_BYTES).await.map_err(refuse)?;
    let request = request.clone();
    let answer = asker.work(move || answer(&source, &days, &request)).await.map_err(refuse)?;
    let room = held.map(|held| held.shrunk(answer.encoded_len()));
    Ok((answer, room))
}

/// The frozen dates through the one that a request means.
async fn days_through(
    source: &Source,
    asker: &Asker,
    request: &v1::GetDayRequest,
) -> Result<Vec<Arc<DaySummary>>, Refusal> {
    let (seq, dates) = (request.prove_seq, &source.dates);
    if seq > dates.head {
        let why =
            format!("journal {} has no entry {seq}; its head is {}", quote(&source.journal), dates.head);
        return Err(Refusal::new(Reason::EntryNotFound, "prove_seq", why));
    }
    if let Some(date) = optional_date("date", &request.date)? {
        return source.frozen_through("date", date).await;
    }
    if seq > 0 {
        let (of, mut booked) = (source.clone(), None);
        let look_up = move || {
            Cursor::new(&of.group, &of.journal).each(seq..=seq, |stored| {
                booked = stored.booking.date;
                false
            })?;
            Ok(booked)
        };
        if let Some(date) = asker.work(look_up).await? {
            return source.frozen_through("prove_seq", date).await;
        }
    }
    // In a journal without sessions, only the cut-offs tell an entry's date.
    let mut days = source.frozen(dates.newest).await?;
    if days.last().is_none_or(|last| last.record.cutoff_seq < seq) {
        return source.frozen_through("date", dates.first_open).await;
    }
    days.retain(|day| seq == 0 || day.record.first_seq <= seq);
    Ok(days)
}

fn answer(
    source: &Source,
    days: &[Arc<DaySummary>],
    request: &v1::GetDayRequest,
) -> Result<v1::GetDayResponse, Refusal> {
    let (day, before) = days.split_last().ok_or_else(|| internal("no date"))?;
    let seal = source.group.state().ledger().seal(&source.journal, day.record.date)?;
    let seal = seal.filter(|seal| seal.seq <= source.dates.head && seal.day_hash == day.record.hash());
    let told = v1::Day {
        previous_date: before.last().map(|before| before.record.date.to_string()).unwrap_or_default(),
        next_date: day.next_date.to_string(),
        seal_seq: seal.map_or(0, |seal| seal.seq),
        sealed_at_us: seal.map_or(0, |seal| seal.recorded_at_us),
        ..day.record.to_proto()
    };
    let (balances, next_page_token) =
        if request.with_balances { page(source, day, request)? } else { Default::default() };
    let proof = (request.prove_seq > 0).then(|| prove(source, day, request.prove_seq)).transpose()?;
    Ok(v1::GetDayResponse { day: Some(told), balances, next_page_token, proof })
}

fn page(
    source: &Source,
    day: &DaySummary,
    request: &v1::GetDayRequest,
) -> Result<(Vec<v1::DayBalance>, String), Refusal> {
    let day_hash = hex(&day.record.hash());
    let pages = Pages::of_day(request, &day_hash);
    let number: usize =
        pages.cursor(&request.page_token)?.and_then(|number| number.parse().ok()).unwrap_or(0);
    source.days.read(&source.journal, day, |file| {
        let Some((page, later)) = file.header.pages.get(number..).and_then(<[_]>::split_first) else {
            return Ok(Default::default());
        };
        let next = if later.is_empty() { String::new() } else { pages.token(&(number + 1).to_string()) };
        Ok((file.rows(page)?.iter().map(DayRow::to_proto).collect(), next))
    })
}

fn prove(source: &Source, day: &DaySummary, seq: u64) -> Result<v1::InclusionProof, Refusal> {
    let found = source.days.read(&source.journal, day, |file| {
        let blocks = &file.header.blocks;
        let Some(number) = blocks.iter().position(|block| block.contains(seq)) else { return Ok(None) };
        let roots: Vec<Hash> = blocks.iter().map(|block| block.root).collect();
        Ok(Some((number, blocks[number].runs.clone(), merkle::path(&roots, number))))
    })?;
    let Some((number, runs, above)) = found else {
        let why = format!("entry {seq} does not belong to {}", day.record.date);
        return Err(Refusal::new(Reason::EntryNotFound, "prove_seq", why));
    };
    let (mut cursor, mut leaves) = (Cursor::new(&source.group, &source.journal), Vec::new());
    let (mut proof, mut at, mut entry_hash) =
        (v1::InclusionProof { seq, ..Default::default() }, 0, Hash::default());
    for run in runs {
        cursor.each(run, |stored| {
            let hash = stored.entry_hash();
            if stored.seq == seq {
                (at, entry_hash) = (leaves.len(), hash);
                proof.content = stored.entry.content().into();
                proof.store_part = Bytes::copy_from_slice(&stored.store_part());
            }
            leaves.push(merkle::leaf(&hash));
            true
        })?;
    }
    let (leaf_index, path) =
        ((number * BLOCK_ENTRIES + at) as u64, [merkle::path(&leaves, at), above].concat());
    if !day.record.includes(&entry_hash, leaf_index, &path) {
        return source.days.read(&source.journal, day, |_| Err(Unread::Damaged));
    }
    let path = path.iter().map(|hash| Bytes::copy_from_slice(hash)).collect();
    Ok(v1::InclusionProof { leaf_index, entry_hash: Bytes::copy_from_slice(&entry_hash), path, ..proof })
}
