//! The clearing client of a journal: it amends the journal, settles its closed sessions and seals its frozen dates, during the faults.
//!
//! ```text
//! relaxed: every few seconds a part of the work, in any order --catch_up--> forgets what it did, and does all that is left --> relaxed
//! ```
//!
//! It is asked to catch up just before the city is lost, so that the takeover loses some of that work, and afterwards, to repeat it. It also
//! sends what must be refused: a settlement or a seal once more under another key, a settlement that moves too much, a seal with another hash.
//! And it sends rings of payments with net limits, each of which is beyond any limit of the workload. The workload freezes accounts and moves
//! limits at random, so it waives each doubt that it meets. In a cluster that is raised later, it decides the questions of the conversion.
//!
//! Invariants: every append is in the history, where the checker judges it; the client draws from a generator of its own, and its receipts do
//! not count as the progress that liveness demands.

mod entries;
mod tally;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use tercet_ledger::conversion::Choice;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{self, Entry};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

pub(super) use self::entries::seal as seal_entry;
use self::entries::{ADDED_CURRENCY, Accounts, SETTLEMENT_ACCOUNT};
pub(super) use self::tally::Tally;
use super::client::SimLedger;
use super::node::mix;
use super::plan::Plan;
use crate::history::{Call, Class, NET_MARK, Outcome, Recorder};
use crate::workload::{self, Ledger as _};

/// The longest pause between two relaxed rounds.
const PAUSE_MAX_MS: u64 = 4_000;
/// The pause after a round has failed.
const RETRY: Duration = Duration::from_millis(100);
/// What each session of a backlog adds to the time for catching up. A leader at the remote site needs about 2 s for an assessment, and each
/// waiver costs another one.
const PER_SESSION: Duration = Duration::from_secs(15);
/// How often a relaxed round is tried.
const TRIES: u32 = 4;
/// Its number in the history, which no client of the workload has.
const CLIENT: u32 = 1_000;
/// The least amount of a payment in a ring, and how much more it may be. The workload's limits are up to 6,000,000,000.
const RING_AMOUNT: i64 = 20_000_000_000;
const RING_SPREAD: i64 = 4_000_000_000;

/// The client; see the module. Dropping it ends it.
pub(super) struct Clearing {
    shared: Arc<Shared>,
    _working: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    asked: Notify,
}

#[derive(Default)]
struct State {
    /// How often the client was asked to catch up, and the last of these requests that it has carried out.
    asked: u32,
    done: u32,
    /// Why its last round has failed.
    failure: Option<Refusal>,
    /// The sessions that it has prepared since it was last asked.
    backlog: BTreeSet<u32>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clearing {
    /// Starts the client.
    pub(super) fn start(
        ledger: SimLedger,
        journal: &str,
        recorder: &Recorder,
        plan: &Plan,
        seed: u64,
    ) -> Self {
        let mut random = SmallRng::seed_from_u64(seed ^ 0x0063_6c65_6172);
        let currency_at = Instant::now() + Duration::from_millis(random.random_range(0..=plan.faulty_ms));
        let client = Client {
            ledger,
            journal: journal.to_owned(),
            recorder: recorder.clone(),
            seed,
            geo_percent: plan.geo_percent,
            floors: if random.random() { Choice::ZeroFloors } else { Choice::KeepUnlimited },
            currency_at,
            random,
            settled: BTreeSet::new(),
            keys_made: 0,
            shared: Arc::default(),
        };
        let (shared, mut working) = (client.shared.clone(), JoinSet::new());
        working.spawn(client.run());
        Self { shared, _working: working }
    }

    /// Asks it to look at the whole journal again, and to settle and seal all that it can, at once.
    pub(super) fn catch_up(&self) {
        self.shared.state().asked += 1;
        self.shared.state().backlog.clear();
        self.shared.asked.notify_one();
    }

    /// Waits until it has caught up, and ends it. It has `patience`, and [`PER_SESSION`] for each session that it prepares meanwhile.
    ///
    /// # Errors
    /// What keeps it from that when the time is up.
    pub(super) async fn finish(self, patience: Duration) -> Result<(), String> {
        let begun = Instant::now();
        loop {
            {
                let state = self.shared.state();
                if state.done == state.asked {
                    return Ok(());
                }
                let patience = patience + state.backlog.iter().map(|_| PER_SESSION).sum::<Duration>();
                if begun.elapsed() > patience {
                    let why = &state.failure;
                    return Err(format!(
                        "clearing: in {patience:?} after healing not all is settled and sealed: {why:?}"
                    ));
                }
            }
            sleep(RETRY).await;
        }
    }
}

/// How much of the work a round does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pace {
    /// It leaves some sessions, and the newest frozen date, for later.
    Relaxed,
    /// It does everything, and closes the late session first.
    CatchingUp,
}

