//! Finds the node that can answer a request: this node if it leads the group, otherwise the leader, at most one hop away.
//!
//! A request that was proposed when leadership moved is repeated at the next leader, so that callers do not notice a planned move.
//!
//! Invariants: a request is worked on until its deadline at most, and given up earlier if no leader can be expected; an attempt
//! that may have been proposed is never reported as failed, and one that never left this node never as unknown; a request is
//! forwarded at most twice.

use std::future::Future;
use std::time::Duration;

use tercet_proto::limits::time_for;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Forwarded, Unanswered, refuse};
use crate::raft::group::Group;
use crate::replica::Replica;

/// How long a node works on one request before it answers that the outcome is unknown. Time for the request's bytes is added.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A request passes at most the leader of group 0, then the leader of its journal's group.
const HOPS_MAX: u32 = 2;
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The result of an attempt on this node.
pub enum Local<T> {
    /// Answered.
    Done(T),
    /// Refused; the reason tells whether the outcome is definite or unknown.
    Refused(Refusal),
    /// This node does not lead; nothing was proposed.
    NotLeader,
    /// It was proposed, and this node stopped leading before the outcome was known. Repeating it is safe because of its keys.
    Demoted(String),
}

/// How a request of this kind affects the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Not at all: an attempt without an answer has failed.
    Reads,
    /// It may be proposed: the outcome of an attempt without an answer is unknown. Repeating the request is safe because of its
    /// keys. The number is the bytes that have to be transferred before the request is placed.
    Writes(usize),
}

impl Effect {
    const fn writes(self) -> bool {
        matches!(self, Self::Writes(_))
    }

    /// Bytes that have to be transferred before the request is placed.
    #[must_use]
    pub const fn bytes(self) -> usize {
        if let Self::Writes(bytes) = self { bytes } else { 0 }
    }

    /// How long the node works on the request.
    #[must_use]
    pub fn patience(self) -> Duration {
        REQUEST_TIMEOUT + time_for(self.bytes())
    }
}

/// Whether to try again, perhaps on another node, after this result.
fn try_elsewhere<E>(unanswered: &Unanswered<E>) -> bool {
    match unanswered {
        Unanswered::Lost { .. } => true,
        Unanswered::Refused(refusal) => {
            matches!(refusal.reason, Reason::NoLeader | Reason::Recovering | Reason::ShuttingDown)
        }
        Unanswered::Foreign(..) | Unanswered::Garbled(_) => false,
    }
}

/// Whether an attempt with this result may have been carried out.
fn maybe_carried_out<E>(effect: Effect, unanswered: &Unanswered<E>) -> bool {
    effect.writes() && matches!(unanswered, Unanswered::Lost { never_sent: false, .. })
}

/// Converts the leader's final answer for the caller. An answer without a reason did not come from the leader's service, so the
/// outcome is unknown.
fn last_word<E: From<Refusal>>(effect: Effect, unanswered: Unanswered<E>, maybe_proposed: bool) -> E {
    let why = match unanswered {
        Unanswered::Refused(refusal) => return refuse(settled(refusal, maybe_proposed)),
        Unanswered::Foreign(told, _) if !maybe_proposed => return told,
        Unanswered::Foreign(_, why) | Unanswered::Garbled(why) | Unanswered::Lost { why, .. } => why,
    };
    let reason = if effect.writes() { Reason::OutcomeUnknown } else { Reason::Internal };
    refuse(Refusal::new(reason, "", format!("the leader's answer cannot be understood: {why}")))
}

impl<E> std::fmt::Display for Unanswered<E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(refusal) => write!(f, "{refusal}"),
            Self::Foreign(_, why) | Self::Garbled(why) | Self::Lost { why, .. } => f.write_str(why),
        }
    }
}

/// The refusal of the last attempt, as the caller gets it. If an earlier attempt may have been proposed, the refusal is definite
/// only if it also holds for that attempt.
fn settled(refusal: Refusal, maybe_proposed: bool) -> Refusal {
    if maybe_proposed { refusal.after_unknown_attempt() } else { refusal }
}

