//! What a seed decides besides the faults of its plan: the order of tasks, the sizes of messages, the bandwidth, and an episode.
//!
//! Invariant: it is drawn by a generator of its own, so a plan that is shortened by hand keeps it.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const LARGE_PAYLOAD_BYTES: usize = 9_000;

/// A short story on a sound cluster. `episodes` runs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Episode {
    /// A zone or the leader is lost while disks are slow.
    SlowFailover,
    /// What `health` says can be spared is taken away.
    Forecast,
    /// Batches of class `geo` cross a thin line.
    ThinLine,
    /// A leader that was deposed without noticing is asked to read. Another one still reaches the remote site.
    DeposedReader,
    /// The remote site is lost, and the city restarts.
    RestartWithoutRemote,
    /// Refused requests share a proposal with others.
    Neighbours,
}

impl Episode {
    const ALL: [Self; 6] = [
        Self::SlowFailover,
        Self::Forecast,
        Self::ThinLine,
        Self::DeposedReader,
        Self::RestartWithoutRemote,
        Self::Neighbours,
    ];
}

/// See the module.
#[derive(Debug, Clone, Copy)]
pub(super) struct Variation {
    /// How many of 100 polls of a node's task are put off until the other ready tasks have run.
    pub(super) defer_percent: u64,
    /// The payload of a client's entry. With the largest, a batch has to wait for its turn.
    pub(super) payload_bytes: usize,
    /// The bandwidth of each link to and from the remote site. None: unlimited.
    pub(super) remote_bytes_per_s: Option<u64>,
    /// What happens before the faults begin.
    pub(super) episode: Episode,
}

impl Variation {
    pub(super) fn of(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x7661_7279);
        Self {
            defer_percent: *[0, 2, 10, 30].choose(&mut rng).unwrap_or(&0),
            payload_bytes: match rng.random_range(0..20) {
                0 => LARGE_PAYLOAD_BYTES,
                1..4 => 600,
                _ => 32,
            },
            remote_bytes_per_s: *[None, Some(12_500_000), Some(1_250_000)].choose(&mut rng).unwrap_or(&None),
            episode: *Episode::ALL.choose(&mut rng).unwrap_or(&Episode::SlowFailover),
        }
    }

    /// Whether requests can fill a proposal to the node's limit.
    pub(super) fn has_large_proposals(self) -> bool {
        self.episode == Episode::ThinLine || self.payload_bytes == LARGE_PAYLOAD_BYTES
    }
}
