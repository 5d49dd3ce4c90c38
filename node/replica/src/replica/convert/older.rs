//! Reads the entries that a journal has from before its conversion. Call it on a blocking thread.
//!
//! Invariant: only entries in a hole are passed over, because no node has them. Any other damage is an error until it is repaired.

use std::collections::HashMap;

use tercet_ledger::conversion::habits::{Example, Habits};
use tercet_ledger::left_out::is_mark;
use tercet_ledger::payment::is_given;
use tercet_proto::canonical::EntryView;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;

use crate::ledger::{Adoptee, AdoptionBatch, HeldReturn, Unhashed};
use crate::raft::group::Group;
use crate::replica::cursor::{self, Cursor, Ranges, ranges_of};
use crate::replica::journal_not_found;

/// Payments wait while a batch is applied, so it has at most so many entries, and about so many bytes.
const BATCH_ENTRIES: usize = 2_048;
const BATCH_BYTES: usize = 1 << 20;
/// It looks at no more entries than this.
const BATCH_SEQS: u64 = 65_536;

/// Passes the booked entries, and all marks of left-out ones, to `take` until that returns false. Those that were looked at are removed from `ranges`.
fn each_booked(
    group: &Group,
    journal: &str,
    ranges: &mut Ranges,
    mut take: impl FnMut(&Unhashed<'_>) -> bool,
) -> Result<(), Refusal> {
    loop {
        let read = Cursor::new(group, journal)
            .each_of(ranges, |it| !(it.result.is_booked() || is_mark(&it.entry)) || take(it));
        let (Err(refusal), Some(range)) = (&read, ranges.front_mut()) else { return read };
        let mark = cursor::mark(group, journal, *range.start())?;
        if refusal.cause() != Some(Cause::RecordDamaged) || !group.is_in_hole(mark.log_index) {
            return read;
        }
        *range = mark.last_seq() + 1..=*range.end();
        ranges.pop_front_if(|range| range.start() > range.end());
    }
}

/// The key of the hold that an entry posts, or of the entry that it returns.
fn target_key(content: &[u8]) -> Option<&str> {
    let link = EntryView::of_content(content).ok()?.extras().link?;
    matches!(link.relation, Relation::Posts | Relation::Returns).then_some(link.key)
}

/// The contents of the targets of some entries, by key.
fn targets<'a>(
    group: &Group,
    journal: &str,
    contents: impl Iterator<Item = &'a Vec<u8>>,
) -> Result<HashMap<String, Vec<u8>>, Refusal> {
    let (mut seqs, mut found) = (Vec::new(), HashMap::new());
    for key in contents.filter_map(|content| target_key(content)) {
        seqs.extend(group.state().ledger().locate_key(journal, key)?);
    }
    seqs.sort_unstable();
    seqs.dedup();
    each_booked(group, journal, &mut ranges_of(seqs), |stored| {
        found.insert(stored.entry.key().to_owned(), stored.entry.content());
        true
    })?;
    Ok(found)
}

fn held_name([entry, post, hold]: [&[u8]; 3]) -> Option<tercet_ledger::payment::Name> {
    let [entry, post, hold] = [entry, post, hold].map(|it| Some(EntryView::of_content(it).ok()?.to_proto()));
    let id = entry?.references.map(|ids| ids.instruction_id).filter(|id| is_given(id))?;
    HeldReturn::new(0, &id, post?, &hold?).name
}

/// The next batch behind the seq `after`, up to `until` at most. Before `first_recent`, it has only open holds. Nodes of earlier
/// releases let anybody use the key of a mark, so none counts whose author `is_writer`.
pub(super) fn batch(
    group: &Group,
    journal: &str,
    after: u64,
    [first_recent, until]: [u64; 2],
    is_writer: &dyn Fn(&str) -> bool,
) -> Result<AdoptionBatch, Refusal> {
    let (mut ranges, end) = if after + 1 < first_recent {
        let ledger = group.state().ledger();
        let holds = ledger.journal(journal).into_iter().flat_map(|it| it.holds_after(after));
        let holds = Vec::from_iter(holds.take_while(|seq| *seq < first_recent).take(BATCH_ENTRIES));
        let end = holds.get(BATCH_ENTRIES - 1).copied().unwrap_or(first_recent - 1);
        (ranges_of(holds), end)
    } else {
        let end = until.min(after + BATCH_SEQS);
        (Ranges::from_iter((after < end).then_some(after + 1..=end)), end)
    };
    let is_open =
        |seq| group.state().ledger().journal(journal).is_some_and(|it| it.has_holds_among(seq..=seq));
    let mut entries = Vec::new();
    each_booked(group, journal, &mut ranges, |&Unhashed { seq, entry, author, .. }| {
        let has_references = entry.references().next().is_some();
        let may_claim = match entry.kind() {
            Kind::Payment => has_references,
            Kind::Hold => has_references && is_open(seq),
            kind => matches!(kind, Kind::Post | Kind::Reversal),
        };
        if may_claim {
            entries.push(Adoptee { seq, content: entry.content(), target: Vec::new(), held_name: None });
        } else if is_mark(&entry) && !is_writer(author) {
            entries.push(Adoptee {
                seq,
                content: entry.content(),
                target: entry.payload().to_vec(),
                held_name: None,
            });
        }
        entries.len() < BATCH_ENTRIES
    })?;
    let mut through = ranges.front().map_or(end, |rest| rest.start() - 1);
    let linked = targets(group, journal, entries.iter().map(|it| &it.content))?;
    let holds = targets(group, journal, linked.values())?;
    let mut bytes = 0;
    for it in &mut entries {
        if let Some(target) = target_key(&it.content).and_then(|key| linked.get(key)) {
            let hold = target_key(target).and_then(|key| holds.get(key));
            it.held_name = hold.and_then(|hold| held_name([&it.content, target, hold]));
            it.target.clone_from(target);
        }
        bytes += it.content.len() + it.target.len();
        if bytes > BATCH_BYTES {
            through = it.seq;
            break;
        }
    }
    entries.retain(|it| it.seq <= through);
    Ok(AdoptionBatch { journal: journal.to_owned(), after, through, entries })
}

/// The habits that a journal's newest entries show.
pub(super) fn habits(group: &Group, name: &str) -> Result<Vec<Example>, Refusal> {
    let shown = group.state().ledger().journal(name).map(|it| it.to_proto(it.head(), u64::MAX));
    let (mut habits, seqs) = Habits::new(&shown.ok_or_else(|| journal_not_found(name))?);
    let mut ranges = Ranges::from_iter((!seqs.is_empty()).then_some(seqs));
    each_booked(group, name, &mut ranges, |it| {
        let stored = v1::StoredEntry {
            seq: it.seq,
            entry: Some(it.entry.to_proto()),
            recorded_at_us: it.recorded_at_us,
            accounting_date: it.booking.date.map(|date| date.to_string()).unwrap_or_default(),
            ..Default::default()
        };
        if let Some(journal) = group.state().ledger().journal(name) {
            habits.take(&stored, |entry| journal.parties(entry));
        }
        true
    })?;
    Ok(habits.examples())
}
