//! Tercet's chaos harness: clients work while faults are injected, and an exact checker judges the answers that they got.
//!
//! | module | about |
//! |---|---|
//! | [`scenario`] | scenario files |
//! | [`blow`] | the faults and their targets |
//! | [`members`] | the nodes and their places |
//! | [`cluster`] | five real processes with a proxy in every link |
//! | [`faults`] | injects faults and undoes them |
//! | [`probe`] | proves that a blackhole is one |
//! | [`workload`] | the clients |
//! | [`history`] | the clients' requests and the answers (`chaos/HISTORY.md`) |
//! | [`checker`] | the verdict, one file per invariant |
//! | [`report`] | the results of a run |
//! | `results` | the directory that they are written to |
//! | [`run`] | runs a scenario from start to verdict |
//! | [`clients`] | the conformance suite for client libraries (`chaos/CLIENTS.md`) |
//! | [`output`] | what the commands print |
//! | [`sim`] | the simulation: the same in one thread, from a seed |
//!
//! The checker and the formats are independent of clusters: histories may come from any program.

pub mod blow;
pub mod checker;
pub mod clients;
pub mod cluster;
pub mod error;
pub mod faults;
pub mod history;
pub mod members;
pub mod namespace;
pub mod output;
pub mod probe;
pub mod report;
pub mod results;
pub mod run;
pub mod scenario;
pub mod sim;
pub mod workload;
