//! Tells whoever waits for a command why it is still trying.
//!
//! A terminal is told of every lasting failure. Any other reader gets at most one line, and only if nothing listens at the default endpoint:
//! then most likely no cluster has been started yet.

use std::io::IsTerminal as _;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tercet_clearing::Notice;
use tercet_clearing::closed_local_port;
use tercet_proto::client::Client;

use crate::common::output::{notify, printable, reports_as_json};

/// The first node of `tercet dev`.
pub(super) const DEFAULT_ENDPOINT: &str = "127.0.0.1:7201";
/// Long enough for the client to have tried its other endpoints.
const CLOSED_PORT_AFTER: Duration = Duration::from_millis(200);
const FIRST_AFTER: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(5);

/// Who reads standard error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reader {
    Terminal,
    Text,
    Json,
}

/// A call that will be tried again.
struct Retry<'a> {
    failing: Duration,
    left: Duration,
    why: &'a str,
}

impl Retry<'_> {
    /// What to say now, if anything. `since_told` is the age of this process' last such message.
    fn message(&self, reader: Reader, since_told: Option<Duration>) -> Option<String> {
        let seconds = self.left.as_secs() + 1;
        let is_for_reader = |address: &&str| {
            reader == Reader::Terminal || reader == Reader::Text && *address == DEFAULT_ENDPOINT
        };
        if let Some(address) = closed_local_port(self.why).filter(is_for_reader)
            && since_told.is_none()
            && self.failing >= CLOSED_PORT_AFTER
        {
            return Some(format!(
                "nothing listens at {address}. Start a cluster with `tercet dev`, or name one with --endpoint; retrying for up to {seconds} s more"
            ));
        }
        let is_due = self.failing >= FIRST_AFTER && since_told.is_none_or(|age| age >= INTERVAL);
        (reader == Reader::Terminal && is_due)
            .then(|| format!("retrying for up to {seconds} s more: {}", self.why))
    }
}

fn tell_of_retry(failing: Duration, left: Duration, why: &str) {
    static TOLD: Mutex<Option<Instant>> = Mutex::new(None);
    let reader = match (std::io::stderr().is_terminal(), reports_as_json()) {
        (true, _) => Reader::Terminal,
        (false, false) => Reader::Text,
        (false, true) => Reader::Json,
    };
    let mut told = TOLD.lock().unwrap_or_else(PoisonError::into_inner);
    let retry = Retry { failing, left, why };
    if let Some(message) = retry.message(reader, told.map(|at| at.elapsed())) {
        *told = Some(Instant::now());
        notify(Notice::Retrying, &printable(&message));
    }
}

/// Lets a client tell of its retries on standard error.
pub(crate) fn telling_of_retries(client: Client) -> Client {
    client.on_retry(tell_of_retry)
}

#[cfg(test)]
mod tests {
    use super::Reader::{Json, Terminal, Text};
    use super::*;

    #[test]
    fn retries_name_tercet_dev_once_and_only_for_a_closed_local_port() {
        let closed =
            |address: &str| format!("http://{address}: cannot connect: Connection refused (os error 111)");
        let (default, local, remote) = (closed(DEFAULT_ENDPOINT), closed("[::1]:8201"), closed("a1:7201"));
        let cut_short = format!("http://localhost:1: no answer; before that, {}", closed("localhost:1"));
        let leaderless = format!("http://{DEFAULT_ENDPOINT}: NO_LEADER");
        for (why, reader, failing_ms, told_ago_s, expected) in [
            (&default, Terminal, 10, None, None),
            (
                &default,
                Terminal,
                300,
                None,
                Some("nothing listens at 127.0.0.1:7201. Start a cluster with `tercet dev`"),
            ),
            (&default, Terminal, 2_000, Some(2), None),
            (&default, Terminal, 6_000, Some(5), Some("retrying for up to 30 s more: http")),
            (&default, Text, 300, None, Some("nothing listens")),
            (&default, Text, 6_000, Some(5), None),
            (&default, Json, 6_000, None, None),
            (&local, Terminal, 300, None, Some("nothing listens at [::1]:8201.")),
            (&local, Text, 6_000, None, None),
            (&cut_short, Terminal, 300, None, Some("nothing listens at localhost:1.")),
            (&remote, Terminal, 300, None, None),
            (&remote, Terminal, 1_000, None, Some("retrying")),
            (&leaderless, Terminal, 1_000, None, Some("retrying")),
            (&leaderless, Text, 1_000, None, None),
        ] {
            let retry =
                Retry { failing: Duration::from_millis(failing_ms), left: Duration::from_secs(29), why };
            let told = retry.message(reader, told_ago_s.map(Duration::from_secs));
            let fits = told.as_deref().zip(expected).is_some_and(|(told, start)| told.starts_with(start));
            assert!(
                fits || (told.is_none() && expected.is_none()),
                "{why} {reader:?} {failing_ms}: {told:?}"
            );
        }
    }
}