struct Client {
    ledger: SimLedger,
    journal: String,
    recorder: Recorder,
    random: SmallRng,
    seed: u64,
    /// How many of 100 PREPARED stages and seals ask for class `geo`. A takeover can lose the others.
    geo_percent: u32,
    /// What becomes of the accounts without a floor if the journal is converted.
    floors: Choice,
    /// When a currency is added.
    currency_at: Instant,
    /// The sessions that it has seen settled.
    settled: BTreeSet<u32>,
    keys_made: u64,
    shared: Arc<Shared>,
}

fn unexpected(why: impl Into<String>) -> Refusal {
    Refusal::new(Reason::Internal, "", why.into())
}

impl Client {
    async fn run(mut self) {
        let shared = self.shared.clone();
        let (mut begun, mut failures) = (0, 0);
        loop {
            let (asked, pace) = match &*shared.state() {
                State { asked, done, .. } if asked > done => (*asked, Pace::CatchingUp),
                State { asked, .. } => (*asked, Pace::Relaxed),
            };
            if std::mem::replace(&mut begun, asked) != asked {
                self.settled.clear();
            }
            let mut pause = Duration::from_millis(self.random.random_range(0..PAUSE_MAX_MS));
            match self.round(pace).await {
                Ok(()) => (shared.state().done, failures) = (asked, 0),
                Err(failure) => {
                    // The next node would begin to build the day file anew.
                    if failure.reason != Reason::DayNotReady {
                        self.ledger.move_on();
                    }
                    failures += 1;
                    if pace == Pace::CatchingUp || failures % TRIES != 0 {
                        pause = RETRY;
                    }
                    shared.state().failure = Some(failure);
                }
            }
            let _elapsed = timeout(pause, shared.asked.notified()).await;
        }
    }

    async fn round(&mut self, pace: Pace) -> Result<(), Refusal> {
        let request = v1::GetJournalRequest { name: self.journal.clone(), ..Default::default() };
        let journal = self.ledger.read(&request).await?;
        self.amend(&journal).await?;
        let accounts = self.accounts(&journal).await?;
        self.pay(&journal, &accounts).await?;
        self.net(&journal, &accounts).await?;
        // A late session has the number after the first one of the next date.
        let newest = self.positions(0).await?.0.number + 1;
        for number in (1..=newest).rev() {
            if !self.settled.contains(&number) && (pace == Pace::CatchingUp || self.random.random_ratio(1, 3))
            {
                self.clear_session(number, &journal, &accounts, pace).await?;
            }
        }
        self.seal(pace).await?;
        if pace == Pace::CatchingUp && journal.all_rules_from == 0 {
            return Err(unexpected("the cluster is raised, and the journal is not converted"));
        }
        Ok(())
    }

    async fn amend(&mut self, journal: &v1::Journal) -> Result<(), Refusal> {
        if journal.all_rules_from == 0 {
            for choice in [self.floors, Choice::KeepCity] {
                self.note(choice.key(1), "it is only a simulation").await?;
            }
        }
        if !has_added_currency(journal) && self.currency_at <= Instant::now() {
            self.append(vec![entries::add_currency()], None).await?;
        }
        Ok(())
    }

