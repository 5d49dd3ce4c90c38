//! Tells the witness what each receipt claims, so that it can compare that with the disks.

use std::sync::Arc;

use tercet_ledger::placement::Class;
use tercet_proto::v1;
use tercet_replica::raft::group::Group;
use tercet_service::requests::reader::Reader;
use tokio::time::Instant;

use crate::sim::invariants::Witness;

/// Shows the witness the receipts of a request that began at `begun`.
pub(super) fn show(
    witness: &Witness,
    group: &Arc<Group>,
    (request, response): (&v1::AppendRequest, &v1::AppendResponse),
    begun: Instant,
) {
    let journal = &request.journal;
    let default = group.class_of_journal(journal);
    let of_request = Class::of_request(request.durability_class(), default);
    // What the survivors of a takeover hold may be acknowledged without a regime record, even if it has become `city` meanwhile.
    let alone = group.gate().placed().alone();
    let is_alone = |receipt: &v1::Receipt| {
        group.point_of(journal, receipt.seq).is_some_and(|point| point.index <= alone)
    };
    let is_degraded = |receipt: &&v1::Receipt| {
        let told = receipt.attestation.as_ref();
        receipt.seq > 0
            && !receipt.replayed
            && told.is_some_and(|told| told.degraded && !told.alone)
            && !is_alone(receipt)
    };
    let degraded = response.receipts.iter().filter(is_degraded).count() as u64;
    if degraded > 0 {
        witness.degraded(group, degraded);
    }
    // A duplicate or a doubt has no seq, and acknowledges nothing.
    for receipt in response.receipts.iter().filter(|it| it.seq > 0 || it.refused.is_none()) {
        let Some(attestation) = &receipt.attestation else {
            witness.violated(format!("attested: the receipt of seq {} attests nothing", receipt.seq));
            continue;
        };
        let class = if attestation.degraded {
            // This applies to a retry, too: the remote copy may be lost with a node that was replaced since, and the receipt claims
            // no more.
            Class::City
        } else if receipt.replayed
            && let Ok([original]) = Reader::new(group, journal).originals(&[receipt.seq]).as_deref()
            // An entry that was acknowledged degraded stays visible for ever, but that does not make it `geo`.
            && group.gate().placed().known.geo >= original.log_index
        {
            of_request.max(Class::of_request(original.asked, default))
        } else {
            of_request
        };
        match group.point_of(journal, receipt.seq) {
            Some(point) => witness.acknowledged(group, point, class, attestation, begun),
            // The table that locates the entry was found damaged after the receipt was made. The checker still judges the receipt.
            None if group.state().ledger().tables().lost().is_some() => {}
            None => witness.violated(format!("acknowledged: seq {} is not in its leader's log", receipt.seq)),
        }
    }
}
