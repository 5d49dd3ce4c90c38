//! Judges all records of a journal's settlements, and lists what each participant owes.

use tercet_proto::v1;

use super::books::Books;
use super::exposure::{Exposure, Item};
use super::order::Order;
use super::place::Attempts;
use super::restored;
use super::suspect::Suspect;
use super::trust::{describe, is_unvouched};
use crate::context::Context;
use crate::failure::Failure;

/// The state of a journal's settlements.
#[derive(Debug)]
pub struct Checked {
    pub journal: v1::Journal,
    /// What is not settled or not repaid, by participant.
    pub exposure: Vec<Item>,
    /// Why some records wait for an operator's decision, or disagree with the accounts.
    pub suspects: Vec<String>,
}

/// Only the order's journal and decisions count. Nothing is appended but those decisions.
pub async fn check(context: Context<'_>, order: &Order) -> Result<Checked, Failure> {
    // A caller who may not see the access table cannot tell a writer from an operator, and would find nothing.
    context.journals.access().await.map_err(|error| {
        Failure::from(error)
            .while_doing("the check needs the access table, which a clearing operator may read")
    })?;
    let attempts = Attempts::new(context.host);
    let checked = Box::pin(read(attempts.context(context.journals), order)).await?;
    // A step that comes between the reads makes the accounts disagree with the records.
    if checked.suspects.is_empty() {
        Ok(checked)
    } else {
        Box::pin(read(attempts.context(context.journals), order)).await
    }
}

async fn read(context: Context<'_>, order: &Order) -> Result<Checked, Failure> {
    let books = Books::load_any(context, &Order { session: 0, ..order.clone() }).await?;
    restored::recorded(&books).await?;
    let Exposure { items: exposure, found, records, .. } =
        Exposure::read(&books, &books.sessions().await?, |_| true).await?;
    let mut suspects = found.messages();
    for stored in &records {
        if is_unvouched(&books, stored).await? {
            let why = "its author is not known to be a clearing operator".to_owned();
            let suspect = Suspect::Forged {
                journal: order.journal.clone(),
                seq: stored.seq,
                name: describe(stored),
                why,
            };
            suspects.push(books.host.advise(&suspect.objection()));
        }
    }
    Ok(Checked { journal: books.journal, exposure, suspects })
}
