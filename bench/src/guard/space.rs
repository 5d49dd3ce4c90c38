//! Decides whether a load could fill a node's disk. Pure.
//!
//! A node refuses appends when its free space falls to its reserve plus the room that archiving needs. The load stays a margin above the
//! reserve. Between two statuses, free space is projected from the entries that were appended.
//!
//! Invariants: the level to which a disk may fall is fixed when its space is first seen; nodes that appear to share a file system are
//! assumed to fill it together.

use tercet_proto::topology::is_loopback;
use tercet_proto::v1;

use crate::load::{Case, Pace};

/// An entry is stored in the log, and again in the archive and the index.
const COPIES: f64 = 2.0;
/// What a node admits at most: the appends in flight, and those that wait for their turn.
const IN_FLIGHT_BYTES_MAX: f64 = 128e6;
/// An open loop is stopped this long before it would cross the limit.
const LOOK_AHEAD_SECONDS: f64 = 0.1;
/// The reserve of a node whose status does not report it.
const DEFAULT_RESERVE_BYTES: f64 = 64.0 * 1_048_576.0;

/// How much of a disk a run may use.
#[derive(Debug, Clone, Copy)]
pub(super) struct Margin {
    /// Space that stays free above the node's reserve.
    pub(super) spare_bytes: f64,
    /// Share of the space above the reserve that may be used in any case, so that a small run works on a small disk.
    pub(super) small_share: f64,
}

/// The space of one node.
#[derive(Debug, Clone, Copy)]
struct Space {
    /// The last reading.
    free_bytes: f64,
    /// The last reading, less the estimated size of everything appended since.
    projected_bytes: f64,
    /// The load must leave this much free.
    limit_bytes: f64,
    /// Whether only the small share may be used. Free space falls a whole segment at a time, which is too coarse then, so a new reading
    /// never raises the projection.
    is_tight: bool,
}

#[derive(Debug)]
struct Disk {
    node: String,
    host: String,
    /// The size of its file system, if its status reports it.
    total_bytes: Option<u64>,
    space: Option<Space>,
    /// Whether the node already refuses appends for lack of space.
    is_full: bool,
}

/// The disks of all members, in their order.
#[derive(Debug)]
pub(super) struct Disks {
    margin: Margin,
    all: Vec<Disk>,
}

#[expect(clippy::cast_precision_loss, reason = "an estimate")]
fn estimate(count: u64) -> f64 {
    count as f64
}

fn entry_bytes(case: &Case) -> f64 {
    COPIES * estimate(case.work.entry_bytes() as u64)
}

/// Bytes that one node will store for the requests that are due within so many seconds, or that a closed loop has in flight.
fn bytes_within(case: &Case, seconds: f64) -> f64 {
    let request_bytes = estimate(case.entries as u64) * entry_bytes(case);
    match case.pace {
        Pace::Closed { clients } => {
            (estimate(clients as u64) * request_bytes).min(COPIES * IN_FLIGHT_BYTES_MAX)
        }
        Pace::Open { per_second } => {
            per_second * (1.0 - estimate(case.work.read_percent) / 100.0) * seconds * request_bytes
        }
    }
}

fn shown(bytes: f64) -> String {
    if bytes < 1e9 { format!("{:.0} MB", bytes / 1e6) } else { format!("{:.1} GB", bytes / 1e9) }
}

