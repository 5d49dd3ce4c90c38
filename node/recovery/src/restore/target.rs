//! How far a restore goes.

/// How far a restore goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// To the end of the point.
    End,
    /// Keeps what was recorded at or before this time, in microseconds since 1970.
    Until(i64),
    /// Keeps this entry, and what was recorded before it.
    Through(Through),
}

/// An entry. Seq 0 is the journal's creation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Through {
    pub journal: String,
    pub seq: u64,
}
