//! The plan of a settlement for programs: what `prepare` and `final` would append, and what speaks against it.
//!
//! Invariant: it appends nothing, and uses the same functions as those two.

use std::collections::BTreeSet;

use prost::Message as _;
use tercet_ledger::doubts::without_remote_site;
use tercet_proto::limits::{MAX_REFERENCE_CHARS, MAX_RESPONSE_BYTES};
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;

use super::books::{Books, name_of, participant_of, refused, settlement_in, stage_in};
use super::doubts::{final_step_name, is_past, last_cut, of_final, of_lost_steps};
use super::exposure::Exposure;
use super::findings::{Cause, Findings, List, Risk, doubt_of};
use super::order::Order;
use super::place::{Attempts, Conditions};
use super::plan::{Nets, credit_of};
use super::record::Record;
use super::restored::add_risk_of_restore;
use super::{load, prepared};
use crate::context::{Host, Reads};
use crate::failure::Failure;
use crate::geo::{self, Reach};
use crate::overrides::{Waiver, is_waived, waiver};
use crate::{Notice, once};

/// Answers PlanSettlement.
pub async fn outline(
    reads: &dyn Reads,
    host: &dyn Host,
    request: &v1::PlanSettlementRequest,
) -> Result<v1::SettlementPlan, Failure> {
    let attempts = Attempts::new(host);
    attempts.run(|| attempt(reads, &attempts, request)).await
}

async fn attempt(
    reads: &dyn Reads,
    host: &dyn Host,
    request: &v1::PlanSettlementRequest,
) -> Result<v1::SettlementPlan, Failure> {
    let v1::PlanSettlementRequest { journal, session, currency, reference } = request;
    if reference.chars().count() > MAX_REFERENCE_CHARS || reference.contains(char::is_control) {
        return Err(Failure::input(format!(
            "a reference has at most {MAX_REFERENCE_CHARS} characters, and no control character"
        )));
    }
    let order = Order { journal: journal.clone(), session: *session, dry_run: true, ..Order::default() };
    let books = &Books::load_for_plan(reads, host, &order).await?;
    let currency = &books.currency(Some(currency).filter(|code| !code.is_empty()))?;
    let (nets, sessions) = (books.to_cancel(currency).await?, books.sessions().await?);
    let (mut record, stage) =
        (load::read(books, &books.session, currency).await?, stage_in(&books.session, currency));
    let (mut risks, mut prepare, mut finalise) = (Vec::new(), None, None);
    let mut exposure = Exposure::default();
    if stage == Stage::Unspecified && !nets.is_empty() {
        risks.extend(move_to_next_day(books, &sessions, &mut record).into_plan());
    }
    if stage != Stage::Final {
        exposure = Exposure::load(books, &sessions).await?;
        risks.extend(
            prepared::assess(books, (&sessions, &exposure), (currency, &record, &nets)).await?.into_plan(),
        );
    }
    let without_site = without_remote_site(prepared::step_name(books, currency));
    let is_city_enough = is_waived(books.client, &books.journal, &without_site).await?;
    let class =
        if is_city_enough { v1::DurabilityClass::City } else { geo::strongest_class(books.client).await? };
    if stage != Stage::Final {
        let placement = of_placement(books, currency, &record).await?;
        // Appending it again waits for the remote site. A program that ignores the risk then still moves no money.
        let again = record
            .prepared
            .as_ref()
            .and_then(|stored| stored.entry.clone())
            .filter(|_| !placement.risks.0.is_empty() && !is_city_enough);
        prepare = again.map(|entry| geo::request(journal, vec![entry], Vec::new(), class));
        risks.extend(placement.into_plan());
    }
    if stage == Stage::Unspecified {
        let entries = vec![prepared::new_entry(books, currency, &record.terms).await?];
        let conditions = prepared::conditions(books, &exposure, currency, &record)?;
        prepare = Some(geo::request(journal, entries, conditions, class));
    }
    if stage != Stage::Final && !reference.is_empty() {
        let entries = final_entries(books, (currency, &record), &nets, reference).await?;
        let mut conditions = Conditions::default();
        conditions.no_new_step(books, currency, &record);
        finalise =
            Some(geo::request(journal, entries, conditions.into_proto(), v1::DurabilityClass::Unspecified));
    }
    risks.extend(of_programs(books, (currency, &record), &nets).await?.into_plan());
    if books.journal.production {
        add_waivers(books, &prepared::step_name(books, currency), &mut risks).await?;
    }
    if stage == Stage::Prepared {
        risks.extend(before_final(books, &sessions, (currency, &record), reference).await?);
    }
    // No waiver makes it right to move the nets in full.
    if stage == Stage::Prepared && !record.terms.sent.is_empty() {
        let mut found = Findings::default();
        let why = "instructions were sent before a restore, so only the difference has to move, and the nets do not show it";
        found.risks.add(Cause::Restored, why.to_owned());
        risks.extend(found.into_plan());
    }
    let positions = books.by_participant(currency)?;
    let sum = |sign: i128| positions.values().map(|net| (sign * net).max(0)).sum::<i128>().to_string();
    let net = |(account, net): (String, i128)| {
        let participant = books.banks.get(&account).map_or("", participant_of).to_owned();
        v1::settlement_plan::Net { account, participant, net: net.to_string() }
    };
    let plan = v1::SettlementPlan {
        session: Some(books.session.clone()),
        currency: currency.clone(),
        stage: stage.into(),
        nets: nets.into_iter().map(net).collect(),
        pay_in: sum(-1),
        pay_out: sum(1),
        prepare,
        finalise,
        risks: risks.into_iter().map(|risk| risk.told).collect(),
        risks_omitted: 0,
    };
    Ok(fit_into(plan, MAX_RESPONSE_BYTES))
}

