//! Reports how far the group's entries are placed, per class, and the data for estimating what a failure would lose.
//!
//! Invariant: this module only reads; what it reports about a follower is what that follower has told this leader.

use std::sync::Arc;

use tercet_proto::v1;

use super::Group;
use crate::ledger::JOURNALS_AT_ONCE;
use crate::placement::{Class, Now};

/// A voter counts as in contact if it has answered within this many election time-outs.
const CONTACT_ELECTIONS: u64 = 3;

impl Group {
    /// What the leader knows of its voters' logs. During a change of members it covers both halves. None on a follower.
    #[must_use]
    pub fn placed_now(&self) -> Option<Now> {
        let voters = self.gate.replicas();
        if voters.is_empty() {
            return None;
        }
        let limit_ms = self.params.timing.election_max_ms.saturating_mul(CONTACT_ELECTIONS);
        let ms = |age: std::time::Duration| u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let voters = voters.into_iter().map(|(node, matched, contact)| (node, matched, contact.map(ms)));
        // A node that votes only in the old half is no longer a voter in openraft's metrics and in the gate, so it is added here.
        let others = self.learners().into_iter();
        let others = others.map(|other| (other.node_id, other.matched_index, other.last_contact_ms));
        let known: Vec<(u64, u64, Option<u64>)> = voters.chain(others).collect();
        let answers = |contact: &Option<u64>| contact.is_some_and(|age| age <= limit_ms);
        let refusals = self.gate.refusals();
        Some(Now {
            acked: known.iter().map(|(node, matched, _)| (*node, *matched)).collect(),
            in_contact: known
                .iter()
                .filter(|(node, _, contact)| answers(contact) && !refusals.contains_key(node))
                .map(|(node, ..)| *node)
                .collect(),
            acknowledged: self.gate.placed().shown,
            lacks_a_site: self.gate.lacks_a_site(),
        })
    }

    /// The number of entries in journals of this class from after index `above` through index `through`.
    #[must_use]
    pub fn entries_between(&self, class: Class, above: u64, through: u64) -> u64 {
        let (mut sum, mut behind): (u64, Option<Arc<str>>) = (0, None);
        loop {
            let ledger = self.state.ledger();
            // An unreadable mark is an error that every read reports. The status continues without it.
            let seq =
                |name: &str, index| ledger.head_at(name, index).ok().flatten().map_or(0, |head| head.seq);
            let mut last = None;
            for journal in ledger.journals(behind.as_deref()).take(JOURNALS_AT_ONCE) {
                let name = journal.name();
                if journal.class() == class {
                    sum += seq(name, through).saturating_sub(seq(name, above));
                }
                last = Some(name.clone());
            }
            if last.is_none() {
                return sum;
            }
            behind = last;
        }
    }

    /// How many milliseconds ago the first entry above `index` was written to the leader's log.
    #[must_use]
    pub fn age_ms(&self, index: u64) -> u64 {
        self.lag().age_ms(self.now_ms(), index)
    }

    pub(super) fn class_statuses(&self) -> Vec<v1::ClassStatus> {
        Class::ALL.map(|class| self.class_status(class)).to_vec()
    }

    pub(super) fn class_status(&self, class: Class) -> v1::ClassStatus {
        let placed = self.gate.placed();
        let leads = self.gate.inherited().is_some();
        let watermark = placed.known.of(class);
        let applied = *self.state.applied().borrow();
        let oldest = if class == Class::Geo { self.gate.oldest_geo_wait() } else { None };
        let mut status = v1::ClassStatus {
            durability_class: v1::DurabilityClass::from(class).into(),
            watermark,
            acknowledged: placed.shown.of(class),
            waiting: u64::try_from(self.gate.held(class)).unwrap_or(u64::MAX),
            oldest_wait_ms: oldest.map_or(0, |wait| u64::try_from(wait.as_millis()).unwrap_or(u64::MAX)),
            behind_entries: if leads { self.entries_between(class, watermark, applied) } else { 0 },
            behind_ms: if leads { self.age_ms(watermark) } else { 0 },
            unreachable: self.gate.reachable(class).err().unwrap_or_default(),
            refused: leads && self.ensure_reachable(class).is_err(),
            ..Default::default()
        };
        let policy = self.gate.policy();
        if class == Class::Geo && policy.adaptive {
            status.degrade_after_ms = policy.degrade_after_ms;
        }
        let seconds = self.proposer.times.degraded_seconds();
        let ledger = self.state.ledger();
        if class == Class::Geo
            && let Some(degraded) = ledger.regime().degraded()
        {
            status.degraded = true;
            status.degraded_since = degraded.since_index;
            status.reason = ledger.regime().reason().to_owned();
            status.spent_entries = degraded.spent.entries;
            status.budget_entries = degraded.budget.entries;
            status.exhausted = degraded.exhausted.clone().unwrap_or_default();
            // The log learns of the time only with the next append.
            status.refused |= leads && !ledger.is_alone() && seconds >= Some(degraded.budget.seconds);
            let short = &self.regime.borrow().short;
            if !short.is_empty() {
                let before = if status.unreachable.is_empty() { "" } else { "; " };
                status.unreachable.push_str(&format!(
                    "{before}appends that exceed the rest of the budget are refused: {short}"
                ));
            }
        }
        status
    }
}
