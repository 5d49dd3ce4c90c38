//! Opens a restored data directory as a node would, and recomputes every journal from its entries, as `tercet verify` does.
//!
//! Invariants: entries come from the directory's log and index, and nothing from the process that has built it; only records that the plan
//! calls lost are passed.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_datadir::identity::key;
use tercet_datadir::keys::SledKeys;
use tercet_ledger::ledger::{BalanceRow, CommandView, Journal, Ledger, ProposalView, entries_of};
use tercet_proto::v1;
use tercet_recovery::restore::plan::Plan;
use tercet_storage::ClosedLog;
use tercet_storage::cipher::{self, WrappingKeys};
use tercet_storage::folder::DirFolder;
use tercet_storage::index::{Index, TableOptions};

use super::fork::Link;
use crate::common::exit::{Exit, Failure};
use crate::common::output::hex;
use crate::common::replicas::chain::{Recomputed, key_of};

const PAGE_ROWS: usize = 4_096;

type Fault = Box<dyn Error>;

/// A directory that was verified.
#[derive(Default)]
pub(super) struct Restored {
    pub(super) ledgers: Vec<Ledger>,
    /// The entries that lie in holes, by journal. The balances of those journals cannot be recomputed.
    pub(super) gaps: BTreeMap<String, Vec<RangeInclusive<u64>>>,
}

/// The end of a journal's last proposal that ends at or before `seq`. The index has its chain hash even if its records are lost.
pub(super) fn link_before(ledger: &Ledger, journal: &Journal, seq: u64) -> Result<Link, Failure> {
    let next = ledger.locate(journal.name(), seq.saturating_add(1));
    Ok(match next.map_err(|error| Failure::failed(format!("the restored directory: {error}")))? {
        Some(mark) => Link { seq: mark.first_seq - 1, chain_hash: mark.chain_before },
        None => Link { seq: journal.head().seq, chain_hash: journal.head().chain_hash },
    })
}

/// Checks that the directory's entries give its balances, and the plan's chain hashes. It blocks.
///
/// # Errors
/// Exit code 5, with the first difference.
pub(super) fn verify(dir: &Path, keys: &WrappingKeys, plan: &Plan) -> Result<Restored, Failure> {
    verify_groups(dir, keys, plan)
        .map_err(|fault| Failure::new(Exit::Verification, format!("the restored directory: {fault}")))
}

fn verify_groups(dir: &Path, keys: &WrappingKeys, plan: &Plan) -> Result<Restored, Fault> {
    let key = key::unlock(dir, keys)?;
    let folder = cipher::folder(DirFolder::new(dir), key.as_ref());
    // The archive logs each hole as an error. The drill reports holes itself, and standard error may have to be JSON.
    let open = || ClosedLog::read_dir_keyed(&dir.join("log"), key.as_ref(), folder.clone());
    let log = tracing::dispatcher::with_default(&tracing::Dispatch::none(), open)?.ok_or("it has no log")?;
    let index = Arc::new(Index::open_keyed(&dir.join("index"), key.as_ref())?);
    index.attach(folder, TableOptions::default());
    let mut restored = Restored::default();
    for cut in &plan.groups {
        let ledger = Ledger::restore(cut.group, Arc::new(SledKeys(index.clone())))?;
        let start = plan.checkpoints.iter().find(|start| start.group == cut.group);
        let lost = start.map_or(&[][..], |start| &start.lost_records);
        let recomputed = recompute(&log, &ledger, cut.last_index, lost)?;
        for planned in plan.journals.iter().filter(|one| one.group == cut.group && one.last_seq.is_some()) {
            let name = planned.name.as_str();
            let (journal, own) = ledger
                .journal(name)
                .zip(recomputed.get(name))
                .ok_or_else(|| format!("it lacks journal {name}"))?;
            let (seq, hash) = (own.seq(), hex(own.chain_hash()));
            if (planned.last_seq, planned.chain_hash.as_ref()) != (Some(seq), Some(&hash))
                || journal.head().chain_hash != *own.chain_hash()
            {
                return Err(format!("journal {name}: its entries end with seq {seq} and chain hash {hash}, which is not its head").into());
            }
            if own.gaps().is_empty() {
                compare_balances(journal, own, cut.last_index)
                    .map_err(|fault| format!("journal {name}: {fault}"))?;
            } else {
                restored.gaps.insert(planned.name.clone(), own.gaps().to_vec());
            }
        }
        restored.ledgers.push(ledger);
    }
    Ok(restored)
}

