//! Finds what the transaction of an entry has said: in its payload, or else in the files from which it was imported.
//!
//! Invariants: a text from a file has the entry's hash, or without one is the only text with its references,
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
use tercet_ledger::identity::Origin;
use tercet_proto::canonical::{Hash, sha256};
use tercet_proto::v1;

use super::Order;
use super::draft::keys::{Key, Stem, is_given, is_imported, share_key};
use super::draft::payload::Kept;
use super::lookup::books::currencies_of;
use super::lookup::legacy;
use super::paid::Paid;
use super::read::columns::without_progress;
use super::read::files::{self, InputFile};
use super::read::input::{Instruction, Rules};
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

/// Chains of records in a file. A record is the place of the next one, its label, the lengths of its names and of a text, and these two.
struct Index {
    file: BufWriter<File>,
    /// The place of each chain's newest record, plus 1.
    heads: Vec<u64>,
    bytes: u64,
}

impl Index {
    const HEAD_BYTES: usize = 40;

    fn new(path: &Path) -> io::Result<Self> {
        let file = durable::open(path, Access::Private, OFlags::RDWR | OFlags::TRUNC)?;
        std::fs::remove_file(path)?;
        Ok(Self { file: BufWriter::with_capacity(1 << 18, file), heads: vec![0; BUCKETS], bytes: 0 })
    }

    fn bucket(label: Key) -> usize {
        let [a, b, c, ..] = label.0;
        (usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c)) % BUCKETS
    }

    fn insert(&mut self, label: Key, names: &str, text: &str) -> io::Result<()> {
        let next = std::mem::replace(&mut self.heads[Self::bucket(label)], self.bytes + 1);
        let [next, name_bytes, text_bytes] =
            [next, names.len() as u64, text.len() as u64].map(u64::to_le_bytes);
        self.bytes += (Self::HEAD_BYTES + names.len() + text.len()) as u64;
        let parts: [&[u8]; 6] =
            [&next, &name_bytes, &text_bytes, &label.0, names.as_bytes(), text.as_bytes()];
        parts.into_iter().try_for_each(|part| self.file.write_all(part))
    }

    /// Passes on the names and the text of each record with a label.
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
                let (names, text) = bytes.split_at(length(8)?);
                take(&String::from_utf8_lossy(names), &String::from_utf8_lossy(text));
            }
        }
        Ok(())
    }
}

fn label_of_payment([message_id, end_to_end_id, tx_id, uetr]: [&str; 4], amount: i64) -> Key {
    Key::of(&[message_id, end_to_end_id, tx_id, uetr, &amount.to_string()])
}

/// A return is found by each of its payment's references that it names. One that names only a seq has its own key.
fn labels_of_return(ids: [&str; 2], amount: i64, references: [&str; 3]) -> Vec<Key> {
    let label = |reference| Key::of(&[ids[0], ids[1], &amount.to_string(), reference]);
    references.into_iter().filter(|it| is_given(it)).map(label).collect()
}

/// The labels of a transaction, and its names: the bank that its labels leave open, and after a NUL each key that it may have.
fn labels_of(it: &Instruction<'_>) -> Option<(Vec<Key>, String)> {
    let (amount, id, stem) = (it.amount?.minor_units, it.part.id.as_str(), Stem::of(it));
    if it.part.kind == MessageType::Pacs004 {
        let mut labels = labels_of_return([id, it.return_id], amount, [it.uetr, it.tx_id, it.end_to_end_id]);
        labels.push(Key::of(&[&stem.to_string()]));
        return Some((labels, format!("{}\0{stem}", it.debited_agent)));
    }
    let names =
        format!("{}\0{stem}\0{}\0{}", it.credited_agent, stem.undated(), legacy::payment_keys(it).join("\0"));
    Some((vec![label_of_payment([id, it.end_to_end_id, it.tx_id, it.uetr], amount)], names))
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
        next.link.as_ref().is_some_and(|link| next.key == share_key(&first.key, &link.key))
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
    pub(crate) fn details<'a>(&mut self, entry: &'a v1::Entry) -> Result<Details<'a>, Failure> {
        let Some(ids) = entry.references.as_ref().filter(|_| is_imported(entry)) else {
            return Ok(Details::Foreign);
        };
        let is_row = ids.message_id.is_empty();
        let (kind, hash) = match Kept::of_entry(entry) {
            Kept::Element(text) => return Ok(Details::Element(text.into(), None)),
            Kept::Columns(text) => return Ok(Details::Columns(text.into())),
            Kept::Nothing if !is_row => return Ok(Details::Element("".into(), None)),
            Kept::Nothing if !self.uses_files || Origin::of(&entry.key).is_some() => {
                return Ok(Details::Columns("".into()));
            }
            Kept::Nothing => (None, None),
            Kept::Withheld { kind, hash } => (kind, hash),
        };
        let found = self.find(entry, ids, hash);
        Ok(match found.map_err(|error| Failure::failed(format!("{}: {error}", self.scratch.display())))? {
            Some(text) if is_row => Details::Columns(text.into()),
            Some(text) => Details::Element(text.into(), kind),
            None => Details::Missing,
        })
    }

    fn find(
        &mut self,
        entry: &v1::Entry,
        ids: &v1::References,
        hash: Option<Hash>,
    ) -> io::Result<Option<String>> {
        if !self.uses_files {
            return Ok(None);
        } else if self.index.is_none() {
            self.index = Some(self.read()?);
        }
        let (Some(index), [debit, credit]) = (&self.index, &entry.postings[..]) else { return Ok(None) };
        let stem = entry
            .key
            .rsplit_once(':')
            .map(|(stem, _)| stem)
            .filter(|it| it.contains(':'))
            .unwrap_or(&entry.key);
        let (is_old, is_return) = (Origin::of(stem).is_none(), entry.link.is_some());
        let labels = match (is_return, is_old) {
            (true, true) => {
                let references = [&ids.uetr, &ids.transaction_id, &ids.end_to_end_id].map(String::as_str);
                labels_of_return([&ids.message_id, &ids.instruction_id], debit.amount, references)
            }
            (true, false) => vec![Key::of(&[stem])],
            (false, _) => {
                let ids = [&ids.message_id, &ids.end_to_end_id, &ids.transaction_id, &ids.uetr];
                vec![label_of_payment(ids.map(String::as_str), debit.amount)]
            }
        };
        let account = if is_return { &debit.account } else { &credit.account };
        let (mut found, mut is_open) = (None::<String>, false);
        for label in labels {
            index.each(label, |names, text| {
                let (bank, keys) = names.split_once('\0').unwrap_or_default();
                // Releases up to 0.5.0 have kept a row's status, too.
                let is_stripped = !is_old && ids.message_id.is_empty();
                let stripped = is_stripped.then(|| without_progress(text, self.rules.order.status_column()));
                let text = stripped.as_deref().unwrap_or(text);
                let is_ours = || {
                    (is_return && is_old || keys.split('\0').any(|key| key == stem))
                        && (!is_old || bank.is_empty() || self.rules.banks.may_have_used(bank, account))
                };
                if hash.map_or_else(is_ours, |hash| hash == sha256(text.as_bytes())) {
                    is_open |= found.get_or_insert_with(|| text.to_owned()) != text;
                }
            })?;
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
                for it in part.transactions().filter(|it| it.fault.is_none()) {
                    let Some((labels, names)) = labels_of(&it) else { continue };
                    let text = if part.is_table() { it.others } else { it.xml };
                    labels.into_iter().try_for_each(|label| index.insert(label, &names, text))?;
                }
            }
        }
        index.file.flush()?;
        Ok(index)
    }
}
