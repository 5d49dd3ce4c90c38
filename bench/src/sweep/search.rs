//! Which rate a sweep measures next.
//!
//! Invariant: rates rise by the factor until one breaks or the highest has been measured; then come those between, and at last those that
//! are measured in any case.

/// Rates are rounded to this many parts of their power of ten, so that people can read them.
const PARTS: f64 = 10.0;
/// A step that ends this close below the highest rate goes to the highest rate instead, so rounding errors add no step.
const NEARLY: f64 = 0.999;

/// The rates that were measured, and what is to come.
#[derive(Debug)]
pub(crate) struct Search {
    from: f64,
    to: f64,
    factor: f64,
    /// Rates between the last good one and the first bad one that may still be measured.
    between: usize,
    /// Rates that are measured in any case.
    also: Vec<f64>,
    /// The highest rate that was good.
    good: Option<f64>,
    /// The lowest rate that broke twice.
    bad: Option<f64>,
    /// The rate that broke once, and is measured again.
    again: Option<f64>,
}

impl Search {
    /// Begins with `from`. No rate is above `to`, except those of `also`; `between` rates come after the first that is bad.
    pub(crate) fn new(from: f64, to: f64, factor: f64, between: usize, also: Vec<f64>) -> Self {
        Self { from, to, factor, between, also, good: None, bad: None, again: None }
    }

    /// The next rate; none at the end.
    pub(crate) fn next(&mut self) -> Option<f64> {
        self.again.or_else(|| self.searched()).or_else(|| self.also.pop())
    }

    fn searched(&mut self) -> Option<f64> {
        match (self.good, self.bad) {
            (None, None) => Some(self.from),
            (Some(good), None) => {
                let next = good * self.factor;
                (good < self.to).then_some(if next < self.to * NEARLY { next } else { self.to })
            }
            (good, Some(bad)) => {
                self.between = self.between.checked_sub(1)?;
                // Without any good rate, those below the first are tried.
                let good = good.unwrap_or(bad / self.factor / self.factor);
                Some(readable((good * bad).sqrt()))
                    .filter(|rate| good < *rate && *rate < bad && *rate <= self.to)
            }
        }
    }

    /// Notes how a rate went.
    pub(crate) fn learn(&mut self, rate: f64, is_good: bool) {
        let broke_before = self.again.take().is_some();
        self.also.retain(|also| also.total_cmp(&rate).is_ne());
        if is_good {
            self.good = Some(self.good.map_or(rate, |good| good.max(rate)));
        } else if broke_before || self.bad.is_some_and(|bad| bad < rate) {
            // Above a rate that is too high, one pause of the machine is not the reason.
            self.bad = Some(self.bad.map_or(rate, |bad| bad.min(rate)));
        } else {
            self.again = Some(rate);
        }
    }
}

/// Rounds to two digits.
fn readable(rate: f64) -> f64 {
    let unit = 10_f64.powf(rate.log10().floor()) / PARTS;
    (rate / unit).round() * unit
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rates that are measured if those up to `limit` are good.
    fn rates(mut search: Search, limit: f64) -> Vec<f64> {
        let mut rates = Vec::new();
        while let Some(rate) = search.next() {
            rates.push(rate.round());
            search.learn(rate, rate <= limit);
        }
        rates
    }

    #[test]
    fn after_the_rate_that_breaks_come_those_between() {
        let search = |between| Search::new(5_000.0, 100_000.0, 2.0, between, Vec::new());
        let up = [5e3, 1e4, 2e4, 4e4, 4e4];
        assert_eq!(rates(search(0), 25_000.0), up);
        assert_eq!(rates(search(2), 25_000.0), [&up[..], &[28e3, 28e3, 24e3]].concat());
        assert_eq!(rates(search(2), 30_000.0), [&up[..], &[28e3, 33e3, 33e3]].concat());
        assert_eq!(rates(search(2), 1e9), [5e3, 1e4, 2e4, 4e4, 8e4, 1e5], "nothing breaks");
        assert_eq!(
            rates(search(2), 2_000.0),
            [5e3, 5e3, 2500.0, 2500.0, 1300.0],
            "only one far below is good"
        );
    }

    /// Regression: the answer for 20,000 was "no" when the search had ended at 2,500.
    #[test]
    fn a_rate_that_one_asks_for_is_measured_in_any_case() {
        let search = |also: &[f64]| Search::new(5_000.0, 100_000.0, 2.0, 0, also.to_vec());
        let up = [5e3, 1e4, 1e4];
        assert_eq!(rates(search(&[2e4]), 7_000.0), [&up[..], &[2e4]].concat());
        assert_eq!(rates(search(&[1e4]), 7_000.0), up, "it was measured already");
    }

    #[test]
    fn a_rate_that_breaks_once_is_good() {
        let mut search = Search::new(100.0, 1_000.0, 2.0, 1, Vec::new());
        assert_eq!(search.next(), Some(100.0));
        search.learn(100.0, false);
        assert_eq!(search.next(), Some(100.0));
        search.learn(100.0, true);
        assert_eq!(search.next(), Some(200.0));
    }

    #[test]
    fn the_highest_rate_is_measured_once_and_nothing_above_it() {
        for (from, to, factor, also, limit, expected) in [
            (100.0, 200.0, 1.5, None, 1e9, &[100.0, 150.0, 200.0][..]),
            (100.0, 200.0, 2.0, None, 1e9, &[100.0, 200.0]),
            (100.0, 100.0, 1.5, None, 1e9, &[100.0]),
            (100.0, 196.0, 1.4, None, 1e9, &[100.0, 140.0, 196.0]),
            (100.0, 200.0, 1.5, None, 180.0, &[100.0, 150.0, 200.0, 200.0, 170.0]),
            (100.0, 100.0, 1.5, Some(900.0), 500.0, &[100.0, 900.0, 900.0]),
        ] {
            let search = Search::new(from, to, factor, 1, Vec::from_iter(also));
            assert_eq!(rates(search, limit), expected, "{from} to {to}");
        }
    }
}
