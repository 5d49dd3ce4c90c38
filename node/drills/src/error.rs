//! Why a drill cannot begin, or its report is not kept.

use std::io;
use std::path::PathBuf;

use tercet_proto::client::ClientError;

/// A failure of the drill's own work. A drill that is aborted or misses a target has a report instead.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster has refused a call, or cannot be reached.
    #[error(transparent)]
    Cluster(#[from] ClientError),
    #[error("{}: {error}", path.display())]
    UnreadablePlan { path: PathBuf, error: io::Error },
    #[error("{}: {why}", path.display())]
    InvalidPlan { path: PathBuf, why: String },
    #[error("{0}")]
    InvalidStep(String),
    #[error("probe: journal {0} holds payments; name one that is only for drills")]
    ProbeHoldsPayments(String),
    /// The probe's task has ended without a result.
    #[error(transparent)]
    Probe(#[from] tokio::task::JoinError),
    #[error("{} holds a report already", .0.display())]
    ReportExists(PathBuf),
    #[error("{}: {error}", path.display())]
    Write { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The bytes that are to be recorded are no report.
    #[error("{0}")]
    NoReport(String),
    /// The cluster has not taken the digest of a report that is written.
    #[error(transparent)]
    NotRecorded(ClientError),
}
