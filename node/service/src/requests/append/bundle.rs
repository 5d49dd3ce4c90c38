//! Appends consecutive requests of one stream or message to one journal as a bundle: in one message to the leader, and in one proposal.
//!
//! A bundle is the fast way only. The leader takes the requests at its front that need nothing special. Whatever it does not take stays
//! untouched, and a request that cannot begin a bundle goes alone, like any other append.
//!
//! Invariants: a bundle is written once at most, and only in the term that it names, so it is over when an entry of a later term is
//! applied; a bundle without an answer is never simply sent again, because a request that it has refused could be booked behind one that it
//! has booked.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::poll;
use tercet_proto::limits::MAX_REQUEST_BYTES;
use tercet_proto::reason::{Outcome, Reason};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::append_stream_response::Result as Ended;
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    Admitted, ensure_allowed, explain_refusal, group_of_journal, held_returns, into_answer, links_of,
    while_reachable, witnesses,
};
use crate::ledger::{HeldReturn, LedgerError, PreparedCommand};
use crate::placement::Class;
use crate::raft::group::{Group, Leadership};
use crate::raft::runtime::run_blocking_in_turn;
use crate::requests::permission::ensure_may_void;
use crate::requests::reader::LOOK_UPS;
use crate::requests::route::{Effect, Local, REQUEST_TIMEOUT};
use crate::requests::service::Service;
use crate::requests::{Caller, ForwardBundle, StreamAnswer, Unanswered, after_unknown_attempt};

/// How long the answer of a former leader is awaited. One that hands over answers first, but its successor may be heard sooner.
const LAST_ANSWER_TIMEOUT: Duration = Duration::from_millis(200);
/// Interval at which the journal is searched for the requests of a bundle without an answer.
const SEARCH_INTERVAL: Duration = Duration::from_millis(50);

/// Appends the first of `requests`, and as many of those behind it as can go with it. Returns their answers; the others are still to be
/// appended.
pub(in crate::requests) async fn append_front<W: ForwardBundle>(
    service: &Service,
    way: &W,
    caller: &Caller,
    requests: &mut [Admitted],
) -> Vec<StreamAnswer> {
    if let [first, _, ..] = requests
        && !first.is_attempted
    {
        let answers = match group_of_journal(service, way, caller.hops, &first.request.journal).await {
            Ok(group) => append_together(service, way, caller, &group, requests).await,
            Err(refused) => vec![Err(W::message(refused))],
        };
        if !answers.is_empty() {
            return answers;
        }
    }
    let Some(first) = requests.first_mut() else { return Vec::new() };
    match first.append(service, way, caller).await.map_err(W::message) {
        Err(refused) if first.is_attempted => vec![Err(after_unknown_attempt(refused))],
        // The others have waited for a leader just as long.
        Err(refused) if refused.reason == Reason::NoLeader.as_str() => vec![Err(refused); requests.len()],
        answer => vec![answer],
    }
}

/// Makes one attempt with a bundle, and finds out what has become of it. May return no answer at all.
async fn append_together<W: ForwardBundle>(
    service: &Service,
    way: &W,
    caller: &Caller,
    group: &Arc<Group>,
    requests: &mut [Admitted],
) -> Vec<StreamAnswer> {
    let count = take_geo_shares(service, group, requests);
    let requests = &mut requests[..count];
    let Leadership { term, leader, .. } = *group.leadership().borrow();
    let leader = leader.filter(|leader| group.leader() == Some(*leader));
    let Some(leader) = leader.filter(|_| count > 1) else { return Vec::new() };
    let (deadline, epoch) = (Instant::now() + effect_of(requests).patience(), group.epoch());
    let said = if leader == service.id() {
        propose(service, group, term, requests).await
    } else {
        let said = timeout_at(deadline, forward(way, caller, group, (leader, term), requests)).await;
        said.unwrap_or_else(|_| undecided(count, "the leader has not answered in time"))
    };
    let mut answers: Vec<StreamAnswer> = said.answers.into_iter().take(count).map(from_wire).collect();
    let end = count.min(answers.len().saturating_add(said.undecided as usize));
    let open = &mut requests[answers.len()..end];
    if open.is_empty() {
        return answers;
    }
    let deadline = deadline.min(Instant::now() + REQUEST_TIMEOUT);
    match timeout_at(deadline, search(group, (epoch, term), open)).await {
        Ok(Some(found)) => open.iter_mut().take(found).for_each(|one| one.is_attempted = true),
        Ok(None) | Err(_) => {
            let why = format!("{}; it may have been carried out: send it again with the same keys", said.why);
            answers.resize(end, Err(Refusal::new(Reason::OutcomeUnknown, "", why).into_message()));
        }
    }
    answers
}

