//! The runtime of openraft and of the group's own tasks: tokio, with hooks that let a simulation repeat a run.
//!
//! In production this is tokio and nothing else. A simulation runs each node's work inside a [`Scope`], which spawned tasks
//! inherit. The scope seeds the random numbers, can hold all tasks of a node as SIGSTOP does, and can end them all at one instant
//! as SIGKILL does. It can also vary the order of the tasks, and let time pass while they run. docs/contributors/testing.md lists the other conditions for repeating a run.
//!
//! Invariants: outside a scope nothing is seeded, held or ended; inside one, nothing depends on the process's entropy, and no task
//! is polled after it has been ended.

mod rng;
pub mod watch;

use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::AsyncRuntime;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinHandle};

pub use self::rng::RuntimeRng;
use self::watch::DeterministicWatch;

tokio::task_local! {
    static SCOPE: Arc<Scope>;
}

/// The handles of finished tasks are pruned when there are this many more handles than after the last time.
const PRUNE_AFTER: usize = 64;

/// The simulated time that one poll of a task takes in a scope with a schedule.
const POLL_COST: Duration = Duration::from_micros(1);
/// After a pause, the tasks of such a scope resume one by one within this time.
const RESUME_WITHIN_MS: u64 = 8;

/// All tasks of one simulated node from a start to a crash.
#[derive(Debug)]
pub struct Scope {
    random: AtomicU64,
    /// How many of 100 polls are put off until the other ready tasks have run. None: tasks run in tokio's order, and take no time.
    defer_percent: Option<u64>,
    is_held: AtomicBool,
    is_ended: AtomicBool,
    tasks: Mutex<Tasks>,
}

#[derive(Debug, Default)]
struct Tasks {
    handles: Vec<AbortHandle>,
    prune_at: usize,
    /// Wakers of the tasks that were polled while the scope was held.
    waiting: Vec<Waker>,
}

impl Scope {
    /// A scope whose random numbers come from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Arc<Self> {
        Self::with_schedule(seed, None)
    }

    /// Like [`Scope::new`]. With `defer_percent`, the seed also decides the order of the tasks. That needs tokio's clock to be paused.
    #[must_use]
    pub fn with_schedule(seed: u64, defer_percent: Option<u64>) -> Arc<Self> {
        Arc::new(Self {
            random: AtomicU64::new(seed),
            defer_percent,
            is_held: AtomicBool::new(false),
            is_ended: AtomicBool::new(false),
            tasks: Mutex::default(),
        })
    }

    fn tasks(&self) -> MutexGuard<'_, Tasks> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a task that belongs to this scope.
    pub fn spawn<F>(self: &Arc<Self>, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let scope = self.clone();
        let inner = SCOPE.scope(self.clone(), future);
        let handle = tokio::spawn(async move {
            let mut inner = pin!(inner);
            let (mut was_held, mut resuming) = (false, None);
            poll_fn(|context| {
                if scope.is_held.load(Ordering::Relaxed) {
                    scope.tasks().waiting.push(context.waker().clone());
                    was_held = true;
                    return Poll::Pending;
                }
                if let Some(percent) = scope.defer_percent {
                    if std::mem::take(&mut was_held) {
                        let delay = Duration::from_millis(scope.random() % RESUME_WITHIN_MS);
                        resuming = Some(Box::pin(tokio::time::sleep(delay)));
                    }
                    if let Some(delay) = &mut resuming {
                        std::task::ready!(delay.poll_unpin(context));
                        resuming = None;
                    }
                    if scope.random() % 100 < percent {
                        context.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                    // The first poll moves the clock. The rest would only yield.
                    tokio::time::advance(POLL_COST).now_or_never();
                }
                inner.as_mut().poll(context)
            })
            .await
        });
        if self.is_ended.load(Ordering::Relaxed) {
            handle.abort();
            return handle;
        }
        let mut tasks = self.tasks();
        tasks.handles.push(handle.abort_handle());
        if tasks.handles.len() > tasks.prune_at {
            tasks.handles.retain(|task| !task.is_finished());
            tasks.prune_at = tasks.handles.len() + PRUNE_AFTER;
        }
        handle
    }

    /// Stops polling the scope's tasks until [`Scope::release`].
    pub fn hold(&self) {
        self.is_held.store(true, Ordering::Relaxed);
    }

    /// Resumes the held tasks.
    pub fn release(&self) {
        self.is_held.store(false, Ordering::Relaxed);
        let waiting = std::mem::take(&mut self.tasks().waiting);
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Ends every task of the scope at its current await point. Tasks that are spawned into it later end before they begin.
    pub fn end(&self) {
        self.is_ended.store(true, Ordering::Relaxed);
        let handles = std::mem::take(&mut self.tasks().handles);
        handles.iter().for_each(AbortHandle::abort);
    }

    /// The next random number of the scope.
    #[must_use]
    pub fn random(&self) -> u64 {
        let step = rng::GOLDEN_RATIO;
        rng::mix(self.random.fetch_add(step, Ordering::Relaxed).wrapping_add(step))
    }
}

/// The scope of the running task. None outside a simulation.
pub(super) fn current_scope() -> Option<Arc<Scope>> {
    SCOPE.try_with(Arc::clone).ok()
}

/// A random number from 0 to below 1. In a simulation it follows from the seed.
pub(crate) fn random_fraction() -> f64 {
    let bits = current_scope().map_or_else(rand::random, |scope| scope.random());
    (bits >> 11) as f64 / (1_u64 << 53) as f64
}

/// Starts a task in the scope of the current task.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    // Behind a pointer, tokio's task is compiled once for each type of output instead of twice for each future.
    let future: BoxFuture<'static, F::Output> = Box::pin(future);
    match current_scope() {
        Some(scope) => scope.spawn(future),
        None => tokio::spawn(future),
    }
}

