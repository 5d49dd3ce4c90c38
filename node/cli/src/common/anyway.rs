//! The flags with which an operator overrides a doubt.

use clap::Args;
use tercet_clearing::overrides::{Doubt, Overrides};

use crate::common::exit::Failure;

const REASON_BYTES_MAX: usize = 1_000;

#[derive(Debug, Args)]
pub(crate) struct AnywayArgs {
    /// Goes on in spite of this doubt, which the refusal names; may be given several times. Without =DOUBT: in spite of all, which a
    /// production journal refuses
    #[arg(long, value_name = "DOUBT", num_args = 0..=1, require_equals = true, value_delimiter = ',', value_parser = parse_doubt)]
    anyway: Option<Vec<Doubt>>,
    /// Why the doubt is overridden. A production journal records it, with your name
    #[arg(long, value_name = "TEXT", requires = "anyway", value_parser = parse_reason)]
    reason: Option<String>,
}

impl AnywayArgs {
    pub(crate) fn given(&self) -> Result<Overrides, Failure> {
        let Some(doubts) = &self.anyway else { return Ok(Overrides::default()) };
        if !doubts.is_empty() && self.reason.is_none() {
            return Err(Failure::input(
                "--anyway=DOUBT needs --reason TEXT, which says why the step is right",
            ));
        }
        Ok(Overrides {
            all: doubts.is_empty(),
            doubts: doubts.clone(),
            reason: self.reason.clone().unwrap_or_default(),
        })
    }
}

fn parse_doubt(name: &str) -> Result<Doubt, String> {
    Doubt::named(name)
        .ok_or_else(|| format!("the doubts are {}", Doubt::names().collect::<Vec<_>>().join(", ")))
}

fn parse_reason(text: &str) -> Result<String, String> {
    if text.trim().is_empty() || text.len() > REASON_BYTES_MAX {
        return Err(format!("give a reason of 1 to {REASON_BYTES_MAX} bytes"));
    }
    Ok(text.to_owned())
}
