//! Decides what `tercet salvage --book` does with each entry of a lost request. Pure.
//!
//! Invariants: an entry that its client was told is refused is never booked; the missing entries of an all-or-nothing request are booked
//! together or not at all, unless a person has left some of them out; only an exact `--accept` prevails over a pattern of `--leave`, or
//! over its tombstone.

use std::collections::HashSet;

use tercet_clearing::conversion::question_of;
use tercet_datadir::salvage::Evidence;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::salvage_report::Left;

use super::outcome::{Old, Verdict, is_rejection, is_timeout, name_of, transaction_of};
use super::repeat::{by_hand, entry_for, is_repeated, is_step, settlement_of};
use super::selection::has_seq;
use super::survey::Line;
use crate::salvaged::Recorded;
use crate::salvaged::explain::explain;
use crate::salvaged::now::Now;

/// Why an entry is doubted that a salvage without evidence has not booked.
const PASSED_OVER_BEFORE: &str = "an earlier salvage may have found that it was never acknowledged";

/// Whether a stored report asks about an entry because an earlier salvage may have passed it over. The report has no field for that, so
/// [`PASSED_OVER_BEFORE`] is a part of its format.
pub(super) fn was_passed_over(pending: &v1::salvage_report::Pending) -> bool {
    pending.why.contains(PASSED_OVER_BEFORE)
}

/// Why an entry behind the target of a restore is not booked by itself.
pub(super) const AFTER_TARGET: &str =
    "the restore has dropped it on purpose, and it may be one of the wrong entries";

const HELD_BACK: &str = "a later history has it, too, and there it is undecided or left out";

const BOOKED_AGAIN: &str = "it is to be left out, but it has been booked again. Undo it with `tercet reverse` or `tercet hold void`, unless it is owed";

/// The journal and transaction of the entry with this name.
pub(super) fn transaction_named(name: &str) -> Option<(String, String)> {
    name.split_once(':').map(|(journal, key)| (journal.to_owned(), transaction_of(key)))
}

/// A pattern matches exactly, or by its beginning if it ends with `*`.
pub(super) fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |beginning| name.starts_with(beginning))
}

/// Whether a decision is about the entry with this name, seq and time. Its patterns stand only for the entries that were known then.
pub(super) fn covers(left: &Left, name: &str, seq: Option<u64>, recorded_at_us: i64) -> bool {
    let was_known = left.through_us == 0 || (left.from_us..=left.through_us).contains(&recorded_at_us);
    left.entries.iter().any(|pattern| {
        pattern == name || was_known && (matches(pattern, name) || has_seq(pattern, name, seq))
    })
}

fn is_covered(decisions: &[Left], old: &Old) -> bool {
    decisions.iter().any(|left| covers(left, &name_of(old), old.salvaged.seq, old.recorded_at_us))
}

/// What people have decided.
#[derive(Debug, Default)]
pub(super) struct Decisions {
    pub(super) rebook: bool,
    pub(super) accept: Vec<String>,
    pub(super) leave: Vec<Left>,
    /// Those of `leave` that this run has selected by seqs or by a file.
    pub(super) selected: Vec<Left>,
    /// A restore has dropped these entries on purpose, and nobody has asked for them.
    pub(super) is_dropped: bool,
    /// The salvage that closed the history had more disks, which may have shown that a `possible` entry was not acknowledged.
    pub(super) doubts_possible: bool,
    /// The journals and transactions that a later history has, too, and that are undecided or left out there.
    pub(super) held_back: HashSet<(String, String)>,
}

/// What becomes of an entry.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Action {
    /// No client has a receipt for it.
    Ignore,
    Present,
    Leave,
    Book(Box<v1::Entry>),
    /// A person has to decide.
    Ask(v1::salvage_report::Pending),
    /// Another entry has to be decided first.
    Wait(String),
}

pub(super) fn ask(old: &Old, why: &str, flag: &str) -> Action {
    Action::Ask(v1::salvage_report::Pending {
        entry: name_of(old),
        why: why.to_owned(),
        flag: flag.to_owned(),
        command: String::new(),
    })
}

