package tercet.client;

import io.grpc.Channel;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;
import java.util.logging.Logger;

/**
 * The nodes of a client: their channels, which of them is asked next, and the highest epoch.
 *
 * <p>Invariants: only the given endpoints are dialled; a node that has failed is not followed as leader for a while, however many others
 * name it; certificates that cannot be used never replace those in use.
 */
final class Router {
  private static final Logger LOG = Logger.getLogger("tercet.client");
  private static final int MAX_LEADERS = 4096;
  /** What {@link Slots} leave of a connection. Further streams get one of their own, because they may never end. */
  private static final int SHARED_STREAMS = 50;

  private final List<Node> nodes = new ArrayList<>();
  private final AtomicLong epoch = new AtomicLong();
  private final Channels channels;
  /** Null: no TLS. */
  private final Supplier<Certificates> source;
  private final Future<?> renewals;
  private volatile boolean closed;

  // Guarded by this.
  private final Map<String, Node> leaders = new HashMap<>();
  private Node current;

  // Written under the lock of nodes.
  private volatile Certificates certificates;
  private String complaint = "";

  Router(List<String> endpoints, Supplier<Certificates> source, Channels channels) {
    this.channels = channels;
    this.source = source;
    for (String endpoint : endpoints) {
      Node node = new Node(endpoint, source != null);
      if (nodes.stream().noneMatch(known -> known.endpoint.equals(node.endpoint))) {
        nodes.add(node);
      }
    }
    if (nodes.isEmpty()) {
      throw new IllegalArgumentException("no endpoint is given");
    }
    current = nodes.get(0);
    try {
      open(source == null ? null : source.get());
      Threads.retain();
    } catch (RuntimeException | Error error) {
      shutDownChannels();
      throw error;
    }
    renewals = source == null ? null : Threads.everySecond(this::renew);
  }

  private void open(Certificates next) {
    synchronized (nodes) {
      if (closed) {
        return;
      }
      for (Node node : nodes) {
        node.use(channels.open(node.host, node.port, next));
      }
      certificates = next;
    }
  }

  /** When the stream has ended, it takes itself out of the node's streams. */
  Channel channelFor(Node node, Stream<?> stream) {
    synchronized (nodes) {
      if (node.streams.size() < SHARED_STREAMS || closed) {
        node.streams.add(stream);
        return node.channel;
      }
      if (node.spare == null) {
        node.useAsSpare(channels.open(node.host, node.port, certificates));
      }
      return node.spare;
    }
  }

  /** Uses the certificate files if they have changed. */
  void renew() {
    try {
      Certificates next = source.get();
      synchronized (nodes) {
        if (!next.isSameAs(certificates)) {
          open(next);
        }
        complaint = "";
      }
    } catch (RuntimeException error) {
      synchronized (nodes) {
        if (!complaint.equals(error.toString())) {
          LOG.warning("the certificates are not renewed: " + error.getMessage());
        }
        complaint = error.toString();
      }
    }
  }

  /** Adds the cause to the transport's text about a failed connection. */
  String explain(String text) {
    Certificates used = certificates;
    String lapse = used == null ? null : used.lapse();
    return lapse != null ? lapse + ": " + text : TlsCauses.explain(text, used != null);
  }

  synchronized Node choose(String journal) {
    return leaders.getOrDefault(journal, current);
  }

  /** Notes the leader that an answer names. Null: none. */
  synchronized void follow(String journal, String leader) {
    for (Node node : nodes) {
      if (node.endpoint.equals(leader) && !node.isResting()) {
        if (leaders.size() >= MAX_LEADERS) {
          leaders.clear();
        }
        leaders.put(journal, node);
        current = node;
      }
    }
  }

  /** Sends the next attempt elsewhere. */
  synchronized void leave(Node node, Failure failure) {
    if (failure.refusal == null) {
      node.onSilence();
    }
    leaders.values().removeIf(leader -> leader == node);
    if (current == node) {
      current = after(node);
    }
  }

  Node after(Node node) {
    return nodes.get((nodes.indexOf(node) + 1) % nodes.size());
  }

  long epoch() {
    return epoch.get();
  }

  /** Notes the epoch of an answer, 0 for none. False: a takeover has ended that epoch. */
  boolean isCurrent(long answered) {
    return answered == 0 || epoch.accumulateAndGet(answered, Math::max) == answered;
  }

  boolean isClosed() {
    return closed;
  }

  void close() {
    synchronized (this) {
      if (closed) {
        return;
      }
      closed = true;
    }
    Threads.release();
    if (renewals != null) {
      renewals.cancel(false);
    }
    shutDownChannels();
  }

  private void shutDownChannels() {
    synchronized (nodes) {
      nodes.forEach(Node::close);
    }
  }
}
