//! Writes the lost entries as lines for `tercet append`.
//!
//! Invariants: nothing is appended; a line is `new` only if an append of the whole list is expected to book it; a request is never
//! split because of a refusal that is only predicted.

use std::collections::{BTreeSet, HashMap};

use futures::{StreamExt, stream};
use tercet_ledger::floors::DefaultFloors;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_replica::succession::salvage::Evidence;

use super::decide::{AFTER_TARGET, Decisions};
use super::forecast::{Forecast, accounts_of};
use super::outcome::{Verdict, content_hash};
use super::output::{Event, Output};
use super::present::{LOOKUPS, Listed};
use super::repeat::{Repeat, Repeats, is_repeated};
use super::sources::Replayed;
use super::survey::{Line, survey};
use crate::control::Control;
use crate::error::Error;
use crate::salvaged::Recorded;
use crate::salvaged::now::Now;

impl Line {
    /// Whether `tercet append` sends it, and would add it to the journal.
    fn is_new(&self) -> bool {
        self.verdict.now == Now::New && self.old.salvaged.why_left_out().is_none()
    }
}

/// What an append of the lines so far will have done to one journal.
#[derive(Default)]
struct Prediction {
    forecast: Forecast,
    /// The keys of the entries that are left out, and whether `--rebook` sends them.
    withheld: HashMap<String, bool>,
}

impl Prediction {
    async fn read_accounts(
        &mut self,
        client: &dyn Control,
        journal: &str,
        request: &[Line],
    ) -> Result<(), Error> {
        let new = request.iter().filter(|line| line.is_new());
        let names = new.flat_map(|line| {
            accounts_of(&line.old.entry).chain(line.target_postings.iter().map(|posting| &posting.account))
        });
        let unknown: BTreeSet<&String> = names.filter(|name| !self.forecast.knows(name)).collect();
        let accounts: Vec<_> = stream::iter(&unknown)
            .map(|name| client.account(journal, name))
            .buffered(LOOKUPS)
            .collect()
            .await;
        for (name, account) in unknown.into_iter().zip(accounts) {
            let account = account?;
            self.forecast.add(name, account.rule.as_ref(), &account.balances);
        }
        Ok(())
    }

    /// The entry for which the journal would refuse a request: its key, why, and whether `--rebook` may send the request.
    fn obstacle(&mut self, request: &[Line]) -> Option<(String, String, bool)> {
        // Other conflicts are about keys that the journal has, so their requests were sent again in parts.
        let conflicts = || {
            request.iter().filter(|line| {
                line.verdict.now == Now::Conflict
                    && line.verdict.outcomes.as_ref().is_some_and(|both| both.now.is_none())
                    && line.verdict.why.is_some()
            })
        };
        if let Some(first) = conflicts().next() {
            return Some((
                first.old.entry.key.clone(),
                String::new(),
                conflicts().all(|line| line.verdict.rebook.is_some()),
            ));
        }
        let new: Vec<_> = request
            .iter()
            .filter(|line| line.is_new())
            .map(|line| (&line.old.entry, &line.target_postings[..]))
            .collect();
        for (entry, _) in &new {
            if let Some((target, is_sent)) =
                entry.link.as_ref().and_then(|link| self.withheld.get_key_value(&link.key))
            {
                return Some((
                    entry.key.clone(),
                    format!("it links to {}, which is left out", quote(target)),
                    *is_sent,
                ));
            }
        }
        let has_net_limits = request.iter().any(|line| line.old.salvaged.net_request.is_some());
        self.forecast.book(&new, has_net_limits).err().map(|(at, why)| (new[at].0.key.clone(), why, true))
    }

