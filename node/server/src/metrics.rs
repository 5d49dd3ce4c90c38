//! The Prometheus metrics of one node.
//!
//! Invariant: every node has its own registry, because `dev` runs several nodes in one process.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use prometheus::core::Metric as _;
use prometheus::proto::Bucket;
use prometheus::{
    Encoder, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGaugeVec, Opts, Registry, TextEncoder,
};
use tercet_proto::reason::Reason;

/// Counters that the services increment, and gauges that are set when the page is read (`telemetry`).
pub struct Metrics {
    registry: Registry,
    /// Held while a page is made.
    reading: Mutex<()>,
    /// Append requests that were carried out. The counter is looked up by its label only once, because that is too expensive for
    /// every append.
    appends_ok: IntCounter,
    /// Append requests that were refused, with a definite outcome.
    appends_refused: IntCounter,
    /// Append requests that ended with an unknown outcome, or whose callers did not wait for it.
    appends_unknown: IntCounter,
    /// Entries acknowledged.
    entries: IntCounter,
    /// Time from a request's arrival to its end, in seconds.
    append_seconds: Histogram,
    pub(crate) group: IntGaugeVec,
    pub(crate) archive: IntGaugeVec,
    /// The stores of offloaded units, by URL.
    pub(crate) offload: IntGaugeVec,
    pub(crate) log: IntGaugeVec,
    pub(crate) process: IntGaugeVec,
    pub(crate) door: IntGaugeVec,
    pub(crate) journal: IntGaugeVec,
    pub(crate) calendar: IntGaugeVec,
    refusals: IntCounterVec,
    pub(crate) leader_changes: IntCounter,
    pub(crate) node_info: IntGaugeVec,
    pub(crate) payments_accepted: IntGaugeVec,
    pub(crate) site_away: IntGaugeVec,
    pub(crate) replica_lag: IntGaugeVec,
    pub(crate) loss_rpo: IntGaugeVec,
    pub(crate) service_expires_in: IntGaugeVec,
    pub(crate) service_lifetime: IntGaugeVec,
    pub(crate) unsalvaged_histories: IntGaugeVec,
    /// These four have no labels. They are vectors so that they can be absent.
    pub(crate) disk_free: IntGaugeVec,
    pub(crate) backup_age: IntGaugeVec,
    pub(crate) backup_stale_after: IntGaugeVec,
    pub(crate) backup_replaced: IntGaugeVec,
    pub(crate) backup_store_age: IntGaugeVec,
    pub(crate) backup_store_stale_after: IntGaugeVec,
}

