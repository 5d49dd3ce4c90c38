//! What each participant owes and is about to be paid, over all sessions and currencies and under all its names. Every guard asks here.
//!
//! Invariant: each debt has one figure. Until others cover it, that is the bank's position, and afterwards what the record leaves unpaid.

use std::collections::BTreeSet;
use std::ops::Range;

use futures::{StreamExt, TryStreamExt, stream};
use tercet_proto::refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;

use super::books::{Books, balance_of, by_participant, participant_of, stage_in};
use super::findings::objection;
use super::findings::{Cause, Findings};
use super::load;
use super::plan::Nets;
use super::record::Record;
use super::trust::against_author;
use crate::amounts::minor_units;
use crate::failure::Failure;
use crate::once;
use crate::participants::Banks;
use crate::records::{CLAIM, is_reserved_key, settlement_key};

/// Maximum number of settlements that are read concurrently.
const SETTLEMENTS_IN_FLIGHT: usize = 16;

/// A closed session in one currency.
pub struct Settlement {
    pub session: v1::Session,
    pub currency: String,
    /// Empty once it is FINAL.
    pub positions: Nets,
    pub record: Record,
}

/// How far an amount has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// Its session is closed, and not prepared.
    Closed,
    /// It is instructed, with this value date.
    Prepared(String),
    /// The bank has failed to pay it, and owes it to those who covered.
    Covered,
}

/// An amount that a participant has to pay, or is to be paid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub participant: String,
    /// The name under which it is booked, which may have become an alias.
    pub name: String,
    pub session: u32,
    pub currency: String,
    /// In minor units. Below 0 it is a debt.
    pub net: i128,
    pub standing: Standing,
}

/// The open amounts of all participants.
#[derive(Debug, Default)]
pub struct Exposure {
    /// Sorted by participant.
    pub items: Vec<Item>,
    /// What is wrong with the records that the amounts come from.
    pub found: Findings,
    /// The NOTEs of the covers and repayments that count.
    pub records: Vec<v1::StoredEntry>,
    /// The key of the next step of each record in which a debt is open, or can arise at once.
    pub next_steps: Vec<String>,
    /// The other closed sessions and currencies with their stages, the newest first.
    pub others: Vec<(u32, String, Stage)>,
}

impl Exposure {
    /// Pure.
    pub fn of(names: &Banks, settlements: &[Settlement]) -> Self {
        let mut exposure = Self::default();
        for Settlement { session, currency, positions, record } in settlements {
            let mut add = |name: &str, net: i128, standing| {
                let (participant, name) = (names.participant(name).into_owned(), name.to_owned());
                exposure.items.push(Item {
                    participant,
                    name,
                    session: session.number,
                    currency: currency.clone(),
                    net,
                    standing,
                });
            };
            let defaulters = record.defaulters();
            defaulters.iter().for_each(|bank| add(bank, -record.debt_of(bank), Standing::Covered));
            let date = record.settlement.as_ref().map(|_| record.due_date(session).to_owned());
            for (bank, net) in
                positions.iter().filter(|(bank, net)| **net > 0 || !defaulters.contains(bank.as_str()))
            {
                add(bank, *net, date.clone().map_or(Standing::Closed, Standing::Prepared));
            }
        }
        exposure.items.retain(|item| item.net != 0);
        exposure.items.sort_by(|one, other| one.participant.cmp(&other.participant));
        exposure
    }

    /// Reads what the guards of a step need: the prepared sessions, all unsettled ones if a bank is stopped, and all defaults.
    pub async fn load(books: &Books<'_>, sessions: &[v1::Session]) -> Result<Self, Failure> {
        let has_stopped = !books.stopped().is_empty();
        let has_defaults = books.internal.keys().any(|name| name.starts_with(CLAIM));
        Self::read(books, sessions, |stage| match stage {
            Stage::Prepared => true,
            Stage::Final => has_defaults,
            _ => has_stopped,
        })
        .await
    }

    /// Reads the closed sessions, in each currency in which they are at a wanted stage.
    pub async fn read(
        books: &Books<'_>,
        sessions: &[v1::Session],
        is_wanted: impl Fn(Stage) -> bool,
    ) -> Result<Self, Failure> {
        let mut reads = Vec::new();
        for session in sessions.iter().filter(|session| session.closed) {
            for v1::Currency { code, .. } in
                books.journal.currencies.iter().filter(|it| is_wanted(stage_in(session, &it.code)))
            {
                reads.push(Box::pin(settlement_of(books, session, code)));
            }
        }
        let settlements: Vec<_> = stream::iter(reads).buffered(SETTLEMENTS_IN_FLIGHT).try_collect().await?;
        let mut exposure = Self::of(&books.names, &settlements);
        for suspect in settlements.iter().flat_map(|settlement| &settlement.record.suspects) {
            suspect.add_to(&mut exposure.found.risks, books.host);
        }
        let steps = settlements.iter().flat_map(|settlement| &settlement.record.steps);
        exposure.records = steps
            .filter(|step| !step.adjustments.is_empty() && !step.is_void())
            .map(|step| step.stored.clone())
            .collect();
        exposure.note_records(books, sessions, &settlements);
        for (account, claim) in books
            .internal
            .iter()
            .filter(|(name, claim)| name.strip_prefix(CLAIM) == Some(participant_of(claim)))
        {
            for v1::Currency { code, .. } in &books.journal.currencies {
                let balance = balance_of(claim, code).map_or(Ok(0), |row| minor_units(&row.balance))?;
                exposure.compare(books, (account, code), balance).await?;
            }
        }
        exposure.items.retain(|item| item.net != 0);
        Ok(exposure)
    }

