//! A leader's check before it proposes an append: no new name may [look like](tercet_proto::text::spelling) another one of its journal.
//!
//! Applying cannot make this check, because old logs have such names and must replay unchanged. The leader sees only what is applied, so a
//! request waits if a proposal in flight has another spelling of one of its names.
//!
//! Invariants: a name that the journal has is never refused, nor is an entry whose key it has; a request with plain names is not read again
//! unless its journal has odd ones, applied or in flight; a request waits only while something is in flight.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use tercet_proto::canonical::EntryView;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::text::spelling::{OddCharacter, is_plain, plain_form};
use tercet_proto::v1::entry::Kind;

use crate::ledger::journal::Journal;
use crate::ledger::journal::accounts::Account;
use crate::ledger::names::{Name, NameKind, names_in};
use crate::ledger::{Ledger, LedgerError, PreparedCommand};
use crate::records::{is_own_account, is_own_key};

/// So many further entries with the same fault are named in a refusal.
const OTHERS_SHOWN: usize = 8;

/// What a leader does with a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Screened {
    /// The leader proposes the append.
    Pass,
    /// The leader asks again when everything in flight is applied.
    Wait,
    /// The leader refuses the append.
    Refuse(Refusal),
}

/// The commands that a leader has let pass, and has not seen applied, by the numbers that it gives their proposals.
#[derive(Default)]
pub struct NamesInFlight {
    hasher: RandomState,
    proposals: BTreeMap<u64, InFlight>,
}

#[derive(Default)]
struct InFlight {
    /// The commands whose names nobody has asked for.
    unread: Vec<Arc<PreparedCommand>>,
    /// The names of the others: from the hash of journal, kind and plain form to that of the spelling. None: there are several.
    spellings: HashMap<u64, Option<u64>>,
    /// The journals for which it has odd names.
    odd_journals: BTreeSet<String>,
}

impl NamesInFlight {
    /// Adds a command to a proposal.
    pub fn add(&mut self, proposal: u64, command: &Arc<PreparedCommand>) {
        let in_flight = self.proposals.entry(proposal).or_default();
        if command.has_odd_names {
            in_flight.odd_journals.extend(command.journal().map(str::to_owned));
        }
        in_flight.unread.push(command.clone());
    }

    /// Forgets a proposal that is applied, or whose leader is deposed.
    pub fn remove(&mut self, proposal: u64) {
        self.proposals.remove(&proposal);
    }

    /// Whether a command has to be screened although the ledger has no odd names.
    #[must_use]
    pub fn concerns(&self, command: &PreparedCommand) -> bool {
        let has_odd = |journal| self.proposals.values().any(|one| one.odd_journals.contains(journal));
        command.has_odd_names || command.journal().is_some_and(has_odd)
    }

    /// Decides on a command. `ledger` must have applied everything in the log that is not in flight here.
    pub fn screen(&mut self, ledger: &Ledger, command: &PreparedCommand) -> Screened {
        let Some(name) = command.journal().filter(|_| command.is_clients() && command.entry_count() > 0)
        else {
            return Screened::Pass;
        };
        let Some(journal) = ledger.journal(name) else {
            let mut commands = self.proposals.values().flat_map(|one| &one.unread);
            let may_be_created =
                commands.any(|other| other.journal() == Some(name) && other.entry_count() == 0);
            // The amendment of a new journal has to share a proposal with its creation.
            let is_first = command.entries().all(|entry| entry.kind() == Kind::Amendment);
            return if may_be_created && !is_first { Screened::Wait } else { Screened::Pass };
        };
        let is_concerned = self.concerns(command);
        if !is_concerned && !ledger.odd_names.has_any_in(journal.id) {
            return Screened::Pass;
        }
        let known = Known { ledger, journal };
        let screened = match known.refusal_of(command) {
            Ok(Some(refusal)) => Ok(Screened::Refuse(refusal)),
            Ok(None) if is_concerned => self.wait_or_pass(known, command),
            other => other.map(|_| Screened::Pass),
        };
        screened.unwrap_or_else(|error| Screened::Refuse(error.into()))
    }

    fn wait_or_pass(&mut self, known: Known<'_>, command: &PreparedCommand) -> Result<Screened, LedgerError> {
        let hashes = |kind: NameKind, name: &str| {
            (
                self.hasher.hash_one((known.journal.id, kind, &*plain_form(name))),
                Some(self.hasher.hash_one(name)),
            )
        };
        for InFlight { unread, spellings, .. } in self.proposals.values_mut() {
            for other in unread.extract_if(.., |other| other.journal() == command.journal()) {
                for (place, name) in other.entries().flat_map(|entry| names_in(&entry)) {
                    let (plain, spelling) = hashes(place.kind(), name);
                    let noted = spellings.entry(plain).or_insert(spelling);
                    *noted = noted.filter(|_| *noted == spelling);
                }
            }
        }
        for (place, name) in command.entries().flat_map(|entry| names_in(&entry)) {
            let (plain, spelling) = hashes(place.kind(), name);
            let differs = |one: &InFlight| one.spellings.get(&plain).is_some_and(|noted| *noted != spelling);
            if self.proposals.values().any(differs) && !known.has(place.kind(), name)? {
                return Ok(Screened::Wait);
            }
        }
        Ok(Screened::Pass)
    }
}

