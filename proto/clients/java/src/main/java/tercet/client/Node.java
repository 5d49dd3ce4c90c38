package tercet.client;

import io.grpc.ManagedChannel;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** One endpoint, its channels, and when it has last answered or failed. */
final class Node {
  private static final Pattern ENDPOINT = Pattern.compile("(?:(https?)://)?((?:([\\w.-]+)|\\[([0-9a-fA-F:.]+)\\]):(\\d{1,5}))/?");
  /** How long an answer shows that the node can be reached. */
  private static final long FRESH = TimeUnit.SECONDS.toNanos(1);
  /** How long a failed node is not followed as leader. */
  private static final long REST = TimeUnit.SECONDS.toNanos(5);
  private static final long REDIAL = TimeUnit.MILLISECONDS.toNanos(500);

  /** {@code host:port} */
  final String endpoint;
  final String host;
  final int port;
  volatile ManagedChannel channel;
  /** The streams on that channel. */
  final Set<Stream<?>> streams = ConcurrentHashMap.newKeySet();
  /** For further streams. Null until one needs it. */
  volatile ManagedChannel spare;
  /** All that may still have calls. The router's lock of nodes guards it. */
  private final List<ManagedChannel> opened = new ArrayList<>();
  private volatile long freshUntil = System.nanoTime();
  private volatile long restsUntil = freshUntil;
  private volatile long redialsAt = freshUntil;
  private volatile long combinesAt = freshUntil;

  Node(String given, boolean hasCertificates) {
    Matcher parts = ENDPOINT.matcher(given.trim());
    port = parts.matches() ? Integer.parseInt(parts.group(5)) : 0;
    if (port < 1 || port > 65535) {
      throw new IllegalArgumentException("endpoint \"" + given + "\" is not host:port");
    }
    if ((hasCertificates ? "http" : "https").equals(parts.group(1))) {
      throw new IllegalArgumentException("endpoint \"" + given + "\": https:// needs certificates, and http:// takes none");
    }
    endpoint = parts.group(2);
    host = parts.group(3) != null ? parts.group(3) : parts.group(4);
  }

  boolean isFresh() {
    return freshUntil - System.nanoTime() > 0;
  }

  boolean isResting() {
    return restsUntil - System.nanoTime() > 0;
  }

  /** Whether it may get AppendMany. */
  boolean combines() {
    return System.nanoTime() - combinesAt >= 0;
  }

  void pauseCombining(long nanos) {
    combinesAt = System.nanoTime() + nanos;
  }

  void onAnswer() {
    freshUntil = System.nanoTime() + FRESH;
  }

  void onSilence() {
    freshUntil = System.nanoTime();
    restsUntil = freshUntil + REST;
  }

  /** Calls on the former channels run to their end. */
  void use(ManagedChannel next) {
    freshUntil = System.nanoTime();
    channel = next;
    spare = null;
    opened.forEach(ManagedChannel::shutdown);
    opened.removeIf(ManagedChannel::isTerminated);
    opened.add(next);
  }

  void useAsSpare(ManagedChannel next) {
    spare = next;
    opened.add(next);
  }

  void close() {
    opened.forEach(ManagedChannel::shutdownNow);
  }

  /** By itself, gRPC waits up to two minutes before it dials a failed node again. */
  void redial() {
    if (System.nanoTime() - redialsAt >= 0) {
      redialsAt = System.nanoTime() + REDIAL;
      channel.resetConnectBackoff();
      ManagedChannel second = spare;
      if (second != null) {
        second.resetConnectBackoff();
      }
    }
  }
}
