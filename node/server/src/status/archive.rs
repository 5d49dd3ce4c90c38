//! The archive and the tables in a node's status, with their warnings and gauges.
//!
//! Invariant: nothing here reads a file.

use tercet_proto::v1;
use tercet_storage::archive::{Damage, Fault, StoreStatus, UnitInfo};

use crate::node::Node;
use crate::replica::archive::log_bound_segments;

/// So many damaged units of a group, or stray files, are named.
const NAMED: usize = 16;
/// The units in one answer.
const PAGE_UNITS: usize = 1_000;

impl Node {
    /// Adds the archive to a status whose groups are complete.
    pub(super) fn with_archive(&self, mut status: v1::NodeStatus) -> v1::NodeStatus {
        let archive = self.log().archive();
        let damage = archive.map(|archive| archive.damage()).unwrap_or_default();
        for group in &mut status.groups {
            let own = damage.iter().filter(|damage| damage.group == group.group);
            let figures = self.archive_status(group.group, own.take(NAMED).map(unit_damage).collect());
            group.archive = Some(figures).filter(|figures| *figures != v1::ArchiveStatus::default());
        }
        status.log_segments = self.log().segment_count() as u64;
        status.log_bound_segments = log_bound_segments(self.groups.count()).into();
        status.stray_files = archive.iter().flat_map(|archive| archive.strays()).take(NAMED).collect();
        status.offload_stores =
            archive.iter().flat_map(|archive| archive.stores()).map(offload_store).collect();
        status.key_filter_cap_bytes = self.key_filter_cap();
        let pinning = self.log().oldest_group().map(|(group, _)| group);
        status.warnings.extend(warnings(&status, pinning));
        let doubts = archive.iter().flat_map(|archive| archive.store_doubts());
        status.warnings.extend(doubts.map(|why| format!("it keeps its units: {why}")));
        status
    }

    fn archive_status(&self, group: u32, damage: Vec<v1::UnitDamage>) -> v1::ArchiveStatus {
        let archive = self.log().archive();
        let totals = archive.map(|archive| archive.totals(group)).unwrap_or_default();
        let newest = archive.and_then(|archive| archive.newest(group)?.id);
        let tables = self.table_status(group);
        v1::ArchiveStatus {
            units: totals.units,
            unit_bytes: totals.file_bytes,
            payload_bytes: totals.payload_bytes,
            archived_records: totals.records,
            purged_records: self.log().state(group).purged.map_or(0, |purged| purged.index + 1),
            uncompressed_units: totals.uncompressed_units,
            newest_unit_id: newest.map(|id| id.to_string()).unwrap_or_default(),
            damaged_units: totals.damaged_units,
            holes: totals.holes,
            damage,
            tables: tables.tables,
            table_bytes: tables.bytes,
            keys: tables.keys,
            marks: tables.marks,
            filter_bytes: tables.filter_bytes,
            loaded_filter_bytes: tables.loaded_filter_bytes,
            // A node converts its index before it serves.
            converting: false,
            unconverted_keys: 0,
            index_lost: tables.lost.unwrap_or_default(),
            offloaded_units: totals.offloaded_units,
            offloaded_payload_bytes: totals.offloaded_payload_bytes,
        }
    }

    /// One page of a group's units.
    pub(crate) fn list_units(&self, request: &v1::ListUnitsRequest) -> v1::ListUnitsResponse {
        let at = |index| self.log().archive()?.unit_at(request.group, index);
        let units = std::iter::successors(at(request.from_index), |unit| at(unit.last + 1));
        v1::ListUnitsResponse { units: units.take(PAGE_UNITS).map(archived_unit).collect() }
    }
}

pub(crate) fn archived_unit(unit: UnitInfo) -> v1::ArchivedUnit {
    v1::ArchivedUnit {
        file: unit.path(),
        first_index: unit.first,
        last_index: unit.last,
        id: unit.id.map(|id| id.to_string()).unwrap_or_default(),
        file_bytes: unit.file_bytes,
        payload_bytes: unit.payload_bytes,
        compressed: unit.is_compressed,
        offloaded: unit.is_offloaded,
    }
}

