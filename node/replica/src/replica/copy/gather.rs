//! Gets an offer and its files, and another offer if that one fails.
//!
//! ```text
//! ask all nodes --> the best one makes an offer --> fetch its files --> all have arrived
//!      ^                                                  | its node fails
//!      '--------------------------------------------------'
//! ```
//!
//! Invariants: it ends without an offer, and after a minute without progress, so that the group replays; an offer that contradicts
//! this node's committed entries is refused before any file is fetched.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tercet_proto::v1;
use tercet_proto::v1::offer_copy_request::Step;
use tokio::time::{Instant, sleep, timeout};

use super::attempt::Attempt;
use super::fetch::{Interrupted, Transfer};
use super::install::{Unusable, fit};
use super::manifest::{BadOffer, Manifest, dir_from};
use super::policy::{Source, rank};
use crate::blocking::wait_for;
use crate::identity::judge_term;
use crate::raft::codec::decode_vote;
use crate::raft::runtime;

/// A copy that has made no progress for this long is given up.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node may take to say whether it would make an offer, unless the declared lines need more.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a copy that has begun looks for another offer, and the pause between two looks.
const NEXT_OFFER_WAIT: Duration = Duration::from_secs(5);
const ASK_PAUSE: Duration = Duration::from_millis(300);
/// After this time a request for an offer is repeated.
const MAKE_INTERVAL: Duration = Duration::from_secs(4);

/// What a group wants of a copy.
#[derive(Clone, Copy)]
pub(in crate::replica) struct Wanted {
    /// The index that the copied state has to reach.
    pub(super) applied_min: u64,
    /// How far the group has applied its log.
    pub(super) applied: Option<u64>,
    /// How long it waits for the first offer.
    pub(super) wait: Duration,
}

/// Why the group replays instead.
#[derive(Debug, thiserror::Error)]
pub(super) enum GivenUp {
    #[error("no node makes an offer ({0})")]
    NoOffer(String),
    #[error("it has made no progress for a minute ({0})")]
    Stalled(String),
    #[error(transparent)]
    Interrupted(Interrupted),
}

/// Brings all files of an offer into `incoming/`.
pub(super) async fn gather(attempt: &Attempt, wanted: Wanted) -> Result<Manifest, GivenUp> {
    let (mut offer_due, mut progressed) = (Instant::now() + wanted.wait, Instant::now());
    // The nodes whose offers are of no use, and the id of the offer that was announced last.
    let (mut failed, mut announced) = (BTreeSet::new(), None);
    let mut obstacles = Vec::new();
    loop {
        let (mut sources, declined) = survey(attempt, wanted).await;
        sources.retain(|source| !failed.contains(&source.node));
        let mut has_offer = false;
        if let Some(source) = sources.first().copied() {
            match take_offer(attempt, source.node, wanted).await {
                Ok(manifest) => {
                    if announced.replace(manifest.offer.id) != Some(manifest.offer.id) {
                        let (from, index) = (attempt.replica.name_of(source.node), manifest.applied.index);
                        attempt.event(
                            "copy_begun",
                            &format!("copies its files through entry {index} from {from}"),
                        );
                    }
                    let transfer = Transfer::new(attempt, &manifest, source, &sources);
                    let fetched = transfer.run().await;
                    progressed = transfer.progressed().unwrap_or(progressed);
                    if !matches!(fetched, Err(Interrupted::Source(_))) {
                        release(attempt, source.node);
                    }
                    match fetched {
                        Ok(()) => return Ok(manifest),
                        Err(why @ Interrupted::Source(_)) => obstacles = vec![why.to_string()],
                        Err(why @ Interrupted::Damaged(_)) => {
                            failed.insert(source.node);
                            obstacles = vec![why.to_string()];
                        }
                        Err(why) => return Err(GivenUp::Interrupted(why)),
                    }
                    (has_offer, offer_due) = (true, Instant::now() + NEXT_OFFER_WAIT);
                }
                Err(why) => {
                    failed.insert(source.node);
                    obstacles.push(format!("{}: {why}", attempt.replica.name_of(source.node)));
                    release(attempt, source.node);
                    has_offer = sources.len() > 1;
                }
            }
        }
        let why = obstacles.iter().chain(&declined).cloned().collect::<Vec<_>>().join("; ");
        if progressed.elapsed() >= STALL_TIMEOUT {
            return Err(GivenUp::Stalled(why));
        }
        if !has_offer && Instant::now() >= offer_due {
            return Err(GivenUp::NoOffer(why));
        }
        attempt.show(|progress| progress.waits_for = why);
        sleep(ASK_PAUSE).await;
    }
}

