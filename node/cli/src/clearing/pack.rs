//! `tercet pack`: a sealed business date as a folder of files, which an auditor verifies offline.

mod make;
mod verify;

use clap::Subcommand;
use tercet_clearing::pack::{Error, PackError};

use crate::common::exit::{Exit, Failure};
use crate::common::output::{print, printable};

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

impl From<PackError> for Failure {
    fn from(error: PackError) -> Self {
        let exit = if matches!(error, PackError::Wrong { .. }) { Exit::Verification } else { Exit::Failed };
        Self::new(exit, printable(&error.to_string()))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Cluster(cause) => cause.into(),
            Error::File(cause) => cause.into(),
            Error::Unchecked(cause) => Self::from(cause).while_doing("no pack is made"),
            Error::Signing(cause) => cause.into(),
            Error::Io { .. } | Error::Busy(_) => Self::failed(error.to_string()),
            Error::CurrentDirectory => Self::input(format!("--out: {error}")),
            Error::Unlisted { .. } => Self::input(format!("--out {error}")),
            Error::ForeignFile { .. } => Self::input(format!("--out {error}; name a new or empty folder")),
            Error::Occupied { .. } => Self::input(format!("--out {error}; name another folder")),
            Error::NotSealed { ref journal, ref date, .. } => Self::new(
                Exit::Refused,
                format!("{error}; run `tercet day seal {date} --journal {journal}` first"),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    /// Both verifiers take the digits of a currency that an earlier date has added from ISO 4217.
    #[test]
    fn the_script_knows_the_same_currencies() {
        let table = super::SCRIPT.split_once("ISO_4217 = {").unwrap().1.split_once('}').unwrap().0;
        let (mut in_script, mut digits) = (BTreeMap::new(), 0);
        for word in table
            .split_once('\n')
            .unwrap()
            .1
            .split([' ', '\n', '"', ',', ':'])
            .filter(|word| !word.is_empty())
        {
            match word.parse::<u8>() {
                Ok(number) => digits = number,
                Err(_) => _ = in_script.insert(word.to_owned(), digits),
            }
        }
        let letters = || 'A'..='Z';
        let codes =
            letters().flat_map(|a| letters().flat_map(move |b| letters().map(move |c| format!("{a}{b}{c}"))));
        let of_iso = |code: String| {
            tercet_proto::canonical::CurrencySpec::of_iso(&code).map(|spec| (code, spec.digits))
        };
        assert_eq!(in_script, codes.filter_map(of_iso).collect());
    }
}
