//! The giving side of a copy: makes offers under `outgoing/`, serves their files and the archive's units, and lets offers expire.
//!
//! Invariants: only a state that a majority shares is offered; a node that takes no part in its epoch gives nothing; a name is served
//! only if it is a unit of the archive, or a file that was offered to the asker; a node has one offer for each group at most, and
//! offers are made one at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::offer_copy_request::Step;
use tercet_storage::archive::{Archive, parse_file_name};
use tercet_storage::folder::Folder;
use tokio::time::Instant;

use super::export::{Export, NoExport};
use super::manifest::{Kind, Manifest};
use super::policy::piece_bytes_max;
use crate::epoch::{Epoch, Standing};
use crate::raft::codec::decode_vote;
use crate::raft::group::Group;
use crate::raft::runtime::run_blocking;
use crate::replica::Replica;

/// The directory of the offers.
const OUTGOING: &str = "outgoing";
/// An offer ends when its node has not asked for anything for this long. Its links keep merged tables on the disk.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The tail goes into the asker's log. It may have this many units' worth of records, or else a megabyte.
const TAIL_UNITS_MAX: u64 = 4;
const TAIL_BYTES_ANYWAY: u64 = 1 << 20;

/// Why a node gives nothing.
#[derive(Debug, thiserror::Error)]
pub(super) enum Declined {
    #[error("it takes no part in its epoch")]
    NoMember,
    #[error("it keeps no archive yet")]
    NoArchive,
    #[error("the group does not run there")]
    NotRunning,
    #[error("it is behind itself")]
    Behind,
    #[error("it does not know that a majority shares its state")]
    Unconfirmed,
    #[error("its log is not archived yet")]
    Unarchived,
    #[error("{0}")]
    Disk(String),
    #[error(transparent)]
    Export(#[from] NoExport),
    #[error("it has no such unit, and has offered no such file")]
    Unknown,
}

/// The node that has asked, and the group.
type Asker = (u64, u32);

struct Offer {
    manifest: Manifest,
    epoch: Epoch,
    used: Instant,
}

/// A node's offers.
#[derive(Default)]
pub(super) struct Offers {
    open: Mutex<BTreeMap<Asker, Offer>>,
    /// Held while `outgoing/` changes, and taken before `open`. It has the last id, so that no two offers share one.
    changing: Arc<tokio::sync::Mutex<u64>>,
}

impl Offers {
    fn open(&self) -> MutexGuard<'_, BTreeMap<Asker, Offer>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks at a node's offer of this epoch, and keeps it from expiring.
    fn with<T>(&self, asker: Asker, epoch: Epoch, look: impl FnOnce(&Manifest) -> Option<T>) -> Option<T> {
        let mut open = self.open();
        let offer = open.get_mut(&asker).filter(|offer| offer.epoch == epoch)?;
        offer.used = Instant::now();
        look(&offer.manifest)
    }