impl Metrics {
    /// Makes all metrics, at zero.
    ///
    /// # Errors
    /// A name is registered twice.
    pub fn new(node: &str) -> Result<Self, prometheus::Error> {
        let labels = std::collections::HashMap::from([("node".to_owned(), node.to_owned())]);
        let registry = Registry::new_custom(None, Some(labels))?;
        let appends = IntCounterVec::new(
            Opts::new("tercet_appends_total", "Append requests of clients to this node, by outcome"),
            &["outcome"],
        )?;
        let entries =
            IntCounter::new("tercet_entries_total", "Entries acknowledged to clients of this node")?;
        // `NodeStatus.append_latency_counts` promises these bounds.
        let buckets = prometheus::exponential_buckets(0.000_25, 2.0, 16)?;
        let append_seconds = Histogram::with_opts(
            HistogramOpts::new("tercet_append_seconds", "Arrival of an append to its answer or time-out")
                .buckets(buckets),
        )?;
        let group = IntGaugeVec::new(Opts::new("tercet_group", "Raft group state"), &["group", "what"])?;
        let archive = IntGaugeVec::new(
            Opts::new("tercet_archive", "Units, tables and copies of a group"),
            &["group", "what"],
        )?;
        registry.register(Box::new(archive.clone()))?;
        let offload =
            IntGaugeVec::new(Opts::new("tercet_offload", "A store of offloaded units"), &["store", "what"])?;
        registry.register(Box::new(offload.clone()))?;
        let log = IntGaugeVec::new(Opts::new("tercet_log", "Segment log, since start"), &["what"])?;
        let process = IntGaugeVec::new(Opts::new("tercet_process", "This process"), &["what"])?;
        registry.register(Box::new(appends.clone()))?;
        registry.register(Box::new(entries.clone()))?;
        registry.register(Box::new(append_seconds.clone()))?;
        registry.register(Box::new(group.clone()))?;
        registry.register(Box::new(log.clone()))?;
        registry.register(Box::new(process.clone()))?;
        let door = IntGaugeVec::new(
            Opts::new("tercet_door", "Callers at a port: now, and refused since start"),
            &["port", "what"],
        )?;
        registry.register(Box::new(door.clone()))?;
        let [appends_ok, appends_refused, appends_unknown] =
            ["ok", "refused", "unknown"].map(|outcome| appends.with_label_values(&[outcome]));
        let refusals = IntCounterVec::new(
            Opts::new("tercet_refusals_total", "Calls of clients that this node has refused, by reason"),
            &["reason"],
        )?;
        // From zero on, so that a rate shows the first refusal.
        for reason in Reason::ALL {
            refusals.with_label_values(&[reason.as_str()]);
        }
        registry.register(Box::new(refusals.clone()))?;
        let leader_changes =
            IntCounter::new("tercet_leader_changes_total", "New leaders that this node has heard of")?;
        registry.register(Box::new(leader_changes.clone()))?;
        let gauge = |name: &str, help: &str, labels: &[&str]| {
            let gauge = IntGaugeVec::new(Opts::new(format!("tercet_{name}"), help), labels)?;
            registry.register(Box::new(gauge.clone())).map(|()| gauge)
        };
        Ok(Self {
            refusals,
            leader_changes,
            journal: gauge("journal", "Caps, settlement and dates of a journal", &["journal", "what"])?,
            calendar: gauge("calendar", "The calendar of this node", &["what"])?,
            node_info: gauge("node_info", "Always 1", &["cluster", "site", "zone", "version"])?,
            payments_accepted: gauge(
                "payments_accepted",
                "Whether a group that this node leads accepts payments of a class",
                &["group", "class"],
            )?,
            site_away: gauge(
                "site_away",
                "1 while a group that this node leads refuses class geo, because this site is away",
                &["group", "site"],
            )?,
            replica_lag: gauge(
                "replica_lag_records",
                "Log records that a peer lacks, in the groups that this node leads",
                &["peer"],
            )?,
            loss_rpo: gauge(
                "loss_rpo_entries",
                "Acknowledged entries that the loss of a zone or site would take, in the groups that this node leads",
                &["kind", "name", "class"],
            )?,
            service_expires_in: gauge(
                "service_certificate_expires_in_seconds",
                "What is left of the certificate that a service has last shown at a port",
                &["port", "who"],
            )?,
            service_lifetime: gauge(
                "service_certificate_lifetime_seconds",
                "The whole lifetime of that certificate",
                &["port", "who"],
            )?,
            unsalvaged_histories: gauge(
                "unsalvaged_histories",
                "Histories that a takeover or restore has ended, and that are neither salvaged nor written off",
                &[],
            )?,
            disk_free: gauge("disk_free_bytes", "Free space on the data directory's file system", &[])?,
            backup_age: gauge(
                "backup_age_seconds",
                "Age of the newest point that a backup has reported",
                &[],
            )?,
            backup_stale_after: gauge(
                "backup_stale_after_seconds",
                "Age from which the backup is stale",
                &[],
            )?,
            backup_replaced: gauge(
                "backup_replaced",
                "Backup stores that were replaced, until an operator acknowledges it",
                &[],
            )?,
            backup_store_age: gauge(
                "backup_store_age_seconds",
                "Age of the newest point that was reported of a store",
                &["store", "key"],
            )?,
            backup_store_stale_after: gauge(
                "backup_store_stale_after_seconds",
                "Age from which that store is stale",
                &["store", "key"],
            )?,
            registry,
            reading: Mutex::new(()),
            appends_ok,
            appends_refused,
            appends_unknown,
            entries,
            append_seconds,
            group,
            archive,
            offload,
            log,
            process,
            door,
        })
    }

