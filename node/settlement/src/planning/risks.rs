//! Finds what speaks against sending instructions: payouts beyond a cap, and settlements by hand.
//!
//! The search for the latter goes back to the newest earlier session that is settled. Whoever settled that has judged what came before it.

use tercet_ledger::floors::DefaultFloors;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::settlement::Stage;

use super::books::{Books, balance_of, name_of, participant_of, stage_in};
use super::findings::{Cause, List};
use super::plan::Nets;
use crate::amounts::minor_units;
use crate::context::Work;
use crate::failure::Failure;

/// So many accounts are named.
pub(super) const ACCOUNTS_SHOWN: usize = 10;

/// Adds each risk of preparing the session in a currency. `nets` are its own, by account.
pub(super) async fn risks(
    books: &Books<'_>,
    sessions: &[v1::Session],
    currency: &str,
    nets: &Nets,
    risks: &mut List,
) -> Result<(), Failure> {
    let is_capped = |(name, net): (&String, &i128)| {
        *net > 0 && books.banks.get(name).is_some_and(|account| floor_of(books, account, currency).is_some())
    };
    let has_postings = |account: &&v1::Account| {
        balance_of(account, currency).is_some_and(|balance| balance.debits != "0" || balance.credits != "0")
    };
    let (has_caps, used) = (nets.iter().any(is_capped), books.houses.iter().filter(has_postings));
    let used: Vec<&str> = used.map(name_of).collect();
    if !has_caps && used.is_empty() {
        return Ok(());
    }
    let recent = recent_sessions(sessions, books.session.number);
    for account in used {
        if let Some(why) = settled_by_hand(books, recent, account, currency).await? {
            risks.add(Cause::SettledByHand, why);
        }
    }
    if has_caps {
        beyond_caps(books, sessions, currency, nets, risks).await?;
    }
    Ok(())
}

/// All sessions behind the newest one before `own` that is settled.
fn recent_sessions(sessions: &[v1::Session], own: u32) -> &[v1::Session] {
    let is_settled = |session: &v1::Session| {
        let stages = &session.settlements;
        session.number < own && !stages.is_empty() && stages.iter().all(|one| one.stage() == Stage::Final)
    };
    &sessions[sessions.iter().rposition(is_settled).map_or(0, |at| at + 1)..]
}

/// Whether other entries than settlements have posted to a SETTLEMENT account that has postings.
async fn settled_by_hand(
    books: &Books<'_>,
    recent: &[v1::Session],
    account: &str,
    currency: &str,
) -> Result<Option<String>, Failure> {
    let first = recent.first().map_or(1, |session| session.number);
    let mut which = String::new();
    if first > 1 || recent.iter().any(|session| stage_in(session, currency) == Stage::Final) {
        let request = v1::GetStatementRequest {
            journal: books.journal.name.clone(),
            account: account.to_owned(),
            currency: currency.to_owned(),
            from_date: recent.iter().map(|session| &session.business_date).min().cloned().unwrap_or_default(),
            ..Default::default()
        };
        let waiting = books.host.begin(Work::WaitingForDayFiles);
        let mut lines = books.client.statement(&request, &|| waiting(1)).await?.lines.into_iter();
        let Some(line) = lines.find(|line| line.kind() != Kind::Settlement && line.session >= first) else {
            return Ok(None);
        };
        which = format!(", such as seq {} in session {}", line.seq, line.session);
    }
    Ok(Some(format!(
        "the journal may have been settled by hand, so that money would move twice: SETTLEMENT account {} has ordinary \
         postings in {currency}{which}",
        quote(account)
    )))
}

