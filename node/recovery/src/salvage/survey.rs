//! Judges the lost entries of one epoch against the cluster, and hands them on request by request.

use futures::{StreamExt, TryStreamExt, stream};
use tercet_base::hex::encode as hex;
use tercet_clearing::prefetch::Prefetched;
use tercet_clearing::text::utc;
use tercet_datadir::salvage::{Evidence, Found, History, SalvageError};
use tercet_ledger::placement::Class;
use tercet_ledger::records::{AS_WRITER, is_delivery_key, is_salvaged_hold_key};
use tercet_proto::json::{ENTRY, to_json};
use tercet_proto::limits::MAX_FIND_REFERENCES;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};

use super::deliveries::{LostPlans, is_plan};
use super::outcome::{Holders, Judge, Old, Verdict};
use super::present::{LOOKUPS, Present, ensure_shown};
use super::repeat::has_same_positions;
use super::sent::SentOut;
use crate::control::Control;
use crate::error::Error;
use crate::salvaged::now::Now;
use crate::salvaged::{NetRequest, Recorded, Salvaged};

/// A lost entry with what the new history says of it.
pub(super) struct Line {
    pub(super) old: Old,
    pub(super) verdict: Verdict,
}

impl Line {
    /// Says why it is not booked.
    pub(super) fn withhold(&mut self, why: &str) {
        if self.verdict.now == Now::New {
            self.verdict = Verdict::conflict(&self.old, String::new(), None);
        }
        (self.verdict.why, self.verdict.rebook) = (Some(why.to_owned()), None);
    }

    /// What is known of it, and its line of output. `entries` is the number of lines of its request.
    pub(super) fn written(&self, entries: usize) -> Result<(Salvaged, String), Error> {
        let text_of = |entry: &v1::Entry| to_json(entry, ENTRY).map_err(Error::other);
        let (mut salvaged, verdict) = (self.old.salvaged.clone(), &self.verdict);
        if let Some(rebook) = verdict.rebook.as_ref().filter(|_| verdict.now != Now::DateClosed) {
            salvaged.rebook = Some(serde_json::from_str(&text_of(rebook)?).map_err(Error::other)?);
        }
        (salvaged.now, salvaged.now_seq) = (verdict.now, verdict.now_seq);
        salvaged.now_entry_hash.clone_from(&verdict.now_entry_hash);
        (salvaged.outcomes, salvaged.why) = (verdict.outcomes.clone(), verdict.why.clone());
        salvaged.net_request = salvaged.net_request.map(|net| NetRequest { entries, ..net });
        let line = salvaged.to_line(&text_of(&self.old.entry)?).map_err(Error::other)?;
        Ok((salvaged, line))
    }
}

