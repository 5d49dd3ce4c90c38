//! What a salvage is told to do.

use super::selection::Selection;

/// Which histories are read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Scope {
    /// All that need it.
    #[default]
    All,
    /// The one with this id, even if it is closed.
    Only(String),
    /// The one at this position, and the earlier ones that need it.
    Through(usize),
}

impl Scope {
    /// Whether a salvage may choose the closed history at this position by itself.
    pub(super) const fn may_choose(&self, owner: usize) -> bool {
        match self {
            Self::All => true,
            Self::Only(_) => false,
            Self::Through(newest) => owner <= *newest,
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct Order {
    pub scope: Scope,
    /// Whether entries are booked, or only listed.
    pub book: bool,
    /// Whether entries that have to change are booked, too.
    pub rebook: bool,
    /// Patterns for the entries that are booked in spite of a doubt.
    pub accept: Vec<String>,
    /// Patterns for the entries that stay as they are, and why.
    pub leave: Vec<String>,
    pub leave_selected: Vec<Selection>,
    pub reason: String,
    /// Whether the entries that a restore has dropped on purpose are taken, too.
    pub after_target: bool,
    /// The operator states that no node has run since its directory was copied, and that none will.
    pub is_final: bool,
    /// Who makes the statements of this run. With TLS, the cluster takes the name of the certificate instead.
    pub operator: String,
    /// Whether a backup was searched, whatever it held.
    pub has_backup: bool,
}

impl Order {
    pub(super) const fn names_entries(&self) -> bool {
        !(self.accept.is_empty() && self.leave.is_empty() && self.leave_selected.is_empty())
    }
}
