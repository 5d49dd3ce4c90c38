//! What verbs of several folders share: output, exit codes, connecting, arguments and views. It imports none of them.

pub(crate) mod anyway;
pub(crate) mod approvals;
pub(crate) mod books;
pub(crate) mod borrower;
pub(crate) mod catch_up;
pub(crate) mod checks;
pub(crate) mod connect;
pub(crate) mod counterparties;
pub(crate) mod drills;
pub mod exit;
pub(crate) mod frozen;
pub(crate) mod key_args;
pub(crate) mod leadership;
pub(crate) mod listing;
pub(crate) mod meaning;
pub(crate) mod members;
pub(crate) mod moments;
pub mod offload_args;
pub(crate) mod once;
pub mod output;
pub(crate) mod replicas;
pub mod sample;
pub(crate) mod scratch;
pub(crate) mod shell;
pub(crate) mod store_args;
pub(crate) mod views;
