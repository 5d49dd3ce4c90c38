package tercet.client;

import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;

/** Where the application's callbacks run: never on the timer or a thread of the transport, whatever its executor does. */
final class Callbacks {
  /** The least time that the application's executor gets. */
  private static final long GRACE = TimeUnit.MILLISECONDS.toNanos(100);
  private static final ThreadLocal<AtomicBoolean> RUNNING = new ThreadLocal<>();

  private final Workers workers = new Workers();
  /** For calls that a running callback has made. It may be waiting for them, as may all other workers. */
  private final Workers nested = new Workers();
  /** For those that the application's executor has not begun in time. All other workers may be stuck in it. */
  private final Workers overdue = new Workers();
  /** Null: the application has brought none. */
  private final Executor executor;

  Callbacks(Executor executor) {
    this.executor = executor;
  }

  /** True for as long as this thread's callback runs. Null outside of one. */
  static AtomicBoolean running() {
    return RUNNING.get();
  }

  /** Runs {@code callbacks} once. {@code origin} is what {@link #running} was when the call was made. */
  void run(Runnable callbacks, AtomicBoolean origin, long endsAt) {
    Workers own = origin != null && origin.get() ? nested : workers;
    own.execute(executor == null ? () -> runHere(callbacks) : handingOver(callbacks, endsAt));
  }

  /** Runs a task behind the callbacks that are due. */
  void afterwards(Runnable task) {
    workers.execute(task);
  }

  /** An executor may reject a task, drop it, block whoever brings it, or be busy beyond the deadline. */
  private Runnable handingOver(Runnable callbacks, long endsAt) {
    // Emptied when they begin, so that a queue that is stuck holds no answers.
    AtomicReference<Runnable> due = new AtomicReference<>(callbacks);
    Runnable once = () -> {
      Runnable taken = due.getAndSet(null);
      if (taken != null) {
        runHere(taken);
      }
    };
    Future<?> timer = Threads.after(Math.max(endsAt - System.nanoTime(), GRACE), () -> overdue.execute(once));
    Runnable task = () -> {
      timer.cancel(false);
      once.run();
    };
    return () -> {
      try {
        if (due.get() != null) {
          executor.execute(task);
        }
      } catch (RuntimeException | Error rejected) {
        task.run();
      }
    };
  }

  private static void runHere(Runnable callbacks) {
    AtomicBoolean running = new AtomicBoolean(true);
    RUNNING.set(running);
    try {
      callbacks.run();
    } finally {
      running.set(false);
      RUNNING.remove();
    }
  }
}
