//! Appends entries and creates journals: validation, admission, proposal, receipts.
//!
//! Invariants: a request is validated and encoded once, before it is admitted; a request is applied completely or not at all.

pub(super) mod bundle;
mod clearing;
mod create;
mod dates;
mod dispatch;
mod doubts;
mod fate;
mod held_returns;
mod receipts;
mod review;
mod seal;
mod system;

use super::locate::group_of_journal;
use crate::replica::Replica;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use futures::poll;
use tercet_ledger::conversion;
use tercet_ledger::records::AS_WRITER;
use tercet_proto::canonical::{EntryView, hidden_accounts};
use tercet_proto::limits::{MAX_REQUEST_BYTES, MAX_TARGETS_BYTES, RESERVED_JOURNAL_PREFIX};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tokio::sync::Semaphore;

pub use self::bundle::append_bundle;
pub use self::create::create_journal;
use self::dispatch::{field_of_level_six, takes_checked_path};
use self::receipts::receipts;
pub use self::system::append_to_system;
use super::permission::{self, RoleCheck};
use super::reader::look_up_in_turn;
use super::route::{Effect, Local, REQUEST_TIMEOUT, route};
use super::size::ensure_receipts_fit;
use super::{Caller, Forward, placed, refuse};
use crate::admission::Permit;
use crate::ledger::{Journal, LedgerError, Outcome, PreparedCommand};
use crate::placement::Class;
use crate::raft::group::{Group, NoReadPoint};
use crate::raft::network::upload::WHOLE_BYTES_MAX;
use crate::raft::proposer::Proposed;
use crate::raft::runtime::run_blocking_in_turn;
use crate::replica::convert;
use crate::requests::service::Service;

/// An entry with the most postings and references, without its payload.
const LARGEST_TARGET_BYTES: usize = 11 << 10;
/// How often a request is proposed for which witnesses were missing. What was missing is applied by the second time.
const WITNESS_TRIES: usize = 4;

/// Appends a request's entries.
///
/// # Errors
/// The reason for refusing the request.
pub async fn append<W: Forward>(
    service: &Service,
    way: &W,
    caller: Caller,
    request: Submission,
) -> Result<v1::AppendResponse, W::Refused> {
    // Only nodes write into the system's journals, and whatever has been forwarded comes from a node.
    if caller.hops > 0 && request.journal.starts_with(RESERVED_JOURNAL_PREFIX) {
        return Box::pin(append_to_system(service, way, &caller, &request)).await;
    }
    Admitted::new(service, &caller, request).map_err(refuse)?.append(service, way, &caller).await
}

/// A client's request that is valid, and counts as in flight.
pub(super) struct Admitted {
    pub(super) request: Submission,
    /// Whether a bundle without an answer may have booked it.
    pub(super) is_attempted: bool,
    /// Whether the leader checks it beforehand, so that it cannot be part of a bundle.
    is_checked: bool,
    /// Whether it has a VOID or an ACCOUNT entry, and its author is no clearing operator.
    is_restricted: bool,
    role_check: Option<RoleCheck>,
    prepared: Arc<PreparedCommand>,
    bytes: usize,
    _permit: Permit,
    geo_share: Option<Permit>,
}

impl Admitted {
    pub(super) fn new(service: &Service, caller: &Caller, request: Submission) -> Result<Self, Refusal> {
        let role_check = RoleCheck::of(service, caller.author.as_ref(), &request.journal);
        if caller.hops > 0 {
            permission::ensure_within_role(service, caller.author(), &request)?;
        }
        let unusual = request.unusual();
        let covers = unusual.map(clearing::covers).unwrap_or_default();
        let mut prepared = PreparedCommand::append_covering(&request, caller.author(), &covers)
            .or_else(|refusal| prepare_for_known_accounts(service, &request, caller.author(), refusal))?;
        if let Some(field) = unusual.and_then(field_of_level_six) {
            service.ensure_level(conversion::LEVEL, field)?;
        }
        let is_restricted = (request.has(Kind::Void) || request.has(Kind::Account)) && role_check.is_some();
        let is_mark = |entry: EntryView<'_>| entry.kind() == Kind::Note && entry.key().starts_with(AS_WRITER);
        if request.has(Kind::Account) && (is_restricted || request.entries().any(is_mark)) {
            service.ensure_level(conversion::LEVEL, "account")?;
            prepared = prepared.by_writer()?;
        }
        let is_checked = unusual.is_some_and(takes_checked_path) || dates::has_early_entry(service, &request);
        let prepared = Arc::new(prepared);
        let zones = service.topology.zones.iter().map(|zone| zone.name.as_str());
        ensure_receipts_fit(&request, zones)?;
        doubts::ensure_waivers_have_reasons(&request)?;
        let bytes = bytes_in_work(&request, &prepared);
        let _permit = service.admission.admit(bytes)?;
        Ok(Self {
            request,
            is_attempted: false,
            is_checked,
            is_restricted,
            role_check,
            prepared,
            bytes,
            _permit,
            geo_share: None,
        })
    }

