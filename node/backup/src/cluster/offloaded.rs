//! Finds in the nodes' statuses which units a backup may hold the only copy of. Pure.

use tercet_proto::v1;
use tercet_storage::GroupId;

use super::sources::{Answer, members};
use crate::Offloaded;

/// The members that offload, each with its archive of a group.
fn archives(
    answers: &[Answer],
    group: GroupId,
) -> impl Iterator<Item = (&v1::NodeStatus, &v1::ArchiveStatus)> {
    members(answers).into_iter().filter_map(move |Answer { status, .. }| {
        let archive = status.groups.iter().find(|of| of.group == group)?.archive.as_ref()?;
        (archive.offloaded_units > 0 || !status.offload_stores.is_empty()).then_some((status, archive))
    })
}

/// The first index of the unit that a file's name or a finding names as `FIRST-LAST`.
fn first_index(text: &str) -> Option<u64> {
    text.split([' ', '/']).find_map(|word| word.split_once('-')?.0.parse().ok())
}

/// The number of oldest units among which the offloaded ones are. A unit with a hole stays on its node, however old it is.
fn offloaded_prefix(archive: &v1::ArchiveStatus) -> u64 {
    archive.offloaded_units + archive.holes
}

/// What is offloaded of a group. A suspect may be another group's, which costs at most one needless read.
pub(super) fn offloaded(answers: &[Answer], group: GroupId) -> Offloaded {
    let mut found = Offloaded::default();
    for (status, archive) in archives(answers, group) {
        found.units = found.units.max(offloaded_prefix(archive));
        let findings = status.offload_stores.iter().flat_map(|store| &store.findings);
        let files = archive.damage.iter().map(|damage| &damage.file);
        found.suspects.extend(findings.chain(files).filter_map(|text| first_index(text)));
    }
    found
}

/// The number of units that the newest checkpoint must cover, so that damage to an offloaded unit does not cut off the history after it.
/// A single run covers all units, because the nodes may offload them long before the next run.
pub(super) fn units_to_cover(answers: &[Answer], group: GroupId, is_single_run: bool) -> u64 {
    let needed = |archive: &v1::ArchiveStatus| {
        if is_single_run || archive.damaged_units > 0 { archive.units } else { offloaded_prefix(archive) }
    };
    archives(answers, group).map(|(_, archive)| needed(archive)).max().unwrap_or(0)
}
