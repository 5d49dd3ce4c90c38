//! Writes the files of recorded plans: those that an outbox lacks, and those that a bank has not collected.
//!
//! Invariants: a file that is written again has the bytes that it had the first time, or nothing of its plan is committed; where a plan
//! overrules this run's flags the operator is told, and customers that the run could deliver are left out only with `--without-originals`.

use std::collections::BTreeSet;

use tercet_proto::v1;

use super::batch::{Batch, Counts};
use super::gather::Gatherer;
use super::join::listed;
use super::plan::{LastFiles, Plan, Step};
use super::plans::{Plans, Recorded};
use super::progress::{Files, Progress};
use super::run::Run;
use crate::Notice;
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
            let skipped = self.order.last_files.clone();
            if !self.order.without_originals && self.omits_customers(&plan, &skipped).await?
                || self.try_stage(&plan, skipped).await?.is_none()
            {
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
        Failure::new(FailureKind::InPart, format!("{why}, {remedy}"))
    }

    /// Stages the files of a plan, but for those up to `skipped`. None: they have other bytes than before.
    async fn try_stage(&mut self, plan: &Plan, skipped: LastFiles) -> Result<Option<Counts>, Failure> {
        let is_wanted = |(bank, last): (&str, u64)| skipped.get(bank).is_none_or(|skipped| last > *skipped);
        if !plan.receivers().any(is_wanted) {
            return self.stage(Files::default(), skipped).await.map(|_| Some(Counts::default()));
        }
        let Some(files) = self.files_of(plan).await? else { return Ok(None) };
        let counts = files.counts_of(|file| is_wanted((file.bank.as_str(), file.number)));
        let found = self.stage(files, skipped).await?;
        Ok((!matches!(plan.step, Step::Entries { checksum, .. } if checksum != found)).then_some(counts))
    }

    /// Whether a plan with changed terms would give this outbox other files than the recorded plan does.
    async fn gives_other_files(
        &mut self,
        changed: Option<Plan>,
        skipped: &LastFiles,
    ) -> Result<bool, Failure> {
        let Some(changed) = changed else { return Ok(false) };
        Ok(self.try_stage(&changed, skipped.clone()).await?.is_none())
    }

    /// Whether a plan was made without originals, and those of this run would add customers to its files.
    async fn omits_customers(&mut self, plan: &Plan, skipped: &LastFiles) -> Result<bool, Failure> {
        let changed = plan.with_terms(|terms| {
            if self.terms.has_originals && !terms.has_originals {
                terms.has_originals = true;
                terms.without_originals = self.order.without_originals;
            }
        });
        self.gives_other_files(changed, skipped).await
    }

    /// Stages the files of a plan. Returns the flags of this run that the plan overrules, in words.
    async fn stage_again(
        &mut self,
        plan: &Plan,
        skipped: LastFiles,
        lacking: &Lacking,
    ) -> Result<Vec<(Notice, &'static str)>, Failure> {
        let files = format!("the files of seq {} to {}", plan.first_seq(), plan.after.seq);
        let mut overruled = Vec::new();
        if self.omits_customers(plan, &skipped).await? {
            if !self.order.without_originals {
                let why = format!(
                    "{files} were first made without --originals, so they lack their customers, and a file's number means the same bytes in \
                     every outbox. Add --without-originals to write them like that, or use --local and a new folder for a copy with customers \
                     that no bank collects. If the banks need the customers"
                );
                return Err(Self::unwritable(&why, lacking));
            }
            overruled.push((Notice::DeliveredAsAsked, "without the customers that --originals has"));
        }
        let envelope = self.order.envelope;
        if self.gives_other_files(plan.with_terms(|terms| terms.sender.envelope = envelope), &skipped).await?
        {
            overruled.push((
                Notice::DeliveredForm,
                if envelope { "without --envelope" } else { "with --envelope" },
            ));
        }
        let Some(counts) = self.try_stage(plan, skipped).await? else {
            let why = format!(
                "{files} cannot be written again as they were: that takes the same --originals, read with the same flags. If those are lost"
            );
            return Err(Self::unwritable(&why, lacking));
        };
        self.counts += counts;
        Ok(overruled)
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
            let why = "some of the files that the banks lack were written before the journal recorded them, so only that outbox has them. \
                       If they still lie there, let the banks collect them, and name their last files again. If they are lost";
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
        let mut warned = BTreeSet::new();
        // The last plan is followed in any case, so that the outbox ends there.
        for number in first.min(latest.number)..=latest.number {
            let recorded = if number == latest.number { latest.clone() } else { plans.get(number).await? };
            let (plan, is_ahead) = (&recorded.plan, number > followed || number == latest.number);
            let mut skipped: LastFiles =
                had.banks.iter().map(|(name, bank)| (name.clone(), bank.files)).collect();
            skipped.extend(self.order.last_files.clone());
            self.ensure_no_gap(plan, &had)?;
            let overruled = self.stage_again(plan, skipped, &lacking).await?;
            for (notice, form) in overruled.into_iter().filter(|(_, form)| warned.insert(*form)) {
                self.context.host.notify(notice, &format!(
                    "from seq {} on, files that an earlier run has recorded are written as it made them, {form}; only new files follow the \
                     flags of this run",
                    plan.first_seq()
                ));
            }
            if is_ahead {
                had = plan.after.clone();
                self.commit(had.clone(), Some(&recorded)).await?;
            } else {
                self.commit(self.outbox()?.progress().clone(), None).await?;
            }
        }
        Ok(())
    }

    /// Stops before files whose predecessors only another outbox has. A void plan goes on from the numbers that the banks have named.
    fn ensure_no_gap(&self, plan: &Plan, had: &Progress) -> Result<(), Failure> {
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
        if gaps.peek().is_none() || plan.step == Step::Void || self.order.begins {
            return Ok(());
        }
        let why = format!(
            "only another outbox has the files up to {}. Ask these banks for the last file that they have collected, and run this once \
             with --last-file BANK=N",
            listed(gaps)
        );
        Err(Failure::new(FailureKind::InPart, why))
    }
}
