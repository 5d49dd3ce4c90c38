//! The containers and layouts in which the state is stored. They know nothing of the rules.
//!
//! | file | purpose |
//! |---|---|
//! | `store` | the layout of the index |
//! | `hold_rows` | which row of the index has an open hold |
//! | `tables` | the files with older keys, marks and facts |
//! | `key_record` | what is stored with an idempotency key |
//! | `facts`, `kept` | what a journal keeps for ever by a number |
//! | `table`, `order`, `filter` | a hash table, the order of its keys, and a Bloom filter in memory |

pub(super) mod facts;
pub(super) mod filter;
pub(super) mod hold_rows;
pub(super) mod kept;
pub(super) mod key_record;
pub(super) mod order;
pub(super) mod store;
pub(super) mod table;
pub(super) mod tables;
