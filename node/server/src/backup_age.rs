//! The newest point of a backup that was reported to this node, and from when it is stale.
//!
//! The file `BACKUP` keeps it across restarts: the point's time in microseconds since 1970, the seconds after which it is stale, and the
//! two numbers that name it. A second line has the store's URL.
//!
//! Invariants: a late report does not make the backup older; the file only raises an alarm, so one that cannot be read counts as absent.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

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

#[derive(Debug, Clone, PartialEq, Eq)]
struct Point {
    at_us: i64,
    stale_after_seconds: u64,
    key_id: u64,
    name_us: i64,
    url: String,
}

impl Point {
    fn reported(report: &v1::ReportBackupRequest, now_us: i64) -> Self {
        let stale_after_seconds = match report.interval_ms {
            0 => STALE_SECONDS_DAILY,
            interval_ms => (2 * interval_ms.div_ceil(1_000) + GRACE_SECONDS).max(STALE_SECONDS_MIN),
        };
        let at_us = now_us.saturating_sub_unsigned(report.age_ms.saturating_mul(1_000)).max(0);
        let url = report.url.chars().filter(|one| !one.is_control()).take(URL_CHARACTERS).collect();
        Self { at_us, stale_after_seconds, key_id: report.key_id, name_us: report.name_us, url }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        Some(Self {
            at_us: words.next()?.parse().ok()?,
            stale_after_seconds: words.next()?.parse().ok()?,
            key_id: words.next()?.parse().ok()?,
            name_us: words.next()?.parse().ok()?,
            url: text.lines().nth(1).unwrap_or_default().to_owned(),
        })
    }

    fn status(self, now_us: i64) -> v1::BackupStatus {
        let Self { at_us, stale_after_seconds, key_id, name_us, url } = self;
        let age_seconds = u64::try_from(now_us.saturating_sub(at_us) / 1_000_000).unwrap_or(0);
        let stale = age_seconds >= stale_after_seconds;
        v1::BackupStatus { point_at_us: at_us, age_seconds, stale_after_seconds, stale, key_id, name_us, url }
    }
}

/// See the module's description.
pub(crate) struct BackupAge {
    dir: PathBuf,
    newest: Mutex<Option<Point>>,
    /// Held while the file is written, and taken first. A stalled disk so occupies one thread, and keeps no status waiting.
    writing: Arc<tokio::sync::Mutex<()>>,
}

impl BackupAge {
    /// Reads what a data directory has kept.
    pub(crate) fn open(dir: &Path) -> Self {
        let text = files::read(&dir.join(FILE)).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let newest = Mutex::new(text.as_deref().and_then(Point::parse));
        Self { dir: dir.to_path_buf(), newest, writing: Arc::default() }
    }

    fn newest(&self) -> Option<Point> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// None: no point was ever reported.
    pub(crate) fn status(&self, now_us: i64) -> Option<v1::BackupStatus> {
        self.newest().map(|point| point.status(now_us))
    }

    /// Takes a report, and returns the status after it.
    pub(crate) fn note(&self, report: &v1::ReportBackupRequest, now_us: i64) -> v1::BackupStatus {
        let point = Point::reported(report, now_us);
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        // A point in the future is from before the clock was set back, and would hide every report until then.
        let younger = newest.take().filter(|known| known.at_us > point.at_us && known.at_us <= now_us);
        newest.insert(younger.unwrap_or(point)).clone().status(now_us)
    }

    /// Writes the newest point into the file.
    pub(crate) async fn keep(&self) -> io::Result<()> {
        let writing = self.writing.clone().lock_owned().await;
        let Some(Point { at_us, stale_after_seconds, key_id, name_us, url }) = self.newest() else {
            return Ok(());
        };
        let (dir, text) =
            (self.dir.clone(), format!("{at_us} {stale_after_seconds} {key_id} {name_us}\n{url}\n"));
        tokio::task::spawn_blocking(move || {
            let _writing = writing;
            exchange(&dir, FILE, text.as_bytes())
        })
        .await?
    }
}

/// The warning about a stale backup.
pub(crate) fn warning(backup: &v1::BackupStatus) -> Option<String> {
    backup.stale.then(|| {
        format!(
            "the backup is stale: the last point that it has reported here is {} s old; see whether `tercet backup run` runs and reaches its store",
            backup.age_seconds
        )
    })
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
            let status = Point::reported(&report(age_ms, interval_ms), now_us).status(now_us);
            assert_eq!(
                (status.stale, warning(&status).is_some()),
                (is_stale, is_stale),
                "{age_ms} {interval_ms}"
            );
        }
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
