//! What the verbs that work on a journal ask of it.

use clap::Args;
pub(crate) use tercet_clearing::amounts::digits_of;
use tercet_clearing::typed::currency_hint;
use tercet_proto::text::quote;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::{self, Consistency};
pub(crate) use tercet_recovery::control::open_late_session;

use crate::common::exit::Failure;
use crate::common::output::warn_if_odd;

/// Names one entry on the command line.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct EntryName {
    /// The entry's key
    #[arg(value_name = "KEY")]
    named: Option<String>,
    /// The same as KEY
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// The entry's seq
    #[arg(long, value_name = "SEQ", value_parser = clap::value_parser!(u64).range(1..))]
    seq: Option<u64>,
}

impl EntryName {
    /// What a request asks for.
    pub(crate) fn by(self) -> By {
        let key = self.named.or(self.key).inspect(|key| warn_if_odd(key));
        key.map_or(By::Seq(self.seq.unwrap_or_default()), By::Key)
    }
}

/// Parses a 128-bit number from a message.
///
/// # Errors
/// The cluster sent something else.
pub fn minor_units(text: &str) -> Result<i128, Failure> {
    Ok(tercet_clearing::amounts::minor_units(text)?)
}

/// The minor-unit digits of a currency that was named on the command line.
///
/// # Errors
/// Exit code 2: the journal lacks it.
pub(crate) fn digits_of_typed(journal: &v1::Journal, code: &str) -> Result<u32, Failure> {
    let known: Vec<&str> = journal.currencies.iter().map(|currency| currency.code.as_str()).collect();
    if known.contains(&code) {
        return Ok(digits_of(journal, code));
    }
    let (known, hint) = (known.join(", "), currency_hint(code));
    Err(Failure::input(format!("{}: the journal's currencies are {known}{hint}", quote(code))))
}

/// The consistency for a request of these verbs.
pub(crate) const fn consistency(local: bool) -> Consistency {
    if local { Consistency::Local } else { Consistency::Linearizable }
}
