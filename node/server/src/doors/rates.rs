//! Limits how many requests a second a caller may send, by the name in its certificate.
//!
//! Invariant: a refused request does not count, so that a caller that sends too much still gets as many answers as it may.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tercet_proto::tls::Who;

use super::abandoned::{Allowance, Used};

/// With more callers than this, all are forgotten, and begin anew.
const CALLERS_MAX: usize = 4_096;

/// What the callers with a limit have used.
pub struct Rates {
    since: Instant,
    used: Mutex<HashMap<Who, Used>>,
}

impl Default for Rates {
    fn default() -> Self {
        Self { since: Instant::now(), used: Mutex::default() }
    }
}

impl Rates {
    /// Whether a caller may send one more request now, and counts it. A second's requests may come at once.
    pub fn takes(&self, who: &Who, per_second: u32) -> bool {
        self.takes_at(who, per_second, self.since.elapsed())
    }

    fn takes_at(&self, who: &Who, per_second: u32, now: Duration) -> bool {
        let allowance = Allowance { burst: per_second, per_second };
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        if !used.contains_key(who) {
            if used.len() >= CALLERS_MAX {
                used.clear();
            }
            used.insert(who.clone(), Used::default());
        }
        let Some(own) = used.get(who).filter(|own| !own.is_up(allowance, || now)) else { return false };
        own.count(allowance, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_sends_twice_as_much_gets_half_of_it() {
        let (rates, who, other) = (Rates::default(), Who::Service("a".into()), Who::Service("b".into()));
        let mut taken = 0;
        for at in 0..20_000_u64 {
            taken += u32::from(rates.takes_at(&who, 1_000, Duration::from_micros(at * 500)));
        }
        assert!((10_900..=11_100).contains(&taken), "{taken} in 10 s at 1,000 a second");
        assert!(rates.takes_at(&other, 1_000, Duration::from_secs(10)), "a neighbour has its own limit");
    }
}
