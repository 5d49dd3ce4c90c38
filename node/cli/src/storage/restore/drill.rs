//! `tercet restore drill`: plans and runs a restore for one node in a scratch directory, verifies it, and reports.
//!
//! Invariants: it runs the code of a real restore, and starts no node; the scratch directory is encrypted with a key that is never stored;
//! once the key has opened the backup, every failure is in a report.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use jiff::Timestamp;
use tercet_backup::{ClusterId, EpochName, Holes, Repository};
use tercet_clearing::Notice;
use tercet_clearing::overrides::Doubt;
use tercet_datadir::rebirth::Builder;
use tercet_drills::checks::Check;
use tercet_drills::files::{make_place, write_restore};
use tercet_drills::restore::{Journal, RestoreReport, Step, Targets};
use tercet_proto::topology::Topology;
use tercet_recovery::restore::dating::{first_recorded_us, last_recorded_us};
use tercet_recovery::restore::lineage::Lineage;
use tercet_recovery::restore::plan::{JournalCut, Plan};
use tercet_recovery::restore::{self, EpochChoice, OldUnits, Planner, Reading, Resumer, Successor, Target};
use tercet_storage::cipher::{Key, WrappingKeys};

use super::chains::{self, Restored};
use super::loss::{Dated, Live, Loss, rpo_us};
use super::sources::Sources;
use super::target::parse_epoch;
use crate::common::accepted_loss::{AcceptedLoss, records_in};
use crate::common::anyway::AnywayArgs;
use crate::common::connect::EndpointArgs;
use crate::common::doubted::stop_unless;
use crate::common::drills::{describe_restore, record};
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::KeyArgs;
use crate::common::machine::Machine;
use crate::common::output::{counted, notify, print, utc};
use crate::common::replicas::chain::name_gaps;
use crate::common::scratch::ScratchDir;
use crate::common::store_args::blocking;
use crate::storage::backup::span;

/// Arguments of `tercet restore drill`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet restore drill --from /mnt/backup --key-file backup.key
  tercet restore drill --from s3://bank/ledger --key-file safe.key --rto 1h --rpo 60s --endpoint a1:7201 --out reports/2026-12

Writes report.json and report.html, and never replaces a report: give each drill its own --out, or none. The RTO is the time to plan the restore
and build one node's directory; the RPO is the age of the newest point. If that point is misdated, the ledger's times count.

It needs no cluster. With --endpoint it restores that cluster's backup, counts the entries that the point lacks, and records the report's digest
in the journal _drills, for `tercet drill verify`; that needs the role operator. Without it, a store of several clusters needs --cluster.

Entries are compared by their chain hashes. Those that were lost on every node before the backup was made are named, and the drill does not pass.

Exit code 5: the restore has failed, has missed a target, or gives another history than the cluster's. Exit code 6: entries are lost, a target
was not tested, another cluster of the store may be the one in use, or the digest is not recorded. Exit code 78: wrong key.")]
pub(crate) struct DrillArgs {
    #[command(flatten)]
    store: Sources,
    #[command(flatten)]
    keys: KeyArgs,
    /// The history to restore, as NUMBER or NUMBER-ID [default: the highest]
    #[arg(long, value_name = "EPOCH", value_parser = parse_epoch)]
    epoch: Option<EpochChoice>,
    /// The directory for the report, without one yet [default: one with the drill's name and time]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Where to restore; it needs as much room as a node, and is emptied afterwards [default: the directory for temporary files]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    /// The drill fails if the restore takes longer, such as 30m
    #[arg(long, value_name = "SPAN", value_parser = span)]
    rto: Option<Duration>,
    /// The drill fails if the newest point is older, such as 60s
    #[arg(long, value_name = "SPAN", value_parser = span)]
    rpo: Option<Duration>,
    /// A client address of the running cluster; may be given several times or separated by commas
    #[arg(long, env = "TERCET_ENDPOINT", value_name = "HOST:PORT", value_delimiter = ',')]
    endpoint: Vec<String>,
    /// The directory with this client's certificates, for --endpoint
    #[arg(long, env = "TERCET_CERTS", value_name = "DIR")]
    certs: Option<PathBuf>,
    /// How long a request to the cluster may take, repetitions included: seconds, or a duration such as 2m
    #[arg(long, value_name = "DURATION", default_value = "30", value_parser = crate::parse_timeout)]
    timeout: Duration,
    #[command(flatten)]
    anyway: AnywayArgs,
    #[command(flatten)]
    loss: AcceptedLoss,
    /// Prints the report as one JSON object
    #[arg(long)]
    json: bool,
}

