//! What released commits stored keeps opening, and what the last release offered keeps working (docs/operate/upgrade.md#compatibility).
//!
//! Invariant: everything expected here was recorded from the release itself, in `node/tests/fixtures`.

mod books;
mod checkpoints;
mod cluster;
mod conversion;
mod hard_cases;
mod lists;
mod refusal;
mod surface;
mod transcript;