    /// Removes all files that belong to no open offer, also those of an earlier process. Hold `changing`.
    fn sweep(&self, folder: &dyn Folder) {
        let kept: Vec<String> =
            self.open().values().map(|offer| offer.manifest.offer.id.to_string()).collect();
        let found = folder.list(OUTGOING).unwrap_or_default().into_iter();
        let mut unused: Vec<String> = found
            .filter(|dir| !kept.contains(&dir.name))
            .map(|dir| format!("{OUTGOING}/{}", dir.name))
            .collect();
        if kept.is_empty() && !unused.is_empty() {
            unused = vec![OUTGOING.to_owned()];
        }
        for path in unused {
            if let Err(error) = folder.remove(&path) {
                tracing::warn!(path, %error, "an offer that has ended stays on the disk for now");
            }
        }
    }
}

/// Ends the offers that are idle or of a past epoch, and frees their files.
pub(super) async fn expire(replica: &Arc<Replica>) {
    let Some(archive) = replica.log().archive().cloned() else { return };
    let (this, changing) = (replica.clone(), replica.copies.offers.changing.clone().lock_owned().await);
    let epoch = member_of(replica).ok();
    replica
        .copies
        .offers
        .open()
        .retain(|_, offer| Some(offer.epoch) == epoch && offer.used.elapsed() < IDLE_TIMEOUT);
    let sweep = move || {
        this.copies.offers.sweep(&**archive.folder());
        drop(changing);
    };
    // A panic there has been logged.
    drop(run_blocking(sweep).await);
}

fn member_of(replica: &Replica) -> Result<Epoch, Declined> {
    let state = replica.epochs.state();
    (state.standing == Standing::Member).then_some(state.epoch).ok_or(Declined::NoMember)
}

fn archive_of(replica: &Replica) -> Result<&Arc<Archive>, Declined> {
    replica.log().archive().filter(|_| replica.topology.is_stored()).ok_or(Declined::NoArchive)
}

fn asker_of(replica: &Replica, header: Option<&v1::Header>) -> Result<Asker, Refusal> {
    let (node, group) = header.map_or((0, 0), |header| (header.from_node, header.group));
    if group >= replica.groups.count() {
        let why = format!("there is no group {group}; this cluster has {}", replica.groups.count());
        return Err(Refusal::new(Reason::GroupNotFound, "header.group", why));
    }
    Ok((node, group))
}

/// Answers `Peer.OfferCopy`. The caller has checked the header, and sets the answer's.
///
/// # Errors
/// GROUP_NOT_FOUND.
pub async fn offer(
    replica: &Arc<Replica>,
    request: &v1::OfferCopyRequest,
) -> Result<v1::OfferCopyResponse, Refusal> {
    let asker = asker_of(replica, request.header.as_ref())?;
    let offered = match request.step() {
        Step::Unspecified => ensure_fit(replica, asker.1, request.applied_min).map(|_| None),
        Step::Make => make(replica, asker, request).await.map(Some),
        Step::Release => {
            release(replica, asker).await;
            Ok(None)
        }
    };
    let leads = replica.group(asker.1).is_ok_and(|group| group.is_leader());
    Ok(match offered {
        Ok(offer) => v1::OfferCopyResponse { offer, leads, ..Default::default() },
        Err(declined) => v1::OfferCopyResponse { declined: declined.to_string(), ..Default::default() },
    })
}

/// Ends an offer.
pub(super) async fn release(replica: &Arc<Replica>, asker: Asker) {
    replica.copies.offers.open().remove(&asker);
    expire(replica).await;
}

/// The group, if its state may be offered.
fn ensure_fit(replica: &Replica, group: u32, applied_min: u64) -> Result<Arc<Group>, Declined> {
    let (log, archive) = (replica.log(), member_of(replica).and_then(|_| archive_of(replica))?);
    let running = replica.group(group).map_err(|_| Declined::NotRunning)?;
    let (applied, agree) = (*running.state().applied().borrow(), running.agree());
    if applied < applied_min || group == 0 && replica.is_original(&running.state().ledger()) {
        return Err(Declined::Behind);
    }
    if running.ensure_undisputed().is_err() || !running.electorate().majority(|node| agree.contains(&node)) {
        return Err(Declined::Unconfirmed);
    }
    let tail_bytes_max = archive.limits().unit_bytes.saturating_mul(TAIL_UNITS_MAX).max(TAIL_BYTES_ANYWAY);
    // No record takes less than a byte, so this bounds the counting, too.
    let tail = archive.next_index(group)..applied + 1;
    if tail.end.saturating_sub(tail.start) > tail_bytes_max || log.payload_bytes(group, tail) > tail_bytes_max
    {
        return Err(Declined::Unarchived);
    }
    replica.room().why_not(log).map_or(Ok(running), |why| Err(Declined::Disk(why)))
}

/// Makes an offer, unless the asker has one that serves.
pub(super) async fn make(
    replica: &Arc<Replica>,
    asker: Asker,
    request: &v1::OfferCopyRequest,
) -> Result<v1::CopyOffer, Declined> {
    let (offers, unarchived, takes_heads) = (&replica.copies.offers, request.unarchived, request.takes_heads);
    let mut last_id = offers.changing.clone().lock_owned().await;
    let epoch = member_of(replica)?;
    let serves = |known: &Manifest| {
        let lists_enough = known.offer.units.first().is_none_or(|unit| unit.first <= unarchived);
        let can_be_read = takes_heads || !known.offer.units.iter().any(|unit| unit.is_head);
        (known.applied.index >= request.applied_min && lists_enough && can_be_read)
            .then(|| known.offer.clone())
    };
    if let Some(known) = offers.with(asker, epoch, serves) {
        return Ok(known);
    }
    let running = ensure_fit(replica, asker.1, request.applied_min)?;
    // The clock tells the offers of two processes apart.
    *last_id = (*last_id + 1).max((replica.params.clock)().unsigned_abs());
    if !running.state().flush_catches_up().await {
        return Err(Declined::Disk("its disk lags behind what it applies".to_owned()));
    }
    let this = replica.clone();
    // It runs to its end if the asker goes away, so that the asker finds the offer when it returns.
    let made = run_blocking(move || {
        let (offers, folder) = (&this.copies.offers, archive_of(&this)?.folder());
        let made = export(&this, &running, *last_id, (unarchived, takes_heads)).map(|manifest| {
            let offer = manifest.offer.clone();
            offers.open().insert(asker, Offer { manifest, epoch, used: Instant::now() });
            offer
        });
        offers.sweep(&**folder);
        drop(last_id);
        made
    });
    made.await.map_err(|_| Declined::NotRunning)?
}

fn export(
    replica: &Replica,
    running: &Arc<Group>,
    id: u64,
    (unarchived, takes_heads): (u64, bool),
) -> Result<Manifest, Declined> {
    let (log, archive, group) = (replica.log(), archive_of(replica)?, running.id());
    let epoch = member_of(replica)?;
    // Before the checkpoint, so that it is not newer than that.
    let topology = running.state().ledger().cluster().cloned();
    let cluster_id = replica.topology.cluster().ok_or(Declined::NoArchive)?.id;
    let dir = format!("{OUTGOING}/{id}");
    let mut offer =
        Export { log, archive, group, id, dir: &dir, takes_heads }.run(running.state(), unarchived)?;
    let vote = log.state(group).vote.and_then(|vote| decode_vote(&vote).ok());
    offer.vote_term = vote.map_or(0, |vote| vote.leader_id.term);
    (offer.from_node, offer.epoch, offer.cluster_id) =
        (replica.id(), epoch.number, cluster_id.to_vec().into());
    if let Some(cluster) = topology {
        offer.topology = cluster.topology.encode().into();
        (offer.topology_version, offer.level) = (cluster.version, cluster.level.into());
    }
    // The rows of a group that has stopped meanwhile may have been replaced while they were read.
    if !replica.group(group).is_ok_and(|now| Arc::ptr_eq(&now, running)) {
        return Err(Declined::NotRunning);
    }
    Manifest::new(offer).map_err(|_| Declined::NotRunning)
}

/// Answers `Peer.FetchFile`. The caller has checked the header, and sets the answer's.
///
/// # Errors
/// GROUP_NOT_FOUND.
pub async fn fetch_file(
    replica: &Arc<Replica>,
    request: &v1::FetchFileRequest,
) -> Result<v1::FetchFileResponse, Refusal> {
    let asker = asker_of(replica, request.header.as_ref())?;
    let answer = read_piece(replica, asker, request).await;
    Ok(answer.unwrap_or_else(|why| v1::FetchFileResponse { declined: why.to_string(), ..Default::default() }))
}

/// Where the bytes of a file are.
enum Location {
    Path(String),
    /// It is the offloaded unit that begins with this record.
    Stores(u64),
}

/// Finds a file that the asker may read.
fn locate(replica: &Replica, asker: Asker, request: &v1::FetchFileRequest) -> Result<Location, Declined> {
    let (epoch, archive) = (member_of(replica)?, archive_of(replica)?);
    let offered = replica.copies.offers.with(asker, epoch, |known| {
        let mut own = known.files().take_while(|file| !matches!(file.kind, Kind::Unit(_)));
        let file = own.find(|file| known.offer.id == request.offer && file.name == request.name)?;
        Some(Location::Path(format!("{OUTGOING}/{}/{}", known.offer.id, file.name)))
    });
    let unit = || {
        let ((first, last), is_head) = parse_file_name(&request.name)?;
        let unit = archive.unit_at(asker.1, first).filter(|unit| (unit.first, unit.last) == (first, last))?;
        if is_head == unit.is_offloaded {
            Some(Location::Path(unit.path()))
        } else {
            unit.is_offloaded.then_some(Location::Stores(first))
        }
    };
    offered.or_else(unit).ok_or(Declined::Unknown)
}

pub(super) async fn read_piece(
    replica: &Replica,
    asker: Asker,
    request: &v1::FetchFileRequest,
) -> Result<v1::FetchFileResponse, Declined> {
    let (location, archive, offset) =
        (locate(replica, asker, request)?, archive_of(replica)?.clone(), request.offset);
    let most = piece_bytes_max(archive.limits().block_bytes).min(request.bytes as usize);
    let (folder, log_batch) = (archive.folder().clone(), replica.log().durable_batch());
    // Allocated here, because the allocator keeps memory for each thread, and the blocking ones are many.
    let mut piece = Vec::with_capacity(most);
    let read = run_blocking(move || {
        let answer = |file_bytes, piece: Vec<u8>| v1::FetchFileResponse {
            piece: piece.into(),
            file_bytes,
            log_batch,
            ..Default::default()
        };
        let path = match location {
            Location::Path(path) => path,
            Location::Stores(first) => {
                let (file_bytes, stored) =
                    archive.read_object((asker.1, first), offset, most).map_err(std::io::Error::other)?;
                piece.extend(stored);
                return Ok(answer(file_bytes, piece));
            }
        };
        let file_bytes = folder.len(&path)?;
        let left = usize::try_from(file_bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        piece.resize(left.min(most), 0);
        if !piece.is_empty() {
            folder.read_at(&path, offset, &mut piece)?;
        }
        Ok(answer(file_bytes, piece))
    });
    read.await
        .map_err(|_| Declined::Unknown)?
        .map_err(|error: std::io::Error| Declined::Disk(error.to_string()))
}
