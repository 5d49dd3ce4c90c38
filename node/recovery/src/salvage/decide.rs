//! Decides what `tercet salvage --book` does with each entry of a lost request. Pure.
//!
//! Invariants: an entry that its client was told is refused is never booked; the missing entries of an all-or-nothing request are booked
//! together or not at all, unless a person has left some of them out; only an exact `--accept` prevails over a pattern of `--leave`, or
//! over its tombstone; an entry that is to be left out and is booked again needs a person's word.

use std::collections::HashSet;

use tercet_clearing::conversion::question_of;
use tercet_datadir::salvage::Evidence;
use tercet_ledger::records::is_waiver_key;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::salvage_report::Left;

use super::leave::{Flags, Lost, concerns, covers, matches, names, spares, without};
use super::outcome::{Old, Verdict, is_rejection, is_timeout, name_of, transaction_of};
use super::repeat::{by_hand, entry_for, is_repeated, is_step, settlement_of};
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

const LEFT_EARLIER: &str =
    "an entry with this key was left out of an earlier epoch, and this one was booked after that";

const BOOKED_AGAIN: &str = "it is to be left out, but it has been booked again. Undo it with `tercet reverse` or `tercet hold void`, unless it is owed";

const CHANGED_AGAIN: &str =
    "it is to be left out, but the account has this change. Correct the account, and then accept the entry";

const KEPT_BY_NAME: &str = "it is to be left out, but the journal has booked it. Undo it with `tercet reverse` or `tercet hold void`, or keep it by leaving it out with its exact name";

/// The journal and transaction of the entry with this name.
pub(super) fn transaction_named(name: &str) -> Option<(String, String)> {
    name.split_once(':').map(|(journal, key)| (journal.to_owned(), transaction_of(key)))
}

/// The date of a decision, a waiver or a time-out means nothing, so it is booked on the open one without a question.
fn has_meaningful_date(entry: &v1::Entry) -> bool {
    question_of(entry).is_none() && !is_waiver_key(&entry.key) && !is_timeout(entry)
}

/// What people have decided.
#[derive(Debug, Clone, Default)]
pub(super) struct Decisions {
    pub(super) rebook: bool,
    pub(super) flags: Flags,
    /// The recorded decisions, with those of this run.
    pub(super) leave: Vec<Left>,
    /// Those of them that are about an earlier history. Only its own salvage asks about what is booked again, and can record the answer.
    pub(super) of_earlier: Vec<Left>,
    /// Those that were made about an earlier epoch of a restore's history. There, a name may have meant another entry.
    pub(super) inherited: Vec<Left>,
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
        self.flags.accept.iter().any(|pattern| matches(pattern, &name_of(old)))
    }

    /// Whether an entry is left out, or is like those that are.
    pub(super) fn leaves(&self, lost: &Lost) -> bool {
        self.leave.iter().any(|left| concerns(left, lost)) && !self.flags.takes_back(&lost.name)
    }

    /// The entry of a line, if this run's `--accept` has changed a decision about it.
    pub(super) fn accepted(&self, Line { old, verdict }: &Line, action: &Action) -> Option<Lost> {
        let lost = (!self.flags.accept.is_empty()).then(|| Lost::from(old))?;
        let has_changed = match self.flags.accepts_by_name(&lost.name) {
            true => *action != Action::Leave,
            false => verdict.is_in_force && self.flags.keeping(&lost).is_some(),
        };
        (has_changed && self.leave.iter().any(|left| concerns(left, &lost))).then_some(lost)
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

    /// An inherited decision can raise a question, and answers none.
    fn of_line(&self, line: &Line) -> Action {
        let (action, old) = (self.by_decisions(line), &line.old);
        if action != Action::Leave || self.inherited.is_empty() {
            return action;
        }
        match (Self { leave: without(&self.leave, &self.inherited), ..self.clone() }).by_decisions(line) {
            Action::Book(_) if !is_step(&old.entry) && !is_rejection(&old.entry) => {
                ask(old, LEFT_EARLIER, "--accept")
            }
            own => own,
        }
    }

    fn by_decisions(&self, Line { old, verdict }: &Line) -> Action {
        let (lost, is_present) = (Lost::from(old), verdict.now == Now::Present);
        let (is_accepted, is_named) = (self.accepts(old), self.flags.accepts_by_name(&lost.name));
        let is_there = verdict.is_moot || is_present && verdict.why.is_none();
        let is_left_by_name = self.leave.iter().any(|left| names(left, &lost.name));
        let now = verdict.outcomes.as_ref().and_then(|outcomes| outcomes.now.as_ref());
        let is_overtaken = now.is_some_and(|now| matches!(now.result, Recorded::Booked { .. }));
        // An overtaken entry cannot be booked, so an `--accept` of its name is meant for another one with its key.
        let is_left = self.leaves(&lost) && self.leave.iter().any(|left| covers(left, &lost))
            || is_left_by_name && is_overtaken && verdict.is_in_force;
        let mut own = self.leave.iter().filter(|left| !self.of_earlier.contains(left));
        let is_back = verdict.is_in_force
            && own.any(|left| concerns(left, &lost) && !spares(left, &lost.name))
            && self.flags.keeping(&lost).is_none();
        if is_back && is_there {
            let why = if old.entry.kind() == Kind::Account { CHANGED_AGAIN } else { BOOKED_AGAIN };
            return ask(old, why, "--accept");
        }
        if is_back && !is_left_by_name {
            return ask(old, KEPT_BY_NAME, "");
        }
        let is_decided = is_named || is_left && !is_rejection(&old.entry);
        match old.salvaged.evidence {
            Evidence::Refused if verdict.outcomes.is_none() => return Action::Ignore,
            Evidence::NotAcknowledged if !verdict.was_sent_out && !is_decided => return Action::Ignore,
            _ => {}
        }
        if is_there {
            return Action::Present;
        }
        if is_rejection(&old.entry) && verdict.now == Now::New && !(is_left && is_left_by_name) {
            // It moves no money, and its bank may have acted on it.
            return Action::Book(Box::new(verdict.rebook.as_ref().unwrap_or(&old.entry).clone()));
        }
        if is_left {
            return Action::Leave;
        }
        if self.leaves(&lost) && !is_accepted {
            let why = "entries with such keys, or of its message, were left out before this one was found";
            return ask(old, why, "--accept");
        }
        if let Some(seq) = verdict.left_out_at.filter(|_| !is_named) {
            let why = format!(
                "its key has a NOTE that calls it left out, but no decision about its history says so. See who has written seq {seq}"
            );
            return ask(old, &why, "--accept");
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
        let (entry, flag) = match (&verdict.doubtful, &verdict.rebook) {
            _ if is_overtaken => return ask(old, &why, ""),
            (Some(entry), _) => (entry, Some("--accept")),
            (_, Some(entry)) if entry.key == old.entry.key && !has_meaningful_date(entry) => (entry, None),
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
