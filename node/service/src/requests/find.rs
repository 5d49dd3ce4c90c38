//! FindEntries: the entries of some business dates that have one of some references.
//!
//! Invariant: the answer names the dates that were searched, and has every match among them. Only a hold that is followed may be older.
//! A request by name searches no dates.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use futures::FutureExt;
use prost::Message;
use tercet_ledger::payment::resolves_hold;
use tercet_proto::limits::{
    DEFAULT_FIND_DATES, MAX_FIND_REFERENCES, MAX_PAYLOAD_BYTES, MAX_RESPONSE_BYTES, READ_MESSAGE_BYTES,
    UETR_BYTES,
};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::asker::Asker;
use super::entries::open_source;
use super::reader::Reader;
use super::scan::{Day, Scan, Source, Wanted};
use super::steps::Steps;
use super::{Forward, placed, refuse};
use crate::ledger::{Term, Unhashed};
use crate::replica::Replica;
use crate::replica::search::Index;

/// About what a stored entry has beside its client part.
const STORED_BYTES: usize = 256;
/// 35 characters of four bytes. Nothing longer can match.
const REFERENCE_BYTES_MAX: usize = 140;
/// Maximum number of holds whose POSTs and VOIDs one request follows.
const FOLLOWED_HOLDS_MAX: usize = 10_000;

fn has_form_of_uetr(text: &str) -> bool {
    text.len() == UETR_BYTES && text.matches('-').count() == 4
}

/// The texts to compare with. A UETR is stored in lower case, however its sender wrote it.
fn references_of(request: &v1::FindEntriesRequest) -> Result<HashSet<String>, Refusal> {
    for (field, is_given) in [("payers", !request.payers.is_empty()), ("seqs", !request.seqs.is_empty())] {
        if is_given && !request.by_name {
            return Err(Refusal::new(Reason::RequestMalformed, field, "it needs by_name"));
        }
    }
    if !request.payers.is_empty() && request.payers.len() != request.references.len() {
        return Err(Refusal::new(Reason::RequestMalformed, "payers", "give none, or one for each reference"));
    }
    let count = request.references.len() + request.seqs.len();
    if !(1..=MAX_FIND_REFERENCES).contains(&count) {
        let why = format!("there are {count}; 1 to {MAX_FIND_REFERENCES} are needed");
        return Err(Refusal::new(Reason::RequestMalformed, "references", why));
    }
    if let Some(at) =
        request.references.iter().position(|text| !(1..=REFERENCE_BYTES_MAX).contains(&text.len()))
    {
        let why = "it is empty, or longer than any reference or key";
        return Err(Refusal::new(Reason::ReferenceInvalid, format!("references[{at}]"), why));
    }
    let uetrs = request.references.iter().filter(|text| has_form_of_uetr(text));
    Ok(uetrs.map(|text| text.to_ascii_lowercase()).chain(request.references.iter().cloned()).collect())
}

/// The entries that have one of the references as their key.
fn seqs_of_keys(source: &Source, references: &HashSet<String>) -> Result<Vec<u64>, Refusal> {
    // Locked for one key at a time: applying entries waits meanwhile.
    let locate = |key: &String| source.group.state().ledger().locate_key(&source.journal, key).transpose();
    references.iter().filter_map(locate).collect::<Result<_, _>>().map_err(Refusal::from)
}

/// The entries that a request names by their seqs, their keys or the UETRs that they have claimed, in their order.
fn seqs_of_names(
    source: &Source,
    request: &v1::FindEntriesRequest,
    references: &HashSet<String>,
) -> Result<Vec<u64>, Refusal> {
    let mut seqs = BTreeSet::from_iter(seqs_of_keys(source, references)?);
    seqs.extend(&request.seqs);
    for (at, uetr) in request.references.iter().enumerate().filter(|(_, text)| has_form_of_uetr(text)) {
        let payer = request.payers.get(at).map(String::as_str).filter(|payer| !payer.is_empty());
        seqs.extend(source.group.state().ledger().users_of_uetr(&source.journal, uetr, payer)?);
    }
    Ok(seqs.into_iter().filter(|seq| (1..=source.dates.head).contains(seq)).collect())
}

