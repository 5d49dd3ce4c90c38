//! Without `--migrate`, a node leaves a directory of levels 1 to 4 as it is, and names both ways to upgrade.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::cluster::{Cluster, LOWEST_LEVEL, fixtures, names_in};

#[test]
fn an_old_directory_is_refused_and_not_changed() {
    let mut levels = Vec::new();
    for fixture in fixtures() {
        let cluster = Cluster::unpack(&fixture);
        for name in cluster.topology.nodes.iter().map(|node| node.name.as_str()) {
            let Some(level) = cluster.level_of(name).filter(|level| *level < LOWEST_LEVEL) else { continue };
            let place = format!("{}, {name}", fixture.display());
            let before = contents(&cluster.path(name));
            let ended = cluster.run(&cluster.serve_line(name)).expect(&place);
            assert_eq!(ended.code, Some(78), "{place}: {ended:?}");
            assert!(
                ended.stderr.contains("--migrate") && ended.stderr.contains("0.5.0"),
                "{place}: {ended:?}"
            );
            let after = contents(&cluster.path(name));
            let changed =
                before.keys().chain(after.keys()).find(|path| before.get(*path) != after.get(*path));
            assert_eq!(changed, None, "{place}");
            levels.push(level);
        }
    }
    assert!((1..LOWEST_LEVEL).all(|level| levels.contains(&level)), "only {levels:?} were tried");
}

/// The bytes of every file below a folder. A folder has `None`.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for path in names_in(folder).iter().map(|name| folder.join(name)) {
        if path.is_dir() {
            found.append(&mut contents(&path));
            found.insert(path, None);
        } else {
            let bytes = fs::read(&path).expect("a file");
            found.insert(path, Some(bytes));
        }
    }
    found
}