/// Passes a journal's entries in a hole that ends with the record `last`. The index has the chain hashes on both sides of it.
fn pass_hole(ledger: &Ledger, name: &str, journal: &mut Recomputed, last: u64) -> Result<(), Fault> {
    let Some(behind) = ledger.head_at(name, last)?.filter(|head| head.seq > journal.seq()) else {
        return Ok(());
    };
    if ledger.locate(name, journal.seq() + 1)?.is_none_or(|mark| mark.chain_before != *journal.chain_hash()) {
        return Err(format!(
            "journal {name}: its entries up to seq {} do not give the checkpoint's chain hash",
            journal.seq()
        )
        .into());
    }
    journal.skip_to(behind.seq, Some(behind.chain_hash));
    Ok(())
}

/// Reads a group's log once, from index 0 through `last`, except for the `lost` ranges.
fn recompute<'l>(
    log: &ClosedLog,
    ledger: &'l Ledger,
    last: u64,
    lost: &[[u64; 2]],
) -> Result<BTreeMap<&'l str, Recomputed>, Fault> {
    let (group, mut journals) = (ledger.group(), BTreeMap::new());
    for journal in ledger.journals(None) {
        journals
            .insert(&**journal.name(), Recomputed::from_creation(&journal.to_proto(journal.head(), last))?);
    }
    for index in 0..=last {
        if let Some([_, end]) = lost.iter().find(|[first, end]| (*first..=*end).contains(&index)) {
            if index == *end {
                journals
                    .iter_mut()
                    .try_for_each(|(name, journal)| pass_hole(ledger, name, journal, index))?;
            }
            continue;
        }
        let record =
            log.read(group, index)?.ok_or_else(|| format!("it lacks record {index} of group {group}"))?;
        if record.tag != TAG_PROPOSAL {
            continue;
        }
        let mut names = BTreeSet::new();
        for command in ProposalView::parse(&record.payload)?.commands() {
            if let CommandView::Append(append) = command? {
                names.insert(append.journal());
            }
        }
        for name in names {
            let Some(journal) = journals.get_mut(name) else { continue };
            let Some(mark) = ledger.locate(name, journal.seq() + 1)?.filter(|mark| mark.log_index == index)
            else {
                continue;
            };
            for stored in entries_of(&mark, &record.payload, name)? {
                journal.push(&stored?.to_proto()).map_err(|fault| format!("journal {name}: {fault}"))?;
            }
        }
    }
    Ok(journals)
}

fn compare_balances(journal: &Journal, recomputed: &Recomputed, shown: u64) -> Result<(), Fault> {
    let stated = |row: BalanceRow| v1::Balance {
        debits: row.totals.debits.to_string(),
        credits: row.totals.credits.to_string(),
        balance: row.totals.balance().to_string(),
        account: row.account,
        currency: row.currency,
        ..v1::Balance::default()
    };
    let mut after: Option<(String, String)> = None;
    loop {
        let from = after.as_ref().map(|(account, currency)| (account.as_str(), currency.as_str()));
        let page: Vec<v1::Balance> =
            journal.balances(None, from, PAGE_ROWS, shown).into_iter().map(stated).collect();
        recomputed.compare_balances(&page, after.as_ref(), page.is_empty())?;
        let Some(last) = page.last() else { return Ok(()) };
        after = Some(key_of(last));
    }
}
