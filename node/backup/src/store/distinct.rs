//! Proves by what they hold that two stores keep an object each, and are not one store under two names.
//!
//! Invariants: it only reads; a URL proves nothing; a store that changes meanwhile, or shows an older state of the other, gives no proof.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Stamp, Store};
use crate::error::Result;
use crate::name::ClusterId;

/// Two views of one file may round its time differently.
const ROUNDING: Duration = Duration::from_millis(1);

/// Whether the stamps are those of two objects. `None`: they cannot tell.
fn differ(one: Stamp, other: Stamp) -> Option<bool> {
    match (one, other) {
        (Stamp::File { device, inode, changed }, Stamp::File { device: on, inode: at, changed: when }) => {
            // A second mount may have another device and other inodes, and one with whole seconds may make up its times.
            let is_precise = changed.subsec_nanos() != 0 && when.subsec_nanos() != 0;
            if device == on {
                Some(inode != at)
            } else {
                is_precise.then(|| changed.abs_diff(when) > ROUNDING)
            }
        }
        // Replication keeps the time, so an equal one says nothing.
        (Stamp::Object { written_s }, Stamp::Object { written_s: when }) => {
            (written_s.abs_diff(when) > 1).then_some(true)
        }
        _ => None,
    }
}

/// A point that `other` lacks between two that it has. Points are added at one end and pruned at the other, so no lag explains it.
fn skipped<'a>(one: &'a [String], other: &[String]) -> Option<&'a String> {
    one.iter().rfind(|name| other.binary_search(name).is_err_and(|at| at > 0 && at < other.len()))
}

impl Store {
    /// Whether both are proved to have their own `object`, which is named below the URL.
    pub(crate) fn is_distinct(&self, other: &Self, cluster: ClusterId, object: &str) -> Result<bool> {
        let stamps = || -> Result<_> { Ok(self.backend.stamp(object)?.zip(other.backend.stamp(object)?)) };
        let first = stamps()?;
        match first.and_then(|(one, other)| differ(one, other)) {
            Some(are_two) => Ok(are_two && stamps()? == first),
            None => Ok(self.has_other_keys(other, cluster)?
                || self.has_own_point(other, cluster)?
                || other.has_own_point(self, cluster)?),
        }
    }

    /// Backups that were begun apart share no key, and so no object.
    fn has_other_keys(&self, other: &Self, cluster: ClusterId) -> Result<bool> {
        let dir = format!("{cluster}/keys");
        let ids = |store: &Self| store.backend.dirs(&dir).map(BTreeSet::from_iter);
        let (own, others) = (ids(self)?, ids(other)?);
        Ok(!own.is_empty() && !others.is_empty() && own.is_disjoint(&others) && ids(self)? == own)
    }

    /// A copy that has a writer of its own has points of its own.
    fn has_own_point(&self, other: &Self, cluster: ClusterId) -> Result<bool> {
        for epoch in self.backend.dirs(&format!("{cluster}/points"))? {
            let dir = format!("{cluster}/points/{epoch}");
            let (own, others) = (self.names(&dir)?, other.names(&dir)?);
            let Some(name) = skipped(&own, &others).map(|time| format!("{dir}/{time}")) else { continue };
            if !other.backend.exists(&name)? && self.backend.exists(&name)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stamps_that_one_object_cannot_have_prove_two() {
        let file = |device, inode, us| Stamp::File { device, inode, changed: Duration::from_micros(us) };
        let object = |written_s| Stamp::Object { written_s };
        for (what, one, other, expected) in [
            ("a link", file(1, 7, 1_500_000), file(1, 7, 1_500_000), Some(false)),
            ("a copy", file(1, 7, 1_500_000), file(1, 8, 1_500_000), Some(true)),
            ("a second mount", file(1, 7, 1_500_001), file(2, 9, 1_500_000), Some(false)),
            ("a mount with whole seconds", file(1, 7, 1_500_000), file(2, 9, 1_000_000), None),
            ("a copy on another disk", file(1, 7, 1_500_000), file(2, 7, 9_500_000), Some(true)),
            ("one bucket, or its replica", object(5), object(5), None),
            ("a copied bucket", object(5), object(60), Some(true)),
            ("a gateway before a directory", file(1, 7, 1_500_000), object(60), None),
        ] {
            assert_eq!((differ(one, other), differ(other, one)), (expected, expected), "{what}");
        }
    }

    #[test]
    fn a_view_that_lags_has_skipped_no_point() {
        let names = |text: &str| text.chars().map(String::from).collect::<Vec<_>>();
        for (one, other, expected) in [("345", "123", None), ("123", "345", None), ("124", "125", Some("4"))]
        {
            assert_eq!(skipped(&names(one), &names(other)).map(String::as_str), expected, "{one} {other}");
        }
    }
}
