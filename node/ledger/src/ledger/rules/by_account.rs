//! Checks FINAL and RETRACTED account by account, in a journal with that rule.
//!
//! The nets of a session are gone once it is settled. So a FINAL leaves a marker with their hash, by which its retraction is checked.
//!
//! Invariant: the rule binds only sessions with caps that were prepared after the amendment. An earlier FINAL that was wrong by account can
//! still be retracted as it was booked.

use std::collections::BTreeMap;

use tercet_proto::canonical::{Postings, SettlementView, Sha256};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;

use crate::ledger::journal::Journal;
use crate::ledger::journal::keys::{Keys, Marker, MarkerKind};
use crate::ledger::storage::key_record::{CONTENT_BYTES, KeyRecord};
use crate::ledger::storage::store::LedgerError;

type Nets = BTreeMap<Box<str>, i128>;

/// The nets that a request cancels or restores, by session and currency.
#[derive(Default)]
pub(crate) struct ByAccount(BTreeMap<(u32, [u8; 3]), Moved>);

struct Moved {
    seq: u64,
    is_retraction: bool,
    nets: Nets,
}

impl ByAccount {
    /// Takes an accepted entry of a session that the entry `prepared_seq` has prepared.
    pub(crate) fn take(
        &mut self,
        journal: &Journal,
        seq: u64,
        prepared_seq: u64,
        body: &SettlementView<'_>,
        postings: Postings<'_>,
    ) {
        let is_bound = journal.options.settle_by_account.is_some_and(|since| since.seq < prepared_seq);
        if !is_bound || !matches!(body.stage, Stage::Final | Stage::Retracted) {
            return;
        }
        let is_retraction = body.stage == Stage::Retracted;
        let moved = self.0.entry((body.session, body.currency)).or_insert(Moved {
            seq,
            is_retraction,
            nets: Nets::new(),
        });
        for posting in postings
            .filter(|posting| journal.account(posting.account).is_some_and(|it| it.role() == Role::Position))
        {
            let (net, amount) =
                (moved.nets.entry(posting.account.into()).or_default(), i128::from(posting.amount));
            *net += if (posting.side == Side::Debit) == is_retraction { -amount } else { amount };
        }
    }

    /// Checks the whole request. The markers that it inserts are provisional, like the request's keys.
    pub(crate) fn check(
        &self,
        journal: &Journal,
        keys: &mut Keys,
    ) -> Result<Result<(), Refusal>, LedgerError> {
        for (&(session, currency), Moved { seq, is_retraction, nets }) in &self.0 {
            let Some(due) = journal.balances.nets_in(session, currency) else { continue };
            let marker = marker_of(session, currency, nets);
            let is_known = keys.find_marker(journal.id, &marker)?.is_some();
            if *is_retraction && !is_known {
                let why =
                    format!("the request does not reverse the FINAL of session {session} account by account");
                return Ok(Err(Refusal::new(Reason::SettlementMismatch, "entries", why)));
            } else if *is_retraction {
                continue;
            }
            let mut left: Nets = due.map(|(account, net)| (account.into(), net)).collect();
            nets.iter().for_each(|(account, net)| *left.entry(account.clone()).or_default() -= net);
            if let Some((account, left)) = left.into_iter().find(|(_, left)| *left != 0) {
                let why = format!(
                    "the request leaves the account {} a net of {left} minor units of {} in session {session}; PlanSettlement has the entries",
                    quote(&account),
                    currency.escape_ascii()
                );
                return Ok(Err(Refusal::new(Reason::SettlementMismatch, "entries", why)
                    .with("account", account)
                    .with("left", left.to_string())));
            }
            if !is_known {
                keys.insert_marker(journal.id, &marker, KeyRecord::new(*seq, false, [0; CONTENT_BYTES]));
            }
        }
        Ok(Ok(()))
    }
}

fn marker_of(session: u32, currency: [u8; 3], nets: &Nets) -> Marker {
    let mut hash = Sha256::default();
    for (account, net) in nets.iter().filter(|(_, net)| **net != 0) {
        hash.update((account.len() as u64).to_le_bytes());
        hash.update(account.as_bytes());
        hash.update(net.to_le_bytes());
    }
    Marker::new(MarkerKind::Settled, &[&session.to_le_bytes(), &currency, &hash.finalize()])
}
