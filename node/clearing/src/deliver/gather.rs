//! Reads a range of entries, with the earlier ones that they refer to, and sorts them into batches.
//!
//! Invariants: batches come in order; what lies before a failure is still handed on; no batch ends among the shares of a return that
//! are delivered as one.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use tercet_iso20022::message::MessageType;
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::batch::Batch;
use super::declared::Declared;
use super::sort::{Item, Sorter};
use super::targets::Targets;
use crate::context::Context;
use crate::failure::Failure;
use crate::holds::{HoldCache, booked_as, fill};
use crate::import::sources::Sources;

/// So many entries share a thread for their messages, and the look-ups for their reversals. Each look-up costs the
/// nodes a round of heartbeats, so a chunk waits until it is full.
const CHUNK_ENTRIES: usize = 500;
const CHUNKS_IN_FLIGHT: usize = 4;

/// An entry, and the transaction that was made of it ahead.
type Read = (Result<v1::StoredEntry, ClientError>, Option<(MessageType, String)>);

pub(super) struct Gatherer<'a> {
    context: Context<'a>,
    journal: String,
    holds: HoldCache<'a>,
    chunks: BoxStream<'a, Result<Vec<Read>, Failure>>,
    declared: Arc<Declared>,
    /// What is read and not sorted yet.
    items: VecDeque<Result<Item, ClientError>>,
}

impl<'a> Gatherer<'a> {
    pub(super) fn new(context: Context<'a>, request: v1::ReadRequest, sorter: &Sorter<'_>) -> Self {
        let (declared, journal) = (Arc::new(sorter.declared()), request.journal.clone());
        let holds = HoldCache::new(context.journals, &request);
        let shared = Arc::clone(&declared);
        let chunks = context.journals.read(request).chunks(CHUNK_ENTRIES).map(move |chunk| {
            let declared = Arc::clone(&shared);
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
            chunks: chunks.buffered(CHUNKS_IN_FLIGHT).fuse().boxed(),
            declared,
            items: VecDeque::new(),
        }
    }

    /// Makes the items of a chunk: gives each POST what only its hold says, and each reversal what it undoes.
    async fn add(&mut self, chunk: Vec<Read>) -> Result<(), ClientError> {
        let entries: Vec<_> = chunk.iter().flat_map(|(stored, _)| stored).collect();
        let mut holds = self.holds.holds_of(&entries).await?.into_iter();
        let has_payment_rules = self.declared.has_payment_rules;
        let (client, has_all_rules) = (self.context.journals, self.declared.all_rules_from > 0);
        let targets = Targets { client, journal: &self.journal, has_payment_rules, has_all_rules };
        let mut targets = targets.find(&entries).await?;
        for (stored, made) in chunk {
            let mut stored = match stored {
                Ok(stored) => stored,
                Err(error) => {
                    // Further shares of the last return may be unread.
                    self.take_open_return();
                    self.items.push_back(Err(error));
                    return Ok(());
                }
            };
            let hold = holds.next().flatten();
            hold.iter().for_each(|hold| fill(&mut stored, hold));
            let target = targets.remove(&stored.seq);
            let undone = target.as_ref().and_then(|it| Some((&it.stored, it.hold.as_ref()?.entry.as_ref()?)));
            let pays_whole_hold = match (&hold, undone) {
                (Some(hold), _) => self.declared.pays_whole_hold(&stored, hold),
                (None, undone) => {
                    undone.is_some_and(|(post, hold)| self.declared.pays_whole_hold(post, hold))
                }
            };
            let mut open = self.take_open_return();
            let first = open.as_ref().and_then(|item| item.stored.entry.as_ref());
            let is_share = booked_as(&stored, Kind::Reversal)
                .zip(first)
                .is_some_and(|(next, first)| Sources::is_share_of(next, first));
            let item = match open.as_mut().filter(|_| is_share) {
                Some(open) => {
                    open.shares.push(stored);
                    None
                }
                None => Some(Item { target, stored, made, pays_whole_hold, shares: Vec::new() }),
            };
            self.items.extend(open.into_iter().chain(item).map(Ok));
        }
        Ok(())
    }

    /// Takes out the last item, if it undoes a POST, so that further shares may follow it.
    fn take_open_return(&mut self) -> Option<Item> {
        let is_open = |item: &Item| {
            self.declared.has_payment_rules && item.target.as_ref().is_some_and(|it| it.hold.is_some())
        };
        self.items.pop_back_if(|item| item.as_ref().is_ok_and(is_open))?.ok()
    }

    /// Adds entries to a batch until it is full. Returns whether more may follow. After a failure, the batch has those before it.
    pub(super) async fn fill(&mut self, sorter: &mut Sorter<'_>, batch: &mut Batch) -> Result<bool, Failure> {
        let mut has_more = true;
        loop {
            let open = if has_more { self.take_open_return() } else { None };
            let mut is_full = false;
            while !is_full && let Some(item) = self.items.pop_front() {
                sorter.sort(item?, batch)?;
                is_full = batch.is_full();
            }
            self.items.extend(open.map(Ok));
            if is_full || !has_more {
                return Ok(is_full);
            }
            match self.chunks.try_next().await? {
                Some(chunk) => self.add(chunk).await?,
                None => has_more = false,
            }
        }
    }
}
