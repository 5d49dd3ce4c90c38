//! How a verb ends: the exit codes of the `tercet` command, and failures with an exit code.
//!
//! Invariant: an exit code never changes its meaning; the table in `tercet --help` describes this enum.

use std::fmt;
use std::process::ExitCode;

use serde_json::json;
use tercet_clearing::FailureKind;
use tercet_datadir::identity::IdentityError;
use tercet_proto::client::ClientError;
use tercet_proto::refusal::Refusal;
use tercet_proto::tls::issue::IssueError;
use tercet_proto::topology::TopologyError;
use tercet_recovery::error::Error as RecoveryError;

use super::advice::advised;

/// The exit codes, for `tercet --help`.
pub const EXIT_CODES_HELP: &str = "\
Exit codes:
  0   done
  1   failed: no node answered, a file could not be read, a port is taken ...
  2   the command line, a topology or an input file is wrong; nothing was sent for the part at fault
  3   refused by the cluster; nothing was done
  4   outcome unknown: it may or may not have been done; running the same again is safe
  5   verification failed: a replica's chain, entries or balances are not what they must be
  6   done in part: the message says what was refused
  70  the node stopped for good, because storage failed, or its whole directory was copied, put back or emptied: look before it is restarted
  78  the data directory is not whole, is another node's or has an older or newer format, or a key or certificate does not fit: starting again
      does not help before somebody has looked
  `tercet health` has the codes of monitoring plugins instead: see its help";

/// The exit code of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The reader has closed standard output. That is not an error, and there is no reader to report to.
    OutputClosed,
    /// Any other failure.
    Failed,
    /// The command line or an input file is wrong.
    Input,
    /// The cluster refused the request.
    Refused,
    /// The outcome is unknown.
    Unknown,
    /// Verification found something wrong.
    Verification,
    /// Something was refused, after or beside what was done.
    InPart,
    /// The node's storage failed.
    Storage,
    /// The node's data directory is damaged or incomplete, belongs to another node, or has another format.
    Directory,
}

impl Exit {
    /// The numeric code.
    pub const fn code(self) -> u8 {
        match self {
            Self::OutputClosed => 0,
            Self::Failed => 1,
            Self::Input => 2,
            Self::Refused => 3,
            Self::Unknown => 4,
            Self::Verification => 5,
            Self::InPart => 6,
            Self::Storage => 70,
            Self::Directory => 78,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// `REASON: field: message (seq 7, key x); advice`
pub fn describe_refusal(refusal: &Refusal) -> String {
    advised(&tercet_clearing::describe_refusal(refusal), refusal)
}

/// Why a verb has failed.
#[derive(Debug)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// The message for the user. It names the cause.
    pub message: String,
    /// The refusal behind it, for programs.
    pub(crate) refusal: Option<Box<Refusal>>,
}

impl Failure {
    /// Makes a failure with this exit code.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), refusal: None }
    }

    /// A refusal, of the cluster or on its behalf.
    pub(crate) fn refused(refusal: Refusal) -> Self {
        tercet_clearing::Failure::refused(refusal).into()
    }

    /// One line of JSON, for a command with `--json`.
    pub fn to_json(&self) -> String {
        let mut error = json!({ "exit_code": self.exit.code(), "message": self.message });
        if let Some(refusal) = &self.refusal {
            error["reason"] = refusal.reason.as_str().into();
            error["field"] = refusal.field.as_str().into();
            error["metadata"] = json!(refusal.metadata);
        }
        json!({ "error": error }).to_string()
    }

    /// Exit code 1.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, message)
    }

    /// Exit code 2.
    pub fn input(message: impl Into<String>) -> Self {
        Self::new(Exit::Input, message)
    }

    /// An input that cannot be read. One that is past its limit is a wrong input.
    pub(crate) fn unreadable(path: &std::path::Path, error: &std::io::Error) -> Self {
        let message = format!("{}: {error}", path.display());
        if tercet_base::input::is_too_large(error) { Self::input(message) } else { Self::failed(message) }
    }

    /// Prefixes the message with the operation that failed.
    pub fn while_doing(mut self, what: impl fmt::Display) -> Self {
        self.message = format!("{what}: {}", self.message);
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<std::io::Error> for Failure {
    /// For errors of standard output. Errors of named files are converted where the name is known.
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            Self::new(Exit::OutputClosed, String::new())
        } else {
            Self::failed(format!("standard output: {error}"))
        }
    }
}

impl From<TopologyError> for Failure {
    fn from(error: TopologyError) -> Self {
        match error {
            TopologyError::Read { ref source, .. } if !tercet_base::input::is_too_large(source) => {
                Self::failed(error.to_string())
            }
            _ => Self::input(error.to_string()),
        }
    }
}

impl From<IssueError> for Failure {
    fn from(error: IssueError) -> Self {
        match error {
            IssueError::Input(why) => Self::input(why),
            IssueError::Failed(why) => Self::failed(why),
        }
    }
}

