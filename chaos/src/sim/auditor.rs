//! A client that reads balances from any node during the faults, linearizable or local, and compares them with the log in the end.
//!
//! Invariants: a page of balances is the sum of the entries up to its `as_of_seq`, whichever node returned it; a linearizable one
//! is not older than one that was read before; in a journal of class `city`, what it calls available is what the naive model
//! finds after those entries. (In one of class `geo`, limits and sessions may be newer than the page.)

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tercet_proto::canonical::{BodyView, CreationRecord, EntryView};
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{self, Consistency};
use tercet_testbed::oracle::Oracle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::client::SimLedger;
use crate::checker::balances::Books;
use crate::history::{BalanceRow, FinalLog, Takeover};

/// Its longest pause.
const PAUSE_MAX_MS: u64 = 600;

/// The client; see the module. Dropping it ends it.
pub(super) struct Auditor {
    pages: Arc<Mutex<Vec<Page>>>,
    _asking: JoinSet<()>,
}

/// A page of balances that the client got.
struct Page {
    /// When it was requested, in nanoseconds since the client began.
    asked_ns: u64,
    via: String,
    consistency: Consistency,
    shown: v1::GetBalancesResponse,
}

impl Auditor {
    /// Starts the client.
    pub(super) fn start(ledger: SimLedger, journal: &'static str, seed: u64, begun: Instant) -> Self {
        let pages = Arc::new(Mutex::new(Vec::new()));
        let mut asking = JoinSet::new();
        let random = SmallRng::seed_from_u64(seed ^ 0x0061_7564);
        asking.spawn(ask((ledger, journal), random, pages.clone(), begun));
        Self { pages, _asking: asking }
    }

    /// Compares the pages with the replicas' final log, perhaps after a takeover.
    ///
    /// # Errors
    /// The first page that cannot be right.
    pub(super) fn judge(&self, log: &FinalLog, takeover: Option<Takeover>) -> Result<(), String> {
        let mut pages = self.pages.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Takeover { t, seq }) = takeover {
            // Pages with entries that only the lost city had do not count.
            pages.retain(|page| page.asked_ns > t || page.shown.as_of_seq <= seq);
        }
        let linearizable = || pages.iter().filter(|page| page.consistency == Consistency::Linearizable);
        for (before, page) in linearizable().zip(linearizable().skip(1)) {
            if page.shown.as_of_seq < before.shown.as_of_seq {
                return Err(page.wrong(&format!("entry {} was shown before", before.shown.as_of_seq)));
            }
        }
        pages.sort_by_key(|page| page.shown.as_of_seq);
        let (mut books, mut entries) = (Books::default(), log.entries.iter().peekable());
        let record = CreationRecord::parse(&log.creation_record.0).map_err(|error| error.to_string())?;
        let is_city = record.settings.class == v1::DurabilityClass::City;
        let mut oracle = is_city.then(|| Oracle::new(record.settings));
        let mut was_final = false;
        for page in pages.iter() {
            while let Some(entry) = entries.next_if(|entry| entry.seq <= page.shown.as_of_seq) {
                let (view, _) = EntryView::parse(&entry.client_part.0).map_err(|error| error.to_string())?;
                books.enter(entry, &view);
                let Some(oracle) = &mut oracle else { continue };
                // Consecutive FINAL entries pass for one request here. The checker knows the requests, and judges them.
                let is_final = matches!(view.extras().body, Some(BodyView::Settlement(body)) if body.stage == Stage::Final);
                if !(std::mem::replace(&mut was_final, is_final) && is_final) {
                    let _judged = oracle.end_request();
                }
                // A booked payment may have come with net limits, which only the checker knows, too.
                if entry.refused.is_empty() {
                    oracle.begin_net();
                }
                oracle.take(entry.seq, &view.to_proto(), entry.seq.saturating_sub(1), |_| true);
                let _judged = oracle.end_net();
            }
            if let Some(difference) = books.differences(&page.rows()).first() {
                return Err(page.wrong(difference));
            }
            let Some(oracle) = &mut oracle else { continue };
            let _judged = oracle.end_request();
            for row in &page.shown.balances {
                let place = (row.account.clone(), row.currency.clone());
                let available = [oracle.available(&place), oracle.available_to_hold(&place)];
                if available != [&row.available, &row.available_to_hold].map(|stated| stated.parse().ok()) {
                    return Err(
                        page.wrong(&format!("stated {row:?}, and {available:?} is available by the rules"))
                    );
                }
            }
        }
        Ok(())
    }
}

impl Page {
    fn rows(&self) -> Vec<BalanceRow> {
        let row = |row: &v1::Balance| BalanceRow {
            account: row.account.clone(),
            currency: row.currency.clone(),
            debits: row.debits.clone(),
            credits: row.credits.clone(),
            balance: row.balance.clone(),
        };
        self.shown.balances.iter().map(row).collect()
    }

    fn wrong(&self, why: &str) -> String {
        let Self { via, consistency, shown, .. } = self;
        format!("shown balances: {via}, {consistency:?}, as of entry {}: {why}", shown.as_of_seq)
    }
}

async fn ask(
    (ledger, journal): (SimLedger, &str),
    mut random: SmallRng,
    pages: Arc<Mutex<Vec<Page>>>,
    begun: Instant,
) {
    loop {
        sleep(Duration::from_millis(random.random_range(0..PAUSE_MAX_MS))).await;
        let consistency = if random.random() { Consistency::Linearizable } else { Consistency::Local };
        let asked_ns = u64::try_from(begun.elapsed().as_nanos()).unwrap_or(u64::MAX);
        if let Some((via, shown)) = ledger.read_balances(journal, consistency).await {
            pages.lock().unwrap_or_else(PoisonError::into_inner).push(Page {
                asked_ns,
                via,
                consistency,
                shown,
            });
        }
    }
}
