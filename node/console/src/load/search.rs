//! Looks for a text in the journals, and reads an entry with the entries that it is linked with.
//!
//! Invariant: a search knows where it has looked, and where it could not.

use std::collections::{BTreeMap, BTreeSet};

use tercet_proto::limits::{DEFAULT_FIND_DATES, MAX_ACCOUNT_BYTES, MAX_JOURNAL_PAGE, MAX_KEY_BYTES};
use tercet_proto::reason::Reason;
use tercet_proto::text::is_hidden;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::link::Relation;
use tokio::time::{Instant, timeout_at};

use super::holds::{self, Deadline};
use crate::reader::{Problem, Reader, head, is_systems, together, unless};

/// Of the entries that a search or a trail shows.
const HITS: usize = 50;
const JOURNAL_PAGES: usize = 5;
/// In more journals than this, accounts are not looked for.
const FEW_JOURNALS: usize = 50;
/// A reversal of a posted hold is two links from the hold.
const LINKS: usize = 2;

/// An entry with what belongs to it.
#[derive(Debug, Clone)]
pub(crate) struct Voucher {
    pub(crate) journal: v1::Journal,
    pub(crate) stored: v1::StoredEntry,
    /// Only of an open hold.
    pub(crate) deadline: Option<Deadline>,
    /// By seq: the entry, those that it links to, and those that link to any of them.
    pub(crate) trail: Vec<v1::StoredEntry>,
    /// Where links were looked for, or why they were not. None: that is still to be done.
    pub(crate) searched: Option<Result<Searched, Problem>>,
}

/// What reversals and returns have undone of a payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Undoing {
    pub(crate) is_whole: bool,
    /// None: there are both, or they were not all found.
    pub(crate) relation: Option<Relation>,
}

/// What a look-up of references has covered.
#[derive(Debug, Clone, Default)]
pub(crate) struct Searched {
    pub(crate) period: v1::Period,
    /// False: there are more entries than were kept.
    pub(crate) is_whole: bool,
}

/// What a search has found in one journal.
#[derive(Debug, Clone, Default)]
pub(crate) struct Found {
    pub(crate) journal: v1::Journal,
    pub(crate) entries: Vec<v1::StoredEntry>,
    pub(crate) is_account: bool,
    /// Only if references were looked up.
    pub(crate) searched: Option<Searched>,
    pub(crate) problem: Option<Problem>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Search {
    /// Every journal that was searched.
    pub(crate) journals: Vec<Found>,
    /// Whether there are more journals, or more entries, than these.
    pub(crate) is_cut: bool,
    pub(crate) with_accounts: bool,
    /// Of the entry that is meant, if all that were found lie in one journal.
    pub(crate) voucher: Option<Voucher>,
}

impl Voucher {
    /// The entry's references. Those that a POST or VOID lacks are taken from its hold.
    pub(crate) fn references(&self) -> v1::References {
        let mut own =
            self.stored.entry.as_ref().and_then(|entry| entry.references.clone()).unwrap_or_default();
        let is_its_hold =
            |one: &&v1::Entry| one.kind() == Kind::Hold && link_of(&self.stored) == Some(one.key.as_str());
        if let Some(hold) = self.trail.iter().flat_map(|one| &one.entry).find(is_its_hold) {
            own.fill_from(hold.references.clone().unwrap_or_default());
        }
        own
    }

    /// What is undone of the entry, or of what the POSTs of a hold have paid. None: nothing, as far as is known.
    pub(crate) fn undoing(&self) -> Option<Undoing> {
        let is_hold = is_booked_as(&self.stored, Kind::Hold);
        let paid: Vec<&v1::StoredEntry> = match is_hold {
            true => linking(&self.trail, &self.stored, Kind::Post).collect(),
            false => vec![&self.stored],
        };
        paid.iter().find(|one| one.undone.is_some())?;
        let has_all = matches!(&self.searched, Some(Ok(searched)) if searched.is_whole);
        let are_undone =
            paid.iter().all(|one| one.undone.as_ref().is_some_and(|undone| undone.left.is_empty()));
        let reversals = paid.iter().flat_map(|one| linking(&self.trail, one, Kind::Reversal));
        let mut relations = reversals.filter_map(|one| Some(one.entry.as_ref()?.link.as_ref()?.relation()));
        Some(Undoing {
            is_whole: are_undone && (!is_hold || has_all && self.deadline.is_none()),
            relation: relations.next().filter(|first| has_all && relations.all(|other| other == *first)),
        })
    }

    pub(super) fn is_pending(&self) -> bool {
        self.searched.as_ref().is_none_or(|searched| searched.as_ref().is_err_and(Problem::may_pass))
    }
}

impl Search {
    pub(super) fn is_pending(&self) -> bool {
        self.is_unfinished() || self.voucher.as_ref().is_some_and(Voucher::is_pending)
    }

