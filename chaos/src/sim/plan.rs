//! The fault plan of a simulation: drawn from the seed before anything runs, and stored as a file that can be shortened by hand.
//!
//! Invariants: the plan and the seed decide the whole run; removing a fault from the file does not change the others.

use std::fmt::Write as _;
use std::path::Path;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use tercet_proto::topology::{GroupSettings, Topology};

use super::archive_plan::ArchivePlan;
use super::fault::Nodes;
use super::fault::{Fault, FaultKind, NODES, ends, node_id};
use super::geo::{GeoPlan, TakeoverPlan};
use super::together;

/// The most Raft groups of a simulation.
pub const GROUPS_MAX: u32 = 2;

/// A fault plan; see the module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The seed of everything else.
    pub seed: u64,
    /// How long the time with faults lasts.
    pub faulty_ms: u64,
    /// The number of clients, each with one request at a time.
    pub clients: u32,
    /// Their pause between two requests: up to twice this.
    pub think_ms: u64,
    /// How many of 100 appends ask for class `geo`.
    #[serde(default)]
    pub geo_percent: u32,
    /// The nodes that are healed first. Writes must soon succeed on them while the others stay away.
    pub core: Vec<String>,
    /// The number of Raft groups, each with a journal of its own.
    #[serde(default = "one")]
    pub groups: u32,
    /// The remote site, leadership and membership.
    #[serde(default)]
    pub geo: GeoPlan,
    /// How the city is lost in the end, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takeover: Option<TakeoverPlan>,
    /// The faults.
    #[serde(default)]
    pub faults: Vec<Fault>,
}

impl Plan {
    /// The plan of a seed.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x7465_7263_6574);
        let faulty_ms = rng.random_range(40_000..90_000);
        let (geo, geo_percent, more) = GeoPlan::draw(seed, faulty_ms);
        let nodes = geo.voters();
        let mut faults = Vec::new();
        let mut at_ms = rng.random_range(200..2_500);
        // Some seeds have few faults and some have many.
        let pause_ms = *[600, 1_500, 3_000, 6_000].choose(&mut rng).unwrap_or(&1_500);
        while at_ms < faulty_ms {
            let mut fault = draw(&mut rng, nodes);
            fault.at_ms = at_ms;
            fault.for_ms = fault.for_ms.min(faulty_ms - at_ms);
            faults.push(fault);
            at_ms += rng.random_range(50..=2 * pause_ms);
        }
        faults.extend(more);
        let mut rng_of_pairs = SmallRng::seed_from_u64(seed ^ 0x7061_6972);
        faults.extend(together::draw(faulty_ms, nodes, &mut rng_of_pairs));
        faults.extend(failing_disks(seed, faulty_ms, nodes));
        faults.sort_by_key(|fault| fault.at_ms);
        let core = if geo.second_remote { GeoPlan::core_of_six(seed) } else { core(&mut rng) };
        let takeover = TakeoverPlan::draw(seed, &geo);
        // Groups share no transaction, which matters most in a takeover.
        let is_parted =
            takeover.is_some() || SmallRng::seed_from_u64(seed ^ 0x6772_7073).random_range(0..8) == 0;
        Self {
            seed,
            faulty_ms,
            clients: rng.random_range(3..=8),
            think_ms: *[40, 100, 250, 500].choose(&mut rng).unwrap_or(&100),
            geo_percent,
            core: geo.complete(core),
            groups: if is_parted { 2 } else { 1 },
            takeover,
            geo,
            faults,
        }
    }

    /// The part about the archive that belongs to the seed.
    #[must_use]
    pub fn archive(&self) -> ArchivePlan {
        ArchivePlan::draw(self.seed, self.faulty_ms, self.geo.voters())
    }

    /// Builds the topology. The last of several groups prefers a leader in zone `b`.
    ///
    /// # Errors
    /// The template is invalid.
    pub fn topology(&self) -> anyhow::Result<Topology> {
        let mut topology = self.geo.topology()?;
        topology.cluster.groups = self.groups;
        topology.groups = (1..self.groups).map(|id| GroupSettings { id, prefer: vec!["b".into()] }).collect();
        Ok(topology)
    }

    /// Whether the groups' members change.
    #[must_use]
    pub fn changes_members(&self) -> bool {
        use FaultKind::{AddMember, PromoteMember, RemoveMember, ReplaceMember};
        let change = [AddMember, PromoteMember, RemoveMember, ReplaceMember];
        self.faults.iter().any(|fault| change.contains(&fault.kind))
    }

    /// Reads a file, without its part about the archive.
    ///
    /// # Errors
    /// It cannot be read or is no plan.
    pub fn load(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path)?;
        let (text, _) = ArchivePlan::split(&text);
        let plan: Self = toml::from_str(text)
            .map_err(|error| anyhow::anyhow!(tercet_proto::text::spelling::explain_toml(text, error)))?;
        for (number, fault) in (1..).zip(&plan.faults) {
            let is_of_links = fault.kind.is_of_links();
            let cuts = |link: &String| ends(link).is_none_or(|(from, to)| from != to);
            anyhow::ensure!(
                is_of_links || fault.links.is_empty(),
                "fault {number}: `links` means nothing with its kind"
            );
            anyhow::ensure!(
                fault.nodes.len() + fault.links.len() > 0 && fault.links.iter().all(cuts),
                "fault {number} selects no node or link"
            );
            for name in &fault.nodes {
                anyhow::ensure!(name == "leader" || node_id(name).is_some(), "there is no node {name:?}");
            }
            for link in &fault.links {
                anyhow::ensure!(ends(link).is_some(), "{link:?} is no link; write it like \"a1>b2\"");
            }
        }
        anyhow::ensure!((1..=GROUPS_MAX).contains(&plan.groups), "there are one or two groups");
        for name in &plan.core {
            anyhow::ensure!(node_id(name).is_some(), "core: there is no node {name:?}");
        }
        Ok(plan)
    }

    /// The file's text.
    ///
    /// # Errors
    /// It cannot be written as TOML.
    pub fn text(&self) -> anyhow::Result<String> {
        let mut text = String::from("# A simulation's fault plan: `tercet-chaos replay FILE` runs it.\n");
        write!(text, "{}", toml::to_string(self)?)?;
        Ok(text)
    }
}

