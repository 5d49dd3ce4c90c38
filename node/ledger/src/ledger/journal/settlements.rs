//! Net settlement: how far closed sessions are settled, and the rules for SETTLEMENT entries.
//!
//! Invariants: a session is settled in a currency after it was prepared, by one request that cancels every participant's position exactly;
//! it is settled again only after one request has restored those positions exactly; a session that is prepared never ceases to be.

use std::collections::BTreeMap;
use std::sync::Arc;

use tercet_proto::canonical::{Postings, Reader, SettlementView};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;

use super::accounts::Accounts;
use super::days::{self, SessionRecord};
use crate::ledger::storage::kept::Stored;
use crate::ledger::storage::store::{self, LedgerError};

type Currency = [u8; 3];

/// How far one session is settled, by currency.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stages(BTreeMap<Currency, Reached>);

#[derive(Debug, Clone, Default)]
struct Reached {
    prepared_seq: u64,
    /// 0: it is only prepared.
    final_seq: u64,
    reference: String,
}

/// The sessions that a request is about.
#[derive(Default)]
pub(crate) struct Settling(BTreeMap<u32, Session>);

struct Session {
    is_closed: bool,
    /// Only a FINAL or a RETRACTED of a prepared session needs the positions.
    record: Option<Arc<SessionRecord>>,
    before: Stages,
    after: Changed,
    /// Of each currency with a FINAL or RETRACTED entry: what is left to cancel or to restore of each participant's position.
    left: BTreeMap<Currency, BTreeMap<Arc<str>, i128>>,
}

/// What a request does to a session.
#[derive(Default)]
pub(crate) struct Changed {
    pub(crate) stages: Stages,
    /// The currencies in which it is settled.
    pub(crate) settled: Vec<Currency>,
    /// What retractions credit to POSITION accounts.
    pub(crate) restored: Vec<(Box<str>, Currency, i128)>,
    /// Whether the request has a stage that corrects a FINAL.
    pub(crate) is_corrected: bool,
}

fn code(currency: &Currency) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(currency)
}

impl Settling {
    pub(crate) fn knows(&self, session: u32) -> bool {
        self.0.contains_key(&session)
    }

    /// The entry that has prepared a session before the request.
    pub(crate) fn prepared_seq(&self, session: u32, currency: Currency) -> Option<u64> {
        Some(self.0.get(&session)?.before.0.get(&currency)?.prepared_seq)
    }

    /// Notes a session as it is before the request. None: there is none with the number.
    pub(crate) fn learn(&mut self, header: Option<days::Session>, before: Stages) {
        if let Some(days::Session { number, is_closed, .. }) = header {
            let after = Changed { stages: before.clone(), ..Changed::default() };
            self.0.insert(number, Session { is_closed, record: None, before, after, left: BTreeMap::new() });
        }
    }

    /// Reads the positions of an entry's session, if judging the entry may need them.
    pub(crate) fn learn_positions(
        &mut self,
        body: &SettlementView<'_>,
        read: impl FnOnce() -> Result<Option<Arc<SessionRecord>>, LedgerError>,
    ) -> Result<(), LedgerError> {
        if let Some(session) = self.0.get_mut(&body.session)
            && session.record.is_none()
            && matches!(body.stage, Stage::Final | Stage::Retracted)
            && session.before.0.contains_key(&body.currency)
        {
            session.record = Some(read()?.ok_or(LedgerError::Corrupt("session"))?);
        }
        Ok(())
    }

    /// Accepts the entry with number `seq`, or says why not.
    pub(crate) fn judge(
        &mut self,
        has_sessions: bool,
        has_currency: bool,
        accounts: &Accounts,
        seq: u64,
        body: &SettlementView<'_>,
        postings: Postings<'_>,
    ) -> Result<(), Refusal> {
        let (number, currency) = (body.session, code(&body.currency));
        let refuse =
            |reason, field: &str, why: String| Err(Refusal::new(reason, format!("settlement.{field}"), why));
        if !has_sessions {
            return refuse(Reason::SessionsUnused, "session", Reason::SessionsUnused.describe().into());
        }
        if !has_currency {
            return refuse(
                Reason::CurrencyUnknown,
                "currency",
                format!("{currency} is not a currency of the journal"),
            );
        }
        let Some(session) = self.0.get_mut(&number) else {
            return refuse(
                Reason::SessionNotFound,
                "session",
                format!("the journal has no session {number} yet"),
            );
        };
        if !session.is_closed {
            return refuse(
                Reason::SessionOpen,
                "session",
                format!("session {number} is open: close it first"),
            );
        }
        if body.stage.is_correction() {
            return session.take_correction(accounts, body, postings);
        }
        let before = session.before.0.get(&body.currency);
        if let Some(done) = before.filter(|done| done.final_seq > 0) {
            let (seq, reference) = (done.final_seq.to_string(), &done.reference);
            let why =
                format!("entry {seq} has settled session {number} in {currency}, as {}", quote(reference));
            return refuse(Reason::SettledAlready, "session", why)
                .map_err(|refusal| refusal.with("seq", seq).with("reference", reference));
        }
        match (body.stage, before) {
            (Stage::Final, None) => refuse(
                Reason::NotPrepared,
                "stage",
                format!("session {number} is not prepared in {currency}"),
            ),
            (Stage::Final, Some(_)) => session.take_final(accounts, seq, body, postings),
            _ => {
                session
                    .after
                    .stages
                    .0
                    .entry(body.currency)
                    .or_insert(Reached { prepared_seq: seq, ..Reached::default() });
                Ok(())
            }
        }
    }

