//! The JSON lines between the suite and an adapter, as `chaos/CLIENTS.md` describes them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use anyhow::Result;
use prost::Message;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tercet_proto::json;

use crate::history::Hash32;

/// A line to the adapter.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub(super) enum Command {
    /// Replaces the client by a new one.
    Connect(Settings),
    /// Makes one call of the library.
    Call { method: String, request: Value },
    /// Makes these appends at once, each as a call of its own. With `callback_ms`, what takes each outcome blocks for so long.
    Appends {
        requests: Vec<Value>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        callback_ms: Option<u64>,
    },
    /// Replaces the reader by a new one.
    Open { method: String, request: Value },
    /// Takes the reader's next entry.
    Next,
    /// Reads all entries of a span of time. Sent only to an adapter that names it in its reply to `Connect`.
    ReadByTime { request: Value, newest_first: bool },
    /// Appends `request` again and again, with keys of its own.
    Load { request: Value, callers: u32, duration_ms: u64 },
}

/// What a client is made with.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) nodes: Vec<Node>,
    pub(super) certs: Option<PathBuf>,
    pub(super) deadline_ms: u64,
    pub(super) attempt_timeout_ms: u64,
}

/// A node, and the only address at which the client may call it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Node {
    pub(super) id: u64,
    pub(super) endpoint: String,
}

/// A line from the adapter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub(super) enum Reply {
    Ok {
        #[serde(default)]
        response: Value,
    },
    Entry {
        entry: Value,
        cursor: Cursor,
    },
    End,
    Refused {
        reason: String,
        #[serde(default)]
        field: String,
        #[serde(default)]
        metadata: BTreeMap<String, String>,
    },
    Unreachable {
        #[serde(default)]
        message: String,
    },
    Unknown {
        #[serde(default)]
        message: String,
    },
    /// The library has rejected its settings or the request, and sent nothing.
    Invalid {
        #[serde(default)]
        message: String,
    },
}

/// Where a reader stands after an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    pub(super) seq: u64,
    pub(super) chain_hash: Hash32,
}

impl Reply {
    pub(super) const DONE: Self = Self::Ok { response: Value::Null };

    pub(super) fn is_refusal(&self, wanted: impl fmt::Display) -> bool {
        matches!(self, Self::Refused { reason, .. } if *reason == wanted.to_string())
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok { .. } => f.write_str("ok"),
            Self::Entry { cursor, .. } => write!(f, "entry {}", cursor.seq),
            Self::End => f.write_str("end"),
            Self::Refused { reason, .. } => write!(f, "refused ({reason})"),
            Self::Unreachable { message } => write!(f, "unreachable ({message})"),
            Self::Unknown { message } => write!(f, "unknown ({message})"),
            Self::Invalid { message } => write!(f, "invalid ({message})"),
        }
    }
}

/// A message of `tercet.v1` in protobuf JSON.
pub(super) fn encode(message: &impl Message, name: &str) -> Result<Value> {
    Ok(serde_json::from_str(&json::to_json(message, &format!("tercet.v1.{name}"))?)?)
}

/// The reverse of [`encode`].
pub(super) fn decode<M: Message + Default>(value: &Value, name: &str) -> Result<M> {
    Ok(json::from_json(&value.to_string(), &format!("tercet.v1.{name}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Strangers write their adapters from these lines.
    #[test]
    fn the_documented_lines_are_read() {
        let lines =
            |mark| include_str!("../../CLIENTS.md").lines().filter_map(move |line| line.strip_prefix(mark));
        let commands = lines("> ").map(|line| serde_json::from_str::<Command>(line).expect(line));
        let replies = lines("< ").map(|line| serde_json::from_str::<Reply>(line).expect(line));
        assert_eq!((commands.count(), replies.count()), (8, 8));
    }
}
