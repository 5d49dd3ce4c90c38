//! Says what a recovery does about each kind of lost command other than an append. Pure.
//!
//! Invariant: the match has no wildcard, so a new kind of command does not compile until it has an answer here.

use tercet_proto::topology::Agreed;

use crate::ledger::{Command, Preference};
use crate::placement::Policy;

/// What becomes of a lost command.
pub enum Remedy<'c> {
    /// Salvage repeats it.
    Repeat,
    /// Salvage takes its decisions and ends over into the cluster's record of the same history.
    Merge,
    /// It stays pending until the cluster has this setting, or a person leaves it out.
    Decide(Setting<'c>),
    /// Nothing is needed.
    Obsolete,
}

/// A setting of the cluster that an operator has changed.
#[derive(Clone, Copy)]
pub enum Setting<'c> {
    Access(&'c str),
    Policy(&'c Policy),
    Topology(&'c Agreed),
    Preference(&'c Preference),
    Level(u16),
}

#[deny(clippy::wildcard_enum_match_arm)]
#[must_use]
pub fn remedy(command: &Command) -> Remedy<'_> {
    match command {
        Command::CreateJournal(_) | Command::CreateJournalWithPlainNames(_) => Remedy::Repeat,
        Command::RecordHistory(_) => Remedy::Merge,
        Command::SetAccess { toml, .. } => Remedy::Decide(Setting::Access(toml)),
        // It let payments go on while the remote site was away. Repeating it would give up class geo without an emergency.
        Command::SetPolicy { policy, at_once }
            if policy.adaptive && *at_once || policy.is_for_emergency() =>
        {
            Remedy::Obsolete
        }
        Command::SetPolicy { policy, .. } => Remedy::Decide(Setting::Policy(policy)),
        Command::SetTopology { topology, .. } | Command::ReviseTopology { topology, .. } => {
            Remedy::Decide(Setting::Topology(topology))
        }
        Command::SetPreference(preference) => Remedy::Decide(Setting::Preference(preference)),
        Command::RaiseLevel { level, .. } => Remedy::Decide(Setting::Level(*level)),
        // A takeover adopts the journals that exist, and creating a lost one chooses its group anew.
        Command::MapJournal { .. } | Command::AdoptJournal { .. } => Remedy::Obsolete,
        // No takeover or restore can go on from before the beginning of its cluster.
        Command::FormCluster { .. } | Command::Rebirth(_) => Remedy::Obsolete,
        // A node registers at each start, and tells each new leader whether it is encrypted.
        Command::RegisterNode { .. } | Command::SetEncryption { .. } => Remedy::Obsolete,
        // That epoch is over. Its logs belong to the abandoned history, and are salvaged with it.
        Command::OpenEpoch(_) | Command::CloseAlone { .. } => Remedy::Obsolete,
        // Leaders choose the regime by the policy and by whom they reach now.
        Command::SetRegime { .. } | Command::DegradedFor { .. } => Remedy::Obsolete,
        // Each conversion adopts the entries of its own history.
        Command::AdoptEntries(_) => Remedy::Obsolete,
        // A planned operation ends with its epoch.
        Command::SetOperation { .. } => Remedy::Obsolete,
    }
}
