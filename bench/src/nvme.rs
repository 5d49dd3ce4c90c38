//! `tercet-bench nvme`: everything that one wants to know of a machine, in the minutes given, as one page.
//!
//! The machine is checked, then one command of `tercet-bench` follows the other (`plan`, `step`). What they find is one value (`run`),
//! of which the page is made (`page`). With `--endpoints` a deployed cluster is measured instead (`deployed`).
//!
//! Invariants: page and JSON are written before the first step and after each one, so that an interrupted or killed run keeps what it
//! has; a step that fails does not end the run; after an interruption no data is left on the disk.

pub(crate) mod deployed;
mod disturbed;
mod page;
mod plan;
pub(crate) mod run;
mod step;

use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressState, ProgressStyle};
use jiff::Timestamp;
use tercet_base::durable;
use tercet_proto::topology::DiskSetting;
use tercet_testbed::owned::OutputDir;
use tercet_testbed::program::find_tercet;

use crate::bed::DiskArg;
use crate::failover::report::Report as Failover;
use crate::interrupt::{self, caused};
use crate::machine::Machine;
use crate::outputs::{claim_dir, ensure_outside_data};
use crate::preflight::{self, Level, Subject, free_bytes};
use crate::progress::{print, say, styled_bar};
use crate::{WrongUsage, number_in, scratch};
use plan::{MINUTES_MIN, Plan, Planned, plan};
use run::{Asked, FORMAT, Kind, Outcome, Run, State, Step};

/// Where nodes have their data if nothing else is said, for every command.
const DIR: &str = "target/bench";
/// The two files of a report.
const PAGE: &str = "report.html";
const JSON: &str = "report.json";

/// A step begins only if the run will end within this many times the minutes given.
const OVERRUN: f64 = 1.1;
/// Runs that may begin here in one second.
const SAME_SECOND_MAX: u32 = 100;
const LATE: &str = "no time was left, because the steps before took longer than planned";

/// Arguments of `tercet-bench nvme`.
#[derive(Debug, Args)]
pub(crate) struct NvmeArgs {
    /// A directory on the disk to be measured
    #[arg(long, default_value = DIR)]
    dir: PathBuf,
    /// How long all of it may take; at least 2
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u32).range(i64::from(MINUTES_MIN)..=1_440))]
    minutes: u32,
    /// Payments a second that the machine shall carry: the page says whether it does
    #[arg(long, default_value_t = 20_000.0, value_name = "PER_SECOND", value_parser = rate)]
    rate: f64,
    /// The highest acceptable p99 latency
    #[arg(long, default_value_t = 30.0, value_name = "MILLISECONDS", value_parser = limit_ms)]
    p99_limit_ms: f64,
    /// Payments that the ledger holds when a node comes back
    #[arg(long, default_value_t = 1_000_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    entries: u64,
    /// Where report.html and report.json are written [default: a new directory, named by the time]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// How the disk is accessed
    #[arg(long, value_enum, default_value_t = DiskArg::Auto)]
    disk: DiskArg,
    /// The `tercet` executable [default: that of $TERCET_BIN, else beside this one, else target/release/tercet]
    #[arg(long, value_name = "FILE")]
    tercet: Option<PathBuf>,
    #[command(flatten)]
    deployed: deployed::DeployedArgs,
}

/// Payments a second. A run of seconds says nothing of fewer.
fn rate(text: &str) -> Result<f64, String> {
    number_in(text, 100.0..=1e6)
}

fn limit_ms(text: &str) -> Result<f64, String> {
    number_in(text, 0.1..=60_000.0)
}

/// Runs everything and writes the page.
pub(crate) fn run(args: &NvmeArgs) -> Result<()> {
    if args.deployed.is_given() {
        return deployed::run(args);
    }
    let begun = Timestamp::now();
    // An early error is better than six steps that fail.
    find_tercet(args.tercet.as_deref())?;
    ensure_outside_data(&args.dir).context("--dir").context(WrongUsage)?;
    let out = make_place(args.out.as_deref(), begun)?;
    scratch::make(&args.dir)?;
    let asked = Asked { per_second: args.rate, p99_ms: args.p99_limit_ms };
    let plan = plan(args.minutes, args.entries, asked, free_bytes(&args.dir)?);
    let subject = Subject { dir: &args.dir, disk: args.disk.setting(), needed_bytes: plan.needed_bytes };
    let begin = Instant::now();
    let mut run = begin_run(args, begun, asked, &plan, subject)?;
    write(&run, &out)?;
    say(&format!("{} grows with each step", out.path().join(PAGE).display()));
    let ended = steps(&mut run, &plan, subject, args, begin, &out);
    run.state = if ended.is_ok() { State::Ended } else { State::Interrupted };
    run.seconds = begin.elapsed().as_secs_f64();
    write(&run, &out)?;
    // Standard output has only the page's path, for scripts.
    page::main_figures(&run).iter().for_each(|line| say(line));
    print(&out.path().join(PAGE).display())?;
    conclusion(&run, ended)
}