fn request(attempt: &Attempt, to: u64, step: Step, applied_min: u64) -> v1::OfferCopyRequest {
    v1::OfferCopyRequest {
        header: Some(attempt.replica.params.peers.header(to, attempt.group)),
        step: step.into(),
        applied_min,
        unarchived: attempt.archive.next_index(attempt.group),
        takes_heads: attempt.archive.has_stores(),
    }
}

/// An answer that does not decline.
async fn ask(
    attempt: &Attempt,
    to: u64,
    step: Step,
    wanted: Wanted,
    limit: Duration,
) -> Result<v1::OfferCopyResponse, String> {
    let asked = attempt.replica.params.peers.offer_copy(to, request(attempt, to, step, wanted.applied_min));
    let answer = timeout(limit, asked).await.map_err(|_| "no answer in time")??;
    if answer.declined.is_empty() { Ok(answer) } else { Err(answer.declined) }
}

/// The nodes that would make an offer, the best first, and why the others would not.
async fn survey(attempt: &Attempt, wanted: Wanted) -> (Vec<Source>, Vec<String>) {
    let (replica, topology) = (&attempt.replica, &attempt.replica.topology);
    let limit = ASK_TIMEOUT.max(Duration::from_secs_f64(topology.largest_rtt_ms() * 3e-3));
    let others: Vec<u64> =
        topology.nodes.iter().map(|node| node.id).filter(|node| *node != replica.id()).collect();
    let answers = others.into_iter().map(|node| async move {
        let asked = Instant::now();
        let answer = ask(attempt, node, Step::Unspecified, wanted, limit).await;
        let (round_trip, answer) =
            (asked.elapsed(), answer.map_err(|why| format!("{}: {why}", replica.name_of(node)))?);
        let held = wait_for(|| attempt.folder().list(&dir_from(attempt.group, node)));
        Ok(Source {
            node,
            is_begun: held.is_ok_and(|held| !held.is_empty()),
            is_far: topology.site_of(node) != topology.site_of(replica.id()),
            leads: answer.leads,
            round_trip,
        })
    });
    let (mut sources, mut declined) = (Vec::new(), Vec::new());
    for answer in join_all(answers).await {
        match answer {
            Ok(source) => sources.push(source),
            Err(why) => declined.push(why),
        }
    }
    rank(&mut sources);
    (sources, declined)
}

/// Asks a node to make an offer, again and again while it is there: an answer may be lost, and the group takes no entries meanwhile.
/// The node goes on with an offer that it has begun, and makes no second one.
async fn ask_to_make(attempt: &Attempt, node: u64, wanted: Wanted) -> Result<v1::OfferCopyResponse, String> {
    let began = Instant::now();
    while began.elapsed() < STALL_TIMEOUT {
        if let Ok(answer) =
            timeout(MAKE_INTERVAL, ask(attempt, node, Step::Make, wanted, STALL_TIMEOUT)).await
        {
            return answer;
        }
        ask(attempt, node, Step::Unspecified, wanted, MAKE_INTERVAL).await?;
    }
    Err("no answer in time".into())
}

/// Has a node make an offer, and returns the part of it that this node lacks.
async fn take_offer(attempt: &Attempt, node: u64, wanted: Wanted) -> Result<Manifest, String> {
    let offer = ask_to_make(attempt, node, wanted).await?.offer.unwrap_or_default();
    let (log, group) = (attempt.replica.log(), attempt.group);
    if (offer.from_node, offer.group, offer.epoch) != (node, group, attempt.epoch.number) {
        return Err("its offer is of another node, group or epoch".into());
    }
    let voted = log.state(group).vote.and_then(|vote| decode_vote(&vote).ok());
    judge_term(voted.map_or(0, |vote| vote.leader_id.term), offer.vote_term)?;
    let lacking = || -> Result<Manifest, Unusable> {
        let manifest = Manifest::new(offer)?;
        if manifest.applied.index < wanted.applied_min {
            return Err(BadOffer::Malformed("terms").into());
        }
        let fit = fit(log, &manifest, wanted.applied)?;
        let newest = attempt.archive.newest(group);
        Ok(manifest.without_held(
            fit,
            newest.map_or(0, |unit| unit.last + 1),
            newest.and_then(|unit| unit.id),
        )?)
    };
    lacking().map_err(|why| why.to_string())
}

/// Tells a node that it may free its offer. If that does not arrive, the offer expires.
fn release(attempt: &Attempt, node: u64) {
    let (peers, request) = (attempt.replica.params.peers.clone(), request(attempt, node, Step::Release, 0));
    runtime::spawn(async move { drop(timeout(NEXT_OFFER_WAIT, peers.offer_copy(node, request)).await) });
}
