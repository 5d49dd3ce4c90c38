//! Which steps fit into the minutes given, in which order, and how long each takes.
//!
//! Invariants: the order is by how much a step tells, because a run may be interrupted; each step is a command that can also be given
//! by itself. The times were measured on two cores; more cores make fills faster, not slower.

use super::run::{Asked, Kind};
use crate::machine::gibibytes;

/// The shortest run that has every step.
pub(crate) const MINUTES_MIN: u32 = 2;
/// For the checks, the pages, and each step's own look at the disk.
const ASIDE_SECONDS: f64 = 8.0;
/// Starting five nodes, waiting for a leader, and stopping them.
const CLUSTER_SECONDS: f64 = 3.0;
/// What a million entries and the starts after it take.
const RECOVER_SECONDS_PER_MILLION: f64 = 22.0;
/// Starts, and what is appended meanwhile, at any size.
const RECOVER_SECONDS: f64 = 19.0;
/// The entries of the ledger that lone appends fill, and what that takes with its starts.
const LONE_ENTRIES: u64 = 20_000;
const LONE_SECONDS: f64 = 36.0;
/// The smallest ledger whose starts tell anything.
const ENTRIES_MIN: u64 = 50_000;
/// Bytes of an entry on all five nodes together.
const ENTRY_BYTES: u64 = 2_000;
/// What batches write at most in a second, on all five nodes together.
const GROWTH_BYTES_PER_SECOND: f64 = 450e6;
/// What five nodes need before the first entry: segments that are written ahead, and their reserve.
const NODES_BYTES: u64 = 1 << 30;
/// One loss of a zone, with the calm before it and the return after it.
const ROUND_SECONDS: f64 = 3.1;
/// Rates that a sweep usually measures, those that are repeated included.
const RATES: f64 = 11.0;
/// A sweep writes at most as much as this many times its highest rate: the rising ones are twice that together, and up to five are repeated
/// or lie between.
const HIGHEST_RATES: f64 = 7.0;
/// A lone entry takes a block on each of five nodes.
const LONE_BYTES: f64 = 5.0 * 4_096.0;
/// A rate that is measured for less time than this may miss what happens every few seconds, for example a checkpoint.
const RATE_SECONDS_MIN: f64 = 4.0;
/// The first rate is the one that was asked for, halved this many times.
const HALVED: i32 = 4;
/// A machine that carries more than this many times what was asked for need not be measured further.
const BEYOND: f64 = 8.0;

/// One step.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Planned {
    /// What it measures.
    pub(crate) kind: Kind,
    /// The command's words, without the program and without those that all steps share.
    pub(crate) words: Vec<String>,
    /// How long it will take.
    pub(crate) seconds: f64,
}

/// The steps of a run.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Plan {
    /// In their order.
    pub(crate) steps: Vec<Planned>,
    /// What had to be left out or made smaller, and why.
    pub(crate) less: Vec<String>,
    /// Free space that the largest step needs.
    pub(crate) needed_bytes: u64,
}

/// Plans a run of so many minutes, with starts at so many entries, on a disk with so much free space.
pub(crate) fn plan(minutes: u32, entries: u64, asked: Asked, free_bytes: u64) -> Plan {
    let all = f64::from(minutes.max(MINUTES_MIN)) * 60.0 - ASIDE_SECONDS;
    // Half of the space stays free: full disks are slow, and others may need some.
    let space = free_bytes.saturating_sub(NODES_BYTES) / 2;
    let mut less = Vec::new();
    let (recover, held) = recover(entries, all * 0.3, space, &mut less);
    let (growth, grown) = growth(all * 0.15, space, &mut less);
    let rest = all - recover.seconds - growth.seconds;
    let (sweep, swept) = sweep(rest * 0.3, asked, &mut less);
    let steps = vec![sweep, failover(rest * 0.28), recover, cluster(rest * 0.14), growth, log(rest * 0.28)];
    // The largest step counts, because each removes its data.
    let needed_bytes = NODES_BYTES + (held * ENTRY_BYTES).max(grown).max(swept);
    Plan { steps, less, needed_bytes }
}

fn step(kind: Kind, command: &str, seconds: f64) -> Planned {
    Planned { kind, words: command.split_whitespace().map(str::to_owned).collect(), seconds }
}

