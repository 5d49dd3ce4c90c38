//! The clients pay, and remember what they were told. Each payment has an amount of its own, by which the oracle finds it under any key.
//!
//! Invariants: no payment is ever booked twice. When nothing may be missing, each payment with a receipt is booked, each instructed one
//! lies in the session that has instructed it, and a key that was denied is still denied.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::TryStreamExt;
use rand::RngExt;
use tercet_clearing::ends::close_entry;
use tercet_clearing::overrides::{Doubt, Overrides};
use tercet_clearing::{Context, Journals, Reads, once, settle};
use tercet_ledger::ledger::Command;
use tercet_proto::v1;
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tokio::time::timeout;

use super::{Recovery, blocked};
use crate::sim::cluster::Unmet;
use crate::sim::house::connection::ACCESS;
use crate::sim::house::opening::{declare, entry, postings, rule, wide_cap};

/// The journals for ordinary payments. With two groups, each has one.
pub(super) const JOURNALS: [&str; 2] = ["first", "second"];
/// The journal whose first session is instructed.
pub(super) const NETTED: &str = "netted";
pub(super) const HOLD_TIMEOUT_SECONDS: u32 = 4;
const BANKS: [&str; 2] = ["AAAACNBJ", "BBBBCNSH"];
const DENIAL: &str = "[[denied]]\nwho = 'svc/stolen'\n";
/// Longer than a client's retries take.
pub(super) const PATIENT: Duration = Duration::from_secs(30);

struct Payment {
    journal: &'static str,
    entry: v1::Entry,
    has_receipt: bool,
}

#[derive(Default)]
pub(super) struct Told {
    payments: Vec<Payment>,
    amounts_used: i64,
    /// The amounts for which the central bank has got instructions.
    instructed: BTreeSet<i64>,
    /// Both names of each payment that its client has made again under another key.
    pub(super) paid_again: BTreeSet<String>,
    has_denied: bool,
}

fn amount_of(entry: &v1::Entry) -> i64 {
    entry.postings.first().map_or(0, |posting| posting.amount)
}

impl Told {
    fn new_payment(&mut self, kind: Kind) -> v1::Entry {
        self.amounts_used += 1;
        let amount = self.amounts_used;
        let references =
            v1::References { uetr: format!("00000000-0000-4000-8000-{amount:012}"), ..Default::default() };
        v1::Entry {
            postings: postings(BANKS, amount, "CNY"),
            references: Some(references),
            ..entry(format!("pay-{amount}"), kind)
        }
    }

    pub(super) fn was_instructed(&self, name: &str) -> bool {
        self.instructed.iter().any(|amount| name == format!("{NETTED}:pay-{amount}"))
    }
}

