//! Read and Tail: streams of messages with entries. Each message is made when the client takes it.
//!
//! Invariants: a linearizable read gets the head from the leader, and reads the entries on this node; a local read never shows more
//! than this node has applied and knows to be placed; memory for a message is reserved before it is made. A reader that asks for class
//! `geo` (a *safe* one) gets an empty message first, and then only entries that every site holds. Its last chain hash is still compared
//! with the whole journal: this node may know less of the sites than the one that it has read from.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tercet_proto::canonical::Hash;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tokio::sync::watch;

use super::asker::Asker;
use super::locate::group_of_journal;
use super::read::{consistency, get_journal, internal, local_point};
use super::reader::{Opened, Reader, head_at};
use super::route::REQUEST_TIMEOUT;
use super::scan::Source;
use super::size::{ENTRIES_BYTES_MAX, Filling};
use super::{Forward, refuse};
use crate::quota::{Held, Quota, overloaded};
use crate::raft::group::Group;
use crate::replica::Replica;

/// A tail ends when no leader has been heard for this long.
const TAIL_ISOLATED: Duration = Duration::from_secs(5);
/// How long a safe read waits for the journal's head to reach every site.
const SITES_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it then waits for the log to record that. A leader with a full disk never does.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// A message of entries, with its reserved memory.
pub type Entries = (v1::ReadResponse, Option<Held>);

/// The stream of entries for one caller.
pub struct Feed {
    group: Arc<Group>,
    journal: Arc<str>,
    asker: Asker,
    /// Seq of the next entry.
    next: u64,
    /// A proposal that is read but not fully sent yet. Dropped while the caller is slow.
    opened: Option<(Opened, Option<Held>)>,
    until: Until,
    /// The class that the reader has asked for.
    class: v1::DurabilityClass,
    /// The head for the first message of a safe reader, until that is sent.
    announced: Option<u64>,
}

/// How much of a journal a reader is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bound {
    /// What has reached the journal's class, or counts as if it had.
    Shown,
    /// The part of that which every site holds.
    Safe,
}

impl Bound {
    fn of(class: v1::DurabilityClass) -> Self {
        if class == v1::DurabilityClass::Geo { Self::Safe } else { Self::Shown }
    }

    /// The highest log index that may be shown now.
    fn index(self, group: &Group, journal: &str) -> u64 {
        let shown = group.visible_of(journal);
        if self == Self::Safe { shown.min(group.safe_index()) } else { shown }
    }

    async fn wait_above(self, group: &Group, journal: &str, index: u64) {
        let is_safe = || self == Self::Shown || group.safe_index() > index;
        group.wait_until(|| group.visible_of(journal) > index && is_safe()).await;
    }

    /// The last entry that may be shown now.
    fn head(self, group: &Group, journal: &str) -> Result<u64, Refusal> {
        let index = self.index(group, journal);
        let head = group.state().ledger().head_at(journal, index)?;
        Ok(head.map_or(0, |head| head.seq))
    }

    /// The same on a blocking thread.
    async fn head_for(self, group: &Arc<Group>, asker: &Asker, journal: &str) -> Result<u64, Refusal> {
        let (group, journal) = (group.clone(), journal.to_owned());
        asker.work(move || self.head(&group, &journal)).await
    }

    /// Waits until entry `seq` may be shown.
    async fn reach(self, group: &Arc<Group>, asker: &Asker, journal: &str, seq: u64) -> Result<(), Refusal> {
        loop {
            let index = self.index(group, journal);
            if self.head_for(group, asker, journal).await? >= seq {
                return Ok(());
            }
            self.wait_above(group, journal, index).await;
        }
    }
}

/// Where the stream ends.
enum Until {
    /// At the entry `to`. `head` is the journal's head when the request came.
    Seq { to: u64, head: u64 },
    /// When the caller leaves, the node stops or has lost its leader.
    News { stopping: watch::Receiver<bool>, _place: Option<Held> },
}

