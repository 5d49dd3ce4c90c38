//! Reads a request with net limits: the whole input, or the lines that `tercet salvage` has marked as one.
//!
//! Invariant: no part of such a request is ever returned. Alone it would move money that the rest was to move back.

use std::io::BufRead;

use prost::Message;
use tercet_proto::limits::{MAX_REQUEST_BYTES, MAX_REQUEST_ENTRIES};

use super::{Batch, Batches, InputError, Item};
use tercet_recovery::salvaged::{NetRequest, Salvaged};

/// Why a salvaged entry is left out that could be appended, if the others of its request could.
const WITH_ITS_REQUEST: &str = "of_the_same_net_request";

impl Item {
    pub(super) fn net_request(&self) -> Option<&NetRequest> {
        self.salvaged.as_ref()?.net_request.as_ref()
    }
}

impl<R: BufRead> Batches<R> {
    /// Makes the whole input one request with net limits.
    pub(crate) fn netting(self, net_limits: bool) -> Self {
        Self { net_limits, ..self }
    }

    /// The request that begins with `first`. None: it is left out.
    pub(super) fn net_batch(&mut self, first: Item) -> Result<Option<Batch>, InputError> {
        let (line, marked) = (first.line, first.net_request().cloned());
        let mut batch = Batch { journal: first.journal.clone(), net_limits: true, ..Batch::default() };
        let (mut next, mut bytes) = (Some(first), 0);
        while let Some(item) =
            next.filter(|item| item.net_request() == marked.as_ref() && item.journal == batch.journal)
        {
            bytes += item.entry.encoded_len();
            // This bounds memory. The node counts the bytes exactly.
            if batch.entries.len() == MAX_REQUEST_ENTRIES || bytes > MAX_REQUEST_BYTES {
                let why =
                    format!("a request with net limits has at most {MAX_REQUEST_ENTRIES} entries and 4 MiB");
                return Err(self.at_line(why));
            }
            batch.push(item);
            let is_whole = marked.as_ref().is_some_and(|marked| marked.entries == batch.entries.len());
            next = if is_whole { None } else { self.next_entry()? };
        }
        let found = batch.entries.len();
        if let Some(NetRequest { id, entries }) = marked.filter(|marked| marked.entries != found) {
            let why = format!(
                "{found} of the {entries} lines of net request {id:?} follow each other here: keep all of them, or none"
            );
            return Err(InputError::Line { file: self.file.clone(), line, why });
        }
        let reasons = || batch.salvaged.iter().flatten().map(Salvaged::why_left_out);
        if reasons().all(|why| why.is_none()) {
            return Ok(Some(batch));
        }
        reasons().for_each(|why| *self.left_out.entry(why.unwrap_or(WITH_ITS_REQUEST)).or_default() += 1);
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTE: &str = r#"{"key":"k","kind":"note","businessDate":"2026-01-05"}"#;

    /// A salvaged line; with an id, one of a request of three.
    fn line(id: &str, now: &str) -> String {
        let net = if id.is_empty() {
            String::new()
        } else {
            format!(r#","net_request":{{"id":"{id}","entries":3}}"#)
        };
        let known =
            r#""journal":"j","content_hash":"","recorded_at":"","class":"city","evidence":"possible""#;
        format!("{{\"entry\":{NOTE},\"salvage\":{{{known},\"now\":\"{now}\"{net}}}}}\n")
    }

    /// The batches of at most two entries, with `*` for net limits, and then the error or what is left out.
    fn read(text: &str, net_limits: bool) -> String {
        let mut input = Batches::new(text.as_bytes(), "f", Some("j".to_owned()), 2).netting(net_limits);
        let mut told = String::new();
        loop {
            match input.next_batch() {
                Ok(Some(batch)) => {
                    told += &format!("{:?}{} ", batch.lines, if batch.net_limits { "*" } else { "" })
                }
                Ok(None) => return format!("{told}{:?}", input.left_out()),
                Err(error) => return format!("{told}{error}"),
            }
        }
    }

    #[test]
    fn a_salvaged_request_is_sent_whole_or_not_at_all() {
        let (lone, a, b) = (("", "new"), ("a", "new"), ("b", "new"));
        let rows: [(&[(&str, &str)], &str); 6] = [
            (&[lone, a, a, a, b, b, b, lone], "[1] [2, 3, 4]* [5, 6, 7]* [8] {}"),
            (&[a, ("a", "present"), a], "[1, 2, 3]* {}"),
            (&[a, ("a", "conflict"), a, lone], r#"[4] {"conflict": 1, "of_the_same_net_request": 2}"#),
            (&[lone, a, a], "[1] f:2: 2 of the 3 lines"),
            (&[a, lone, a, a], "f:1: 1 of the 3 lines"),
            (&[a, a, b, b, b], "f:1: 2 of the 3 lines"),
        ];
        for (lines, expected) in rows {
            let told = read(&lines.iter().map(|(id, now)| line(id, now)).collect::<String>(), false);
            assert!(told.starts_with(expected), "{lines:?}: {told}");
        }
    }

    #[test]
    fn with_the_flag_the_whole_input_is_one_request() {
        let notes = |count| format!("{NOTE}\n").repeat(count);
        assert_eq!(read(&notes(3), true), "[1, 2, 3]* {}");
        assert!(read(&(notes(3) + "{]"), true).starts_with("f:4: "));
        assert!(read(&notes(MAX_REQUEST_ENTRIES + 1), true).starts_with("f:8193: a request with net limits"));
        assert!(read(&line("", "conflict"), true).ends_with("leave --net-limits out"));
    }
}
