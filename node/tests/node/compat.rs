//! What released commits stored keeps opening, and what they offered keeps working (docs/compatibility.md).
//!
//! Invariant: everything expected here was recorded from the release itself, in `node/tests/fixtures`.

mod checkpoints;
mod cluster;
mod items;
mod lists;
mod surface;
mod transcript;
