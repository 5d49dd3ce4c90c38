//! `tercet reverse --amount`: returns a part of a payment.
//!
//! Invariants: the refund's key and postings depend neither on the date nor on what is left, so a repetition finds the first refund; the fee
//! stays paid; the order and the size of postings never tell a fee from a payee.

use tercet_clearing::typed;
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{self, Consistency, Posting};

use super::{HASH_DIGITS, ReverseArgs, reversal_of};
use crate::common::books::digits_of;
use crate::common::exit::{Exit, Failure};
use crate::common::once::{self, append, is_key_used, show};
use crate::common::output::{hex, notice, printable};
use crate::journals::entry::amount_of;
use crate::journals::likely::collects_fees;

pub(super) async fn refund(
    client: &Client,
    args: &ReverseArgs,
    targets: &[v1::StoredEntry],
    typed_amount: &str,
) -> Result<(), Failure> {
    let refused = |why: String| Failure::new(Exit::Refused, printable(&format!("{} {why}", args.key)));
    let [target] = targets else {
        let keys = Vec::from_iter(targets.iter().flat_map(|post| &post.entry).map(|post| quote(&post.key)));
        return Err(refused(format!("has several POSTs; give the key of one: {}", keys.join(", "))));
    };
    let journal = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let postings = sums(target.entry.as_ref().map_or(&[], |entry| &entry.postings));
    let mut fees = Vec::new();
    for credit in postings.iter().filter(|posting| posting.side() == Side::Credit && postings.len() > 2) {
        if collects_fees(client, &journal.name, &credit.account).await? {
            fees.push(credit.account.as_str());
        }
    }
    let path = money_path(&postings, &fees).ok_or_else(|| {
        refused(
            "does not tell who has paid whom: mark the account of its fee with `tercet account declare ACCOUNT --fees`, or send a REVERSAL \
             whose link says RETURNS with `tercet append`"
                .to_owned(),
        )
    })?;
    let currency = path.first().map_or("", |posting| &posting.currency);
    let wrong = |why: &str| Failure::input(format!("--amount: {} {why}", quote(typed_amount)));
    let amount = typed::amount(typed_amount, digits_of(&journal, currency)).map_err(|why| wrong(&why))?;
    if amount == 0 {
        return Err(wrong("must be more than zero"));
    }
    let back = |posting: &&Posting| {
        let side = if posting.side() == Side::Debit { Side::Credit } else { Side::Debit };
        Posting { side: side.into(), amount, ..(*posting).clone() }
    };
    let derived_key = || format!("return-{:.HASH_DIGITS$}-{amount}", hex(&target.content_hash));
    let date = args.business_date.as_ref().unwrap_or(&journal.business_date);
    let entry = v1::Entry {
        key: args.refund_key.clone().unwrap_or_else(derived_key),
        postings: path.iter().map(back).collect(),
        ..reversal_of(target, date, Relation::Returns)
    };
    let receipt = book(client, args, entry).await?;
    if receipt.replayed && args.refund_key.is_none() && !args.json {
        notice("tercet: a second refund of the same amount needs --refund-key");
    }
    let what = format!(
        "{} of {} (seq {}) is returned by seq {} of {}",
        amount_of(amount.into(), currency, &journal),
        args.key,
        target.seq,
        receipt.seq,
        journal.name
    );
    show(&receipt, args.json, &printable(&what))
}

/// Appends the refund, or repeats the same refund of another business date.
async fn book(client: &Client, args: &ReverseArgs, entry: v1::Entry) -> Result<v1::Receipt, Failure> {
    match append(client, &args.journal, entry.clone()).await {
        Err(error) if is_key_used(&error) => {}
        answer => return Ok(answer?),
    }
    let stored = once::get(client, &args.journal, By::Key(entry.key.clone())).await.map_err(|error| {
        let why = format!(
            "the key {} is used, perhaps by this very refund; repeat the command: {error}",
            quote(&entry.key)
        );
        Failure::new(Exit::Unknown, why)
    })?;
    let is_same = stored.entry.as_ref().is_some_and(|earlier| {
        earlier.link == entry.link
            && earlier.postings.len() == entry.postings.len()
            && entry.postings.iter().all(|posting| earlier.postings.contains(posting))
            && args.business_date.as_ref().is_none_or(|date| *date == earlier.business_date)
    });
    if is_same && stored.refused.is_none() {
        return Ok(once::receipt_of(client, &args.journal, stored).await?);
    }
    let why = format!(
        "{} already belongs to seq {}, which is another entry or was refused. Nothing was booked now; another refund needs a --refund-key of its own",
        quote(&entry.key),
        stored.seq
    );
    Err(Failure::refused(Refusal::new(Reason::KeyConflict, "", why)))
}

