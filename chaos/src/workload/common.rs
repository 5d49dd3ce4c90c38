//! What the clients of a journal share: its business date, and the entries that were sent last.
//!
//! Invariants: one client ends sessions and dates, each with a key of its own, so a retry never ends two; an entry is here before it is sent,
//! so that others can be about it while it is in flight, and never about one of their own request.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rand::RngExt;
use rand::seq::IteratorRandom;
use tercet_proto::reason::Reason;
use tercet_proto::v1::Entry;
use tercet_proto::v1::entry::Body;
use tokio::time::Instant;

use super::dates::end_of_session;
use crate::history::{Outcome, is_by_rules};

/// How long a session lasts. The second one of a date ends with the date.
const SESSION: Duration = Duration::from_secs(4);
/// How long the end of a session waits after a doubt has stopped it.
const AFTER_DOUBT: Duration = Duration::from_secs(2);
/// How many of the entries that were sent last can get a reversal, a part of a hold, or whatever else is about them.
const MAX_SENT: usize = 30;

/// See the module's description.
#[derive(Debug)]
pub(super) struct Common {
    begun: Instant,
    /// Whether a client has heard that the first accounts are declared.
    is_open: AtomicBool,
    /// No session ends before this.
    postponed_to: Mutex<Instant>,
    /// How many sessions have been ended, late ones aside, as far as the clients have heard.
    ended: AtomicU32,
    sent: Mutex<VecDeque<Entry>>,
    /// The accounts that were to be declared.
    declared: Mutex<BTreeSet<String>>,
}

impl Common {
    pub(super) fn new() -> Self {
        Self {
            begun: Instant::now(),
            is_open: AtomicBool::new(false),
            postponed_to: Mutex::new(Instant::now()),
            ended: AtomicU32::new(0),
            sent: Mutex::default(),
            declared: Mutex::default(),
        }
    }

    /// Whether the first accounts are declared. Until then, nothing else is sent.
    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    /// Takes note that they are.
    pub(super) fn open(&self) {
        self.is_open.store(true, Ordering::Relaxed);
    }

    /// How many business dates have ended.
    pub(super) fn cuts(&self) -> u32 {
        self.ended.load(Ordering::Relaxed) / 2
    }

    /// The entry that ends the session, if it is time for that. It is the same until [`Common::heard`] knows that it was booked.
    pub(super) fn end_of_session(&self) -> Option<Entry> {
        let ended = self.ended.load(Ordering::Relaxed);
        let postponed_to = *self.postponed_to.lock().unwrap_or_else(PoisonError::into_inner);
        (Instant::now() > postponed_to.max(self.begun + SESSION * (ended + 1))).then(|| end_of_session(ended))
    }

    /// Takes note of the answer to an entry that ends a session.
    pub(super) fn heard(&self, outcome: &Outcome) {
        let ended = self.ended.load(Ordering::Relaxed);
        match outcome {
            Outcome::Appended { .. } => self.ended.store(ended + 1, Ordering::Relaxed),
            // After a takeover, nothing ends until an operator has closed or waived the recovery.
            Outcome::Refused { reason, .. } if reason == Reason::ConditionFailed.as_str() => {
                *self.postponed_to.lock().unwrap_or_else(PoisonError::into_inner) =
                    Instant::now() + AFTER_DOUBT;
            }
            // A takeover has lost the end of an earlier one.
            Outcome::Refused { reason, .. } if is_by_rules(reason) => {
                self.ended.store(ended.saturating_sub(1), Ordering::Relaxed);
            }
            _ => {}
        }
    }

    /// Remembers entries that are about to be sent.
    pub(super) fn note(&self, entries: &[Entry]) {
        let names = entries.iter().filter_map(|entry| match &entry.body {
            Some(Body::Account(rule)) => Some(rule.account.clone()),
            _ => None,
        });
        self.declared.lock().unwrap_or_else(PoisonError::into_inner).extend(names);
        let mut sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        sent.extend(entries.iter().cloned());
        let too_many = sent.len().saturating_sub(MAX_SENT);
        sent.drain(..too_many);
    }

    /// Whether an entry that declares this account was sent.
    pub(super) fn is_declared(&self, account: &str) -> bool {
        self.declared.lock().unwrap_or_else(PoisonError::into_inner).contains(account)
    }

    /// One of the entries that were sent last and that fit.
    pub(super) fn choose(&self, random: &mut impl RngExt, fits: impl Fn(&Entry) -> bool) -> Option<Entry> {
        let sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        sent.iter().filter(|entry| fits(entry)).choose(random).cloned()
    }
}
