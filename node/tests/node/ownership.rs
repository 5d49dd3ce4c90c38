//! The layers hold: each library's name stays in its room, `unsafe` in one file, no `mod.rs`, no clock in the pure modules.
//!
//! A use of a name outside its room is a design decision: write it down in `docs/contributors`, then change this file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// (needle, paths where it may stand). A path ending in `*` is a prefix.
const ROOMS: &[(&str, &[&str])] = &[
    ("openraft::", &["node/replica/src/raft*", "node/tests/node/raft_conformance.rs", "chaos/src/sim*"]),
    (
        "tonic::",
        // What is compared with speaks gRPC of its own.
        &[
            "proto/*",
            "node/server/src/rpc*",
            "node/replica/src/raft/network*",
            "node/service/src/requests/forward.rs",
            "node/server/src/doors/visitor.rs",
            "bench/src/compare*",
            // It makes calls that the client would split or combine, and chooses its own addresses.
            "bench/src/limits*",
            "bench/src/overload/offer.rs",
            "chaos/src/clients/gateway.rs",
        ],
    ),
    ("rustls::", &["proto/src/tls*"]),
    ("rcgen::", &["proto/src/tls/issue*", "node/tests/node/security*"]),
    // rcgen takes this type. All other dates are jiff's.
    ("OffsetDateTime", &["proto/src/tls/issue*", "node/tests/node/security/pki.rs"]),
    ("aws_lc_rs::digest", &["storage/src/archive/types.rs", "proto/src/canonical/hash.rs"]),
    ("tape_sha256::", &["proto/src/canonical/lanes.rs"]),
    ("sled::", &["storage/src/index*"]),
    ("io_uring::", &["storage/src/disk/uring.rs"]),
    ("unsafe ", &["storage/src/disk/uring*", "node/replica/src/raft/network/resent.rs"]),
    // What a node does is written once. The simulation calls it: a copy of its own would be what is tested.
    ("GroupParams {", &["node/replica/src/replica.rs", "node/replica/src/raft*"]),
    ("Group::start(", &["node/replica/src/replica*"]),
    ("LeadershipPolicy::new(", &["node/replica/src/replica/leadership.rs", "node/ledger/src/placement*"]),
    (".last_leader()", &["node/service/src/requests/route.rs", "node/replica/src/raft*"]),
    (".linearizable_point(", &["node/service/src/requests*", "node/replica/src/raft/group/tests/node.rs"]),
];

/// Ways to make or name a file that neither sync it nor mind whose tree it is in. The product uses `tercet_base::durable`.
const PLAIN_WRITES: &[&str] = &[
    "fs::write(",
    "fs::rename(",
    "fs::copy(",
    "fs::create_dir",
    "fs::hard_link(",
    "File::create",
    "DirBuilder",
    ".create(true)",
    ".create_new(true)",
];

/// Where they may stand, and why.
const OWN_WRITERS: &[(&str, &str)] = &[
    ("storage/base/*", "the writer itself"),
    ("storage/src/disk/directory.rs", "the log orders its own syncs, and tells their failures from others"),
    ("storage/src/folder/dir.rs", "the callers of a `Folder` sync it, as the simulation checks"),
    ("storage/src/files.rs", "notes that a crash may lose"),
    ("node/replica/src/replica/copy/reuse.rs", "a second name for a file that a copy then checks"),
    ("node/datadir/src/keys/check.rs", "a scratch copy of the index"),
    ("node/clearing/src/deliver/folder.rs", "it syncs each folder once, after all renames of a batch"),
    ("node/clearing/src/deliver/publish.rs", "the same for the banks' folders"),
];

/// The modules of the node, from the bottom up: each knows only those before it. A name that two crates have begins with its folder.
const LAYERS: &[&str] = &[
    "compiler",
    "blocking",
    "clock",
    "level",
    "payment",
    "stderr",
    "descriptors",
    "data_dir",
    "epoch",
    "old_ends",
    "metrics",
    "quota",
    "admission",
    "turns",
    "doors",
    "room",
    "backup_age",
    "founding",
    "ballast",
    "copy_on_write",
    "placement",
    "records",
    "left_out",
    "ledger/identity",
    "floors",
    "conversion",
    "doubts",
    "likeness",
    "ledger",
    "premises",
    "access",
    "approval",
    "audit",
    "keys",
    "proof",
    "identity",
    "codec",
    "log",
    "rows",
    "incoming",
    "topology_file",
    "salvage",
    "ends",
    "tail",
    "rebirth",
    "raft",
    "drill",
    "topology_truth",
    "replica",
    "succession",
    "requests",
    "alarms",
    "node",
    "safety",
    "controller",
    "status",
    "rpc",
    "telemetry",
    "server",
    "ctl",
];

