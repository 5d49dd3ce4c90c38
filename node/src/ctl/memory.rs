//! How much memory this process may use: the machine's, or less if its cgroup or one above it has a limit.
//!
//! Invariant: what cannot be read is no limit.

use std::path::Path;

/// The memory in bytes. None: nothing is known.
pub(super) fn limit_bytes() -> Option<u64> {
    limit_by(|path| std::fs::read_to_string(path).ok())
}

fn limit_by(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let total = read(Path::new("/proc/meminfo")).and_then(|text| {
        let kib = text.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix("kB"))?;
        kib.trim().parse::<u64>().ok()?.checked_mul(1 << 10)
    });
    let mut limits = Vec::from_iter(total);
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (mount, files, own): (_, &[&str], _) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", own] => ("/sys/fs/cgroup", &["memory.max", "memory.high"], own),
            [_, controllers, own] if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"], own)
            }
            _ => continue,
        };
        // A container may see its own cgroup at the top, whatever its path is.
        for group in Path::new(own.trim_start_matches('/')).ancestors() {
            let limit = |file| read(&Path::new(mount).join(group).join(file))?.trim().parse::<u64>().ok();
            limits.extend(files.iter().filter_map(limit));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_counts() {
        let service = "0::/system.slice/tercet.service\n";
        type Files<'a> = &'a [(&'a str, &'a str)];
        let cases: [(&str, Files<'_>, u64); 6] = [
            ("", &[], 8 << 30),
            (service, &[("system.slice/tercet.service/memory.max", "max\n")], 8 << 30),
            (
                service,
                &[("system.slice/tercet.service/memory.max", "900\n"), ("system.slice/memory.high", "700\n")],
                700,
            ),
            ("0::/\n", &[("memory.max", "500\n")], 500),
            ("5:cpu:/x\n4:memory:/docker/ab\n", &[("memory/memory.limit_in_bytes", "300\n")], 300),
            ("4:memory:/\n", &[("memory/memory.limit_in_bytes", "9223372036854771712\n")], 8 << 30),
        ];
        for (cgroup, files, limit) in cases {
            let read = |path: &Path| match path.to_str()? {
                "/proc/meminfo" => Some("MemTotal:        8388608 kB\nMemFree: 1 kB\n".to_owned()),
                "/proc/self/cgroup" => Some(cgroup.to_owned()),
                path => {
                    let file =
                        files.iter().find(|(name, _)| path.strip_prefix("/sys/fs/cgroup/") == Some(name));
                    file.map(|(_, text)| (*text).to_owned())
                }
            };
            assert_eq!(limit_by(read), Some(limit), "{cgroup} {files:?}");
        }
        assert_eq!(limit_by(|_| None), None);
    }
}
