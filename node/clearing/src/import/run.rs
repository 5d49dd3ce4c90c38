//! Takes the files of an import through its steps: first all payments, then all returns.
//!
//! Invariants: small files share requests, but are answered before a large one is followed by another; files with returns are read a second
//! time instead of being kept; a key counts once in a message.

use std::collections::HashSet;

use tercet_iso20022::message::{FaultCode, MessageType};
use tercet_iso20022::read::Form;
use tercet_ledger::doubts::import_during;
use tercet_proto::limits::MAX_PAYLOAD_BYTES;

use super::answer::answers::Answers;
use super::answer::report::Report;
use super::causes::Cause;
use super::decide::Decider;
use super::draft::entries::PAYLOAD_BYTES;
use super::draft::keys::Key;
use super::lookup::books::Books;
use super::lookup::groups;
use super::lookup::returns::MAX_RETURNS;
use super::read::doubts;
use super::read::files::InputFile;
use super::read::input::{Content, Instruction, Part, Rules};
use super::slots::{MAX_DRAFTS, Slot, State};
use super::verdict::Verdict;
use crate::Notice;
use crate::failure::Failure;

/// Files are read until they have so many bytes, or [`MAX_DRAFTS`] transactions. Then they are booked and answered.
const GROUP_BYTES: u64 = 2 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    Payments,
    Returns,
}

/// A transaction, and the index of its part.
type Order<'a> = (usize, Instruction<'a>);

struct Run<'r, 'l> {
    books: &'r Books<'r>,
    decider: Decider<'r>,
    answers: Option<&'r Answers<'r>>,
    report: &'r mut Report<'l>,
}

/// Books and answers the files.
pub(crate) async fn run(
    books: &Books<'_>,
    answers: Option<&Answers<'_>>,
    files: &[InputFile],
    rules: &Rules,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let mut run = Run { books, decider: Decider::new(books), answers, report };
    let with_returns = run.pass(Pass::Payments, files.iter().collect(), rules).await?;
    run.pass(Pass::Returns, with_returns, rules).await.map(drop)
}

