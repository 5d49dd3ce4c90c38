//! Creates a journal: its mapping to a group, and the journal in that group.
//!
//! Invariant: each step can be repeated, so a creation that was cut short is finished by the next one. A production journal
//! and its amendment are one proposal.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tercet_ledger::records;
use tercet_proto::canonical::JournalSettings;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::tls::Who;
use tercet_proto::v1;

use super::not_done;
use crate::ledger::{Command, Outcome, PreparedCommand};
use crate::raft::group::Group;
use crate::raft::proposer::Proposed;
use crate::replica::Replica;
use crate::requests::reader::show_created;
use crate::requests::route::{Effect, Local, route};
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
    replica: &Replica,
    way: &W,
    caller: Caller,
    request: v1::CreateJournalRequest,
) -> Result<v1::Journal, W::Refused> {
    let settings = JournalSettings::from_request(&request).map_err(refuse)?;
    let prepare = |command: Command| PreparedCommand::new(&command).map(Arc::new).map_err(refuse);
    let create =
        if request.plain_names { Command::CreateJournalWithPlainNames } else { Command::CreateJournal };
    let create = prepare(create(settings.clone()))?;
    let _permit = replica.admission.admit(create.len_bytes()).map_err(refuse)?;
    let zero = replica.group_zero().map_err(refuse)?;
    let (effect, hops, asked) = (Effect::Writes(0), caller.hops, &request);
    let is_production = request.accounts() == v1::AccountsRule::DeclaredForProduction;
    let amendment = is_production.then(|| first_amendment(replica, &request)).transpose().map_err(refuse)?;
    let group = match known_place(replica, &zero, hops, &settings.name).await {
        Some(group) => group,
        None => {
            let map = prepare(Command::MapJournal { name: settings.name.clone() })?;
            let local = || map_here(&zero, map.clone());
            // The leader of group 0 does both steps.
            let forward =
                |to| async move { way.create_journal(to, hops, asked).await.map(|made| made.group) };
            route(replica, &zero, hops, effect, local, forward).await?
        }
    };
    let group = replica.group(group).map_err(refuse)?;
    let local = || create_here(&group, &settings.name, create.clone(), amendment.clone());
    route(replica, &group, hops, effect, local, |to| way.create_journal(to, hops, asked)).await
}

/// The group for a new journal, if this node knows it. A forwarded request that reaches a node other than group 0's leader comes
/// from that leader, which has already mapped the journal. So this node waits until it learns of the mapping. It must not ask back:
/// the request would have no hop left.
async fn known_place(replica: &Replica, zero: &Group, hops: u32, journal: &str) -> Option<u32> {
    if replica.groups.count() == 1 {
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

async fn map_here(zero: &Group, map: Arc<PreparedCommand>) -> Local<u32> {
    if !is_formed(zero).await {
        return Local::Refused(Refusal::new(Reason::Recovering, "", "the cluster is still being formed"));
    }
    match zero.propose(map).await {
        Proposed::Done { outcome: Outcome::JournalMapped { group, .. }, .. } => Local::Done(group),
        other => not_done(other),
    }
}

/// Seq 1 of a production journal. Like a time-out, it has the node as its author.
fn first_amendment(
    replica: &Replica,
    creation: &v1::CreateJournalRequest,
) -> Result<Arc<PreparedCommand>, Refusal> {
    let entry = v1::Entry {
        key: records::PRODUCTION.to_owned(),
        kind: v1::entry::Kind::Amendment.into(),
        business_date: creation.business_date.clone(),
        body: Some(v1::entry::Body::Amendment(Box::new(v1::Amendment {
            production: true,
            ..Default::default()
        }))),
        ..Default::default()
    };
    let request =
        v1::AppendRequest { journal: creation.name.clone(), entries: vec![entry], ..Default::default() };
    PreparedCommand::append_by(&request, &Who::Node(replica.id()).to_string())?
        .only_with_creation()
        .map(Arc::new)
}

async fn create_here(
    group: &Group,
    name: &str,
    create: Arc<PreparedCommand>,
    amendment: Option<Arc<PreparedCommand>>,
) -> Local<v1::Journal> {
    if let Err(refusal) = group.ensure_appendable(&create) {
        return Local::Refused(refusal);
    }
    let is_production = amendment.is_some();
    let created = match amendment {
        None => Some(group.propose(create).await),
        Some(amendment) => {
            join_all(group.propose_together(group.term(), vec![create, amendment])).await.into_iter().next()
        }
    };
    match created {
        Some(Proposed::Done {
            outcome: Outcome::JournalCreated { .. } | Outcome::JournalExisted { .. },
            ..
        }) => {}
        Some(other) => return not_done(other),
        None => return Local::NotLeader,
    }
    match show_created(group, name) {
        Ok(journal) if is_production && !journal.production => {
            let why = format!("journal {name:?} exists, and is no production journal");
            Local::Refused(
                Refusal::new(Reason::JournalExists, "production", why)
                    .because(Cause::NotForProduction)
                    .with("journal", name),
            )
        }
        shown => shown.map_or_else(Local::Refused, Local::Done),
    }
}
