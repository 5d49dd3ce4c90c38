//! What a restore of a point would lose, measured against the running cluster where there is one.
//!
//! Invariants: an entry counts as kept only if the backup and the cluster have the same chain hash behind it; a loss or an RPO that cannot
//! be told is unknown, and never 0.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use tercet_backup::offset_us;
use tercet_backup::{ClusterId, EpochName, PointName, correction_us, is_same_url};
use tercet_ledger::epoch::Record;
use tercet_ledger::ledger::{Journal, Ledger};
use tercet_proto::canonical::{self, Hash};
use tercet_proto::client::Client;
use tercet_proto::limits::RESERVED_JOURNAL_PREFIX;
use tercet_proto::v1::{self, Consistency};
use tercet_proto::views::group_of;
use tokio::runtime::Handle;

use super::chains::{Restored, link_before};
use super::fork::{Link, common_entries};
use crate::common::connect::present_epoch;
use crate::common::exit::Failure;
use crate::common::replicas::entry_at;
use crate::common::views::gather;

const SECOND_US: i64 = 1_000_000;
/// How long a node gets to tell its clock.
const BRIEF: std::time::Duration = std::time::Duration::from_secs(3);

/// The running cluster, at the drill's beginning.
#[derive(Clone)]
pub(super) struct Live {
    pub(super) client: Client,
    pub(super) id: ClusterId,
    pub(super) epoch: u64,
    /// The takeover that has begun that epoch, if there was one and the caller may see it.
    takeover: Option<v1::PositionCertificate>,
    /// What to add to this machine's clock.
    pub(super) correction_us: i64,
    /// Those that the caller may read.
    journals: Option<Vec<v1::Journal>>,
    /// The youngest point that each node was told of.
    told: Vec<v1::BackupStatus>,
}

/// The clients' entries that the cluster has, and a plan lacks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Loss {
    pub(super) entries: u64,
    /// The clients' entries in the plan that are no part of the cluster's history.
    pub(super) abandoned: u64,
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
    let nodes = nodes.filter(|node| !node.is_former() && !node.client.is_empty());
    futures::future::join_all(nodes.map(of)).await.into_iter().flatten().collect()
}

impl Live {
    pub(super) async fn look(client: Client) -> Result<Self, Failure> {
        let (id, epoch) = present_epoch(&client).await?;
        let id = id.parse().map_err(|_| Failure::failed("the cluster is not formed"))?;
        let takeover = if epoch > 1 { client.certificate(epoch).await.ok() } else { None };
        let correction_us = correction_us(&clocks(&client).await);
        let journals = client.list_journals(Consistency::Linearizable).await.ok();
        let views = gather(&client).await.unwrap_or_default();
        let told = views.into_iter().filter_map(|view| view.status.ok()?.backup).collect();
        Ok(Self { client, id, epoch, takeover, correction_us, journals, told })
    }

    /// Whether most nodes were told of a later point in the store at `url` than its `newest`.
    pub(super) fn knows_later_point(&self, url: &str, newest: PointName) -> bool {
        let is_later =
            |told: &&v1::BackupStatus| is_same_url(&told.url, url) && told.name_us > newest.time_us;
        self.is_in(newest.epoch) && 2 * self.told.iter().filter(is_later).count() > self.told.len()
    }

    /// Whether the cluster is in this epoch.
    pub(super) fn is_in(&self, epoch: EpochName) -> bool {
        let record = self.takeover.as_ref().and_then(|takeover| Record::decode(&takeover.record).ok());
        epoch.number == self.epoch && record.is_none_or(|record| record.epoch().id == epoch.id)
    }

    /// Whether the last takeover is known not to have carried a journal on.
    fn has_dropped(&self, name: &str) -> bool {
        self.takeover.as_ref().is_some_and(|takeover| {
            takeover.journals.iter().filter_map(|one| one.journal.as_ref()).all(|one| one.name != name)
        })
    }

    /// The number of entries that a restored journal has in common with the cluster's, which ends at `head`. It blocks.
    fn common(
        &self,
        restored: &Restored,
        (ledger, journal): (&Ledger, &Journal),
        head: &v1::Head,
    ) -> Result<u64, Failure> {
        let name: &str = journal.name();
        let is_lost =
            |seq| restored.gaps.get(name).is_some_and(|gaps| gaps.iter().any(|gap| gap.contains(&seq)));
        let read = |seq| {
            Handle::current().block_on(Box::pin(entry_at(&self.client, name, seq, Consistency::Linearizable)))
        };
        let is_shared = |Link { seq, chain_hash }| -> Result<bool, Failure> {
            if seq == head.seq {
                return Ok(head.chain_hash[..] == chain_hash);
            }
            if !is_lost(seq)
                && let Ok(entry) = read(seq)
            {
                return Ok(entry.chain_hash[..] == chain_hash);
            }
            // Nothing can be compared within a hole. The search only gets there once it has found a fork behind it.
            if is_lost(seq) && is_lost(seq + 1) {
                return Ok(true);
            }
            let next = read(seq + 1)?;
            Ok(Hash::try_from(&*next.entry_hash)
                .is_ok_and(|hash| next.chain_hash[..] == canonical::chain(&chain_hash, &hash)))
        };
        common_entries(journal.head().seq.min(head.seq), |seq| link_before(ledger, journal, seq), is_shared)
    }

