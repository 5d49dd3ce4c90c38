//! Creates a journal: its mapping to a group, and the journal in that group.
//!
//! Invariant: each step can be repeated, so a creation that was cut short is finished by the next one. A journal and the
//! amendment that gives it its rules are one proposal.

mod existing;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tercet_ledger::epoch::Epoch;
use tercet_ledger::{conversion, records};
use tercet_proto::canonical::JournalSettings;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use super::not_done;
use crate::ledger::{Command, Journal, Outcome, PreparedCommand};
use crate::raft::group::{Group, NoReadPoint};
use crate::raft::proposer::Proposed;
use crate::replica::journal_not_found;
use crate::requests::reader::show_created;
use crate::requests::route::{Effect, Local, REQUEST_TIMEOUT, route};
use crate::requests::service::Service;
use crate::requests::{Caller, Forward, refuse};

/// How long the creation of a journal waits for the cluster to be formed.
const FORMING_PATIENCE: Duration = Duration::from_secs(3);
/// How long a node that gets a forwarded creation waits to learn the journal's group: a few heartbeats.
const MAPPING_PATIENCE: Duration = Duration::from_secs(1);

/// Creates a journal: first its mapping in group 0, then the journal in its group. Both steps can be repeated.
///
/// # Errors
/// The reason for refusing the request.
pub async fn create_journal<W: Forward>(
    service: &Service,
    way: &W,
    caller: Caller,
    request: v1::CreateJournalRequest,
) -> Result<v1::Journal, W::Refused> {
    let settings = JournalSettings::from_request(&request).map_err(refuse)?;
    let prepare = |command: Command| PreparedCommand::new(&command).map(Arc::new).map_err(refuse);
    let create =
        if request.plain_names { Command::CreateJournalWithPlainNames } else { Command::CreateJournal };
    let create = prepare(create(settings.clone()))?;
    let _permit = service.admission.admit(create.len_bytes()).map_err(refuse)?;
    let zero = service.group_zero().map_err(refuse)?;
    let asked = &for_any_leader(service, &request).map_err(refuse)?;
    let (effect, hops) = (Effect::Writes(0), caller.hops);
    let group = match known_place(service, &zero, hops, &settings.name).await {
        Some(group) => group,
        None => {
            let map = prepare(Command::MapJournal { name: settings.name.clone() })?;
            let local = || map_here(&zero, map.clone());
            // The leader of group 0 does both steps.
            let forward =
                |to| async move { way.create_journal(to, hops, asked).await.map(|made| made.group) };
            route(service, &zero, hops, effect, local, forward).await?
        }
    };
    let group = service.group(group).map_err(refuse)?;
    let local = || create_here(service, &group, &request, create.clone());
    route(service, &group, hops, effect, local, |to| way.create_journal(to, hops, asked)).await
}

/// The group for a new journal, if this node knows it. A forwarded request that reaches a node other than group 0's leader comes
/// from that leader, which has already mapped the journal. So this node waits until it learns of the mapping. It must not ask back:
/// the request would have no hop left.
async fn known_place(service: &Service, zero: &Group, hops: u32, journal: &str) -> Option<u32> {
    if service.groups.count() == 1 {
        return Some(0);
    }
    let mut applied = zero.state().applied();
    let learnt = async {
        loop {
            let known = zero.state().ledger().mapped_group(journal);
            if known.is_some() || hops == 0 || zero.is_leader() || applied.changed().await.is_err() {
                return known;
            }
        }
    };
    tokio::time::timeout(MAPPING_PATIENCE, learnt).await.unwrap_or_default()
}

