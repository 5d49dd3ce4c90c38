//! What the imports of releases up to 0.5.0 have left: their keys, their lists of rejections, and the refusals that they did not record.
//! Such an import may still run after the raise.
//!
//! Invariants: a file that one of them has imported books nothing again, and keeps its answers; a payment that one of them may have
//! refused stays refused until an operator confirms it, because its bank may have sent it again under other references.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use tercet_calendar::plus_days;
use tercet_iso20022::message::{MessageType, minor_units};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::books::{Attempts, Books};
use super::details::{Details, compare, has_terms_of, outcome_by};
use super::tombstones::{Tombstone, is_tombstone};
use crate::import::causes::Cause;
use crate::import::draft::keys::{Key, is_given};
use crate::import::draft::payload::asked_date;
use crate::import::read::files::{CSV_ANSWER, XML_ANSWER};
use crate::import::read::input::{Instruction, Part, Said};
use crate::import::slots::{Outcome, Remark, Slot, State};
use crate::participants::bank_name;
use crate::records::{IMPORT_CLAIM, IMPORT_REJECTED, IMPORTED};

/// An inbox that version 0.3.0 has answered more days ago than these has only payments of closed dates. They are counted in business dates,
/// which do not pass while a cluster is stopped.
const STRICT_DAYS: i32 = 40;
/// A rejection was listed while its date was open, and so within so many days of that.
const LISTED_WITHIN_DAYS: i32 = 14;
/// The codes of the listed rejections. The lists have their places.
const LISTED_CODES: [&str; 5] = ["AM05", "AG01", "AG03", "AGNT", "AM03"];

/// Such a key has only a transaction's strongest reference, and its bank as the file spells it.
impl Key {
    /// The key of a payment that has a UETR.
    pub(crate) fn by_uetr(kind: MessageType, payer: &str, uetr: &str) -> Self {
        Self::of(&[kind.name(), &bank_name(payer), "uetr", uetr])
    }

    /// The key of a payment that has a TxId and no UETR.
    pub(crate) fn by_tx_id(kind: MessageType, payer: &str, date: BusinessDate, tx_id: &str) -> Self {
        Self::of(&[kind.name(), &bank_name(payer), "tx", &date.to_string(), tx_id])
    }

    /// The key of a payment, if `payer` is taken to pay it. The row of a table has no `MsgId`.
    fn of_payment(it: &Instruction<'_>, payer: &str, date: BusinessDate, tx_id: &str) -> Self {
        let (kind, id) = (it.part.kind, &it.part.id);
        if !it.uetr.is_empty() {
            Self::by_uetr(kind, payer, it.uetr)
        } else if is_given(tx_id) || id.is_empty() {
            Self::by_tx_id(kind, payer, date, tx_id)
        } else {
            Self::of(&[
                kind.name(),
                &bank_name(payer),
                "message",
                &date.to_string(),
                id,
                &it.position.to_string(),
            ])
        }
    }

    /// The key of a return of the payment that is booked under `payment_key`. The payments of a group return have no positions in it.
    pub(crate) fn of_return(payment_key: &str, back: &Instruction<'_>) -> Self {
        let kind = MessageType::Pacs004.name();
        if is_given(back.return_id) {
            return Self::of(&[kind, payment_key, "return", back.return_id]);
        }
        let is_of_group = back.part.message().is_some_and(|it| it.group_return().is_some());
        let position = if is_of_group { 0 } else { back.position };
        Self::of(&[kind, payment_key, "message", &back.part.id, &position.to_string()])
    }

    /// The key as the journal has it, without a suffix.
    pub(crate) fn old_stem(self) -> String {
        format!("{IMPORTED}{self}")
    }

    /// Reverses [`Key::old_stem`], with or without a suffix.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (hash, suffix) = text.strip_prefix(IMPORTED)?.split_at_checked(32)?;
        let is_suffix = suffix.is_empty() || suffix.strip_prefix(':')?.parse::<u8>().is_ok();
        Some(Self(u128::from_str_radix(hash, 16).ok().filter(|_| is_suffix)?.to_be_bytes()))
    }
}

