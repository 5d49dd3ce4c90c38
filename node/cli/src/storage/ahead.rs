//! Fetches a few objects side by side, ahead of whoever takes them.
//!
//! Invariants: results are taken in the order of the items; at most one for each thread waits; the first failure ends the work.

use std::sync::mpsc;

use crate::common::exit::Failure;

const THREADS: usize = 3;

/// Passes what `fetch` gives for each item to `take`.
///
/// # Errors
/// The first of either.
pub(crate) fn ahead<T: Sync, R: Send>(
    items: &[T],
    fetch: impl Fn(&T) -> Result<R, Failure> + Sync,
    mut take: impl FnMut(R) -> Result<(), Failure>,
) -> Result<(), Failure> {
    std::thread::scope(|scope| {
        let start = |first| {
            let ((sender, results), fetch) = (mpsc::sync_channel(0), &fetch);
            let work = move || {
                items.iter().skip(first).step_by(THREADS).all(|item| sender.send(fetch(item)).is_ok())
            };
            let thread = std::thread::Builder::new().name("fetch".into()).spawn_scoped(scope, work);
            thread
                .map(|_| results)
                .map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))
        };
        let lanes: Vec<_> = (0..THREADS.min(items.len())).map(start).collect::<Result<_, _>>()?;
        let next =
            |lane: &mpsc::Receiver<_>| lane.recv().map_err(|_| Failure::failed("a download has panicked"))?;
        lanes.iter().cycle().take(items.len()).try_for_each(|lane| take(next(lane)?))
    })
}
