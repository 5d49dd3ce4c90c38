//! Brings an outbox and the journal's plans into step, before anything new is delivered.
//!
//! | the outbox | what happens |
//! |---|---|
//! | is new | once the operator has confirmed it, it begins after the last plan whose files some outbox has offered |
//! | is behind | it writes the files of the plans that it lacks |
//! | is ahead | its progress is recorded: it is older than the plans, or a takeover or a restore has lost some |
//! | has left the plans | nothing, until an operator decides |
//!
//! Invariants: nothing is declared void unless the operator has named that very seq; a decision is recorded before any file shows it.

use tercet_proto::v1;

use super::declared::banks;
use super::fork;
use super::order::Order;
use super::plan::{LastFiles, Plan};
use super::plans::{Plans, Recorded};
use super::progress::Progress;
use super::run::Run;
use crate::Notice;
use crate::failure::{Failure, FailureKind};
use crate::text::{counted, printable};

/// So many banks are named in a message.
const BANKS_SHOWN: usize = 20;
const DOUBT: &str = "a takeover or a restore may have lost the record of the last deliveries";

/// Where an outbox stands among the plans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    New,
    /// It has all plans up to this number.
    At(u64),
    /// It has all plans, which end at this seq, and more.
    Ahead(u64),
    Diverged,
}

/// `A=3,B=0`, as `--last-file` takes it.
pub(super) fn listed<'b>(banks: impl Iterator<Item = (&'b str, u64)>) -> String {
    let mut shown: Vec<_> =
        banks.take(BANKS_SHOWN + 1).map(|(bank, last)| format!("{}={last}", printable(bank))).collect();
    shown.iter_mut().skip(BANKS_SHOWN).for_each(|rest| *rest = "...".to_owned());
    shown.join(",")
}

/// Whether the banks are known to collect from an outbox that ends at `seq`, and has never followed a plan. `--adopt` is about the files
/// that it has. One that an earlier release has filled goes on by itself if its journal needed no record then. Any other with files is a
/// preview, which `--begin` does not take.
const fn is_confirmed(order: &Order, journal: &v1::Journal, seq: u64, is_copy: bool) -> bool {
    let is_older = !is_copy && (!journal.production || seq < journal.production_from);
    let was_amended_by_hand = journal.production && journal.production_from != journal.all_rules_from;
    if seq == 0 { order.begins } else { order.adopts || is_older && (order.begins || !was_amended_by_hand) }
}

