//! The CPU time that others took while something was measured: other processes, other machines on the same host, and the limit of a
//! container.
//!
//! Invariant: what this process and its ended children used does not count as others'.

use std::time::Instant;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::nodes::cpu_seconds_with_children;
use crate::progress::say;

/// More load than this by others moves the figures.
const OTHERS_PERCENT_MAX: f64 = 10.0;
/// A hypervisor takes its time in pauses of many milliseconds. A pause in every hundredth request is enough to be the p99.
const STEAL_PERCENT_MAX: f64 = 1.0;
/// The same holds for the pauses that a limit makes.
const THROTTLED_PERCENT_MAX: f64 = 1.0;
/// In a container these are its own counters. Outside there is no limit, and the file has none.
const LIMIT: &str = "/sys/fs/cgroup/cpu.stat";

/// Shares of all CPU time of the machine, and of the time under a limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Neighbours {
    /// Used by processes that are not part of the measurement, in percent.
    pub(crate) others_percent: f64,
    /// Taken by the hypervisor for other virtual machines, in percent.
    pub(crate) steal_percent: f64,
    /// Periods in which the container's CPU limit stopped processes, in percent. A period is usually 100 ms.
    #[serde(default)]
    pub(crate) throttled_percent: f64,
}

impl Neighbours {
    /// What others took, from 0 to 1.
    pub(crate) fn share(&self) -> f64 {
        (self.others_percent + self.steal_percent) / 100.0
    }

    /// What of it moves the figures, in words; empty if nothing does.
    pub(crate) fn disturbances(&self) -> Vec<String> {
        let mut seen = Vec::new();
        if self.others_percent > OTHERS_PERCENT_MAX {
            seen.push(format!("other processes used {:.0} % of the CPU", self.others_percent));
        }
        if self.steal_percent > STEAL_PERCENT_MAX {
            seen.push(format!(
                "the hypervisor took {:.0} % of the CPU, and its pauses are in the p99",
                self.steal_percent
            ));
        }
        if self.throttled_percent > THROTTLED_PERCENT_MAX {
            seen.push(format!(
                "the CPU limit of this container stopped processes in {:.0} % of its periods, and these pauses are in the p99",
                self.throttled_percent
            ));
        }
        seen
    }

    /// The same as a warning; none if nothing moves the figures.
    pub(crate) fn warning(&self) -> Option<String> {
        let seen = self.disturbances();
        (!seen.is_empty()).then(|| format!("{}. Without that the figures are better.", seen.join("; ")))
    }
}

/// Measures something, and says afterwards if others disturbed it.
pub(crate) fn watched<T>(measure: impl FnOnce() -> Result<T>) -> Result<T> {
    let before = Moment::now()?;
    let done = measure();
    let Ok(now) = Moment::now() else { return done };
    // A run that fails may still have printed figures. One that is refused at once has none, and is too short to judge.
    let has_measured = done.is_ok() || now.seconds_since(&before) >= 1.0;
    if let Some(warning) = now.since(&before).warning().filter(|_| has_measured) {
        say(&format!("warning: {warning}"));
    }
    done
}

/// The counters at one moment, in seconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Moment {
    at: Instant,
    machine: Machine,
    own: f64,
    limit: Limit,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Machine {
    all: f64,
    processes: f64,
    steal: f64,
}

/// How often the CPU limit was looked at, and how often it had stopped processes. Both stay 0 without a limit.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Limit {
    periods: f64,
    throttled: f64,
}

impl Limit {
    fn parsed(stat: &str) -> Self {
        let number = |name: &str| {
            let of = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
            stat.lines().find_map(of).unwrap_or(0.0)
        };
        Self { periods: number("nr_periods"), throttled: number("nr_throttled") }
    }
}