/// Waits until the cluster is formed. Before that, the number of groups for the journals is unknown.
async fn is_formed(zero: &Group) -> bool {
    let mut applied = zero.state().applied();
    let formed = async {
        while zero.state().ledger().cluster_groups().is_none() {
            if applied.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    };
    tokio::time::timeout(FORMING_PATIENCE, formed).await.is_ok()
}

fn still_forming() -> Refusal {
    Refusal::new(Reason::Recovering, "", "the cluster is still being formed")
}

async fn map_here(zero: &Group, map: Arc<PreparedCommand>) -> Local<u32> {
    if !is_formed(zero).await {
        return Local::Refused(still_forming());
    }
    match zero.propose(map).await {
        Proposed::Done { outcome: Outcome::JournalMapped { group, .. }, .. } => Local::Done(group),
        other => not_done(other),
    }
}

/// The request as it is forwarded. Below level 6 the leader may be of 0.5.0, which takes what is unspecified for a journal without rules.
fn for_any_leader(
    service: &Service,
    request: &v1::CreateJournalRequest,
) -> Result<v1::CreateJournalRequest, Refusal> {
    let Err(too_low) = service.ensure_level(conversion::LEVEL, "days") else { return Ok(request.clone()) };
    if too_low.reason != Reason::LevelRefused || request.salvaged {
        // A cluster that is being formed has no older node.
        return Ok(request.clone());
    }
    let group = service.group_or_zero(&request.name);
    let known =
        group.and_then(|it| it.state().ledger().journal(&request.name).map(|it| it.settings().clone()));
    if let Some(known) = known {
        return Ok(existing::completed(request, &known));
    }
    ensure_declared(request)?;
    if request.days() == v1::DaysRule::Labels {
        return Err(too_low);
    }
    let default_class = JournalSettings::from_request(request)?.class.into();
    let accounts = v1::AccountsRule::DeclaredForProduction.into();
    Ok(v1::CreateJournalRequest { accounts, default_class, ..request.clone() })
}

fn ensure_declared(request: &v1::CreateJournalRequest) -> Result<(), Refusal> {
    if request.accounts() != v1::AccountsRule::Free {
        return Ok(());
    }
    let why = "a new journal has declared accounts, or a mistyped payee would get the money";
    Err(Refusal::new(Reason::RequestMalformed, "accounts", why))
}

/// Seq 1 of a new journal. None: it is a lost journal of an earlier release, and began without one.
fn first_amendment(
    service: &Service,
    request: &v1::CreateJournalRequest,
) -> Result<Option<PreparedCommand>, Refusal> {
    let amend =
        |key, amendment| service.amendment(&request.name, key, request.business_date.clone(), amendment);
    let production =
        || amend(records::PRODUCTION.to_owned(), v1::Amendment { production: true, ..Default::default() });
    if request.salvaged {
        let zero = service.group_zero()?;
        if zero.epoch() <= Epoch::FIRST.number && zero.state().ledger().reborn_at().is_none() {
            let why = "no takeover or restore has lost a journal of this cluster";
            return Err(Refusal::new(Reason::RequestMalformed, "salvaged", why));
        }
        return (request.accounts() == v1::AccountsRule::DeclaredForProduction).then(production).transpose();
    }
    ensure_declared(request)?;
    match service.ensure_level(conversion::LEVEL, "days") {
        Ok(()) => amend(conversion::amendment_key(1), conversion::amendment(&[])),
        // Level 5 has production journals, which the raise converts.
        Err(too_low) if too_low.reason == Reason::LevelRefused && request.days() != v1::DaysRule::Labels => {
            production()
        }
        Err(refusal) => Err(refusal),
    }
    .map(Some)
}

/// Whether a journal exists. If it does not, the cluster is formed, so its level is known.
async fn is_created(service: &Service, group: &Group, name: &str) -> Result<bool, NoReadPoint> {
    let exists = || group.state().ledger().journal(name).is_some();
    if exists() {
        return Ok(true);
    }
    if !is_formed(&*service.group_zero().map_err(NoReadPoint::Refused)?).await {
        return Err(NoReadPoint::Refused(still_forming()));
    }
    // A new leader may not have applied the journal's creation yet.
    if group.state().ledger().applied().is_none_or(|(term, _)| term < group.term()) {
        group.linearizable_point(None, REQUEST_TIMEOUT).await?;
    }
    Ok(exists())
}

async fn create_here(
    service: &Service,
    group: &Group,
    request: &v1::CreateJournalRequest,
    create: Arc<PreparedCommand>,
) -> Local<v1::Journal> {
    let exists = match is_created(service, group, &request.name).await {
        Ok(exists) => exists,
        Err(NoReadPoint::NotLeader(_)) => return Local::NotLeader,
        Err(NoReadPoint::Refused(refusal)) => return Local::Refused(refusal),
    };
    let commands = match commands_for(service, group, request, (!exists).then_some(create)) {
        Ok(commands) => commands,
        Err(refusal) => return Local::Refused(refusal),
    };
    let count = commands.len();
    let proposed = join_all(group.propose_together(group.term(), commands)).await;
    if proposed.len() < count {
        return Local::NotLeader;
    }
    for proposed in proposed {
        match proposed {
            // Another request has come first.
            Proposed::Done { outcome: Outcome::Refused(refusal), .. }
                if matches!(
                    refusal.reason,
                    Reason::JournalExists | Reason::ConditionFailed | Reason::KeyConflict
                ) => {}
            Proposed::Done {
                outcome:
                    Outcome::JournalCreated { .. } | Outcome::JournalExisted { .. } | Outcome::Appended { .. },
                ..
            } => {}
            other => return not_done(other),
        }
    }
    if count > 0 && is_cut_short(group, request) {
        let why = "the journal has not got its rules yet: send the request again";
        return Local::Refused(Refusal::new(Reason::Recovering, "", why));
    }
    show_matching(group, request).await.map_or_else(Local::Refused, Local::Done)
}

/// Whether the journal is the one that the request would create, and lacks even its first amendment.
fn is_cut_short(group: &Group, request: &v1::CreateJournalRequest) -> bool {
    let is_bare = |journal: &Journal| {
        journal.head().seq == 0
            && journal.settings().rules.declared_accounts
            && JournalSettings::from_request(request).is_ok_and(|asked| asked == *journal.settings())
    };
    !request.salvaged && group.state().ledger().journal(&request.name).is_some_and(is_bare)
}

/// What is left to propose. `create` is None if the journal exists. Its amendment may have been refused then, for want of a budget.
fn commands_for(
    service: &Service,
    group: &Group,
    request: &v1::CreateJournalRequest,
    create: Option<Arc<PreparedCommand>>,
) -> Result<Vec<Arc<PreparedCommand>>, Refusal> {
    let commands = if let Some(create) = create {
        let amendment = first_amendment(service, request)?.map(|it| it.only_with_creation()).transpose()?;
        Vec::from_iter([create].into_iter().chain(amendment.map(Arc::new)))
    } else {
        let amendment =
            is_cut_short(group, request).then(|| first_amendment(service, request).ok()).flatten().flatten();
        Vec::from_iter(amendment.map(Arc::new))
    };
    commands.first().map_or(Ok(()), |first| group.ensure_appendable(first))?;
    Ok(commands)
}

/// The journal, once its creation is placed, if it is the one that the request describes.
async fn show_matching(group: &Group, request: &v1::CreateJournalRequest) -> Result<v1::Journal, Refusal> {
    let (class, created_index, matches) = {
        let ledger = group.state().ledger();
        let journal = ledger.journal(&request.name).ok_or_else(|| journal_not_found(&request.name))?;
        let now = journal.to_proto(journal.head(), u64::MAX);
        let matches = existing::ensure_matches(request, journal.settings(), &now);
        (journal.classes().at(journal.created_index()), journal.created_index(), matches)
    };
    group.wait_placed(class, created_index, REQUEST_TIMEOUT).await?;
    matches.and_then(|()| show_created(group, &request.name))
}
