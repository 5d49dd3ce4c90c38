//! The arguments that the verbs of `tercet settle` share.

use std::path::PathBuf;

use clap::Args;
use tercet_clearing::settle::{AfterRestore, Decisions, Order};
use tercet_proto::client::Client;
use tercet_proto::limits::MAX_REFERENCE_CHARS;

use crate::clearing::signing::SignArgs;
use crate::common::anyway::AnywayArgs;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::once::parse_date;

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
    /// Names the clearing house as the InstgAgt of each transfer, as some central banks demand
    #[arg(long, requires = "out")]
    instructing_agent: bool,
    #[command(flatten)]
    pub(super) sign: SignArgs,
    /// Shows what would be done and what is implausible; appends and writes nothing
    #[arg(long, alias = "plan")]
    pub(super) dry_run: bool,
    #[command(flatten)]
    decisions: DecisionArgs,
    /// Prints one JSON object a currency
    #[arg(long)]
    pub(super) json: bool,
}

impl SessionArgs {
    /// A key that cannot sign fails here, before anything is appended.
    pub(super) fn connect(&self) -> Result<Client, Failure> {
        self.sign.load().and_then(|_| self.endpoint.connect())
    }

    pub(super) fn order(&self) -> Order {
        let Self { session, envelope, dry_run, .. } = *self;
        Order {
            journal: self.journal.clone(),
            session,
            envelope,
            names_instructing_agent: self.instructing_agent,
            dry_run,
            decisions: self.decisions.given(),
            ..Order::default()
        }
    }
}

/// What the operator says of records that may be forged.
#[derive(Debug, Args)]
pub(super) struct DecisionArgs {
    /// Trusts the cover, repayment or reversal with this seq, whoever has appended it. The journal records this
    #[arg(long, value_name = "SEQ", value_delimiter = ',')]
    accept_record: Vec<u64>,
    /// Ignores it. The journal records this
    #[arg(long, value_name = "SEQ", value_delimiter = ',')]
    reject_record: Vec<u64>,
}

impl DecisionArgs {
    pub(super) fn given(&self) -> Decisions {
        Decisions { accept: self.accept_record.clone(), reject: self.reject_record.clone() }
    }
}

/// What the operator says of the time before a restore.
#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    /// After a restore: a folder with the session's instructions that the central bank has taken; may be given several times
    #[arg(long, value_name = "DIR")]
    sent: Vec<PathBuf>,
    /// After a restore: the former cluster has sent nothing for this session that the journal lacks
    #[arg(long, conflicts_with = "sent")]
    none_sent: bool,
    /// After a restore: the former cluster has sent nothing for any session after this one (0: for none). It is recorded
    #[arg(long, value_name = "SESSION")]
    last_sent: Option<u32>,
}

impl RestoreArgs {
    pub(super) fn given(&self) -> AfterRestore {
        AfterRestore { sent: self.sent.clone(), none_sent: self.none_sent, last_sent: self.last_sent }
    }
}

/// What `cover` and `repay` both take.
#[derive(Debug, Args)]
pub(super) struct StepArgs {
    #[command(flatten)]
    pub(super) which: SessionArgs,
    /// The currency, if the session has several
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// The folder for the instructions
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The folder for the notices
    #[arg(long, value_name = "DIR")]
    notices: Option<PathBuf>,
    /// The day on which the money moves. Without it: the journal's business date
    #[arg(long, value_name = "DATE", value_parser = parse_date)]
    value_date: Option<String>,
    #[command(flatten)]
    anyway: AnywayArgs,
    #[command(flatten)]
    restore: RestoreArgs,
}

impl StepArgs {
    pub(super) fn order(&self) -> Result<Order, Failure> {
        Ok(Order {
            currencies: self.currency.iter().cloned().collect(),
            instructions: self.out.clone(),
            notices: self.notices.clone(),
            value_date: self.value_date.clone(),
            overrides: self.anyway.given()?,
            after_restore: self.restore.given(),
            ..self.which.order()
        })
    }
}

pub(super) fn parse_reference(text: &str) -> Result<String, String> {
    let fits = !text.trim().is_empty() && text.chars().count() <= MAX_REFERENCE_CHARS;
    if fits && !text.chars().any(char::is_control) {
        return Ok(text.to_owned());
    }
    Err(format!("it is not 1 to {MAX_REFERENCE_CHARS} characters without a control character"))
}