fn ms(span: Duration) -> f64 {
    (span.as_secs_f64() * 1e3).ceil()
}

pub(super) async fn drill(mut args: DrillArgs) -> Result<(), Failure> {
    let endpoint = EndpointArgs::of(args.endpoint.clone(), args.certs.clone()).with_timeout(args.timeout);
    let live = if args.endpoint.is_empty() { None } else { Some(Live::look(endpoint.connect()?).await) };
    if let Some(Ok(Live { id, .. })) = &live
        && let Some(named) = args.store.cluster.replace(*id).filter(|named| named != id)
    {
        return Err(Failure::input(format!(
            "--endpoint or TERCET_ENDPOINT names the cluster {id}, not {named}"
        )));
    }
    let (begun, is_json, given, loss) = (Timestamp::now(), args.json, args.anyway.given()?, args.loss);
    let reached = live.as_ref().and_then(|live| live.as_ref().ok());
    let now_us = tercet_backup::now_us().saturating_add(reached.map_or(0, |live| live.correction_us));
    let reached = reached.cloned();
    let (Drill { mut report, checks, first_us, other_history, lost, lost_records, .. }, out) =
        blocking(move || rehearse(&args, reached.as_ref(), begun, now_us)).await?;
    let age_us = first_us.and_then(|first_us| u64::try_from(now_us.saturating_sub(first_us)).ok());
    report.mark_untested(age_us.map(|age_us| ms(Duration::from_micros(age_us))));
    report.conclude(&checks);
    let has_failed = !report.passed();
    let unaccepted = lost.as_ref().filter(|_| !loss.covers(lost_records));
    let doubted = other_history.as_ref().filter(|_| !given.allows(Doubt::OtherHistory));
    if let Some(why) = unaccepted.or(doubted).filter(|_| !has_failed) {
        report.verdict = format!("failed: {why}");
    }
    let json = write_restore(&out, &mut report)?;
    let recorded = match live {
        None => Ok("no cluster has its digest; --endpoint records it".into()),
        Some(Ok(live)) => record(&live.client, &json, begun).await,
        Some(Err(failure)) => {
            Err(failure.while_doing("the report is written, but its digest is not in the cluster"))
        }
    };
    if is_json {
        print(&serde_json::to_string(&report).map_err(|error| Failure::failed(error.to_string()))?)?;
    } else {
        let digest = recorded.as_deref().unwrap_or("no cluster has its digest");
        print(&format!("{}\n{}: {digest}", describe_restore(&report), out.join("report.json").display()))?;
    }
    if has_failed {
        return Err(Failure::new(Exit::Verification, format!("drill {}: {}", report.drill, report.verdict)));
    }
    lost.iter().try_for_each(|why| loss.ensure_covers(lost_records, why))?;
    other_history.iter().try_for_each(|why| stop_unless(&given, Doubt::OtherHistory, Exit::InPart, why))?;
    recorded.map_err(|failure| Failure { exit: Exit::InPart, ..failure })?;
    if report.not_tested.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        Exit::InPart,
        format!("drill {}: {}", report.drill, report.not_tested.qualify(report.verdict.clone())),
    ))
}