    /// The check of its author's role, if this leader has to repeat that.
    fn outdated_check(&self, group: &Group) -> Option<&RoleCheck> {
        self.role_check.as_ref().filter(|check| check.is_outdated(group))
    }

    pub(super) fn len_bytes(&self) -> usize {
        self.prepared.len_bytes()
    }

    /// Counts a request of class `geo` against that class's share of the admission, once.
    fn take_geo_share(&mut self, service: &Service, group: &Group) -> Result<(), Refusal> {
        if self.geo_share.is_none() && group.class_of(&self.prepared) == Class::Geo {
            self.geo_share = Some(service.admission.admit_geo(self.bytes)?);
        }
        Ok(())
    }

    /// The same before a request waits for its turn, if this node knows the journal's group.
    pub(super) fn take_geo_share_early(&mut self, service: &Service) -> Result<(), Refusal> {
        let Some(group) = service.group_or_zero(&self.request.journal) else { return Ok(()) };
        self.take_geo_share(service, &group)
    }

    /// Appends it here or through the leader.
    pub(super) async fn append<W: Forward>(
        &mut self,
        service: &Service,
        way: &W,
        caller: &Caller,
    ) -> Result<v1::AppendResponse, W::Refused> {
        let group = group_of_journal(service, way, caller.hops, &self.request.journal).await?;
        self.take_geo_share(service, &group).map_err(refuse)?;
        let (request, prepared) = (&self.request, &self.prepared);
        let local = || append_here(service, &group, self, prepared.clone());
        let effect = Effect::Writes(prepared.len_bytes());
        let forward = |to| way.append(to, caller, request, effect);
        if !self.is_checked {
            return route(service, &group, caller.hops, effect, local, forward).await;
        }
        let checked = || append_checked(service, &group, caller.author(), self);
        // Boxed, so that the futures of other requests do not carry its size.
        Box::pin(route(service, &group, caller.hops, effect, checked, forward)).await
    }
}

/// Appends a request that the leader checks beforehand, and whose answer it reviews.
async fn append_checked(
    service: &Service,
    group: &Arc<Group>,
    author: &str,
    admitted: &Admitted,
) -> Local<v1::AppendResponse> {
    let request = &*admitted.request.message();
    let review = review::Review { service, group, author, request };
    let checked = async {
        review.check_mixed_steps().map_err(NoReadPoint::Refused)?;
        dates::check(service, group, &admitted.request).map_err(NoReadPoint::Refused)?;
        clearing::check_class_raise(group, request).map_err(NoReadPoint::Refused)?;
        seal::check(service, group, request).await?;
        doubts::check(service, group, request).await?;
        if request.entries.iter().any(|it| matches!(&it.body, Some(Body::Amendment(it)) if it.all_rules)) {
            convert::adopt_entries(service, group, &request.journal).await.map_err(NoReadPoint::Refused)?;
        }
        clearing::with_payment_rules(request, &admitted.prepared).map_err(NoReadPoint::Refused)
    };
    match checked.await {
        Ok(prepared) => {
            let answer = append_here(service, group, admitted, prepared).await;
            if clearing::permits_own_timeouts(request) {
                service.wake_hold_timers();
            }
            review.complete(answer)
        }
        Err(NoReadPoint::NotLeader(_)) => Local::NotLeader,
        Err(NoReadPoint::Refused(refusal)) => Local::Refused(refusal),
    }
}

