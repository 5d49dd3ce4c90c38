//! What the journal `_audit` says: who has changed the cluster, and who was refused. Pure, but for its locks.
//!
//! An operation has two entries: its intent stands before it begins, its outcome follows. An intent without an outcome means that nobody knows
//! whether the operation was carried out. Refused calls are counted and told together.
//!
//! | entry | key | payload (JSON) |
//! |---|---|---|
//! | intent | `NODE/INCARNATION/START/N` | `call`, `request` |
//! | outcome | the intent's key, `/end` | `outcome` (`done`, `refused` or `unknown`), `reason`, `why` |
//! | takeover | `NODE/INCARNATION/START/N` | `call`, `request`, `outcome`: nothing can be written before it |
//! | start of a node | the same | `event`, `version` |
//! | new certificate, planned stop | the same | `event`, `serial` |
//! | refused callers | the same | `refused` (`who`, `what`, `count`), `others`, `without_certificate` |
//! | readers, every ten minutes | the same | `reads` (`who`, `journal`, `count`), `others` |
//! | readers of the log: soon after their first call, then every ten minutes | the same | `event`, `log_reads` (`who`, `group`, `count`, `first_index`, `last_index`), `others` |
//! | an approval | `approval/NONCE` | `asked`, `signatures` |
//! | its use | `approval/NONCE/CALL/ATTEMPT`, with `CALL.GROUP` for a call in every group | `operation`: the intent's key |
//!
//! Invariants: an entry holds no payloads of other journals, and no keys; a node numbers its entries from 1 on, so a lost one leaves a gap;
//! whatever strangers do makes at most one entry of bounded size in ten seconds; reading the audit's own records from the log
//! causes no entry, so a cluster with a backup can fall idle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use serde_json::{Value, json};
pub use tercet_ledger::audit::{END, JOURNAL};
use tercet_proto::tls::Who;

/// So many refused callers are told by name.
const NAMED_MAX: usize = 20;
/// So many readers are told by name and journal.
const READERS_MAX: usize = 200;

/// What a node has to tell.
#[derive(Default)]
pub struct Audit {
    /// The numbers of the entries.
    pub numbers: tokio::sync::Mutex<Numbers>,
    refused: Mutex<Counts>,
    reads: Mutex<Counts>,
    log_reads: Mutex<LogReads>,
}

/// Who has called ReadLog.
#[derive(Default)]
struct LogReads {
    /// By caller and group, since they were last told: the calls, and the lowest and highest index in their answers.
    named: BTreeMap<(Who, u32), (u64, Option<Indexes>)>,
    others: u64,
    /// Callers since the node's start.
    known: BTreeSet<Who>,
    has_new_caller: bool,
    /// Whether anything but the audit's own records was read.
    has_news: bool,
}

/// The first and the last index of some records.
type Indexes = (u64, u64);

/// The numbers that a node has given to its entries.
#[derive(Default)]
pub struct Numbers {
    /// That of the last entry that was written.
    pub last: u64,
    /// Whether the next one may have been written, too: nobody knows how that has ended.
    pub is_next_in_doubt: bool,
}

/// How often somebody did something.
#[derive(Default)]
struct Counts {
    named: BTreeMap<(Who, String), u64>,
    others: u64,
}

impl Counts {
    fn add(&mut self, who: &Who, what: &str, named_max: usize) {
        let is_full = self.named.len() >= named_max;
        match self.named.get_mut(&(who.clone(), what.to_owned())) {
            Some(count) => *count += 1,
            None if is_full => self.others += 1,
            None => drop(self.named.insert((who.clone(), what.to_owned()), 1)),
        }
    }

    /// All counts, with `what` under this name. Counting begins anew.
    fn take(counts: &Mutex<Self>, what_is: &str) -> (Vec<Value>, u64) {
        let taken = std::mem::take(&mut *counts.lock().unwrap_or_else(PoisonError::into_inner));
        let told = |((who, what), count): ((Who, String), u64)| json!({ "who": who.to_string(), what_is: what, "count": count });
        (taken.named.into_iter().map(told).collect(), taken.others)
    }
}

