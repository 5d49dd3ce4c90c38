//! Reads what must be decided before a journal of an earlier release gets every rule, and records the decisions.
//!
//! Invariants: it uses only calls that nodes of 0.5.0 answer; the decisions of one call are booked together, or not at all.

use std::collections::BTreeMap;

use futures::StreamExt;
use serde_json::json;
use tercet_ledger::conversion::habits::Habits;
pub use tercet_ledger::conversion::habits::{Example, Habit};
pub use tercet_ledger::conversion::{Choice, LEVEL, Question};
use tercet_ledger::conversion::{is_pending, questions, would_get_floor};
use tercet_ledger::records::is_waiver_key;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::get_entry_request::By;

use crate::amounts::minor_units;
use crate::context::Journals;
use crate::failure::Failure;
use crate::house::house_name;
use crate::participants::Banks;
use crate::{geo, once};

/// Maximum number of decisions about one question that [`question_of`] recognises.
const DECISIONS_MAX: u32 = 100;

/// An account that the conversion would give the floor 0 in a currency.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Floorless {
    /// Its name.
    pub account: String,
    /// Unspecified if it is not declared.
    pub role: Role,
    /// The currency in which it has no floor.
    pub currency: String,
    /// In minor units.
    pub balance: i128,
    /// What open holds reserve of it.
    pub held_debits: i128,
}

/// A journal with what its conversion asks.
#[derive(Debug, Clone)]
pub struct Survey {
    /// The journal.
    pub journal: v1::Journal,
    /// Each question, with the decision that holds.
    pub questions: Vec<(Question, Option<Choice>)>,
    /// Those that are overdrawn come first.
    pub floorless: Vec<Floorless>,
    /// What its programs do that the rules refuse. Empty once the rules are accepted.
    pub habits: Vec<Example>,
}

impl Survey {
    /// Reads a journal's accounts and decisions, and its newest entries unless the rules are accepted.
    ///
    /// # Errors
    /// What the cluster refused, or why it cannot be reached.
    pub async fn read(client: &Client, journal: v1::Journal) -> Result<Self, Failure> {
        let mut survey = Self { journal, questions: Vec::new(), floorless: Vec::new(), habits: Vec::new() };
        if questions(&survey.journal, true, true).is_empty() {
            return Ok(survey);
        }
        let name = &survey.journal.name;
        let (accounts, balances) = (client.accounts(name, None).await?, client.balances(name, None).await?);
        survey.floorless = floorless(&survey.journal, &accounts, &balances)?;
        if last_decision(client, name, Question::Rules).await?.0.is_none() {
            survey.habits = habits(client, &survey.journal, &accounts).await?;
        }
        for question in questions(&survey.journal, !survey.floorless.is_empty(), !survey.habits.is_empty()) {
            survey.questions.push((question, last_decision(client, name, question).await?.0));
        }
        Ok(survey)
    }

    /// The questions that nobody has decided.
    #[must_use]
    pub fn open(&self) -> Vec<Question> {
        self.questions.iter().filter(|(_, choice)| choice.is_none()).map(|(question, _)| *question).collect()
    }
}

/// The journals that are not converted yet, as far as the caller may read them.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub async fn pending(client: &Client) -> Result<Vec<v1::Journal>, ClientError> {
    let mut journals = client.list_journals(v1::Consistency::Linearizable).await?;
    journals.retain(|journal| is_pending(&journal.name, journal.all_rules_from));
    Ok(journals)
}

async fn habits(
    client: &Client,
    journal: &v1::Journal,
    accounts: &[v1::Account],
) -> Result<Vec<Example>, ClientError> {
    let ((mut habits, seqs), banks) = (Habits::new(journal), Banks::new(accounts, house_name(accounts)));
    if !seqs.is_empty() {
        let (from_seq, to_seq) = seqs.into_inner();
        let mut entries = client.read(v1::ReadRequest {
            journal: journal.name.clone(),
            from_seq,
            to_seq,
            ..Default::default()
        });
        while let Some(stored) = entries.next().await {
            match stored {
                // The leader looks behind a hole.
                Err(error) if once::is_refused_as(&error, Reason::Recovering) => break,
                stored => habits.take(&stored?, |entry| banks.parties(entry)),
            }
        }
    }
    Ok(habits.examples())
}

fn floorless(
    journal: &v1::Journal,
    accounts: &[v1::Account],
    balances: &[v1::Balance],
) -> Result<Vec<Floorless>, Failure> {
    let undeclared = v1::AccountRule::default();
    let mut rules: BTreeMap<&str, _> = balances.iter().map(|row| (&*row.account, &undeclared)).collect();
    rules.extend(accounts.iter().filter_map(|it| it.rule.as_ref()).map(|rule| (&*rule.account, rule)));
    let balances: BTreeMap<_, _> =
        balances.iter().map(|row| ((&*row.account, &*row.currency), row)).collect();
    let amount = |text: Option<&String>| text.filter(|it| !it.is_empty()).map_or(Ok(0), |it| minor_units(it));
    let mut found = Vec::new();
    for (name, rule) in rules {
        if rule.status() == Status::Closed
            || !would_get_floor(journal.production, name, rule.role(), &rule.participant)
        {
            continue;
        }
        for v1::Currency { code, .. } in &journal.currencies {
            if rule.limits.iter().any(|limit| limit.currency == *code && limit.floor.is_some()) {
                continue;
            }
            let row = balances.get(&(name, code.as_str()));
            found.push(Floorless {
                account: name.to_owned(),
                role: rule.role(),
                currency: code.clone(),
                balance: amount(row.map(|row| &row.balance))?,
                held_debits: amount(row.map(|row| &row.held_debits))?,
            });
        }
    }
    found.sort_by_key(|it| it.balance >= it.held_debits);
    Ok(found)
}

