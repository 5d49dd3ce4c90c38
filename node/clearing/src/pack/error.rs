//! Why a pack is not made, or its signatures are not accepted.

use std::io;
use std::path::PathBuf;

use tercet_proto::canonical::{BusinessDate, Hash};
use tercet_proto::client::ClientError;

use super::format::PackError;
use crate::failure::Failure;
use crate::signing::SigningError;
use crate::text::{hex, printable};

/// What has stopped the work on a pack's folder.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster has refused a read, cannot be reached, or has sent something faulty.
    #[error("{0}")]
    Cluster(Failure),
    #[error("{date} is not sealed{}", if *is_local { " as far as this node knows" } else { "" })]
    NotSealed { journal: String, date: String, is_local: bool },
    #[error(transparent)]
    File(#[from] PackError),
    /// The sources are fetched, but cannot be checked or do not give the day hash.
    #[error(transparent)]
    Unchecked(PackError),
    #[error(transparent)]
    Signing(#[from] SigningError),
    #[error("{}: {error}", folder.display())]
    Io { folder: PathBuf, error: io::Error },
    #[error("{}: another run is making a pack there", .0.display())]
    Busy(PathBuf),
    #[error("a pack needs a folder of its own, other than the current one")]
    CurrentDirectory,
    /// The folder that is to be replaced cannot be listed.
    #[error("{}: {error}", folder.display())]
    Unlisted { folder: PathBuf, error: io::Error },
    #[error("{}: {} is no part of a pack", folder.display(), printable(name))]
    ForeignFile { folder: PathBuf, name: String },
    #[error("{}: {occupant}", folder.display())]
    Occupied { folder: PathBuf, occupant: Occupant },
}

/// Why the pack in a folder must not be replaced.
#[derive(Debug, thiserror::Error)]
pub enum Occupant {
    #[error("it has the pack of another journal")]
    OtherJournal,
    #[error(
        "it has a pack of the same date with the day hash {}, so of another history, which this cluster cannot make again",
        hex(day_hash)
    )]
    OtherHistory { day_hash: Hash },
    /// It is signed, and the new pack is not.
    #[error("the banks' folders in {} would stay those of {date}", signatures.display())]
    Signed { signatures: PathBuf, date: BusinessDate },
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Cluster(failure)
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        Self::Cluster(error.into())
    }
}
