//! Shows how an account is after a change.

use tercet_clearing::Notice;
use tercet_clearing::records::{Tie, fee_marking};
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Status;

use super::Which;
use super::reserving::declared;
use super::show::{limits_text, role_text};
use crate::common::exit::Failure;
use crate::common::once;
use crate::common::output::{notify, printable};

pub(super) async fn report(
    (client, journal): (&Client, &v1::Journal),
    which: &Which,
    receipt: &v1::Receipt,
) -> Result<(), Failure> {
    if which.json {
        return once::show(receipt, true, "");
    }
    let account = client.account(&which.journal, &which.account).await?;
    let rule = account.rule.unwrap_or_default();
    let limits = match limits_text(&rule, journal) {
        none if none.is_empty() => "no limits".to_owned(),
        limits => limits,
    };
    let (role, status) = (role_text(&rule), rule.status().as_str_name().to_lowercase());
    let mut by = format!("by seq {} of {}", receipt.seq, printable(&which.journal));
    match declared(client, &which.journal, &fee_marking(&which.account)).await {
        Ok(Some(_)) => by.insert_str(0, "it collects fees; "),
        Ok(None) => {}
        // The change itself is booked, so the command still succeeds.
        Err(error) => notify(
            Notice::DetailUnread,
            &printable(&format!("it is unknown whether {} collects fees: {error}", which.account)),
        ),
    }
    let state = if let Some((tie, name)) = Tie::of(&rule) {
        let relation = if tie == Tie::Alias { "is another name of" } else { "may send for" };
        format!("{} {relation} {}; {by}", printable(name), printable(&rule.participant))
    } else if rule.account.starts_with(tercet_clearing::records::RESERVED) {
        let what = if rule.status() == Status::Closed {
            "the reservation has ended"
        } else {
            "only clearing operators may post to the account"
        };
        format!("{what}; {by}")
    } else if account.changed_seq > receipt.seq {
        format!("{role} account; {by}; since seq {} it is {status}, {limits}", account.changed_seq)
    } else {
        format!("{status}, {limits}; {role} account; {by}")
    };
    once::show(receipt, false, &format!("{}: {state}", printable(&which.account)))
}
