//! Looks at the cluster until the answer rests on nothing stale.
//!
//! One look does not do for a decision. A node that has just died is still in contact, a busy follower is always a little behind, and an
//! election looks like an outage.
//!
//! Invariants: a member counts only if it has answered its leader since the first look, and holds what was committed then; a link between
//! followers is waited for until its probes have a result.

use std::time::Duration;

use tercet_proto::views::{self, NodeView};
use tokio::time::{Instant, sleep};

use crate::{Class, Earlier, Group, Safety, Service, Trouble};

const PAUSE: Duration = Duration::from_millis(150);
/// How much longer than twice the contact time-out an election or a follower may take.
const GRACE_MS: u64 = 2_000;

/// Looks until the answer `is_good`, or is not about to change, but begins no look after `limit`. Returns it with the last look.
///
/// `is_good` must not hold by virtue of a member that does not count yet.
pub async fn confirm<Look: Future<Output = Vec<NodeView>>>(
    mut look: impl FnMut() -> Look,
    is_good: impl Fn(&Safety) -> bool,
    limit: Duration,
) -> (Safety, Vec<NodeView>) {
    let first = Earlier::of(&look().await);
    let began = Instant::now();
    loop {
        sleep(PAUSE).await;
        let age_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let views = look().await;
        let safety = Safety::of(&views, Some(&first.clone().aged(age_ms)));
        let is_settled = (is_good(&safety) || age_ms >= safety.settles_within_ms())
            && !safety.groups.iter().any(|group| has_undecided_link(group, &views));
        if is_settled || began.elapsed() >= limit {
            return (safety, views);
        }
    }
}

/// Whether a link between two followers counts as working only because it has not been probed for long enough, as after their restart.
fn has_undecided_link(group: &Group, views: &[NodeView]) -> bool {
    let status = |id| views.iter().find(|view| view.info.id == id)?.status.as_ref().ok();
    let link = |from, to| status(from)?.links.iter().find(|link| link.node_id == to);
    let is_probing = views.iter().flat_map(|view| &view.status).any(|status| !status.links.is_empty());
    let will_report = |id| is_probing && status(id).is_some();
    let is_undecided = |from, to| match link(from, to).or_else(|| link(to, from)) {
        Some(link) => link.silent_ms > 0 && views::reaches(views, from, to),
        None => from != to && will_report(from),
    };
    let followers = || {
        group.members.iter().filter(|one| group.counts_on(one.id) && Some(&one.name) != group.leader.as_ref())
    };
    followers().any(|from| followers().any(|to| is_undecided(from.id, to.id)))
}

impl Safety {
    /// How long after the first look this answer counts as lasting.
    fn settles_within_ms(&self) -> u64 {
        let timeout_ms = self.groups.iter().map(|group| group.contact_timeout_ms).max().unwrap_or(0);
        let is_passing =
            |service| matches!(service, Service::Delayed | Service::LeaderUnseen | Service::NoLeader);
        let is_moving = self
            .findings
            .iter()
            .any(|found| !found.is_learner && matches!(found.trouble, Trouble::Behind(_)))
            || self
                .groups
                .iter()
                .any(|group| Class::ALL.into_iter().any(|class| is_passing(group.service(class))));
        if is_moving { timeout_ms.saturating_mul(2).saturating_add(GRACE_MS) } else { timeout_ms }
    }
}
