//! `tercet account`: declares accounts, sets their limits, freezes and closes them. Each change is an entry of the journal.
//!
//! Invariant: the account's declaration, or its last change, is not appended again: it is answered with its first receipt. Only a change
//! from before a takeover or a restore is; see [`history`].

mod declare;
mod limits;
mod report;
mod reserving;
mod show;

use clap::{Args, Subcommand};
use rand::RngExt;
use tercet_clearing::Notice;
use tercet_clearing::records::Tie;
use tercet_datadir::data_dir::hex;
use tercet_ledger::conversion::would_get_floor;
use tercet_ledger::floors::{DefaultFloors, needs_floor};
use tercet_proto::canonical::sha256;
use tercet_proto::client::Client;
use tercet_proto::limits::{MAX_PARTICIPANT_BYTES, NO_CEILING, NO_FLOOR};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{AccountRule, Consistency};

use self::declare::{DeclareArgs, declare};
use self::limits::Limits;
use self::report::report;
use self::show::{list, show};
use super::history;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::incomplete::noting_recovery;
use crate::common::once::{self, append, is_key_used};
use crate::common::output::{notify, printable, warn_if_odd};

/// Full name of [`v1::Account`].
const ACCOUNT: &str = "tercet.v1.Account";

/// Verbs of `tercet account`.
#[derive(Debug, Subcommand)]
pub(crate) enum AccountCommand {
    /// Declares an account
    Declare(DeclareArgs),
    /// Declares another name of a participant, such as its member id or a branch, for `tercet import`
    #[command(after_help = "\
Examples:
  tercet account alias 102100099996 --participant ABCDCNBJ --journal interbank

This declares the empty account alias:NAME. Closing that withdraws the alias; it cannot be given to another participant.")]
    Alias(TieArgs),
    /// Lets a sender act for a participant in `tercet import --sender`
    #[command(after_help = "\
Examples:
  tercet account delegate WXYZCNSH --participant ABCDCNBJ --journal interbank

This declares an empty account, whose name begins with delegate:NAME. Closing that withdraws the permission.")]
    Delegate(TieArgs),
    /// Lets only clearing operators post to an account, such as a fund, collateral or the SETTLEMENT account
    #[command(after_help = "\
Examples:
  tercet account reserve fund --journal interbank

This declares an empty account named reserved:ACCOUNT. Closing that ends the reservation. It has no effect without an access table.
SETTLEMENT, TRANSIT and INTERNAL accounts are reserved without it. `tercet account close reserved:ACCOUNT` ends that, too.")]
    Reserve(Which),
    /// Changes an account's limits
    Limit(LimitArgs),
    /// Refuses postings to an account until it is opened again
    Freeze(FreezeArgs),
    /// Opens an account that was frozen or closed
    Open(OneArgs),
    /// Closes an account whose balances are zero
    Close(CloseArgs),
    /// Lists the declared accounts
    List(ListArgs),
    /// Shows one account, with its limits and balances
    Show(ShowArgs),
}

/// The account that a verb is about.
#[derive(Debug, Args)]
pub(crate) struct Which {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The account
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Prints the receipt, or the account, as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet account alias` and `tercet account delegate`.
#[derive(Debug, Args)]
#[command(mut_arg("account", |arg| arg.value_name("ID").help("The BIC, member id or name, as files have it")))]
pub(crate) struct TieArgs {
    #[command(flatten)]
    which: Which,
    /// The participant, which has a POSITION or SETTLEMENT account
    #[arg(long, value_name = "ID")]
    participant: String,
}

/// Arguments of `tercet account limit`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet account limit ABCDCNBJ --journal interbank --currency CNY --cap 500,000.00
  tercet account limit ABCDCNBJ --journal interbank --currency CNY --no-ceiling
  tercet account limit equity --journal interbank --unlimited

Only what is named changes. If the balance is beyond the new limit already, payments that move it back are booked all the same.")]
pub(crate) struct LimitArgs {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    limits: Limits,
    /// Takes back the floor or debit cap. The account then has the floor 0, or none if it is a TRANSIT or SETTLEMENT account
    #[arg(long, conflicts_with_all = ["floor", "cap", "unlimited"], requires = "currency")]
    no_floor: bool,
    /// Removes the ceiling
    #[arg(long, conflicts_with = "ceiling", requires = "currency")]
    no_ceiling: bool,
}

/// Arguments of `tercet account freeze`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet account freeze ABCDCNBJ --journal interbank
  tercet account freeze ABCDCNBJ --journal interbank --debits")]
pub(crate) struct FreezeArgs {
    #[command(flatten)]
    which: Which,
    /// Only debits are refused
    #[arg(long)]
    debits: bool,
    /// Only credits are refused
    #[arg(long, conflicts_with = "debits")]
    credits: bool,
}

/// Arguments of `tercet account open`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet account open ABCDCNBJ --journal interbank")]
pub(crate) struct OneArgs {
    #[command(flatten)]
    which: Which,
}

/// Arguments of `tercet account close`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet account close ABCDCNBJ --journal interbank")]
pub(crate) struct CloseArgs {
    #[command(flatten)]
    which: Which,
}

/// Arguments of `tercet account show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet account show ABCDCNBJ --journal interbank")]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    which: Which,
}

