//! What a seed decides about a disaster and its recovery.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tercet_proto::v1::DurabilityClass;

use super::clearing::Step;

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
    /// No node goes on: the cluster is restored from its backup.
    Restore(Aim),
}

/// How far a restore goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    /// To the end of the backup, which lacks the last entries.
    End,
    /// To the last entry before a wrong file.
    Right,
    /// To some time before that.
    TooEarly,
    /// To the last entry before the second of two wrong files. The first one is noticed later.
    TooLate,
}

/// What happens before the first recovery is finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SecondDisaster {
    /// The city is lost when it votes.
    CityLost,
    /// The node that took over is lost before any other has rejoined, so the fenced nodes take over.
    SurvivorLost,
    Restore(Aim),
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

const MISHAPS: [Mishap; 16] = [
    Mishap::None,
    Mishap::LeaderSurvives,
    Mishap::Restore(Aim::End),
    Mishap::SurvivorFromCopy,
    Mishap::ZoneFromSnapshots,
    Mishap::Restore(Aim::Right),
    Mishap::LateDisks,
    Mishap::FormerDirectory,
    Mishap::Restore(Aim::TooLate),
    Mishap::CityRunsAgain(Moment::BeforeCut),
    Mishap::CityRunsAgain(Moment::BeforeLoss),
    Mishap::Restore(Aim::TooEarly),
    Mishap::CityRunsAgain(Moment::AfterLoss),
    Mishap::AllOfClassGeo,
    Mishap::Restore(Aim::End),
    Mishap::CityGoesOnAlone,
];

/// With their weights.
const SECOND_DISASTERS: [(Option<SecondDisaster>, u32); 4] = [
    (None, 10),
    (Some(SecondDisaster::CityLost), 4),
    (Some(SecondDisaster::Restore(Aim::End)), 1),
    (Some(SecondDisaster::Restore(Aim::Right)), 1),
];

/// How far the house gets with a settlement before a disaster, with the weights. None: its session stays open.
const LAST_STEPS: [(Option<Step>, u32); 5] = [
    (None, 4),
    (Some(Step::Close), 1),
    (Some(Step::Prepare), 1),
    (Some(Step::Cover), 1),
    (Some(Step::Final), 3),
];

fn draw<T: Copy>(weighted: &[(Option<T>, u32)], rng: &mut SmallRng) -> Option<T> {
    weighted.choose_weighted(rng, |(_, weight)| *weight).ok()?.0
}

pub(super) fn draw_last_step(rng: &mut SmallRng) -> Option<Step> {
    draw(&LAST_STEPS, rng)
}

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
    pub(super) second_disaster: Option<SecondDisaster>,
    /// A city that runs again ends at the same index as before, and the first copies of its first life cannot show the difference.
    pub(super) ends_alike: bool,
    /// That of the clearing house's journal.
    pub(super) class: DurabilityClass,
    /// A bank fails to pay in, and the others cover that.
    pub(super) has_default: bool,
    /// After a restore, the operator gives salvage the backup, too.
    pub(super) salvages_backup: bool,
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
            second_disaster: None,
            class: if mishap.has_geo_journals() { DurabilityClass::Geo } else { DurabilityClass::City },
            has_default: false,
            ends_alike: false,
            salvages_backup: false,
            is_careless: false,
        }
    }

    /// Consecutive seeds go through the mishaps. With the second disasters, more than a third have a restore.
    pub(super) fn of_seed(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x0072_6563_6f76);
        let mishap = MISHAPS[usize::try_from(seed % MISHAPS.len() as u64).unwrap_or(0)];
        let second_disaster = match mishap {
            Mishap::Restore(Aim::TooLate) => Some(SecondDisaster::Restore(Aim::Right)),
            Mishap::None if rng.random_ratio(1, 2) => Some(SecondDisaster::SurvivorLost),
            Mishap::AllOfClassGeo | Mishap::CityGoesOnAlone if rng.random_ratio(1, 4) => {
                Some(SecondDisaster::SurvivorLost)
            }
            _ => draw(&SECOND_DISASTERS, &mut rng),
        };
        let plain = Self::plain(mishap);
        Self {
            groups: if rng.random_ratio(1, 3) { 2 } else { 1 },
            unit_bytes: if rng.random_ratio(1, 2) { 2 << 10 } else { plain.unit_bytes },
            restarts_survivors: rng.random_ratio(1, 3),
            instructs: rng.random_ratio(1, 3),
            denies_key: rng.random_ratio(1, 3),
            second_disaster,
            class: if rng.random_ratio(1, 4) { DurabilityClass::Geo } else { plain.class },
            has_default: rng.random_ratio(1, 2),
            salvages_backup: rng.random_ratio(1, 2),
            is_careless: rng.random_ratio(3, 4),
            ends_alike: mishap == Mishap::CityRunsAgain(Moment::BeforeCut) && rng.random_ratio(1, 2),
            ..plain
        }
    }

    /// The aims of its restores.
    fn aims(self) -> impl Iterator<Item = Aim> {
        let first = if let Mishap::Restore(aim) = self.mishap { Some(aim) } else { None };
        let second =
            if let Some(SecondDisaster::Restore(aim)) = self.second_disaster { Some(aim) } else { None };
        first.into_iter().chain(second)
    }

    pub(super) fn has_restore(self) -> bool {
        self.aims().next().is_some()
    }

    pub(super) fn wrong_files(self) -> usize {
        self.aims().filter(|aim| *aim != Aim::End).count()
    }

    /// Whether every old directory is fenced as its node has left it. Then the verdict has to be proven.
    pub(super) fn has_whole_sources(self) -> bool {
        !self.has_restore()
            && !matches!(self.mishap, Mishap::ZoneFromSnapshots | Mishap::LateDisks | Mishap::FormerDirectory)
    }
}

impl Mishap {
    pub(super) const fn has_geo_journals(self) -> bool {
        matches!(self, Self::AllOfClassGeo | Self::CityGoesOnAlone)
    }
}
