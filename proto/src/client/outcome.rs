//! Settles the outcome of an append that has ended as unknown.
//!
//! An all-or-nothing request cannot be booked once another entry has one of its keys, so a NOTE under that key decides the race with every
//! attempt that is still on its way.
//!
//! Invariants: only the request's own receipts mean that it is booked; the request is never sent in a changed form; the NOTE depends only on
//! the request, and has the same bytes in every language's client, so repeated and concurrent calls agree.

use bytes::Bytes;

use super::{Client, ClientError};
use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::v1;
use crate::v1::append_request::OnRefusal;
use crate::v1::entry::Kind;

const GIVEN_UP: &[u8] = b"tercet: the request with this key was given up";

impl Client {
    /// Gets a final answer for a request whose outcome is unknown: its receipts, or `None` if it has booked nothing and never will.
    ///
    /// Pass the request exactly as it was sent. An all-or-nothing request that is not booked yet is given up: a NOTE takes `own_key`, which
    /// must be one of its keys that no other request uses. It may be `None` if the request has only one key. A request that records refusals
    /// needs no key: it is carried out, and each receipt is final for its entry.
    ///
    /// # Errors
    /// Always [`ClientError::Unknown`]: nothing is settled, and the call can be repeated.
    pub async fn settle_outcome(
        &self,
        request: &v1::AppendRequest,
        own_key: Option<&str>,
    ) -> Result<Option<v1::AppendResponse>, ClientError> {
        let settled = if request.on_refusal() == OnRefusal::Record {
            self.settle_each_entry(request).await.map(Some)
        } else {
            let unusable = |why: &str| ClientError::Unknown { message: why.to_owned(), attempts: 0 };
            let entry = own_entry(request, own_key).map_err(unusable)?;
            self.give_up(request, entry).await
        };
        match settled {
            Err(ClientError::Refused(refusal)) if rules_out_every_entry(&refusal, request) => Ok(None),
            Ok(_) | Err(ClientError::Unknown { .. }) => settled,
            Err(error) => Err(still_unknown(&error)),
        }
    }

    async fn give_up(
        &self,
        request: &v1::AppendRequest,
        entry: &v1::Entry,
    ) -> Result<Option<v1::AppendResponse>, ClientError> {
        let is_invalid = match self.append(notes(request, &[entry])).await {
            Ok(noted) if noted.receipts.iter().all(|receipt| receipt.seq != 0) => return Ok(None),
            Ok(_) => false,
            Err(ClientError::Refused(refusal)) if refusal.settles_earlier_attempts() => true,
            Err(error) => return Err(still_unknown(&error)),
        };
        // Another entry has the key, or the key or the date is invalid. The request's own answer tells what that means.
        match self.append(request.clone()).await {
            Err(ClientError::Refused(refusal)) if is_invalid && refusal.settles_earlier_attempts() => {
                Ok(None)
            }
            answer => answer.map(Some),
        }
    }

    /// A duplicate reference uses up no key, and becomes free again if its hold is voided. So NOTEs take the keys of duplicates.
    async fn settle_each_entry(
        &self,
        request: &v1::AppendRequest,
    ) -> Result<v1::AppendResponse, ClientError> {
        let answer = self.append(request.clone()).await?;
        let mut duplicates = Vec::new();
        for (entry, receipt) in request.entries.iter().zip(&answer.receipts) {
            if receipt.refused.as_ref().is_some_and(|refused| refused.metadata.contains_key("duplicate_of")) {
                duplicates.push(entry);
            }
        }
        if duplicates.is_empty() {
            return Ok(answer);
        }
        // Other entries are booked, so no refusal from here on means that nothing is.
        self.append(notes(request, &duplicates)).await.map_err(|error| still_unknown(&error))?;
        self.append(request.clone()).await.map_err(|error| still_unknown(&error))
    }
}

/// The entry whose key the NOTE takes.
fn own_entry<'a>(
    request: &'a v1::AppendRequest,
    own_key: Option<&str>,
) -> Result<&'a v1::Entry, &'static str> {
    let mut entries = request.entries.iter();
    let entry = match own_key {
        Some(key) => entries.find(|entry| entry.key == key),
        None => entries.next().filter(|first| entries.all(|other| other.key == first.key)),
    };
    let entry = entry.ok_or("own_key must be a key of the request that no other request uses")?;
    if entry.kind() == Kind::Settlement {
        return Err("a settlement cannot be given up, because its next plan has the same keys: plan again");
    }
    Ok(entry)
}

/// Refusals are recorded, so a NOTE takes its key even if its date is closed or not open yet.
fn notes(request: &v1::AppendRequest, entries: &[&v1::Entry]) -> v1::AppendRequest {
    let note = |entry: &&v1::Entry| v1::Entry {
        key: entry.key.clone(),
        kind: Kind::Note.into(),
        business_date: entry.business_date.clone(),
        payload: Bytes::from_static(GIVEN_UP),
        ..Default::default()
    };
    v1::AppendRequest {
        journal: request.journal.clone(),
        entries: entries.iter().map(note).collect(),
        durability_class: request.durability_class,
        on_refusal: OnRefusal::Record.into(),
        ..Default::default()
    }
}

/// Whether the request's only entry is recorded as refused. After any other refusal, KEY_CONFLICT included, another form of the request
/// may have booked something.
fn rules_out_every_entry(refusal: &Refusal, request: &v1::AppendRequest) -> bool {
    refusal.reason == Reason::EntryRefused && request.entries.len() == 1
}

fn still_unknown(error: &ClientError) -> ClientError {
    ClientError::Unknown { message: format!("the request is not settled: {error}"), attempts: 1 }
}
