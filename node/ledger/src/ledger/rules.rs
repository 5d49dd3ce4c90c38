//! The rules: what an append may do to a journal, and what it does.
//!
//! | file | purpose |
//! |---|---|
//! | `append` | applies an append: replays, conflicts, sequence numbers |
//! | `booking` | judges an entry, carries it out, and takes it back |
//! | `conditions` | the conditions on an append |
//! | `claims`, `claim_chain`, `repeated` | find the earlier payment that a new one repeats |
//! | `references` | unique references, in the journals of earlier releases |
//! | `clearing`, `by_account` | apply settlements, seals and amendments; check a settlement account by account |
//! | `production`, `wallets`, `writers` | production journals, customers' wallets, and what a writer may do to accounts |
//! | `lookalikes`, `odd_names` | a leader's check for names that look like others; the known names that are not plain |
//! | `timed_holds` | when open holds time out |
//! | `convert`, `adoption` | give a journal of an earlier release every rule, and its entries their claims |
//! | `wording` | words a refusal for people |

pub(super) mod adoption;
pub(super) mod append;
pub(super) mod booking;
pub(super) mod by_account;
pub(super) mod claim_chain;
pub(super) mod claims;
pub(super) mod clearing;
pub(super) mod conditions;
pub(super) mod convert;
pub(super) mod lookalikes;
pub(super) mod odd_names;
pub(super) mod production;
pub(super) mod references;
pub(super) mod repeated;
pub(super) mod timed_holds;
pub(super) mod wallets;
pub(super) mod wording;
pub(super) mod writers;
