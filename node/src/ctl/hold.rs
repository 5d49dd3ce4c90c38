//! `tercet serve --hold-after-fatal`: an idle process in place of exit codes 70 and 78, for supervisors that restart after any exit.
//!
//! The process executes its own program again. That ends every thread and closes every port, file and lock, whatever state they are in, and
//! keeps the process id.
//!
//! Invariant: the idle process says why it holds only when it has begun to catch signals, because process 1 ignores those that it does not
//! catch.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use tercet_cli::exit::{Exit, Failure};
use tercet_cli::output::{notice, report_failure};

use super::signals::StopSignals;

/// The first argument of the idle process. The exit code and the reason follow.
const HELD: &str = "--held-after-exit";
const FATAL: [Exit; 2] = [Exit::Storage, Exit::Directory];

/// Whether a node must not be started again after this failure.
pub(super) fn is_fatal(failure: &Failure) -> bool {
    FATAL.contains(&failure.exit)
}

/// Replaces this process by the idle one. If the system does not allow that, this one idles, and may keep the files that it has open.
pub(super) async fn replace(failure: Failure, stop: StopSignals) -> Failure {
    crate::stderr::flush();
    let (code, why) = (failure.exit.code().to_string(), failure.message.replace('\0', " "));
    // The first gives the process its usual name. The second still exists after an upgrade has replaced the file.
    for program in std::env::current_exe().into_iter().chain(["/proc/self/exe".into()]) {
        let error = Command::new(&program).args([HELD, &code, &why]).exec();
        notice(&format!("tercet: {} cannot be executed: {error}", program.display()));
    }
    idle(&failure, stop).await;
    failure
}

/// The failure that this process was executed to hold. None: it is an ordinary one.
pub(super) fn held() -> Option<Failure> {
    let words: Vec<_> = std::env::args_os().skip(1).take(4).collect();
    let [first, code, why] = words.as_slice() else { return None };
    let exit = FATAL.into_iter().find(|exit| first == HELD && *code == *exit.code().to_string())?;
    Some(Failure::new(exit, why.to_string_lossy()))
}

/// The whole life of the idle process. It ends with the code that it has held back.
pub(super) fn run(failure: &Failure) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    let idled = runtime.map(|runtime| {
        runtime.block_on(async {
            idle(failure, StopSignals::new()?).await;
            Ok::<(), Failure>(())
        })
    });
    if !matches!(idled, Ok(Ok(()))) {
        report_failure(failure);
    }
    crate::stderr::flush();
    failure.exit.into()
}

async fn idle(failure: &Failure, mut stop: StopSignals) {
    report_failure(failure);
    let code = failure.exit.code();
    notice(&format!("tercet: holding instead of exiting with {code}, until SIGTERM (--hold-after-fatal)"));
    let signal = stop.wait().await;
    notice(&format!("tercet: {signal}, exiting with {code}"));
}
