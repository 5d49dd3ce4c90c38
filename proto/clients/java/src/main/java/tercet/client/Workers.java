package tercet.client;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.logging.Level;
import java.util.logging.Logger;

/** Runs tasks that may block, in their order: on one thread while they are quick, and on up to {@link #LIMIT} while they hold each other up. */
final class Workers implements Executor {
  static final int LIMIT = 32;

  private static final Logger LOG = Logger.getLogger("tercet.client");
  /** A task that has waited so long gets a thread more. */
  private static final long STALL = TimeUnit.MILLISECONDS.toNanos(1);
  private static final long PAUSE_WITHOUT_THREADS = TimeUnit.MILLISECONDS.toNanos(500);

  // Guarded by this.
  private final Queue<Runnable> tasks = new ArrayDeque<>();
  private long taken;
  private int running;
  private boolean isWatched;

  @Override
  public void execute(Runnable task) {
    synchronized (this) {
      tasks.add(task);
      if (running > 0) {
        watch(STALL);
        return;
      }
      running++;
    }
    if (!Threads.start(this::drain)) {
      Threads.inReserve(this::drain);
    }
  }

  /** Needs the lock. */
  private void watch(long nanos) {
    if (!isWatched && running < LIMIT && !tasks.isEmpty()) {
      isWatched = true;
      long due = taken + tasks.size();
      Threads.after(nanos, () -> grow(due));
    }
  }

  /** Adds a thread unless so many tasks have been taken. */
  private void grow(long due) {
    boolean isStalled;
    synchronized (this) {
      isStalled = taken < due && running < LIMIT;
      running += isStalled ? 1 : 0;
    }
    boolean hasFailed = isStalled && !Threads.start(this::drain);
    synchronized (this) {
      isWatched = false;
      if (hasFailed && running == 1) {
        Threads.inReserve(this::drain);
      } else if (hasFailed) {
        running--;
      }
      watch(hasFailed ? PAUSE_WITHOUT_THREADS : STALL);
    }
  }

  private synchronized Runnable next() {
    Runnable task = tasks.poll();
    if (task == null) {
      running--;
    } else {
      taken++;
    }
    return task;
  }

  private void drain() {
    for (Runnable task; (task = next()) != null; ) {
      try {
        task.run();
      } catch (RuntimeException | Error error) {
        LOG.log(Level.WARNING, "a task has failed", error);
      }
      // One task's interrupt is not meant for the next.
      Thread.interrupted();
    }
  }
}
