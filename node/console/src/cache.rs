//! Shares what a view has read between all who look at it.
//!
//! Invariants: a view is read by one task at a time, and at most about once a second; a page never waits long for it, and then shows what
//! was read before; what the viewer may no longer see is forgotten with the first refusal.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

use crate::load::Content;
use crate::load::purposes::Purposes;
use crate::reader::Problem;
use crate::route::View;

/// Just below the second after which a page asks again.
const FRESH: Duration = Duration::from_millis(900);
const WAIT: Duration = Duration::from_millis(800);
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
const LOADS_AT_ONCE: usize = 8;
const KEPT_VIEWS: usize = 64;
/// A view that nobody has looked at for so long is forgotten.
const UNSEEN: Duration = Duration::from_secs(30);

/// What was read, and how.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) content: Content,
    pub(crate) purposes: Purposes,
    pub(crate) at_us: i64,
    /// The node whose own copy it is. None: the read was linearizable.
    pub(crate) local: Option<String>,
    /// Whether a recovery was open.
    pub(crate) is_unsalvaged: bool,
}

/// What is known of a view. With neither field, it is being read for the first time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Known {
    pub(crate) read: Option<Arc<Read>>,
    /// Why the last attempt has failed.
    pub(crate) problem: Option<Problem>,
}

impl Known {
    /// Whether an open page has a reason to read it again.
    fn wants_refresh(&self, view: &View) -> bool {
        match &self.problem {
            Some(problem) => problem.may_pass(),
            None => {
                view.is_live()
                    || self
                        .read
                        .as_ref()
                        .is_none_or(|read| read.content.is_pending() || read.content.open_hold().is_some())
            }
        }
    }

    fn learn(&mut self, answer: Result<Arc<Read>, Problem>) {
        match answer {
            Ok(read) => *self = Self { read: Some(read), problem: None },
            Err(problem) => {
                self.read.take_if(|_| !problem.may_pass());
                self.problem = Some(problem);
            }
        }
    }
}

struct Slot {
    /// The task that reads holds the sender, so the channel is open exactly while it does.
    known: watch::Receiver<Known>,
    begun: Instant,
    seen: Instant,
}

pub(crate) struct Cache {
    slots: Mutex<HashMap<View, Slot>>,
    turns: Arc<Semaphore>,
}

impl Cache {
    pub(crate) fn new() -> Self {
        Self { slots: Mutex::default(), turns: Arc::new(Semaphore::new(LOADS_AT_ONCE)) }
    }

    /// What is known of a view. `load` is given what was read before, and is only run if that is due.
    pub(crate) async fn get<F>(
        &self,
        view: &View,
        is_refresh: bool,
        load: impl FnOnce(Option<Arc<Read>>) -> F,
    ) -> Known
    where
        F: Future<Output = Result<Arc<Read>, Problem>> + Send + 'static,
    {
        let mut known = self.begin(view, is_refresh, load);
        let _ = timeout(WAIT, async { while known.changed().await.is_ok() {} }).await;
        known.borrow().clone()
    }

    fn begin<F>(
        &self,
        view: &View,
        is_refresh: bool,
        load: impl FnOnce(Option<Arc<Read>>) -> F,
    ) -> watch::Receiver<Known>
    where
        F: Future<Output = Result<Arc<Read>, Problem>> + Send + 'static,
    {
        let (mut slots, now) = (self.slots.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        slots.retain(|known, slot| now - slot.seen < UNSEEN || is_refresh && known == view);
        let mut before = Known::default();
        if let Some(slot) = slots.get_mut(view) {
            (slot.seen, before) = (now, slot.known.borrow().clone());
            let is_loading = slot.known.has_changed().is_ok();
            if is_loading || now - slot.begun < FRESH || is_refresh && !before.wants_refresh(view) {
                return slot.known.clone();
            }
        } else if slots.len() >= KEPT_VIEWS {
            let oldest = slots.iter().min_by_key(|(_, slot)| slot.seen).map(|(view, _)| view.clone());
            slots.retain(|view, _| Some(view) != oldest.as_ref());
        }
        let (loading, turns) = (load(before.read.clone()), self.turns.clone());
        let (sender, known) = watch::channel(before);
        slots.insert(view.clone(), Slot { known: known.clone(), begun: now, seen: now });
        tokio::spawn(async move {
            let _turn = turns.acquire().await;
            // Nobody is left to see it.
            if sender.is_closed() {
                return;
            }
            let answer = timeout(LOAD_TIMEOUT, loading).await;
            let late = |_| Err(Problem::Unanswered(format!("no answer within {} s", LOAD_TIMEOUT.as_secs())));
            sender.send_modify(|known| known.learn(answer.unwrap_or_else(late)));
        });
        known
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tercet_proto::reason::Reason;
    use tokio::time::{advance, sleep};

    use super::*;

    /// Asks for a view whose load takes `ms` and ends with `problem`, and counts the loads.
    async fn ask(
        cache: &Cache,
        loads: &AtomicU32,
        view: &View,
        is_refresh: bool,
        ms: u64,
        problem: Option<Problem>,
    ) -> Known {
        let load = |_| {
            loads.fetch_add(1, Ordering::Relaxed);
            async move {
                sleep(Duration::from_millis(ms)).await;
                let (content, purposes) = (Content::Positions(None), Purposes::default());
                problem.map_or(
                    Ok(Arc::new(Read { content, purposes, at_us: 0, local: None, is_unsalvaged: false })),
                    Err,
                )
            }
        };
        cache.get(view, is_refresh, load).await
    }

    #[tokio::test(start_paused = true)]
    async fn five_viewers_cost_one_read_and_a_search_is_not_repeated_by_itself() {
        for (view, after_a_second) in [(View::entries("j"), 2), (View::entry("j", 1), 1)] {
            let (cache, loads) = (Cache::new(), AtomicU32::new(0));
            for expected in [1, after_a_second] {
                let seen =
                    futures::future::join_all((0..5).map(|_| ask(&cache, &loads, &view, true, 10, None)))
                        .await;
                assert!(seen.iter().all(|known| known.read.is_some()));
                assert_eq!(loads.load(Ordering::Relaxed), expected, "{view:?}");
                advance(Duration::from_secs(1)).await;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_read_holds_no_page_up_and_is_not_begun_twice() {
        let (cache, loads, view, begun) =
            (Cache::new(), AtomicU32::new(0), View::entries("j"), Instant::now());
        assert!(ask(&cache, &loads, &view, false, 2_000, None).await.read.is_none());
        assert!(begun.elapsed() < Duration::from_secs(1));
        assert!(ask(&cache, &loads, &view, true, 0, None).await.read.is_none());
        assert!(ask(&cache, &loads, &view, true, 0, None).await.read.is_some());
        assert_eq!(loads.load(Ordering::Relaxed), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_node_leaves_the_old_data_and_a_denial_takes_it_away_and_is_not_repeated() {
        let (cache, loads, view) = (Cache::new(), AtomicU32::new(0), View::entries("j"));
        let (lost, denied) =
            (Problem::Unanswered(String::new()), Problem::Refused(Reason::JournalNotFound, String::new()));
        for (problem, has_data) in [(None, true), (Some(lost), true), (Some(denied), false), (None, false)] {
            assert_eq!(ask(&cache, &loads, &view, true, 0, problem).await.read.is_some(), has_data);
            advance(Duration::from_secs(1)).await;
        }
        assert!(ask(&cache, &loads, &view, false, 0, None).await.read.is_some(), "a reload asks again");
    }
}
