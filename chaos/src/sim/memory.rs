//! One journal on the real ledger, without Raft, a log or an index.
//!
//! It imitates what a replica adds: witnesses, receipts, reads, searches and time-outs. `sequences --replicas` runs on the real ones.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, future};
use tercet_clearing::Reads;
use tercet_clearing::records::timeout_key;
use tercet_clearing::{Host, Journals, Reply};
use tercet_ledger::ledger::{
    BalanceRow, Command, EntryOutcome, HeldReturn, IndexFault, KeyIndex, Ledger, Outcome, PreparedCommand,
    ProposalBuilder, ProposalHeader,
};
use tercet_ledger::{conversion, payment};
use tercet_proto::canonical::{EntryHasher, JournalSettings};
use tercet_proto::client::{ClientError, Found, Statement};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::get_entry_request::By;

/// Noon of the first business date.
const START_S: i64 = 1_767_614_400;

/// The index of a ledger that writes no checkpoint.
struct EmptyIndex;

impl KeyIndex for EmptyIndex {
    fn get(&self, _: &[u8]) -> Result<Option<Vec<u8>>, IndexFault> {
        Ok(None)
    }

    fn scan_prefix(&self, _: &[u8], _: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), IndexFault> {
        Ok(())
    }
}

struct State {
    ledger: Ledger,
    name: String,
    entries: Vec<v1::StoredEntry>,
    /// The position of each key in `entries`.
    positions: HashMap<String, usize>,
    now_s: i64,
}

/// See the module's description.
pub(super) struct Memory(Mutex<State>);

fn internal(why: impl std::fmt::Debug) -> Refusal {
    Refusal::new(Reason::Internal, "", format!("{why:?}"))
}

impl State {
    fn apply(&mut self, command: &PreparedCommand) -> Result<Outcome, Refusal> {
        let index = self.ledger.applied().map_or(1, |(_, index)| index + 1);
        let (leader_clock_us, placed) = (self.now_s * 1_000_000, index - 1);
        let header =
            ProposalHeader { leader: 1, leader_clock_us, city_watermark: placed, geo_watermark: placed };
        let mut proposal = ProposalBuilder::new(header);
        proposal.push_prepared(command);
        match self.ledger.apply(1, index, &proposal.finish())?.pop() {
            Some(Outcome::Refused(refusal)) => Err(refusal),
            outcome => outcome.ok_or_else(|| internal("no outcome")),
        }
    }

    fn journal(&self) -> Result<v1::Journal, Refusal> {
        let journal = self.ledger.journal(&self.name).ok_or_else(|| internal("no journal"))?;
        let delivery = Some(v1::journal::Delivery { may_record: true, ..Default::default() });
        Ok(v1::Journal { delivery, ..journal.to_proto(journal.head(), u64::MAX) })
    }

    fn by_key(&self, key: &str) -> Option<&v1::StoredEntry> {
        self.entries.get(*self.positions.get(key)?)
    }

    fn target(&self, entry: &v1::Entry) -> Option<&v1::Entry> {
        self.by_key(&entry.link.as_ref()?.key)?.entry.as_ref()
    }

    /// The command that a leader proposes for a request.
    fn prepare(&self, request: &v1::AppendRequest) -> Result<PreparedCommand, Refusal> {
        let witness =
            |(number, entry)| Some((number, EntryHasher::of(self.target(entry)?).ok()?.into_content()));
        let held_return = |(number, id, key)| {
            let post = self.by_key(key)?.entry.as_ref().filter(|post| post.kind() == Kind::Post)?;
            Some(HeldReturn::new(number, id, post.clone(), self.target(post)?))
        };
        let command = PreparedCommand::append(request)?
            .with_witnesses(&Vec::from_iter((0..).zip(&request.entries).filter_map(witness)))?
            .with_held_returns(&Vec::from_iter(
                HeldReturn::candidates(&request.into()).filter_map(held_return),
            ))?;
        let is_amendment = request.entries.iter().any(|entry| matches!(entry.body, Some(Body::Amendment(_))));
        if is_amendment { command.with_payment_rules() } else { Ok(command) }
    }

