//! Checks a journal's balances and time-outs against what the callers were told.
//!
//! Invariant: a hold's deadline is computed here, from the recorded times and the amendments, and never taken from a node.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::TryStreamExt;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{self, StoredEntry};

use super::journal::{Journal, postings};

const POLL: Duration = Duration::from_millis(200);
/// How long holds may stay open after their deadline before the run fails. Far above the target, so that a miss is still measured.
const PATIENCE: Duration = Duration::from_secs(180);

/// Waits until no account has anything on hold. The last hold times out within `due_in`.
pub(super) async fn until_holds_end(journal: &Journal, due_in: Duration) -> Result<()> {
    let deadline = Instant::now() + due_in + PATIENCE;
    let is_free = |balance: &v1::Balance| ["", "0"].contains(&balance.held_debits.as_str());
    while !journal.client(0).balances(journal.name, None).await?.iter().all(is_free) {
        ensure!(Instant::now() < deadline, "holds are still open {PATIENCE:?} after their time-out");
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// An error unless the balances are those of exactly these payments.
pub(super) async fn balances(journal: &Journal, paid: impl Iterator<Item = usize>) -> Result<()> {
    compare_balances(journal.client(0).balances(journal.name, None).await?, paid)
}

fn compare_balances(found: Vec<v1::Balance>, paid: impl Iterator<Item = usize>) -> Result<()> {
    let mut expected = BTreeMap::<String, [i128; 2]>::new();
    for posting in paid.flat_map(postings) {
        let side = usize::from(posting.side() == Side::Credit);
        expected.entry(posting.account).or_default()[side] += i128::from(posting.amount);
    }
    for v1::Balance { account, debits, credits, .. } in found {
        let sums: [i128; 2] = [debits.parse()?, credits.parse()?];
        let due = expected.remove(&account).unwrap_or_default();
        ensure!(
            sums == due,
            "{account} has the debits and credits {sums:?}, but its payments add up to {due:?}"
        );
    }
    ensure!(expected.is_empty(), "{} accounts with payments have no balance", expected.len());
    Ok(())
}

/// The holds of a journal, as its entries show them. Times are the leader's, in microseconds.
#[derive(Debug, Default)]
pub(super) struct Holds {
    timeout_us: i64,
    /// The deadline of each open hold, by key.
    open: HashMap<String, i64>,
    /// The deadline of each hold that has timed out, and the time of its VOID.
    timed_out: Vec<(i64, i64)>,
}

impl Holds {
    /// Reads the whole journal. An error unless exactly `unposted` holds have timed out, none of them early, and all others are posted.
    pub(super) async fn check(journal: &Journal, unposted: usize) -> Result<Self> {
        let mut holds = Self::default();
        let request = v1::ReadRequest { journal: journal.name.to_owned(), ..Default::default() };
        let mut chunks = journal.client(0).read_chunks(request);
        while let Some(chunk) = chunks.try_next().await.context("reading the journal")? {
            chunk.into_iter().try_for_each(|stored| holds.take(stored))?;
        }
        holds.ensure_ended(unposted)?;
        Ok(holds)
    }

    fn take(&mut self, stored: StoredEntry) -> Result<()> {
        let (entry, at_us) = (stored.entry.context("a stored entry is empty")?, stored.recorded_at_us);
        ensure!(stored.refused.is_none(), "{} is recorded as refused", entry.key);
        match (entry.kind(), entry.body, entry.link) {
            (_, Some(Body::Amendment(rules)), _) => {
                self.timeout_us = rules
                    .hold_timeout_seconds
                    .map_or(self.timeout_us, |seconds| i64::from(seconds) * 1_000_000);
            }
            (Kind::Hold, ..) => drop(self.open.insert(entry.key, at_us + self.timeout_us)),
            (kind, _, Some(link)) => {
                let due_us = self
                    .open
                    .remove(&link.key)
                    .with_context(|| format!("the hold {} has ended twice", link.key))?;
                if kind == Kind::Void {
                    ensure!(at_us >= due_us, "the hold {} timed out {} us early", link.key, due_us - at_us);
                    self.timed_out.push((due_us, at_us));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn ensure_ended(&self, unposted: usize) -> Result<()> {
        let (open, timed_out) = (self.open.len(), self.timed_out.len());
        ensure!(
            (open, timed_out) == (0, unposted),
            "{unposted} holds were not posted, but {timed_out} timed out and {open} are open"
        );
        Ok(())
    }

    /// The longest time from a deadline to its VOID, in seconds.
    pub(super) fn longest_delay(&self) -> f64 {
        self.timed_out.iter().map(|(due_us, at_us)| at_us - due_us).max().unwrap_or(0) as f64 / 1e6
    }

    /// The time from the first deadline to the last, in seconds.
    pub(super) fn spread(&self) -> f64 {
        let deadlines = || self.timed_out.iter().map(|(due_us, _)| due_us);
        deadlines().max().zip(deadlines().min()).map_or(0, |(last, first)| last - first) as f64 / 1e6
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clearing::entry;

    #[test]
    fn a_hold_must_end_once_and_not_early() {
        let check = |ends: &[(Kind, i64)], unposted| {
            let mut holds = Holds { timeout_us: 100, ..Holds::default() };
            for &(kind, recorded_at_us) in [(Kind::Hold, 5)].iter().chain(ends) {
                let link = Some(Box::new(v1::Link { key: "h".into(), ..Default::default() }));
                let entry = Some(v1::Entry { link, ..entry("h".into(), kind) });
                holds.take(StoredEntry { entry, recorded_at_us, ..Default::default() })?;
            }
            holds.ensure_ended(unposted)
        };
        check(&[(Kind::Void, 105)], 1).unwrap();
        check(&[(Kind::Post, 6)], 0).unwrap();
        for (ends, unposted, error) in [
            (&[(Kind::Void, 104)][..], 1, "1 us early"),
            (&[(Kind::Post, 6), (Kind::Void, 105)], 1, "twice"),
            (&[(Kind::Void, 105)], 0, "1 timed out"),
            (&[], 0, "1 are open"),
        ] {
            assert!(check(ends, unposted).unwrap_err().to_string().contains(error), "{error}");
        }
    }

    #[test]
    fn a_lost_or_an_extra_payment_is_noticed() {
        let balance = |account: &str, debits: &str, credits: &str| v1::Balance {
            account: account.into(),
            debits: debits.into(),
            credits: credits.into(),
            ..Default::default()
        };
        let of_first = vec![balance("BANK00000", "100", "0"), balance("BANK00001", "0", "100")];
        assert_eq!(
            [0, 1, 2].map(|paid| compare_balances(of_first.clone(), 0..paid).is_ok()),
            [false, true, false]
        );
    }
}