    /// Checks that nothing is left of the positions that the request settles.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        for (number, session) in &self.0 {
            for (currency, left) in &session.left {
                if let Some((participant, left)) = left.iter().find(|(_, left)| **left != 0) {
                    let (name, currency) = (quote(participant), code(currency));
                    let why = format!(
                        "the request leaves {name} a position of {left} minor units of {currency} in session {number}"
                    );
                    return Err(Refusal::new(Reason::SettlementMismatch, "entries", why)
                        .with("participant", &**participant)
                        .with("left", left.to_string()));
                }
            }
        }
        Ok(())
    }

    /// What the request does to each session.
    pub(crate) fn finish(self) -> impl Iterator<Item = (u32, Changed)> {
        self.0.into_iter().map(|(number, session)| (number, session.after))
    }
}

impl Session {
    fn take_final(
        &mut self,
        accounts: &Accounts,
        seq: u64,
        body: &SettlementView<'_>,
        postings: Postings<'_>,
    ) -> Result<(), Refusal> {
        let reached = self.after.stages.0.entry(body.currency).or_default();
        if !self.left.contains_key(&body.currency) {
            (reached.final_seq, reached.reference) = (seq, body.reference.to_owned());
            self.after.settled.push(body.currency);
        }
        if reached.reference != body.reference {
            let why = format!("an entry before it has the reference {}", quote(&reached.reference));
            return Err(Refusal::new(Reason::SettlementMismatch, "settlement.reference", why));
        }
        self.take_postings(accounts, body, postings)
    }

    fn take_correction(
        &mut self,
        accounts: &Accounts,
        body: &SettlementView<'_>,
        postings: Postings<'_>,
    ) -> Result<(), Refusal> {
        let refuse = |field: &str, why| Err(Refusal::new(Reason::SettlementMismatch, field, why));
        let is_retraction = body.stage == Stage::Retracted;
        // A retraction may take several entries, and nothing is left to correct after it.
        let is_open = is_retraction || !self.left.contains_key(&body.currency);
        let Some(done) = self.before.0.get(&body.currency).filter(|done| done.final_seq > 0 && is_open)
        else {
            let why = format!("session {} is not settled in {}", body.session, code(&body.currency));
            return refuse("settlement.stage", why);
        };
        self.after.is_corrected = true;
        let reached = self.after.stages.0.entry(body.currency).or_default();
        if !is_retraction {
            body.reference.clone_into(&mut reached.reference);
            return Ok(());
        }
        if done.reference != body.reference {
            return refuse("settlement.reference", format!("it is settled as {}", quote(&done.reference)));
        }
        (reached.final_seq, reached.reference) = (0, String::new());
        self.take_postings(accounts, body, postings)
    }

    fn take_postings(
        &mut self,
        accounts: &Accounts,
        body: &SettlementView<'_>,
        postings: Postings<'_>,
    ) -> Result<(), Refusal> {
        let is_retraction = body.stage == Stage::Retracted;
        let left = self.left.entry(body.currency).or_insert_with(|| {
            let Some(record) = &self.record else { unreachable!("the positions were not learnt") };
            let (rows, sign) = (record.positions.iter(), if is_retraction { -1 } else { 1 });
            let rows = rows.filter(|row| row.currency == body.currency && !row.participant.is_empty());
            rows.map(|row| (row.participant.clone(), row.totals.balance().saturating_mul(sign))).collect()
        });
        for (at, posting) in postings.enumerate() {
            match accounts.get(posting.account).map(|account| (account, account.role())) {
                Some((_, Role::Settlement)) => {}
                Some((account, Role::Position)) => {
                    let amount = i128::from(posting.amount);
                    let left = left.entry(accounts.participant_of(account).into()).or_default();
                    let credit = if posting.side == Side::Debit { -amount } else { amount };
                    *left = left.saturating_add(credit);
                    if is_retraction {
                        self.after.restored.push((posting.account.into(), body.currency, credit));
                    }
                }
                _ => {
                    let why =
                        format!("{} is neither a POSITION nor a SETTLEMENT account", quote(posting.account));
                    return Err(Refusal::new(
                        Reason::SettlementMismatch,
                        format!("postings[{at}].account"),
                        why,
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Stages {
    /// Unspecified: it is not prepared.
    pub(crate) fn stage(&self, currency: Currency) -> Stage {
        self.0.get(&currency).map_or(Stage::Unspecified, |reached| {
            if reached.final_seq == 0 { Stage::Prepared } else { Stage::Final }
        })
    }

    pub(crate) fn to_proto(&self) -> Vec<v1::SessionSettlement> {
        let message = |(currency, reached): (&Currency, &Reached)| v1::SessionSettlement {
            currency: code(currency).into_owned(),
            stage: self.stage(*currency).into(),
            reference: reached.reference.clone(),
            prepared_seq: reached.prepared_seq,
            final_seq: reached.final_seq,
        };
        self.0.iter().map(message).collect()
    }
}

impl Stored for Stages {
    /// For each currency: code 3, prepared seq u64, final seq u64 (0: none), reference text8.
    fn encode(&self) -> Vec<u8> {
        let mut value = Vec::new();
        for (currency, reached) in &self.0 {
            value.extend(currency);
            value.extend([reached.prepared_seq, reached.final_seq].map(u64::to_le_bytes).as_flattened());
            store::put_short(&mut value, &reached.reference);
        }
        value
    }

    fn decode(value: &[u8]) -> Result<Self, LedgerError> {
        store::read_all(value, "settlement", |reader: &mut Reader<'_>| {
            let mut stages = Self::default();
            while !reader.is_empty() {
                let (currency, prepared_seq, final_seq) =
                    (reader.array("")?, reader.u64("")?, reader.u64("")?);
                stages.0.insert(
                    currency,
                    Reached { prepared_seq, final_seq, reference: reader.short_text("")?.into() },
                );
            }
            Ok(stages)
        })
    }
}
