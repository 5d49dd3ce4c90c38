//! Applies the entries of level 2: SETTLEMENT, DAY_SEAL and AMENDMENT. Tells what they have done, and how holds have ended.
//!
//! Invariant: an entry is judged by the state before its request. Beside postings, nothing changes until the whole request is accepted, so
//! there is nothing to take back.

use tercet_proto::canonical::{BodyView, BusinessDate, CurrencySpec, EntryView, SealView};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::fate::State;

use super::by_account::ByAccount;
use crate::ledger::Ledger;
use crate::ledger::command::{AppendView, Clause};
use crate::ledger::journal::Journal;
use crate::ledger::journal::fates::Fate;
use crate::ledger::journal::keys::Keys;
use crate::ledger::journal::options::Since;
use crate::ledger::journal::seals::Seal;
use crate::ledger::journal::settlements::{Changed, Settling};
use crate::ledger::storage::store::{LedgerError, TAG_FATE, TAG_SEAL, TAG_SETTLEMENT};
use crate::placement::Class;

/// What the entries of a request will change. Most requests have none of these kinds.
#[derive(Default)]
pub(crate) struct Pending(Option<Box<Changes>>);

#[derive(Default)]
struct Changes {
    settling: Settling,
    by_account: ByAccount,
    /// The seq of an amendment that asks for unique references, for settlement by account, for the payment rules, for production, for
    /// every rule, and for class `geo`.
    rules: [Option<u64>; 6],
    /// Whether the amendment for every rule leaves the accounts without a floor unlimited.
    keeps_unlimited: bool,
    /// The seq of an amendment that sets the time-out of holds, and the seconds.
    hold_timeout: Option<(u64, u32)>,
    /// The seq of one that releases inherited holds.
    release: Option<u64>,
    /// The seq of one that lets holds state their own time-out.
    own_timeouts: Option<u64>,
    seal: Option<(SealView, Seal)>,
    /// The new currencies, and the first session with session caps if that is new.
    amendment: Option<(Vec<CurrencySpec>, Option<u32>)>,
}

impl Pending {
    /// Accepts an entry, or says why not. The refusal's field is relative to the entry.
    pub(crate) fn judge(
        &mut self,
        journal: &Journal,
        keys: &Keys,
        seq: u64,
        recorded_at_us: i64,
        entry: &EntryView<'_>,
        request: &AppendView<'_>,
    ) -> Result<Result<(), Refusal>, LedgerError> {
        let changes = self.0.get_or_insert_default();
        Ok(match entry.extras().body {
            Some(BodyView::Settlement(body)) => {
                let settling = &mut changes.settling;
                if !settling.knows(body.session) && journal.days.has_sessions() {
                    let stages =
                        journal.kept(&journal.settlements, TAG_SETTLEMENT, body.session.into(), keys)?;
                    settling.learn(journal.session_header(body.session, keys)?, stages.unwrap_or_default());
                }
                settling.learn_positions(&body, || journal.closed_session(body.session, keys))?;
                let has_currency = journal.currencies().iter().any(|known| known.code == body.currency);
                let has_sessions = journal.days.has_sessions();
                let judged = settling.judge(
                    has_sessions,
                    has_currency,
                    &journal.accounts,
                    seq,
                    &body,
                    entry.postings(),
                );
                if let Some(prepared_seq) = settling.prepared_seq(body.session, body.currency) {
                    changes.by_account.take(journal, seq, prepared_seq, &body, entry.postings());
                }
                judged
            }
            Some(BodyView::DaySeal(body)) => {
                changes.seal = Some((body, Seal { seq, recorded_at_us, day_hash: body.day_hash }));
                Seal::judge(&body, journal.first_open_date(), journal.options.last_seal)
            }
            Some(BodyView::Amendment(mut body)) => {
                let is_ready = journal.ensure_amendable(&body);
                if body.all_rules {
                    let has_sessions = journal.days.has_sessions();
                    (body.production, body.unique_references) = (true, true);
                    (body.session_caps, body.settle_by_account) = (has_sessions, has_sessions);
                }
                let payment_rules = body.production
                    || body.unique_references
                        && request.clauses().any(|clause| clause == Clause::PaymentRules);
                let asked = [
                    body.unique_references,
                    body.settle_by_account,
                    payment_rules,
                    body.production,
                    body.all_rules,
                    body.raises_class && journal.class() == Class::City,
                ];
                changes.rules = asked.map(|is_asked| is_asked.then_some(seq));
                changes.keeps_unlimited = body.keeps_unlimited;
                changes.hold_timeout = body.hold_timeout_seconds.map(|seconds| (seq, seconds));
                changes.release = body.release_inherited_holds.then_some(seq);
                changes.own_timeouts = body.own_hold_timeouts.then_some(seq);
                let judged = is_ready
                    .and_then(|()| journal.options.judge(&body, journal.days.first_without_postings()));
                judged.map(|amendment| changes.amendment = Some(amendment))
            }
            _ => Ok(()),
        })
    }

