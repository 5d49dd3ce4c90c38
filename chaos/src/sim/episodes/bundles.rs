//! Episodes in which requests share a message or a proposal, and each must fare as it would alone.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_replica::level;
use tokio::time::sleep;

use super::leader;
use crate::sim::cluster::Unmet;
use crate::sim::prober::Prober;

/// Makes a plain request one that needs a level.
type Upgrade = fn(&mut v1::AppendRequest);

/// Every kind of request that needs more than the first level.
const NEEDING_A_LEVEL: &[(u16, &str, Upgrade)] = &[
    (level::NET_LIMITS, "net limits", |request| request.net_limits = true),
    (level::SETTLEMENT, "an amendment", |request| {
        let currencies = vec![v1::Currency { code: "CHF".into(), digits: Some(2) }];
        amend(request, v1::Amendment { add_currencies: currencies, ..Default::default() });
    }),
    (level::HOLD_DETAILS, "a hold time-out", |request| {
        amend(request, v1::Amendment { hold_timeout_seconds: Some(30), ..Default::default() });
    }),
    (level::CLEARING_RULES, "a condition", |request| {
        request.conditions =
            vec![v1::Condition { kind: Some(v1::condition::Kind::KeyUnused("unused".into())) }];
        request.set_on_refusal(v1::append_request::OnRefusal::RefuseAllConditional);
    }),
    (level::CLEARING_RULES, "repeated references", |request| request.repeats_references_of = vec![1]),
];

fn amend(request: &mut v1::AppendRequest, amendment: v1::Amendment) {
    let (entry, body) = (&mut request.entries[0], v1::entry::Body::Amendment(Box::new(amendment)));
    (entry.kind, entry.postings, entry.body) = (v1::entry::Kind::Amendment.into(), Vec::new(), Some(body));
}

/// A request that needs a level is refused below it: at every place in a message and in a stream, at the leader and at a follower.
pub(super) async fn levels(prober: &Prober, present: u16) -> Result<(), Unmet> {
    const REQUESTS: usize = 4;
    let leader = leader(&prober.cluster)?;
    for (needed, what, upgrade) in NEEDING_A_LEVEL.iter().filter(|(needed, ..)| *needed > present) {
        for (place, node) in (0..REQUESTS).flat_map(|place| [(place, leader), (place, leader % 4 + 1)]) {
            let requests = || {
                let mut requests: Vec<_> = (0..REQUESTS).map(|_| prober.payments(0, 1, 0)).collect();
                upgrade(&mut requests[place]);
                requests
            };
            let ledger = prober.at(node);
            for (path, answers) in
                [("message", ledger.many(requests()).await), ("stream", ledger.stream(requests()).await)]
            {
                // The request may be refused for another passing reason, but it must be valid, and never booked.
                let reason = answers
                    .get(place)
                    .map(|answer| answer.as_ref().map_err(|refused| Reason::parse(&refused.reason)));
                if matches!(reason, Some(Ok(_)))
                    || matches!(reason, Some(Err(Some(reason))) if reason.is_malformed())
                {
                    return Err(format!(
                        "level: {what} needs level {needed}; at level {present} and place {place} of a {path} to node {node} it gets {:?}",
                        answers[place]
                    ));
                }
            }
        }
    }
    Ok(())
}

/// A refused request changes nothing for the others in its proposal: old keys are recognised, and new ones booked.
pub(super) async fn neighbours(prober: &Prober, rng: &mut SmallRng) -> Result<(), Unmet> {
    let cluster = &*prober.cluster;
    let mut booked = Vec::new();
    for _ in 0..6 {
        let request = prober.payments(0, 1, 0);
        if let Ok(receipt) = prober.send(leader(cluster)?, request.clone()).await {
            booked.push((request, Some(receipt.seq)));
        }
    }
    // From now on only the tables know these keys.
    cluster.ids().filter_map(|id| cluster.node(id)).for_each(|node| node.checkpoint(Duration::ZERO));
    sleep(Duration::from_millis(500)).await;
    let refusals: [fn(&mut v1::AppendRequest); 3] = [
        |request| request.journal = "missing".into(),
        |request| request.entries[0].postings.iter_mut().for_each(|posting| posting.currency = "XAU".into()),
        |request| request.entries[0].business_date = "2999-01-01".into(),
    ];
    for refuse in refusals.iter().cycle().take(9) {
        let mut valid: Vec<_> = booked.choose_multiple(rng, 2).cloned().collect();
        valid.extend((0..2).map(|_| (prober.payments(0, 1, 0), None)));
        valid.shuffle(rng);
        let mut refused = prober.payments(0, 1, 0);
        refuse(&mut refused);
        let requests = [refused].into_iter().chain(valid.iter().map(|(request, _)| request.clone()));
        let answers = prober.at(leader(cluster)?).many(requests.collect()).await;
        for ((request, seq), answer) in valid.iter().zip(answers.iter().skip(1)) {
            let Some(receipt) = answer.as_ref().ok().and_then(|answer| answer.receipts.first()) else {
                continue;
            };
            if seq.is_some_and(|seq| seq != receipt.seq) || receipt.key != request.entries[0].key {
                return Err(format!(
                    "exactly once: {} has seq {seq:?}, and beside a refused request it gets {receipt:?}",
                    request.entries[0].key
                ));
            }
        }
    }
    Ok(())
}
