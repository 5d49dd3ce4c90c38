//! `tercet pack`: a sealed business date as a folder of files, which an auditor verifies offline.
//!
//! | module | purpose |
//! |---|---|
//! | `format` | the files and their bytes |
//! | `sources`, `holds` | check the files that are hashed |
//! | `derived`, `output` | write the other files, or compare them |
//! | `folder` | lists a pack, and puts a new one into place |
//! | `signed` | the signatures beside a pack |
//! | `verifier` | the note beside a pack that needs a newer verifier |
//! | `make`, `verify` | the verbs |

mod derived;
mod folder;
mod format;
mod holds;
mod make;
mod output;
mod signed;
mod sources;
mod verify;

use clap::Subcommand;

use crate::common::exit::Failure;
use crate::common::output::print;

/// The verifier that shares no code with Tercet. No pack has it: an auditor must not run what the audited party hands her.
const SCRIPT: &str = include_str!("../../verify_day.py");

/// Verbs of `tercet pack`.
#[derive(Debug, Subcommand)]
pub(crate) enum PackCommand {
    /// Writes a sealed date's entries, balances and statements to a folder
    Make(make::MakeArgs),
    /// Checks a pack, an inclusion proof or a signed folder, offline
    Verify(verify::VerifyArgs),
    /// Prints verify_day.py, which checks a pack with nothing but Python
    #[command(after_help = "\
Examples:
  tercet pack script > verify_day.py
  python3 verify_day.py pack/ --expect DAY_HASH")]
    Script,
}

/// Runs a verb of `tercet pack`.
///
/// # Errors
/// Why it has failed. Exit code 5 if a pack is not what it must be.
pub(crate) async fn pack(command: PackCommand) -> Result<(), Failure> {
    match command {
        PackCommand::Make(args) => make::make(args).await,
        PackCommand::Verify(args) => verify::verify(&args),
        PackCommand::Script => print(SCRIPT.trim_end()),
    }
}

#[cfg(test)]
mod tests;