    fn append(&mut self, request: v1::AppendRequest) -> Result<v1::AppendResponse, Refusal> {
        let outcomes = match self.apply(&self.prepare(&request)?)? {
            Outcome::Appended { entries, .. } => entries,
            other => return Err(internal(other)),
        };
        let mut receipts = Vec::new();
        for (entry, outcome) in request.entries.into_iter().zip(outcomes) {
            let key = entry.key.clone();
            if let EntryOutcome::New {
                seq,
                content_hash,
                entry_hash,
                chain_hash,
                recorded_at_us,
                booking,
                result,
            } = outcome
            {
                let [content_hash, entry_hash, chain_hash] =
                    [content_hash, entry_hash, chain_hash].map(|it| Bytes::from(it.to_vec()));
                self.positions.insert(key.clone(), self.entries.len());
                self.entries.push(v1::StoredEntry {
                    seq,
                    entry: Some(entry),
                    recorded_at_us,
                    content_hash,
                    entry_hash,
                    chain_hash,
                    session: booking.session,
                    accounting_date: booking.date.map(|date| date.to_string()).unwrap_or_default(),
                    refused: result.to_proto(),
                    ..Default::default()
                });
            }
            let stored = self.get(&By::Seq(outcome.seq()))?;
            receipts.push(match outcome {
                EntryOutcome::Conflict { seq } => {
                    let refused = Some(
                        Refusal::new(Reason::KeyConflict, "key", "it is taken")
                            .with("seq", seq.to_string())
                            .into_message(),
                    );
                    v1::Receipt { key, refused, ..Default::default() }
                }
                EntryOutcome::Doubt { seq } => {
                    let doubt = tercet_ledger::ledger::doubt_refusal(seq, "its references")
                        .with("seq", seq.to_string());
                    v1::Receipt { key, refused: Some(doubt.into_message()), ..Default::default() }
                }
                _ => v1::Receipt {
                    key,
                    seq: stored.seq,
                    replayed: matches!(outcome, EntryOutcome::Replayed { .. }),
                    content_hash: stored.content_hash,
                    chain_hash: stored.chain_hash,
                    session: stored.session,
                    accounting_date: stored.accounting_date,
                    refused: stored.refused,
                    ..Default::default()
                },
            });
        }
        Ok(v1::AppendResponse { receipts, ..Default::default() })
    }

    fn get(&self, by: &By) -> Result<v1::StoredEntry, Refusal> {
        let found = match by {
            By::Seq(seq) => {
                self.entries.binary_search_by_key(seq, |it| it.seq).ok().map(|at| &self.entries[at])
            }
            By::Key(key) => self.by_key(key),
        };
        let mut stored =
            found.cloned().ok_or_else(|| Refusal::new(Reason::EntryNotFound, "", "no such entry"))?;
        let Some(entry) = stored.entry.as_ref().filter(|_| stored.refused.is_none()) else {
            return Ok(stored);
        };
        stored.undone =
            self.ledger.undone(&self.name, stored.seq)?.map(|undone| undone.to_proto(&entry.postings));
        if entry.kind() == Kind::Hold {
            let reserved = entry.postings.iter().map(|it| u128::from(it.amount.unsigned_abs())).sum();
            stored.fate = Some(self.ledger.detailed_fate(&self.name, stored.seq, reserved, u64::MAX)?);
        }
        Ok(stored)
    }

    fn positions(&self, journal: &str, number: u32) -> Result<v1::GetPositionsResponse, Refusal> {
        let record = self.ledger.session(journal, number)?;
        let record = record.ok_or_else(|| Refusal::new(Reason::SessionNotFound, "", "no such session"))?;
        let settlements = self.ledger.settlements(journal, record.session.number)?;
        let positions = record.positions.iter().map(|row| v1::Position {
            participant: row.participant.to_string(),
            currency: String::from_utf8_lossy(&row.currency).into_owned(),
            debits: row.totals.debits.to_string(),
            credits: row.totals.credits.to_string(),
            position: row.totals.balance().to_string(),
        });
        Ok(v1::GetPositionsResponse {
            session: Some(v1::Session { settlements, ..record.session.to_proto() }),
            positions: positions.collect(),
            as_of_seq: self.entries.last().map_or(0, |last| last.seq),
            ..Default::default()
        })
    }

    /// Only the lines, without balances. A period without a beginning is its last date.
    fn statement(&self, request: &v1::GetStatementRequest) -> Statement {
        let last = self.entries.last().map(|it| &it.accounting_date).filter(|_| request.to_date.is_empty());
        let to_date = last.unwrap_or(&request.to_date);
        let period = if request.from_date.is_empty() { to_date } else { &request.from_date }..=to_date;
        let mut lines = Vec::new();
        for stored in
            self.entries.iter().filter(|it| it.refused.is_none() && period.contains(&&it.accounting_date))
        {
            let Some(entry) = stored.entry.as_ref().filter(|it| it.kind().moves_balances()) else { continue };
            for posting in entry.postings.iter().filter(|it| it.account == request.account) {
                let mut entry = entry.clone();
                if let Some(hold) = self.target(&entry).filter(|_| entry.kind() == Kind::Post) {
                    payment::inherit(&mut entry, hold);
                }
                lines.push(v1::StatementLine {
                    seq: stored.seq,
                    date: stored.accounting_date.clone(),
                    session: stored.session,
                    key: entry.key,
                    kind: entry.kind,
                    side: posting.side,
                    amount: posting.amount,
                    currency: posting.currency.clone(),
                    references: entry.references,
                    ..Default::default()
                });
            }
        }
        Statement { lines, ..Default::default() }
    }

