//! Checks a client's reads by time, in both directions, against a plain read of the whole journal.

use anyhow::Result;
use futures::TryStreamExt;
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use super::adapter::{Finding, require};
use super::protocol::Reply;
use super::stage::{Stage, payment, replied};
use crate::output::print;

/// More than the libraries fetch at once. The entries of one request have the same time.
const LARGE_REQUEST: usize = 300;

/// Appends to the journal, and lets the client read spans of it.
pub(super) async fn read_by_time(stage: &Stage<'_>, journal: &str) -> Result<()> {
    if !stage.offers("read_by_time").await? {
        print("by time    not checked, because the adapter does not offer read_by_time")?;
        return Ok(());
    }
    let large = append(stage, journal, "large", LARGE_REQUEST).await?;
    let last = append(stage, journal, "last", 2).await?;
    let whole = v1::ReadRequest { journal: journal.to_owned(), from_seq: 1, ..Default::default() };
    let all: Vec<v1::StoredEntry> = stage.cluster.observer().read(whole).try_collect().await?;
    let span = |since_us, until_us| v1::GetRangeRequest {
        journal: journal.to_owned(),
        since_us,
        until_us,
        ..Default::default()
    };
    let spans = [
        span(None, None),
        span(Some(large), Some(large + 1)),
        span(Some(large + 1), None),
        span(None, Some(large)),
        span(Some(large), Some(large)),
        span(Some(last + 1), None),
        // 0 is a bound, too.
        span(None, Some(0)),
    ];
    for newest_first in [false, true] {
        for span in &spans {
            compare(stage, span, newest_first, &all).await?;
        }
        let reply = stage.read_by_time(&span(Some(last), Some(last - 1)), newest_first).await?;
        require!(reply.is_refusal(Reason::RangeInvalid), "a span that ends before it begins gave {reply}");
    }
    print(format!("by time    {} spans were read in both directions", spans.len()))?;
    Ok(())
}

/// Returns the time at which the payments were recorded.
async fn append(stage: &Stage<'_>, journal: &str, name: &str, count: usize) -> Result<i64> {
    let entries = (0..count).map(|number| payment(format!("{name}-{number}"), "CD", "EF", 1)).collect();
    let request = v1::AppendRequest { journal: journal.to_owned(), entries, ..Default::default() };
    let booked = stage.cluster.observer().append(request).await?;
    Ok(booked.receipts.first().map_or(0, |receipt| receipt.recorded_at_us))
}

/// An entry without the rules of a journal that the last release's clients do not know.
fn without_newer_rules(stored: &v1::StoredEntry) -> v1::StoredEntry {
    let mut stored = stored.clone();
    if let Some(v1::entry::Body::Amendment(rules)) = stored.entry.as_mut().and_then(|it| it.body.as_mut()) {
        (rules.all_rules, rules.keeps_unlimited, rules.default_class) = (false, false, 0);
    }
    stored
}

async fn compare(
    stage: &Stage<'_>,
    span: &v1::GetRangeRequest,
    newest_first: bool,
    all: &[v1::StoredEntry],
) -> Result<()> {
    let times = span.since_us.unwrap_or(i64::MIN)..span.until_us.unwrap_or(i64::MAX);
    let mut wanted: Vec<_> = all.iter().filter(|stored| times.contains(&stored.recorded_at_us)).collect();
    if newest_first {
        wanted.reverse();
    }
    let what = format!("a read of the times {times:?}{}", if newest_first { ", newest first," } else { "" });
    let got = match stage.read_by_time(span, newest_first).await? {
        Reply::Ok { response } => replied::<v1::ReadResponse>(&response, "ReadResponse")?.entries,
        reply => return Err(Finding(format!("{what} gave {reply}")).into()),
    };
    require!(got.len() == wanted.len(), "{what} gave {} entries instead of {}", got.len(), wanted.len());
    for (got, wanted) in got.iter().zip(wanted).filter(|(got, wanted)| got != wanted) {
        require!(
            *got == without_newer_rules(wanted),
            "{what} gave an entry {} that is not the journal's entry {}",
            got.seq,
            wanted.seq
        );
        print("warning    the client does not know the journal's rules that came with version 0.6.0")?;
    }
    Ok(())
}
