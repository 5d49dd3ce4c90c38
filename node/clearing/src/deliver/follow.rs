//! Writes the files of recorded plans: those that an outbox lacks, and those that a bank has not collected.
//!
//! Invariant: a file that is written again has the bytes that it had the first time, or nothing of its plan is committed.

use tercet_proto::v1;

use super::batch::{Batch, Counts};
use super::gather::Gatherer;
use super::join::listed;
use super::plan::{LastFiles, Plan, Step};
use super::plans::{Plans, Recorded};
use super::progress::{Files, Progress};
use super::run::Run;
use crate::failure::{Failure, FailureKind};

/// The plans from which the banks of `--last-file` lack files.
#[derive(Debug)]
struct Lacking {
    /// The oldest one. None: they lack nothing.
    first: Option<Recorded>,
    /// Whether they also lack files that no plan has, because an outbox wrote them before its progress was recorded.
    has_unplanned: bool,
    /// The first seq that the lacking files may have, or take back.
    first_seq: u64,
}

impl Run<'_> {
    async fn lacking(&self, plans: &Plans<'_>) -> Result<Lacking, Failure> {
        let mut lacking = Lacking { first: None, has_unplanned: false, first_seq: u64::MAX };
        // By bank: the highest number that it lacks, and that none of the plans seen so far has.
        let mut open = LastFiles::new();
        let Some(latest) = &self.latest else { return Ok(lacking) };
        let last_files = &self.order.last_files;
        open.extend(last_files.keys().map(|bank| (bank.clone(), latest.plan.after.files_of(bank))));
        for number in (1..=latest.number).rev() {
            open.retain(|bank, highest| *highest > last_files[bank]);
            if open.is_empty() {
                return Ok(lacking);
            }
            let recorded = plans.get(number).await?;
            for (bank, highest) in &mut open {
                lacking.has_unplanned |= recorded.plan.after.files_of(bank) < *highest;
                *highest = recorded.plan.files_before(bank);
            }
            lacking.first_seq = lacking.first_seq.min(recorded.plan.first_seq());
            if lacking.first.insert(recorded).plan.is_adopted {
                break;
            }
        }
        if open.iter().any(|(bank, highest)| *highest > last_files[bank]) {
            (lacking.has_unplanned, lacking.first_seq) = (true, 1);
        }
        Ok(lacking)
    }

    /// Whether the plans with lacking files give the same bytes again. So a repeated `--void-from` takes nothing more back.
    async fn can_write(&mut self, plans: &Plans<'_>, lacking: &Lacking) -> Result<bool, Failure> {
        let Some((first, latest)) = lacking.first.as_ref().zip(self.latest.as_ref()) else { return Ok(true) };
        for number in first.number..=latest.number {
            let plan = plans.get(number).await?.plan;
            if self.try_stage(&plan, self.order.last_files.clone()).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The plan that replaces the files that the banks lack, if `--void-from` asks for that.
    pub(super) async fn void_of_unwritten(
        &mut self,
        plans: &Plans<'_>,
        known: &Progress,
    ) -> Result<Option<Plan>, Failure> {
        let Some(named) = self.order.void_from else { return Ok(None) };
        let lacking = self.lacking(plans).await?;
        let seq = lacking.first_seq;
        if named != seq || !lacking.has_unplanned && self.can_write(plans, &lacking).await? {
            return Ok(None);
        }
        self.demand_last_files(known, "--void-from needs to know which files each bank has")?;
        let mut behind = self.order.last_files.clone();
        behind.retain(|bank, last| *last < known.files_of(bank));
        self.void_from(known, seq, &behind).await.map(Some)
    }

    /// The files of a plan. None: these originals, or these accounts, give others.
    async fn files_of(&mut self, plan: &Plan) -> Result<Option<Files>, Failure> {
        let Step::Entries { first_seq, status_before, terms, .. } = &plan.step else {
            return Ok(Some(plan.status_files()));
        };
        let request = v1::ReadRequest {
            journal: self.journal.name.clone(),
            from_seq: *first_seq,
            to_seq: plan.after.seq,
            ..Default::default()
        };
        self.sorter.begin((self.journal, self.accounts), terms, *first_seq);
        let (mut gatherer, mut batch) =
            (Gatherer::new(self.context, request, &self.sorter), Batch::default());
        match gatherer.fill(&mut self.sorter, &mut batch).await {
            Err(failure) if failure.kind == FailureKind::InPart => return Ok(None),
            filled => filled?,
        };
        let mut after = plan.numbers_before(status_before);
        let files = after.advance(batch, terms.sender.clone());
        Ok((after == plan.after).then_some(files))
    }

    fn unwritable(why: &str, lacking: &Lacking) -> Failure {
        let remedy = match lacking.first {
            Some(_) => format!(
                "`--void-from {}`, with --last-file for every bank, tells the banks to take back all from that seq on, and delivers it again",
                lacking.first_seq
            ),
            None => "name the last file of every bank with --last-file".to_owned(),
        };
        Failure::new(FailureKind::InPart, format!("{why}. If that is lost, {remedy}"))
    }

    /// Stages the files of a plan, but for those up to `skipped`. None: they have other bytes than before.
    async fn try_stage(&mut self, plan: &Plan, skipped: LastFiles) -> Result<Option<Counts>, Failure> {
        let is_wanted = |(bank, last): (&str, u64)| skipped.get(bank).is_none_or(|skipped| last > *skipped);
        if !plan.receivers().any(is_wanted) {
            return self.stage(Files::default(), skipped).await.map(|_| Some(Counts::default()));
        }
        let Some(files) = self.files_of(plan).await? else { return Ok(None) };
        let counts = files.batch.counts;
        let found = self.stage(files, skipped).await?;
        Ok((!matches!(plan.step, Step::Entries { checksum, .. } if checksum != found)).then_some(counts))
    }

    async fn stage_again(
        &mut self,
        plan: &Plan,
        skipped: LastFiles,
        lacking: &Lacking,
    ) -> Result<(), Failure> {
        if let Some(counts) = self.try_stage(plan, skipped).await? {
            self.counts += counts;
            return Ok(());
        }
        let why = format!(
            "the files of seq {} to {} cannot be written again as they were: that takes the same --originals, read with the same flags",
            plan.first_seq(),
            plan.after.seq
        );
        Err(Self::unwritable(&why, lacking))
    }

    /// Takes the outbox from the plan `followed` to the latest one. A new outbox has not followed that plan itself, and begins at its end.
    pub(super) async fn follow(
        &mut self,
        plans: &Plans<'_>,
        followed: u64,
        is_new: bool,
    ) -> Result<(), Failure> {
        let Some(latest) = self.latest.clone() else { return Ok(()) };
        let lacking = self.lacking(plans).await?;
        if lacking.has_unplanned {
            let why = "some of the files that the banks lack were written before the journal recorded them, so only that outbox has them";
            return Err(Self::unwritable(why, &lacking));
        }
        let first_lacked = lacking.first.as_ref().map_or(latest.number + 1, |first| first.number);
        let first = if self.names_every_bank() { first_lacked } else { first_lacked.min(followed + 1) };
        let is_in_step = !is_new
            && self.outbox()?.has_followed(latest.number, latest.mark())?
            && *self.outbox()?.progress() == latest.plan.after;
        if is_in_step && first > latest.number {
            return Ok(());
        }
        plans.await_placed(&latest).await?;
        let mut had = if is_new && followed > 0 {
            plans.get(followed).await?.plan.after
        } else {
            self.outbox()?.progress().clone()
        };
        // The last plan is followed in any case, so that the outbox ends there.
        for number in first.min(latest.number)..=latest.number {
            let recorded = if number == latest.number { latest.clone() } else { plans.get(number).await? };
            let (plan, is_ahead) = (&recorded.plan, number > followed || number == latest.number);
            let mut skipped: LastFiles =
                had.banks.iter().map(|(name, bank)| (name.clone(), bank.files)).collect();
            skipped.extend(self.order.last_files.clone());
            self.warn_of_gaps(plan, &had);
            self.stage_again(plan, skipped, &lacking).await?;
            if is_ahead {
                had = plan.after.clone();
                self.commit(had.clone(), Some(&recorded)).await?;
            } else {
                self.commit(self.outbox()?.progress().clone(), None).await?;
            }
        }
        Ok(())
    }

    fn warn_of_gaps(&self, plan: &Plan, had: &Progress) {
        let has_gap = |bank: &&String| {
            !self.order.last_files.contains_key(*bank) && plan.files_before(bank) > had.files_of(bank)
        };
        let mut gaps = plan
            .after
            .banks
            .keys()
            .filter(has_gap)
            .map(|bank| (bank.as_str(), plan.files_before(bank)))
            .peekable();
        if gaps.peek().is_some() {
            self.context.host.warn(&format!("only another outbox has the files up to {}", listed(gaps)));
        }
    }
}
