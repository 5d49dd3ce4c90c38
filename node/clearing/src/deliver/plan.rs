//! A step of delivery, with all that another machine needs to write its files again. `FORMAT.md` describes the stored form. Pure.
//!
//! Invariant: a plan's files follow from the plan, the journal's entries and the originals, and from no earlier plan.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tercet_proto::canonical::Hash;

use super::batch::{Sender, Status};
use super::progress::{Bank, File, Files, Progress};
use crate::text::hex;

/// The versions of the plans, and of the files' bytes. Whoever changes those has to add one.
const FORMAT: u32 = 1;
const FORMAT_WITH_PAYMENT_RULES: u32 = 2;
/// So many banks fit a payload, whatever their names are.
const BANKS_OF_NOTE: usize = 128;

/// By bank: the number of the last file that it has collected.
pub(super) type LastFiles = BTreeMap<String, u64>;

/// What decides how an entry is delivered, beside the entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Terms {
    #[serde(flatten)]
    pub(super) sender: Sender,
    /// The seq of the newest account that was known when the run began.
    pub(super) declared_through: u64,
    pub(super) has_originals: bool,
    pub(super) without_originals: bool,
    /// Whether the files follow the model of a payment, as those of every new plan do. A plan that was stored below level 5
    /// lacks it, and its files are written again byte for byte.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_payment_rules: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Step {
    /// The entries from `first_seq` to the plan's end. `checksum` is the CRC-32 of the files.
    Entries { first_seq: u64, status_before: Status, terms: Terms, checksum: u32 },
    /// The banks take back all that lies behind the plan's end.
    Void,
    /// No files: an outbox, or an operator, says that delivery is this far.
    Position,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plan {
    /// The [id](Progress::id) of the progress for which it was made.
    pub(super) follows: String,
    pub(super) step: Step,
    pub(super) after: Progress,
    /// By bank: how many files it gives that bank, if any. They are the bank's last ones.
    added: BTreeMap<String, u64>,
    /// Whether its files may appear before every site has it, and in which epoch.
    pub(super) is_city: bool,
    pub(super) epoch: u64,
    /// Whether it goes on from an adopted outbox. Earlier plans then say nothing of what the banks have.
    pub(super) is_adopted: bool,
}

/// A bank's name, folder, last number, last seq and new files.
type Row = (String, String, u64, u64, u64);

/// The payload of a plan's NOTE.
#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    follows: String,
    step: Step,
    city: bool,
    epoch: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    adopted: bool,
    seq: u64,
    chain_hash: String,
    last_status: Status,
    banks: Vec<Row>,
    /// How many more NOTEs have further banks.
    parts: usize,
}

/// Whether the payload of a plan's NOTE is that of a batch of entries, and not an answer to what the banks have said.
#[must_use]
pub fn delivers_entries(payload: &[u8]) -> bool {
    serde_json::from_slice::<Stored>(payload).is_ok_and(|plan| matches!(plan.step, Step::Entries { .. }))
}

impl Plan {
    fn new(before: &Progress, step: Step, after: Progress, added: BTreeMap<String, u64>) -> Self {
        Self { follows: before.id(), step, after, added, is_city: false, epoch: 0, is_adopted: false }
    }

    /// The plan of the files that lead from `before` to `after`.
    pub(super) fn of_entries(before: &Progress, after: Progress, terms: Terms, checksum: u32) -> Self {
        let added = after.banks.iter().map(|(name, bank)| (name.clone(), bank.files - before.files_of(name)));
        let added = added.filter(|(_, count)| *count > 0).collect();
        let step = Step::Entries {
            first_seq: before.seq + 1,
            status_before: before.last_status.clone(),
            terms,
            checksum,
        };
        Self::new(before, step, after, added)
    }

    pub(super) fn of_position(progress: &Progress) -> Self {
        Self::new(progress, Step::Position, progress.clone(), BTreeMap::new())
    }

    /// Goes back to the entry `seq` with this chain hash, and tells each bank that may know of a later one.
    ///
    /// A bank of `ahead` has collected more files than `before` knows of, so its numbers go on from its own. A bank of `behind` lacks files
    /// that cannot be written again, and gets empty ones in their place.
    pub(super) fn of_void(
        before: &Progress,
        (seq, hash): (u64, Hash),
        ahead: &LastFiles,
        behind: &LastFiles,
    ) -> Self {
        let (mut after, mut added) = (before.clone(), BTreeMap::new());
        let told = before.banks_from(seq + 1).chain(ahead.keys().chain(behind.keys()).map(String::as_str));
        for name in told {
            let (last, bank) = (ahead.get(name).copied().unwrap_or(before.files_of(name)), after.bank(name));
            (bank.files, bank.last_seq) = (last + 1, seq);
            added.insert(name.to_owned(), bank.files - behind.get(name).copied().unwrap_or(last));
        }
        (after.seq, after.chain_hash) = (seq, hex(&hash));
        after.last_status = Status { status: "VOID".to_owned(), ..Status::default() };
        Self::new(before, Step::Void, after, added)
    }