/// Says what the RPO rests on. The target judges it.
fn loss_check(dated: Dated, missing: Option<u64>) -> Check {
    let mut found = missing.map_or_else(
        || "the loss was not measured against the cluster; that needs --endpoint, and the right to read every journal".to_owned(),
        |count| format!("the cluster had {}", counted(count, "more entry", "more entries")),
    );
    if matches!(dated, Dated::Ahead(_)) {
        let why = "the point is dated in the future, so the RPO rests on the times of the entries";
        notify(Notice::BackupClock, why);
        found = format!("{found}; {why}");
    }
    Check {
        what: "measure the loss".into(),
        found: Ok(found),
        why: "a point's time alone may be wrong",
        mend: "",
    }
}

/// Judges whether the point is of the cluster's history.
fn history_check(live: &Live, epoch: EpochName, loss: &Result<Option<Loss>, Failure>) -> Check {
    let epochs =
        format!("the point is of epoch {}, and the cluster is in epoch {}", epoch.number, live.epoch);
    let found = match loss {
        Err(failure) => Err(format!("the point could not be compared with the cluster: {failure}")),
        Ok(Some(Loss { abandoned: abandoned @ 1.., entries, .. })) => Err(format!(
            "the backup holds an abandoned history: it has {} that the cluster does not have, and lacks {entries} of the cluster's; {epochs}",
            counted(*abandoned, "entry", "entries")
        )),
        Ok(Some(_)) if live.is_in(epoch) => {
            Ok("the cluster continues the chain of each of the clients' journals".into())
        }
        Ok(Some(_)) => {
            let found = format!(
                "the point holds nothing since a takeover, which has carried all its entries on; {epochs}"
            );
            notify(Notice::BackupBeforeTakeover, &found);
            Ok(found)
        }
        Ok(None) if live.is_in(epoch) => {
            Ok("the point is of the cluster's epoch; chain hashes were not compared".into())
        }
        Ok(None) => Err(format!(
            "the backup may hold an abandoned history: {epochs}, and comparing them needs the right to read every journal"
        )),
    };
    Check {
        what: "compare the histories".into(),
        found,
        why: "after a takeover, the same sequence number may name another entry",
        mend: "run `tercet backup run` against the nodes of the present epoch",
    }
}

/// Names the entries that lie in holes. `repaired` is a group in which the cluster has them again.
fn holes_check(restored: &Restored, repaired: Option<u32>) -> Check {
    let lost: Vec<_> =
        restored.gaps.iter().map(|(name, gaps)| format!("{} of journal {name}", name_gaps(gaps))).collect();
    let lost = lost.join(", ");
    let found = match repaired {
        Some(group) => {
            Err(format!("the backup lacks {lost}, although the nodes have no hole in group {group}"))
        }
        None => Ok(format!(
            "lost on every node, in a hole of the log: {lost}. A restore needs `tercet restore plan --partial`, and takes those journals' balances from a checkpoint"
        )),
    };
    Check {
        what: "name the lost entries".into(),
        found,
        why: "they count in the balances, but cannot be read",
        mend: "run `tercet archive repair` from an older copy, and then `tercet backup run --repair`",
    }
}

/// Fails if a plan loses records beyond the holes that the nodes had when the backup was written.
fn ensure_only_known_holes(plan: &Plan, known: &[Holes]) -> Result<(), Failure> {
    for start in &plan.checkpoints {
        let holes = || known.iter().filter(|holes| holes.group == start.group).flat_map(|holes| &holes.lost);
        let is_new =
            |[first, last]: &&[u64; 2]| !holes().any(|hole| hole.contains(first) && hole.contains(last));
        if let Some([first, last]) = start.lost_records.iter().find(is_new) {
            let why = format!(
                "the unit with the records {first} to {last} of group {} is damaged or missing",
                start.group
            );
            return Err(Failure::new(Exit::Verification, why));
        }
    }
    Ok(())
}

