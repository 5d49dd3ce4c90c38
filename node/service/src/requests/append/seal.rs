//! The leader's check of a DAY_SEAL entry, which applying cannot make.
//!
//! Invariant: a seal is proposed only with the hash that the leader computes from everything that was acknowledged before.

use std::sync::Arc;

use tercet_proto::canonical::SealView;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;

use crate::data_dir::hex;
use crate::raft::group::{Group, NoReadPoint};
use crate::replica::Replica;
use crate::requests::Caller;
use crate::requests::asker::Asker;
use crate::requests::route::REQUEST_TIMEOUT;
use crate::requests::scan::Source;

/// Passes every request that is not a seal.
pub(super) async fn check(
    replica: &Replica,
    group: &Arc<Group>,
    request: &v1::AppendRequest,
) -> Result<(), NoReadPoint> {
    let Some(Body::DaySeal(seal)) = request.entries.first().and_then(|entry| entry.body.as_ref()) else {
        return Ok(());
    };
    group.linearizable_point(Some(&request.journal), REQUEST_TIMEOUT).await?;
    compare(replica, group, &request.journal, seal).await.map_err(NoReadPoint::Refused)
}

async fn compare(
    replica: &Replica,
    group: &Arc<Group>,
    journal: &str,
    seal: &v1::DaySeal,
) -> Result<(), Refusal> {
    let (seal, asker) = (SealView::from_proto(seal)?, Asker { caller: Caller::default(), connection: None });
    let source = Source::here(replica, &asker, group.clone(), journal).await?;
    let days = source.frozen_through("entries[0].day_seal.date", seal.date).await?;
    let own = days.last().map(|day| (day.record.hash(), day.record.previous_day_hash)).unwrap_or_default();
    if own == (seal.day_hash, seal.previous_day_hash) {
        return Ok(());
    }
    // No hashes of the leader: who may append need not be allowed to read.
    let why = format!(
        "the leader computes other hashes for {} than {} and the one before it",
        seal.date,
        hex(&seal.day_hash)
    );
    Err(Refusal::new(Reason::DayMismatch, "entries[0].day_seal", why))
}