const fn one() -> u32 {
    1
}

/// A majority of five that spans two zones.
fn core(rng: &mut SmallRng) -> Vec<String> {
    let mut all: Vec<(&str, &str)> = NODES[..5].to_vec();
    loop {
        all.shuffle(rng);
        let chosen = &all[..rng.random_range(3..=4)];
        if chosen.iter().any(|(_, zone)| *zone != chosen[0].1) {
            let mut names: Vec<String> = chosen.iter().map(|(name, _)| (*name).to_owned()).collect();
            names.sort();
            return names;
        }
    }
}

fn draw(rng: &mut SmallRng, nodes: Nodes) -> Fault {
    let kind = match rng.random_range(0..100) {
        0..9 => FaultKind::Kill,
        9..16 => FaultKind::PowerLoss,
        16..24 => FaultKind::TornPower,
        24..28 => FaultKind::LostIndex,
        28..36 => FaultKind::Rot,
        36..39 => FaultKind::LatentRot,
        39..46 => FaultKind::Pause,
        46..70 => FaultKind::Cut,
        70..73 => FaultKind::Flap,
        73..77 => FaultKind::SlowLink,
        77..80 => FaultKind::Lossy,
        80..84 => FaultKind::SlowDisk,
        84..87 => FaultKind::DiskFull,
        87..91 => FaultKind::Skew,
        91..96 => FaultKind::Transfer,
        _ => FaultKind::Checkpoint,
    };
    let long = rng.random_range(0..5) == 0;
    let for_ms = if long { rng.random_range(2_000..15_000) } else { rng.random_range(20..2_500) };
    let (mut links, mut amount) = (Vec::new(), 0);
    let (shape, hit) = match kind {
        FaultKind::Cut | FaultKind::Flap | FaultKind::SlowLink | FaultKind::Lossy => {
            let (shape, hit, cut) = partition(rng, nodes);
            links = cut;
            (shape, hit)
        }
        FaultKind::Transfer => (String::new(), vec![any(rng, nodes)]),
        FaultKind::Rot | FaultKind::LatentRot => {
            let whom = if rng.random_range(0..3) == 0 { "leader".into() } else { any(rng, nodes) };
            (String::new(), vec![whom])
        }
        _ => victims(rng, nodes),
    };
    match kind {
        FaultKind::SlowLink => amount = rng.random_range(10..400),
        FaultKind::Lossy => amount = rng.random_range(20..500),
        FaultKind::SlowDisk => amount = rng.random_range(5..600),
        FaultKind::Skew => amount = rng.random_range(-3_600_000..3_600_000),
        FaultKind::Rot | FaultKind::LatentRot => amount = rng.random_range(1..=3),
        FaultKind::Flap => amount = rng.random_range(20..400),
        _ => {}
    }
    Fault { at_ms: 0, for_ms, kind, shape, nodes: hit, links, amount }
}

