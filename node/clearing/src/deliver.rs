//! Writes each bank's incoming payments and returns, and what is settled, as numbered files.
//!
//! Invariants: a bank gets each booked entry once, whenever a run is killed and whether or not it takes its files away; while the journal
//! keeps the progress, a file has the same bytes in every outbox; nothing is delivered after a fork until the banks are told what is void;
//! no bank gets a file while a recovery is open, unless that is waived.
//!
//! | module | purpose |
//! |---|---|
//! | `order` | what a run is told |
//! | `gather`, `targets` | read entries, and the payments that reversals undo |
//! | `declared`, `sort` | decide who is told what |
//! | `batch`, `progress` | the files of a run of entries, and their numbers |
//! | `plan`, `plans` | what the journal records of each batch |
//! | `outbox`, `folder`, `publish` | keep files until they are in the banks' folders |
//! | `join`, `follow`, `fork` | bring an outbox into step with the journal |
//! | `run` | delivers what is new |

mod batch;
mod declared;
mod folder;
mod follow;
mod fork;
mod gather;
mod join;
mod order;
mod outbox;
mod plan;
mod plans;
mod progress;
mod publish;
mod run;
mod sort;
mod targets;

use tercet_ledger::doubts::delivery_during;
use tercet_proto::text::quote;
use tercet_proto::v1;

pub use self::batch::Counts;
use self::batch::Sender;
use self::declared::banks;
use self::folder::Folder;
pub use self::order::Order;
use self::outbox::Outbox as _;
pub use self::plan::delivers_entries;
use self::plan::{MAX_NUMBER, Terms};
use self::plans::Plans;
use self::run::Run;
use self::sort::Sorter;
use crate::Notice;
use crate::context::Context;
use crate::failure::{Failure, FailureKind};
use crate::house::house_name;
use crate::import::sources::Sources;
use crate::text::counted;

/// How often a run begins again because another one has recorded a batch first.
const MAX_ROUNDS: usize = 20;

/// What a run has delivered.
#[derive(Debug)]
pub struct Delivered {
    pub counts: Counts,
    pub files: u64,
    pub last_seq: u64,
    /// The number of entries behind `last_seq`.
    pub waiting: u64,
    /// Whether the journal keeps the progress.
    pub is_recorded: bool,
    /// Why the run has stopped early.
    pub ended: Result<(), Failure>,
}

/// The journal's plans. None: the run makes a copy, whose progress only its folder keeps.
fn plans<'a>(
    context: Context<'a>,
    order: &Order,
    journal: &'a v1::Journal,
) -> Result<Option<Plans<'a>>, Failure> {
    if order.is_local {
        return Ok(None);
    }
    let facts = journal.delivery.clone().filter(|facts| facts.may_record).ok_or_else(|| {
        let why = format!(
            "a delivery must record its progress in the journal {}, which needs the role deliverer. For a copy that no bank collects, give --local and another folder",
            journal.name
        );
        Failure::new(FailureKind::Refused, why)
    })?;
    Ok(Some(Plans { client: context.journals, journal, facts, is_city: order.includes_city }))
}

fn check_banks(order: &Order, accounts: &[v1::Account]) -> Result<(), Failure> {
    let banks = banks(accounts);
    if banks.is_empty() {
        return Err(Failure::input(format!(
            "{} has no POSITION account, and so no bank to deliver to",
            order.journal
        )));
    }
    match order.last_files.iter().find(|(bank, last)| !banks.contains(bank.as_str()) || **last >= MAX_NUMBER)
    {
        Some((bank, last)) if *last >= MAX_NUMBER => {
            Err(Failure::input(format!("--last-file: {} can have no file {last}", quote(bank))))
        }
        Some((bank, _)) => Err(Failure::input(format!(
            "--last-file: {} is no participant with a POSITION account",
            quote(bank)
        ))),
        None => Ok(()),
    }
}

