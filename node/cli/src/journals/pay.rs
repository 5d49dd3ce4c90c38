//! `tercet pay`: books one payment between two accounts.
//!
//! Invariants: the entry's key is always the one that was given, so no repetition can pay twice; a payment that has this key and the same
//! postings is answered with its first receipt, although the business date may have changed since; a key is only called taken by another
//! entry after that entry has been read.

use clap::Args;
use tercet_clearing::once::append_as;
use tercet_clearing::typed;
use tercet_proto::canonical::encode_entry;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{self, AccountsRule, Consistency, DurabilityClass};

use crate::common::advice::advised;
use crate::common::books::digits_of_typed;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure, describe_refusal};
use crate::common::once::{self, is_refused_as, parse_date, show};
use crate::common::output::{print, printable, warn_if_odd};
use crate::journals::doubts::ensure_begun;
use crate::journals::entry::amount_of;
use crate::journals::journal::ClassArg;
use crate::journals::likely;

/// Arguments of `tercet pay`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet pay AB CD 12.50 CZK --journal interbank --key order-1
  tercet pay AB CD 1,250.00 CZK --journal interbank --key order-2 --class geo --json

The same command again books nothing and prints the first receipt, also on a later business date. So after exit code 4, or whenever you
are not sure, repeat it with the same key. Another payment under a used key is refused. `tercet reverse` undoes a payment.
The repetition of a payment that has been reversed or returned since pays nothing, and exits with 6.

It reads the journal's currencies and business date, so it needs the right to read the journal as well as to append to it.")]
pub(crate) struct PayArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The account that pays, and is debited
    #[arg(value_name = "FROM")]
    from: String,
    /// The account that is paid, and is credited
    #[arg(value_name = "TO")]
    to: String,
    /// A decimal such as 12.50 or 1,250.00, with at most the currency's digits
    #[arg(value_name = "AMOUNT", allow_hyphen_values = true)]
    amount: String,
    /// One of the journal's currencies, such as CNY
    #[arg(value_name = "CURRENCY")]
    currency: String,
    /// Names this payment for good, so that it is booked only once. Take it from your own records, such as an order number
    #[arg(long, value_name = "KEY")]
    key: String,
    /// The payment's business date [default: the journal's]
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    business_date: Option<String>,
    /// A stronger class than the journal's
    #[arg(long, value_enum)]
    class: Option<ClassArg>,
    /// Prints the receipt as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Books a payment, unless it is booked already.
///
/// # Errors
/// Exit code 2 for a wrong amount, currency or name, 3 if the cluster refuses the payment, 4 if the outcome is unknown, 6 if it was
/// booked before and has been undone.
pub(crate) async fn pay(args: PayArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await;
    let journal = journal.map_err(|error| unreadable(error, &args))?;
    let entry = entry_of(&args, &journal)?;
    for name in [&args.key, &args.from, &args.to] {
        warn_if_odd(name);
    }
    ensure_accounts_exist(&client, &args, &journal).await?;
    ensure_begun(&client, &journal, &entry).await?;
    let (receipt, booked) = book(&client, &args, &journal, entry).await?;
    let date =
        if receipt.accounting_date.is_empty() { &booked.business_date } else { &receipt.accounting_date };
    let what = printable(&format!(
        "{}: {} is booked on {date} by seq {} of {}",
        args.key,
        describe(&booked, &journal),
        receipt.seq,
        journal.name
    ));
    // After a lost answer, the client's own retry gets a replay of what this run has booked.
    let is_new = client.resent_writes() > 0 && receipt.seq > journal.head.as_ref().map_or(0, |head| head.seq);
    if is_new && !args.json {
        return print(&what);
    }
    let standing = if receipt.replayed { ensure_not_undone(&client, &args).await } else { Ok(()) };
    let shown = show(&receipt, args.json, &what);
    standing.and(shown)
}

/// A journal that the caller may only append to appears not to exist.
fn unreadable(error: ClientError, args: &PayArgs) -> Failure {
    let may_be_hidden = is_refused_as(&error, Reason::PermissionDenied)
        || is_refused_as(&error, Reason::JournalNotFound) && args.endpoint.certs().is_some();
    let mut failure = Failure::from(error);
    if may_be_hidden {
        failure
            .message
            .push_str("\n`tercet pay` also needs the right to read the journal; `tercet append` does not");
    }
    failure
}

