//! Decides which permission an append needs. The gRPC service and the simulation both ask here.
//!
//! Invariant: whatever settlement reads as an operator's record, or draws money from, needs the role `clearing-operator`; whoever may not
//! post a hold may not void it; a `deliverer` appends the notes of delivery's progress, and nothing else.

use std::sync::Arc;

use tercet_ledger::access::Act;
use tercet_ledger::records::{is_delivery_key, is_reserved_key, resembles_reserved_key};
use tercet_proto::canonical::{EntryView, PostingView};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::text::spelling::plain_form;
use tercet_proto::tls::Who;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};

use super::route::REQUEST_TIMEOUT;
use crate::raft::group::{Group, NoReadPoint};
use crate::replica::Replica;

/// Maximum number of entries whose accounts are looked up while the ledger is locked.
const ENTRIES_AT_ONCE: usize = 64;

/// What an append needs to be allowed: as much as its strongest entry.
#[must_use]
pub fn act_of(replica: &Replica, request: &Submission) -> Act {
    let is_control = |entry: &v1::Entry| {
        matches!(entry.kind(), Kind::Cutoff | Kind::Session)
            || entry.kind().needs_level_two()
            || entry.kind() == Kind::Account && !may_concern_wallet(replica, &request.journal, entry)
    };
    let is_record = |entry: EntryView<'_>| {
        resembles_reserved_key(entry.key())
            || entry.extras().link.is_some_and(|link| is_reserved_key(link.key))
    };
    let is_reserved = || {
        let entries = Vec::from_iter(request.entries());
        entries.iter().copied().any(is_record)
            || posts_to_reserved_account(replica, &request.journal, &entries)
    };
    let is_progress = |entry: &v1::Entry| {
        is_delivery_key(&entry.key)
            && entry.kind() == Kind::Note
            && entry.postings.is_empty()
            && entry.link.is_none()
    };
    let unusual = request.unusual().map_or(&[][..], |request| &request.entries);
    if !unusual.is_empty() && unusual.iter().all(is_progress) {
        Act::Deliver
    } else if unusual.iter().any(is_control) || is_reserved() {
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
pub fn ensure_within_role(replica: &Replica, author: &str, request: &Submission) -> Result<(), Refusal> {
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

/// How much a node knew when it checked the role of an author who is no clearing operator.
pub(super) struct RoleCheck {
    author: Arc<str>,
    /// That of the last entry that it had applied in the journal's group.
    term: u64,
}

impl RoleCheck {
    /// None: the author may do anything that depends on the journal's accounts.
    pub(super) fn of(replica: &Replica, author: Option<&Arc<str>>, journal: &str) -> Option<Self> {
        let author = author.filter(|author| is_restricted(replica, author, journal))?.clone();
        let applied = replica.group_or_zero(journal).and_then(|group| group.state().ledger().applied());
        Some(Self { author, term: applied.map_or(0, |(term, _)| term) })
    }

    /// Whether a former leader may have declared or reserved an account of which the check did not know.
    pub(super) fn is_outdated(&self, group: &Group) -> bool {
        self.term != group.leadership().borrow().term
    }

    /// Checks again, once this leader has applied what its predecessors have acknowledged.
    pub(super) async fn repeat(
        &self,
        replica: &Replica,
        group: &Group,
        request: &Submission,
    ) -> Result<(), NoReadPoint> {
        group.linearizable_point(None, REQUEST_TIMEOUT).await?;
        ensure_within_role(replica, &self.author, request).map_err(NoReadPoint::Refused)
    }
}

/// Whether the access table keeps an author from being a clearing operator of a journal. Nodes are never kept from it.
pub(super) fn is_restricted(replica: &Replica, author: &str, journal: &str) -> bool {
    let Some(table) = replica.access_table() else { return false };
    author
        .parse::<Who>()
        .is_ok_and(|who| !matches!(who, Who::Node(_)) && !table.allows_in(&who, Act::Clear, journal))
}

/// Refuses a restricted author's VOID of a hold that it may not post. `witnesses` are the contents of the request's targets, by entry.
pub(super) fn ensure_may_void(
    replica: &Replica,
    request: &Submission,
    witnesses: &[(u32, Vec<u8>)],
) -> Result<(), Refusal> {
    let kinds = Vec::from_iter(request.entries().map(|entry| entry.kind()));
    for (at, content) in witnesses {
        if kinds.get(*at as usize) == Some(&Kind::Void)
            && let Ok(hold) = EntryView::of_content(content)
            && posts_to_reserved_account(replica, &request.journal, &[hold])
        {
            let why = "the hold has a posting on a reserved account, so only a clearing operator may void it";
            return Err(Refusal::new(Reason::PermissionDenied, format!("entries[{at}].link"), why));
        }
    }
    Ok(())
}

/// The ledger judges the rest of a writer's ACCOUNT entry.
fn may_concern_wallet(replica: &Replica, journal: &str, entry: &v1::Entry) -> bool {
    let Some(Body::Account(rule)) = &entry.body else { return false };
    let known = replica.group_or_zero(journal).and_then(|group| {
        group.state().ledger().journal(journal).map(|journal| journal.may_concern_wallet(rule))
    });
    // A node that lags may not have the journal yet. Its refusal would be final.
    known.unwrap_or(matches!(rule.role(), Role::Customer | Role::Unspecified))
}

fn posts_to_reserved_account(replica: &Replica, name: &str, entries: &[EntryView<'_>]) -> bool {
    let Some(group) = replica.group_or_zero(name) else { return false };
    // The set is shared, so the ledger is not locked while the postings are compared.
    let found = group
        .state()
        .ledger()
        .journal(name)
        .map(|journal| (journal.reserved_accounts(), journal.is_production()));
    let Some((reserved, is_production)) = found else { return false };
    let is_marked = |posting: PostingView<'_>| {
        reserved.contains(posting.account) || reserved.contains(&plain_form(posting.account))
    };
    let is_reserved_by_default = |entries: &[EntryView<'_>]| {
        let ledger = group.state().ledger();
        ledger
            .journal(name)
            .is_some_and(|journal| entries.iter().any(|entry| journal.reserves_by_default(entry)))
    };
    !reserved.is_empty() && entries.iter().flat_map(EntryView::postings).any(is_marked)
        || is_production && entries.chunks(ENTRIES_AT_ONCE).any(is_reserved_by_default)
}

/// Whether the author of an append may also read its journal.
pub(super) fn may_read(replica: &Replica, author: &str, journal: &str) -> bool {
    replica
        .access_table()
        .is_none_or(|table| author.parse::<Who>().is_ok_and(|who| table.allows_in(&who, Act::Read, journal)))
}
