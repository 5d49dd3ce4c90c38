//! The histories that takeovers and restores have abandoned, and which old logs belong to each.
//!
//! A history is more than one epoch if the log that was carried on missed a takeover: the backup had stopped, fenced nodes took over, or
//! two takeovers did not know of each other.
//!
//! Invariant: epochs are matched by cluster id and record hash. Only an epoch that the cluster has never heard of is matched by its number.

use std::sync::LazyLock;

use tercet_base::hex::encode as hex;
use tercet_ledger::epoch::{Contact, Epoch, Record, Start, Survivor};
use tercet_ledger::ledger::{describe_history, history_id};
use tercet_ledger::level;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_storage::LogPoint;

use crate::control::Control;
use crate::error::Error;

/// The name of a backup among the sources of a salvage.
pub const BACKUP: &str = "the backup";

/// Follows the name of a source whose log could not be read.
pub const UNREADABLE: &str = " (unreadable)";

/// The name of a data directory among the sources of a salvage.
pub fn source_name(node: &str, epoch: Epoch) -> String {
    format!("{node}.epoch-{}", epoch.number)
}

/// One abandoned history.
#[derive(Debug, Clone)]
pub struct Abandoned {
    pub stored: v1::AbandonedHistory,
    /// False for a takeover below level 4, of which the cluster only has the certificate.
    pub is_tracked: bool,
    /// The takeover. A restore is described like one without survivors.
    pub record: Record,
    /// The epoch whose log was carried on.
    pub base: Epoch,
}

impl Abandoned {
    fn tracked(stored: v1::AbandonedHistory) -> Option<Self> {
        let base = Epoch { number: stored.epoch, id: stored.epoch_id.as_ref().try_into().ok()? };
        let start = |end: &v1::abandoned_history::restore::LogEnd| Start {
            last: LogPoint { term: end.term, index: end.index },
            committed: end.index,
            term: end.term,
            voters: Vec::new(),
            contact: Contact::default(),
        };
        let record = match &stored.restore {
            None => Record::decode(&stored.takeover).ok()?,
            Some(restore) => Record {
                cluster_id: stored.cluster_id.as_ref().try_into().ok()?,
                follows: base,
                made_at_us: 0,
                survivors: Vec::new(),
                lost_zones: Vec::new(),
                left_out: Vec::new(),
                groups: restore.kept.iter().map(start).collect(),
                losses: Vec::new(),
                confirmed_by: Vec::new(),
            },
        };
        Some(Self { stored, is_tracked: true, record, base })
    }

    pub fn untracked(record: Record, base: Epoch) -> Self {
        let (id, takeover) = (history_id(&record.cluster_id, &record.epoch().id), record.encode().into());
        Self {
            stored: v1::AbandonedHistory { id, takeover, ..Default::default() },
            is_tracked: false,
            record,
            base,
        }
    }

    /// The report of the last salvage. It is empty if there was none.
    pub fn report(&self) -> &v1::SalvageReport {
        static NONE: LazyLock<v1::SalvageReport> = LazyLock::new(Default::default);
        self.stored.salvage.as_ref().unwrap_or(&NONE)
    }

    pub fn is_open(&self) -> bool {
        self.is_tracked && self.stored.state() == State::Open
    }

    /// Whether it is closed, and everything that its sources hold was booked or left out by then.
    pub fn was_booked(&self) -> bool {
        !self.is_open()
            && self
                .stored
                .salvage
                .as_ref()
                .is_some_and(|report| report.pending == 0 && !report.sources.is_empty())
    }

    pub fn takeover(&self) -> Option<&Record> {
        Some(&self.record).filter(|_| self.stored.restore.is_none())
    }

    /// Whether a restore has dropped entries on purpose.
    pub fn has_target(&self) -> bool {
        self.stored.restore.as_ref().is_some_and(|restore| restore.has_target)
    }

    pub fn describe(&self) -> String {
        format!("history {} ({})", self.stored.id, describe_history(&self.stored))
    }