/// The keys that a payment may have got. The first bank that its file names may have been taken to pay, and its id may have been misread.
pub(crate) fn payment_keys(it: &Instruction<'_>) -> Vec<String> {
    let Some(date) = it.written_date else { return Vec::new() };
    let misread =
        it.part.rules.order.table.encoding.and_then(|encoding| encoding.misread_as_gb18030(it.tx_id));
    let addressed = Some((it.addressed[0], it.tx_id)).filter(|(bank, _)| *bank != it.debited_agent);
    let spellings = [(it.debited_agent, it.tx_id)].into_iter().chain(addressed);
    let spellings = spellings.chain(misread.as_deref().map(|id| (it.debited_agent, id)));
    spellings.map(|(payer, id)| Key::of_payment(it, payer, date, id).old_stem()).collect()
}

/// The same, and in a journal of such a release those of a month of earlier dates that a row without a date may have been given.
pub(crate) fn keys_to_look_up(it: &Instruction<'_>, is_converted: bool) -> Vec<String> {
    let is_due = is_converted && it.is_undated() && it.uetr.is_empty() && !it.is_confirmed();
    let dates = (1..=31).take_while(|_| is_due).filter_map(|back| plus_days(it.date?, -back));
    let earlier = dates.map(|date| Key::by_tx_id(it.part.kind, it.debited_agent, date, it.tx_id).old_stem());
    payment_keys(it).into_iter().chain(earlier).collect()
}

/// What the entries under those keys mean for a payment.
pub(crate) enum Earlier<'s> {
    Answer(&'s v1::StoredEntry, Outcome),
    Obstacle(Cause),
}

/// None: they are of other transactions, which are not in its way.
pub(crate) fn earlier<'s>(
    it: &Instruction<'_>,
    found: impl Iterator<Item = &'s v1::StoredEntry>,
) -> Option<Earlier<'s>> {
    let (mut refusal, mut obstacle) = (None, None);
    for (stored, entry) in found.filter_map(|stored| Some((stored, stored.entry.as_ref()?))) {
        let is_same_date = asked_date(entry) == it.written_date;
        let is_same = has_terms_of(it, entry) && (is_same_date || it.is_undated());
        let details = is_same.then(|| compare(it, entry));
        let is_edited = it.part.is_table()
            && (details == Some(Details::Different)
                || details == Some(Details::Changed) && !it.part.rules.order.assumes_same_customers);
        match details {
            _ if Tombstone::read(entry).is_some_and(|tombstone| tombstone.stands_for(it)) => {
                refusal = refusal.or(Some(stored));
            }
            _ if entry.kind() != Kind::Payment => {}
            Some(_) if stored.refused.is_some() => refusal = refusal.or(Some(stored)),
            // The ledger asks whether it is meant again.
            _ if !is_same_date && it.uetr.is_empty() => {}
            Some(details) if !is_edited => {
                return Some(Earlier::Answer(stored, reviewed(it, entry, outcome_by(details, it, stored))));
            }
            _ if stored.refused.is_some() || !is_given(it.tx_id) && !is_given(it.uetr) => {}
            _ => {
                let is_row =
                    |ids: &v1::References| ids.message_id.is_empty() && ids.transaction_id == it.tx_id;
                let is_changed_row =
                    it.part.is_table() && is_same_date && entry.references.as_ref().is_some_and(is_row);
                obstacle = match is_changed_row {
                    true if !it.is_confirmed() => Some(Cause::ChangedRow(stored.seq)),
                    true if !is_given(it.uetr) => obstacle,
                    _ => Some(Cause::Duplicate(stored.seq)),
                };
            }
        }
    }
    refusal.map(|stored| Earlier::Answer(stored, Outcome::known(stored))).or(obstacle.map(Earlier::Obstacle))
}

