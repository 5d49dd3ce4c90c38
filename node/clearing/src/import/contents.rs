//! Tells which entries an import of one file has made. The journal keeps no file's name, so the file itself is read.
//!
//! Invariant: an entry of another message is never taken for one of this file, even if it has the same references.

use std::collections::HashSet;
use std::path::Path;

use tercet_iso20022::message::MessageType;
use tercet_ledger::identity::Origin;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::draft::keys::{Stem, is_imported};
use super::lookup::legacy::payment_keys;
use super::read::files::InputFile;
use super::read::input::Rules;
use crate::failure::Failure;

/// The transactions of a file, each with the `MsgId` of its message.
#[derive(Debug, Clone, Default)]
pub struct Contents {
    /// The keys of its payments, without a suffix.
    payments: HashSet<(String, String)>,
    /// What the keys of its returns begin with. The rest may follow from the payments that they have found.
    returns: HashSet<(String, String)>,
    /// The ids of its returns, for the keys of releases up to 0.5.0.
    return_ids: HashSet<(String, String)>,
}

impl Contents {
    /// Reads a file as an import without flags does.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let file = InputFile { path: path.to_owned(), ..InputFile::default() };
        let mut contents = Self::default();
        for part in (Rules { is_check: true, ..Rules::default() }).read(&file) {
            if let Some(reason) = part.refusal() {
                return Err(Failure::input(format!("{}: {}", file.shown(), reason.sentence)));
            }
            for it in part.transactions() {
                let stem = Stem::of(&it);
                if part.kind == MessageType::Pacs004 {
                    contents.returns.insert((part.id.clone(), stem.origin.to_string()));
                    contents.return_ids.insert((part.id.clone(), it.return_id.to_owned()));
                    continue;
                }
                let undated = part.is_table().then(|| stem.undated().to_string());
                let keys = payment_keys(&it).into_iter().chain([stem.to_string()]).chain(undated);
                contents.payments.extend(keys.map(|key| (part.id.clone(), key)));
            }
        }
        Ok(contents)
    }

    /// Whether an entry books one of its transactions.
    pub fn has(&self, entry: &v1::Entry) -> bool {
        let Some(ids) = entry.references.as_ref().filter(|_| is_imported(entry)) else { return false };
        if entry.kind() == Kind::Reversal {
            return match Origin::of(&entry.key) {
                Some(origin) => self.returns.contains(&(ids.message_id.clone(), origin.to_string())),
                None => self.return_ids.contains(&(ids.message_id.clone(), ids.instruction_id.clone())),
            };
        }
        let stem = entry.key.split(':').take(2).collect::<Vec<_>>().join(":");
        self.payments.contains(&(ids.message_id.clone(), stem))
    }
}
