//! Decides which permission an append needs. The gRPC service and the simulation both ask here.
//!
//! Invariant: whatever settlement reads as an operator's record, or draws money from, needs the role `clearing-operator`; a `deliverer`
//! appends the notes of delivery's progress, and nothing else.

use tercet_ledger::access::Act;
use tercet_ledger::records::{is_delivery_key, is_reserved_key, resembles_reserved_key};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::spelling::plain_form;
use tercet_proto::tls::Who;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_storage::mutants::Mutant;

use crate::replica::Replica;

/// Maximum number of entries whose accounts are looked up while the ledger is locked.
const ENTRIES_AT_ONCE: usize = 64;

/// What an append needs to be allowed: as much as its strongest entry.
#[must_use]
pub fn act_of(replica: &Replica, request: &v1::AppendRequest) -> Act {
    let is_control = |entry: &v1::Entry| {
        matches!(entry.kind(), Kind::Account | Kind::Cutoff | Kind::Session) || entry.kind().needs_level_two()
    };
    let is_record = |entry: &v1::Entry| {
        resembles_reserved_key(&entry.key)
            || entry.link.as_ref().is_some_and(|link| is_reserved_key(&link.key))
    };
    let is_reserved = || request.entries.iter().any(is_record) || posts_to_reserved_account(replica, request);
    let is_progress = |entry: &v1::Entry| {
        is_delivery_key(&entry.key)
            && entry.kind() == Kind::Note
            && entry.postings.is_empty()
            && entry.link.is_none()
    };
    if !request.entries.is_empty() && request.entries.iter().all(is_progress) {
        Act::Deliver
    } else if request.entries.iter().any(is_control) || !Mutant::RecordsTrusted.is_planted() && is_reserved()
    {
        Act::Clear
    } else {
        Act::Append
    }
}

/// Refuses a writer's request that needs another role. The leader asks this of forwarded requests, because the node that took the
/// request may not know yet that an account is reserved.
///
/// # Errors
/// PERMISSION_DENIED.
pub fn ensure_within_role(
    replica: &Replica,
    author: &str,
    request: &v1::AppendRequest,
) -> Result<(), Refusal> {
    let Some(table) = replica.access_table() else { return Ok(()) };
    let needed = act_of(replica, request);
    let allows = |who: &Who, act| table.allows_in(who, act, &request.journal);
    // An author without any role here has been granted one by a table that this node has not heard of yet.
    match author.parse::<Who>() {
        Ok(who) if needed != Act::Append && allows(&who, Act::Append) && !allows(&who, needed) => {
            let why = format!(
                "the access table does not let {who} use the reserved keys and accounts of this journal"
            );
            Err(Refusal::new(Reason::PermissionDenied, "", why))
        }
        _ => Ok(()),
    }
}

fn posts_to_reserved_account(replica: &Replica, request: &v1::AppendRequest) -> bool {
    let Some(group) = replica.group_or_zero(&request.journal) else { return false };
    // The set is shared, so the ledger is not locked while the postings are compared.
    let found = group
        .state()
        .ledger()
        .journal(&request.journal)
        .map(|journal| (journal.reserved_accounts(), journal.is_production()));
    let Some((reserved, is_production)) = found else { return false };
    let is_marked = |posting: &v1::Posting| {
        reserved.contains(&posting.account) || reserved.contains(&plain_form(&posting.account))
    };
    let is_reserved_by_default = |entries: &[v1::Entry]| {
        group.state().ledger().journal(&request.journal).is_some_and(|journal| {
            entries.iter().any(|entry| {
                entry.postings.iter().any(|posting| journal.reserves_by_default(entry.kind(), posting))
            })
        })
    };
    !reserved.is_empty() && request.entries.iter().flat_map(|entry| &entry.postings).any(is_marked)
        || is_production && request.entries.chunks(ENTRIES_AT_ONCE).any(is_reserved_by_default)
}

/// Whether the author of an append may also read its journal.
pub(super) fn may_read(replica: &Replica, author: &str, journal: &str) -> bool {
    replica
        .access_table()
        .is_none_or(|table| author.parse::<Who>().is_ok_and(|who| table.allows_in(&who, Act::Read, journal)))
}
