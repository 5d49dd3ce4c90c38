//! Gives the journals of earlier releases every rule. Each group's leader does that unasked, so it also happens after a restore, and after a
//! takeover that has lost the amendment.
//!
//! Invariants: no journal is converted before a person has decided whatever could stop its true payments, or before its recent entries have
//! their claims.

mod older;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tercet_ledger::access::Act;
use tercet_ledger::conversion::habits::{self, Example};
use tercet_ledger::conversion::{self, Choice, Question};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::tls::Who;
use tercet_proto::v1;

use super::Replica;
use crate::blocking::wait_for;
use crate::ledger::{Adoption, AdoptionBatch, Command, Outcome, PreparedCommand};
use crate::raft::group::Group;
use crate::raft::proposer::Proposed;

const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// How long one amendment holds up the others while it waits for the remote site.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Never completes.
pub(super) async fn run(replica: Arc<Replica>, group: u32) {
    let mut habits = HashMap::new();
    loop {
        tokio::time::sleep(ROUND_PAUSE).await;
        let Ok(group) = replica.group(group) else { continue };
        if !group.is_leader() || replica.ensure_level(conversion::LEVEL, "").is_err() {
            continue;
        }
        for journal in unconverted(&group) {
            if let Err(refusal) =
                convert(&replica, &group, &journal, habits.entry(journal.clone()).or_default()).await
            {
                // The group's status counts the journal meanwhile.
                tracing::debug!(journal = &*journal, %refusal, "the journal cannot be converted now");
            }
        }
    }
}

fn unconverted(group: &Group) -> Vec<Arc<str>> {
    let ledger = group.state().ledger();
    ledger.journals(None).filter(|journal| journal.awaits_conversion()).map(|it| it.name().clone()).collect()
}

/// The choices for a journal. None: it needs no conversion. `habit` is asked only if nothing else raises the question of the rules.
fn choices_for(
    group: &Group,
    name: &str,
    habit: impl FnOnce() -> Result<Option<Example>, Refusal>,
) -> Result<Option<Vec<Choice>>, Refusal> {
    let decisions = |has_habits| {
        let ledger = group.state().ledger();
        let journal = ledger.journal(name).filter(|it| it.awaits_conversion());
        journal.map(|journal| ledger.decisions(journal, has_habits)).transpose()
    };
    let (Some(mut decided), mut shown) = (decisions(false)?, String::new()) else { return Ok(None) };
    if decided.is_ok()
        && decisions(true)?.is_some_and(|it| it.is_err())
        && let Some((_, [first, second])) = habit()?
    {
        decided = Err(Question::Rules);
        shown = format!(", which would refuse seq {second} after seq {first}");
    }
    decided.map(Some).map_err(|question| {
        let what = match question {
            Question::Rules => "whether it may get the rules that it lacks",
            Question::Floors => "its accounts without a floor",
            Question::Class => "whether it keeps class city",
        };
        let why =
            format!("journal {name:?} cannot be converted until somebody has decided about {what}{shown}");
        Refusal::new(Reason::LevelRefused, "level", why)
            .because(Cause::ConversionUndecided)
            .with("journal", name)
    })
}

/// Returns once the recent entries of a journal have their claims. It goes on where an earlier call or leader has stopped.
pub async fn adopt_entries(replica: &Replica, group: &Arc<Group>, name: &str) -> Result<(), Refusal> {
    let table = replica.access_table();
    let is_writer = |author: &str| {
        table.as_ref().zip(author.parse::<Who>().ok()).is_some_and(|(table, who)| {
            table.allows_in(&who, Act::Append, name) && !table.allows_in(&who, Act::Clear, name)
        })
    };
    let mut first_recent = None;
    loop {
        let Some(adoption) =
            group.state().ledger().journal(name).filter(|it| it.awaits_conversion()).map(|it| it.adoption())
        else {
            return Ok(());
        };
        let batch = match adoption {
            // It only fixes the seq up to which entries are sent.
            None => AdoptionBatch { journal: name.to_owned(), after: 0, through: 0, entries: Vec::new() },
            Some(Adoption { through, until }) if through >= until => return Ok(()),
            Some(Adoption { through, until }) => wait_for(|| {
                let first = match first_recent {
                    Some(known) => known,
                    None => *first_recent.insert(group.state().ledger().first_recent_seq(name, until)?),
                };
                older::batch(group, name, through, [first, until], &is_writer)
            })?,
        };
        let command = Command::AdoptEntries(Box::new(batch));
        group.ensure_appendable(&PreparedCommand::new(&command)?)?;
        group.carry_out(&command).await?;
    }
}

