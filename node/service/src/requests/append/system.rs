//! Appends to the system's own journals.

use std::sync::Arc;

use tercet_proto::canonical::{BusinessDate, CurrencySpec, JournalRules, JournalSettings};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;

use super::propose_here;
use crate::ledger::{Command, PreparedCommand};
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::requests::route::{Effect, Local, route};
use crate::requests::{Caller, Forward, refuse};

/// The business date of the system's journals: before every entry.
const BEGINNING: &str = "2000-01-01";

/// Appends to one of the system's own journals. The first entry creates the journal. Like the cluster's other settings, these few entries
/// may use the disk's reserve: an operator must be able to act when the disks are full.
///
/// # Errors
/// The reason for refusing the request.
pub async fn append_to_system<W: Forward>(
    replica: &Replica,
    way: &W,
    caller: &Caller,
    request: &Submission,
) -> Result<v1::AppendResponse, W::Refused> {
    let prepared = Arc::new(PreparedCommand::system_append(request, caller.author()).map_err(refuse)?);
    let zero = replica.group_zero().map_err(refuse)?;
    let effect = Effect::Writes(prepared.len_bytes());
    let local = || append_to_system_here(replica, &zero, request, prepared.clone());
    let forward = |to| way.append(to, caller, request, effect);
    route(replica, &zero, caller.hops, effect, local, forward).await
}

async fn append_to_system_here(
    replica: &Replica,
    zero: &Arc<Group>,
    request: &Submission,
    prepared: Arc<PreparedCommand>,
) -> Local<v1::AppendResponse> {
    if zero.state().ledger().journal(&request.journal).is_none() {
        let settings = match system_journal(&request.journal) {
            Ok(settings) => settings,
            Err(refusal) => return Local::Refused(refusal),
        };
        let adopt = Command::AdoptJournal { name: request.journal.clone(), group: 0 };
        for command in [adopt, Command::CreateJournal(settings)] {
            match zero.carry_out(&command).await {
                Ok(()) => {}
                Err(refusal) if refusal.reason == Reason::NoLeader => return Local::NotLeader,
                Err(refusal) => return Local::Refused(refusal),
            }
        }
    }
    propose_here(replica, zero, request, prepared, false).await
}

fn system_journal(name: &str) -> Result<JournalSettings, Refusal> {
    let beginning = BusinessDate::parse(BEGINNING);
    Ok(JournalSettings {
        name: name.to_owned(),
        // ISO 4217's code for "no currency": the entries are notes.
        currencies: vec![CurrencySpec { code: *b"XXX", digits: 0 }],
        class: v1::DurabilityClass::City,
        business_date: beginning.ok_or_else(|| Refusal::new(Reason::Internal, "", "no date"))?,
        rules: JournalRules::default(),
    })
}
