//! Reads a range of entries, with the earlier ones that they refer to, and sorts them into batches.
//!
//! Invariant: batches come in order; what lies before a failure is still handed on.

use std::collections::HashMap;
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use tercet_iso20022::message::MessageType;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::batch::Batch;
use super::sort::Sorter;
use crate::context::Context;
use crate::failure::Failure;
use crate::holds::{HoldCache, booked_as, fill, hold_of, linked_key};
use crate::once::{self, is_refused_as};
use v1::get_entry_request::By;

/// So many entries share a thread for their messages, and the look-ups for their reversals.
const CHUNK_ENTRIES: usize = 256;
const CHUNKS_IN_FLIGHT: usize = 4;
const LOOKUPS_IN_FLIGHT: usize = 32;

/// An entry, and the transaction that was made of it ahead.
type Read = (Result<v1::StoredEntry, ClientError>, Option<(MessageType, String)>);

pub(super) struct Gatherer<'a> {
    context: Context<'a>,
    journal: String,
    holds: HoldCache<'a>,
    chunks: BoxStream<'a, Result<Vec<Read>, Failure>>,
    /// What is left of the present chunk.
    chunk: std::vec::IntoIter<Read>,
    /// By the seq of each of its reversals: the entry that it undoes.
    targets: HashMap<u64, v1::StoredEntry>,
}

fn with_advice(error: ClientError) -> Failure {
    let is_too_old = is_refused_as(&error, Reason::LevelRefused);
    let mut failure = Failure::from(error);
    if is_too_old {
        failure
            .message
            .push_str("; --class city needs no level, and also delivers what a takeover may give up");
    }
    failure
}

impl<'a> Gatherer<'a> {
    pub(super) fn new(context: Context<'a>, request: v1::ReadRequest, sorter: &Sorter<'_>) -> Self {
        let (declared, journal) = (Arc::new(sorter.declared()), request.journal.clone());
        let holds = HoldCache::new(context.journals, &request);
        let chunks = context.journals.read(request).ready_chunks(CHUNK_ENTRIES).map(move |chunk| {
            let declared = Arc::clone(&declared);
            context.host.start(move || {
                let made = |stored: Result<v1::StoredEntry, ClientError>| {
                    let made = stored.as_ref().ok().and_then(|stored| declared.message(stored));
                    (stored, made)
                };
                chunk.into_iter().map(made).collect()
            })
        });
        Self {
            context,
            journal,
            holds,
            chunks: chunks.buffered(CHUNKS_IN_FLIGHT).boxed(),
            chunk: Vec::new().into_iter(),
            targets: HashMap::new(),
        }
    }

    /// Gives each POST of a chunk what only its hold says, and looks up what the reversals undo.
    async fn complete(&mut self, chunk: &mut [Read]) -> Result<(), ClientError> {
        let (client, journal) = (self.context.journals, self.journal.as_str());
        let entries: Vec<_> = chunk.iter().flat_map(|(stored, _)| stored).collect();
        let holds = self.holds.holds_of(&entries).await?;
        let target_of = async |seq: u64, key: String| {
            let mut target = once::get(client, journal, By::Key(key)).await?;
            if let Some(hold) = hold_of(client, journal, &target).await? {
                fill(&mut target, &hold);
            }
            Ok::<_, ClientError>((seq, target))
        };
        let mut lookups = Vec::new();
        for (stored, hold) in chunk.iter_mut().flat_map(|(stored, _)| stored).zip(holds) {
            if let Some(hold) = hold {
                fill(stored, &hold);
            } else if let Some(key) = booked_as(stored, Kind::Reversal).and(linked_key(stored)) {
                lookups.push(target_of(stored.seq, key.to_owned()));
            }
        }
        self.targets = stream::iter(lookups).buffer_unordered(LOOKUPS_IN_FLIGHT).try_collect().await?;
        Ok(())
    }

    /// Adds entries to a batch until it is full. Returns whether more may follow. After a failure, the batch has those before it.
    pub(super) async fn fill(&mut self, sorter: &mut Sorter<'_>, batch: &mut Batch) -> Result<bool, Failure> {
        loop {
            for (stored, made) in self.chunk.by_ref() {
                let stored = stored.map_err(with_advice)?;
                sorter.sort(&stored, self.targets.get(&stored.seq), made, batch)?;
                if batch.is_full() {
                    return Ok(true);
                }
            }
            let Some(mut chunk) = self.chunks.try_next().await? else { return Ok(false) };
            self.complete(&mut chunk).await?;
            self.chunk = chunk.into_iter();
        }
    }
}
