//! Makes a plan: replays a point, and cuts every group at one moment.
//!
//! Invariants: every record between a checkpoint and the cut was read; a group without damage has reached the point's tally; a target that the point does not
//! reach is refused, and never moved.

use jiff::Timestamp;
use tercet_backup::{CheckpointName, ClusterId, Point, Repository, name_records};
use tercet_clearing::Notice;
use tercet_clearing::text::{counted, printable, utc};
use tercet_ledger::epoch::Record;
use tercet_ledger::ledger::{AccessText, Ledger};
use tercet_proto::v1::AbandonedHistory;

use super::dating::reach_us;
use super::dropped::{self, Era};
use super::error::{RestoreError, Unfit};
use super::host::Host;
use super::plan::{FORMAT, FORMAT_WITH_DROPPED, Origin, Plan, Start, UNREADABLE};
use super::resume::{Begun, Reading, Resumer};
use super::successor::Successor;
use super::survey::{Cut, Survey};
use super::target::{Target, Through};

/// What a plan is made from.
pub struct Planner<'a> {
    host: &'a dyn Host,
    /// Of the new cluster.
    cluster_id: ClusterId,
    url: &'a str,
    repository: &'a Repository,
    point: &'a Point,
    successor: &'a Successor,
    resumer: Resumer<'a>,
}

/// A group after its replay.
struct Surveyed {
    survey: Survey,
    /// At the end of the point.
    access: AccessText,
    takeovers: Vec<Record>,
    abandoned: Vec<AbandonedHistory>,
    begun: Option<Begun>,
}

impl<'a> Planner<'a> {
    /// `url` names the store in the plan, and `cluster_id` is the new cluster's.
    pub fn new(resumer: Resumer<'a>, url: &'a str, successor: &'a Successor, cluster_id: ClusterId) -> Self {
        let Resumer { host, repository, point, .. } = resumer;
        Self { host, cluster_id, url, repository, point, successor, resumer }
    }

    /// Makes the plan. It blocks.
    ///
    /// # Errors
    /// The target or the successor does not fit the backup, or damage lies before the cut.
    pub fn plan(&self, target: &Target) -> Result<Plan, RestoreError> {
        let (point, successor) = (self.point, self.successor);
        successor.ensure_new_name(&point.cluster_name)?;
        successor.ensure_groups(point.groups.len())?;
        let (until_us, mut home) = match target {
            Target::End => (None, None),
            &Target::Until(until_us) => {
                let reach_us = reach_us(self.repository, point, self.host.now_us())?;
                if until_us > reach_us {
                    return Err(Unfit::BeyondBackup { reach_us, until_us }.into());
                }
                (Some(until_us), None)
            }
            Target::Through(through) => {
                let (group, found) = self.find(through)?;
                (found.survey.cut.as_ref().map(|cut| cut.recorded_at_us), Some((group, found)))
            }
        };
        let mut plan = self.empty_plan(until_us);
        for (group, _) in point.numbered() {
            let Surveyed { survey, access, takeovers, abandoned, begun } =
                match home.take_if(|(home, _)| *home == group) {
                    Some((_, found)) => found,
                    None => self.survey(group, &until_us.map_or(Target::End, Target::Until))?,
                };
            let Cut { group: last, named, access: at_cut, .. } =
                survey.cut.ok_or(RestoreError::NoCut(group))?;
            if group == 0 {
                survey.names.iter().try_for_each(|name| successor.ensure_new_name(name))?;
                let (access, note) = successor.access(&at_cut, survey.damage.is_none().then_some(&access))?;
                plan.access = access;
                plan.notes = self.notes(until_us, &takeovers)?;
                plan.notes.push(note.into());
                self.note_dropped(&mut plan, survey.eras, &abandoned)?;
            }
            if let Some(damage) = survey.damage {
                self.host.notify(Notice::PlanDetail, &format!("{damage}; it lies beyond the cut"));
                plan.notes.push(format!(
                    "{damage}. Nothing that is kept lies in it, but MORE IS LOST than this plan shows: group {group} is counted only up to there."
                ));
            }
            begun.into_iter().for_each(|begun| self.note_start(&mut plan, begun));
            plan.through = plan.through.or(named);
            plan.groups.push(last);
            plan.journals.extend(survey.journals.into_values());
        }
        let passed = self.resumer.passed.take();
        passed.iter().for_each(|note| self.host.notify(Notice::DamageBypassed, &printable(note)));
        plan.notes.extend(passed);
        plan.journals.sort_by(|one, other| one.name.cmp(&other.name));
        if matches!(target, Target::Until(_)) {
            ensure_anything_kept(&plan)?;
        }
        Ok(plan)
    }

