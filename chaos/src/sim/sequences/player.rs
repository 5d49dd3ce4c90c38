//! Plays the banks, their programs and the clearing house through one sequence, and tells the oracle what they hear.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum;
use futures::TryStreamExt;
use tercet_clearing::import::{self, Import};
use tercet_clearing::records::fee_marking;
use tercet_clearing::{Context, deliver, ends, once};
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use super::Played;
use super::events::{Event, Legs, Sequence, UETR};
use super::files::{self, AMOUNT, CUSTOMER, SWITCH};
use super::oracle::{Answer, Instruction, Oracle, fee_on};
use crate::sim::bank_files::{A, B, C, D, collect_credits};
use crate::sim::house::opening::{postings, wide_cap};
use crate::sim::house::paying::Lines;

const DATES: [&str; 3] = ["2026-01-05", "2026-01-06", "2026-01-07"];
/// Longer than the other events of a sequence take on simulated replicas.
const HOLD_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a step has failed.
type Step<T = ()> = Result<T, String>;

fn failed(error: impl std::fmt::Display) -> String {
    format!("failed: {error}")
}

pub(super) struct Player<'a> {
    context: Context<'a>,
    journal: &'a str,
    sequence: &'a Sequence,
    folder: &'a Path,
    /// Lets the open holds time out, where no clock does.
    time_out: &'a dyn Fn() -> Step,
    oracle: Oracle,
    day: usize,
    /// The number of the event in hand.
    step: usize,
    /// By name: the event and the day of each file in the inbox.
    inbox: BTreeMap<String, (Event, usize)>,
    /// The receipts of the oracle's holds.
    holds: Vec<v1::Receipt>,
    /// The keys of the entries by which A has paid B.
    payments: Vec<String>,
}

impl<'a> Player<'a> {
    /// Plays a sequence in a new journal. Its files lie below `folder` meanwhile.
    pub(super) async fn play(
        context: Context<'a>,
        journal: &'a str,
        sequence: &'a Sequence,
        folder: &Path,
        time_out: &'a dyn Fn() -> Step,
    ) -> Played {
        let folder = tempfile::tempdir_in(folder).map_err(failed)?;
        let (oracle, inbox, holds, payments) = Default::default();
        let mut player = Player {
            context,
            journal,
            sequence,
            folder: folder.path(),
            time_out,
            oracle,
            day: 0,
            step: 0,
            inbox,
            holds,
            payments,
        };
        player.open().await?;
        for event in &sequence.events {
            player.step += 1;
            if !player.can_happen(*event) {
                return Err(format!("{event:?} cannot happen as event {}", player.step));
            }
            Box::pin(player.happen(*event)).await?;
        }
        let next =
            Event::value_variants().iter().copied().filter(|event| player.can_happen(*event)).collect();
        Box::pin(player.finish()).await?;
        Ok(next)
    }

    fn can_happen(&self, event: Event) -> bool {
        match event {
            Event::Post | Event::Void | Event::TimeOut => self.oracle.open_hold().is_some(),
            Event::TwoHolds => !self.oracle.is_under_way(),
            Event::Return => self.oracle.returnable() >= AMOUNT / 2,
            Event::Refund => self.oracle.returnable() >= AMOUNT / 10,
            Event::ReturnToOther => self.sequence.legs == Legs::Shared,
            Event::CutOff => self.day + 1 < DATES.len(),
            Event::Inbox => !self.inbox.is_empty(),
            _ => true,
        }
    }

