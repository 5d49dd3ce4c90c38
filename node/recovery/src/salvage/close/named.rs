//! Finds the histories that have the entries which an order names.
//!
//! Invariant: each value of `--leave` and `--accept` names something that the run judges. A mistyped one would let its entry be booked.

use std::collections::BTreeSet;

use tercet_proto::v1::salvage_report::Left;

use super::Run;
use crate::error::Error;
use crate::salvage::changes::names_change;
use crate::salvage::leave::matches;
use crate::salvage::outcome::name_of;
use crate::salvage::selection::Selection;
use crate::salvage::sources::Replayed;
use crate::salvage::survey::entries_and_plans;

/// Adds the closed histories that have named entries to `chosen`, and returns what the order leaves out by seqs or by files. An `--accept`
/// and seqs mean a closed history only if no chosen one has their entries.
pub(super) fn choose(run: &Run<'_>, chosen: &mut BTreeSet<usize>) -> Result<Vec<Left>, Error> {
    let Run { order, all, branches, .. } = *run;
    let is_booked = |branch: &Replayed<'_>| chosen.iter().any(|owner| run.is_booked_for(*owner, branch));
    let may_choose = |owner: usize| all[owner].is_tracked && order.scope.may_choose(owner);
    let candidates = || branches.iter().filter(|branch| is_booked(branch) || may_choose(branch.source.owner));
    let values = order.accept.iter().map(|text| (text, false));
    let values = values.chain(order.leave.iter().map(|text| (text, true)));
    let mut values = Vec::from_iter(values.map(|(text, is_left)| (text, is_left, Vec::new())));
    for branch in candidates() {
        let changes = Vec::from_iter(run.changes(branch.source.owner).map(|change| change.name()));
        let mut unmatched = Vec::new();
        for (text, is_left, having) in &mut values {
            match *is_left && changes.iter().any(|name| names_change(text, name)) {
                true => having.push(branch),
                false => unmatched.push((*text, having)),
            }
        }
        let mut entries = entries_and_plans(&branch.groups);
        while !unmatched.is_empty()
            && let Some(old) = entries.next()
        {
            let name = name_of(&old?);
            let found = unmatched.extract_if(.., |(text, _)| matches(text, &name));
            found.for_each(|(_, having)| having.push(branch));
        }
    }
    let mut more = BTreeSet::new();
    for (text, is_left, having) in values {
        if having.is_empty() {
            return Err(Error::UnknownEntry(text.clone()));
        }
        if is_left || !having.iter().any(|branch| is_booked(branch)) {
            more.extend(having.iter().map(|branch| branch.source.owner));
        }
    }
    let mut selected = Vec::new();
    for selection in &order.leave_selected {
        let is_wide = !matches!(selection, Selection::Seqs(_));
        let first = candidates().filter(|branch| is_wide || chosen.contains(&branch.source.owner));
        let found = match selection.resolve(first) {
            Err(Error::UnknownEntry(_)) if !is_wide => selection.resolve(candidates()),
            found => found,
        };
        for (owner, left) in found? {
            more.insert(owner);
            selected.push(left);
        }
    }
    more.retain(|owner| may_choose(*owner));
    chosen.append(&mut more);
    Ok(selected)
}
