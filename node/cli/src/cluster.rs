//! The verbs that show and change a running cluster.

pub mod console;
pub(crate) mod health;
pub(crate) mod init;
pub(crate) mod level;
pub(crate) mod member;
pub(crate) mod policy;
pub mod status;
pub(crate) mod switchover;
pub(crate) mod topology;
pub(crate) mod transfer;
pub mod verify;
