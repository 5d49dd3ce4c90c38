//! When `tercet backup run` takes checkpoints, and the thread on which it does.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use tercet_backup::BackupError;
use tercet_backup::cluster::Taker;
use tercet_clearing::Notice;

use crate::common::exit::Failure;
use crate::common::output::{notify, printable};

/// After a checkpoint the next one waits so many times as long as it has taken.
const REST_FACTOR: u32 = 10;
/// The pause after a checkpoint that has failed.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(60);

/// When checkpoints are taken.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum When {
    /// Daily, behind offloaded units, and after 100,000 entries or a hundredth of the history, whichever is more
    #[default]
    Auto,
    /// Whenever there are new records
    Always,
    /// None are taken
    Never,
}

/// Returns whether it has stored any.
pub(super) fn take_due(taker: &mut Taker, when: When, is_single_run: bool) -> Result<bool, BackupError> {
    if when == When::Never { Ok(false) } else { taker.take_due(when == When::Always, is_single_run) }
}

/// Works on a thread of its own, whenever it is woken.
pub(super) fn run_beside(mut taker: Taker, when: When) -> Result<mpsc::SyncSender<()>, Failure> {
    let (wake, woken) = mpsc::sync_channel(0);
    let work = move || {
        for () in woken {
            let began = Instant::now();
            let pause = match take_due(&mut taker, when, false) {
                Ok(_) => began.elapsed() * REST_FACTOR,
                Err(error) => {
                    notify(Notice::BackupPending, &no_checkpoint(&error));
                    CHECKPOINT_PAUSE
                }
            };
            std::thread::sleep(pause);
        }
    };
    let thread = std::thread::Builder::new().name("checkpoints".into()).spawn(work);
    thread.map(|_| wake).map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))
}

pub(super) fn no_checkpoint(error: &BackupError) -> String {
    printable(&format!("no checkpoint was taken, so a restore replays more: {error}"))
}