    /// Books a waiver or a decision, unless it is there.
    async fn note(&self, key: String, reason: &str) -> Result<(), Refusal> {
        let by = Some(v1::get_entry_request::By::Key(key.clone()));
        let request = v1::GetEntryRequest { journal: self.journal.clone(), by, ..Default::default() };
        match self.ledger.read(&request).await {
            Err(refusal) if refusal.reason == Reason::EntryNotFound => {}
            found => return found.map(drop),
        }
        let request = v1::GetJournalRequest { name: self.journal.clone(), ..Default::default() };
        let note = entries::note(key.clone(), &self.ledger.read(&request).await?.business_date, reason);
        let request =
            v1::AppendRequest { journal: self.journal.clone(), entries: vec![note], ..Default::default() };
        booked(key, self.send_once(&request, None).await?.0)
    }

    /// Reads the participants' accounts. Declares the SETTLEMENT account if that is missing, and lifts their floors in the added currency.
    async fn accounts(&mut self, journal: &v1::Journal) -> Result<Accounts, Refusal> {
        let request = v1::ListAccountsRequest { journal: self.journal.clone(), ..Default::default() };
        let listed = self.ledger.read(&request).await?.accounts;
        let rules: Vec<v1::AccountRule> = listed.into_iter().filter_map(|account| account.rule).collect();
        if rules.iter().all(|rule| rule.account != SETTLEMENT_ACCOUNT) {
            self.append(vec![entries::declare_settlement_account(&journal.business_date)], None).await?;
        }
        let positions = rules.into_iter().filter(|rule| rule.role() == Role::Position);
        let lacks_limit = |rule: &v1::AccountRule| {
            has_added_currency(journal) && rule.limits.iter().all(|limit| limit.currency != ADDED_CURRENCY)
        };
        // The first one keeps the floor 0.
        let lacking = Vec::from_iter(positions.clone().skip(1).filter(lacks_limit));
        let lifts = Vec::from_iter(
            lacking.into_iter().map(|rule| entries::lift_floor(rule.account, &journal.business_date)),
        );
        if !lifts.is_empty() {
            self.attempt_anew(lifts).await?;
        }
        Ok(positions.map(|rule| (rule.participant, rule.account)).collect())
    }

    /// Sometimes lets one participant pay another in the added currency.
    async fn pay(&mut self, journal: &v1::Journal, accounts: &Accounts) -> Result<(), Refusal> {
        let two = accounts.values().map(String::as_str).sample(&mut self.random, 2);
        if let (Ok(two), true) = (two.try_into(), has_added_currency(journal) && self.random.random()) {
            let amount = self.random.random_range(1..1_000);
            let payment = entries::payment(self.new_key(), &journal.business_date, two, amount);
            self.attempt(vec![payment], None).await?;
        }
        Ok(())
    }

    /// Lets the participants pay each other in a ring. After an unknown outcome, and sometimes after a receipt, it is sent again.
    async fn net(&mut self, journal: &v1::Journal, accounts: &Accounts) -> Result<(), Refusal> {
        let currency = journal.currencies.iter().choose(&mut self.random).filter(|_| accounts.len() > 1);
        let Some(currency) = currency else { return Ok(()) };
        let legs: Vec<(&str, i64)> = accounts
            .values()
            .map(|account| (account.as_str(), RING_AMOUNT + self.random.random_range(0..RING_SPREAD)))
            .collect();
        let entries = entries::ring(&self.new_key(), &journal.business_date, &currency.code, &legs);
        let request = v1::AppendRequest {
            journal: self.journal.clone(),
            entries,
            net_limits: true,
            ..Default::default()
        };
        let outcome = self.send(&request, None).await?;
        if matches!(outcome, Outcome::Unknown { .. }) || self.random.random_ratio(1, 4) {
            self.send(&request, None).await?;
        }
        Ok(())
    }