/// The entry that the arguments ask for.
fn entry_of(args: &PayArgs, journal: &v1::Journal) -> Result<v1::Entry, Failure> {
    let digits =
        digits_of_typed(journal, &args.currency).map_err(|failure| failure.while_doing("CURRENCY"))?;
    let wrong = |why: &str| Failure::input(format!("the amount {} {why}", quote(&args.amount)));
    let amount = typed::amount(&args.amount, digits).map_err(|why| wrong(&why))?;
    if amount == 0 {
        return Err(wrong("must be more than zero"));
    }
    if args.from == args.to {
        return Err(Failure::input(format!("{} is both the payer and the payee", quote(&args.from))));
    }
    let posting = |account: &str, side: Side| v1::Posting {
        account: account.to_owned(),
        side: side.into(),
        amount,
        currency: args.currency.clone(),
    };
    let entry = v1::Entry {
        key: args.key.clone(),
        kind: Kind::Payment.into(),
        business_date: args.business_date.clone().unwrap_or_else(|| journal.business_date.clone()),
        postings: vec![posting(&args.from, Side::Debit), posting(&args.to, Side::Credit)],
        ..v1::Entry::default()
    };
    encode_entry(&entry, &mut Vec::new())
        .map_err(|refusal| Failure { exit: Exit::Input, ..refused(refusal) })?;
    Ok(entry)
}

/// Refuses a payment that would open an account. The nodes do that unless an earlier release has made the journal without declared accounts.
async fn ensure_accounts_exist(
    client: &Client,
    args: &PayArgs,
    journal: &v1::Journal,
) -> Result<(), Failure> {
    if journal.accounts() == AccountsRule::Declared || journal.production {
        return Ok(());
    }
    for (argument, account, other) in [("FROM", &args.from, &args.to), ("TO", &args.to, &args.from)] {
        if !likely::exists(client, &journal.name, account).await? {
            let hint = likely::hint(client, &journal.name, account, Some(other)).await;
            let why = format!("there is no account {}{hint}; check its name", quote(account));
            let refusal = Refusal::new(Reason::AccountUnknown, argument, why);
            return Err(Failure::refused(refusal.because(Cause::AccountUndeclared)));
        }
    }
    Ok(())
}

/// Appends the entry, or repeats the same payment of another business date. Returns the receipt and the entry that it belongs to.
async fn book(
    client: &Client,
    args: &PayArgs,
    journal: &v1::Journal,
    mut entry: v1::Entry,
) -> Result<(v1::Receipt, v1::Entry), Failure> {
    let class = args.class.map_or(DurabilityClass::Unspecified, DurabilityClass::from);
    let mut answer = append_as(client, &journal.name, entry.clone(), class).await;
    if let Err(ClientError::Refused(conflict)) = &answer
        && conflict.reason == Reason::KeyConflict
    {
        let stored = once::get(client, &journal.name, By::Key(args.key.clone())).await.map_err(|error| {
            let why = format!(
                "the key {} is used, perhaps by this very payment, but its entry cannot be read: {error}\n{REPEAT}",
                quote(&args.key)
            );
            Failure::new(Exit::Unknown, why)
        })?;
        let earlier = stored.entry.clone().unwrap_or_default();
        if !is_same(&earlier, &entry, args.business_date.as_deref()) {
            return Err(refused(Refusal { message: conflict_text(&stored, journal), ..conflict.clone() }));
        }
        entry = earlier;
        answer = append_as(client, &journal.name, entry.clone(), class).await;
    }
    match answer {
        Ok(receipt) => Ok((receipt, entry)),
        Err(error) => Err(failure_of(client, args, error).await),
    }
}

/// The advice after an unknown outcome.
const REPEAT: &str = "run the same command again, with the same key: that never pays twice";

/// Whether an earlier entry is the payment that is asked for. Its date counts only if one was given.
fn is_same(earlier: &v1::Entry, asked: &v1::Entry, date: Option<&str>) -> bool {
    earlier.kind() == Kind::Payment
        && earlier.postings.len() == asked.postings.len()
        && asked.postings.iter().all(|posting| earlier.postings.contains(posting))
        && date.is_none_or(|date| date == earlier.business_date)
}

/// `12.50 CNY from A to B`, or the kind of any other entry.
fn describe(entry: &v1::Entry, journal: &v1::Journal) -> String {
    let on = |side: Side| entry.postings.iter().find(|posting| posting.side() == side);
    match (on(Side::Debit), on(Side::Credit)) {
        (Some(debit), Some(credit)) if entry.kind() == Kind::Payment && entry.postings.len() == 2 => {
            let amount = amount_of(debit.amount.into(), &debit.currency, journal);
            format!("{amount} from {} to {}", debit.account, credit.account)
        }
        _ => format!("an entry of the kind {}", entry.kind().as_str_name()),
    }
}

fn conflict_text(stored: &v1::StoredEntry, journal: &v1::Journal) -> String {
    let entry = stored.entry.clone().unwrap_or_default();
    let fate = if stored.refused.is_some() { ", which was refused" } else { "" };
    format!(
        "{} already belongs to seq {}: {} on {}{fate}. Nothing was booked now; a different payment needs its own key",
        quote(&entry.key),
        stored.seq,
        describe(&entry, journal),
        entry.business_date
    )
}

/// A refusal whose message names the command's arguments instead of the request's fields. Its JSON keeps the field and the metadata.
fn refused(refusal: Refusal) -> Failure {
    let argument = match refusal.field.trim_start_matches("entries[0].") {
        "key" => "--key",
        "business_date" => "--business-date",
        "postings[0].account" => "FROM",
        "postings[1].account" => "TO",
        _ => "",
    };
    let message = describe_refusal(&Refusal::new(refusal.reason, argument, refusal.message.clone()));
    Failure { message: advised(&message, &refusal), ..Failure::refused(refusal) }
}

