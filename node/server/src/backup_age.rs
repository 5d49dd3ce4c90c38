//! The newest point that was reported to this node of each store of its backup, and from when it is stale.
//!
//! The file `BACKUP` keeps them across restarts, youngest first, in two lines each. The first has the point's time in microseconds since
//! 1970, the seconds after which it is stale, the two numbers that name it, `replaced` or `returned` for such a store, and
//! `unacknowledged` for a backup that has replaced another. The second has the store's URL. Older releases ignore words that they do not
//! know, and one that knows only one store reads the first two lines.
//!
//! Invariants: a late report does not make the backup older; the file only raises an alarm, so one that cannot be read counts as absent.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tercet_backup::{Report, Reports, Standing, StoreRequest};
use tercet_proto::v1;
use tercet_storage::files;

use crate::data_dir::exchange;

const FILE: &str = "BACKUP";
/// A backup may miss one point, and take this much longer for the next.
const GRACE_SECONDS: u64 = 30;
/// No backup is stale sooner: an election or a restart must not raise the alarm.
const STALE_SECONDS_MIN: u64 = 60;
/// A backup that does not say when its next point is due is taken for a daily one.
const STALE_SECONDS_DAILY: u64 = 26 * 3_600;
const URL_CHARACTERS: usize = 512;

/// What a report without a point asks for. None: it reports a point.
pub(crate) fn request_of(report: &v1::ReportBackupRequest) -> Option<StoreRequest> {
    (report.name_us == 0 && report.age_ms == u64::MAX)
        .then(|| StoreRequest::from_interval_ms(report.interval_ms))
}

pub(crate) fn url_of(report: &v1::ReportBackupRequest) -> String {
    report.url.chars().filter(|one| !one.is_control()).take(URL_CHARACTERS).collect()
}

fn reported(report: &v1::ReportBackupRequest, now_us: i64) -> Report {
    let stale_after_seconds = match report.interval_ms {
        0 => STALE_SECONDS_DAILY,
        interval_ms => (2 * interval_ms.div_ceil(1_000) + GRACE_SECONDS).max(STALE_SECONDS_MIN),
    };
    let at_us = now_us.saturating_sub_unsigned(report.age_ms.saturating_mul(1_000)).max(0);
    let (key_id, name_us, url) = (report.key_id, report.name_us, url_of(report));
    Report { at_us, stale_after_seconds, key_id, name_us, url, ..Report::default() }
}

fn parse(lines: &[&str]) -> Option<Report> {
    let mut words = lines.first()?.split_whitespace();
    Some(Report {
        at_us: words.next()?.parse().ok()?,
        stale_after_seconds: words.next()?.parse().ok()?,
        key_id: words.next()?.parse().ok()?,
        name_us: words.next()?.parse().ok()?,
        is_unacknowledged: words.clone().any(|word| word == "unacknowledged"),
        standing: match words.next() {
            Some("replaced") => Standing::Replaced,
            Some("returned") => Standing::Returned,
            _ => Standing::Current,
        },
        url: lines.get(1).copied().unwrap_or_default().to_owned(),
    })
}

fn lines(report: &Report) -> String {
    let Report { at_us, stale_after_seconds, key_id, name_us, url, standing, is_unacknowledged } = report;
    let alarm = if *is_unacknowledged { " unacknowledged" } else { "" };
    let standing = match standing {
        Standing::Current => "",
        Standing::Replaced => " replaced",
        Standing::Returned => " returned",
    };
    format!("{at_us} {stale_after_seconds} {key_id} {name_us}{standing}{alarm}\n{url}\n")
}

fn status(report: &Report, now_us: i64) -> v1::BackupStatus {
    let Report { at_us, stale_after_seconds, key_id, name_us, url, .. } = report.clone();
    let age_seconds = u64::try_from(now_us.saturating_sub(at_us) / 1_000_000).unwrap_or(0);
    let stale = age_seconds >= stale_after_seconds;
    v1::BackupStatus { point_at_us: at_us, age_seconds, stale_after_seconds, stale, key_id, name_us, url }
}

/// See the module's description.
pub(crate) struct BackupAge {
    dir: PathBuf,
    reports: Mutex<Reports>,
    /// Held while the file is written, and taken first. A stalled disk so occupies one thread, and keeps no status waiting.
    writing: Arc<tokio::sync::Mutex<()>>,
}

