//! Reports every change of the remote site's regime to operators.
//!
//! Invariant: a node reports the regime that it has applied. So every node reports it, with the reason from the record.

use std::sync::Arc;

use super::Replica;
use crate::raft::group::{Group, RegimeNote};

/// Publishes every change of a group's regime as an event.
pub(super) async fn report(replica: Arc<Replica>, group: u32) {
    let mut last = RegimeNote::default();
    loop {
        let running = replica.groups.when_running(group).await;
        tokio::select! {
            biased;
            () = report_running(&replica, &running, &mut last) => {}
            () = replica.groups.until_replaced(&running) => {}
        }
    }
}

async fn report_running(replica: &Replica, group: &Group, last: &mut RegimeNote) {
    let mut regime = group.regime();
    loop {
        let now = regime.borrow_and_update().clone();
        for (kind, message) in news(last, &now) {
            replica.event(group.id(), kind, message);
        }
        *last = now;
        if regime.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Describes the difference between two states of the regime.
fn news(last: &RegimeNote, now: &RegimeNote) -> Vec<(&'static str, String)> {
    let mut news = Vec::new();
    match (last.degraded_since, now.degraded_since) {
        (before, Some(since)) if before != Some(since) => news.push((
            "regime_degraded",
            format!("class geo is acknowledged as city since log index {since}: {}", now.reason),
        )),
        (Some(_), None) => {
            news.push(("regime_restored", format!("class geo waits for every site again: {}", now.reason)));
        }
        _ => {}
    }
    if now.short != last.short && !now.short.is_empty() {
        let message =
            format!("appends of class geo that exceed the rest of the budget are refused: {}", now.short);
        news.push(("budget_short", message));
    }
    if now.exhausted != last.exhausted && !now.exhausted.is_empty() {
        let message = format!("class geo is refused until the remote site is back: {}", now.exhausted);
        news.push(("budget_spent", message));
    }
    news
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_is_told_once_and_with_its_reason() {
        let normal = RegimeNote::default();
        let degraded =
            RegimeNote { degraded_since: Some(7), reason: "west is lost".into(), ..normal.clone() };
        let short = RegimeNote { short: "9 minor units of 8 CZK".into(), ..degraded.clone() };
        let spent = RegimeNote { exhausted: "4 entries of 3".into(), ..degraded.clone() };
        let restored = RegimeNote { reason: "west is back".into(), ..normal.clone() };
        let again = RegimeNote { degraded_since: Some(9), ..degraded.clone() };
        let kinds = |last: &RegimeNote, now: &RegimeNote| -> Vec<&str> {
            news(last, now).into_iter().map(|(kind, _)| kind).collect()
        };
        assert_eq!(kinds(&normal, &degraded), ["regime_degraded"]);
        assert!(news(&normal, &degraded)[0].1.ends_with("log index 7: west is lost"));
        assert_eq!(kinds(&degraded, &degraded), [""; 0]);
        assert_eq!(kinds(&degraded, &short), ["budget_short"]);
        assert_eq!(kinds(&degraded, &spent), ["budget_spent"]);
        assert_eq!(kinds(&spent, &restored), ["regime_restored"]);
        assert!(news(&spent, &restored)[0].1.ends_with("west is back"));
        assert_eq!(kinds(&degraded, &again), ["regime_degraded"], "both records came between two looks");
        assert_eq!(kinds(&normal, &spent), ["regime_degraded", "budget_spent"]);
    }
}