impl Disks {
    /// `members` are the nodes' names and endpoints.
    pub(super) fn new<'m>(margin: Margin, members: impl Iterator<Item = (&'m str, &'m str)>) -> Self {
        let disk = |(node, endpoint): (&str, &str)| {
            let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
            let host = if is_loopback(endpoint) { "localhost" } else { host };
            Disk {
                node: node.to_owned(),
                host: host.to_owned(),
                total_bytes: None,
                space: None,
                is_full: false,
            }
        };
        Self { margin, all: members.map(disk).collect() }
    }

    /// Records the statuses of all members before a case.
    pub(super) fn learn_all(&mut self, statuses: &[Option<v1::NodeStatus>]) {
        for (member, status) in statuses.iter().enumerate() {
            self.learn(member, status.as_ref());
            if let Some(disk) = self.all.get_mut(member).filter(|_| status.is_none()) {
                (disk.space, disk.is_full) = (None, false);
            }
        }
    }

    /// Records the result of a status call. Without an answer, the projection goes on from the last reading.
    pub(super) fn learn(&mut self, member: usize, status: Option<&v1::NodeStatus>) {
        let Some((disk, status)) = self.all.get_mut(member).zip(status) else { return };
        disk.is_full = status.warnings.iter().any(|warning| warning.contains("DISK_FULL"));
        if let Some(space) = status.disk_space {
            disk.total_bytes = Some(space.total_bytes);
            disk.read(self.margin, estimate(space.free_bytes), estimate(space.reserve_bytes));
        }
    }

    /// Records a reading from another source. It is ignored if the node's status reports its space.
    pub(super) fn learn_from_elsewhere(&mut self, member: usize, free_bytes: f64) {
        if let Some(disk) = self.all.get_mut(member).filter(|disk| disk.total_bytes.is_none()) {
            disk.read(self.margin, free_bytes, DEFAULT_RESERVE_BYTES);
        }
    }

    /// How many nodes appear to be on the file system of this one.
    fn sharing(&self, disk: &Disk) -> f64 {
        let shares = |other: &&Disk| other.host == disk.host && other.total_bytes == disk.total_bytes;
        estimate(self.all.iter().filter(shares).count() as u64)
    }

    /// Accounts for entries that have been appended.
    pub(super) fn appended(&mut self, case: &Case, entries: u64) {
        let sharing: Vec<f64> = self.all.iter().map(|disk| self.sharing(disk)).collect();
        for (disk, sharing) in self.all.iter_mut().zip(sharing) {
            if let Some(space) = &mut disk.space {
                space.projected_bytes -= estimate(entries) * entry_bytes(case) * sharing;
            }
        }
    }

    /// A warning that names the nodes whose disks cannot be guarded.
    pub(super) fn unknown(&self) -> Option<String> {
        let unknown = self.all.iter().filter(|disk| disk.space.is_none()).map(|disk| disk.node.as_str());
        let unknown = unknown.collect::<Vec<_>>().join(", ");
        (!unknown.is_empty()).then(|| format!("the free disk space of {unknown} is not known"))
    }

    /// Why this case may not begin. A closed loop has no known size, so only its first requests must fit.
    pub(super) fn refusal(&self, case: &Case) -> Option<String> {
        let bytes = bytes_within(case, (case.warm_up + case.measured).as_secs_f64());
        self.all.iter().find_map(|disk| self.shortage(disk, bytes))
    }

    /// Why this running case must stop. Nodes that are away write nothing.
    pub(super) fn danger(&self, case: &Case, is_away: impl Fn(&str) -> bool) -> Option<String> {
        let bytes = bytes_within(case, LOOK_AHEAD_SECONDS);
        self.all.iter().filter(|disk| !is_away(&disk.node)).find_map(|disk| self.shortage(disk, bytes))
    }

    fn shortage(&self, disk: &Disk, bytes_each: f64) -> Option<String> {
        let node = &disk.node;
        if disk.is_full {
            return Some(format!("the disk of {node} is full: it refuses appends (DISK_FULL)"));
        }
        let space = disk.space?;
        let needed = bytes_each * self.sharing(disk) + (space.free_bytes - space.projected_bytes);
        (space.free_bytes - needed < space.limit_bytes).then(|| {
            format!(
                "the disk is too full: {node} has {} free, of which {} must stay free, and the load may need {}",
                shown(space.free_bytes),
                shown(space.limit_bytes),
                shown(needed)
            )
        })
    }
}

