//! Finds what the transaction of an entry has said: in its payload, or else in the files from which it was imported.
//!
//! Invariants: a text from a file has the entry's hash, also if it is a restored row, or without one is the only text with its references,
//! amount and bank; the files are read once, and only if they are needed; their index lies in a file without a name, and takes
//! 4 MiB of memory.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tercet_base::durable::{self, Access, OFlags};
use tercet_iso20022::message::MessageType;
use tercet_iso20022::table::Options;
use tercet_proto::canonical::{Hash, sha256};
use tercet_proto::v1;

use super::Order;
use super::books::currencies_of;
use super::columns::Columns;
use super::files::{self, InputFile};
use super::input::{Instruction, Rules};
use super::keys::{Key, is_given, is_imported};
use super::paid::Paid;
use super::payload::Kept;
use crate::Notice;
use crate::context::Host;
use crate::failure::Failure;
use crate::house::house_name;
use crate::participants::Banks;

const BUCKETS: usize = 1 << 19;

/// What the sender of an entry has said beside its references and postings.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Details<'a> {
    /// No import has made the entry, so its payload may be anything.
    Foreign,
    /// The element of a message, with its type if the payload names that. It is empty for a group return.
    Element(Cow<'a, str>, Option<MessageType>),
    /// The other columns of a row, as JSON. It may be empty.
    Columns(Cow<'a, str>),
    /// They are neither in the journal nor in the files.
    Missing,
}

/// Chains of records in a file. A record is the place of the next one, its label, the lengths of a bank and of a text, and these two.
struct Index {
    file: BufWriter<File>,
    /// The place of each chain's newest record, plus 1.
    heads: Vec<u64>,
    bytes: u64,
    /// The other columns of the tables.
    tables: Vec<Columns>,
}

impl Index {
    const HEAD_BYTES: usize = 40;

    fn new(path: &Path) -> io::Result<Self> {
        let file = durable::open(path, Access::Private, OFlags::RDWR | OFlags::TRUNC)?;
        std::fs::remove_file(path)?;
        Ok(Self {
            file: BufWriter::with_capacity(1 << 18, file),
            heads: vec![0; BUCKETS],
            bytes: 0,
            tables: Vec::new(),
        })
    }

    fn bucket(label: Key) -> usize {
        let [a, b, c, ..] = label.0;
        (usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c)) % BUCKETS
    }

    fn insert(&mut self, label: Key, bank: &str, text: &str) -> io::Result<()> {
        let next = std::mem::replace(&mut self.heads[Self::bucket(label)], self.bytes + 1);
        let [next, bank_bytes, text_bytes] =
            [next, bank.len() as u64, text.len() as u64].map(u64::to_le_bytes);
        self.bytes += (Self::HEAD_BYTES + bank.len() + text.len()) as u64;
        let parts: [&[u8]; 6] = [&next, &bank_bytes, &text_bytes, &label.0, bank.as_bytes(), text.as_bytes()];
        parts.into_iter().try_for_each(|part| self.file.write_all(part))
    }

    /// Passes on the bank and the text of each record with a label.
    fn each(&self, label: Key, mut take: impl FnMut(&str, &str)) -> io::Result<()> {
        let (file, mut next) = (self.file.get_ref(), self.heads[Self::bucket(label)]);
        while let Some(at) = next.checked_sub(1) {
            let mut head = [0; Self::HEAD_BYTES];
            file.read_exact_at(&mut head, at)?;
            let number = |at: usize| u64::from_le_bytes(std::array::from_fn(|byte| head[at + byte]));
            next = number(0);
            if head[24..] == label.0 {
                let length = |at| usize::try_from(number(at)).map_err(io::Error::other);
                let mut bytes = vec![0; length(8)? + length(16)?];
                file.read_exact_at(&mut bytes, at + Self::HEAD_BYTES as u64)?;
                let (bank, text) = bytes.split_at(length(8)?);
                take(&String::from_utf8_lossy(bank), &String::from_utf8_lossy(text));
            }
        }
        Ok(())
    }
}

fn label_of_payment(key: Key, message_id: &str, end_to_end_id: &str, amount: i64) -> Key {
    Key::of(&[&key.text(1), message_id, end_to_end_id, &amount.to_string()])
}

/// A return's key depends on its payment's. So it is found by each of the payment's references that it names.
fn labels_of_return(ids: [&str; 2], amount: i64, references: [&str; 3]) -> Vec<Key> {
    let label = |reference| Key::of(&[ids[0], ids[1], &amount.to_string(), reference]);
    references.into_iter().filter(|it| is_given(it)).map(label).collect()
}

/// The labels of a transaction, and the bank that its labels leave open.
fn labels_of<'a>(it: &Instruction<'a>) -> Option<(Vec<Key>, &'a str)> {
    let (amount, date, id) = (it.amount?.minor_units, it.date?, it.part.id.as_str());
    if it.part.kind == MessageType::Pacs004 {
        let references = [it.uetr, it.tx_id, it.end_to_end_id];
        return Some((labels_of_return([id, it.return_id], amount, references), it.debited_agent));
    }
    let mut payers = vec![it.debited_agent, it.addressed[0]];
    payers.dedup();
    let label = |payer| label_of_payment(Key::of_payment(it, payer, date), id, it.end_to_end_id, amount);
    Some((payers.into_iter().map(label).collect(), it.credited_agent))
}

/// The journal's payloads, and the files beside them.
pub(crate) struct Sources<'h> {
    host: &'h dyn Host,
    files: Vec<InputFile>,
    /// Whether details are looked for in the files.
    pub(crate) uses_files: bool,
    rules: Rules,
    scratch: PathBuf,
    index: Option<Index>,
}

