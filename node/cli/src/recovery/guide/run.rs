//! `tercet recovery run`: asks the guide, and takes its routine steps until none is left.
//!
//! Invariants: it runs only commands that the guide would print; it runs none of them twice, so it ends; it keeps no state, so it can be
//! killed and repeated.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::{Situation, StatusArgs, look};
use crate::common::exit::Failure;
use crate::common::output::{notice, printable};
use crate::common::store_args::blocking;

/// How long it waits for a leader, or until the lost nodes have been silent for long enough.
const LEADERLESS_MAX: Duration = Duration::from_secs(30);
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Returns where the recovery stands afterwards.
pub(super) async fn run(args: &StatusArgs) -> Result<Situation, Failure> {
    // The commands that were run, each with whether it has succeeded.
    let mut taken = BTreeMap::new();
    let mut since = Instant::now();
    loop {
        let mut situation = look(args, true).await?;
        let mut steps = situation.stages.iter().flat_map(|stage| &stage.steps);
        if let Some(step) = steps.find(|step| step.is_routine && !taken.contains_key(&step.command)) {
            taken.insert(step.command.clone(), execute(&step.command).await?);
            since = Instant::now();
        } else if situation.stages.first().is_some_and(|stage| stage.name == "no_leader")
            && since.elapsed() < LEADERLESS_MAX
        {
            tokio::time::sleep(LOOK_PAUSE).await;
        } else {
            for stage in situation.stages.iter_mut().filter(|stage| stage.steps.len() > 1) {
                stage.steps.retain(|step| taken.get(&step.command) != Some(&true));
            }
            return Ok(situation);
        }
    }
}

/// Runs a printed command with this very program. Returns whether it has succeeded. If not, it has said why, and the guide names it again.
async fn execute(command: &str) -> Result<bool, Failure> {
    notice(&printable(&format!("$ {command}")));
    // Its words come partly from the nodes, so no shell sees them.
    let words = shlex::split(command).ok_or_else(|| Failure::failed("a step has an unclosed quote"))?;
    blocking(move || {
        let status = std::env::current_exe().and_then(|program| {
            Command::new(program)
                .args(words.iter().skip(1))
                .stdin(Stdio::null())
                .stdout(std::io::stderr())
                .status()
        });
        status
            .map(|status| status.success())
            .map_err(|error| Failure::failed(format!("a step cannot be run: {error}")))
    })
    .await
}