impl Run<'_, '_> {
    /// Returns the files that have something for the next pass.
    async fn pass<'f>(
        &mut self,
        pass: Pass,
        files: Vec<&'f InputFile>,
        rules: &Rules,
    ) -> Result<Vec<&'f InputFile>, Failure> {
        let (mut later, mut group) = (Vec::new(), Vec::new());
        // The bytes of the group's files, those of them that count as progress, and its transactions.
        let (mut bytes, mut progress, mut count) = (0, 0, 0);
        for file in files {
            let parts = rules.read(file);
            let is_return = |part: &Part<'_>| part.kind == MessageType::Pacs004;
            if pass == Pass::Payments && parts.iter().any(is_return) {
                later.push(file);
            } else {
                progress += file.bytes;
            }
            let is_due = |part: &Part<'_>| part.is_unread() || is_return(part) == (pass == Pass::Returns);
            for mut part in parts.into_iter().filter(is_due) {
                if !part.doubts.is_empty() {
                    let Books { client, settings, .. } = self.books;
                    match Box::pin(doubts::waive(*client, settings, &rules.order, file, &part.doubts)).await?
                    {
                        Some(why) => part.content = Content::HeldBack(why),
                        None => part.doubts.iter().for_each(|doubt| {
                            self.report.listener.notify_of(
                                Notice::Overridden,
                                &part,
                                &format!("waived: {}", doubt.message),
                            );
                        }),
                    }
                }
                self.report.listener.notify_all_of(&part);
                if let Some(reason) = part.refusal() {
                    self.report.refuse(&part, &reason)?;
                    let is_xml =
                        matches!(part.content, Content::Other(_) | Content::Unreadable(_, Some(Form::Xml)));
                    if let Some(answers) = self.answers.filter(|_| is_xml) {
                        answers.refuse(file, reason, &self.books.system)?;
                    }
                } else if part.kind.moves_money() {
                    let whole = part.message().and_then(|message| message.group_return());
                    if let Some((whole, back)) =
                        whole.zip(part.transaction(0).filter(|it| it.fault.is_none()))
                    {
                        part.group = Some(groups::find(self.books, &back, &whole).await?);
                    }
                    count += part.len();
                    group.push(part);
                } else {
                    self.report.skip(&part);
                }
            }
            bytes += file.bytes;
            if bytes >= GROUP_BYTES || count >= MAX_DRAFTS {
                self.group(pass, &std::mem::take(&mut group), progress).await?;
                (bytes, progress, count) = (0, 0, 0);
                // A long import may outlive a takeover.
                let journal = self.books.client.journal_to_deliver(&self.books.journal).await?;
                rules.order.overrides.weigh_recovery(self.books.client, &journal, import_during).await?;
            }
        }
        self.group(pass, &group, progress).await?;
        Ok(later)
    }

    /// Books the parts, and answers those that are decided, also after a failure.
    async fn group(&mut self, pass: Pass, parts: &[Part<'_>], bytes: u64) -> Result<(), Failure> {
        let room = |part: &Part<'_>| Vec::with_capacity(if self.answers.is_some() { part.len() } else { 0 });
        let mut verdicts: Vec<Vec<Verdict>> = parts.iter().map(room).collect();
        let booked = self.book(pass, parts, &mut verdicts, bytes).await;
        let answered = parts.iter().zip(&verdicts).try_for_each(|(part, verdicts)| {
            if let Some(fault) = part.fault().filter(|_| part.len() == 0) {
                self.report.refuse(part, &fault)?;
            }
            match self.answers.filter(|_| verdicts.len() == part.len()) {
                Some(answers) => answers.answer(part, verdicts, &self.books.system),
                None => Ok(()),
            }
        });
        booked.and(answered)
    }

    async fn book(
        &mut self,
        pass: Pass,
        parts: &[Part<'_>],
        verdicts: &mut [Vec<Verdict>],
        mut bytes: u64,
    ) -> Result<(), Failure> {
        let mut left = parts.iter().map(|part| part.len() as u64).sum::<u64>();
        let mut orders =
            parts.iter().enumerate().flat_map(|(at, part)| part.transactions().map(move |it| (at, it)));
        // The keys of each part. A second transaction with the same one would get the first one's answer, and look booked.
        let mut seen = vec![HashSet::new(); parts.len()];
        // The same for the entries of earlier releases, whose keys tell less.
        let mut known = vec![HashSet::new(); parts.len()];
        while left > 0 {
            let chunk = next_chunk(&mut orders, if pass == Pass::Returns { MAX_RETURNS } else { MAX_DRAFTS });
            let slots = chunk.iter().map(|(at, it)| {
                let slot = Slot::new(it);
                let cause = match &it.fault {
                    Some(fault) if fault.code != FaultCode::NoCurrency => Cause::Fault,
                    _ if it.objection == Some(Cause::NotToPay) => return slot,
                    _ if !seen[*at].insert((slot.stem.hash, it.key_date())) => Cause::Repeated,
                    _ => return slot,
                };
                Slot { state: State::Decided(cause.into()), ..slot }
            });
            let mut slots = Vec::from_iter(slots);
            let sent = self.decider.decide(&mut slots).await;
            for (slot, (at, transaction)) in slots.into_iter().zip(&chunk) {
                let State::Decided(mut outcome) = slot.state else { continue };
                if Key::parse(&outcome.key).is_some() && !known[*at].insert(outcome.key.clone()) {
                    outcome = Cause::Repeated.into();
                }
                self.report.transaction(transaction, &outcome)?;
                verdicts[*at].extend(self.answers.map(|_| outcome.verdict));
            }
            sent?;
            let count = if chunk.is_empty() { left } else { (chunk.len() as u64).min(left) };
            let share = bytes.saturating_mul(count) / left;
            (bytes, left) = (bytes - share, left - count);
            self.report.listener.advance(share)?;
        }
        self.report.listener.advance(bytes)
    }
}

fn next_chunk<'a>(orders: &mut impl Iterator<Item = Order<'a>>, most: usize) -> Vec<Order<'a>> {
    let (mut chunk, mut payloads) = (Vec::new(), 0);
    for order in orders.take(most) {
        payloads += order.1.xml.len().min(MAX_PAYLOAD_BYTES);
        chunk.push(order);
        if payloads >= PAYLOAD_BYTES {
            break;
        }
    }
    chunk
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::Transaction;

    use super::super::read::input::{example, example_instruction};
    use super::*;

    #[test]
    fn a_chunk_ends_at_its_count_or_its_bytes_and_loses_nothing() {
        let lengths = |xml: &str, most| {
            let mut orders = (0..40).map(|at| {
                (at, example_instruction(MessageType::Pacs008, "M", Transaction { xml, ..example() }))
            });
            [(); 4].map(|()| next_chunk(&mut orders, most).len())
        };
        assert_eq!(lengths("", 30), [30, 10, 0, 0]);
        assert_eq!(lengths(&"x".repeat(MAX_PAYLOAD_BYTES), 30), [16, 16, 8, 0]);
    }
}