impl Moment {
    /// Reads the counters.
    pub(crate) fn now() -> Result<Self> {
        let stat = std::fs::read_to_string("/proc/stat").context("/proc/stat")?;
        let machine = parsed(&stat).context("/proc/stat is not understood")?;
        let limit = Limit::parsed(&std::fs::read_to_string(LIMIT).unwrap_or_default());
        Ok(Self { at: Instant::now(), machine, own: cpu_seconds_with_children()?, limit })
    }

    /// The time between `earlier` and this moment.
    pub(crate) fn seconds_since(&self, earlier: &Self) -> f64 {
        (self.at - earlier.at).as_secs_f64()
    }

    /// What others took between `earlier` and this moment. Children of this process count only if they have ended by now.
    pub(crate) fn since(&self, earlier: &Self) -> Neighbours {
        let all = self.machine.all - earlier.machine.all;
        let others = self.machine.processes - earlier.machine.processes - (self.own - earlier.own);
        let percent =
            |part: f64, all: f64| if all > 0.0 { (part / all * 100.0).clamp(0.0, 100.0) } else { 0.0 };
        Neighbours {
            others_percent: percent(others, all),
            steal_percent: percent(self.machine.steal - earlier.machine.steal, all),
            throttled_percent: percent(
                self.limit.throttled - earlier.limit.throttled,
                self.limit.periods - earlier.limit.periods,
            ),
        }
    }
}

/// The first line: `cpu user nice system idle iowait irq softirq steal guest guest_nice`; guests are in user already.
fn parsed(stat: &str) -> Option<Machine> {
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
    let ticks: Vec<f64> = fields.map_while(|field| field.parse().ok()).collect();
    let seconds = |ticks: &[f64]| ticks.iter().sum::<f64>() / crate::nodes::ticks_per_second();
    Some(Machine {
        all: seconds(ticks.get(..8)?),
        processes: seconds(ticks.get(..3)?),
        steal: seconds(ticks.get(7..8)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_are_what_is_neither_ours_nor_idle() {
        let at = |stat: &str, own| {
            let (at, limit) = (Instant::now(), Limit::default());
            Moment { at, machine: parsed(stat).unwrap(), own, limit }
        };
        let before = at("cpu  100 0 100 800 0 0 0 0 0 0\ncpu0 1 1 1", 1.0);
        let after = at("cpu  400 100 200 900 50 10 40 100 0 0\n", 4.0);
        // 8 s in all, of which processes used 5, we 3, and the hypervisor 1.
        let seen = after.since(&before);
        assert!((seen.others_percent - 25.0).abs() < 1e-9 && (seen.steal_percent - 12.5).abs() < 1e-9);
        assert_eq!(before.since(&before), Neighbours::default());
        assert_eq!(parsed("intr 5"), None);
    }

    /// Regression: a container with a CPU limit looked like a quiet but slow machine.
    #[test]
    fn pauses_by_a_cpu_limit_are_told() {
        let quiet = Moment { limit: Limit::default(), ..Moment::now().unwrap() };
        let stat = "usage_usec 900\nnr_periods 200\nnr_throttled 50\nthrottled_usec 700\nnr_bursts 0\n";
        let limited = Moment { limit: Limit::parsed(stat), ..quiet };
        assert_eq!(quiet.since(&quiet).disturbances(), Vec::<String>::new());
        let seen = limited.since(&quiet).disturbances();
        assert!(matches!(&seen[..], [one] if one.contains("stopped processes in 25 %")), "{seen:?}");
        assert_eq!(Limit::parsed("usage_usec 900\n"), Limit::default());
    }

    #[test]
    fn a_busy_neighbour_is_seen_and_we_ourselves_are_not() {
        let before = Moment::now().unwrap();
        let mut busy = std::process::Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        std::thread::sleep(std::time::Duration::from_millis(500));
        let during = Moment::now().unwrap().since(&before);
        busy.kill().unwrap();
        busy.wait().unwrap();
        assert!(during.others_percent > 1.0, "{during:?}");
    }
}
