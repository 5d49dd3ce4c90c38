//! Decides whether the sources of a history hold every entry that can have been acknowledged, and what that verdict rests on.
//!
//! Every receipt rests on a majority of the voters. Each branch is judged twice: by what is *proven* (ends that fenced directories have
//! reported, and survivors that have run throughout), and by what is *stated* besides. Either kind is doubted as a whole when the logs
//! contradict it. Then an end counts only at the very last record, or if its directory has reported again.
//!
//! Invariants: a source counts only if it reaches a final end of its own node; every known end has to be reached, whatever anybody states;
//! a doubted end never shows that an entry was not acknowledged; every epoch that any source names has to be read; a statement
//! names only who has made it.

use std::collections::{BTreeMap, BTreeSet};

use tercet_base::hex::encode as hex;
use tercet_datadir::salvage::{Held, History};
use tercet_ledger::epoch::{Epoch, Record};
use tercet_ledger::old_ends::{End as _, merge};
use tercet_proto::v1::abandoned_history::State as HistoryState;
use tercet_proto::v1::old_end::{Basis, State};
use tercet_proto::v1::salvage_report::{Evidence, Statement};
use tercet_proto::v1::{self, OldEnd};

use super::order::Order;
use super::sources::{Branch, Directory, Replayed, lost_records, records, takeovers};
use crate::abandoned::{Abandoned, SURVIVOR, owner_of, source_name};

/// What the sources of one history cover.
pub(super) struct Coverage {
    /// The sources, the gaps and the evidence. Its ends have their states from before this run.
    pub(super) report: v1::SalvageReport,
    /// The ends up to which the sources can be read.
    pub(super) reached: Vec<OldEnd>,
}

/// What is known of the logs of one history.
struct Facts<'a> {
    history: &'a Abandoned,
    order: &'a Order,
    takeovers: Vec<Record>,
    branches: Vec<&'a Branch>,
    /// The recorded ends, and those of the sources.
    ends: Vec<OldEnd>,
    /// The ends of the sources, and of those that earlier runs have finished.
    read: Vec<OldEnd>,
}

/// The nodes whose logs of one group count as known.
#[derive(Default)]
struct Witnesses<'f> {
    ends: Vec<&'f OldEnd>,
    survivors: BTreeSet<u64>,
    /// What they can have held at most, as far as their directories were read.
    held: Held,
    /// Whether the logs contradict these witnesses, so that some of them have gone back.
    is_doubted: bool,
}

/// The verdict on one group of one branch.
struct Verdict {
    gap: Option<String>,
    /// With a gap: the sources of its epoch that do not count.
    uncounted: Vec<OldEnd>,
    /// The directories that somebody has called final, and who.
    stated: Vec<(String, String)>,
    /// The survivors whose directories are taken to have been their newest ones.
    assumed: Vec<String>,
    certainly_held: Held,
    probably_held: Held,
}

