//! A line of what `tercet salvage` writes and `tercet append` reads: an entry, and what is known of it.

pub mod explain;
pub mod holds;
pub mod now;
pub mod references;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::now::Now;
use tercet_replica::succession::salvage::Evidence;

/// Why an entry is left out that only `tercet import` may send again.
pub const IMPORT_AGAIN: &str = "import_again";

/// What is known of an entry of the lost city.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub now_seq: Option<u64>,
    /// What the two histories have made of it, if they differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcomes: Option<Outcomes>,
    /// The entry that books it in its stead, as protobuf JSON: with a key that is not refused, and a link to an entry that is booked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebook: Option<Value>,
    /// The request with net limits that it came with. Its lines follow each other, and are appended together or not at all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub net_request: Option<NetRequest>,
    /// That request had conditions instead, which cannot be judged in another history. It is never appended from these lines.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_conditions: bool,
    /// What a person has to consider before it is booked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// In a journal with unique references: the keys of the entries whose references it may use again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repeats_references_of: Vec<String>,
    /// Its sender had confirmed that it repeats no entry that it only resembles.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_repeated: bool,
}

/// A request with net limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetRequest {
    pub id: String,
    /// How many lines it has.
    pub entries: usize,
}

/// What became of an entry in the lost city, and what has become of it since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcomes {
    pub then: Outcome,
    /// None: it is not in the journal.
    pub now: Option<Outcome>,
}

/// What one history has made of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub key: String,
    #[serde(flatten)]
    pub result: Recorded,
}

/// How a ledger has recorded an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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

/// A line as it is read.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    entry: Value,
    salvage: Salvaged,
}

impl Salvaged {
    /// Makes a line. `entry` is the entry as protobuf JSON.
    pub fn to_line(&self, entry: &str) -> Result<String, serde_json::Error> {
        Ok(format!(r#"{{"entry":{entry},"salvage":{}}}"#, serde_json::to_string(self)?))
    }

    /// Reads a line: the entry to send as protobuf JSON, and what is known of it. With `rebooks`, a conflict that has an entry in its stead
    /// is new. None: the line has another form.
    pub fn read_line(text: &str, rebooks: bool) -> Option<(String, Self)> {
        let Line { entry, mut salvage } = serde_json::from_str(text).ok()?;
        if rebooks && salvage.now == Now::Conflict && salvage.rebook.is_some() {
            salvage.now = Now::New;
        }
        Some((salvage.rebook.take().unwrap_or(entry).to_string(), salvage))
    }

    /// Why the entry is not appended. None: it is. One that is present already is sent, too: that adds nothing, and brings its receipt.
    pub const fn why_left_out(&self) -> Option<&'static str> {
        match (self.evidence, self.now) {
            (Evidence::Refused, _) => Some("refused"),
            _ if self.had_conditions => Some("had_conditions"),
            (_, Now::New | Now::Present) => None,
            (_, Now::Conflict) => Some("conflict"),
            (_, Now::DateClosed) => Some("date_closed"),
            (_, Now::NoJournal) => Some("no_journal"),
            (_, Now::ImportAgain) => Some(IMPORT_AGAIN),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_reads_back_and_only_what_is_new_or_there_is_sent() {
        let salvaged = |evidence, now| Salvaged {
            journal: "j".into(),
            seq: Some(7),
            entry_hash: Some("ab".into()),
            content_hash: "cd".into(),
            recorded_at: "2026-01-05T00:00:00Z".into(),
            class: "city".into(),
            evidence,
            now,
            now_seq: None,
            outcomes: None,
            rebook: None,
            net_request: None,
            had_conditions: false,
            why: None,
            repeats_references_of: Vec::new(),
            not_repeated: false,
        };
        let new = salvaged(Evidence::Possible, Now::New);
        let line = new.to_line(r#"{"key":"k"}"#).expect("JSON");
        assert_eq!(
            line,
            r#"{"entry":{"key":"k"},"salvage":{"journal":"j","seq":7,"entry_hash":"ab","content_hash":"cd","recorded_at":"2026-01-05T00:00:00Z","class":"city","evidence":"possible","now":"new"}}"#
        );
        assert_eq!(Salvaged::read_line(&line, false), Some((r#"{"key":"k"}"#.to_owned(), new.clone())));
        assert_eq!(Salvaged::read_line(r#"{"key":"k"}"#, false), None);
        let why = |evidence, now| salvaged(evidence, now).why_left_out();
        assert_eq!((new.why_left_out(), why(Evidence::Acknowledged, Now::Present)), (None, None));
        for now in [Now::Conflict, Now::DateClosed, Now::NoJournal, Now::ImportAgain] {
            let word = serde_json::to_value(now).expect("JSON");
            assert_eq!(why(Evidence::Acknowledged, now), word.as_str(), "as in the line");
        }
        assert_eq!(why(Evidence::Refused, Now::New), Some("refused"));
    }

    #[test]
    fn a_conflict_is_rebooked_only_on_request() {
        for (now, rebook, rebooks, sent) in [
            ("conflict", r#"{"key":"other"}"#, false, None),
            ("conflict", r#"{"key":"other"}"#, true, Some(r#"{"key":"other"}"#)),
            ("conflict", "null", true, None),
            ("present", r#"{"key":"other"}"#, false, Some(r#"{"key":"other"}"#)),
        ] {
            let known =
                r#""journal":"j","content_hash":"","recorded_at":"","class":"city","evidence":"possible""#;
            let line =
                format!(r#"{{"entry":{{"key":"k"}},"salvage":{{{known},"now":"{now}","rebook":{rebook}}}}}"#);
            let (entry, salvaged) = Salvaged::read_line(&line, rebooks).expect("a line");
            assert_eq!(salvaged.why_left_out().is_none().then_some(&*entry), sent, "{line} {rebooks}");
        }
    }
}
