//! Follows the access table in group 0, and replaces it for operators.
//!
//! Invariant: a table that this version cannot read lets nobody do anything.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::tls::Who;
use tercet_proto::v1;
use tokio::time::sleep;

use crate::access::Table;
use crate::access::unmatched::{self, Inventory, KnownJournal, Unmatched};
use crate::keys::SledKeys;
use crate::ledger::{AccessText, Command, CommandView, Ledger, ProposalView};
use crate::node::Node;
use crate::raft::runtime::run_blocking;
use crate::safety;

/// How often the table is looked at: a role that was taken away ends within a second.
const LOOK: Duration = Duration::from_millis(200);
const FIRST_LOOK: Duration = Duration::from_millis(10);
/// After this time without a leader a node acts by what its own log says.
const LEADERLESS: Duration = Duration::from_secs(10);

/// Payload bytes that are read from the log at once.
const PORTION_BYTES: usize = 1 << 20;

/// Whether this node has applied enough of the log to say which table is the present one, or that there is none. `goal` is where the log was
/// known to be committed when a leader was first heard.
///
/// Regression: a node that had been replaced served its clients as if there were no table until it had copied the log. Through it, somebody
/// who might only look made a table of their own. And one that came back served callers by the table that it had known before.
fn has_caught_up(node: &Node, since: Instant, goal: &mut Option<u64>) -> bool {
    let Ok(zero) = node.group_zero() else { return false };
    let (applied, is_formed) = {
        let ledger = zero.state().ledger();
        (
            ledger.applied().map_or(0, |(_, index)| index),
            ledger.cluster_id().is_some() && !node.is_original(&ledger),
        )
    };
    let committed = node.log().state(0).committed.map_or(0, |point| point.index);
    let is_current = match zero.leader() {
        Some(_) => zero.is_recovered() && applied >= *goal.get_or_insert(committed),
        // This node's own log is all that there is: operators must be able to take over.
        None => since.elapsed() >= LEADERLESS,
    };
    is_formed && applied >= node.epochs.keeper.floor(0) && is_current
}

/// The newest table in this node's own log. For a node on which group 0 does not run, because it is pledged to a takeover or fenced, or has lost
/// records: operators must be able to go on there. None: it cannot tell whether there is a table, and so lets nobody in.
fn kept(node: &Node) -> Option<AccessText> {
    if node.identity.cluster_id().is_empty() {
        return None;
    }
    let ledger = Ledger::restore(0, Arc::new(SledKeys(node.params.index.clone()))).ok()?;
    let (mut newest, mut cluster_id) = (ledger.access().clone(), ledger.cluster_id());
    let committed = node.log().state(0).committed.map_or(0, |point| point.index);
    let mut next = ledger.applied().map_or(0, |(_, index)| index) + 1;
    while next <= committed {
        // Without an index this reads the whole history. A copy may be done long before.
        if node.group_zero().is_ok() {
            return None;
        }
        let records = match node.log().read(0, next..committed + 1, PORTION_BYTES) {
            Ok(records) => records,
            // The table before a damaged unit may be years old.
            Err(_) if node.log().is_archived(0, next) => return None,
            // Nothing is known of what follows a lost entry.
            Err(_) => break,
        };
        let Some(last) = records.last() else { break };
        next = last.index + 1;
        for record in &records {
            // Others than proposals hold no commands.
            let Ok(proposal) = ProposalView::parse(&record.payload) else { continue };
            for command in proposal.commands().flatten() {
                let table = |toml| AccessText { version: record.index, toml };
                match command {
                    CommandView::Other(Command::SetAccess { follows, toml }) if follows == newest.version => {
                        newest = table(toml);
                    }
                    CommandView::Other(Command::FormCluster { cluster_id: formed, .. }) => {
                        cluster_id = cluster_id.or(Some(formed));
                    }
                    CommandView::Other(Command::Rebirth(rebirth)) => {
                        cluster_id = Some(rebirth.cluster_id);
                        newest = rebirth.access.map(table).unwrap_or_default();
                    }
                    _ => {}
                }
            }
        }
    }
    // A restored log begins with the tables of another cluster.
    if cluster_id.is_some_and(|id| Some(id) != node.epochs.keeper.cluster_id()) {
        return None;
    }
    let is_whole = next > committed.max(node.epochs.keeper.floor(0));
    // The first table may be what is missing.
    (newest.version > 0 || is_whole).then_some(newest)
}

/// What this node's own log says, once it is clear that group 0 does not run here.
async fn kept_after(node: &Arc<Node>, since: Instant) -> Option<AccessText> {
    if since.elapsed() < LEADERLESS || node.group_zero().is_ok() {
        return None;
    }
    let node = node.clone();
    run_blocking(move || kept(&node)).await.ok().flatten()
}

/// The table that a text stands for. None: there is none yet.
pub(crate) fn in_force(text: &AccessText) -> Option<Arc<Table>> {
    let table = || {
        Table::read(&text.toml).unwrap_or_else(|error| {
            let version = text.version;
            tracing::error!(version, error, "the access table cannot be read: nobody may do anything");
            Table::default()
        })
    };
    (text.version > 0).then(|| Arc::new(table()))
}

