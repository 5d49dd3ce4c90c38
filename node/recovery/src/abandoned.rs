//! The histories that takeovers and restores have abandoned, and which old logs belong to each.
//!
//! A history is more than one epoch if the log that was carried on missed a takeover: the backup had stopped, fenced nodes took over, or
//! two takeovers did not know of each other.
//!
//! Invariant: epochs are matched by cluster id and record hash. Only an epoch that the cluster has never heard of is matched by its number.

use std::sync::LazyLock;

use tercet_base::hex::encode as hex;
use tercet_datadir::salvage::OldLog;
use tercet_datadir::tail;
use tercet_ledger::epoch::{Contact, Epoch, Record, Start};
use tercet_ledger::ledger::{describe_history, history_id};
pub use tercet_ledger::old_ends::UNREADABLE;
use tercet_ledger::old_ends::{self, End as _};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_proto::v1::old_end::{Basis, Tail};
use tercet_proto::v1::salvage_report::Statement;
use tercet_storage::LogPoint;

use crate::control::Control;
use crate::error::Error;

/// The name of a backup among the sources of a salvage.
pub const BACKUP: &str = "the backup";

/// Follows the name of a survivor among the unconfirmed sources of a report.
pub const SURVIVOR: &str = " (restarted survivor)";

/// The name of a directory or a backup among the sources of a salvage.
pub fn source_name(end: &v1::OldEnd) -> String {
    if end.node_id == 0 { BACKUP.to_owned() } else { old_ends::source_name(&end.node, end.epoch) }
}

/// An old directory that the operator has, or one epoch of the backup.
pub struct AtHand {
    /// Its history, as a position among all.
    pub owner: usize,
    /// It has no records if the log cannot be read.
    pub end: v1::OldEnd,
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
            stored: v1::AbandonedHistory {
                id,
                takeover,
                cluster_id: record.cluster_id.to_vec().into(),
                epoch: base.number,
                epoch_id: base.id.to_vec().into(),
                ..Default::default()
            },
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

    /// Whether it is open, and presumed to hold no lost answer. Clearing does not wait for it.
    pub fn is_presumed(&self) -> bool {
        self.is_open() && !self.stored.presumed_by.is_empty()
    }

    /// What a log of this history holds beyond the one that was carried on.
    pub fn tail_of(&self, log: &OldLog, epoch: Epoch) -> Tail {
        self.takeover().map_or(Tail::Unread, |takeover| tail::of_old_log(log, epoch, takeover))
    }