    /// The takeover or restore as the logs of `epoch` see it. `known` are the takeovers that the old directories name, and `later` the
    /// histories that were abandoned after this one.
    pub fn seen_from(&self, epoch: Epoch, known: &[Record], later: &[Self]) -> Record {
        let (mut seen, mut epoch) = (self.record.clone(), epoch);
        // Another epoch's log is known to be equal only as far as it was when the two parted.
        while epoch != self.base {
            seen.survivors.clear();
            let began = known.iter().find(|record| record.epoch() == epoch);
            if began.is_none() && epoch == self.record.follows {
                break;
            }
            for (group, start) in seen.groups.iter_mut().enumerate() {
                let then = began.and_then(|began| began.groups.get(group));
                start.committed = start.committed.min(then.map_or(0, |then| then.committed));
            }
            let Some(began) = began else { break };
            epoch = began.follows;
        }
        // A later disaster may have lost some of what was carried on.
        for later in later {
            for (start, cut) in seen.groups.iter_mut().zip(&later.record.groups) {
                if cut.last.index < start.last.index {
                    (start.last, start.committed) = (cut.last, cut.committed.min(start.committed));
                    seen.survivors.clear();
                }
            }
        }
        seen
    }

    /// The nodes whose logs of `epoch` a takeover has carried on.
    pub fn carried_on(&self, epoch: Epoch, known: &[Record]) -> Vec<Survivor> {
        let others = known
            .iter()
            .filter(|other| other.follows == epoch && **other != self.record && other.losses.is_empty());
        let takeovers = others.chain(Some(&self.record).filter(|_| epoch == self.base));
        takeovers.flat_map(|record| record.survivors.iter().copied()).collect()
    }
}

/// The history that the logs of an epoch belong to, as its position in `all`. `cluster` is hexadecimal.
pub fn owner_of(all: &[Abandoned], cluster: &str, epoch: Epoch) -> Option<usize> {
    let find = |matches: &dyn Fn(&Abandoned) -> bool| {
        all.iter().position(|one| hex(&one.record.cluster_id) == cluster && matches(one))
    };
    let missed = |one: &Abandoned| {
        epoch.number > one.base.number
            && one.takeover().is_none_or(|record| epoch.number <= record.number() && epoch != record.epoch())
    };
    find(&|one| one.base == epoch)
        .or_else(|| find(&|one| one.record.follows == epoch))
        .or_else(|| find(&missed))
}

/// Asks the cluster for its abandoned histories, the oldest first.
pub async fn all(client: &dyn Control) -> Result<Vec<Abandoned>, Error> {
    let speaks = |node: &v1::NodeInfo| node.speaks >= level::RECOVERY.into();
    let topology = client.topology().await?;
    // A node that has just joined may not know the level yet, so the leader is asked unless old nodes may answer.
    let may_track = topology.level >= level::RECOVERY.into()
        || topology.nodes.iter().all(|node| node.speaks == 0 || speaks(node));
    let stored = match if may_track { client.recovery().await } else { Ok(v1::Recovery::default()) } {
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::LevelRefused => Vec::new(),
        answer => answer?.histories,
    };
    let tracked: Vec<_> =
        stored.into_iter().map(Abandoned::tracked).collect::<Option<_>>().ok_or(Error::UnreadableRecord)?;
    let newest = certified(client, 0).await?.map_or(0, |record| record.number());
    let (mut all, mut base) = (Vec::new(), Epoch::FIRST);
    for number in 2..=newest {
        let Some(record) = certified(client, number).await? else { continue };
        let before = std::mem::replace(&mut base, record.epoch());
        if tracked.iter().all(|one| one.record != record) {
            all.push(Abandoned::untracked(record, before));
        }
    }
    all.extend(tracked);
    Ok(all)
}

/// The takeover that began an epoch, or the newest one for 0.
async fn certified(client: &dyn Control, epoch: u64) -> Result<Option<Record>, Error> {
    match client.certificate(epoch).await {
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::TakeoverRefused => Ok(None),
        answer => Record::decode(&answer?.record).map(Some).map_err(|_| Error::UnreadableRecord),
    }
}