/// How the command ends after this run, which has `ended` like this. A lost payment counts more than figures that are missing.
fn conclusion(run: &Run, ended: Result<()>) -> Result<()> {
    run.failovers().map_or(Ok(()), Failover::ensure_nothing_lost)?;
    ended?;
    let failed = run.steps.iter().filter(|step| step.failure().is_some()).count();
    match failed {
        0 => Ok(()),
        _ => bail!("{failed} of {} steps are missing or incomplete; the page says why", run.steps.len()),
    }
}

/// Makes and reserves the directory for the report, before anything is measured.
fn make_place(out: Option<&Path>, begun: Timestamp) -> Result<OutputDir> {
    let out = out.map_or_else(|| new_directory(begun), |out| Ok(out.to_owned()))?;
    let place = claim_dir(&out, &[PAGE, JSON])?;
    if out.join(JSON).exists() {
        bail!("--out: {} holds a report already", out.display());
    }
    Ok(place)
}

/// Makes a directory below the current one, named by the time.
fn new_directory(begun: Timestamp) -> Result<PathBuf> {
    ensure_outside_data(Path::new(".")).context("--out").context(WrongUsage)?;
    let name = begun.strftime("nvme-%F-%H%M%S").to_string();
    // Another run that began in the same second has its own.
    (1..=SAME_SECOND_MAX)
        .map(|number| if number == 1 { name.clone() } else { format!("{name}-{number}") })
        .find_map(|name| match std::fs::create_dir(&name) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => None,
            made => Some(
                made.and_then(|()| durable::sync_dir(Path::new(".")))
                    .map(|()| PathBuf::from(&name))
                    .context(name),
            ),
        })
        .context("too many runs in this second")?
}

fn begin_run(
    args: &NvmeArgs,
    begun: Timestamp,
    asked: Asked,
    plan: &Plan,
    subject: Subject<'_>,
) -> Result<Run> {
    let machine = Machine::this();
    let findings = preflight::all(subject, &machine)?;
    for finding in findings.iter().filter(|finding| finding.level >= Level::Warning) {
        say(&format!("warning: {}: {}. {}", finding.what, finding.found, finding.why));
    }
    for less in &plan.less {
        say(&format!("warning: {less}"));
    }
    let steps = plan.steps.iter().map(|planned| Step {
        kind: planned.kind,
        command: shown(&with_shared(planned, args)),
        planned_seconds: planned.seconds,
        outcome: Outcome::Waiting,
    });
    Ok(Run {
        format: FORMAT.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        begun: format!("{begun:.0}"),
        command: shown(&std::env::args_os().skip(1).collect::<Vec<_>>()),
        asked,
        state: State::Running,
        seconds: 0.0,
        machine,
        findings,
        less: plan.less.clone(),
        steps: steps.collect(),
    })
}

/// Adds what the steps have in common to a step's own words. Only what differs from the defaults is said.
fn with_shared(planned: &Planned, args: &NvmeArgs) -> Vec<OsString> {
    let mut words: Vec<OsString> = planned.words.iter().map(OsString::from).collect();
    // As one word, because a value may begin with a dash.
    let mut add = |name: &str, value: &OsStr| {
        let mut word = OsString::from(format!("{name}="));
        word.push(value);
        words.push(word);
    };
    if args.dir != Path::new(DIR) {
        add("--dir", args.dir.as_os_str());
    }
    if let Some(disk) = args.disk.to_possible_value().filter(|_| args.disk.setting() != DiskSetting::Auto) {
        add("--disk", disk.get_name().as_ref());
    }
    if let Some(tercet) = args.tercet.as_ref().filter(|_| planned.kind != Kind::Log) {
        add("--tercet", tercet.as_os_str());
    }
    words
}

