//! The regime of the remote site as recorded in the log, and how much of its budget is spent.
//!
//! Invariants: the state depends only on the applied log, so a new leader knows what its predecessor knew; the seconds of a budget
//! are those that leaders have reported (`DegradedFor`), whatever any wall clock showed; from the regime record on, all entries of
//! class `geo` that are not known to be placed count against the budget, including those that were waiting already; an append that
//! would exceed the budget is refused when it is applied, so the budget is never overdrawn. It leaves the rest to smaller ones. Once
//! no entry fits any more, the budget is exhausted.
//!
//! ```text
//! index value, tag G: version=1 u8, degraded u8, then if degraded
//!   since index u64, elapsed_ms u64, budget, spent cost, what ended it text16 (empty: not ended)
//! waiting u32 count, each: log index u64, cost; reason of the last record text16
//! budget  entries u64, seconds u64, currencies u16 count, each: code 3, amount u128
//! cost    entries u64, currencies u16 count, each: code 3, amount u128
//! ```

use std::collections::{BTreeMap, VecDeque};

use tercet_proto::canonical::{CanonicalError, Reader};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;

use crate::ledger::storage::store::{self, LedgerError, VALUE_VERSION};
use crate::placement::{Budget, Cost};

/// The degraded state: `geo` is acknowledged as `city`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Degraded {
    /// Log index of the regime record.
    pub since_index: u64,
    /// How long it has been in force, according to the leader's last report.
    pub elapsed_ms: u64,
    /// The limit for what may be acknowledged like that.
    pub budget: Budget,
    /// The part of the budget that is spent.
    pub spent: Cost,
    /// Which limit has ended the budget. None while it lasts.
    pub exhausted: Option<String>,
}

impl Degraded {
    /// The limit that would be exceeded if `cost` were spent, too. None if it fits.
    fn exceeded_with(&self, cost: &Cost) -> Option<String> {
        let mut spent = self.spent.clone();
        spent.add(cost);
        self.budget.exceeded_by(&spent, self.elapsed_ms / 1_000)
    }

    /// The limit that leaves no room for any entry. None if there is room for one that moves no money.
    fn end(&self) -> Option<String> {
        self.exceeded_with(&Cost { entries: 1, ..Cost::default() })
    }
}

/// The regime of the remote site; see the module's description.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegimeState {
    degraded: Option<Degraded>,
    /// The cost of the entries of class `geo` above the watermark, by log index.
    waiting: VecDeque<(u64, Cost)>,
    /// The reason in the last record that changed the regime.
    reason: String,
    dirty: bool,
}

impl RegimeState {
    /// Details of the degraded state. None: `geo` waits for every site.
    #[must_use]
    pub const fn degraded(&self) -> Option<&Degraded> {
        self.degraded.as_ref()
    }

    /// The reason in the last record. Empty: there has been none.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// The cost of all entries of class `geo` that the log does not know to be placed.
    #[must_use]
    pub fn waiting(&self) -> Cost {
        self.waiting_above(0)
    }

    /// The same for those above a watermark. The leader's own may be higher than the log's, which rises only with the next proposal.
    #[must_use]
    pub fn waiting_above(&self, geo_watermark: u64) -> Cost {
        let mut sum = Cost::default();
        let above = self.waiting.iter().filter(|(index, _)| *index > geo_watermark);
        above.for_each(|(_, cost)| sum.add(cost));
        sum
    }

