//! How far a journal's deliveries are, and the numbers that the next files get. Pure.
//!
//! Invariants: a bank's numbers only grow, by one for each file; a bank keeps its folder.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tercet_iso20022::write::WriteError;
use tercet_iso20022::write::file::{FileNames, file_name};
use tercet_proto::canonical::{Hash, sha256};

use super::batch::{Address, Batch, Counts, Sender, Status, write_statuses};
use crate::text::hex;

pub(super) const NUMBER_DIGITS: usize = 8;
pub(super) const STATUS_ENDING: &str = ".status.csv";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bank {
    pub(super) folder: String,
    /// The number of its last file.
    pub(super) files: u64,
    /// The newest entry of which it knows.
    pub(super) last_seq: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The last entry that is delivered. Before the first one, the hash is that of the journal's creation record.
    pub(super) seq: u64,
    pub(super) chain_hash: String,
    /// The entries of one settlement say the same, and may lie in two batches.
    pub(super) last_status: Status,
    pub(super) banks: BTreeMap<String, Bank>,
}

#[derive(Debug)]
enum Body {
    /// One of the batch's files.
    Entries(Address),
    Statuses(Vec<(Status, u64)>),
}

/// A file with its number.
#[derive(Debug)]
pub(super) struct File {
    pub(super) bank: String,
    pub(super) folder: String,
    pub(super) number: u64,
    body: Body,
}

impl File {
    /// A status file. Without a status it only fills its number.
    pub(super) fn of_statuses(name: &str, bank: &Bank, number: u64, statuses: Vec<(Status, u64)>) -> Self {
        Self { bank: name.to_owned(), folder: bank.folder.clone(), number, body: Body::Statuses(statuses) }
    }

    pub(super) fn name(&self) -> String {
        match &self.body {
            Body::Entries(address) => format!("{:0NUMBER_DIGITS$}{}", self.number, address.ending()),
            Body::Statuses(_) => format!("{:0NUMBER_DIGITS$}{STATUS_ENDING}", self.number),
        }
    }
}

/// Files, by bank and then by number, with all that their bytes depend on.
#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) list: Vec<File>,
    pub(super) batch: Batch,
    pub(super) sender: Sender,
}

impl Files {
    /// The batch's counts, with only the payments and reversals of some files.
    pub(super) fn counts_of(&self, is_counted: impl Fn(&File) -> bool) -> Counts {
        let addresses =
            self.list.iter().filter(|file| is_counted(file)).filter_map(|file| match &file.body {
                Body::Entries(address) => Some(address),
                Body::Statuses(_) => None,
            });
        let (payments, reversals) = self.batch.credited_in(addresses);
        Counts { payments, reversals, ..self.batch.counts }
    }

    pub(super) fn bytes(&self, file: &File) -> Result<Vec<u8>, WriteError> {
        let mut out = Vec::new();
        match &file.body {
            Body::Entries(address) => self.batch.write(
                &mut out,
                (address, &self.batch.files[address]),
                file.number,
                &self.sender,
            )?,
            Body::Statuses(statuses) => write_statuses(&mut out, statuses)?,
        }
        Ok(out)
    }
}

impl Progress {
    /// Whether nothing was ever delivered or passed over.
    pub(super) fn is_untouched(&self) -> bool {
        self.seq == 0 && self.banks.is_empty()
    }

    /// None: it is damaged.
    pub(super) fn hash_of_end(&self) -> Option<Hash> {
        tercet_base::hex::decode(&self.chain_hash)?.try_into().ok()
    }

    /// Differs for any two.
    pub(super) fn id(&self) -> String {
        hex(&sha256(&serde_json::to_vec(self).unwrap_or_default())[..16])
    }

    /// The number of a bank's last file.
    pub(super) fn files_of(&self, bank: &str) -> u64 {
        self.banks.get(bank).map_or(0, |bank| bank.files)
    }

    /// The banks that know of an entry from this seq on.
    pub(super) fn banks_from(&self, seq: u64) -> impl Iterator<Item = &str> {
        self.banks.iter().filter(move |(_, bank)| bank.last_seq >= seq).map(|(name, _)| name.as_str())
    }

    /// A bank keeps its folder, whoever comes later with a name that differs only in case.
    pub(super) fn bank(&mut self, name: &str) -> &mut Bank {
        let mut new = Bank::default();
        if !self.banks.contains_key(name) {
            let mut names = FileNames::default();
            let alike = self
                .banks
                .iter()
                .filter(|(known, bank)| known.eq_ignore_ascii_case(name) && bank.folder == file_name(known));
            alike.for_each(|(known, _)| drop(names.name(known)));
            new.folder = names.name(name);
        }
        self.banks.entry(name.to_owned()).or_insert(new)
    }

    fn next_file(&mut self, name: &str, last_seq: u64, body: Body) -> File {
        let bank = self.bank(name);
        (bank.files, bank.last_seq) = (bank.files + 1, bank.last_seq.max(last_seq));
        File { bank: name.to_owned(), folder: bank.folder.clone(), number: bank.files, body }
    }

    /// Passes the batch that follows, and numbers its files.
    pub(super) fn advance(&mut self, batch: Batch, sender: Sender) -> Files {
        let mut list = Vec::new();
        for (address, content) in &batch.files {
            list.push(self.next_file(&address.bank, content.last_seq, Body::Entries(address.clone())));
        }
        let mut statuses = batch.statuses.clone();
        statuses.retain(|(status, _)| std::mem::replace(&mut self.last_status, status.clone()) != *status);
        if let Some((_, seq)) = statuses.last() {
            for bank in Vec::from_iter(self.banks.keys().cloned()) {
                list.push(self.next_file(&bank, *seq, Body::Statuses(statuses.clone())));
            }
        }
        if let Some((seq, hash)) = batch.end {
            (self.seq, self.chain_hash) = (seq, hex(&hash));
        }
        list.sort_by(|one, other| one.bank.cmp(&other.bank));
        Files { list, batch, sender }
    }
}
