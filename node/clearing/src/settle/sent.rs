//! Reads instructions back from folders, and compares them with those that the journal asks for.
//!
//! Invariant: messages are known by their ids, whatever the files are called; copies count once, and two versions of a message fit nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use tercet_interbank::Transfer;
use tercet_iso20022::message::{Message, MessageType, minor_units};
use tercet_iso20022::read::{Form, load, read_xml};
use tercet_iso20022::write::decimal;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_settlement::planning::books::{Books, participant_of, refused};
use tercet_settlement::planning::instructions::{Instruction, prefix};
use tercet_settlement::planning::order::AfterRestore;
use tercet_settlement::planning::plan::{Leg, Nets, Which};

use crate::amounts::digits_of;
use crate::failure::Failure;

const PACS_009: &[u8] = b"pacs.009";

/// A transaction of a pacs.009, as far as it is compared.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Instructed {
    uetr: String,
    debtor: String,
    creditor: String,
    /// None: it cannot be read.
    amount: Option<u64>,
}

/// A message as it was read.
#[derive(Debug, Default)]
pub(super) struct Read {
    transfers: BTreeSet<Instructed>,
    /// A transaction that was added to a file, or doubled in it, leaves the header's count or sum wrong.
    is_faulty: bool,
    /// Two copies of it have different transactions.
    has_versions: bool,
    pub(super) date: Option<String>,
    pub(super) created_us: Option<i64>,
}

/// The instructions for a session that some folders hold, by currency.
#[derive(Debug, Default)]
pub(super) struct Sent {
    messages: BTreeMap<String, BTreeMap<Which, Read>>,
    /// By currency and `MsgId`.
    known: HashMap<String, HashMap<String, Which>>,
    /// The folders, for people.
    pub(super) place: String,
}

/// A bank's name as the reader gives it.
fn as_read(bank: &str) -> String {
    let is_main_office = bank.len() == 11 && tercet_interbank::is_bic(bank);
    bank.strip_suffix("XXX").filter(|_| is_main_office).unwrap_or(bank).trim().to_owned()
}

fn as_instructed(transfers: &[Transfer]) -> BTreeSet<Instructed> {
    let one = |transfer: &Transfer| Instructed {
        uetr: transfer.uetr.clone(),
        debtor: as_read(&transfer.debtor),
        creditor: as_read(&transfer.creditor),
        amount: Some(transfer.amount),
    };
    transfers.iter().map(one).collect()
}

impl Sent {
    /// The files that were sent. A folder without any of the session is a mistake, not the word that there are none.
    pub(super) fn before_restore(stated: &AfterRestore, books: &Books<'_>) -> Result<Self, Failure> {
        let (sent, session) = (Self::read(books, &stated.sent)?, books.session.number);
        let has_any = sent.currencies().next().is_some();
        if !stated.sent.is_empty() && !has_any {
            let why = format!(
                "--sent: no instruction for session {session} is in {}; if there is none, say --none-sent",
                sent.place
            );
            return Err(Failure::input(why));
        }
        if has_any && stated.last_sent.is_some_and(|last| last < session) {
            return Err(Failure::input(format!(
                "--last-sent: {} has instructions for session {session}",
                sent.place
            )));
        }
        Ok(sent)
    }

    /// Reads all files of the folders.
    pub(super) fn read(books: &Books<'_>, folders: &[PathBuf]) -> Result<Self, Failure> {
        let mut sent = Self::default();
        folders.iter().try_for_each(|folder| sent.add_folder(books, folder, false))?;
        Ok(sent)
    }

    /// Reads the files that are named like instructions for this session. The folder need not exist.
    pub(super) fn read_own(books: &Books<'_>, folder: Option<&Path>) -> Result<Self, Failure> {
        let mut sent = Self::default();
        folder
            .filter(|folder| folder.is_dir())
            .map_or(Ok(()), |folder| sent.add_folder(books, folder, true))?;
        Ok(sent)
    }