/// The counted seconds and the warm-up of each of so many loads that share this time.
fn shared(seconds: f64, loads: f64) -> (f64, f64) {
    let each = seconds / loads;
    let warm_up = if each < 4.0 { 0.5 } else { 1.0 };
    // In halves, so that people can read the command.
    (((each - warm_up) * 2.0).round().clamp(2.0, 60.0) / 2.0, warm_up)
}

/// Also returns the bytes that it will write at most.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "far below 2^52, and positive")]
fn sweep(seconds: f64, Asked { per_second, p99_ms }: Asked, less: &mut Vec<String>) -> (Planned, u64) {
    let aside = CLUSTER_SECONDS + 1.0;
    let (counted, warm_up) = shared(seconds - aside, RATES);
    if counted < RATE_SECONDS_MIN {
        less.push(format!(
            "Each rate of payments is measured for {counted} s only, because --minutes is too short for more. What happens less often is not seen."
        ));
    }
    let (from, to) = (per_second / 2_f64.powi(HALVED), per_second * BEYOND);
    // The rate that was asked for is measured in any case, because an answer must rest on it.
    let command = format!(
        "sweep --from {from} --to {to} --factor 2 --refine 2 --also {per_second} --p99-limit-ms {p99_ms} --seconds {counted} --warmup {warm_up} --floor-seconds 0.5"
    );
    let bytes_per_second = (to * LONE_BYTES).min(GROWTH_BYTES_PER_SECOND);
    let bytes = bytes_per_second * HIGHEST_RATES * (counted + warm_up);
    (step(Kind::Sweep, &command, aside + RATES * (counted + warm_up)), bytes as u64)
}

fn failover(seconds: f64) -> Planned {
    let rounds = ((seconds - CLUSTER_SECONDS) / ROUND_SECONDS / 2.0).round().clamp(2.0, 100.0);
    step(
        Kind::Failover,
        &format!("failover --rounds {rounds}"),
        CLUSTER_SECONDS + 2.0 * rounds * ROUND_SECONDS,
    )
}

/// Also returns the entries that the ledger will hold.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "far below 2^52, and positive")]
#[expect(clippy::cast_precision_loss, reason = "an estimate")]
fn recover(entries: u64, seconds: f64, space: u64, less: &mut Vec<String>) -> (Planned, u64) {
    let in_time = ((seconds - RECOVER_SECONDS) / RECOVER_SECONDS_PER_MILLION * 1e6).max(0.0) as u64;
    let fitting = in_time.min(space / ENTRY_BYTES) / ENTRIES_MIN * ENTRIES_MIN;
    let held = entries.min(fitting.max(ENTRIES_MIN));
    if held < entries {
        let why =
            if in_time <= space / ENTRY_BYTES { "--minutes is too short" } else { "the disk is too full" };
        less.push(format!(
            "A node comes back at {held} entries and not at {entries}, because {why} for more."
        ));
    }
    let mut sizes = vec![held / 4 / ENTRIES_MIN * ENTRIES_MIN, held / 2 / ENTRIES_MIN * ENTRIES_MIN, held];
    sizes.dedup();
    let sizes: Vec<String> = sizes.iter().filter(|size| **size > 0).map(u64::to_string).collect();
    let mut command =
        format!("recover --only start --class geo --entries {} --brief --away 2", sizes.join(","));
    let mut takes = RECOVER_SECONDS + RECOVER_SECONDS_PER_MILLION * held as f64 / 1e6;
    if takes + LONE_SECONDS <= seconds {
        command += &format!(" --lone {},{LONE_ENTRIES}", LONE_ENTRIES / 4);
        takes += LONE_SECONDS;
    }
    (step(Kind::Recover, &command, takes), held)
}

fn cluster(seconds: f64) -> Planned {
    let aside = CLUSTER_SECONDS + 2.0;
    let (counted, warm_up) = shared(seconds - aside, 3.0);
    let command = format!(
        "cluster --clients 1,64,256 --batch 0 --seconds {counted} --warmup {warm_up} --floor-seconds 1"
    );
    step(Kind::Cluster, &command, aside + 3.0 * (counted + warm_up))
}

