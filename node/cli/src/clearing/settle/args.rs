//! The arguments that the verbs of `tercet settle` share.

use std::path::{Path, PathBuf};

use clap::Args;
use tercet_proto::client::Client;
use tercet_proto::limits::MAX_REFERENCE_CHARS;

use super::instructions::Out;
use crate::clearing::signing::SignArgs;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;

/// What all verbs take.
#[derive(Debug, Args)]
pub(super) struct SessionArgs {
    #[command(flatten)]
    pub(super) endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    pub(super) journal: String,
    /// The number of a closed session
    #[arg(value_name = "SESSION", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) session: u32,
    /// Puts a head.001 header before each Document
    #[arg(long, requires = "out")]
    envelope: bool,
    #[command(flatten)]
    pub(super) sign: SignArgs,
    /// Shows what would be done and what is implausible; appends and writes nothing
    #[arg(long, alias = "plan")]
    pub(super) dry_run: bool,
    /// Prints one JSON object a currency
    #[arg(long)]
    pub(super) json: bool,
}

impl SessionArgs {
    /// A key that cannot sign fails here, before anything is appended.
    pub(super) fn connect(&self) -> Result<Client, Failure> {
        self.sign.load().and_then(|_| self.endpoint.connect())
    }

    pub(super) fn out<'a>(&self, folder: Option<&'a PathBuf>) -> Option<Out<'a>> {
        folder.map(|folder| Out { folder: Path::new(folder), envelope: self.envelope })
    }
}

pub(super) fn parse_reference(text: &str) -> Result<String, String> {
    let fits = !text.trim().is_empty() && text.chars().count() <= MAX_REFERENCE_CHARS;
    if fits && !text.chars().any(char::is_control) {
        return Ok(text.to_owned());
    }
    Err(format!("it is not 1 to {MAX_REFERENCE_CHARS} characters without a control character"))
}
