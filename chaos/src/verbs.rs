//! The subcommands of `tercet-chaos`.

pub(crate) mod check;
pub(crate) mod clients;
pub(crate) mod run;
