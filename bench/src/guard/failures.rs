//! Decides which failed requests make a run fail, and so exit with 1. Pure.
//!
//! Invariant: every failed request does, except where refusals are the expected result: in a sweep that finds its limit, and in `overload`.

use anyhow::{Result, bail};

use crate::conditions::listed;
use crate::figures::CaseFigures;

/// An error if any request of this load has failed.
pub(crate) fn ensure_none(load: &str, failed: u64, first_error: Option<&str>) -> Result<()> {
    match first_error {
        _ if failed == 0 => Ok(()),
        Some(error) => bail!("{load}: {failed} requests failed, the first: {error}"),
        None => bail!("{load}: {failed} requests failed"),
    }
}

/// An error if the guard has ended this case early.
pub(crate) fn ensure_not_stopped(case: &CaseFigures) -> Result<()> {
    case.stopped.as_ref().map_or(Ok(()), |why| bail!("{} was stopped: {why}", case.name))
}

/// An error if the figures of this case say nothing, because no request was answered.
pub(crate) fn ensure_answered(case: &CaseFigures) -> Result<()> {
    ensure_not_stopped(case)?;
    match &case.first_error {
        _ if case.latency.count > 0 || case.reads.is_some() => Ok(()),
        Some(error) => bail!("{}: no request was answered: {error}", case.name),
        None => bail!("{}: no request was answered", case.name),
    }
}

/// An error unless every request of this case was answered.
pub(crate) fn ensure_complete(case: &CaseFigures) -> Result<()> {
    ensure_answered(case)?;
    ensure_none(&case.name, case.failed, case.first_error.as_deref())
}

/// The same for a rate of a sweep. If the sweep `has_limit`, failures are expected, unless something other than the rate explains them.
pub(crate) fn ensure_expected(case: &CaseFigures, has_limit: bool) -> Result<()> {
    let failures = ensure_none(&case.name, case.failed, case.first_error.as_deref());
    let is_disk_full = case.first_error.as_ref().is_some_and(|error| error.contains("DISK_FULL"));
    match case.conditions.as_ref().filter(|seen| !seen.lost.is_empty()) {
        Some(seen) => {
            failures.map_err(|error| error.context(format!("the cluster lost {}", listed(&seen.lost))))
        }
        None if has_limit && !is_disk_full => Ok(()),
        None => failures,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conditions::Conditions;
    use crate::figures::Latency;

    #[test]
    fn only_a_sweep_that_finds_its_limit_may_have_failed_requests() {
        let latency = Latency { count: 9, p50_us: 1.0, p99_us: 1.0, p999_us: 1.0, max_us: 1.0 };
        let good = CaseFigures::of_open_loop(200.0, latency);
        let failed = |error: &str| CaseFigures { failed: 3, first_error: Some(error.into()), ..good.clone() };
        let lost = Some(Conditions { lost: ["a1".to_owned()].into(), ..Conditions::default() });
        // Whether it passes in `cluster`, in a sweep without a limit, and in a sweep with one.
        for (case, passes) in [
            (good.clone(), [true, true, true]),
            (CaseFigures { conditions: lost.clone(), ..good.clone() }, [true, true, true]),
            (failed("OVERLOADED"), [false, false, true]),
            (failed("DISK_FULL: no room"), [false, false, false]),
            (CaseFigures { conditions: lost, ..failed("outcome unknown") }, [false, false, false]),
        ] {
            let found = [ensure_complete(&case), ensure_expected(&case, false), ensure_expected(&case, true)];
            assert_eq!(found.map(|found| found.is_ok()), passes, "{case:?}");
        }
        assert!(ensure_complete(&CaseFigures { stopped: Some("full".into()), ..good.clone() }).is_err());
        assert!(ensure_complete(&CaseFigures { latency: Latency { count: 0, ..latency }, ..good }).is_err());
    }
}
