package tercet.client;

import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import tercet.client.Failure.Kind;
import tercet.internal.StatusOuterClass.TopologyInfo;

/**
 * Refuses a cluster that is too old for this client. An older node would drop the fields that it does not know, such as a hold's time-out or
 * a reader's class, without a word. All times are nanoseconds.
 *
 * <p>Invariants: only a passed check is remembered; a failed one is never a lost attempt of its call; no step blocks.
 */
final class LevelGuard {
  private static final int LOWEST_LEVEL = 5;
  private static final Request<TopologyInfo> TOPOLOGY = new Request<>("tercet.v1.Admin/GetTopology", "", new byte[0], TopologyInfo.parser());

  /** A check that the calls to one node share. Its result is null if they may go on. */
  private static final class Check {
    final CompletableFuture<Failure> result = new CompletableFuture<>();
    final long endsAt;

    Check(long endsAt) {
      this.endsAt = endsAt;
    }
  }

  private final Caller caller;
  /** Guarded by this. */
  private final Map<Node, Check> checks = new HashMap<>();
  private volatile boolean hasPassed;

  LevelGuard(Caller caller) {
    this.caller = caller;
  }

  /** Calls {@code done} once: with null if a request may be sent to this node, and otherwise with the failure of that attempt. */
  void require(Node node, long endsAt, Consumer<Failure> done) {
    if (hasPassed) {
      done.accept(null);
      return;
    }
    long now = System.nanoTime();
    Check own = new Check(now + Math.min(caller.attemptTimeout, endsAt - now));
    Check shared;
    synchronized (this) {
      // A transport that is stuck never ends its check.
      shared = checks.merge(node, own, (earlier, next) -> earlier.result.isDone() || earlier.endsAt - now <= 0 ? next : earlier);
    }
    // Each call throws an exception of its own.
    shared.result.thenAccept(failure -> done.accept(failure == null || failure.refusal == null ? failure : Failure.of(new Refused(failure.refusal))));
    if (shared == own) {
      check(node, own);
    }
  }

  private void check(Node node, Check check) {
    if (hasPassed) {
      // The check before has ended meanwhile.
      pass(check);
      return;
    }
    ask(node, check.endsAt - System.nanoTime(), (topology, failure) -> {
      Failure low = failure == null ? judge(node.endpoint, topology) : null;
      if (low != null) {
        askOthers(node, caller.router.after(node), low, check);
      } else if (failure == null || failure.kind == Kind.UNEXPECTED || failure.isRefusal(Reason.METHOD_UNKNOWN)) {
        // A proxy or a mock without the service Admin has no level to offer.
        pass(check);
      } else if (failure.isFinal()) {
        // A caller that may not ask may call nothing, and its request gets its own refusal.
        check.result.complete(null);
      } else {
        check.result.complete(failure.refusal != null ? failure : new Failure(Kind.NOT_SENT, "it has not stated its level: " + failure.getMessage()));
      }
    });
  }

  /** The first node may not have heard of a raise yet. */
  private void askOthers(Node first, Node other, Failure low, Check check) {
    if (other == first) {
      check.result.complete(low);
      return;
    }
    ask(other, Math.min(caller.connectTimeout, check.endsAt - System.nanoTime()), (topology, failure) -> {
      if (failure == null && topology.getLevel() >= LOWEST_LEVEL) {
        pass(check);
      } else {
        askOthers(first, caller.router.after(other), low, check);
      }
    });
  }

  private void ask(Node node, long limit, BiConsumer<TopologyInfo, Failure> done) {
    caller.attempt(node, TOPOLOGY, limit, Caller.once(done));
  }

  private void pass(Check check) {
    hasPassed = true;
    check.result.complete(null);
  }

  /** The refusal that follows from a node's answer, or null. An empty answer comes from no node, and states no level. */
  private static Failure judge(String endpoint, TopologyInfo topology) {
    int level = topology.getLevel();
    if (level >= LOWEST_LEVEL || (level == 0 && topology.getNodesCount() == 0)) {
      return null;
    }
    Map<String, String> facts = new HashMap<>();
    facts.put("level", Integer.toString(level));
    facts.put("needed_level", Integer.toString(LOWEST_LEVEL));
    String why = "this client needs a cluster at level " + LOWEST_LEVEL + " or higher, and " + endpoint + " is at level " + level;
    // A node of 0.5.0 states level 1 while it joins, and until its new cluster has raised itself.
    if (level == 1 && topology.getNodesList().stream().noneMatch(node -> node.getSpeaks() > 0 && node.getSpeaks() < LOWEST_LEVEL)) {
      return Failure.of(new Refused(Reason.RECOVERING, facts, why + ": it is still joining, or its cluster has not been raised yet"));
    }
    return Failure.of(new Refused(Reason.LEVEL_REFUSED, facts, why + ": upgrade all nodes, and raise the cluster's level"));
  }
}
