//! `tercet verify`: recomputes a journal on every replica and compares the replicas with each other.
//!
//! Invariants: each replica's verdict says which entries were read; a result is kept only by a run that succeeds.

mod last;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tercet_clearing::day::day_of;
use tercet_clearing::overrides::Doubt;
use tercet_proto::canonical::{DayRow, Hash, merkle, sha256};
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1::{self, Consistency};
use tercet_proto::views::group_of;

use self::last::{Last, replica_of};
use crate::common::anyway::AnywayArgs;
use crate::common::connect::{EndpointArgs, present_epoch};
use crate::common::doubted::stop_unless;
use crate::common::exit::{Exit, Failure};
use crate::common::frozen::{parse_hash, progress};
use crate::common::output::{hex, print, printable};
use crate::common::replicas::chain::Recomputed;
use crate::common::replicas::{Finding, Scope, entry_at, is_damage, to_value, verify_each};
pub use crate::common::replicas::{Verdict, conclude, describe, verify_all};
use crate::common::views::{NodeView, gather};

/// Arguments of `tercet verify`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet verify --journal interbank
  tercet verify --journal interbank --allow-unreachable --wait 60
  tercet verify --journal interbank --resume interbank.verified
  tercet verify --journal interbank --from-day 2026-03-02

Reads every entry from every replica; recomputes content, entry_hash and chain_hash from the creation record on; checks
that seq is dense; compares the chain hash at the head; recomputes all balances. Exit code 5 when anything differs, 1 when
a replica could not be read through to the head (unless it may be unreachable).

With --resume or --from-day, earlier entries are not read, and each replica's line says which ones were. Exit code 3 when the
journal does not continue the file's result, or the date has another hash: a takeover or a restore has changed the history.
With --from-day, exit code 6 when the nodes know of lost records, which may lie in the part that was not read.")]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// Goes on from the result in this file, and keeps the new result there. If it is missing, everything is read
    #[arg(long, value_name = "FILE")]
    resume: Option<PathBuf>,
    /// Begins behind the cut-off of this sealed business date, with its closing balances
    #[arg(long, value_name = "DATE", conflicts_with = "resume")]
    from_day: Option<String>,
    /// The hash that this date must have, as `tercet day seal` has printed it. Without it, the cluster's own seal is believed
    #[arg(long, value_name = "HASH", value_parser = parse_hash, requires = "from_day")]
    day_hash: Option<Hash>,
    /// Seconds that a replica may take to answer, and a lagging one to reach the head
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    wait: u64,
    /// Does not fail for replicas that cannot be reached
    #[arg(long)]
    allow_unreachable: bool,
    #[command(flatten)]
    anyway: AnywayArgs,
    /// Prints one JSON object a replica
    #[arg(long)]
    json: bool,
}

/// Verifies a journal on all replicas.
///
/// # Errors
/// Exit code 5 if anything differs, 1 if a replica was not verified, 3 if the history is not the one to go on from.
pub(crate) async fn verify(args: VerifyArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    match (&args.resume, &args.from_day) {
        (Some(path), _) => resume(&args, &client, path).await,
        (None, Some(date)) => from_day(&args, &client, date).await,
        (None, None) => report(&args, None, &verify_all(&client, &args.journal, args.wait()).await?),
    }
}

impl VerifyArgs {
    const fn wait(&self) -> Duration {
        Duration::from_secs(self.wait)
    }
}

/// Prints the verdicts. `basis` is what the run has gone on from, in words and as JSON.
fn report(args: &VerifyArgs, basis: Option<(String, Value)>, verdicts: &[Verdict]) -> Result<(), Failure> {
    if let Some((words, _)) = basis.as_ref().filter(|_| !args.json) {
        print(&printable(words))?;
    }
    for verdict in verdicts {
        let mut value = to_value(verdict);
        if let Some((_, basis)) = &basis {
            value["continues"] = basis.clone();
        }
        print(&if args.json { value.to_string() } else { describe(verdict) })?;
    }
    conclude(&args.journal, verdicts, args.allow_unreachable)
}

fn wrong(why: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Verification, why.to_string())
}

/// What is not read again may have been lost since it was verified.
fn ensure_no_holes(args: &VerifyArgs, views: &[NodeView], group: u32) -> Result<(), Failure> {
    let mut archives = views.iter().filter_map(|view| group_of(view, group)?.archive.as_ref());
    if !archives.any(|archive| archive.holes > 0) {
        return Ok(());
    }
    let why = "the nodes know of lost records in this journal's group, which this run may not have read: verify without --from-day";
    stop_unless(&args.anyway.given()?, Doubt::LostRecords, Exit::InPart, why)
}

