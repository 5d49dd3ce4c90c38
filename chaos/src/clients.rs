//! The conformance suite for client libraries: it drives a client through its adapter against five real nodes (`chaos/CLIENTS.md`).
//!
//! Invariants: a client passes only if every case meets its expectations and the checker accepts the history of all cases; a run that
//! the harness could not carry out is an error and never a pass.

mod adapter;
mod answers;
mod callbacks;
mod calls;
mod concurrent;
mod gateway;
mod links;
mod protocol;
pub mod reference;
mod spans;
mod stage;
pub mod throughput;

use std::ffi::OsString;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::ValueEnum;

use crate::checker::{Checked, check_invariants};
use crate::history::{FORMAT, Header, History, Recorder};
use crate::output::print;
use crate::report::Verdict;
use crate::results::{HISTORY, Results};
use crate::run::{RunOptions, places};
use crate::workload::JOURNAL;
use adapter::Finding;
use stage::Stage;

/// How long the cluster may take to recover from a case.
const RECOVERY: Duration = Duration::from_secs(60);
/// How often a call is made whose attempts a busy machine may delay or lose.
const TRIES: usize = 10;

/// The cases, in the order in which they run. The takeover is the last, because it leaves one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Case {
    /// Appends, refusals, clearing, statements and look-ups without any fault
    Calls,
    /// An append is booked, and its answer is lost
    LostAnswer,
    /// No answer comes until the deadline
    TimeOut,
    /// An attempt is lost, and the next one is refused
    RefusalAfterLoss,
    /// A status has no ErrorInfo, or a reason that the client does not know
    BareStatus,
    /// An answer comes from a former epoch
    FormerEpoch,
    /// An answer belongs to another request
    ForeignAnswer,
    /// Appends are made at once, and each meets another fate; AppendMany is missing, or spoilt
    ConcurrentAnswers,
    /// Appends are made at once, some are refused, and the connections break or the leader is killed
    ConcurrentLinks,
    /// Hundreds of appends are made at once, and the callback of each blocks
    SlowCallbacks,
    /// The leader is killed between appends
    KilledLeader,
    /// The leader's zone falls silent
    SilentZone,
    /// The connections of a read and of a tail break, or fall silent
    BrokenTail,
    /// A key is unusable, and a certificate is renewed before it expires
    RenewedCertificate,
    /// A takeover voids entries that a tail has read
    Takeover,
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.pad(value.get_name()))
    }
}

impl Case {
    async fn run(self, stage: &Stage<'_>) -> Result<()> {
        match self {
            Self::Calls => calls::calls(stage).await,
            Self::LostAnswer => answers::lost_answer(stage).await,
            Self::TimeOut => {
                answers::time_out(stage).await?;
                links::time_out(stage).await
            }
            Self::RefusalAfterLoss => answers::refusal_after_loss(stage).await,
            Self::BareStatus => answers::bare_status(stage).await,
            Self::FormerEpoch => answers::former_epoch(stage).await,
            Self::ForeignAnswer => {
                answers::foreign_answer(stage).await?;
                concurrent::exchanged_answers(stage).await
            }
            Self::ConcurrentAnswers => concurrent::answers(stage).await,
            Self::ConcurrentLinks => concurrent::links(stage).await,
            Self::SlowCallbacks => callbacks::slow_callbacks(stage).await,
            Self::KilledLeader => links::killed_leader(stage).await,
            Self::SilentZone => links::silent_zone(stage).await,
            Self::BrokenTail => links::broken_tail(stage).await,
            Self::RenewedCertificate => links::renewed_certificate(stage).await,
            Self::Takeover => links::takeover(stage).await,
        }
    }
}

/// Judges the client behind the adapter `command` by these cases, or by all if none is named. Prints a line for each, and writes
/// `history.jsonl`, `final.jsonl` and `adapter.log` into `results`.
///
/// # Errors
/// The harness could not carry it out, or the adapter does not start.
pub async fn run(
    command: &[OsString],
    cases: &[Case],
    options: &RunOptions,
    results: &Results,
) -> Result<Verdict> {
    let cluster = stage::start_cluster(options, results).await?;
    let history_file = results.files().create_file(HISTORY)?;
    let header = Header {
        format: FORMAT,
        journal: JOURNAL.into(),
        scenario: "clients".into(),
        seed: options.seed,
        places: places(cluster.members()),
    };
    let recorder = Recorder::create(&history_file, header)?;
    let stage = Stage::start(&cluster, recorder.clone(), command, options).await?;

    let mut failed = 0;
    let chosen = Case::value_variants().iter().filter(|case| cases.is_empty() || cases.contains(case));
    for (number, case) in (1..).zip(chosen.clone()) {
        let begun = Instant::now();
        recorder.fault_begins(number, &case.to_string());
        let finding = match Box::pin(case.run(&stage)).await.map_err(anyhow::Error::downcast::<Finding>) {
            Ok(()) => None,
            Err(Ok(finding)) => Some(finding),
            Err(Err(error)) => return Err(error.context(format!("case {case}"))),
        };
        stage.heal(RECOVERY).await.with_context(|| format!("after case {case}"))?;
        recorder.fault_ended(number);
        let verdict = finding.as_ref().map_or("pass".to_owned(), |finding| format!("FAILED: {finding}"));
        print(format!("{case:<20} {:>5.1} s  {verdict}", begun.elapsed().as_secs_f64()))?;
        if finding.is_some() {
            failed += 1;
            stage.restart_adapter().await.context("starting the adapter again")?;
        }
    }
    let combined = stage.gateway.combined();
    drop(stage);

    let finals = cluster.final_logs(JOURNAL, RECOVERY).await?;
    cluster.stop().await?;
    recorder.finish()?;
    let (history, finals) = (History::load(&history_file)?, results.save_and_load(&finals)?);
    let judgement = check_invariants(&history, &finals);
    let appends = judgement.appends;
    print(format!(
        "history    {} appends: {} acknowledged, {} definitely not, {} unknown; {} entries in the journal",
        appends.invoked, appends.ok, appends.refused, appends.unknown, judgement.final_entries
    ))?;
    print(format!("combined   {combined} appends went through the gateway in AppendMany, beside others"))?;
    let (run, all) = (chosen.count(), Case::value_variants().len());
    print(format!("checked    {run} of {all} cases; {}", Checked::of(&history, &finals)))?;
    for violation in &judgement.violations {
        print(format!("VIOLATED   {violation}"))?;
    }
    let pass = failed == 0 && judgement.pass;
    print(format!("verdict    {}", if pass { "PASS" } else { "VIOLATION" }))?;
    Ok(if pass { Verdict::Pass } else { Verdict::Violation })
}
