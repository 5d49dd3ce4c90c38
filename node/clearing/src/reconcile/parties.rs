//! Gives the journal's items the counterparty that a statement leaves out for an entry with a fee.

use tercet_proto::client::Client;

use super::item::{Field, Item};
use crate::counterparties::{self, is_missing};
use crate::failure::Failure;
use crate::house::house_name;
use crate::participants::Banks;

/// Completes the journal's items, if the file names any bank to compare them with.
pub(super) async fn complete(
    client: &Client,
    journal: &str,
    file: &[Item],
    items: &mut [Item],
) -> Result<(), Failure> {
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
    Ok(counterparties::complete(client, journal, &banks, lines).await?)
}
