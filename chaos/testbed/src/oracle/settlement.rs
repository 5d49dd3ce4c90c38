//! Net settlement: the stages of each closed session and currency, and the postings that cancel its positions.
//!
//! Invariants: a stage is reached when its request ends; the postings move balances, and count in no session.

use std::collections::BTreeMap;

use tercet_proto::canonical::Refused;
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{Entry, Posting, SessionSettlement, Settlement};

use super::{Oracle, account, net};

fn body(entry: &Entry) -> Option<&Settlement> {
    match &entry.body {
        Some(Body::Settlement(body)) => Some(body),
        _ => None,
    }
}

impl Oracle {
    /// How far a session is settled, by currency.
    #[must_use]
    pub fn settlements(&self, session: u32) -> Vec<SessionSettlement> {
        self.settlements.iter().filter(|((of, _), _)| *of == session).map(|(_, one)| one.clone()).collect()
    }

    /// What each account has got in a session and currency, by its name.
    #[must_use]
    pub fn nets(&self, session: u32, currency: &str) -> BTreeMap<String, i128> {
        let in_currency = self.nets.iter().filter(|((_, of), _)| of == currency);
        in_currency.filter_map(|((name, _), nets)| Some((name.clone(), *nets.get(&session)?))).collect()
    }

    /// The role of an account. Unspecified: it is not declared.
    #[must_use]
    pub fn role(&self, account: &str) -> Role {
        self.accounts.get(account).map_or(Role::Unspecified, |rule| rule.role())
    }

    /// Ends a request: its SETTLEMENT entries reach their stages.
    ///
    /// # Errors
    /// Its FINAL entries do not cancel each participant's position, so the whole request is refused.
    pub fn end_request(&mut self) -> Result<(), Refused> {
        // What is left of the positions of each session and currency that becomes final.
        let mut rests = BTreeMap::new();
        for (seq, entry) in std::mem::take(&mut self.settling) {
            let Some(Settlement { session, currency, stage, reference }) = body(&entry).cloned() else {
                continue;
            };
            let prepared = SessionSettlement {
                currency: currency.clone(),
                stage,
                prepared_seq: seq,
                ..SessionSettlement::default()
            };
            let reached = self.settlements.entry((session, currency.clone())).or_insert(prepared);
            let is_settled = |(of, _, code): &(u32, String, String)| *of == session && *code == currency;
            let positions = self.positions.iter().filter(|(place, _)| is_settled(place));
            let is_retraction = stage == i32::from(Stage::Retracted);
            if stage == i32::from(Stage::Final) && reached.final_seq == 0 {
                (reached.stage, reached.reference, reached.final_seq) = (stage, reference, seq);
                rests.extend(positions.map(|(place, position)| (place.clone(), *position)));
            } else if stage == i32::from(Stage::Corrected) {
                reached.reference = reference;
            } else if is_retraction && reached.final_seq > 0 {
                (reached.stage, reached.reference, reached.final_seq) =
                    (Stage::Prepared.into(), String::new(), 0);
                rests.extend(positions.map(|(place, position)| (place.clone(), -*position)));
                // From here on, the session's nets are the postings that restore them.
                for ((_, code), nets) in self.nets.iter_mut().chain(&mut self.nets_before_caps) {
                    nets.retain(|of, _| (*of, code) != (session, &currency));
                }
            }
            for posting in &entry.postings {
                if is_retraction {
                    *self.nets.entry(account(posting)).or_default().entry(session).or_default() +=
                        net(posting);
                }
                *rests.entry(self.position(posting, session)).or_default() += net(posting);
            }
        }
        // The accounts without a participant are not settled.
        let is_cancelled =
            rests.iter().all(|((_, participant, _), rest)| participant.is_empty() || *rest == 0);
        if is_cancelled { Ok(()) } else { Err(Refused::new(Reason::SettlementMismatch)) }
    }

    pub(super) fn is_final(&self, session: u32, currency: &str) -> bool {
        self.settlements.get(&(session, currency.to_owned())).is_some_and(|one| one.stage() == Stage::Final)
    }

    pub(super) fn settle(&mut self, seq: u64, entry: &Entry, said: &Settlement) -> Result<(), Reason> {
        if !self.settings.rules.has_sessions {
            return Err(Reason::SessionsUnused);
        }
        if !self.settings.currencies.iter().any(|known| known.code_text() == said.currency) {
            return Err(Reason::CurrencyUnknown);
        }
        let session = (said.session as usize).checked_sub(1).and_then(|at| self.sessions.get(at));
        if !session.ok_or(Reason::SessionNotFound)?.is_closed {
            return Err(Reason::SessionOpen);
        }
        if said.stage().is_correction() {
            self.check_correction(entry, said)?;
        } else if self.is_final(said.session, &said.currency) {
            return Err(Reason::SettledAlready);
        } else if said.stage() == Stage::Final {
            self.check_final(entry, said)?;
        }
        for posting in &entry.postings {
            *self.balances.entry(account(posting)).or_default() += net(posting);
        }
        self.settling.push((seq, entry.clone()));
        Ok(())
    }

    fn check_correction(&self, entry: &Entry, said: &Settlement) -> Result<(), Reason> {
        let done = self.settlements.get(&(said.session, said.currency.clone()));
        let done = done.filter(|done| done.stage() == Stage::Final).ok_or(Reason::SettlementMismatch)?;
        let retracts = |other: &Settlement| {
            (other.session, &other.currency, other.stage())
                == (said.session, &said.currency, Stage::Retracted)
        };
        match said.stage() {
            Stage::Retracted if said.reference == done.reference => self.check_final(entry, said),
            Stage::Corrected if !self.settling.iter().filter_map(|(_, other)| body(other)).any(retracts) => {
                Ok(())
            }
            _ => Err(Reason::SettlementMismatch),
        }
    }

    fn check_final(&self, entry: &Entry, said: &Settlement) -> Result<(), Reason> {
        if !self.settlements.contains_key(&(said.session, said.currency.clone())) {
            return Err(Reason::NotPrepared);
        }
        let is_allowed =
            |posting: &Posting| matches!(self.role(&posting.account), Role::Position | Role::Settlement);
        let differs = |other: &Settlement| {
            (other.session, &other.currency, other.stage) == (said.session, &said.currency, said.stage)
                && other.reference != said.reference
        };
        let mut before = self.settling.iter().filter_map(|(_, other)| body(other));
        if !entry.postings.iter().all(is_allowed) || before.any(differs) {
            return Err(Reason::SettlementMismatch);
        }
        Ok(())
    }
}
