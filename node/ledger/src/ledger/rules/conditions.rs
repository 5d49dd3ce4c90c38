//! Judges the conditions of an append by the state just before it.
//!
//! Invariant: judging changes nothing. A refusal names no balance, because who may append need not be allowed to read.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::text::spelling::is_plain;
use tercet_proto::v1::Condition;
use tercet_proto::v1::settlement::Stage;

use crate::ledger::command::{AppendView, Clause};
use crate::ledger::journal::Journal;
use crate::ledger::journal::balances::BalanceRow;
use crate::ledger::journal::keys::Keys;
use crate::ledger::storage::store::{LedgerError, TAG_SETTLEMENT};
use crate::likeness::Skeleton;
use crate::records::CLAIM;

/// Maximum number of accounts that are compared with a mistyped name. Applying waits meanwhile.
const ACCOUNTS_COMPARED: usize = 2_000;

/// A name in a condition that matches nothing, so that the condition guards nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum UnknownName<'a> {
    Account(&'a str),
    Currency([u8; 3]),
    Session(u32),
    /// A key that is not plain, which a production journal never takes.
    OddKey(&'a str),
}

impl<'a> UnknownName<'a> {
    /// A name in a condition that the journal does not know. None: it knows all of them.
    #[must_use]
    pub fn find(journal: &Journal, condition: &'a Condition) -> Option<Self> {
        unknown_in(journal, Clause::of(condition).ok()?)
    }

    /// The refusal for the condition with this number.
    #[must_use]
    pub fn refusal(self, at: usize) -> Refusal {
        let (reason, why) = match self {
            Self::Account(name) => {
                (Reason::AccountUnknown, format!("the journal has no account {}", quote(name)))
            }
            Self::Currency(code) => {
                (Reason::CurrencyUnknown, format!("{} is not a currency of the journal", code.escape_ascii()))
            }
            Self::Session(number) => {
                (Reason::SessionNotFound, format!("the journal has no session {number}"))
            }
            Self::OddKey(key) => {
                (Reason::KeyInvalid, format!("{} has an outer blank or an unusual character", quote(key)))
            }
        };
        Refusal::new(reason, format!("conditions[{at}]"), why)
    }

    /// The name that was probably meant.
    #[must_use]
    pub fn likely(self, journal: &Journal) -> Option<String> {
        match self {
            Self::Account(name) => likely_account(journal, name),
            Self::Currency(code) => {
                let differences =
                    |known: [u8; 3]| known.iter().filter(|letter| !code.contains(letter)).count();
                Some(journal.currencies().iter().min_by_key(|known| differences(known.code))?.code_text())
            }
            Self::Session(_) | Self::OddKey(_) => None,
        }
    }
}

fn unknown_in<'a>(journal: &Journal, clause: Clause<'a>) -> Option<UnknownName<'a>> {
    // A settlement guards the claims on its payees, which only a default declares.
    let is_claim =
        |name: &str| name.strip_prefix(CLAIM).is_some_and(|bank| journal.accounts.has_participant(bank));
    let (currency, unknown) = match clause {
        Clause::Unchanged { account, currency, .. } | Clause::AtLeast { account, currency, .. } => (
            currency,
            (!is_claim(account) && !journal.has_account(account)).then_some(UnknownName::Account(account)),
        ),
        Clause::AtStage { session, currency, .. } => {
            (currency, (session > journal.days.newest_number()).then_some(UnknownName::Session(session)))
        }
        Clause::KeyUnused(key) if !is_plain(key) => return Some(UnknownName::OddKey(key)),
        _ => return None,
    };
    unknown.or_else(|| {
        journal
            .currencies()
            .iter()
            .all(|known| known.code != currency)
            .then_some(UnknownName::Currency(currency))
    })
}

fn likely_account(journal: &Journal, name: &str) -> Option<String> {
    let trimmed = name.trim();
    let respelt = [trimmed.to_owned(), trimmed.to_uppercase(), trimmed.to_lowercase()];
    respelt.into_iter().find(|other| journal.has_account(other)).or_else(|| {
        let typed = Skeleton::new(name);
        let declared = journal.accounts.after(None).map(|(name, _)| name);
        let used = (0..).take(journal.balances.len()).map(|number| journal.balances.name(number).0);
        let known = declared.chain(used).take(ACCOUNTS_COMPARED);
        let near = known.filter_map(|other| Some((typed.distance(&Skeleton::new(other), false)?, other)));
        near.min().map(|(_, other)| other.to_owned())
    })
}

/// The refusal for the first condition that does not hold.
pub(crate) fn judge(
    journal: &Journal,
    keys: &Keys,
    view: &AppendView<'_>,
    log_index: u64,
) -> Result<Option<Refusal>, LedgerError> {
    let row = |account: &str, currency: [u8; 3]| -> Option<BalanceRow> {
        let mut rows = journal.balances(Some(account), None, usize::MAX, u64::MAX).into_iter();
        rows.find(|row| row.currency.as_bytes() == currency)
    };
    let stage_of = |session: u32, currency| -> Result<Stage, LedgerError> {
        let stages = journal.kept(&journal.settlements, TAG_SETTLEMENT, session.into(), keys)?;
        Ok(stages.unwrap_or_default().stage(currency))
    };
    let record_of = |key: &str| {
        keys.journal_key(journal.id, key).map(|key| keys.find(&key)).transpose().map(Option::flatten)
    };
    for (at, clause) in view.clauses().enumerate() {
        if journal.is_production()
            && let Some(unknown) = unknown_in(journal, clause)
        {
            return Ok(Some(unknown.refusal(at)));
        }
        let why = match clause {
            Clause::JustCreated => {
                (journal.created_index != log_index).then(|| "the journal exists already".to_owned())
            }
            Clause::KeyUnused(key) => {
                record_of(key)?.map(|known| format!("seq {} has the key {}", known.seq(), quote(key)))
            }
            Clause::Kept { key, seq, content } => record_of(key)?
                .is_none_or(|known| (known.seq(), known.content) != (seq, content))
                .then(|| format!("seq {seq} is not this entry with the key {}", quote(key))),
            Clause::Unchanged { account, currency, debits, credits } => {
                let totals = row(account, currency).map(|row| row.totals).unwrap_or_default();
                ((totals.debits, totals.credits) != (debits, credits))
                    .then(|| format!("{} has changed", quote(account)))
            }
            Clause::AtLeast { account, currency, amount } => {
                let free = |row: BalanceRow| row.totals.balance().saturating_sub_unsigned(row.held.debits);
                (row(account, currency).map_or(0, free) < amount.into())
                    .then(|| format!("{} has less than the amount", quote(account)))
            }
            Clause::AtStage { session, currency, stage } => {
                let now = stage_of(session, currency)?;
                let words = if now == Stage::Unspecified { "not prepared" } else { now.as_str_name() };
                (now != stage).then(|| format!("session {session} is {words} in {}", currency.escape_ascii()))
            }
            Clause::NotFinal { session, currency } if stage_of(session, currency)? == Stage::Final => {
                let why = format!(
                    "session {session} is settled in {}, so it takes no cover",
                    currency.escape_ascii()
                );
                return Ok(Some(Refusal::new(Reason::SettledAlready, "entries", why)));
            }
            Clause::NotFinal { .. }
            | Clause::Repeats(_)
            | Clause::PaymentRules
            | Clause::HeldReturn(_)
            | Clause::NotRepeated
            | Clause::ByWriter => None,
        };
        if let Some(why) = why {
            return Ok(Some(Refusal::new(Reason::ConditionFailed, format!("conditions[{at}]"), why)));
        }
    }
    Ok(None)
}