/// How many requests at the front have all the room in the admission that their class needs.
fn take_geo_shares(service: &Service, group: &Group, requests: &mut [Admitted]) -> usize {
    requests.iter_mut().map_while(|one| one.take_geo_share(service, group).ok()).count()
}

fn effect_of(requests: &[Admitted]) -> Effect {
    Effect::Writes(requests.iter().map(|one| one.prepared.len_bytes()).sum())
}

/// The answer for `count` requests that may have been proposed.
fn undecided(count: usize, why: impl Into<String>) -> v1::PeerBundleAnswer {
    let undecided = u32::try_from(count).unwrap_or(u32::MAX);
    v1::PeerBundleAnswer { answers: Vec::new(), undecided, why: why.into() }
}

fn from_wire(answer: v1::AppendStreamResponse) -> StreamAnswer {
    match answer.result {
        Some(Ended::Appended(appended)) => Ok(appended),
        Some(Ended::Refused(refused)) => Err(refused),
        None => Err(Refusal::new(Reason::OutcomeUnknown, "", "the leader's answer is empty").into_message()),
    }
}

/// Sends a bundle to the leader of a term.
async fn forward<W: ForwardBundle>(
    way: &W,
    caller: &Caller,
    group: &Group,
    (leader, term): (u64, u64),
    requests: &[Admitted],
) -> v1::PeerBundleAnswer {
    let bundle = v1::PeerBundle {
        term,
        requests: requests.iter().map(|one| one.request.message().into_owned()).collect(),
    };
    let deposed = async {
        group.led_by_another(leader).await;
        sleep(LAST_ANSWER_TIMEOUT).await;
    };
    let said = tokio::select! {
        biased;
        said = way.append_bundle(leader, caller, bundle, effect_of(requests)) => said,
        () = deposed => return undecided(requests.len(), "leadership has moved"),
    };
    match said {
        Ok(said) => said,
        // Sending them one by one would only add to the leader's load.
        Err(Unanswered::Refused(refusal)) if refusal.reason == Reason::Overloaded => {
            let result = Some(Ended::Refused(refusal.into_message()));
            let answers = vec![v1::AppendStreamResponse { result, ..Default::default() }; requests.len()];
            v1::PeerBundleAnswer { answers, ..Default::default() }
        }
        Err(Unanswered::Refused(refusal)) if refusal.reason.outcome() == Outcome::Definite => {
            v1::PeerBundleAnswer::default()
        }
        Err(Unanswered::Lost { never_sent: true, .. }) => v1::PeerBundleAnswer::default(),
        Err(unanswered) => undecided(requests.len(), format!("the leader does not answer: {unanswered}")),
    }
}

/// Appends a bundle that another node has forwarded. It is never passed on: its term is this node's or over.
pub async fn append_bundle<W: ForwardBundle>(
    service: &Service,
    way: &W,
    caller: &Caller,
    bundle: v1::PeerBundle,
) -> v1::PeerBundleAnswer {
    let journal = bundle.requests.first().map(|first| first.journal.clone()).unwrap_or_default();
    let of_journal = bundle.requests.into_iter().take_while(|request| request.journal == journal);
    let mut requests: Vec<Admitted> =
        of_journal.map_while(|request| Admitted::new(service, caller, request.into()).ok()).collect();
    let Ok(group) = group_of_journal(service, way, caller.hops, &journal).await else {
        return v1::PeerBundleAnswer::default();
    };
    let count = take_geo_shares(service, &group, &mut requests);
    propose(service, &group, bundle.term, &requests[..count]).await
}

