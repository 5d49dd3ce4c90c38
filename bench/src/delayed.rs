//! `tercet-bench cluster --link-delays`: one client's latency when the links between zones are as slow as declared.
//!
//! There are three floors and two cases, in one run. The floors are one durable write, and a message and its answer between zones
//! `a` and `b`, and between `a` and `c`, over the same kind of links as the nodes' connections. The cases are one client's appends
//! of class `city` and of class `geo`. An append of class `city` cannot be faster than one durable write (in the other zone, after
//! the message has arrived) and one a-b round trip; one of class `geo` cannot be faster than one durable write and one a-c round
//! trip.
//!
//! Invariants: floors and cases share the disk, the kind of link and the process that they run in; the client dials the nodes
//! directly, so only the nodes' own round trips are delayed.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use tercet_proto::client::ClientOptions;
use tercet_proto::topology::Topology;
use tercet_proto::v1::DurabilityClass;
use tercet_testbed::program::find_tercet;
use tercet_testbed::proxy::{Endpoint, LinkShape, Network};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::conditions::Conditions;
use crate::failover::cluster::FaultyCluster;
use crate::figures::{Latency, number_or_null};
use crate::floor;
use crate::guard::members::Members;
use crate::guard::{Guard, Target, failures};
use crate::kept::Kept;
use crate::load::{Pace, nanos, new_histogram, recorder};
use crate::machine::Machine;
use crate::nodes::topology;
use crate::report::{shown, table};
use crate::scratch::run_in;
use crate::settings;
use crate::work::WorkArgs;

/// How long it may take until all nodes are in contact and caught up.
const PATIENCE: Duration = Duration::from_secs(60);
/// Messages before the measured ones.
const WARM_UP: usize = 5;
/// The time between two checks of the leader. After a cold start, the preferred zone's node takes over only after a while.
const POLL: Duration = Duration::from_millis(100);

/// The settings of the measurement.
pub(crate) struct Settings<'a> {
    /// Where the nodes keep their data.
    pub(crate) dir: &'a Path,
    /// The `tercet` executable, if it was given.
    pub(crate) tercet: Option<&'a Path>,
    /// The time for each floor.
    pub(crate) floor: Duration,
    /// The kind of requests.
    pub(crate) work: &'a WorkArgs,
    /// Whether the nodes' data and output stay.
    pub(crate) keep: bool,
    /// The flags, for the result.
    pub(crate) recorded: settings::Settings,
}

/// One class beside its floor.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ClassFigures {
    pub(crate) class: String,
    /// The zones at the ends of the round trip.
    pub(crate) between: [String; 2],
    pub(crate) round_trip: Latency,
    pub(crate) append: Latency,
    /// Latency of a read, with `--reads`.
    reads: Option<Latency>,
    pub(crate) failed: u64,
    first_error: Option<String>,
    #[serde(default)]
    pub(crate) conditions: Conditions,
    /// The sum of one durable write and one round trip, medians.
    floor_p50_us: f64,
    #[serde(deserialize_with = "number_or_null")]
    p50_over_floor: f64,
    /// The mark for this ratio.
    p50_over_floor_max: f64,
}

/// All figures of the measurement.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Figures {
    pub(crate) machine: Machine,
    pub(crate) disk: String,
    pub(crate) leader: String,
    pub(crate) payload_bytes: usize,
    pub(crate) write: Latency,
    pub(crate) append_to_log: Latency,
    pub(crate) classes: Vec<ClassFigures>,
    #[serde(default)]
    pub(crate) settings: settings::Settings,
}

/// Measures all floors and cases.
pub(crate) fn run(settings: &Settings<'_>) -> Result<Kept<Figures>> {
    let tercet = find_tercet(settings.tercet)?;
    let mut figures = None;
    let ended = run_in(settings.dir, "delayed", settings.keep, async |dir: &Path| {
        measure(settings, dir, &tercet, &mut figures).await
    });
    Kept::of(figures.filter(|figures| !figures.classes.is_empty()), ended)
}

async fn measure(
    settings: &Settings<'_>,
    dir: &Path,
    tercet: &Path,
    into: &mut Option<Figures>,
) -> Result<()> {
    let declared = topology(tercet_proto::topology::DiskSetting::Auto)?;
    let disk = floor::measure(dir, declared.storage.disk, settings.floor, settings.work.entry_bytes())?;
    let write = disk.write.latency;
    let mut cluster = FaultyCluster::start(tercet, dir, declared.storage.disk).await?;
    let leader = led_from(&mut cluster, "a").await?;
    let client = cluster.observer()?;
    let members = Members::of_topology(cluster.topology(), &ClientOptions::default())?;
    let (mut guard, mut judged) = (Guard::new(Target::OwnNodes, members), Ok(()));
    let figures = into.insert(Figures {
        machine: Machine::this(),
        disk: disk.disk,
        leader,
        payload_bytes: settings.work.payload,
        write,
        append_to_log: disk.append.latency,
        classes: Vec::new(),
        settings: settings.recorded.clone(),
    });
    let cases =
        [(DurabilityClass::City, "city", ["a", "b"], 1.5), (DurabilityClass::Geo, "geo", ["a", "c"], 1.3)];
    for (number, (class, name, between, most)) in cases.into_iter().enumerate() {
        let round_trip = Latency::of(&round_trips(&declared, between, settings.floor).await?);
        let mut case = settings.work.case(number, Pace::Closed { clients: 1 }, 1);
        case.work.class = class;
        guard.admit(&client, &case).await?;
        let guarded = guard.run(&case, std::slice::from_ref(&client), &recorder()?).await?;
        let measured = guarded.figures(&write);
        failures::ensure_not_stopped(&measured)?;
        judged = judged.and(failures::ensure_complete(&measured).with_context(|| format!("class {name}")));
        let append = measured.latency;
        let floor_p50_us = write.p50_us + round_trip.p50_us;
        figures.classes.push(ClassFigures {
            class: name.to_owned(),
            between: between.map(str::to_owned),
            round_trip,
            append,
            reads: measured.reads,
            failed: measured.failed,
            first_error: measured.first_error,
            conditions: guarded.conditions,
            floor_p50_us,
            p50_over_floor: append.p50_us / floor_p50_us,
            p50_over_floor_max: most,
        });
    }
    judged
}