impl Feed {
    fn open(group: Arc<Group>, journal: &str, asker: Asker, next: u64, until: Until) -> Self {
        let class = v1::DurabilityClass::Unspecified;
        Self { group, journal: journal.into(), asker, next, opened: None, until, class, announced: None }
    }

    /// For a reader that has asked for `class`, whose head is `head` now.
    fn of_class(self, class: v1::DurabilityClass, head: u64) -> Self {
        Self { class, announced: (Bound::of(class) == Bound::Safe).then_some(head), ..self }
    }

    /// The next message. None: the stream is complete. Do not call this again after a refusal.
    pub async fn next(&mut self) -> Option<Result<Entries, Refusal>> {
        if let Some(head_seq) = self.announced.take() {
            let first =
                v1::ReadResponse { entries: Vec::new(), head_seq, durability_class: self.class.into() };
            return Some(Ok((first, None)));
        }
        match self.until {
            Until::Seq { to, .. } if self.next > to => None,
            Until::Seq { to, head } => self.message(Some((to, head))).await.transpose(),
            Until::News { .. } => Some(self.news().await),
        }
    }

    /// Drops the proposal that was read ahead. It only saves time.
    pub fn forget(&mut self) {
        self.opened = None;
    }

    /// The next message. None if no entry up to `to` may be shown. Without `range`: everything that may be shown now.
    async fn message(&mut self, range: Option<(u64, u64)>) -> Result<Option<Entries>, Refusal> {
        let mut room = self.asker.room(ENTRIES_BYTES_MAX).await?;
        let (group, journal, from) = (self.group.clone(), self.journal.clone(), self.next);
        let (opened, connection) = (self.opened.take(), self.asker.connection.clone());
        let bound = Bound::of(self.class);
        let (mut message, opened) = self
            .asker
            .work(move || {
                let (to, head) = match range {
                    Some(range) => range,
                    None => {
                        let head = bound.head(&group, &journal)?;
                        (head, head)
                    }
                };
                let mut filling = Filling::default();
                let reader = Reader::new(&group, &journal);
                let opened = opened.map(|(opened, _room)| opened);
                let opened = reader.each(from, to, opened, &mut |entry| filling.take(entry))?;
                // A proposal that is not kept is dropped here: the allocator would retain memory that another thread frees.
                Ok((filling.finish(head), opened.and_then(|opened| keep(opened, connection.as_deref()))))
            })
            .await?;
        let Some(last) = message.entries.last() else { return Ok(None) };
        self.next = last.seq.saturating_add(1);
        self.opened = opened;
        message.set_durability_class(self.class);
        if let Some(room) = &mut room {
            room.shrink(message.encoded_len());
        }
        Ok(Some((message, room)))
    }

    async fn news(&mut self) -> Result<Entries, Refusal> {
        let bound = Bound::of(self.class);
        loop {
            let visible = bound.index(&self.group, &self.journal);
            // An entry is applied before it is shown. Most changes concern other journals, so this check saves reading.
            let applied =
                self.group.state().ledger().journal(&self.journal).map_or(0, |journal| journal.head().seq);
            if applied >= self.next
                && let Some(message) = self.message(None).await?
            {
                return Ok(message);
            }
            let Until::News { stopping, .. } = &mut self.until else {
                return Err(internal("a range has no news"));
            };
            tokio::select! {
                biased;
                _ = stopping.wait_for(|stop| *stop) => {
                    let why = "the node is stopping; tail on from the next seq";
                    return Err(Refusal::new(Reason::ShuttingDown, "", why));
                }
                () = isolated(&self.group) => {
                    let why = "this node has lost the leader; tail on from the next seq";
                    return Err(Refusal::new(Reason::NoLeader, "", why));
                }
                () = bound.wait_above(&self.group, &self.journal, visible) => {}
            }
        }
    }
}