/// Remarks on a payment that an early release has booked against what its file says.
fn reviewed(it: &Instruction<'_>, entry: &v1::Entry, outcome: Outcome) -> Outcome {
    let mut owners = [it.debited_agent, it.credited_agent].into_iter().zip(&entry.postings);
    let remark = if it.objection == Some(Cause::Announcement) {
        Some(Remark::Announcement)
    } else {
        owners
            .any(|(bank, posting)| !it.part.rules.banks.may_have_used(bank, &posting.account))
            .then_some(Remark::OtherBanks)
    };
    let is_standing = outcome.is_known && !matches!(outcome.remark, Some(Remark::Reversed(_)));
    Outcome { remark: remark.filter(|_| is_standing).or(outcome.remark), ..outcome }
}

/// Whether an entry under a return's key is that very return. The first share of a divided one is smaller than the return.
fn is_entry_of(back: &Instruction<'_>, entry: &v1::Entry, may_be_divided: bool) -> bool {
    let has_amount = entry.postings.first().zip(back.amount).is_none_or(|(share, whole)| {
        share.amount == whole.minor_units || share.amount < whole.minor_units && may_be_divided
    });
    entry.references.as_ref().is_some_and(|ids| ids.message_id == back.part.id)
        && entry.kind() == Kind::Reversal
        && asked_date(entry) == back.written_date
        && has_amount
}

/// The keys that a return may have got, one for each of these entries.
pub(crate) fn return_keys(back: &Instruction<'_>, payment_keys: &[String]) -> Vec<String> {
    payment_keys.iter().map(|key| Key::of_return(key, back).old_stem()).collect()
}

/// The entry that a return has got under one of its [`return_keys`].
pub(crate) fn recorded_return<'s>(
    back: &Instruction<'_>,
    stems: &[String],
    found: &'s Attempts,
) -> Option<&'s v1::StoredEntry> {
    let is_ours = |stored: &&v1::StoredEntry| {
        stored.entry.as_ref().is_some_and(|entry| {
            is_entry_of(back, entry, stems.len() > 1)
                || Tombstone::read(entry).is_some_and(|tombstone| tombstone.is_of_message(back))
        })
    };
    stems
        .iter()
        .flat_map(|stem| found.of(stem))
        .filter(is_ours)
        .min_by_key(|it| it.refused.is_some() || is_tombstone(it))
}

/// The hash by which a list names a transaction. `sender` is empty, unless the rejection holds only for that sender.
fn listed_hash(it: &Instruction<'_>, sender: &str) -> Key {
    let is_return = it.part.kind == MessageType::Pacs004;
    let is_named = if is_return { is_given(it.return_id) } else { is_given(it.tx_id) || !it.uetr.is_empty() };
    let amount = minor_units(it.amount_text, 4).ok().or(it.amount.map(|amount| amount.minor_units));
    let currency = it.amount.map_or(it.currency.to_owned(), |amount| amount.currency.code_text());
    let (date, position) =
        (it.written_date.map_or(0, BusinessDate::number), if is_named { 0 } else { it.position });
    let terms = format!("{date} {} {currency} {position}", amount.unwrap_or(0));
    let [from, to, sender] = [it.addressed[0], it.addressed[1], sender].map(bank_name);
    let ids = [it.instruction_id, it.end_to_end_id, it.tx_id, it.uetr, it.return_id];
    Key::of(&[&[it.part.kind.name(), &it.part.id, &from, &to, &sender, &terms][..], &ids].concat())
}

/// What an import has learnt of their rejections.
pub(crate) struct Legacy<'b> {
    books: &'b Books<'b>,
    /// The dates whose lists are read, and the code of each rejection in them.
    dates: HashSet<BusinessDate>,
    listed: HashMap<Key, &'static str>,
    /// By the reference of a date's claims: whether version 0.3.0 has imported anything on it.
    strict_dates: HashMap<String, bool>,
}

/// What the folder's answer to a part says. Releases before 0.5.0 have recorded their rejections nowhere else.
fn earlier_answer<'p>(folder: &Path, part: &'p Part<'_>) -> &'p Said {
    part.said.get_or_init(|| {
        let (end, start, code) = match part.message() {
            Some(_) => (XML_ANSWER, "<StsId>", "<Cd>AM05<"),
            None => (CSV_ANSWER, "\n", ",RJCT,AM05,"),
        };
        let text =
            std::fs::read_to_string(part.file.answer_path(folder, &part.hash(), end)).unwrap_or_default();
        let place = |said: &str| said.split(['<', ',']).next()?.parse().ok().filter(|_| said.contains(code));
        let mut reasons = text.split("<AddtlInf>").skip(1).filter_map(|rest| rest.split('<').next());
        Said {
            has_till_time: reasons.any(|reason| reason.contains("TillTm")),
            duplicates: text.split(start).filter_map(place).collect(),
        }
    })
}