impl Run<'_> {
    /// The outer failure is one before which nothing new can have been delivered.
    async fn rounds(&mut self) -> Result<Result<(), Failure>, Failure> {
        for _ in 0..MAX_ROUNDS {
            let is_done = match Box::pin(self.join()).await {
                Ok(true) => Box::pin(self.deliver_new()).await,
                Err(failure) if failure.kind != FailureKind::InPart => return Err(failure),
                not_joined => not_joined,
            };
            if !matches!(is_done, Ok(false)) {
                return Ok(is_done.map(drop));
            }
        }
        Ok(Err(Failure::new(
            FailureKind::InPart,
            "another deliverer has come first with every batch; the next run goes on",
        )))
    }

    /// Tells the journal that a new outbox need not write these files again.
    async fn record_offered(&self) -> Result<(), Failure> {
        let (Some(plans), Some(latest)) = (self.plans, &self.latest) else { return Ok(()) };
        if *self.outbox()?.progress() == latest.plan.after
            && let Err(error) = plans.record_offered(latest).await
        {
            self.context.host.notify(
                Notice::NotSummarised,
                &format!(
                    "a new outbox would write the last files again, because this is not recorded: {error}"
                ),
            );
        }
        Ok(())
    }
}

/// Delivers what is new. A failure in the middle is part of the result, because what lies before it is delivered.
pub async fn deliver(context: Context<'_>, order: &Order) -> Result<Delivered, Failure> {
    let Context { journals: client, host } = context;
    let journal = client.journal_to_deliver(&order.journal).await?;
    if !order.is_local {
        order.overrides.weigh_recovery(client, &journal, delivery_during).await?;
    }
    let accounts = client.accounts(&order.journal).await?;
    let folder = Folder::open(&order.out, &journal, order.lock_timeout).await?;
    check_banks(order, &accounts)?;
    let originals = (&order.originals[..], order.table.clone());
    let sources = Sources::new(host, originals, (&journal, &accounts), (&order.out, folder.scratch()))?;
    let plans = plans(context, order, &journal)?;
    if order.is_local && folder.progress().is_untouched() {
        folder.note_copy()?;
    }
    let mut run = Run {
        context,
        order,
        journal: &journal,
        accounts: &accounts,
        terms: Terms {
            sender: Sender { house: house_name(&accounts).to_owned(), envelope: order.envelope },
            declared_through: accounts.iter().map(|account| account.declared_seq).max().unwrap_or(0),
            has_originals: !order.originals.is_empty(),
            without_originals: order.without_originals,
            has_payment_rules: true,
        },
        sorter: Sorter::new(sources),
        last_seq: folder.progress().seq,
        outbox: Some(Box::new(folder)),
        plans: plans.as_ref(),
        latest: None,
        counts: Counts::default(),
    };
    let mut ended = Box::pin(run.rounds()).await?;
    let (files, mut offered) = run.outbox()?.outcome();
    if offered.is_ok() {
        run.record_offered().await?;
    }
    let (counts, last_seq) = (run.counts, run.last_seq);
    for (count, notice, what) in [
        (
            counts.without_details,
            Notice::DeliveredAsAsked,
            "had no original or credited several banks, and went out as rows without customers",
        ),
        (counts.as_rows, Notice::DeliveredForm, "fitted no message, and went out as rows"),
        (counts.without_bank, Notice::NoBank, "credited no POSITION account, and went to no bank"),
    ] {
        if count > 0 {
            host.notify(
                notice,
                &format!("{} {what}", counted(count, "payment or return", "payments or returns")),
            );
        }
    }
    let waiting = if ended.is_ok() { run.waiting().await? } else { run.head().saturating_sub(last_seq) };
    if waiting > 0 && ended.is_ok() {
        let why = format!(
            "{} not in every site yet; if a site is lost, --class city delivers what another takeover may give up",
            counted(waiting, "entry is", "entries are")
        );
        ended = Err(Failure::new(FailureKind::InPart, why));
    }
    if let (Err(first), Err(second)) = (&mut offered, &ended) {
        first.message = format!("{}\n{second}", first.message);
    }
    Ok(Delivered {
        counts,
        files,
        last_seq,
        waiting,
        is_recorded: plans.is_some(),
        ended: offered.and(ended),
    })
}
