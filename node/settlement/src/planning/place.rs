//! Books a step on condition of what it has read, and plans it again if that has changed.
//!
//! Invariant: steps that run at the same time have the effect that they would have one after the other.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use tercet_ledger::doubts::without_remote_site;
use tercet_proto::limits::MAX_CONDITIONS;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::condition::{AccountUnchanged, BalanceAtLeast, Kind, SettlementAt};
use tercet_proto::v1::settlement::Stage;

use super::books::{Books, balance_of};
use super::claims::{claim_account, note};
use super::exposure::Exposure;
use super::findings::accept;
use super::load::SKIPPED;
use super::record::{Record, Step};
use crate::context::{Context, Host, Journals, Progress, Work};
use crate::failure::{Failure, FailureKind};
use crate::geo::{Reach, WITHOUT_REMOTE_SITE, append_all_geo};
use crate::overrides::{Doubt, Finding};
use crate::records::settlement_key;
use crate::{Notice, once};

/// Maximum number of times that a step is planned.
const ATTEMPTS: usize = 20;

/// What a step has read.
#[derive(Debug, Default)]
pub struct Conditions(Vec<Kind>);

impl Conditions {
    pub fn stage(&mut self, books: &Books<'_>, currency: &str, stage: Stage) {
        self.0.push(Kind::SettlementAt(SettlementAt {
            session: books.session.number,
            currency: currency.to_owned(),
            stage: stage.into(),
        }));
    }

    /// No step has been added to the record.
    pub fn no_new_step(&mut self, books: &Books<'_>, currency: &str, record: &Record) {
        self.0.push(Kind::KeyUnused(books.subject(currency).key(&record.next_step())));
    }

    pub fn at_least(&mut self, account: &str, currency: &str, amount: i64) {
        self.0.push(Kind::BalanceAtLeast(BalanceAtLeast {
            account: account.to_owned(),
            currency: currency.to_owned(),
            amount,
        }));
    }

    /// These banks have neither defaulted nor repaid, in any session or currency. Add it last, because it may fill the request.
    pub fn same_debts<'a>(
        &mut self,
        books: &Books<'_>,
        exposure: &Exposure,
        banks: impl Iterator<Item = &'a str>,
    ) {
        let accounts = banks.collect::<BTreeSet<_>>().into_iter().map(claim_account);
        let (declared, others): (Vec<_>, Vec<_>) =
            accounts.partition(|account| books.internal.contains_key(account));
        let needed = (declared.len() + others.len()) * books.journal.currencies.len();
        if self.0.len() + needed > MAX_CONDITIONS {
            // Only a step of some record begins a debt. So these say more than is needed, but their number does not grow with the banks.
            self.0.extend(exposure.next_steps.iter().cloned().map(Kind::KeyUnused));
            self.same_claims(books, &declared);
            self.no_other_steps(exposure);
            return;
        }
        self.same_claims(books, &declared);
        // Where accounts need no declaration, a writer can post to a claim that no cover has declared, and must not block a step by that.
        if books.journal.accounts() == v1::AccountsRule::Declared {
            self.same_claims(books, &others);
        }
    }

    fn same_claims(&mut self, books: &Books<'_>, accounts: &[String]) {
        for account in accounts {
            for v1::Currency { code, .. } in &books.journal.currencies {
                let row = books.internal.get(account).and_then(|claim| balance_of(claim, code));
                let (debits, credits) =
                    row.map(|row| (row.debits.clone(), row.credits.clone())).unwrap_or_default();
                self.0.push(Kind::AccountUnchanged(AccountUnchanged {
                    account: account.clone(),
                    currency: code.clone(),
                    debits,
                    credits,
                }));
            }
        }
    }

    /// No settled session has been retracted, and no unprepared one has got a step.
    fn no_other_steps(&mut self, exposure: &Exposure) {
        let first_step = Record::default().next_step();
        for (session, currency, stage) in exposure.others.iter().take(MAX_CONDITIONS) {
            self.0.push(if *stage == Stage::Final {
                let currency = currency.clone();
                Kind::SettlementAt(SettlementAt { session: *session, currency, stage: Stage::Final.into() })
            } else {
                Kind::KeyUnused(settlement_key(*session, currency, &first_step))
            });
        }
    }

    /// If they are too many, those about the oldest sessions are left out.
    pub fn into_proto(self) -> Vec<v1::Condition> {
        self.0.into_iter().take(MAX_CONDITIONS).map(|kind| v1::Condition { kind: Some(kind) }).collect()
    }
}

/// Whether a step may go on without the remote site.
pub async fn may_stay_in_city(books: &Books<'_>, step: &str) -> Result<bool, Failure> {
    Ok(books.overrides.may_stay_in_city(books.writer()?, &books.journal, step.to_owned()).await?)
}

/// Goes on with a step that is not at the remote site, if an operator has accepted that. `is_booked`: this run may have booked it.
pub async fn accept_city_only(
    books: &Books<'_>,
    step: String,
    message: String,
    is_booked: bool,
) -> Result<(), Failure> {
    if books.journal.has_emergency_policy {
        books.host.notify(Notice::SiteLost, &message);
        return Ok(());
    }
    accept(books, &[Finding { message, ..without_remote_site(step) }]).await.map_err(|failure| {
        if !is_booked {
            return failure;
        }
        let why = format!(
            "{}; no instruction is written: repeat the command when that site is back; {WITHOUT_REMOTE_SITE}",
            failure.message
        );
        Failure::new(FailureKind::InPart, why)
    })
}

