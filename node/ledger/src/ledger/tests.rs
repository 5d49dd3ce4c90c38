//! Tests of the ledger: tables for every refusal, and properties against a naive model.

mod accounts;
mod apply;
mod balance_log;
mod claims;
mod clearing_rules;
mod conversion;
mod day_files;
mod facts;
mod hold_rows;
mod holds;
mod legacy;
mod links;
mod lookalikes;
mod model;
mod openings;
mod payment_rules;
mod positions;
mod production;
mod proposals;
mod rebirth;
mod regime;
mod restart;
mod support;
mod tables;
mod unplaced;
mod wallets;
