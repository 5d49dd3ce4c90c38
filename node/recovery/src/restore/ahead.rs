//! Fetches a few objects side by side, ahead of whoever takes them.
//!
//! Invariants: results are taken in the order of the items; at most one for each thread waits; the first failure ends the work. A result
//! is freed by the thread that has made it, so that the allocator can use its memory for the next.

use std::sync::mpsc;

use super::error::RestoreError;
use super::host::Host;

const THREADS: usize = 3;

/// Passes what `fetch` gives for each item to `take`.
///
/// # Errors
/// The first of either.
pub(super) fn ahead<T: Sync, R: Send>(
    host: &dyn Host,
    items: &[T],
    fetch: impl Fn(&T) -> Result<R, RestoreError> + Sync,
    mut take: impl FnMut(&mut R) -> Result<(), RestoreError>,
) -> Result<(), RestoreError> {
    if !host.has_threads() {
        return items.iter().try_for_each(|item| take(&mut fetch(item)?));
    }
    std::thread::scope(|scope| {
        let start = |first| {
            let ((sender, results), fetch) = (mpsc::sync_channel(0), &fetch);
            let (give_back, taken) = mpsc::channel::<R>();
            let work = move || {
                items.iter().skip(first).step_by(THREADS).all(|item| {
                    taken.try_iter().for_each(drop);
                    sender.send(fetch(item)).is_ok()
                })
            };
            let thread = std::thread::Builder::new().name("fetch".into()).spawn_scoped(scope, work);
            thread.map(|_| (results, give_back)).map_err(RestoreError::Thread)
        };
        let lanes: Vec<_> = (0..THREADS.min(items.len())).map(start).collect::<Result<_, _>>()?;
        lanes.iter().cycle().take(items.len()).try_for_each(|(results, give_back)| {
            let mut result = results.recv().map_err(|_| RestoreError::Panicked)??;
            take(&mut result)?;
            // The thread may have ended.
            drop(give_back.send(result));
            Ok(())
        })
    })
}