impl From<IdentityError> for Failure {
    /// For commands that read a data directory offline.
    fn from(error: IdentityError) -> Self {
        let is_refused = error.is_other_format() || error.locked().is_some();
        Self::new(if is_refused { Exit::Directory } else { Exit::Failed }, error.to_string())
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        tercet_clearing::Failure::from(error).into()
    }
}

impl From<tercet_clearing::Failure> for Failure {
    fn from(tercet_clearing::Failure { kind, message, refusal }: tercet_clearing::Failure) -> Self {
        let exit = match kind {
            FailureKind::Failed => Exit::Failed,
            FailureKind::Input => Exit::Input,
            FailureKind::Refused => Exit::Refused,
            FailureKind::Unknown => Exit::Unknown,
            FailureKind::Verification => Exit::Verification,
            FailureKind::InPart => Exit::InPart,
        };
        let message = refusal.as_ref().map(|refusal| advised(&message, refusal)).unwrap_or(message);
        Self { exit, message, refusal }
    }
}

impl std::error::Error for Failure {}

impl From<RecoveryError> for Failure {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Cluster(cause) => cause.into(),
            RecoveryError::Booking { entry, cause } => Self::from(cause).while_doing(entry),
            RecoveryError::Marking { journal, cause } => {
                Self::from(cause).while_doing(format!("marking the salvaged holds of {journal}"))
            }
            RecoveryError::Interrupted(cause) => interrupted((*cause).into()),
            RecoveryError::HiddenJournal(_) | RecoveryError::NothingAbandoned => {
                Self::new(Exit::Refused, error.to_string())
            }
            RecoveryError::UnknownEntry(_) => Self::input(format!(
                "{error}; write JOURNAL:KEY, or for --leave also JOURNAL#FIRST-LAST or a file that was imported. Nothing was booked"
            )),
            RecoveryError::AmbiguousSeqs(_) => Self::input(format!(
                "{error}; name one with --history, or write JOURNAL:KEY. Nothing was booked"
            )),
            RecoveryError::AmbiguousFile { .. } => {
                Self::input(format!("{error}; write JOURNAL=FILE for each that is meant. Nothing was booked"))
            }
            RecoveryError::UnknownHistory(_) => {
                Self::input(format!("--history: {error}; `tercet recovery status` lists them"))
            }
            RecoveryError::NoAnswer => Self::failed(format!("{error}: look at `tercet status`")),
            RecoveryError::Replay(_) | RecoveryError::UnreadableRecord => Self::failed(error.to_string()),
            RecoveryError::Other(cause) => {
                cause.downcast().map_or_else(|cause| Self::failed(cause.to_string()), |own| *own)
            }
        }
    }
}

/// A refusal says that its own request did nothing, which need not hold for the run.
fn interrupted(mut failure: Failure) -> Failure {
    let is_passing = failure
        .refusal
        .as_ref()
        .is_some_and(|refusal| refusal.reason != tercet_proto::reason::Reason::PermissionDenied);
    if failure.exit == Exit::Refused && is_passing {
        failure.exit = Exit::Unknown;
    }
    failure.message.push_str(
        "\nBefore that, this run may have booked entries. Do not pay them by hand: running it again is safe",
    );
    failure
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_proto::reason::Reason;

    #[test]
    fn the_help_lists_every_code() {
        let codes = [
            Exit::OutputClosed,
            Exit::Failed,
            Exit::Input,
            Exit::Refused,
            Exit::Unknown,
            Exit::Verification,
            Exit::InPart,
            Exit::Storage,
            Exit::Directory,
        ];
        let listed: Vec<u8> = EXIT_CODES_HELP
            .lines()
            .skip(1)
            .filter_map(|line| line.split_whitespace().next()?.parse().ok())
            .collect();
        assert_eq!(listed, codes.map(Exit::code));
    }

    #[test]
    fn a_refusal_says_its_reason_its_field_and_its_facts() {
        let refusal = Refusal::new(Reason::KeyConflict, "entries[3].key", "is known with other content")
            .with("seq", "7")
            .with("key", "29401");
        assert_eq!(
            describe_refusal(&refusal),
            "KEY_CONFLICT: entries[3].key: is known with other content (key 29401, seq 7)"
        );
        let failure = Failure::from(ClientError::Refused(refusal));
        assert_eq!(failure.exit, Exit::Refused);
        let told: serde_json::Value = serde_json::from_str(&failure.to_json()).expect("JSON");
        let expected = json!({
            "exit_code": 3, "message": failure.message, "reason": "KEY_CONFLICT", "field": "entries[3].key",
            "metadata": { "key": "29401", "seq": "7" },
        });
        assert_eq!(told, json!({ "error": expected }));
    }

    #[test]
    fn an_unknown_outcome_has_its_own_code() {
        let refusal = Refusal::new(Reason::OutcomeUnknown, "", "the leader was lost");
        assert_eq!(Failure::from(ClientError::Refused(refusal)).exit, Exit::Unknown);
    }

    #[test]
    fn a_closed_pipe_is_no_error() {
        let closed = std::io::Error::from(std::io::ErrorKind::BrokenPipe);
        assert_eq!(Failure::from(closed).exit.code(), 0);
    }
}
