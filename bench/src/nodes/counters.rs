//! Reads counters of writes and CPU time from the nodes' metrics pages.

use std::ops::Sub;
use std::time::Duration;

use anyhow::{Context, Result};
use tercet_proto::tls::Loaded;
use tercet_testbed::metrics;

/// How long a page may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// Sums over all nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LogCounters {
    /// Batches made durable, each by its own flush.
    pub(crate) flushes: u64,
    /// Bytes written to segments, including padding but not the zeroing of new segments.
    pub(crate) written_bytes: u64,
}

impl Sub for LogCounters {
    type Output = Self;

    fn sub(self, before: Self) -> Self {
        Self {
            flushes: self.flushes.saturating_sub(before.flushes),
            written_bytes: self.written_bytes.saturating_sub(before.written_bytes),
        }
    }
}

/// Reads the sums over the nodes with these metrics pages.
pub(super) async fn read(addresses: &[String], certs: Option<&Loaded>) -> Result<LogCounters> {
    let mut sum = LogCounters::default();
    for address in addresses {
        let page = metrics_page(address, certs).await?;
        sum.flushes += value(&page, "tercet_log", "batches").context("no batches on the metrics page")?;
        sum.written_bytes +=
            value(&page, "tercet_log", "written_bytes").context("no written_bytes on the metrics page")?;
    }
    Ok(sum)
}

/// Reads a node's CPU time, and the part of it spent applying proposals, in microseconds.
pub(super) async fn cpu_us(address: &str, certs: Option<&Loaded>) -> Result<[f64; 2]> {
    let page = metrics_page(address, certs).await?;
    let read = |what: &str| {
        value(&page, "tercet_process", what).with_context(|| format!("no {what} on the metrics page"))
    };
    Ok([read("cpu_ms")? as f64 * 1e3, read("apply_cpu_us")? as f64])
}

/// A node's metrics.
pub(crate) async fn metrics_page(address: &str, certs: Option<&Loaded>) -> Result<String> {
    metrics::page(address, certs, PATIENCE).await
}

/// The value of a gauge, from its line with the label `what`.
fn value(page: &str, gauge: &str, what: &str) -> Option<u64> {
    let name = format!("{gauge}{{");
    let label = format!("what=\"{what}\"");
    let line = page.lines().find(|line| line.starts_with(&name) && line.contains(&label))?;
    line.rsplit_once(' ')?.1.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_s_lines_are_found() {
        let page =
            "# HELP x\ntercet_group{group=\"0\",what=\"batches\"} 7\ntercet_log{what=\"batches\"} 42\n";
        assert_eq!(value(page, "tercet_log", "batches"), Some(42));
        assert_eq!(value(page, "tercet_log", "written_bytes"), None);
    }
}
