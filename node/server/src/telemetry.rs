//! Serves the metrics of one node.
//!
//! Invariant: gauges are set when the page is read, so the hot path only increments counters.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Extension, Router};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tercet_health::{Safety, Verdict};
use tercet_proto::reason::Reason;
use tercet_proto::tls::now_s;
use tercet_proto::v1::{self, DurabilityClass};
use tokio::task::JoinSet;

use crate::doors::{Doorway, Visitor};
use crate::epoch;
use crate::metrics::{Metrics, resident_bytes};
use crate::node::Node;
use crate::placement::Class;
use crate::replica::groups::Standing;
use crate::room::free_bytes;
use crate::rpc;
use crate::safety;

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Sets the metrics that have a name of their own, and no label `what`.
fn read_named(node: &Node, told: &v1::NodeStatus, metrics: &Metrics) {
    let cluster = &node.topology.cluster.name;
    metrics.node_info.with_label_values(&[cluster, &told.site, &told.zone, &told.version]).set(1);
    metrics.leader_changes.inc_by(node.leader_changes().saturating_sub(metrics.leader_changes.get()));
    for (gauge, value) in [
        (&metrics.unsalvaged_histories, Some(told.unsalvaged.len() as u64)),
        (&metrics.disk_free, free_bytes(node.identity.dir())),
        (&metrics.backup_age, told.backup.as_ref().map(|backup| backup.age_seconds)),
        (&metrics.backup_replaced, told.backup.as_ref().map(|_| node.backup_age.replaced().len() as u64)),
        (&metrics.backup_stale_after, told.backup.as_ref().map(|backup| backup.stale_after_seconds)),
    ] {
        if let Some(value) = value {
            gauge.with_label_values::<&str>(&[]).set(signed(value));
        }
    }
    for store in node.backup_age.stores(crate::clock::now_us()).iter().filter(|_| told.backup.is_some()) {
        let labels = [&store.url, &format!("{:016x}", store.key_id)];
        metrics.backup_store_age.with_label_values(&labels).set(signed(store.age_seconds));
        metrics.backup_store_stale_after.with_label_values(&labels).set(signed(store.stale_after_seconds));
    }
    let now_s = now_s();
    for door in node.doors.all() {
        for (who, valid) in door.services(now_s) {
            let who = who.to_string();
            let labels = [door.port, who.as_str()];
            metrics.service_expires_in.with_label_values(&labels).set(valid.end - now_s);
            metrics.service_lifetime.with_label_values(&labels).set(valid.end - valid.start);
        }
    }
    let views = safety::own_views(node, told.clone());
    for group in Safety::of(&views, None).groups.iter().filter(|group| group.leader.is_some()) {
        if let Some(site) = group.site_away(&views) {
            metrics.site_away.with_label_values(&[group.number.to_string().as_str(), site]).set(1);
        }
        for class in Class::ALL {
            let is_accepted = group.service(class).verdict() != Verdict::Refused;
            let labels = [group.number.to_string(), class.to_string()];
            metrics.payments_accepted.with_label_values(&labels).set(is_accepted.into());
        }
    }
    for group in told.groups.iter().filter(|group| group.leader_id == told.node_id) {
        for peer in group.replicas.iter().filter(|peer| peer.node_id != told.node_id) {
            let lag = group.last_index.saturating_sub(peer.matched_index);
            metrics.replica_lag.with_label_values(&[&peer.node]).add(signed(lag));
        }
        for loss in &group.losses {
            for rpo in &loss.rpo {
                let class = if rpo.durability_class() == DurabilityClass::Geo { "geo" } else { "city" };
                let labels = [loss.kind.as_str(), loss.name.as_str(), class];
                metrics.loss_rpo.with_label_values(&labels).add(signed(rpo.entries));
            }
        }
    }
}

