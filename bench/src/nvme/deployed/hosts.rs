//! Decides which of the hosts' files belongs to which node.
//!
//! Invariant: a file that may describe another disk than the node has now is not used, and every file that is not used has a doubt.

use serde::{Deserialize, Serialize};

use crate::host::Host;
use crate::preflight::Level;

const DAY_S: u64 = 86_400;
/// Disks, kernels and mounts change. A file from this far in the future has a wrong date, and so no known age.
pub(super) const AGE_DAYS_MAX: u64 = 30;

/// Something that is wrong with the hosts' files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Doubt {
    /// No file is used for these nodes.
    Missing {
        nodes: Vec<String>,
    },
    /// The file is used, although it names no cluster.
    Unchecked {
        file: String,
    },
    OtherCluster {
        file: String,
    },
    OtherNode {
        file: String,
        node: String,
    },
    /// The node has had another data directory since.
    Replaced {
        file: String,
        node: String,
    },
    Old {
        file: String,
        days: u64,
    },
    /// Its writes were not durable.
    Void {
        file: String,
        why: String,
    },
    /// A file of the same node is as new or newer.
    Duplicate {
        file: String,
        node: String,
    },
}

/// Gives each node the newest of the files that fit it. Each file comes with its name.
pub(super) fn assign(
    nodes: &mut [Node],
    cluster_id: &str,
    mut files: Vec<(String, Host)>,
    now_s: i64,
) -> Vec<Doubt> {
    files.sort_by_key(|(_, host)| (host.cluster_id.is_none(), std::cmp::Reverse(host.measured_at_s)));
    let mut doubts = Vec::new();
    for (file, host) in files {
        let (node, days) = (host.node.clone(), host.measured_at_s.abs_diff(now_s) / DAY_S);
        let void = host.findings.iter().find(|finding| finding.level == Level::Void);
        let differ =
            |one: &Option<String>, other: &Option<String>| one.is_some() && other.is_some() && one != other;
        doubts.push(match (nodes.iter_mut().find(|known| known.name == node), void) {
            _ if host.cluster_id.as_ref().is_some_and(|id| id != cluster_id) => Doubt::OtherCluster { file },
            (None, _) => Doubt::OtherNode { file, node },
            (Some(known), _) if differ(&known.incarnation, &host.incarnation) => {
                Doubt::Replaced { file, node }
            }
            _ if days > AGE_DAYS_MAX => Doubt::Old { file, days },
            (_, Some(void)) => Doubt::Void { file, why: void.why.clone() },
            (Some(known), _) if known.host.is_some() => Doubt::Duplicate { file, node },
            (Some(known), None) => match known.host.insert(host).cluster_id {
                Some(_) => continue,
                None => Doubt::Unchecked { file },
            },
        });
    }
    let missing: Vec<String> =
        nodes.iter().filter(|node| node.host.is_none()).map(|node| node.name.clone()).collect();
    doubts.extend((!missing.is_empty()).then_some(Doubt::Missing { nodes: missing }));
    doubts
}

/// A member of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) zone: String,
    pub(crate) site: String,
    /// The number of its data directory; none if it did not answer.
    pub(crate) incarnation: Option<String>,
    /// None: no file of its host is used.
    pub(crate) host: Option<Host>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::preflight::Finding;

    #[test]
    fn only_the_newest_file_of_this_node_and_this_disk_is_used() {
        let host = |write_us| Host::example("a1", write_us);
        let aged = |days: i64, write_us| Host { measured_at_s: -days * 86_400, ..host(write_us) };
        let unchecked = || Host { cluster_id: None, incarnation: None, ..host(3.0) };
        let void =
            Finding { what: String::new(), found: String::new(), level: Level::Void, why: "memory".into() };
        let (first, second, a1) = (|| "0".to_owned(), || "1".to_owned(), || "a1".to_owned());
        let rows = [
            (vec![host(1.0)], Some(1.0), None),
            (vec![], None, None),
            (vec![aged(30, 1.0)], Some(1.0), None),
            (vec![aged(31, 1.0)], None, Some(Doubt::Old { file: first(), days: 31 })),
            (vec![aged(-99, 1.0), host(2.0)], Some(2.0), Some(Doubt::Old { file: first(), days: 99 })),
            (
                vec![aged(2, 1.0), aged(1, 2.0)],
                Some(2.0),
                Some(Doubt::Duplicate { file: first(), node: a1() }),
            ),
            (vec![host(1.0), host(1.0)], Some(1.0), Some(Doubt::Duplicate { file: second(), node: a1() })),
            (vec![unchecked()], Some(3.0), Some(Doubt::Unchecked { file: first() })),
            (
                vec![unchecked(), aged(1, 2.0)],
                Some(2.0),
                Some(Doubt::Duplicate { file: first(), node: a1() }),
            ),
            (
                vec![Host { cluster_id: Some("other".into()), ..host(1.0) }, aged(1, 2.0)],
                Some(2.0),
                Some(Doubt::OtherCluster { file: first() }),
            ),
            (
                vec![Host::example("z9", 1.0)],
                None,
                Some(Doubt::OtherNode { file: first(), node: "z9".into() }),
            ),
            (
                vec![Host { incarnation: Some("8".into()), ..host(1.0) }],
                None,
                Some(Doubt::Replaced { file: first(), node: a1() }),
            ),
            (
                vec![Host { findings: vec![void], ..host(1.0) }],
                None,
                Some(Doubt::Void { file: first(), why: "memory".into() }),
            ),
        ];
        for (row, (files, used_us, doubt)) in rows.into_iter().enumerate() {
            let mut nodes = [Node {
                name: a1(),
                zone: "a".into(),
                site: "east".into(),
                incarnation: Some("7".into()),
                host: None,
            }];
            let files = files.into_iter().enumerate().map(|(number, host)| (number.to_string(), host));
            let doubts = assign(&mut nodes, "id", files.collect(), 0);
            let missing = used_us.is_none().then(|| Doubt::Missing { nodes: vec![a1()] });
            assert_eq!(doubts, doubt.into_iter().chain(missing).collect::<Vec<_>>(), "row {row}");
            assert_eq!(nodes[0].host.as_ref().map(|host| host.write.latency.p50_us), used_us, "row {row}");
        }
    }
}
