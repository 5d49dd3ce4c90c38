//! `tercet read` and `tercet tail`: entries as NDJSON.
//!
//! Invariant: lines come in the order of the sequence numbers or in its reverse, without gaps; standard output contains the cluster's entries as the
//! protobuf JSON of StoredEntry, and nothing else.

use std::os::fd::AsFd;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures::StreamExt;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tercet_clearing::Notice;
use tercet_proto::client::{Client, EntryChunks};
use tercet_proto::json::{from_json, stored_entry_to_json};
use tercet_proto::v1;

use super::safe::{ReadClass, tell_of_waiting, watch_sites};
use crate::common::books::consistency;
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::moments::parse_time;
use crate::common::output::{Lines, notify};

/// Arguments of `tercet read`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet read --journal interbank --from 1 --to 10
  tercet read --journal interbank --since 2026-01-05T14:00+08:00 --until 2026-01-05T14:05+08:00
  tercet read --journal interbank --newest-first --limit 20
  tercet read --journal interbank | jq -r .entry.key
  tercet read --journal interbank --from 11 --after q6urq6urq6urq6urq6urq6urq6urq6urq6urq6urq6s=

A line is the protobuf JSON of tercet.v1.StoredEntry: 64-bit numbers are strings, hashes and payloads base64.")]
pub(crate) struct ReadArgs {
    #[command(flatten)]
    pub(crate) endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// First seq
    #[arg(long, value_name = "SEQ", default_value_t = 1)]
    from: u64,
    /// Last seq; the head when the read begins if it is 0 or left out
    #[arg(long, value_name = "SEQ")]
    to: Option<u64>,
    /// chainHash of the entry before --from, as a line of `tercet read` has it: refused if another entry stands there now
    #[arg(long, value_name = "HASH", value_parser = chain_hash, requires = "from")]
    after: Option<Bytes>,
    /// Only entries recorded at this time or later, such as 2026-01-05T14:00+08:00
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "after")]
    since: Option<i64>,
    /// Only entries recorded before this time
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "after")]
    until: Option<i64>,
    /// Begins with the last entry, and goes backwards
    #[arg(long, conflicts_with = "after")]
    newest_first: bool,
    /// Stops after this many entries
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "after")]
    limit: Option<u64>,
    /// Shows what the asked node has, which may lag. It needs no leader once the node has caught up after its start
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    class: ReadClass,
}

/// Arguments of `tercet tail`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet tail --journal interbank
  tercet tail --journal interbank --from 6472 >> mirror.ndjson
  tercet tail --journal interbank --class geo

Ends at Ctrl-C, or when whoever reads its output closes it.")]
pub(crate) struct TailArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// First seq; the first one after the present head if it is left out
    #[arg(long, value_name = "SEQ")]
    from: Option<u64>,
    /// chainHash of the entry before --from, as a line of `tercet read` has it: refused if another entry stands there now
    #[arg(long, value_name = "HASH", value_parser = chain_hash, requires = "from")]
    after: Option<Bytes>,
    #[command(flatten)]
    class: ReadClass,
}

/// Parses a hash as protobuf JSON writes it.
fn chain_hash(text: &str) -> Result<Bytes, String> {
    let head = from_json::<v1::Head>(&format!("{{\"chainHash\":{text:?}}}"), "tercet.v1.Head");
    head.map(|head| head.chain_hash).map_err(|_| "it is no base64".into())
}

/// Writes a range of entries.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn read(client: Client, args: ReadArgs) -> Result<(), Failure> {
    let request = v1::ReadRequest {
        journal: args.journal.clone(),
        from_seq: args.from,
        to_seq: args.to.unwrap_or(0),
        consistency: consistency(args.local).into(),
        after_chain_hash: args.after.clone().unwrap_or_default(),
        durability_class: args.class.number(),
    };
    if args.since.is_some() || args.until.is_some() || args.newest_first || args.limit.is_some() {
        return Box::pin(read_selection(&client, &args, request)).await;
    }
    let last = match (args.class.is_safe(), request.to_seq) {
        (false, _) => write_entries(client.read_chunks(request)).await,
        (true, 0) => read_what_is_safe(&client, request).await,
        (true, to) => tokio::select! {
            written = write_entries(client.read_chunks(request)) => written,
            never = watch_sites(&client, &args.journal, to) => match never {},
        },
    }?;
    if let Some(to) = args.to.filter(|to| (1..args.from).contains(to)) {
        notify(
            Notice::NothingToShow,
            &format!("there are no entries to show: --to {to} is before --from {}", args.from),
        );
    } else if last.is_none() {
        // The read has succeeded, so a head that cannot be fetched only makes the message shorter.
        let journal = client.get_journal(&args.journal, consistency(args.local)).await;
        let end = match journal.ok().and_then(|journal| journal.head).map(|head| head.seq) {
            Some(0) => ": it is empty".to_owned(),
            Some(head) => format!(": its last entry is seq {head}"),
            None => String::new(),
        };
        notify(
            Notice::NothingToShow,
            &format!("journal {} has no entries to show from seq {}{end}", args.journal, args.from),
        );
    }
    Ok(())
}

fn span_of(args: &ReadArgs) -> v1::GetRangeRequest {
    v1::GetRangeRequest {
        journal: args.journal.clone(),
        since_us: args.since,
        until_us: args.until,
        consistency: consistency(args.local).into(),
    }
}

