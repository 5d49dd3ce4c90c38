//! CPU and memory of a process, from `/proc`, and the size of its files.
//!
//! Units: seconds of CPU time of all threads, in user space and in the kernel, at the kernel's tick (10 ms); resident bytes,
//! without the page cache.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;

/// The CPU time and memory of a process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct Usage {
    /// CPU time in user space since its start.
    pub(crate) user_seconds: f64,
    /// CPU time in the kernel since its start.
    pub(crate) system_seconds: f64,
    /// Resident memory now.
    pub(crate) resident_bytes: u64,
    /// Peak resident memory.
    pub(crate) peak_bytes: u64,
}

impl Usage {
    /// Reads the usage of a running process.
    pub(crate) fn of(pid: u32) -> Result<Self> {
        let read = |name: &str| {
            let path = format!("/proc/{pid}/{name}");
            fs::read_to_string(&path).context(path)
        };
        let [user_seconds, system_seconds, ..] = cpu_times(&read("stat")?, ticks_per_second())
            .with_context(|| format!("/proc/{pid}/stat is not understood"))?;
        let status = read("status")?;
        let bytes =
            |field| parse_kib(&status, field).with_context(|| format!("/proc/{pid}/status has no {field}"));
        Ok(Self {
            user_seconds,
            system_seconds,
            resident_bytes: bytes("VmRSS")?,
            peak_bytes: bytes("VmHWM")?,
        })
    }

    /// Lets a process's peak memory begin again at what is resident now.
    pub(crate) fn reset_peak(pid: u32) -> Result<()> {
        let path = format!("/proc/{pid}/clear_refs");
        fs::write(&path, "5").context(path)
    }

    /// CPU time since `earlier`, in seconds.
    pub(crate) fn cpu_seconds_since(&self, earlier: &Self) -> f64 {
        self.user_seconds + self.system_seconds - earlier.user_seconds - earlier.system_seconds
    }
}

/// CPU time of this process and of its children that have ended, in seconds.
pub(crate) fn cpu_seconds_with_children() -> Result<f64> {
    let stat = fs::read_to_string("/proc/self/stat").context("/proc/self/stat")?;
    let times = cpu_times(&stat, ticks_per_second()).context("/proc/self/stat is not understood")?;
    Ok(times.iter().sum())
}

/// The unit of CPU times in `/proc`.
#[expect(clippy::cast_precision_loss, reason = "the kernel's tick rate is a small number")]
pub(crate) fn ticks_per_second() -> f64 {
    rustix::param::clock_ticks_per_second() as f64
}

/// CPU seconds in user space and in the kernel, then the same of ended children: fields 14 to 17, counted after the command's name,
/// which may contain blanks and parentheses.
fn cpu_times(stat: &str, ticks_per_second: f64) -> Option<[f64; 4]> {
    let (_, behind_name) = stat.rsplit_once(')')?;
    let mut fields = behind_name.split_whitespace().skip(11);
    let mut seconds = || Some(fields.next()?.parse::<f64>().ok()? / ticks_per_second);
    Some([seconds()?, seconds()?, seconds()?, seconds()?])
}

fn parse_kib(status: &str, field: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    Some(line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1_024)
}

/// The total size of the files in a directory and below.
pub(crate) fn bytes_below(dir: &Path) -> Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let path = entry?.path();
        // A running node replaces files of its index now and then.
        let Ok(metadata) = path.symlink_metadata() else { continue };
        sum += if metadata.is_dir() { bytes_below(&path)? } else { metadata.len() };
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_behind_any_name() {
        let stat = "42 (a) b (c) S 1 42 42 0 -1 4194560 100 0 0 0 250 50 7 3 20 0 9 0 100 0 0";
        assert_eq!(cpu_times(stat, 100.0), Some([2.5, 0.5, 0.07, 0.03]));
        assert_eq!(cpu_times("42 (x", 100.0), None);
        let status = "Name:\tx\nVmHWM:\t    2048 kB\nVmRSS:\t    1024 kB\n";
        assert_eq!(parse_kib(status, "VmRSS"), Some(1 << 20));
        assert_eq!(parse_kib(status, "VmHWM"), Some(2 << 20));
        assert_eq!(parse_kib(status, "VmSwap"), None);
    }

    #[test]
    fn this_process_uses_something() {
        let before = Usage::of(std::process::id()).unwrap();
        let mut sum = 0_u64;
        while Usage::of(std::process::id()).unwrap().cpu_seconds_since(&before) < 0.02 {
            sum = std::hint::black_box(sum + 1);
        }
        assert!(before.resident_bytes > 100_000 && before.peak_bytes >= before.resident_bytes);
    }

    #[test]
    fn files_are_counted_at_every_depth() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("deep")).unwrap();
        std::fs::write(dir.path().join("one"), [0; 10]).unwrap();
        std::fs::write(dir.path().join("deep/two"), [0; 5]).unwrap();
        assert_eq!(bytes_below(dir.path()).unwrap(), 15);
    }
}
