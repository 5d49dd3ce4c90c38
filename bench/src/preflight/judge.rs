//! What a finding means: pure functions from what was read to a verdict in words.

use tercet_proto::topology::DiskSetting;

use super::device::Disk;
use super::mount::Mount;
use super::{Finding, Level};
use crate::machine::{gibibytes, mebibytes};
use crate::neighbours::Neighbours;

/// Five nodes and a load need about one core each.
const CORES_MIN: usize = 6;
/// Five nodes need about 1 GiB, and the page cache some more.
const MEMORY_MIN: u64 = 4 << 30;
/// Below this the ring of io_uring lacks operations, or is switched off in distributions.
const KERNEL_MIN: (u32, u32) = (5, 10);

fn finding(what: &str, found: impl Into<String>, level: Level, why: &str) -> Finding {
    Finding { what: what.to_owned(), found: found.into(), level, why: why.to_owned() }
}

pub(super) fn file_system(mount: &Mount) -> Finding {
    let found = format!("{} on {}, mounted at {}", mount.file_system, mount.source, mount.point.display());
    let (level, why) = match mount.file_system.as_str() {
        "ext4" | "xfs" => (Level::Fine, "Tercet is used and tested on it."),
        "tmpfs" | "ramfs" | "devtmpfs" => (
            Level::Void,
            "This file system is in memory: nothing is written to a disk, and all figures are far too good. Give a --dir on the disk.",
        ),
        "btrfs" | "zfs" | "bcachefs" => (
            Level::Warning,
            "It writes each block to a new place, which makes durable writes slower. Use ext4 or xfs for the nodes' data.",
        ),
        "overlay" => (
            Level::Warning,
            "This is the file system of a container. Its data goes through another one. Give a --dir on a volume of the disk itself.",
        ),
        "nfs" | "nfs4" | "cifs" | "ceph" | "9p" | "virtiofs" | "fuse" => (
            Level::Warning,
            "The disk is on another machine or behind another program: the figures are those of the way there. Use a local disk.",
        ),
        _ => (Level::Note, "Tercet is not tested on it. ext4 and xfs are."),
    };
    finding("file system", found, level, why)
}

pub(super) fn mount_options(mount: &Mount) -> Finding {
    let has = |name: &str| mount.options.iter().any(|option| option == name);
    let (level, why) = if has("volatile") || has("fsync=volatile") {
        (
            Level::Void,
            "This overlay ignores flushes: the figures are too good, and a power cut loses what was acknowledged. Give a --dir on a volume of the disk itself.",
        )
    } else if has("nobarrier") || has("barrier=0") || has("fsync_mode=nobarrier") {
        (
            Level::Void,
            "Without barriers a flush does not reach the disk: the figures are too good, and a power cut loses what was acknowledged. Mount it with barriers.",
        )
    } else if has("data=journal") || has("sync") {
        (
            Level::Warning,
            "With data=journal or sync everything is written twice or one by one. Mount it without.",
        )
    } else if has("discard") {
        (
            Level::Warning,
            "With discard the disk is told of each deleted file at once, which can hold up writes. Mount it without, and run fstrim daily.",
        )
    } else {
        (Level::Fine, "None of them changes how durable writes behave.")
    };
    finding("mount options", mount.options.join(","), level, why)
}

pub(super) fn kind_of_disk(disks: &[Disk]) -> Finding {
    let named = |disk: &Disk| match disk.model.as_str() {
        "" => disk.name.clone(),
        model => format!("{} ({model})", disk.name),
    };
    let found = disks.iter().map(named).collect::<Vec<_>>().join(", ");
    let begins =
        |names: &[&str]| disks.iter().any(|disk| names.iter().any(|name| disk.name.starts_with(name)));
    let (level, why) = if disks.is_empty() {
        (
            Level::Warning,
            "No disk of this machine was found behind the directory, so nothing is known about it.",
        )
    } else if begins(&["loop"]) {
        (
            Level::Warning,
            "The disk is a file on another file system: each write takes two ways. Use a real disk.",
        )
    } else if begins(&["zram", "ram"]) {
        (Level::Void, "The disk is in memory: all figures are far too good.")
    } else if begins(&["vd", "xvd"]) {
        (
            Level::Warning,
            "The disk is a virtual one. What it does with a flush, and who shares it, cannot be seen from here.",
        )
    } else if disks.iter().all(|disk| disk.name.starts_with("nvme")) {
        (Level::Fine, "NVMe, for which Tercet is made.")
    } else if disks.iter().any(|disk| disk.rotational == "1") {
        (
            Level::Warning,
            "A rotating disk needs some 10 ms for a durable write, a hundred times as long as NVMe.",
        )
    } else {
        (Level::Note, "Not NVMe: a durable write takes longer.")
    };
    finding("disk", if disks.is_empty() { "none".to_owned() } else { found }, level, why)
}

