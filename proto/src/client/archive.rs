//! The client's calls about the archive: cutting a group, and listing a node's units.

use super::router::Prefer;
use super::run::Call;
use super::{Client, ClientError, admin};
use crate::v1;

impl Client {
    /// Ends a group's current unit, so that every node archives the log up to here. Calling it again has no further effect.
    pub async fn cut_archive(&self, group: u32) -> Result<v1::CutArchiveResponse, ClientError> {
        let request = v1::CutArchiveRequest { group };
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).cut_archive(request).await
        })
        .await
    }

    /// All units of a group on the node at this endpoint, in order.
    pub async fn units(&self, endpoint: &str, group: u32) -> Result<Vec<v1::ArchivedUnit>, ClientError> {
        let (mut units, mut from_index) = (Vec::new(), 0);
        loop {
            let (request, limit) =
                (v1::ListUnitsRequest { group, from_index }, self.shared.options.attempt_timeout);
            let send = |channel, request| async move { admin(channel).list_units(request).await };
            let page =
                self.run_at(Call::read(None, Prefer::Any), endpoint, request, limit, send).await?.units;
            match page.last().and_then(|unit| unit.last_index.checked_add(1)) {
                Some(next) if next > from_index => from_index = next,
                _ => return Ok(units),
            }
            units.extend(page);
        }
    }
}