fn read_gauges(node: &Node, metrics: &Metrics) {
    let told = node.status();
    read_named(node, &told, metrics);
    for (number, standing) in node.groups.standings() {
        let id = number.to_string();
        let quarantined = i64::from(matches!(standing, Standing::Quarantined(_)));
        metrics.group.with_label_values(&[id.as_str(), "quarantined"]).set(quarantined);
        let Standing::Running(group) = standing else { continue };
        let Some(status) = told.groups.iter().find(|status| status.group == number) else { continue };
        let set =
            |what: &str, value: u64| metrics.group.with_label_values(&[id.as_str(), what]).set(signed(value));
        set("term", status.term);
        set("leader_id", status.leader_id);
        set("is_leader", u64::from(status.is_leader()));
        set("last_index", status.last_index);
        set("flushed_index", status.flushed_index);
        set("committed_index", status.committed_index);
        set("applied_index", status.applied_index);
        set("city_watermark", status.city_watermark);
        set("entries", status.entries);
        set("failed_checkpoints", u64::from(group.state().failed_checkpoints()));
        set("geo_watermark", status.geo_watermark);
        let geo = status.classes.iter().find(|class| class.durability_class() == DurabilityClass::Geo);
        if let Some(geo) = geo {
            set("geo_degraded", u64::from(geo.degraded));
            set("geo_degraded_since", geo.degraded_since);
            set("geo_budget_spent_entries", geo.spent_entries);
            set("geo_budget_exhausted", u64::from(!geo.exhausted.is_empty()));
            set("geo_budget_short", u64::from(!group.regime().borrow().short.is_empty()));
            set("geo_behind_ms", geo.behind_ms);
        }
        set("emergency_policy", status.has_emergency_policy.into());
        set("unconverted_journals", status.unconverted_journals);
        set("without_quorum_ms", status.without_quorum_ms);
        set("disputed", u64::from(group.ensure_undisputed().is_err()));
        for replica in &status.replicas {
            if let Some(clock) = &replica.clock {
                let what = format!("clock_ahead_us_{}", node.name_of(replica.node_id));
                metrics.group.with_label_values(&[id.as_str(), what.as_str()]).set(clock.ahead_us);
            }
        }
        let held = |class| u64::try_from(group.gate().held(class)).unwrap_or(u64::MAX);
        set("replies_held", held(Class::City).saturating_add(held(Class::Geo)));
        set("replies_held_geo", held(Class::Geo));
    }
    for group in &told.groups {
        for (what, value) in crate::status::archive::gauges(group) {
            metrics.archive.with_label_values(&[group.group.to_string().as_str(), what]).set(signed(value));
        }
    }
    for store in &told.offload_stores {
        let set = |what: &str, value: u64| {
            metrics.offload.with_label_values(&[store.url.as_str(), what]).set(signed(value))
        };
        set("away", u64::from(!store.away.is_empty()));
        set("bad_objects", store.bad_objects);
        set("reads", store.reads);
    }
    let stats = node.log().stats();
    let set = |what: &str, value: u64| metrics.log.with_label_values(&[what]).set(signed(value));
    set("batches", stats.batches);
    set("records", stats.records);
    set("payload_bytes", stats.payload_bytes);
    set("written_bytes", stats.written_bytes);
    set("segments", stats.segments);
    set("bound_segments", told.log_bound_segments);
    set("above_bound", u64::from(told.log_bound_segments > 0 && told.log_segments > told.log_bound_segments));
    set("stray_files", told.stray_files.len() as u64);
    set("encrypted", u64::from(node.identity.key().is_some()));
    set("encryption_lost", u64::from(told.encryption_lost));
    set("tamperings", node.identity.key().map_or(0, |key| key.tamperings()));
    set("bad_tables", node.bad_tables().0);
    let disk = node.room().state();
    set("disk_full", u64::from(disk.tight.is_some()));
    set("stalled_ms", disk.still.map_or(0, |still| u64::try_from(still.as_millis()).unwrap_or(u64::MAX)));
    set("unflushed_bytes", stats.unfinished_bytes);
    let scrubbed = node.scrubbed.borrow().clone();
    set("scrubbed_bytes", scrubbed.bytes);
    set("scrub_rounds", scrubbed.rounds);
    set("scrub_findings", scrubbed.findings);
    set("failed", u64::from(node.log().failure().is_some()));
    for door in node.doors.all() {
        let set = |what: &str, value: u64| {
            metrics.door.with_label_values(&[door.port, what]).set(signed(value));
        };
        let since_start = |count: &AtomicU64| count.load(Ordering::Relaxed);
        set("connections", door.connections() as u64);
        set("held_bytes", door.held_bytes() as u64);
        set("accepted", since_start(&door.counts.accepted));
        set("refused_by_address", since_start(&door.counts.refused_address));
        set("refused_by_total", since_start(&door.counts.refused_total));
        set("accept_errors", since_start(&door.counts.accept_errors));
        set("refused_calls", since_start(&door.counts.refused_calls));
        set("pauses", since_start(&door.counts.pauses));
        set("refused_tls", since_start(&door.counts.refused_tls.count));
    }
    metrics.process.with_label_values(&["resident_bytes"]).set(signed(resident_bytes()));
    for (what, value) in crate::metrics::processor_gauges() {
        metrics.process.with_label_values(&[what]).set(signed(value));
    }
    metrics.process.with_label_values(&["apply_cpu_us"]).set(signed(crate::raft::apply_time::total_us()));
    metrics.process.with_label_values(&["log_messages_dropped"]).set(signed(crate::stderr::dropped()));
    metrics
        .process
        .with_label_values(&["key_filter_bytes"])
        .set(signed(crate::status::archive::key_filter_bytes(&told)));
    metrics.process.with_label_values(&["key_filter_cap_bytes"]).set(signed(told.key_filter_cap_bytes));
    let warnings = told.warnings.len() as u64;
    metrics.process.with_label_values(&["warnings"]).set(signed(warnings));
    metrics.process.with_label_values(&["trial"]).set(i64::from(told.trial));
    metrics.process.with_label_values(&["epoch"]).set(signed(node.identity.epoch_number()));
    let takes_part = node.identity.epoch().standing == epoch::Standing::Member;
    metrics.process.with_label_values(&["takes_part_in_epoch"]).set(i64::from(takes_part));
    metrics.process.with_label_values(&["unfenced_nodes"]).set(signed(told.unfenced.len() as u64));
    if let Some(certs) = node.identity.certs() {
        let loaded = certs.current();
        if let Some(authority) = loaded.clients_expiry() {
            let left_s = authority.not_after_s - now_s();
            metrics.process.with_label_values(&["client_authority_expires_in_seconds"]).set(left_s);
        }
        let left_s = loaded.expiry().not_after_s - now_s();
        metrics.process.with_label_values(&["certificate_expires_in_seconds"]).set(left_s);
        let is_unused = i64::from(certs.fault().is_some());
        metrics.process.with_label_values(&["new_certificates_unused"]).set(is_unused);
    }
    metrics.process.with_label_values(&["uptime_seconds"]).set(signed(node.started.elapsed().as_secs()));
}

