//! Reads files into parts and their transactions. It asks the cluster only for waivers.
//!
//! Result: a [`Part`](input::Part) for each message or table, with its [`Instruction`](input::Instruction)s.
//!
//! | module | purpose |
//! |---|---|
//! | `files`, `complete`, `input` | which files are read, whether they are whole, and what they hold |
//! | `columns` | the other columns of a table |
//! | `doubts` | what holds a file back, and its waivers |
//! | `route` | who pays whom, and what is never booked |

pub(super) mod columns;
mod complete;
pub(super) mod doubts;
pub(super) mod files;
pub(super) mod input;
pub(super) mod route;
