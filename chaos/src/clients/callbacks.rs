//! The case in which an application's callbacks block: every call must still end with its receipt, on a bounded number of threads.
//!
//! Invariant: the threads are counted by the system, and not by the adapter.

use std::time::Duration;

use anyhow::Result;

use super::adapter::require;
use super::protocol::Reply;
use super::stage::{PATIENT, Stage, request};

const APPENDS: usize = 1_000;
/// Eight threads finish all callbacks in less than half of the deadline.
const CALLBACK_MS: u64 = 100;
/// How many threads the adapter's process may start meanwhile.
const MORE_THREADS: usize = 128;
const POLL: Duration = Duration::from_millis(10);

/// 0: the process has ended, which the reply shows.
fn threads_of(process: u32) -> usize {
    std::fs::read_dir(format!("/proc/{process}/task")).map_or(0, Iterator::count)
}

pub(super) async fn slow_callbacks(stage: &Stage<'_>) -> Result<()> {
    stage.connect(PATIENT).await?;
    stage.book(vec![stage.next_payment()], "without a fault").await?;
    let requests: Vec<_> = (0..APPENDS).map(|_| request(vec![stage.next_payment()])).collect();
    let process = stage.adapter_id().await?;
    let before = threads_of(process);
    anyhow::ensure!(before > 0, "the adapter's threads cannot be counted in /proc");
    let mut most = before;
    let mut appending = std::pin::pin!(stage.append_all(&requests, Some(CALLBACK_MS)));
    let replies = loop {
        most = most.max(threads_of(process));
        if let Ok(replies) = tokio::time::timeout(POLL, &mut appending).await {
            break replies?;
        }
    };
    let more = most - before;
    require!(more <= MORE_THREADS, "{APPENDS} callbacks of {CALLBACK_MS} ms have started {more} threads");
    for reply in replies {
        require!(matches!(reply, Reply::Ok { .. }), "among slow callbacks, an append gave {reply}");
    }
    Ok(())
}