async fn resume(args: &VerifyArgs, client: &Client, path: &Path) -> Result<(), Failure> {
    let last = Last::read(path, &args.journal)?;
    let views = gather(client).await?;
    let head = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let (cluster_id, _) = present_epoch(client).await?;
    let whole = Scope { at_head: Some(Arc::default()), ..Scope::default() };
    let (mut whole, mut rest, mut basis) = (whole.clone(), whole, None);
    let mut known = last.as_ref().map(|last| last.replicas.clone()).unwrap_or_default();
    if let Some(last) = &last {
        let seq = last.recomputed.seq;
        let stands = match seq {
            0 => Some(sha256(&head.creation_record).to_vec().into()),
            _ if head.head.as_ref().is_none_or(|head| head.seq < seq) => None,
            _ if head.head.as_ref().is_some_and(|head| head.seq == seq) => {
                head.head.clone().map(|head| head.chain_hash)
            }
            _ => match entry_at(client, &args.journal, seq, Consistency::Linearizable).await {
                // Every replica is read from the start instead, which names the lost entries and compares the hash where it can.
                Err(error) if is_damage(&error) => {
                    known.clear();
                    Some(
                        parse_hash(&last.recomputed.chain_hash)
                            .map_err(|_| last::malformed(path))?
                            .to_vec()
                            .into(),
                    )
                }
                entry => Some(entry?.chain_hash),
            },
        };
        if let Some(why) = last.discontinuity(&cluster_id, &head, stands.as_deref()) {
            return Err(last.forked(path, &why));
        }
        let start = Recomputed::from_creation(&head).map_err(wrong)?.resumed(&last.recomputed);
        let start = start.ok_or_else(|| last::malformed(path))?;
        let chain_hash = hex(start.chain_hash());
        whole.passes = Some((seq, *start.chain_hash()));
        rest.start = Some(Arc::new(start));
        let words = format!("going on from {}: seq {seq}, chain hash {chain_hash}", path.display());
        basis = Some((words, json!({ "seq": seq, "chain_hash": chain_hash })));
    }
    let scope_of = |view: &_| {
        if replica_of(view, head.group).is_some_and(|replica| known.contains(&replica)) {
            rest.clone()
        } else {
            whole.clone()
        }
    };
    let verdicts = verify_each(client, &views, &head, args.wait(), scope_of).await;
    report(args, basis, &verdicts)?;
    let is_verified = |name: &str| {
        verdicts
            .iter()
            .any(|verdict| verdict.node == name && matches!(verdict.finding, Finding::Verified { .. }))
    };
    let replicas = views
        .iter()
        .filter(|view| is_verified(&view.info.name))
        .filter_map(|view| replica_of(view, head.group))
        .collect();
    let recomputed = whole.at_head.and_then(|at_head| at_head.get().cloned());
    let recomputed = recomputed.ok_or_else(|| Failure::failed("no replica was read through to the head"))?;
    let (journal, journal_hash) = (args.journal.clone(), hex(&sha256(&head.creation_record)));
    Last { cluster_id, journal, journal_hash, replicas, recomputed }.write(path)
}

async fn from_day(args: &VerifyArgs, client: &Client, date: &str) -> Result<(), Failure> {
    let request = v1::GetDayRequest {
        journal: args.journal.clone(),
        date: date.to_owned(),
        consistency: Consistency::Linearizable.into(),
        ..Default::default()
    };
    let answer = client.day_with_balances(&request, &progress(args.json)).await?;
    let (day, record) = day_of(&answer)?;
    let (date, day_hash) = (record.date, hex(&record.hash()));
    if args.day_hash.is_some_and(|wanted| wanted != record.hash()) {
        let why = format!(
            "{date} has the day hash {day_hash}, so this is another history than the one of --day-hash"
        );
        return Err(Failure::refused(Refusal::new(Reason::HistoryForked, "", why)));
    }
    if day.seal_seq == 0 {
        return Err(Failure::input(format!(
            "{date} is not sealed: name a sealed date, or run `tercet day seal`"
        )));
    }
    let views = gather(client).await?;
    let head = client.get_journal(&args.journal, Consistency::Linearizable).await?;
    let rows: Option<Vec<DayRow>> = answer.balances.iter().map(DayRow::from_proto).collect();
    let rows = rows.filter(|rows| root_of(rows) == record.balances_root);
    let rows = rows.filter(|_| record.journal_hash == sha256(&head.creation_record));
    let rows = rows
        .ok_or_else(|| wrong(format!("the journal or the balances of {date} are not those of its record")))?;
    let cutoff = entry_at(client, &args.journal, record.cutoff_seq, Consistency::Linearizable).await?;
    let start = Recomputed::from_day(&head, (&record, &rows), &cutoff).map_err(wrong)?;
    let passes = Some((record.frozen_seq, record.chain_after));
    let scope = Scope { start: Some(Arc::new(start)), passes, at_head: None };
    let verdicts = verify_each(client, &views, &head, args.wait(), |_| scope.clone()).await;
    let is_given = args.day_hash.is_some();
    let whose = if is_given { "as given" } else { "as the cluster states it" };
    let words = format!(
        "going on from the sealed date {date}: day hash {day_hash}, {whose}. Balances are compared, but not their debits and credits"
    );
    let basis = json!({ "date": date.to_string(), "day_hash": day_hash, "day_hash_given": is_given });
    report(args, Some((words, basis)), &verdicts)?;
    ensure_no_holes(args, &views, head.group)
}

fn root_of(rows: &[DayRow]) -> Hash {
    let leaf = |row: &DayRow| {
        let mut bytes = Vec::new();
        row.encode(&mut bytes);
        merkle::leaf(&bytes)
    };
    merkle::root(&rows.iter().map(leaf).collect::<Vec<_>>())
}
