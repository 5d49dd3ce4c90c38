//! Offers a group's state to a backup, as it is offered to a node that copies.
//!
//! Invariants: a backup's offers are apart from the nodes' and few; it reads only what a node could.

use std::sync::Arc;

use prost::Message as _;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::read_checkpoint_request::Step;

use super::offers::{self, Declined};
use crate::replica::Replica;

/// So many backups can read a group's state side by side. More share their offers, and may have to begin again.
const READERS: u64 = 8;

/// Answers `Admin.ReadCheckpoint`, without the fields that name the history.
///
/// # Errors
/// GROUP_NOT_FOUND; RECOVERING if this node cannot give it now.
pub async fn read_checkpoint(
    replica: &Arc<Replica>,
    request: &v1::ReadCheckpointRequest,
) -> Result<v1::ReadCheckpointResponse, Refusal> {
    let (group, running) = (request.group, replica.group(request.group)?);
    let asker = (u64::MAX - request.reader % READERS, group);
    let declined =
        |why: Declined| Refusal::new(Reason::Recovering, "", format!("it gives no checkpoint: {why}"));
    let mut answer = v1::ReadCheckpointResponse::default();
    match request.step() {
        Step::Unspecified => {}
        Step::Make => {
            let (applied_min, takes_heads) = (request.applied_min, true);
            let wanted = v1::OfferCopyRequest { applied_min, takes_heads, ..Default::default() };
            answer.offer =
                offers::make(replica, asker, &wanted).await.map_err(declined)?.encode_to_vec().into();
        }
        Step::Read => {
            let (offer, name, offset) = (request.offer, request.name.clone(), request.offset);
            let wanted = v1::FetchFileRequest { offer, name, offset, bytes: u32::MAX, ..Default::default() };
            let read = offers::read_piece(replica, asker, &wanted).await.map_err(declined)?;
            (answer.piece, answer.file_bytes) = (read.piece, read.file_bytes);
            return Ok(answer);
        }
        Step::Release => offers::release(replica, asker).await,
    }
    let damage = replica.log().archive().map(|archive| archive.damage()).unwrap_or_default();
    let holes = damage
        .iter()
        .filter(|unit| unit.group == group && unit.fault == tercet_storage::archive::Fault::Hole);
    answer.last_hole = holes.map(|unit| unit.last).max();
    answer.entries = running.state().ledger().entry_count();
    Ok(answer)
}