/// A migrated journal may have accounts with hidden characters. Their entries can be repeated and their money moved, but no further such
/// account is opened. `refusal` is what the rules for new accounts say.
#[cold]
fn prepare_for_known_accounts(
    service: &Service,
    request: &Submission,
    author: &str,
    refusal: Refusal,
) -> Result<PreparedCommand, Refusal> {
    let message = request.message();
    let hidden: BTreeSet<&str> = message.entries.iter().flat_map(hidden_accounts).collect();
    let has_all = |group: &Arc<Group>| {
        let ledger = group.state().ledger();
        let has = |journal: &Journal, account| !journal.balances(Some(account), None, 1, u64::MAX).is_empty();
        ledger
            .journal(&request.journal)
            .is_some_and(|journal| hidden.iter().all(|account| has(journal, account)))
    };
    if refusal.reason == Reason::AccountInvalid
        && !hidden.is_empty()
        && service.groups.running().iter().any(has_all)
    {
        return PreparedCommand::append_to_known_accounts(request, author);
    }
    Err(refusal)
}

/// How much memory a request may need: the entries that it is about are read and proposed with it.
fn bytes_in_work(request: &Submission, prepared: &PreparedCommand) -> usize {
    let targets = request.link_count().saturating_mul(LARGEST_TARGET_BYTES).min(MAX_TARGETS_BYTES);
    let bytes = prepared.len_bytes();
    // The largest request must always find room in a node that does nothing else.
    bytes.max((bytes + targets).min(MAX_REQUEST_BYTES))
}

async fn append_here(
    service: &Service,
    group: &Arc<Group>,
    admitted @ Admitted { request, is_restricted, .. }: &Admitted,
    prepared: Arc<PreparedCommand>,
) -> Local<v1::AppendResponse> {
    if let Some(check) = admitted.outdated_check(group) {
        match Box::pin(check.repeat(service, group, request)).await {
            Ok(()) => {}
            Err(NoReadPoint::NotLeader(_)) => return Local::NotLeader,
            Err(NoReadPoint::Refused(refusal)) => return Local::Refused(refusal),
        }
    }
    let refusal = match ensure_allowed(group, &prepared).await {
        Ok(()) => match propose_here(service, group, request, prepared, *is_restricted).await {
            Local::Refused(refusal) => refusal,
            answered => return answered,
        },
        Err(refusal) => refusal,
    };
    // Boxed, so that the futures of other requests do not carry its size.
    Local::Refused(Box::pin(explain_refusal(group, request, refusal)).await)
}

/// The leader's checks before it proposes a client's append, alone or in a bundle.
async fn ensure_allowed(group: &Arc<Group>, prepared: &Arc<PreparedCommand>) -> Result<(), Refusal> {
    group.ensure_appendable(prepared)?;
    ensure_affordable(group, prepared).await
}

/// A leader's refusal as the caller gets it.
async fn explain_refusal(group: &Arc<Group>, request: &Submission, refusal: Refusal) -> Refusal {
    if matches!(refusal.reason, Reason::KeyConflict | Reason::ConditionFailed) {
        let refusal = clearing::name_first_entry(group, &request.journal, refusal).await;
        return once_placed(group, &request.journal, refusal).await;
    }
    if fate::is_too_late(refusal.reason) {
        return once_placed(group, &request.journal, fate::add_to_refusal(group, request, refusal).await)
            .await;
    }
    // Both may last for hours. Other refusals are over soon, or come when this node's state or disk cannot be relied on.
    if !matches!(refusal.reason, Reason::PlacementUnreachable | Reason::DiskFull) {
        return refusal;
    }
    if let Some(what) = refusal.metadata.get("budget") {
        group.refused_for_budget(what);
    }
    unless_known(group, request, group.with_way_on(refusal)).await
}

/// A refusal that rests on another payment, or else why that payment cannot be relied on yet.
async fn once_placed(group: &Arc<Group>, journal: &str, refusal: Refusal) -> Refusal {
    let named = placed::named_by(|name| refusal.metadata.get(name)).collect();
    placed::wait_for_payments(group, journal, named).await.err().unwrap_or(refusal)
}