/// Keeps a proposal that was read if there is spare memory.
fn keep(opened: Opened, connection: Option<&dyn Quota>) -> Option<(Opened, Option<Held>)> {
    let Some(connection) = connection else { return Some((opened, None)) };
    let room = connection.spare_answer_bytes(u32::try_from(opened.len_bytes()).ok()?)?;
    Some((opened, Some(room)))
}

/// Completes when this node has lost its leader. A tail would then be silent and look healthy. It ends instead, and the client
/// continues on another node.
async fn isolated(group: &Group) {
    while group.out_of_contact() < TAIL_ISOLATED {
        tokio::time::sleep(TAIL_ISOLATED / 4).await;
    }
}

/// The class that a reader asks for.
fn class_asked(value: i32) -> Result<v1::DurabilityClass, Refusal> {
    v1::DurabilityClass::try_from(value).map_err(|_| {
        Refusal::new(Reason::ClassInvalid, "durability_class", format!("{value} is no durability class"))
    })
}

/// The head for a safe read of a journal that ends at `head`. A read that names its last entry gets all of its range, or nothing.
async fn safe_read_head(
    group: &Arc<Group>,
    asker: &Asker,
    request: &v1::ReadRequest,
    head: u64,
) -> Result<u64, Refusal> {
    let (journal, owed) = (&request.journal, request.to_seq.min(head));
    let awaited = match request.consistency() {
        v1::Consistency::Linearizable if request.to_seq == 0 => head,
        _ => owed,
    };
    let reached = tokio::time::timeout(SITES_TIMEOUT, Bound::Safe.reach(group, asker, journal, awaited));
    if let Ok(reached) = reached.await {
        reached?;
    }
    let safe = Bound::Safe.head_for(group, asker, journal).await?.min(head);
    if safe < owed {
        let why = format!("entry {owed} waits for a site: every site is known to hold only {safe} entries");
        return Err(Refusal::new(Reason::PlacementUnreachable, "to_seq", why));
    }
    if safe < awaited {
        let (group, journal) = (group.clone(), journal.clone());
        asker.work(move || ensure_end_is_known(&group, &journal, safe)).await?;
    }
    if request.consistency() == v1::Consistency::Linearizable {
        let recorded =
            tokio::time::timeout(RECORD_TIMEOUT, wait_recorded(group, asker, journal, safe.min(awaited)));
        recorded.await.unwrap_or(Ok(()))?;
    }
    Ok(safe)
}

/// Waits until the log says that every site holds entry `seq`. Before that, a restart could make the next read end earlier than this one.
async fn wait_recorded(group: &Arc<Group>, asker: &Asker, journal: &str, seq: u64) -> Result<(), Refusal> {
    let mut applied = group.state().applied();
    loop {
        applied.borrow_and_update();
        let (group, journal) = (group.clone(), journal.to_owned());
        let recorded = move || {
            let ledger = group.state().ledger();
            Ok(ledger.head_at(&journal, ledger.geo_watermark())?.map_or(0, |head| head.seq))
        };
        if asker.work(recorded).await? >= seq || applied.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// Refuses to present entry `safe` as the last one in every site if a later one may have been acknowledged as class `geo`.
fn ensure_end_is_known(group: &Group, journal: &str, safe: u64) -> Result<(), Refusal> {
    let Some(doubtful) = group.doubtful_geo_index() else { return Ok(()) };
    let last = group.state().ledger().head_at(journal, doubtful)?.map_or(0, |head| head.seq);
    if last <= safe {
        return Ok(());
    }
    let why = format!(
        "a site does not answer, and it is not known whether the entries {} to {last} reached it under an earlier leader; \
         every site is known to hold {safe} entries, which can be read by naming the last one",
        safe + 1
    );
    Err(Refusal::new(Reason::PlacementUnreachable, "durability_class", why))
}

/// For a journal of class `geo` whose end is not known: the last entry that every site holds, if the read ends there or before. Such
/// entries never change, so the answer is the one that a leader would give.
async fn head_in_every_site(group: &Arc<Group>, asker: &Asker, request: &v1::ReadRequest) -> Option<u64> {
    let is_geo = group.class_of_journal(&request.journal) == crate::placement::Class::Geo;
    local_point(group).ok().filter(|_| is_geo && request.to_seq != 0)?;
    Bound::Safe.head_for(group, asker, &request.journal).await.ok().filter(|safe| *safe >= request.to_seq)
}

/// The head of a journal. It includes everything that was acknowledged before the call.
async fn linearizable_head<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    journal: &str,
) -> Result<u64, W::Refused> {
    let request = v1::GetJournalRequest { name: journal.to_owned(), ..Default::default() };
    Ok(get_journal(replica, way, asker, &request).await?.head.map_or(0, |head| head.seq))
}

/// A journal's group, once this node shows as much of the journal as the consistency demands.
pub(super) async fn caught_up<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    (journal, wanted): (&str, i32),
) -> Result<Arc<Group>, W::Refused> {
    let wanted = consistency(wanted).map_err(refuse)?;
    let group = group_of_journal(replica, way, asker.caller.hops, journal).await?;
    if wanted == v1::Consistency::Linearizable {
        let head = linearizable_head(replica, way, asker, journal).await?;
        wait_for_seq(&group, asker, journal, head).await.map_err(refuse)?;
    } else {
        local_point(&group).map_err(refuse)?;
    }
    Ok(group)
}