    /// The log indexes of the entries of class `geo` that the log does not know to be placed, newest first.
    pub fn waiting_indexes(&self) -> impl Iterator<Item = u64> + '_ {
        self.waiting.iter().rev().map(|(index, _)| *index)
    }

    /// Everything up to `geo_watermark` is placed.
    pub(crate) fn placed(&mut self, geo_watermark: u64) {
        while self.waiting.front().is_some_and(|(index, _)| *index <= geo_watermark) {
            self.waiting.pop_front();
            self.dirty = true;
        }
    }

    /// Counts entries of class `geo` that are about to be appended, or refuses them if the budget does not allow their cost. `charge` adds
    /// that cost to a sum, so that the requests of one proposal need no sums of their own.
    pub(crate) fn admit(&mut self, log_index: u64, charge: impl Fn(&mut Cost)) -> Result<(), Refusal> {
        if let Some(degraded) = &mut self.degraded {
            let mut cost = Cost::default();
            charge(&mut cost);
            if degraded.exhausted.is_none() {
                degraded.exhausted = degraded.end();
                self.dirty = true;
            }
            if let Some(what) = &degraded.exhausted {
                return Err(budget_spent(what));
            }
            if let Some(what) = degraded.exceeded_with(&cost) {
                return Err(budget_too_small(&what));
            }
            degraded.spent.add(&cost);
        }
        self.dirty = true;
        let newest = self.waiting.back().map_or(0, |(index, _)| *index);
        debug_assert!(
            newest <= log_index,
            "entry {log_index} waits for the remote site after entry {newest}"
        );
        match self.waiting.back_mut() {
            Some((index, waiting)) if *index == log_index => charge(waiting),
            _ => charge(&mut self.waiting.push_back_mut((log_index, Cost::default())).1),
        }
        Ok(())
    }

    /// A leader reports how long the record at `since_index` has been in force. The stored time never decreases.
    pub(crate) fn lasted(&mut self, since_index: u64, elapsed_ms: u64) {
        let of_record = self.degraded.as_mut().filter(|degraded| degraded.since_index == since_index);
        if let Some(degraded) = of_record.filter(|degraded| degraded.elapsed_ms < elapsed_ms) {
            degraded.elapsed_ms = elapsed_ms;
            self.dirty = true;
        }
    }

    /// Applies a regime record: from now on `geo` is acknowledged as `city`. False if that is the case already.
    pub(crate) fn degrade(
        &mut self,
        since_index: u64,
        reason: String,
        budget: Budget,
    ) -> Result<bool, Refusal> {
        if self.degraded.is_some() {
            return Ok(false);
        }
        let spent = self.waiting();
        if let Some(what) = budget.exceeded_by(&spent, 0) {
            let message = format!("what waits for the remote site exceeds the budget already: {what}");
            return Err(Refusal::new(Reason::PlacementUnreachable, "budget", message));
        }
        self.degraded = Some(Degraded { since_index, elapsed_ms: 0, budget, spent, exhausted: None });
        self.reason = reason;
        self.dirty = true;
        Ok(true)
    }

    /// Applies a regime record: `geo` waits for every site again. False if that is the case already.
    pub(crate) fn restore(&mut self, reason: String) -> bool {
        if self.degraded.take().is_none() {
            return false;
        }
        self.reason = reason;
        self.dirty = true;
        true
    }

    /// The regime is normal, and nothing waits.
    pub(crate) fn clear(&mut self) {
        *self = Self { dirty: true, ..Self::default() };
    }

    /// The regime's index value if it has changed since the last call.
    pub(crate) fn take_changed(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.dirty).then(|| self.encode())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VALUE_VERSION, u8::from(self.degraded.is_some())];
        if let Some(degraded) = &self.degraded {
            out.extend_from_slice(&degraded.since_index.to_le_bytes());
            out.extend_from_slice(&degraded.elapsed_ms.to_le_bytes());
            put_budget(&mut out, &degraded.budget);
            put_cost(&mut out, &degraded.spent);
            put_text(&mut out, degraded.exhausted.as_deref().unwrap_or_default());
        }
        out.extend_from_slice(&u32::try_from(self.waiting.len()).unwrap_or(u32::MAX).to_le_bytes());
        for (index, cost) in &self.waiting {
            out.extend_from_slice(&index.to_le_bytes());
            put_cost(&mut out, cost);
        }
        put_text(&mut out, &self.reason);
        out
    }

    pub(crate) fn decode(value: &[u8]) -> Result<Self, LedgerError> {
        store::read_versioned(value, "regime", |reader| {
            let degraded = match reader.u8("degraded")? {
                0 => None,
                1 => Some(Degraded {
                    since_index: reader.u64("since")?,
                    elapsed_ms: reader.u64("elapsed")?,
                    budget: read_budget(reader)?,
                    spent: read_cost(reader)?,
                    exhausted: Some(read_text(reader)?).filter(|text| !text.is_empty()),
                }),
                _ => return Err(CanonicalError::Invalid { what: "regime" }),
            };
            let mut waiting = VecDeque::new();
            for _ in 0..reader.u32("waiting")? {
                waiting.push_back((reader.u64("waiting")?, read_cost(reader)?));
            }
            Ok(Self { degraded, waiting, reason: read_text(reader)?, ..Self::default() })
        })
    }
}

