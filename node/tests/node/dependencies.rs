//! What the crates link, directly or through other crates of the workspace. `node/README.md` draws it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

fn manifest(folder: &str) -> toml::Table {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder).join("Cargo.toml");
    fs::read_to_string(path).expect("a manifest").parse().expect("TOML")
}

/// The dependencies of a crate and of the workspace's crates below it, without those of tests.
fn linked_by(package: &str) -> BTreeSet<String> {
    let root = manifest(".");
    let (mut linked, mut open) = (BTreeSet::new(), vec![package.to_owned()]);
    while let Some(name) = open.pop() {
        let declared = root["workspace"]["dependencies"].get(&name).expect("the workspace declares it");
        let Some(folder) = declared.get("path").and_then(toml::Value::as_str) else { continue };
        let own = manifest(folder);
        for dependency in own["dependencies"].as_table().expect("a table").keys() {
            if linked.insert(dependency.clone()) {
                open.push(dependency.clone());
            }
        }
    }
    linked
}

#[test]
fn no_node_links_the_readers_of_banks_files() {
    assert!(linked_by("tercet-recovery").contains("calamine"), "indirect dependencies are found");
    for package in ["tercet-server", "tercet-service"] {
        let linked = linked_by(package);
        for barred in ["tercet-iso20022", "calamine", "quick-xml"] {
            assert!(!linked.contains(barred), "{package} links {barred}");
        }
    }
}

#[test]
fn no_tool_needs_raft() {
    assert!(linked_by("tercet-server").contains("openraft"), "indirect dependencies are found");
    for tool in ["backup", "clearing", "cli", "datadir", "export", "migrate", "recovery"] {
        let linked = linked_by(&format!("tercet-{tool}"));
        for barred in ["openraft", "tercet-replica"] {
            assert!(!linked.contains(barred), "tercet-{tool} links {barred}");
        }
    }
}