/// The entries behind the position. The progress of deliveries is about the lost history; `tercet deliver --last-file` takes its place.
/// The marks of salvaged holds and of writers' requests are left out, too, because each salvage books its own.
pub(super) fn lost_entries(groups: &[History<'_>]) -> impl Iterator<Item = Result<Old, SalvageError>> {
    all_lost_entries(groups).filter(|old| !old.as_ref().is_ok_and(is_bookkeeping))
}

/// The same with the plans of deliveries, about which salvage may ask.
pub(super) fn entries_and_plans(groups: &[History<'_>]) -> impl Iterator<Item = Result<Old, SalvageError>> {
    all_lost_entries(groups).filter(|old| !old.as_ref().is_ok_and(|old| is_bookkeeping(old) && !is_plan(old)))
}

fn all_lost_entries(groups: &[History<'_>]) -> impl Iterator<Item = Result<Old, SalvageError>> {
    groups.iter().flat_map(History::entries_and_refusals).map(|found| found.map(Old::from))
}

fn is_bookkeeping(old: &Old) -> bool {
    old.entry.kind() == Kind::Note
        && (is_delivery_key(&old.entry.key)
            || is_salvaged_hold_key(&old.entry.key)
            || old.entry.key.starts_with(AS_WRITER))
}

/// Calls `take` with each all-or-nothing request, and with each single entry of other requests, in their order. It gets the journal,
/// too, if the cluster has it.
pub(super) async fn survey(
    client: &dyn Control,
    groups: &[History<'_>],
    mut take: impl AsyncFnMut(Vec<Line>, Option<&v1::Journal>, &Judge) -> Result<(), Error>,
) -> Result<(), Error> {
    let (mut present, mut judge) = (Present::read(client).await?, Judge::default());
    let journals = || groups.iter().flat_map(History::journals);
    let kept = journals().filter(|(_, shared)| *shared > 0).map(|(journal, _)| &**journal.name());
    ensure_shown(kept, &|name| present.journals.contains_key(name))?;
    let of_class_city = || journals().map(|(journal, _)| journal).filter(|it| it.class() == Class::City);
    let mut sent = SentOut::new(of_class_city().map(|journal| journal.name().to_string()));
    let mut plans = LostPlans::default();
    for old in all_lost_entries(groups) {
        let old = old?;
        sent.foresee(&old);
        plans.foresee(&old);
        if !is_bookkeeping(&old) {
            judge.foresee(&old);
            present.foresee(&old);
        }
    }
    of_class_city().for_each(|journal| plans.forget(journal.name()));
    for (journal, shared) in journals() {
        present.search(journal, shared).await?;
    }
    let look_up = async |old: Old, known: Option<&Prefetched>| {
        if is_plan(&old) {
            return Ok((old, Holders::default()));
        }
        let mut holders = present.holders(&old, known).await?;
        if let Some(Body::Settlement(lost)) =
            old.entry.body.as_ref().filter(|_| holders.own.as_ref().is_some_and(|own| own.refused.is_none()))
        {
            let settlement = (lost.session, lost.currency.as_str());
            holders.has_other_positions |=
                has_same_positions(client, groups, &old.salvaged.journal, settlement).await? == Some(false);
        }
        Ok::<_, Error>((old, holders))
    };
    let journal_of = |line: &Line| present.journals.get(&line.old.salvaged.journal).map(|it| &it.settings);
    let (mut entries, mut request) = (entries_and_plans(groups).peekable(), Vec::<Line>::new());
    while entries.peek().is_some() {
        // All look-ups end before `take` runs, because they would time out while it does.
        let lost = entries.by_ref().take(MAX_FIND_REFERENCES).collect::<Result<Vec<_>, _>>()?;
        let known = present.prefetch(&lost).await;
        let looked_up = stream::iter(lost).map(|old| {
            let known = known.get(&old.salvaged.journal);
            look_up(old, known)
        });
        for (mut old, holders) in looked_up.buffered(LOOKUPS).try_collect::<Vec<_>>().await? {
            let dates = present.journals.get(&old.salvaged.journal).map(|journal| &journal.dates);
            let verdict = if is_plan(&old) {
                plans.judge(client, &old).await?
            } else {
                judge.decide(&old, dates, &holders)
            };
            let Some(verdict) = verdict else { continue };
            let verdict = sent.review(&old, verdict);
            if matches!(old.then, Recorded::Refused { .. }) {
                old.salvaged.evidence = Evidence::Refused;
            }
            let target = holders.target.and_then(|target| target.entry);
            let instead = verdict.rebook.as_ref().or(verdict.doubtful.as_ref());
            if holders.has_unique_references && instead.is_some_and(|instead| instead.kind != old.entry.kind)
            {
                // A PAYMENT in place of a POST inherits the claim of the hold, and of the hold's earlier POSTs.
                old.salvaged.repeats_references_of.extend(judge.sharing_claim(
                    &old,
                    instead,
                    target.as_ref(),
                ));
            }
            if let Some(before) = request.last().filter(|before| !is_same_request(&before.old, &old)) {
                let journal = journal_of(before);
                take(std::mem::take(&mut request), journal, &judge).await?;
            }
            request.push(Line { old, verdict });
        }
    }
    match request.last().map(journal_of) {
        Some(journal) => take(request, journal, &judge).await,
        None => Ok(()),
    }
}

fn is_same_request(one: &Old, next: &Old) -> bool {
    let request = |old: &Old| (old.request, old.salvaged.evidence, old.salvaged.net_request.clone());
    one.request.is_some() && one.salvaged.journal == next.salvaged.journal && request(one) == request(next)
}

impl From<Found> for Old {
    fn from(found: Found) -> Self {
        let then = found.outcome().map_or(Recorded::Unknown, |(result, booking)| match result.to_proto() {
            Some(refusal) => Recorded::Refused { reason: refusal.reason },
            None => Recorded::Booked {
                session: booking.session,
                accounting_date: booking.date.map(|date| date.to_string()).unwrap_or_default(),
            },
        });
        let salvaged = Salvaged {
            seq: found.receipt.map(|(seq, _)| seq),
            entry_hash: found.receipt.map(|(_, hash)| hex(&hash)),
            content_hash: hex(&found.content_hash),
            recorded_at: utc(found.recorded_at_us),
            class: found.class.to_string(),
            evidence: found.evidence,
            now: Now::New,
            now_seq: None,
            now_entry_hash: None,
            outcomes: None,
            rebook: None,
            net_request: found.net_request().map(|id| NetRequest { id: hex(&id[..16]), entries: 0 }),
            had_conditions: found.has_conditions(),
            why: None,
            repeats_references_of: found.repeats_references_of().to_vec(),
            not_repeated: found.is_not_repeated(),
            journal: found.journal.clone(),
        };
        Self {
            request: found.atomic_request(),
            recorded_at_us: found.recorded_at_us,
            is_unlikely: found.is_unlikely(),
            may_be_shown: found.may_be_shown(),
            is_by_writer: found.is_by_writer(),
            refusal: found.outcome().and_then(|(result, _)| result.to_proto()),
            is_behind_gap: found.is_behind_gap(),
            entry: found.entry,
            salvaged,
            then,
        }
    }
}
