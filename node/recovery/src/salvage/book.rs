//! Books the lost entries of one epoch that need no decision, request by request.
//!
//! Invariants: every request is all or nothing, so a refusal uses up no key; no session or date is ended, and no step of clearing
//! is taken, before the earlier entries of its journal are decided;
//! the decisions about a conversion are booked last and together, because the leader acts on them at once; the result comes from a pass that has booked nothing, and so from what the cluster holds.

use std::collections::{BTreeMap, HashMap, HashSet};

use tercet_clearing::conversion::{LEVEL, question_of};
use tercet_clearing::overrides::{Doubt, Overrides};
use tercet_datadir::salvage::{Evidence, History};
use tercet_ledger::records::AS_WRITER;
use tercet_proto::client::ClientError;
use tercet_proto::reason::{Reason, Retry};
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Status;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::salvage_report::Pending;

use super::decide::{Action, Decisions, ask};
use super::outcome::{Judge, all_rules, is_rejection, name_of, sets_timeout};
use super::output::Output;
use super::repeat::{by_hand, has_same_positions, is_step, settlement_of};
use super::survey::{Line, survey};
use super::tally::Tally;
use super::tombstones;
use crate::control::Control;
use crate::error::Error;
use crate::salvaged::holds::mark_holds;
use crate::salvaged::references::repeated_seqs;

/// An entry that is neither in the cluster nor left out, or that lacks its tombstone.
pub(super) struct Missing {
    pub(super) evidence: Evidence,
    pub(super) is_unlikely: bool,
}

/// One pass over the lost entries.
struct Pass<'a> {
    client: &'a dyn Control,
    groups: &'a [History<'a>],
    decisions: &'a Decisions,
    output: &'a dyn Output,
    tally: Tally,
    /// The journals with an entry that is not decided.
    incomplete: HashSet<String>,
    /// The journals in which the end of a session or date is not booked. Later entries would land in the wrong session.
    halted: HashSet<String>,
    /// The journals, sessions and currencies of which a step is left out.
    broken: HashSet<(String, u32, String)>,
    /// The journals in which an amendment is not decided, and what it is. Later holds might never time out, or later limits replace others.
    unamended: HashMap<String, &'static str>,
    /// The decisions about conversions that are put off, by journal. None: they are not put off.
    put_off: Option<BTreeMap<String, Vec<v1::Entry>>>,
}

