//! The client's calls for a backup: reading a node's log, and telling a node of a finished point.

use std::time::Duration;

use super::router::Prefer;
use super::run::Call;
use super::{Client, ClientError, admin};
use crate::v1;

impl Client {
    /// Reads applied records from the node at this endpoint, in one attempt of at most `limit`.
    pub async fn read_log(
        &self,
        endpoint: &str,
        request: v1::ReadLogRequest,
        limit: Duration,
    ) -> Result<v1::ReadLogResponse, ClientError> {
        let send = |channel, request| async move { admin(channel).read_log(request).await };
        self.run_at(Call::read(None, Prefer::Any), endpoint, request, limit, send).await
    }

    /// Takes one step in reading a checkpoint from the node at this endpoint, in one attempt of at most `limit`.
    #[doc(hidden)]
    pub async fn read_checkpoint(
        &self,
        endpoint: &str,
        request: v1::ReadCheckpointRequest,
        limit: Duration,
    ) -> Result<v1::ReadCheckpointResponse, ClientError> {
        let send = |channel, request| async move { admin(channel).read_checkpoint(request).await };
        self.run_at(Call::read(None, Prefer::Any), endpoint, request, limit, send).await
    }

    /// Tells the node at this endpoint that a point is complete, in one attempt. Calling it again does no harm.
    pub async fn report_backup(
        &self,
        endpoint: &str,
        request: v1::ReportBackupRequest,
    ) -> Result<v1::BackupStatus, ClientError> {
        let limit = self.shared.options.attempt_timeout;
        let send = |channel, request| async move { admin(channel).report_backup(request).await };
        self.run_at(Call::read(None, Prefer::Any), endpoint, request, limit, send).await
    }
}