    /// Checks what only the whole request can show.
    pub(crate) fn check(
        &self,
        journal: &Journal,
        keys: &mut Keys,
    ) -> Result<Result<(), Refusal>, LedgerError> {
        let Some(changes) = &self.0 else { return Ok(Ok(())) };
        changes
            .settling
            .check()
            .map_or_else(|refusal| Ok(Err(refusal)), |()| changes.by_account.check(journal, keys))
    }

    /// The request is accepted.
    pub(crate) fn carry_out(self, journal: &mut Journal, log_index: u64) {
        let Some(changes) = self.0 else { return };
        journal.options.has_level_two_entries = true;
        for (session, Changed { stages, settled, restored, is_corrected }) in changes.settling.finish() {
            journal.settlements.set(session.into(), stages);
            journal.options.has_corrections |= is_corrected;
            settled.into_iter().for_each(|currency| journal.balances.release_nets(session, currency));
            for (account, currency, credit) in restored {
                journal.balances.restore_net(session, &account, currency, credit);
            }
        }
        if let [.., Some(seq), _] = changes.rules
            && !journal.has_all_rules()
        {
            journal.convert_accounts(seq, changes.keeps_unlimited);
        }
        let options = &mut journal.options;
        let rules = [
            &mut options.unique_references,
            &mut options.settle_by_account,
            &mut options.payment_rules,
            &mut options.production,
            &mut options.all_rules,
            &mut options.geo,
        ];
        for (rule, asked) in rules.into_iter().zip(changes.rules) {
            *rule = rule.or(asked.map(|seq| Since { seq, log_index }));
        }
        journal.follow_options();
        if let Some((seq, seconds)) = changes.hold_timeout {
            journal.options.timeouts.set(seq, log_index, seconds, &journal.holds);
        }
        if let Some(seq) = changes.own_timeouts {
            journal.options.timeouts.own_from.get_or_insert([seq, log_index]);
        }
        if let Some(seq) = changes.release {
            journal.options.timeouts.released_at = seq;
        }
        if let Some((body, seal)) = changes.seal {
            journal.seals.set(body.date.number().into(), seal);
            journal.options.last_seal = Some((body.date, body.day_hash));
        }
        if let Some((currencies, caps_from)) = changes.amendment {
            journal.options.amend(&currencies, caps_from, log_index);
            journal.days.widen(journal.options.currencies.len());
            journal.renew_caps();
        }
    }
}

impl Ledger {
    /// How far a session is settled, by currency.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn settlements(
        &self,
        journal: &str,
        session: u32,
    ) -> Result<Vec<v1::SessionSettlement>, LedgerError> {
        let Some(journal) = self.journal(journal) else { return Ok(Vec::new()) };
        let stages = journal.kept(&journal.settlements, TAG_SETTLEMENT, session.into(), &self.keys)?;
        Ok(stages.unwrap_or_default().to_proto())
    }

    /// The seal of a date.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn seal(&self, journal: &str, date: BusinessDate) -> Result<Option<Seal>, LedgerError> {
        let Some(journal) = self.journal(journal) else { return Ok(None) };
        journal.kept(&journal.seals, TAG_SEAL, date.number().into(), &self.keys)
    }

    /// A number that grows with each seal that is applied.
    #[must_use]
    pub const fn seals_applied(&self) -> u64 {
        self.seals_applied
    }

    /// What has become of the booked HOLD with this sequence number, as of the log index `shown`.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn fate(&self, name: &str, seq: u64, shown: u64) -> Result<v1::Fate, LedgerError> {
        let v1::Fate { state, by_seq, .. } = self.detailed_fate(name, seq, 0, shown)?;
        Ok(v1::Fate { state, by_seq, ..Default::default() })
    }

    /// Like [`Ledger::fate`], and whether it timed out or was partly posted. `reserved` is the sum of the hold's postings.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn detailed_fate(
        &self,
        name: &str,
        seq: u64,
        reserved: u128,
        shown: u64,
    ) -> Result<v1::Fate, LedgerError> {
        let only = |state: State| v1::Fate { state: state.into(), ..Default::default() };
        let (Some(journal), Some(head)) = (self.journal(name), self.head_at(name, shown)?) else {
            return Ok(only(State::Unspecified));
        };
        let told = |fate: Fate| fate.to_proto(reserved, head.seq, journal.days.date_at(shown));
        Ok(match journal.holds.get(seq) {
            Some(hold) => Fate::at_expiry(hold).map_or(only(State::Open), told),
            None => journal.kept(&journal.fates, TAG_FATE, seq, &self.keys)?.map_or(only(State::Ended), told),
        })
    }
}
