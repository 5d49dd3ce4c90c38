//! Reads: linearizable through the leader, or local from this node. Both show only placed entries.
//!
//! Invariants: a linearizable read confirms leadership after the request has arrived; a local read never shows more than this node
//! has applied and knows to be placed; work that reads the index or the log runs on a blocking thread (`asker`).

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use tercet_proto::limits;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::asker::Asker;
use super::locate::group_of_journal;
use super::page::Pages;
use super::question::Asks;
use super::reader::{Reader, head_at, show_journal};
use super::route::{Effect, Local, REQUEST_TIMEOUT, not_a_member, route};
use super::size::ENTRIES_BYTES_MAX;
use super::{Forward, Forwarded, placed, refuse};
use crate::ledger::{JOURNALS_AT_ONCE, Journal, Ledger};
use crate::placement::{Class, Watermarks};
use crate::quota::Held;
use crate::raft::group::{Group, NoReadPoint};
use crate::replica::Replica;
pub(super) use crate::replica::cursor::internal;
use crate::replica::cursor::mark;
use crate::replica::journal_not_found;

/// Memory for making one journal of a listing: its settings, twice.
const JOURNAL_BYTES: usize = 1_536;
/// So many groups are asked for their journals side by side.
const GROUPS_AT_ONCE: usize = 8;

/// The consistency that a request asks for.
///
/// # Errors
/// CONSISTENCY_INVALID.
pub fn consistency(value: i32) -> Result<v1::Consistency, Refusal> {
    v1::Consistency::try_from(value).map_err(|_| {
        Refusal::new(Reason::ConsistencyInvalid, "consistency", format!("{value} is no consistency"))
    })
}

/// The highest index of each class that a local read may show.
pub(super) fn local_point(group: &Group) -> Result<Watermarks, Refusal> {
    if group.is_removed() {
        return Err(not_a_member(group));
    }
    if !group.is_recovered() {
        return Err(Refusal::new(
            Reason::Recovering,
            "",
            "this node has just started and may lag behind what it once showed",
        ));
    }
    group.ensure_undisputed()?;
    Ok(group.visible())
}

/// A read request: its caller, group, journal and consistency.
#[derive(Clone, Copy)]
pub(super) struct Asked<'a> {
    pub(super) asker: &'a Asker,
    pub(super) group: &'a Group,
    /// None: a request about many journals.
    pub(super) journal: Option<&'a str>,
    pub(super) wanted: v1::Consistency,
}

/// Runs `show` at a point of the log that satisfies the consistency, here or on the leader.
pub(super) async fn read_at<T, E, F, FF>(
    replica: &Replica,
    asked: Asked<'_>,
    show: impl Fn(Watermarks) -> Result<T, Refusal> + Send + Sync + 'static,
    forward: F,
) -> Result<T, E>
where
    T: Send + 'static,
    E: From<Refusal>,
    F: Fn(u64) -> FF,
    FF: Future<Output = Forwarded<T, E>>,
{
    let Asked { asker, group, journal, wanted } = asked;
    let show = Arc::new(show);
    let show = |point| {
        let show = show.clone();
        asker.work(move || show(point))
    };
    if wanted == v1::Consistency::Local {
        let point = local_point(group).map_err(refuse)?;
        return show(point).await.map_err(refuse);
    }
    let show = &show;
    let local = || async move {
        match group.linearizable_point(journal, REQUEST_TIMEOUT).await {
            Ok(point) => match show(point).await {
                Ok(shown) => Local::Done(shown),
                Err(refusal) => Local::Refused(refusal),
            },
            Err(NoReadPoint::NotLeader(_)) => Local::NotLeader,
            Err(NoReadPoint::Refused(refusal)) => Local::Refused(refusal),
        }
    };
    route(replica, group, asker.caller.hops, Effect::Reads, local, forward).await
}