    fn empty_plan(&self, until_us: Option<i64>) -> Plan {
        let name = self.point.name;
        Plan {
            format: FORMAT,
            cluster_id: self.cluster_id.to_string(),
            cluster_name: self.successor.topology.cluster.name.clone(),
            made_at: utc(self.host.now_us()),
            backup: Origin {
                url: self.url.into(),
                cluster_id: self.repository.cluster().to_string(),
                cluster_name: self.point.cluster_name.clone(),
                epoch: name.epoch.number,
                point: name.to_string(),
                time: utc(self.point.time_us()),
            },
            until: until_us.map(utc),
            topology: self.successor.text.clone(),
            ..Plan::default()
        }
    }

    fn survey(&self, group: u32, target: &Target) -> Result<Surveyed, RestoreError> {
        let is_before_cut = |ledger: &Ledger| match target {
            Target::End => true,
            Target::Until(until_us) => ledger.recorded_at_us() <= *until_us,
            Target::Through(through) => {
                ledger.journal(&through.journal).is_none_or(|journal| journal.head().seq < through.seq)
            }
        };
        let (surveyed, begun) = self.resumer.replay(group, &is_before_cut, |replay, records| {
            let is_resumed = replay.ledger().applied().is_some();
            let mut survey = Survey::from_records(replay, records, target)?;
            let end = self.point.groups.get(group as usize).filter(|_| survey.damage.is_none());
            end.into_iter().try_for_each(|end| replay.ensure_at(end))?;
            let ledger = replay.ledger();
            if is_resumed {
                survey.look_back(ledger, self.repository, self.point)?;
            }
            let takeovers = ledger.epochs().map(|opened| opened.record.clone()).collect();
            let abandoned = ledger.abandoned().cloned().collect();
            Ok(Surveyed { survey, access: ledger.access().clone(), takeovers, abandoned, begun: None })
        })?;
        Ok(Surveyed { begun, ..surveyed })
    }

    /// The group to look in first. Group 0 usually maps a journal early in its log.
    fn likely_group(&self, journal: &str) -> Result<u32, RestoreError> {
        if self.point.groups.len() == 1 {
            return Ok(0);
        }
        let group_of = |ledger: &Ledger| ledger.mapped_group(journal).or(ledger.journal(journal).map(|_| 0));
        let found = self.resumer.replay(0, &|_| true, |replay, records| {
            while group_of(replay.ledger()).is_none()
                && let Some(record) = records.next()
            {
                replay.apply(&record?)?;
            }
            Ok(group_of(replay.ledger()).unwrap_or(0))
        });
        match found {
            // The damage may lie behind the cut.
            Err(error) if error.is_damage() => Ok(0),
            found => Ok(found?.0),
        }
    }

    /// Notes what lies behind the cut: the `eras` of the point's log, and the epochs of the backup that this log does not reach.
    fn note_dropped(
        &self,
        plan: &mut Plan,
        mut eras: Vec<Era>,
        abandoned: &[AbandonedHistory],
    ) -> Result<(), RestoreError> {
        let cluster = self.repository.cluster();
        eras.extend(self.repository.known_epochs()?.into_iter().map(|epoch| (cluster, epoch)));
        plan.dropped = dropped::behind_cut(&eras, abandoned);
        if let Some(note) = dropped::note(&plan.dropped) {
            plan.format = FORMAT_WITH_DROPPED;
            plan.notes.push(note);
        }
        Ok(())
    }

    /// Notes the checkpoint that a group has begun with.
    fn note_start(&self, plan: &mut Plan, Begun { checkpoint, lost }: Begun) {
        let (name, is_read) = (checkpoint.name, self.resumer.reading != Reading::Quick);
        let CheckpointName { group, index, .. } = name;
        let unread = if is_read {
            ""
        } else {
            " Its tables and the units before it were NOT READ: damage in them shows in `tercet restore run`."
        };
        plan.notes.push(format!(
            "Group {group} begins with its checkpoint at record {index}, of {}.{unread}",
            utc(checkpoint.taken_us)
        ));
        if !lost.is_empty() {
            let note = format!(
                "{UNREADABLE}: {} of group {group} are lost. Their entries count in every balance and their keys stay known, but they \
                 cannot be read or reversed, and no chain or day that holds them can be verified.",
                name_records(&lost)
            );
            self.host.notify(Notice::PlanDetail, &note);
            plan.notes.push(note);
        }
        let lost_records = lost.into_iter().map(|lost| [*lost.start(), *lost.end()]).collect();
        plan.checkpoints.push(Start {
            group,
            checkpoint: name.to_string(),
            last_index: index,
            old_objects_read: is_read,
            lost_records,
        });
    }