fn offload_store(store: StoreStatus) -> v1::OffloadStore {
    v1::OffloadStore {
        url: store.name,
        away: store.away.unwrap_or_default(),
        bad_objects: store.bad.len() as u64,
        findings: store.bad.into_iter().take(NAMED).map(|bad| bad.message).collect(),
        reads: store.reads,
        waits_for: store.waits_for.unwrap_or_default(),
    }
}

/// What operators must hear of the stores of offloaded units.
fn store_warnings(status: &v1::NodeStatus) -> Vec<String> {
    let mut warnings = Vec::new();
    let archives = status.groups.iter().filter_map(|group| group.archive.as_ref());
    let offloaded: u64 = archives.map(|archive| archive.offloaded_units).sum();
    if offloaded > 0 && status.offload_stores.is_empty() {
        warnings.push("its offloaded units cannot be read: start it with --offload".to_owned());
    }
    for v1::OffloadStore { url, away, bad_objects, findings, .. } in &status.offload_stores {
        if !away.is_empty() {
            warnings.push(format!("its offload store {url} cannot be used: {away}"));
        }
        if let Some(finding) = findings.first() {
            let more = if *bad_objects > 1 {
                format!(", and {} more are bad", bad_objects - 1)
            } else {
                String::new()
            };
            warnings.push(format!(
                "in its offload store {url}, {finding}{more}; `tercet backup run --repair` writes them again"
            ));
        }
    }
    warnings
}

fn unit_damage(damage: &Damage) -> v1::UnitDamage {
    v1::UnitDamage {
        file: damage.path(),
        fault: damage.fault.name().to_owned(),
        unreadable_records: damage.unreadable_records(),
        message: damage.to_string(),
    }
}

/// The memory that the whole filters of all groups' keys need.
pub(crate) fn key_filter_bytes(status: &v1::NodeStatus) -> u64 {
    status.groups.iter().filter_map(|group| group.archive.as_ref()).map(|archive| archive.filter_bytes).sum()
}

/// Warns when the filters need four fifths of their memory.
fn filter_warning(needed: u64, cap: u64) -> Option<String> {
    let when = if needed > cap { "so" } else { "and beyond that" };
    (needed > cap - cap / 5).then(|| {
        format!(
            "its key filters need {} MiB and may take {} MiB, {when} new keys cost reads: give it more memory, or raise --key-filter-mib",
            needed.div_ceil(1 << 20),
            cap >> 20
        )
    })
}

/// What operators must hear of the archive. `pinning` is the group with records in the oldest segment.
fn warnings(status: &v1::NodeStatus, pinning: Option<u32>) -> Vec<String> {
    let mut warnings = store_warnings(status);
    warnings.extend(filter_warning(key_filter_bytes(status), status.key_filter_cap_bytes));
    let (segments, bound) = (status.log_segments, status.log_bound_segments);
    if bound > 0 && segments > bound {
        let which = pinning.map(|group| format!(": group {group} is not archived yet")).unwrap_or_default();
        warnings.push(format!("its log has {segments} segments, more than its bound of {bound}{which}"));
    }
    for group in &status.groups {
        let (number, Some(archive)) = (group.group, &group.archive) else { continue };
        for damage in &archive.damage {
            let remedy = if damage.fault == Fault::Hole.name() && !status.offload_stores.is_empty() {
                "they are lost in every store, too: put the unit's object back, or use `tercet archive repair` with another backup"
            } else if damage.fault == Fault::Hole.name() {
                "`tercet archive repair` can take them from an older directory"
            } else if damage.fault == Fault::Stores.name() {
                "it is repaired from a node that still has it, or when its object is put back; it gets a hole once every voter and \
                 every store confirms the loss"
            } else {
                "it is repaired from the other nodes"
            };
            warnings.push(format!("group {number}: {}; {remedy}", damage.message));
        }
        let unnamed = (archive.damaged_units + archive.holes).saturating_sub(archive.damage.len() as u64);
        if unnamed > 0 {
            warnings.push(format!("group {number}: {unnamed} more units are damaged or missing"));
        }
        if !archive.index_lost.is_empty() {
            warnings.push(format!(
                "group {number}: its index is lost, and is built anew: {}",
                archive.index_lost
            ));
        }
    }
    let stray = |file| format!("{file} is no unit of this archive, and is not read: remove it");
    warnings.extend(status.stray_files.iter().map(stray));
    warnings
}

