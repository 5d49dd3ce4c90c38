//! The steps of a clearing house during a recovery. They run on its own machines, so the guide cannot see whether they are done.

use super::step::{Shell, Step};

const TIMER: &str = "tercet-calendar.timer";

fn stop_calendar() -> Step {
    let why = "Stop the calendar on every machine that runs it. A cut-off would close the date of the payments that are still lost.";
    Step { action: "stop", ..Step::run(why, format!("systemctl stop {TIMER}")) }
}

/// Before a takeover or a restore.
pub(super) fn before() -> Vec<Step> {
    vec![stop_calendar()]
}

/// While a history is open. `is_alone`: the cluster has only one site. `waits`: the history is not presumed complete.
pub(super) fn meanwhile(shell: &Shell, is_alone: bool, waits: bool) -> Vec<Step> {
    let class = if is_alone { " --class city" } else { "" };
    let when = if waits { "When the salvage is done, continue" } else { "Continue" };
    let deliver = Step::run(
        format!(
            "{when} delivery from a standby, as a deliverer. Ask each bank for the number of the last file that it has collected."
        ),
        shell.tercet(&format!("deliver --journal JOURNAL --out DIR --last-file BANK=NUMBER{class}")),
    );
    let instruct = Step::run(
        "Write the instructions of each PREPARED session again, and send only those that the central bank has not taken.",
        shell.tercet("settle prepare SESSION --journal JOURNAL --out DIR"),
    );
    waits.then(stop_calendar).into_iter().chain([deliver, instruct]).collect()
}

/// When every history is closed.
pub(super) fn afterwards() -> Vec<Step> {
    vec![Step {
        action: "start",
        ..Step::run("Start the calendar again, if it is still stopped.", format!("systemctl start {TIMER}"))
    }]
}