impl Pass<'_> {
    async fn take(
        &mut self,
        request: Vec<Line>,
        journal: Option<&v1::Journal>,
        judge: &Judge,
    ) -> Result<(), Error> {
        let Some(first) = request.first().map(|line| &line.old) else { return Ok(()) };
        let (name, ends_session) =
            (first.salvaged.journal.clone(), matches!(first.entry.kind(), Kind::Cutoff | Kind::Session));
        let mut actions = self.decisions.of_request(&request);
        for (line, action) in request.iter().zip(&mut actions) {
            let notes = tombstones::due(line, action);
            if notes.is_empty() {
                continue;
            }
            if tombstones::append(self.client, &line.old, notes).await? {
                self.tally.tombstones += 1;
            } else {
                *action = ask(&line.old, "another entry has just taken its key. Repeat the command", "");
            }
        }
        let decisions = actions.iter().map_while(|action| match action {
            Action::Book(entry) if question_of(entry).is_some() => Some((**entry).clone()),
            _ => None,
        });
        let decisions: Vec<v1::Entry> = decisions.collect();
        let is_decision = decisions.len() == actions.len();
        if let Some(put_off) = self.put_off.as_mut().filter(|_| is_decision) {
            put_off.entry(name).or_default().extend(decisions);
            return Ok(());
        }
        let is_step = request.iter().all(|line| is_step(&line.old.entry));
        let is_early =
            self.halted.contains(&name) || (ends_session || is_step) && self.incomplete.contains(&name);
        let settlement = request.iter().find_map(|line| settlement_of(&line.old.entry));
        let settlement = settlement.map(|(session, currency)| (name.clone(), session, currency.to_owned()));
        let is_due = |action: &Action| matches!(action, Action::Book(_));
        if let Some(at) = actions.iter().position(is_due) {
            let has_sessions = journal.is_some_and(|journal| journal.days() == v1::DaysRule::Sessions);
            let has_all_rules = journal.is_some_and(|journal| journal.all_rules_from > 0);
            let obstacle = if request.iter().all(|line| is_rejection(&line.old.entry)) {
                // It waits for nothing: until it is back, an import can book its transaction.
                self.append(&request, &actions, false).await?
            } else if is_early {
                Some((at, Action::Wait("earlier entries of its journal have to be decided first".to_owned())))
            } else if let Some(what) = self.unamended.get(&name) {
                Some((at, Action::Wait(format!("{what} has to be decided first"))))
            } else if let Some(settlement) = settlement.as_ref().filter(|_| is_step)
                && let Some(obstacle) = self.obstacle_of_step(settlement).await?
            {
                Some((at, Action::Ask(by_hand(&name, &request[at].old.entry, obstacle))))
            } else if has_sessions
                && !is_step
                && let Some(moved) = self.changed_settlement(&request, &actions, judge).await?
            {
                let why = "it would be booked in another session, and instructions may have been sent for one of the two";
                Some((moved, ask(&request[moved].old, why, "--accept")))
            } else {
                self.append(&request, &actions, has_all_rules).await?
            };
            for (at, action) in actions.iter_mut().enumerate().filter(|(_, action)| is_due(action)) {
                *action = match &obstacle {
                    None => Action::Present,
                    Some((culprit, instead)) if *culprit == at => instead.clone(),
                    Some((culprit, _)) => {
                        Action::Wait(format!("it was one request with {}", name_of(&request[*culprit].old)))
                    }
                };
            }
        }
        self.broken.extend(settlement.filter(|_| actions.contains(&Action::Leave)));
        let entries = request.len();
        for (mut line, action) in request.into_iter().zip(actions) {
            self.tally.present += u64::from(action == Action::Present);
            self.tally.left.extend((action == Action::Leave).then(|| name_of(&line.old)));
            self.tally.accepted.extend(self.decisions.accepted(&line, &action));
            let (list, pending) = match action {
                Action::Ask(pending) if is_step && is_early => (&mut self.tally.waiting, pending),
                Action::Ask(pending) => (&mut self.tally.undecided, pending),
                Action::Wait(why) => (
                    &mut self.tally.waiting,
                    Pending { entry: name_of(&line.old), why, ..Default::default() },
                ),
                _ => continue,
            };
            self.incomplete.insert(name.clone());
            self.halted.extend(ends_session.then(|| name.clone()));
            if sets_timeout(&line.old.entry) {
                self.unamended.insert(name.clone(), "an earlier change of the time-out");
            } else if all_rules(&line.old.entry).is_some() && journal.is_some_and(|it| it.all_rules_from == 0)
            {
                self.unamended.insert(name.clone(), "the conversion of its journal");
            }
            line.withhold(&pending.why);
            self.tally.lines.push(line.written(entries)?.1);
            list.push(pending);
        }
        Ok(())
    }

    /// Why the next step of a settlement cannot be repeated as it was.
    async fn obstacle_of_step(
        &self,
        settlement: &(String, u32, String),
    ) -> Result<Option<&'static str>, Error> {
        let (journal, session, currency) = settlement;
        Ok(match has_same_positions(self.client, self.groups, journal, (*session, currency)).await? {
            None => Some("the positions that its session had are unknown"),
            Some(false) => Some("its session has other positions now, or is not closed"),
            Some(true) => {
                self.broken.contains(settlement).then_some("an earlier step of its settlement is left out")
            }
        })
    }

    /// The position of an entry that would be settled twice or never in the open session.
    async fn changed_settlement(
        &self,
        request: &[Line],
        actions: &[Action],
        judge: &Judge,
    ) -> Result<Option<usize>, Error> {
        let journal = &request[0].old.salvaged.journal;
        if !judge.has_settlements(journal) {
            return Ok(None);
        }
        let open = self.client.session(journal, 0).await?.number;
        Ok(request.iter().zip(actions).position(|(Line { old, .. }, action)| {
            matches!(action, Action::Book(_))
                && judge.changes_settlement(old, open)
                && !self.decisions.accepts(old)
        }))
    }

    /// Appends the entries that are due. If the journal refuses them, returns the position of the one at fault, with the question about it.
    /// The review has raised each doubt about the new history, and the lost one has answered the others, so `not_repeated` may be set.
    async fn append(
        &mut self,
        request: &[Line],
        actions: &[Action],
        not_repeated: bool,
    ) -> Result<Option<(usize, Action)>, Error> {
        let due = actions.iter().enumerate().filter_map(|(at, action)| {
            if let Action::Book(entry) = action { Some((at, (**entry).clone())) } else { None }
        });
        let (positions, mut entries): (Vec<usize>, Vec<v1::Entry>) = due.unzip();
        let first = &request[0].old.salvaged;
        mark_holds(self.client, &first.journal, entries.iter()).await?;
        // Only a clearing operator could lift a freeze that salvage has booked with its own role.
        let may_be_marked =
            request[0].old.is_by_writer && !request.iter().any(|line| self.decisions.accepts(&line.old));
        let mark = entries.iter().find(|entry| may_be_marked && is_freeze(entry)).map(|freeze| v1::Entry {
            key: format!("{AS_WRITER}{:016x}", self.client.nonce()),
            kind: Kind::Note.into(),
            business_date: freeze.business_date.clone(),
            ..Default::default()
        });
        let is_marked = mark.is_some();
        entries.extend(mark);
        let class =
            if first.class == "geo" { v1::DurabilityClass::Geo } else { v1::DurabilityClass::Unspecified };
        let append = v1::AppendRequest {
            journal: first.journal.clone(),
            entries,
            durability_class: class.into(),
            net_limits: first.net_request.is_some() && !first.had_conditions,
            repeats_references_of: repeated_seqs(self.client, request.iter().map(|line| &line.old.salvaged))
                .await?,
            not_repeated,
            ..Default::default()
        };
        // The lost history has taken this step, and the entries before it are decided. Otherwise the recovery could never end.
        let overrides = Overrides::vouching(
            &[Doubt::OpenRecovery, Doubt::SkippedDays, Doubt::FutureDate, Doubt::Restored, Doubt::ValueDate],
            "salvage repeats this step of the lost history",
        );
        let client = self.client;
        let refusal = match overrides.run(client, &first.journal, || client.append(append.clone())).await {
            Ok(response) => {
                self.tally.booked += response
                    .receipts
                    .iter()
                    .take(positions.len())
                    .filter(|receipt| !receipt.replayed)
                    .count() as u64;
                let refused =
                    response.receipts.iter().zip(&positions).find(|(receipt, _)| receipt.refused.is_some());
                return Ok(refused.map(|(_, at)| {
                    (*at, ask(&request[*at].old, "the journal has just refused its key", "--rebook"))
                }));
            }
            Err(ClientError::Refused(refusal))
                if refusal.reason.retry() != Retry::SameRequest
                    && (refusal.reason != Reason::PermissionDenied
                        || is_marked && refusal.entry().is_some()) =>
            {
                refusal
            }
            Err(cause) => return Err(Error::Booking { entry: name_of(&request[positions[0]].old), cause }),
        };
        let at = *refusal.entry().and_then(|number| positions.get(number)).unwrap_or(&positions[0]);
        let (old, why) =
            (&request[at].old, format!("the journal refuses it: {}", self.output.describe(&refusal)));
        if is_step(&old.entry) {
            return Ok(Some((at, Action::Ask(by_hand(&first.journal, &old.entry, &why)))));
        }
        if refusal.reason == Reason::PermissionDenied {
            return Ok(Some((at, ask(old, &format!("it was a writer's, and {why}"), "--accept"))));
        }
        Ok(Some((at, ask(old, &format!("{why}. Remove the cause, and repeat the command"), ""))))
    }
}