/// A program cannot ask for a value date. So the morning after a cut-off, its PREPARED states the date that is open.
fn move_to_next_day(books: &Books<'_>, sessions: &[v1::Session], record: &mut Record) -> Findings {
    let (own, open) = (&books.session.business_date, &books.journal.business_date);
    let mut found = Findings::default();
    if last_cut(books, sessions) == own && is_past(books, sessions, own) && !is_past(books, sessions, open) {
        record.terms.value_date = Some(open.clone());
        let why = format!("{own} is past, so the value date is {open}");
        found.remark(Notice::InPlan, Cause::ValueDate, why);
    }
    found
}

/// The risks of a prepared session. Without a reference the money is still to move, and with one it has moved.
async fn before_final(
    books: &Books<'_>,
    sessions: &[v1::Session],
    (currency, record): (&str, &Record),
    reference: &str,
) -> Result<Vec<Risk>, Failure> {
    let mut found = of_final(books, sessions, (currency, record), reference).await?;
    if reference.is_empty() {
        found.demote_risks();
    }
    of_lost_steps(books, record, &mut found.risks);
    let mut risks = Vec::from_iter(found.into_plan());
    if books.journal.production {
        add_waivers(books, &final_step_name(books, currency, record), &mut risks).await?;
    }
    // No waiver makes it right to move the nets again.
    if let Some((number, _, reissue)) = record.reissues().last() {
        let mut found = Findings::default();
        let why = format!(
            "reissue {number} has instructed transfers again for {}, so money moves by its files",
            reissue.value_date
        );
        found.risks.add(Cause::ValueDate, why);
        if !reference.is_empty() {
            found.demote_risks();
        }
        risks.extend(found.into_plan());
    }
    Ok(risks)
}

/// Whether all that the plan rests on has reached the remote site: PREPARED and its steps, or before that the end of the session.
async fn of_placement(books: &Books<'_>, currency: &str, record: &Record) -> Result<Findings, Failure> {
    let booked = record.prepared.iter().chain(record.steps.iter().map(|step| &step.stored));
    let seq = booked
        .map(|stored| stored.seq)
        .max()
        .or(books.journal.head.as_ref().map(|head| head.seq))
        .unwrap_or(0);
    let mut found = Findings::default();
    match geo::reach_of(books.client, &books.journal.name, seq).await? {
        Reach::EverySite => {}
        Reach::Alone => {
            found.remark(
                Notice::OneSite,
                Cause::NotAtRemoteSite,
                "after the takeover, the settlement is in one site only".to_owned(),
            );
        }
        Reach::CityOnly => {
            let why = format!(
                "seq {seq} is not at the remote site, so a takeover could change the settlement of session {} in {currency}",
                books.session.number
            );
            if books.journal.has_emergency_policy {
                found.remark(Notice::SiteLost, Cause::NotAtRemoteSite, why);
            } else {
                found.risks.add(Cause::NotAtRemoteSite, why);
            }
        }
    }
    Ok(found)
}

/// Tells each blocking risk how it is waived, or that it blocks no more.
async fn add_waivers(books: &Books<'_>, step: &str, risks: &mut [Risk]) -> Result<(), Failure> {
    let blocking = List(risks.iter().filter(|risk| risk.told.blocks).cloned().collect());
    for finding in blocking.by_doubt(step) {
        let waiver = waiver(books.client, &books.journal, &finding).await?;
        for risk in risks
            .iter_mut()
            .map(|risk| &mut risk.told)
            .filter(|risk| risk.blocks && doubt_of(risk) == finding.doubt)
        {
            risk.doubt = finding.doubt.to_string();
            match &waiver {
                Waiver::Booked => risk.blocks = false,
                Waiver::Missing(key) => risk.waiver_key.clone_from(key),
            }
        }
    }
    Ok(())
}

