//! Books each abandoned history, and tells the cluster how far it is salvaged.
//!
//! Histories are booked from the newest to the oldest, because a newer one continues from what the cluster has, and may hold entries that
//! were salvaged from an older one before.

use serde_json::json;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_proto::v1::salvage_report::Left;

use super::SalvageArgs;
use super::book::{Tally, book};
use super::decide::{Decisions, matches, name_of};
use super::sources::{Replayed, coverage};
use super::survey::lost_entries;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{Lines, counted, even_unread, notice, printable};
use crate::recovery::abandoned::{Abandoned, BACKUP};

/// Maximum number of undecided entries and of gaps in a report.
const REPORTED_MAX: usize = 20;

/// The patterns that match an entry of these epochs.
fn matching<'e>(
    patterns: &[String],
    epochs: impl Iterator<Item = &'e Replayed<'e>>,
) -> Result<Vec<String>, Failure> {
    let (mut unmatched, mut matched) = (patterns.to_vec(), Vec::new());
    for old in epochs.filter(|_| !patterns.is_empty()).flat_map(|epoch| lost_entries(&epoch.groups)) {
        let name = name_of(&old?);
        matched.extend(unmatched.extract_if(.., |pattern| matches(pattern, &name)));
    }
    Ok(matched)
}

/// Salvages the histories at the positions `chosen`.
///
/// # Errors
/// Exit code 6 if something may still be missing.
pub(super) async fn book_all(
    client: &Client,
    args: &SalvageArgs,
    (all, chosen): (&[Abandoned], &[usize]),
    epochs: &[Replayed<'_>],
) -> Result<(), Failure> {
    // A mistyped --leave would let its entry be booked.
    let named = [&args.accept[..], &args.leave[..]].concat();
    let found = matching(&named, epochs.iter())?;
    if let Some(unknown) = named.iter().find(|pattern| !found.contains(pattern) && !chosen.is_empty()) {
        return Err(Failure::input(format!(
            "no lost entry is named {unknown:?}; write JOURNAL:KEY. Nothing was booked"
        )));
    }
    let mut unfinished = (0..all.len()).filter(|at| all[*at].is_open() && !chosen.contains(at)).count();
    for owner in chosen.iter().rev() {
        unfinished += usize::from(!book_history(client, args, (all, *owner), epochs).await?);
    }
    if unfinished > 0 {
        let count = counted(unfinished as u64, "history is", "histories are");
        return Err(Failure::new(
            Exit::InPart,
            format!("{count} not salvaged yet; `tercet recovery status` names the next command"),
        ));
    }
    if chosen.is_empty() {
        notice("nothing is left to salvage; --history ID reads a closed history again");
    }
    Ok(())
}

/// Returns whether nothing of it is missing any more.
async fn book_history(
    client: &Client,
    args: &SalvageArgs,
    (all, owner): (&[Abandoned], usize),
    epochs: &[Replayed<'_>],
) -> Result<bool, Failure> {
    let report_of = |at: usize| {
        let mut report = coverage(all, at, epochs, args.is_final);
        report.sources.extend((!args.from.is_empty()).then(|| BACKUP.to_owned()));
        report
    };
    let (history, mut report) = (&all[owner], report_of(owner));
    // What cannot be read of this history may have been salvaged from an earlier one. With fewer disks than then, entries that nobody
    // acknowledged would look possible.
    let is_read_again = |at: usize| {
        let has_sources = |then: &v1::SalvageReport| {
            then.sources.iter().all(|one| one == BACKUP || report_of(at).sources.contains(one))
        };
        at < owner
            && !report.gaps.is_empty()
            && all[at].was_booked()
            && all[at].stored.salvage.as_ref().is_some_and(has_sources)
    };
    let own: Vec<_> = epochs
        .iter()
        .filter(|epoch| epoch.source.owner == owner || is_read_again(epoch.source.owner))
        .collect();
    let earlier = history.stored.salvage.clone().unwrap_or_default();
    report.left = earlier.left;
    for left in &mut report.left {
        left.entries.retain(|pattern| !args.accept.contains(pattern) && !args.leave.contains(pattern));
    }
    report.left.push(Left {
        entries: matching(&args.leave, own.iter().copied())?,
        reason: args.reason.clone().unwrap_or_default(),
    });
    report.left.retain(|left| !left.entries.is_empty());

    let mut tally = Tally::default();
    for epoch in own {
        let of = &all[epoch.source.owner];
        let recorded =
            of.stored.salvage.iter().filter(|_| epoch.source.owner != owner).flat_map(|report| &report.left);
        let decisions = Decisions {
            rebook: args.rebook,
            accept: args.accept.clone(),
            leave: report.left.iter().chain(recorded).flat_map(|left| left.entries.clone()).collect(),
            is_dropped: of.has_target() && !args.after_target,
        };
        book(client, &epoch.groups, &decisions, &mut tally).await?;
    }
    report.gaps.truncate(REPORTED_MAX);
    (report.present, report.pending) = (tally.present, (tally.undecided.len() + tally.waiting.len()) as u64);
    report.first_pending = tally.undecided.iter().take(REPORTED_MAX).cloned().collect();
    let mut lines = Lines::new();
    even_unread(tally.lines.iter().try_for_each(|line| lines.line(line)).and_then(|()| lines.flush()))?;

    let mut is_done = report.pending == 0 && report.gaps.is_empty();
    if history.is_tracked && (!report.sources.is_empty() || earlier.sources.is_empty()) {
        let newest_id = all.last().map(|newest| newest.stored.id.clone()).unwrap_or_default();
        let request = v1::RecordSalvageRequest {
            id: history.stored.id.clone(),
            report: Some(report.clone()),
            newest_id,
        };
        let is_closed = client.record_salvage(request).await?.state() != State::Open;
        if is_done && !is_closed {
            report
                .gaps
                .push("some of its nodes are not fenced, and may still acknowledge entries".to_owned());
        }
        is_done = is_closed && report.pending == 0;
    }
    tell(history, &report, &tally, is_done, args.json);
    Ok(is_done)
}

fn tell(history: &Abandoned, report: &v1::SalvageReport, tally: &Tally, is_done: bool, as_json: bool) {
    let (Tally { booked, present, left, .. }, pending) = (tally, report.pending);
    if as_json {
        let summary = json!({
            "history": history.stored.id, "finished": is_done, "booked": booked, "present": present, "left": left, "pending": pending,
            "gaps": report.gaps,
        });
        return notice(&summary.to_string());
    }
    let (verdict, before) =
        (if is_done { "finished" } else { "NOT FINISHED" }, present.saturating_sub(*booked));
    notice(&format!(
        "{}: {verdict}\n  {booked} booked now, {before} there already, {left} left out, {pending} to decide",
        history.describe()
    ));
    crate::recovery::abandoned::findings(report)
        .for_each(|finding| notice(&format!("  {}", printable(&finding))));
}