/// The question that an entry decides. None: it is no decision.
#[must_use]
pub fn question_of(entry: &v1::Entry) -> Option<Question> {
    if entry.kind() != v1::entry::Kind::Note || !is_waiver_key(&entry.key) {
        return None;
    }
    let is_its = |choice: &Choice| (1..=DECISIONS_MAX).any(|number| choice.key(number) == entry.key);
    [Question::Rules, Question::Floors, Question::Class]
        .into_iter()
        .find(|it| it.choices().iter().any(is_its))
}

/// The decision that holds about a question, and the first free number. A NOTE whose refusal was recorded only uses its number up.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub async fn last_decision(
    client: &dyn Journals,
    journal: &str,
    question: Question,
) -> Result<(Option<Choice>, u32), ClientError> {
    let (mut last, mut number) = (None, 1);
    loop {
        let mut is_used = false;
        // The safest comes last, and so holds.
        for &choice in question.choices().iter().rev() {
            match once::get(client, journal, By::Key(choice.key(number))).await {
                Err(error) if once::is_refused_as(&error, Reason::EntryNotFound) => {}
                stored => {
                    is_used = true;
                    last = stored?.refused.is_none().then_some(choice).or(last);
                }
            }
        }
        if !is_used {
            return Ok((last, number));
        }
        number += 1;
    }
}

/// Whether the decision with this key was made in this history.
async fn is_of_history(
    client: &dyn Journals,
    journal: &str,
    key: &str,
    history: &str,
) -> Result<bool, ClientError> {
    if history.is_empty() {
        return Ok(true);
    }
    let note = once::booked(client, journal, key).await?.and_then(|stored| stored.entry);
    let payload = note.and_then(|note| serde_json::from_slice::<serde_json::Value>(&note.payload).ok());
    Ok(payload.is_some_and(|payload| payload["history"] == history))
}

/// Records the choices, and returns those that are new. One is left out if it holds already, or if the journal cannot raise its question.
/// A choice about floors or rules counts even while nothing raises its question, because programs go on.
///
/// `history` is empty until a takeover or a restore, and changes with each. A choice from before is recorded again, or salvage would book a
/// lost one over it.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub async fn decide(
    client: &dyn Journals,
    journal: &v1::Journal,
    choices: &[Choice],
    reason: &str,
    history: &str,
) -> Result<Vec<Choice>, ClientError> {
    let (mut recorded, mut notes) = (Vec::new(), Vec::new());
    for question in questions(journal, true, true) {
        let Some(&choice) = question.choices().iter().find(|it| choices.contains(it)) else { continue };
        let (last, number) = last_decision(client, &journal.name, question).await?;
        if last == Some(choice)
            && is_of_history(client, &journal.name, &choice.key(number - 1), history).await?
        {
            continue;
        }
        let mut payload = json!({ "conversion": choice.name(), "reason": reason });
        if !history.is_empty() {
            payload["history"] = history.into();
        }
        recorded.push(choice);
        notes.push(v1::Entry {
            key: choice.key(number),
            kind: v1::entry::Kind::Note.into(),
            business_date: journal.business_date.clone(),
            payload: payload.to_string().into(),
            ..Default::default()
        });
    }
    if !notes.is_empty() {
        client
            .append(geo::request(&journal.name, notes, Vec::new(), v1::DurabilityClass::Unspecified))
            .await?;
    }
    Ok(recorded)
}

#[cfg(test)]
mod tests {
    use tercet_proto::limits::NO_FLOOR;

    use super::*;

    fn account(name: &str, role: Role, status: Status, floor: Option<i64>) -> v1::Account {
        let rule = v1::AccountRule {
            account: name.into(),
            role: role.into(),
            status: status.into(),
            limits: vec![v1::Limit { currency: "CNY".into(), floor, ceiling: Some(1) }],
            ..Default::default()
        };
        v1::Account { rule: Some(rule), ..Default::default() }
    }

    #[test]
    fn every_account_that_would_get_a_floor_is_listed_and_the_overdrawn_are_first() {
        let accounts = [
            account("bank", Role::Position, Status::Frozen, None),
            account("cash", Role::Internal, Status::Open, Some(NO_FLOOR)),
            account("closed", Role::Internal, Status::Closed, None),
            account("fund", Role::Internal, Status::Open, None),
            account("house", Role::Settlement, Status::Open, None),
            account("reserved:fund", Role::Internal, Status::Frozen, None),
        ];
        let balances = ["cash", "undeclared"].map(|name| v1::Balance {
            account: name.into(),
            currency: "CNY".into(),
            balance: "-5".into(),
            ..Default::default()
        });
        for (production, expected) in [
            (false, vec![("undeclared", -5), ("bank", 0), ("fund", 0)]),
            (true, vec![("undeclared", -5), ("fund", 0)]),
        ] {
            let currencies = vec![v1::Currency { code: "CNY".into(), digits: Some(2) }];
            let journal = v1::Journal { currencies, production, ..Default::default() };
            let found = floorless(&journal, &accounts, &balances).unwrap();
            assert_eq!(Vec::from_iter(found.iter().map(|it| (&*it.account, it.balance))), expected);
        }
    }
}