/// The refusal when the budget is exhausted.
#[must_use]
pub fn budget_spent(what: &str) -> Refusal {
    let message = format!(
        "class geo is degraded, and its budget is spent ({what}): nothing more is taken until the remote site is back"
    );
    Refusal::new(Reason::PlacementUnreachable, "durability_class", message).with("budget", what)
}

/// The refusal of a request that exceeds what is left of the budget.
#[must_use]
pub fn budget_too_small(what: &str) -> Refusal {
    let message = format!(
        "class geo has to do without the remote site, and the rest of its budget is too small for the request: \
         with it, {what} would be spent"
    );
    Refusal::new(Reason::PlacementUnreachable, "durability_class", message).with("budget", what)
}

/// Writes a text, cut to the limit. Our own reasons are short enough.
pub(crate) fn put_text(out: &mut Vec<u8>, text: &str) {
    let mut end = text.len().min(usize::from(u16::MAX));
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    out.extend_from_slice(&u16::try_from(end).unwrap_or(u16::MAX).to_le_bytes());
    out.extend_from_slice(&text.as_bytes()[..end]);
}

pub(crate) fn read_text(reader: &mut Reader<'_>) -> Result<String, CanonicalError> {
    let length = reader.u16("text")?;
    let bytes = reader.bytes(usize::from(length), "text")?;
    String::from_utf8(bytes.to_vec()).map_err(|_| CanonicalError::Invalid { what: "text" })
}

pub(crate) fn put_budget(out: &mut Vec<u8>, budget: &Budget) {
    out.extend_from_slice(&budget.entries.to_le_bytes());
    out.extend_from_slice(&budget.seconds.to_le_bytes());
    put_amounts(out, &budget.amounts);
}

pub(crate) fn read_budget(reader: &mut Reader<'_>) -> Result<Budget, CanonicalError> {
    let (entries, seconds) = (reader.u64("budget")?, reader.u64("budget")?);
    Ok(Budget { entries, seconds, amounts: read_amounts(reader)? })
}

fn put_cost(out: &mut Vec<u8>, cost: &Cost) {
    out.extend_from_slice(&cost.entries.to_le_bytes());
    put_amounts(out, &cost.amounts);
}

fn read_cost(reader: &mut Reader<'_>) -> Result<Cost, CanonicalError> {
    Ok(Cost { entries: reader.u64("cost")?, amounts: read_amounts(reader)? })
}

/// Writes a list of amounts. Its length takes two bytes: a journal has at most 16 currencies, but a group has many journals.
fn put_amounts(out: &mut Vec<u8>, amounts: &BTreeMap<[u8; 3], u128>) {
    let count = u16::try_from(amounts.len()).unwrap_or(u16::MAX);
    out.extend_from_slice(&count.to_le_bytes());
    for (currency, amount) in amounts.iter().take(usize::from(count)) {
        out.extend_from_slice(currency);
        out.extend_from_slice(&amount.to_le_bytes());
    }
}

fn read_amounts(reader: &mut Reader<'_>) -> Result<BTreeMap<[u8; 3], u128>, CanonicalError> {
    let count = reader.u16("amounts")?;
    let mut amounts = BTreeMap::new();
    for _ in 0..count {
        let currency = reader.array("currency")?;
        amounts.insert(currency, u128::from_le_bytes(reader.array("amount")?));
    }
    Ok(amounts)
}
