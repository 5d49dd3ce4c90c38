//! What the clearing house does: it sets caps, delivers, ends sessions, settles with the central bank, and covers a default.
//!
//! Invariant: its operator remembers only what lies outside the cluster: the instructions that the central bank has taken, and the pay-in
//! that has failed. What is left to do is read from the journal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::TryStreamExt;
use rand::RngExt;
use tercet_clearing::ends::{close_entry, cutoff_entry};
use tercet_clearing::overrides::{Doubt, Finding, Overrides};
use tercet_clearing::{Context, Failure, Journals, Reads, deliver, once, settle};
use tercet_proto::v1;
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::settlement::Stage;
use tokio::time::timeout;

use super::banks::{BANKS, JOURNAL};
use super::clients::PATIENT;
use super::endings::NEXT_DATE;
use super::{Recovery, blocked};
use crate::sim::cluster::Unmet;
use crate::sim::gateway::files_in;
use crate::sim::gateway::{Credit, Gateway};
use crate::sim::house::central_bank::{CentralBank, Transfer};
use crate::sim::house::opening::{HOUSE, declare, entry, rule, wide_cap};
use crate::sim::house::typed;
use crate::sim::transfer::Bank;

/// The folder with a copy of the outbox in the remote site.
const STANDBY: &str = "standby";

/// The steps of a settlement, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Close,
    Prepare,
    Cover,
    Final,
}

/// What lies outside the cluster.
#[derive(Default)]
pub(super) struct Clearing {
    /// Whether the primary site works without some nodes.
    pub(super) is_cut_off: bool,
    /// Makes keys and folders unique.
    serial: u32,
    /// The number of the outbox that is in use.
    outbox: u32,
    /// The number of the last outbox in which the banks have found files.
    collected_from: Option<u32>,
    /// Whether there was a disaster since the banks were asked for their last files.
    must_ask: bool,
    /// Whether the outbox in use has never seen a delivery, so that somebody has to say where it begins.
    is_outbox_new: bool,
    /// Whether salvage has said that numbers of files were used twice, and the banks have not compared their credits yet.
    must_compare: bool,
    gateways: BTreeMap<Bank, Gateway>,
    central_bank: CentralBank,
    failed_pay_in: Option<Transfer>,
    /// The sessions whose transfers the central bank has corrected, so that its files no longer tell what has moved.
    corrected: BTreeSet<u32>,
}

impl Clearing {
    pub(super) fn next_serial(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }

    fn ask_for_last_files(&mut self) -> BTreeMap<String, u64> {
        BANKS.map(|bank| (String::from(bank), self.gateways.entry(bank).or_default().tell_last_file())).into()
    }

    fn credits(&self) -> Vec<Credit> {
        self.gateways.values().flat_map(Gateway::credits).cloned().collect()
    }
}

fn copy_folder(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &to.join(entry.file_name()))?;
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

