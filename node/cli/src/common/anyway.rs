//! The flags with which an operator overrides a doubt.

use clap::Args;
use tercet_clearing::overrides::{Doubt, Overrides};

use crate::common::exit::Failure;

const REASON_BYTES_MAX: usize = 1_000;

#[derive(Debug, Args)]
pub(crate) struct AnywayArgs {
    /// Goes on in spite of this doubt, which the refusal names; may be given several times
    #[arg(long, value_name = "DOUBT", require_equals = true, value_delimiter = ',', value_parser = parse_doubt)]
    anyway: Vec<Doubt>,
    /// Why the doubt is overridden. The journal records it, with your name
    #[arg(long, value_name = "TEXT", requires = "anyway", value_parser = parse_reason)]
    reason: Option<String>,
}

impl AnywayArgs {
    pub(crate) fn given(&self) -> Result<Overrides, Failure> {
        if !self.anyway.is_empty() && self.reason.is_none() {
            return Err(Failure::input(
                "--anyway=DOUBT needs --reason TEXT, which says why the step is right",
            ));
        }
        Ok(Overrides { doubts: self.anyway.clone(), reason: self.reason.clone().unwrap_or_default() })
    }
}

pub(crate) fn parse_doubt(name: &str) -> Result<Doubt, String> {
    Doubt::named(name)
        .ok_or_else(|| format!("the doubts are {}", Doubt::names().collect::<Vec<_>>().join(", ")))
}

pub(crate) fn parse_reason(text: &str) -> Result<String, String> {
    if text.trim().is_empty() || text.len() > REASON_BYTES_MAX {
        return Err(format!("give a reason of 1 to {REASON_BYTES_MAX} bytes"));
    }
    Ok(text.to_owned())
}
