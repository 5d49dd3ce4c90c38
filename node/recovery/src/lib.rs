//! Disaster recovery: the guide says what an operator has to do next, restore makes a new cluster from a backup, and salvage books what
//! a takeover or a restore has left behind.
//! What is public here serves Tercet's own programs, and is no interface for others.
//!
//! The library reaches the cluster through [`control::Control`], old disks through [`salvage::Sources`], and a backup through its store
//! and [`restore::Host`], so the simulation runs the same code as the command line. The only advice given here is what is stored in a
//! report, a plan or a list of entries.
//!
//! Invariant: nothing here prints, opens a file, or reads the wall clock.

#[allow(missing_docs)]
pub mod abandoned;
#[allow(missing_docs)]
pub mod control;
#[allow(missing_docs)]
pub mod error;
#[allow(missing_docs)]
pub mod guide;
#[allow(missing_docs)]
pub mod restore;
#[allow(missing_docs)]
pub mod salvage;
#[allow(missing_docs)]
pub mod salvaged;
