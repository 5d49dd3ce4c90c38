//! Episodes in which requests share a message or a proposal, and each must fare as it would alone.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tercet_proto::v1;
use tokio::time::sleep;

use super::leader;
use crate::sim::cluster::Unmet;
use crate::sim::prober::Prober;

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
        let mut valid: Vec<_> = booked.sample(rng, 2).cloned().collect();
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