/// Modules beside each other that need each other, and why they may.
const CIRCLES: &[(&str, &str)] = &[(
    "node/replica/src/raft: codec, deferred, log_store, snapshot, state_machine, types",
    "openraft's type configuration names the state machine, which needs the others",
)];

/// Needles that must not stand in the pure modules.
const IMPURE: &[&str] = &["std::time", "SystemTime", "Instant", "tokio::", "std::fs", "std::net", "rand::"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_path_buf()
}

fn sources(dir: &Path, into: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("a readable directory").flatten() {
        let path = entry.path();
        if path.is_dir() {
            if path.file_name().is_some_and(|name| name != "target" && name != "generated") {
                sources(&path, into);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            into.push(path);
        }
    }
}

fn all_sources() -> Vec<(String, String)> {
    let root = root();
    let mut paths = Vec::new();
    for package in ["node", "storage", "proto", "chaos", "bench"] {
        sources(&root.join(package), &mut paths);
    }
    assert!(paths.len() > 40, "the walk found the sources");
    let text = |path: &Path| fs::read_to_string(path).expect("a readable source");
    paths
        .iter()
        .map(|path| (path.strip_prefix(&root).expect("below").display().to_string(), text(path)))
        .collect()
}

/// Code without comments and string literals' neighbours: line comments and doc comments do not count as a use.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines()
        .enumerate()
        .map(|(number, line)| (number + 1, line.split("//").next().unwrap_or("")))
        .filter(|(_, line)| !line.trim().is_empty())
}

fn allowed(path: &str, rooms: &[&str]) -> bool {
    rooms.iter().any(|room| room.strip_suffix('*').map_or(path == *room, |prefix| path.starts_with(prefix)))
}

#[test]
fn the_generated_code_is_that_of_the_proto_files() {
    let checksums = include_str!("../../../proto/src/generated/sources.txt");
    assert_ne!(checksums, "");
    for line in checksums.lines() {
        let (recorded, file) = line.split_once(' ').expect("a checksum and a file");
        let source = fs::read(root().join("proto/proto").join(file)).expect("a .proto file");
        let advice = "run `cargo run -p tercet-generate --features compiler`";
        assert_eq!(format!("{:08x}", crc32fast::hash(&source)), recorded, "{file} has changed: {advice}");
    }
}

#[test]
fn every_name_stays_in_its_room() {
    let mut strays = Vec::new();
    for (path, text) in all_sources() {
        if path == "node/tests/node/ownership.rs" {
            continue;
        }
        for (number, line) in code_lines(&text) {
            for (needle, rooms) in ROOMS {
                let bare = line.trim_start();
                let word = *needle == "unsafe " && !bare.starts_with("unsafe ") && !bare.contains(" unsafe ");
                if line.contains(needle) && !word && !allowed(&path, rooms) {
                    strays.push(format!("{path}:{number}: {needle}"));
                }
            }
        }
    }
    assert!(strays.is_empty(), "names outside their room:\n{}", strays.join("\n"));
}

/// The simulation runs the code of clearing and of recovery, so that code reaches its surroundings only through traits.
#[test]
fn clearing_and_recovery_neither_print_nor_read_the_clock() {
    let barred = [
        "println!",
        "print!",
        "stdout",
        "stderr",
        "SystemTime",
        "std::time::Instant",
        "now_utc",
        "clock::",
        "rand::",
        "spawn_blocking",
    ];
    let mut strays = Vec::new();
    for (path, text) in all_sources()
        .iter()
        .filter(|(path, _)| allowed(path, &["node/clearing/*", "node/settlement/*", "node/recovery/*"]))
    {
        for (number, line) in code_lines(text) {
            let is_nonce = path.ends_with("/context.rs") && line.contains("rand::");
            // That test searches the sources for such calls.
            let is_searched = path.ends_with("/notice/tests.rs") && line.contains("r#\"");
            let found = barred.iter().filter(|needle| line.contains(**needle) && !is_nonce && !is_searched);
            strays.extend(found.map(|needle| format!("{path}:{number}: {needle}")));
        }
    }
    assert!(strays.is_empty(), "{}", strays.join("\n"));
}

#[test]
fn the_product_writes_files_through_the_durable_writer() {
    let rooms: Vec<_> = OWN_WRITERS.iter().map(|(room, _)| *room).collect();
    let mut strays = Vec::new();
    for (path, text) in all_sources() {
        let is_product = allowed(&path, &["node/*", "storage/*", "proto/*"]) && path.contains("/src/");
        if !is_product || path.contains("tests") || allowed(&path, &rooms) {
            continue;
        }
        for (number, line) in code_lines(text.split("#[cfg(test)]\nmod tests {").next().unwrap_or("")) {
            // These two are built on the durable writer.
            let line = line.replace("NewFile::", "").replace("ParquetFile::", "");
            let found = PLAIN_WRITES.iter().filter(|needle| line.contains(**needle));
            strays.extend(found.map(|needle| format!("{path}:{number}: {needle}")));
        }
    }
    assert!(strays.is_empty(), "use tercet_base::durable instead:\n{}", strays.join("\n"));
}

