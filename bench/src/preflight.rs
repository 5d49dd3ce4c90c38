//! Checks a machine before it is measured: what about it would make figures better or worse than they should be?
//!
//! Invariants: reading the system is apart from judging what was read (`judge`), which is pure; what cannot be known is said, too.

mod device;
mod judge;
mod mount;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use tercet_proto::topology::DiskSetting;
use tercet_storage::disk::uring_available;

use crate::machine::Machine;
use crate::neighbours::Moment;
use crate::nodes::bytes_below;
use crate::scratch;

/// How long other load is watched.
const WATCHED: Duration = Duration::from_secs(1);

/// How much a finding matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Level {
    /// As it should be.
    Fine,
    /// Good to know.
    Note,
    /// The figures are not those of the machine that one wants to know about.
    Warning,
    /// Nothing is written durably, so no good figure says anything.
    Void,
}

/// One thing that was checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// What was checked.
    pub(crate) what: String,
    /// What was found.
    pub(crate) found: String,
    /// How much it matters.
    pub(crate) level: Level,
    /// Why it matters, and what to do about it.
    pub(crate) why: String,
}

/// What is to be measured.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject<'a> {
    /// An existing directory on the disk to be measured.
    pub(crate) dir: &'a Path,
    /// How the disk will be accessed.
    pub(crate) disk: DiskSetting,
    /// Bytes that the measurements will need at most.
    pub(crate) needed_bytes: u64,
}

/// The bytes that are free for everybody on the file system of this directory.
pub(crate) fn free_bytes(dir: &Path) -> Result<u64> {
    let stat = rustix::fs::statvfs(dir).with_context(|| dir.display().to_string())?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Checks everything. Takes a second, in which other load is watched.
pub(crate) fn all(subject: Subject<'_>, machine: &Machine) -> Result<Vec<Finding>> {
    let of_five_nodes = vec![
        judge::free_space(free_bytes(subject.dir)?, subject.needed_bytes),
        judge::cores(machine.cores),
        judge::memory(available_memory_bytes()),
        judge::build(cfg!(debug_assertions)),
    ];
    with(of_five_nodes, subject.dir, subject.disk, machine)
}

/// Checks the host of one node, which need not have room for five.
pub(crate) fn of_host(dir: &Path, disk: DiskSetting, machine: &Machine) -> Result<Vec<Finding>> {
    with(Vec::new(), dir, disk, machine)
}

fn with(more: Vec<Finding>, dir: &Path, disk: DiskSetting, machine: &Machine) -> Result<Vec<Finding>> {
    let before = Moment::now()?;
    std::thread::sleep(WATCHED);
    let neighbours = Moment::now()?.since(&before);
    let mountinfo = std::fs::read_to_string("/proc/self/mountinfo").context("/proc/self/mountinfo")?;
    let dir = std::fs::canonicalize(dir).with_context(|| dir.display().to_string())?;
    let mut findings = Vec::new();
    if let Some(mount) = mount::holding(&mountinfo, &dir) {
        let disks = device::behind(&mount, &mountinfo);
        findings.push(judge::file_system(&mount));
        findings.push(judge::mount_options(&mount));
        findings.push(judge::kind_of_disk(&disks));
        findings.extend(disks.iter().flat_map(judge::disk));
    }
    findings.push(judge::power_loss());
    findings.extend(judge::leftovers(&left_in(&dir)));
    findings.push(judge::access(disk, uring_available().err().map(|why| why.to_string())));
    #[cfg(target_arch = "x86_64")]
    findings.push(judge::sha256(std::arch::is_x86_feature_detected!("sha")));
    findings.push(judge::governor(&governors()));
    findings.push(judge::kernel(&machine.kernel));
    findings.push(judge::neighbours(neighbours));
    findings.extend(more);
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
    Ok(findings)
}

/// Scratch directories of other runs, and how much they hold.
fn left_in(dir: &Path) -> Vec<(String, u64)> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let scratch = entries.filter(|entry| {
        entry.file_name().to_string_lossy().starts_with(scratch::PREFIX) && entry.path().is_dir()
    });
    let sized = |entry: std::fs::DirEntry| {
        (entry.file_name().to_string_lossy().into_owned(), bytes_below(&entry.path()).unwrap_or(0))
    };
    scratch.map(sized).collect()
}

/// The setting of each core's clock, if the system shows it.
fn governors() -> Vec<String> {
    let cores = std::fs::read_dir("/sys/devices/system/cpu").into_iter().flatten().flatten();
    cores
        .filter_map(|core| std::fs::read_to_string(core.path().join("cpufreq/scaling_governor")).ok())
        .map(|governor| governor.trim().to_owned())
        .collect()
}

/// What the machine has left, or what the limit of this container leaves, if that is less.
fn available_memory_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let available = line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1_024;
    let read = |name| std::fs::read_to_string(Path::new("/sys/fs/cgroup").join(name)).unwrap_or_default();
    let left = left_by_limit(&read("memory.max"), &read("memory.current"), &read("memory.stat"));
    Some(left.map_or(available, |left| left.min(available)))
}

/// None if there is no limit.
fn left_by_limit(limit: &str, used: &str, stat: &str) -> Option<u64> {
    let (limit, used) = (limit.trim().parse::<u64>().ok()?, used.trim().parse::<u64>().ok()?);
    // The page cache counts as used, but it makes room for whoever needs it.
    let cached = stat.lines().filter_map(|line| {
        let (name, bytes) = line.split_once(' ')?;
        bytes.parse::<u64>().ok().filter(|_| ["active_file", "inactive_file"].contains(&name))
    });
    Some(limit.saturating_sub(used.saturating_sub(cached.sum())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_is_checked_and_memory_is_no_disk() {
        let machine = Machine::this();
        let check = |dir: &str| {
            let subject = Subject { dir: Path::new(dir), disk: DiskSetting::Auto, needed_bytes: 0 };
            all(subject, &machine).unwrap()
        };
        let found = check("/dev/shm");
        assert!(found.is_sorted_by_key(|finding| std::cmp::Reverse(finding.level)));
        let file_system = found.iter().find(|finding| finding.what == "file system").unwrap();
        assert_eq!(file_system.level, Level::Void, "{file_system:?}");
        assert!(found.iter().all(|finding| !finding.found.is_empty() && !finding.why.is_empty()));
    }

    /// Regression: in a container the memory of the whole host was taken for available, and nodes were killed in a run that had no warning.
    #[test]
    fn the_limit_of_a_container_counts_without_its_page_cache() {
        let stat = "anon 500\nfile 400\ninactive_file 300\nactive_file 50\nslab 50\n";
        assert_eq!(left_by_limit("1000\n", "900\n", stat), Some(450));
        assert_eq!(left_by_limit("max\n", "900\n", stat), None);
        assert_eq!(left_by_limit("", "", ""), None);
    }

    /// Regression: the page advised to remove whatever was named `log-...` or `cluster-...` beside the data of a run, real data included.
    #[test]
    fn only_scratch_directories_are_called_left_over() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["log-archive", "cluster-a", "recover-2026"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        assert_eq!(left_in(dir.path()), []);
        let scratch = scratch::below(dir.path(), "log").unwrap();
        let name = scratch.path().file_name().unwrap().to_string_lossy().into_owned();
        assert_eq!(left_in(dir.path()), [(name, 0)]);
    }
}