/// Uses each new table as soon as this node has applied it.
pub(super) async fn follow(node: Arc<Node>) {
    let (mut known, since, mut goal) = (0, Instant::now(), None);
    loop {
        let is_known = *node.access_known.borrow();
        let kept = if is_known { None } else { kept_after(&node, since).await };
        // Asked first, so that what is read next is not older.
        let becomes_known = !is_known && (kept.is_some() || has_caught_up(&node, since, &mut goal));
        if let Some(text) = kept.or_else(|| node.stored_access().ok())
            && text.version != known
        {
            known = text.version;
            node.access.send_replace(in_force(&text));
            node.event(0, "access_changed", format!("the access table is version {known} now"));
        }
        // Last, because whoever waits for it is judged by the table.
        if becomes_known {
            node.access_known.send_replace(true);
        }
        // Callers wait for the first answer.
        sleep(if is_known || since.elapsed() >= LEADERLESS { LOOK } else { FIRST_LOOK }).await;
    }
}

/// The present table.
///
/// # Errors
/// RECOVERING while group 0 does not run here.
pub fn show(node: &Node) -> Result<v1::AccessTable, Refusal> {
    let AccessText { version, toml } = node.stored_access()?;
    Ok(v1::AccessTable { version, toml, ..Default::default() })
}

/// Checks that the nodes which a table leaves can replace it: a denied one counts as lost. With a serial number only a certificate is denied, and
/// the node can get another one.
pub(crate) fn ensure_replaceable(table: &Table, voters: &BTreeSet<u64>) -> Result<(), String> {
    let left = voters.iter().filter(|voter| !table.denies(&Who::Node(**voter), "")).count();
    if 2 * left > voters.len() {
        return Ok(());
    }
    Err(format!("it leaves {left} of {} voters: without a majority it could never be replaced", voters.len()))
}

/// Maximum number of journals that are listed under one lock of a ledger.
const JOURNALS_AT_ONCE: usize = 256;

/// Lists what this node has applied. It asks no other node, so a group without a leader cannot delay a denial.
fn inventory(node: &Node) -> Result<Inventory, Refusal> {
    let mut journals: Vec<KnownJournal> = Vec::new();
    for id in 0..node.groups.count() {
        let group = node.group(id)?;
        let mut after: Option<String> = None;
        loop {
            let listed = journals.len();
            let ledger = group.state().ledger();
            for journal in ledger.journals(after.as_deref()).take(JOURNALS_AT_ONCE) {
                let is_production = journal.is_production();
                journals.push(KnownJournal { name: journal.name().to_string(), is_production });
            }
            let Some(last) = journals[listed..].last() else { break };
            after = Some(last.name.clone());
        }
    }
    // Retired nodes count, because their certificates stay valid.
    let topology = node.topology.without_retired(|_| true);
    Ok(Inventory { journals, nodes: topology.nodes.iter().map(|one| one.id).collect() })
}

/// Returns a warning for each name of a new table that matches nothing, or refuses the first one that endangers a production journal.
async fn check_names(node: &Node, toml: String, table: Table) -> Result<Vec<String>, Refusal> {
    let refused = |why: String| Refusal::new(Reason::AccessRefused, "toml", why);
    let old = in_force(&node.stored_access()?).unwrap_or_default();
    let known = inventory(node);
    let unchecked = known
        .as_ref()
        .err()
        .map(|why| format!("the names of journals and nodes were not checked: {}", why.message));
    let found = run_blocking(move || unmatched::find(&toml, &table, &old, known.as_ref().ok()))
        .await
        .map_err(|_| refused("its names could not be checked: apply it again".into()))?;
    match found.iter().find_map(Unmatched::refusal) {
        Some(why) => Err(refused(why)),
        None => Ok(found.iter().map(Unmatched::warning).chain(unchecked).collect()),
    }
}

/// Replaces the table; runs on the leader of group 0.
///
/// # Errors
/// ACCESS_REFUSED with what is wrong, NO_LEADER, OUTCOME_UNKNOWN.
pub async fn set(node: &Node, request: v1::SetAccessRequest) -> Result<v1::AccessTable, Refusal> {
    let v1::SetAccessRequest { toml, follows } = request;
    let zero = node.group_zero()?;
    let refused = |why| Refusal::new(Reason::AccessRefused, "toml", why);
    let table = Table::parse(&toml).map_err(refused)?;
    ensure_replaceable(&table, &zero.members().voters).map_err(refused)?;
    let warnings = check_names(node, toml.clone(), table.clone()).await?;
    if !toml.ends_with(&crate::access::forcing_line(follows)) {
        safety::ensure_deniable(node, &table).await?;
    }
    zero.carry_out(&Command::SetAccess { follows, toml }).await?;
    // The new table may end the caller's connection before the answer arrives.
    for warning in &warnings {
        tracing::warn!("the new access table: {warning}");
    }
    let now = show(node)?;
    let at_every_site = safety::reaches_every_site(node, now.version).await;
    Ok(v1::AccessTable { warnings, at_every_site, ..now })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_leaves_a_majority() {
        let denied = |nodes: &[&str]| {
            let denied: Vec<String> = nodes.iter().map(|node| format!("[[denied]]\n{node}\n")).collect();
            let table = Table::read(&denied.concat()).expect("a table");
            ensure_replaceable(&table, &(1..=5).collect())
        };
        let [one, two, three] = [r#"who = "node/1""#, r#"who = "node/2""#, r#"who = "node/3""#];
        assert!(denied(&[one, two]).is_ok());
        assert!(denied(&[one, two, three]).is_err());
        assert!(denied(&[one, two, "who = \"node/3\"\nserial = \"0a\""]).is_ok(), "it can get another one");
    }

    #[test]
    fn a_table_that_cannot_be_read_grants_nothing() {
        let table = in_force(&AccessText { version: 7, toml: "of_a_later_version = 1".into() });
        assert_eq!(table.as_deref(), Some(&Table::default()));
        assert_eq!(in_force(&AccessText::default()), None);
    }
}