/// Reads the state of a journal as of its newest entry. The answer waits until that entry is placed. Returns it with its reserved memory, of
/// which it may need `bytes`.
pub(super) async fn read_state<W: Forward, Q: Asks>(
    (replica, way, asker): (&Replica, &W, &Asker),
    request: &Q,
    (name, wanted, bytes): (&str, i32, usize),
    show: impl Fn(&Ledger, &Journal) -> Result<Q::Answer, Refusal> + Send + Sync + 'static,
) -> Result<(Q::Answer, Option<Held>), W::Refused>
where
    Q::Answer: Message,
{
    let wanted = consistency(wanted).map_err(refuse)?;
    let group = group_of_journal(replica, way, asker.caller.hops, name).await?;
    let held = asker.room(bytes).await.map_err(refuse)?;
    let (shown, shown_name) = (group.clone(), name.to_owned());
    let show = move |_: Watermarks| {
        let ledger = shown.state().ledger();
        let journal = ledger.journal(&shown_name).ok_or_else(|| journal_not_found(&shown_name))?;
        let newest = ledger.changed_at(&shown_name, u64::MAX)?;
        Ok(((journal.classes().at(newest), newest), show(&ledger, journal)?))
    };
    // The node that answers has already waited for the placement.
    let forward = |to| async move { Ok(((Class::City, 0), way.read(to, asker.caller.hops, request).await?)) };
    let asked = Asked { asker, group: &group, journal: Some(name), wanted };
    let ((class, newest), answer) = read_at(replica, asked, show, forward).await?;
    group.wait_placed(class, newest, REQUEST_TIMEOUT).await.map_err(refuse)?;
    let room = held.map(|held| held.shrunk(answer.encoded_len()));
    Ok((answer, room))
}

/// GetJournal.
///
/// # Errors
/// The reason for refusing the request.
pub async fn get_journal<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::GetJournalRequest,
) -> Result<v1::Journal, W::Refused> {
    let wanted = consistency(request.consistency).map_err(refuse)?;
    let group = group_of_journal(replica, way, asker.caller.hops, &request.name).await?;
    let (shown, name) = (group.clone(), request.name.clone());
    let of_cluster = request.with_delivery.then(|| delivery_in_cluster(replica));
    let show = move |point| {
        let delivery = of_cluster.clone().map(|facts| show_delivery(&shown, &name, facts?)).transpose()?;
        let has_emergency_policy = shown.has_emergency_policy();
        Ok(v1::Journal { delivery, has_emergency_policy, ..show_journal(&shown, &name, point)? })
    };
    let asked = Asked { asker, group: &group, journal: Some(&request.name), wanted };
    read_at(replica, asked, show, |to| way.read(to, asker.caller.hops, request)).await
}

/// What group 0 knows of the recoveries.
fn delivery_in_cluster(replica: &Replica) -> Result<v1::journal::Delivery, Refusal> {
    let open_recovery = replica.open_recovery()?.unwrap_or_default();
    Ok(v1::journal::Delivery { open_recovery, lossy_epoch: replica.lossy_epoch()?, ..Default::default() })
}

/// The node that the caller is connected to takes `may_record` back, if the access table demands that.
fn show_delivery(
    group: &Group,
    name: &str,
    of_cluster: v1::journal::Delivery,
) -> Result<v1::journal::Delivery, Refusal> {
    let ledger = group.state().ledger();
    let restored = ledger.reborn_at().map(|index| ledger.head_at(name, index)).transpose()?.flatten();
    Ok(v1::journal::Delivery {
        may_record: true,
        epoch: ledger.epoch(),
        restored_seq: restored.map(|head| head.seq),
        ..of_cluster
    })
}

/// An entry that may be shown at `point`, and the index that has to be placed before that.
fn show_entry(
    group: &Arc<Group>,
    journal: &str,
    by: &v1::get_entry_request::By,
    point: Watermarks,
) -> Result<(u64, v1::StoredEntry), Refusal> {
    use v1::get_entry_request::By;
    let ledger = group.state().ledger();
    let head = head_at(&ledger, journal, point)?.seq;
    let (seq, field, name) = match by {
        By::Seq(seq) => (Some(*seq), "seq", seq.to_string()),
        By::Key(key) => (ledger.locate_key(journal, key)?, "key", quote(key)),
    };
    let seq = seq.filter(|seq| (1..=head).contains(seq));
    let undone = seq.map_or(Ok(None), |seq| ledger.undone(journal, seq))?;
    drop(ledger);
    let Some(seq) = seq else {
        let why = format!("journal {} has no entry {name}; its head is {head}", quote(journal));
        return Err(Refusal::new(Reason::EntryNotFound, field, why));
    };
    let mut stored = Reader::new(group, journal).entry(seq)?;
    Reader::new(group, journal).add_fate(&mut stored, group.classes_of(journal).shown(point))?;
    let Some(undone) = undone else { return Ok((0, stored)) };
    let undone = undone.to_proto(postings(&stored));
    let owed = if undone.by_seq > head { owed_for(group, journal, &stored, &undone)? } else { Some(0) };
    Ok((owed.unwrap_or(0), v1::StoredEntry { undone: owed.map(|_| undone), ..stored }))
}