    /// Makes the journal as the manual advises.
    async fn open(&self) -> Step {
        let journal = v1::CreateJournalRequest {
            name: self.journal.to_owned(),
            currencies: vec![v1::Currency { code: "CNY".into(), digits: Some(2) }],
            business_date: DATES[0].into(),
            ..Default::default()
        };
        self.context.journals.create_journal(journal).await.map_err(failed)?;
        let amendment = v1::Amendment {
            hold_timeout_seconds: HOLD_TIMEOUT.as_secs().try_into().ok(),
            ..Default::default()
        };
        let amend = v1::Entry {
            body: Some(Body::Amendment(amendment.into())),
            ..self.entry("rules", Kind::Amendment)
        };
        self.append(vec![amend]).await.map_err(failed)?;
        let declare = |account: &str, participant: &str, role: Role| {
            let (account, participant) = (account.to_owned(), participant.to_owned());
            let entry = self.entry(&account, Kind::Account);
            let limits = Vec::from_iter((role == Role::Position).then(|| wide_cap("CNY")));
            let rule =
                v1::AccountRule { account, participant, limits, role: role.into(), ..Default::default() };
            v1::Entry { body: Some(Body::Account(rule.into())), ..entry }
        };
        let banks = [A, B, C, D, SWITCH].map(|bank| declare(bank, bank, Role::Position));
        let accounts = [&banks[..], &[declare(&fee_marking(SWITCH), "", Role::Internal)]].concat();
        std::fs::create_dir(self.folder.join("inbox")).map_err(failed)?;
        self.append(accounts).await.map(drop).map_err(failed)
    }

    async fn happen(&mut self, event: Event) -> Step {
        let label = if event == Event::Row {
            format!("Row-{}", self.day)
        } else {
            format!("{}-{event:?}", self.step)
        };
        if let Some(text) = files::file_of(event, self.sequence.uetr(), &label, DATES[self.day]) {
            let path = self.folder.join("inbox").join(&label);
            std::fs::write(&path, text).map_err(failed)?;
            if event == Event::Row {
                std::fs::write(path.with_extension("done"), "").map_err(failed)?;
            }
            self.inbox.insert(label, (event, self.day));
            return self.import(path).await;
        }
        let entries = match event {
            Event::Payment => vec![self.root("a", Kind::Payment, AMOUNT)],
            Event::Twice => {
                vec![self.root("a", Kind::Payment, AMOUNT), self.root("b", Kind::Payment, AMOUNT)]
            }
            Event::Hold => vec![self.root("a", Kind::Hold, AMOUNT)],
            Event::TwoHolds => {
                let part = |(name, tenths)| {
                    let hold = self.root(name, Kind::Hold, AMOUNT * tenths / 10);
                    v1::Entry { key: format!("tercet-part:{}", hold.key), ..hold }
                };
                [("a", 6_i64), ("b", 4)].map(part).into()
            }
            Event::Post | Event::Void => {
                Vec::from_iter(self.oracle.open_hold().map(|at| self.resolution(event, at)))
            }
            Event::Return => self.shares("R1", AMOUNT / 2).await?,
            Event::Refund => self.shares("I1", AMOUNT / 10).await?,
            Event::TimeOut => return self.let_holds_time_out().await,
            Event::CutOff => {
                self.day += 1;
                let cutoff = ends::cutoff_entry(DATES[self.day - 1], DATES[self.day]);
                return self.append(vec![cutoff]).await.map(drop).map_err(failed);
            }
            _ => return self.import(self.folder.join("inbox")).await,
        };
        let receipts = match self.append(entries).await {
            Err(ClientError::Refused(_)) => Vec::new(),
            receipts => receipts.map_err(failed)?,
        };
        let answer = receipts
            .first()
            .map_or(Answer::Rejected, |it| Answer::Accepted(it.seq, it.accounting_date.clone()));
        match event {
            Event::Hold | Event::TwoHolds => self.holds.extend(receipts),
            Event::Payment | Event::Twice | Event::Post => {
                self.payments.extend(receipts.into_iter().map(|it| it.key))
            }
            _ => {}
        }
        self.oracle.hear(
            self.sequence,
            &Instruction { event, label, is_file: false, is_timely: true },
            &answer,
        )
    }

    async fn append(&self, entries: Vec<v1::Entry>) -> Result<Vec<v1::Receipt>, ClientError> {
        let request = v1::AppendRequest { journal: self.journal.to_owned(), entries, ..Default::default() };
        Ok(self.context.journals.append(request).await?.receipts)
    }

    async fn get(&self, key: &str) -> Step<v1::StoredEntry> {
        once::get(self.context.journals, self.journal, By::Key(key.to_owned())).await.map_err(failed)
    }

    fn entry(&self, name: &str, kind: Kind) -> v1::Entry {
        let (key, business_date) = (format!("{}-{name}", self.step), DATES[self.day].to_owned());
        v1::Entry { key, kind: kind.into(), business_date, ..Default::default() }
    }

