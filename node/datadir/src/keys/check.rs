//! Checks the tables of a data directory whose node is stopped.
//!
//! Invariant: the directory is not changed. Opening an index writes to it, so a copy is opened.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use tercet_storage::StoreId;
use tercet_storage::cipher::{self, Key};
use tercet_storage::folder::{DirFolder, Folder};
use tercet_storage::index::{Index, IndexError, TableOptions};
use tercet_storage::table::{Table, TableError, TableInfo, path_of};

use super::SledKeys;
use crate::ledger::{listed_tables, needs_conversion};

/// What [`check_tables`] has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TablesChecked {
    /// The number of tables that the index lists.
    pub tables: u64,
    /// Their size.
    pub bytes: u64,
    /// What is missing or damaged. Each names its file.
    pub faults: Vec<String>,
}

/// Reads every table that the index lists. `scratch` is an empty directory for the index's copy.
///
/// # Errors
/// The index cannot be copied or opened, or the process lacks descriptors.
pub fn check_tables(data_dir: &Path, key: Option<&Key>, scratch: &Path) -> io::Result<TablesChecked> {
    let mut checked = TablesChecked::default();
    let (original, copy) = (data_dir.join("index"), scratch.join("index"));
    if !original.try_exists()? {
        if data_dir.join(tercet_storage::table::DIR).try_exists()? {
            let why = "index: it is missing, so no table can be checked; the next start builds both anew";
            checked.faults.push(why.to_owned());
        }
        return Ok(checked);
    }
    copy_dir(&original, &copy)?;
    let index = Arc::new(Index::open_keyed(&copy, key).map_err(io::Error::other)?);
    let listed = match index.moved_aside() {
        Some(_) => Err("it is damaged".to_owned()),
        None => all_listed(&index).map_err(|error| error.to_string()),
    };
    let folder = cipher::folder(DirFolder::new(data_dir), key);
    let unlisted =
        |why| checked.faults.push(format!("index: {why}; the next start builds it and its tables anew"));
    for (group, info) in listed.map_err(unlisted).unwrap_or_default() {
        (checked.tables, checked.bytes) = (checked.tables + 1, checked.bytes + info.bytes());
        match read_whole(&folder, group, &info) {
            Ok(()) => {}
            Err(error) if error.damaged_path().is_some() => checked.faults.push(error.to_string()),
            Err(error) => return Err(io::Error::other(error)),
        }
    }
    Ok(checked)
}

/// Opens a copy of a data directory's index and tables. `scratch` is an empty directory for it.
///
/// # Errors
/// They cannot be copied or opened.
pub fn copy_index(data_dir: &Path, key: Option<&Key>, scratch: &Path) -> io::Result<Arc<Index>> {
    for part in ["index", tercet_storage::table::DIR] {
        copy_part(data_dir, part, scratch)?;
    }
    let index = Index::open_keyed(&scratch.join("index"), key).map_err(io::Error::other)?;
    index.attach(cipher::folder(DirFolder::new(scratch), key), TableOptions::default());
    Ok(Arc::new(index))
}

/// Opens a copy of a data directory's index in `scratch`, and reads every row. The directory's tables are attached for reading, or a
/// copy of them if one of the `groups` needs a conversion.
/// `None`: the index is missing or damaged, or does not belong to the log with the id `store`.
///
/// # Errors
/// The index cannot be copied, or the system refuses to open or read the copy.
pub fn read_index(
    data_dir: &Path,
    key: Option<&Key>,
    store: StoreId,
    groups: u32,
    scratch: &Path,
) -> io::Result<Option<Arc<Index>>> {
    let original = data_dir.join("index");
    if !original.try_exists()? {
        return Ok(None);
    }
    let copy = scratch.join("index");
    copy_dir(&original, &copy)?;
    let scanned = Index::open_of_keyed(&copy, store, key)
        .and_then(|index| index.scan_prefix(&[], &mut |_, _| true).map(|()| index));
    match scanned {
        Ok(index) if index.moved_aside().is_none() => {
            let keys = SledKeys(Arc::new(index));
            let is_old = (0..groups).any(|group| needs_conversion(group, &keys).unwrap_or(true));
            if is_old {
                copy_part(data_dir, tercet_storage::table::DIR, scratch)?;
            }
            let folder = DirFolder::new(if is_old { scratch } else { data_dir });
            keys.0.attach(cipher::folder(folder, key), TableOptions::default());
            Ok(Some(keys.0))
        }
        Ok(_) | Err(IndexError::Damaged { .. }) => Ok(None),
        Err(error) => Err(io::Error::other(error)),
    }
}

fn read_whole(folder: &Arc<dyn Folder>, group: u32, info: &TableInfo) -> Result<(), TableError> {
    let mut check = Table::open(folder.clone(), &path_of(group, info.id), info)?.check();
    while !check.step(u64::MAX)? {}
    Ok(())
}

/// The tables of all groups that have rows.
fn all_listed(index: &Arc<Index>) -> Result<Vec<(u32, TableInfo)>, Box<dyn std::error::Error>> {
    let (mut listed, mut from) = (Vec::new(), Some(0_u32));
    while let Some(first) = from {
        let mut found = None;
        index.scan_from(&[], &first.to_be_bytes(), &mut |key, _| {
            found = key.first_chunk().copied().map(u32::from_be_bytes);
            false
        })?;
        let Some(group) = found else { break };
        listed.extend(listed_tables(group, &SledKeys(index.clone()))?.into_iter().map(|info| (group, info)));
        from = group.checked_add(1);
    }
    Ok(listed)
}

fn copy_part(data_dir: &Path, part: &str, scratch: &Path) -> io::Result<()> {
    if data_dir.join(part).try_exists()? {
        copy_dir(&data_dir.join(part), &scratch.join(part))
    } else {
        Ok(())
    }
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else if kind.is_file() {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
