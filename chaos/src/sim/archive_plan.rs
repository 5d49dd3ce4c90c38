//! The part of a plan about the archive. In a plan's file it comes last, under `[archive]`.
//!
//! Invariant: it is drawn by a generator of its own, so that it does not change the other draws.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use tercet_storage::archive::Limits;

use crate::sim::fault::{Nodes, node_id};

/// So large that only cuts end units.
const ONLY_CUTS: u64 = 64 << 20;

/// The plan for the archive; see the module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ArchivePlan {
    /// The bytes of payloads with which a unit ends.
    pub unit_bytes: u64,
    /// The same for a block.
    pub block_bytes: usize,
    /// The same for a checkpoint, which makes a table.
    pub checkpoint_bytes: u64,
    /// When the cluster is raised to the newest level, counted like a fault's time. 0: before it has a journal.
    pub raise_at_ms: u64,
    /// When everything is healed, a node leads that has lost its old units.
    pub lead_without_units: bool,
    /// If the city is lost: a remote node comes back without its index this long before, so that it copies meanwhile. 0: none does.
    pub copy_before_loss_ms: u64,
    /// The faults.
    pub faults: Vec<FileFault>,
}

/// A fault of a node's units, tables or copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileFault {
    /// When it begins, counted from the beginning of the faults.
    pub at_ms: u64,
    /// How long it lasts.
    pub for_ms: u64,
    /// Its kind.
    pub kind: FileFaultKind,
    /// The affected nodes; `leader` is the node that leads a group when the fault begins.
    pub nodes: Vec<String>,
    /// How the paths of the affected files begin.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Chooses the file and the place in it; or counts the steps before a crash.
    #[serde(default)]
    pub amount: u64,
}

/// The kind of a [`FileFault`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum FileFaultKind {
    /// The process is killed at a step in its folder. `amount` counts halves of steps, from the first one that touches `path`.
    KillAtStep,
    /// The same, and the power is cut.
    PowerLossAtStep,
    /// A bit of a file flips. Unless `for_ms` is 0, the node is down meanwhile; so with the next two.
    FileRot,
    /// A file loses its end.
    FileTruncated,
    /// A file disappears.
    FileLost,
    /// The folder has no room for another byte.
    FolderFull,
    /// The node is down while the others purge.
    Away,
    /// The node is down, and its index is gone afterwards.
    AwayWithoutIndex,
}

impl Default for ArchivePlan {
    fn default() -> Self {
        Self {
            unit_bytes: 8 << 10,
            block_bytes: 2 << 10,
            checkpoint_bytes: 16 << 10,
            raise_at_ms: 0,
            lead_without_units: false,
            copy_before_loss_ms: 0,
            faults: Vec::new(),
        }
    }
}

impl ArchivePlan {
    /// The plan of a seed whose faults last this long and hit these nodes.
    pub(in crate::sim) fn draw(seed: u64, faulty_ms: u64, nodes: Nodes) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x0061_7263_6869_7665);
        let unit_bytes =
            *[4 << 10, 8 << 10, 8 << 10, 16 << 10, ONLY_CUTS].choose(&mut rng).unwrap_or(&ONLY_CUTS);
        let block_bytes = *[1 << 10, 4 << 10].choose(&mut rng).unwrap_or(&4_096);
        let checkpoint_bytes = *[8 << 10, 16 << 10, 48 << 10].choose(&mut rng).unwrap_or(&16_384);
        let lead_without_units = rng.random_ratio(1, 5);
        let copy_before_loss_ms = if rng.random_ratio(1, 3) { rng.random_range(1..800) } else { 0 };
        let is_old = rng.random_ratio(1, 4);
        let raise_at_ms = if is_old { rng.random_range(faulty_ms / 4..faulty_ms * 3 / 4) } else { 0 };
        let mut draw = Draw { rng, nodes, faults: Vec::new() };
        if is_old {
            for _ in 0..2 {
                draw.crash(raise_at_ms, "tables", 120);
            }
        }
        let pause_ms = *[3_000, 6_000, 15_000].choose(&mut draw.rng).unwrap_or(&6_000);
        let mut at_ms = raise_at_ms + draw.rng.random_range(1_000..5_000);
        while at_ms < faulty_ms {
            draw.fault(at_ms);
            at_ms += draw.rng.random_range(50..=2 * pause_ms);
        }
        let mut faults = draw.faults;
        faults.retain(|fault| fault.at_ms < faulty_ms);
        faults.sort_by_key(|fault| fault.at_ms);
        Self {
            unit_bytes,
            block_bytes,
            checkpoint_bytes,
            raise_at_ms,
            lead_without_units,
            copy_before_loss_ms,
            faults,
        }
    }

    pub(in crate::sim) fn limits(&self) -> Limits {
        Limits { unit_bytes: self.unit_bytes, block_bytes: self.block_bytes }
    }

    /// Splits the text of a plan's file before the part about the archive.
    pub(in crate::sim) fn split(text: &str) -> (&str, &str) {
        let is_before = |line: &&str| !line.starts_with("[archive]") && !line.starts_with("[[archive.");
        text.split_at(text.split_inclusive('\n').take_while(is_before).map(str::len).sum())
    }

    /// Reads the part of a plan's file that is about the archive. A file without one has the default.
    ///
    /// # Errors
    /// It is no such plan.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        // Empty lines in place of the first part, so that an error names the right line.
        let (before, own) = Self::split(text);
        let text = "\n".repeat(before.lines().count()) + own;
        let Section { archive } = toml::from_str(&text)
            .map_err(|error| anyhow::anyhow!(tercet_proto::text::spelling::explain_toml(&text, error)))?;
        for name in archive.faults.iter().flat_map(|fault| &fault.nodes) {
            anyhow::ensure!(name == "leader" || node_id(name).is_some(), "there is no node {name:?}");
        }
        let sizes = [archive.unit_bytes, archive.block_bytes as u64, archive.checkpoint_bytes];
        anyhow::ensure!(!sizes.contains(&0), "unit_bytes, block_bytes and checkpoint_bytes are at least 1");
        Ok(archive)
    }

    /// The text that follows the rest of the plan in its file.
    ///
    /// # Errors
    /// It cannot be written as TOML.
    pub fn text(&self) -> anyhow::Result<String> {
        Ok(format!("\n{}", toml::to_string(&Section { archive: self.clone() })?))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    #[serde(default)]
    archive: ArchivePlan,
}