#[test]
fn modules_of_the_node_know_only_those_below_them() {
    let place = |name: &str| LAYERS.iter().position(|layer| *layer == name);
    let mut strays = Vec::new();
    for (path, text) in all_sources() {
        let package = path.split('/').nth(1).unwrap_or("");
        let layer = |name: &str| place(&format!("{package}/{name}")).or_else(|| place(name));
        let crates = [
            "node/ledger/src/",
            "node/datadir/src/",
            "node/replica/src/",
            "node/service/src/",
            "node/server/src/",
            "node/src/",
        ];
        let Some(inner) = crates.iter().find_map(|sources| path.strip_prefix(sources)) else { continue };
        let own = inner.split(['/', '.']).next().unwrap_or("");
        if ["lib", "main"].contains(&own) || inner.contains("tests") {
            continue;
        }
        let Some(own) = layer(own) else {
            strays.push(format!("{path}: its module has no place in LAYERS"));
            continue;
        };
        let code = text.split("#[cfg(test)]").next().unwrap_or("");
        for (number, line) in code_lines(code) {
            for used in line.split("crate::").skip(1) {
                let used = used.split(|c: char| !c.is_ascii_lowercase() && c != '_').next().unwrap_or("");
                if layer(used).is_none_or(|used| used > own) {
                    strays.push(format!("{path}:{number}: crate::{used}"));
                }
            }
        }
    }
    assert!(strays.is_empty(), "imports that point up:\n{}", strays.join("\n"));
}

/// An edit in a subcommand rebuilds neither the server nor a harness, and the ledger's tests build without openraft.
#[test]
fn crates_depend_only_on_those_below_them() {
    for (package, barred) in [
        ("node/ledger", &["openraft", "tercet-replica", "tercet-server", "tercet-cli", "tercet-node"][..]),
        (
            "node/clearing",
            &["clap", "indicatif", "tercet-replica", "tercet-server", "tercet-cli", "tercet-node"],
        ),
        ("node/recovery", &["clap", "indicatif", "tercet-server", "tercet-cli", "tercet-node"]),
        ("node/drills", &["clap", "indicatif", "tercet-server", "tercet-cli", "tercet-node"]),
        ("node/cli", &["tercet-server", "tercet-node"]),
        ("node/server", &["tercet-cli", "tercet-node"]),
        ("chaos", &["tercet-server", "tercet-cli", "tercet-node"]),
        ("bench", &["tercet-cli", "tercet-node"]),
    ] {
        let manifest = fs::read_to_string(root().join(package).join("Cargo.toml")).expect("a manifest");
        let manifest: toml::Table = manifest.parse().expect("TOML");
        for section in ["dependencies", "dev-dependencies"].iter().filter_map(|name| manifest.get(*name)) {
            let named: Vec<_> = barred.iter().filter(|name| section.get(**name).is_some()).collect();
            assert!(named.is_empty(), "{package} depends on {named:?}");
        }
    }
}

/// The paths that code names, each from the root of its package. `module` is the path of the module that the code is in.
fn named_paths(module: &[String], code: &str) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    for head in ["crate::", "super::"] {
        for (at, _) in code.match_indices(head) {
            let before = code[..at].chars().next_back();
            if before.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == ':') {
                continue;
            }
            let mut base = if head == "crate::" { Vec::new() } else { module.to_vec() };
            let mut rest = &code[at..];
            while let Some(behind) = rest.strip_prefix("super::") {
                base.pop();
                rest = behind;
            }
            follow(&base, rest.strip_prefix("crate::").unwrap_or(rest), &mut paths);
        }
    }
    paths
}

/// Reads the rest of a path, or of a group of paths in braces. Returns what stands behind it.
fn follow<'a>(base: &[String], code: &'a str, into: &mut Vec<Vec<String>>) -> &'a str {
    let mut code = code.trim_start();
    if let Some(group) = code.strip_prefix('{') {
        code = group.trim_start();
        while !code.is_empty() && !code.starts_with('}') {
            code = follow(base, code, into).trim_start();
            code = code.strip_prefix(',').unwrap_or(code).trim_start();
        }
        return code.strip_prefix('}').unwrap_or(code);
    }
    let end = code.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(code.len());
    let path = [base, &[code[..end].to_owned()]].concat();
    match code[end..].strip_prefix("::") {
        Some(deeper) => follow(&path, deeper, into),
        None => {
            into.push(path);
            // `as Name`, generics and the like: on to what ends this path.
            code[end..].find([',', '}', ';']).map_or("", |next| &code[end + next..])
        }
    }
}

