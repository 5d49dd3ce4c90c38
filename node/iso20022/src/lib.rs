//! The files that clearing reads and writes.

pub mod input;
pub mod message;
pub mod read;
pub mod table;
pub mod text;
pub mod write;
