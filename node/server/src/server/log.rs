//! Opens the log of a data directory, and closes it after a start that has failed.

use std::path::Path;

use tercet_proto::topology::{DiskSetting, Topology};
use tercet_storage::disk::{DiskChoice, DiskError, open_directory};
use tercet_storage::{Finding, LogError, LogOptions, RecoveryReport, SegmentLog, Verdict};

use super::ServerError;
use crate::identity::Identity;
use crate::identity::format::FormatError;
use crate::identity::parts::FoundLog;
use crate::replica::settle_groups;

pub(super) fn disk_choice(setting: DiskSetting) -> DiskChoice {
    match setting {
        DiskSetting::IoUring => DiskChoice::Uring,
        DiskSetting::Portable => DiskChoice::Portable,
        DiskSetting::Auto => DiskChoice::UringOrPortable,
    }
}

pub(super) fn open_log(
    dir: &Path,
    setting: DiskSetting,
    topology: &Topology,
    identity: &Identity,
) -> Result<(SegmentLog, String), ServerError> {
    let disk = open_directory(&dir.join("log"), disk_choice(setting)).map_err(|source| match source {
        DiskError::UringUnavailable { .. } => ServerError::NoIoUring(source),
        source => ServerError::Disk { dir: dir.to_path_buf(), source },
    })?;
    let description = disk.description();
    let options = LogOptions {
        segment_bytes: u64::from(topology.storage.segment_mib) << 20,
        // The index gets half of the reserve. It may only grow while this much is free.
        keep_free_bytes: topology.limits.disk_reserve_bytes / 2,
        store: Some(identity.noted().store),
        ..LogOptions::default()
    };
    let mut vet = |report: Option<&RecoveryReport>| identity.vet_log(report.map(FoundLog::of));
    let (log, report) =
        SegmentLog::open_keyed(disk, options, identity.key(), &mut vet).map_err(|source| match source {
            LogError::Refused(why) => ServerError::Identity(identity.damaged(why)),
            source if source.is_wrong_key() => {
                identity.damaged(format!("its log is another one: {source}")).into()
            }
            newer @ LogError::NewerFormat { .. } => FormatError::Newer(newer.to_string()).of_dir(dir).into(),
            source => ServerError::Log { dir: dir.to_path_buf(), source },
        })?;
    let remarkable = |finding: &&Finding| finding.verdict != Verdict::EndOfLog;
    for finding in report.findings.iter().filter(remarkable) {
        tracing::warn!(dir = %dir.display(), segment = finding.segment, block = finding.block, verdict = %finding.verdict,
            detail = finding.detail, "the log");
    }
    // A lost batch may have contained records of any group, even of one that nothing else in the log names.
    futures::executor::block_on(settle_groups(log.clone(), topology.cluster.groups))
        .map_err(|source| ServerError::Log { dir: dir.to_path_buf(), source })?;
    Ok((log, description))
}

/// Closes the log after a start that has failed. A failed write or fsync is then the reason, whatever else came of it: the node must not be
/// started again by itself (G9).
pub(super) fn given_up(log: &SegmentLog, dir: &Path, error: ServerError) -> ServerError {
    // Closing writes what still waits.
    log.close();
    let failure = log.failure();
    failure.map_or(error, |source| ServerError::Log { dir: dir.to_path_buf(), source })
}