/// Proposes the requests at the front together, if this node leads `term`.
async fn propose(
    service: &Service,
    group: &Arc<Group>,
    term: u64,
    requests: &[Admitted],
) -> v1::PeerBundleAnswer {
    let deadline = Instant::now() + effect_of(requests).patience();
    let (mut commands, mut bytes, mut allowed) = (Vec::with_capacity(requests.len()), 0, None);
    let has_remote_site = group.gate().reachable(Class::Geo).is_ok();
    let posted = service.posts_to_check(group, requests.iter().map(|one| &one.request));
    if !posted.is_empty() {
        _ = timeout_at(deadline, Box::pin(service.void_if_due(group, &requests[0].request.journal, posted)))
            .await;
    }
    let mut targets = timeout_at(deadline, Targets::read(group, requests)).await.unwrap_or_default();
    for one in requests {
        let class = plain_class(group, one, has_remote_site);
        let is_allowed = class.is_some() && class == allowed;
        if !is_allowed && timeout_at(deadline, may_join(group, one)).await != Ok(true) {
            break;
        }
        let Some(mut command) = targets.command_of_next(service, one) else { break };
        if HeldReturn::candidates(&one.request).next().is_some() {
            let completed = Box::pin(held_returns::complete(service, group, &one.request, command));
            let Ok(Ok(completed)) = timeout_at(deadline, completed).await else { break };
            command = completed;
        }
        allowed = class;
        bytes += command.len_bytes();
        if bytes > MAX_REQUEST_BYTES {
            break;
        }
        commands.push(command);
    }
    let pending = group.propose_together(term, commands);
    let (count, mut answers) = (pending.len(), Vec::with_capacity(pending.len()));
    for (one, proposed) in requests.iter().zip(pending) {
        let mut answer = pin!(async {
            let proposed = while_reachable(group, &one.prepared, proposed).await;
            match into_answer(group, &one.request, proposed).await {
                Local::Refused(refusal) => {
                    Local::Refused(explain_refusal(group, &one.request, refusal).await)
                }
                answer => answer,
            }
        });
        let late = |_| Local::Demoted("the leader waits for others".into());
        // The outcomes of a bundle come together, so only the first needs a timer.
        let answer = match poll!(&mut answer) {
            Poll::Ready(answer) => answer,
            Poll::Pending => timeout_at(deadline, answer).await.unwrap_or_else(late),
        };
        let result = match answer {
            Local::Done(appended) => Ended::Appended(appended),
            Local::Refused(refusal) => Ended::Refused(refusal.into_message()),
            Local::NotLeader => break,
            Local::Demoted(why) => {
                let open = undecided(count - answers.len(), why);
                return v1::PeerBundleAnswer { answers, ..open };
            }
        };
        answers.push(v1::AppendStreamResponse { result: Some(result), ..Default::default() });
    }
    v1::PeerBundleAnswer { answers, ..Default::default() }
}

/// A request's class, if the leader's checks say nothing else about it. They are made once for consecutive ones of a class. Without the
/// remote site, each request of class `geo` has to fit into the budget.
fn plain_class(group: &Group, one: &Admitted, has_remote_site: bool) -> Option<Class> {
    let class = group.class_of(&one.prepared);
    let is_free = class == Class::City || has_remote_site;
    (is_free && !one.is_checked && one.outdated_check(group).is_none()).then_some(class)
}

/// Whether a request passes the leader's checks, and needs no further ones.
async fn may_join(group: &Arc<Group>, one: &Admitted) -> bool {
    !one.is_checked
        && one.outdated_check(group).is_none()
        && ensure_allowed(group, &one.prepared).await.is_ok()
}

/// The entries that the links of a bundle name. They are read together, because the holds of many POSTs lie in the same proposals.
#[derive(Default)]
struct Targets {
    /// Their contents, by the position of the linking entry in the bundle.
    contents: VecDeque<(u32, Vec<u8>)>,
    /// The position of the next request's first entry.
    next: u32,
}

impl Targets {
    /// If they cannot be read, the first request with a link goes alone, and hears why.
    async fn read(group: &Arc<Group>, requests: &[Admitted]) -> Self {
        let Some(linked) = requests.iter().find(|one| one.request.link_count() > 0) else {
            return Self::default();
        };
        let links = requests.iter().flat_map(|one| links_of(&one.request)).collect();
        let contents = witnesses(group, &linked.request.journal, links).await.unwrap_or_default();
        Self { contents: contents.into(), next: 0 }
    }

