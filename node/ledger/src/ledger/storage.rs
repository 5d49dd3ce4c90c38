//! How the state is stored, and found again.
//!
//! | file | purpose |
//! |---|---|
//! | `checkpoint`, `turn` | write and restore a checkpoint; when a replica writes one |
//! | `store` | the layout of the index |
//! | `hold_rows`, `hold_codec` | open holds in the index |
//! | `keys`, `key_record`, `filter` | the known idempotency keys |
//! | `marks` | finds an entry by its sequence number |
//! | `facts`, `editions`, `kept` | what a journal keeps for ever by a number |
//! | `tables` | the files with older keys, marks and facts |
//! | `table` | a hash table in memory |
//! | `odd_names` | the known names that are not plain |
//! | `legacy` | converts an index that was written below level 3 |

pub(super) mod checkpoint;
pub(super) mod editions;
pub(super) mod facts;
pub(super) mod filter;
pub(super) mod hold_codec;
pub(super) mod hold_rows;
pub(super) mod kept;
pub(super) mod key_record;
pub(super) mod keys;
pub(super) mod legacy;
pub(super) mod marks;
pub(super) mod odd_names;
pub(super) mod store;
pub(super) mod table;
pub(super) mod tables;
pub(super) mod turn;
