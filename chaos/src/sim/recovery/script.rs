//! What a seed decides about a disaster and its recovery.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// What goes wrong beside the loss of a majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mishap {
    None,
    /// Zone a survives with the leader, after the other three nodes have gone on without it.
    LeaderSurvives,
    /// The remote node takes over from an older copy of its directory.
    SurvivorFromCopy,
    /// The machines of zone b come back from snapshots, and what they had written since is gone.
    ZoneFromSnapshots,
    /// Some disks are taken for destroyed, and turn up after the recovery has finished.
    LateDisks,
    /// The same, and one machine comes back with the disk that it had before it was replaced.
    FormerDirectory,
    /// After its nodes have rejoined, the city is started from snapshots, and takes payments again.
    CityRunsAgain(Moment),
    /// Nothing: every journal has class `geo`, so the premises of the takeover hold.
    AllOfClassGeo,
    /// The same journals, but the city has declared the remote site lost, and nobody there knows.
    CityGoesOnAlone,
}

/// When a snapshot was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// While the remote node was still following.
    BeforeCut,
    /// Among the payments that are lost.
    BeforeLoss,
    AfterLoss,
}

const MISHAPS: [Mishap; 9] = [
    Mishap::None,
    Mishap::LeaderSurvives,
    Mishap::SurvivorFromCopy,
    Mishap::ZoneFromSnapshots,
    Mishap::LateDisks,
    Mishap::FormerDirectory,
    Mishap::CityRunsAgain(Moment::BeforeCut),
    Mishap::CityRunsAgain(Moment::BeforeLoss),
    Mishap::CityRunsAgain(Moment::AfterLoss),
];

#[derive(Debug, Clone, Copy)]
pub(super) struct Script {
    pub(super) mishap: Mishap,
    pub(super) groups: u32,
    pub(super) unit_bytes: u64,
    /// The survivors are restarted before they take over, so they cannot vouch for their directories.
    pub(super) restarts_survivors: bool,
    /// The city instructs a session with a payment whose outcome is unknown.
    pub(super) instructs: bool,
    /// The city denies a stolen key.
    pub(super) denies_key: bool,
    /// The city is lost again before the first history is salvaged.
    pub(super) has_second_disaster: bool,
    /// The operator makes bad copies at first, calls them final, and kills salvages.
    pub(super) is_careless: bool,
}

impl Script {
    /// Only the mishap happens.
    pub(super) const fn plain(mishap: Mishap) -> Self {
        Self {
            mishap,
            groups: 1,
            unit_bytes: 8 << 10,
            restarts_survivors: false,
            instructs: false,
            denies_key: false,
            has_second_disaster: false,
            is_careless: false,
        }
    }

    /// Consecutive seeds go through the mishaps. Those of class `geo` share their seeds with two others.
    pub(super) fn of_seed(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x0072_6563_6f76);
        let plain = Self::plain(MISHAPS[usize::try_from(seed % MISHAPS.len() as u64).unwrap_or(0)]);
        let script = Self {
            groups: if rng.random_ratio(1, 3) { 2 } else { 1 },
            unit_bytes: if rng.random() { 2 << 10 } else { plain.unit_bytes },
            restarts_survivors: rng.random_ratio(1, 3),
            instructs: rng.random_ratio(1, 3),
            denies_key: rng.random_ratio(1, 3),
            has_second_disaster: rng.random_ratio(1, 4),
            is_careless: rng.random_ratio(3, 4),
            ..plain
        };
        let mishap = match script.mishap {
            Mishap::None if rng.random() => Mishap::AllOfClassGeo,
            Mishap::LeaderSurvives if rng.random() => Mishap::CityGoesOnAlone,
            other => other,
        };
        Self { mishap, ..script }
    }

    pub(super) const fn has_geo_journals(self) -> bool {
        matches!(self.mishap, Mishap::AllOfClassGeo | Mishap::CityGoesOnAlone)
    }

    /// Whether every old directory is fenced as its node has left it. Then the verdict has to be proven.
    pub(super) const fn has_whole_sources(self) -> bool {
        !matches!(self.mishap, Mishap::ZoneFromSnapshots | Mishap::LateDisks | Mishap::FormerDirectory)
    }
}