impl Disk {
    fn read(&mut self, margin: Margin, free_bytes: f64, reserve_bytes: f64) {
        let space = self.space.get_or_insert_with(|| {
            let usual = reserve_bytes + margin.spare_bytes;
            let small = free_bytes - (free_bytes - reserve_bytes) * margin.small_share;
            let is_tight = margin.small_share > 0.0 && small < usual;
            let limit_bytes = if is_tight { small.max(reserve_bytes) } else { usual };
            Space { free_bytes, projected_bytes: free_bytes, limit_bytes, is_tight }
        });
        space.free_bytes = free_bytes;
        space.projected_bytes =
            if space.is_tight { space.projected_bytes.min(free_bytes) } else { free_bytes };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARGIN: Margin = Margin { spare_bytes: 1e9, small_share: 0.125 };

    fn status(free_mb: u64) -> Option<v1::NodeStatus> {
        let space = v1::DiskSpace {
            free_bytes: free_mb * 1_000_000,
            total_bytes: 1 << 40,
            reserve_bytes: 64_000_000,
        };
        Some(v1::NodeStatus { disk_space: Some(space), ..Default::default() })
    }

    /// Two nodes with this much free space, on one machine or on two.
    fn disks(margin: Margin, free_mb: u64, is_shared: bool) -> Disks {
        let second = if is_shared { "127.0.0.2:7202" } else { "b1:7201" };
        let mut disks = Disks::new(margin, [("a1", "127.0.0.1:7201"), ("b1", second)].into_iter());
        disks.learn_all(&[status(free_mb), status(free_mb)]);
        disks
    }

    /// Each request needs 720 bytes on each node, and the case lasts ten seconds.
    fn rate(per_second: f64) -> Case {
        Case::example(Pace::Open { per_second }, 1)
    }

    #[test]
    fn a_case_begins_only_if_it_leaves_the_margin() {
        let strict = Margin { small_share: 0.0, ..MARGIN };
        let batches = Case::example(Pace::Closed { clients: 4 }, 8_000);
        for (what, margin, free_mb, is_shared, case, begins) in [
            ("720 MB fit", MARGIN, 2_000, false, rate(1e5), true),
            ("twice that does not", MARGIN, 2_000, true, rate(1e5), false),
            ("a small run on a small disk", MARGIN, 278, true, rate(200.0), true),
            ("the same without a small share", strict, 278, true, rate(200.0), false),
            ("a large run on a small disk", MARGIN, 278, true, rate(5_000.0), false),
            ("the first batches fit", MARGIN, 2_000, true, batches.clone(), true),
            ("not even those", MARGIN, 278, true, batches, false),
            ("below the reserve", MARGIN, 50, false, rate(1.0), false),
        ] {
            assert_eq!(disks(margin, free_mb, is_shared).refusal(&case).is_none(), begins, "{what}");
        }
    }

    #[test]
    fn a_running_case_stops_at_the_margin_even_without_new_readings() {
        let (case, mut disks) = (rate(100.0), disks(MARGIN, 2_000, false));
        disks.appended(&case, 1_000_000);
        assert_eq!(disks.danger(&case, |_| false), None);
        disks.appended(&case, 500_000);
        assert!(disks.danger(&case, |_| false).unwrap().contains("a1 has 2.0 GB free"));
        disks.learn(0, status(1_900).as_ref());
        assert!(disks.danger(&case, |_| false).unwrap().contains("b1"), "the archive has compressed on a1");
        assert_eq!(disks.danger(&case, |node| node == "b1"), None);
        disks.learn(0, status(1_000).as_ref());
        assert!(disks.danger(&case, |node| node == "b1").is_some(), "somebody else has written");
    }

    #[test]
    fn on_a_small_disk_preallocated_segments_hide_nothing() {
        let (case, mut disks) = (rate(100.0), disks(MARGIN, 278, true));
        disks.appended(&case, 20_000);
        disks.learn_all(&[status(278), status(278)]);
        assert!(disks.danger(&case, |_| false).is_some());
    }

    #[test]
    fn releases_whose_status_lacks_the_space_are_guarded_by_what_else_is_known() {
        let mut disks = Disks::new(MARGIN, [("a1", "a1:7201")].into_iter());
        disks.learn_all(&[Some(v1::NodeStatus::default())]);
        assert!(disks.unknown().unwrap().contains("a1") && disks.refusal(&rate(1e6)).is_none());
        disks.learn_from_elsewhere(0, 5e9);
        assert!(disks.unknown().is_none() && disks.refusal(&rate(1e6)).is_some());
        assert_eq!(disks.refusal(&rate(1.0)), None);
        let warnings = vec!["appends are refused (DISK_FULL): no room".to_owned()];
        disks.learn(0, Some(&v1::NodeStatus { warnings, ..Default::default() }));
        assert!(disks.refusal(&rate(1.0)).is_some());
    }
}
