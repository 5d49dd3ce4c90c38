//! Reads a request with net limits, which is the whole input.
//!
//! Invariant: no part of such a request is ever returned. Alone it would move money that the rest was to move back.

use std::io::BufRead;

use prost::Message;
use tercet_proto::limits::{MAX_REQUEST_BYTES, MAX_REQUEST_ENTRIES};

use super::{Batch, Batches, InputError};

impl<R: BufRead> Batches<R> {
    /// Makes the whole input one request with net limits.
    pub(crate) fn netting(self, net_limits: bool) -> Self {
        Self { net_limits, ..self }
    }

    /// None: the input has ended.
    pub(super) fn net_batch(&mut self) -> Result<Option<Batch>, InputError> {
        let (mut batch, mut bytes) = (Batch { net_limits: true, ..Batch::default() }, 0);
        while let Some(item) = self.next_entry()? {
            bytes += item.entry.encoded_len();
            // This bounds memory. The node counts the bytes exactly.
            if batch.entries.len() == MAX_REQUEST_ENTRIES || bytes > MAX_REQUEST_BYTES {
                let why =
                    format!("a request with net limits has at most {MAX_REQUEST_ENTRIES} entries and 4 MiB");
                return Err(self.at_line(why));
            }
            batch.push(item);
        }
        Ok((!batch.entries.is_empty()).then_some(batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTE: &str = r#"{"key":"k","kind":"note","businessDate":"2026-01-05"}"#;

    /// The batches of at most two entries, with `*` for net limits, and then the error.
    fn read(text: &str) -> String {
        let mut input = Batches::new(text.as_bytes(), "f", Some("j".to_owned()), 2).netting(true);
        let mut told = String::new();
        loop {
            match input.next_batch() {
                Ok(Some(batch)) => {
                    told += &format!("{:?}{} ", batch.lines, if batch.net_limits { "*" } else { "" })
                }
                Ok(None) => return told,
                Err(error) => return format!("{told}{error}"),
            }
        }
    }

    #[test]
    fn with_the_flag_the_whole_input_is_one_request() {
        let notes = |count| format!("{NOTE}\n").repeat(count);
        assert_eq!(read(&notes(3)), "[1, 2, 3]* ");
        assert!(read(&(notes(3) + "{]")).starts_with("f:4: "));
        assert!(read(&notes(MAX_REQUEST_ENTRIES + 1)).starts_with("f:8193: a request with net limits"));
    }
}