    fn find(&self, request: &v1::FindEntriesRequest) -> Result<Found, Refusal> {
        let wanted = HashSet::<&String>::from_iter(&request.references);
        if request.by_name {
            let existing = request.seqs.iter().copied().filter(|seq| self.get(&By::Seq(*seq)).is_ok());
            let mut seqs = std::collections::BTreeSet::from_iter(existing);
            for (at, name) in request.references.iter().enumerate() {
                let payer = request.payers.get(at).map(String::as_str).filter(|payer| !payer.is_empty());
                seqs.extend(self.ledger.locate_key(&self.name, name)?);
                if name.len() == tercet_proto::limits::UETR_BYTES && !name.contains(':') {
                    seqs.extend(self.ledger.users_of_uetr(&self.name, name, payer)?);
                }
            }
            let entries = seqs.into_iter().map(|seq| self.get(&By::Seq(seq))).collect::<Result<_, _>>()?;
            return Ok(Found { entries, ..Default::default() });
        }
        let has_reference = |entry: &v1::Entry| {
            let ids =
                entry.references.iter().flat_map(|ids| [&ids.uetr, &ids.transaction_id, &ids.end_to_end_id]);
            ids.chain([&entry.key])
                .chain(entry.link.iter().map(|link| &link.key))
                .any(|it| wanted.contains(it))
        };
        let is_followed = |entry: &v1::Entry| {
            request.follow_holds
                && self.target(entry).is_some_and(|hold| hold.kind() == Kind::Hold && has_reference(hold))
        };
        let to_date = Some(request.to_date.clone())
            .filter(|date| !date.is_empty())
            .unwrap_or(self.journal()?.business_date);
        let in_period =
            self.entries.iter().filter(|it| (&request.from_date..=&to_date).contains(&&it.accounting_date));
        let mut dates = Vec::from_iter(in_period.clone().map(|stored| stored.accounting_date.clone()));
        dates.sort();
        dates.dedup();
        let matches = |it: &&v1::StoredEntry| {
            it.seq >= request.from_seq
                && it.entry.iter().any(|entry| has_reference(entry) || is_followed(entry))
        };
        let entries = in_period.filter(matches).cloned().collect();
        let from_date = dates.first().unwrap_or(&to_date).clone();
        Ok(Found { period: v1::Period { from_date, to_date, dates, ..Default::default() }, entries })
    }
}

impl Memory {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State {
            ledger: Ledger::new(0, Arc::new(EmptyIndex)),
            name: String::new(),
            entries: Vec::new(),
            positions: HashMap::new(),
            now_s: START_S,
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answer<T: Send + 'static>(&self, work: impl FnOnce(&mut State) -> Result<T, Refusal>) -> Reply<'_, T> {
        future::ready(work(&mut self.state()).map_err(ClientError::Refused)).boxed()
    }

    /// Sets the clock forward.
    pub(super) fn skip(&self, seconds: i64) {
        self.state().now_s += seconds;
    }

    /// Voids all open holds as a leader does.
    pub(super) fn time_out_holds(&self) -> Result<(), String> {
        let mut state = self.state();
        let business_date = state.journal().map_err(|refusal| refusal.to_string())?.business_date;
        let open =
            Vec::from_iter(state.ledger.journal(&state.name).into_iter().flat_map(|it| it.holds_after(0)));
        let void = |hold: &v1::StoredEntry| {
            let (key, content_hash) = (hold.entry.as_ref()?.key.clone(), hold.content_hash.clone());
            let link = v1::Link { relation: v1::link::Relation::Voids.into(), key, content_hash };
            let (key, business_date) = (timeout_key(&hold.content_hash), business_date.clone());
            Some(v1::Entry {
                key,
                kind: Kind::Void.into(),
                business_date,
                link: Some(link.into()),
                ..Default::default()
            })
        };
        let entries =
            state.entries.iter().filter(|stored| open.contains(&stored.seq)).filter_map(void).collect();
        let request = v1::AppendRequest { journal: state.name.clone(), entries, ..Default::default() };
        state.append(request).map(drop).map_err(|refusal| refusal.to_string())
    }
}

impl Reads for Memory {
    fn topology(&self) -> Reply<'_, v1::TopologyInfo> {
        self.answer(|_| {
            Ok(v1::TopologyInfo { level: tercet_datadir::level::SPOKEN.into(), ..Default::default() })
        })
    }

