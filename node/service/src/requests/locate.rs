//! Finds the group that keeps a journal.

use std::sync::Arc;

use tercet_proto::limits::MAX_JOURNAL_NAME_BYTES;
use tercet_proto::v1;

use super::route::{Effect, Local, REQUEST_TIMEOUT, route};
use super::{Forward, refuse};
use crate::raft::group::{Group, NoReadPoint};
use crate::replica::{Replica, journal_not_found};

/// The group that keeps a journal. With several groups, group 0 holds the mapping. A node that does not know a journal asks the
/// leader of group 0 before it answers that there is none.
///
/// # Errors
/// JOURNAL_NOT_FOUND, or the refusal of group 0's leader.
pub async fn group_of_journal<W: Forward>(
    replica: &Replica,
    way: &W,
    hops: u32,
    journal: &str,
) -> Result<Arc<Group>, W::Refused> {
    let zero = replica.group_zero().map_err(refuse)?;
    if replica.groups.count() == 1 {
        return Ok(zero);
    }
    if journal.len() > MAX_JOURNAL_NAME_BYTES {
        return Err(refuse(journal_not_found(journal)));
    }
    if let Some(group) = zero.mapped_group(journal) {
        return replica.group(group).map_err(refuse);
    }
    // Boxed, so that appends do not carry its size: they hardly ever need this question.
    let group = Box::pin(ask_for_group(replica, way, &zero, hops, journal)).await?;
    replica.group(group).map_err(refuse)
}

async fn ask_for_group<W: Forward>(
    replica: &Replica,
    way: &W,
    zero: &Group,
    hops: u32,
    journal: &str,
) -> Result<u32, W::Refused> {
    let request = v1::GetJournalRequest { name: journal.to_owned(), ..Default::default() };
    let local = || async {
        match zero.linearizable_point(None, REQUEST_TIMEOUT).await {
            Ok(_) => {
                let known = zero.state().ledger().mapped_group(journal);
                known.map_or_else(|| Local::Refused(journal_not_found(journal)), Local::Done)
            }
            Err(NoReadPoint::NotLeader(_)) => Local::NotLeader,
            Err(NoReadPoint::Refused(refusal)) => Local::Refused(refusal),
        }
    };
    let asked = &request;
    let forward = |to| async move { way.read(to, hops, asked).await.map(|found| found.group) };
    route(replica, zero, hops, Effect::Reads, local, forward).await
}
