//! The journals that are not converted yet, in the whole cluster.
//!
//! Invariant: journals that the caller may not read are counted by the leaders' statuses, so they never pass for converted.

use std::time::{Duration, Instant};

use serde_json::Value;
use tercet_clearing::conversion::{self, LEVEL, Survey};
use tercet_ledger::audit;
use tercet_proto::client::Client;
use tercet_proto::v1;

use crate::common::exit::{Exit, Failure};
use crate::common::output::counted;
use crate::common::questions::Setting;
use crate::common::views::{ask_all, leader_of};

/// Maximum number of accounts that the text names for a journal.
const ACCOUNTS_SHOWN: usize = 100;
/// A leader reads a journal's recent entries before it converts it. It is given a second for so many, and ten minutes at most.
const ENTRIES_A_SECOND: u64 = 20_000;
const READING_SECONDS_MAX: u64 = 600;
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Pending {
    surveys: Vec<Survey>,
    /// How many more the caller may not read. None: a leader does not say.
    hidden: Option<u64>,
}

/// A sum over the groups, by their leaders.
async fn total(client: &Client, topology: &v1::TopologyInfo, of: fn(&v1::GroupStatus) -> u64) -> Option<u64> {
    let views = ask_all(client, topology.nodes.clone()).await;
    (0..topology.groups).map(|group| leader_of(&views, group).map(|(_, status)| of(status))).sum()
}

impl Pending {
    pub(super) async fn read(client: &Client, topology: &v1::TopologyInfo) -> Result<Self, Failure> {
        let (journals, hidden) = if topology.level < LEVEL.into() {
            // Nodes of 0.5.0 count only all journals. Where an access table hides any, the audit journal is one of them.
            let all = total(client, topology, |status| status.journals).await;
            let listed = client.list_journals(v1::Consistency::Linearizable).await?;
            let known = listed.iter().filter(|journal| journal.name != audit::JOURNAL).count() as u64 + 1;
            (conversion::pending(client).await?, all.map(|all| all.saturating_sub(known)))
        } else {
            let journals = conversion::pending(client).await?;
            let all = total(client, topology, |status| status.unconverted_journals).await;
            let hidden = all.map(|all| all.saturating_sub(journals.len() as u64));
            (journals, hidden)
        };
        let mut surveys = Vec::new();
        for journal in journals {
            surveys.push(Survey::read(client, journal).await?);
        }
        Ok(Self { surveys, hidden })
    }

    /// At level 6: what is left once the leaders have converted all that they can, or have converted nothing for as long as `patience`.
    pub(super) async fn awaited(client: &Client, patience: Duration) -> Result<Self, Failure> {
        let topology = client.topology().await?;
        let topology = v1::TopologyInfo { level: topology.level.max(LEVEL.into()), ..topology };
        let pending = Self::read(client, &topology).await?;
        let heads = pending.surveys.iter().filter_map(|survey| survey.journal.head.as_ref());
        let reading =
            heads.map(|head| head.seq / ENTRIES_A_SECOND).max().unwrap_or(0).min(READING_SECONDS_MAX);
        let (undecided, patience) =
            (pending.undecided(), patience.saturating_add(Duration::from_secs(reading)));
        let (mut fewest, mut since) = (u64::MAX, Instant::now());
        while since.elapsed() < patience {
            match total(client, &topology, |status| status.unconverted_journals).await {
                Some(0) => return Ok(Self { surveys: Vec::new(), hidden: Some(0) }),
                Some(left) if left <= undecided => break,
                Some(left) if left < fewest => (fewest, since) = (left, Instant::now()),
                _ => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
        Self::read(client, &topology).await
    }

    fn undecided(&self) -> u64 {
        self.surveys.iter().filter(|survey| !survey.open().is_empty()).count() as u64
    }

    /// Why the conversion may not be decided. None: it is.
    pub(super) fn obstacle(&self) -> Option<Failure> {
        let undecided = counted(self.undecided(), "journal has", "journals have");
        match (self.undecided(), self.hidden) {
            (1.., _) => Some(Failure::new(
                Exit::Refused,
                format!(
                    "{undecided} open questions, which a clearing operator decides with the commands that are listed"
                ),
            )),
            (0, Some(0)) => None,
            (0, _) => Some(Failure::failed(self.unseen()?)),
        }
    }

    /// Why not all journals are known to be converted. None: they are.
    pub(super) fn unfinished(&self) -> Option<Failure> {
        let left = counted(self.surveys.len() as u64, "journal is", "journals are");
        let why = format!(
            "{left} decided, but not converted yet. `tercet status` shows what hinders the leaders, and a journal that was created during a recovery waits for its end; repeat the command to wait again"
        );
        self.obstacle().or_else(|| (!self.surveys.is_empty()).then(|| Failure::new(Exit::InPart, why)))
    }

    fn unseen(&self) -> Option<String> {
        let journals = match self.hidden {
            Some(0) => return None,
            Some(hidden) => format!("the list lacks {} that you may not read", counted(hidden, "unconverted journal", "unconverted journals")),
            None => "the list may lack journals that you may not read, because not every group's leader has given its status".to_owned(),
        };
        Some(format!(
            "{journals}; `tercet level raise --dry-run` shows all to a monitor or an operator who may read every journal"
        ))
    }

    pub(super) fn lines(&self, setting: &Setting) -> Vec<String> {
        let journals = self.surveys.iter().map(|survey| setting.text(survey, ACCOUNTS_SHOWN));
        journals.chain(self.unseen().filter(|_| self.undecided() > 0)).collect()
    }

    pub(super) fn json(&self, setting: &Setting, level: u32) -> Value {
        let journals: Value = self.surveys.iter().map(|survey| setting.json(survey)).collect();
        serde_json::json!({ "level": level, "unconverted": journals, "hidden_journals": self.hidden })
    }
}
