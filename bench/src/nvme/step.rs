//! One step of a run: a command line of `tercet-bench`, whose figures come back as a value instead of being printed.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use anyhow::Result;
use clap::Parser;

use super::run::{Figures, Measured};
use crate::cluster::{self, ClusterArgs};
use crate::failover::{self, FailoverArgs};
use crate::kept::Kept;
use crate::log::{self, LogArgs};
use crate::neighbours::Moment;
use crate::preflight::Subject;
use crate::recover::{self, RecoverArgs};
use crate::sweep::{self, SweepArgs};
use crate::{floor, interrupt};

/// How long the disk is looked at before a step.
const FLOOR: Duration = Duration::from_millis(500);

/// The commands that a run consists of, with their usual arguments.
#[derive(Debug, Parser)]
#[command(name = "tercet-bench")]
enum Command {
    Cluster(Box<ClusterArgs>),
    Sweep(Box<SweepArgs>),
    Failover(FailoverArgs),
    Recover(Box<RecoverArgs>),
    Log(LogArgs),
}

impl Command {
    fn figures(&self) -> Result<Kept<Figures>> {
        Ok(match self {
            Self::Cluster(args) => cluster::figures(args)?.map(Figures::Cluster),
            Self::Sweep(args) => sweep::figures(args)?.map(Figures::Sweep),
            Self::Failover(args) => failover::figures(args)?.map(Figures::Failover),
            Self::Recover(args) => recover::figures(args)?.map(Box::new).map(Figures::Recover),
            Self::Log(args) => log::figures(args)?.map(Figures::Log),
        })
    }
}

/// Measures what the words after `tercet-bench` ask for.
pub(super) fn measure(words: &[OsString], subject: Subject<'_>) -> Result<Measured> {
    let command = Command::try_parse_from(
        std::iter::once(OsStr::new("tercet-bench")).chain(words.iter().map(|word| &**word)),
    )?;
    interrupt::check()?;
    let before = Moment::now()?;
    let (_, floor) = floor::durable_write(subject.dir, subject.disk, FLOOR)?;
    let Kept { figures, ended } = command.figures()?;
    let now = Moment::now()?;
    Ok(Measured {
        seconds: now.seconds_since(&before),
        floor,
        neighbours: now.since(&before),
        figures,
        failure: ended.err().map(|error| format!("{error:#}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nvme::plan::plan;
    use crate::nvme::run::Asked;

    #[test]
    fn every_planned_step_is_a_command_that_is_understood() {
        let asked = Asked { per_second: 333.0, p99_ms: 12.5 };
        for minutes in [2, 10, 60] {
            for step in plan(minutes, 1_000_000, asked, 1 << 40).steps {
                let words = step.words.iter().map(String::as_str);
                let parsed = Command::try_parse_from(std::iter::once("tercet-bench").chain(words));
                assert!(parsed.is_ok(), "{:?}: {}", step.words, parsed.unwrap_err());
            }
        }
    }
}