/// Write cache, scheduler and blocks of one disk.
pub(super) fn disk(disk: &Disk) -> Vec<Finding> {
    vec![write_cache(disk), scheduler(disk), blocks(disk)]
}

fn write_cache(disk: &Disk) -> Finding {
    let fua = if disk.fua == "1" { "with FUA" } else { "no FUA" };
    let (level, why) = match (disk.write_cache.as_str(), disk.fua.as_str()) {
        ("write through", _) => (
            Level::Fine,
            "The disk says that a finished write is durable. Disks with power-loss protection say so.",
        ),
        ("write back", "1") => (
            Level::Fine,
            "The disk has a cache that a power cut empties. Single writes can pass it (FUA), and Tercet's do.",
        ),
        ("write back", _) => (
            Level::Note,
            "The disk has a cache that a power cut empties, and no way for single writes to pass it: each durable write flushes the whole cache.",
        ),
        _ => (Level::Note, "The kernel does not say whether the disk has a cache that a power cut empties."),
    };
    finding(
        &format!("write cache of {}", disk.name),
        format!("{}, {fua}", or_unknown(&disk.write_cache)),
        level,
        why,
    )
}

fn scheduler(disk: &Disk) -> Finding {
    let chosen =
        disk.scheduler.split_once('[').and_then(|(_, rest)| rest.split_once(']')).map(|(name, _)| name);
    // With a single possibility there are no brackets.
    let chosen = chosen.unwrap_or(&disk.scheduler);
    let (level, why) = match chosen {
        "none" => (Level::Fine, "Writes go to the disk as they come."),
        "" => (Level::Note, "The kernel does not say."),
        _ => (
            Level::Note,
            "The scheduler looks at each write before the disk gets it. For NVMe, none is faster: write that word to the disk's queue/scheduler in /sys/block.",
        ),
    };
    finding(&format!("scheduler of {}", disk.name), or_unknown(chosen), level, why)
}

fn blocks(disk: &Disk) -> Finding {
    let (logical, physical) = (disk.logical_block.as_str(), disk.physical_block.as_str());
    let found = format!("{} bytes, {} inside", or_unknown(logical), or_unknown(physical));
    let (level, why) = match (logical.parse::<u64>(), physical.parse::<u64>()) {
        (Ok(logical), _) if logical > 4_096 => {
            (Level::Warning, "Tercet writes blocks of 4,096 bytes. This disk takes only larger ones.")
        }
        (Ok(_), Ok(_)) => (Level::Fine, "Tercet writes blocks of 4,096 bytes, which fit."),
        _ => (Level::Note, "The kernel does not say."),
    };
    finding(&format!("sectors of {}", disk.name), found, level, why)
}

fn or_unknown(text: &str) -> String {
    if text.is_empty() { "unknown".to_owned() } else { text.to_owned() }
}

pub(super) fn power_loss() -> Finding {
    finding(
        "power-loss protection",
        "unknown",
        Level::Note,
        "No program can find out whether the disk keeps its cache in a power cut. The data sheet says it. Disks with this protection are also several times faster at durable writes.",
    )
}

pub(super) fn free_space(free: u64, needed: u64) -> Finding {
    let found = format!("{:.1} GiB free, up to {:.1} GiB needed", gibibytes(free), gibibytes(needed));
    let (level, why) = if free < needed {
        (
            Level::Warning,
            "A fast machine fills more than that. Steps are shortened or end early, and full disks are slower.",
        )
    } else {
        (Level::Fine, "Everything is removed at the end.")
    };
    finding("free space", found, level, why)
}

/// Of scratch directories that are there already: their names, and the bytes in them.
pub(super) fn leftovers(left: &[(String, u64)]) -> Option<Finding> {
    let names: Vec<&str> = left.iter().map(|(name, _)| name.as_str()).collect();
    let bytes = left.iter().map(|(_, bytes)| bytes).sum();
    (!left.is_empty()).then(|| {
        finding(
            "data of other runs",
            format!("{} with {:.1} GiB", names.join(", "), gibibytes(bytes)),
            Level::Warning,
            "A run that was killed has left it in --dir, or one that still goes on needs it. If none goes on, remove it.",
        )
    })
}