impl Recovery<'_> {
    /// How long a bank's program, the timer or a delivery runs before it is killed.
    pub(super) fn patience(&self) -> Duration {
        if self.clearing.is_cut_off { Duration::from_millis(400) } else { PATIENT }
    }

    pub(super) async fn open_house(&self) -> Result<(), Unmet> {
        let connection = self.connect();
        let journal = v1::CreateJournalRequest {
            name: JOURNAL.into(),
            currencies: vec![v1::Currency { code: "CNY".into(), digits: Some(2) }],
            business_date: entry(String::new(), Kind::Account).business_date,
            default_class: self.script.class.into(),
            ..Default::default()
        };
        connection.create_journal(journal).await.map_err(blocked("creating the house's journal"))?;
        let position =
            |bank| v1::AccountRule { limits: vec![wide_cap("CNY")], ..rule(bank, bank, Role::Position) };
        let rules = BANKS.map(position).into_iter().chain([rule(HOUSE, HOUSE, Role::Settlement)]);
        let request = v1::AppendRequest {
            journal: JOURNAL.into(),
            entries: rules.map(declare).collect(),
            ..Default::default()
        };
        connection.append(request).await.map_err(blocked("declaring the banks"))?;
        let shares = String::from_iter(BANKS.map(|bank| format!("{bank},1\n")));
        std::fs::write(self.folder.join("shares.csv"), format!("participant,share\n{shares}"))
            .map_err(blocked("writing the shares"))
    }

    /// None: there is no answer in time.
    pub(super) async fn open_date(&self) -> Option<String> {
        Some(timeout(self.patience(), self.connect().get_journal(JOURNAL)).await.ok()?.ok()?.business_date)
    }

    async fn change_account(&mut self, rule: v1::AccountRule) {
        let Some(business_date) = self.open_date().await else { return };
        let key = format!("rule-{}", self.clearing.next_serial());
        let change =
            v1::Entry { body: Some(Body::Account(rule.into())), business_date, ..entry(key, Kind::Account) };
        if let Ok(Err(error)) = timeout(self.patience(), once::append(&self.connect(), JOURNAL, change)).await
        {
            self.note(format_args!("an account is not changed: {error}"));
        }
    }

    pub(super) async fn take_credit_away(&mut self, bank: Bank) {
        let limits = vec![v1::Limit { floor: Some(0), ..wide_cap("CNY") }];
        self.change_account(v1::AccountRule { account: bank.into(), limits, ..Default::default() }).await;
    }

    /// Gives each bank its credit back, and lets a defaulter pay again. Returns whether any was restricted.
    pub(super) async fn lift_restrictions(&mut self) -> bool {
        let Ok(Ok(accounts)) =
            timeout(self.patience(), (&self.connect() as &dyn Reads).accounts(JOURNAL)).await
        else {
            return false;
        };
        let limits = vec![wide_cap("CNY")];
        let is_restricted = |rule: &v1::AccountRule| {
            BANKS.contains(&&*rule.account) && (rule.status() == Status::Frozen || rule.limits != limits)
        };
        let restricted = Vec::from_iter(accounts.into_iter().filter_map(|it| it.rule).filter(is_restricted));
        for v1::AccountRule { account, .. } in &restricted {
            let (account, limits, status) = (account.clone(), limits.clone(), Status::Open.into());
            self.change_account(v1::AccountRule { account, limits, status, ..Default::default() }).await;
        }
        !restricted.is_empty()
    }

    /// The clearing machine is lost together with the cluster's nodes in two of three cases, and always with a city that went on alone.
    pub(super) fn interrupt_clearing(&mut self) -> Result<(), Unmet> {
        self.clearing.is_cut_off = false;
        self.clearing.must_ask = true;
        self.notes.forget_steps();
        if self.rng.random_ratio(2, 3) || self.promises.is_misled {
            self.clearing.outbox += 1;
            self.count("outboxes lost");
            let standby = self.folder.join(STANDBY);
            self.clearing.is_outbox_new = !standby.exists();
            if standby.exists() {
                self.count("standby outboxes");
                std::fs::rename(standby, self.outbox()).map_err(blocked("moving the standby"))?;
            }
        }
        Ok(())
    }

    /// The remote site is cut off. It may have a copy of the outbox as that is now.
    pub(super) async fn keep_standby(&mut self) -> Result<(), Unmet> {
        let standby = self.folder.join(STANDBY);
        if standby.exists() || self.rng.random_ratio(1, 3) || Box::pin(self.deliver()).await?.is_some() {
            return Ok(());
        }
        copy_folder(&self.outbox(), &standby).map_err(blocked("copying the outbox"))
    }

    /// Salvage has said that numbers of files were used twice.
    pub(super) fn have_credits_compared(&mut self) {
        self.count("numbers used twice");
        (self.clearing.must_ask, self.clearing.must_compare) = (true, true);
    }

    /// Delivers, and lets the banks collect in three of four cases. Returns why not everything is delivered, if that is so.
    pub(super) async fn deliver(&mut self) -> Result<Option<String>, Unmet> {
        let connection = self.connect();
        let is_alone = connection.topology().await.is_ok_and(|topology| topology.alone);
        let mut order = deliver::Order {
            journal: JOURNAL.into(),
            out: self.outbox(),
            without_originals: true,
            begins: !self.clearing.must_ask,
            includes_city: is_alone || self.clearing.is_cut_off && self.script.class == DurabilityClass::City,
            ..Default::default()
        };
        // A careless operator lets the timer run, and asks the banks only if that fails.
        let Clearing { must_ask, is_outbox_new, must_compare, .. } = self.clearing;
        if must_ask && (!self.script.is_careless || is_outbox_new || must_compare) {
            order.last_files = self.clearing.ask_for_last_files();
        }
        let context = Context { journals: &connection, host: &connection };
        let ended = loop {
            let failure = match timeout(self.patience(), Box::pin(deliver::deliver(context, &order))).await {
                Ok(Ok(deliver::Delivered { ended: Ok(()), .. })) => break Ok(()),
                Ok(Ok(deliver::Delivered { ended: Err(failure), .. }) | Err(failure)) => failure,
                Err(_) => break Err(Failure::failed("it was killed")),
            };
            if !self.take_advice(&failure.message, &mut order)? {
                break Err(failure);
            }
        };
        self.clearing.must_ask &= ended.is_err();
        self.clearing.is_outbox_new &= ended.is_err();
        if ended.is_ok() && std::mem::take(&mut self.clearing.must_compare) {
            self.promises.compare_credits();
        }
        self.note(format_args!("a delivery ends with {:?}", ended.as_ref().map_err(|it| &it.message)));
        if self.rng.random_ratio(3, 4) {
            self.collect()?;
        }
        Ok(ended.err().map(|failure| failure.message))
    }

    /// Does what the message of a failed delivery says. Returns false if it says nothing that has not been tried.
    fn take_advice(&mut self, message: &str, order: &mut deliver::Order) -> Result<bool, Unmet> {
        if message.contains("--adopt makes it the one that counts") && !order.adopts {
            if self.clearing.collected_from == Some(self.clearing.outbox) {
                self.count("outboxes adopted");
                order.adopts = true;
            } else {
                self.count("outboxes put aside");
                self.clearing.outbox += 1;
                (order.out, order.last_files) = (self.outbox(), self.clearing.ask_for_last_files());
            }
            return Ok(true);
        }
        if message.contains("--last-file BANK=N") && order.last_files.is_empty() {
            self.count("last files demanded");
            order.last_files = self.clearing.ask_for_last_files();
            return Ok(true);
        }
        if message.contains("let the banks collect them") {
            self.collect()?;
            let named = std::mem::replace(&mut order.last_files, self.clearing.ask_for_last_files());
            if named != order.last_files {
                self.count("files collected late");
                order.void_from = None;
                return Ok(true);
            }
        }
        let named = message.split_once("`--void-from ").and_then(|(_, rest)| rest.split_once('`'));
        let seq = named.and_then(|(seq, _)| seq.parse().ok());
        if seq.is_none() || seq == order.void_from {
            return Ok(false);
        }
        self.count("deliveries taken back");
        order.void_from = seq;
        Ok(true)
    }

    fn outbox(&self) -> PathBuf {
        self.folder.join(format!("outbox-{}", self.clearing.outbox))
    }

    fn collect(&mut self) -> Result<(), Unmet> {
        let outbox = self.outbox();
        for bank in BANKS {
            if !files_in(&outbox.join(bank)).is_empty() {
                self.clearing.collected_from = Some(self.clearing.outbox);
            }
            self.clearing.gateways.entry(bank).or_default().collect(bank, &outbox)?;
        }
        for (.., amount) in self.clearing.credits() {
            let payment = self.promises.with_amount(amount);
            self.promises.show(payment.ok_or_else(|| format!("delivery: nobody has paid {amount}"))?);
        }
        Ok(())
    }

    /// Ends the open session, in one of three cases by a cut-off, and takes every closed session as far as `last`.
    pub(super) async fn clear(&mut self, last: Step) -> Result<(), Unmet> {
        let connection = self.connect();
        let open = connection.session(JOURNAL, 0).await.map_err(blocked("reading the session"))?;
        let ending = if *open.business_date < *NEXT_DATE && self.rng.random_ratio(1, 3) {
            self.count("cut-offs");
            cutoff_entry(&open.business_date, NEXT_DATE)
        } else {
            close_entry(open.number, &open.business_date)
        };
        let ended =
            once::append_named(&connection, ending, |entry| once::append(&connection, JOURNAL, entry));
        ended.await.map_err(blocked("ending a session"))?;
        for number in 1..=open.number {
            let session = connection.session(JOURNAL, number).await.map_err(blocked("reading a session"))?;
            let positions = (&connection as &dyn Reads).positions(JOURNAL, number).await;
            let has_positions = !positions.map_err(blocked("reading the positions"))?.positions.is_empty();
            let is_settled = session.settlements.iter().any(|it| it.stage() == Stage::Final);
            if session.closed && !is_settled && (has_positions || self.taken(number).exists()) {
                for step in [Step::Prepare, Step::Cover, Step::Final].into_iter().filter(|step| *step <= last)
                {
                    Box::pin(self.settle(number, step, false)).await?;
                }
            }
        }
        Ok(())
    }

    /// The folder with the instructions of a session that the central bank has taken.
    fn taken(&self, session: u32) -> PathBuf {
        self.folder.join(format!("taken-{session}"))
    }

    /// Takes a step, with each override that it asks for. `is_lost`: salvage has told the operator to take it by hand.
    pub(super) async fn settle(&mut self, session: u32, step: Step, is_lost: bool) -> Result<(), Unmet> {
        // Its correction has taken the place of these steps' instructions.
        let is_corrected = self.clearing.corrected.contains(&session);
        if is_corrected && (step == Step::Cover || step == Step::Prepare && !is_lost) {
            return Ok(());
        }
        let connection = self.connect();
        let (taken, out) =
            (self.taken(session), self.folder.join(format!("out-{}", self.clearing.next_serial())));
        let mut order = settle::Order {
            journal: JOURNAL.into(),
            session,
            currencies: vec!["CNY".into()],
            instructions: (step != Step::Final).then(|| out.clone()),
            overrides: Overrides::vouching(&[], "the board has decided"),
            ..Default::default()
        };
        order.overrides.doubts.extend(self.clearing.is_cut_off.then_some(Doubt::NoRemoteSite));
        let sent = Vec::from_iter(taken.exists().then(|| taken.clone()));
        if (is_lost || self.is_restored) && step != Step::Final {
            order.after_restore =
                settle::AfterRestore { none_sent: sent.is_empty(), sent: sent.clone(), last_sent: None };
        }
        let failed = self.clearing.failed_pay_in.as_ref().filter(|failed| failed.session == session);
        let cover = failed.map(|failed| settle::CoverOrder {
            defaulters: vec![failed.bank.clone()],
            paid: vec![typed(self.clearing.central_bank.paid_by(failed))],
            shares: Some(self.folder.join("shares.csv")),
            ..Default::default()
        });
        let context = Context { journals: &connection, host: &connection };
        loop {
            let ended = match (step, &cover) {
                (Step::Close, _) | (Step::Cover, None) => return Ok(()),
                (Step::Prepare, _) => Box::pin(settle::prepare(context, &order)).await.map(drop),
                (Step::Cover, Some(cover)) => Box::pin(settle::cover(context, &order, cover)).await.map(drop),
                (Step::Final, _) => {
                    let expected = if is_corrected { &[][..] } else { &sent };
                    Box::pin(settle::finalise(context, &order, &format!("RTGS-{session}"), expected))
                        .await
                        .map(drop)
                }
            };
            let Err(failure) = ended else { break };
            let named = failure.refusal.as_deref().and_then(Finding::behind).map(|finding| finding.doubt);
            let may_override =
                |doubt: &Doubt| !order.overrides.allows(*doubt) && (is_lost || *doubt != Doubt::OpenRecovery);
            let Some(doubt) = named.filter(may_override) else {
                return Err(format!("blocked: {step:?} of session {session} fails: {failure}"));
            };
            self.note(format_args!("{doubt} is overridden"));
            order.overrides.doubts.push(doubt);
        }
        self.note(format_args!("session {session} has reached {step:?}"));
        self.instruct_central_bank(session, &out)?;
        match step {
            Step::Cover => {
                self.count("covers");
                self.lift_restrictions().await;
            }
            Step::Final => self.count("settled sessions"),
            Step::Close | Step::Prepare => {}
        }
        Ok(())
    }

    /// Salvage has said to have the central bank correct its transfers to a session's positions, if they differ.
    pub(super) async fn correct_transfers(&mut self, session: u32) -> Result<(), Unmet> {
        let listed = (&self.connect() as &dyn Reads).positions(JOURNAL, session).await;
        let rows = listed.map_err(blocked("reading the positions"))?.positions;
        for bank in BANKS {
            let row = rows.iter().find(|row| row.participant == bank);
            let position =
                row.map_or(Ok(0), |row| row.position.parse()).map_err(blocked("reading a position"))?;
            if self.clearing.central_bank.correct(session, bank, "CNY", position) {
                self.count("transfers corrected");
                self.clearing.corrected.insert(session);
            }
        }
        Ok(())
    }

    /// The central bank executes the instructions in a folder, each once. The first pay-in of a run may fail.
    fn instruct_central_bank(&mut self, session: u32, folder: &Path) -> Result<(), Unmet> {
        let taken = self.taken(session);
        let is_first = !taken.exists();
        for (name, path) in files_in(folder).into_iter().filter(|(name, _)| !taken.join(name).exists()) {
            let copied = std::fs::create_dir_all(&taken).and_then(|()| std::fs::copy(path, taken.join(name)));
            copied.map_err(blocked("keeping an instruction"))?;
        }
        let Clearing { central_bank, failed_pay_in, .. } = &mut self.clearing;
        central_bank.receive(folder)?;
        if self.script.has_default && is_first && failed_pay_in.is_none() {
            *failed_pay_in = central_bank.fail_largest(|_| true);
        }
        central_bank.execute()
    }

    /// The payments that the journal has booked and has not reversed, each with its number.
    pub(super) async fn in_force(&self) -> Result<Vec<(usize, v1::StoredEntry)>, Unmet> {
        let request = v1::ReadRequest { journal: JOURNAL.into(), from_seq: 1, ..Default::default() };
        let all: Vec<_> =
            self.connect().read(request).try_collect().await.map_err(blocked("reading the journal"))?;
        let mut in_force: Vec<(usize, v1::StoredEntry)> = Vec::new();
        for stored in all.into_iter().filter(|stored| stored.refused.is_none()) {
            let Some(entry) = &stored.entry else { continue };
            let payment =
                entry.postings.first().and_then(|posting| self.promises.with_amount(posting.amount));
            match (entry.kind(), payment) {
                (Kind::Payment, Some(payment)) => in_force.push((payment, stored)),
                (Kind::Reversal, Some(payment)) => {
                    let at = in_force.iter().position(|(paid, _)| *paid == payment);
                    in_force
                        .remove(at.ok_or_else(|| format!("once: payment {payment} is given back twice"))?);
                }
                _ => {}
            }
        }
        Ok(in_force)
    }

    async fn numbers_in_force(&self) -> Result<Vec<usize>, Unmet> {
        Ok(self.in_force().await?.into_iter().map(|(payment, _)| payment).collect())
    }

    /// `claim` says why nothing may be missing, if that is so.
    pub(super) async fn check_promises(&self, claim: Option<&str>) -> Result<(), Unmet> {
        self.promises.check(&self.numbers_in_force().await?, claim)
    }

    /// After a verdict, the banks ask again, and the timers run.
    pub(super) async fn resume_clearing(&mut self) -> Result<(), Unmet> {
        self.lift_restrictions().await;
        self.retry_requests(true).await?;
        Box::pin(self.run_timer()).await?;
        match Box::pin(self.deliver()).await? {
            Some(why) => Err(blocked("a delivery")(why)),
            None => Ok(()),
        }
    }

    /// Settles and delivers what is left, and compares the banks' credits and cash with their promises.
    pub(super) async fn close_house(&mut self) -> Result<(), Unmet> {
        Box::pin(self.clear(Step::Final)).await?;
        if let Some(why) = Box::pin(self.deliver()).await? {
            return Err(blocked("the last delivery")(why));
        }
        self.collect()?;
        let in_force = self.numbers_in_force().await?;
        self.promises.check(&in_force, Some("the timers have run again"))?;
        self.promises.check_end(&in_force, &self.clearing.credits())?;
        let Clearing { failed_pay_in, corrected, .. } = &self.clearing;
        if failed_pay_in.as_ref().is_some_and(|failed| corrected.contains(&failed.session)) {
            // The simulated central bank corrects settlements, and no covers.
            self.count_seed("seeds whose cash is not judged");
            return Ok(());
        }
        let connection = self.connect();
        let accounts =
            (&connection as &dyn Reads).accounts(JOURNAL).await.map_err(blocked("reading the accounts"))?;
        let check =
            |bank| self.clearing.central_bank.check_bank(bank, "CNY", self.promises.net_of(bank), &accounts);
        BANKS.into_iter().try_for_each(check)
    }
}