/// Returns the drill without its verdict, and the report's directory.
fn rehearse(
    args: &DrillArgs,
    live: Option<&Live>,
    begun: Timestamp,
    now_us: i64,
) -> Result<(Drill, PathBuf), Failure> {
    let began = Instant::now();
    let (store, keys) = (args.store.store()?, args.keys.load());
    let lineage = Lineage::read(&Machine::new(None), &store, &keys);
    let started = Instant::now();
    let repository = args.store.repository(&keys)?;
    // A cluster that answers at the endpoint is the one in use.
    let other_history = lineage.warning(repository.cluster()).filter(|_| live.is_none());
    let newest = match restore::newest(&repository, args.epoch).map_err(Failure::from) {
        Err(failure) if failure.exit == Exit::Input => return Err(failure),
        newest => newest,
    };
    let mut report = RestoreReport::begin(begun);
    (report.cluster_id, report.backup) = (repository.cluster().to_string(), store.url().into());
    report.targets = Targets { rto_ms: args.rto.map(ms), rpo_ms: args.rpo.map(ms) };
    let (scratch, out) = (
        ScratchDir::new(args.scratch.as_deref(), &[])?,
        args.out.clone().unwrap_or(report.id.clone().into()),
    );
    make_place(&out)?;
    let mut drill = Drill {
        report,
        checks: Vec::new(),
        other_history,
        lost: None,
        lost_records: 0,
        dated: None,
        first_us: None,
        chosen_after: began.elapsed(),
        started,
    };
    if let (Some(live), Ok(newest)) = (live, &newest)
        && live.knows_later_point(store.url(), *newest)
    {
        drill.checks.push(Check {
            what: "find the last point that was reported".into(),
            found: Err("the store was set back, or has lost points".into()),
            why: "a store that was set back looks intact in itself",
            mend: "find out why, and run `tercet backup run --repair`",
        });
    }
    let restored = drill.steps(&repository, newest, &scratch.path, now_us);
    let loss = restored.and_then(|(restored, epoch)| drill.compare(&restored, epoch, live));
    drill.report.missing = loss.map(|loss| loss.entries);
    if let Some(dated) = drill.dated {
        drill.report.rpo_ms = rpo_us(dated, loss, now_us).map(|rpo_us| ms(Duration::from_micros(rpo_us)));
        drill.checks.push(loss_check(dated, drill.report.missing));
    }
    Ok((drill, out))
}

/// A drill that is under way.
struct Drill {
    report: RestoreReport,
    checks: Vec<Check>,
    /// Why another cluster of the store may be the one in use.
    other_history: Option<String>,
    /// Names the entries that are lost on every node.
    lost: Option<String>,
    /// The number of records in the point's holes.
    lost_records: u64,
    /// None until the point is planned.
    dated: Option<Dated>,
    /// When the history began. None: not known, or not needed.
    first_us: Option<i64>,
    /// How long after its beginning the point was chosen.
    chosen_after: Duration,
    /// When the present step began.
    started: Instant,
}

