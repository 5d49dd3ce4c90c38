//! Decides how long an append keeps its turn.
//!
//! A turn stands for this node's work on a request. A request of class `city` is answered right after that work. One of class `geo` may
//! then wait long for the remote site, and other requests must not wait for its turn meanwhile.
//!
//! Invariant: a request that only waits for another site soon holds no turn. Its memory is bounded by the share of `geo` in the admission.

use std::pin::Pin;
use std::sync::Arc;

use tercet_proto::v1;

use crate::placement::Class;
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::turns::Place;

/// The group of a request of class `geo`. None: it has class `city`, as far as this node knows its journal.
#[must_use]
pub fn geo_group(replica: &Replica, journal: &str, asked: v1::DurabilityClass) -> Option<Arc<Group>> {
    let is_geo = |group: &Arc<Group>| Class::of_request(asked, group.class_of_journal(journal)) == Class::Geo;
    replica.group_or_zero(journal).filter(is_geo)
}

/// Carries out an append in its `turn`. `geo` is its group if it may wait for another site. Then the leader ends the turn when the append is
/// applied. Another node cannot see that, and nor can the leader if the append `may_queue` in its stream: such a turn counts for a short time.
pub async fn in_turn<F: Future>(
    turn: Option<Place>,
    geo: Option<&Group>,
    may_queue: bool,
    mut appending: Pin<&mut F>,
) -> F::Output {
    if let (Some(place), Some(group)) = (&turn, geo) {
        if may_queue || !group.is_leader() {
            place.travels();
            return appending.await;
        }
        tokio::select! {
            biased;
            answer = &mut appending => return answer,
            () = Box::pin(group.until_queue_applied()) => drop(turn),
        }
    }
    appending.await
}
