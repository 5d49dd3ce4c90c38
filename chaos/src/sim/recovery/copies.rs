//! The old directories on their machines, and what the operator has copied of them into the folder for the salvage.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use tercet_base::hex::encode as hex;
use tercet_datadir::ends::of_old_log;
use tercet_recovery::abandoned::{Abandoned, AtHand, owner_of};
use tercet_recovery::error::Error;
use tercet_recovery::salvage::{Directory, Origin, Resumed, Source, Sources};
use tercet_storage::index::Index;

use crate::sim::node::Image;

/// What a careless operator gets when copying a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Forgotten,
    Stale,
    /// A stale copy was being brought up to date, and has only got the new file EPOCH.
    HalfRenewed,
    CutShort,
    WithoutUnits,
    /// The last record of each group cannot be read.
    Unreadable,
    Whole,
}

/// With their weights, and their names in the summary.
const OUTCOMES: [(Outcome, u32, &str); 7] = [
    (Outcome::Forgotten, 1, "forgotten copies"),
    (Outcome::Stale, 1, "stale copies"),
    (Outcome::HalfRenewed, 1, "half-renewed copies"),
    (Outcome::CutShort, 2, "copies cut short"),
    (Outcome::WithoutUnits, 1, "copies without units"),
    UNREADABLE,
    WHOLE,
];
const UNREADABLE: (Outcome, u32, &str) = (Outcome::Unreadable, 1, "unreadable copies");
const WHOLE: (Outcome, u32, &str) = (Outcome::Whole, 1, "whole copies");
/// How often a careless operator may fail to copy one directory.
const BAD_ATTEMPTS: u32 = 2;

struct OldDirectory {
    original: Image,
    copy: Option<Image>,
    is_copied_whole: bool,
    attempts: u32,
    is_next_copy_unreadable: bool,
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
    let owner = owner_of(all, &hex(&image.cluster_id), image.epoch.epoch)?;
    let log = image.old_log()?;
    // The file NODE is not simulated, so a copy that is cut at a batch's end looks whole.
    let directory = Directory { state: image.epoch.clone(), is_whole: log.is_intact() };
    Some(Source {
        owner,
        end: of_old_log(&log, image.cluster_id, image.epoch.epoch),
        log,
        origin: Origin::Directory(directory),
    })
}

impl Copies {
    pub(super) fn set_aside(&mut self, original: Image) {
        self.directories.push(OldDirectory {
            original,
            copy: None,
            is_copied_whole: false,
            attempts: 0,
            is_next_copy_unreadable: false,
        });
    }

    /// Makes the next copy of each directory unreadable. Returns the last index that any of them has in a group.
    pub(super) fn spoil_next_copies(&mut self, group: u32) -> u64 {
        self.directories.iter_mut().for_each(|directory| directory.is_next_copy_unreadable = true);
        let ends = self.directories.iter().filter_map(|directory| directory.original.old_log()?.last(group));
        ends.map(|end| end.index).max().unwrap_or(0)
    }

    /// Puts a disk straight into the folder.
    pub(super) fn hand_in(&mut self, original: Image) {
        self.directories.push(OldDirectory {
            copy: Some(original.clone()),
            original,
            is_copied_whole: true,
            attempts: 0,
            is_next_copy_unreadable: false,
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
            let owner = owner_of(all, &hex(&directory.original.cluster_id), directory.original.epoch.epoch);
            !directory.is_copied_whole && owner.is_some_and(|owner| all[owner].stored.id == history.stored.id)
        };
        let mut kinds = Vec::new();
        for directory in self.directories.iter_mut().filter(is_wanted) {
            let copy = directory.original.clone();
            let is_earlier = |old: &&Image| {
                (old.cluster_id, old.node, old.incarnation, old.epoch.epoch)
                    == (copy.cluster_id, copy.node, copy.incarnation, copy.epoch.epoch)
            };
            let stale = self.snapshots.iter().filter(is_earlier).choose(rng).cloned();
            directory.attempts += 1;
            let may_fail = is_careless && directory.attempts <= BAD_ATTEMPTS;
            let drawn = OUTCOMES.choose_weighted(rng, |(_, weight, _)| *weight).ok().filter(|_| may_fail);
            let (made, _, kind) = if std::mem::take(&mut directory.is_next_copy_unreadable) {
                UNREADABLE
            } else {
                *drawn.unwrap_or(&WHOLE)
            };
            match made {
                Outcome::CutShort => copy.cut_short(rng.random_range(1..30)),
                Outcome::WithoutUnits => copy.lose_units(),
                Outcome::Unreadable => copy.rot_last_records(rng),
                _ => {}
            }
            directory.is_copied_whole = made == Outcome::Whole;
            directory.copy = match made {
                Outcome::Forgotten => None,
                Outcome::Stale => stale,
                Outcome::HalfRenewed => stale.map(|mut stale| {
                    stale.epoch = copy.epoch;
                    stale
                }),
                _ => Some(copy),
            };
            kinds.push(kind);
        }
        kinds
    }

    /// Whether the folder holds every old directory as its node has left it.
    pub(super) fn are_complete(&self) -> bool {
        self.missing.is_empty() && self.directories.iter().all(|directory| directory.is_copied_whole)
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