/// The index that has to be placed before a reader is told what was undone of an entry, if the last reversal waits for that. The ledger
/// does not keep what was undone before it. None: that was nothing, and the last one may still come to nothing.
fn owed_for(
    group: &Arc<Group>,
    journal: &str,
    stored: &v1::StoredEntry,
    undone: &v1::Undone,
) -> Result<Option<u64>, Refusal> {
    let sum = |postings: &[v1::Posting]| postings.iter().map(|one| i128::from(one.amount)).sum::<i128>();
    let last = Reader::new(group, journal).entry(undone.by_seq)?;
    if sum(postings(stored)) - sum(&undone.left) == sum(postings(&last)) {
        return Ok(None);
    }
    let mark = group.state().ledger().locate(journal, undone.by_seq)?;
    Ok(mark.map(|mark| mark.log_index))
}

fn postings(stored: &v1::StoredEntry) -> &[v1::Posting] {
    stored.entry.as_ref().map_or(&[], |entry| &entry.postings)
}

/// GetEntry. Returns the answer with its reserved memory.
///
/// # Errors
/// The reason for refusing the request.
pub async fn get_entry<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::GetEntryRequest,
) -> Result<(v1::StoredEntry, Option<Held>), W::Refused> {
    let wanted = consistency(request.consistency).map_err(refuse)?;
    let by = request
        .by
        .clone()
        .ok_or_else(|| refuse(Refusal::new(Reason::SelectorMissing, "by", "name a seq or a key")))?;
    let group = group_of_journal(replica, way, asker.caller.hops, &request.journal).await?;
    let held = asker.room(ENTRIES_BYTES_MAX).await.map_err(refuse)?;
    let (shown, journal) = (group.clone(), request.journal.clone());
    let show = move |point| show_entry(&shown, &journal, &by, point).map(|(owed, entry)| (Some(owed), entry));
    let asked = Asked { asker, group: &group, journal: Some(&request.journal), wanted };
    // The node that answers has already waited for the placement.
    let forward = |to| async move { Ok((None, way.read(to, asker.caller.hops, request).await?)) };
    let (owed, entry) = read_at(replica, asked, show, forward).await?;
    if let Some(owed) = owed {
        let class = group.classes_of(&request.journal).at(owed);
        group.wait_placed(class, owed, REQUEST_TIMEOUT).await.map_err(refuse)?;
        // A seq is a position, as in a range. Delivery and settlement go by those, also without the remote site.
        let is_by_key = matches!(request.by, Some(v1::get_entry_request::By::Key(_)));
        let told = placed::told_by(&entry).filter(|_| is_by_key).collect();
        placed::wait_for_payments(&group, &request.journal, told).await.map_err(refuse)?;
    }
    let room = held.map(|held| held.shrunk(entry.encoded_len()));
    Ok((entry, room))
}

/// The first seq that was recorded at `at_us` or later, or else the one behind `head`. Recorded times never fall.
fn first_seq_since(group: &Group, journal: &str, head: u64, at_us: i64) -> Result<u64, Refusal> {
    let (mut low, mut high) = (1, head + 1);
    while low < high {
        let middle = mark(group, journal, low + (high - low) / 2)?;
        if middle.recorded_at_us < at_us {
            low = middle.last_seq() + 1;
        } else {
            high = middle.first_seq;
        }
    }
    Ok(high)
}

/// GetRange. Its answer needs no reserved memory.
///
/// # Errors
/// The reason for refusing the request.
pub async fn get_range<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::GetRangeRequest,
) -> Result<(v1::GetRangeResponse, Option<Held>), W::Refused> {
    let wanted = consistency(request.consistency).map_err(refuse)?;
    let v1::GetRangeRequest { journal, since_us, until_us, .. } = request.clone();
    if since_us.zip(until_us).is_some_and(|(since, until)| until < since) {
        return Err(refuse(Refusal::new(Reason::RangeInvalid, "until_us", "the span ends before it begins")));
    }
    let group = group_of_journal(replica, way, asker.caller.hops, &journal).await?;
    let shown = group.clone();
    let show = move |point: Watermarks| -> Result<v1::GetRangeResponse, Refusal> {
        let head = head_at(&shown.state().ledger(), &journal, point)?.seq;
        let end = until_us.map_or(Ok(head + 1), |at_us| first_seq_since(&shown, &journal, head, at_us))?;
        let first_seq = since_us.map_or(Ok(1), |at_us| first_seq_since(&shown, &journal, end - 1, at_us))?;
        Ok(v1::GetRangeResponse { first_seq, count: end - first_seq })
    };
    let asked = Asked { asker, group: &group, journal: Some(&request.journal), wanted };
    let range = read_at(replica, asked, show, |to| way.read(to, asker.caller.hops, request)).await?;
    Ok((range, None))
}