/// Time limit for a scraper to send its request.
const HEADER_PATIENCE: Duration = Duration::from_secs(5);
/// Time limit for a scraper to read the page and disconnect.
const PAGE_PATIENCE: Duration = Duration::from_secs(20);
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// Serves `/metrics` until `stop` completes, with one request per connection. The access table decides who reads what.
pub async fn serve(doorway: Doorway, node: Arc<Node>, stop: impl Future<Output = ()> + Send + 'static) {
    let page = move |Extension(Visitor(caller)): Extension<Visitor>| {
        let node = node.clone();
        async move {
            if let Err(refusal) = rpc::ensure_scraper(&node, &caller).await {
                let is_denied = refusal.reason == Reason::PermissionDenied;
                let code = if is_denied { StatusCode::FORBIDDEN } else { StatusCode::SERVICE_UNAVAILABLE };
                return (code, refusal.message + "\n");
            }
            let page = node.metrics.page(|metrics| {
                read_gauges(&node, metrics);
                node.alarms
                    .set_gauges(&node, metrics, |journal| rpc::observes(&node, Some(&caller), journal));
            });
            (StatusCode::OK, page)
        }
    };
    serve_pages(doorway, Router::new().route("/metrics", get(page)), stop).await;
}

/// Serves small pages in the same way.
pub(crate) async fn serve_pages(mut doorway: Doorway, pages: Router, stop: impl Future<Output = ()> + Send) {
    let mut http = auto::Builder::new(TokioExecutor::new()).http1_only();
    http.http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_PATIENCE)
        .max_buf_size(REQUEST_BYTES_MAX)
        .keep_alive(false);
    let mut scrapes = JoinSet::new();
    tokio::pin!(stop);
    loop {
        tokio::select! {
            () = &mut stop => return,
            Some(_) = scrapes.join_next() => {}
            guest = doorway.next() => {
                let caller = Extension(Visitor(guest.connection().clone()));
                let app = TowerToHyperService::new(pages.clone().layer(caller));
                let serving = http.serve_connection(TokioIo::new(guest), app).into_owned();
                scrapes.spawn(async move {
                    match tokio::time::timeout(PAGE_PATIENCE, serving).await {
                        Ok(Ok(())) => {}
                        Ok(Err(error)) => tracing::debug!(error, "a scrape has failed"),
                        Err(_) => tracing::debug!("a scraper takes too long"),
                    }
                });
            }
        }
    }
}