fn is_freeze(entry: &v1::Entry) -> bool {
    matches!(&entry.body, Some(Body::Account(rule)) if !matches!(rule.status(), Status::Unspecified | Status::Open))
}

/// Creates the journals that only the lost history has, with the rules that they began with.
async fn create_journals(
    client: &dyn Control,
    groups: &[History<'_>],
    tally: &mut Tally,
) -> Result<(), Error> {
    let (present, topology) = (client.journals().await?, client.topology().await?);
    for (lost, shared) in groups.iter().flat_map(History::journals) {
        let journal = lost.to_proto(lost.head(), lost.created_index());
        if shared > 0 || present.iter().any(|known| known.name == journal.name) {
            continue;
        }
        let settings = lost.settings();
        let is_new = journal.all_rules_from == 1 && settings.rules.declared_accounts;
        if is_new && topology.level < LEVEL.into() {
            // Its entries wait for the raise, which is lost, too.
            continue;
        }
        let production = journal.production_from == 1 && journal.all_rules_from != 1;
        let accounts = match (production, settings.rules.declared_accounts) {
            (true, _) => v1::AccountsRule::DeclaredForProduction,
            (false, true) => v1::AccountsRule::Declared,
            (false, false) => v1::AccountsRule::Free,
        };
        let days = if settings.rules.has_sessions { v1::DaysRule::Sessions } else { v1::DaysRule::Labels };
        let request = v1::CreateJournalRequest {
            name: journal.name,
            currencies: settings.currencies.iter().map(|currency| currency.to_proto()).collect(),
            default_class: settings.class.into(),
            business_date: settings.business_date.to_string(),
            accounts: accounts.into(),
            late: journal.late,
            days: days.into(),
            plain_names: journal.plain_names,
            production,
            salvaged: !is_new,
        };
        tally.created.push(client.create_journal(request).await?.name);
    }
    Ok(())
}

/// Books what it may, and adds the result to `total`. An entry can make room for an earlier one, so it repeats until nothing changes.
pub(super) async fn book(
    client: &dyn Control,
    groups: &[History<'_>],
    decisions: &Decisions,
    total: &mut Tally,
    output: &dyn Output,
) -> Result<(), Error> {
    if !decisions.is_dropped {
        create_journals(client, groups, total).await?;
    }
    let mut puts_off = true;
    loop {
        let mut pass = Pass {
            client,
            groups,
            decisions,
            output,
            tally: Tally::default(),
            incomplete: HashSet::new(),
            halted: HashSet::new(),
            broken: HashSet::new(),
            unamended: HashMap::new(),
            put_off: puts_off.then(BTreeMap::new),
        };
        survey(client, groups, async |request, journal, judge| pass.take(request, journal, judge).await)
            .await?;
        let Tally { booked, tombstones, present, left, accepted, undecided, waiting, lines, .. } = pass.tally;
        total.booked += booked;
        total.tombstones += tombstones;
        let put_off = pass.put_off.unwrap_or_default();
        if booked == 0 && !put_off.is_empty() {
            puts_off = false;
            for (journal, entries) in put_off {
                // The next pass meets a failure again, and reports it with its entry.
                let response =
                    client.append(v1::AppendRequest { journal, entries, ..Default::default() }).await;
                let receipts = response.map(|response| response.receipts).unwrap_or_default();
                total.booked += receipts.iter().filter(|receipt| !receipt.replayed).count() as u64;
            }
        } else if booked + tombstones == 0 {
            total.present += present;
            total.left.extend(left);
            total.accepted.extend(accepted);
            total.undecided.extend(undecided);
            total.waiting.extend(waiting);
            total.lines.extend(lines);
            return Ok(());
        }
    }
}

/// Finds the missing entries. It appends nothing.
pub(super) async fn missing(
    client: &dyn Control,
    groups: &[History<'_>],
    decisions: &Decisions,
) -> Result<Vec<Missing>, Error> {
    let mut missing = Vec::new();
    survey(client, groups, async |request, _, _| {
        let is_missing = |line: &Line, action: &Action| {
            !matches!(action, Action::Ignore | Action::Present | Action::Leave)
                || !tombstones::due(line, action).is_empty()
        };
        let lines = request.iter().zip(decisions.of_request(&request));
        missing.extend(lines.filter(|(line, action)| is_missing(line, action)).map(
            |(Line { old, .. }, _)| Missing { evidence: old.salvaged.evidence, is_unlikely: old.is_unlikely },
        ));
        Ok(())
    })
    .await?;
    Ok(missing)
}