/// Answers here if this node leads `group`, otherwise through the leader. `hops` is how many nodes have forwarded the request.
///
/// # Errors
/// The refusal of the node that worked on the request; NO_LEADER or OUTCOME_UNKNOWN at the deadline.
pub async fn route<T, E, L, LF, F, FF>(
    replica: &Replica,
    group: &Group,
    hops: u32,
    effect: Effect,
    local: L,
    forward: F,
) -> Result<T, E>
where
    E: From<Refusal>,
    L: Fn() -> LF,
    LF: Future<Output = Local<T>>,
    F: Fn(u64) -> FF,
    FF: Future<Output = Forwarded<T, E>>,
{
    let deadline = Instant::now() + effect.patience();
    let mut maybe_proposed = false;
    let mut last_seen = String::from("no leader is known");
    while Instant::now() < deadline {
        let leader = group.last_leader();
        let hopeless = !maybe_proposed && group.is_leaderless();
        // Boxed, so that ordinary requests do not carry its size: this question is rare.
        if hopeless && !Box::pin(may_answer(group, leader)).await {
            if group.is_removed() {
                return Err(refuse(not_a_member(group)));
            }
            last_seen = format!("no leader has been heard of for {} s", group.out_of_contact().as_secs());
            break;
        }
        match leader {
            Some(leader) if leader == replica.id() => match timeout_at(deadline, local()).await {
                Ok(Local::Done(done)) => return Ok(done),
                Ok(Local::Refused(refusal)) => return Err(refuse(settled(refusal, maybe_proposed))),
                Ok(Local::NotLeader) => last_seen = "leadership has just moved".into(),
                Ok(Local::Demoted(why)) => {
                    maybe_proposed = true;
                    last_seen = why;
                }
                Err(_) => {
                    maybe_proposed = effect.writes();
                    last_seen = "this node leads, and waits for others".into();
                }
            },
            Some(leader) if hops < HOPS_MAX => {
                // Boxed, so that the many requests that are answered here do not carry its size.
                let sent = Box::pin(forward(leader));
                let answered = tokio::select! {
                    biased;
                    answered = timeout_at(deadline, sent) => answered,
                    // Without this, the request would wait until the deadline for a leader that the network has cut off.
                    () = group.led_by_another(leader) => {
                        maybe_proposed |= effect.writes();
                        last_seen = format!("node {} does not lead any more", replica.name_of(leader));
                        continue;
                    }
                };
                match answered {
                    Ok(Ok(answer)) => return Ok(answer),
                    Ok(Err(unanswered)) if try_elsewhere(&unanswered) => {
                        maybe_proposed |= maybe_carried_out(effect, &unanswered);
                        let name = replica.name_of(leader);
                        last_seen = format!("node {name} does not answer: {unanswered}");
                    }
                    Ok(Err(unanswered)) => return Err(last_word(effect, unanswered, maybe_proposed)),
                    Err(_) => maybe_proposed |= effect.writes(),
                }
            }
            // The forwarding node will have learnt of the leader by now.
            Some(_) => break,
            None if group.is_removed() && !maybe_proposed => return Err(refuse(not_a_member(group))),
            None => {}
        }
        if hopeless && !maybe_proposed || group.has_stopped() {
            break;
        }
        sleep_until(deadline.min(Instant::now() + RETRY_PAUSE)).await;
    }
    Err(refuse(if maybe_proposed {
        Refusal::new(
            Reason::OutcomeUnknown,
            "",
            format!(
                "no answer in time ({last_seen}); it may have been carried out: send it again with the same keys"
            ),
        )
    } else {
        Refusal::new(Reason::NoLeader, "", format!("{last_seen}; nothing was carried out"))
    }))
}

/// The answer for a group that this node was removed from: the node would never learn anything new about it.
pub(super) fn not_a_member(group: &Group) -> Refusal {
    let why = format!("this node was removed from group {}: ask another one", group.id());
    Refusal::new(Reason::NotAMember, "", why)
}

/// Whether a leader that has not been heard for long still answers.
async fn may_answer(group: &Group, leader: Option<u64>) -> bool {
    match leader {
        Some(leader) => group.answers(leader).await,
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: to send 4 MiB to the remote site at 64 kB/s takes over a minute, but the outcome was reported as unknown after 5
    /// s.
    #[test]
    fn a_request_has_as_long_as_its_bytes_take() {
        assert_eq!(Effect::Reads.patience(), REQUEST_TIMEOUT);
        assert!(Effect::Writes(300).patience() < REQUEST_TIMEOUT + Duration::from_millis(10));
        assert!(Effect::Writes(4 << 20).patience() > Duration::from_secs(2 * (4 << 20) / 64_000));
    }

    #[test]
    fn a_refusal_after_an_attempt_that_may_have_been_proposed_is_definite_only_if_it_holds_for_both() {
        let said = |reason, maybe_proposed| settled(Refusal::new(reason, "", "why"), maybe_proposed).reason;
        for reason in [Reason::PlacementUnreachable, Reason::DiskFull, Reason::Overloaded, Reason::NoLeader] {
            assert_eq!(said(reason, false), reason);
            assert_eq!(said(reason, true), Reason::OutcomeUnknown, "{reason}");
        }
        for reason in [Reason::KeyConflict, Reason::Unbalanced, Reason::OutcomeUnknown] {
            assert_eq!(said(reason, true), reason);
        }
    }
}
