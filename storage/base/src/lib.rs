//! Small jobs that all of Tercet's crates share. This is no interface for other programs.

pub mod clock;
pub mod durable;
pub mod duration;
pub mod hex;
pub mod input;
pub mod utc;
