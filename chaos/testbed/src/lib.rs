//! Code that the chaos harness and the benchmarks share: finding the program under test, processes that end with their parent,
//! the network between them, their certificates, the ownership of output files, and a naive model of the ledger.

pub mod child;
pub mod oracle;
#[doc(hidden)]
pub mod owned;
pub mod pki;
pub mod program;
pub mod proxy;
