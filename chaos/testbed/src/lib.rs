//! Code that the chaos harness and the benchmarks share: finding and starting the program under test, processes that end with their parent,
//! the network between them, their certificates and metrics, the ownership of output files, and a naive model of the ledger.

pub mod child;
#[allow(missing_docs)]
pub mod launcher;
pub mod metrics;
pub mod oracle;
pub mod owned;
pub mod pki;
#[allow(missing_docs)]
pub mod processes;
pub mod program;
pub mod proxy;
