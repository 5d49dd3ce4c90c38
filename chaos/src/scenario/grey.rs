//! Grey failures: faults under which a link or a node still works in part, and what is expected of the cluster meanwhile.

use std::fmt;
use std::time::Duration;

/// A part of a whole, in hundredths of a percent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share(u16);

impl Share {
    const WHOLE: u16 = 10_000;

    /// `None` unless the fraction is from 0.0001 to 1.
    #[expect(clippy::cast_possible_truncation, reason = "it is rounded, and at most 10,000")]
    pub(crate) fn from_fraction(fraction: f64) -> Option<Self> {
        (0.0001..=1.0).contains(&fraction).then(|| Self((fraction * f64::from(Self::WHOLE)).round() as u16))
    }

    pub(crate) const fn basis_points(self) -> u16 {
        self.0
    }

    pub(crate) fn fraction(self) -> f64 {
        f64::from(self.0) / f64::from(Self::WHOLE)
    }
}

/// The packets that a link drops.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Loss {
    /// The share of the packets, chosen at random.
    pub(crate) share: Share,
    /// Only packets of more bytes than this, with their headers.
    pub(crate) larger_than: u16,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} % of the packets", f64::from(self.share.basis_points()) / 100.0)?;
        if self.larger_than > 0 {
            write!(f, " above {} bytes", self.larger_than)?;
        }
        Ok(())
    }
}

/// What a step says beyond [`super::Step`].
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Grey {
    /// The step's blackhole takes only these packets.
    pub(crate) loss: Option<Loss>,
    /// The step's pause lasts this long, then the nodes run for as long, and so on.
    pub(crate) stutter: Option<Duration>,
    /// The least rate of acknowledgements during the fault, as a share of the rate before it.
    pub(crate) rate_at_least: Option<Share>,
    /// By this time another node must lead, and go on leading until the fault ends.
    pub(crate) leader_moves_within: Option<Duration>,
}
