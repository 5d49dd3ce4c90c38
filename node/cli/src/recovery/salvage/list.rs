//! Writes the lost entries as lines for `tercet append`.
//!
//! Invariants: nothing is appended; a line is `new` only if an append of the whole list is expected to book it; a request is never
//! split because of a refusal that is only predicted.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::{StreamExt, stream};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_replica::succession::salvage::Evidence;

use super::decide::{AFTER_TARGET, Decisions};
use super::differences::Differences;
use super::forecast::{Forecast, accounts_of};
use super::outcome::{Verdict, content_hash};
use super::present::{LOOKUPS, Listed};
use super::repeat::{Repeats, is_repeated};
use super::sources::Replayed;
use super::summary::{Kind, Sum, conclude};
use super::survey::{Line, survey};
use crate::common::exit::{Exit, Failure};
use crate::common::output::{Lines, printable, warn};
use crate::common::salvaged::Recorded;
use crate::common::salvaged::now::Now;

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
        client: &Client,
        journal: &str,
        request: &[Line],
    ) -> Result<(), Failure> {
        let new = request.iter().filter(|line| line.is_new());
        let names = new.flat_map(|line| {
            accounts_of(&line.old.entry).chain(line.target_postings.iter().map(|posting| &posting.account))
        });
        let unknown: BTreeSet<&String> = names.filter(|name| !self.forecast.knows(name)).collect();
        let read = async |name: &str| match client.account(journal, name).await {
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::AccountNotFound => client
                .balances(journal, Some(name))
                .await
                .map(|balances| v1::Account { balances, ..Default::default() }),
            account => account,
        };
        let accounts: Vec<_> =
            stream::iter(&unknown).map(|name| read(name)).buffered(LOOKUPS).collect().await;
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

/// Lists the entries of these epochs. `decided` gives what people have decided about each history.
///
/// # Errors
/// Exit code 6 if there is a conflict, or the backup is damaged.
pub(super) async fn list(
    client: &Client,
    epochs: &[Replayed<'_>],
    decided: &dyn Fn(usize) -> Decisions,
    as_json: bool,
) -> Result<(), Failure> {
    let (mut sums, mut repeats, mut differences) =
        (BTreeMap::<Kind, Sum>::new(), Repeats::default(), Differences::default());
    let (mut lines, mut listed, mut predictions) =
        (Lines::new(), Listed::new(), HashMap::<String, Prediction>::new());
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
                prediction.forecast.needs_declarations = journal.accounts() == v1::AccountsRule::Declared;
                prediction.forecast.ignores_limits |=
                    judge.has_settlements(&journal.name) || present.has_booked_a_refusal();
                prediction.read_accounts(client, &journal.name, &request).await?;
                prediction.judge(&mut request);
            }
            for line in &request {
                let (salvaged, text) = line.written(request.len())?;
                if let Some(why) = salvaged.why.as_ref().filter(|_| line.is_new()) {
                    warn(&printable(&format!("{}, key {}: {why}", salvaged.journal, line.old.entry.key)));
                }
                differences.add(&salvaged);
                sums.entry((salvaged.journal, salvaged.evidence, salvaged.now))
                    .or_default()
                    .add(&line.old.entry);
                booked.extend((line.is_new() && number < epochs.len()).then(|| as_booked(line)));
                lines.line(&text)?;
            }
            Ok(())
        })
        .await?;
        listed.append(&mut booked);
    }
    lines.flush()?;
    conclude(&epochs.iter().flat_map(|epoch| &epoch.groups).collect::<Vec<_>>(), &sums, &repeats, as_json);
    let conflicts = differences.conclude(as_json);
    match epochs.iter().flat_map(Replayed::backup_damage).collect::<Vec<_>>() {
        damage if damage.is_empty() => conflicts,
        damage => {
            Err(Failure::new(Exit::InPart, format!("the list may lack entries: {}", damage.join("; "))))
        }
    }
}
