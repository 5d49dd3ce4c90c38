//! Receives entries and recomputes their chain in a task of its own, while the caller writes those before them.
//!
//! Invariants: only entries that continue the chain are handed on, and a failure follows all entries before it; what is read ahead is
//! bounded; the task ends with its reader.

use futures::TryStreamExt as _;
use tercet_proto::client::EntryStream;
use tercet_proto::v1;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::chain::Chain;
use crate::error::ExportError;
use crate::manifest::Cursor;

/// A chunk ends when its entries take about so much memory.
const CHUNK_BYTES: usize = 512 << 10;
const CHUNKS_AHEAD: usize = 16;
/// About what an entry takes without its postings and its payload, and what a posting takes.
const ENTRY_BYTES: usize = 1 << 10;
const POSTING_BYTES: usize = 128;

/// An entry, its content, and the chain after it.
pub(crate) type Checked = (v1::StoredEntry, v1::Entry, Cursor);

pub(crate) struct Ahead {
    chunks: mpsc::Receiver<Vec<Checked>>,
    chunk: std::vec::IntoIter<Checked>,
    task: JoinSet<Result<(), ExportError>>,
}

impl Ahead {
    pub(crate) fn new(entries: EntryStream, chain: Chain) -> Self {
        let (send, chunks) = mpsc::channel(CHUNKS_AHEAD);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut chunk = Vec::new();
            let ended = check(entries, chain, &mut chunk, &send).await;
            // The reader may have gone.
            drop(send.send(chunk).await);
            ended
        });
        Self { chunks, chunk: Vec::new().into_iter(), task }
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Checked>, ExportError> {
        loop {
            if let Some(checked) = self.chunk.next() {
                return Ok(Some(checked));
            }
            match self.chunks.recv().await {
                Some(chunk) => self.chunk = chunk.into_iter(),
                None => break,
            }
        }
        match self.task.join_next().await {
            Some(Ok(ended)) => ended.map(|()| None),
            Some(Err(error)) => std::panic::resume_unwind(error.into_panic()),
            None => Ok(None),
        }
    }
}

/// Sends full chunks, and leaves the rest in `chunk`.
async fn check(
    mut entries: EntryStream,
    mut chain: Chain,
    chunk: &mut Vec<Checked>,
    send: &mpsc::Sender<Vec<Checked>>,
) -> Result<(), ExportError> {
    let mut bytes = 0;
    while let Some(mut stored) = entries.try_next().await? {
        let entry = chain.push(&stored)?;
        bytes += ENTRY_BYTES + entry.postings.len() * POSTING_BYTES + entry.payload.len();
        let entry = stored.entry.take().unwrap_or_default();
        chunk.push((stored, entry, chain.cursor()));
        if bytes >= CHUNK_BYTES {
            bytes = 0;
            let next = Vec::with_capacity(chunk.len());
            drop(send.send(std::mem::replace(chunk, next)).await);
        }
    }
    Ok(())
}
