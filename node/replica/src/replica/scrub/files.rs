//! Notices within seconds that a unit or a table is missing or has another length. A round of the scrubber may take days.
//!
//! Invariant: a difference only makes the file be checked, because it may have been replaced in good order meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tercet_storage::archive::{self, Archive, UnitInfo};
use tercet_storage::folder::Folder;

use crate::blocking::wait_for;
use crate::raft::group::Group;
use crate::replica::Replica;

/// The pause between two looks, and what each unit adds to it.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_PER_UNIT: Duration = Duration::from_millis(1);

/// Looks until the future is dropped.
pub(in crate::replica) async fn watch(replica: Arc<Replica>) {
    let Some(archive) = replica.log().archive() else { return };
    loop {
        let units: u64 = archive.groups().into_iter().map(|group| archive.totals(group).units).sum();
        tokio::time::sleep(LOOK_INTERVAL + INTERVAL_PER_UNIT * u32::try_from(units).unwrap_or(u32::MAX))
            .await;
        for group in archive.groups() {
            for unit in wait_for(|| changed_units(archive, group)) {
                let mut check = archive.check(group, unit.first);
                while wait_for(|| check.step()).is_ok_and(|step| !step.is_done) {
                    tokio::task::yield_now().await;
                }
            }
        }
        for group in replica.groups.running().iter() {
            wait_for(|| check_tables(&**archive.folder(), group));
        }
    }
}

/// The units whose files have another length than the archive knows. That includes a missing one that was put back.
fn changed_units(archive: &Archive, group: u32) -> Vec<UnitInfo> {
    let mut units = archive.units(group);
    let Ok(listed) = archive.folder().list(&format!("{}/{group}", archive::DIR)) else { return Vec::new() };
    let lengths: BTreeMap<_, _> =
        listed.into_iter().filter_map(|file| Some((file.name, file.bytes?))).collect();
    units.retain(|unit| {
        let bytes = lengths.get(&unit.name()).copied().unwrap_or(0);
        bytes != unit.file_bytes && archive.unit_at(group, unit.first) == Some(*unit)
    });
    units
}

fn check_tables(folder: &dyn Folder, group: &Group) {
    let tables = group.state().ledger().tables().list().to_vec();
    for table in tables {
        if folder.len(table.path()).ok() != Some(table.info().bytes())
            && let Err(error) = table.check().step(1)
        {
            group.state().ledger().tables().report(&error);
        }
    }
}