/// Takes the first of some entries, each with what is undone of it. Returns them, and whether they are the last.
fn next_by_name(source: &Source, seqs: &mut Vec<u64>) -> Result<(v1::FindEntriesResponse, bool), Refusal> {
    let (reader, mut entries, mut bytes) = (Reader::new(&source.group, &source.journal), Vec::new(), 0);
    reader.look_up(seqs, |_, stored| {
        if bytes < MAX_RESPONSE_BYTES / 2 {
            let stored = stored.to_proto();
            bytes += stored.encoded_len();
            entries.push(stored);
        }
        Ok(())
    })?;
    seqs.drain(..entries.len());
    for stored in &mut entries {
        let undone = source.group.state().ledger().undone(&source.journal, stored.seq)?;
        let undone =
            undone.zip(stored.entry.as_ref()).map(|(undone, entry)| undone.to_proto(&entry.postings));
        stored.undone = undone.filter(|undone| undone.by_seq <= source.dates.head);
    }
    Ok((v1::FindEntriesResponse { entries, ..Default::default() }, seqs.is_empty()))
}

/// FindEntries.
///
/// # Errors
/// The reason for refusing the request.
pub async fn find_entries<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: Asker,
    request: &v1::FindEntriesRequest,
) -> Result<Steps<v1::FindEntriesResponse>, W::Refused> {
    let references = references_of(request).map_err(refuse)?;
    let source = open_source(replica, way, &asker, (&request.journal, request.consistency)).await?;
    let (group, journal) = (source.group.clone(), request.journal.clone());
    let until_placed = move |found: &v1::FindEntriesResponse| {
        let (group, journal) = (group.clone(), journal.clone());
        let seqs: Vec<u64> = found.entries.iter().flat_map(placed::told_by).collect();
        async move { placed::wait_for_payments(&group, &journal, seqs).await }.boxed()
    };
    if request.by_name {
        let request = request.clone();
        let look_up = move || Ok((seqs_of_names(&source, &request, &references)?, source));
        let (mut seqs, source) = asker.work(look_up).await.map_err(refuse)?;
        return Ok(Steps::new(asker, move || next_by_name(&source, &mut seqs)).waiting(until_placed));
    }
    let asked = (request.from_date.as_str(), request.to_date.as_str());
    let index = replica.search.for_search(&source.journal, &source.dates);
    let (mut days, first, period) =
        source.period(&asker, &index, asked, Some(DEFAULT_FIND_DATES)).await.map_err(refuse)?;
    let earlier_days = if request.follow_holds { first } else { 0 };
    let (days, follows_holds, from_seq) =
        (days.split_off(first - earlier_days), request.follow_holds, request.from_seq);
    let begin = move || {
        let matching =
            Matching { keyed: seqs_of_keys(&source, &references)?, references, holds: HashMap::new() };
        let second_scan = follows_holds.then(|| (index.clone(), days[earlier_days..].to_vec()));
        let scan = Scan::new(source, index, matching.wanted(), days);
        let scan = if follows_holds { scan } else { scan.beginning_at(from_seq) };
        Ok(Search { scan, matching, from_seq, follows_holds, second_scan, period: Some(period) })
    };
    let mut search = asker.work(begin).await.map_err(refuse)?;
    Ok(Steps::new(asker, move || search.step()).waiting(until_placed))
}

/// Which entries belong to the answer.
struct Matching {
    references: HashSet<String>,
    /// The entries that have one of them as their key.
    keyed: Vec<u64>,
    /// The keys of the holds whose POSTs and VOIDs are wanted. One from before the period has its seq, until it is sent.
    holds: HashMap<String, Option<u64>>,
}

impl Matching {
    fn wanted(&self) -> Wanted {
        let terms = self.references.iter().chain(self.holds.keys()).map(|text| Term::reference(text));
        Wanted::entries(terms.collect(), self.keyed.clone())
    }

    fn has_reference(&self, Unhashed { entry, .. }: &Unhashed<'_>) -> bool {
        Term::references_of(entry).chain([entry.key()]).any(|text| self.references.contains(text))
    }