/// Disks that fail under nodes that run, mostly under a leader. They have a generator of their own, so that no other draw changes.
fn failing_disks(seed: u64, faulty_ms: u64, nodes: Nodes) -> Vec<Fault> {
    let mut rng = SmallRng::seed_from_u64(seed ^ 0x0065_696f);
    let count = rng.random_range(0..=2);
    let mut fault = || {
        let at_ms = rng.random_range(1_000..faulty_ms.max(1_001));
        Fault {
            at_ms,
            for_ms: rng.random_range(500..5_000).min(faulty_ms.saturating_sub(at_ms)),
            kind: if rng.random() { FaultKind::WriteFails } else { FaultKind::SyncFails },
            shape: String::new(),
            nodes: vec![if rng.random_range(0..3) == 0 { any(&mut rng, nodes) } else { "leader".into() }],
            links: Vec::new(),
            amount: rng.random_range(0..300),
        }
    };
    (0..count).map(|_| fault()).collect()
}

fn any(rng: &mut SmallRng, nodes: Nodes) -> String {
    nodes[rng.random_range(0..nodes.len())].0.to_owned()
}

fn in_zone(zone: &str) -> Vec<String> {
    NODES.iter().filter(|(_, of)| *of == zone).map(|(name, _)| (*name).to_owned()).collect()
}

/// Chooses the nodes that a fault hits.
fn victims(rng: &mut SmallRng, nodes: Nodes) -> (String, Vec<String>) {
    let all = || nodes.iter().map(|(name, _)| (*name).to_owned()).collect();
    match rng.random_range(0..20) {
        0..8 => ("one node".into(), vec![any(rng, nodes)]),
        8..13 => ("the leader".into(), vec!["leader".into()]),
        13..16 => {
            let zone = *["a", "b", "c"].choose(rng).unwrap_or(&"a");
            (format!("zone {zone}"), in_zone(zone))
        }
        16..18 => ("the city".into(), [in_zone("a"), in_zone("b")].concat()),
        _ => ("everything".into(), all()),
    }
}

fn both_ways(left: &[&str], right: &[&str]) -> Vec<String> {
    let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a, b)));
    pairs.filter(|(a, b)| a != b).flat_map(|(a, b)| [format!("{a}>{b}"), format!("{b}>{a}")]).collect()
}

