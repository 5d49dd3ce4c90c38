//! Tells from a backup whether its cluster had encrypted nodes. The log of group 0 records them, from level 5 on.
//!
//! Invariant: no entry is written anywhere in plain text for this.

use std::collections::BTreeSet;
use std::path::Path;

use tercet_backup::{Point, Repository};
use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_ledger::ledger::{Command, CommandView, ProposalView};

use crate::common::borrower::Borrower;
use crate::common::exit::{Exit, Failure};
use crate::storage::replay::read_ahead;

/// `None` for damage. The restore itself judges that.
fn unless_damaged<T>(read: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match read {
        Err(failure) if failure.exit == Exit::Verification => Ok(None),
        read => read.map(Some),
    }
}

/// The encrypted nodes by the newest intact checkpoint, and the first record after it.
fn at_checkpoint(
    (repository, point): (&Repository, &Point),
    scratch: Option<&Path>,
) -> Result<(BTreeSet<u64>, u64), Failure> {
    for name in repository.checkpoints_before(point, 0)?.into_iter().rev() {
        let borrower = Borrower::new(repository, scratch)?;
        if let Some((_, ledger)) = unless_damaged(borrower.open(name))? {
            let ids =
                ledger.cluster().into_iter().flat_map(|cluster| &cluster.topology.nodes).map(|node| node.id);
            return Ok((ids.filter(|id| ledger.expects_encryption(*id)).collect(), name.index + 1));
        }
    }
    Ok((BTreeSet::new(), 0))
}

/// Refuses a plain directory for a cluster that had an encrypted node at the end of the point.
///
/// # Errors
/// Exit code 78: it had one.
pub(super) fn ensure_was_plain(
    (repository, point): (&Repository, &Point),
    scratch: Option<&Path>,
) -> Result<(), Failure> {
    let (mut encrypted, first) = at_checkpoint((repository, point), scratch)?;
    let ranges = point.groups.first().map(|end| (0, first..=end.last.index));
    for read in read_ahead(repository, point, ranges.into_iter().collect())? {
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
    if encrypted.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Directory,
        "the backup's cluster had encrypted nodes, and this directory would hold its entries in plain text: give a key with \
         --node-key-file or --node-key-command, or confirm with --unencrypted; nothing was written",
    ))
}