/// `missing`: why io_uring cannot be used, if it cannot.
pub(super) fn access(chosen: DiskSetting, missing: Option<String>) -> Finding {
    let (found, level, why) = match (chosen, missing) {
        (DiskSetting::Portable, _) => (
            "portable, as asked for with --disk".to_owned(),
            Level::Warning,
            "Writes go through plain system calls and not through io_uring, which is slower. Leave out --disk for the figures of normal operation.",
        ),
        (_, Some(missing)) => (
            format!("no io_uring: {missing}"),
            Level::Warning,
            "Writes go through plain system calls, which is slower. Containers often forbid io_uring: allow it there, or set kernel.io_uring_disabled=0.",
        ),
        (_, None) => ("io_uring".to_owned(), Level::Fine, "The fastest way to the disk."),
    };
    finding("access to the disk", found, level, why)
}

pub(super) fn cores(cores: usize) -> Finding {
    let (level, why) = if cores < CORES_MIN {
        (
            Level::Warning,
            "All five nodes and the clients share these cores. In production each node has a machine of its own, and carries more than is seen here.",
        )
    } else {
        (Level::Fine, "Enough for five nodes and the clients on one machine.")
    };
    finding("cores", cores.to_string(), level, why)
}

#[cfg(any(target_arch = "x86_64", test))]
pub(super) fn sha256(has_instructions: bool) -> Finding {
    let (found, level, why) = if has_instructions {
        ("present", Level::Fine, "Every node hashes every payment, and this makes it cheap.")
    } else {
        (
            "missing",
            Level::Note,
            "Every node hashes every payment, which takes this processor longer. Xeons have them since Ice Lake, and all EPYCs; a hypervisor may hide them.",
        )
    };
    finding("CPU instructions for SHA-256", found, level, why)
}

pub(super) fn governor(governors: &[String]) -> Finding {
    let mut names: Vec<&str> = governors.iter().map(String::as_str).collect();
    names.sort_unstable();
    names.dedup();
    let (level, why) = match names.as_slice() {
        [] => {
            (Level::Note, "The clock of the cores is set outside this system, for example by the hypervisor.")
        }
        ["performance"] => (Level::Fine, "The cores do not slow down while they wait for the disk."),
        _ => (
            Level::Warning,
            "The cores slow down while they wait for the disk, and latencies grow. Set it with cpupower frequency-set -g performance.",
        ),
    };
    finding(
        "CPU governor",
        if names.is_empty() { "not visible".to_owned() } else { names.join(", ") },
        level,
        why,
    )
}

pub(super) fn memory(available: Option<u64>) -> Finding {
    let found =
        available.map_or("unknown".to_owned(), |bytes| format!("{:.0} MiB available", mebibytes(bytes)));
    let (level, why) = match available {
        Some(bytes) if bytes < MEMORY_MIN => (
            Level::Warning,
            "Five nodes and the page cache need about 4 GiB. With less the system may stall or kill a node.",
        ),
        Some(_) => (Level::Fine, "Enough for five nodes."),
        None => (Level::Note, "The kernel does not say."),
    };
    finding("memory", found, level, why)
}

pub(super) fn kernel(release: &str) -> Finding {
    let mut numbers = release.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
    let (level, why) = match numbers.next().zip(numbers.next()) {
        Some(version) if version >= KERNEL_MIN => (Level::Fine, "Recent enough."),
        Some(_) => (Level::Warning, "io_uring lacks operations in this kernel. Use 5.10 or later."),
        None => (Level::Note, "The version is not understood."),
    };
    finding("kernel", format!("Linux {release}"), level, why)
}

pub(super) fn neighbours(seen: Neighbours) -> Finding {
    let Neighbours { others_percent, steal_percent, .. } = seen;
    let found =
        format!("{others_percent:.0} % of the CPU by others, {steal_percent:.0} % stolen by the hypervisor");
    let (level, why) = if seen.disturbances().is_empty() {
        (
            Level::Fine,
            "Nothing else used this machine when the run began. Each step says what others used meanwhile.",
        )
    } else {
        (
            Level::Warning,
            "Something else is using this machine or its host. Stop it and start again, or the figures are too low.",
        )
    };
    finding("other load before the run", found, level, why)
}

pub(super) fn build(is_debug: bool) -> Finding {
    let (found, level, why) = match is_debug {
        true => (
            "not optimised",
            Level::Warning,
            "The load uses more CPU than it needs. Build with cargo build --release.",
        ),
        false => ("optimised", Level::Fine, "As it should be."),
    };
    finding("build of tercet-bench", found, level, why)
}

