//! The command line as the host of `tercet_clearing`: warnings and progress go to standard error.

use tercet_clearing::pack::Stage;
use tercet_clearing::{Context, Host, Progress, Work};
use tercet_proto::client::Client;
use tercet_proto::refusal::Refusal;

use crate::common::advice::advised;
use crate::common::output::{progress_bar, progress_bytes, progress_counter};

pub(super) struct Terminal;

impl Host for Terminal {
    fn notify(&self, notice: tercet_clearing::Notice, message: &str) {
        crate::common::output::notify(notice, message);
    }

    fn advise(&self, objection: &Refusal) -> String {
        advised(&objection.message, objection)
    }

    fn now_s(&self) -> i64 {
        tercet_base::clock::now_s()
    }

    fn begin(&self, work: Work) -> Progress {
        // A bar is cleared when it is dropped.
        let bar = match work {
            Work::Reading(bytes) => progress_bytes(bytes).with_message("reading"),
            Work::WaitingForDayFiles => progress_counter("waits for day files"),
            Work::Delivering(head) => progress_bar(head, "entries"),
        };
        Box::new(move |steps| bar.inc(steps))
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(job);
    }
}

pub(super) fn context(client: &Client) -> Context<'_> {
    Context { journals: client, host: &Terminal }
}

pub(super) fn show_pack_progress(stage: Stage) -> Progress {
    let bar = match stage {
        Stage::Entries(count) => progress_bar(count, "entries"),
        Stage::Statements(count) => progress_bar(count, "statements"),
    };
    Box::new(move |steps| bar.inc(steps))
}
