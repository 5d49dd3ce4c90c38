//! The formats and the rules of commit 0160162. They are released, so nothing here follows a change of today's ledger.
//!
//! | file | purpose |
//! |---|---|
//! | `dirs` | finds and locks the node directories |
//! | `proposal` | decodes proposals, commands and entries |
//! | `ledger` | decides what each command did: seqs, hashes, balances |
//! | `regime` | the budget that refused appends while the remote site was away |
//! | `checkpoint` | the heads and balances that a node stored in its index |

pub(crate) mod checkpoint;
pub(crate) mod dirs;
pub(crate) mod ledger;
pub(crate) mod proposal;
mod regime;