/// Runs a future that computes between its waits on a blocking thread, when one of the `turns` is free. It ends early if the caller stops
/// waiting. None: it has panicked. In a simulation it runs in place.
pub async fn drive_blocking_in_turn<T: Send + 'static>(
    turns: &'static Semaphore,
    work: BoxFuture<'static, T>,
) -> Option<T> {
    if current_scope().is_some() {
        return Some(work.await);
    }
    let turn = turns.acquire().await;
    let (mut answer, answered) = tokio::sync::oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let _turn = turn;
        tokio::runtime::Handle::current().block_on(async {
            tokio::select! {
                biased;
                () = answer.closed() => {}
                done = work => drop(answer.send(done)),
            }
        });
    });
    answered.await.ok()
}

/// How a node that ends because of a panic says so. A restart may help, unlike after a failed disk.
pub const PANICKED: &str = "one of its tasks has panicked";

/// Runs a task without which a node would look alive and not do its work. If it panics, `on_panic` is called.
pub async fn vital(task: impl Future<Output = ()>, on_panic: impl FnOnce()) {
    if AssertUnwindSafe(task).catch_unwind().await.is_err() {
        on_panic();
    }
}

/// Runs blocking work on a thread of its own. A simulation has only one thread, and runs the work in place.
///
/// # Errors
/// The work panicked.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, tokio::task::JoinError> {
    match current_scope() {
        Some(_) => Ok(work()),
        None => tokio::task::spawn_blocking(work).await,
    }
}

/// Like [`run_blocking`], on a thread that gets a core only when nothing else wants it. None: the work panicked, or there is no
/// thread for it.
///
/// Do not use it in a node. On busy cores the thread can starve while it holds a lock that the node's other threads need.
pub async fn run_idle<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    if current_scope().is_some() {
        return Some(work());
    }
    let (tell, done) = tokio::sync::oneshot::channel();
    let idle = move || {
        // Linux gives each thread a priority of its own. If it is refused, the work only competes more.
        let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), 19);
        drop(tell.send(work()));
    };
    std::thread::Builder::new().name("idle".to_owned()).spawn(idle).ok()?;
    done.await.ok()
}

/// Like [`run_blocking`], with at most as many at once as `turns` has permits. A simulation needs no permit, and must not wait for
/// another simulation's.
///
/// # Errors
/// The work panicked.
pub async fn run_blocking_in_turn<T: Send + 'static>(
    turns: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, tokio::task::JoinError> {
    if current_scope().is_some() {
        return Ok(work());
    }
    // Acquiring fails only if the semaphore is closed, and it never is.
    let turn = turns.acquire().await.ok();
    let done = tokio::task::spawn_blocking(move || (work(), turn)).await;
    done.map(|(done, _turn)| done)
}

/// openraft's runtime; see the module.
#[derive(Debug)]
pub struct Runtime(openraft::TokioRuntime);

type Tokio = openraft::TokioRuntime;

impl AsyncRuntime for Runtime {
    type JoinError = <Tokio as AsyncRuntime>::JoinError;
    type JoinHandle<T: Send + 'static> = <Tokio as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Tokio as AsyncRuntime>::Sleep;
    type Instant = <Tokio as AsyncRuntime>::Instant;
    type TimeoutError = <Tokio as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + Send> = <Tokio as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = RuntimeRng;
    type Mpsc = <Tokio as AsyncRuntime>::Mpsc;
    type Watch = DeterministicWatch;
    type Oneshot = <Tokio as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <Tokio as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Tokio::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Tokio::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        Tokio::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Tokio::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        Tokio::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        RuntimeRng::of_this_task()
    }

    fn new(threads: usize) -> Self {
        Self(Tokio::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use openraft::rt::testing::Suite;

    use super::*;

    #[test]
    fn it_is_what_openraft_expects_of_a_runtime() {
        Suite::<Runtime>::test_all();
    }

    #[tokio::test(start_paused = true)]
    async fn a_held_scope_stands_still_and_an_ended_one_is_gone() {
        let scope = Scope::new(1);
        let (tx, mut rx) = tokio::sync::mpsc::unbounded_channel();
        scope.spawn(async move {
            // A task that is spawned by a task of the scope belongs to the scope.
            spawn(async move {
                loop {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    if tx.send(tokio::time::Instant::now()).is_err() {
                        return;
                    }
                }
            });
        });
        assert!(rx.recv().await.is_some());
        scope.hold();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(rx.try_recv().is_err(), "nothing happens while it is held");
        scope.release();
        assert!(rx.recv().await.is_some());
        scope.end();
        tokio::time::sleep(Duration::from_secs(1)).await;
        while let Ok(_sent_before) = rx.try_recv() {}
        assert!(rx.recv().await.is_none(), "the task is gone, and its end of the channel with it");
    }

    /// Regression: a leader whose proposer had panicked went on sending heartbeats, and refused every request as if it did not lead.
    #[tokio::test]
    async fn the_panic_of_a_vital_task_is_told() {
        let told = std::cell::Cell::new(0);
        vital(async {}, || told.set(1)).await;
        assert_eq!(told.get(), 0, "it has ended as it should");
        vital(async { panic!("a test wants this") }, || told.set(2)).await;
        assert_eq!(told.get(), 2);
    }

    #[test]
    fn a_scopes_numbers_come_from_its_seed() {
        let numbers = |seed| {
            let scope = Scope::new(seed);
            (0..8).map(|_| scope.random()).collect::<Vec<_>>()
        };
        assert_eq!(numbers(7), numbers(7));
        assert_ne!(numbers(7), numbers(8));
    }
}