struct Draw {
    rng: SmallRng,
    nodes: Nodes,
    faults: Vec<FileFault>,
}

impl Draw {
    fn node(&mut self) -> String {
        if self.rng.random_ratio(1, 4) { "leader".into() } else { self.named_node() }
    }

    fn named_node(&mut self) -> String {
        self.nodes[self.rng.random_range(0..self.nodes.len())].0.to_owned()
    }

    fn fault(&mut self, at_ms: u64) {
        match self.rng.random_range(0..100) {
            0..12 => self.crash(at_ms, "archive", 24),
            12..26 => self.crash(at_ms, "tables", 24),
            26..48 => self.damage(at_ms, "archive"),
            48..64 => self.damage(at_ms, "tables"),
            64..72 => {
                let (for_ms, nodes) = (self.rng.random_range(500..10_000), vec![self.node()]);
                self.add(FileFaultKind::FolderFull, (at_ms, for_ms), nodes, "", 0);
            }
            _ => self.away(at_ms),
        }
    }

    fn add(
        &mut self,
        kind: FileFaultKind,
        (at_ms, for_ms): (u64, u64),
        nodes: Vec<String>,
        path: &str,
        amount: u64,
    ) {
        self.faults.push(FileFault { at_ms, for_ms, kind, nodes, path: path.into(), amount });
    }

    fn crash(&mut self, at_ms: u64, path: &str, most_halves: u64) {
        let node = self.node();
        self.crash_of(node, at_ms, path, most_halves);
    }

    fn crash_of(&mut self, node: String, at_ms: u64, path: &str, most_halves: u64) {
        let kind = if self.rng.random_ratio(1, 3) {
            FileFaultKind::KillAtStep
        } else {
            FileFaultKind::PowerLossAtStep
        };
        let amount = self.rng.random_range(0..most_halves);
        self.add(kind, (at_ms, 8_000), vec![node], path, amount);
    }

    /// Units are equal on all nodes, so the same one may be hit on both of a zone, which ask each other first.
    fn damage(&mut self, at_ms: u64, path: &str) {
        use FileFaultKind::{FileLost, FileRot, FileTruncated};
        let kind = *[FileRot, FileRot, FileTruncated, FileLost].choose(&mut self.rng).unwrap_or(&FileRot);
        let for_ms = if self.rng.random_ratio(1, 3) { self.rng.random_range(20..1_500) } else { 0 };
        let nodes = if path == "archive" && self.rng.random() {
            let zone = self.nodes[self.rng.random_range(0..self.nodes.len())].1;
            self.nodes.iter().filter(|(_, of)| *of == zone).map(|(name, _)| (*name).to_owned()).collect()
        } else {
            vec![self.node()]
        };
        let amount = u64::from(self.rng.random::<u32>());
        self.add(kind, (at_ms, for_ms), nodes, path, amount);
    }

    /// A node that has to copy when it is back, and mostly crashes while it does.
    fn away(&mut self, at_ms: u64) {
        let (kind, for_ms) = if self.rng.random() {
            (FileFaultKind::Away, self.rng.random_range(6_000..20_000))
        } else {
            (FileFaultKind::AwayWithoutIndex, self.rng.random_range(20..8_000))
        };
        let node = self.named_node();
        self.add(kind, (at_ms, for_ms), vec![node.clone()], "", 0);
        match self.rng.random_range(0..3) {
            0 => self.crash_of(node, at_ms + for_ms, "incoming", 120),
            1 => self.crash_of(node, at_ms + for_ms, "incoming/READY", 60),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::plan::Plan;

    #[test]
    fn both_parts_of_a_plan_read_back_from_one_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("plan.toml");
        for seed in 0..50 {
            let plan = Plan::of_seed(seed);
            let text = plan.text().unwrap() + &plan.archive().text().unwrap();
            std::fs::write(&path, &text).unwrap();
            assert_eq!(Plan::load(&path).unwrap(), plan, "seed {seed}");
            assert_eq!(ArchivePlan::parse(&text).unwrap(), plan.archive(), "seed {seed}");
            assert_eq!(ArchivePlan::parse(&plan.text().unwrap()).unwrap(), ArchivePlan::default());
        }
    }

    #[test]
    fn what_is_no_plan_is_refused_by_name() {
        let fault = "[[archive.faults]]\nat_ms = 1\nfor_ms = 1\nkind = \"away\"\nnodes = [\"z9\"]";
        for (text, named) in [
            ("[archive]\nunit_byte = 1", "unit_byte"),
            ("[archive]\ncheckpoint_bytes = 0", "checkpoint_bytes"),
            ("[archive]\n[[faults]]", "faults"),
            (fault, "z9"),
        ] {
            let said = ArchivePlan::parse(text).unwrap_err().to_string();
            assert!(said.contains(named), "{said}");
        }
    }
}
