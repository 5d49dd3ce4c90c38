//! Tells applying which payment a return of a POST belongs to. That depends on the POST's hold, which only the log has.
//!
//! Invariant: what it reads never changes: a hold and its POSTs.

mod legacy;

use std::sync::Arc;

use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use crate::ledger::{HeldReturn, Journal, PreparedCommand, Unhashed};
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::requests::reader::{Reader, look_up_in_turn};

/// A return that may be one of a POST.
struct Candidate {
    /// Its number in the request.
    entry: u32,
    instruction_id: String,
    /// The key in its link.
    target_key: String,
}

/// A candidate whose target is a booked POST.
struct ReturnedPost<'a> {
    candidate: &'a Candidate,
    post: v1::Entry,
}

/// A return of a POST.
struct Return {
    facts: HeldReturn,
    id: String,
    hold: v1::Entry,
    hold_seq: u64,
    /// Whether the hold may have other POSTs.
    is_partial: bool,
}

/// Adds what applying needs to know of the request's returns of POSTs. Other requests stay as they are.
pub(super) async fn complete(
    replica: &Replica,
    group: &Arc<Group>,
    request: &Submission,
    command: Arc<PreparedCommand>,
) -> Result<Arc<PreparedCommand>, Refusal> {
    let candidates = HeldReturn::candidates(request).map(|(at, id, key)| Candidate {
        entry: at,
        instruction_id: id.to_owned(),
        target_key: key.to_owned(),
    });
    let candidates = Vec::from_iter(candidates);
    // A journal that is being converted makes claims already.
    let rules_of = |journal: &Journal| journal.payment_rules().or(journal.adoption().map(|_| [0, 0]));
    let rules = || group.state().ledger().journal(&request.journal).and_then(rules_of);
    let Some([unique_from, rules_from]) = candidates.first().and_then(|_| rules()) else {
        return Ok(command);
    };
    let has_all_rules = group.state().ledger().journal(&request.journal).is_some_and(Journal::has_all_rules);
    let mut returns =
        look_up_in_turn(group, &request.journal, move |reader| read(reader, &candidates, has_all_rules))
            .await?;
    if returns.is_empty() {
        return Ok(command);
    }
    if unique_from < rules_from {
        returns = legacy::with_old_claims(replica, group, &request.journal, returns, rules_from).await?;
    }
    let mut facts = Vec::from_iter(returns.iter().map(|it| it.facts));
    facts.sort_unstable_by_key(|facts| facts.entry);
    Ok(Arc::new(command.with_held_returns(&facts)?))
}

fn without_payload(stored: &Unhashed<'_>) -> v1::Entry {
    v1::Entry { payload: Default::default(), ..stored.entry.to_proto() }
}

/// The candidates that return a POST, each with that POST's hold.
fn read(reader: &Reader<'_>, candidates: &[Candidate], has_all_rules: bool) -> Result<Vec<Return>, Refusal> {
    let posts = read_posts(reader, candidates)?;
    let hold_keys = Vec::from_iter(posts.iter().map(|it| it.post.link.as_ref().map(|link| link.key.clone())));
    let sum = |entry: &v1::Entry| entry.postings.iter().map(|it| i128::from(it.amount)).sum::<i128>();
    let facts_of = if has_all_rules { HeldReturn::new } else { HeldReturn::unless_copied };
    let mut returns = Vec::new();
    reader.each_target(&hold_keys, |at, stored| {
        let (ReturnedPost { candidate, post }, hold) = (&posts[at], without_payload(stored));
        returns.push(Return {
            facts: facts_of(candidate.entry, &candidate.instruction_id, post.clone(), &hold),
            id: candidate.instruction_id.clone(),
            hold_seq: stored.seq,
            is_partial: sum(post) < sum(&hold),
            hold,
        });
        true
    })?;
    Ok(returns)
}

fn read_posts<'a>(
    reader: &Reader<'_>,
    candidates: &'a [Candidate],
) -> Result<Vec<ReturnedPost<'a>>, Refusal> {
    let target_keys = Vec::from_iter(candidates.iter().map(|it| Some(it.target_key.clone())));
    let mut posts = Vec::new();
    reader.each_target(&target_keys, |at, target| {
        if target.entry.kind() == Kind::Post && target.result.is_booked() {
            posts.push(ReturnedPost { candidate: &candidates[at], post: without_payload(target) });
        }
        true
    })?;
    Ok(posts)
}
