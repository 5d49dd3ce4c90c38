//! What a run of entries has for each bank, and the bytes of those files. Pure.
//!
//! Invariants: a file has one form, session and currency, in the order of the journal; a batch is bounded in entries and in bytes.

use std::collections::{BTreeMap, HashSet};
use std::io::Write;

use serde::{Deserialize, Serialize};
use tercet_iso20022::message::MessageType;
use tercet_iso20022::write::WriteError;
use tercet_iso20022::write::csv::{Cell, CsvWriter};
use tercet_iso20022::write::forward::{self, Booked, Transactions};
use tercet_iso20022::write::xml::Heading;
use tercet_proto::canonical::Hash;

/// Each batch costs every bank a file and its syncs.
const MAX_ENTRIES: usize = 50_000;
const MAX_BYTES: usize = 24 << 20;
/// So much of each chain hash is kept, to find a fork.
pub(super) const MARK_BYTES: usize = 8;

const COLUMNS: [&str; 15] = [
    "type",
    "seq",
    "session",
    "date",
    "from",
    "to",
    "account",
    "amount",
    "currency",
    "id",
    "end_to_end_id",
    "uetr",
    "key",
    "original_seq",
    "details",
];

/// The forms of files, in the order in which a batch has them: a payment comes before what takes it back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Form {
    Pacs008,
    Pacs009,
    Credits,
    Pacs004,
    Debits,
}

impl Form {
    pub(super) const fn of(kind: MessageType) -> Self {
        match kind {
            MessageType::Pacs009 => Self::Pacs009,
            MessageType::Pacs004 => Self::Pacs004,
            _ => Self::Pacs008,
        }
    }

    const fn kind_and_ending(self) -> (Option<MessageType>, &'static str) {
        match self {
            Self::Pacs008 => (Some(MessageType::Pacs008), "pacs008.xml"),
            Self::Pacs009 => (Some(MessageType::Pacs009), "pacs009.xml"),
            Self::Pacs004 => (Some(MessageType::Pacs004), "pacs004.xml"),
            Self::Credits => (None, "credits.csv"),
            Self::Debits => (None, "debits.csv"),
        }
    }
}

/// What messages say of their sender.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sender {
    pub(super) house: String,
    pub(super) envelope: bool,
}

/// What a row says beside its posting.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) kind: &'static str,
    pub(super) account: String,
    pub(super) key: String,
    /// The payment that it takes back.
    pub(super) original_seq: Option<u64>,
    pub(super) details: String,
}

/// A row with what it needs of its posting. The texts are the date, both banks and three references.
#[derive(Debug)]
struct Line {
    row: Row,
    seq: u64,
    amount: i64,
    texts: [String; 6],
}

/// A line of a status file, without its seq. A session of 0 is none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) status: String,
    pub(super) session: u32,
    pub(super) currency: String,
    pub(super) reference: String,
}

/// A status file.
pub(super) fn write_statuses(out: &mut impl Write, statuses: &[(Status, u64)]) -> Result<(), WriteError> {
    let mut csv = CsvWriter::new(out, &["status", "session", "currency", "reference", "seq"])?;
    for (Status { status, session, currency, reference }, seq) in statuses {
        let session = if *session == 0 { Cell::Text("") } else { Cell::Number((*session).into()) };
        csv.row(&[
            Cell::Text(status),
            session,
            Cell::Text(currency),
            Cell::Text(reference),
            Cell::Number(*seq),
        ])?;
    }
    csv.finish()?;
    Ok(())
}

/// Which file it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Address {
    pub(super) bank: String,
    form: Form,
    session: u32,
    currency: String,
}

impl Address {
    /// What follows the number in its name.
    pub(super) fn ending(&self) -> String {
        format!("-session-{}-{}.{}", self.session, self.currency, self.form.kind_and_ending().1)
    }
}

/// What a file has: transactions, or lines.
#[derive(Debug, Default)]
pub(super) struct Content {
    first_seq: u64,
    pub(super) last_seq: u64,
    count: u64,
    total: u128,
    digits: u32,
    transactions: String,
    lines: Vec<Line>,
}

/// What a batch or a run has met.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub payments: u64,
    pub reversals: u64,
    /// Those of them that came with details, and went out without.
    pub without_details: u64,
    /// Those that came in a message, and went out as a row that holds their element.
    pub as_rows: u64,
    pub without_bank: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.payments += other.payments;
        self.reversals += other.reversals;
        self.without_details += other.without_details;
        self.as_rows += other.as_rows;
        self.without_bank += other.without_bank;
    }
}

/// Consecutive entries.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) files: BTreeMap<Address, Content>,
    /// For all banks, each with its seq.
    pub(super) statuses: Vec<(Status, u64)>,
    /// The beginning of each entry's chain hash.
    pub(super) marks: Vec<u8>,
    /// The last entry's seq and chain hash.
    pub(super) end: Option<(u64, Hash)>,
    pub(super) counts: Counts,
    /// Whether it has any other entry than delivery's own records.
    pub(super) has_news: bool,
    at_us: i64,
    bytes: usize,
}