impl Ledger {
    /// Whether a journal has a name that is not plain. Then plain names have to be screened, too.
    #[must_use]
    pub fn has_odd_names(&self) -> bool {
        !self.odd_names.is_empty()
    }
}

/// The names of the earlier entries of a request, by kind and plain form.
type Earlier<'c> = HashMap<(NameKind, Cow<'c, str>), &'c str>;

/// The applied names of a journal.
#[derive(Clone, Copy)]
struct Known<'l> {
    ledger: &'l Ledger,
    journal: &'l Journal,
}

impl Known<'_> {
    fn has(self, kind: NameKind, name: &str) -> Result<bool, LedgerError> {
        Ok(match kind {
            NameKind::Key => self.ledger.locate_key(self.journal.name(), name)?.is_some(),
            NameKind::Account => self.journal.has_account(name),
            NameKind::Participant => self.journal.accounts.has_participant(name),
        })
    }

    /// The refusal for the first entry at fault. It names some of the others, so that a file can be mended in one go.
    fn refusal_of(self, command: &PreparedCommand) -> Result<Option<Refusal>, LedgerError> {
        // Plain names never look like each other.
        let mut earlier = command.has_odd_names.then(Earlier::new);
        let (mut first, mut others) = (None, Vec::new());
        for (number, entry) in command.entries().enumerate() {
            let Some(fault) = self.fault_of(&entry, earlier.as_mut())? else { continue };
            // A repetition gets its receipt, and other content gets KEY_CONFLICT.
            if self.has(NameKind::Key, entry.key())? {
                continue;
            }
            if first.is_none() {
                first = Some(fault.within(&format!("entries[{number}]")));
            } else if others.len() < OTHERS_SHOWN {
                let character = fault.metadata.get("character").map_or("", String::as_str);
                others.push(format!("entries[{number}] ({character})"));
            } else {
                others.push("others".to_owned());
                break;
            }
        }
        if let Some(first) = first.as_mut().filter(|_| !others.is_empty()) {
            first.message = format!("{}; likewise {}", first.message, others.join(", "));
        }
        Ok(first)
    }

    fn fault_of<'c>(
        self,
        entry: &EntryView<'c>,
        mut earlier: Option<&mut Earlier<'c>>,
    ) -> Result<Option<Refusal>, LedgerError> {
        for (place, name) in names_in(entry) {
            let kind = place.kind();
            let options = &self.journal.options;
            if !is_plain(name)
                && (options.plain_names || options.production.is_some() && !self.has(kind, name)?)
            {
                return Ok(Some(refusal(place, name, None)));
            }
            let plain = plain_form(name);
            let is_own = || match kind {
                NameKind::Key => is_own_key(name),
                NameKind::Account => is_own_account(name),
                NameKind::Participant => false,
            };
            let odd = self.ledger.odd_names.find(self.journal.id, kind, &plain);
            // Closing an account that was opened by a slip frees its plain name for a declaration.
            let is_given_up = |other: &str| {
                place == Name::Account
                    && plain == name
                    && self.journal.account(other).is_some_and(Account::is_closed)
            };
            let mut other =
                odd.filter(|other| *other != name && !is_given_up(other) && !(plain == name && is_own()));
            if plain != name && self.has(kind, &plain)? {
                other = Some(&plain);
            }
            if let Some(earlier) = earlier.as_deref_mut().filter(|_| other.is_none()) {
                other = Some(*earlier.entry((kind, plain.clone())).or_insert(name))
                    .filter(|first| *first != name);
            }
            if other.is_some() && !self.has(kind, name)? {
                return Ok(Some(refusal(place, name, other)));
            }
        }
        Ok(None)
    }
}

/// Refuses a name that looks like `other`. None: it is not plain, and the journal demands that.
fn refusal(place: Name, name: &str, other: Option<&str>) -> Refusal {
    let reason = match place {
        Name::Key => Reason::KeyInvalid,
        Name::Posting(_) | Name::Account => Reason::AccountInvalid,
        Name::Link => Reason::LinkInvalid,
        Name::Participant => Reason::AccountRuleInvalid,
    };
    let own = OddCharacter::of(name);
    let odd = own.or_else(|| other.and_then(OddCharacter::of));
    let (named, code) = odd.map(|odd| (odd.to_string(), odd.code())).unwrap_or_default();
    let quoted = quote(name);
    let message = match other.map(quote) {
        None => format!("{quoted} has {named}, and the journal takes only plain names"),
        Some(other) if own.is_some() => {
            format!("{quoted} looks like {other}, which came first, but has {named}")
        }
        Some(other) => format!("{quoted} looks like {other}, which came first and has {named}"),
    };
    let refusal = Refusal::new(reason, place.field(), message).with("character", code);
    match other {
        Some(other) => refusal.with("looks_like", other),
        None => refusal,
    }
}
