//! What the clearing house does: it runs the timer, asks banks about pending payments, changes accounts, delivers and settles.

use std::collections::BTreeMap;

use tercet_clearing::records::{Tie, fee_marking};
use tercet_clearing::{deliver, ends, import, settle};
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};

use super::banks::{BANKS, DIRECT};
use super::channels::{Channel, File};
use super::oracle::E;
use super::{JOURNAL, Step, Walk, date_of, failed};
use crate::sim::bank_files::{B, agent_of, amount_of, collect_credits};
use crate::sim::gateway::files_in;
use crate::sim::house::opening::{HOUSE, rule, wide_cap};
use crate::sim::transfer::Bank;

/// The participant that only collects fees.
const SWITCH: Bank = "SWCHCNBJ";

fn position(account: &str, participant: &str) -> v1::AccountRule {
    v1::AccountRule { limits: vec![wide_cap("CNY")], ..rule(account, participant, Role::Position) }
}

impl Walk<'_> {
    async fn declare(&mut self, rule: v1::AccountRule) -> Result<(), ClientError> {
        let v1::AccountRule { account, participant, limits, .. } = &rule;
        self.trace.event(format_args!("account {account} {participant} {:?} {limits:?}", rule.status()));
        let entry = v1::Entry { body: Some(Body::Account(rule.into())), ..self.entry(Kind::Account) };
        self.append(entry).await.map(drop)
    }

    /// Makes the journal as the manual advises.
    pub(super) async fn open(&mut self) -> Step {
        let journal = v1::CreateJournalRequest {
            name: JOURNAL.into(),
            currencies: vec![v1::Currency { code: "CNY".into(), digits: Some(2) }],
            business_date: self.today(),
            ..Default::default()
        };
        self.context.journals.create_journal(journal).await.map_err(failed("opening the journal"))?;
        let alias = rule(&Tie::Alias.account(E, B), B, Role::Internal);
        let others = [
            rule(HOUSE, HOUSE, Role::Settlement),
            position(SWITCH, SWITCH),
            rule(&fee_marking(SWITCH), "", Role::Internal),
            v1::AccountRule { status: Status::Frozen.into(), ..alias },
        ];
        for rule in DIRECT.map(|bank| position(bank, bank)).into_iter().chain(others) {
            self.declare(rule).await.map_err(failed("declaring an account"))?;
        }
        (self.fee_account, self.oracle.sponsor) = ((SWITCH.to_owned(), SWITCH), Some(B));
        Ok(())
    }

    /// Takes a bank's credit away, or gives it back.
    pub(super) async fn change_cap(&mut self) -> Step {
        let drawn = DIRECT[self.below(DIRECT.len())];
        let (bank, limit) = match self.oracle.capped {
            Some(bank) => (bank, wide_cap("CNY")),
            None => (drawn, v1::Limit { floor: Some(0), ..wide_cap("CNY") }),
        };
        self.oracle.capped = self.oracle.capped.xor(Some(bank));
        let rule = v1::AccountRule { account: bank.into(), limits: vec![limit], ..Default::default() };
        self.declare(rule).await.map_err(failed("changing a cap"))
    }

    /// The indirect member becomes a direct one.
    pub(super) async fn change_alias(&mut self) -> Step {
        let Some(sponsor) = self.oracle.sponsor.take() else { return Ok(()) };
        let account = Tie::Alias.account(E, sponsor);
        let closed = v1::AccountRule { account, status: Status::Closed.into(), ..Default::default() };
        for rule in [closed, position(E, E)] {
            self.declare(rule).await.map_err(failed("withdrawing an alias"))?;
        }
        self.oracle.count("withdrawn aliases");
        Ok(())
    }

    /// A bank collects the fees from now on. The operator may try to use its only account for that, which the house may refuse.
    pub(super) async fn change_fee_account(&mut self) -> Step {
        let bank = DIRECT[self.below(DIRECT.len())];
        // A mark also concerns the fees that are booked and not delivered.
        if self.one_in(3) && self.holds.is_empty() {
            self.deliver().await?;
            self.marked.push(bank);
            return match self.declare(rule(&fee_marking(bank), "", Role::Internal)).await {
                Err(ClientError::Refused(_)) => Ok(()),
                marked => marked.map_err(failed("marking an account")),
            };
        }
        let account = format!("fees-{}", self.next_number());
        for rule in [position(&account, bank), rule(&fee_marking(&account), "", Role::Internal)] {
            self.declare(rule).await.map_err(failed("declaring a fee account"))?;
        }
        self.fee_account = (account, bank);
        Ok(())
    }

    /// Imports every inbox, and then asks the banks about what is pending.
    pub(super) async fn run_timer(&mut self) -> Step {
        for bank in BANKS {
            let own = self.inbox.iter().filter(|file| file.sender == bank).cloned();
            let (undated, dated): (Vec<_>, Vec<_>) =
                own.partition(|file| file.channel == Channel::UndatedRows);
            self.import(&dated, self.order()).await?;
            self.import(&undated, self.order()).await?;
        }
        for file in self.inbox.clone() {
            self.confirm(file.clone()).await?;
            self.reject(file).await?;
        }
        Ok(())
    }

    /// Confirms the pending payments of a file that their bank still wants.
    async fn confirm(&mut self, file: File) -> Step {
        let due = (1_usize..).zip(file.instructions.clone()).filter(|(_, at)| self.oracle.is_due(*at));
        let (due, mut not_repeated) = (Vec::from_iter(due), Vec::new());
        for &(position, at) in &due {
            let transfer = &self.oracle.instructions[at].transfer;
            if transfer.original_seq().is_some() && transfer.ids.clearing_system_reference.is_empty() {
                self.name_seq(at).await?;
            } else {
                not_repeated.push(format!("{}#{position}", self.path_of(&file).display()));
            }
        }
        if !not_repeated.is_empty() {
            self.trace.event(format_args!("{} payments of {} are confirmed", not_repeated.len(), file.name));
            self.import(&[file], import::Order { not_repeated, ..self.order() }).await?;
        }
        due.into_iter().for_each(|(_, at)| self.oracle.check_way_on(at));
        Ok(())
    }

    /// Now and then, rejects the pending transactions of a message that their bank does not want.
    async fn reject(&mut self, file: File) -> Step {
        let open = (1_usize..)
            .zip(file.instructions.clone())
            .filter(|(_, at)| self.oracle.instructions[*at].is_open());
        let open = Vec::from_iter(open);
        if open.is_empty() || file.channel != Channel::Message || !self.one_in(4) {
            return Ok(());
        }
        let path = self.path_of(&file);
        let rejected = open.iter().map(|(position, _)| format!("{}#{position}", path.display())).collect();
        self.trace.event(format_args!("{} transactions of {} are rejected", open.len(), file.name));
        self.import(&[file], import::Order { rejected, ..self.order() }).await?;
        open.into_iter().for_each(|(_, at)| self.oracle.check_rejected(at));
        Ok(())
    }

    /// An operator imports the files that have their final answers, without saying whose they are.
    pub(super) async fn import_from_any_sender(&mut self) -> Step {
        let is_answered = |file: &&File| {
            file.channel != Channel::UndatedRows
                && !file.is_copy
                && file.instructions.iter().all(|at| !self.oracle.instructions[*at].is_open())
        };
        let files = Vec::from_iter(self.inbox.iter().filter(is_answered).cloned());
        self.import(&files, import::Order { any_sender: true, ..self.order() }).await
    }

    pub(super) async fn deliver(&mut self) -> Step {
        let (out, begins) = (self.folder.join("outbox"), !std::mem::replace(&mut self.has_delivered, true));
        let order = deliver::Order { journal: JOURNAL.into(), out, begins, ..Default::default() };
        let delivered = Box::pin(deliver::deliver(self.context, &order)).await;
        delivered.and_then(|it| it.ended).map_err(failed("a delivery"))?;
        for bank in BANKS.into_iter().chain([SWITCH]) {
            let credits = collect_credits(&order.out.join(bank)).map_err(failed("collecting files"))?;
            self.oracle.collect(bank, credits);
        }
        Ok(())
    }

    pub(super) async fn cut_off(&mut self, night: &dyn Fn()) -> Step {
        let cutoff = ends::cutoff_entry(&self.today(), &date_of(self.day + 1));
        self.append(cutoff).await.map_err(failed("a cut-off"))?;
        self.day += 1;
        night();
        Ok(())
    }

    /// Answers all that has arrived, closes the date, and settles it.
    pub(super) async fn end_date(&mut self, night: &dyn Fn()) -> Step {
        self.run_timer().await?;
        if self.oracle.capped.is_some() {
            self.change_cap().await?;
        }
        let session = self.context.journals.session(JOURNAL, 0).await.map_err(failed("reading a session"))?;
        self.cut_off(night).await?;

        let (session, folder) = (session.number, self.folder.join(format!("instructions-{}", self.day)));
        let order = settle::Order {
            journal: JOURNAL.into(),
            session,
            instructions: Some(folder.clone()),
            value_date: Some(self.today()),
            ..Default::default()
        };
        Box::pin(settle::prepare(self.context, &order)).await.map_err(failed("settle prepare"))?;
        let mut nets = BTreeMap::new();
        for (_, path) in files_in(&folder) {
            let text = std::fs::read_to_string(path).map_err(failed("reading an instruction"))?;
            for transfer in text.split("<CdtTrfTxInf>").skip(1) {
                let amount = amount_of(transfer, "IntrBkSttlmAmt");
                *nets.entry(agent_of(transfer, "Dbtr").to_owned()).or_default() -= amount;
                *nets.entry(agent_of(transfer, "Cdtr").to_owned()).or_default() += amount;
            }
        }
        nets.retain(|_, net| *net != 0);
        self.oracle.settle(&nets);
        let reference = format!("RTGS-{session}");
        let settled = Box::pin(settle::finalise(self.context, &order, &reference, &[])).await;
        settled.map(drop).map_err(failed("settle final"))
    }
}
