//! `tercet-chaos walk`: a seeded random walk of hundreds of payments through the ledger, import, delivery and settlement.
//!
//! | module | purpose |
//! |---|---|
//! | `banks`, `returns` | what banks send: new and recurring payments, repetitions, covers and returns |
//! | `channels` | their inboxes and programs |
//! | `operator` | the timer, confirmations, changes of accounts, delivery and settlement |
//! | `oracle` | judges by what the banks meant and what they were told |
//!
//! Invariants: the seed decides everything; a walk goes on after a violation, and reports the first of each kind; no date ends while a
//! true payment waits; only `run` knows that the journal is in memory.

mod banks;
mod channels;
mod operator;
mod oracle;
mod returns;

use std::path::Path;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tercet_clearing::Context;

use self::banks::Habits;
use self::channels::{File, Hold};
use self::oracle::Oracle;
use super::memory::Memory;
use super::trace::{DAY_S, Trace};
use super::{Outcome, Tallied, simulate};

const JOURNAL: &str = "walk";
/// The dates with payments.
const BUSY_DATES: usize = 4;
/// The steps of such a date.
const STEPS: usize = 40;
/// More dates than a search covers by default.
const QUIET_DATES: usize = 35;

/// Why the walk cannot go on.
type Step<T = ()> = Result<T, String>;

fn failed<E: std::fmt::Display>(work: &str) -> impl Fn(E) -> String {
    move |error| format!("blocked: {work} fails: {error}")
}

/// The business date with this number, from 0 to 85.
fn date_of(day: usize) -> String {
    let (month, day) = match day + 5 {
        day @ ..=31 => (1, day),
        day @ ..=59 => (2, day - 31),
        day => (3, day - 59),
    };
    format!("2026-{month:02}-{day:02}")
}

#[derive(Debug, Clone, Copy)]
enum Action {
    Pay,
    Recur,
    Repeat,
    Cover,
    PassOn,
    ResolveHold,
    MarkRowsPaid,
    Forge,
    Return,
    ReturnGroup,
    Reverse,
    Timer,
    ImportFromAnySender,
    Deliver,
    ChangeCap,
    ChangeAlias,
    ChangeFeeAccount,
}

/// With their weights.
const ACTIONS: [(Action, usize); 17] = [
    (Action::Pay, 20),
    (Action::Recur, 16),
    (Action::Repeat, 22),
    (Action::Cover, 4),
    (Action::PassOn, 2),
    (Action::ResolveHold, 3),
    (Action::MarkRowsPaid, 2),
    (Action::Forge, 2),
    (Action::Return, 14),
    (Action::ReturnGroup, 3),
    (Action::Reverse, 2),
    (Action::Timer, 2),
    (Action::ImportFromAnySender, 1),
    (Action::Deliver, 6),
    (Action::ChangeCap, 4),
    (Action::ChangeAlias, 1),
    (Action::ChangeFeeAccount, 2),
];

/// The banks and their clearing house.
struct Walk<'a> {
    context: Context<'a>,
    trace: &'a Trace,
    folder: &'a Path,
    rng: SmallRng,
    oracle: Oracle,
    /// The number of the open date.
    day: usize,
    /// Makes ids, keys and names unique.
    serial: usize,
    habits: Vec<Habits>,
    inbox: Vec<File>,
    holds: Vec<Hold>,
    /// The account to which programs book their fees, and its participant.
    fee_account: (String, &'static str),
    /// The banks whose own accounts are marked as collecting fees.
    marked: Vec<&'static str>,
    has_delivered: bool,
}

impl Walk<'_> {
    fn below(&mut self, bound: usize) -> usize {
        self.rng.random_range(0..bound)
    }

    fn one_in(&mut self, chances: usize) -> bool {
        self.below(chances) == 0
    }

    fn choose<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items = Vec::from_iter(items);
        (!items.is_empty()).then(|| items.swap_remove(self.below(items.len())))
    }

    fn next_number(&mut self) -> usize {
        self.serial += 1;
        self.serial
    }

    fn today(&self) -> String {
        date_of(self.day)
    }

    /// `night` sets the clocks forward by a day.
    async fn play(&mut self, night: &dyn Fn()) -> Step {
        self.open().await?;
        let quiet_after = self.below(4 * BUSY_DATES);
        for date in 0..BUSY_DATES {
            for _ in 0..STEPS {
                let weighted = ACTIONS.iter().flat_map(|(action, weight)| vec![*action; *weight]);
                let action = self.choose(weighted).unwrap_or(Action::Pay);
                self.trace.event(format_args!("{} {action:?}", self.today()));
                Box::pin(self.act(action)).await?;
            }
            Box::pin(self.end_date(night)).await?;
            for _ in (0..QUIET_DATES).filter(|_| date == quiet_after) {
                self.cut_off(night).await?;
            }
        }
        Box::pin(self.run_timer()).await?;
        Box::pin(self.deliver()).await
    }

    async fn act(&mut self, action: Action) -> Step {
        match action {
            Action::Pay => self.pay().await,
            Action::Recur => self.recur().await,
            Action::Repeat => self.repeat().await,
            Action::Cover => self.pay_with_cover().await,
            Action::PassOn => self.pass_on().await,
            Action::ResolveHold => self.resolve_hold().await,
            Action::MarkRowsPaid => self.mark_rows_paid(),
            Action::Forge => self.forge().await,
            Action::Return => self.give_back().await,
            Action::ReturnGroup => self.give_back_message().await,
            Action::Reverse => self.reverse().await,
            Action::Timer => self.run_timer().await,
            Action::ImportFromAnySender => self.import_from_any_sender().await,
            Action::Deliver => self.deliver().await,
            Action::ChangeCap => self.change_cap().await,
            Action::ChangeAlias => self.change_alias().await,
            Action::ChangeFeeAccount => self.change_fee_account().await,
        }
    }
}

/// Runs the walk of a seed.
pub(super) fn run(seed: u64, trace_file: Option<&Path>) -> anyhow::Result<Tallied> {
    // Delivery syncs its files, which costs nothing in memory.
    let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
    simulate(trace_file, async |trace| {
        let (memory, mut rng) = (Memory::new(), SmallRng::seed_from_u64(seed));
        let mut walk = Walk {
            context: Context { journals: &memory, host: &memory },
            trace,
            folder: folder.path(),
            habits: Habits::draw_all(&mut rng),
            rng,
            oracle: Oracle::default(),
            day: 0,
            serial: 0,
            inbox: Vec::new(),
            holds: Vec::new(),
            fee_account: Default::default(),
            marked: Vec::new(),
            has_delivered: false,
        };
        let ended = Box::pin(walk.play(&|| memory.skip(DAY_S))).await;
        let (mut violations, seen) = walk.oracle.finish();
        violations.extend(ended.err());
        let outcome =
            Outcome { seed, trace: trace.hash(), events: trace.events(), violations, ..Outcome::default() };
        Ok(Tallied { seen, ..outcome.into() })
    })
}
