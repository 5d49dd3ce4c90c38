//! What a node knows of each store: the newest point that was reported of it. That shows a store that is stale, or was set back.
//!
//! A store is told by its URL and its backup's key together. A copy has the same key, and two machines may each have a directory of one name.
//!
//! Invariants: a report changes the point of no other store; a late report does not make a store older; the list is bounded.

use std::collections::BTreeSet;
use std::path::Path;

use crate::error::Result;
use crate::name::{EpochName, PointName};
use crate::point::Point;
use crate::repository::Repository;

/// Beyond so many stores, the one that has been silent longest is forgotten.
const STORES_MAX: usize = 32;

/// Whether more points are expected of a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Standing {
    /// They are, until another backup reports under its URL.
    #[default]
    Current,
    /// Another backup has taken its place.
    Replaced,
    /// It has reported after it seemed replaced, so its URL names several stores.
    Returned,
}

/// What a report without a point asks of a node. Its interval encodes the request. A node takes one that it does not know for `Ask`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreRequest {
    /// Returns the store's newest report. With the key 0, that of any backup at its URL.
    Ask,
    /// Stops watching the store.
    Forget,
    /// Ends the warning that the store was replaced.
    Acknowledge,
    /// Raises that warning: a writer has found the store empty, and fills it again with the same key.
    Emptied,
}

impl StoreRequest {
    /// The report's interval.
    pub const fn interval_ms(self) -> u64 {
        match self {
            Self::Ask => 0,
            Self::Forget => u64::MAX,
            Self::Acknowledge => u64::MAX - 1,
            Self::Emptied => u64::MAX - 2,
        }
    }

    /// Decodes that interval.
    pub fn from_interval_ms(interval_ms: u64) -> Self {
        let changes = [Self::Forget, Self::Acknowledge, Self::Emptied];
        changes.into_iter().find(|request| request.interval_ms() == interval_ms).unwrap_or(Self::Ask)
    }
}

/// The newest point of one store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// The store, as its writer names it.
    pub url: String,
    /// The key that the point is encrypted with.
    pub key_id: u64,
    /// The time in the point's name.
    pub name_us: i64,
    /// The point's time by the node's clock.
    pub at_us: i64,
    /// From this age on the store is stale.
    pub stale_after_seconds: u64,
    /// Whether that matters.
    pub standing: Standing,
    /// Whether this backup has replaced another at its URL, and no operator has acknowledged that yet.
    pub is_unacknowledged: bool,
}

/// Whether two URLs of stores differ at most in needless slashes.
pub fn is_same_url(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|url| url.split_once('?').unwrap_or((url, "")));
    Path::new(one.0) == Path::new(other.0) && one.1 == other.1
}

/// One report for each store, youngest first.
#[derive(Debug, Clone, Default)]
pub struct Reports(pub Vec<Report>);

impl Reports {
    /// Takes a report. Returns what is known of its store then.
    pub fn note(&mut self, report: Report, now_us: i64) -> Report {
        let at = self.0.iter().position(|known| known.url == report.url && known.key_id == report.key_id);
        let known = at.map(|at| self.0.remove(at));
        let has_returned = known.as_ref().is_some_and(|known| known.standing != Standing::Current);
        let was_watched = known.as_ref().is_some_and(|known| known.standing != Standing::Replaced);
        let replaces =
            !was_watched && !report.url.is_empty() && self.0.iter().any(|other| other.url == report.url);
        let is_unacknowledged = replaces || known.as_ref().is_some_and(|known| known.is_unacknowledged);
        // A point in the future is from before the clock was set back, and would hide every report until then.
        let younger = known.filter(|known| known.at_us > report.at_us && known.at_us <= now_us);
        let standing = if has_returned { Standing::Returned } else { Standing::Current };
        let report = Report { standing, is_unacknowledged, ..younger.unwrap_or(report) };
        for other in &mut self.0 {
            other.at_us = other.at_us.min(now_us);
            if (other.url == report.url || other.url.is_empty()) && other.standing == Standing::Current {
                other.standing = Standing::Replaced;
            }
        }
        self.0.truncate(STORES_MAX - 1);
        self.0.insert(0, report.clone());
        self.0.sort_by_key(|known| std::cmp::Reverse(known.at_us));
        report
    }

    /// The report of a store. One that has not reported under this URL is judged by the youngest with its key.
    pub fn of(&self, url: &str, key_id: u64) -> Option<&Report> {
        let with_key = || self.0.iter().filter(|known| known.key_id == key_id);
        with_key().find(|known| known.url == url).or_else(|| with_key().next())
    }

    /// Carries out a request. Returns a report that it has found or changed.
    pub fn serve(&mut self, request: StoreRequest, url: &str, key_id: u64) -> Option<Report> {
        let is_unacknowledged = match request {
            StoreRequest::Ask if key_id == 0 => {
                return self.0.iter().find(|known| is_same_url(&known.url, url)).cloned();
            }
            StoreRequest::Ask => return self.of(url, key_id).cloned(),
            StoreRequest::Forget => return self.0.extract_if(.., |known| known.url == url).last(),
            StoreRequest::Acknowledge => false,
            StoreRequest::Emptied => true,
        };
        let mut changed = None;
        for known in self.0.iter_mut().filter(|known| known.url == url) {
            if std::mem::replace(&mut known.is_unacknowledged, is_unacknowledged) != is_unacknowledged {
                changed = Some(known.clone());
            }
        }
        changed
    }