    /// The group that has an entry, cut behind it.
    fn find(&self, through: &Through) -> Result<(u32, Surveyed), RestoreError> {
        let (journal, seq) = (through.journal.clone(), through.seq);
        let (likely, mut names) = (self.likely_group(&through.journal)?, Vec::new());
        let mut groups: Vec<u32> = self.point.numbered().map(|(group, _)| group).collect();
        groups.sort_by_key(|group| *group != likely);
        for group in groups {
            let found = self.survey(group, &Target::Through(through.clone()))?;
            if found.survey.cut.is_some() {
                return Ok((group, found));
            }
            // Without a cut, every entry counts as lost.
            if let Some(held) = found.survey.journals.get(through.journal.as_str()) {
                let (last, point_us) = (held.lost_entries, self.point.time_us());
                return Err(Unfit::UnknownSeq { journal, seq, last, point_us }.into());
            }
            names.extend(
                found.survey.journals.into_values().filter(|one| one.is_clients()).map(|one| one.name),
            );
        }
        names.sort();
        Err(Unfit::UnknownJournal { journal, known: names }.into())
    }

    /// What the tables of a plan do not show. `takeovers` are those that the point's history has gone through.
    fn notes(&self, until_us: Option<i64>, takeovers: &[Record]) -> Result<Vec<String>, RestoreError> {
        let (own, mut notes) = (self.point.name, Vec::new());
        if !self.point.is_time_agreed() && self.point.is_dated_after(self.host.now_us()) {
            notes.push("This point is dated after this machine's clock, so its time says nothing: go by the times of the last entries.".into());
        }
        if !self.point.is_confirmed {
            notes.push("No majority has confirmed this point: it may lack entries that were acknowledged before its time.".into());
        }
        if let Some(next) =
            takeovers.iter().find(|next| until_us.is_some_and(|until_us| until_us < next.made_at_us))
        {
            let (epoch, time) = (next.follows.number, utc(next.made_at_us));
            notes.push(format!("The cut lies in epoch {epoch}, before the takeover of {time}. Only what that takeover carried on is kept."));
        }
        let beyond = self.repository.records_beyond(self.point)?;
        if beyond > 0 && self.repository.newest_name(own.epoch)? == Some(own) {
            notes.push(format!(
                "The backup holds {} that no point names, and that are lost: its last round has not ended, or a newer point is missing. \
                 --rebuild takes them, too.",
                counted(beyond, "log record", "log records")
            ));
        }
        for (group, end) in self.point.numbered() {
            let newest = self.repository.checkpoints(own.epoch, group)?.pop();
            notes.extend(newest.filter(|newest| newest.index > end.last.index).map(|newest| {
                let lost = counted(newest.index - end.last.index, "more log record", "more log records");
                format!("A checkpoint shows that group {group} had at least {lost} than this point holds.")
            }));
        }
        for epoch in self.repository.epochs()? {
            let Some(other) = self.repository.newest_good_point(epoch)?.0.filter(|other| other.name != own)
            else {
                continue;
            };
            let ended = takeovers
                .iter()
                .find(|next| (next.follows.number, next.follows.id) == (epoch.number, epoch.id));
            let left_out = |next: &Record| -> u64 {
                other
                    .groups
                    .iter()
                    .zip(&next.groups)
                    .map(|(held, start)| held.last.index.saturating_sub(start.last.index))
                    .sum()
            };
            let time = utc(other.time_us());
            notes.extend(match ended.map(left_out) {
                _ if epoch == own.epoch => (other.name > own).then(|| format!("The backup has a newer point, of {time}. What only that holds is lost, and not counted.")),
                Some(0) => None,
                Some(records) => Some(format!(
                    "Epoch {} has {} that its takeover left out, and that are lost. --epoch {epoch} restores that history, up to {time}.",
                    epoch.number,
                    counted(records, "log record", "log records")
                )),
                None => Some(format!("The backup also has another history, up to {time}, whose own entries are lost: --epoch {epoch}.")),
            });
        }
        Ok(notes)
    }
}

/// A time before every entry is a wrong date or zone.
fn ensure_anything_kept(plan: &Plan) -> Result<(), Unfit> {
    let firsts = plan
        .journals
        .iter()
        .filter(|one| one.is_clients())
        .filter_map(|one| Some((one, one.first_lost_entry.as_ref()?)));
    match firsts.min_by_key(|(_, entry)| entry.recorded_at.parse::<Timestamp>().ok()) {
        Some((journal, entry)) if plan.kept_and_lost().0 == 0 => Err(Unfit::BeforeFirstEntry {
            until: plan.until.clone().unwrap_or_default(),
            recorded_at: entry.recorded_at.clone(),
            journal: journal.name.clone(),
        }),
        _ => Ok(()),
    }
}
