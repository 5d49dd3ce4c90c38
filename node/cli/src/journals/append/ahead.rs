//! Reads the next batches of `tercet append` on a thread of their own, while the cluster works on the one before.
//!
//! Invariants: the caller learns of a bad line only when it comes to that batch, so reading ahead changes nothing
//! that the command says; an input that stalls holds no receipt back; at most two batches wait; a thread that dies is not the input's end.

use std::io::BufRead;

use tokio::sync::mpsc;

use super::input::{Batch, Batches, InputError};
use crate::common::exit::Failure;

/// One call of [`Batches::next_batch`], and the state of the input behind it.
pub(super) struct Step {
    pub(super) batch: Result<Option<Batch>, InputError>,
    pub(super) read_bytes: u64,
}

/// Nobody waits for the thread: it may be reading from a pipe that stays open. When this is dropped, it ends behind its batch.
pub(super) struct ReadAhead(mpsc::Receiver<Step>);

impl ReadAhead {
    pub(super) fn start(mut input: Batches<impl BufRead + Send + 'static>) -> Result<Self, Failure> {
        let (sender, steps) = mpsc::channel(1);
        let read = move || {
            loop {
                let batch = input.next_batch();
                let is_last = !matches!(batch, Ok(Some(_)));
                let step = Step { batch, read_bytes: input.read_bytes() };
                if sender.blocking_send(step).is_err() || is_last {
                    return;
                }
            }
        };
        match std::thread::Builder::new().name("input".to_owned()).spawn(read) {
            Ok(_) => Ok(Self(steps)),
            Err(error) => Err(Failure::failed(format!("cannot start to read the input: {error}"))),
        }
    }

    /// The last step is the input's end, or its first fault.
    pub(super) async fn next_step(&mut self) -> Result<Step, Failure> {
        self.0.recv().await.ok_or_else(|| Failure::failed("reading the input has stopped before its end"))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Write};

    use super::*;

    const NOTE: &str = r#"{"key":"k","kind":"note","businessDate":"2026-01-05"}"#;

    #[tokio::test]
    async fn a_batch_does_not_wait_for_the_next_line_and_knows_nothing_of_later_ones() {
        let (source, mut producer) = std::io::pipe().expect("a pipe");
        let input = Batches::new(BufReader::new(source), "-", Some("j".to_owned()), 1);
        let mut ahead = ReadAhead::start(input).expect("a thread");
        writeln!(producer, "{NOTE}").expect("written");
        let first = ahead.next_step().await.expect("a step");
        assert_eq!(first.batch.expect("valid").expect("a batch").lines, [1]);

        writeln!(producer, "{NOTE}\n{{]").expect("written");
        let second = ahead.next_step().await.expect("a step");
        assert_eq!(second.batch.expect("valid").expect("a batch").lines, [2]);
        assert_eq!(second.read_bytes, 2 * NOTE.len() as u64 + 1);
        let third = ahead.next_step().await.expect("a step");
        assert!(matches!(third.batch, Err(InputError::Line { line: 3, .. })), "{:?}", third.batch);
        assert!(ahead.next_step().await.is_err(), "no step is not the end of the input");
    }
}
