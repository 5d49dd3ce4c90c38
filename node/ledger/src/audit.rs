//! The names in the journal `_audit`, for those who write it and those who read it.

/// The journal's name.
pub const JOURNAL: &str = "_audit";
/// What the key of an outcome adds to the key of its intent.
pub const END: &str = "/end";