    fn access(&self) -> Reply<'_, v1::AccessTable> {
        self.answer(|_| Ok(v1::AccessTable::default()))
    }

    fn get_journal<'a>(&'a self, _: &'a str) -> Reply<'a, v1::Journal> {
        self.answer(|state| state.journal())
    }

    fn get_entry(&self, request: v1::GetEntryRequest) -> Reply<'_, v1::StoredEntry> {
        self.answer(|state| state.get(&request.by.unwrap_or(By::Seq(0))))
    }

    fn read(&self, request: v1::ReadRequest) -> BoxStream<'_, Result<v1::StoredEntry, ClientError>> {
        let seqs = request.from_seq..=if request.to_seq == 0 { u64::MAX } else { request.to_seq };
        let entries =
            Vec::from_iter(self.state().entries.iter().filter(|it| seqs.contains(&it.seq)).cloned());
        stream::iter(entries).map(Ok).boxed()
    }

    fn session<'a>(&'a self, journal: &'a str, number: u32) -> Reply<'a, v1::Session> {
        self.answer(|state| Ok(state.positions(journal, number)?.session.unwrap_or_default()))
    }

    fn accounts_page<'a>(
        &'a self,
        request: &'a v1::ListAccountsRequest,
    ) -> Reply<'a, v1::ListAccountsResponse> {
        self.answer(|state| {
            let journal = state.ledger.journal(&request.journal).ok_or_else(|| internal("no journal"))?;
            let balance = |row: &BalanceRow| v1::Balance {
                account: row.account.clone(),
                currency: row.currency.clone(),
                debits: row.totals.debits.to_string(),
                credits: row.totals.credits.to_string(),
                balance: row.totals.balance().to_string(),
                held_debits: row.held.debits.to_string(),
                held_credits: row.held.credits.to_string(),
                available: journal.available(row, u64::MAX).map(|it| it.to_string()).unwrap_or_default(),
                ..Default::default()
            };
            let accounts = journal.accounts_after(None).map(|(name, account)| v1::Account {
                rule: Some(journal.rule_of(name, account)),
                balances: journal
                    .balances(Some(name), None, usize::MAX, u64::MAX)
                    .iter()
                    .map(balance)
                    .collect(),
                declared_seq: account.declared_seq,
                changed_seq: account.changed_seq,
            });
            Ok(v1::ListAccountsResponse {
                accounts: accounts.collect(),
                as_of_seq: journal.head().seq,
                ..Default::default()
            })
        })
    }

    fn positions_page<'a>(
        &'a self,
        request: &'a v1::GetPositionsRequest,
    ) -> Reply<'a, v1::GetPositionsResponse> {
        self.answer(|state| state.positions(&request.journal, request.session))
    }

    fn statement<'a>(
        &'a self,
        request: &'a v1::GetStatementRequest,
        _: &'a (dyn Fn() + Sync),
    ) -> Reply<'a, Statement> {
        self.answer(|state| Ok(state.statement(request)))
    }

    fn nonce(&self) -> u64 {
        self.state().entries.len() as u64
    }
}

impl Journals for Memory {
    fn create_journal(&self, request: v1::CreateJournalRequest) -> Reply<'_, v1::Journal> {
        self.answer(|state| {
            state.apply(&PreparedCommand::new(&Command::CreateJournal(JournalSettings::from_request(
                &request,
            )?))?)?;
            state.name.clone_from(&request.name);
            let first = v1::Entry {
                key: conversion::amendment_key(1),
                kind: Kind::Amendment.into(),
                business_date: request.business_date,
                body: Some(Body::Amendment(conversion::amendment(&[]).into())),
                ..Default::default()
            };
            state.append(v1::AppendRequest {
                journal: request.name,
                entries: vec![first],
                ..Default::default()
            })?;
            state.journal()
        })
    }

    fn append(&self, request: v1::AppendRequest) -> Reply<'_, v1::AppendResponse> {
        self.answer(|state| state.append(request))
    }

    fn find_entries<'a>(&'a self, request: &'a v1::FindEntriesRequest) -> Reply<'a, Found> {
        self.answer(|state| state.find(request))
    }
}

impl Host for Memory {
    /// The oracle judges what happens to the money, whatever was said about it.
    fn notify(&self, _: tercet_clearing::Notice, _: &str) {}

    fn now_s(&self) -> i64 {
        self.state().now_s
    }
}