/// Completes the receipts of refused entries, and waits for the payments that they rest on.
async fn explain_receipts(
    group: &Arc<Group>,
    request: &Submission,
    receipts: &mut [v1::Receipt],
) -> Result<(), Refusal> {
    fate::add_to_receipts(group, request, receipts).await;
    let refusals = receipts.iter().filter_map(|receipt| receipt.refused.as_ref());
    let named = refusals.flat_map(|refused| placed::named_by(|name| refused.metadata.get(name))).collect();
    // The request's other entries are booked by now.
    let unknown = |refusal: Refusal| Refusal::new(Reason::OutcomeUnknown, "", refusal.message);
    placed::wait_for_payments(group, &request.journal, named).await.map_err(unknown)
}

/// Refused requests take turns of their own: there may be thousands of them, and they must not delay those that can be carried out.
static REFUSED_LOOK_UPS: Semaphore = Semaphore::const_new(1);

/// Whether a request fits into the budget for doing without the remote site. Entries that the journal has already cost nothing, and their
/// client needs its receipts. So their keys are looked up if the whole request does not fit.
async fn ensure_affordable(group: &Arc<Group>, prepared: &Arc<PreparedCommand>) -> Result<(), Refusal> {
    let class = group.class_of(prepared);
    if group.ensure_affordable(class, || prepared.cost(|_| true)).is_ok() {
        return Ok(());
    }
    let (state_group, command) = (group.clone(), prepared.clone());
    let cost_of_rest = move || {
        let journal = command.journal().unwrap_or_default();
        // If the index cannot be read, the entry counts.
        command.cost(|key| !matches!(state_group.state().ledger().locate_key(journal, key), Ok(Some(_))))
    };
    let cost = Box::pin(run_blocking_in_turn(&REFUSED_LOOK_UPS, cost_of_rest)).await;
    let cost = cost.map_err(|error| Refusal::new(Reason::Internal, "", error.to_string()))?;
    group.ensure_affordable(class, || cost)
}

/// `refusal`, or OUTCOME_UNKNOWN if the journal has an entry of the request. A client without an answer sends its request again. If that is
/// refused, the client may pay by another way, although the first request is in the log and takes effect later. A key that is not found
/// proves nothing: the first request may still be under way.
async fn unless_known(group: &Arc<Group>, request: &Submission, refusal: Refusal) -> Refusal {
    let keys: Vec<String> = request.keys().map(str::to_owned).collect();
    let (group, journal) = (group.clone(), request.journal.clone());
    let look_up = move || -> Result<Option<(String, u64)>, LedgerError> {
        for key in keys {
            // Locked for one key at a time: applying entries waits meanwhile.
            let found = group.state().ledger().locate_key(&journal, &key)?;
            if let Some(seq) = found {
                return Ok(Some((key, seq)));
            }
        }
        Ok(None)
    };
    let why = match run_blocking_in_turn(&REFUSED_LOOK_UPS, look_up).await {
        Ok(Ok(None)) => return refusal,
        Ok(Ok(Some((key, seq)))) => {
            format!("{} is in the log as seq {seq}, but cannot be confirmed now", quote(&key))
        }
        Ok(Err(error)) => format!("whether it is in the log cannot be read: {error}"),
        Err(error) => format!("whether it is in the log cannot be read: {error}"),
    };
    Refusal::new(Reason::OutcomeUnknown, "", format!("{why} ({refusal}): send it again with the same keys"))
}

async fn propose_here(
    replica: &Replica,
    group: &Arc<Group>,
    request: &Submission,
    prepared: Arc<PreparedCommand>,
    is_restricted: bool,
) -> Local<v1::AppendResponse> {
    // Boxed, so that the futures of other requests do not carry their sizes.
    let proposed = if request.link_count() > 0 {
        Box::pin(propose_linked(replica, group, request, &prepared, is_restricted)).await
    } else if prepared.len_bytes() > WHOLE_BYTES_MAX {
        Box::pin(propose_large(group, prepared)).await
    } else {
        group.propose(prepared).await
    };
    into_answer(group, request, proposed).await
}