    /// Compares a restored point of this epoch with the cluster. None: the caller does not see all of its journals, and the others
    /// agree. It blocks.
    ///
    /// # Errors
    /// An entry that the comparison needs cannot be read.
    pub(super) fn loss(&self, restored: &Restored, epoch: EpochName) -> Result<Option<Loss>, Failure> {
        let Some(journals) = &self.journals else { return Ok(None) };
        let is_clients = |name: &str| !name.starts_with(RESERVED_JOURNAL_PREFIX);
        let heads = journals.iter().filter(|one| is_clients(&one.name));
        let heads: BTreeMap<_, _> =
            heads.map(|one| (one.name.as_str(), one.head.clone().unwrap_or_default())).collect();
        let mut lost: BTreeMap<_, _> =
            heads.iter().map(|(name, head)| ((*name).to_owned(), (0, head.seq))).collect();
        let (is_current, mut abandoned, mut is_partial) = (self.is_in(epoch), 0, false);
        for ledger in &restored.ledgers {
            for journal in ledger.journals(None).filter(|journal| is_clients(journal.name())) {
                let name: &str = journal.name();
                let (common, held) = match heads.get(name) {
                    Some(head) => (self.common(restored, (ledger, journal), head)?, head.seq),
                    None if !is_current && self.has_dropped(name) => (0, 0),
                    None => {
                        is_partial = true;
                        continue;
                    }
                };
                if !is_current || common < held {
                    abandoned += journal.head().seq - common;
                } else if journal.head().seq > held
                    && journal.class() == tercet_ledger::placement::Class::City
                {
                    // A running backup may have copied entries since the heads were read, and then the cluster has them now. A
                    // journal of class geo would not show them before they have reached the remote site.
                    let now = Handle::current()
                        .block_on(Box::pin(self.client.get_journal(name, Consistency::Linearizable)))?;
                    abandoned += journal.head().seq
                        - self.common(restored, (ledger, journal), &now.head.unwrap_or_default())?;
                }
                lost.insert(name.to_owned(), (common, held));
            }
        }
        if is_partial && abandoned == 0 {
            return Ok(None);
        }
        lost.retain(|_, (kept, held)| kept < held);
        let entries = lost.values().map(|(kept, held)| held - kept).sum();
        let since_us = Handle::current().block_on(Box::pin(self.first_recorded_us(lost)));
        Ok(Some(Loss { entries, abandoned, since_us }))
    }

    /// When the first entry after those that are kept was recorded.
    async fn first_recorded_us(&self, lost: BTreeMap<String, (u64, u64)>) -> Option<i64> {
        let mut firsts = stream::iter(lost)
            .map(|(journal, (kept, _))| {
                let by = Some(v1::get_entry_request::By::Seq(kept + 1));
                self.client.get_entry(v1::GetEntryRequest { journal, by, ..Default::default() })
            })
            .buffer_unordered(8);
        let mut since_us = None::<i64>;
        while let Some(first) = firsts.next().await {
            let first = first.ok()?;
            since_us =
                Some(since_us.map_or(first.recorded_at_us, |since_us| since_us.min(first.recorded_at_us)));
        }
        since_us
    }

    /// A group in which the restored point has lost entries, although the nodes know of no damage. It blocks.
    pub(super) fn repaired_group(&self, restored: &Restored) -> Option<u32> {
        if restored.gaps.is_empty() {
            return None;
        }
        let views = Handle::current().block_on(Box::pin(gather(&self.client))).ok()?;
        let has_gaps = |ledger: &&Ledger| restored.gaps.keys().any(|name| ledger.journal(name).is_some());
        restored.ledgers.iter().filter(has_gaps).map(Ledger::group).find(|group| {
            let archives = || views.iter().filter_map(|view| group_of(view, *group)?.archive.as_ref());
            archives().any(|archive| archive.units > 0)
                && archives().all(|archive| archive.holes == 0 && archive.damaged_units == 0)
        })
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
        let lost = |entries, since_us| Some(Loss { entries, abandoned: 0, since_us });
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