impl Recovery<'_> {
    pub(super) async fn open_journals(&self) -> Result<(), Unmet> {
        let connection = self.connect();
        // Otherwise the story asks for class `geo` with each request that must not be lost.
        let class =
            if self.script.mishap.has_geo_journals() { DurabilityClass::Geo } else { DurabilityClass::City };
        for name in JOURNALS.into_iter().chain([NETTED]) {
            let amendment =
                v1::Amendment { hold_timeout_seconds: Some(HOLD_TIMEOUT_SECONDS), ..Default::default() };
            let amend = v1::Entry {
                body: Some(Body::Amendment(Box::new(amendment))),
                ..entry("rules".into(), Kind::Amendment)
            };
            let request = v1::CreateJournalRequest {
                name: name.into(),
                currencies: vec![v1::Currency { code: "CNY".into(), digits: Some(2) }],
                business_date: amend.business_date.clone(),
                default_class: class.into(),
                ..Default::default()
            };
            connection.create_journal(request).await.map_err(blocked("creating a journal"))?;
            once::append(&connection, name, amend).await.map_err(blocked("amending a journal"))?;
            let banks = BANKS.map(|bank| v1::AccountRule {
                limits: vec![wide_cap("CNY")],
                ..rule(bank, bank, Role::Position)
            });
            let rules = banks.into_iter().chain([rule("settlement", "HOUSCNBJ", Role::Settlement)]);
            let request = v1::AppendRequest {
                journal: name.into(),
                entries: rules.map(declare).collect(),
                ..Default::default()
            };
            connection.append(request).await.map_err(blocked("declaring the accounts"))?;
        }
        self.set_access(ACCESS.to_owned()).await
    }

    pub(super) async fn set_access(&self, toml: String) -> Result<(), Unmet> {
        let leader = self.cluster.leading(0).ok_or("blocked: nobody leads")?;
        let follows = leader.group.state().ledger().access().version;
        self.cluster
            .propose(&Command::SetAccess { follows, toml })
            .await
            .then_some(())
            .ok_or_else(|| "blocked: the access table is not set".into())
    }

    pub(super) async fn deny_key(&mut self) -> Result<(), Unmet> {
        self.count("denied keys");
        self.told.has_denied = true;
        self.set_access(format!("{ACCESS}{DENIAL}")).await
    }

    /// None: there is no receipt in time.
    async fn send(
        &self,
        journal: &str,
        entry: &v1::Entry,
        class: DurabilityClass,
        patience: Duration,
    ) -> Option<v1::Receipt> {
        let request = v1::AppendRequest {
            journal: journal.into(),
            entries: vec![entry.clone()],
            durability_class: class.into(),
            ..Default::default()
        };
        timeout(patience, self.connect().append(request)).await.ok()?.ok()?.receipts.pop()
    }

    pub(super) async fn pay_with(
        &mut self,
        journal: &'static str,
        entry: v1::Entry,
        class: DurabilityClass,
        patience: Duration,
    ) {
        let has_receipt = self.send(journal, &entry, class, patience).await.is_some();
        self.count(if has_receipt { "receipts" } else { "unknown outcomes" });
        self.told.payments.push(Payment { journal, entry, has_receipt });
    }

    pub(super) async fn pay(&mut self, journal: &'static str, class: DurabilityClass, patience: Duration) {
        let entry = self.told.new_payment(Kind::Payment);
        self.pay_with(journal, entry, class, patience).await;
    }

    /// Pays without patience, and then asks by the payment's UETR, and sends it again under another key. To find it, or to be refused as
    /// its duplicate, is as good as a receipt.
    pub(super) async fn pay_and_enquire(&mut self, journal: &'static str, patience: Duration) {
        let entry = self.told.new_payment(Kind::Payment);
        let is_acknowledged = self.send(journal, &entry, DurabilityClass::Geo, patience).await.is_some();
        let connection = self.connect();
        let references = Vec::from_iter(entry.references.as_ref().map(|references| references.uetr.clone()));
        let enquiry = v1::FindEntriesRequest { journal: journal.into(), references, ..Default::default() };
        let found = timeout(patience, connection.find_entries(&enquiry)).await;
        let is_found = found.is_ok_and(|found| found.is_ok_and(|found| !found.entries.is_empty()));
        let again = v1::Entry { key: format!("{}-again", entry.key), ..entry.clone() };
        let is_answered = match timeout(patience, once::append(&connection, journal, again)).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => error.refusal().is_some_and(|it| it.metadata.contains_key("duplicate_of")),
            Err(_) => false,
        };
        let has_receipt = is_acknowledged || is_found || is_answered;
        self.count(if has_receipt { "receipts" } else { "unknown outcomes" });
        self.told.payments.push(Payment { journal, entry, has_receipt });
    }

    /// Pays so many times, or up to two times more, in each ordinary journal.
    pub(super) async fn trade(&mut self, at_least: u32, class: DurabilityClass) {
        for _ in 0..at_least + self.rng.random_range(0..3) {
            for journal in JOURNALS {
                self.pay(journal, class, PATIENT).await;
            }
        }
    }

    /// Books a hold in the first journal, and returns its POST.
    pub(super) async fn reserve(&mut self) -> Result<v1::Entry, Unmet> {
        let hold = self.told.new_payment(Kind::Hold);
        let receipt = self
            .send(JOURNALS[0], &hold, DurabilityClass::Geo, PATIENT)
            .await
            .ok_or("blocked: a hold is not booked")?;
        let post = entry(format!("post-{}", hold.key), Kind::Post);
        let link = v1::Link {
            relation: v1::link::Relation::Posts.into(),
            key: hold.key,
            content_hash: receipt.content_hash,
        };
        Ok(v1::Entry { link: Some(Box::new(link)), postings: hold.postings, ..post })
    }

    /// Closes the first session, and has its positions transferred without waiting for the remote site.
    pub(super) async fn instruct(&mut self) -> Result<(), Unmet> {
        self.pay(NETTED, DurabilityClass::City, PATIENT).await;
        let date = entry(String::new(), Kind::Session).business_date;
        self.send(NETTED, &close_entry(1, &date), DurabilityClass::City, PATIENT)
            .await
            .ok_or("blocked: a session is not closed")?;
        self.prepare().await?;
        self.count("instructed sessions");
        // A payment without an answer may have arrived after the session's end.
        let settled = self.booked(NETTED).await?.into_iter().filter(|(_, session)| *session == 1);
        self.told.instructed = settled.map(|(amount, _)| amount).collect();
        Ok(())
    }

    pub(super) async fn prepare(&self) -> Result<(), Unmet> {
        let connection = self.connect();
        let order = settle::Order {
            journal: NETTED.into(),
            session: 1,
            overrides: Overrides::vouching(&[Doubt::NoRemoteSite], "the central bank closes soon"),
            after_restore: settle::AfterRestore { none_sent: self.is_restored, ..Default::default() },
            ..Default::default()
        };
        let prepared =
            Box::pin(settle::prepare(Context { journals: &connection, host: &connection }, &order)).await;
        prepared.map(drop).map_err(blocked("settle prepare"))
    }

    /// After a takeover, some clients miss their payments and make them again: under the same key, or with the same UETR.
    pub(super) async fn pay_again(&mut self) -> Result<(), Unmet> {
        let journal = JOURNALS[1];
        let booked = self.booked(journal).await?;
        for at in 0..self.told.payments.len() {
            let mut entry = self.told.payments[at].entry.clone();
            let is_missed = self.told.payments[at].journal == journal
                && booked.iter().all(|(amount, _)| *amount != amount_of(&entry));
            if !is_missed || !self.rng.random_ratio(1, 4) {
                continue;
            }
            if self.rng.random() {
                self.told.paid_again.insert(format!("{journal}:{}", entry.key));
                entry.key.push_str("-again");
                self.told.paid_again.insert(format!("{journal}:{}", entry.key));
            }
            self.send(journal, &entry, DurabilityClass::City, PATIENT)
                .await
                .ok_or("blocked: a payment is not booked again")?;
            self.told.payments[at].has_receipt = true;
            self.count("payments made again");
        }
        Ok(())
    }

    /// Whether a payment is booked under the journal and key that this name has.
    pub(super) async fn is_paid_as(&self, name: &str) -> Result<bool, Unmet> {
        let (journal, key) = name.split_once(':').unwrap_or_default();
        let stored = once::booked(&self.connect(), journal, key).await.map_err(blocked("a look-up"))?;
        Ok(stored.and_then(|stored| stored.entry).is_some_and(|entry| entry.kind() == Kind::Payment))
    }

    /// The amount and session of each payment in a journal.
    async fn booked(&self, journal: &str) -> Result<Vec<(i64, u32)>, Unmet> {
        let request = v1::ReadRequest { journal: journal.into(), from_seq: 1, ..Default::default() };
        let all: Vec<_> =
            self.connect().read(request).try_collect().await.map_err(blocked("reading a journal"))?;
        let paid = |stored: v1::StoredEntry| {
            let entry = stored.entry.filter(|entry| {
                stored.refused.is_none() && matches!(entry.kind(), Kind::Payment | Kind::Post)
            })?;
            Some((amount_of(&entry), stored.session))
        };
        Ok(all.into_iter().filter_map(paid).collect())
    }

    /// The oracle. `claim` says why nothing may be missing, if that is so.
    pub(super) async fn check(&mut self, claim: Option<&str>) -> Result<(), Unmet> {
        self.undo_withdrawn().await?;
        self.check_promises(claim).await?;
        self.promises.is_misled &= claim.is_none();
        let mut booked = Vec::new();
        for journal in JOURNALS.into_iter().chain([NETTED]) {
            booked.extend(self.booked(journal).await?);
        }
        for Payment { journal, entry, has_receipt } in &self.told.payments {
            let sessions: Vec<u32> = booked
                .iter()
                .filter(|(amount, _)| *amount == amount_of(entry))
                .map(|(_, session)| *session)
                .collect();
            let name = format!("{journal}:{}", entry.key);
            match claim {
                _ if sessions.len() > 1 => {
                    return Err(format!("money: {name} is booked {} times", sessions.len()));
                }
                Some(claim) if *has_receipt && sessions.is_empty() => {
                    return Err(format!("verdict: {claim}, and {name} is missing"));
                }
                Some(claim) if self.told.was_instructed(&name) && sessions != [1] => {
                    return Err(format!("verdict: {claim}, and another session can instruct {name} again"));
                }
                _ => {}
            }
        }
        let access = self.connect().access().await.map_err(blocked("reading the access table"))?;
        match claim {
            Some(claim) if self.told.has_denied && !access.toml.contains(DENIAL) => {
                Err(format!("verdict: {claim}, and the stolen key works again"))
            }
            _ => Ok(()),
        }
    }
}
