//! Makes every flush of a node's log take longer, as on a worn or overloaded disk.
//!
//! strace runs the node, and delays the return of each call that makes data durable. It cannot see into io_uring, so such a cluster uses
//! the portable disk. The program under test knows nothing of this, and may be of any release.
//!
//! Invariant: the node keeps the process id that was started, so signals reach it as they do without strace.

use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The program to start in the node's place.
const PROGRAM: &str = "strace";
/// The portable disk flushes with these calls. It uses `pwritev2` only for synchronous writes.
const FLUSHES: &str = "fdatasync,pwritev2";

/// The command that runs a program with delayed flushes. The program and its arguments follow it.
pub(crate) fn wrapper(delay: Duration) -> Vec<OsString> {
    let (trace, inject) =
        (format!("trace={FLUSHES}"), format!("inject={FLUSHES}:delay_exit={}", delay.as_micros()));
    let options = ["-D", "-f", "--seccomp-bpf", "-qq", "-o", "/dev/null", "-e", &trace, "-e", &inject];
    [PROGRAM].into_iter().chain(options).map(OsString::from).collect()
}

/// The reason why flushes cannot be delayed here; none if they can.
#[must_use]
pub fn why_not() -> Option<String> {
    let tried = Command::new(PROGRAM)
        .args(&wrapper(Duration::from_millis(1))[1..])
        .arg("true")
        .stdin(Stdio::null())
        .output();
    let why = match tried {
        Ok(output) if output.status.success() => return None,
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Some(format!("flushes cannot be delayed here: {PROGRAM}: {why}"))
}
