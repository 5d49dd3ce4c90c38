//! A node's own figures, from two readings of its metrics.
//!
//! Invariant: a page counts only if it is that of the node and the cluster that were meant.

use anyhow::{Context, Result, ensure};

use super::report::{Cpu, Rates};

/// What a metrics page says.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Counters {
    entries: f64,
    appends: f64,
    append_seconds: f64,
    flushes: f64,
    written_bytes: f64,
    resident_bytes: f64,
    pub(super) free_bytes: Option<f64>,
    cpu_ms: Option<f64>,
    cpu_wait_ms: Option<f64>,
    cores: Option<f64>,
}

/// The value of the first sample with this name and all these labels.
fn value(page: &str, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    page.lines().find_map(|line| {
        let (found, value) = line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once('}')?;
        let has =
            |(label, value): &(&str, &str)| found.split(',').any(|one| one == format!("{label}=\"{value}\""));
        value.trim().parse().ok().filter(|value: &f64| value.abs() < 1e20 && labels.iter().all(has))
    })
}

impl Counters {
    /// Reads the page of this node.
    pub(super) fn parse(page: &str, cluster: &str, node: &str) -> Result<Self> {
        let is_meant = value(page, "tercet_node_info", &[("cluster", cluster), ("node", node)]).is_some();
        ensure!(is_meant, "what answers at its address is not the metrics page of this node");
        let optional = |name, what| value(page, name, &[("what", what)]);
        let gauge = |name, what| optional(name, what).with_context(|| format!("its metrics lack {what}"));
        let counter = |name| value(page, name, &[]).with_context(|| format!("its metrics lack {name}"));
        Ok(Self {
            entries: counter("tercet_entries_total")?,
            appends: counter("tercet_append_seconds_count")?,
            append_seconds: counter("tercet_append_seconds_sum")?,
            flushes: gauge("tercet_log", "batches")?,
            written_bytes: gauge("tercet_log", "written_bytes")?,
            resident_bytes: gauge("tercet_process", "resident_bytes")?,
            free_bytes: value(page, "tercet_disk_free_bytes", &[]),
            cpu_ms: optional("tercet_process", "cpu_ms"),
            cpu_wait_ms: optional("tercet_process", "cpu_wait_ms"),
            cores: optional("tercet_process", "cores"),
        })
    }

    /// What has happened in the `seconds` since an earlier page of the same process.
    pub(super) fn since(&self, before: &Self, seconds: f64) -> Rates {
        let rate = |now: f64, before: f64| (now - before).max(0.0) / seconds;
        let cores = |now: Option<f64>, before: Option<f64>| Some(rate(now?, before?) / 1e3);
        let appends = self.appends - before.appends;
        Rates {
            entries_per_second: rate(self.entries, before.entries),
            append_ms: (appends >= 1.0)
                .then(|| (self.append_seconds - before.append_seconds) * 1e3 / appends),
            flushes_per_second: rate(self.flushes, before.flushes),
            written_bytes_per_second: rate(self.written_bytes, before.written_bytes),
            resident_bytes: self.resident_bytes,
            free_bytes: self.free_bytes,
            cpu: self.cores.zip(cores(self.cpu_ms, before.cpu_ms)).map(|(all, used)| Cpu {
                cores: all,
                used,
                waiting: cores(self.cpu_wait_ms, before.cpu_wait_ms),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(times: f64, more: &str) -> String {
        let samples = [
            ("tercet_entries_total{", 1_000.0),
            ("tercet_append_seconds_sum{", 0.5),
            ("tercet_append_seconds_count{", 100.0),
            ("tercet_group{group=\"0\",what=\"batches\",", 7.0),
            ("tercet_log{what=\"batches\",", 40.0),
            ("tercet_log{what=\"written_bytes\",", 8_192.0),
            ("tercet_process{what=\"resident_bytes\",", 5.0),
        ];
        let lines = samples.map(|(name, value)| format!("{name}node=\"a1\"}} {}\n", value * times));
        format!("tercet_node_info{{cluster=\"c\",node=\"a1\"}} 1\n{}{more}", lines.concat())
    }

    #[test]
    fn rates_are_differences_and_what_a_version_lacks_is_absent() {
        let read = |times, more| Counters::parse(&page(times, more), "c", "a1").unwrap();
        let expected = Rates {
            entries_per_second: 1_000.0,
            append_ms: Some(5.0),
            flushes_per_second: 40.0,
            written_bytes_per_second: 8_192.0,
            resident_bytes: 15.0,
            free_bytes: None,
            cpu: None,
        };
        assert_eq!(read(3.0, "").since(&read(1.0, ""), 2.0), expected);
        assert_eq!(read(1.0, "").since(&read(1.0, ""), 2.0).append_ms, None);
        let later = read(3.0, "tercet_process{what=\"cpu_ms\"} 4000\ntercet_process{what=\"cores\"} 8");
        let cpu = later.since(&read(1.0, "tercet_process{what=\"cpu_ms\"} 1000"), 2.0).cpu;
        assert_eq!(cpu, Some(Cpu { cores: 8.0, used: 1.5, waiting: None }));
    }

    #[test]
    fn the_page_of_somebody_else_is_refused() {
        for (cluster, node) in [("c", "a"), ("c", "a2"), ("d", "a1")] {
            assert!(Counters::parse(&page(1.0, ""), cluster, node).is_err(), "{cluster} {node}");
        }
        assert!(Counters::parse(&page(f64::NAN, ""), "c", "a1").is_err());
        assert!(Counters::parse("Not Found", "c", "a1").is_err());
    }
}