async fn failure_of(client: &Client, args: &PayArgs, error: ClientError) -> Failure {
    let is_final = error.refusal().is_some_and(|refusal| {
        refusal.reason.settles_earlier_attempts() || refusal.reason == Reason::EntryRefused
    });
    let mut failure = match error {
        ClientError::Refused(mut refusal) => {
            if refusal.reason == Reason::AccountUnknown
                && let Some(account) = refusal.metadata.get("account")
            {
                refusal.message += &likely::hint(client, &args.journal, account, None).await;
            }
            refused(refusal)
        }
        other => other.into(),
    };
    match failure.exit {
        Exit::Unknown => failure.message += &format!("\nthe payment may have been booked; {REPEAT}"),
        // An earlier run whose outcome was unknown may still be booked.
        Exit::Refused if !is_final => {
            failure.message += "\nthis run has booked nothing; keep the key if you try again"
        }
        _ => {}
    }
    failure
}

/// Whoever repeats a reversed payment may believe that it is paid anew.
async fn ensure_not_undone(client: &Client, args: &PayArgs) -> Result<(), Failure> {
    match once::get(client, &args.journal, By::Key(args.key.clone())).await.map(|stored| stored.undone) {
        Ok(None) => Ok(()),
        Ok(Some(undone)) => {
            let what = if undone.left.is_empty() { "this payment" } else { "a part of this payment" };
            let why = format!(
                "{what} has been reversed or returned since, and is not paid again; a new payment needs a new key"
            );
            Err(Failure::new(Exit::InPart, why))
        }
        Err(error) => {
            let why =
                format!("it is unknown whether this payment has been reversed since: {error}\n{REPEAT}");
            Err(Failure::new(Exit::Unknown, why))
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Verb {
        #[command(flatten)]
        args: PayArgs,
    }

    fn entry(line: &str) -> Result<v1::Entry, Failure> {
        let currency = |(code, digits): (&str, u32)| v1::Currency { code: code.into(), digits: Some(digits) };
        let currencies = [("CNY", 2), ("JPY", 0), ("PTS", 4)].map(currency).to_vec();
        let journal = v1::Journal { currencies, business_date: "2026-01-05".into(), ..Default::default() };
        let words = ["pay", "--journal=j", "--key=k"].into_iter().chain(line.split(' '));
        entry_of(&Verb::parse_from(words).args, &journal)
    }

    #[test]
    fn typed_payments_have_the_digits_of_the_journal() {
        for (line, minor) in [("A B 12.5 CNY", 1_250), ("A B 1,250 JPY", 1_250), ("A B 12.5 PTS", 125_000)] {
            let postings = entry(line).expect(line).postings;
            let found: Vec<_> =
                postings.iter().map(|it| (it.account.as_str(), it.side(), it.amount)).collect();
            assert_eq!(found, [("A", Side::Debit, minor), ("B", Side::Credit, minor)], "{line}");
        }
    }

    #[test]
    fn typed_payments_with_a_slip_are_wrong_input() {
        for (line, why) in [
            ("A B 0.00 CNY", "more than zero"),
            ("A B -1,000.00 CNY", "negative"),
            ("A B 12.5 JPY", "more decimals"),
            ("A B 1,250 CNY", "ambiguous"),
            ("A B 1 RMB", "the ISO 4217 code is CNY"),
            ("A B CNY 1", "the journal's currencies are CNY, JPY, PTS"),
            ("A A 1 CNY", "both the payer and the payee"),
            ("A  1 CNY", ": TO: "),
        ] {
            let failure = entry(line).expect_err(line);
            assert!(failure.exit == Exit::Input && failure.message.contains(why), "{line}: {failure}");
        }
    }

    #[test]
    fn typed_payments_repeat_only_the_same_postings() {
        let made = |line: &str| entry(line).expect(line);
        let asked = made("A B 1 CNY");
        let changed = |change: fn(&mut v1::Entry)| {
            let mut entry = asked.clone();
            change(&mut entry);
            entry
        };
        let yesterday = made("A B 1.00 CNY --business-date 2026-01-04");
        for (earlier, date, expected) in [
            (yesterday.clone(), None, true),
            (yesterday.clone(), Some("2026-01-04"), true),
            (yesterday, Some("2026-01-05"), false),
            (changed(|entry| entry.postings.reverse()), None, true),
            (changed(|entry| entry.postings.extend_from_within(..)), None, false),
            (changed(|entry| entry.set_kind(Kind::Hold)), None, false),
            (made("A B 1.01 CNY"), None, false),
            (made("B A 1 CNY"), None, false),
            (made("A C 1 CNY"), None, false),
            (made("A B 100 JPY"), None, false),
        ] {
            assert_eq!(is_same(&earlier, &asked, date), expected, "{earlier:?} {date:?}");
        }
    }
}
