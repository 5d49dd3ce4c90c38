//! Adds what has become of a hold to the refusal of a POST or VOID that came too late.
//!
//! Invariants: the reason stays the one that applying has found, because recorded refusals are hashed; only a placed end is told.

use std::collections::BTreeMap;
use std::sync::Arc;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;
use tercet_proto::v1::fate::State;

use crate::raft::group::Group;
use crate::requests::reader::look_up_in_turn;

pub(super) const fn is_too_late(reason: Reason) -> bool {
    matches!(reason, Reason::HoldResolved | Reason::HoldExpired)
}

/// The fates of the holds that `links` names, by position. Those that cannot be read now are left out: the refusal is true without them.
async fn fates(group: &Arc<Group>, journal: &str, links: Vec<Option<String>>) -> BTreeMap<usize, v1::Fate> {
    if links.iter().all(Option::is_none) {
        return BTreeMap::new();
    }
    let shown = group.visible_of(journal);
    let fates = look_up_in_turn(group, journal, move |reader| {
        let mut fates = BTreeMap::new();
        reader.each_target(&links, |at, hold| {
            let fate = reader.fate(hold.seq, hold.entry.postings().map(|posting| posting.amount), shown);
            fates.extend(fate.map(|fate| (at, fate)));
            true
        })?;
        Ok(fates)
    });
    fates.await.unwrap_or_default()
}

/// None: it has not ended.
fn describe(fate: &v1::Fate) -> Option<String> {
    let end = match fate.state() {
        State::Unspecified | State::Open => return None,
        State::Ended => return Some("the hold has ended; search for its key to see how".to_owned()),
        State::Posted => return Some(format!("the hold was paid in full, by seq {}", fate.by_seq)),
        State::Voided if fate.timed_out => format!("timed out at seq {}", fate.by_seq),
        State::Voided => format!("was voided by seq {}", fate.by_seq),
        State::Expired => "has expired".to_owned(),
    };
    Some(match fate.partly_posted {
        Some(true) => format!("a part of the hold was paid, and the rest {end}"),
        Some(false) => format!("the hold {end}, and nothing was paid"),
        None => format!("what was left of the hold {end}"),
    })
}

fn metadata(fate: &v1::Fate) -> impl Iterator<Item = (String, String)> + use<> {
    let values = [
        ("fate", Some(fate.state().as_str_name().to_owned())),
        ("by_seq", (fate.by_seq > 0).then(|| fate.by_seq.to_string())),
        ("timed_out", Some(fate.timed_out.to_string())),
        ("partly_posted", fate.partly_posted.map(|is_so| is_so.to_string())),
    ];
    values.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
}

/// Completes the refusal of a whole request.
pub(super) async fn add_to_refusal(
    group: &Arc<Group>,
    request: &Submission,
    mut refusal: Refusal,
) -> Refusal {
    let link = refusal.entry().and_then(|at| request.links().nth(at)?).map(str::to_owned);
    if let Some(fate) = fates(group, &request.journal, vec![link]).await.get(&0)
        && let Some(message) = describe(fate)
    {
        refusal.message = message;
        refusal.metadata.extend(metadata(fate));
    }
    refusal
}

/// Completes the receipts of a request that records refusals. Their messages stay those of the stored entries.
pub(super) async fn add_to_receipts(group: &Arc<Group>, request: &Submission, receipts: &mut [v1::Receipt]) {
    let late_link = |(link, receipt): (Option<&str>, &v1::Receipt)| {
        Reason::parse(&receipt.refused.as_ref()?.reason).filter(|reason| is_too_late(*reason))?;
        link.map(str::to_owned)
    };
    let links = request.links().zip(&*receipts).map(late_link).collect();
    for (at, fate) in fates(group, &request.journal, links).await {
        if let Some(refused) = receipts[at].refused.as_mut().filter(|_| describe(&fate).is_some()) {
            refused.metadata.extend(metadata(&fate));
        }
    }
}
