//! What Tercet is compared with, and the turns of a round.
//!
//! Invariants: each rival is compared with a turn of Tercet in the same round; every second round takes its turns in reverse, so that
//! neither side always runs first.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::tigerbeetle::{self, Ids};
use super::{etcd, nats, postgres};

/// A value of `--with`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Peer {
    /// etcd, five members, one put per request
    Etcd,
    /// NATS JetStream, five servers, one publish per request
    Nats,
    /// PostgreSQL with two synchronous standbys, one inserted row per request
    Postgres,
    /// TigerBeetle, five replicas; both stores get batches without a payload
    Tigerbeetle,
    /// Tercet itself, with the same entries in batches
    Batches,
}

impl Peer {
    /// The other stores.
    pub(super) const STORES: [Self; 4] = [Self::Etcd, Self::Nats, Self::Postgres, Self::Tigerbeetle];

    /// An error if it is not installed, or cannot be compared.
    pub(super) fn version(self) -> Result<String> {
        match self {
            Self::Etcd => etcd::version(),
            Self::Nats => nats::version(),
            Self::Postgres => postgres::version(),
            Self::Tigerbeetle => tigerbeetle::version(),
            Self::Batches => Ok(env!("CARGO_PKG_VERSION").to_owned()),
        }
    }

    /// TigerBeetle is one rival for each order of ids.
    pub(super) fn rivals(self, ids: &[Ids]) -> Vec<Rival> {
        let with_ids = |ids: &Ids| match ids {
            Ids::Ascending => Rival::TigerbeetleAscending,
            Ids::Random => Rival::TigerbeetleRandom,
        };
        match self {
            Self::Etcd => vec![Rival::Etcd],
            Self::Nats => vec![Rival::Nats],
            Self::Postgres => vec![Rival::Postgres],
            Self::Tigerbeetle => ids.iter().map(with_ids).collect(),
            Self::Batches => vec![Rival::Batches],
        }
    }
}

/// A store with its work: what a ratio divides by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Rival {
    Etcd,
    Nats,
    Postgres,
    /// Tercet with batches.
    Batches,
    /// The program of `--with-tercet`.
    OtherTercet,
    TigerbeetleAscending,
    TigerbeetleRandom,
}

impl Rival {
    /// As in JSON.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Nats => "nats",
            Self::Postgres => "postgres",
            Self::Batches => "batches",
            Self::OtherTercet => "other-tercet",
            Self::TigerbeetleAscending => "tigerbeetle-ascending",
            Self::TigerbeetleRandom => "tigerbeetle-random",
        }
    }

    /// The ids of the batches that Tercet gets against it; none if Tercet gets one entry a request.
    pub(super) fn ids(self) -> Option<Ids> {
        match self {
            Self::TigerbeetleAscending => Some(Ids::Ascending),
            Self::TigerbeetleRandom => Some(Ids::Random),
            Self::Etcd | Self::Nats | Self::Postgres | Self::Batches | Self::OtherTercet => None,
        }
    }

    /// What still differs between its work and Tercet's.
    pub(super) fn differences(self) -> &'static str {
        match self {
            Self::Etcd => "etcd neither validates nor chains a value, and waits for any majority.",
            Self::Nats => {
                "NATS neither validates nor chains a message, is given no keys to deduplicate, and waits for any majority."
            }
            Self::Postgres => "PostgreSQL has three servers, waits for all of them, and chains nothing.",
            Self::Batches => "A latency of batches is that of a whole batch.",
            Self::OtherTercet => "Both programs get their load from this program's client.",
            Self::TigerbeetleAscending | Self::TigerbeetleRandom => {
                "TigerBeetle indexes each transfer by its accounts and by random user data, checksums whole batches, and is \
                 fastest with batches of 8189. Tercet hashes and chains each entry, has names as keys and accounts, answers with \
                 brief receipts, and has one amount with ascending ids. Each has its own load generator, and TigerBeetle's \
                 measures whole milliseconds."
            }
        }
    }
}

/// Whose turn it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Tercet's, with batches of these ids, or with one entry a request.
    Tercet(Option<Ids>),
    Rival(Rival),
}

impl Step {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Tercet(None) => "tercet",
            Self::Tercet(Some(Ids::Ascending)) => "tercet-ascending",
            Self::Tercet(Some(Ids::Random)) => "tercet-random",
            Self::Rival(rival) => rival.name(),
        }
    }
}

/// The turns of a round. The first has the number 1.
pub(super) fn steps(rivals: &BTreeSet<Rival>, round: usize) -> Vec<Step> {
    let mut steps = Vec::new();
    for rival in rivals {
        if !steps.contains(&Step::Tercet(rival.ids())) {
            steps.push(Step::Tercet(rival.ids()));
        }
        steps.push(Step::Rival(*rival));
    }
    if round.is_multiple_of(2) {
        steps.reverse();
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tercet_takes_each_kind_of_turn_once_and_not_always_first() {
        use Rival::{Batches, Nats, TigerbeetleAscending, TigerbeetleRandom};
        for (rivals, round, expected) in [
            (&[Nats, Batches][..], 1, "tercet nats batches"),
            (&[Nats, Batches], 2, "batches nats tercet"),
            (&[TigerbeetleRandom], 3, "tercet-random tigerbeetle-random"),
            (&[TigerbeetleAscending, Nats], 1, "tercet nats tercet-ascending tigerbeetle-ascending"),
            (&[], 1, ""),
        ] {
            let steps = steps(&rivals.iter().copied().collect(), round);
            assert_eq!(steps.into_iter().map(Step::name).collect::<Vec<_>>().join(" "), expected);
        }
    }
}
