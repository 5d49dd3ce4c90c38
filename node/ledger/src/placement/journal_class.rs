//! A journal's own class, which an amendment may have raised.
//!
//! Invariant: an entry keeps the class that it was booked with, so readers never wait for the remote site to get an older entry.

use super::{Class, Watermarks};

/// The class of a journal's entries, by their places in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JournalClass {
    /// The log index behind which they have class `geo`. None: all have class `city`.
    pub geo_after: Option<u64>,
}

impl JournalClass {
    /// The class of the entries at a log index.
    #[must_use]
    pub fn at(self, log_index: u64) -> Class {
        if self.geo_after.is_some_and(|after| log_index > after) { Class::Geo } else { Class::City }
    }

    /// The class of the next entry.
    #[must_use]
    pub fn current(self) -> Class {
        self.at(u64::MAX)
    }

    /// The highest log index up to which each entry is placed as its class demands.
    #[must_use]
    pub fn shown(self, placed: Watermarks) -> u64 {
        self.geo_after.map_or(placed.city, |after| placed.geo.max(placed.city.min(after)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_entries_are_shown_without_the_remote_site_and_later_ones_are_not() {
        for (geo_after, city, geo, shown) in
            [(None, 9, 2, 9), (Some(0), 9, 2, 2), (Some(5), 4, 2, 4), (Some(5), 9, 2, 5), (Some(5), 9, 7, 7)]
        {
            assert_eq!(JournalClass { geo_after }.shown(Watermarks { city, geo }), shown, "{geo_after:?}");
        }
        assert_eq!(
            [5, 6].map(|index| JournalClass { geo_after: Some(5) }.at(index)),
            [Class::City, Class::Geo]
        );
    }
}
