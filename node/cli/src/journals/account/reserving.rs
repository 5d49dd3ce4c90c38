//! Begins and ends the reservation of an account for clearing operators.

use tercet_clearing::records::{RESERVED, reservation};
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::{self, AccountRule, Consistency};

use super::Which;
use crate::common::exit::Failure;
use crate::common::once::is_refused_as;

/// None: the account is not declared, although a conversion may have listed it.
pub(super) async fn declared(
    client: &Client,
    journal: &str,
    name: &str,
) -> Result<Option<v1::Account>, Failure> {
    match client.account(journal, name).await {
        Err(error) if is_refused_as(&error, Reason::AccountNotFound) => Ok(None),
        found => {
            Ok(Some(found?)
                .filter(|it| it.rule.as_ref().is_some_and(|rule| rule.role() != Role::Unspecified)))
        }
    }
}

fn is_closed(account: &v1::Account) -> bool {
    account.rule.as_ref().is_some_and(|rule| rule.status() == Status::Closed)
}

/// The declaration that reserves an account. One that was closed is opened again.
pub(super) async fn reserve(mut which: Which) -> Result<(Which, AccountRule), Failure> {
    let client = which.endpoint.connect()?;
    client.account(&which.journal, &which.account).await?;
    which.account = reservation(&which.account);
    let was_ended = declared(&client, &which.journal, &which.account)
        .await?
        .is_some_and(|it| it.changed_seq > it.declared_seq || is_closed(&it));
    let role = if was_ended { Role::Unspecified } else { Role::Internal };
    Ok((which, AccountRule { role: role.into(), status: Status::Frozen.into(), ..AccountRule::default() }))
}

/// The change that closes an account. A production journal reserves accounts without `reserved:NAME`, so that one is declared as closed.
pub(super) async fn close(mut which: Which) -> Result<(Which, AccountRule), Failure> {
    let mut rule = AccountRule { status: Status::Closed.into(), ..AccountRule::default() };
    if let Some(target) = which.account.strip_prefix(RESERVED).map(str::to_owned) {
        let client = which.endpoint.connect()?;
        if client.get_journal(&which.journal, Consistency::Linearizable).await?.production
            && declared(&client, &which.journal, &target).await?.is_some()
        {
            which.account = reservation(&target);
            let marking = declared(&client, &which.journal, &which.account).await?;
            if marking.is_none_or(|it| is_closed(&it) && it.changed_seq == it.declared_seq) {
                rule.set_role(Role::Internal);
            }
        }
    }
    Ok((which, rule))
}