    /// The same plan with changed terms. None: it has no terms, or the change leaves them as they are.
    pub(super) fn with_terms(&self, change: impl FnOnce(&mut Terms)) -> Option<Self> {
        let mut changed = self.clone();
        if let Step::Entries { terms, .. } = &mut changed.step {
            change(terms);
        }
        (changed != *self).then_some(changed)
    }

    /// The number of a bank's last file before those of this plan.
    pub(super) fn files_before(&self, bank: &str) -> u64 {
        self.after.files_of(bank) - self.added.get(bank).copied().unwrap_or(0)
    }

    /// The first entry that it delivers, or that follows it.
    pub(super) const fn first_seq(&self) -> u64 {
        match self.step {
            Step::Entries { first_seq, .. } => first_seq,
            Step::Void | Step::Position => self.after.seq + 1,
        }
    }

    /// The progress from which its entries get their numbers again.
    pub(super) fn numbers_before(&self, last_status: &Status) -> Progress {
        let mut before = Progress { last_status: last_status.clone(), ..self.after.clone() };
        before.banks.iter_mut().for_each(|(name, bank)| bank.files = self.files_before(name));
        before
    }

    /// The banks that get files, each with the number of its last one.
    pub(super) fn receivers(&self) -> impl Iterator<Item = (&str, u64)> {
        self.added.keys().map(|name| (name.as_str(), self.after.files_of(name)))
    }

    /// The files of a step that is no [`Step::Entries`].
    pub(super) fn status_files(&self) -> Files {
        let void = (self.after.last_status.clone(), self.after.seq + 1);
        let mut list = Vec::new();
        for (name, bank) in self.after.banks.iter().filter(|_| self.step == Step::Void) {
            for number in self.files_before(name) + 1..=bank.files {
                list.push(File::of_statuses(
                    name,
                    bank,
                    number,
                    Vec::from_iter((number == bank.files).then(|| void.clone())),
                ));
            }
        }
        Files { list, ..Files::default() }
    }

    /// The payloads of its NOTE, and of the parts.
    pub(super) fn encode(&self) -> serde_json::Result<(Vec<u8>, Vec<Vec<u8>>)> {
        let row = |(name, bank): (&String, &Bank)| {
            (
                name.clone(),
                bank.folder.clone(),
                bank.files,
                bank.last_seq,
                bank.files - self.files_before(name),
            )
        };
        let rows: Vec<Row> = self.after.banks.iter().map(row).collect();
        let mut chunks = rows.chunks(BANKS_OF_NOTE);
        let has_payment_rules = matches!(&self.step, Step::Entries { terms, .. } if terms.has_payment_rules);
        let stored = Stored {
            format: if has_payment_rules { FORMAT_WITH_PAYMENT_RULES } else { FORMAT },
            follows: self.follows.clone(),
            step: self.step.clone(),
            city: self.is_city,
            epoch: self.epoch,
            adopted: self.is_adopted,
            seq: self.after.seq,
            chain_hash: self.after.chain_hash.clone(),
            last_status: self.after.last_status.clone(),
            banks: chunks.next().unwrap_or_default().to_vec(),
            parts: chunks.len(),
        };
        Ok((serde_json::to_vec(&stored)?, chunks.map(serde_json::to_vec).collect::<Result<_, _>>()?))
    }

    /// How many parts the plan with this payload has.
    pub(super) fn parts(payload: &[u8]) -> usize {
        serde_json::from_slice::<Stored>(payload).map_or(0, |stored| stored.parts)
    }

    /// The opposite of [`Plan::encode`], or why these are no plan.
    pub(super) fn decode(payload: &[u8], parts: &[bytes::Bytes]) -> Result<Self, String> {
        let mut stored: Stored = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
        if ![FORMAT, FORMAT_WITH_PAYMENT_RULES].contains(&stored.format) {
            return Err("another version of tercet has written it".to_owned());
        }
        for part in parts {
            stored.banks.extend(serde_json::from_slice::<Vec<Row>>(part).map_err(|error| error.to_string())?);
        }
        let Stored { follows, step, city: is_city, epoch, seq, chain_hash, last_status, .. } = stored;
        let (mut after, mut added) =
            (Progress { seq, chain_hash, last_status, banks: BTreeMap::new() }, BTreeMap::new());
        for (name, folder, files, last_seq, count) in stored.banks {
            if count > files
                || files > MAX_NUMBER
                || !is_folder_name(&folder)
                || after.banks.contains_key(&name)
            {
                return Err("it has a bank that no delivery can have".to_owned());
            }
            added.extend((count > 0).then(|| (name.clone(), count)));
            after.banks.insert(name, Bank { folder, files, last_seq });
        }
        after.hash_of_end().filter(|_| seq < u64::MAX).ok_or("it has no valid end")?;
        Ok(Self { follows, step, after, added, is_city, epoch, is_adopted: stored.adopted })
    }
}