impl Drill {
    /// Ends a step, with what it has found. None: it has failed.
    fn step<T>(
        &mut self,
        (what, why): (&str, &'static str),
        done: Result<(T, String), Failure>,
    ) -> Option<T> {
        let lasts_ms = ms(std::mem::replace(&mut self.started, Instant::now()).elapsed());
        self.report.steps.push(Step { what: what.into(), lasts_ms });
        let (value, found) = match done {
            Ok((value, found)) => (Some(value), Ok(found)),
            Err(failure) => (None, Err(failure.message)),
        };
        self.checks.push(Check {
            what: what.into(),
            found,
            why,
            mend: "run `tercet backup verify --deep`, and for what it names `tercet backup run --repair`",
        });
        value
    }

    /// Checks what the restored point lacks, and returns its loss against the cluster.
    fn compare(&mut self, restored: &Restored, epoch: EpochName, live: Option<&Live>) -> Option<Loss> {
        if !restored.gaps.is_empty() {
            self.report.unreadable =
                Some(restored.gaps.values().flatten().map(|gap| gap.end() - gap.start() + 1).sum());
            let check = holes_check(restored, live.and_then(|live| live.repaired_group(restored)));
            self.lost = check.found.clone().ok();
            self.checks.push(check);
        }
        let live = live?;
        let loss = live.loss(restored, epoch);
        self.checks.push(history_check(live, epoch, &loss));
        // The old city may have confirmed points after the takeover.
        if let Some(Dated::Agreed(time_us)) = self.dated.filter(|_| !live.is_in(epoch)) {
            self.dated = Some(Dated::Stated(time_us));
        }
        loss.ok()?
    }

    /// Returns the restored directory and the point's epoch, if the directory is verified.
    fn steps(
        &mut self,
        repository: &Repository,
        newest: Result<tercet_backup::PointName, Failure>,
        scratch: &Path,
        now_us: i64,
    ) -> Option<(Restored, EpochName)> {
        let host = &Machine::new(Some(scratch));
        let planned = newest.and_then(|name| {
            self.report.point = Some(name.to_string());
            let point = repository.point(name)?;
            let (url, successor) = (&self.report.backup, stand_in(point.groups.len())?);
            let holes = repository.holes(&point)?;
            self.lost_records = records_in(&holes);
            // The next step reads all that this one leaves unread.
            let reading = if holes.is_empty() { Reading::Quick } else { Reading::Partial };
            let resumer = Resumer::new(host, repository, &point, reading);
            let plan =
                Planner::new(resumer, url, &successor, ClusterId(rand::random())).plan(&Target::End)?;
            ensure_only_known_holes(&plan, &holes)?;
            let how = if plan.checkpoints.is_empty() {
                "is whole, and replays"
            } else {
                "replays from a checkpoint"
            };
            let found = format!("the point of {} {how} to the cluster's tallies", utc(point.time_us()));
            Ok(((point, plan), found))
        });
        let (point, plan) =
            self.step(("plan the restore", "one lost object ends the history before it"), planned)?;
        // A running backup may have written the point since the drill began.
        let read_us = now_us.saturating_add(self.chosen_after.as_micros().try_into().unwrap_or(0));
        self.dated = Some(match point.time_us() {
            _ if point.is_dated_after(read_us) => Dated::Ahead(last_recorded_us(repository, &point).ok()),
            time_us if point.is_time_agreed() && point.is_confirmed => Dated::Agreed(time_us),
            time_us => Dated::Stated(time_us),
        });

        let (dir, key) =
            (scratch.join("data"), Key::generate().map_err(|error| Failure::failed(error.to_string())));
        let built = key.and_then(|key| {
            let keys = WrappingKeys::from(vec![key]);
            let builder = Builder::begin(&dir, "a1", plan.birth()?, &keys)?;
            restore::build(host, repository, &point, &plan, builder, OldUnits::Copied)?;
            Ok((keys, format!("{} of clients restored", counted(plan.kept_and_lost().0, "entry", "entries"))))
        });
        let keys = self.step(
            ("build a node's directory", "the voters of a restored cluster do this side by side"),
            built,
        )?;
        self.report.rto_ms = Some(self.report.steps.iter().map(|step| step.lasts_ms).sum());

        let journals = counted(plan.journals.len() as u64, "journal", "journals");
        let verified = chains::verify(&dir, &keys, &plan).map(|restored| {
            let except = if restored.gaps.is_empty() {
                ""
            } else {
                ", except for lost entries and their journals' balances"
            };
            (restored, format!("{journals} recomputed from the directory's entries{except}"))
        });
        let restored = self.step(
            ("verify chains and balances", "the restored entries must give the original's hashes"),
            verified,
        )?;
        let listed = |one: &JournalCut| {
            Some(Journal {
                name: one.name.clone(),
                last_seq: one.last_seq?,
                chain_hash: one.chain_hash.clone()?,
            })
        };
        self.first_us = self.report.targets.rpo_ms.and_then(|_| first_recorded_us(repository, &point));
        self.report.journals = plan.journals.iter().filter_map(listed).collect();
        Some((restored, point.name.epoch))
    }
}

/// A cluster that is never started.
fn stand_in(groups: usize) -> Result<Successor, Failure> {
    let mut topology = Topology::default_on(7_000)?;
    topology.cluster.name = format!("restore-drill-{:08x}", rand::random::<u32>());
    topology.cluster.groups = u32::try_from(groups).unwrap_or(u32::MAX);
    Ok(Successor { text: topology.to_toml()?, topology, access: None })
}