/// A journal for a read of its business dates.
pub(super) async fn open_source<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    (journal, wanted): (&str, i32),
) -> Result<Source, W::Refused> {
    let group = caught_up(replica, way, asker, (journal, wanted)).await?;
    Source::here(replica, asker, group, journal).await.map_err(refuse)
}

/// A chain hash says which entry the reader has read last only together with the number of the next one.
fn ensure_located(from_seq: u64, after: &bytes::Bytes) -> Result<(), Refusal> {
    if from_seq > 0 || after.is_empty() {
        return Ok(());
    }
    let why = "after_chain_hash belongs to the entry before from_seq, so it has to be given";
    Err(Refusal::new(Reason::RequestMalformed, "from_seq", why))
}

/// Waits until this node may show entry `seq`.
async fn wait_for_seq(group: &Arc<Group>, asker: &Asker, journal: &str, seq: u64) -> Result<(), Refusal> {
    let reached = Bound::Shown.reach(group, asker, journal, seq);
    let lags = || Refusal::new(Reason::Recovering, "", "this node lags behind the leader");
    tokio::time::timeout(REQUEST_TIMEOUT, reached).await.unwrap_or_else(|_| Err(lags()))
}

/// Checks that the last entry that the reader has seen, the one before `from_seq`, is in the journal, which ends at `head`. With a
/// local head that entry may only not have arrived yet.
async fn ensure_follows(
    group: &Arc<Group>,
    asker: &Asker,
    journal: &str,
    (from_seq, after): (u64, &bytes::Bytes),
    (head, is_local): (u64, bool),
) -> Result<(), Refusal> {
    if after.is_empty() {
        return Ok(());
    }
    let field = "after_chain_hash";
    let wanted: Hash = after.as_ref().try_into().map_err(|_| {
        Refusal::new(Reason::RequestMalformed, field, format!("{} bytes, and a hash has 32", after.len()))
    })?;
    let seq = from_seq.saturating_sub(1);
    let forked = |why: String| {
        let refusal = Refusal::new(Reason::HistoryForked, field, why);
        Err(refusal.with("seq", seq.to_string()))
    };
    if seq > head {
        let why =
            format!("journal {} ends at entry {head}, and the reader has read entry {seq}", quote(journal));
        return if is_local { Err(Refusal::new(Reason::Recovering, "", why)) } else { forked(why) };
    }
    let (group, name) = (group.clone(), journal.to_owned());
    let found = asker.work(move || Reader::new(&group, &name).chain_hash(seq)).await?;
    if found == wanted {
        return Ok(());
    }
    forked(format!("entry {seq} of journal {} is another one than the reader has read", quote(journal)))
}

