//! Receives entries and recomputes their chain in a task of its own, while the caller writes those before them.
//!
//! Invariants: only entries that continue the chain are handed on, and a failure follows all entries before it; what is read ahead is
//! bounded; the task ends with its reader.

use futures::TryStreamExt as _;
use tercet_proto::client::EntryChunks;
use tercet_proto::v1;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::chain::Chain;
use crate::error::ExportError;
use crate::manifest::Cursor;

/// So many of a node's messages are read ahead. Each takes about half a MiB.
const CHUNKS_AHEAD: usize = 16;

/// Entries, and the chain after each one that continues it.
pub(crate) struct Checked(Vec<v1::StoredEntry>, Vec<Cursor>);

impl Checked {
    /// Each entry, its content, and the chain after it.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&v1::StoredEntry, &v1::Entry, Cursor)> {
        let checked = self.0.iter().zip(&self.1);
        checked.map_while(|(stored, cursor)| Some((stored, stored.entry.as_ref()?, *cursor)))
    }
}

pub(crate) struct Ahead {
    chunks: mpsc::Receiver<Checked>,
    task: JoinSet<Result<(), ExportError>>,
}

impl Ahead {
    pub(crate) fn new(entries: EntryChunks, chain: Chain) -> Self {
        let (send, chunks) = mpsc::channel(CHUNKS_AHEAD);
        let mut task = JoinSet::new();
        task.spawn(check(entries, chain, send));
        Self { chunks, task }
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Checked>, ExportError> {
        if let Some(chunk) = self.chunks.recv().await {
            return Ok(Some(chunk));
        }
        match self.task.join_next().await {
            Some(Ok(ended)) => ended.map(|()| None),
            Some(Err(error)) => std::panic::resume_unwind(error.into_panic()),
            None => Ok(None),
        }
    }
}

async fn check(
    mut entries: EntryChunks,
    mut chain: Chain,
    send: mpsc::Sender<Checked>,
) -> Result<(), ExportError> {
    while let Some(chunk) = entries.try_next().await? {
        let mut cursors = Vec::with_capacity(chunk.len());
        let checked =
            chunk.iter().try_for_each(|stored| chain.push(stored).map(|_| cursors.push(chain.cursor())));
        // The reader may have gone.
        drop(send.send(Checked(chunk, cursors)).await);
        checked?;
    }
    Ok(())
}
