//! What the survivors of a takeover can prove of the time after their last contact with a leader.
//!
//! A disk does not show that it was put back to an earlier state. Only a process that stored the last proof tuple itself, and has run ever since,
//! knows that it has flushed nothing else.
//!
//! Invariant: a contact is vouched for only by such processes.

use std::time::Duration;

use tercet_proto::v1;

use super::logs;
use crate::epoch::{Contact, Record};
use crate::replica::Replica;

/// By how much a stored tuple may be older than the last message: it is written in the background.
const STORE_LAG: Duration = Duration::from_secs(10);

/// Whether this process has stored a tuple and run ever since. `age_us` is the tuple's age by the wall clock. The other times are monotonic, and
/// so stand still in a machine that is resumed from a snapshot. `silence`: for how long a follower has heard no leader.
fn has_watched(age_us: i64, uptime: Duration, silence: Option<Duration>) -> bool {
    let age = u64::try_from(age_us).map(Duration::from_micros);
    age.is_ok_and(|age| age <= uptime && silence.is_none_or(|silence| age <= silence + STORE_LAG))
}

/// What this node can prove of a group.
pub(super) fn own(node: &Replica, group: u32) -> Contact {
    let Some(proof) = node.params.proofs.kept(group) else { return Contact::default() };
    let running = node.group(group).ok().filter(|group| !group.is_leader());
    let age_us = (node.params.clock)().saturating_sub(proof.written_us);
    let contact = logs::contact(node, group);
    if !has_watched(age_us, node.started.elapsed(), running.map(|group| group.out_of_contact())) {
        return contact.unvouched();
    }
    // A leader gets no tuples. It holds whatever it has acknowledged.
    let led =
        node.group(group).ok().filter(|group| group.is_leader()).and_then(|_| last_quorum_us(node, group));
    led.map_or(contact, |at_us| Contact { quorum_us: at_us, echoed_us: at_us, ..contact })
}

/// When this process last knew of a leader with a majority. None: never.
pub(super) fn last_quorum_us(node: &Replica, group: u32) -> Option<i64> {
    let uptime = node.started.elapsed();
    let since = Some(node.group(group).ok()?.without_quorum()).filter(|since| *since < uptime)?;
    Some((node.params.clock)().saturating_sub(i64::try_from(since.as_micros()).ok()?))
}

/// Whether class `geo` is proven by this survivor's disk: its site has lost neither a voter nor a zone.
pub(super) fn vouches(node: &Replica, chosen: &Record, survivor: u64) -> bool {
    let site = node.topology.site_of(survivor);
    let mut zones = node.topology.zones.iter().filter(|zone| Some(zone.site.as_str()) == site);
    chosen.left_out.is_empty() && !zones.any(|zone| chosen.lost_zones.contains(&zone.name))
}

/// Combines the survivors' contacts, each with whether it [`vouches`]. A receipt may rest on any one that does, so all of those must have watched.
/// `heard_us` is a contact without a tuple, from [`last_quorum_us`]. Pure.
pub(super) fn combine(contacts: &[(Contact, bool)], heard_us: Option<i64>) -> Contact {
    let known = || contacts.iter().filter(|(contact, _)| contact.last_us() != 0);
    let vouching = || known().filter(|(_, vouches)| *vouches).map(|(contact, _)| *contact);
    if let Some(newest) = vouching().max_by_key(Contact::last_us) {
        let doubted = vouching().filter(|contact| !contact.is_vouched()).min_by_key(Contact::last_us);
        return doubted.unwrap_or(newest);
    }
    let newest = known().map(|(contact, _)| *contact).max_by_key(Contact::last_us).unwrap_or_default();
    Contact { quorum_us: 0, echoed_us: newest.last_us().max(heard_us.unwrap_or(0)), ..newest }
}

/// Encodes a contact for a peer message.
pub(super) fn to_wire(contact: Contact) -> v1::PeerProof {
    let Contact { quorum_us, echoed_us, geo_acked, degrade_after_ms, degraded_since } = contact;
    v1::PeerProof { quorum_us, echoed_us, geo_acked, degrade_after_ms, degraded_since, ..Default::default() }
}

/// Decodes a contact from a peer message.
pub(super) fn from_wire(said: Option<v1::PeerProof>) -> Contact {
    let v1::PeerProof { quorum_us, echoed_us, geo_acked, degrade_after_ms, degraded_since, .. } =
        said.unwrap_or_default();
    Contact { quorum_us, echoed_us, geo_acked, degrade_after_ms, degraded_since }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_that_stored_the_tuple_has_watched() {
        // what, the tuple's age, the uptime, the silence (seconds)
        let rows = [
            ("it has waited for an hour", 3_600, 9_000, Some(3_600), true),
            ("it has stopped for the takeover", 3_600, 9_000, None, true),
            ("it was restarted", 3, 2, Some(2), false),
            ("its machine was resumed from a snapshot", 3_600, 9_000, Some(20), false),
            ("its clock was set back", -1, 9_000, Some(20), false),
        ];
        for (what, age, uptime, silence, expected) in rows {
            let watched =
                has_watched(age * 1_000_000, Duration::from_secs(uptime), silence.map(Duration::from_secs));
            assert_eq!(watched, expected, "{what}");
        }
    }

    #[test]
    fn every_voter_of_the_site_must_have_watched() {
        let at = |us| Contact { quorum_us: us, echoed_us: us + 1, ..Contact::default() };
        let (none, restarted) = (Contact::default(), at(5).unvouched());
        let rows = [
            ("both have", vec![(at(5), true), (at(7), true)], None, (7, true)),
            ("one was restarted", vec![(restarted, true), (at(7), true)], None, (5, false)),
            ("a learner has no tuple", vec![(none, true), (at(7), true)], None, (7, true)),
            (
                "a node of the city does not matter",
                vec![(restarted, false), (at(7), true)],
                Some(9),
                (7, true),
            ),
            ("nor does it vouch", vec![(at(7), false), (restarted, true)], None, (5, false)),
            ("only the city is left", vec![(none, false), (at(2), false)], Some(9), (9, false)),
            ("nothing is known", vec![(none, true)], None, (0, false)),
        ];
        for (what, contacts, heard_us, expected) in rows {
            let combined = combine(&contacts, heard_us);
            assert_eq!((combined.last_us(), combined.is_vouched()), expected, "{what}");
        }
    }
}