/// Waits until a node of this zone leads and all nodes are in contact; returns its name.
async fn led_from(cluster: &mut FaultyCluster, zone: &str) -> Result<String> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let leader = cluster.settled(deadline.saturating_duration_since(Instant::now())).await?;
        if cluster.zone_of(&leader) == zone {
            return Ok(leader);
        }
        if Instant::now() >= deadline {
            bail!("{leader} still leads, and nobody in zone {zone}");
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Sends messages of an entry's size over a link with the delay between these zones and waits for each answer, one at a time.
async fn round_trips(
    topology: &Topology,
    [here, there]: [&str; 2],
    time: Duration,
) -> Result<Histogram<u64>> {
    let round_trip_ms = topology.rtt_ms(here, there).context("a round trip")?;
    let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
    let (near, far) = (Endpoint::Clients, Endpoint::Node(1));
    let shape = LinkShape { delay: Duration::from_secs_f64(round_trip_ms / 2e3), ..LinkShape::default() };
    let mut network = Network::new(&[near, far], |_, _| shape, 0)?;
    let proxy = network.proxy(near, far, listener.local_addr()?, None).await?;
    let echo = async {
        let (mut stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let mut message = [0; MESSAGE_BYTES];
        loop {
            stream.read_exact(&mut message).await?;
            stream.write_all(&message).await?;
        }
    };
    let asking = async {
        let mut histogram = new_histogram()?;
        let mut stream = TcpStream::connect(proxy).await?;
        stream.set_nodelay(true)?;
        let mut message = [0x5a; MESSAGE_BYTES];
        let begin = Instant::now();
        for number in 0_usize.. {
            let sent = Instant::now();
            if number > WARM_UP && sent - begin >= time {
                break;
            }
            stream.write_all(&message).await?;
            stream.read_exact(&mut message).await?;
            if number >= WARM_UP {
                histogram.saturating_record(nanos(sent.elapsed()));
            }
        }
        anyhow::Ok(histogram)
    };
    tokio::select! {
        histogram = asking => histogram,
        ended = echo => {
            let ended: std::io::Result<std::convert::Infallible> = ended;
            match ended {
                Ok(never) => match never {},
                Err(error) => Err(error).context("the far end of a link"),
            }
        }
    }
}

/// The approximate size of an append request on the wire.
const MESSAGE_BYTES: usize = 512;

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.machine)?;
        writeln!(
            f,
            "five nodes, links delayed as declared, leader {}, disk {}, payload {} bytes, one client",
            self.leader, self.disk, self.payload_bytes
        )?;
        let mut rows = table(&["work", "count", "p50", "p99", "max", "floor p50", "p50 / floor", "mark"]);
        let row = |name: &str, latency: &Latency, rest: [String; 3]| {
            let [floor, ratio, mark] = rest;
            let count = latency.count.to_string();
            let [p50, p99, max] = [latency.p50_us, latency.p99_us, latency.max_us]
                .map(|us| if latency.count == 0 { String::new() } else { shown(us) });
            vec![name.to_owned(), count, p50, p99, max, floor, ratio, mark]
        };
        let none = || [const { String::new() }; 3];
        rows.add_row(row("floor: one durable 4 KiB write", &self.write, none()));
        rows.add_row(row("floor: segment log, one entry", &self.append_to_log, none()));
        for class in &self.classes {
            let [here, there] = &class.between;
            rows.add_row(row(&format!("floor: round trip {here}-{there}"), &class.round_trip, none()));
        }
        for class in &self.classes {
            let rest = [
                shown(class.floor_p50_us),
                if class.append.count == 0 { String::new() } else { format!("{:.2}", class.p50_over_floor) },
                format!("{:.1}", class.p50_over_floor_max),
            ];
            rows.add_row(row(&format!("class {}", class.class), &class.append, rest));
            if let Some(reads) = &class.reads {
                rows.add_row(row("  its reads", reads, none()));
            }
        }
        write!(f, "{rows}")?;
        for class in &self.classes {
            for deviation in class.conditions.deviations() {
                write!(f, "\nclass {}: {deviation}", class.class)?;
            }
        }
        for class in self.classes.iter().filter(|class| class.failed > 0) {
            write!(f, "\nclass {}: {} requests failed", class.class, class.failed)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_round_trip_takes_what_is_declared() {
        let declared = topology(tercet_proto::topology::DiskSetting::Portable).unwrap();
        let measured = round_trips(&declared, ["a", "c"], Duration::from_millis(200)).await.unwrap();
        assert!(!measured.is_empty());
        assert!(measured.min() >= 29_900_000, "{} ns for a declared round trip of 30 ms", measured.min());
    }
}