/// Arguments of `tercet account list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet account list --journal interbank
  tercet account list --journal interbank --participant ABCDCNBJ --json")]
pub(crate) struct ListArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// Only accounts of this participant
    #[arg(long, value_name = "ID")]
    participant: Option<String>,
    /// Prints one JSON object a line
    #[arg(long)]
    json: bool,
}

/// Runs a verb of `tercet account`.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn account(command: AccountCommand) -> Result<(), Failure> {
    let status = |status: Status| AccountRule { status: status.into(), ..AccountRule::default() };
    let (which, rule) = match command {
        AccountCommand::List(args) => {
            return noting_recovery(args.endpoint.connect()?, |client| list(client, args)).await;
        }
        AccountCommand::Show(args) => {
            return noting_recovery(args.which.endpoint.connect()?, |client| show(client, args.which)).await;
        }
        AccountCommand::Declare(args) => return declare(args).await,
        AccountCommand::Alias(args) => tie(Tie::Alias, args).await?,
        AccountCommand::Delegate(args) => tie(Tie::Delegate, args).await?,
        AccountCommand::Reserve(which) => reserving::reserve(which).await?,
        AccountCommand::Limit(args) => return limit(args).await,
        AccountCommand::Freeze(args) if args.debits => (args.which, status(Status::NoDebit)),
        AccountCommand::Freeze(args) if args.credits => (args.which, status(Status::NoCredit)),
        AccountCommand::Freeze(args) => (args.which, status(Status::Frozen)),
        AccountCommand::Open(args) => (args.which, status(Status::Open)),
        AccountCommand::Close(args) => reserving::close(args.which).await?,
    };
    let client = which.endpoint.connect()?;
    let journal = client.get_journal(&which.journal, Consistency::Linearizable).await?;
    let (history, wanted, declares) =
        (history::tag(&client).await, rule.status(), rule.role() != Role::Unspecified);
    let mut receipt = change((&client, &journal), &which, rule, &history).await?;
    // A declaration cannot be repeated, but the status that it has set can.
    if declares && !receipt.key.ends_with(&history) {
        let account = client.account(&which.journal, &which.account).await?;
        if account.rule.is_some_and(|rule| rule.status() == wanted) {
            receipt = change((&client, &journal), &which, status(wanted), &history).await?;
        }
    }
    report((&client, &journal), &which, &receipt).await
}

/// Appends a declaration or a change, unless it is there already.
async fn change(
    (client, journal): (&Client, &v1::Journal),
    which: &Which,
    rule: AccountRule,
    history: &str,
) -> Result<v1::Receipt, Failure> {
    warn_if_odd(&which.account);
    let entry = entry(journal, which, random_key() + history, rule);
    // Nothing that cannot be read may keep anybody from freezing an account.
    if let Some(receipt) = earlier_receipt(client, which, &entry, history).await.unwrap_or_default() {
        return Ok(receipt);
    }
    match append(client, &which.journal, with_floors(entry.clone(), journal)).await {
        // Somebody else may have just declared the same.
        Err(error) if error.refusal().is_some_and(|refusal| refusal.reason == Reason::AccountConflict) => {
            Ok(earlier_receipt(client, which, &entry, history).await?.ok_or(error)?)
        }
        answer => Ok(answer?),
    }
}

/// Writes into a declaration the floors 0 that a journal which is not converted would not give the account.
fn with_floors(mut entry: v1::Entry, journal: &v1::Journal) -> v1::Entry {
    if let Some(Body::Account(rule)) = &mut entry.body
        && let (name, role, participant) = (&rule.account, rule.role(), &rule.participant)
        && role != Role::Unspecified
        && would_get_floor(journal.production, name, role, participant)
        && DefaultFloors::of_journal(journal) != DefaultFloors::All
    {
        for v1::Currency { code, .. } in &journal.currencies {
            match rule.limits.iter_mut().find(|limit| limit.currency == *code) {
                Some(limit) => limit.floor = limit.floor.or(Some(0)),
                None => rule.limits.push(v1::Limit { currency: code.clone(), floor: Some(0), ceiling: None }),
            }
        }
    }
    entry
}