    /// The postings with which a program pays an amount from A to B.
    fn legs(&self, amount: i64) -> Vec<v1::Posting> {
        let mut legs = postings([A, B], amount, "CNY");
        match self.sequence.legs {
            Legs::Two => {}
            Legs::PayerFee => {
                legs[0].amount += fee_on(amount);
                legs.extend(postings([A, SWITCH], fee_on(amount), "CNY").pop());
            }
            Legs::PayeeFee => legs.extend(postings([B, SWITCH], fee_on(amount), "CNY")),
            Legs::Shared => legs.extend(postings([C, D], amount / 2, "CNY")),
        }
        legs
    }

    fn root(&self, name: &str, kind: Kind, amount: i64) -> v1::Entry {
        let [instruction_id, end_to_end_id, transaction_id, uetr] =
            ["I1", "E1", "T1", self.sequence.uetr()].map(String::from);
        v1::Entry {
            postings: self.legs(amount),
            references: Some(v1::References {
                instruction_id,
                end_to_end_id,
                transaction_id,
                uetr,
                ..Default::default()
            }),
            payload: format!("credit account {CUSTOMER}").into(),
            ..self.entry(name, kind)
        }
    }

    /// The POST or the VOID of a hold. It has no references of its own.
    fn resolution(&self, event: Event, at: usize) -> v1::Entry {
        let (kind, relation, postings) = match event {
            Event::Post => (Kind::Post, Relation::Posts, self.legs(self.oracle.holds[at].amount / 2)),
            _ => (Kind::Void, Relation::Voids, Vec::new()),
        };
        let v1::Receipt { key, content_hash, .. } = self.holds[at].clone();
        let link = v1::Link { relation: relation.into(), key, content_hash };
        v1::Entry { postings, link: Some(link.into()), ..self.entry("a", kind) }
    }

    /// The entries by which a program gives back an amount, from the oldest payments that have money left. They copy the references.
    async fn shares(&self, id: &str, mut amount: i64) -> Step<Vec<v1::Entry>> {
        let mut shares = Vec::new();
        for key in &self.payments {
            let v1::StoredEntry { entry, undone, content_hash, .. } = self.get(key).await?;
            let v1::Entry { postings: paid, references, .. } = entry.unwrap_or_default();
            let left = undone.filter(|undone| undone.by_seq > 0).map_or(paid, |undone| undone.left);
            let left =
                left.iter().find(|it| it.account == B && it.side() == Side::Credit).map_or(0, |it| it.amount);
            let mut references = references.or(self.root("", Kind::Hold, 0).references).unwrap_or_default();
            id.clone_into(&mut references.instruction_id);
            shares.extend((left.min(amount) > 0).then(|| v1::Entry {
                postings: postings([B, A], left.min(amount), "CNY"),
                references: Some(references),
                link: Some(
                    v1::Link { relation: Relation::Returns.into(), key: key.clone(), content_hash }.into(),
                ),
                ..self.entry(&format!("back-{key}"), Kind::Reversal)
            }));
            amount -= left.min(amount);
        }
        Ok(shares)
    }

    async fn let_holds_time_out(&mut self) -> Step {
        (self.time_out)()?;
        tokio::time::sleep(HOLD_TIMEOUT + Duration::from_secs(1)).await;
        for hold in &self.holds {
            if self.get(&hold.key).await?.fate.is_none_or(|fate| fate.state() == State::Open) {
                return Err(format!("failed: the hold {} does not time out", hold.key));
            }
        }
        self.oracle.holds.iter_mut().for_each(|hold| hold.left = 0);
        Ok(())
    }

    /// The lines of an import. `is_confirmed`: the path is a file that repeats nothing.
    async fn run_import(&self, path: PathBuf, is_confirmed: bool) -> Step<Vec<serde_json::Value>> {
        let expected = if path.is_dir() { self.inbox.len() } else { 1 };
        let order = import::Order {
            not_repeated: Vec::from_iter(is_confirmed.then(|| path.display().to_string())),
            paths: vec![path],
            any_sender: true,
            ..Default::default()
        };
        let mut lines = Lines::default();
        let import = Import::list(self.context.host, &order).map_err(failed)?;
        Box::pin(import.run(self.context, self.journal, &mut lines)).await.map_err(failed)?;
        if lines.0.len() != expected {
            return Err(format!("failed: {expected} transactions have the answers {:?}", lines.0));
        }
        Ok(lines.0)
    }

