//! What delivery needs of the place where the banks' files go.

use tercet_proto::canonical::Hash;

use super::batch::Batch;
use crate::failure::Failure;

/// Takes batches of files, and remembers how far they reach. After a failure it has to be opened again.
pub(super) trait Outbox: Send + 'static {
    /// The seq and the chain hash of the last entry that is delivered.
    fn end(&self) -> (u64, Hash);

    /// Whether the entry that was delivered at a seq, from 1, had this chain hash.
    fn has_delivered(&self, seq: u64, hash: &Hash) -> Result<bool, Failure>;

    /// The banks that know of an entry from this seq on.
    fn banks_from(&self, seq: u64) -> Vec<String>;

    /// Delivers the batch that follows the end, as a whole or not at all.
    fn commit(&mut self, batch: Batch) -> Result<(), Failure>;

    /// Goes back to the last entry that the journal still has, with its chain hash, and tells the banks that know of later ones.
    fn void_after(&mut self, seq: u64, hash: Option<Hash>) -> Result<(), Failure>;
}
