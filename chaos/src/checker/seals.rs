//! Every seal of F has the hash of its date, and that of the date before. Both are computed anew from all of F, without a day file.
//!
//! A date's entries are those of its sessions; in a journal without sessions, those after one cut-off through the next.

use std::collections::BTreeMap;

use tercet_proto::canonical::{
    BodyView, BusinessDate, CreationRecord, DayRecord, DayRow, EntryView, Hash, JournalSettings, merkle,
    sha256,
};
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::{Evidence, Findings};
use crate::history::{FinalEntry, Hash32};

/// An entry of F with the date to which it belongs.
struct Dated<'a> {
    entry: &'a FinalEntry,
    view: &'a EntryView<'a>,
    date: BusinessDate,
}

/// F by dates.
#[derive(Default)]
struct Dates<'a> {
    entries: Vec<Dated<'a>>,
    /// The date of each session, and whether it is the late one. Session 1 is the first.
    sessions: Vec<(BusinessDate, bool)>,
    /// The seq of each date's cut-off, and that of the entry that froze it.
    cutoffs: BTreeMap<BusinessDate, u64>,
    frozen: BTreeMap<BusinessDate, u64>,
    /// The participants of POSITION accounts.
    participants: BTreeMap<&'a str, &'a str>,
}

pub(super) fn check(evidence: &Evidence<'_>, findings: &mut Findings) {
    let booked = evidence.log.iter().filter(|logged| logged.entry.refused.is_empty());
    let seals = booked.filter_map(|logged| match logged.view.as_ref().ok()?.extras().body {
        Some(BodyView::DaySeal(seal)) => Some((logged.entry.seq, seal)),
        _ => None,
    });
    let seals: Vec<_> = seals.collect();
    // `chain` reports a record that cannot be read.
    let Some(creation) = evidence.finals.first().filter(|_| !seals.is_empty()) else { return };
    let Ok(record) = CreationRecord::parse(&creation.creation_record.0) else { return };
    let days = Dates::of(evidence, &record.settings).records(sha256(&creation.creation_record.0));
    for (seq, seal) in seals {
        let Some(day) = days.iter().find(|day| day.date == seal.date && day.frozen_seq < seq) else {
            findings.add(format!("seq {seq} seals {}, which is no frozen date", seal.date));
            continue;
        };
        if (seal.day_hash, seal.previous_day_hash) != (day.hash(), day.previous_day_hash) {
            let [sealed, previous] = [seal.day_hash, seal.previous_day_hash].map(Hash32);
            let computed = Hash32(day.hash());
            findings
                .add(format!("seq {seq} seals {sealed} after {previous}; computed {computed} from {day:?}"));
        }
    }
}

impl<'a> Dates<'a> {
    fn of(evidence: &'a Evidence<'a>, settings: &JournalSettings) -> Self {
        let (mut today, has_sessions) = (settings.business_date, settings.rules.has_sessions);
        let mut dates = Self::default();
        dates.sessions.extend(has_sessions.then_some((today, false)));
        for logged in &evidence.log {
            let (entry, Ok(view)) = (logged.entry, &logged.view) else { continue };
            let session = (entry.session as usize).checked_sub(1).and_then(|at| dates.sessions.get(at));
            let (date, is_late) = session.copied().unwrap_or((today, false));
            dates.entries.push(Dated { entry, view, date });
            match view.extras().body.filter(|_| entry.refused.is_empty()) {
                Some(BodyView::Cutoff { next, .. }) => {
                    dates.cutoffs.insert(today, entry.seq);
                    // It closes the late session of the date before, and may open one of its own.
                    for cut in dates.cutoffs.keys().filter(|cut| **cut < today || !has_sessions) {
                        dates.frozen.entry(*cut).or_insert(entry.seq);
                    }
                    if has_sessions {
                        dates.sessions.extend([(next, false), (today, true)]);
                    }
                    today = next;
                }
                Some(BodyView::Session(_)) if is_late => drop(dates.frozen.insert(date, entry.seq)),
                Some(BodyView::Session(_)) => dates.sessions.push((date, false)),
                Some(BodyView::Account(rule)) if has_sessions && rule.role == Role::Position => {
                    dates.participants.insert(rule.account, rule.participant);
                }
                _ => {}
            }
        }
        dates
    }

    /// The records of all frozen dates, in their order.
    fn records(&self, journal_hash: Hash) -> Vec<DayRecord> {
        let chain_after = |seq: u64| {
            let dated = self.entries.iter().find(|dated| dated.entry.seq == seq);
            dated.map_or(journal_hash, |dated| dated.entry.chain_hash.0)
        };
        let mut records: Vec<DayRecord> = Vec::new();
        for (&date, &frozen_seq) in &self.frozen {
            let own: Vec<&FinalEntry> =
                self.entries.iter().filter(|dated| dated.date == date).map(|dated| dated.entry).collect();
            let leaves: Vec<Hash> = own.iter().map(|entry| merkle::leaf(&entry.entry_hash.0)).collect();
            let booked = own.iter().filter(|entry| entry.refused.is_empty()).count();
            let (rows, before) = (self.row_leaves(date), records.last());
            let cutoff_before = before.map_or(0, |before| before.cutoff_seq);
            let sessions = (1..).zip(&self.sessions).filter(|(_, (of, _))| *of == date);
            let record = DayRecord {
                journal_hash,
                date,
                previous_day_hash: before.map(DayRecord::hash).unwrap_or_default(),
                booked: booked as u64,
                refused: (own.len() - booked) as u64,
                rows: rows.len() as u64,
                entries_root: merkle::root(&leaves),
                balances_root: merkle::root(&rows),
                first_seq: cutoff_before.saturating_add(1),
                cutoff_seq: self.cutoffs.get(&date).copied().unwrap_or(0),
                frozen_seq,
                chain_before: chain_after(cutoff_before),
                chain_after: chain_after(frozen_seq),
                sessions: sessions.map(|(number, _)| number).collect(),
            };
            records.push(record);
        }
        records
    }

    /// The leaves of a date's rows: each account and currency with a balance or a movement.
    fn row_leaves(&self, date: BusinessDate) -> Vec<Hash> {
        let mut rows: BTreeMap<(&str, [u8; 3]), DayRow> = BTreeMap::new();
        let moves = |dated: &&Dated<'_>| dated.entry.refused.is_empty() && dated.view.kind() != Kind::Hold;
        for dated in self.entries.iter().filter(|dated| dated.date <= date).filter(moves) {
            for posting in dated.view.postings() {
                let row = rows.entry((posting.account, posting.currency)).or_default();
                match (dated.date < date, posting.side == Side::Debit) {
                    (true, true) => row.opening -= i128::from(posting.amount),
                    (true, false) => row.opening += i128::from(posting.amount),
                    (false, true) => row.debits += u128::from(posting.amount),
                    (false, false) => row.credits += u128::from(posting.amount),
                }
            }
        }
        let leaf = |((account, currency), sums): ((&str, [u8; 3]), DayRow)| {
            let participant = self.participants.get(account).copied().unwrap_or_default().to_owned();
            let mut bytes = Vec::new();
            DayRow { account: account.to_owned(), currency, participant, ..sums }.encode(&mut bytes);
            merkle::leaf(&bytes)
        };
        rows.into_iter().filter(|(_, sums)| *sums != DayRow::default()).map(leaf).collect()
    }
}
