//! A sealed business date as a folder of files, which an auditor verifies offline.
//!
//! | module | purpose |
//! |---|---|
//! | `format` | the files and their bytes |
//! | `sources`, `holds` | check the files that are hashed |
//! | `derived`, `output` | write the other files, or compare them |
//! | `folder` | lists a pack, and puts a new one into place |
//! | `signed` | the signatures beside a pack |
//! | `make`, `verify` | make a pack from the cluster, and check one offline |

mod derived;
mod error;
mod folder;
mod format;
mod holds;
mod make;
mod output;
mod signed;
mod sources;
mod verify;

pub use derived::{ShowProgress, Stage};
pub use error::{Error, Occupant};
pub use format::{PackError, SealFile};
pub use make::{Made, Request, make};
pub use signed::{check_signatures, check_subjects};
pub use sources::Day;
pub use verify::{check, check_expected, check_follows, check_proof, is_pack};

#[cfg(test)]
mod tests;