impl Decisions {
    pub(super) fn accepts(&self, old: &Old) -> bool {
        self.accept.iter().any(|pattern| matches(pattern, &name_of(old)))
    }

    pub(super) fn leaves(&self, old: &Old) -> bool {
        let name = name_of(old);
        let mut patterns = self.leave.iter().flat_map(|left| &left.entries);
        patterns.any(|pattern| *pattern == name || !self.accept.contains(&name) && matches(pattern, &name))
            || !self.accept.contains(&name) && is_covered(&self.leave, old)
    }

    /// Whether a person has left out this very entry, and not all that a pattern matches.
    fn leaves_by_name(&self, old: &Old) -> bool {
        let name = name_of(old);
        self.leave.iter().any(|left| left.entries.contains(&name)) || is_covered(&self.selected, old)
    }

    /// One action for each line.
    pub(super) fn of_request(&self, request: &[Line]) -> Vec<Action> {
        let mut actions: Vec<Action> = request.iter().map(|line| self.of_line(line)).collect();
        if request.iter().all(|line| is_step(&line.old.entry)) {
            return as_one_step(request, actions);
        }
        let first = |wanted: fn(&Action) -> bool| {
            actions.iter().position(wanted).map(|at| quote(&request[at].old.entry.key).to_string())
        };
        let (undecided, left_out) = (
            first(|action| matches!(action, Action::Ask(_))),
            first(|action| matches!(action, Action::Leave | Action::Ignore)),
        );
        for (Line { old, .. }, action) in
            request.iter().zip(&mut actions).filter(|(_, action)| matches!(action, Action::Book(_)))
        {
            if let Some(other) = &undecided {
                *action = Action::Wait(format!("it was one request with {other}, which needs a decision"));
            } else if let Some(other) = left_out.as_ref().filter(|_| !self.accepts(old)) {
                *action =
                    ask(old, &format!("it was one request with {other}, which is left out"), "--accept");
            }
        }
        actions
    }

    fn of_line(&self, Line { old, verdict, .. }: &Line) -> Action {
        let is_accepted = self.accepts(old);
        match old.salvaged.evidence {
            Evidence::Refused if verdict.outcomes.is_none() => return Action::Ignore,
            Evidence::NotAcknowledged if !verdict.was_sent_out && !self.accept.contains(&name_of(old)) => {
                return Action::Ignore;
            }
            _ => {}
        }
        let is_present = verdict.now == Now::Present;
        let is_named = self.accept.contains(&name_of(old));
        if verdict.is_moot || is_present && verdict.why.is_none() {
            let is_back = verdict.is_in_force && !is_named && self.leaves_by_name(old);
            return if is_back { ask(old, BOOKED_AGAIN, "--accept") } else { Action::Present };
        }
        if is_rejection(&old.entry) && verdict.now == Now::New && !self.leaves_by_name(old) {
            // It moves no money, and its bank may have acted on it.
            return Action::Book(Box::new(verdict.rebook.as_ref().unwrap_or(&old.entry).clone()));
        }
        if self.leaves(old) {
            if is_covered(&self.leave, old) {
                return Action::Leave;
            }
            if !is_accepted {
                return ask(
                    old,
                    "entries with such keys were left out before this one was found",
                    "--accept",
                );
            }
        }
        if verdict.was_left_out && !is_named {
            return ask(old, "an earlier salvage has left it out", "--accept");
        }
        if self.is_dropped && !is_accepted {
            return ask(old, AFTER_TARGET, "--after-target");
        }
        if let Some(why) = verdict.why.as_ref().filter(|_| is_present) {
            return ask(old, why, "");
        }
        if is_step(&old.entry) {
            return self.of_step(old, verdict);
        }
        let why = match (&verdict.why, &verdict.outcomes, verdict.now) {
            (Some(why), ..) => why.clone(),
            (_, Some(outcomes), _) => explain(outcomes, None),
            (.., Now::DateClosed) => format!(
                "its business date {} is closed, so it can only be booked on the open one",
                old.entry.business_date
            ),
            (.., Now::ImportAgain) => "only `tercet import` may send it: import its file again".to_owned(),
            (.., Now::NoJournal) => {
                "its journal does not exist. One that was made at level 6 is created again after the raise to that level".to_owned()
            }
            _ => "its key belongs to a different entry now".to_owned(),
        };
        let now = verdict.outcomes.as_ref().and_then(|outcomes| outcomes.now.as_ref());
        let (entry, flag) = match (&verdict.doubtful, &verdict.rebook) {
            _ if now.is_some_and(|now| matches!(now.result, Recorded::Booked { .. })) => {
                return ask(old, &why, "");
            }
            (Some(entry), _) => (entry, Some("--accept")),
            // The date of a decision or of a time-out means nothing.
            (_, Some(entry))
                if entry.key == old.entry.key && (question_of(entry).is_some() || is_timeout(entry)) =>
            {
                (entry, None)
            }
            (_, Some(entry)) => (entry, (!self.rebook).then_some("--rebook")),
            _ if verdict.now == Now::New => (&old.entry, None),
            _ => return ask(old, &why, ""),
        };
        match flag {
            _ if is_accepted => Action::Book(Box::new(entry.clone())),
            _ if self.is_held_back(old) => ask(old, HELD_BACK, "--accept"),
            _ if old.salvaged.had_conditions => ask(
                old,
                "its request had conditions about the lost history, so its sender has to decide again",
                "--accept",
            ),
            _ if verdict.was_sent_out => ask(old, &why, "--accept"),
            _ if self.doubts_possible && old.salvaged.evidence == Evidence::Possible => {
                ask(old, PASSED_OVER_BEFORE, "--accept")
            }
            Some(flag) => ask(old, &why, flag),
            None => Action::Book(Box::new(entry.clone())),
        }
    }