/// Which modules beside each other reach each other: `node/src/raft: gate, proposer`.
fn circles() -> Vec<String> {
    let mut uses: BTreeMap<String, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for (path, text) in all_sources() {
        let Some((package, inner)) = path.split_once("/src/") else { continue };
        if inner.contains("tests") {
            continue;
        }
        let module: Vec<String> = inner.trim_end_matches(".rs").split('/').map(str::to_owned).collect();
        let code: Vec<&str> =
            code_lines(text.split("#[cfg(test)]").next().unwrap_or("")).map(|(_, line)| line).collect();
        for named in named_paths(&module, &code.join("\n")) {
            let shared = module.iter().zip(&named).take_while(|(own, named)| own == named).count();
            if let (Some(own), Some(used)) = (module.get(shared), named.get(shared)) {
                let room = [&[format!("{package}/src")], &module[..shared]].concat().join("/");
                uses.entry(room).or_default().entry(own.clone()).or_default().insert(used.clone());
            }
        }
    }
    let mut found = BTreeSet::new();
    for (room, uses) in &uses {
        let reach = |from: &String| {
            let (mut seen, mut open) = (BTreeSet::new(), vec![from]);
            while let Some(module) = open.pop() {
                for next in uses.get(module).into_iter().flatten().filter(|next| uses.contains_key(*next)) {
                    if seen.insert(next) {
                        open.push(next);
                    }
                }
            }
            seen
        };
        for module in uses.keys().filter(|module| reach(module).contains(module)) {
            let members = reach(module).into_iter().filter(|other| reach(other).contains(module));
            found.insert(format!("{room}: {}", members.cloned().collect::<Vec<_>>().join(", ")));
        }
    }
    found.into_iter().collect()
}

#[test]
fn modules_beside_each_other_form_no_circles() {
    let found = circles();
    let known: Vec<_> = CIRCLES.iter().map(|(circle, _)| *circle).collect();
    assert_eq!(found, known, "circles of modules; each that must be is named in CIRCLES with its reason");
}

#[test]
fn the_folders_of_subcommands_share_only_what_is_common() {
    let folders = ["journals", "clearing", "cluster", "recovery", "storage", "security"];
    let mut strays = Vec::new();
    for (path, text) in all_sources() {
        let Some(inner) = path.strip_prefix("node/cli/src/") else { continue };
        if inner == "lib.rs" || inner.contains("tests") {
            continue;
        }
        let module: Vec<String> = inner.trim_end_matches(".rs").split('/').map(str::to_owned).collect();
        let code: Vec<&str> =
            code_lines(text.split("#[cfg(test)]").next().unwrap_or("")).map(|(_, line)| line).collect();
        for named in named_paths(&module, &code.join("\n")) {
            if named[0] != module[0] && folders.contains(&named[0].as_str()) {
                strays.push(format!("{path}: crate::{}", named.join("::")));
            }
        }
    }
    assert!(strays.is_empty(), "move these to `common`:\n{}", strays.join("\n"));
}

#[test]
fn the_ledger_and_the_placement_are_pure() {
    let mut strays = Vec::new();
    for (path, text) in all_sources() {
        if !path.starts_with("node/ledger/src/") {
            continue;
        }
        let code = text.split("#[cfg(test)]").next().unwrap_or("").to_owned();
        for (number, line) in code_lines(&code) {
            for needle in IMPURE.iter().filter(|needle| line.contains(**needle)) {
                strays.push(format!("{path}:{number}: {needle}"));
            }
        }
    }
    let tests: Vec<_> = strays.iter().filter(|stray| !stray.contains("/tests")).collect();
    assert!(tests.is_empty(), "clocks, randomness or I/O in pure modules:\n{tests:?}");
}

#[test]
fn every_file_says_what_it_is_about_and_is_about_one_thing() {
    let mut faults = Vec::new();
    for (path, text) in all_sources() {
        if path.ends_with("/mod.rs") {
            faults.push(format!("{path}: use foo.rs + foo/ instead of mod.rs"));
        }
        if !text.trim_start_matches("#![").contains("//!") {
            faults.push(format!("{path}: does not open with what it is about"));
        }
        let lines = text.split("#[cfg(test)]").next().unwrap_or("").lines().count();
        if lines > 550 && !path.contains("/tests") {
            faults.push(format!("{path}: {lines} lines before its tests"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
