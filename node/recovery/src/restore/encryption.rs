//! Tells from a backup whether its cluster had encrypted nodes. The log of group 0 records them, from level 5 on.
//!
//! Invariant: no entry is written anywhere in plain text for this.

use std::collections::BTreeSet;

use tercet_backup::{Point, Repository};
use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_ledger::ledger::{Command, CommandView, ProposalView};

use super::borrower::Borrower;
use super::error::RestoreError;
use super::host::Host;
use super::replay::read_ahead;

/// `None` for damage. The restore itself judges that.
fn unless_damaged<T>(read: Result<T, RestoreError>) -> Result<Option<T>, RestoreError> {
    match read {
        Err(error) if error.is_damage() => Ok(None),
        read => read.map(Some),
    }
}

/// The encrypted nodes by the newest intact checkpoint, and the first record after it.
fn at_checkpoint(
    host: &dyn Host,
    repository: &Repository,
    point: &Point,
) -> Result<(BTreeSet<u64>, u64), RestoreError> {
    for name in repository.checkpoints_before(point, 0)?.into_iter().rev() {
        let borrower = Borrower::new(host, repository)?;
        if let Some((_, ledger)) = unless_damaged(borrower.open(name))? {
            let ids =
                ledger.cluster().into_iter().flat_map(|cluster| &cluster.topology.nodes).map(|node| node.id);
            return Ok((ids.filter(|id| ledger.expects_encryption(*id)).collect(), name.index + 1));
        }
    }
    Ok((BTreeSet::new(), 0))
}

/// Whether the cluster had an encrypted node at the end of the point.
pub fn was_encrypted(host: &dyn Host, repository: &Repository, point: &Point) -> Result<bool, RestoreError> {
    let (mut encrypted, first) = at_checkpoint(host, repository, point)?;
    let ranges = point.groups.first().map(|end| (0, first..=end.last.index));
    for read in read_ahead(host, repository, point, ranges.into_iter().collect())? {
        let Some((_, record)) = unless_damaged(read)? else { break };
        let Some(proposal) = ProposalView::parse(&record.payload).ok().filter(|_| record.tag == TAG_PROPOSAL)
        else {
            continue;
        };
        for command in proposal.commands() {
            match command {
                Ok(CommandView::Other(Command::SetEncryption { node_id, expected })) => {
                    _ = if expected { encrypted.insert(node_id) } else { encrypted.remove(&node_id) };
                }
                Ok(CommandView::Other(Command::Rebirth(_))) => encrypted.clear(),
                _ => {}
            }
        }
    }
    Ok(!encrypted.is_empty())
}
