package tercet.client;

import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** The threads that all clients share. They are daemons, and end when they are idle. */
final class Threads {
  /** For work that may block, which includes whatever a caller has attached to a future. */
  static final Executor POOL = Executors.newCachedThreadPool(Threads::daemon);

  private static final ScheduledThreadPoolExecutor TIMER = new ScheduledThreadPoolExecutor(1, Threads::daemon);

  static {
    TIMER.setKeepAliveTime(1, TimeUnit.MINUTES);
    TIMER.allowCoreThreadTimeOut(true);
    TIMER.setRemoveOnCancelPolicy(true);
  }

  private Threads() {}

  static void after(long nanos, Runnable task) {
    TIMER.schedule(() -> POOL.execute(task), nanos, TimeUnit.NANOSECONDS);
  }

  /** Runs tasks on this thread, and on as many others as it takes for one that blocks to hold up no other. */
  static void runAll(List<Runnable> tasks) {
    drain(new ConcurrentLinkedQueue<>(tasks));
  }

  private static void drain(Queue<Runnable> tasks) {
    Runnable task = tasks.poll();
    if (!tasks.isEmpty()) {
      POOL.execute(() -> drain(tasks));
    }
    for (; task != null; task = tasks.poll()) {
      task.run();
    }
  }

  /** A run that hangs, as on a network's file system, is not joined by others. */
  static Future<?> everySecond(Runnable task) {
    Semaphore idle = new Semaphore(1);
    Runnable once = () -> {
      try {
        task.run();
      } finally {
        idle.release();
      }
    };
    return TIMER.scheduleWithFixedDelay(() -> {
      if (idle.tryAcquire()) {
        POOL.execute(once);
      }
    }, 1, 1, TimeUnit.SECONDS);
  }

  private static Thread daemon(Runnable task) {
    Thread thread = new Thread(task, "tercet-client");
    thread.setDaemon(true);
    return thread;
  }
}
