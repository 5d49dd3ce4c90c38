//! Why a step of clearing has failed.

use std::fmt;
use std::net::SocketAddr;

use tercet_proto::client::ClientError;
use tercet_proto::reason::Outcome;
use tercet_proto::refusal::{CAUSE, Refusal};

/// What a failure means for the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// No node answers, or a file cannot be read or written.
    Failed,
    /// An argument or an input file is wrong.
    Input,
    /// The step is refused, and nothing was done.
    Refused,
    /// It may or may not have been done. Repeating it is safe.
    Unknown,
    /// The journal or a folder contradicts itself.
    Verification,
    /// A part was done.
    InPart,
}

/// A failure with its cause in words.
#[derive(Debug)]
pub struct Failure {
    /// What it means.
    pub kind: FailureKind,
    /// The cause, for people.
    pub message: String,
    /// The refusal behind it, for programs.
    pub refusal: Option<Box<Refusal>>,
}

impl Failure {
    /// A failure without a refusal behind it.
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), refusal: None }
    }

    /// A refusal, of the cluster or on its behalf.
    #[must_use]
    pub fn refused(refusal: Refusal) -> Self {
        let kind = match refusal.reason.outcome() {
            Outcome::Definite => FailureKind::Refused,
            Outcome::Unknown => FailureKind::Unknown,
        };
        Self { kind, message: describe_refusal(&refusal), refusal: Some(Box::new(refusal)) }
    }

    /// A failure of the kind [`FailureKind::Failed`].
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(FailureKind::Failed, message)
    }

    /// A failure of the kind [`FailureKind::Input`].
    pub fn input(message: impl Into<String>) -> Self {
        Self::new(FailureKind::Input, message)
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

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match &error {
            ClientError::Refused(refusal) => Self::refused(refusal.clone()),
            ClientError::Unknown { .. } => Self::new(FailureKind::Unknown, error.to_string()),
            ClientError::InvalidEndpoint { .. } => Self::input(error.to_string()),
            ClientError::Unreachable { message, .. } => {
                // What a client without TLS hears from a node that speaks it.
                let advice = if error.is_tls_mismatch() || message.contains("h2 protocol error") {
                    "if the nodes speak TLS, --certs or TERCET_CERTS name this client's certificates"
                } else if closed_local_port(message).is_some() {
                    "`tercet dev` starts a cluster on this machine, and --endpoint, TERCET_ENDPOINT or a context name other nodes to ask"
                } else {
                    "--endpoint, TERCET_ENDPOINT or a context name the nodes to ask"
                };
                Self::failed(format!("{error}; {advice}"))
            }
            ClientError::Unexpected { .. } => Self::failed(error.to_string()),
        }
    }
}

/// The address on this machine at which nothing listens, if that is why an attempt of the client has failed.
pub fn closed_local_port(why: &str) -> Option<&str> {
    let (before, _) = why.split_once(": cannot connect: Connection refused")?;
    let address = before.rsplit(['/', ' ']).next()?;
    let is_loopback = address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
    (is_loopback || address.starts_with("localhost:")).then_some(address)
}

/// `REASON: field: message (seq 7, key x)`
pub fn describe_refusal(refusal: &Refusal) -> String {
    let mut text = format!("{}: {refusal}", refusal.reason.as_str());
    let facts = refusal.metadata.iter().filter(|(key, _)| *key != CAUSE);
    let facts: Vec<String> = facts.map(|(key, value)| format!("{key} {value}")).collect();
    if !facts.is_empty() && !refusal.metadata.contains_key("doubt") {
        text.push_str(&format!(" ({})", facts.join(", ")));
    }
    if let Some(doubt) = refusal.metadata.get("doubt") {
        text.push_str(if text.ends_with('?') { " If" } else { "; if" });
        text.push_str(&format!(
            " it is meant, an operator can override that with --anyway={doubt} --reason TEXT"
        ));
    }
    // The names in it were chosen by other people, so hidden characters are escaped.
    tercet_proto::text::shown(&text).into_owned()
}