    /// The number of appends in each bucket of the latency's histogram, and then of those beyond.
    pub(crate) fn append_latency_counts(&self) -> Vec<u64> {
        let metric = self.append_seconds.metric();
        let histogram = metric.get_histogram();
        let up_to = histogram.get_bucket().iter().map(Bucket::cumulative_count);
        let mut before = 0;
        let all = up_to.chain([histogram.get_sample_count()]);
        all.map(|count| count.saturating_sub(std::mem::replace(&mut before, count))).collect()
    }

    /// Counts a refusal to a client.
    pub(crate) fn refused(&self, reason: Reason) {
        self.refusals.with_label_values(&[reason.as_str()]).inc();
    }

    /// Makes the page that scrapers read. `set` sets the gauges. What it says nothing of any more is not on the page, as of a group that
    /// has stopped.
    pub(crate) fn page(&self, set: impl FnOnce(&Self)) -> String {
        let _one_at_a_time = self.reading.lock().unwrap_or_else(PoisonError::into_inner);
        let Self {
            group, node_info, replica_lag, loss_rpo, disk_free, backup_age, backup_stale_after, ..
        } = self;
        for gauge in [group, node_info, replica_lag, loss_rpo, disk_free, backup_age, backup_stale_after] {
            gauge.reset();
        }
        self.payments_accepted.reset();
        self.site_away.reset();
        self.journal.reset();
        self.calendar.reset();
        self.backup_replaced.reset();
        self.backup_store_age.reset();
        self.backup_store_stale_after.reset();
        self.service_expires_in.reset();
        self.service_lifetime.reset();
        set(self);
        let mut out = Vec::new();
        match TextEncoder::new().encode(&self.registry.gather(), &mut out) {
            Ok(()) => String::from_utf8_lossy(&out).into_owned(),
            Err(error) => format!("# metrics could not be encoded: {error}\n"),
        }
    }
}

/// An append of a client that is counted when this is dropped. Until it is answered its outcome is unknown: the server drops the whole call
/// when the caller's time is over.
pub(crate) struct CountedAppend<'m> {
    metrics: &'m Metrics,
    outcome: &'m IntCounter,
    arrived: Instant,
}

impl<'m> CountedAppend<'m> {
    /// Begins to measure.
    pub(crate) fn new(metrics: &'m Metrics) -> Self {
        Self::since(metrics, Instant::now())
    }

    /// The same for one of several that have arrived together.
    pub(crate) fn since(metrics: &'m Metrics, arrived: Instant) -> Self {
        Self { metrics, outcome: &metrics.appends_unknown, arrived }
    }

    /// Notes that so many entries were acknowledged.
    pub(crate) fn acknowledged(&mut self, entries: usize) {
        self.metrics.entries.inc_by(entries as u64);
        self.outcome = &self.metrics.appends_ok;
    }

    /// Notes that nothing was appended.
    pub(crate) fn refused(&mut self) {
        self.outcome = &self.metrics.appends_refused;
    }
}

impl Drop for CountedAppend<'_> {
    fn drop(&mut self) {
        self.outcome.inc();
        self.metrics.append_seconds.observe(self.arrived.elapsed().as_secs_f64());
    }
}

/// Memory of this process in bytes. 0 if /proc does not report it.
#[must_use]
pub fn resident_bytes() -> u64 {
    let Ok(text) = std::fs::read_to_string("/proc/self/statm") else { return 0 };
    let pages: u64 = text.split_whitespace().nth(1).and_then(|pages| pages.parse().ok()).unwrap_or(0);
    pages.saturating_mul(u64::try_from(rustix::param::page_size()).unwrap_or(4096))
}