/// The highest number that fits the name of a file.
pub(super) const MAX_NUMBER: u64 = 99_999_999;

/// Whether it stays within the outbox, and apart from the outbox's own folder.
fn is_folder_name(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with('.')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"%-._~".contains(&byte))
}

#[cfg(test)]
mod tests {
    use tercet_proto::limits::{MAX_PARTICIPANT_BYTES, MAX_PARTICIPANTS, MAX_PAYLOAD_BYTES};

    use super::*;

    fn progress(banks: &[(&str, u64, u64)]) -> Progress {
        let mut progress = Progress { seq: 9, chain_hash: hex(&[9; 32]), ..Progress::default() };
        for (name, files, last_seq) in banks {
            let bank = progress.bank(name);
            (bank.files, bank.last_seq) = (*files, *last_seq);
        }
        progress
    }

    #[test]
    fn a_void_reaches_each_bank_that_may_know_more_under_its_next_number() {
        let before = progress(&[("knows", 3, 8), ("quiet", 2, 4), ("ahead", 1, 2), ("behind", 4, 9)]);
        let [ahead, behind] =
            [("ahead", 5), ("behind", 2)].map(|(name, last)| LastFiles::from([(name.into(), last)]));
        let files = Plan::of_void(&before, (4, [4; 32]), &ahead, &behind).status_files();
        let shown = files.list.iter().map(|file| {
            let text = String::from_utf8(files.bytes(file).unwrap()).unwrap();
            format!("{} {} {}", file.bank, file.number, text.lines().nth(1).unwrap_or("-"))
        });
        assert_eq!(
            Vec::from_iter(shown),
            ["ahead 6 VOID,,,,5", "behind 3 -", "behind 4 -", "behind 5 VOID,,,,5", "knows 4 VOID,,,,5"]
        );
    }

    #[test]
    fn the_stored_form_never_changes() {
        let terms = Terms {
            sender: Sender { house: "H".into(), envelope: true },
            declared_through: 2,
            ..Terms::default()
        };
        let plan = Plan::of_entries(&Progress::default(), progress(&[("A/1", 2, 7)]), terms, 77);
        let none = r#"{"status":"","session":0,"currency":"","reference":""}"#;
        let expected = format!(
            r#"{{"format":1,"follows":"{}","step":{{"entries":{{"first_seq":1,"status_before":{none},"terms":{{"house":"H","envelope":true,"declared_through":2,"has_originals":false,"without_originals":false}},"checksum":77}}}},"city":false,"epoch":0,"seq":9,"chain_hash":"{}","last_status":{none},"banks":[["A/1","A%2F1",2,7,2]],"parts":0}}"#,
            hex(&tercet_proto::canonical::sha256(
                format!(r#"{{"seq":0,"chain_hash":"","last_status":{none},"banks":{{}}}}"#).as_bytes()
            )[..16]),
            "09".repeat(32)
        );
        assert_eq!(String::from_utf8(plan.encode().unwrap().0).unwrap(), expected);
        assert_eq!(Plan::decode(expected.as_bytes(), &[]), Ok(plan));
        for (old, new) in
            [("A%2F1", "../x"), ("2,7,2]", "2,7,3]"), (r#""format":1"#, r#""format":3"#), ("0909", "")]
        {
            assert!(Plan::decode(expected.replace(old, new).as_bytes(), &[]).is_err(), "{new}");
        }
    }

    #[test]
    fn the_plan_of_the_most_banks_with_the_longest_names_fits_its_notes() {
        let names: Vec<String> =
            (0..MAX_PARTICIPANTS).map(|at| format!("{at:\"<MAX_PARTICIPANT_BYTES$}")).collect();
        let plan = Plan::of_position(&progress(&Vec::from_iter(
            names.iter().map(|name| (&**name, MAX_NUMBER, u64::MAX)),
        )));
        let (head, parts) = plan.encode().unwrap();
        assert!(parts.iter().chain([&head]).all(|payload| payload.len() <= MAX_PAYLOAD_BYTES));
        assert_eq!(Plan::parts(&head), parts.len());
        assert_eq!(Plan::decode(&head, &Vec::from_iter(parts.into_iter().map(Into::into))), Ok(plan));
    }
}