/// A command as one can type it.
fn shown(words: &[OsString]) -> String {
    let is_plain = |word: &str| {
        !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "-_./,:=@%+".contains(c))
    };
    let quoted = words.iter().map(|word| word.to_string_lossy()).map(|word| match is_plain(&word) {
        true => word.into_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    });
    std::iter::once("tercet-bench".to_owned()).chain(quoted).collect::<Vec<_>>().join(" ")
}

/// Writes `report.json` and `report.html` into a directory. Each is replaced at once, so that there is always a whole one.
fn write(run: &Run, dir: &OutputDir) -> Result<()> {
    write_both(run, &page::of(run), dir)
}

fn write_both(run: &impl serde::Serialize, page: &str, dir: &OutputDir) -> Result<()> {
    dir.write(JSON, serde_json::to_string_pretty(run)?.as_bytes())?;
    dir.write(PAGE, page.as_bytes())?;
    Ok(())
}

/// Measures one step after the other. Ends early only if a signal arrives or the page cannot be written.
fn steps(
    run: &mut Run,
    plan: &Plan,
    subject: Subject<'_>,
    args: &NvmeArgs,
    begin: Instant,
    out: &OutputDir,
) -> Result<()> {
    let count = plan.steps.len();
    for (at, planned) in plan.steps.iter().enumerate() {
        let left = plan.steps[at..].iter().map(|planned| planned.seconds).sum::<f64>();
        let title = planned.kind.title();
        if begin.elapsed().as_secs_f64() + planned.seconds > f64::from(args.minutes) * 60.0 * OVERRUN {
            say(&format!("{title} is left out: {LATE}"));
            run.steps[at].outcome = Outcome::Failed(LATE.to_owned());
            continue;
        }
        say(&format!("step {} of {count}: {title}; {} left in all", at + 1, minutes(left)));
        run.steps[at].outcome = Outcome::Running;
        run.seconds = begin.elapsed().as_secs_f64();
        write(run, out)?;
        let bar = countdown(&format!("step {} of {count}: {title}", at + 1), left);
        let done = step::measure(&with_shared(planned, args), subject);
        bar.finish_and_clear();
        run.steps[at].outcome = match done {
            Ok(measured) => {
                if let Some(why) = &measured.failure {
                    say(&format!("{title} is incomplete: {why}"));
                }
                Outcome::Measured(Box::new(measured))
            }
            Err(error) if caused(&error) => {
                run.steps[at].outcome = Outcome::Interrupted;
                return Err(error);
            }
            Err(error) => {
                say(&format!("{title} is missing: {error:#}"));
                Outcome::Failed(format!("{error:#}"))
            }
        };
        run.seconds = begin.elapsed().as_secs_f64();
        write(run, out)?;
        interrupt::check()?;
    }
    Ok(())
}

/// A line on a terminal that says what is running and how long everything will still take.
fn countdown(message: &str, seconds: f64) -> ProgressBar {
    let end = Instant::now() + Duration::from_secs_f64(seconds);
    let left = move |_: &ProgressState, out: &mut dyn std::fmt::Write| {
        // A line that cannot be shown is no reason to stop.
        let _ = out.write_str(&minutes(end.saturating_duration_since(Instant::now()).as_secs_f64()));
    };
    let style = ProgressStyle::with_template("{spinner} {msg}, {left} left in all")
        .unwrap_or_else(|_| ProgressStyle::default_spinner())
        .with_key("left", left);
    let bar = styled_bar(0, style);
    bar.set_message(message.to_owned());
    bar.enable_steady_tick(Duration::from_millis(500));
    bar
}

/// Seconds as `8 min` or `40 s`.
fn minutes(seconds: f64) -> String {
    if seconds < 90.0 { format!("{seconds:.0} s") } else { format!("{:.0} min", seconds / 60.0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_shown_as_one_types_them() {
        let words = ["log", "--dir", "/data disk/it's", "--sizes", "512,4096"].map(OsString::from);
        assert_eq!(shown(&words), "tercet-bench log --dir '/data disk/it'\\''s' --sizes 512,4096");
    }

    #[test]
    fn a_report_is_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let now = Timestamp::UNIX_EPOCH;
        let out = dir.path().join("new");
        let place = make_place(Some(&out), now).unwrap();
        write_both(&"a run", "a page", &place).unwrap();
        assert!(
            format!("{:#}", make_place(Some(&out), now).unwrap_err()).contains("another run is using it")
        );
        drop(place);
        assert!(make_place(Some(&out), now).unwrap_err().to_string().contains("holds a report already"));
    }
}