    /// Whether it is worth searching again at once. Many journals are searched again only for a day file that is being built.
    pub(super) fn is_unfinished(&self) -> bool {
        let is_small = self.journals.len() <= FEW_JOURNALS;
        let mut problems = self.journals.iter().filter_map(|found| found.problem.as_ref());
        problems.any(|why| why.is(Reason::DayNotReady) || is_small && why.may_pass())
    }

    /// The entry with this key, or else the first, if all that were found lie in one journal.
    pub(super) fn meant(&self, text: &str) -> Option<(v1::Journal, u64)> {
        let mut with_hits = self.journals.iter().filter(|found| !found.entries.is_empty());
        let only = with_hits.next().filter(|_| with_hits.next().is_none())?;
        let meant = only.entries.iter().find(|one| key_of(one) == text).or(only.entries.first())?;
        Some((only.journal.clone(), meant.seq))
    }
}

/// The seq that `#17` names. A Chinese input method may type the sign in full width.
pub(crate) fn seq_in(text: &str) -> Option<u64> {
    text.strip_prefix(['#', '＃'])?.trim_start().replace(',', "").parse().ok().filter(|seq| *seq > 0)
}

fn key_of(stored: &v1::StoredEntry) -> &str {
    stored.entry.as_ref().map_or("", |entry| &entry.key)
}

fn link_of(stored: &v1::StoredEntry) -> Option<&str> {
    Some(&stored.entry.as_ref()?.link.as_ref()?.key)
}

fn is_booked_as(stored: &v1::StoredEntry, kind: Kind) -> bool {
    stored.refused.is_none() && stored.entry.as_ref().is_some_and(|entry| entry.kind() == kind)
}

/// The booked entries of a kind that link to `target`.
fn linking<'a>(
    entries: &'a [v1::StoredEntry],
    target: &'a v1::StoredEntry,
    kind: Kind,
) -> impl Iterator<Item = &'a v1::StoredEntry> {
    entries.iter().filter(move |one| is_booked_as(one, kind) && link_of(one) == Some(key_of(target)))
}

/// Reads the reversed POSTs again, because a search does not tell how much of them is undone.
async fn add_undone(reader: &Reader, journal: &str, found: &mut [v1::StoredEntry]) -> Result<(), Problem> {
    for at in 0..found.len() {
        if is_booked_as(&found[at], Kind::Post) && linking(found, &found[at], Kind::Reversal).next().is_some()
        {
            found[at] = reader.entry(journal, By::Seq(found[at].seq)).await?;
        }
    }
    Ok(())
}

/// Asks for the node's own copy first, which costs no round among the voters: that will do if it reaches the journal's head.
async fn find(
    reader: &Reader,
    journal: &v1::Journal,
    references: Vec<String>,
    from: &str,
) -> Result<(Vec<v1::StoredEntry>, Searched), Problem> {
    let mut request = v1::FindEntriesRequest {
        journal: journal.name.clone(),
        references,
        from_date: from.into(),
        to_date: String::new(),
        consistency: v1::Consistency::Local.into(),
        follow_holds: true,
        ..Default::default()
    };
    loop {
        let read = match reader.client.find_beginning(&request, HITS).await.map_err(Problem::from) {
            Err(problem) if request.follow_holds && problem.is(Reason::RequestTooLarge) => {
                request.follow_holds = false;
                continue;
            }
            read => read?,
        };
        let period = read.messages.first().and_then(|first| first.period.clone()).unwrap_or_default();
        if period.as_of_seq >= head(journal) || request.consistency == reader.consistency() {
            let entries = read.messages.into_iter().flat_map(|message| message.entries).take(HITS).collect();
            return Ok((entries, Searched { period, is_whole: read.is_whole }));
        }
        request.consistency = reader.consistency();
    }
}

/// The entries that link to one of `keys`, and the reversals of the POSTs among them.
async fn linking_to(
    reader: &Reader,
    journal: &v1::Journal,
    mut keys: BTreeSet<String>,
    from: &str,
) -> Result<(Vec<v1::StoredEntry>, Searched), Problem> {
    let is_post = |one: &v1::StoredEntry| one.entry.iter().any(|entry| entry.kind() == Kind::Post);
    loop {
        let (mut found, searched) = find(reader, journal, keys.iter().cloned().collect(), from).await?;
        found.retain(|one| link_of(one).is_some_and(|key| keys.contains(key)));
        let before = keys.len();
        keys.extend(found.iter().filter(|one| is_post(one)).map(|one| key_of(one).to_owned()));
        if keys.len() == before || !searched.is_whole {
            add_undone(reader, &journal.name, &mut found).await?;
            return Ok((found, searched));
        }
    }
}