    fn judge(&mut self, request: &mut [Line]) {
        // Only a person's word books an entry that may be there already.
        for line in request.iter_mut().filter(|line| line.is_new() && line.verdict.doubtful.is_some()) {
            line.verdict = Verdict::conflict(&line.old, line.verdict.why.take().unwrap_or_default(), None);
            self.withheld.insert(line.old.entry.key.clone(), false);
        }
        let conditional =
            request.iter().filter(|line| line.verdict.now == Now::New && line.old.salvaged.had_conditions);
        self.withheld.extend(conditional.map(|line| (line.old.entry.key.clone(), false)));
        let is_left_out =
            |line: &&Line| !matches!(line.verdict.now, Now::New | Now::Present) && !line.verdict.is_moot;
        let left_out = request.iter().find(is_left_out).map(|line| quote(&line.old.entry.key).to_string());
        if let Some((other, first)) = left_out.zip(request.iter_mut().find(|line| line.is_new())) {
            first.verdict.why.get_or_insert(format!(
                "it was one request with {other}, so an append of this list books that request only in part"
            ));
        }
        let Some((key, why, is_sent)) = self.obstacle(request) else { return };
        for Line { old, verdict, .. } in request.iter_mut().filter(|line| line.is_new()) {
            let why = if old.entry.key == key {
                why.clone()
            } else {
                format!("it was one request with {}, which is in conflict", quote(&key))
            };
            *verdict = Verdict::conflict(old, why, is_sent.then(|| old.entry.clone()));
            self.withheld.insert(old.entry.key.clone(), is_sent);
        }
    }
}

/// A line as the journal will have it.
fn as_booked(line: &Line) -> ((String, String), v1::StoredEntry) {
    let entry = &line.old.entry;
    let content_hash = content_hash(entry).unwrap_or_default();
    let mut stored = v1::StoredEntry { entry: Some(entry.clone()), content_hash, ..Default::default() };
    if let Recorded::Booked { session, accounting_date } = &line.old.then {
        (stored.session, stored.accounting_date) = (*session, accounting_date.clone());
    }
    ((line.old.salvaged.journal.clone(), entry.key.clone()), stored)
}

/// Lists the entries of these epochs. `decided` gives what people have decided about each history. Returns the commands to repeat.
pub(super) async fn list(
    client: &dyn Control,
    epochs: &[Replayed<'_>],
    decided: &dyn Fn(usize) -> Decisions,
    output: &mut dyn Output,
) -> Result<Vec<Repeat>, Error> {
    let mut repeats = Repeats::default();
    let mut listed = Listed::new();
    let mut predictions = HashMap::<String, Prediction>::new();
    for (number, epoch) in (1..).zip(epochs) {
        let (mut booked, decisions) = (Listed::new(), decided(epoch.source.owner));
        survey(client, &epoch.groups, &listed, async |mut request, journal, judge| {
            for Line { old, verdict, .. } in request.extract_if(.., |line| is_repeated(&line.old.entry)) {
                if old.salvaged.evidence != Evidence::Refused && verdict.now != Now::Present {
                    repeats.add(&old.salvaged.journal, &old.entry);
                }
            }
            for Line { old, verdict, .. } in &mut request {
                if verdict.now != Now::Present && decisions.leaves(old) {
                    let why = "a person has decided to leave it out; `tercet recovery status` has the reason";
                    *verdict = Verdict { outcomes: None, ..Verdict::conflict(old, why.to_owned(), None) };
                }
            }
            let may_be_sent = |line: &&mut Line| {
                line.is_new() || line.verdict.now == Now::Conflict && line.verdict.rebook.is_some()
            };
            for line in request.iter_mut().filter(may_be_sent).filter(|_| decisions.is_dropped) {
                line.verdict = Verdict::conflict(&line.old, AFTER_TARGET.to_owned(), None);
            }
            if let Some(present) = journal {
                let journal = &present.settings;
                let prediction = predictions.entry(journal.name.clone()).or_default();
                prediction.forecast.floors = DefaultFloors::of_journal(journal);
                prediction.forecast.needs_declarations =
                    journal.accounts() == v1::AccountsRule::Declared || journal.all_rules_from > 0;
                prediction.forecast.ignores_limits |=
                    judge.has_settlements(&journal.name) || present.has_booked_a_refusal();
                prediction.read_accounts(client, &journal.name, &request).await?;
                prediction.judge(&mut request);
            }
            for line in &request {
                let (salvaged, text) = line.written(request.len())?;
                booked.extend((line.is_new() && number < epochs.len()).then(|| as_booked(line)));
                output.tell(Event::Listed {
                    entry: &line.old.entry,
                    salvaged: &salvaged,
                    text: &text,
                    is_new: line.is_new(),
                })?;
            }
            Ok(())
        })
        .await?;
        listed.append(&mut booked);
    }
    Ok(repeats.iter().cloned().collect())
}
