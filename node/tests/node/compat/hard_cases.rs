//! The fixtures of the hard cases are what their names say. Their transcripts would pass with ordinary directories, too.

use tercet_node::identity::key::unlock;
use tercet_storage::archive::Archive;
use tercet_storage::cipher::{self, KeySource, WrappingKeys};
use tercet_storage::folder::DirFolder;
use tercet_storage::index::Index;

use super::cluster::Cluster;
use super::lists::fixtures_folder;

/// The stages of an index, as its row `T` stores them. At the first, it has no such row.
const RUNS: u8 = 0;
const CONVERTING: u8 = 1;
const TABLES: u8 = 2;
const CONVERTING_FACTS: u8 = 3;
const FACTS: u8 = 4;

/// What a stopped node has of group 0.
#[derive(Debug)]
struct Stored {
    is_encrypted: bool,
    has_hole: bool,
    is_offloaded: bool,
    stage: u8,
    has_tables: bool,
    /// Which of keys (`K`), marks (`P`) and returns (`V`) the index still has.
    in_index: String,
}

fn stored(cluster: &Cluster, name: &str) -> Stored {
    let directory = cluster.path(name);
    let key =
        unlock(&directory, &WrappingKeys::load(&[KeySource::File(cluster.path("node.key"))])).expect(name);
    let archive = Archive::read_only(cipher::folder(DirFolder::new(&directory), key.as_ref())).expect(name);
    let index = Index::open_keyed(&directory.join("index"), key.as_ref()).expect(name);
    let prefix = |tag: char| [0, 0, 0, 0, tag as u8];
    let rows = |tag: char| {
        let mut count = 0;
        let scanned = index.scan_prefix(&prefix(tag), &mut |_, _| {
            count += 1;
            true
        });
        scanned.map(|()| count).expect(name)
    };
    Stored {
        is_encrypted: key.is_some(),
        has_hole: archive.totals(0).holes > 0,
        is_offloaded: archive.last_offloaded(0).is_some(),
        stage: index.get(&prefix('T')).expect(name).map_or(RUNS, |row| row[0]),
        has_tables: rows('T') > 1,
        in_index: "KPV".chars().filter(|tag| rows(*tag) > 0).collect(),
    }
}

#[test]
fn no_node_can_rebuild_its_index_from_its_own_log() {
    for (fixture, level, is_encrypted, has_hole, is_offloaded) in [
        ("d48d819/holed", 2, false, true, false),
        ("d48d819/encrypted", 2, true, true, true),
        ("4d67b23/offloaded", 3, false, false, true),
        ("0e1e82f/encrypted", 4, true, true, true),
    ] {
        let cluster = Cluster::unpack(&fixtures_folder().join(fixture));
        for name in cluster.topology.nodes.iter().map(|node| node.name.as_str()) {
            let found = stored(&cluster, name);
            assert_eq!(
                (cluster.level_of(name), found.is_encrypted, found.has_hole, found.is_offloaded),
                (Some(level), is_encrypted, has_hole, is_offloaded),
                "{fixture}, {name}"
            );
        }
    }
}

#[test]
fn nodes_were_stopped_at_each_stage_of_their_conversion() {
    // For a1, b1 and c1: the stage, whether tables are listed, and what the index still has.
    for (fixture, level, nodes) in [
        (
            "d48d819/converting",
            2,
            [(RUNS, false, "KPV"), (CONVERTING, true, "KPV"), (CONVERTING, true, "PV")],
        ),
        (
            "4d67b23/converting_facts",
            3,
            [(TABLES, true, "V"), (CONVERTING_FACTS, true, "V"), (FACTS, true, "")],
        ),
        (
            "bc9efbb/unconverted",
            5,
            [(RUNS, false, "KPV"), (CONVERTING, true, "KPV"), (CONVERTING_FACTS, true, "V")],
        ),
    ] {
        let cluster = Cluster::unpack(&fixtures_folder().join(fixture));
        for (name, expected) in ["a1", "b1", "c1"].into_iter().zip(nodes) {
            let found = stored(&cluster, name);
            assert_eq!(cluster.level_of(name), Some(level), "{fixture}, {name}");
            assert_eq!(
                (found.stage, found.has_tables, found.in_index.as_str()),
                expected,
                "{fixture}, {name}"
            );
        }
    }
}