/// Chooses a partition: its name, the nodes that are cut off from all others, and the links that are cut.
fn partition(rng: &mut SmallRng, nodes: Nodes) -> (String, Vec<String>, Vec<String>) {
    let mut names: Vec<&str> = nodes.iter().map(|(name, _)| *name).collect();
    names.shuffle(rng);
    let (links, shape) = match rng.random_range(0..13) {
        0 => return ("one node is isolated".into(), vec![any(rng, nodes)], Vec::new()),
        1 => return ("the leader against the rest".into(), vec!["leader".into()], Vec::new()),
        2 => (both_ways(&names[..2], &names[2..]), "halves"),
        3 => {
            // Each node sees its neighbours on a ring, two of five, four of six: majorities that overlap.
            let count = names.len();
            let (first, last) = if count == 5 { (2, 3) } else { (3, 3) };
            let far = (first..=last).flat_map(|step| (0..count).map(move |at| (at, (at + step) % count)));
            let links = far.map(|(a, b)| format!("{}>{}", names[a], names[b])).collect();
            (links, "a ring of overlapping majorities")
        }
        4 => (both_ways(&names[..2], &names[3..]), "a bridge between two halves"),
        5 => (vec![format!("{}>{}", names[0], names[1])], "one link, one way"),
        6 => {
            let links = names[1..].iter().map(|other| format!("{}>{other}", names[0])).collect();
            (links, "one node is heard by nobody")
        }
        7 => {
            let links = names[1..].iter().map(|other| format!("{other}>{}", names[0])).collect();
            (links, "one node hears nobody")
        }
        8 => (both_ways(&["a1", "a2"], &["b1", "b2"]), "the city link is cut"),
        9 => {
            let zone = *["a", "b", "c"].choose(rng).unwrap_or(&"a");
            let inside: Vec<&str> = NODES.iter().filter(|node| node.1 == zone).map(|node| node.0).collect();
            let outside: Vec<&str> = NODES.iter().filter(|node| node.1 != zone).map(|node| node.0).collect();
            (both_ways(&inside, &outside), "a zone is lost")
        }
        10 => (both_ways(&["a1", "a2", "b1", "b2"], &["c1", "c2"]), "the remote site is cut off"),
        11 => {
            let zone = if rng.random() { ["a1", "a2"] } else { ["b1", "b2"] };
            (both_ways(&zone, &["c1", "c2"]), "the remote site is reached from one zone only")
        }
        _ => {
            let links =
                names[..2].iter().flat_map(|node| [format!("clients>{node}"), format!("{node}>clients")]);
            (links.collect(), "two nodes are cut from clients, not from peers")
        }
    };
    (shape.into(), Vec::new(), links)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_reads_back_as_it_was_drawn() {
        for seed in 0..50 {
            let plan = Plan::of_seed(seed);
            assert!(plan.faults.len() > 3, "seed {seed}");
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("plan.toml");
            std::fs::write(&path, plan.text().unwrap()).unwrap();
            assert_eq!(Plan::load(&path).unwrap(), plan, "seed {seed}");
        }
    }

    #[test]
    fn a_fault_that_would_not_happen_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (fault, why) in [
            ("at_ms = 1, kind = 'kill'", "selects no node"),
            ("at_ms = 1, kind = 'cut', links = ['a1>a1']", "selects no node or link"),
            ("at_ms = 1, kind = 'kill', nodes = ['a1'], links = ['a1>b1']", "means nothing"),
        ] {
            let head = "seed = 1\nfaulty_ms = 5000\nclients = 1\nthink_ms = 100\ncore = ['a1', 'a2', 'b1']";
            std::fs::write(file.path(), format!("{head}\nfaults = [{{ for_ms = 100, {fault} }}]")).unwrap();
            let error = Plan::load(file.path()).unwrap_err().to_string();
            assert!(error.contains(why), "{fault}: {error}");
        }
    }

    #[test]
    fn bits_rot_in_most_plans() {
        let rots = |plan: &Plan, kind| plan.faults.iter().any(|fault| fault.kind == kind);
        let plans: Vec<Plan> = (0..200).map(Plan::of_seed).collect();
        for (kind, at_least) in [(FaultKind::Rot, 120), (FaultKind::LatentRot, 60)] {
            let count = plans.iter().filter(|plan| rots(plan, kind)).count();
            assert!(count >= at_least, "{kind:?} is in {count} of 200 plans");
        }
    }

    #[test]
    fn every_core_is_a_majority_in_two_zones() {
        for seed in 0..200 {
            let core = Plan::of_seed(seed).core;
            let zones: std::collections::BTreeSet<&str> = core.iter().map(|name| &name[..1]).collect();
            let voters = Plan::of_seed(seed).geo.voters().len();
            assert!(core.len() > voters / 2 && zones.len() >= 2, "seed {seed}: {core:?}");
        }
    }
}
