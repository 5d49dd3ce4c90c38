//! Reads a journal from one replica, and passes the entries that lie in a hole of its log.
//!
//! Invariant: an entry is passed only if the replica refuses it as damaged while all damage that it knows of is lost on every node.
//! Damage that can be repaired, and a store that is away, are waited for and then fail the read.

use futures::{StreamExt as _, stream};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1::{self, Consistency};
pub(crate) use tercet_recovery::control::is_damage;

use super::chain::Recomputed;
use super::{Finding, entry_at, read_through};

/// Maximum number of entries requested concurrently within a hole.
const PROBES: usize = 16;

/// One journal on one replica.
pub(crate) struct Reader<'a> {
    /// A client of that replica alone.
    pub(crate) client: &'a Client,
    pub(crate) endpoint: &'a str,
    pub(crate) journal: &'a v1::Journal,
}

impl Reader<'_> {
    /// Continues the recomputation up to `seq`. Afterwards [`Recomputed::gaps`] has the entries that were passed.
    pub(crate) async fn read_through(&self, recomputed: &mut Recomputed, seq: u64) -> Result<(), Finding> {
        if !self.has_only_holes().await {
            return read_through(self.client, &self.journal.name, recomputed, seq).await;
        }
        let probe = self.client.without_retries(self.endpoint)?;
        while let Err(finding) = read_through(&probe, &self.journal.name, recomputed, seq).await {
            if matches!(finding, Finding::Wrong(_)) {
                return Err(finding);
            }
            self.pass_hole(&probe, recomputed, seq).await?;
        }
        if recomputed.gaps().is_empty() || self.has_only_holes().await {
            return Ok(());
        }
        Err(Finding::Unreadable("the damage in its archive has changed during the read; try again".into()))
    }

    async fn has_only_holes(&self) -> bool {
        let Ok(status) = self.client.status(self.endpoint).await else { return false };
        let group = status.groups.iter().find(|group| group.group == self.journal.group);
        group
            .and_then(|group| group.archive.as_ref())
            .is_some_and(|archive| archive.holes > 0 && archive.damaged_units == 0)
    }

    /// Reads single entries, up to the first one behind the next hole.
    async fn pass_hole(&self, probe: &Client, recomputed: &mut Recomputed, last: u64) -> Result<(), Finding> {
        let mut entries =
            stream::iter(recomputed.seq() + 1..=last).map(|seq| self.entry(probe, seq)).buffered(PROBES);
        while let Some(entry) = entries.next().await {
            match entry? {
                None => recomputed.skip_to(recomputed.seq() + 1, None),
                Some(entry) if recomputed.is_in_gap() => return Ok(recomputed.push(&entry)?),
                Some(entry) => recomputed.push(&entry)?,
            }
        }
        Ok(())
    }

    /// None: it is lost.
    async fn entry(&self, probe: &Client, seq: u64) -> Result<Option<v1::StoredEntry>, ClientError> {
        let mut read = entry_at(probe, &self.journal.name, seq, Consistency::Local).await;
        if read.as_ref().is_err_and(|error| !is_damage(error)) {
            read = entry_at(self.client, &self.journal.name, seq, Consistency::Local).await;
        }
        read.map(Some).or_else(|error| if is_damage(&error) { Ok(None) } else { Err(error) })
    }
}

#[cfg(test)]
mod tests {
    use tercet_datadir::log::not_read;
    use tercet_proto::reason::Reason;
    use tercet_proto::refusal::Refusal;
    use tercet_storage::LogError;

    use super::*;

    #[test]
    fn only_a_damaged_record_counts_as_lost() {
        assert!(is_damage(&ClientError::Refused(not_read(&LogError::Rot { group: 0, index: 7 }))));
        assert!(!is_damage(&ClientError::Refused(Refusal::new(Reason::Recovering, "", "it is starting"))));
    }
}