    /// What is proposed for the bundle's next request. None: it may have to be proposed twice, because the target of a link is not applied,
    /// or it is refused.
    fn command_of_next(&mut self, service: &Service, one: &Admitted) -> Option<Arc<PreparedCommand>> {
        let first = self.next;
        self.next += u32::try_from(one.request.entry_count()).ok()?;
        let links = one.request.link_count();
        if links == 0 {
            return Some(one.prepared.clone());
        }
        let own = std::iter::from_fn(|| self.contents.pop_front_if(|(at, _)| *at < self.next));
        let own: Vec<_> = own.map(|(at, content)| (at - first, content)).collect();
        let is_allowed = !one.is_restricted || ensure_may_void(service, &one.request, &own).is_ok();
        (is_allowed && own.len() == links).then(|| one.prepared.with_witnesses(&own).ok().map(Arc::new))?
    }
}

/// What this node's own journal shows of a bundle without an answer.
#[derive(Debug, PartialEq, Eq)]
enum Finding {
    /// It may still be applied.
    Open,
    /// So many requests at its front are in the journal. It has not booked the others, and never will.
    Front(usize),
    /// It has passed over a request, whose refusal is lost, and booked a later one.
    Gap,
}

/// `present`: for each request, whether the journal has all its keys. `is_over`: whether an entry of a later term was applied before that.
fn judge(present: &[bool], is_over: bool) -> Finding {
    let front = present.iter().take_while(|is_present| **is_present).count();
    match is_over {
        _ if front == present.len() => Finding::Front(front),
        false => Finding::Open,
        true if present[front..].contains(&true) => Finding::Gap,
        true => Finding::Front(front),
    }
}

/// Waits until the requests of a bundle can be sent again without a change of their order. Returns how many of them are in the journal.
/// None: they cannot.
async fn search(group: &Arc<Group>, (epoch, term): (u64, u64), requests: &[Admitted]) -> Option<usize> {
    let journal: Arc<str> = requests.first()?.request.journal.as_str().into();
    let keys_of = |one: &Admitted| one.request.keys().map(str::to_owned).collect();
    let keys: Arc<[Vec<String>]> = requests.iter().map(keys_of).collect();
    loop {
        let (applied, epoch_now) = {
            let ledger = group.state().ledger();
            (ledger.applied(), ledger.epoch())
        };
        // After a takeover, this journal says nothing of what the lost city has booked.
        if epoch_now != epoch || group.has_stopped() {
            return None;
        }
        let (group, journal, keys) = (group.clone(), journal.clone(), keys.clone());
        let look_up = move || -> Result<Vec<bool>, LedgerError> {
            keys.iter().map(|keys| has_all(&group, &journal, keys)).collect()
        };
        let present = run_blocking_in_turn(&LOOK_UPS, look_up).await.ok()?.ok()?;
        match judge(&present, applied.is_some_and(|(applied_term, _)| applied_term > term)) {
            Finding::Open => sleep(SEARCH_INTERVAL).await,
            Finding::Front(found) => return Some(found),
            Finding::Gap => return None,
        }
    }
}

fn has_all(group: &Group, journal: &str, keys: &[String]) -> Result<bool, LedgerError> {
    for key in keys {
        // Locked for one key at a time: applying entries waits meanwhile.
        if group.state().ledger().locate_key(journal, key)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_is_sent_again_only_if_that_cannot_change_its_order() {
        let cases: [(&[bool], bool, Finding); 7] = [
            (&[true, true], false, Finding::Front(2)),
            (&[false, false], false, Finding::Open),
            (&[true, false], false, Finding::Open),
            (&[false, false], true, Finding::Front(0)),
            (&[true, false, false], true, Finding::Front(1)),
            (&[false, true], true, Finding::Gap),
            (&[true, false, true], true, Finding::Gap),
        ];
        for (present, is_over, finding) in cases {
            assert_eq!(judge(present, is_over), finding, "{present:?}, {is_over}");
        }
    }
}