    async fn positions(&self, session: u32) -> Result<(v1::Session, Vec<v1::Position>), Refusal> {
        let request =
            v1::GetPositionsRequest { journal: self.journal.clone(), session, ..Default::default() };
        let answer = self.ledger.read(&request).await?;
        Ok((answer.session.ok_or_else(|| unexpected("the answer has no session"))?, answer.positions))
    }

    /// Settles a session if it is closed: in the journal's first currency, and in those that it has positions in.
    async fn clear_session(
        &mut self,
        number: u32,
        journal: &v1::Journal,
        accounts: &Accounts,
        pace: Pace,
    ) -> Result<(), Refusal> {
        let (mut session, mut positions) = match self.positions(number).await {
            Err(refusal) if refusal.reason == Reason::SessionNotFound => return Ok(()),
            answer => answer?,
        };
        if !session.closed {
            if session.round > 0 || pace == Pace::Relaxed {
                return Ok(());
            }
            self.append(vec![entries::close_late(number)], None).await?;
            self.seal(pace).await?;
            (session, positions) = self.positions(number).await?;
        }
        let stage =
            |code: &str| session.settlements.iter().find(|one| one.currency == code).map(|one| one.stage());
        let codes = positions
            .iter()
            .map(|one| &one.currency)
            .chain(journal.currencies.first().map(|first| &first.code));
        let unsettled: BTreeSet<&str> =
            codes.map(String::as_str).filter(|code| stage(code) != Some(Stage::Final)).collect();
        let unprepared = unsettled.iter().filter(|code| stage(code).is_none());
        let prepared: Vec<Entry> = unprepared.map(|code| entries::prepared(number, code)).collect();
        if !prepared.is_empty() {
            self.append(prepared, self.class(number.into())).await?;
            self.shared.state().backlog.insert(number);
        }
        let finals = unsettled.iter().map(|code| entries::finals(number, code, &positions, accounts));
        let finals: Option<Vec<Vec<Entry>>> = finals.collect();
        self.settle(
            finals.ok_or_else(|| unexpected(format!("{positions:?} cannot be settled on {accounts:?}")))?,
        )
        .await?;
        self.settled.insert(number);
        Ok(())
    }

    /// Appends the FINAL entries of each currency: in one request, or in one for each.
    async fn settle(&mut self, finals: Vec<Vec<Entry>>) -> Result<(), Refusal> {
        let is_apart = finals.is_empty() || self.random.random_ratio(1, 4);
        for request in if is_apart { finals } else { vec![finals.concat()] } {
            if self.random.random_ratio(1, 8)
                && let Some(at) = request.iter().position(|entry| !entry.postings.is_empty())
            {
                let mut too_much = request.clone();
                too_much.push(request[at].clone());
                self.attempt_anew(too_much).await?;
            }
            self.append(request.clone(), None).await?;
            if self.random.random_ratio(1, 4) {
                self.attempt_anew(request).await?;
            }
        }
        Ok(())
    }

    /// Seals the frozen dates, the oldest first.
    async fn seal(&mut self, pace: Pace) -> Result<(), Refusal> {
        let mut unsealed = Vec::new();
        // Without a date: the newest frozen one.
        let mut request = v1::GetDayRequest { journal: self.journal.clone(), ..Default::default() };
        loop {
            let day = match self.ledger.read_day(&request).await {
                Err(none)
                    if request.date.is_empty()
                        && matches!(none.reason, Reason::DayOpen | Reason::DayNotFound) =>
                {
                    break;
                }
                answer => answer?.day.ok_or_else(|| unexpected("the answer has no day"))?,
            };
            if day.seal_seq > 0 {
                break;
            }
            request.date.clone_from(&day.previous_date);
            unsealed.push(day);
            if request.date.is_empty() {
                break;
            }
        }
        for day in unsealed.iter().skip(usize::from(pace == Pace::Relaxed)).rev() {
            let seal = entries::seal(day);
            if self.random.random_ratio(1, 8) {
                let mut wrong = seal.clone();
                if let Some(Body::DaySeal(body)) = &mut wrong.body {
                    body.day_hash = day.entries_root.clone();
                }
                self.attempt_anew(vec![wrong]).await?;
            }
            self.append(vec![seal.clone()], self.class(day.cutoff_seq)).await?;
            if self.random.random_ratio(1, 3) {
                self.attempt_anew(vec![seal]).await?;
            }
        }
        Ok(())
    }

