//! Grey failures: faults under which a link or a node still works in part, and what is expected of the cluster meanwhile.

use std::fmt;
use std::time::Duration;

/// The packets that a link drops.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Loss {
    /// Of 100 packets, at random.
    pub(crate) percent: f64,
    /// Only packets of more bytes than this, with their headers.
    pub(crate) larger_than: u16,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} % of the packets", self.percent)?;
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
    pub(crate) rate_at_least: Option<f64>,
    /// By this time another node must lead, and go on leading until the fault ends.
    pub(crate) leader_moves_within: Option<Duration>,
}