/// Also returns the bytes that it will write at most.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "far below 2^52, and positive")]
#[expect(clippy::cast_precision_loss, reason = "an estimate")]
fn growth(seconds: f64, space: u64, less: &mut Vec<String>) -> (Planned, u64) {
    let aside = CLUSTER_SECONDS + 2.0;
    let wanted = (seconds - aside).max(5.0).round();
    let counted = wanted.min((space as f64 / GROWTH_BYTES_PER_SECOND).floor()).max(2.0);
    if counted < wanted {
        less.push(format!(
            "Batches are appended for {counted} s and not for {wanted} s, because only {:.1} GiB of the disk may be used.",
            gibibytes(space)
        ));
    }
    let command =
        format!("cluster --clients 0 --batch 1000 --seconds {counted} --warmup 1 --floor-seconds 0.5");
    (step(Kind::Growth, &command, aside + counted), (counted * GROWTH_BYTES_PER_SECOND) as u64)
}

fn log(seconds: f64) -> Planned {
    /// For comparing ways to write one block, and for CPU and memory.
    const ASIDE: f64 = 5.0;
    /// What a cell takes besides its counted time: five strategies in four turns.
    const CELL: f64 = 3.2;
    const SHORTEST: f64 = 0.4;
    let grids = [
        ("512,4096,16384,65536,1048576", "1,4,16", 15.0),
        ("512,4096,65536", "1,4,16", 9.0),
        ("512,65536", "1,16", 4.0),
        ("4096", "1,16", 2.0),
    ];
    let cost = |cells: f64, counted: f64| ASIDE + cells * (CELL + 5.0 * counted);
    let fits = grids.iter().find(|(_, _, cells)| cost(*cells, SHORTEST) <= seconds);
    let (sizes, depths, cells) = fits.unwrap_or(&grids[grids.len() - 1]);
    let counted = (((seconds - ASIDE) / cells - CELL) / 5.0).clamp(SHORTEST, 10.0);
    let counted = (counted * 10.0).floor() / 10.0;
    step(
        Kind::Log,
        &format!("log --sizes {sizes} --depths {depths} --seconds {counted}"),
        cost(*cells, counted),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const MUCH: u64 = 1 << 40;
    const ASKED: Asked = Asked { per_second: 20_000.0, p99_ms: 30.0 };

    fn seconds(plan: &Plan) -> f64 {
        plan.steps.iter().map(|step| step.seconds).sum::<f64>() + ASIDE_SECONDS
    }

    #[test]
    fn a_plan_takes_the_minutes_given() {
        for minutes in [2, 3, 5, 10, 20, 30] {
            for entries in [100_000, 1_000_000, 3_000_000] {
                let share = seconds(&plan(minutes, entries, ASKED, MUCH)) / f64::from(minutes) / 60.0;
                assert!((0.85..1.08).contains(&share), "{minutes} min, {entries} entries: {share:.2}");
            }
        }
    }

    #[test]
    fn what_does_not_fit_is_made_smaller_and_said() {
        assert_eq!(plan(10, 1_000_000, ASKED, MUCH).less, [""; 0]);
        let short = plan(2, 5_000_000, ASKED, MUCH);
        // Regression: rates were measured for a second each, and nothing said so.
        assert!(
            short.less[1].contains("Each rate of payments is measured for 1 s only"),
            "{}",
            short.less[1]
        );
        assert_eq!(short.less.len(), 2);
        assert!(short.less[0].contains("not at 5000000, because --minutes"), "{}", short.less[0]);
        let full = plan(10, 1_000_000, ASKED, 1 << 30);
        assert_eq!(full.less.len(), 2, "{:?}", full.less);
        assert!(full.less.iter().all(|less| less.contains("disk")), "{:?}", full.less);
    }

    #[test]
    fn a_node_comes_back_at_several_sizes() {
        let command = |minutes, entries| plan(minutes, entries, ASKED, MUCH).steps[2].words.join(" ");
        assert!(
            command(10, 1_000_000)
                .ends_with("--entries 250000,500000,1000000 --brief --away 2 --lone 5000,20000")
        );
        assert!(command(2, 100_000).ends_with("--entries 50000,100000 --brief --away 2"));
    }

    /// Regression: 4.4 GiB were said to be enough on a disk with 8 GiB, and the sweep filled it.
    #[test]
    fn the_sweep_counts_among_what_needs_space() {
        assert!(plan(10, 1_000_000, ASKED, 8 << 30).needed_bytes > 8 << 30);
        let few = Asked { per_second: 100.0, ..ASKED };
        assert!(plan(2, 50_000, few, 8 << 30).needed_bytes < 8 << 30);
    }
}