/// The archive's gauges of one group.
pub(crate) fn gauges(group: &v1::GroupStatus) -> [(&'static str, u64); 21] {
    let (archive, copy) = (group.archive.clone().unwrap_or_default(), group.copy.clone().unwrap_or_default());
    [
        ("units", archive.units),
        ("unit_bytes", archive.unit_bytes),
        ("payload_bytes", archive.payload_bytes),
        ("archived_records", archive.archived_records),
        ("purged_records", archive.purged_records),
        ("uncompressed_units", archive.uncompressed_units),
        ("damaged_units", archive.damaged_units),
        ("holes", archive.holes),
        ("offloaded_units", archive.offloaded_units),
        ("offloaded_payload_bytes", archive.offloaded_payload_bytes),
        ("tables", archive.tables),
        ("table_bytes", archive.table_bytes),
        ("keys", archive.keys),
        ("marks", archive.marks),
        ("filter_bytes", archive.filter_bytes),
        ("loaded_filter_bytes", archive.loaded_filter_bytes),
        ("unconverted_keys", archive.unconverted_keys),
        ("index_lost", u64::from(!archive.index_lost.is_empty())),
        ("copying", u64::from(group.copy.is_some())),
        ("copied_bytes", copy.copied_bytes),
        ("copy_total_bytes", copy.total_bytes),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_is_a_warning_only_where_it_has_a_bound() {
        for (log_segments, log_bound_segments, warned) in [(8, 8, 0), (9, 8, 1), (900, 0, 0)] {
            let status = v1::NodeStatus { log_segments, log_bound_segments, ..Default::default() };
            assert_eq!(warnings(&status, Some(3)).len(), warned, "{log_segments} {log_bound_segments}");
        }
    }

    #[test]
    fn filters_are_a_warning_before_they_outgrow_their_memory() {
        for (mib, said) in [(40, None), (41, Some("82 MiB and may take 100 MiB, and")), (51, Some("MiB, so"))]
        {
            let archive = Some(v1::ArchiveStatus { filter_bytes: mib << 20, ..Default::default() });
            let groups = vec![v1::GroupStatus { archive, ..Default::default() }; 2];
            let status = v1::NodeStatus { groups, key_filter_cap_bytes: 100 << 20, ..Default::default() };
            let warned = warnings(&status, None).pop();
            assert_eq!(warned.is_some(), said.is_some(), "{warned:?}");
            assert!(
                warned.as_ref().zip(said).is_none_or(|(warned, said)| warned.contains(said)),
                "{warned:?}"
            );
        }
    }

    #[test]
    #[expect(clippy::single_range_in_vec_init, reason = "it is a list of ranges")]
    fn damage_is_named_by_its_file_and_the_rest_is_counted() {
        let hole = Damage {
            group: 2,
            first: 0,
            last: 9,
            fault: Fault::Hole,
            lost: vec![3..=4],
            is_offloaded: false,
        };
        let archive = v1::ArchiveStatus {
            damage: vec![unit_damage(&hole)],
            holes: 1,
            damaged_units: 20,
            index_lost: "tables/2/x.table is missing".to_owned(),
            ..Default::default()
        };
        let groups = vec![v1::GroupStatus { group: 2, archive: Some(archive), ..Default::default() }];
        let said = warnings(&v1::NodeStatus { groups, ..Default::default() }, None);
        let named = ["archive/2/0-9.unit has a hole", "20 more units", "tables/2/x.table"];
        assert!(
            said.len() == 3 && said.iter().zip(named).all(|(said, named)| said.contains(named)),
            "{said:?}"
        );
    }
}
