//! Waiting for a lock or a disk without holding up the process.
//!
//! Invariant: heartbeats are answered, however many tasks wait here.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs work that may have to wait. The other tasks of this thread go on meanwhile, on another one. A simulation has only one thread, and
/// nothing in it waits.
pub fn wait_for<T>(work: impl FnOnce() -> T) -> T {
    let has_others =
        Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_others { tokio::task::block_in_place(work) } else { work() }
}

/// How many blocking threads one kind of work may keep busy for all groups together. The other cores are left to Raft's threads.
#[must_use]
pub fn half_of_cores() -> usize {
    std::thread::available_parallelism().map_or(0, |cores| cores.get() / 2).max(2)
}
