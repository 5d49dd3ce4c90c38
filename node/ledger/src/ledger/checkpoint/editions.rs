//! Finds the newest edition of a fact in the tables, and numbers the editions that a checkpoint adds. `facts` has the rules and the bytes.

use std::collections::BTreeMap;
use std::sync::Arc;

use tercet_storage::table::{Row, Seed};

use crate::ledger::journal::keys::Keys;
use crate::ledger::storage::facts::{CORRUPT, Fact, FactRows, LENGTH_AT, LONG, VALUE_AT, mark_of};
use crate::ledger::storage::kept::Taken;
use crate::ledger::storage::store::{LedgerError, TAG_FATE};

/// So many editions are looked for at once. Applying waits meanwhile.
const NUMBERED_AT_ONCE: usize = 128;

/// The facts that a checkpoint writes into its table.
#[derive(Default)]
pub(crate) struct NewFacts {
    /// By tag and journal.
    parts: Vec<(u8, u32, Arc<dyn Taken>)>,
    /// Those of which a table may have an edition, and that were not looked up yet.
    unnumbered: Vec<Fact>,
    /// The highest edition in a table, of those that have one from 1 on.
    editions: BTreeMap<Fact, u64>,
    /// Why the last lookup has failed.
    fault: Option<LedgerError>,
}

impl NewFacts {
    pub(crate) fn add(&mut self, tag: u8, journal: u32, values: Arc<dyn Taken>) {
        // A hold ends once.
        if tag != TAG_FATE {
            self.unnumbered.extend(values.numbers().into_iter().map(|number| Fact { tag, journal, number }));
        }
        self.parts.push((tag, journal, values));
    }

    /// Finds the editions of some of them. False: none is left, or a table cannot be read now.
    pub(crate) fn number_some(&mut self, keys: &Keys) -> bool {
        for _ in 0..NUMBERED_AT_ONCE {
            let Some(&fact) = self.unnumbered.last() else { return false };
            match keys.newest_edition(fact) {
                Ok(newest) => self.editions.extend(newest.map(|(edition, _)| (fact, edition))),
                Err(error) => {
                    self.fault = Some(error);
                    return false;
                }
            }
            self.unnumbered.pop();
        }
        true
    }

    /// Their next editions, or why those are not known.
    pub(crate) fn to_rows(&self, seed: &Seed) -> Result<FactRows, String> {
        if !self.unnumbered.is_empty() {
            return Err(self
                .fault
                .as_ref()
                .map_or("the checkpoint is not filled".into(), ToString::to_string));
        }
        let mut rows = FactRows::default();
        for (tag, journal, values) in &self.parts {
            for (number, value) in values.encoded() {
                let fact = Fact { tag: *tag, journal: *journal, number };
                rows.push(seed, (fact, self.editions.get(&fact).map_or(1, |newest| newest + 1)), value);
            }
        }
        Ok(rows)
    }
}

/// An edition that a table has.
struct Found {
    /// The table's place in the list.
    table: usize,
    row: Row,
}

impl Keys {
    /// The value of a fact as the last checkpoint has left it.
    pub(crate) fn fact(&self, fact: Fact) -> Result<Option<Vec<u8>>, LedgerError> {
        let found = match self.newest_edition(fact)? {
            Some((_, found)) => Some(found),
            None => self.edition(fact, 0)?,
        };
        found.map(|found| self.value_of(&found)).transpose()
    }

    /// The highest edition from 1 on. Its number is doubled until one is missing, and then the gap is halved.
    fn newest_edition(&self, fact: Fact) -> Result<Option<(u64, Found)>, LedgerError> {
        let (mut newest, mut missing): (Option<(u64, Found)>, Option<u64>) = (None, None);
        loop {
            let known = newest.as_ref().map_or(0, |(edition, _)| *edition);
            let next = missing.map_or(known.saturating_mul(2).max(1), |missing| known.midpoint(missing));
            if next == known {
                return Ok(newest);
            }
            match self.edition(fact, next)? {
                Some(found) => newest = Some((next, found)),
                None => missing = Some(next),
            }
        }
    }

    fn edition(&self, fact: Fact, edition: u64) -> Result<Option<Found>, LedgerError> {
        let hash = fact.hash(&self.seed, edition);
        let Some((table, record)) = self.tables.row(hash)? else { return Ok(None) };
        let is_its = Fact::of_record(&record) == Some(fact);
        if is_its { Ok(Some(Found { table, row: Row { hash, record } })) } else { Err(CORRUPT) }
    }

    fn value_of(&self, Found { table, row }: &Found) -> Result<Vec<u8>, LedgerError> {
        match row.record[LENGTH_AT] {
            LONG => self.tables.mark_in(*table, mark_of(row.hash))?.ok_or(CORRUPT),
            length => row.record[VALUE_AT..].get(..length.into()).map(<[u8]>::to_vec).ok_or(CORRUPT),
        }
    }
}
