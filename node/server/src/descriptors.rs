//! File descriptors: how many this process may open, and how many of them the storage and the peers need.
//!
//! Callers' connections must never leave a node without descriptors for its log. So the limit is raised as far as the system
//! allows, a node does not start if the limit is too low, and the code that accepts connections stays below
//! [`Descriptors::connections_max`].
//!
//! Invariant: the number of files that a node opens by itself is bounded, whatever the length of its log, and fits into
//! [`DESCRIPTORS_NEEDED`] and an eighth of the rest, which units and tables share.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tercet_storage::disk::LOG_DESCRIPTORS;
use tercet_storage::index::INDEX_DESCRIPTORS;

/// Three listeners, LOCK, the disk's probe, NODE or a proof while it is written, and reading the process' own statistics. Descriptors that were open
/// before the node started (standard streams, the runtime's own) are counted at the start.
const FOR_NODE: u64 = 8;
/// Three connections to and three from each of four peers. Their probes, and a connection that is being replaced, use the spare descriptors.
const FOR_PEERS: u64 = 24;
/// Spare descriptors for connections that are being refused or replaced, and for the metrics page.
const SPARE: u64 = 40;

/// A node that cannot serve a few callers is useless.
const FOR_CALLERS_MIN: u64 = 8;

/// The descriptors that a node needs besides its callers' connections.
pub const DESCRIPTORS_NEEDED: u64 = LOG_DESCRIPTORS + INDEX_DESCRIPTORS + FOR_NODE + FOR_PEERS;

/// How many units and tables stay open at least, which the spare descriptors cover, and at most.
const FILES_MIN: u64 = 4;
const FILES_MAX: u64 = 512;

/// How many units and tables may stay open under a limit. A file beyond that is opened for each read.
fn for_files(limit: u64) -> u64 {
    (limit.saturating_sub(DESCRIPTORS_NEEDED) / 8).clamp(FILES_MIN, FILES_MAX)
}

/// How many units and tables may stay open in this process.
pub(crate) fn open_files_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(for_files(limit)).unwrap_or(usize::MAX)
}

/// The process' descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descriptors {
    /// The limit of this process (RLIMIT_NOFILE, soft).
    pub limit: u64,
    /// The descriptors that callers' connections must leave for storage and peers.
    pub reserved: u64,
}

/// The limit is too low for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this process may open {limit} files (RLIMIT_NOFILE, hard), {used} are open already, and a node needs {DESCRIPTORS_NEEDED} and \
     {FOR_CALLERS_MIN} for callers: raise the limit (`ulimit -Hn`, systemd's LimitNOFILE=) and start again; nothing was opened or changed"
)]
pub struct TooFewDescriptors {
    /// The limit after it was raised as far as possible.
    pub limit: u64,
    /// The number of open descriptors.
    pub used: u64,
}

impl Descriptors {
    /// Raises this process' limit as far as possible, and checks that it is enough for one more node.
    ///
    /// # Errors
    /// The limit is too low.
    pub fn claim() -> Result<Self, TooFewDescriptors> {
        let Self { limit, reserved } = Self::enough(raise(), open_now())?;
        Ok(Self { limit, reserved: reserved + for_files(limit) - FILES_MIN })
    }

    /// Checks whether the limit is enough for one more node. Pure.
    fn enough(limit: u64, used: u64) -> Result<Self, TooFewDescriptors> {
        let reserved = used.saturating_add(DESCRIPTORS_NEEDED);
        if reserved.saturating_add(FOR_CALLERS_MIN) > limit {
            Err(TooFewDescriptors { limit, used })
        } else {
            Ok(Self { limit, reserved })
        }
    }

    /// The maximum number of callers' connections: the remaining descriptors, less the spare ones or a third, whichever is smaller.
    #[must_use]
    pub fn connections_max(self) -> usize {
        let rest = self.limit.saturating_sub(self.reserved);
        usize::try_from(rest - SPARE.min(rest / 3)).unwrap_or(usize::MAX)
    }
}

/// Raises the soft limit to the hard one. Returns the resulting soft limit.
fn raise() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum {
        let raised = Rlimit { current: maximum, maximum };
        // If this is refused, for example by a seccomp filter, the limit stays as it was.
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            tracing::warn!(%error, "the limit of open files cannot be raised");
        }
    }
    // None means that there is no limit.
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The number of descriptors that this process has open. 0 if the system does not report it.
fn open_now() -> u64 {
    // The listing itself uses one of them.
    std::fs::read_dir("/proc/self/fd").map_or(0, |open| open.count().saturating_sub(1) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_too_low_is_named_and_most_of_the_rest_is_for_connections() {
        let few = Descriptors::enough(DESCRIPTORS_NEEDED + 17, 10).unwrap_err();
        assert_eq!(few, TooFewDescriptors { limit: DESCRIPTORS_NEEDED + 17, used: 10 });
        assert!(few.to_string().contains("LimitNOFILE"), "{few}");
        let just = Descriptors::enough(DESCRIPTORS_NEEDED + 18, 10).unwrap();
        assert_eq!(just.connections_max(), 6);
        assert_eq!(Descriptors::enough(DESCRIPTORS_NEEDED + 25, 10).unwrap().connections_max(), 10);
        assert_eq!(Descriptors::enough(DESCRIPTORS_NEEDED + 1_010, 10).unwrap().connections_max(), 960);
        assert!(Descriptors::enough(u64::MAX, 10).unwrap().connections_max() > 1 << 40, "no limit");
    }

    #[test]
    fn the_limit_is_raised_as_far_as_it_may_be() {
        let claimed = Descriptors::claim().unwrap();
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert_eq!(current, maximum);
        assert_eq!(claimed.limit, current.unwrap_or(u64::MAX));
        assert!(claimed.reserved > DESCRIPTORS_NEEDED, "the standard streams are open");
    }
}
