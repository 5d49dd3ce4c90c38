//! Counts the objects of a backup and their sizes, from listings alone.

use crate::error::Result;
use crate::repository::Repository;

/// Objects of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    /// How many there are.
    pub objects: u64,
    /// Their sizes.
    pub bytes: u64,
}

/// What a backup takes in its store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The units, which stay.
    pub units: Amount,
    /// The tails.
    pub tails: Amount,
    /// The points.
    pub points: Amount,
}

impl Repository {
    /// Lists all objects but the keys.
    pub fn usage(&self) -> Result<Usage> {
        let add = |amount: &mut Amount, dir: String| {
            self.store.backend.list(&self.path(dir), "", &mut |_, bytes| {
                *amount = Amount { objects: amount.objects + 1, bytes: amount.bytes.saturating_add(bytes) };
            })
        };
        let mut usage = Usage::default();
        for group in self.groups_of("units")? {
            add(&mut usage.units, format!("units/{group}"))?;
        }
        for epoch in self.epochs_of("tails")? {
            for group in self.groups_of(&format!("tails/{epoch}"))? {
                add(&mut usage.tails, format!("tails/{epoch}/{group}"))?;
            }
        }
        for epoch in self.epochs_of("points")? {
            add(&mut usage.points, format!("points/{epoch}"))?;
        }
        Ok(usage)
    }
}
