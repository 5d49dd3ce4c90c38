//! A timer without any waiver tries to end the session and the date of the journal that is settled.
//!
//! Invariant: it is refused while a lost history waits for its salvage, and succeeds once the recovery is finished.

use tercet_clearing::ends::{close_entry, cutoff_entry};
use tercet_clearing::{Reads, once};
use tercet_proto::refusal::Cause;
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_recovery::abandoned::Abandoned;

use super::clients::NETTED;
use super::{Recovery, blocked};
use crate::sim::cluster::Unmet;

pub(super) const NEXT_DATE: &str = "2026-01-06";

impl Recovery<'_> {
    /// The entries that end the open session and date.
    async fn endings(&self) -> Result<Vec<v1::Entry>, Unmet> {
        let open = self.connect().session(NETTED, 0).await.map_err(blocked("reading the session"))?;
        Ok(vec![close_entry(open.number, &open.business_date), cutoff_entry(&open.business_date, NEXT_DATE)])
    }

    pub(super) async fn try_endings(&mut self, all: &[Abandoned]) -> Result<(), Unmet> {
        // A history that was closed before may have been reopened too recently for another group's leader to know.
        let is_untouched = |history: &Abandoned| {
            history.stored.state() == State::Open
                && !history.is_presumed()
                && history.report().sources.is_empty()
        };
        if self.has_given_up || !all.iter().any(is_untouched) {
            return Ok(());
        }
        let connection = self.connect();
        for entry in self.endings().await? {
            let error = match once::append(&connection, NETTED, entry).await {
                Ok(receipt) => {
                    return Err(format!("waivers: {} is booked during an open recovery", receipt.key));
                }
                Err(error) => error,
            };
            if error
                .refusal()
                .and_then(|it| it.metadata.get("doubt"))
                .is_none_or(|doubt| doubt != "open-recovery")
            {
                return Err(format!("waivers: the refusal does not name the open recovery: {error}"));
            }
            self.count("endings held back");
        }
        Ok(())
    }

    /// Closes the open session. False: that is refused because of an open recovery.
    pub(super) async fn close_session(&self) -> Result<bool, Unmet> {
        let close = self.endings().await?.swap_remove(0);
        match once::append(&self.connect(), NETTED, close).await {
            Ok(_) => Ok(true),
            Err(error) if error.refusal().is_some_and(|it| it.cause() == Some(Cause::RecoveryOpen)) => {
                Ok(false)
            }
            Err(error) => Err(blocked("closing a session")(error)),
        }
    }

    pub(super) async fn end_day(&self) -> Result<(), Unmet> {
        let connection = self.connect();
        for entry in self.endings().await? {
            once::append(&connection, NETTED, entry).await.map_err(blocked("ending the day"))?;
        }
        Ok(())
    }
}
