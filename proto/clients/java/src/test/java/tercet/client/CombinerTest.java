package tercet.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import com.google.protobuf.Message;
import io.grpc.*;
import io.grpc.inprocess.InProcessChannelBuilder;
import io.grpc.inprocess.InProcessServerBuilder;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.*;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import tercet.v1.LedgerOuterClass.*;
import tercet.v1.Types.*;

/** Appends that travel together, against a server whose calls the test answers by hand. */
@Timeout(120)
class CombinerTest {
  private static final long NEVER = TimeUnit.MINUTES.toNanos(10);

  private final List<AutoCloseable> started = new ArrayList<>();
  private final BlockingQueue<Arrived> arrived = new LinkedBlockingQueue<>();
  private Router router;
  private Combiner combiner;
  private Arrived stalled;

  private static final class Arrived {
    ServerCall<byte[], byte[]> call;
    byte[] request;

    void answer(Message message) {
      call.sendHeaders(new Metadata());
      call.sendMessage(message.toByteArray());
      call.close(Status.OK, new Metadata());
    }

    void refuse(Reason reason) {
      call.close(Status.UNAVAILABLE, CallsTest.trailersOf(reason));
    }
  }

  @AfterEach
  void stop() throws Exception {
    for (AutoCloseable each : started) {
      each.close();
    }
  }

  /** Makes a client with two calls in flight. */
  private void start(long longestWait) throws Exception {
    ServerServiceDefinition.Builder service = ServerServiceDefinition.builder("tercet.v1.Ledger");
    for (String method : Arrays.asList("Append", "AppendMany")) {
      service.addMethod(MethodDescriptor.newBuilder(Request.BYTES, Request.BYTES).setType(MethodDescriptor.MethodType.UNARY)
          .setFullMethodName("tercet.v1.Ledger/" + method).build(), (call, headers) -> {
            call.request(1);
            return new ServerCall.Listener<byte[]>() {
              @Override
              public void onMessage(byte[] request) {
                Arrived next = new Arrived();
                next.call = call;
                next.request = request;
                arrived.add(next);
              }
            };
          });
    }
    String name = InProcessServerBuilder.generateName();
    Server server = InProcessServerBuilder.forName(name).addService(service.build()).build().start();
    started.add(server::shutdownNow);
    router = new Router(Collections.singletonList(name + ":1"), null, (host, port, certificates) -> InProcessChannelBuilder.forName(host).build());
    started.add(router::close);
    combiner = new Combiner(new Caller(router, Duration.ofMinutes(10), Duration.ofMinutes(4), Duration.ofMinutes(1), null, Long.MAX_VALUE), longestWait);
    for (int call = 0; call < 2; call++) {
      append("stalled");
      stalled = next("Append");
    }
  }

  private static AppendRequest.Builder request(String key) {
    return AppendRequest.newBuilder().setJournal("j").addEntries(Entries.payment(key, "2026-01-05", "A", "B", 1, "CNY"));
  }

  /** It has joined its queue on return, because the node needs no health check. */
  private CompletableFuture<AppendResponse> append(String key) {
    router.choose("j").onAnswer();
    return combiner.append(request(key).build());
  }

  private Arrived next(String method) throws InterruptedException {
    Arrived next = arrived.take();
    assertEquals("tercet.v1.Ledger/" + method, next.call.getMethodDescriptor().getFullMethodName());
    return next;
  }

  /** Lets the waiting requests leave, and requires that they are these. */
  private Arrived message(String... keys) throws Exception {
    stalled.answer(answers("stalled").getAnswers(0).getAppended());
    Arrived message = next("AppendMany");
    AppendManyRequest.Builder expected = AppendManyRequest.newBuilder();
    for (String key : keys) {
      expected.addRequests(request(key));
    }
    assertEquals(expected.build(), AppendManyRequest.parseFrom(message.request));
    return message;
  }

  /** A key in capitals names the reason of its refusal. */
  private static AppendManyResponse answers(String... keys) {
    AppendManyResponse.Builder response = AppendManyResponse.newBuilder();
    for (String key : keys) {
      AppendStreamResponse.Builder answer = response.addAnswersBuilder().setEpoch(key.equals("void") ? 1 : 2);
      if (Character.isUpperCase(key.charAt(0))) {
        answer.setRefused(Refusal.newBuilder().setCode(Status.Code.UNAVAILABLE.value()).setReason(key));
      } else {
        answer.setAppended(AppendResponse.newBuilder().addReceipts(Receipt.newBuilder().setJournal("j").setKey(key)));
      }
    }
    return response.build();
  }

  /** So many attempts come alone. Their refusal stands only if no attempt was lost. */
  private void refuseAlone(int attempts) throws InterruptedException {
    for (int attempt = 0; attempt < attempts; attempt++) {
      next("Append").refuse(Reason.LIMIT_EXCEEDED);
    }
  }

  private static String end(CompletableFuture<AppendResponse> call) throws InterruptedException {
    try {
      return call.get().getReceipts(0).getKey();
    } catch (ExecutionException failed) {
      Throwable error = failed.getCause();
      return error instanceof Refused ? ((Refused) error).reason().name() : error.getClass().getSimpleName();
    }
  }

  @Test
  void postsAndVoidsAreCombined() throws Exception {
    start(NEVER);
    Entry held = Entries.hold("h", "2026-01-05", "A", "B", 1, "CNY");
    for (Entry entry : Arrays.asList(Entries.postHold("p", "2026-01-05", held), Entries.voidHold("v", "2026-01-05", held))) {
      router.choose("j").onAnswer();
      combiner.append(request("").setEntries(0, entry).build());
    }
    stalled.answer(answers("stalled").getAnswers(0).getAppended());
    assertEquals(2, AppendManyRequest.parseFrom(next("AppendMany").request).getRequestsCount());
  }

