//! Finds the claims that returns of POSTs made while a journal had unique references without the payment rules. Only a journal that
//! release 0.4.0 has amended, or 0.5.0 at level 4, has such a span.
//!
//! Invariant: what it reads never changes, because it lies before the amendment that brought the payment rules.

use std::collections::HashMap;
use std::sync::Arc;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1::entry::Kind;

use super::{Return, without_payload};
use crate::ledger::{HeldReturn, Term};
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::requests::Caller;
use crate::requests::asker::Asker;
use crate::requests::scan::{Scan, Source, Wanted};

/// The same returns in any order, with the claims from before the seq `rules_from`.
pub(super) async fn with_old_claims(
    replica: &Replica,
    group: &Arc<Group>,
    journal: &str,
    returns: Vec<Return>,
    rules_from: u64,
) -> Result<Vec<Return>, Refusal> {
    let may_have_old_claims =
        |it: &Return| it.is_partial && it.facts.name.is_some() && it.hold_seq < rules_from;
    let (older, mut returns): (Vec<_>, Vec<_>) = returns.into_iter().partition(may_have_old_claims);
    if !older.is_empty() {
        let older = add_old_claims(replica, group, journal, older, rules_from).await;
        // The search may have to wait for a day file, and an append has no reason of its own for that.
        returns.extend(older.map_err(|refusal| Refusal::new(Reason::Recovering, "", refusal.message))?);
    }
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
