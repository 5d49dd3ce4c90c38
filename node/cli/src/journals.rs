//! The verbs that make, write and read journals.

pub(crate) mod account;
pub(crate) mod append;
pub mod balance;
mod doubts;
pub(crate) mod entry;
pub(crate) mod export;
pub(crate) mod find;
mod history;
pub(crate) mod hold;
pub mod journal;
mod likely;
pub(crate) mod pay;
pub(crate) mod read;
pub mod reverse;
mod safe;
