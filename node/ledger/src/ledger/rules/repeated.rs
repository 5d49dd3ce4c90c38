//! The earlier entry that a new one repeats, and the refusal that names it.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};

use crate::identity::{Repetition, Rule};

/// An earlier entry that a new one repeats.
#[derive(Clone, Copy)]
pub(crate) struct Repeated {
    pub(crate) how: Repetition,
    pub(crate) seq: u64,
    pub(crate) rule: Rule,
}

impl Repeated {
    pub(crate) fn is_duplicate(self) -> bool {
        self.how == Repetition::Duplicate
    }

    /// The refusal of the entry with this key. The leader adds the earlier entry's key, which applying cannot read.
    pub(crate) fn refusal(self, key: &str) -> Refusal {
        let Self { seq, rule, .. } = self;
        let refusal = if self.is_duplicate() {
            let why = format!("seq {seq} has {} already", rule.words());
            Refusal::new(Reason::KeyConflict, format!("references.{}", rule.field()), why)
                .with("duplicate_of", "")
        } else {
            doubt_refusal(seq, rule.words())
        };
        refusal.with("key", key).with("seq", seq.to_string())
    }

    /// The refusal if the earlier entry has the number `first` in the same request. It names no seq, because neither is booked.
    pub(crate) fn refusal_in_request(self, key: &str, first: usize) -> Refusal {
        let why = format!("entries[{first}] has {}, too; nothing is booked", self.rule.words());
        let refusal = if self.is_duplicate() {
            Refusal::new(Reason::KeyConflict, format!("references.{}", self.rule.field()), why)
                .because(Cause::RepeatedInRequest)
        } else {
            Refusal::new(Reason::ConditionFailed, "references", why).because(Cause::MayRepeat)
        };
        refusal.with("key", key)
    }
}

/// The refusal of an entry that may repeat the one with this seq, which has what `shared` says.
#[must_use]
pub fn doubt_refusal(seq: u64, shared: &str) -> Refusal {
    let why = format!("it may repeat seq {seq}, which has {shared}");
    Refusal::new(Reason::ConditionFailed, "references", why).because(Cause::MayRepeat).with("may_repeat", "")
}