    /// What `holds` has for the hold that an entry resolves.
    fn followed(&mut self, Unhashed { entry, .. }: &Unhashed<'_>) -> Option<&mut Option<u64>> {
        self.holds.get_mut(entry.extras().link.filter(|_| resolves_hold(entry.kind()))?.key)
    }
}

struct Search {
    scan: Scan,
    matching: Matching,
    from_seq: u64,
    follows_holds: bool,
    /// While there is one, `scan` only collects the holds to follow. The answer is in the order of the journal, so it has to wait for all.
    second_scan: Option<(Arc<Index>, Vec<Day>)>,
    /// None: it was sent.
    period: Option<v1::Period>,
}

impl Search {
    fn step(&mut self) -> Result<(v1::FindEntriesResponse, bool), Refusal> {
        if self.second_scan.is_some() {
            self.collect_holds()?;
        }
        let entries = if self.second_scan.is_some() { Vec::new() } else { self.next_entries()? };
        let follow_holds = self.follows_holds && self.period.is_some();
        Ok((
            v1::FindEntriesResponse { period: self.period.take(), entries, follow_holds },
            self.scan.date().is_none(),
        ))
    }

    fn collect_holds(&mut self) -> Result<(), Refusal> {
        let Self { scan, matching, .. } = self;
        let first_day = self.second_scan.as_ref().and_then(|(_, days)| days.first());
        let is_earlier_date = first_day.is_none_or(|first| scan.date() < Some(first.date()));
        let first_seq = first_day.map_or(u64::MAX, |first| *first.seqs().start()).max(self.from_seq);
        let mut found = Vec::new();
        scan.step(|stored| {
            if stored.entry.kind() == Kind::Hold
                && stored.result.is_booked()
                && matching.has_reference(stored)
            {
                found.push((stored.entry.key().to_owned(), stored.seq));
            }
            found.len() <= FOLLOWED_HOLDS_MAX
        })?;
        let Source { group, journal, dates, .. } = &scan.source;
        for (key, seq) in found {
            let earlier = (is_earlier_date || seq < self.from_seq).then_some(seq);
            // Most earlier holds have ended before the period, and must not count against the limit.
            let fate =
                earlier.map(|seq| group.state().ledger().fate(journal, seq, dates.shown)).transpose()?;
            if fate.is_none_or(|fate| fate.by_seq == 0 || fate.by_seq >= first_seq) {
                matching.holds.insert(key, earlier);
            }
        }
        if matching.holds.len() > FOLLOWED_HOLDS_MAX {
            let why = format!(
                "more than {FOLLOWED_HOLDS_MAX} holds have these references: search fewer dates, or do not follow the holds"
            );
            return Err(Refusal::new(Reason::RequestTooLarge, "follow_holds", why));
        }
        if let Some((index, days)) = self.second_scan.take_if(|_| scan.date().is_none()) {
            *scan =
                Scan::new(scan.source.clone(), index, matching.wanted(), days).beginning_at(self.from_seq);
        }
        Ok(())
    }

    fn next_entries(&mut self) -> Result<Vec<v1::StoredEntry>, Refusal> {
        let (mut seqs, mut bytes) = (Vec::new(), 0);
        self.scan.step(|stored| {
            let followed = self.matching.followed(stored).map(Option::take);
            if followed.is_some() || self.matching.has_reference(stored) {
                seqs.push(stored.seq);
                bytes += stored.entry.client_part().len() + STORED_BYTES;
            }
            // Clients accept a POST without the references only together with its hold, whose size is not known here.
            if let Some(hold) = followed.flatten() {
                seqs.push(hold);
                bytes += MAX_PAYLOAD_BYTES;
            }
            bytes < READ_MESSAGE_BYTES
        })?;
        seqs.sort_unstable();
        let Source { group, journal, dates, .. } = &self.scan.source;
        let (reader, mut entries) = (Reader::new(group, journal), Vec::with_capacity(seqs.len()));
        reader.look_up(&seqs, |_, stored| {
            entries.push(stored.to_proto());
            Ok(())
        })?;
        if self.follows_holds {
            entries.iter_mut().try_for_each(|stored| reader.add_fate(stored, dates.shown))?;
        }
        Ok(entries)
    }
}