impl Batch {
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES || self.marks.len() >= MAX_ENTRIES * MARK_BYTES
    }

    /// The seq of its first entry.
    pub(super) fn first_seq(&self) -> u64 {
        self.end.map_or(0, |(seq, _)| seq + 1 - (self.marks.len() / MARK_BYTES) as u64)
    }

    /// Ends an entry.
    pub(super) fn pass(&mut self, seq: u64, hash: Hash, at_us: i64) {
        self.marks.extend(&hash[..MARK_BYTES]);
        (self.end, self.at_us) = (Some((seq, hash)), at_us);
    }

    fn content(&mut self, form: Form, booked: &Booked<'_>, session: u32) -> &mut Content {
        let bank = if form == Form::Debits { booked.from } else { booked.to };
        let address = Address { bank: bank.to_owned(), form, session, currency: booked.currency.to_owned() };
        let new = || Content { first_seq: booked.seq, digits: booked.digits, ..Content::default() };
        let content = self.files.entry(address).or_insert_with(new);
        (content.last_seq, content.count) = (booked.seq, content.count + 1);
        content.total += u128::from(booked.amount.unsigned_abs());
        content
    }

    pub(super) fn add_transaction(&mut self, form: Form, booked: &Booked<'_>, session: u32, text: &str) {
        self.bytes += text.len();
        self.content(form, booked, session).transactions.push_str(text);
    }

    pub(super) fn add_row(&mut self, form: Form, booked: &Booked<'_>, session: u32, row: Row) {
        let ids = booked.references;
        let texts = [booked.date, booked.from, booked.to, &ids.transaction_id, &ids.end_to_end_id, &ids.uetr];
        self.bytes +=
            size_of::<Line>() + row.details.len() + texts.iter().map(|text| text.len()).sum::<usize>();
        let line = Line { row, seq: booked.seq, amount: booked.amount, texts: texts.map(str::to_owned) };
        self.content(form, booked, session).lines.push(line);
    }

    /// The payments, and the reversals, that some of its files credit. An entry with several payees counts once.
    pub(super) fn credited_in<'a>(&self, files: impl Iterator<Item = &'a Address>) -> (u64, u64) {
        let (mut payments, mut reversals, mut seen) = (0, 0, HashSet::new());
        for (address, content) in files.filter_map(|address| self.files.get_key_value(address)) {
            match address.form {
                Form::Pacs008 | Form::Pacs009 => payments += content.count,
                Form::Pacs004 => reversals += content.count,
                Form::Credits => {
                    for line in content.lines.iter().filter(|line| seen.insert(line.seq)) {
                        *if line.row.original_seq.is_none() { &mut payments } else { &mut reversals } += 1;
                    }
                }
                Form::Debits => {}
            }
        }
        (payments, reversals)
    }

    /// Writes one of its files, which is its bank's `number`th.
    pub(super) fn write(
        &self,
        out: &mut impl Write,
        (address, content): (&Address, &Content),
        number: u64,
        sender: &Sender,
    ) -> Result<(), WriteError> {
        let (session, currency, digits) = (address.session, address.currency.as_str(), content.digits);
        if let Some(kind) = address.form.kind_and_ending().0 {
            let parts: [&[u8]; 3] =
                [&self.end.unwrap_or_default().1, address.bank.as_bytes(), &number.to_le_bytes()];
            let id = forward::message_id(content.first_seq, content.last_seq, &parts);
            let heading = Heading {
                id: &id,
                created_us: self.at_us,
                from: &sender.house,
                to: &address.bank,
                envelope: sender.envelope,
            };
            let (count, total, text) = (content.count, content.total, content.transactions.as_str());
            return forward::write(
                out,
                &heading,
                &Transactions { kind, session, currency, digits, count, total, text },
            );
        }
        let mut csv = CsvWriter::new(out, &COLUMNS)?;
        for Line { row, seq, amount, texts } in &content.lines {
            let [date, from, to, id, end_to_end_id, uetr] = texts.each_ref().map(|text| Cell::Text(text));
            let [kind, account, currency, key, details] =
                [row.kind, &row.account, currency, &row.key, &row.details].map(Cell::Text);
            let (seq, session, amount) =
                (Cell::Number(*seq), Cell::Number(session.into()), Cell::Amount((*amount).into(), digits));
            let original = row.original_seq.map_or(Cell::Text(""), Cell::Number);
            csv.row(&[
                kind,
                seq,
                session,
                date,
                from,
                to,
                account,
                amount,
                currency,
                id,
                end_to_end_id,
                uetr,
                key,
                original,
                details,
            ])?;
        }
        csv.finish()?;
        Ok(())
    }
}