    fn is_held_back(&self, old: &Old) -> bool {
        self.held_back.contains(&(old.salvaged.journal.clone(), transaction_of(&old.entry.key)))
    }

    /// Of a missing entry of a step of clearing. The positions are compared when its turn has come.
    fn of_step(&self, old: &Old, verdict: &Verdict) -> Action {
        let by_hand = |obstacle| Action::Ask(by_hand(&old.salvaged.journal, &old.entry, obstacle));
        let entry = match verdict.offer(old) {
            _ if old.then == Recorded::Unknown => return by_hand("nobody can tell whether it was booked"),
            Some(entry) if entry.key == old.entry.key && verdict.free_on.is_some() => entry,
            _ if verdict.now == Now::NoJournal => return by_hand("its journal does not exist"),
            _ => return by_hand("another entry has its key"),
        };
        match &verdict.why {
            Some(why) if is_repeated(&entry) => by_hand(why),
            Some(why) if !self.accepts(old) => ask(old, why, "--accept"),
            _ if self.is_held_back(old) && !self.accepts(old) => ask(old, HELD_BACK, "--accept"),
            _ if is_repeated(&entry) => Action::Book(Box::new(entry_for(old))),
            _ => Action::Book(Box::new(entry)),
        }
    }
}

/// The entries of a step are booked, left out or asked about together. A cover that was taken again is there if its record is.
fn as_one_step(request: &[Line], mut actions: Vec<Action>) -> Vec<Action> {
    let is_record = |line: &Line| !is_repeated(&line.old.entry) && settlement_of(&line.old.entry).is_some();
    let is_there = request.iter().zip(&actions).any(|(line, it)| is_record(line) && *it == Action::Present);
    let is_left = actions.contains(&Action::Leave);
    let asked = actions.iter().position(|action| matches!(action, Action::Ask(_)));
    for (at, action) in actions.iter_mut().enumerate().filter(|(_, action)| **action != Action::Present) {
        if is_there {
            *action = Action::Present;
        } else if is_left {
            *action = Action::Leave;
        } else if let Some(asked) = asked.filter(|asked| *asked != at) {
            *action = Action::Wait(format!("it is one step with {}", quote(&request[asked].old.entry.key)));
        }
    }
    actions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_question_that_released_reports_store_is_recognised() {
        let pending = |why: &str| v1::salvage_report::Pending { why: why.to_owned(), ..Default::default() };
        assert!(was_passed_over(&pending(
            "an earlier salvage may have found that it was never acknowledged"
        )));
        assert!(!was_passed_over(&pending(AFTER_TARGET)));
    }
}