    pub fn is_closed(&self) -> bool {
        self.is_tracked && !self.is_open()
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
        self.stored.restore.is_none().then_some(&self.record)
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

    /// The takeovers that have carried logs of `epoch` on.
    pub(crate) fn carried_on<'r>(
        &'r self,
        epoch: Epoch,
        known: &'r [Record],
    ) -> impl Iterator<Item = &'r Record> {
        let others = known
            .iter()
            .filter(move |other| other.follows == epoch && **other != self.record && other.losses.is_empty());
        others.chain((epoch == self.base).then_some(&self.record))
    }

    /// Whether this is the end of a fenced node that has then taken over with that log.
    pub(crate) fn has_carried_on(&self, end: &v1::OldEnd) -> bool {
        let Record { follows, survivors, groups, .. } = &self.record;
        end.in_epoch() == self.base
            && *follows != self.base
            && survivors.iter().any(|survivor| survivor.node == end.node_id)
            && (0..).zip(groups).all(|(group, start)| end.point(group) <= start.last)
    }

    /// The end of a fenced directory. If that cannot be read in full, and the history is closed, it is the salvaged end that the directory
    /// has reported at this place.
    pub fn as_reported(&self, end: v1::OldEnd) -> v1::OldEnd {
        let is_report = |known: &&v1::OldEnd| {
            known.basis() == Basis::Fenced
                && known.state() == v1::old_end::State::Salvaged
                && known.shows(&end)
        };
        let reported = self.stored.ends.iter().find(is_report).filter(|_| self.is_closed()).cloned();
        reported.unwrap_or(end)
    }

    /// Whether the last salvage has read a source of this name, or has tried to.
    pub fn has_read_by_name(&self, name: &str) -> bool {
        self.report().sources.iter().any(|read| read.trim_end_matches(UNREADABLE) == name)
    }

    /// Whether a source may hold something that no salvage has seen. Only its name can tell if the report has no ends.
    pub fn has_not_seen(&self, end: &v1::OldEnd) -> bool {
        let Some(evidence) = self.report().evidence.as_ref().filter(|_| !end.groups.is_empty()) else {
            let is_needless = end.node_id == 0 && self.stored.state() == State::Salvaged;
            return !is_needless && !self.has_read_by_name(&source_name(end));
        };
        if end.node_id == 0 {
            // A backup is costly to read, and lags behind the disks. So only one that reaches further counts.
            let read = || evidence.read.iter().filter(|read| read.in_epoch() == end.in_epoch());
            let is_kept =
                |group, start: &Start| end.in_epoch() == self.base && end.point(group) <= start.last;
            let mut groups = (0..).zip(&self.record.groups);
            return groups.any(|(group, start)| {
                !is_kept(group, start) && read().all(|read| end.point(group) > read.point(group))
            });
        }
        // An open history may need a further directory for its majority.
        let is_needless = !self.is_open() && old_ends::is_salvaged(&self.stored, end);
        !is_needless && !evidence.read.iter().any(|read| read.shows(end))
    }

    /// What its verdict rests on without a proof. Empty: clearing waits for it, or it is proven.
    pub fn statements(&self) -> Vec<Statement> {
        let by_closer = |what: &str| vec![Statement { what: what.to_owned(), by: self.stored.by.clone() }];
        match (self.stored.state(), &self.report().evidence) {
            (State::Open, _) if self.is_presumed() => vec![Statement {
                what: "the city has answered nothing without the remote site".to_owned(),
                by: self.stored.presumed_by.join(", "),
            }],
            (State::Open, _) => Vec::new(),
            (State::WrittenOff, _) => by_closer("the rest cannot be salvaged"),
            (State::Salvaged, Some(evidence)) => evidence.statements.clone(),
            (State::Salvaged, None) => {
                by_closer("the sources were complete and final; no recorded end was compared with them")
            }
        }
    }

    /// Whether recorded ends prove that each of its acknowledged entries is booked, or was left out by a decision.
    pub fn is_proven(&self) -> bool {
        self.stored.state() == State::Salvaged && self.statements().is_empty()
    }
}

/// The history that the logs of an epoch belong to, as its position in `all`. `cluster` is hexadecimal.
pub fn owner_of(all: &[Abandoned], cluster: &str, epoch: Epoch) -> Option<usize> {
    let cluster_id = all.iter().map(|one| one.record.cluster_id).find(|id| hex(id) == cluster)?;
    old_ends::owner_of(all.iter().map(|one| &one.stored), &cluster_id, epoch)
}

/// What the leader has recorded.
pub(crate) async fn recovery(client: &dyn Control) -> Result<v1::Recovery, Error> {
    Ok(client.recovery(v1::GetRecoveryRequest::default()).await?)
}

/// Asks the cluster for its abandoned histories, the oldest first.
pub async fn all(client: &dyn Control) -> Result<Vec<Abandoned>, Error> {
    let recovery = recovery(client).await?;
    let tracked: Vec<_> = recovery
        .histories
        .into_iter()
        .map(Abandoned::tracked)
        .collect::<Option<_>>()
        .ok_or(Error::UnreadableRecord)?;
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

/// Tells the cluster where a directory ends that is about to be set aside. `is_final`: it is fenced and whole. Nothing is recorded of
/// a history that is not tracked.
pub async fn record_end(
    client: &dyn Control,
    history: &Abandoned,
    mut end: v1::OldEnd,
    is_final: bool,
) -> Result<(), Error> {
    end.set_basis(if is_final { Basis::Fenced } else { Basis::Seen });
    if history.is_tracked
        && end.groups.iter().any(|last| last.index > 0)
        && !old_ends::is_recorded(&history.stored, &end)
    {
        client.record_end(end).await?;
    }
    Ok(())
}
