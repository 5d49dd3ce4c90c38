//! The old directories on their machines, and what the operator has copied of them into the folder for the salvage.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use tercet_base::hex::encode as hex;
use tercet_datadir::ends::of_old_log;
use tercet_recovery::abandoned::{Abandoned, AtHand, owner_of};
use tercet_recovery::error::Error;
use tercet_recovery::salvage::{Directory, Origin, Resumed, Source, Sources};
use tercet_storage::index::Index;

use crate::sim::epochs::CLUSTER;
use crate::sim::node::Image;

struct OldDirectory {
    original: Image,
    copy: Option<Image>,
    is_copied_whole: bool,
    attempts: u32,
}

#[derive(Default)]
pub(super) struct Copies {
    directories: Vec<OldDirectory>,
    /// Earlier states of the directories, which can be mistaken for them.
    pub(super) snapshots: Vec<Image>,
    /// The directories that nobody has found yet.
    pub(super) missing: Vec<Image>,
}

pub(super) fn source(all: &[Abandoned], image: &Image) -> Option<Source> {
    let owner = owner_of(all, &hex(&CLUSTER), image.epoch.epoch)?;
    let log = image.old_log()?;
    // The file NODE is not simulated, so a copy that is cut at a batch's end looks whole.
    let directory = Directory { state: image.epoch.clone(), is_whole: log.is_intact() };
    Some(Source {
        owner,
        end: of_old_log(&log, CLUSTER, image.epoch.epoch),
        log,
        origin: Origin::Directory(directory),
    })
}

impl Copies {
    pub(super) fn set_aside(&mut self, original: Image) {
        self.directories.push(OldDirectory { original, copy: None, is_copied_whole: false, attempts: 0 });
    }

    /// Puts a disk straight into the folder.
    pub(super) fn hand_in(&mut self, original: Image) {
        self.directories.push(OldDirectory {
            copy: Some(original.clone()),
            original,
            is_copied_whole: true,
            attempts: 0,
        });
    }

    /// Copies those directories of a history that are not whole in the folder. Returns what kind of copy each has got.
    pub(super) fn gather(
        &mut self,
        all: &[Abandoned],
        history: &Abandoned,
        is_careless: bool,
        rng: &mut SmallRng,
    ) -> Vec<&'static str> {
        let is_wanted = |directory: &&mut OldDirectory| {
            let owner = owner_of(all, &hex(&CLUSTER), directory.original.epoch.epoch);
            !directory.is_copied_whole && owner.is_some_and(|owner| all[owner].stored.id == history.stored.id)
        };
        let mut kinds = Vec::new();
        for directory in self.directories.iter_mut().filter(is_wanted) {
            let copy = directory.original.clone();
            let is_earlier = |old: &&Image| {
                (old.node, old.incarnation, old.epoch.epoch)
                    == (copy.node, copy.incarnation, copy.epoch.epoch)
            };
            let stale = self.snapshots.iter().filter(is_earlier).choose(rng).cloned();
            directory.attempts += 1;
            let (kind, copy) = match (is_careless && directory.attempts <= 2).then(|| rng.random_range(0..7))
            {
                Some(0) => ("forgotten copies", None),
                Some(1) => ("stale copies", stale),
                // A stale copy was being brought up to date, and has only got the new file EPOCH.
                Some(2) => (
                    "half-renewed copies",
                    stale.map(|mut stale| {
                        stale.epoch = copy.epoch;
                        stale
                    }),
                ),
                Some(3 | 4) => {
                    copy.cut_short(rng.random_range(1..30));
                    ("copies cut short", Some(copy))
                }
                Some(5) => {
                    copy.lose_units();
                    ("copies without units", Some(copy))
                }
                _ => {
                    directory.is_copied_whole = true;
                    ("whole copies", Some(copy))
                }
            };
            directory.copy = copy;
            kinds.push(kind);
        }
        kinds
    }

    /// What the folder holds.
    pub(super) fn open(&self, all: &[Abandoned]) -> Vec<Source> {
        self.directories.iter().filter_map(|directory| source(all, directory.copy.as_ref()?)).collect()
    }
}

pub(super) fn at_hand(sources: &[Source]) -> Vec<AtHand> {
    sources.iter().map(|source| AtHand { owner: source.owner, end: source.end.clone() }).collect()
}

impl Sources for Copies {
    fn scratch(&self) -> Result<Arc<Index>, Error> {
        Ok(Arc::new(Index::in_memory()))
    }

    /// A simulated copy has no index.
    fn checkpoint(&self, _: usize, _: u32, _: &RangeInclusive<u64>) -> Result<Option<Resumed>, Error> {
        Ok(None)
    }
}
