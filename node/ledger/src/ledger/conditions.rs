//! Judges the conditions of an append by the state just before it.
//!
//! Invariant: judging changes nothing. A refusal names no balance, because who may append need not be allowed to read.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1::settlement::Stage;
use tercet_storage::mutants::Mutant;

use super::balances::BalanceRow;
use super::command::{AppendView, Clause};
use super::journal::Journal;
use super::keys::Keys;
use super::store::{LedgerError, TAG_SETTLEMENT};

/// The refusal for the first condition that does not hold.
pub(super) fn judge(
    journal: &Journal,
    keys: &Keys,
    view: &AppendView<'_>,
) -> Result<Option<Refusal>, LedgerError> {
    let row = |account: &str, currency: [u8; 3]| -> Option<BalanceRow> {
        let mut rows = journal.balances(Some(account), None, usize::MAX, u64::MAX).into_iter();
        rows.find(|row| row.currency.as_bytes() == currency)
    };
    let stage_of = |session: u32, currency| -> Result<Stage, LedgerError> {
        let stages = journal.kept(&journal.settlements, (TAG_SETTLEMENT, session.into()), keys)?;
        Ok(stages.unwrap_or_default().stage(currency))
    };
    let record_of = |key: &str| {
        keys.journal_key(journal.id, key).map(|key| keys.find(&key)).transpose().map(Option::flatten)
    };
    for (at, clause) in view.clauses().enumerate().filter(|_| !Mutant::ConditionsIgnored.is_planted()) {
        let why = match clause {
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
            Clause::NotFinal { .. } | Clause::Repeats(_) | Clause::PaymentRules | Clause::HeldReturn(_) => {
                None
            }
        };
        if let Some(why) = why {
            return Ok(Some(Refusal::new(Reason::ConditionFailed, format!("conditions[{at}]"), why)));
        }
    }
    Ok(None)
}
