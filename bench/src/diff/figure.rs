//! A figure of one run, and the verdict on its difference from the same figure of another run. Pure.
//!
//! Invariants: an outage is never noise and never the disk's doing; the disk is named only if both runs have measured it.

use crate::plot::grouped;

/// A figure that was measured once must differ by this much.
pub(super) const SINGLE: f64 = 0.2;
/// Every figure must differ by this much, however steady it was within both runs. Two runs are never quite alike.
const LEAST: f64 = 0.03;

/// A figure that can be compared.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Figure {
    pub(super) name: String,
    pub(super) value: f64,
    pub(super) unit: &'static str,
    pub(super) is_better_high: bool,
    /// How much its parts differ, as a share of their mean.
    pub(super) spread: f64,
    /// The time of a durable write on the bare disk in the same run. None: it was not measured, or cannot explain this figure.
    pub(super) disk_us: Option<f64>,
    /// Whether its case had an outage or failed requests.
    pub(super) has_outage: bool,
    /// Whether it measures a fault. It is zero in a healthy run, and is shown only if one of the runs has it.
    pub(super) is_fault: bool,
}

/// What a difference means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Better,
    Worse,
    /// The bare disk has changed in the same direction, and as much.
    Disk,
    Noise,
}

impl Figure {
    /// A time or a count that was measured once, and is better when it is low.
    pub(super) fn cost(name: impl Into<String>, value: f64, unit: &'static str) -> Self {
        let name = name.into();
        Self {
            name,
            value,
            unit,
            is_better_high: false,
            spread: SINGLE,
            disk_us: None,
            has_outage: false,
            is_fault: false,
        }
    }

    /// A rate that was measured once.
    pub(super) fn rate(name: impl Into<String>, value: f64) -> Self {
        Self { is_better_high: true, ..Self::cost(name, value, "/s") }
    }

    /// Compares the same figure of a later run with this one.
    pub(super) fn compared(&self, later: &Self) -> Verdict {
        // As logarithms, a fall to a half counts as much as a rise to the double.
        let difference = (later.value / self.value).ln().abs();
        let is_better = (later.value > self.value) == self.is_better_high;
        let (good, bad) = if is_better { (later, self) } else { (self, later) };
        // A run that is worse must not be excused by its own unsteadiness.
        let bad_spread = if bad.has_outage { 0.0 } else { bad.spread.min(good.spread.max(SINGLE)) };
        let is_lost_throughput = bad.has_outage && !good.has_outage && self.is_better_high;
        let noise = if is_lost_throughput { LEAST } else { good.spread.hypot(bad_spread).max(LEAST) }.ln_1p();
        // Not a number if both values are zero.
        if difference.is_nan() || difference <= noise {
            return Verdict::Noise;
        }
        // The disk explains something only if it was clearly slower in the worse run.
        let disk = bad.disk_us.zip(good.disk_us).map(|(bad, good)| (bad / good).ln());
        let disk = disk.filter(|disk| disk.is_finite() && *disk > SINGLE.ln_1p() && !bad.has_outage);
        match is_better {
            _ if disk.is_some_and(|disk| difference <= noise + disk) => Verdict::Disk,
            true => Verdict::Better,
            false => Verdict::Worse,
        }
    }

    pub(super) fn shown(&self) -> String {
        format!("{}{}", grouped(self.value), self.unit)
    }
}

/// The standard deviation over the mean; [`SINGLE`] if there are too few parts, or if all are zero.
#[expect(clippy::cast_precision_loss, reason = "a few parts")]
pub(super) fn spread(parts: &[f64]) -> f64 {
    let mean = parts.iter().sum::<f64>() / parts.len() as f64;
    if parts.len() < 3 || mean <= 0.0 {
        return SINGLE;
    }
    let squares: f64 = parts.iter().map(|part| (part - mean).powi(2)).sum();
    (squares / (parts.len() - 1) as f64).sqrt() / mean
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figure(value: f64, is_better_high: bool, spread: f64, disk_us: f64) -> Figure {
        Figure { is_better_high, spread, disk_us: Some(disk_us), ..Figure::cost("x", value, "") }
    }

    #[test]
    fn a_difference_counts_beyond_the_spread_and_the_change_of_the_disk() {
        let rows = [
            (figure(100.0, true, 0.05, 80.0), figure(120.0, true, 0.05, 80.0), Verdict::Better),
            (figure(100.0, false, 0.05, 80.0), figure(120.0, false, 0.05, 80.0), Verdict::Worse),
            (figure(100.0, true, 0.05, 80.0), figure(106.0, true, 0.05, 80.0), Verdict::Noise),
            (figure(100.0, true, 0.05, 100.0), figure(120.0, true, 0.05, 80.0), Verdict::Disk),
            (figure(100.0, false, 0.05, 80.0), figure(120.0, false, 0.05, 100.0), Verdict::Disk),
            // A slower disk does not explain an improvement.
            (figure(100.0, true, 0.05, 80.0), figure(120.0, true, 0.05, 240.0), Verdict::Better),
            (figure(100.0, false, 0.05, 240.0), figure(120.0, false, 0.05, 80.0), Verdict::Worse),
            // A disk of half the speed does not explain a fall to a thousandth.
            (figure(1e5, true, 0.05, 80.0), figure(100.0, true, 0.05, 184.0), Verdict::Worse),
            (figure(1e5, true, 0.05, 80.0), figure(0.0, true, 0.05, 184.0), Verdict::Worse),
            // A disk that was not measured, or has hardly changed, explains nothing.
            (figure(100.0, true, 0.05, f64::NAN), figure(300.0, true, 0.05, 80.0), Verdict::Better),
            (Figure::rate("x", 100.0), Figure::rate("x", 36.0), Verdict::Worse),
            (figure(100.0, true, 0.05, 80.0), figure(88.0, true, 0.05, 88.0), Verdict::Worse),
            (figure(0.0, true, 0.05, 80.0), figure(0.0, true, 0.05, 80.0), Verdict::Noise),
            // Neither its own spread nor the disk excuses a run that was unsteady or had an outage.
            (figure(100.0, true, 0.05, 80.0), figure(55.0, true, 0.9, 80.0), Verdict::Worse),
            (figure(100.0, true, 0.5, 80.0), figure(70.0, true, 0.5, 80.0), Verdict::Noise),
            (
                figure(100.0, true, 0.5, 80.0),
                Figure { has_outage: true, ..figure(70.0, true, 0.5, 800.0) },
                Verdict::Worse,
            ),
        ];
        for (old, new, expected) in rows {
            assert_eq!(old.compared(&new), expected, "{old:?} {new:?}");
        }
    }

    #[test]
    fn the_spread_is_a_share_of_the_mean() {
        assert!((spread(&[90.0, 100.0, 110.0]) - 0.1).abs() < 1e-9);
        assert!((spread(&[5.0]) - SINGLE).abs() < 1e-9);
    }
}
