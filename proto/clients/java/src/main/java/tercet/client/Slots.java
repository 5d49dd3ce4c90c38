package tercet.client;

import java.util.ArrayDeque;
import java.util.Queue;

/**
 * Limits the calls that are under way, and lets the others wait in their order.
 *
 * <p>A connection carries 256 calls. More would wait inside gRPC, where they run out of time with an unknown outcome, and are repeated.
 */
final class Slots {
  /** It leaves room for readers. */
  static final int LIMIT = 200;

  private final Queue<Runnable> waiting = new ArrayDeque<>();
  private int taken;

  /** Takes a slot and returns true, or runs {@code later} on another thread when it has got one. */
  synchronized boolean takeOr(Runnable later) {
    if (taken == LIMIT) {
      waiting.add(later);
      return false;
    }
    taken++;
    return true;
  }

  synchronized void release() {
    if (waiting.isEmpty()) {
      taken--;
    } else {
      Threads.after(0, waiting.remove());
    }
  }
}