  @Test
  void netLimitsStayWithTheirRequest() throws Exception {
    start(NEVER);
    CompletableFuture<AppendResponse> plain = append("a");
    CompletableFuture<AppendResponse> net = combiner.append(request("b").setNetLimits(true).build());
    stalled.answer(answers("stalled").getAnswers(0).getAppended());
    Arrived message = next("AppendMany");
    assertEquals(AppendManyRequest.newBuilder().addRequests(request("a")).addRequests(request("b").setNetLimits(true)).build(),
        AppendManyRequest.parseFrom(message.request));
    AppendManyResponse.Builder answers = answers("a", "b").toBuilder();
    answers.getAnswersBuilder(1).getAppendedBuilder().setNetLimits(true);
    message.answer(answers.build());
    assertEquals(Arrays.asList(false, true), Arrays.asList(plain.get().getNetLimits(), net.get().getNetLimits()));
  }

  @Test
  void eachRequestHasItsOwnOutcome() throws Exception {
    start(NEVER);
    String[] keys = {"a", "KEY_CONFLICT", "b", "OVERLOADED", "STREAM_ABORTED", "NO_LEADER", "OUTCOME_UNKNOWN", "OF_A_LATER_VERSION", "void"};
    String[] ends = {"a", "KEY_CONFLICT", "b", "LIMIT_EXCEEDED", "LIMIT_EXCEEDED", "LIMIT_EXCEEDED", "OutcomeUnknown", "OutcomeUnknown", "OutcomeUnknown"};
    List<CompletableFuture<AppendResponse>> calls = new ArrayList<>();
    for (String key : keys) {
      calls.add(append(key));
    }
    message(keys).answer(answers(keys));
    refuseAlone(6);
    for (int at = 0; at < keys.length; at++) {
      assertEquals(ends[at], end(calls.get(at)), keys[at]);
    }
  }

  private void spoil(Consumer<Arrived> how, String end) throws Exception {
    start(NEVER);
    List<CompletableFuture<AppendResponse>> calls = Arrays.asList(append("a"), append("b"));
    how.accept(message("a", "b"));
    refuseAlone(2);
    for (CompletableFuture<AppendResponse> call : calls) {
      assertEquals(end, end(call));
    }
  }

  @Test
  void aRefusedMessageIsNoAttemptAndEndsTheCombining() throws Exception {
    spoil(message -> message.call.close(Status.UNIMPLEMENTED, new Metadata()), "LIMIT_EXCEEDED");
    for (Reason reason : Arrays.asList(Reason.METHOD_UNKNOWN, Reason.LEVEL_REFUSED, Reason.PERMISSION_DENIED)) {
      spoil(message -> message.refuse(reason), "LIMIT_EXCEEDED");
    }
    for (String key : Arrays.asList("c", "d", "e")) {
      append(key);
      next("Append");
    }
  }

  @Test
  void aLostMessageIsALostAttemptOfEachRequest() throws Exception {
    spoil(message -> message.call.close(Status.UNAVAILABLE, new Metadata()), "OutcomeUnknown");
    spoil(message -> message.call.close(Status.PERMISSION_DENIED, new Metadata()), "OutcomeUnknown");
    spoil(message -> message.answer(answers("b")), "OutcomeUnknown");
    spoil(message -> message.answer(answers("b", "a")), "OutcomeUnknown");
    spoil(message -> message.answer(answers("KEY_CONFLICT", "a")), "OutcomeUnknown");
  }

  @Test
  void stalledCallsHoldUpNoOther() throws Exception {
    start(TimeUnit.MILLISECONDS.toNanos(500));
    append("a");
    next("Append");
  }

  @Test
  void otherJournalsAndClassesAndLargeRequestsDoNotWait() throws Exception {
    start(NEVER);
    combiner.append(request("a").setJournal("other").build());
    combiner.append(request("b").setDurabilityClass(DurabilityClass.GEO).build());
    combiner.append(request("c").addAllEntries(Collections.nCopies(16, request("c").getEntries(0))).build());
    refuseAlone(3);
  }

  @Test
  void conditionsAndRepeatedReferencesGoAlone() throws Exception {
    start(NEVER);
    combiner.append(request("a").addConditions(Conditions.keyUnused("other")).setOnRefusal(AppendRequest.OnRefusal.REFUSE_ALL_CONDITIONAL).build());
    combiner.append(request("b").addRepeatsReferencesOf(1).build());
    combiner.append(request("c").setNotRepeated(true).build());
    refuseAlone(3);
  }

  @Test
  void aCancelledCallOrABlockedCallbackHarmsNoOther() throws Exception {
    start(NEVER);
    append("unsent").cancel(false);
    CompletableFuture<AppendResponse> cancelled = append("a");
    CompletableFuture<AppendResponse> blocking = append("b");
    CompletableFuture<AppendResponse> last = append("c");
    CompletableFuture<AppendResponse> blocked = blocking.thenApply(answer -> last.join());
    Arrived message = message("a", "b", "c");
    cancelled.cancel(false);
    message.answer(answers("a", "b", "c"));
    assertEquals("c", end(blocked));
  }

  @Test
  void closingLeavesOnlyWhatWasSentUnknown() throws Exception {
    start(NEVER);
    CompletableFuture<AppendResponse> sent = append("a");
    append("b");
    message("a", "b");
    CompletableFuture<AppendResponse> unsent = append("c");
    assertFalse(unsent.isDone());
    router.close();
    assertEquals(Arrays.asList("OutcomeUnknown", "IllegalStateException"), Arrays.asList(end(sent), end(unsent)));
  }
}
