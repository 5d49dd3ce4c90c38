//! `tercet account declare`.

use clap::{Args, ValueEnum};
use tercet_clearing::overrides::{Doubt, Finding};
use tercet_clearing::records::fee_marking;
use tercet_proto::text::quote;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{AccountRule, Consistency};

use super::limits::Limits;
use super::report::report;
use super::reserving::declared;
use super::{Which, change};
use crate::common::anyway::AnywayArgs;
use crate::common::exit::Failure;
use crate::common::output::warn_if_odd;
use crate::journals::doubts::ensure_overridden;
use crate::journals::likely;

/// A role as the command line writes it.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum RoleArg {
    /// A bank's account. Its balance is what its participant owes or gets, and settlement empties it
    Position,
    /// A customer's wallet, which is never settled. A writer may declare it
    Customer,
    /// Settles positions. It has no floor
    Settlement,
    /// For money on its way, such as a deposit. It has no floor. With --participant: the pool of that participant's wallets
    Transit,
    /// Any other, such as a fund
    Internal,
}

impl From<RoleArg> for Role {
    fn from(role: RoleArg) -> Self {
        match role {
            RoleArg::Position => Self::Position,
            RoleArg::Customer => Self::Customer,
            RoleArg::Settlement => Self::Settlement,
            RoleArg::Transit => Self::Transit,
            RoleArg::Internal => Self::Internal,
        }
    }
}

/// Arguments of `tercet account declare`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet account declare ABCDCNBJ --journal interbank --role position --participant ABCDCNBJ --currency CNY --cap 1,000,000.00
  tercet account declare wallet-17 --journal interbank --role customer
  tercet account declare equity --journal interbank --role internal --unlimited
  tercet account declare SWITCH --journal interbank --role position --participant SWITCH --fees

An account has the floor 0 in every currency in which no other is set, unless it is a TRANSIT or SETTLEMENT account.
--fees also declares the empty account tercet-fees:ACCOUNT. To mark an existing account, run `tercet account declare ACCOUNT --fees`.")]
pub(crate) struct DeclareArgs {
    #[command(flatten)]
    which: Which,
    /// The BIC or member id of the account's participant
    #[arg(long, value_name = "ID")]
    participant: Option<String>,
    /// What the account is for; never changes. A new account needs it
    #[arg(long, value_enum)]
    role: Option<RoleArg>,
    /// It is an account whose balance is usually a debit. It still needs --cap or --unlimited to have one
    #[arg(long)]
    debit: bool,
    /// It collects fees, so a credit to it never makes its participant a payee; never changes
    #[arg(long)]
    fees: bool,
    #[command(flatten)]
    limits: Limits,
    #[command(flatten)]
    anyway: AnywayArgs,
}

pub(super) async fn declare(args: DeclareArgs) -> Result<(), Failure> {
    let DeclareArgs { mut which, participant, role, debit, fees, limits, anyway } = args;
    let overrides = anyway.given()?;
    let client = which.endpoint.connect()?;
    let journal = client.get_journal(&which.journal, Consistency::Linearizable).await?;
    let limits = limits.read(&journal)?;
    let mut receipt = None;
    // Alone, --fees marks an account that exists.
    if fees && role.is_none() && participant.is_none() && !debit && limits.is_empty() {
        client.account(&which.journal, &which.account).await?;
    } else {
        let known = declared(&client, &which.journal, &which.account).await?.and_then(|it| it.rule);
        let role = role.map(Role::from).or(known.as_ref().map(AccountRule::role)).ok_or_else(|| {
            Failure::input(
                "a new account needs --role, which never changes: position for a bank, customer for a wallet, settlement, transit or internal",
            )
        })?;
        // The ids of wallets may well differ only in their case.
        if known.is_none()
            && role != Role::Customer
            // The node refuses a name with outer blanks, and says why.
            && which.account.trim() == which.account
            && let Some(other) = likely::respelt(&client, &which.journal, &which.account).await?
        {
            ensure_overridden(&client, &journal, &overrides, &[similar(&which.account, &other)]).await?;
        }
        warn_if_odd(participant.as_deref().unwrap_or_default());
        let rule = AccountRule {
            role: role.into(),
            normal_side: if debit { Side::Debit } else { Side::Credit }.into(),
            participant: participant.unwrap_or_default(),
            limits,
            ..AccountRule::default()
        };
        receipt = Some(change((&client, &journal), &which, rule, "").await?);
    }
    if fees {
        let marking = fee_marking(&which.account);
        let account = std::mem::replace(&mut which.account, marking);
        let rule = AccountRule {
            role: Role::Internal.into(),
            status: Status::Frozen.into(),
            ..AccountRule::default()
        };
        let marked = change((&client, &journal), &which, rule, "").await;
        which.account = account;
        let marked = marked.map_err(|failure| {
            failure.while_doing("the account exists, but without --fees; repeat the command")
        })?;
        receipt.get_or_insert(marked);
    }
    report((&client, &journal), &which, &receipt.unwrap_or_default()).await
}

fn similar(account: &str, other: &str) -> Finding {
    Finding {
        doubt: Doubt::SimilarAccount,
        subject: format!("the declaration of {account}"),
        message: format!(
            "{} exists; {} would be another account, and would get the payments that misspell it",
            quote(other),
            quote(account)
        ),
    }
}
