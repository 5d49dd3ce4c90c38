//! What a restore of a point would lose, measured against the running cluster where there is one.
//!
//! Invariant: an RPO that cannot be told is unknown, and never 0.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use tercet_backup::{ClusterId, correction_us};
use tercet_proto::client::Client;
use tercet_proto::v1;

use super::plan::Plan;
use crate::common::connect::present_epoch;
use crate::common::exit::Failure;
use crate::storage::dating::offset_us;

const SECOND_US: i64 = 1_000_000;
/// How long a node gets to tell its clock.
const BRIEF: std::time::Duration = std::time::Duration::from_secs(3);

/// The running cluster, at the drill's beginning.
pub(super) struct Live {
    pub(super) client: Client,
    pub(super) id: ClusterId,
    /// What to add to this machine's clock.
    pub(super) correction_us: i64,
    /// Those that the caller may read.
    journals: Option<Vec<v1::Journal>>,
}

/// The clients' entries that the cluster has, and a plan lacks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Loss {
    pub(super) entries: u64,
    /// When the first of them was recorded. None: there is none, or it could not be read.
    pub(super) since_us: Option<i64>,
}

/// A node's status shows its clock to a second, in the time and the age of the last point that it was told of.
async fn clocks(client: &Client) -> Vec<i64> {
    let of = |node: v1::NodeInfo| {
        offset_us(async move {
            let status = tokio::time::timeout(BRIEF, client.status(&client.endpoint_of(&node))).await;
            let told = status.ok()?.ok()?.backup?;
            let now_us = told
                .point_at_us
                .checked_add(i64::try_from(told.age_seconds).ok()?.checked_mul(SECOND_US)?)?;
            Some(now_us..=now_us.saturating_add(SECOND_US))
        })
    };
    let nodes = client.topology().await.into_iter().flat_map(|topology| topology.nodes);
    let nodes = nodes.filter(|node| node.role != "former" && !node.client.is_empty());
    futures::future::join_all(nodes.map(of)).await.into_iter().flatten().collect()
}

impl Live {
    pub(super) async fn look(client: Client) -> Result<Self, Failure> {
        let id = present_epoch(&client)
            .await?
            .0
            .parse()
            .map_err(|_| Failure::failed("the cluster is not formed"))?;
        let correction_us = correction_us(&clocks(&client).await);
        let journals = client.list_journals(v1::Consistency::Linearizable).await.ok();
        Ok(Self { client, id, correction_us, journals })
    }

    /// None: the caller does not see all of the plan's journals.
    pub(super) async fn loss(&self, plan: &Plan) -> Option<Loss> {
        let is_clients =
            |one: &&v1::Journal| !one.name.starts_with(tercet_proto::limits::RESERVED_JOURNAL_PREFIX);
        let seqs = |one: &v1::Journal| (one.name.clone(), (0, one.head.as_ref().map_or(0, |head| head.seq)));
        let mut lost: BTreeMap<String, (u64, u64)> =
            self.journals.as_ref()?.iter().filter(is_clients).map(seqs).collect();
        for planned in plan.journals.iter().filter(|one| one.is_clients()) {
            lost.get_mut(&planned.name)?.0 = planned.last_seq.unwrap_or(0);
        }
        lost.retain(|_, (kept, held)| kept < held);
        let entries = lost.values().map(|(kept, held)| held - kept).sum();
        let mut firsts = stream::iter(lost)
            .map(|(journal, (kept, _))| {
                let by = Some(v1::get_entry_request::By::Seq(kept + 1));
                self.client.get_entry(v1::GetEntryRequest { journal, by, ..Default::default() })
            })
            .buffer_unordered(8);
        let mut since_us = None::<i64>;
        while let Some(first) = firsts.next().await {
            let Ok(first) = first else { return Some(Loss { entries, since_us: None }) };
            since_us =
                Some(since_us.map_or(first.recorded_at_us, |since_us| since_us.min(first.recorded_at_us)));
        }
        Some(Loss { entries, since_us })
    }
}

/// What a point tells of its own time.
#[derive(Debug, Clone, Copy)]
pub(super) enum Dated {
    /// Several clocks and a majority of the voters vouch for it.
    Agreed(i64),
    /// One machine has stated it.
    Stated(i64),
    /// It has not come yet. This is the time of the point's last record, if that could be read.
    Ahead(Option<i64>),
}

/// For how long before `now_us` entries would be lost.
pub(super) fn rpo_us(dated: Dated, loss: Option<Loss>, now_us: i64) -> Option<u64> {
    let is_past = |time_us: &i64| *time_us <= now_us;
    let since_us = loss.and_then(|loss| loss.since_us).filter(is_past);
    let reach_us = match dated {
        Dated::Agreed(time_us) => time_us,
        Dated::Stated(time_us) => since_us.map_or(time_us, |since_us| since_us.min(time_us)),
        Dated::Ahead(_) if loss.is_some_and(|loss| loss.entries == 0) => now_us,
        Dated::Ahead(recorded_us) => since_us.or(recorded_us.filter(is_past))?,
    };
    Some(now_us.saturating_sub(reach_us).try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_hides_no_loss() {
        let lost = |entries, since_us| Some(Loss { entries, since_us });
        for (case, dated, loss, rpo) in [
            ("no cluster", Dated::Stated(70), None, Some(30)),
            ("the cluster was idle for a while", Dated::Stated(70), lost(5, Some(90)), Some(30)),
            ("the ledger refutes the point's time", Dated::Stated(99), lost(5, Some(40)), Some(60)),
            ("only the leader's clock is behind", Dated::Agreed(99), lost(5, Some(40)), Some(1)),
            ("misdated", Dated::Ahead(Some(10)), lost(25, Some(40)), Some(60)),
            ("misdated, and complete", Dated::Ahead(Some(10)), lost(0, None), Some(0)),
            ("misdated, and no cluster", Dated::Ahead(Some(10)), None, Some(90)),
            ("this machine is behind all others", Dated::Ahead(Some(500)), None, None),
        ] {
            assert_eq!(rpo_us(dated, loss, 100), rpo, "{case}");
        }
    }
}
