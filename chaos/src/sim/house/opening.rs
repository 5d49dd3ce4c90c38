//! Makes the house's journal as the manual advises, and the entries that all actors build.

use std::sync::Arc;

use tercet_clearing::records::Tie;
use tercet_clearing::{Failure, once};
use tercet_ledger::access::Table;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;

use super::connection::{ACCESS, OPERATORS};
use super::script::{BANKS, alias_of};
use super::{DATE, FUND, House, JOURNAL};
use crate::sim::cluster::Unmet;

/// The house's name at the central bank.
pub(in crate::sim) const HOUSE: &str = "HOUSCNBJ";

pub(in crate::sim) fn entry(key: String, kind: Kind) -> v1::Entry {
    v1::Entry { key, kind: kind.into(), business_date: DATE.into(), ..Default::default() }
}

pub(in crate::sim) fn postings([from, to]: [&str; 2], amount: i64, currency: &str) -> Vec<v1::Posting> {
    let posting = |(account, side): (&str, Side)| v1::Posting {
        account: account.into(),
        side: side.into(),
        amount,
        currency: currency.into(),
    };
    [(from, Side::Debit), (to, Side::Credit)].map(posting).into()
}

pub(super) fn request(entries: Vec<v1::Entry>) -> v1::AppendRequest {
    v1::AppendRequest { journal: JOURNAL.into(), entries, ..Default::default() }
}

/// A violation that says that some rightful work cannot be done.
pub(super) fn blocked(work: &str) -> impl Fn(Failure) -> Unmet {
    move |failure| format!("blocked: {work} fails: {failure}")
}

pub(in crate::sim) fn rule(account: &str, participant: &str, role: Role) -> v1::AccountRule {
    v1::AccountRule {
        account: account.into(),
        participant: participant.into(),
        role: role.into(),
        ..Default::default()
    }
}

pub(in crate::sim) fn declare(rule: v1::AccountRule) -> v1::Entry {
    let entry = entry(format!("declare-{}", rule.account), Kind::Account);
    v1::Entry { body: Some(Body::Account(Box::new(rule))), ..entry }
}

/// A floor that no bank's payments come near.
pub(in crate::sim) fn wide_cap(currency: &str) -> v1::Limit {
    v1::Limit { currency: currency.into(), floor: Some(-100_000_000), ceiling: None }
}

/// The last bank was a participant under its other name before. Only the alias keeps programs from using that account.
fn former_account() -> String {
    alias_of(BANKS[BANKS.len() - 1])
}

impl House<'_> {
    pub(super) async fn open(&self) -> Result<(), Unmet> {
        let script = &self.script;
        self.cluster
            .common
            .net
            .access()
            .send_replace(Some(Arc::new(Table::read(ACCESS).map_err(|why| why.to_string())?)));
        let journal = v1::CreateJournalRequest {
            name: JOURNAL.into(),
            currencies: script
                .currencies
                .iter()
                .map(|code| v1::Currency { code: (*code).into(), digits: Some(2) })
                .collect(),
            business_date: DATE.into(),
            default_class: script.class.into(),
            ..Default::default()
        };
        let amendment = v1::Amendment {
            hold_timeout_seconds: Some(script.hold_timeout_seconds),
            own_hold_timeouts: true,
            ..Default::default()
        };
        let amend = v1::Entry {
            body: Some(Body::Amendment(Box::new(amendment))),
            ..entry("rules".into(), Kind::Amendment)
        };
        let pay_in = |currency: &&str| v1::Entry {
            postings: postings(["fund-paid-in", FUND], script.fund, currency),
            ..entry(format!("fund-{currency}"), Kind::Adjustment)
        };
        let funds = script.currencies.iter().filter(|_| script.fund > 0).map(pay_in);
        let declarations = request(self.accounts().into_iter().map(declare).chain(funds).collect());
        let opened = self.command(OPERATORS[0], async |context| {
            context.journals.create_journal(journal.clone()).await?;
            once::append(context.journals, JOURNAL, amend.clone()).await?;
            Ok(context.journals.append(declarations.clone()).await?)
        });
        opened.await.map(drop).map_err(blocked("opening the journal"))
    }

    /// Lets the defaulters pay again.
    pub(super) async fn lift_freezes(&self) -> Result<(), Unmet> {
        let reopen = |account: String| {
            let key = format!("reopen-{account}");
            let rule = v1::AccountRule { account, status: Status::Open.into(), ..Default::default() };
            v1::Entry {
                body: Some(Body::Account(Box::new(rule))),
                business_date: self.today(),
                ..entry(key, Kind::Account)
            }
        };
        let accounts = BANKS.into_iter().flat_map(|bank| self.script.accounts_of(bank));
        let changes = request(accounts.chain([former_account()]).map(reopen).collect());
        let lifted =
            self.command(OPERATORS[0], async |context| Ok(context.journals.append(changes.clone()).await?));
        lifted.await.map(drop).map_err(blocked("lifting the freezes"))
    }

    fn accounts(&self) -> Vec<v1::AccountRule> {
        let frozen = |rule| v1::AccountRule { status: Status::Frozen.into(), ..rule };
        let mut rules = vec![
            rule("settlement", HOUSE, Role::Settlement),
            rule(FUND, "", Role::Internal),
            rule("fund-paid-in", "", Role::Transit),
        ];
        let former = former_account();
        let limits = self.script.currencies.iter().copied().map(wide_cap).collect();
        rules.push(v1::AccountRule { limits, ..rule(&former, &former, Role::Position) });
        for bank in BANKS {
            for account in self.script.accounts_of(bank) {
                let limits = self.script.currencies.iter().copied().map(wide_cap).collect();
                rules.push(v1::AccountRule { limits, ..rule(&account, bank, Role::Position) });
            }
            rules.push(frozen(rule(&Tie::Alias.account(&alias_of(bank), bank), bank, Role::Internal)));
        }
        rules
    }
}