/// Read: the entries of a range, up to the leader's or this node's head.
///
/// # Errors
/// The reason for refusing the request.
pub async fn read<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: Asker,
    request: &v1::ReadRequest,
) -> Result<Feed, W::Refused> {
    let wanted = consistency(request.consistency).map_err(refuse)?;
    let class = class_asked(request.durability_class).map_err(refuse)?;
    ensure_located(request.from_seq, &request.after_chain_hash).map_err(refuse)?;
    if request.to_seq != 0 && request.from_seq > request.to_seq {
        let why = format!("from_seq {} is above to_seq {}", request.from_seq, request.to_seq);
        return Err(refuse(Refusal::new(Reason::RangeInvalid, "from_seq", why)));
    }
    let group = group_of_journal(replica, way, asker.caller.hops, &request.journal).await?;
    let head = if wanted == v1::Consistency::Linearizable {
        let head = match linearizable_head(replica, way, &asker, &request.journal).await {
            Ok(head) => head,
            Err(refused) => Box::pin(head_in_every_site(&group, &asker, request)).await.ok_or(refused)?,
        };
        wait_for_seq(&group, &asker, &request.journal, head).await.map_err(refuse)?;
        head
    } else {
        let point = local_point(&group).map_err(refuse)?;
        let (shown, name) = (group.clone(), request.journal.clone());
        let head = asker.work(move || head_at(&shown.state().ledger(), &name, point)).await;
        head.map_err(refuse)?.seq
    };
    let from = request.from_seq.max(1);
    let head_here = (head, wanted == v1::Consistency::Local);
    let after = (from, &request.after_chain_hash);
    ensure_follows(&group, &asker, &request.journal, after, head_here).await.map_err(refuse)?;
    let head = if Bound::of(class) == Bound::Safe {
        safe_read_head(&group, &asker, request, head).await.map_err(refuse)?
    } else {
        head
    };
    let to = if request.to_seq == 0 { head } else { request.to_seq.min(head) };
    Ok(Feed::open(group, &request.journal, asker, from, Until::Seq { to, head }).of_class(class, head))
}

/// Tail: like [`read`], then new entries as they come, until `stopping`.
///
/// # Errors
/// The reason for refusing the request.
pub async fn tail<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: Asker,
    request: &v1::TailRequest,
    stopping: watch::Receiver<bool>,
) -> Result<Feed, W::Refused> {
    let class = class_asked(request.durability_class).map_err(refuse)?;
    ensure_located(request.from_seq, &request.after_chain_hash).map_err(refuse)?;
    let place = asker.connection.as_ref().map(|connection| connection.tail()).transpose();
    let place = place.map_err(|full| refuse(overloaded("tails", full)))?;
    let group = group_of_journal(replica, way, asker.caller.hops, &request.journal).await?;
    let head = linearizable_head(replica, way, &asker, &request.journal).await?;
    if !request.after_chain_hash.is_empty() {
        wait_for_seq(&group, &asker, &request.journal, head).await.map_err(refuse)?;
        let after = (request.from_seq, &request.after_chain_hash);
        ensure_follows(&group, &asker, &request.journal, after, (head, false)).await.map_err(refuse)?;
    }
    let head = if Bound::of(class) == Bound::Safe {
        if request.from_seq == 0 {
            // A node that is catching up would begin far in the past.
            wait_for_seq(&group, &asker, &request.journal, head).await.map_err(refuse)?;
        }
        Bound::Safe.head_for(&group, &asker, &request.journal).await.map_err(refuse)?
    } else {
        head
    };
    let next = if request.from_seq == 0 { head + 1 } else { request.from_seq };
    let until = Until::News { stopping, _place: place };
    Ok(Feed::open(group, &request.journal, asker, next, until).of_class(class, head))
}