impl<'b> Legacy<'b> {
    pub(crate) fn new(books: &'b Books<'b>) -> Self {
        Self { books, dates: HashSet::new(), listed: HashMap::new(), strict_dates: HashMap::new() }
    }

    /// Bars the open slots that were rejected, or may have been.
    pub(crate) async fn keep_rejections(&mut self, slots: &mut [Slot<'_>]) -> Result<(), ClientError> {
        let is_due = |slot: &&mut Slot<'_>| {
            slot.is_open()
                && !slot.it.is_confirmed_by_name()
                && !matches!(slot.state, State::Barred(Cause::OtherSender | Cause::Fault))
        };
        for slot in slots.iter_mut().filter(is_due) {
            let mut cause = self.listed_rejection(slot.it).await?;
            let is_undecided = matches!(
                slot.state,
                State::Drafted(_) | State::Barred(Cause::ChangedRow(_) | Cause::MayRepeat(_))
            );
            if cause.is_none() && is_undecided && self.books.settings.all_rules_from > 1 {
                cause = self.unrecorded_rejection(slot.it).await?;
            }
            cause.into_iter().for_each(|cause| slot.state = State::Barred(cause));
        }
        Ok(())
    }

    async fn listed_rejection(&mut self, it: &Instruction<'_>) -> Result<Option<Cause>, ClientError> {
        let Books { calendar, banks, settings, .. } = self.books;
        let is_listable = |date: &BusinessDate| settings.all_rules_from > 1 || !calendar.is_closed(*date);
        if let Some(date) = it.written_date.filter(|date| is_listable(date) && self.dates.insert(*date)) {
            let until = plus_days(date, LISTED_WITHIN_DAYS).filter(|later| Some(*later) < calendar.today);
            for stored in
                self.books.find(&[format!("{IMPORT_REJECTED}-{date}")], (None, until)).await?.entries
            {
                let list =
                    stored.entry.filter(|entry| entry.key.starts_with(IMPORT_REJECTED)).unwrap_or_default();
                let code = |place: u8| LISTED_CODES.get(usize::from(place)).copied().unwrap_or("NARR");
                self.listed.extend(
                    list.payload.as_chunks::<17>().0.iter().map(|[hash @ .., at]| (Key(*hash), code(*at))),
                );
            }
        }
        let mut senders = vec![""];
        match &it.part.rules.order.sender {
            _ if self.listed.is_empty() => return Ok(None),
            _ if it.is_confirmed() => {}
            Some(sender) => senders.push(sender),
            None if self.listed.values().any(|code| *code == "AG01") => senders.extend(banks.senders()),
            None => {}
        }
        Ok(senders.into_iter().find_map(|sender| self.listed.get(&listed_hash(it, sender))).map(|code| {
            match *code {
                "AG01" => Cause::OtherSender,
                code => Cause::RejectedBefore(code),
            }
        }))
    }