/// `habit` keeps what the journal's entries have shown.
async fn convert(
    replica: &Replica,
    group: &Arc<Group>,
    name: &str,
    habit: &mut Option<Example>,
) -> Result<(), Refusal> {
    // A new leader may not have applied the last decision yet.
    if group.state().ledger().applied().is_none_or(|(term, _)| term < group.term()) {
        return Ok(());
    }
    let has_begun = group.state().ledger().journal(name).is_some_and(|it| it.adoption().is_some());
    let look = || {
        if habit.is_none() && !has_begun {
            *habit = older::habits(group, name)?.first().copied();
        }
        Ok(*habit)
    };
    if wait_for(|| choices_for(group, name, look))?.is_none() {
        return Ok(());
    }
    adopt_entries(replica, group, name).await?;
    // A decision may have been replaced meanwhile.
    let Some(choices) = wait_for(|| choices_for(group, name, || Ok(None)))? else { return Ok(()) };
    // Nobody has been asked, and the accounts about which somebody would be may still be among the lost entries.
    if choices.is_empty() && may_be_salvaged(group, name) && replica.is_recovery_open() {
        return Ok(());
    }
    let amendment = conversion::amendment(&choices);
    let (key, date) = wait_for(|| free_key_and_date(group, name))?;
    let command = Arc::new(replica.amendment(name, key, date, amendment)?);
    group.ensure_appendable(&command)?;
    match tokio::time::timeout(PLACEMENT_TIMEOUT, group.propose(command)).await {
        Ok(Proposed::Done { outcome: Outcome::Refused(refusal), .. } | Proposed::Refused(refusal)) => {
            Err(refusal)
        }
        Ok(Proposed::Done { .. }) => {
            replica.event(group.id(), "level", format!("journal {name} is converted, and has every rule"));
            Ok(())
        }
        Ok(Proposed::NotLeader(_) | Proposed::Unknown(_)) | Err(_) => Ok(()),
    }
}

/// Whether a journal was created after the last takeover or restore, as salvage creates one.
fn may_be_salvaged(group: &Group, name: &str) -> bool {
    let ledger = group.state().ledger();
    let disaster = ledger.epochs().map(|epoch| epoch.index).chain(ledger.reborn_at()).max();
    disaster.zip(ledger.journal(name)).is_some_and(|(index, journal)| journal.created_index() > index)
}

fn free_key_and_date(group: &Group, name: &str) -> Result<(String, String), Refusal> {
    let ledger = group.state().ledger();
    let mut attempt = 1;
    while ledger.locate_key(name, &conversion::amendment_key(attempt))?.is_some() {
        attempt += 1;
    }
    let date = ledger.journal(name).map(|journal| journal.business_date().to_string());
    Ok((conversion::amendment_key(attempt), date.unwrap_or_default()))
}

impl Replica {
    /// An amendment that has this node as its author, like a time-out.
    pub fn amendment(
        &self,
        journal: &str,
        key: String,
        business_date: String,
        amendment: v1::Amendment,
    ) -> Result<PreparedCommand, Refusal> {
        let durability_class = amendment.default_class;
        let entry = v1::Entry {
            key,
            kind: v1::entry::Kind::Amendment.into(),
            business_date,
            body: Some(v1::entry::Body::Amendment(Box::new(amendment))),
            ..Default::default()
        };
        let request = v1::AppendRequest {
            journal: journal.to_owned(),
            entries: vec![entry],
            durability_class,
            ..Default::default()
        };
        PreparedCommand::append_by(&request, &Who::Node(self.id()).to_string())
    }

    /// Checks that every journal that this node knows can be converted. The caller waits, so once it has looked for habits in very many
    /// entries, it leaves those of further journals to their leaders.
    ///
    /// # Errors
    /// LEVEL_REFUSED for the first journal that needs a decision; RECOVERING while a group does not run here.
    pub fn ensure_conversions_decided(&self) -> Result<(), Refusal> {
        let mut looked_at = 0;
        for group in 0..self.groups.count() {
            let group = self.group(group)?;
            for journal in unconverted(&group) {
                let look = || {
                    if looked_at >= habits::ENTRIES_MAX {
                        return Ok(None);
                    }
                    looked_at += group.state().ledger().journal(&journal).map_or(0, |it| it.head().seq);
                    Ok(older::habits(&group, &journal)?.first().copied())
                };
                wait_for(|| choices_for(&group, &journal, look))?;
            }
        }
        Ok(())
    }
}