/// The account that ties a name to a participant. That is for good, so a mistyped participant is refused.
async fn tie(tie: Tie, args: TieArgs) -> Result<(Which, AccountRule), Failure> {
    let TieArgs { mut which, participant } = args;
    let (client, name) = (which.endpoint.connect()?, std::mem::take(&mut which.account));
    if !(1..=MAX_PARTICIPANT_BYTES).contains(&name.len()) || name == participant {
        return Err(Failure::input(format!(
            "a name of 1 to {MAX_PARTICIPANT_BYTES} bytes is needed that is not the participant's"
        )));
    }
    let accounts = client.accounts(&which.journal, None).await?;
    let rules = || accounts.iter().filter_map(|account| account.rule.as_ref());
    let has = |name: &str, role| rules().any(|rule| rule.participant == name && rule.role() == role);
    if !has(&participant, Role::Position) && !has(&participant, Role::Settlement) {
        return Err(Failure::input(format!(
            "--participant {} has no POSITION or SETTLEMENT account",
            printable(&participant)
        )));
    }
    if let Some(rule) = rules().find(|rule| Tie::of(rule) == Some((Tie::Alias, participant.as_str()))) {
        return Err(Failure::input(format!(
            "--participant {} is an alias of {}",
            printable(&participant),
            printable(&rule.participant)
        )));
    }
    if tie == Tie::Alias && has(&name, Role::Position) {
        notify(
            Notice::AliasHasAccount,
            &format!(
                "{} has a POSITION account. What is booked on it is returned and settled there; new payments do not use it",
                printable(&name)
            ),
        );
    }
    which.account = tie.account(&name, &participant);
    let (role, status) = (Role::Internal.into(), Status::Frozen.into());
    Ok((which, AccountRule { participant, role, status, ..AccountRule::default() }))
}

/// The receipt of the entry that says the same as this one: the account's declaration, or its last change if this history has made it.
async fn earlier_receipt(
    client: &Client,
    which: &Which,
    entry: &v1::Entry,
    history: &str,
) -> Result<Option<v1::Receipt>, Failure> {
    let account = match client.account(&which.journal, &which.account).await {
        Ok(account) => account,
        Err(error) if error.refusal().is_some_and(|refusal| refusal.reason == Reason::AccountNotFound) => {
            return Ok(None);
        }
        Err(error) => return Err(error.into()),
    };
    let wanted = meaning(entry);
    let declares = wanted.role() != Role::Unspecified;
    let seq = if declares { account.declared_seq } else { account.changed_seq };
    if seq == 0 {
        return Ok(None);
    }
    let stored = once::get(client, &which.journal, By::Seq(seq)).await?;
    let counts = |earlier: &v1::Entry| {
        (declares || earlier.key.ends_with(history)) && says_the_same(meaning(earlier), &wanted)
    };
    if !stored.entry.as_ref().is_some_and(counts) {
        return Ok(None);
    }
    Ok(Some(once::receipt_of(client, &which.journal, stored).await?))
}

/// Whether an earlier rule is the wanted one. A declaration may have written out the floors 0 that the wanted one leaves to the default.
fn says_the_same(mut earlier: AccountRule, wanted: &AccountRule) -> bool {
    if earlier.role() != Role::Unspecified
        && needs_floor(&earlier.account, earlier.role(), &earlier.participant)
    {
        for limit in earlier.limits.iter_mut().filter(|limit| limit.floor == Some(0)) {
            let is_named = wanted.limits.iter().any(|it| it.currency == limit.currency && it.floor.is_some());
            limit.floor = is_named.then_some(0);
        }
        earlier.limits.retain(|limit| limit.floor.is_some() || limit.ceiling.is_some());
    }
    earlier == *wanted
}

/// The rule of an ACCOUNT entry, with the defaults of a declaration written out.
fn meaning(entry: &v1::Entry) -> AccountRule {
    let Some(Body::Account(rule)) = &entry.body else { return AccountRule::default() };
    let mut rule = (**rule).clone();
    if rule.role() != Role::Unspecified {
        rule.limits.retain(|limit| limit.floor.is_some() || limit.ceiling.is_some());
        if rule.normal_side() == Side::Unspecified {
            rule.set_normal_side(Side::Credit);
        }
        if rule.status() == Status::Unspecified {
            rule.set_status(Status::Open);
        }
    }
    rule
}

