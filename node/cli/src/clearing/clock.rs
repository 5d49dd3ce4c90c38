//! The time by the cluster's clocks, since a cut-off that one wrong clock has made cannot be taken back.
//!
//! Invariants: a time counts only if most clocks, and at least two, agree on it; it is never later than what one of them has shown.

use tercet_base::clock::now_us;
use tercet_clearing::Notice;
use tercet_ledger::placement::{CLOCK_OFF, CLOCK_WARN};
use tercet_proto::client::Client;
use tokio::time::Instant;

use crate::common::exit::Failure;
use crate::common::output::{notify, printable, utc};

/// With fewer nodes' clocks, this machine's has a say. It often is one of theirs.
const ENOUGH_NODES: usize = 3;

/// The middle one of the clocks that agree. All are readings of one moment, in microseconds.
fn agreed(nodes: &[i64], own: i64) -> Option<i64> {
    let mut clocks = nodes.to_vec();
    clocks.extend((nodes.len() < ENOUGH_NODES).then_some(own));
    clocks.sort_unstable();
    let (count, middle) = (clocks.len(), *clocks.get((clocks.len() - 1) / 2)?);
    clocks.retain(|clock| u128::from(clock.abs_diff(middle)) <= CLOCK_OFF.as_micros());
    (clocks.len() >= 2 && 2 * clocks.len() > count).then_some(middle)
}

/// Seconds since 1970.
///
/// # Errors
/// No node answers, or the clocks do not agree.
pub(in crate::clearing) async fn now(client: &Client) -> Result<i64, Failure> {
    let topology = client.topology().await?;
    let asked = topology.nodes.iter().map(|node| async move {
        let status = client.status(&client.endpoint_of(node)).await.ok()?;
        (status.now_us != 0).then(|| (&node.name, status.now_us, Instant::now()))
    });
    let answers = futures::future::join_all(asked).await.into_iter().flatten();
    let since = |at: Instant| i64::try_from(at.elapsed().as_micros()).unwrap_or(0);
    let (names, clocks): (Vec<_>, Vec<_>) =
        answers.map(|(name, clock, at)| (name, clock.saturating_add(since(at)))).unzip();
    let own = now_us();
    let Some(now) = agreed(&clocks, own) else {
        let shown =
            names.iter().zip(&clocks).map(|(name, clock)| format!(", {} {}", printable(name), utc(*clock)));
        return Err(Failure::failed(format!(
            "the time is not known, because most clocks, and at least two, have to agree: this machine shows {}{}. Set the clocks, \
             and see whether `tercet status` reaches nodes of this version",
            utc(own),
            shown.collect::<String>()
        )));
    };
    if u128::from(own.abs_diff(now)) > CLOCK_WARN.as_micros() {
        notify(
            Notice::OwnClockOff,
            &format!("this machine's clock shows {}; the cluster's time, {}, is used", utc(own), utc(now)),
        );
    }
    Ok(now / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_clock_never_decides() {
        const DAY: i64 = 86_400;
        let cases: [(&[i64], i64, Option<i64>); 9] = [
            (&[0, 0, 1, 1, 2], DAY, Some(1)),
            (&[0, 0, 1, 1, 2], -DAY, Some(1)),
            (&[DAY, 0, 1], DAY, Some(1)),
            (&[DAY, 0], 1, Some(1)),
            (&[DAY, DAY, 0, 0], 0, None),
            (&[30], 0, Some(0)),
            (&[DAY], 0, None),
            (&[0], DAY, None),
            (&[], 0, None),
        ];
        for (nodes, own, expected) in cases {
            let nodes: Vec<i64> = nodes.iter().map(|seconds| seconds * 1_000_000).collect();
            assert_eq!(agreed(&nodes, own * 1_000_000), expected.map(|it| it * 1_000_000), "{nodes:?} {own}");
        }
    }
}
