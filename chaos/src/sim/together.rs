//! Faults that show something only together, at the right moments.
//!
//! Invariant: this part is drawn from the seed by its own generator, so that it does not change the other draws.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use super::fault::{Fault, FaultKind, Nodes};

/// The faults of a seed; each sort is in some of them.
pub(super) fn draw(faulty_ms: u64, nodes: Nodes, rng: &mut SmallRng) -> Vec<Fault> {
    let mut names: Vec<&str> = nodes.iter().map(|(name, _)| *name).collect();
    names.shuffle(rng);
    let at_ms = rng.random_range(2_000..faulty_ms.max(2_001));
    match rng.random_range(0..4) {
        0 => same_entry(at_ms, &names, rng).into(),
        1 => lagging_checkpoint(at_ms, rng).into(),
        _ => Vec::new(),
    }
}

fn fault(kind: FaultKind, at_ms: u64, for_ms: u64, nodes: &[&str]) -> Fault {
    let nodes = nodes.iter().map(|name| (*name).to_owned()).collect();
    Fault { at_ms, for_ms, kind, shape: String::new(), nodes, links: Vec::new(), amount: 0 }
}

/// Two nodes lose the same entry, while a third one, which may be the last to hold it, is cut off.
fn same_entry(at_ms: u64, names: &[&str], rng: &mut SmallRng) -> [Fault; 2] {
    [
        fault(FaultKind::Cut, at_ms, rng.random_range(1_000..6_000), &names[2..3]),
        fault(FaultKind::SameRot, at_ms, rng.random_range(50..1_000), &names[..2]),
    ]
}

/// The leader's disk is slow, so it applies what it has not flushed. It writes a checkpoint, and loses its power.
fn lagging_checkpoint(at_ms: u64, rng: &mut SmallRng) -> [Fault; 3] {
    let leader = &["leader"];
    let slow = fault(FaultKind::SlowDisk, at_ms, 2_000, leader);
    let (begins, takes) = (at_ms + rng.random_range(200..1_500), rng.random_range(0..30));
    [
        Fault { amount: rng.random_range(100..600), ..slow },
        fault(FaultKind::Checkpoint, begins, takes, leader),
        fault(FaultKind::PowerLoss, begins + takes + 5, 500, leader),
    ]
}
