//! A line of what `tercet salvage` writes: an entry, and what is known of it.

pub mod explain;
pub(crate) mod holds;
pub mod now;
pub(crate) mod references;

use serde::Serialize;
use serde_json::Value;
use tercet_datadir::salvage::Evidence;

use self::now::Now;

/// What is known of an entry of the lost city.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Salvaged {
    /// Its journal.
    pub journal: String,
    /// Its number there, as a receipt of the city has it. None: it got none, or the log before it has a gap.
    pub seq: Option<u64>,
    /// Its hash in that receipt.
    pub entry_hash: Option<String>,
    /// The hash of what its client sent.
    pub content_hash: String,
    /// When the city recorded it.
    pub recorded_at: String,
    /// The class that it was to be placed as.
    pub class: String,
    /// How certain it is that a client has a receipt.
    pub evidence: Evidence,
    /// What an append would find.
    pub now: Now,
    /// The number of the entry that has its key now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub now_seq: Option<u64>,
    /// The hash of that entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub now_entry_hash: Option<String>,
    /// What the two histories have made of it, if they differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcomes: Option<Outcomes>,
    /// The entry that books it in its stead, as protobuf JSON: with a key that is not refused, and a link to an entry that is booked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebook: Option<Value>,
    /// The request with net limits that it came with. Its lines follow each other, and are booked together or not at all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub net_request: Option<NetRequest>,
    /// That request had conditions instead, which cannot be judged in another history.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub had_conditions: bool,
    /// What a person has to consider before it is booked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// In a journal with unique references: the keys of the entries whose references it may use again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repeats_references_of: Vec<String>,
    /// Its sender had confirmed that it repeats no entry that it only resembles.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub not_repeated: bool,
}

/// A request with net limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NetRequest {
    pub id: String,
    /// How many lines it has.
    pub entries: usize,
}

/// What became of an entry in the lost city, and what has become of it since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Outcomes {
    pub then: Outcome,
    /// None: it is not in the journal.
    pub now: Option<Outcome>,
}

/// What one history has made of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Outcome {
    pub key: String,
    #[serde(flatten)]
    pub result: Recorded,
}

/// How a ledger has recorded an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum Recorded {
    /// The date is empty in a journal without sessions.
    Booked {
        session: u32,
        accounting_date: String,
    },
    Refused {
        reason: String,
    },
    /// It was never applied, or the log before it has a gap.
    Unknown,
}

/// Whether a text is such a line, of any release.
pub fn is_line(text: &str) -> bool {
    serde_json::from_str::<Value>(text).is_ok_and(|line| line.get("salvage").is_some())
}

impl Salvaged {
    /// Makes a line. `entry` is the entry as protobuf JSON.
    pub fn to_line(&self, entry: &str) -> Result<String, serde_json::Error> {
        Ok(format!(r#"{{"entry":{entry},"salvage":{}}}"#, serde_json::to_string(self)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_entry_and_what_is_known() {
        let new = Salvaged {
            journal: "j".into(),
            seq: Some(7),
            entry_hash: Some("ab".into()),
            content_hash: "cd".into(),
            recorded_at: "2026-01-05T00:00:00Z".into(),
            class: "city".into(),
            evidence: Evidence::Possible,
            now: Now::New,
            now_seq: None,
            now_entry_hash: None,
            outcomes: None,
            rebook: None,
            net_request: None,
            had_conditions: false,
            why: None,
            repeats_references_of: Vec::new(),
            not_repeated: false,
        };
        let line = new.to_line(r#"{"key":"k"}"#).expect("JSON");
        assert_eq!(
            line,
            r#"{"entry":{"key":"k"},"salvage":{"journal":"j","seq":7,"entry_hash":"ab","content_hash":"cd","recorded_at":"2026-01-05T00:00:00Z","class":"city","evidence":"possible","now":"new"}}"#
        );
        assert!(is_line(&line) && !is_line(r#"{"key":"salvage"}"#));
    }
}
