//! What every step of a settlement is told, and what it returns.

use std::path::PathBuf;

use tercet_proto::v1;

use crate::overrides::Overrides;

/// A step of one closed session.
#[derive(Debug, Clone, Default)]
pub struct Order {
    pub journal: String,
    pub session: u32,
    /// Empty: those of the session. Only the two stages take several.
    pub currencies: Vec<String>,
    /// The folder for the instructions to the central bank.
    pub instructions: Option<PathBuf>,
    /// The folder for the notices to the banks.
    pub notices: Option<PathBuf>,
    /// Whether messages get a head.001.
    pub envelope: bool,
    /// Whether instructions name the house as their `InstgAgt`.
    pub names_instructing_agent: bool,
    /// The day on which the money moves.
    pub value_date: Option<String>,
    /// The doubts in spite of which it goes on.
    pub overrides: Overrides,
    /// Nothing is appended or written.
    pub dry_run: bool,
    pub after_restore: AfterRestore,
    pub decisions: Decisions,
}

/// What an operator says of records that may be forged, by their seqs.
#[derive(Debug, Clone, Default)]
pub struct Decisions {
    pub accept: Vec<u64>,
    pub reject: Vec<u64>,
}

/// What the operator says of the time before a restore.
#[derive(Debug, Clone, Default)]
pub struct AfterRestore {
    /// Folders with the session's instructions that the central bank has taken.
    pub sent: Vec<PathBuf>,
    /// The former cluster has sent nothing for this session that the journal lacks.
    pub none_sent: bool,
    /// The former cluster has sent nothing for any session after this one.
    pub last_sent: Option<u32>,
}

/// What a cover, a repayment or a correction has done.
#[derive(Debug, Clone)]
pub struct Done {
    pub journal: v1::Journal,
    pub currency: String,
    /// The entry that records the step. 0: nothing is booked.
    pub seq: u64,
    /// Whether it was done before.
    pub replayed: bool,
    /// What is implausible about it.
    pub doubts: Vec<String>,
    /// The files that were written, or in a dry run would be.
    pub instructions: Vec<PathBuf>,
    pub notices: Vec<PathBuf>,
}