/// One posting for each account, side and currency.
fn sums(postings: &[Posting]) -> Vec<Posting> {
    let mut sums = Vec::<Posting>::new();
    for posting in postings {
        let is_its = |sum: &&mut Posting| {
            (&sum.account, sum.side, &sum.currency) == (&posting.account, posting.side, &posting.currency)
        };
        match sums.iter_mut().find(is_its) {
            Some(sum) => sum.amount = sum.amount.saturating_add(posting.amount),
            None => sums.push(posting.clone()),
        }
    }
    sums
}

/// The postings along which the money has gone from the payer to the payee. None: the entry does not tell.
///
/// Without a marked account, a credit counts as the fee if it is the only one that leaves such a path.
fn money_path<'p>(postings: &'p [Posting], fees: &[&str]) -> Option<Vec<&'p Posting>> {
    if postings.iter().any(|posting| Some(&posting.currency) != postings.first().map(|it| &it.currency)) {
        return None;
    }
    let marked = path_without(postings, fees);
    if marked.is_some() || !fees.is_empty() {
        return marked;
    }
    let credits = postings.iter().filter(|posting| posting.side() == Side::Credit);
    let mut paths = credits.filter_map(|credit| path_without(postings, &[&credit.account]));
    paths.next().filter(|_| paths.next().is_none())
}

/// What is left without the fee, if that is a debit and a credit, or a wallet's two of each.
fn path_without<'p>(postings: &'p [Posting], fees: &[&str]) -> Option<Vec<&'p Posting>> {
    let is_credit = |posting: &Posting| posting.side() == Side::Credit;
    let (to_fees, mut path): (Vec<_>, Vec<_>) =
        postings.iter().partition(|posting| is_credit(posting) && fees.contains(&&*posting.account));
    let fee: i128 = to_fees.iter().map(|posting| i128::from(posting.amount)).sum();
    let is_credited = |account: &str| postings.iter().any(|it| is_credit(it) && it.account == account);
    // A payee may pay the fee.
    path.retain(|it| is_credit(it) || !is_credited(&it.account) || i128::from(it.amount) > fee);
    let credits = path.iter().filter(|posting| is_credit(posting)).count();
    let least = path.iter().map(|posting| posting.amount).min()?;
    let is_one_amount = path.iter().all(|posting| [0, fee].contains(&i128::from(posting.amount - least)));
    (path.len() == 2 * credits && (credits == 1 || credits == 2 && is_one_amount)).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refund_takes_the_way_of_the_money_and_leaves_the_fee() {
        for (entry, fees, expected) in [
            ("A-100 B+100", "", Some("A B")),
            ("A-60 A-40 B+100", "", Some("A B")),
            ("A-103 B+100 F+3", "F", Some("A B")),
            ("A-100 F+97 B+3", "F", Some("A B")),
            ("A-100 B+100 B-3 F+3", "F", Some("A B")),
            ("w-50 pool+50 ours-50 theirs+50", "", Some("w pool ours theirs")),
            ("w-51 pool+50 ours-50 theirs+50 F+1", "F", Some("w pool ours theirs")),
            ("w-53 pool+50 ours-50 theirs+50 F+3", "", Some("w pool ours theirs")),
            ("theirs-50 ours+50 pool-50 w+47 F+3", "F", Some("theirs ours pool w")),
            ("A-103 B+100 F+3", "", None),
            ("A-100 B+100 C-7 D+7", "", None),
            ("A-60 C-43 B+100 F+3", "F", None),
        ] {
            let posting = |text: &str| {
                let (account, amount) = text.split_once(['-', '+']).expect("a posting");
                let side = if text.contains('-') { Side::Debit } else { Side::Credit };
                let amount = amount.parse().expect("an amount");
                Posting { account: account.into(), side: side.into(), amount, currency: "CNY".into() }
            };
            let postings = sums(&Vec::from_iter(entry.split(' ').map(posting)));
            let found = money_path(&postings, &Vec::from_iter(fees.split_whitespace()))
                .map(|path| Vec::from_iter(path.iter().map(|it| &*it.account)).join(" "));
            assert_eq!(found.as_deref(), expected, "{entry}");
        }
    }
}
