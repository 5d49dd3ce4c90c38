package tercet.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.google.protobuf.Message;
import io.grpc.*;
import io.grpc.inprocess.InProcessChannelBuilder;
import io.grpc.inprocess.InProcessServerBuilder;
import java.io.IOException;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import tercet.internal.StatusOuterClass.NodeInfo;
import tercet.internal.StatusOuterClass.TopologyInfo;
import tercet.v1.LedgerOuterClass.AppendRequest;
import tercet.v1.LedgerOuterClass.AppendResponse;
import tercet.v1.Types.Receipt;

/** The check of a cluster's level, against scripted servers. */
@Timeout(120)
class LevelTest {
  private static final AppendRequest APPEND =
      AppendRequest.newBuilder().setJournal("j").addEntries(Entries.payment("k", "2026-01-05", "A", "B", 1, "CNY")).build();
  private static final AppendResponse BOOKED = AppendResponse.newBuilder().addReceipts(Receipt.newBuilder().setJournal("j").setKey("k")).build();

  private final List<AutoCloseable> started = new ArrayList<>();

  /** Gives its answers to GetTopology, the last one for ever: a topology, the reason of a refusal, or a bare status. */
  private final class Scripted {
    final String name = InProcessServerBuilder.generateName();
    final List<Object> answers;
    final List<String> calls = new CopyOnWriteArrayList<>();

    Scripted(Object... answers) throws IOException {
      this.answers = new CopyOnWriteArrayList<>(answers);
      Server server = InProcessServerBuilder.forName(name).addService(service("tercet.v1.Admin", "GetTopology"))
          .addService(service("tercet.v1.Ledger", "Append", "Read")).build().start();
      started.add(server::shutdownNow);
    }

    private ServerServiceDefinition service(String serviceName, String... methods) {
      ServerServiceDefinition.Builder service = ServerServiceDefinition.builder(serviceName);
      for (String method : methods) {
        service.addMethod(MethodDescriptor.newBuilder(Request.BYTES, Request.BYTES).setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName(serviceName + "/" + method).build(), (call, headers) -> {
              answer(method, call);
              return new ServerCall.Listener<byte[]>() {};
            });
      }
      return service.build();
    }

    private void answer(String method, ServerCall<byte[], byte[]> call) {
      calls.add(method);
      Object answer = !method.equals("GetTopology") ? BOOKED : answers.size() > 1 ? answers.remove(0) : answers.get(0);
      if (answer instanceof Reason) {
        call.close(Status.UNAVAILABLE, CallsTest.trailersOf((Reason) answer));
      } else if (answer instanceof Status) {
        call.close((Status) answer, new Metadata());
      } else {
        call.sendHeaders(new Metadata());
        call.sendMessage(((Message) answer).toByteArray());
        call.close(Status.OK, new Metadata());
      }
    }
  }

  @AfterEach
  void stop() throws Exception {
    for (AutoCloseable each : started) {
      each.close();
    }
  }

  private TercetClient client(long deadlineMs, Scripted... nodes) {
    TercetClient client = TercetClient.builder(Arrays.stream(nodes).map(node -> node.name + ":1").toArray(String[]::new))
        .deadline(Duration.ofMillis(deadlineMs)).attemptTimeout(Duration.ofSeconds(30)).connectTimeout(Duration.ofSeconds(30))
        .channels((host, port, certificates) -> InProcessChannelBuilder.forName(host).build()).build();
    started.add(client);
    return client;
  }

  private static TopologyInfo atLevel(int level, int... speaks) {
    TopologyInfo.Builder topology = TopologyInfo.newBuilder().setLevel(level);
    Arrays.stream(speaks).forEach(one -> topology.addNodes(NodeInfo.newBuilder().setSpeaks(one)));
    return topology.build();
  }

  @Test
  void anOldClusterGetsNothingUntilItIsRaised() throws Exception {
    for (TopologyInfo old : Arrays.asList(atLevel(0, 0), atLevel(1, 1, 0), atLevel(2, 2), atLevel(4, 4), atLevel(4, 5))) {
      Scripted node = new Scripted(old);
      TercetClient client = client(60_000, node);
      Refused refusal = assertThrows(Refused.class, () -> client.append(APPEND));
      assertEquals("LEVEL_REFUSED " + old.getLevel(), refusal.reason() + " " + refusal.metadata().get("level"));
      assertEquals(Reason.LEVEL_REFUSED, assertThrows(Refused.class, client.safeRead("j", Cursor.START)::next).reason());
      assertEquals(Arrays.asList("GetTopology", "GetTopology"), node.calls);
      node.answers.set(0, atLevel(5, 5));
      assertEquals(BOOKED, client.append(APPEND));
    }
  }

  private void assertCallsOfTwoAppends(String calls, Object... answers) throws Exception {
    Scripted node = new Scripted(answers);
    TercetClient client = client(60_000, node);
    client.append(APPEND);
    client.append(APPEND);
    assertEquals(calls, String.join(" ", node.calls), Arrays.toString(answers));
  }

  @Test
  void onlyAPassedCheckIsRemembered() throws Exception {
    for (Object passing : Arrays.asList(atLevel(5, 5), atLevel(6, 6), Status.UNIMPLEMENTED, Reason.METHOD_UNKNOWN, atLevel(0))) {
      assertCallsOfTwoAppends("GetTopology Append Append", passing);
    }
    assertCallsOfTwoAppends("GetTopology Append GetTopology Append", Reason.PERMISSION_DENIED);
    assertCallsOfTwoAppends("GetTopology GetTopology GetTopology Append Append", atLevel(1, 0, 0), atLevel(1, 5, 0), atLevel(5, 5, 5));
    assertCallsOfTwoAppends("GetTopology GetTopology GetTopology Append Append", Reason.RATE_LIMITED, Status.UNAVAILABLE, atLevel(5, 5));
  }

  @Test
  void aNodeThatHasMissedTheRaiseDoesNotDecide() throws Exception {
    assertEquals(BOOKED, client(60_000, new Scripted(atLevel(4, 5)), new Scripted(Status.UNAVAILABLE), new Scripted(atLevel(5, 5))).append(APPEND));
  }

  @Test
  void aLostCheckLeavesNoOutcomeUnknown() throws Exception {
    Scripted node = new Scripted(Status.UNAVAILABLE);
    assertThrows(Unreachable.class, () -> client(500, node).append(APPEND));
    assertFalse(node.calls.contains("Append"));
    assertThrows(Refused.class, () -> client(60_000, new Scripted(Reason.OUTCOME_UNKNOWN, atLevel(4, 4))).append(APPEND));
  }

  @Test
  void concurrentFirstCallsShareOneCheck() throws Exception {
    Scripted node = new Scripted(atLevel(5, 5));
    TercetClient client = client(60_000, node);
    List<CompletableFuture<AppendResponse>> calls = new ArrayList<>();
    while (calls.size() < 32) {
      calls.add(client.appendAsync(APPEND));
    }
    calls.forEach(CompletableFuture::join);
    assertEquals("GetTopology", node.calls.get(0));
    assertEquals(1, Collections.frequency(node.calls, "GetTopology"));
  }
}