    /// The class of a PREPARED stage or a seal, which is the same whenever that is repeated.
    fn class(&self, number: u64) -> Option<Class> {
        (mix(self.seed, number, 0) % 100 < self.geo_percent.into()).then_some(Class::Geo)
    }

    fn new_key(&mut self) -> String {
        self.keys_made += 1;
        format!("clearing-{}", self.keys_made)
    }

    /// Sends entries under new keys. The checker judges what becomes of them.
    async fn attempt_anew(&mut self, mut entries: Vec<Entry>) -> Result<Outcome, Refusal> {
        entries.iter_mut().for_each(|entry| entry.key = self.new_key());
        self.attempt(entries, None).await
    }

    /// Sends entries that must be booked for the round to go on.
    async fn append(&self, entries: Vec<Entry>, class: Option<Class>) -> Result<(), Refusal> {
        let key = entries.first().map(|entry| entry.key.clone()).unwrap_or_default();
        booked(key, self.attempt(entries, class).await?)
    }

    /// Sends entries, whatever becomes of them.
    async fn attempt(&self, entries: Vec<Entry>, class: Option<Class>) -> Result<Outcome, Refusal> {
        let mut request = v1::AppendRequest { journal: self.journal.clone(), entries, ..Default::default() };
        if class == Some(Class::Geo) {
            request.set_durability_class(v1::DurabilityClass::Geo);
        }
        self.send(&request, class).await
    }

    /// Sends a request, and again after it has waived each doubt that stops it.
    async fn send(&self, request: &v1::AppendRequest, class: Option<Class>) -> Result<Outcome, Refusal> {
        let mut waived = BTreeSet::new();
        loop {
            let (outcome, refusal) = self.send_once(request, class).await?;
            let named = |name| refusal.as_ref()?.metadata.get(name).cloned();
            let Some(key) = named("whole_recovery_key").or_else(|| named("waiver_key")) else {
                return Ok(outcome);
            };
            if !waived.insert(key.clone()) {
                return Err(unexpected(format!("{key} is booked, and waives nothing: {outcome:?}")));
            }
            self.note(key, "the workload is random").await?;
        }
    }

    /// One operation of the history.
    async fn send_once(
        &self,
        request: &v1::AppendRequest,
        class: Option<Class>,
    ) -> Result<(Outcome, Option<Refusal>), Refusal> {
        let entries = request.entries.iter().map(workload::sent).collect::<Result<_, _>>()?;
        let via = self.ledger.via() + if request.net_limits { NET_MARK } else { "" };
        let op = self.recorder.invoke(CLIENT, &via, Call::Append { entries, class, records: false });
        let (outcome, refusal) = self.ledger.append_in_full(request).await;
        self.recorder.returned(op, outcome.clone());
        Ok((outcome, refusal))
    }
}

/// Demands a receipt for the request that begins with this key.
fn booked(key: String, outcome: Outcome) -> Result<(), Refusal> {
    match outcome {
        Outcome::Appended { .. } => Ok(()),
        Outcome::Refused { reason, message } => {
            Err(Refusal::new(Reason::parse(&reason).unwrap_or(Reason::Internal), key, message))
        }
        other => Err(Refusal::new(Reason::OutcomeUnknown, key, format!("{other:?}"))),
    }
}

fn has_added_currency(journal: &v1::Journal) -> bool {
    journal.currencies.iter().any(|currency| currency.code == ADDED_CURRENCY)
}
