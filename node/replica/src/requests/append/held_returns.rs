//! Tells applying which payment a return of a POST belongs to. That depends on the POST's hold, which only the log has.
//!
//! Invariant: what it reads never changes: a hold, its POSTs, and the claims from before the journal had the payment rules.

use std::collections::HashMap;
use std::sync::Arc;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use crate::ledger::{HeldReturn, PreparedCommand, Term, Unhashed};
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::requests::Caller;
use crate::requests::asker::Asker;
use crate::requests::reader::{Reader, look_up_in_turn};
use crate::requests::scan::{Scan, Source, Wanted};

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
    request: &v1::AppendRequest,
    command: Arc<PreparedCommand>,
) -> Result<Arc<PreparedCommand>, Refusal> {
    let candidates = HeldReturn::candidates(request).map(|(at, id, key)| (at, id.to_owned(), key.to_owned()));
    let candidates = Vec::from_iter(candidates);
    let rules = || group.state().ledger().journal(&request.journal)?.payment_rules();
    let Some([unique_from, rules_from]) = candidates.first().and_then(|_| rules()) else {
        return Ok(command);
    };
    let mut returns =
        look_up_in_turn(group, &request.journal, move |reader| read(reader, &candidates)).await?;
    if returns.is_empty() {
        return Ok(command);
    }
    let may_have_old_claims =
        |it: &Return| it.is_partial && it.facts.name.is_some() && it.hold_seq < rules_from;
    if unique_from < rules_from && returns.iter().any(may_have_old_claims) {
        let (older, newer): (Vec<_>, _) = returns.into_iter().partition(may_have_old_claims);
        returns = newer;
        let older = add_old_claims(replica, group, &request.journal, older, rules_from).await;
        // The search may have to wait for a day file, and an append has no reason of its own for that.
        returns.extend(older.map_err(|refusal| Refusal::new(Reason::Recovering, "", refusal.message))?);
    }
    let mut facts = Vec::from_iter(returns.iter().map(|it| it.facts));
    facts.sort_unstable_by_key(|facts| facts.entry);
    Ok(Arc::new(command.with_held_returns(&facts)?))
}

fn without_payload(stored: &Unhashed<'_>) -> v1::Entry {
    v1::Entry { payload: Default::default(), ..stored.entry.to_proto() }
}

/// `candidates` are those of [`HeldReturn::candidates`].
fn read(reader: &Reader<'_>, candidates: &[(u32, String, String)]) -> Result<Vec<Return>, Refusal> {
    let sum = |entry: &v1::Entry| entry.postings.iter().map(|it| i128::from(it.amount)).sum::<i128>();
    let mut posts = Vec::new();
    reader.each_target(
        &Vec::from_iter(candidates.iter().map(|(.., key)| Some(key.clone()))),
        |at, post| {
            if post.entry.kind() == Kind::Post && post.result.is_booked() {
                posts.push((at, without_payload(post)));
            }
            true
        },
    )?;
    let mut returns = Vec::new();
    let links = Vec::from_iter(posts.iter().map(|(_, post)| post.link.as_ref().map(|link| link.key.clone())));
    reader.each_target(&links, |at, stored| {
        let (candidate, post) = &posts[at];
        let (number, id, _) = &candidates[*candidate];
        let hold = without_payload(stored);
        let facts = HeldReturn::new(*number, id, post.clone(), &hold);
        returns.push(Return {
            facts,
            id: id.clone(),
            hold_seq: stored.seq,
            is_partial: sum(post) < sum(&hold),
            hold,
        });
        true
    })?;
    Ok(returns)
}

/// Before the seq `rules_from`, a return claimed its id only for its own POST. This finds the other POSTs of each payment, and asks for those claims.
async fn add_old_claims(
    replica: &Replica,
    group: &Arc<Group>,
    journal: &str,
    mut returns: Vec<Return>,
    rules_from: u64,
) -> Result<Vec<Return>, Refusal> {
    let asker = Asker { caller: Caller::default(), connection: None };
    let source = Source::here(replica, &asker, group.clone(), journal).await?;
    if source.dates.head < rules_from {
        return Err(Refusal::new(
            Reason::Recovering,
            "",
            "the amendment for unique references is not placed yet",
        ));
    }
    let index = replica.search.for_search(journal, &source.dates);
    let (days, ..) = source.period(&asker, &index, ("", ""), None).await?;
    let mut by_hold = HashMap::<String, Vec<usize>>::new();
    returns.iter().enumerate().for_each(|(at, it)| by_hold.entry(it.hold.key.clone()).or_default().push(at));
    let wanted = Wanted::entries(by_hold.keys().map(|key| Term::reference(key)).collect(), Vec::new());
    let first_seq = returns.iter().map(|it| it.hold_seq).min().unwrap_or(0);
    let mut scan =
        Scan::new(source.clone(), index, wanted, days).beginning_at(first_seq).ending_at(rules_from);
    let search = move || {
        while scan.date().is_some() {
            let mut posts = Vec::new();
            scan.step(|stored| {
                let is_post = stored.entry.kind() == Kind::Post && stored.result.is_booked();
                let hold =
                    stored.entry.extras().link.filter(|_| is_post).and_then(|link| by_hold.get(link.key));
                posts.extend(hold.map(|returns| (without_payload(stored), returns)));
                true
            })?;
            for (post, at) in posts.iter().flat_map(|(post, all)| all.iter().map(move |at| (post, *at))) {
                let it = &mut returns[at];
                if HeldReturn::new(0, &it.id, post.clone(), &it.hold).name == it.facts.name {
                    let found = source.group.state().ledger().return_before_rules(
                        &source.journal,
                        &post.key,
                        &it.id,
                    )?;
                    it.facts.earlier_seq = it.facts.earlier_seq.or(found);
                }
            }
        }
        Ok(returns)
    };
    asker.work(search).await
}
