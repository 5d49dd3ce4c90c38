//! The cluster under test: real processes ([`process`]), each a child that ends with the harness, with their disks and packets.

pub mod loop_disk;
pub mod packets;
pub mod process;
pub mod slow_flush;
