//! Why a step of a recovery has failed. The caller chooses the advice and the exit code.

use tercet_datadir::salvage::SalvageError;
use tercet_proto::client::ClientError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Cluster(#[from] ClientError),
    #[error("{entry}: {cause}")]
    Booking { entry: String, cause: ClientError },
    #[error("marking the salvaged holds of {journal}: {cause}")]
    Marking { journal: String, cause: ClientError },
    /// The run may have booked entries before this error.
    #[error(transparent)]
    Interrupted(Box<Self>),
    #[error(transparent)]
    Replay(#[from] SalvageError),
    #[error("your certificate may not read journal {0}")]
    HiddenJournal(String),
    #[error("no lost entry in these sources is named {0:?}")]
    UnknownEntry(String),
    #[error("several lost histories have the seqs {0:?}")]
    AmbiguousSeqs(String),
    #[error("the journals {} have lost entries of {name:?}", journals.join(", "))]
    AmbiguousFile { name: String, journals: Vec<String> },
    #[error("there is no {0:?}")]
    UnknownHistory(String),
    #[error(
        "the cluster knows of no takeover, and of no restore since level 4, so there is nothing to salvage"
    )]
    NothingAbandoned,
    #[error("the cluster's record of a takeover or restore cannot be read")]
    UnreadableRecord,
    #[error("no node answers at its address in the topology")]
    NoAnswer,
    /// An error of an encoder, or of the caller's own sources or output.
    #[error(transparent)]
    Other(Box<dyn std::error::Error + Send + Sync>),
}

impl Error {
    pub fn other(cause: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Other(Box::new(cause))
    }
}