    /// Releases before 0.5.0 have recorded their rejections only in their answers.
    async fn unrecorded_rejection(&mut self, it: &Instruction<'_>) -> Result<Option<Cause>, ClientError> {
        let said = it.part.rules.order.answers.as_deref().map(|folder| earlier_answer(folder, it.part));
        let place = if it.part.is_table() { it.line as usize } else { it.position };
        if said.is_some_and(|said| said.duplicates.contains(&place)) {
            return Ok(Some(Cause::RejectedBefore("AM05")));
        }
        let is_timed = it.particulars.has_till_time;
        if is_timed && said.is_some_and(|said| said.has_till_time) {
            return Ok(Some(Cause::RefusedAsTimed));
        }
        if !(is_timed || is_given(it.tx_id)) || !self.may_be_refused_before(it.sent_on()).await? {
            return Ok(None);
        } else if is_timed {
            return Ok(Some(Cause::RefusedAsTimed));
        }
        // Version 0.3.0 let no two payments of a bank share their date and TxId.
        let shares_tx_id = |entry: &v1::Entry| {
            Key::parse(&entry.key).is_some()
                && entry.kind() == Kind::Payment
                && asked_date(entry) == it.written_date
                && entry.references.as_ref().is_some_and(|ids| ids.transaction_id == it.tx_id)
                && entry
                    .postings
                    .first()
                    .is_some_and(|debit| self.books.banks.owns(it.debited_agent, &debit.account))
        };
        let found = self.books.find(&[it.tx_id], (it.date, None)).await?.entries;
        let is_shared =
            found.iter().filter(|it| it.refused.is_none()).flat_map(|it| &it.entry).any(shares_tx_id);
        Ok((is_shared && it.part.kind != MessageType::Pacs004).then_some(Cause::RefusedAsTwin))
    }

    /// Whether version 0.3.0 has imported into the journal since this date. Only its claims have no `instruction_id`.
    async fn may_be_refused_before(&mut self, since: Option<BusinessDate>) -> Result<bool, ClientError> {
        let Some((since, today)) = since.zip(self.books.calendar.today) else { return Ok(false) };
        let dates = (0..STRICT_DAYS).filter_map(|back| plus_days(today, -back));
        let dates = dates.take_while(|date| *date >= since.min(today));
        let dates = Vec::from_iter(dates.map(|date| format!("{IMPORT_CLAIM}-{date}")));
        let unknown = Vec::from_iter(dates.iter().filter(|date| !self.strict_dates.contains_key(*date)));
        let found = self.books.find(&unknown, (None, None)).await?;
        for date in unknown {
            let is_strict = |entry: &v1::Entry| {
                entry.key.starts_with(date)
                    && entry.references.as_ref().is_some_and(|ids| ids.instruction_id.is_empty())
            };
            self.strict_dates
                .insert(date.clone(), found.entries.iter().flat_map(|it| &it.entry).any(is_strict));
        }
        Ok(dates.iter().any(|date| self.strict_dates[date]))
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::Transaction;

    use super::*;
    use crate::import::draft::entries::example_return;
    use crate::import::paid::Paid;
    use crate::import::read::input::{example, example_instruction};

    #[test]
    fn a_return_keeps_only_the_answer_to_its_own_message_and_amount() {
        let back = |id| example_instruction(MessageType::Pacs004, id, example());
        for (id, amount, may_be_divided, expected) in [
            ("M", 100, false, true),
            ("N", 100, false, false),
            ("M", 60, false, false),
            ("M", 60, true, true),
            ("M", 101, true, false),
        ] {
            let entry = example_return(back(id), Paid::default(), amount).entry;
            assert_eq!(is_entry_of(&back("M"), &entry, may_be_divided), expected, "{id} {amount}");
        }
    }

    /// The values are those of another implementation of SHA-256.
    #[test]
    fn the_keys_are_those_of_the_releases() {
        let paid = |payment| payment_keys(&example_instruction(MessageType::Pacs008, "M", payment));
        assert_eq!(paid(Transaction { uetr: "u", ..example() }), ["iso:330a7fc5fd11aa7847ec241f36b19bf7"]);
        assert_eq!(paid(example()), ["iso:42c8629134b3aca0ca4af519ec29a48a"]);
        assert_eq!(paid(Transaction { tx_id: "", ..example() }), ["iso:ee4fd0ba344cb867947b6c7066016ac0"]);
        for (return_id, key) in
            [("R", "iso:90a49701e2efd6619893a664f7c94ce5"), ("", "iso:8b5f934aae50a981eca418bbf97854cb")]
        {
            let back = example_instruction(MessageType::Pacs004, "M", Transaction { return_id, ..example() });
            assert_eq!(Some(Key::of_return("iso:0", &back)), Key::parse(&format!("{key}:9")));
        }
    }
}