#[cfg(test)]
mod tests {
    use super::Level::{Fine, Note, Void, Warning};
    use super::*;

    fn mount(file_system: &str, options: &str) -> Mount {
        Mount {
            device: (1, 1),
            point: "/".into(),
            file_system: file_system.into(),
            source: "x".into(),
            options: options.split(',').map(str::to_owned).collect(),
        }
    }

    #[test]
    fn file_systems_and_their_options() {
        let rows = [("ext4", Fine), ("xfs", Fine), ("tmpfs", Void), ("btrfs", Warning), ("f2fs", Note)];
        for (name, level) in rows {
            assert_eq!(file_system(&mount(name, "rw")).level, level, "{name}");
        }
        let rows = [
            ("rw,relatime", Fine),
            ("rw,discard", Warning),
            ("rw,nobarrier", Void),
            // Regression: the container's own file system, started without durability, got a plain warning and a green "yes".
            ("rw,upperdir=/up,volatile", Void),
            ("rw,upperdir=/up,fsync=volatile", Void),
            ("rw,fsync_mode=nobarrier", Void),
            ("rw,data=journal", Warning),
        ];
        for (options, level) in rows {
            assert_eq!(mount_options(&mount("ext4", options)).level, level, "{options}");
        }
    }

    #[test]
    fn disks() {
        let disk = |name: &str, rotational: &str| Disk {
            name: name.into(),
            rotational: rotational.into(),
            ..Disk::default()
        };
        let rows = [
            (vec![], Warning),
            (vec![disk("nvme0n1", "0"), disk("nvme1n1", "0")], Fine),
            (vec![disk("nvme0n1", "0"), disk("sda", "0")], Note),
            (vec![disk("sda", "1")], Warning),
            (vec![disk("vda", "1")], Warning),
            (vec![disk("loop3", "0")], Warning),
            (vec![disk("zram0", "0")], Void),
        ];
        for (disks, level) in rows {
            assert_eq!(kind_of_disk(&disks).level, level, "{disks:?}");
        }
    }

    #[test]
    fn queues() {
        let with = |write_cache: &str, fua: &str, scheduler: &str, logical: &str| {
            let disk = Disk {
                write_cache: write_cache.into(),
                fua: fua.into(),
                scheduler: scheduler.into(),
                logical_block: logical.into(),
                physical_block: "4096".into(),
                ..Disk::default()
            };
            super::disk(&disk).iter().map(|finding| finding.level).collect::<Vec<_>>()
        };
        assert_eq!(with("write through", "0", "[none] mq-deadline", "512"), [Fine, Fine, Fine]);
        assert_eq!(with("write back", "1", "none", "4096"), [Fine, Fine, Fine]);
        assert_eq!(with("write back", "0", "none [mq-deadline]", "8192"), [Note, Note, Warning]);
        assert_eq!(with("", "", "", ""), [Note, Note, Note]);
    }

    #[test]
    fn the_machine_around_the_disk() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let load = |others_percent, steal_percent| {
            neighbours(Neighbours { others_percent, steal_percent, throttled_percent: 0.0 }).level
        };
        assert_eq!(leftovers(&[]), None);
        assert_eq!(leftovers(&[("recover-x".into(), 1 << 30)]).unwrap().found, "recover-x with 1.0 GiB");
        let rows = [
            (power_loss().level, Note),
            (free_space(10, 5).level, Fine),
            (free_space(5, 10).level, Warning),
            (access(DiskSetting::Auto, None).level, Fine),
            (access(DiskSetting::Auto, Some("forbidden".into())).level, Warning),
            (access(DiskSetting::Portable, None).level, Warning),
            (cores(2).level, Warning),
            (cores(16).level, Fine),
            (sha256(true).level, Fine),
            (sha256(false).level, Note),
            (governor(&[]).level, Note),
            (governor(&names(&["performance", "performance"])).level, Fine),
            (governor(&names(&["performance", "powersave"])).level, Warning),
            (memory(Some(1 << 30)).level, Warning),
            (memory(Some(64 << 30)).level, Fine),
            (kernel("6.1.0-31-amd64").level, Fine),
            (kernel("5.4.0").level, Warning),
            (kernel("next").level, Note),
            (load(2.0, 0.0), Fine),
            (load(50.0, 0.0), Warning),
            (load(0.0, 20.0), Warning),
            (build(true).level, Warning),
        ];
        for (row, (found, expected)) in rows.into_iter().enumerate() {
            assert_eq!(found, expected, "row {row}");
        }
    }
}
