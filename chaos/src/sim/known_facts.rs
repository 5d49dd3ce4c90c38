//! Asks a ledger what has become of holds, payments and sessions, while it moves those facts into tables.
//!
//! Invariant: a hold's end and a closed session are told again as they were, and nothing that was undone is forgotten; or the lookup fails.

use std::sync::Arc;
use std::time::Duration;

use tercet_ledger::ledger::{Ledger, SessionRecord};
use tercet_proto::v1::{self, fate::State};
use tercet_replica::raft::group::Group;
use tercet_replica::replica::Replica;
use tokio::time::sleep;

use crate::sim::counts::Counted;
use crate::sim::invariants::Witness;

/// How often a group is looked at before the raise, and during its conversion, whose steps are no shorter.
const LOOK: Duration = Duration::from_millis(20);
const STEP: Duration = Duration::from_millis(1);

/// What a ledger has told of an entry or a session.
#[derive(Debug)]
enum Told {
    Fate(u64, v1::Fate),
    /// The entry, and the last one that has undone a part of it.
    Undone(u64, u64),
    Closed(SessionRecord),
}

impl Told {
    fn all(ledger: &Ledger, journal: &str) -> Vec<Self> {
        let mut told = Vec::new();
        for seq in 1..=ledger.journal(journal).map_or(0, |journal| journal.head().seq) {
            let fate = ledger.fate(journal, seq, u64::MAX).ok();
            let fate = fate.filter(|fate| matches!(fate.state(), State::Posted | State::Voided));
            told.extend(fate.map(|fate| Self::Fate(seq, fate)));
            let undone = ledger.undone(journal, seq).ok().flatten();
            told.extend(undone.map(|undone| Self::Undone(seq, undone.by_seq)));
        }
        let sessions = (1..).map_while(|number| ledger.session(journal, number).ok().flatten());
        told.extend(sessions.filter(|record| record.session.is_closed).map(Self::Closed));
        told
    }

    fn is_contradicted(&self, ledger: &Ledger, journal: &str) -> bool {
        match self {
            Self::Fate(seq, fate) => ledger.fate(journal, *seq, u64::MAX).is_ok_and(|now| now != *fate),
            Self::Undone(seq, by_seq) => {
                ledger.undone(journal, *seq).is_ok_and(|now| now.is_none_or(|now| now.by_seq < *by_seq))
            }
            Self::Closed(record) => {
                ledger.session(journal, record.session.number).is_ok_and(|now| now.as_ref() != Some(record))
            }
        }
    }
}

/// Checks a group's facts whenever a portion of their conversion is half done, and at its end.
pub(in crate::sim) async fn watch_facts(replica: Arc<Replica>, group: Arc<Group>, witness: Arc<Witness>) {
    let state = group.state();
    while !state.ledger().has_facts_in_tables() {
        if group.has_stopped() {
            return;
        }
        sleep(LOOK).await;
    }
    let is_over = Ledger::is_converted;
    if is_over(&state.ledger()) {
        return;
    }
    let known: Vec<(String, Vec<Told>)> = {
        let ledger = state.ledger();
        ledger.journals(None).map(|one| (one.name().to_string(), Told::all(&ledger, one.name()))).collect()
    };
    while !group.has_stopped() {
        {
            let ledger = state.ledger();
            for (journal, told) in
                known.iter().filter(|_| is_over(&ledger) || ledger.portion_commit().is_some())
            {
                if let Some(told) = told.iter().find(|told| told.is_contradicted(&ledger, journal)) {
                    return witness.violated(format!("facts: {} no longer tells {told:?}", replica.name));
                }
            }
            if is_over(&ledger) {
                let has_holds =
                    known.iter().flat_map(|(_, told)| told).any(|told| matches!(told, Told::Fate(..)));
                if has_holds {
                    witness.count(Counted::Holds);
                }
                return;
            }
        }
        sleep(STEP).await;
    }
}
