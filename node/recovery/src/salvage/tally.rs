//! The result of a booking.

use tercet_proto::v1::salvage_report::Pending;

use super::leave::Lost;

/// What has become of the lost entries.
#[derive(Debug, Default)]
pub struct Tally {
    /// The entries that this run has booked. They count as present, too.
    pub booked: u64,
    pub present: u64,
    /// The keys that this run has used up, of entries that were refused, had timed out, or are left out.
    pub tombstones: u64,
    /// The names of the entries and changes that a person has left out.
    pub left: Vec<String>,
    /// The entries that were to be left out, and that this run has accepted.
    pub(super) accepted: Vec<Lost>,
    /// The entries that need a decision, and those that wait for them.
    pub undecided: Vec<Pending>,
    pub waiting: Vec<Pending>,
    /// The lines of both.
    pub lines: Vec<String>,
    /// The lost journals that this run has created again.
    pub created: Vec<String>,
}
