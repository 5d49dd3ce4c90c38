//! The time-outs that amendments have set for a journal's holds. Applying only records them: the leader voids the holds.
//!
//! Invariants: a hold keeps the time-out that was in force when it was booked; the first rule that has set a time-out is never forgotten.

use std::ops::RangeInclusive;

use tercet_proto::canonical::{CanonicalError, Reader};

use super::holds::Holds;

/// The newest rules are kept even without open holds, for readers who are not shown the last amendments yet.
const NEWEST_KEPT: usize = 8;
/// This bit in the stored number of rules says that [`Timeouts::own_from`] follows.
const HAS_OWN: u64 = 1 << 63;

/// One amendment.
#[derive(Debug, Clone, Copy)]
struct Rule {
    seq: u64,
    log_index: u64,
    /// 0: no time-out.
    seconds: u32,
}

/// The holds without an expiry date among these entries time out after so many seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeoutPeriod {
    /// The entries between two amendments.
    pub seqs: RangeInclusive<u64>,
    /// Never 0.
    pub seconds: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Timeouts {
    /// By seq.
    rules: Vec<Rule>,
    /// The seq of the last amendment that has released inherited holds. 0: none has.
    pub(crate) released_at: u64,
    /// The seq and the log index of the amendment that lets holds state their own time-out.
    pub(crate) own_from: Option<[u64; 2]>,
}

impl Timeouts {
    pub(crate) const fn is_used(&self) -> bool {
        !self.rules.is_empty() || self.released_at > 0 || self.own_from.is_some()
    }

    /// Adds a rule, and forgets old ones whose holds have all ended.
    pub(crate) fn set(&mut self, seq: u64, log_index: u64, seconds: u32, holds: &Holds) {
        self.rules.push(Rule { seq, log_index, seconds });
        let first = self.first_seq_at(u64::MAX);
        for at in (0..self.rules.len().saturating_sub(NEWEST_KEPT)).rev() {
            let (rule, next) = (self.rules[at], self.rules[at + 1]);
            if rule.seq != first && holds.after(rule.seq).next().is_none_or(|(open, _)| open > next.seq) {
                self.rules.remove(at);
            }
        }
    }

    fn rules_at(&self, log_index: u64) -> &[Rule] {
        &self.rules[..self.rules.partition_point(|rule| rule.log_index <= log_index)]
    }

    /// The time-out of a new hold, as of a log index. 0: none.
    pub(crate) fn seconds_at(&self, log_index: u64) -> u32 {
        self.rules_at(log_index).last().map_or(0, |rule| rule.seconds)
    }

    /// The first amendment that has set a time-out, as of a log index. 0: none.
    pub(crate) fn first_seq_at(&self, log_index: u64) -> u64 {
        self.rules_at(log_index).iter().find(|rule| rule.seconds > 0).map_or(0, |rule| rule.seq)
    }

    /// The time-out that was in force for the open hold `seq`.
    pub(crate) fn seconds_of(&self, seq: u64) -> Option<u32> {
        let before = &self.rules[..self.rules.partition_point(|rule| rule.seq < seq)];
        before.last().map(|rule| rule.seconds).filter(|seconds| *seconds > 0)
    }

    pub(crate) fn periods(&self) -> impl Iterator<Item = TimeoutPeriod> {
        let ends = self.rules.iter().skip(1).map(|next| next.seq).chain([u64::MAX]);
        let timed = self.rules.iter().zip(ends).filter(|(rule, _)| rule.seconds > 0);
        timed.map(|(rule, end)| TimeoutPeriod { seqs: rule.seq..=end, seconds: rule.seconds })
    }

    /// The seq of the release u64; number of rules u64 (see [`HAS_OWN`]); each rule: seq u64, log index u64, seconds u32.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let count = self.rules.len() as u64 | self.own_from.map_or(0, |_| HAS_OWN);
        out.extend([self.released_at, count].map(u64::to_le_bytes).as_flattened());
        out.extend(self.own_from.into_iter().flatten().flat_map(u64::to_le_bytes));
        for rule in &self.rules {
            out.extend([rule.seq, rule.log_index].map(u64::to_le_bytes).as_flattened());
            out.extend(rule.seconds.to_le_bytes());
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let (released_at, count) = (reader.u64("")?, reader.u64("")?);
        let own_from = if count & HAS_OWN == 0 { None } else { Some([reader.u64("")?, reader.u64("")?]) };
        let rule =
            |_| Ok(Rule { seq: reader.u64("")?, log_index: reader.u64("")?, seconds: reader.u32("")? });
        Ok(Self {
            rules: (0..count & !HAS_OWN).map(rule).collect::<Result<_, CanonicalError>>()?,
            released_at,
            own_from,
        })
    }
}