    async fn import(&mut self, path: PathBuf) -> Step {
        for mut line in self.run_import(path, false).await? {
            let label = line["file"].as_str().unwrap_or_default().to_owned();
            let (event, day) =
                *self.inbox.get(&label).ok_or_else(|| failed(format!("{label} was never sent")))?;
            let instruction = Instruction { event, label, is_file: true, is_timely: day == self.day };
            if line["status"] == "PDNG" && self.oracle.may_wait(self.sequence, &instruction) {
                let path = self.folder.join("inbox").join(&instruction.label);
                line = self.run_import(path, true).await?.remove(0);
            }
            let text = |name: &str| line[name].as_str().unwrap_or_default().to_owned();
            let key = text("key");
            let answer = match &*text("status") {
                "ACSP" | "ACWC" => {
                    Answer::Accepted(line["seq"].as_u64().unwrap_or(0), text("accounting_date"))
                }
                "PDNG" => Answer::Pending,
                _ => Answer::Rejected,
            };
            let is_payment = matches!(event, Event::Row | Event::Pacs008 | Event::Pacs009);
            if is_payment && matches!(answer, Answer::Accepted(..)) && !self.payments.contains(&key) {
                self.payments.push(key);
            }
            self.oracle
                .hear(self.sequence, &instruction, &answer)
                .map_err(|why| format!("{why} ({})", text("why")))?;
        }
        Ok(())
    }

    /// The timer imports the inbox once more, the banks collect their files, and each date is searched.
    async fn finish(&mut self) -> Step {
        if !self.inbox.is_empty() {
            self.import(self.folder.join("inbox")).await?;
        }
        let (journal, journals, legs) = (self.journal.to_owned(), self.context.journals, self.sequence.legs);
        let request = v1::ReadRequest { journal: journal.clone(), from_seq: 1, ..Default::default() };
        let entries: Vec<_> = journals.read(request).try_collect().await.map_err(failed)?;
        let booked = || entries.iter().filter(|it| it.refused.is_none()).flat_map(|it| &it.entry);
        if let Some(waiver) = booked().find(|entry| entry.key.starts_with("tercet-waiver-")) {
            return Err(format!(
                "waivers: nobody has asked for {}",
                String::from_utf8_lossy(&waiver.payload)
            ));
        }
        self.oracle.check_balances(legs, |bank| {
            let postings = booked().filter(|it| it.kind() != Kind::Hold).flat_map(|it| &it.postings);
            postings
                .filter(|it| it.account == bank)
                .map(|it| if it.side() == Side::Debit { -it.amount } else { it.amount })
                .sum()
        })?;

        let order = deliver::Order {
            journal: journal.clone(),
            out: self.folder.join("outbox"),
            begins: true,
            // Nobody can tell whom the payload of a shared entry is about.
            without_originals: legs == Legs::Shared,
            ..Default::default()
        };
        Box::pin(deliver::deliver(self.context, &order)).await.and_then(|it| it.ended).map_err(failed)?;
        for bank in [A, B, C, D, SWITCH] {
            self.oracle.check_delivery(
                legs,
                bank,
                &collect_credits(&order.out.join(bank)).map_err(failed)?,
            )?;
        }

        for date in DATES.into_iter().take(self.day + 1) {
            let references: &[&str] = if self.sequence.has_uetr { &[UETR] } else { &["T1", "B1"] };
            let references = references.iter().copied().map(String::from).collect();
            let (journal, from_date, to_date) = (journal.clone(), date.into(), date.into());
            let request = v1::FindEntriesRequest {
                journal,
                references,
                from_date,
                to_date,
                follow_holds: true,
                ..Default::default()
            };
            let found = journals.find_entries(&request).await.map_err(failed)?.entries;
            let is_missed = |(of, seq): &&(String, u64)| of == date && found.iter().all(|it| it.seq != *seq);
            if let Some((_, seq)) = self.oracle.movements.iter().find(is_missed) {
                return Err(format!("enquiry: a search of {date} misses seq {seq}"));
            }
        }
        Ok(())
    }
}