impl BackupAge {
    /// Reads what a data directory has kept.
    pub(crate) fn open(dir: &Path) -> Self {
        let text = files::read(&dir.join(FILE)).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let lines: Vec<_> = text.iter().flat_map(|text| text.lines()).collect();
        let reports = Mutex::new(Reports(lines.chunks(2).filter_map(parse).collect()));
        Self { dir: dir.to_path_buf(), reports, writing: Arc::default() }
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The youngest point of all. None: no point was ever reported.
    pub(crate) fn status(&self, now_us: i64) -> Option<v1::BackupStatus> {
        self.reports().watched().next().map(|report| status(report, now_us))
    }

    /// The newest point of each store.
    pub(crate) fn stores(&self, now_us: i64) -> Vec<v1::BackupStatus> {
        self.reports().watched().map(|report| status(report, now_us)).collect()
    }

    /// The URLs of the stores whose replacement is not acknowledged.
    pub(crate) fn replaced(&self) -> BTreeSet<String> {
        self.reports().replaced()
    }

    /// Whether a request would find anything to change.
    pub(crate) fn is_affected(&self, request: StoreRequest, url: &str) -> bool {
        self.reports().clone().serve(request, url, 0).is_some()
    }

    /// Takes a report or a [`StoreRequest`], and returns its store's status. The answer is empty if a request finds nothing.
    pub(crate) fn note(&self, report: &v1::ReportBackupRequest, now_us: i64) -> v1::BackupStatus {
        let known = match request_of(report) {
            Some(request) => self.reports().serve(request, &url_of(report), report.key_id),
            None => Some(self.reports().note(reported(report, now_us), now_us)),
        };
        known.map(|known| status(&known, now_us)).unwrap_or_default()
    }

    /// Writes the newest points into the file.
    pub(crate) async fn keep(&self) -> io::Result<()> {
        let writing = self.writing.clone().lock_owned().await;
        let (dir, text) = (self.dir.clone(), self.reports().0.iter().map(lines).collect::<String>());
        tokio::task::spawn_blocking(move || {
            let _writing = writing;
            exchange(&dir, FILE, text.as_bytes())
        })
        .await?
    }
}

/// The warning about a stale store.
pub(crate) fn warning(backup: &v1::BackupStatus) -> Option<String> {
    backup.stale.then(|| {
        format!(
            "the backup is stale: the last point that it has reported here of {} is {} s old; see whether `tercet backup run` runs and reaches that store, or give the store up with `tercet backup forget`, which needs the role backup",
            backup.url, backup.age_seconds
        )
    })
}

/// The warning about a store that was replaced.
pub(crate) fn replaced_warning(url: &str) -> String {
    format!(
        "the backup store {url} was replaced: it holds another backup than before; check that its disk is mounted and that every key opens it, then run `tercet backup forget --replaced --store URL` with the role backup"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;

    fn report(age_ms: u64, interval_ms: u64) -> v1::ReportBackupRequest {
        v1::ReportBackupRequest { age_ms, interval_ms, url: "/mnt/a b\n".into(), ..Default::default() }
    }

    #[test]
    fn a_backup_is_stale_when_it_has_missed_two_points() {
        for (age_ms, interval_ms, is_stale) in [
            (59_999, 10_000, false),
            (60_000, 10_000, true),
            (7_229_000, 3_600_000, false),
            (7_230_000, 3_600_000, true),
            (25 * 3_600_000, 0, false),
            (26 * 3_600_000, 0, true),
            (u64::MAX, 1, true),
            (u64::MAX, u64::MAX, false),
        ] {
            let now_us = 1_000_000 * SECOND;
            let status = status(&reported(&report(age_ms, interval_ms), now_us), now_us);
            assert_eq!(
                (status.stale, warning(&status).is_some()),
                (is_stale, is_stale),
                "{age_ms} {interval_ms}"
            );
        }
    }

    #[tokio::test]
    async fn a_store_is_stale_although_another_reports_until_it_is_forgotten() {
        let dir = tempfile::tempdir().expect("a directory");
        let of = |url: &str, age_ms, interval_ms| v1::ReportBackupRequest {
            url: url.into(),
            ..report(age_ms, interval_ms)
        };
        let age = BackupAge::open(dir.path());
        age.note(&of("north", 0, 1_000), 0);
        age.note(&of("south", 0, 1_000), 100 * SECOND);
        age.keep().await.expect("written");
        let age = BackupAge::open(dir.path());
        let stale = || {
            age.stores(101 * SECOND)
                .into_iter()
                .filter(|one| one.stale)
                .map(|one| one.url)
                .collect::<Vec<_>>()
        };
        assert_eq!(age.note(&of("north", u64::MAX, 0), 101 * SECOND).age_seconds, 101);
        assert_eq!(stale(), ["north"]);
        age.note(&of("north", u64::MAX, u64::MAX), 101 * SECOND);
        assert_eq!((stale().len(), age.stores(0).len()), (0, 1));
    }

    #[tokio::test]
    async fn the_youngest_point_counts_and_survives_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let age = BackupAge::open(dir.path());
        assert_eq!(age.status(0), None);
        assert_eq!(age.note(&report(2_000, 0), 100 * SECOND).age_seconds, 2);
        assert_eq!(age.note(&report(50_000, 0), 101 * SECOND).age_seconds, 3, "a late report");
        assert_eq!(age.note(&report(1_000, 0), 50 * SECOND).age_seconds, 1, "the clock was set back");
        age.keep().await.expect("written");
        let kept = BackupAge::open(dir.path()).status(60 * SECOND).expect("kept");
        assert_eq!((kept.age_seconds, kept.url.as_str()), (11, "/mnt/a b"));
        std::fs::write(dir.path().join(FILE), b"\xff rot").expect("written");
        assert_eq!(BackupAge::open(dir.path()).status(0), None);
    }
}
