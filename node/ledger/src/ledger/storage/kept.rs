//! Values by number that a journal keeps for ever but seldom needs: in memory from one checkpoint to the next, and stored after that
//! (`facts.rs`).
//!
//! Invariant: a lookup answers from the newest place that has the number.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::store::LedgerError;

/// A value that the index can hold.
pub(crate) trait Stored: Clone {
    /// Its bytes.
    fn encode(&self) -> Vec<u8>;

    /// Reads it back.
    fn decode(value: &[u8]) -> Result<Self, LedgerError>;
}

/// The values that a checkpoint has taken, whatever their type.
pub(crate) trait Taken: Send + Sync {
    /// Each number with the bytes of its value.
    fn encoded(&self) -> Vec<(u64, Vec<u8>)>;

    /// The numbers.
    fn numbers(&self) -> Vec<u64>;
}

impl<V: Stored + Send + Sync> Taken for BTreeMap<u64, V> {
    fn encoded(&self) -> Vec<(u64, Vec<u8>)> {
        self.iter().map(|(number, value)| (*number, value.encode())).collect()
    }

    fn numbers(&self) -> Vec<u64> {
        self.keys().copied().collect()
    }
}

/// Values by number, of which only the recent ones are in memory.
pub(crate) struct Kept<V> {
    hot: BTreeMap<u64, V>,
    frozen: Option<Arc<BTreeMap<u64, V>>>,
}

impl<V> Default for Kept<V> {
    fn default() -> Self {
        Self { hot: BTreeMap::new(), frozen: None }
    }
}

impl<V: Stored> Kept<V> {
    /// The value of a number. `stored` reads what checkpoints have written of it.
    pub(crate) fn get(
        &self,
        number: u64,
        stored: impl FnOnce() -> Result<Option<Vec<u8>>, LedgerError>,
    ) -> Result<Option<V>, LedgerError> {
        match self.peek(number) {
            Some(value) => Ok(Some(value.clone())),
            None => stored()?.map(|value| V::decode(&value)).transpose(),
        }
    }

    /// The value of a number, if it is in memory.
    pub(crate) fn peek(&self, number: u64) -> Option<&V> {
        self.hot.get(&number).or_else(|| self.frozen.as_ref()?.get(&number))
    }

    /// Sets a value. Returns what [`Kept::put_back`] needs.
    pub(crate) fn set(&mut self, number: u64, value: V) -> Option<V> {
        self.hot.insert(number, value)
    }

    /// Undoes [`Kept::set`].
    pub(crate) fn put_back(&mut self, number: u64, before: Option<V>) {
        match before {
            Some(before) => self.hot.insert(number, before),
            None => self.hot.remove(&number),
        };
    }

    /// Passes the values in memory to a checkpoint. Lookups still find them. None if there are none.
    pub(crate) fn freeze(&mut self) -> Option<Arc<BTreeMap<u64, V>>> {
        assert!(self.frozen.is_none(), "values of an earlier checkpoint are not written yet");
        if self.hot.is_empty() {
            return None;
        }
        let frozen = Arc::new(std::mem::take(&mut self.hot));
        self.frozen = Some(frozen.clone());
        Some(frozen)
    }

    pub(crate) fn thaw(&mut self) {
        self.frozen = None;
    }

    /// The values in memory, older ones first: a number may come twice.
    pub(crate) fn in_memory(&self) -> impl Iterator<Item = (u64, &V)> {
        let frozen = self.frozen.iter().flat_map(|frozen| frozen.iter());
        frozen.chain(&self.hot).map(|(number, value)| (*number, value))
    }
}
