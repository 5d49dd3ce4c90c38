//! What Tercet's programs share, and what `tercet_base` cannot hold because the client library would then link it.
//!
//! | module | purpose |
//! |---|---|
//! | [`stderr`], [`log_filter`] | log output that never blocks a node; which messages it shows |
//! | [`clock`] | the wall clock, which tests can skew |
//! | [`blocking`] | waiting for a lock or a disk without holding up the process |
//! | [`html`] | what reports in HTML share |
//! | [`loopback`] | addresses for clusters on one machine: tests, benchmarks, chaos |

pub mod blocking;
pub mod clock;
pub mod html;
pub mod log_filter;
pub mod loopback;
pub mod stderr;