/// Changes the limits that are named.
///
/// In a journal that is not converted, an entry replaces both limits of a currency, so the one that stays is read first. The entry's key names the state that was read. Of two
/// commands that have read the same state, the journal takes one. The other reads again, and does not bring back an old limit. Changes
/// under other keys are not noticed if they come between reading and writing.
async fn limit(args: LimitArgs) -> Result<(), Failure> {
    let LimitArgs { which, limits, no_floor, no_ceiling } = args;
    if limits.is_empty() && !no_floor && !no_ceiling {
        return Err(Failure::input(
            "nothing to change: name --unlimited, or --currency with --cap, --floor, --ceiling, --no-floor or --no-ceiling",
        ));
    }
    let client = which.endpoint.connect()?;
    let journal = client.get_journal(&which.journal, Consistency::Linearizable).await?;
    let wanted = limits.read(&journal)?;
    warn_if_odd(&which.account);
    let (history, mut tried) = (history::tag(&client).await, None);
    loop {
        let account = client.account(&which.journal, &which.account).await?;
        let known = account.rule.unwrap_or_default();
        let has_floor = needs_floor(&known.account, known.role(), &known.participant);
        let default_floor = no_floor.then_some(if has_floor { 0 } else { NO_FLOOR });
        let limits = wanted.iter().map(|wanted| {
            let (floor, ceiling) = (wanted.floor.or(default_floor), wanted.ceiling);
            let (floor, ceiling) = if journal.all_rules_from > 0 {
                (floor, ceiling.or(no_ceiling.then_some(NO_CEILING)))
            } else {
                let kept = known.limits.iter().find(|limit| limit.currency == wanted.currency);
                let kept = kept.cloned().unwrap_or_default();
                (floor.or(kept.floor), ceiling.or(kept.ceiling.filter(|_| !no_ceiling)))
            };
            v1::Limit { currency: wanted.currency.clone(), floor, ceiling }
        });
        // If the account has not changed, some other entry has the key. That must not keep anybody from setting a limit.
        let is_taken = tried.replace(account.changed_seq) == Some(account.changed_seq);
        let key = if is_taken { random_key() } else { key_after(&which.account, account.changed_seq) };
        let entry = entry(
            &journal,
            &which,
            key + &history,
            AccountRule { limits: limits.collect(), ..AccountRule::default() },
        );
        if let Ok(Some(receipt)) = earlier_receipt(&client, &which, &entry, &history).await {
            return report((&client, &journal), &which, &receipt).await;
        }
        match append(&client, &which.journal, entry).await {
            Err(error) if !is_taken && is_key_used(&error) => {}
            // The receipt of an older entry: a salvage has appended it again, under another number.
            Ok(receipt) if !is_taken && receipt.seq <= account.changed_seq => {}
            answer => return report((&client, &journal), &which, &answer?).await,
        }
    }
}

fn key_after(account: &str, changed_seq: u64) -> String {
    // The name itself may be as long as a key can be.
    format!("limit-{}-after-{changed_seq}", hex(&sha256(account.as_bytes())[..8]))
}

/// Each change is one of its own: freezing an account again later must have an effect.
fn random_key() -> String {
    format!("account-{:032x}", rand::rng().random::<u128>())
}

/// The entry that declares or changes an account.
fn entry(journal: &v1::Journal, which: &Which, key: String, rule: AccountRule) -> v1::Entry {
    v1::Entry {
        key,
        kind: Kind::Account.into(),
        business_date: journal.business_date.clone(),
        body: Some(Body::Account(Box::new(AccountRule { account: which.account.clone(), ..rule }))),
        ..v1::Entry::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_declaration_has_its_floors_before_the_conversion_and_can_be_repeated() {
        let currencies = ["CNY", "USD"].map(|code| v1::Currency { code: code.into(), digits: Some(2) });
        let declaration = |role: Role, floor| {
            let limits = vec![v1::Limit { currency: "CNY".into(), floor, ceiling: None }];
            let rule = AccountRule { account: "a".into(), role: role.into(), limits, ..Default::default() };
            v1::Entry { body: Some(Body::Account(Box::new(rule))), ..Default::default() }
        };
        for (all_rules_from, role, floor, expected) in [
            (0, Role::Internal, None, &[Some(0), Some(0)][..]),
            (0, Role::Position, Some(-5), &[Some(-5), Some(0)]),
            (0, Role::Transit, None, &[]),
            (1, Role::Internal, None, &[]),
        ] {
            let journal =
                v1::Journal { all_rules_from, currencies: currencies.to_vec(), ..Default::default() };
            let typed = declaration(role, floor);
            let sent = meaning(&with_floors(typed.clone(), &journal));
            assert_eq!(Vec::from_iter(sent.limits.iter().map(|limit| limit.floor)), expected, "{role:?}");
            assert!(says_the_same(sent.clone(), &meaning(&typed)), "{role:?}");
            assert!(!says_the_same(sent, &meaning(&declaration(role, Some(-6)))), "{role:?}");
        }
    }
}
