//! The tests of whole nodes and clusters, as one program: linking one takes as long as linking any.

mod answers;
mod clocks;
mod cluster;
mod compat;
mod days;
mod fuzz;
mod golden;
mod identity;
mod input;
mod leadership;
mod level;
mod logging;
mod membership;
mod migrate;
mod ownership;
mod placement;
mod quorum;
mod raft_conformance;
mod refusals;
mod repair;
mod security;
mod stopping;
mod streams;
mod support;
mod takeover;
mod topology;
