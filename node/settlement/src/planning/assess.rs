//! Finds the blocking risks of new PREPARED and FINAL entries, for the leader of a production journal.
//!
//! Invariant: a finding has the subject that the command and `PlanSettlement` give it, so their waivers count.

use tercet_proto::v1;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::settlement::Stage;

use super::books::Books;
use super::doubts::{final_step_name, of_final};
use super::exposure::{Exposure, Settlement};
use super::load;
use super::order::Order;
use super::prepared::{assess, step_name};
use super::record::{Record, Terms};
use super::restored::add_risk_of_restore;
use crate::context::{Host, Reads};
use crate::failure::Failure;
use crate::overrides::Finding;

/// `entries` has one entry for each step. Each is judged as if those of its stage before it were booked.
pub async fn assess_stages(
    reads: &dyn Reads,
    host: &dyn Host,
    journal: &str,
    entries: &[v1::Entry],
) -> Result<Vec<Finding>, Failure> {
    let mut findings = Box::pin(of_prepared(reads, host, journal, entries)).await?;
    findings.extend(Box::pin(of_finals(reads, host, journal, entries)).await?);
    Ok(findings)
}

fn at_stage(entries: &[v1::Entry], stage: Stage) -> Vec<(&v1::Entry, &v1::Settlement)> {
    let steps = entries.iter().filter_map(|entry| match &entry.body {
        Some(Body::Settlement(body)) if body.stage() == stage => Some((entry, &**body)),
        _ => None,
    });
    steps.collect()
}

async fn books_of<'a>(
    reads: &'a dyn Reads,
    host: &'a dyn Host,
    journal: &str,
    session: u32,
) -> Result<Books<'a>, Failure> {
    Books::load_for_plan(
        reads,
        host,
        &Order { journal: journal.to_owned(), session, dry_run: true, ..Order::default() },
    )
    .await
}

async fn of_prepared(
    reads: &dyn Reads,
    host: &dyn Host,
    journal: &str,
    entries: &[v1::Entry],
) -> Result<Vec<Finding>, Failure> {
    let (mut findings, mut earlier) = (Vec::new(), Vec::<Settlement>::new());
    for (entry, body) in at_stage(entries, Stage::Prepared) {
        let books = &books_of(reads, host, journal, body.session).await?;
        let currency = &books.currency(Some(&body.currency))?;
        let mut record = Record::planned(Terms::of(&v1::StoredEntry {
            entry: Some(entry.clone()),
            ..Default::default()
        })?);
        let nets = books.to_cancel(currency).await?;
        let mut sessions = books.sessions().await?;
        let mut exposure = Exposure::load(books, &sessions).await?;
        for other in &earlier {
            exposure.add(&books.names, other);
            if let Some(session) = sessions.iter_mut().find(|it| it.number == other.session.number) {
                session.settlements.extend(other.record.settlement.clone());
            }
        }
        let mut risks = assess(books, (&sessions, &exposure), (currency, &record, &nets)).await?.risks;
        add_risk_of_restore(books, &mut risks).await?;
        findings.extend(risks.by_doubt(&step_name(books, currency)));
        record.settlement = Some(v1::SessionSettlement {
            currency: currency.clone(),
            stage: Stage::Prepared.into(),
            ..Default::default()
        });
        earlier.push(Settlement {
            session: books.session.clone(),
            currency: currency.clone(),
            positions: books.by_participant(currency)?,
            record,
        });
    }
    Ok(findings)
}

/// Whether a restore has lost a step is left out: only the command sees the files that tell.
async fn of_finals(
    reads: &dyn Reads,
    host: &dyn Host,
    journal: &str,
    entries: &[v1::Entry],
) -> Result<Vec<Finding>, Failure> {
    let (mut findings, finals) = (Vec::new(), at_stage(entries, Stage::Final));
    for (at, (_, body)) in finals.iter().enumerate() {
        let books = &books_of(reads, host, journal, body.session).await?;
        let currency = &books.currency(Some(&body.currency))?;
        let record = load::read(books, &books.session, currency).await?;
        let mut sessions = books.sessions().await?;
        for (_, earlier) in &finals[..at] {
            let Some(session) = sessions.iter_mut().find(|it| it.number == earlier.session) else { continue };
            session.settlements.retain(|it| it.currency != earlier.currency);
            session.settlements.push(v1::SessionSettlement {
                currency: earlier.currency.clone(),
                stage: Stage::Final.into(),
                reference: earlier.reference.clone(),
                ..Default::default()
            });
        }
        let found = of_final(books, &sessions, (currency, &record), &body.reference).await?;
        findings.extend(found.risks.by_doubt(&final_step_name(books, currency, &record)));
    }
    Ok(findings)
}
