//! The verbs of a clearing day: files, sessions, settlement and what auditors get.

pub(crate) mod calendar;
pub(crate) mod day;
pub(crate) mod deliver;
mod ends;
pub(crate) mod geo;
pub(crate) mod hashed;
pub(crate) mod house;
pub(crate) mod import;
pub(crate) mod inclusion;
pub(crate) mod pack;
pub mod positions;
pub(crate) mod prove;
pub(crate) mod reconcile;
mod schedule;
pub mod settle;
pub(crate) mod signing;
pub(crate) mod statement;
pub(crate) mod table_args;
