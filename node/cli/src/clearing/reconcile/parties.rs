//! Gives the journal's items the counterparty that a statement leaves out for an entry with a fee.

use tercet_clearing::house::house_name;
use tercet_clearing::participants::Banks;
use tercet_proto::client::{Client, ClientError};

use super::item::{Field, Item};
use crate::common::counterparties::{self, is_missing};

/// Completes the journal's items, if the file names any bank to compare them with.
pub(super) async fn complete(
    client: &Client,
    journal: &str,
    file: &[Item],
    items: &mut [Item],
) -> Result<(), ClientError> {
    let lines = Vec::from_iter(
        items.iter_mut().filter_map(|item| item.posting.as_deref_mut()).filter(|line| is_missing(line)),
    );
    if lines.is_empty()
        || !file.iter().flat_map(|item| &item.facts).any(|fact| matches!(fact.field, Field::Bank(_)))
    {
        return Ok(());
    }
    let accounts = client.accounts(journal, None).await?;
    let banks = Banks::new(&accounts, house_name(&accounts));
    counterparties::complete(client, journal, &banks, lines).await
}
