//! The watermarks: up to which index each class is placed, and up to which index entries may be shown.
//!
//! Invariants: nothing here ever decreases; entries of class `geo` may be shown above their watermark only if they became `city`
//! while a regime record allowed that. A lagging node knows the regime only up to the index that it has applied. A later record may
//! have ended the degraded regime, so the node shows no entry above that index because of it. After a takeover, entries that the
//! remaining zones hold are shown as well, but never count as a class.

use super::Class;

/// An index per class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Watermarks {
    /// For class `city`.
    pub city: u64,
    /// For class `geo`.
    pub geo: u64,
}

impl Watermarks {
    /// The index of a class.
    #[must_use]
    pub const fn of(&self, class: Class) -> u64 {
        match class {
            Class::City => self.city,
            Class::Geo => self.geo,
        }
    }

    /// The greater value of each class.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self { city: self.city.max(other.city), geo: self.geo.max(other.geo) }
    }

    /// Both values, limited to `index`.
    #[must_use]
    pub fn up_to(self, index: u64) -> Self {
        Self { city: self.city.min(index), geo: self.geo.min(index) }
    }
}

/// The entries that a node knows to be placed, whichever node leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Placed {
    /// Placed as each class demands.
    pub known: Watermarks,
    /// The highest index that an acknowledgement or a read of each class may show.
    pub shown: Watermarks,
    /// While `geo` is acknowledged as `city`: the log index of the regime record that says so.
    degraded_since: Option<u64>,
    /// The index that this node has applied, and so up to which it knows the regime.
    applied: u64,
    /// The index up to which the log is placed without the zones that a takeover has given up. It belongs to no class.
    alone: u64,
}

impl Placed {
    /// Raises the watermarks.
    pub fn learn(&mut self, more: Watermarks) {
        self.known = self.known.max(more);
        self.show();
    }

    /// The index up to which the log is placed without the zones that a takeover has given up.
    #[must_use]
    pub const fn alone(&self) -> u64 {
        self.alone
    }

    /// Raises the index that is placed without the lost zones.
    pub fn learn_alone(&mut self, index: u64) {
        self.alone = self.alone.max(index);
        self.show();
    }

    /// Takes over the regime as of the log index `applied`: degraded since the record at an index, or normal.
    pub fn follow_regime(&mut self, degraded_since: Option<u64>, applied: u64) {
        self.degraded_since = degraded_since;
        self.applied = applied.max(self.applied);
        self.show();
    }

    /// Whether anything but `applied` has changed.
    #[must_use]
    pub fn is_news_after(&self, before: &Self) -> bool {
        (self.known, self.shown, self.degraded_since) != (before.known, before.shown, before.degraded_since)
    }

    /// Whether `geo` is acknowledged as `city` now: the regime record has been applied and is itself placed.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        self.degraded_since.is_some_and(|since| self.known.city >= since)
    }

    /// The index of the regime record under which `geo` is acknowledged as `city`. This node knows it only as far as it has applied
    /// the log.
    #[must_use]
    pub const fn degraded_since(&self) -> Option<u64> {
        self.degraded_since
    }

    fn show(&mut self) {
        let as_city = if self.is_degraded() { self.known.city.min(self.applied) } else { 0 };
        let now = Watermarks { city: self.known.city, geo: self.known.geo.max(as_city) };
        let now = now.max(Watermarks { city: self.alone, geo: self.alone });
        self.shown = self.shown.max(now);
    }
}