impl Run<'_> {
    /// Refuses a journal's first plan, unless the banks are known to collect from this outbox.
    fn ensure_begun(&self, plans: &Plans<'_>) -> Result<(), Failure> {
        let outbox = self.outbox()?;
        if self.latest.is_some() || self.names_every_bank() {
            return Ok(());
        }
        let (journal, out, seq) = (&self.journal.name, self.order.out.display(), outbox.progress().seq);
        if plans.facts.restored_seq.is_some() {
            let why = "the journal was restored and records no delivery, but the banks may have files";
            return self.demand_last_files(outbox.progress(), why);
        }
        // If it has followed plans, they are lost.
        if outbox.last_plan()? > 0
            || seq == 0 && outbox.is_first() && plans.facts.lossy_epoch == 0
            || is_confirmed(self.order, self.journal, seq, outbox.is_copy())
        {
            return Ok(());
        }
        let why = if seq > 0 {
            format!(
                "{journal} records no delivery yet, and {out} was used without such a record, as by --local. If the banks have collected \
                 its files, give --adopt. Otherwise give --begin and a new folder"
            )
        } else {
            format!(
                "{journal} records no delivery yet, and only the first outbox gets the banks' first files. If the banks collect from {out}, \
                 give --begin. For a preview or a copy, give --local. If the banks have files already, go on with the outbox that has \
                 written them, or name every bank's last one with --last-file BANK=N"
            )
        };
        Err(Failure::new(FailureKind::Refused, why))
    }

    async fn position(&self, plans: &Plans<'_>) -> Result<Position, Failure> {
        let (outbox, Some(latest)) = (self.outbox()?, &self.latest) else {
            return Ok(if self.outbox()?.progress().is_untouched() {
                Position::At(0)
            } else {
                Position::Ahead(0)
            });
        };
        let (own, id) = (outbox.progress(), outbox.progress().id());
        if own.is_untouched() {
            return Ok(Position::New);
        }
        for number in (1..=latest.number).rev() {
            let recorded = if number == latest.number { latest.clone() } else { plans.get(number).await? };
            if recorded.plan.after == *own {
                return Ok(Position::At(number));
            } else if recorded.plan.follows == id {
                return Ok(Position::At(number - 1));
            } else if outbox.has_followed(number, recorded.mark())? {
                return Ok(if number == latest.number {
                    Position::Ahead(latest.plan.after.seq)
                } else {
                    Position::Diverged
                });
            } else if recorded.plan.is_adopted {
                break;
            }
        }
        Ok(Position::Diverged)
    }

    /// Refuses to go on unless the operator has named the last file of every bank.
    pub(super) fn demand_last_files(&self, recorded: &Progress, why: &str) -> Result<(), Failure> {
        if self.names_every_bank() {
            return Ok(());
        }
        let numbers = listed(banks(self.accounts).into_iter().map(|bank| (bank, recorded.files_of(bank))));
        let why = format!(
            "{why}. Ask every bank for the number of the last file that it has collected, and name them all with --last-file BANK=N; \
             the numbers that are known here are {numbers}"
        );
        Err(fork::refusal(why, None))
    }

    pub(super) fn names_every_bank(&self) -> bool {
        banks(self.accounts).into_iter().all(|bank| self.order.last_files.contains_key(bank))
    }

    /// The plan by which the banks take back all from `seq` on.
    pub(super) async fn void_from(
        &self,
        before: &Progress,
        seq: u64,
        behind: &LastFiles,
    ) -> Result<Plan, Failure> {
        let hash = fork::chain_hash(self.context.journals, self.journal, seq - 1).await?;
        let hash = hash.ok_or_else(|| {
            fork::refusal(format!("the journal has just lost seq {}: run this again", seq - 1), None)
        })?;
        let plan = Plan::of_void(before, (seq - 1, hash), &self.banks_ahead(before), behind);
        let banks = counted(plan.receivers().count() as u64, "bank", "banks");
        self.context.host.notify(
            Notice::DeliveredAsAsked,
            &format!(
                "all from seq {seq} on is void for {banks}; what is booked from there on is delivered again"
            ),
        );
        Ok(plan)
    }

    /// The banks that have collected more files than `known` has.
    fn banks_ahead(&self, known: &Progress) -> LastFiles {
        let mut ahead = self.order.last_files.clone();
        ahead.retain(|bank, last| *last > known.files_of(bank));
        ahead
    }

    /// The plan that takes back what the banks have got, and the journal has lost. `lost` is the first such seq that `known` has itself.
    /// None: nothing is lost.
    async fn void_of_losses(&self, known: &Progress, lost: Option<u64>) -> Result<Option<Plan>, Failure> {
        let ahead = self.banks_ahead(known);
        let what = match lost {
            Some(seq) => {
                let banks = counted(known.banks_from(seq).count() as u64, "bank", "banks");
                format!(
                    "the journal no longer has seq {seq} to {} as they were delivered to {banks}: a takeover or a restore has given them up",
                    known.seq
                )
            }
            None if ahead.is_empty() => return Ok(None),
            None => format!(
                "some banks have collected files of which nothing is known here, where the last ones are {}",
                listed(ahead.keys().map(|bank| (bank.as_str(), known.files_of(bank))))
            ),
        };
        if !ahead.is_empty() {
            self.demand_last_files(known, &what)?;
        }
        let seq = lost.unwrap_or(known.seq + 1);
        if self.order.void_from != Some(seq) {
            let why = format!(
                "{what}. If this is the cluster that goes on, `--void-from {seq}` tells those banks to take them back, and delivers what is booked now"
            );
            return Err(fork::refusal(why, Some(seq)));
        }
        self.void_from(known, seq, &LastFiles::new()).await.map(Some)
    }

    /// The same for what this outbox has delivered. The journal is known to have the entries up to `kept`.
    async fn void_of_own_losses(&self, kept: u64) -> Result<Option<Plan>, Failure> {
        let lost = fork::first_lost(self.context.journals, self.journal, self.outbox()?, kept).await?;
        self.void_of_losses(self.outbox()?.progress(), lost).await
    }

    /// Whether the journal may have lost its last plans. Only the banks can tell then, because this outbox may be an older copy, and another
    /// may have gone on from where it stopped.
    fn may_lack_plans(&self, plans: &Plans<'_>, known: &Progress) -> Result<bool, Failure> {
        let is_unsure = self.latest.as_ref().is_some_and(|latest| plans.may_lack_plans_after(latest))
            || self.outbox()?.last_plan()? > self.latest.as_ref().map_or(0, |latest| latest.number);
        if is_unsure {
            self.demand_last_files(known, DOUBT)?;
        }
        Ok(is_unsure)
    }

    /// The plan that has to be recorded before the outbox can follow the plans, if there is one.
    async fn decide(&mut self, plans: &Plans<'_>, position: Position) -> Result<Option<Plan>, Failure> {
        let kept = match position {
            Position::Diverged if !self.order.adopts => {
                let why = format!(
                    "{} has other files under the same numbers than the journal records. If the banks have collected theirs from this outbox, \
                     --adopt makes it the one that counts. Otherwise put it aside, and deliver to a new folder with --last-file",
                    self.order.out.display()
                );
                return Err(fork::refusal(why, None));
            }
            Position::Diverged => 0,
            Position::Ahead(kept) => kept,
            Position::New | Position::At(_) => return self.answer(plans).await,
        };
        let own = self.outbox()?.progress();
        self.may_lack_plans(plans, own)?;
        let mut plan = self.void_of_own_losses(kept).await?.unwrap_or_else(|| Plan::of_position(own));
        plan.is_adopted = position == Position::Diverged;
        Ok(Some(plan))
    }

    /// The same for an outbox that knows no more than the journal. Only the banks can tell whether plans were lost.
    async fn answer(&mut self, plans: &Plans<'_>) -> Result<Option<Plan>, Failure> {
        let known =
            self.latest.as_ref().map_or(self.outbox()?.progress(), |latest| &latest.plan.after).clone();
        let is_unsure = self.may_lack_plans(plans, &known)?;

        let void = match self.void_of_unwritten(plans, &known).await? {
            Some(void) => Some(void),
            None => self.void_of_losses(&known, None).await?,
        };
        if is_unsure && void.is_none() {
            return Ok(Some(Plan::of_position(&known)));
        }
        Ok(void)
    }

    /// Refuses a new outbox beside or after another one, unless the operator has said which files the banks have.
    fn confirm_new_outbox(&self, latest: &Recorded) -> Result<(), Failure> {
        let last_files = &self.order.last_files;
        let unnamed = latest.plan.after.banks.iter().filter(|(name, _)| !last_files.contains_key(*name));
        let unnamed = Vec::from_iter(unnamed.map(|(name, bank)| (name.as_str(), bank.files)));
        let (out, ends) = (self.order.out.display(), listed(unnamed.iter().copied()));
        if !self.order.begins && (last_files.is_empty() || !unnamed.is_empty()) {
            let why = format!(
                "{out} is new, and another outbox has delivered this journal so far, up to the files [{ends}]. If the banks collect from {out} \
                 from now on, name the last file that each has collected with --last-file BANK=N, or give --begin if they have them all. For a \
                 preview or a copy, give --local"
            );
            return Err(Failure::new(FailureKind::Refused, why));
        }
        if !unnamed.is_empty() {
            let begun = format!(
                "{out} is new, and begins after the files that another outbox has offered, which end at {ends}"
            );
            self.context.host.notify(Notice::DeliveredAsAsked, &begun);
        }
        Ok(())
    }

    /// Afterwards the outbox ends where delivery goes on. False: as for [`Run::record`].
    pub(super) async fn join(&mut self) -> Result<bool, Failure> {
        let Some(plans) = self.plans else {
            if let Some(void) = self.void_of_own_losses(0).await? {
                self.stage(void.status_files(), LastFiles::new()).await?;
                self.commit(void.after, None).await?;
            }
            return Ok(true);
        };
        self.latest = plans.latest(self.outbox()?.last_plan()?).await?;
        self.ensure_begun(plans)?;
        let (position, before) =
            (self.position(plans).await?, self.latest.as_ref().map_or(0, |latest| latest.number));
        let decided = self.decide(plans, position).await?;
        if position == Position::At(0) && self.latest.is_none() {
            self.outbox()?.note_first()?;
        }
        if let Some(latest) = self.latest.as_ref().filter(|_| position == Position::New)
            && !(self.outbox()?.is_first() && plans.last_offered(before).await? == 0)
        {
            self.confirm_new_outbox(latest)?;
        }
        if let Some(plan) = decided
            && !self.record(plan).await?
        {
            return Ok(false);
        }
        let followed = match position {
            Position::New => plans.last_offered(before).await?,
            Position::At(number) => number,
            Position::Ahead(_) | Position::Diverged => before,
        };
        self.follow(plans, followed, position == Position::New).await.map(|()| true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_new_outbox_nor_a_preview_begins_a_delivery() {
        // The seqs from which it is a production journal and has every rule; then whether no flag, --begin and --adopt confirm the outbox.
        for (outbox, (production_from, all_rules_from), seq, is_copy, expected) in [
            ("new", (1, 1), 0, false, [false, true, false]),
            ("new, before the conversion", (0, 0), 0, false, [false, true, false]),
            ("a preview", (10, 10), 10, false, [false, false, true]),
            ("a preview before the conversion", (0, 0), 9, true, [false, false, true]),
            ("of an earlier release", (0, 0), 9, false, [true; 3]),
            ("older than the conversion", (10, 10), 9, false, [true; 3]),
            ("older than an operator's amendment", (10, 20), 9, false, [false, true, true]),
        ] {
            let journal = v1::Journal {
                production: production_from > 0,
                production_from,
                all_rules_from,
                ..Default::default()
            };
            let with = |begins, adopts| {
                is_confirmed(&Order { begins, adopts, ..Order::default() }, &journal, seq, is_copy)
            };
            assert_eq!([with(false, false), with(true, false), with(false, true)], expected, "{outbox}");
        }
    }
}