    fn add_folder(&mut self, books: &Books<'_>, folder: &Path, only_own: bool) -> Result<(), Failure> {
        let fault =
            |path: &Path, why: &dyn std::fmt::Display| Failure::input(format!("{}: {why}", path.display()));
        self.place += &format!("{}{}", if self.place.is_empty() { "" } else { ", " }, folder.display());
        for found in std::fs::read_dir(folder).map_err(|error| fault(folder, &error))? {
            let path = found.map_err(|error| fault(folder, &error))?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let is_own = name.starts_with(&prefix(books)) && name.ends_with(".pacs009.xml");
            if (only_own && !is_own) || name.starts_with('.') || !path.is_file() {
                continue;
            }
            let bytes = load(&path).map_err(|error| fault(&path, &error))?;
            // Other files may lie beside the instructions, but one that cannot be read must not pass for "not sent".
            let may_instruct = is_own || bytes.windows(PACS_009.len()).any(|part| part == PACS_009);
            if is_own || Form::of(&bytes) == Form::Xml {
                match read_xml(bytes) {
                    Ok(messages) => messages.iter().for_each(|message| self.add(books, message)),
                    Err(error) if may_instruct => return Err(fault(&path, &error)),
                    Err(_) => {}
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, books: &Books<'_>, message: &Message) {
        let mut copies = BTreeMap::<_, Read>::new();
        for one in super::files::transfers_of(message).filter(|_| message.kind == MessageType::Pacs009) {
            let subject = books.subject(one.currency);
            let ids = || Which::all().map(|which| (subject.message_id(which), which)).collect();
            let known = self.known.entry(one.currency.to_owned()).or_insert_with(ids);
            let Some(which) = known.get(message.id()) else { continue };
            let digits = u8::try_from(digits_of(&books.journal, one.currency)).unwrap_or(0);
            let amount = minor_units(one.amount_text, digits).ok().map(i64::unsigned_abs);
            let (debtor, creditor) = (as_read(one.debited_agent), as_read(one.credited_agent));
            let read = copies.entry((one.currency, *which)).or_default();
            read.transfers.insert(Instructed { uetr: one.uetr.to_owned(), debtor, creditor, amount });
            read.is_faulty |= message.fault.is_some();
            read.date = BusinessDate::parse(one.date_text).map(|date| date.to_string());
            read.created_us = message.created().parse().ok().map(Timestamp::as_microsecond);
        }
        for ((currency, which), mut read) in copies {
            let messages = self.messages.entry(currency.to_owned()).or_default();
            if let Some(earlier) = messages.remove(&which) {
                read.has_versions = earlier.has_versions || earlier.transfers != read.transfers;
                read.is_faulty |= earlier.is_faulty;
                read.transfers.extend(earlier.transfers);
            }
            messages.insert(which, read);
        }
    }

    /// The currencies in which there are any.
    pub(super) fn currencies(&self) -> impl Iterator<Item = &String> {
        self.messages.keys()
    }

    pub(super) fn messages(&self, currency: &str) -> impl Iterator<Item = (Which, &Read)> {
        self.messages.get(currency).into_iter().flatten().map(|(which, read)| (*which, read))
    }

    /// The messages that move positions.
    pub(super) fn legs(&self, currency: &str) -> impl Iterator<Item = (Which, &Read)> {
        self.messages(currency).filter(|(which, _)| matches!(which, Which::Leg(..)))
    }

    pub(super) fn get(&self, currency: &str, which: Which) -> Option<&Read> {
        self.messages.get(currency)?.get(&which)
    }

    /// The first difference from what is due, in words. Only the messages `among` are compared.
    pub(super) fn difference(
        &self,
        books: &Books<'_>,
        currency: &str,
        due: &[Instruction],
        among: impl Fn(Which) -> bool,
    ) -> Option<String> {
        let all: BTreeSet<Which> =
            due.iter().map(|one| one.which).chain(self.messages(currency).map(|(which, _)| which)).collect();
        all.into_iter().filter(|which| among(*which)).find_map(|which| {
            let due = due.iter().find(|one| one.which == which).map_or(&[][..], |one| &one.transfers);
            self.differs(books, (currency, which), due)
        })
    }

    fn differs(
        &self,
        books: &Books<'_>,
        (currency, which): (&str, Which),
        due: &[Transfer],
    ) -> Option<String> {
        let (due, none) = (as_instructed(due), Read::default());
        let read = self.get(currency, which).unwrap_or(&none);
        let words = |one: &Instructed| {
            let amount = one.amount.map(|amount| decimal(amount.into(), digits_of(&books.journal, currency)));
            let amount = amount.unwrap_or_else(|| "no valid amount in".to_owned());
            format!("{amount} {currency} from {} to {}", quote(&one.debtor), quote(&one.creditor))
        };
        let (label, mut undue) = (which.label(), read.transfers.difference(&due));
        let (asks, what) = match which {
            Which::Leg(..) => ("the positions ask".to_owned(), "position".to_owned()),
            _ => (format!("{label} asks"), format!("part of a {label}")),
        };
        match due.difference(&read.transfers).next() {
            Some(due) => Some(match undue.find(|sent| sent.uetr == due.uetr) {
                Some(sent) => {
                    format!("{asks} for {}, and the instruction is for {}", words(due), words(sent))
                }
                None => format!("{asks} for {}, and there is no instruction for that", words(due)),
            }),
            None => match undue.last() {
                Some(sent) => {
                    Some(format!("there is an instruction for {}, and no such {what}", words(sent)))
                }
                None if read.has_versions => {
                    Some(format!("the {label} message in {currency} is there in two versions"))
                }
                None => read
                    .is_faulty
                    .then(|| format!("the count or sum of the {label} message in {currency} is wrong")),
            },
        }
    }

    fn has_reissue_without_original(&self, currency: &str) -> bool {
        let uetrs = |is_reissue: bool| -> BTreeSet<&str> {
            let messages = self
                .messages(currency)
                .filter(|(which, _)| matches!(which, Which::Reissue(..)) == is_reissue);
            messages.flat_map(|(_, read)| &read.transfers).map(|one| one.uetr.as_str()).collect()
        };
        !uetrs(true).is_subset(&uetrs(false))
    }

    /// What each round has paid to the participants. Refuses messages that no positions would give.
    pub(super) fn rounds(&self, books: &Books<'_>, currency: &str) -> Result<Vec<Nets>, Failure> {
        let (subject, mut rounds) = (books.subject(currency), Vec::<Nets>::new());
        let mut spellings: HashMap<String, BTreeSet<&str>> = HashMap::new();
        for bank in books.banks.values().map(participant_of) {
            spellings.entry(as_read(bank)).or_default().insert(bank);
        }
        if self.has_reissue_without_original(currency) {
            let why = format!(
                "{}: a reissue for session {} is there, but not all that it replaces: give the first instructions, too",
                self.place, subject.session
            );
            return Err(refused(Reason::SettlementMismatch, why));
        }
        for (which, read) in self.legs(currency) {
            let Which::Leg(round, leg) = which else { continue };
            rounds.resize(rounds.len().max(round + 1), Nets::new());
            for one in &read.transfers {
                let (name, sign) = if leg == Leg::PayIn { (&one.debtor, -1) } else { (&one.creditor, 1) };
                let has_uetr = |bank: &&str| {
                    (0..read.transfers.len()).any(|part| subject.uetr(which, bank, part) == one.uetr)
                };
                // The restore may have lost the bank's account.
                let bank = spellings.get(name).into_iter().flatten().copied().find(has_uetr).unwrap_or(name);
                *rounds[round].entry(bank.to_owned()).or_default() +=
                    sign * i128::from(one.amount.unwrap_or(0));
            }
        }
        for (round, nets) in rounds.iter().enumerate() {
            let differs = |leg| {
                let which = Which::Leg(round, leg);
                self.differs(books, (currency, which), &subject.transfers(which, nets, books.house()))
            };
            let fault = match Leg::BOTH.into_iter().find_map(differs) {
                Some(_) => {
                    "are changed, or are there in two versions: give only the files that the central bank has taken"
                }
                None if nets.is_empty() => "follow earlier ones, which are missing: give all that were sent",
                None => continue,
            };
            let why =
                format!("{}: instructions for session {} in {currency} {fault}", self.place, subject.session);
            return Err(refused(Reason::SettlementMismatch, why));
        }
        Ok(rounds)
    }
}