/// The first and the last seq that the bounds of seq, time and class leave. The last is lower if they leave nothing.
async fn selected_seqs(client: &Client, args: &ReadArgs) -> Result<(u64, u64), Failure> {
    let (first, mut last) = if args.since.is_some() || args.until.is_some() {
        let range = client.get_range(&span_of(args)).await?;
        (range.first_seq, (range.first_seq + range.count).saturating_sub(1))
    } else {
        let journal = client.get_journal(&args.journal, consistency(args.local)).await?;
        (1, journal.head.map_or(0, |head| head.seq))
    };
    last = last.min(args.to.filter(|to| *to > 0).unwrap_or(u64::MAX));
    if args.class.is_safe() {
        let safe = client.safe_head(&args.journal).await?;
        tell_of_waiting(&args.journal, safe, last);
        last = last.min(safe);
    }
    Ok((first.max(args.from), last))
}

/// Writes entries by time, backwards, or up to a limit.
async fn read_selection(client: &Client, args: &ReadArgs, request: v1::ReadRequest) -> Result<(), Failure> {
    let (first, last) = selected_seqs(client, args).await?;
    if last < first {
        notify(
            Notice::NothingToShow,
            &format!("journal {} has no entries to show in this range", args.journal),
        );
        return Ok(());
    }
    let further = (last - first).min(args.limit.unwrap_or(u64::MAX) - 1);
    let chunks: EntryChunks = if args.newest_first {
        let entries =
            client.read_backwards(v1::ReadRequest { from_seq: last - further, to_seq: last, ..request });
        Box::pin(entries.map(|entry| entry.map(|entry| vec![entry])))
    } else {
        client.read_chunks(v1::ReadRequest { from_seq: first, to_seq: first + further, ..request })
    };
    let span = span_of(args);
    let checked = chunks.map(move |chunk| {
        chunk.and_then(|chunk| chunk.iter().try_for_each(|stored| span.ensure_within(stored)).map(|()| chunk))
    });
    write_entries(Box::pin(checked)).await.map(drop)
}

/// Writes what every site holds, and tells what is left out. Returns the seq of the last entry.
async fn read_what_is_safe(client: &Client, request: v1::ReadRequest) -> Result<Option<u64>, Failure> {
    let journal = client.get_journal(&request.journal, request.consistency()).await?;
    let before = request.from_seq.saturating_sub(1);
    let last = write_entries(client.read_chunks(request)).await?;
    tell_of_waiting(&journal.name, last.unwrap_or(before), journal.head.map_or(0, |head| head.seq));
    Ok(last)
}

/// Writes entries as they are appended, until Ctrl-C.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn tail(args: TailArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let request = v1::TailRequest {
        journal: args.journal.clone(),
        from_seq: args.from.unwrap_or(0),
        after_chain_hash: args.after.unwrap_or_default(),
        durability_class: args.class.number(),
    };
    let entries = client.tail_chunks(request);
    tokio::select! {
        written = write_entries(entries) => written.map(drop),
        never = watch_sites(&client, &args.journal, u64::MAX), if args.class.is_safe() => match never {},
        () = reader_gone(std::io::stdout()) => Ok(()),
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.map_err(|error| Failure::failed(format!("cannot catch signals: {error}")))
        }
    }
}

/// Completes when `output` is a pipe that has lost its reader. On a quiet journal no write would notice that.
async fn reader_gone(output: impl AsFd) {
    while !is_broken(&output) {
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

fn is_broken(output: &impl AsFd) -> bool {
    let mut polled = [PollFd::new(output, PollFlags::empty())];
    poll(&mut polled, Some(&Timespec::default())).is_ok() && polled[0].revents().contains(PollFlags::ERR)
}

/// Returns the seq of the last entry.
async fn write_entries(mut chunks: EntryChunks) -> Result<Option<u64>, Failure> {
    let (mut lines, mut last) = (Lines::new(), None);
    // Entries that have arrived together are flushed together, so a reader of a tail gets them without delay.
    while let Some(chunk) = chunks.next().await {
        for entry in &chunk? {
            let text = stored_entry_to_json(entry).map_err(|error| Failure::failed(error.to_string()))?;
            lines.line(&text)?;
            last = Some(entry.seq);
        }
        lines.flush()?;
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(subcommand)]
        verb: crate::Verb,
    }

    #[tokio::test]
    async fn a_reader_that_goes_is_noticed_without_a_write() {
        let (reader, writer) = std::io::pipe().unwrap();
        let mut gone = Box::pin(super::reader_gone(writer));
        assert!(futures::poll!(&mut gone).is_pending());
        drop(reader);
        tokio::time::timeout(std::time::Duration::from_secs(20), gone).await.unwrap();
    }

    /// Regression: without --from, `read --after` compared the hash with the first entry's predecessor and reported another history, and
    /// `tail --after` compared it with nothing.
    #[test]
    fn a_hash_needs_the_number_of_the_entry_after_it() {
        let hash = "q6urq6urq6urq6urq6urq6urq6urq6urq6urq6urq6s=";
        for verb in ["read", "tail"] {
            let parse = |more: &[&str]| {
                let line = ["tercet", verb, "--journal", "j", "--after", hash];
                Cli::try_parse_from(line.iter().chain(more)).map(drop)
            };
            let error = parse(&[]).expect_err("no number");
            assert!(error.to_string().contains("--from"), "{error}");
            parse(&["--from", "7"]).expect("a number");
        }
    }
}
