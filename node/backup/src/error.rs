//! Why work on a backup has failed, and what can be wrong with an object.

use std::fmt;

/// The result of work on a backup.
pub(crate) type Result<T> = std::result::Result<T, BackupError>;

/// Why work on a backup has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// A URL or a setting is wrong, or names nothing.
    #[error("{0}")]
    Input(String),
    /// None of the given keys opens the backup.
    #[error("{0}")]
    WrongKey(String),
    /// An object is missing or damaged.
    #[error("{0}")]
    Damaged(Damage),
    /// The store has failed. That says nothing about its objects, and may pass.
    #[error("{0}")]
    Store(String),
    /// The cluster could not be read. That may pass.
    #[error("{0}")]
    Source(String),
    /// The cluster may not be read, or its history does not continue that of the backup.
    #[error("{0}")]
    Refused(String),
}

/// What is wrong with an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The store does not have it.
    Missing,
    /// Its bytes are not those that were written under this name.
    Corrupt,
}

impl Fault {
    /// One word for programs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Corrupt => "damaged",
        }
    }
}

/// An object that is missing or damaged.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Damage {
    /// Its name below the store's URL, which begins with the cluster's id.
    pub object: String,
    /// What is wrong with it.
    pub fault: Fault,
    /// How that has shown. It may be empty.
    pub why: String,
}

impl Damage {
    pub(crate) fn missing(object: impl Into<String>) -> Self {
        Self { object: object.into(), fault: Fault::Missing, why: String::new() }
    }

    pub(crate) fn corrupt(object: impl Into<String>, why: impl ToString) -> Self {
        Self { object: object.into(), fault: Fault::Corrupt, why: why.to_string() }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} is {}", self.object, self.fault.name())?;
        if self.why.is_empty() { Ok(()) } else { write!(out, ": {}", self.why) }
    }
}

impl From<Damage> for BackupError {
    fn from(damage: Damage) -> Self {
        Self::Damaged(damage)
    }
}

/// Separates damage, which is a finding, from the errors that end the work.
pub(crate) fn sift<T>(result: Result<T>) -> Result<std::result::Result<T, Damage>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(BackupError::Damaged(damage)) => Ok(Err(damage)),
        Err(error) => Err(error),
    }
}
