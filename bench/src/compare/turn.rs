//! A store's turn in a round: the closed loop that the other stores get, and its figures.
//!
//! Invariant: answers and latencies count as in Tercet's own turns (`load`); a failed request ends the turn.

use std::time::Duration;

use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::figures::{Latency, ratio};
use crate::load::{nanos, new_histogram};

/// The result of one store in one round.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Turn {
    /// Entries of the requests that were answered in time, per second.
    pub(crate) per_second: f64,
    /// The latency of a request.
    pub(crate) latency: Latency,
    /// The leader's CPU time for one entry, in microseconds. Only in a turn of Tercet that had one leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leader_cpu_us: Option<f64>,
}

/// A closed loop against a store.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Loop {
    /// Concurrent clients, each with one request after the other.
    pub(crate) clients: usize,
    /// Payload bytes of each request.
    pub(crate) payload_bytes: usize,
    /// The time before the measurement, which is not counted.
    pub(crate) warm_up: Duration,
    /// The measured time.
    pub(crate) measured: Duration,
}

/// A request in the log of another store's own load generator.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Logged {
    /// When it was answered, since 1970.
    pub(super) end: Duration,
    /// Its latency.
    pub(super) took: Duration,
}

impl Logged {
    /// When it was sent, since 1970.
    pub(super) fn began(&self) -> Duration {
        self.end.saturating_sub(self.took)
    }
}

impl Turn {
    /// From logged requests of so many entries each. The measured time begins at `from`, since 1970.
    pub(super) fn of_log(log: &[Logged], entries: usize, from: Duration, measured: Duration) -> Result<Self> {
        let window = from..=from + measured;
        let (mut latencies, mut answered) = (new_histogram()?, 0);
        for request in log {
            if window.contains(&request.began()) {
                latencies.saturating_record(nanos(request.took));
            }
            answered += u64::from(window.contains(&request.end));
        }
        Ok(Self::new(answered * entries as u64, &latencies, measured))
    }

    /// From the number of entries answered in the measured time, and the latencies in nanoseconds.
    fn new(answered: u64, latencies: &Histogram<u64>, measured: Duration) -> Self {
        Self {
            per_second: ratio(answered, measured.as_secs_f64()),
            latency: Latency::of(latencies),
            leader_cpu_us: None,
        }
    }
}

/// Runs the loop. `send` gets the client's number and how many requests it sent before, and ends with the answer.
pub(crate) async fn closed_loop<Answer>(
    load: Loop,
    send: impl Fn(usize, u64) -> Answer + Clone + Send + 'static,
) -> Result<Turn>
where
    Answer: Future<Output = Result<()>> + Send,
{
    let begin = Instant::now();
    let (from, to) = (begin + load.warm_up, begin + load.warm_up + load.measured);
    let mut clients = JoinSet::new();
    for number in 0..load.clients {
        let send = send.clone();
        clients.spawn(async move {
            let (mut latencies, mut answered) = (new_histogram()?, 0);
            for sent in 0.. {
                let begin = Instant::now();
                if begin >= to {
                    break;
                }
                send(number, sent).await?;
                let end = Instant::now();
                if begin >= from {
                    latencies.saturating_record(nanos(end - begin));
                }
                answered += u64::from((from..=to).contains(&end));
            }
            anyhow::Ok((latencies, answered))
        });
    }
    let (mut all, mut all_answered) = (new_histogram()?, 0);
    while let Some(done) = clients.join_next().await {
        let (latencies, answered) = done.context("a client of the load")??;
        all.add(latencies).context("adding histograms")?;
        all_answered += answered;
    }
    Ok(Turn::new(all_answered, &all, load.measured))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOAD: Loop = Loop {
        clients: 2,
        payload_bytes: 0,
        warm_up: Duration::from_millis(20),
        measured: Duration::from_millis(40),
    };

    #[tokio::test(start_paused = true)]
    async fn answers_and_latencies_of_the_measured_time_count() {
        let turn = closed_loop(LOAD, async |client, _| {
            // The second client's first request was sent in the warm-up, and its second one is answered after the end.
            tokio::time::sleep(Duration::from_millis([10, 35][client])).await;
            Ok(())
        });
        let turn = turn.await.unwrap();
        assert_eq!(turn.latency.count, 4 + 1);
        assert!((turn.latency.max_us / 35_000.0 - 1.0).abs() < 0.01, "{turn:?}");
        // Five of the first client, because one ends just as the warm-up does, and one of the second.
        assert!((turn.per_second - 6.0 / 0.04).abs() < 0.01, "{turn:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_request_ends_the_turn() {
        let turn = closed_loop(LOAD, async |client, sent| {
            tokio::time::sleep(Duration::from_millis(1)).await;
            anyhow::ensure!((client, sent) != (1, 3), "refused");
            Ok(())
        });
        assert_eq!(turn.await.unwrap_err().to_string(), "refused");
    }
}