/// Appends the request of a step as class geo: files go out for it, so no takeover may lose it.
async fn place(
    books: &Books<'_>,
    entries: &[v1::Entry],
    conditions: &[v1::Condition],
) -> Result<(), Failure> {
    let step = entries.last().map_or("", |entry| &entry.key);
    let anyway = may_stay_in_city(books, step).await?;
    let (receipt, reach) =
        append_all_geo(books.writer()?, &books.journal.name, (entries, conditions), anyway).await?;
    match reach {
        Reach::EverySite => {}
        Reach::Alone => books
            .host
            .notify(Notice::OneSite, &format!("after the takeover, seq {} is in one site only", receipt.seq)),
        Reach::CityOnly => {
            let message = format!(
                "seq {} is booked, but not at the remote site, so a takeover could lose it",
                receipt.seq
            );
            accept_city_only(books, step.to_owned(), message, true).await?;
        }
    }
    Ok(())
}

/// Sends the last entry of a step again, because only a receipt shows where it is placed.
pub async fn confirm(books: &Books<'_>, step: &Step) -> Result<(), Failure> {
    place(books, step.stored.entry.as_slice(), &[]).await
}

/// Appends the next step of a record. If another entry has one of its keys, the step's number is given up for the next attempt.
pub async fn place_step(
    books: &Books<'_>,
    (currency, record): (&str, &Record),
    (entries, conditions): (&[v1::Entry], Conditions),
) -> Result<(), Failure> {
    let placed = place(books, entries, &conditions.into_proto()).await;
    let refusal = placed.as_ref().err().and_then(|failure| failure.refusal.as_deref());
    let key = books.subject(currency).key(&record.next_step());
    let taken = refusal
        .filter(|it| matches!(it.reason, Reason::KeyConflict | Reason::EntryRefused))
        .and_then(|it| it.metadata.get("key"));
    if let Some(taken) = taken.filter(|taken| taken.starts_with(&format!("{key}-"))) {
        match once::append(
            books.writer()?,
            &books.journal.name,
            v1::Entry { payload: SKIPPED.into(), ..note(books, key) },
        )
        .await
        {
            Ok(_) => books.host.notify(
                Notice::RecordIgnored,
                &format!("another entry has the key {taken}, so the step takes the next number"),
            ),
            // Another operator has just taken this step.
            Err(error) if once::is_key_used(&error) => {}
            Err(error) => return Err(error.into()),
        }
    }
    placed
}

/// Passes each notice on once, however often a record is read or a step is planned.
pub struct Attempts<'a> {
    outer: &'a dyn Host,
    warned: Mutex<BTreeSet<String>>,
}

impl<'a> Attempts<'a> {
    pub fn new(outer: &'a dyn Host) -> Self {
        Self { outer, warned: Mutex::default() }
    }

    pub fn context<'b>(&'b self, journals: &'b dyn Journals) -> Context<'b> {
        Context { journals, host: self }
    }

    /// Runs a step, and again while it is refused only because another one came between its reads and its append.
    ///
    /// One that came between two reads can raise a false doubt, so a doubt counts only if two attempts in a row have it.
    pub async fn run<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        step: impl Fn() -> F,
    ) -> Result<T, Failure> {
        let is_overtaken = |failure: &Failure| {
            let reasons =
                [Reason::ConditionFailed, Reason::KeyConflict, Reason::EntryRefused, Reason::AccountConflict];
            failure.kind == FailureKind::Refused
                && failure
                    .refusal
                    .as_ref()
                    .is_some_and(|it| reasons.contains(&it.reason) && Finding::behind(it).is_none())
        };
        let doubt_in = |failure: &Failure| {
            let finding = failure.refusal.as_deref().and_then(Finding::behind);
            finding.filter(|it| failure.kind == FailureKind::Refused && it.doubt != Doubt::NoRemoteSite)
        };
        let mut last_doubt = None;
        for _ in 1..ATTEMPTS {
            match Box::pin(step()).await {
                Err(failure) if is_overtaken(&failure) => {}
                Err(failure) if doubt_in(&failure).is_some() && doubt_in(&failure) != last_doubt => {
                    last_doubt = doubt_in(&failure);
                }
                ended => return ended,
            }
        }
        Box::pin(step()).await
    }
}

impl Host for Attempts<'_> {
    fn notify(&self, notice: Notice, message: &str) {
        if self.warned.lock().unwrap_or_else(PoisonError::into_inner).insert(message.to_owned()) {
            self.outer.notify(notice, message);
        }
    }

    fn advise(&self, objection: &Refusal) -> String {
        self.outer.advise(objection)
    }

    fn now_s(&self) -> i64 {
        self.outer.now_s()
    }

    fn begin(&self, work: Work) -> Progress {
        self.outer.begin(work)
    }
}