/// Adds up how long threads have waited for a core. The kernel's figure goes with a thread that ends, but this sum never falls.
struct Waits {
    by_thread: BTreeMap<u32, u64>,
    sum: u64,
}

impl Waits {
    const NONE: Self = Self { by_thread: BTreeMap::new(), sum: 0 };

    fn add(&mut self, by_thread: BTreeMap<u32, u64>) -> Option<u64> {
        for (thread, now) in &by_thread {
            let before = self.by_thread.get(thread).filter(|before| *before <= now).unwrap_or(&0);
            self.sum = self.sum.saturating_add(now - before);
        }
        self.by_thread = by_thread;
        (!self.by_thread.is_empty()).then_some(self.sum)
    }
}

/// What this process has had of the processors, by the label `what`. What /proc does not report is left out.
pub(crate) fn processor_gauges() -> impl Iterator<Item = (&'static str, u64)> {
    static WAITS: Mutex<Waits> = Mutex::new(Waits::NONE);
    let mut waits = WAITS.lock().unwrap_or_else(PoisonError::into_inner);
    let used = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    let used_ms = u64::try_from(used.tv_sec * 1_000 + used.tv_nsec / 1_000_000).ok();
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    // The second field is how long a thread was ready to run, and did not.
    let waited_ns = threads.filter_map(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        Some((
            thread.file_name().to_str()?.parse::<u32>().ok()?,
            stat.split(' ').nth(1)?.parse::<u64>().ok()?,
        ))
    });
    let waited_ms = waits.add(waited_ns.collect()).map(|ns| ns / 1_000_000);
    let cores = std::thread::available_parallelism().ok().map(|cores| cores.get() as u64);
    let all = [("cpu_ms", used_ms), ("cpu_wait_ms", waited_ms), ("cores", cores)];
    all.into_iter().filter_map(|(what, value)| Some((what, value?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_core_keeps_what_ended_threads_have_waited() {
        let mut waits = Waits::NONE;
        assert_eq!(waits.add([(1, 10), (2, 500)].into()), Some(510));
        assert_eq!(waits.add([(1, 30), (3, 5)].into()), Some(535));
        assert_eq!(waits.add([(1, 30), (3, 2)].into()), Some(537), "a new thread has the id 3");
    }

    /// Regression: a leader that a takeover had fenced was still shown as leader, until it was started again.
    #[test]
    fn a_group_that_has_stopped_is_not_on_the_page() {
        let metrics = Metrics::new("a1").expect("metrics");
        let leads = |metrics: &Metrics| metrics.group.with_label_values(&["0", "is_leader"]).set(1);
        assert!(metrics.page(leads).contains("is_leader"));
        assert!(!metrics.page(|_| ()).contains("is_leader"));
    }

    #[test]
    fn the_status_counts_each_append_in_the_bucket_that_the_protocol_names() {
        let metrics = Metrics::new("a1").expect("metrics");
        [0.000_2, 0.000_9, 0.000_9, 60.0]
            .into_iter()
            .for_each(|seconds| metrics.append_seconds.observe(seconds));
        assert_eq!(metrics.append_latency_counts(), [1, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    }

    /// Regression: appends that timed out were not counted at all, so a cluster that answered nobody looked healthy.
    #[test]
    fn an_append_without_an_answer_is_counted_as_unknown() {
        let metrics = Metrics::new("a1").expect("metrics");
        drop(CountedAppend::new(&metrics));
        CountedAppend::new(&metrics).acknowledged(7);
        CountedAppend::new(&metrics).refused();
        let counts = [&metrics.appends_unknown, &metrics.appends_ok, &metrics.appends_refused];
        assert_eq!(counts.map(IntCounter::get), [1; 3]);
        assert_eq!(metrics.append_seconds.get_sample_count(), 3);
    }
}