impl<'h> Sources<'h> {
    /// Lists `paths` as an import does, without the folder `out`. `scratch` is a free name for a file.
    pub(crate) fn new(
        host: &'h dyn Host,
        (paths, options): (&[PathBuf], Options),
        (journal, accounts): (&v1::Journal, &[v1::Account]),
        (out, scratch): (&Path, PathBuf),
    ) -> Result<Self, Failure> {
        let answers = Some(out.to_owned());
        let order = Arc::new(Order { paths: paths.to_vec(), answers, table: options, ..Order::default() });
        let banks = Arc::new(Banks::new(accounts, house_name(accounts)));
        let rules = Rules { order, banks, currencies: currencies_of(journal), ..Rules::default() };
        let files = files::list(host, &rules.order)?;
        Ok(Self { host, files, uses_files: !paths.is_empty(), rules, scratch, index: None })
    }

    /// Whether `next` is a further share of the imported return `first`.
    pub(crate) fn is_share_of(next: &v1::Entry, first: &v1::Entry) -> bool {
        next.link.as_ref().is_some_and(|link| next.key == Key::of_share(&first.key, &link.key).text(1))
    }

    /// The element of an imported entry, if the journal has it.
    pub(crate) fn element(entry: &v1::Entry) -> Option<&str> {
        match Kept::of_entry(entry) {
            Kept::Element(text) if is_imported(entry) && entry.references.is_some() => Some(text),
            _ => None,
        }
    }

    /// The type of the message that has brought a payment.
    pub(crate) fn message_type(&self, payment: &v1::StoredEntry) -> MessageType {
        let paid = Paid::of(payment.clone());
        paid.and_then(|paid| paid.message_type(&self.rules.banks)).unwrap_or(MessageType::Pacs008)
    }

    /// The details of an entry. Those of a row are missing only if they are withheld, or if there are files and none has the row.
    /// With `may_restore`, a row that has changed since its import is put back into the form that has the entry's hash.
    pub(crate) fn details<'a>(
        &mut self,
        entry: &'a v1::Entry,
        may_restore: bool,
    ) -> Result<Details<'a>, Failure> {
        let (Some((key, _)), Some(ids)) = (Key::parse(&entry.key), &entry.references) else {
            return Ok(Details::Foreign);
        };
        let is_row = ids.message_id.is_empty();
        let (kind, hash) = match Kept::of_entry(entry) {
            Kept::Element(text) => return Ok(Details::Element(text.into(), None)),
            Kept::Columns(text) => return Ok(Details::Columns(text.into())),
            Kept::Nothing if !is_row => return Ok(Details::Element("".into(), None)),
            Kept::Nothing if !self.uses_files => return Ok(Details::Columns("".into())),
            Kept::Nothing => (None, None),
            Kept::Withheld { kind, hash } => (kind, hash),
        };
        let found = self.find(entry, (key, ids), hash, may_restore && is_row);
        Ok(match found.map_err(|error| Failure::failed(format!("{}: {error}", self.scratch.display())))? {
            Some(text) if is_row => Details::Columns(text.into()),
            Some(text) => Details::Element(text.into(), kind),
            None => Details::Missing,
        })
    }

    fn find(
        &mut self,
        entry: &v1::Entry,
        (key, ids): (Key, &v1::References),
        hash: Option<Hash>,
        may_restore: bool,
    ) -> io::Result<Option<String>> {
        if !self.uses_files {
            return Ok(None);
        } else if self.index.is_none() {
            self.index = Some(self.read()?);
        }
        let (Some(index), [debit, credit]) = (&self.index, &entry.postings[..]) else { return Ok(None) };
        let (labels, account) = if entry.link.is_some() {
            let references = [&ids.uetr, &ids.transaction_id, &ids.end_to_end_id].map(String::as_str);
            let labels = labels_of_return([&ids.message_id, &ids.instruction_id], debit.amount, references);
            (labels, &debit.account)
        } else {
            (vec![label_of_payment(key, &ids.message_id, &ids.end_to_end_id, debit.amount)], &credit.account)
        };
        let (mut found, mut is_open) = (None::<String>, false);
        let mut changed_rows = Vec::new();
        for label in labels {
            index.each(label, |bank, text| {
                let is_ours = || bank.is_empty() || self.rules.banks.owns(bank, account);
                if hash.map_or_else(is_ours, |hash| hash == sha256(text.as_bytes())) {
                    is_open |= found.get_or_insert_with(|| text.to_owned()) != text;
                } else if may_restore {
                    changed_rows.push(text.to_owned());
                }
            })?;
        }
        if let (None, Some(hash)) = (&found, hash) {
            let restore = |row: &String| index.tables.iter().find_map(|columns| columns.restore(row, &hash));
            found = changed_rows.iter().find_map(restore);
        }
        Ok(found.filter(|_| !is_open))
    }

    fn read(&self) -> io::Result<Index> {
        let mut index = Index::new(&self.scratch)?;
        for part in self.files.iter().flat_map(|file| self.rules.read_each_way(file)) {
            if let Some(reason) = part.refusal().filter(|_| part.is_unread()) {
                self.host.notify(
                    Notice::PassedOver,
                    &format!("{} is passed over: {}", part.file.shown(), reason.sentence),
                );
            } else if part.kind.moves_money() {
                index.tables.extend(part.columns().filter(|it| !index.tables.contains(it)).cloned());
                for it in part.transactions().filter(|it| it.fault.is_none()) {
                    let Some((labels, bank)) = labels_of(&it) else { continue };
                    labels.into_iter().try_for_each(|label| index.insert(label, bank, it.xml))?;
                }
            }
        }
        index.file.flush()?;
        Ok(index)
    }
}