impl Audit {
    /// Notes that somebody was refused something.
    pub fn refused(&self, who: &Who, what: &str) {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner).add(who, what, NAMED_MAX);
    }

    /// Notes that somebody has asked for something in a journal.
    pub fn read(&self, who: &Who, journal: &str) {
        self.reads.lock().unwrap_or_else(PoisonError::into_inner).add(who, journal, READERS_MAX);
    }

    /// Tells who has read what since the last time. None: nobody.
    pub fn take_reads(&self) -> Option<Value> {
        let (named, others) = Counts::take(&self.reads, "journal");
        (!named.is_empty()).then(|| json!({ "reads": named, "others": others }))
    }

    /// Notes a call of ReadLog, and the records in its answer. `is_news`: not all of them are the audit's own.
    pub(crate) fn read_log(&self, who: &Who, group: u32, read: Option<Indexes>, is_news: bool) {
        let mut all = self.log_reads.lock().unwrap_or_else(PoisonError::into_inner);
        all.has_news |= is_news;
        if !all.known.contains(who) {
            all.has_new_caller = true;
            if all.known.len() == READERS_MAX {
                all.known.clear();
            }
            all.known.insert(who.clone());
        }
        let key = (who.clone(), group);
        if all.named.len() >= READERS_MAX && !all.named.contains_key(&key) {
            all.others += 1;
            return;
        }
        let (count, indexes) = all.named.entry(key).or_default();
        *count += 1;
        *indexes = indexes.iter().copied().chain(read).reduce(|(a, b), (c, d)| (a.min(c), b.max(d)));
    }

    /// Tells who has read the log since the last time: if there is a new caller, or if it `is_due` and there were news. None: it can wait.
    pub(crate) fn take_log_reads(&self, is_due: bool) -> Option<Value> {
        let mut all = self.log_reads.lock().unwrap_or_else(PoisonError::into_inner);
        if !(all.has_new_caller || is_due && all.has_news) {
            return None;
        }
        let known = std::mem::take(&mut all.known);
        let taken = std::mem::replace(&mut *all, LogReads { known, ..LogReads::default() });
        let named = taken.named.into_iter().map(|((who, group), (count, indexes))| {
            let (first, last) = indexes.unzip();
            json!({ "who": who.to_string(), "group": group, "count": count, "first_index": first, "last_index": last })
        });
        Some(json!({ "event": "ReadLog", "log_reads": named.collect::<Vec<_>>(), "others": taken.others }))
    }

    /// Tells who was refused since the last time. None: nobody.
    pub fn take_refused(&self, without_certificate: u64) -> Option<Value> {
        let (named, others) = Counts::take(&self.refused, "what");
        let is_any = !named.is_empty() || without_certificate > 0;
        is_any.then(
            || json!({ "refused": named, "others": others, "without_certificate": without_certificate }),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refused_calls_makes_one_small_entry() {
        let audit = Audit::default();
        assert_eq!(audit.take_refused(0), None);
        for at in 0..10_000 {
            audit.refused(&Who::Service(format!("gateway-{}", at % 100)), "Append");
        }
        let told = audit.take_refused(7).expect("there were some");
        assert_eq!(told["refused"].as_array().map(Vec::len), Some(NAMED_MAX));
        assert_eq!(told["refused"][0], json!({ "who": "svc/gateway-0", "what": "Append", "count": 100 }));
        assert_eq!((&told["others"], &told["without_certificate"]), (&json!(8_000), &json!(7)));
        assert_eq!(audit.take_refused(0), None, "each is told once");
    }

    #[test]
    fn a_backup_is_told_at_once_and_then_only_if_it_reads_more_than_the_audit() {
        let (audit, who) = (Audit::default(), Who::Service("backup".into()));
        audit.read_log(&who, 0, None, false);
        assert_eq!(audit.take_log_reads(false).expect("a new caller")["log_reads"][0]["who"], "svc/backup");
        audit.read_log(&who, 0, Some((7, 7)), false);
        audit.read_log(&who, 0, None, false);
        assert_eq!(audit.take_log_reads(true), None, "an idle cluster");
        audit.read_log(&who, 0, Some((8, 20)), true);
        assert_eq!(audit.take_log_reads(false), None);
        let expected =
            json!({ "who": "svc/backup", "group": 0, "count": 3, "first_index": 7, "last_index": 20 });
        assert_eq!(audit.take_log_reads(true).expect("news")["log_reads"], json!([expected]));
        assert_eq!(audit.take_log_reads(true), None, "each is told once");
    }

    #[test]
    fn readers_are_told_by_journal() {
        let (audit, who) = (Audit::default(), Who::Human("auditor".into()));
        assert_eq!(audit.take_reads(), None);
        ["j", "k", "j"].iter().for_each(|journal| audit.read(&who, journal));
        let told = audit.take_reads().expect("there were some");
        assert_eq!(told["reads"][0], json!({ "who": "human/auditor", "journal": "j", "count": 2 }));
        assert_eq!(audit.take_reads(), None, "each is told once");
    }
}
