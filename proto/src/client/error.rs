//! The errors of a call.

use tonic::Code;

use crate::refusal::Refusal;
use crate::tls::Mismatch;

/// Why a call has failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ClientError {
    /// The cluster refused the request: it has had no effect and will have none.
    #[error("{}: {}", .0.reason, .0)]
    Refused(Refusal),
    /// The request may or may not have taken effect. Receipts for the same request resolve this, and so does
    /// [`Client::settle_outcome`](super::Client::settle_outcome).
    #[error("outcome unknown after {attempts} attempts: {message}")]
    Unknown {
        /// The last error.
        message: String,
        /// The number of attempts.
        attempts: u32,
    },
    /// No node could be reached, or none answered a read. The request has had no effect.
    #[error("no node answered in {attempts} attempts: {message}")]
    Unreachable {
        /// The last error.
        message: String,
        /// The number of attempts.
        attempts: u32,
    },
    /// The server is not a Tercet node of this version: it sent a gRPC code without a reason that this version knows, or an answer
    /// that breaks a guarantee. Only for calls that read.
    #[error("unexpected answer of {endpoint}: {code:?}: {message}")]
    Unexpected {
        /// The endpoint that answered.
        endpoint: String,
        /// The gRPC code.
        code: Code,
        /// Its message.
        message: String,
    },
    /// The endpoint is invalid.
    #[error("endpoint {endpoint:?}: {message}")]
    InvalidEndpoint {
        /// The endpoint as given.
        endpoint: String,
        /// What is wrong with it.
        message: String,
    },
}

impl ClientError {
    /// Whether the request is known to have had no effect.
    pub fn is_definite(&self) -> bool {
        match self {
            Self::Refused(_) | Self::Unreachable { .. } | Self::InvalidEndpoint { .. } => true,
            Self::Unknown { .. } | Self::Unexpected { .. } => false,
        }
    }

    /// Whether no node was reached because only one side speaks TLS.
    pub fn is_tls_mismatch(&self) -> bool {
        let Self::Unreachable { message, .. } = self else { return false };
        [Mismatch::NoCertificates, Mismatch::NoTls].iter().any(|why| message.contains(&why.to_string()))
    }

    /// The refusal, if it is one.
    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }
}
