//! A bank's gateway. It takes files in the order of their numbers, and drops a number or a MsgId that it has had.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use tercet_iso20022::read::read_xml;

use super::cluster::Unmet;

/// The payee, the UETR, the currency and the amount.
pub(super) type Credit = (String, String, String, i64);

#[derive(Default)]
pub(super) struct Gateway {
    last_file: u64,
    /// The names and texts of the files that have come before their turn.
    early: BTreeMap<u64, (String, String)>,
    message_ids: BTreeSet<String>,
    /// Each with the seq that its file names.
    credits: Vec<(u64, Credit)>,
}

impl Gateway {
    /// None: the file cannot be read.
    fn read(&mut self, bank: &str, name: &str, text: String) -> Option<()> {
        if name.contains("pacs") {
            let messages = read_xml(text.clone().into_bytes()).ok()?;
            let seqs = text.split("<ClrSysRef>").skip(1).map(|rest| rest.split('<').next()?.parse().ok());
            let new = messages.iter().filter(|message| self.message_ids.insert(message.id().to_owned()));
            for (one, seq) in new.flat_map(|message| message.transactions()).zip(seqs) {
                self.credits.push((
                    seq?,
                    (bank.to_owned(), one.uetr.to_owned(), one.currency.to_owned(), one.amount?.minor_units),
                ));
            }
            return Some(());
        }
        let mut rows =
            text.trim_start_matches('\u{feff}').lines().map(|line| line.split(',').collect::<Vec<_>>());
        let header = rows.next()?;
        for row in rows {
            let cell = |name| Some((*row.get(header.iter().position(|column| *column == name)?)?).to_owned());
            let seq = cell("seq")?.parse().ok()?;
            if name.ends_with("credits.csv") {
                self.credits.push((
                    seq,
                    (
                        bank.to_owned(),
                        cell("uetr")?,
                        cell("currency")?,
                        cell("amount")?.replace('.', "").parse().ok()?,
                    ),
                ));
            } else if cell("status").is_some_and(|status| status == "VOID") {
                self.credits.retain(|(credited, _)| *credited < seq);
            }
        }
        Some(())
    }

    fn take(&mut self, bank: &str, name: String, path: &Path) -> Option<()> {
        let number = name.get(..8)?.parse().ok()?;
        if number > self.last_file {
            self.early.entry(number).or_insert((name, std::fs::read_to_string(path).ok()?));
        }
        while let Some((name, text)) = self.early.remove(&(self.last_file + 1)) {
            self.read(bank, &name, text)?;
            self.last_file += 1;
        }
        std::fs::remove_file(path).ok()
    }

    /// Takes the bank's files out of the outbox.
    pub(super) fn collect(&mut self, bank: &str, outbox: &Path) -> Result<(), Unmet> {
        for (name, path) in files_in(&outbox.join(bank)) {
            let taken = self.take(bank, name.clone(), &path);
            taken.ok_or_else(|| format!("credited once: {bank} cannot read {name}"))?;
        }
        Ok(())
    }

    /// What the bank answers when it is asked for its last file. It forgets those that have come before their turn.
    pub(super) fn tell_last_file(&mut self) -> u64 {
        self.early.clear();
        self.last_file
    }

    /// What it has credited, and has not been told to take back.
    pub(super) fn credits(&self) -> impl Iterator<Item = &Credit> {
        self.credits.iter().map(|(_, credit)| credit)
    }
}

/// The files in a folder by name, without hidden ones. A folder that does not exist has none.
pub(super) fn files_in(folder: &Path) -> Vec<(String, PathBuf)> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut files: Vec<_> =
        entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path())).collect();
    files.retain(|(name, _)| !name.starts_with('.'));
    files.sort();
    files
}