    /// Notes how far the records had come when they were read.
    fn note_records(&mut self, books: &Books<'_>, sessions: &[v1::Session], read: &[Settlement]) {
        let mut live = BTreeSet::new();
        for Settlement { session, currency, record, .. } in read {
            if stage_in(session, currency) == Stage::Prepared || !record.defaulters().is_empty() {
                self.next_steps.push(settlement_key(session.number, currency, &record.next_step()));
                live.insert((session.number, currency));
            }
        }
        for session in sessions.iter().rev().filter(|session| session.closed) {
            for v1::Currency { code, .. } in &books.journal.currencies {
                if !live.contains(&(session.number, code)) {
                    self.others.push((session.number, code.clone(), stage_in(session, code)));
                }
            }
        }
    }

    /// Takes in a settlement that is not in the journal yet.
    pub fn add(&mut self, names: &Banks, settlement: &Settlement) {
        let subject = (settlement.session.number, settlement.currency.as_str());
        self.items.retain(|item| (item.session, item.currency.as_str()) != subject);
        self.items.extend(Self::of(names, std::slice::from_ref(settlement)).items);
        self.items.sort_by(|one, other| one.participant.cmp(&other.participant));
    }

    /// Takes in what operators have written off on a claim account by hand, and adds a risk if the account still shows another figure.
    async fn compare(
        &mut self,
        books: &Books<'_>,
        (account, currency): (&str, &str),
        balance: i128,
    ) -> Result<(), Failure> {
        let is_own = |item: &&mut Item| {
            item.standing == Standing::Covered
                && (&*item.name, &*item.currency) == (&account[CLAIM.len()..], currency)
        };
        let own = self.positions_of(books, &account[CLAIM.len()..]);
        let mut debts: Vec<&mut Item> = self.items[own].iter_mut().filter(is_own).collect();
        let total = |debts: &[&mut Item]| debts.iter().map(|item| item.net).sum::<i128>();
        if balance > total(&debts) {
            let mut left = Box::pin(written_off(books, account, currency)).await?.max(0);
            for item in &mut debts {
                let part = left.min(-item.net);
                (item.net, left) = (item.net + part, left - part);
            }
        }
        if balance != total(&debts) {
            let [shown, recorded] = [balance, total(&debts)].map(|net| books.money(-net, currency));
            let why = format!(
                "{} shows a debt of {shown}, and the covers and repayments leave {recorded}, which counts",
                quote(account)
            );
            let message = books.host.advise(&objection(refusal::Cause::DebtDiffers, why));
            let case = format!("{account}\0{currency}\0{balance}\0{}", total(&debts));
            self.found.risks.add_case(Cause::SuspectRecord, message, case);
        }
        Ok(())
    }

    /// The amounts of the participant to which a name belongs.
    pub fn of_bank(&self, books: &Books<'_>, bank: &str) -> &[Item] {
        &self.items[self.positions_of(books, bank)]
    }

    fn positions_of(&self, books: &Books<'_>, bank: &str) -> Range<usize> {
        let participant = &*books.names.participant(bank);
        let first = self.items.partition_point(|item| item.participant.as_str() < participant);
        first..self.items.partition_point(|item| item.participant.as_str() <= participant)
    }

    /// Whether a bank owes anything that others have covered.
    pub fn is_in_default(&self, books: &Books<'_>, bank: &str) -> bool {
        self.of_bank(books, bank).iter().any(|item| item.standing == Standing::Covered)
    }
}

async fn settlement_of(
    books: &Books<'_>,
    session: &v1::Session,
    currency: &str,
) -> Result<Settlement, Failure> {
    let mut positions = Nets::new();
    if stage_in(session, currency) != Stage::Final && session.entries > 0 {
        positions = by_participant(
            &books.client.positions(&books.journal.name, session.number).await?.positions,
            currency,
        )?;
    }
    Ok(Settlement {
        session: session.clone(),
        currency: currency.to_owned(),
        positions,
        record: load::read(books, session, currency).await?,
    })
}

/// What operators have credited to a claim account by entries that belong to no step.
async fn written_off(books: &Books<'_>, account: &str, currency: &str) -> Result<i128, Failure> {
    let (journal, account, currency) = (books.journal.name.clone(), account.to_owned(), currency.to_owned());
    let request = v1::GetStatementRequest { journal, account, currency, ..Default::default() };
    let mut sum = 0;
    for line in books
        .client
        .statement(&request, &|| {})
        .await?
        .lines
        .iter()
        .filter(|line| !is_reserved_key(&line.key))
    {
        let stored = once::get(books.client, &request.journal, By::Seq(line.seq)).await?;
        let undoes_a_step = stored
            .entry
            .iter()
            .filter_map(|entry| entry.link.as_ref())
            .any(|link| is_reserved_key(&link.key));
        if !undoes_a_step && against_author(books, &stored).await?.is_none() {
            sum +=
                if line.side() == Side::Credit { i128::from(line.amount) } else { -i128::from(line.amount) };
        }
    }
    Ok(sum)
}
