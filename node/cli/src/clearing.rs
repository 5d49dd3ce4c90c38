//! The verbs of a clearing day: files, sessions, settlement and what auditors get.

pub(crate) mod calendar;
mod clock;
pub(crate) mod day;
pub(crate) mod deliver;
pub(crate) mod import;
pub(crate) mod pack;
pub mod positions;
pub(crate) mod prove;
pub(crate) mod reconcile;
pub mod settle;
pub(crate) mod signing;
pub(crate) mod statement;
pub(crate) mod table_args;
mod terminal;