/// An entry, and its trail unless that takes beyond `until`.
pub(super) async fn voucher(
    reader: &Reader,
    journal: v1::Journal,
    seq: u64,
    until: Option<Instant>,
) -> Result<Voucher, Problem> {
    let stored = reader.entry(&journal.name, By::Seq(seq)).await?;
    let deadline = holds::deadline(reader, &journal, &stored).await;
    let (mut trail, mut first) = (BTreeMap::from([(seq, stored.clone())]), stored.clone());
    for _ in 0..LINKS {
        let Some(key) = link_of(&first).map(str::to_owned) else { break };
        let target = unless(Reason::EntryNotFound, reader.entry(&journal.name, By::Key(key)).await)?;
        let Some(target) = target else { break };
        trail.insert(target.seq, target.clone());
        first = target;
    }
    let keys: BTreeSet<String> = trail.values().map(|one| key_of(one).to_owned()).collect();
    let finding = Box::pin(linking_to(reader, &journal, keys, &first.accounting_date));
    let found = match until {
        Some(until) => timeout_at(until, finding).await.ok(),
        None => Some(finding.await),
    };
    let searched = found.map(|found| {
        let (linked, searched) = found?;
        trail.extend(linked.into_iter().map(|one| (one.seq, one)));
        Ok(searched)
    });
    Ok(Voucher { journal, stored, deadline, trail: trail.into_values().collect(), searched })
}

/// Searches one journal, or all but the system's.
pub(super) async fn search(
    reader: &Reader,
    text: &str,
    journal: &str,
    from: &str,
) -> Result<Search, Problem> {
    if text.is_empty() {
        return Ok(Search::default());
    }
    let (mut journals, mut page) = (Vec::new(), String::new());
    if journal.is_empty() {
        for _ in 0..JOURNAL_PAGES {
            let listed = reader.journals(&page, MAX_JOURNAL_PAGE).await?;
            journals.extend(listed.journals.into_iter().filter(|one| !is_systems(one)));
            page = listed.next_page_token;
            if page.is_empty() {
                break;
            }
        }
    } else {
        journals.push(reader.journal(journal).await?);
    }
    let are_few = journals.len() <= FEW_JOURNALS;
    let with_accounts = are_few && seq_in(text).is_none();
    let mut calls = Vec::new();
    for journal in journals {
        calls.push(async move {
            let mut found = Found { journal, ..Found::default() };
            found.problem = Box::pin(search_in(reader, text, from, are_few, &mut found)).await.err();
            found
        });
    }
    let mut search =
        Search { journals: together(calls).await, is_cut: !page.is_empty(), with_accounts, voucher: None };
    search.journals.sort_by(|one, other| one.journal.name.cmp(&other.journal.name));
    let mut room = HITS;
    for found in &mut search.journals {
        search.is_cut |=
            found.entries.len() > room || found.searched.as_ref().is_some_and(|searched| !searched.is_whole);
        found.entries.truncate(room);
        room -= found.entries.len();
    }
    Ok(search)
}

/// Keeps what it has found before a call fails.
async fn search_in(
    reader: &Reader,
    text: &str,
    from: &str,
    are_few: bool,
    found: &mut Found,
) -> Result<(), Problem> {
    let (name, head) = (found.journal.name.clone(), head(&found.journal));
    if head == 0 {
        return Ok(());
    }
    if let Some(seq) = seq_in(text).filter(|seq| *seq <= head) {
        found.entries.push(reader.entry(&name, By::Seq(seq)).await?);
        // A key may look like a seq, but that is too rare to ask each of many journals twice.
        if !are_few {
            return Ok(());
        }
    }
    if are_few && seq_in(text).is_none() && text.len() <= MAX_ACCOUNT_BYTES && !text.chars().any(is_hidden) {
        found.is_account =
            reader.balances(&name, text, "", 1).await.is_ok_and(|page| !page.balances.is_empty());
    }
    let answer = match seq_in(text) {
        Some(_) => Ok(None),
        None => {
            unless(Reason::ReferenceInvalid, find(reader, &found.journal, vec![text.to_owned()], from).await)
        }
    };
    let failure = answer.as_ref().err().cloned();
    if let Ok(Some((entries, searched))) = answer {
        (found.entries, found.searched) = (entries, Some(searched));
    }
    // That has found a key only in the dates that it has searched.
    let is_all = |searched: &Searched| {
        searched.is_whole && from.is_empty() && searched.period.dates.len() < DEFAULT_FIND_DATES
    };
    if !found.searched.as_ref().is_some_and(is_all)
        && text.len() <= MAX_KEY_BYTES
        && !text.chars().any(char::is_control)
    {
        let keyed = unless(Reason::EntryNotFound, reader.entry(&name, By::Key(text.into())).await)?;
        found.entries.retain(|one| key_of(one) != text);
        found.entries.splice(0..0, keyed);
    }
    failure.map_or(Ok(()), Err)
}