/// Judges the sources of the history `all[owner]`, and tells each replayed group which entries can have been acknowledged.
pub(super) fn judge(
    all: &[Abandoned],
    owner: usize,
    order: &Order,
    replayed: &mut [Replayed<'_>],
) -> Coverage {
    let facts = Facts::gather(all, owner, order, replayed);
    let mut gaps = facts.unread_epochs(all, owner);
    let mut reached: Vec<OldEnd> =
        facts.ends.iter().filter(|end| facts.history.has_carried_on(end)).cloned().collect();
    let mut verdicts = Vec::new();
    for branch in replayed.iter_mut().filter(|branch| branch.source.owner == owner) {
        let holes = holes(branch);
        reached
            .extend(facts.ends.iter().filter(|end| holes.is_empty() && branch.source.reaches(end)).cloned());
        let own = facts.judge_branch(branch);
        let own_gaps = holes.iter().chain(own.iter().flat_map(|verdict| &verdict.gap));
        gaps.extend(own_gaps.map(|gap| format!("epoch {}: {gap}", branch.source.epoch.number)));
        for (group, verdict) in branch.groups.iter_mut().zip(&own) {
            group.judge_by(&verdict.certainly_held, &verdict.probably_held);
        }
        verdicts.extend(own);
    }
    // An end without records only names an epoch, and an unread epoch has its own gap.
    let is_missed = |end: &&OldEnd| !end.groups.is_empty() && !reached.contains(end) && facts.is_needed(end);
    gaps.extend(facts.ends.iter().filter(is_missed).map(describe_missed));
    if gaps.is_empty() && facts.read.iter().all(|end| end.node_id == 0) {
        gaps.insert(
            "no data directory was read, and a backup cannot show that nothing came after it".to_owned(),
        );
    }
    Coverage { report: facts.into_report(gaps, &verdicts), reached }
}

fn holes(branch: &Replayed<'_>) -> Vec<String> {
    let lost = branch.groups.iter().flat_map(|group| {
        group
            .lost_behind_position()
            .map(|lost| format!("no source can read {}", records(&lost, group.group())))
    });
    let lacks_group = branch.groups.len() < branch.source.seen.groups.len();
    lost.chain(lacks_group.then(|| "no source holds the logs of all groups".to_owned())).collect()
}

fn assumed(verdicts: &[Verdict]) -> BTreeSet<&str> {
    verdicts.iter().flat_map(|verdict| &verdict.assumed).map(String::as_str).collect()
}

fn describe_missed(end: &OldEnd) -> String {
    format!("epoch {}: no source can be read up to the known end of the log of {}", end.epoch, end.node)
}

impl<'a> Facts<'a> {
    fn gather<'s: 'a>(
        all: &'a [Abandoned],
        owner: usize,
        order: &'a Order,
        replayed: &[Replayed<'s>],
    ) -> Self {
        let history = &all[owner];
        let branches: Vec<&Branch> =
            replayed.iter().map(|one| one.source).filter(|branch| branch.owner == owner).collect();
        let mut ends = history.stored.ends.clone();
        let is_finished =
            |read: &&OldEnd| ends.iter().any(|end| end.is_same(read) && end.state() != State::Open);
        let mut read: Vec<OldEnd> = history
            .report()
            .evidence
            .iter()
            .flat_map(|earlier| &earlier.read)
            .filter(is_finished)
            .cloned()
            .collect();
        for end in lost_records(history, replayed).flat_map(|lost| &lost.ends) {
            // The cluster would record a lost statement under this run's name.
            let seen = OldEnd { basis: Basis::Seen.into(), stated_by: String::new(), ..end.clone() };
            merge(&mut ends, if end.basis() == Basis::Stated { &seen } else { end });
        }
        for end in branches.iter().flat_map(|branch| &branch.ends) {
            merge(&mut ends, end);
            merge(&mut read, end);
        }
        let takeovers = takeovers(all, owner, replayed.iter().map(|one| one.source));
        let mut facts = Self { history, order, takeovers, branches, ends, read };
        let stated: Vec<OldEnd> =
            facts.directories().filter_map(|(end, directory)| facts.as_stated(end, directory)).collect();
        for end in &stated {
            merge(&mut facts.ends, end);
        }
        facts
    }

    fn directories(&self) -> impl Iterator<Item = (&'a OldEnd, &'a Directory)> {
        self.branches.iter().flat_map(|branch| branch.directories())
    }

    /// Whether this run has to reach an end. Until a history is proven, even a salvaged log is needed: it may contradict the other ends.
    fn is_needed(&self, end: &OldEnd) -> bool {
        let earlier = self.history.report();
        let was_proven = earlier.gaps.is_empty()
            && earlier.evidence.as_ref().is_some_and(|evidence| evidence.statements.is_empty());
        let sources = || {
            self.branches
                .iter()
                .filter(|branch| branch.epoch == end.in_epoch())
                .flat_map(|branch| &branch.ends)
        };
        // A stale copy may end with a record that its node has dropped since.
        let is_superseded = end.basis() == Basis::Seen
            && (0..).take(end.groups.len()).all(|group| {
                sources()
                    .any(|own| own.point(group) > end.point(group) || own.record(group) == end.record(group))
            });
        end.state() != State::Salvaged || !(was_proven || is_superseded)
    }

    /// Whether a directory has reported an end after each time that its epoch is known to have been resumed.
    fn has_reported_again(&self, end: &OldEnd) -> bool {
        let reports = |of: &OldEnd| {
            self.ends
                .iter()
                .filter(|other| other.basis() == Basis::Fenced && other.is_of_same_directory(of))
                .count()
        };
        let own = reports(end);
        own > 1 && self.ends.iter().all(|other| other.in_epoch() != end.in_epoch() || reports(other) <= own)
    }

    fn is_outgrown(&self, end: &OldEnd) -> bool {
        self.ends.iter().any(|other| end.is_outgrown_by(other))
    }

    /// Whether a directory is known to lack something of its node's log. What its node wrote in another branch does not count.
    fn is_incomplete(&self, end: &OldEnd, directory: &Directory) -> bool {
        let is_elsewhere =
            |other: &OldEnd| self.branches.iter().any(|branch| branch.reaches(other) && !branch.reaches(end));
        let lacks = |other: &OldEnd| {
            end.is_outgrown_by(other) && !is_elsewhere(other) || end.is_same(other) && !end.shows(other)
        };
        !directory.is_whole || self.ends.iter().any(lacks)
    }

    /// The end of a directory as the statement of whoever has called it final.
    fn as_stated(&self, end: &OldEnd, directory: &Directory) -> Option<OldEnd> {
        let stored = &self.history.stored;
        // A report without evidence is its sender's statement about the sources that it names.
        let has_closed_it = stored.state() == HistoryState::Salvaged
            && self.history.report().evidence.is_none()
            && self.history.has_read_by_name(&source_name(end));
        // A list records nothing, and shows what follows if its directories are final.
        let by = (self.order.is_final || !self.order.book).then_some(&self.order.operator);
        let stated_by = by.or(has_closed_it.then_some(&stored.by))?.clone();
        let stated = OldEnd { basis: Basis::Stated.into(), stated_by, ..end.clone() };
        (!self.is_incomplete(end, directory)).then_some(stated)
    }

    /// The statement that a restarted survivor took over from its newest directory. None: nobody has made it.
    fn survivor_statement(&self, node: &str) -> Option<Statement> {
        // Stored reports are recognised by this text.
        let what = format!("{node} did not take over from an older copy of its directory");
        let mut earlier = self.history.report().evidence.iter().flat_map(|evidence| &evidence.statements);
        let earlier = earlier.find(|statement| statement.what == what).cloned();
        earlier.or_else(|| self.order.is_final.then(|| Statement { what, by: self.order.operator.clone() }))
    }

    fn was_read(&self, end: &OldEnd) -> bool {
        self.read.iter().any(|read| read.shows(end))
    }

    /// The nodes whose logs of a group were carried on whole. For a proof, they must be unable to have gone back unnoticed.
    fn survivors(&self, branch: &Branch, group: u32, weakest: Basis) -> BTreeSet<u64> {
        let counts = |record: &&Record| {
            let has_watched =
                record.groups.get(group as usize).is_some_and(|start| start.contact.is_vouched());
            let was_fenced = record.follows != branch.epoch;
            let is_believed = weakest == Basis::Stated || has_watched || was_fenced;
            is_believed && record.losses.iter().all(|loss| loss.group != group)
        };
        let carried = self.history.carried_on(branch.epoch, &self.takeovers).filter(counts);
        carried.flat_map(|record| &record.survivors).map(|survivor| survivor.node).collect()
    }

    /// For each group of a branch, the nodes whose logs are known on this basis or a stronger one.
    fn witnesses(&self, Replayed { source, groups }: &Replayed<'_>, weakest: Basis) -> Vec<Witnesses<'_>> {
        let ends: Vec<&OldEnd> =
            self.ends.iter().filter(|end| end.in_epoch() == source.epoch && end.basis() >= weakest).collect();
        let held = |group: &History<'_>, ends: &[&OldEnd]| {
            let believed = self.survivors(source, group.group(), weakest);
            let kept = source.seen.groups[group.group() as usize].last.index;
            let survivors = source.seen.survivors.iter().filter(|survivor| believed.contains(&survivor.node));
            let mut held = group.held_by(ends);
            for survivor in survivors {
                let through = held.entry(survivor.node).or_default();
                *through = kept.max(*through);
            }
            held
        };
        let has_forked = source.parts_early
            || self.branches.iter().filter(|branch| branch.epoch == source.epoch).count() > 1;
        let has_gone_back = ends.iter().any(|end| self.is_outgrown(end))
            || groups.iter().any(|group| group.contradicts(&held(group, &ends)));
        let is_doubted = has_forked || has_gone_back;
        let is_stated_again = |end: &OldEnd| {
            let mut copies = self.directories().filter(|(own, _)| own.is_same(end));
            weakest == Basis::Stated
                && self.order.is_final
                && copies.any(|(own, directory)| !self.is_incomplete(own, directory))
        };
        let of_group = |group: &History<'_>| {
            if is_doubted {
                let mut reached: Vec<&OldEnd> =
                    ends.iter().copied().filter(|end| source.reaches(end)).collect();
                reached.sort_by_key(|end| end.point(group.group()));
                let is_plausible = !group.contradicts(&group.held_by(&reached));
                let is_final = |end: &OldEnd| {
                    end.point(group.group()) == group.last() || is_plausible && self.has_reported_again(end)
                };
                let counts = |end: &&OldEnd| reached.contains(end) && is_final(end) || is_stated_again(end);
                return Witnesses {
                    ends: ends.iter().copied().filter(counts).collect(),
                    is_doubted,
                    ..Default::default()
                };
            }
            let read: Vec<&OldEnd> = ends.iter().copied().filter(|end| self.was_read(end)).collect();
            Witnesses {
                ends: ends.clone(),
                survivors: self.survivors(source, group.group(), weakest),
                held: held(group, &read),
                is_doubted,
            }
        };
        groups.iter().map(of_group).collect()
    }

    fn judge_branch(&self, branch: &Replayed<'_>) -> Vec<Verdict> {
        let witnesses =
            self.witnesses(branch, Basis::Fenced).into_iter().zip(self.witnesses(branch, Basis::Stated));
        branch
            .groups
            .iter()
            .zip(witnesses)
            .map(|(group, (mut proven, mut stated))| {
                // A reported end that proves nothing counts only by this run's statement.
                stated.ends.retain(|end| {
                    self.order.is_final || end.basis() == Basis::Stated || proven.ends.contains(end)
                });
                // A restarted survivor could explain the contradiction, but so could the fenced nodes.
                if stated.is_doubted {
                    proven.held.clear();
                }
                self.judge_group(branch, group, &proven, &stated)
            })
            .collect()
    }

    fn judge_group(
        &self,
        branch: &Replayed<'_>,
        group: &History<'_>,
        proven: &Witnesses<'_>,
        stated: &Witnesses<'_>,
    ) -> Verdict {
        let began = self.takeovers.iter().find(|record| record.epoch() == branch.source.epoch);
        let name_of = |id: &u64| {
            branch
                .groups
                .iter()
                .find_map(|group| group.node_name(*id))
                .map_or_else(|| format!("node {id}"), str::to_owned)
        };
        let ends = [&proven.ends[..], &stated.ends[..]].concat();
        let read: Vec<&OldEnd> = ends.iter().copied().filter(|end| self.was_read(end)).collect();
        let gap = group.unread_voters(began, &read, &(&proven.survivors | &stated.survivors)).map(|unread| {
            if unread.is_empty() {
                return "the sources do not show who its last voters were".to_owned();
            }
            let names: Vec<String> = unread.iter().map(name_of).collect();
            format!(
                "{} can have acknowledged more, and no final, intact copy of their disks was read",
                names.join(", ")
            )
        });
        let probably_held: Held = proven.held.clone().into_iter().chain(stated.held.clone()).collect();
        let is_uncounted = |own: &&OldEnd| {
            gap.is_some() && own.in_epoch() == branch.source.epoch && !read.iter().any(|end| end.is_same(own))
        };
        let uncounted = self.read.iter().filter(is_uncounted).cloned().collect();
        let mut verdict = Verdict {
            gap,
            uncounted,
            stated: Vec::new(),
            assumed: Vec::new(),
            certainly_held: proven.held.clone(),
            probably_held,
        };
        if group.unread_voters(began, &proven.ends, &proven.survivors).is_none() {
            return verdict;
        }
        let assumed = &stated.survivors - &proven.survivors;
        verdict.certainly_held.extend(stated.held.iter().filter(|(node, _)| !assumed.contains(node)));
        for end in stated.ends.iter().filter(|end| !proven.ends.contains(end)) {
            let by = if end.basis() == Basis::Stated { &end.stated_by } else { &self.order.operator };
            verdict.stated.push((source_name(end), by.clone()));
        }
        if group.unread_voters(began, &ends, &proven.survivors).is_some() {
            verdict.assumed = assumed.iter().map(name_of).collect();
        }
        assert!(
            verdict.gap.is_some() || !verdict.stated.is_empty() || !verdict.assumed.is_empty(),
            "a verdict is proven or stated"
        );
        verdict
    }

    /// The gaps for the epochs of which no source was given.
    fn unread_epochs(&self, all: &[Abandoned], owner: usize) -> BTreeSet<String> {
        let history = self.history;
        let is_unread = |epoch: &Epoch| {
            // Without a log, only the first epoch's voters are known: they are those of the topology.
            let survivors = history.carried_on(*epoch, &self.takeovers).flat_map(|record| &record.survivors);
            let carried: BTreeSet<u64> = survivors.map(|survivor| survivor.node).collect();
            let is_carried_on = *epoch == Epoch::FIRST
                && history.record.losses.is_empty()
                && carried.len() * 2 > history.stored.voters.len();
            !is_carried_on && self.branches.iter().all(|branch| branch.epoch != *epoch)
        };
        let named = self.takeovers.iter().flat_map(|record| [record.follows, record.epoch()]);
        let named = named.chain([history.base]).chain(self.ends.iter().map(|end| end.in_epoch()));
        let own =
            named.filter(|epoch| owner_of(all, &hex(&history.record.cluster_id), *epoch) == Some(owner));
        own.filter(is_unread)
            .map(|epoch| format!("epoch {}: none of its data directories was read", epoch.number))
            .collect()
    }

    fn statements(&self, verdicts: &[Verdict]) -> Vec<Statement> {
        let mut by_person = BTreeMap::<&str, BTreeSet<&str>>::new();
        for (directory, by) in verdicts.iter().flat_map(|verdict| &verdict.stated) {
            by_person.entry(by).or_default().insert(directory);
        }
        let finals = by_person.into_iter().map(|(by, directories)| Statement {
            what: format!(
                "these copies hold all that their nodes have ever written: {}",
                Vec::from_iter(directories).join(", ")
            ),
            by: by.to_owned(),
        });
        finals.chain(assumed(verdicts).into_iter().filter_map(|node| self.survivor_statement(node))).collect()
    }

    fn into_report(self, mut gaps: BTreeSet<String>, verdicts: &[Verdict]) -> v1::SalvageReport {
        let names = |is_meant: &dyn Fn(&OldEnd, &Directory) -> bool| -> Vec<String> {
            self.directories()
                .filter(|(end, directory)| is_meant(end, directory))
                .map(|(end, _)| source_name(end))
                .collect()
        };
        let counts = |end: &OldEnd| {
            verdicts.iter().all(|verdict| verdict.uncounted.iter().all(|other| !other.is_same(end)))
        };
        let sources = names(&|_, _| true);
        let mut unvouched = assumed(verdicts);
        unvouched.retain(|node| self.survivor_statement(node).is_none());
        // One flag makes all statements, so whoever is asked about a survivor is asked about the copies, too.
        let lacks_only_survivors = gaps.is_empty() && !unvouched.is_empty();
        let is_final =
            |end: &OldEnd| self.ends.iter().any(|known| known.is_same(end) && known.basis() != Basis::Seen);
        let mut unconfirmed = names(&|end, directory| {
            let is_asked = !counts(end) || lacks_only_survivors && !is_final(end);
            !self.order.is_final && !self.is_incomplete(end, directory) && is_asked
        });
        if lacks_only_survivors || !unconfirmed.is_empty() {
            for node in unvouched {
                gaps.insert(format!(
                    "{node} was restarted before its takeover, and may have acknowledged more than it kept"
                ));
                unconfirmed.push(format!("{node}{SURVIVOR}"));
            }
        }
        let incomplete = names(&|end, directory| !gaps.is_empty() && self.is_incomplete(end, directory));
        let evidence =
            Evidence { statements: self.statements(verdicts), incomplete, ends: self.ends, read: self.read };
        v1::SalvageReport {
            sources,
            unconfirmed,
            gaps: gaps.into_iter().collect(),
            evidence: Some(evidence),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use tercet_ledger::epoch::{self, Standing};

    use super::*;

    fn end(node_id: u64, index: u64) -> OldEnd {
        let groups = vec![v1::old_end::Record { term: 1, index, ..Default::default() }];
        OldEnd { node_id, incarnation: 1, groups, ..Default::default() }
    }

    /// A final end closes a history, and with it the search for acknowledged entries behind that end.
    #[test]
    fn no_statement_makes_the_end_of_an_incomplete_directory_final() {
        let record = Record {
            cluster_id: [7; 16],
            follows: Epoch::FIRST,
            made_at_us: 0,
            survivors: Vec::new(),
            lost_zones: Vec::new(),
            left_out: Vec::new(),
            groups: Vec::new(),
            losses: Vec::new(),
            confirmed_by: Vec::new(),
        };
        let history = Abandoned::untracked(record, Epoch::FIRST);
        let order = Order { book: true, is_final: true, ..Order::default() };
        let own = end(1, 10);
        // Whether the directory shows no damage, another end that is known, and whether the directory is incomplete.
        for (is_whole, known, expected) in [
            (true, None, false),
            (true, Some(end(1, 9)), false),
            (true, Some(end(2, 11)), false),
            (true, Some(end(1, 11)), true),
            (false, None, true),
            (false, Some(end(1, 9)), true),
            (false, Some(end(2, 11)), true),
            (false, Some(end(1, 11)), true),
        ] {
            let facts = Facts {
                history: &history,
                order: &order,
                takeovers: Vec::new(),
                branches: Vec::new(),
                ends: known.iter().chain([&own]).cloned().collect(),
                read: vec![own.clone()],
            };
            for standing in [Standing::Member, Standing::Fenced] {
                let state = epoch::State { standing, ..epoch::State::FIRST };
                let directory = Directory { state, is_whole };
                let case = format!("{standing:?}, whole: {is_whole}, known: {known:?}");
                assert_eq!(facts.is_incomplete(&own, &directory), expected, "{case}");
                assert_eq!(facts.as_stated(&own, &directory).is_none(), expected, "{case}");
            }
        }
    }
}