/// The payouts of other sessions that are PREPARED count, too: their instructions are out.
async fn beyond_caps(
    books: &Books<'_>,
    sessions: &[v1::Session],
    currency: &str,
    nets: &Nets,
    risks: &mut List,
) -> Result<(), Failure> {
    let mut payouts: Nets =
        nets.iter().filter(|(_, net)| **net > 0).map(|(name, net)| (name.clone(), *net)).collect();
    let others = sessions.iter().filter(|session| session.number != books.session.number);
    for other in others.filter(|session| stage_in(session, currency) == Stage::Prepared) {
        let positions = books.client.positions(&books.journal.name, other.number).await?.positions;
        for (name, net) in books.by_account(other, &positions, currency).await? {
            payouts.entry(name).and_modify(|payout| *payout += net.max(0));
        }
    }
    let mut count = 0;
    for (name, payout) in &payouts {
        let Some(account) = books.banks.get(name) else { continue };
        let Some(short) = short_by(account, currency, *payout, floor_of(books, account, currency))? else {
            continue;
        };
        count += 1;
        if count <= ACCOUNTS_SHOWN {
            let why = format!(
                "its payout would take {} {} beyond its cap",
                quote(name),
                books.money(short, currency)
            );
            risks.add(Cause::BeyondCap, why).of(participant_of(account)).amount(
                books.session.number,
                currency,
                short,
            );
        }
    }
    if count > ACCOUNTS_SHOWN {
        risks
            .add(Cause::BeyondCap, format!("and {} more accounts beyond their caps", count - ACCOUNTS_SHOWN));
    }
    Ok(())
}

/// None: it is unlimited.
fn floor_of(books: &Books<'_>, account: &v1::Account, currency: &str) -> Option<i64> {
    DefaultFloors::of_journal(&books.journal).floor(account.rule.as_ref()?, currency)
}

/// How far a payout would take an account below its floor, if it would.
fn short_by(
    account: &v1::Account,
    currency: &str,
    payout: i128,
    floor: Option<i64>,
) -> Result<Option<i128>, Failure> {
    let Some((floor, balance)) = floor.zip(balance_of(account, currency)) else {
        return Ok(None);
    };
    let after = minor_units(&balance.balance)? - minor_units(&balance.held_debits)? - payout;
    Ok(Some(i128::from(floor) - after).filter(|short| *short > 0))
}

#[cfg(test)]
mod tests {
    use super::super::examples::session;
    use super::super::findings::accept;
    use super::*;

    #[test]
    fn a_payout_may_take_an_account_to_its_floor_and_no_further() {
        for (floor, balance, held, payout, short) in [
            (None, -500, 0, 100, None),
            (Some(-100), -100, 0, 100, Some(100)),
            (Some(-100), 0, 0, 100, None),
            (Some(-100), 0, 1, 100, Some(1)),
            (Some(0), 100, 0, 100, None),
        ] {
            let (balance, held_debits) = (i32::to_string(&balance), i32::to_string(&held));
            let account = v1::Account {
                balances: vec![v1::Balance {
                    currency: "CNY".into(),
                    balance,
                    held_debits,
                    ..Default::default()
                }],
                ..Default::default()
            };
            assert_eq!(short_by(&account, "CNY", payout, floor).unwrap(), short, "{account:?}");
        }
    }

    #[tokio::test]
    async fn a_risk_refuses_without_its_own_override() {
        let mut books = Books::example(Vec::new());
        let mut risks = List::default();
        assert!(accept(&books, &risks.by_doubt("a step")).await.is_ok());
        books.dry_run = true;
        risks.add(Cause::BeyondCap, "a risk".into());
        for (named, is_accepted) in [("", false), ("value-date", false), ("beyond-cap", true)] {
            books.overrides.doubts = Vec::from_iter(crate::overrides::Doubt::named(named));
            assert_eq!(accept(&books, &risks.by_doubt("a step")).await.is_ok(), is_accepted, "{named}");
        }
    }

    #[test]
    fn settlements_by_hand_are_sought_behind_the_last_earlier_settled_session() {
        use Stage::{Final, Prepared};
        let stages = [&[Final][..], &[Final], &[Final, Prepared], &[], &[Final], &[Final]];
        let sessions: Vec<_> = (1..).zip(stages).map(|(number, stages)| session(number, stages)).collect();
        assert_eq!(recent_sessions(&sessions, 1), sessions);
        assert_eq!(recent_sessions(&sessions, 5), &sessions[2..]);
    }
}
