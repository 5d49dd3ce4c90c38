package tercet.client;

import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * The daemon threads that all clients share.
 *
 * <p>Invariants: while a client is open, the timer and the reserve are running, so no call needs a new thread to end. The timer runs no code
 * of the application's futures.
 */
final class Threads {
  /** Seconds after which an idle thread ends. Until then it keeps the classes of an application that has been stopped. */
  private static final long IDLE = 10;
  /** Each user limits how many tasks it has here. */
  private static final Executor POOL = new ThreadPoolExecutor(0, Integer.MAX_VALUE, IDLE, TimeUnit.SECONDS, new SynchronousQueue<>(), Threads::daemon);
  private static final ScheduledThreadPoolExecutor TIMER = single();
  private static final ScheduledThreadPoolExecutor RESERVE = single();
  private static int clients;

  private Threads() {}

  private static ScheduledThreadPoolExecutor single() {
    ScheduledThreadPoolExecutor executor = new ScheduledThreadPoolExecutor(1, Threads::daemon);
    executor.setKeepAliveTime(IDLE, TimeUnit.SECONDS);
    executor.allowCoreThreadTimeOut(true);
    executor.setRemoveOnCancelPolicy(true);
    return executor;
  }

  static synchronized void retain() {
    TIMER.prestartCoreThread();
    RESERVE.prestartCoreThread();
    setClients(clients + 1);
  }

  static synchronized void release() {
    setClients(clients - 1);
  }

  private static void setClients(int count) {
    clients = count;
    TIMER.allowCoreThreadTimeOut(count == 0);
    RESERVE.allowCoreThreadTimeOut(count == 0);
  }

  /** For a task that does not block. */
  static Future<?> after(long nanos, Runnable task) {
    return TIMER.schedule(task, nanos, TimeUnit.NANOSECONDS);
  }

  /** Runs a task that may block on a thread of its own. False: the system gives no thread. */
  static boolean start(Runnable task) {
    try {
      POOL.execute(task);
      return true;
    } catch (RuntimeException | OutOfMemoryError noThread) {
      return false;
    }
  }

  /** For a task that {@link #start} has turned down. */
  static void inReserve(Runnable task) {
    RESERVE.execute(task);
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
      if (idle.tryAcquire() && !start(once)) {
        inReserve(once);
      }
    }, 1, 1, TimeUnit.SECONDS);
  }

  private static Thread daemon(Runnable task) {
    Thread thread = new Thread(task, "tercet-client");
    thread.setDaemon(true);
    return thread;
  }
}