async fn into_answer(
    group: &Arc<Group>,
    request: &Submission,
    proposed: Proposed,
) -> Local<v1::AppendResponse> {
    match proposed {
        Proposed::Done { outcome: Outcome::Appended { entries, class, .. }, attestation } => {
            match receipts(group, request, (&entries, class), &attestation).await {
                Ok(mut receipts) => {
                    if request.records_refusals() && receipts.iter().any(|receipt| receipt.seq == 0) {
                        Box::pin(clearing::name_first_entries(group, &request.journal, &mut receipts)).await;
                    }
                    if receipts.iter().any(|receipt| receipt.refused.is_some())
                        && let Err(refusal) = Box::pin(explain_receipts(group, request, &mut receipts)).await
                    {
                        return Local::Refused(refusal);
                    }
                    Local::Done(v1::AppendResponse {
                        receipts,
                        net_limits: request.unusual().is_some_and(|request| request.net_limits),
                        warnings: Vec::new(),
                    })
                }
                Err(refusal) => Local::Refused(refusal),
            }
        }
        other => not_done(other),
    }
}

/// Proposes entries that are about others, with the contents of those others. Applying never reads the log, so it needs them as witnesses.
/// This node may not have applied such an entry yet, if another leader has acknowledged it. Then only applying finds that out: the request
/// has no effect, and is proposed again.
async fn propose_linked(
    replica: &Replica,
    group: &Arc<Group>,
    request: &Submission,
    prepared: &PreparedCommand,
    is_restricted: bool,
) -> Proposed {
    let posted = replica.posts_to_check(group, std::iter::once(request));
    replica.void_if_due(group, &request.journal, posted).await;
    for _ in 0..WITNESS_TRIES {
        let complete = async {
            let witnesses = witnesses(group, &request.journal, links_of(request).collect()).await?;
            if is_restricted {
                permission::ensure_may_void(replica, request, &witnesses)?;
            }
            held_returns::complete(replica, group, request, Arc::new(prepared.with_witnesses(&witnesses)?))
                .await
        };
        let with = match complete.await {
            Ok(with) => with,
            Err(refusal) => return Proposed::Refused(refusal),
        };
        match propose_large(group, with).await {
            Proposed::Done { outcome: Outcome::Unwitnessed, .. } => {}
            proposed => return proposed,
        }
    }
    let why = "this leader cannot find the entries that the links name";
    Proposed::Refused(Refusal::new(Reason::Recovering, "", why))
}

/// For each entry, the key that its link names.
fn links_of(request: &Submission) -> impl Iterator<Item = Option<String>> {
    request.links().map(|key| key.map(str::to_owned))
}

/// The contents of the entries that the links name, as far as this node has applied them.
async fn witnesses(
    group: &Arc<Group>,
    journal: &str,
    links: Vec<Option<String>>,
) -> Result<Vec<(u32, Vec<u8>)>, Refusal> {
    look_up_in_turn(group, journal, move |reader| reader.witnesses(&links)).await
}

async fn propose_large(group: &Group, prepared: Arc<PreparedCommand>) -> Proposed {
    while_reachable(group, &prepared, group.propose(prepared.clone())).await
}

/// A large proposal may take long on a slow line. The caller waits as long as the nodes that its class needs are in contact.
async fn while_reachable(
    group: &Group,
    prepared: &PreparedCommand,
    proposed: impl Future<Output = Proposed>,
) -> Proposed {
    let mut proposed = pin!(proposed);
    if let Poll::Ready(done) = poll!(&mut proposed) {
        return done;
    }
    loop {
        if let Ok(done) = tokio::time::timeout(REQUEST_TIMEOUT, &mut proposed).await {
            return done;
        }
        if let Err(refusal) = group.ensure_appendable(prepared) {
            return Proposed::Unknown(refusal.to_string());
        }
    }
}

/// Converts every outcome of a proposal other than success.
fn not_done<T>(proposed: Proposed) -> Local<T> {
    match proposed {
        Proposed::Done { outcome: Outcome::Refused(refusal), .. } => Local::Refused(refusal),
        // In a bundle, which is proposed only once.
        Proposed::Done { outcome: Outcome::Unwitnessed, .. } => {
            Local::Refused(Refusal::new(Reason::Recovering, "", "the journal's rules have just changed"))
        }
        Proposed::Done { outcome, .. } => Local::Refused(Refusal::new(
            Reason::Internal,
            "",
            format!("an outcome of another kind: {outcome:?}"),
        )),
        Proposed::NotLeader(_) => Local::NotLeader,
        Proposed::Refused(refusal) => Local::Refused(refusal),
        Proposed::Unknown(why) => Local::Demoted(why),
    }
}