/// The page size for a request: the default if it names none.
pub(super) fn page_size(asked: u32, default: u32, most: u32) -> Result<usize, Refusal> {
    let size = if asked == 0 { default } else { asked };
    if size > most {
        let why = format!("{size} is more than {most}");
        return Err(Refusal::new(Reason::PageSizeInvalid, "page_size", why));
    }
    Ok(size as usize)
}

/// Up to `count` journals of a group after `after`, sorted by name, as they may be shown at `point`.
fn show_journals(
    group: &Group,
    after: Option<&str>,
    count: usize,
    point: Watermarks,
) -> Result<Vec<v1::Journal>, Refusal> {
    let mut shown = Vec::new();
    let mut behind = after.map(Arc::from);
    while shown.len() < count {
        let ledger = group.state().ledger();
        let mut last = None;
        for journal in ledger.journals(behind.as_deref()).take(JOURNALS_AT_ONCE) {
            let at = journal.classes().shown(point);
            if let Some(head) = ledger.head_at(journal.name(), at)? {
                shown.push(journal.to_proto(head, at));
            }
            last = Some(journal.name().clone());
        }
        if last.is_none() {
            break;
        }
        behind = last;
    }
    Ok(shown)
}

/// The token of the page that follows the journal with this name.
#[must_use]
pub fn journals_after(request: &v1::ListJournalsRequest, name: &str) -> String {
    Pages::of_journals(request).token(name)
}

/// ListJournals: of one group or of all, sorted by name. Returns the answer with its reserved memory.
///
/// # Errors
/// The reason for refusing the request.
pub async fn list_journals<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: &Asker,
    request: &v1::ListJournalsRequest,
) -> Result<(v1::ListJournalsResponse, Option<Held>), W::Refused> {
    let wanted = consistency(request.consistency).map_err(refuse)?;
    let size = page_size(request.page_size, limits::DEFAULT_JOURNAL_PAGE, limits::MAX_JOURNAL_PAGE)
        .map_err(refuse)?;
    let after = Pages::of_journals(request).cursor(&request.page_token).map_err(refuse)?;
    let groups = match request.group {
        Some(group) => vec![replica.group(group).map_err(refuse)?],
        // Without a group's journals the listing would look complete.
        None => (0..replica.groups.count())
            .map(|id| replica.group(id))
            .collect::<Result<_, _>>()
            .map_err(refuse)?,
    };
    let held = asker.room((size + 1) * JOURNAL_BYTES).await.map_err(refuse)?;
    // Each group has its own leader, and only that one knows the group's newest journals.
    let ask = |group: Arc<Group>| {
        let (shown, after) = (group.clone(), after.clone());
        let show = move |point| Ok((show_journals(&shown, after.as_deref(), size + 1, point)?, false));
        async move {
            let of_group = &v1::ListJournalsRequest { group: Some(group.id()), ..request.clone() };
            let forward = |to| async move {
                let page = way.read(to, asker.caller.hops, of_group).await?;
                Ok((page.journals, !page.next_page_token.is_empty()))
            };
            read_at(replica, Asked { asker, group: &group, journal: None, wanted }, show, forward).await
        }
    };
    let mut answers = stream::iter(groups).map(ask).buffered(GROUPS_AT_ONCE);
    let (mut journals, mut has_more) = (Vec::new(), false);
    while let Some((first, is_cut)) = answers.try_next().await? {
        journals.extend(first);
        journals.sort_by(|a, b| a.name.cmp(&b.name));
        has_more |= is_cut || journals.len() > size;
        journals.truncate(size);
    }
    let next = journals.last().filter(|_| has_more).map(|last| journals_after(request, &last.name));
    let listing = v1::ListJournalsResponse { journals, next_page_token: next.unwrap_or_default() };
    let room = held.map(|held| held.shrunk(listing.encoded_len()));
    Ok((listing, room))
}
