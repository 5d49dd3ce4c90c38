//! The certificate that each service has last shown at a port, so that an alert can tell of its end.
//!
//! Invariants: only callers that have proved who they are count; the number of names is bounded; a service is forgotten a day after its
//! certificate has expired, so one that was retired raises no alert for ever.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tercet_proto::tls::Who;

use super::Door;

const NAMES_MAX: usize = 1_024;
const KEPT_SECONDS: i64 = 86_400;

/// By service: when its certificate is valid, in seconds since 1970.
type Validities = BTreeMap<Who, Range<i64>>;

#[derive(Default)]
pub(super) struct Services(Mutex<Validities>);

impl Services {
    fn at(&self, now_s: i64) -> MutexGuard<'_, Validities> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, valid| now_s.saturating_sub(valid.end) < KEPT_SECONDS);
        known
    }

    /// Notes a caller's certificate. People come and go, and each node tells of its own.
    pub(super) fn note(&self, who: &Who, valid: Range<i64>, now_s: i64) {
        if matches!(who, Who::Service(_)) {
            let mut known = self.at(now_s);
            if known.len() < NAMES_MAX || known.contains_key(who) {
                known.insert(who.clone(), valid);
            }
        }
    }
}

impl Door {
    /// The services that have called, each with the time in which its last certificate is valid.
    #[must_use]
    pub fn services(&self, now_s: i64) -> BTreeMap<Who, Range<i64>> {
        self.services.at(now_s).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_certificate_of_a_service_counts_until_a_day_after_its_end() {
        let (services, backup) = (Services::default(), Who::Service("backup".into()));
        services.note(&Who::Human("li.wei".into()), 0..100, 1);
        services.note(&Who::Node(1), 0..100, 1);
        services.note(&backup, 0..100, 1);
        services.note(&backup, 50..200, 60);
        assert_eq!(*services.at(199 + KEPT_SECONDS), Validities::from([(backup, 50..200)]));
        assert!(services.at(200 + KEPT_SECONDS).is_empty());
    }

    #[test]
    fn beyond_the_bound_only_known_names_are_noted() {
        let (services, name) = (Services::default(), |number: usize| Who::Service(number.to_string()));
        for number in 0..=NAMES_MAX {
            services.note(&name(number), 0..100, 1);
        }
        services.note(&name(0), 0..200, 2);
        let known = services.at(3).clone();
        assert_eq!((known.len(), known.get(&name(0))), (NAMES_MAX, Some(&(0..200))));
    }
}
