package tercet.flink;

import java.util.Optional;
import java.util.concurrent.TimeUnit;
import org.apache.flink.util.UserCodeClassLoader;

/**
 * Keeps a job's class loader open until Netty's threads have ended. gRPC stops them a second after its last channel, and they load further
 * classes to give their direct memory back.
 */
final class Unloading {
  private static final long LONGEST_WAIT = TimeUnit.SECONDS.toNanos(5);
  private static final ClassLoader OWN = Unloading.class.getClassLoader();

  private Unloading() {}

  static void guard(UserCodeClassLoader loader) {
    // In Flink's lib folder, this jar is never unloaded, and other jobs may be using the threads.
    if (OWN != UserCodeClassLoader.class.getClassLoader()) {
      loader.registerReleaseHookIfAbsent(Unloading.class.getName(), Unloading::awaitThreads);
    }
  }

  private static void awaitThreads() {
    long end = System.nanoTime() + LONGEST_WAIT;
    try {
      for (Optional<Thread> thread; end - System.nanoTime() > 0 && (thread = anyOfNetty()).isPresent(); ) {
        TimeUnit.NANOSECONDS.timedJoin(thread.get(), end - System.nanoTime());
      }
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }
  }

  private static Optional<Thread> anyOfNetty() {
    return Thread.getAllStackTraces().keySet().stream()
        .filter(thread -> thread.getClass().getClassLoader() == OWN && thread.getClass().getName().startsWith("tercet.flink."))
        .findAny();
  }
}