    /// The URLs of the stores whose replacement is not acknowledged.
    pub fn replaced(&self) -> BTreeSet<String> {
        self.0.iter().filter(|known| known.is_unacknowledged).map(|known| known.url.clone()).collect()
    }

    /// The stores of which more points are expected.
    pub fn watched(&self) -> impl Iterator<Item = &Report> {
        self.0.iter().filter(|known| known.standing != Standing::Replaced)
    }
}

impl Repository {
    /// Whether the store lacks a point that was reported of it, and has no later one. `newest` has each epoch's newest point.
    pub fn is_set_back(&self, newest: &[Point], present: EpochName, reported_us: i64) -> Result<bool> {
        // Names ascend only within an epoch, and a report may be from before a takeover.
        for PointName { epoch, time_us } in newest.iter().map(|point| point.name) {
            let reported = PointName { epoch, time_us: reported_us };
            if time_us >= reported_us && (epoch == present || self.exists(reported)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_store_is_watched_until_another_takes_its_place() {
        for (case, reported, watched) in [
            ("two stores", &[("a", 1), ("b", 2), ("b", 2)][..], &[2, 1][..]),
            ("a copy is continued", &[("a", 1), ("b", 1)], &[1, 1]),
            ("a new disk", &[("a", 1), ("a", 2)], &[2]),
            ("a late mount", &[("a", 1), ("a", 2), ("a", 1)], &[1]),
            ("one path on two machines", &[("a", 1), ("a", 2), ("a", 1), ("a", 2), ("a", 2)], &[2, 1]),
        ] {
            let mut reports = Reports::default();
            for (at_us, &(url, key_id)) in (0..).zip(reported) {
                reports.note(Report { url: url.into(), key_id, at_us, ..Report::default() }, at_us);
            }
            assert_eq!(reports.watched().map(|known| known.key_id).collect::<Vec<_>>(), watched, "{case}");
        }
    }

    #[test]
    fn a_replacement_is_shown_until_it_is_acknowledged() {
        const ACKNOWLEDGE: u64 = 0;
        for (case, keys, is_shown) in [
            ("one backup", &[1, 1][..], false),
            ("a new backup", &[1, 2, 2], true),
            ("the disk is back", &[1, 2, 1], true),
            ("acknowledged", &[1, 2, ACKNOWLEDGE, 2], false),
            ("the mount is lost again", &[1, 2, 1, ACKNOWLEDGE, 2], true),
            ("one path on two machines", &[1, 2, 1, 2, ACKNOWLEDGE, 1, 2], false),
        ] {
            let mut reports = Reports::default();
            reports.note(Report { url: "other".into(), key_id: 9, ..Report::default() }, 0);
            for &key_id in keys {
                if key_id == ACKNOWLEDGE {
                    assert!(reports.serve(StoreRequest::Acknowledge, "a", 0).is_some(), "{case}");
                } else {
                    reports.note(Report { url: "a".into(), key_id, ..Report::default() }, 0);
                }
            }
            assert_eq!(reports.replaced().len(), usize::from(is_shown), "{case}");
        }
    }

    #[test]
    fn a_store_is_known_by_its_url_until_it_is_forgotten() {
        let mut reports = Reports::default();
        for url in ["/mnt/a", "s3://b/p?endpoint=north", "/mnt/gone"] {
            reports.note(Report { url: url.into(), key_id: 7, ..Report::default() }, 0);
        }
        reports.serve(StoreRequest::Forget, "/mnt/gone", 0);
        for (url, is_known) in [
            ("/mnt/a", true),
            ("/mnt//a/", true),
            ("/mnt/ab", false),
            ("/mnt/gone", false),
            ("s3://b/p/?endpoint=north", true),
            ("s3://b/p?endpoint=south", false),
        ] {
            assert_eq!(reports.serve(StoreRequest::Ask, url, 0).is_some(), is_known, "{url}");
        }
    }

    #[test]
    fn a_store_is_judged_by_its_own_youngest_report() {
        for (case, reported, expected) in [
            ("in order", &[("a", 1, 5, 5), ("a", 1, 7, 7)][..], Some(7)),
            ("a late report", &[("a", 1, 7, 7), ("a", 1, 5, 8)], Some(7)),
            ("the clock was set back", &[("a", 1, 7, 7), ("a", 1, 5, 5)], Some(5)),
            ("a copy is ahead", &[("a", 1, 5, 5), ("b", 1, 7, 7)], Some(5)),
            ("only copies", &[("b", 1, 5, 5), ("c", 1, 7, 7)], Some(7)),
            ("another backup", &[("a", 2, 5, 5)], None),
        ] {
            let mut reports = Reports::default();
            for &(url, key_id, at_us, now_us) in reported {
                reports.note(Report { url: url.into(), key_id, at_us, ..Report::default() }, now_us);
            }
            assert_eq!(reports.of("a", 1).map(|known| known.at_us), expected, "{case}");
        }
    }
}
