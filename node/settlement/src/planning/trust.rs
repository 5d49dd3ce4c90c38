//! Decides how far a record in the journal can be trusted.
//!
//! The node keeps settlement's keys for clearing operators, but older versions did not. So a record is also judged by its stored author.
//!
//! Invariants: without an access table every author is trusted; an operator's decision comes before any judgement; no record is passed over
//! in silence.

use serde::{Deserialize, Serialize};
use tercet_ledger::access::{Act, Table};
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::tls::Who;
use tercet_proto::v1;

use super::books::Books;
use super::claims::note;
use super::record::payload;
use crate::Notice;
use crate::failure::Failure;
use crate::once::{self, is_refused_as, numbered};
use crate::records::decision_prefix;

/// What the author of an entry is today.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Author {
    Operator,
    /// It may append, but not settle.
    Writer,
    /// It was appended without TLS, or its author has left. True records look like that, too.
    Unknown,
}

fn author_in(table: &Table, journal: &str, author: &str) -> Author {
    match author.parse::<Who>() {
        Ok(who) if table.allows_in(&who, Act::Clear, journal) => Author::Operator,
        Ok(who) if table.allows_in(&who, Act::Append, journal) => Author::Writer,
        _ => Author::Unknown,
    }
}

async fn read_table(books: &Books<'_>) -> Result<Option<Table>, Failure> {
    match books.client.access().await {
        Ok(found) if found.version == 0 => Ok(None),
        Ok(found) => Table::read(&found.toml)
            .map(Some)
            .map_err(|why| Failure::failed(format!("the access table cannot be read: {why}"))),
        // A reader may plan a step, but may not see the table. Every author is unknown to it.
        Err(error) if is_refused_as(&error, Reason::PermissionDenied) => Ok(Some(Table::default())),
        Err(error) => Err(error.into()),
    }
}

/// Why an entry cannot be an operator's. None: it can, perhaps with a notice.
pub async fn against_author(books: &Books<'_>, stored: &v1::StoredEntry) -> Result<Option<String>, Failure> {
    let Some(table) = books.access.get_or_try_init(|| read_table(books)).await? else { return Ok(None) };
    let author = quote(&stored.author);
    match author_in(table, &books.journal.name, &stored.author) {
        Author::Operator => {}
        Author::Writer => return Ok(Some(format!("its author {author} is only a writer"))),
        Author::Unknown if stored.author.is_empty() => books.host.notify(
            Notice::RecordUnchecked,
            &format!("{} is trusted, although it has no author", describe(stored)),
        ),
        Author::Unknown => {
            books.host.notify(
                Notice::RecordUnchecked,
                &format!(
                    "{} is trusted, although its author {author} is not known to be a clearing operator",
                    describe(stored)
                ),
            );
        }
    }
    Ok(None)
}

/// Whether nothing vouches for a record: its author is unknown, nobody has accepted it, and it may be from before its key was reserved.
pub(super) async fn is_unvouched(books: &Books<'_>, stored: &v1::StoredEntry) -> Result<bool, Failure> {
    let table = books.access.get_or_try_init(|| read_table(books)).await?;
    let is_unknown = table
        .as_ref()
        .is_some_and(|it| author_in(it, &books.journal.name, &stored.author) == Author::Unknown);
    let was_reserved = books.journal.production && stored.seq > books.journal.production_from;
    Ok(is_unknown && !was_reserved && decision_on(books, stored.seq).await?.is_none())
}

/// Names an entry in a message.
pub fn describe(stored: &v1::StoredEntry) -> String {
    format!("seq {} ({})", stored.seq, stored.entry.as_ref().map_or("", |entry| &entry.key))
}

/// The newest payload of this form that an operator has appended under the numbered keys of `prefix`, and the key for another.
pub(super) async fn newest_note<T: for<'de> Deserialize<'de>>(
    books: &Books<'_>,
    prefix: &str,
) -> Result<(Option<T>, String), Failure> {
    let notes = numbered(books.client, &books.journal.name, prefix).await?;
    let next_key = format!("{prefix}-{}", notes.len() + 1);
    for stored in notes.iter().rev() {
        let booked = stored.entry.as_ref().filter(|_| stored.refused.is_none());
        let why = match booked.and_then(|entry| serde_json::from_slice(&entry.payload).ok()) {
            None => "it is no such record".to_owned(),
            Some(said) => match against_author(books, stored).await? {
                None => return Ok((Some(said), next_key)),
                Some(why) => why,
            },
        };
        books.host.notify(Notice::RecordIgnored, &format!("{} is ignored: {why}", describe(stored)));
    }
    Ok((None, next_key))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "decision", rename_all = "snake_case")]
pub enum Decision {
    Accept,
    Reject,
}

/// What an operator has decided about the entry `seq`, now or earlier. A new decision is recorded.
pub(super) async fn decision_on(books: &Books<'_>, seq: u64) -> Result<Option<Decision>, Failure> {
    let given = match [&books.decisions.accept, &books.decisions.reject].map(|seqs| seqs.contains(&seq)) {
        [true, true] => {
            return Err(Failure::input(format!("seq {seq} cannot be both accepted and rejected")));
        }
        [true, false] => Some(Decision::Accept),
        [false, true] => Some(Decision::Reject),
        [false, false] => None,
    };
    let (recorded, key) = newest_note(books, &decision_prefix(seq)).await?;
    if let Some(new) = given.filter(|given| Some(*given) != recorded && !books.dry_run) {
        once::append(
            books.writer()?,
            &books.journal.name,
            v1::Entry { payload: payload(&new)?, ..note(books, key) },
        )
        .await?;
    }
    Ok(given.or(recorded))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_author_is_judged_by_its_roles_in_this_journal() {
        let grant = |who: &str, role: &str, journal: &str| {
            format!("[[grants]]\nwho = '{who}'\nroles = ['{role}']\njournals = ['{journal}']\n")
        };
        let grants = [
            grant("human/op", "clearing-operator", "j"),
            grant("svc/*", "writer", "j"),
            grant("svc/other", "clearing-operator", "k"),
        ];
        let table = Table::read(&grants.concat()).unwrap();
        for (author, expected) in [
            ("human/op", Author::Operator),
            ("svc/other", Author::Writer),
            ("human/gone", Author::Unknown),
            ("", Author::Unknown),
        ] {
            assert_eq!(author_in(&table, "j", author), expected, "{author}");
        }
    }
}
