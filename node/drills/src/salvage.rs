//! The state of salvage, for a drill's report and for `drill verify`.
//!
//! Invariant: salvage counts as done only if the cluster has recorded that. A takeover that the cluster does not list is not tracked.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tercet_base::hex::encode as hex;
use tercet_clearing::text::utc;
use tercet_ledger::epoch::Record;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State as Recorded;

/// A failed drill may have left the cluster without a leader, and must write its report all the same.
const TIMEOUT: Duration = Duration::from_secs(15);

/// How far a history is salvaged, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Salvaged,
    WrittenOff,
    NotTracked,
    Unknown,
    Open,
}

impl State {
    pub const fn words(self) -> &'static str {
        match self {
            Self::Salvaged => "salvage is done",
            Self::WrittenOff => "salvage was written off, so acknowledged payments may be lost",
            Self::NotTracked => "salvage is not tracked, so acknowledged payments may be missing",
            Self::Unknown => "the state of salvage is unknown, so acknowledged payments may be missing",
            Self::Open => "salvage is not done, so acknowledged payments may be missing",
        }
    }
}

/// The salvage of one abandoned history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Salvage {
    /// As in `tercet recovery status`. None: the cluster has not named it.
    pub history: Option<String>,
    pub state: State,
    pub detail: String,
}

impl fmt::Display for Salvage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.state.words(), self.detail)
    }
}

/// The cluster's id and the epoch that a drill's takeover has begun.
pub type Takeover<'t> = (&'t str, u64);

/// Asks the cluster about the drill's takeover, the histories in `earlier`, and all that are open.
pub async fn look_up(client: &Client, takeover: Option<Takeover<'_>>, earlier: &[Salvage]) -> Vec<Salvage> {
    let detail = match tokio::time::timeout(TIMEOUT, client.recovery()).await {
        Ok(Ok(recovery)) => return select(&recovery.histories, takeover, earlier),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no leader answers".into(),
    };
    vec![Salvage { history: None, state: State::Unknown, detail }]
}

fn select(
    histories: &[v1::AbandonedHistory],
    takeover: Option<Takeover<'_>>,
    earlier: &[Salvage],
) -> Vec<Salvage> {
    // A restored cluster counts its epochs from 1 again.
    let is_own = |history: &v1::AbandonedHistory| {
        Record::decode(&history.takeover)
            .is_ok_and(|record| takeover == Some((&hex(&record.cluster_id), record.number())))
    };
    let is_relevant = |history: &&v1::AbandonedHistory| {
        is_own(history)
            || history.state() == Recorded::Open
            || earlier.iter().any(|known| known.history.as_ref() == Some(&history.id))
    };
    let mut found: Vec<_> =
        histories.iter().filter(is_relevant).map(|history| summarise(history, is_own(history))).collect();
    if takeover.is_some() && !histories.iter().any(is_own) {
        let detail = "the cluster keeps no record of a takeover below level 4".to_owned();
        found.push(Salvage { history: None, state: State::NotTracked, detail });
    }
    found
}

fn summarise(history: &v1::AbandonedHistory, is_own: bool) -> Salvage {
    let by = if history.by.is_empty() { String::new() } else { format!(" by {}", history.by) };
    let closed = format!("closed on {}{by}", utc(history.at_us));
    let (state, more) = match history.state() {
        Recorded::Open => (State::Open, "see `tercet recovery status`".into()),
        Recorded::WrittenOff => (State::WrittenOff, format!("{closed}: {}", history.reason)),
        Recorded::Salvaged => {
            let left = history
                .salvage
                .iter()
                .flat_map(|report| &report.left)
                .map(|left| format!("entries are left out by decision: {}", left.reason));
            let evidence = history.salvage.as_ref().and_then(|report| report.evidence.as_ref());
            let is_proven = evidence.is_some_and(|evidence| evidence.statements.is_empty());
            let closed = if is_proven { closed } else { format!("{closed}, as stated and not proven") };
            (State::Salvaged, std::iter::once(closed).chain(left).collect::<Vec<_>>().join("; "))
        }
    };
    let cause =
        if is_own { "this drill's takeover" } else { "a takeover or restore that the drill did not see" };
    Salvage {
        history: Some(history.id.clone()),
        state,
        detail: format!("history {}, of {cause}; {more}", history.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_salvage_of_another_history_does_not_count_for_the_drills_takeover() {
        let history = |state: Recorded| {
            [v1::AbandonedHistory { id: "other".into(), state: state.into(), ..Default::default() }]
        };
        let states = |found: Vec<Salvage>| found.iter().map(|one| one.state).collect::<Vec<_>>();
        assert_eq!(states(select(&history(Recorded::Salvaged), Some(("c", 2)), &[])), [State::NotTracked]);
        assert!(select(&history(Recorded::Salvaged), None, &[]).is_empty());
        let open = select(&history(Recorded::Open), None, &[]);
        assert_eq!(states(select(&history(Recorded::WrittenOff), None, &open)), [State::WrittenOff]);
        assert_eq!(states(open), [State::Open]);
    }
}