/// Leaves risks out until the plan has at most this size. If any risk blocks, the plan keeps one that does.
fn fit_into(mut plan: v1::SettlementPlan, bytes_max: usize) -> v1::SettlementPlan {
    let mut bytes = plan.encoded_len();
    if bytes > bytes_max {
        plan.risks.sort_by_key(|risk| (!risk.blocks, risk.kind() != Cause::Covered));
    }
    while bytes > bytes_max && plan.risks.len() > 1 {
        bytes -= plan.risks.pop().map_or(0, |risk| risk.encoded_len());
        plan.risks_omitted += 1;
    }
    plan
}

/// The entries of FINAL, under keys that are free. A key that is taken would be refused, or replay a FINAL that was retracted.
///
/// If this very FINAL has taken a key since the session was read, the plan is out of date. Under new keys it would be no replay.
async fn final_entries(
    books: &Books<'_>,
    (currency, record): (&str, &Record),
    nets: &Nets,
    reference: &str,
) -> Result<Vec<v1::Entry>, Failure> {
    let house = books.houses.first().map_or("", name_of);
    let mut entries =
        books.subject(currency).final_entries(nets, house, (reference, record.retractions().count()));
    let mut is_renamed = false;
    for entry in &mut entries {
        if once::is_taken(books.client, &books.journal.name, &entry.key).await? {
            entry.key = format!("{}-{:016x}", entry.key, books.client.nonce());
            is_renamed = true;
        }
    }
    if is_renamed {
        let now = books.client.session(&books.journal.name, books.session.number).await?;
        if settlement_in(&now, currency) != settlement_in(&books.session, currency) {
            let why = format!("the settlement of session {} has changed while it was planned", now.number);
            return Err(refused(Reason::ConditionFailed, why));
        }
    }
    Ok(entries)
}

/// What the commands refuse or get right by themselves, and a program has to be told.
async fn of_programs(
    books: &Books<'_>,
    (currency, record): (&str, &Record),
    nets: &Nets,
) -> Result<Findings, Failure> {
    let (mut found, session) = (Findings::default(), books.session.number);
    let prepared_seq = record.settlement.as_ref().map(|known| known.prepared_seq);
    for bank in record.defaulters() {
        let covered = record.covered_for(bank);
        let why = format!(
            "{} has not paid {}, and a cover replaces that: money moves by the cover's instructions",
            quote(bank),
            books.money(covered, currency)
        );
        found.remark(Notice::InPlan, Cause::Covered, why).of(bank).amount(session, currency, covered.into());
    }
    if let Some(settled) = record.settled() {
        let mut left = nets.clone();
        let entries = books
            .entries_of(currency, Stage::Final, settled.final_seq)
            .await?
            .into_iter()
            .filter_map(|stored| stored.entry);
        for posting in entries
            .flat_map(|entry| entry.postings)
            .filter(|posting| books.banks.contains_key(&posting.account))
        {
            *left.entry(posting.account.clone()).or_default() += credit_of(&posting);
        }
        for (account, left) in left.into_iter().filter(|(_, left)| *left != 0) {
            let why = format!(
                "the FINAL has left {} on the account {}",
                books.money(left, currency),
                quote(&account)
            );
            let participant = books.banks.get(&account).map_or("", participant_of);
            found
                .remark(Notice::InPlan, Cause::FinalDiffers, why)
                .of(participant)
                .amount(session, currency, left);
        }
        return Ok(found);
    }
    if prepared_seq.is_none() {
        add_risk_of_restore(books, &mut found.risks).await?;
    }
    let (caps_from, rule_seq) = (books.journal.session_caps_from, books.journal.settle_by_account_from);
    let is_checked =
        rule_seq > 0 && (1..=session).contains(&caps_from) && prepared_seq.is_none_or(|seq| seq > rule_seq);
    let banks: BTreeSet<&str> =
        nets.keys().filter_map(|account| books.banks.get(account)).map(participant_of).collect();
    for bank in banks.into_iter().filter(|bank| !is_checked && books.accounts_of(bank).nth(1).is_some()) {
        let why = format!(
            "{} has several POSITION accounts, and the node checks this session's FINAL only by participant",
            quote(bank)
        );
        found.remark(Notice::InPlan, Cause::AccountsUnchecked, why).of(bank);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_that_is_too_large_keeps_what_blocks_and_counts_the_rest() {
        let risk =
            |at| v1::SettlementRisk { blocks: at == 99, message: "x".repeat(100), ..Default::default() };
        let plan = v1::SettlementPlan { risks: (0..100).map(risk).collect(), ..Default::default() };
        assert_eq!(fit_into(plan.clone(), plan.encoded_len()), plan);
        for bytes_max in [0, 5_000, plan.encoded_len() - 1] {
            let fitted = fit_into(plan.clone(), bytes_max);
            assert!(fitted.risks[0].blocks && fitted.encoded_len() <= bytes_max.max(110));
            assert_eq!(fitted.risks.len() as u64 + fitted.risks_omitted, 100);
        }
    }
}
