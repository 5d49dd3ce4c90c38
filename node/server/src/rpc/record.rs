//! Reads and writes single entries of the journal `_audit`, for the nodes themselves.
//!
//! Invariant: a key has one entry, and whoever writes another one under it hears that it is taken. So the log decides who was first.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use tercet_base::utc;
use tercet_proto::v1;
use tonic::{Code, Status};

use crate::audit::JOURNAL;
use crate::clock::now_us;
use crate::node::Node;
use crate::requests::append::append_to_system;
use crate::requests::asker::Asker;
use crate::requests::{Caller, read};

/// The most bytes that an entry tells: a payload has 64 KiB.
pub(super) const PAYLOAD_BYTES_MAX: usize = 60 << 10;

/// Writes an entry with this key. Its own key and content may be written again; another content is refused with ALREADY_EXISTS. Returns whether
/// the entry was there already.
pub(super) async fn append(
    node: &Node,
    author: Option<Arc<str>>,
    key: String,
    told: &Value,
) -> Result<bool, Status> {
    let today = utc::from_us(now_us()).map_or("1970-01-01".into(), |now| now.date().to_string());
    let entry = v1::Entry {
        key,
        kind: v1::entry::Kind::Note.into(),
        business_date: today,
        payload: Bytes::from(told.to_string()),
        ..Default::default()
    };
    let request =
        v1::AppendRequest { journal: JOURNAL.to_owned(), entries: vec![entry], ..Default::default() };
    let caller = Caller { hops: 0, author };
    let appended = append_to_system(node, &*node.peers, &caller, &request.into()).await?;
    Ok(appended.receipts.iter().all(|receipt| receipt.replayed))
}

/// Reads the entry with this key, as it is in the whole cluster. Returns when it was written, in microseconds since 1970, and what it tells.
pub(super) async fn entry(node: &Node, key: &str) -> Result<Option<(i64, Value)>, Status> {
    let by = Some(v1::get_entry_request::By::Key(key.to_owned()));
    let consistency = v1::Consistency::Linearizable.into();
    let request = v1::GetEntryRequest { journal: JOURNAL.to_owned(), by, consistency };
    let asker = Asker { caller: Caller { hops: 0, author: None }, connection: None };
    let found = match read::get_entry(node, &*node.peers, &asker, &request).await {
        Ok((found, _room)) => found,
        Err(status) if status.code() == Code::NotFound => return Ok(None),
        Err(status) => return Err(status),
    };
    let payload = found.entry.unwrap_or_default().payload;
    Ok(Some((found.recorded_at_us, serde_json::from_slice(&payload).unwrap_or_default())))
}
