package tercet.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import com.google.protobuf.Message;
import com.google.protobuf.TextFormat;
import io.grpc.*;
import io.grpc.inprocess.InProcessChannelBuilder;
import io.grpc.inprocess.InProcessServerBuilder;
import io.grpc.netty.NettyServerBuilder;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.*;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import tercet.internal.StatusOuterClass;
import tercet.internal.StatusOuterClass.Detail;
import tercet.internal.StatusOuterClass.ErrorInfo;
import tercet.v1.LedgerOuterClass.*;
import tercet.v1.Types.*;

/** What the conformance suite cannot make real nodes do, against scripted servers. The channels are the caller's own. */
@Timeout(120)
class CallsTest {
  private static final Entry PAYMENT = Entries.payment("k", "2026-01-05", "A", "B", 1, "CNY");
  private static final AppendRequest APPEND = AppendRequest.newBuilder().setJournal("j").addEntries(PAYMENT).build();

  private final List<AutoCloseable> started = new ArrayList<>();
  private final List<String> asked = new CopyOnWriteArrayList<>();

  private interface Script {
    void answer(byte[] request, ServerCall<byte[], byte[]> call) throws IOException;
  }

  @AfterEach
  void stop() throws Exception {
    for (AutoCloseable each : started) {
      each.close();
    }
  }

  private String serve(String methods, Script script) throws IOException {
    String name = InProcessServerBuilder.generateName();
    start(InProcessServerBuilder.forName(name), methods, script);
    return name + ":1";
  }

  private Server start(ServerBuilder<?> builder, String methods, Script script) throws IOException {
    ServerCallHandler<byte[], byte[]> handler = (call, headers) -> {
      call.request(1);
      return new ServerCall.Listener<byte[]>() {
        @Override
        public void onMessage(byte[] request) {
          try {
            script.answer(request, call);
          } catch (IOException error) {
            throw new AssertionError(error);
          }
        }
      };
    };
    ServerServiceDefinition.Builder service = ServerServiceDefinition.builder("tercet.v1.Ledger");
    for (String method : methods.split(" ")) {
      service.addMethod(MethodDescriptor.newBuilder(Request.BYTES, Request.BYTES)
          .setType(MethodDescriptor.MethodType.SERVER_STREAMING).setFullMethodName("tercet.v1.Ledger/" + method).build(), handler);
    }
    Server server = builder.addService(service.build()).build().start();
    started.add(server::shutdownNow);
    return server;
  }

  private TercetClient client(long deadlineMs, String... endpoints) {
    return client(deadlineMs, TercetClient.builder(endpoints));
  }

  private TercetClient client(long deadlineMs, TercetClient.Builder builder) {
    TercetClient client = builder.deadline(Duration.ofMillis(deadlineMs))
        .attemptTimeout(Duration.ofSeconds(30)).connectTimeout(Duration.ofSeconds(30))
        .channels((host, port, certificates) -> InProcessChannelBuilder.forName(host).build()).build();
    started.add(client);
    return client;
  }

  private static void send(ServerCall<byte[], byte[]> call, Status end, Message... messages) {
    call.sendHeaders(new Metadata());
    for (Message message : messages) {
      call.sendMessage(message.toByteArray());
    }
    if (end != null) {
      call.close(end, new Metadata());
    }
  }

  private static void refuse(ServerCall<byte[], byte[]> call, Reason reason) {
    call.close(Status.UNAVAILABLE, trailersOf(reason));
  }

  static Metadata trailersOf(Reason reason) {
    ErrorInfo info = ErrorInfo.newBuilder().setReason(reason.name()).setDomain("tercet.v1").build();
    Detail detail = Detail.newBuilder().setTypeUrl("type.googleapis.com/google.rpc.ErrorInfo").setValue(info.toByteString()).build();
    Metadata trailers = new Metadata();
    trailers.put(Failure.DETAILS, StatusOuterClass.Status.newBuilder().addDetails(detail).build().toByteArray());
    return trailers;
  }

  private static ReadResponse entries(long head, long... seqs) {
    ReadResponse.Builder message = ReadResponse.newBuilder().setHeadSeq(head);
    for (long seq : seqs) {
      message.addEntries(StoredEntry.newBuilder().setSeq(seq).setEntryHash(ByteString.copyFromUtf8("entry" + seq)).setChainHash(chainHash(seq)));
    }
    return message.build();
  }

  private static ByteString chainHash(long seq) {
    return seq == 0 ? ByteString.EMPTY : Hashes.sha256(chainHash(seq - 1).concat(ByteString.copyFromUtf8("entry" + seq)));
  }

  private static Script naming(long seq, String leader) {
    return (request, call) -> {
      Metadata headers = new Metadata();
      headers.put(Metadata.Key.of("tercet-leader", Metadata.ASCII_STRING_MARSHALLER), leader);
      call.sendHeaders(headers);
      call.sendMessage(AppendResponse.newBuilder().addReceipts(Receipt.newBuilder().setJournal("j").setKey("k").setSeq(seq)).build().toByteArray());
      call.close(Status.OK, new Metadata());
    };
  }

  @Test
  void aLeaderIsFollowedOnlyToAGivenEndpoint() throws Exception {
    String leader = serve("Append", naming(2, "none"));
    String follower = serve("Append", naming(1, leader));
    TercetClient both = client(60_000, follower, leader);
    TercetClient one = client(60_000, follower);
    for (long seq : new long[] {1, 2}) {
      assertEquals(seq, both.append("j", PAYMENT).get(0).getSeq());
      assertEquals(1, one.append("j", PAYMENT).get(0).getSeq());
    }
  }

  @Test
  void aPostMayComeInAnotherMessageThanItsHold() throws Exception {
    Entry held = PAYMENT.toBuilder().setKind(Entry.Kind.HOLD).setReferences(References.newBuilder().setEndToEndId("E")).build();
    StoredEntry hold = StoredEntry.newBuilder().setSeq(1).setEntry(held).build();
    StoredEntry withFate = hold.toBuilder().setFate(Fate.newBuilder().setState(Fate.State.POSTED)).build();
    StoredEntry post = StoredEntry.newBuilder().setSeq(2).setEntry(Entries.postHold("p", "2026-01-05", held)).build();
    FindEntriesResponse first = FindEntriesResponse.newBuilder().addEntries(withFate).setFollowHolds(true).build();
    FindEntriesResponse second = FindEntriesResponse.newBuilder().addEntries(post).build();
    TercetClient client = client(60_000, serve("FindEntries", (request, call) -> {
      asked.add("");
      // Without its hold, the POST is for another request.
      send(call, Status.OK, asked.size() == 1 ? FindEntriesResponse.getDefaultInstance() : first, second);
    }));
    FindEntriesResponse found = client.findEntries(FindEntriesRequest.newBuilder().addReferences("E").setFollowHolds(true).build());
    assertEquals(first.toBuilder().addEntries(post).build(), found);
  }

  @Test
  void aCallbackMayBlockAndACancelledContextEndsNothing() throws Exception {
    TercetClient client = client(60_000, serve("Append", naming(1, "none")));
    Context.CancellableContext cancelled = Context.current().withCancellation();
    cancelled.cancel(null);
    assertEquals(1, cancelled.call(() -> client.appendAsync(APPEND).thenApply(first -> client.appendAsync(APPEND).join())).get().getReceiptsCount());
  }

  @Test
  void aReceiptForAnotherRequestIsALostAttempt() throws Exception {
    Receipt own = Receipt.newBuilder().setJournal("j").setKey("k").setSeq(7).build();
    Receipt other = own.toBuilder().setSeq(1).build();
    AppendResponse[] answers = {
      AppendResponse.getDefaultInstance(),
      AppendResponse.newBuilder().addReceipts(other.toBuilder().setKey("other")).build(),
      AppendResponse.newBuilder().addReceipts(other.toBuilder().setJournal("other")).build(),
      AppendResponse.newBuilder().addReceipts(Receipt.newBuilder().setSeq(1)).build(),
      AppendResponse.newBuilder().addReceipts(other).addReceipts(other).build(),
      AppendResponse.newBuilder().addReceipts(other.toBuilder().setContentHash(chainHash(1))).build(),
      AppendResponse.newBuilder().addReceipts(other.toBuilder().setRefused(Refusal.newBuilder().setReason("LIMIT_EXCEEDED"))).build(),
      AppendResponse.newBuilder().addReceipts(own).build()};
    TercetClient client = client(60_000, serve("Append", (request, call) -> {
      asked.add("");
      send(call, Status.OK, answers[asked.size() - 1]);
    }));
    assertEquals(Arrays.asList(own), client.append(APPEND.toBuilder().setBriefReceipts(true).build()).getReceiptsList());
    AppendResponse brief = AppendResponse.newBuilder().addReceipts(Receipt.newBuilder().setSeq(6)).addReceipts(own).build();
    assertTrue(Answers.fits(APPEND.toBuilder().addEntries(PAYMENT).setBriefReceipts(true).build(), brief));
  }

  /** The worked example of WIRE.md. */
  @Test
  void theContentHashIsThatOfTheNodes() {
    Entry.Builder entry = Entries.payment("ord-29401", "2026-03-02", "SENDER", "清算行", 245200, "CZK").toBuilder().setPayload(ByteString.copyFromUtf8("rent"));
    entry.getReferencesBuilder().setEndToEndId("E2E-7").setUetr("eb6305c9-1f7f-49de-aed0-16487c27b42d");
    assertEquals(Cursor.parse("0:8fe1964bcb9ca832a6729b98f5e488dc25fbeec55c3e10cce32014cd11ca4d8e").chainHash(), Hashes.content(entry.build()));
  }

  @Test
  void aReadTakesNoAnswerToAnotherQuestion() throws Exception {
    TercetClient client = client(60_000, serve("Read GetBalances", (request, call) -> {
      asked.add("");
      boolean isForeign = asked.size() % 2 == 1;
      if (asked.size() <= 2) {
        send(call, Status.OK, GetBalancesResponse.newBuilder().addBalances(Balance.newBuilder().setAccount(isForeign ? "B" : "A")).build());
      } else {
        ReadResponse.Builder message = entries(2, 2).toBuilder();
        message.getEntriesBuilder(0).setChainHash(chainHash(isForeign ? 9 : 2));
        send(call, Status.OK, message.build());
      }
    }));
    assertEquals("A", client.getBalances(GetBalancesRequest.newBuilder().setAccount("A").build()).getBalances(0).getAccount());
    assertEquals(chainHash(2), client.read("j", new Cursor(1, chainHash(1))).next().getChainHash());
  }

  /** A takeover between the two calls can put other entries at the span's seqs. */
  @Test
  void aReadByTimeGivesNoEntryOutsideItsSpan() throws Exception {
    ReadResponse.Builder read = entries(2, 1, 2).toBuilder();
    read.getEntriesBuilder(0).setRecordedAtUs(1_000_000);
    read.getEntriesBuilder(1).setRecordedAtUs(2_000_000);
    GetRangeResponse range = GetRangeResponse.newBuilder().setFirstSeq(1).setCount(2).build();
    TercetClient client = client(60_000, serve("GetRange Read",
        (request, call) -> send(call, Status.OK, call.getMethodDescriptor().getFullMethodName().endsWith("/Read") ? read.build() : range)));
    Instant first = Instant.ofEpochSecond(1);
    Instant second = Instant.ofEpochSecond(2);
    assertEquals(1, client.readByTime("j", first, second.plusNanos(1)).next().getSeq());
    assertEquals(2, client.readNewestFirst("j", first, null).next().getSeq());
    assertThrows(HistoryForked.class, client.readByTime("j", first, second)::next);
    assertThrows(HistoryForked.class, client.readNewestFirst("j", first.plusNanos(1), null)::next);
  }

  @Test
  void conditionsGoWithRefuseAllConditional() throws Exception {
    List<AppendRequest> sent = new CopyOnWriteArrayList<>();
    TercetClient client = client(60_000, serve("Append", (request, call) -> {
      sent.add(AppendRequest.parseFrom(request));
      naming(1, "none").answer(request, call);
    }));
    Balance read = Balance.newBuilder().setAccount("A").setCurrency("CNY").setDebits("3").setCredits("5").setBalance("2").build();
    client.appendIf("j", Arrays.asList(Conditions.keyUnused("other"), Conditions.accountUnchanged(read), Conditions.balanceAtLeast("A", -7, "CNY"),
        Conditions.settlementAt(2, "CNY", Settlement.Stage.PREPARED)), PAYMENT);
    client.appendIfAsync("j", new ArrayList<>(), PAYMENT).get();
    AppendRequest.Builder conditional = APPEND.toBuilder();
    TextFormat.merge("on_refusal: REFUSE_ALL_CONDITIONAL conditions { key_unused: 'other' }"
        + " conditions { account_unchanged { account: 'A' currency: 'CNY' debits: '3' credits: '5' } }"
        + " conditions { balance_at_least { account: 'A' currency: 'CNY' amount: -7 } }"
        + " conditions { settlement_at { session: 2 currency: 'CNY' stage: PREPARED } }", conditional);
    assertEquals(Arrays.asList(conditional.build(), APPEND), sent);
  }

  @Test
  void aFailedConditionSettlesNoLostAttempt() throws Exception {
    TercetClient client = client(60_000, serve("Append", (request, call) -> {
      asked.add("");
      refuse(call, asked.size() == 2 ? Reason.OUTCOME_UNKNOWN : Reason.CONDITION_FAILED);
    }));
    List<Condition> conditions = Arrays.asList(Conditions.keyUnused("other"));
    assertEquals(Reason.CONDITION_FAILED, assertThrows(Refused.class, () -> client.appendIf("j", conditions, PAYMENT)).reason());
    assertThrows(OutcomeUnknown.class, () -> client.appendIf("j", conditions, PAYMENT));
    assertEquals(3, asked.size());
  }

  private static UnsettledSession unsettled(int number) {
    return UnsettledSession.newBuilder().setSession(Session.newBuilder().setNumber(number)).build();
  }

  @Test
  void unsettledSessionsGoOnBehindAnEmptyPageAndComeOnceAfterABreak() throws Exception {
    TercetClient client = client(60_000, serve("ListSessions", (request, call) -> {
      String token = ListSessionsRequest.parseFrom(request).getPageToken();
      asked.add(token);
      ListSessionsResponse.Builder page = ListSessionsResponse.newBuilder();
      if (asked.size() == 2) {
        call.close(Status.UNAVAILABLE, new Metadata());
      } else if (token.isEmpty()) {
        send(call, Status.OK, page.addSessions(unsettled(1)).setNextPageToken("a").build());
      } else {
        send(call, Status.OK, (token.equals("a") ? page.setNextPageToken("b") : page.addSessions(unsettled(9))).build());
      }
    }));
    assertEquals(Arrays.asList(unsettled(1), unsettled(9)), client.unsettledSessions("j"));
    assertEquals(Arrays.asList("", "a", "", "a", "b"), asked);
    assertEquals(2, client.unsettledSessionsAsync("j").thenApply(List::size).get());
    assertEquals("a", client.listSessions(ListSessionsRequest.getDefaultInstance()).getNextPageToken());
  }

  @Test
  void onlyThePlanThatWasAskedForIsTaken() throws Exception {
    SettlementPlan own = SettlementPlan.newBuilder().setSession(Session.newBuilder().setNumber(2)).setCurrency("CNY").setPrepare(APPEND).build();
    AppendRequest other = APPEND.toBuilder().setJournal("other").build();
    SettlementPlan[] answers = {own.toBuilder().setSession(Session.newBuilder().setNumber(3)).build(), own.toBuilder().setCurrency("EUR").build(),
      own.toBuilder().setPrepare(other).build(), own.toBuilder().setFinalise(other).build(), own, own};
    TercetClient client = client(60_000, serve("PlanSettlement", (request, call) -> {
      asked.add("");
      send(call, Status.OK, answers[asked.size() - 1]);
    }));
    for (String currency : new String[] {"CNY", ""}) {
      assertEquals(own, client.planSettlement(PlanSettlementRequest.newBuilder().setJournal("j").setSession(2).setCurrency(currency).build()));
    }
  }

  /** It answers once the gate is open, so that callbacks are attached in time. */
  private String serveBehind(CompletableFuture<Void> gate) throws IOException {
    return serve("Append", (request, call) -> gate.thenRun(() ->
        send(call, Status.OK, AppendResponse.newBuilder().addReceipts(Receipt.newBuilder().setJournal("j").setKey("k")).build())));
  }

  @Test
  void blockedCallbacksTakeFewThreadsAndHoldUpNoCall() throws Exception {
    CompletableFuture<Void> gate = new CompletableFuture<>();
    CompletableFuture<Void> unblocked = new CompletableFuture<>();
    TercetClient client = client(60_000, serveBehind(gate));
    Semaphore blocked = new Semaphore(0);
    List<CompletableFuture<?>> calls = new ArrayList<>();
    List<CompletableFuture<?>> callbacks = new ArrayList<>();
    for (int call = 0; call < 300; call++) {
      calls.add(client.appendAsync(APPEND));
      callbacks.add(calls.get(call).thenRun(() -> {
        blocked.release();
        unblocked.join();
        client.appendAsync(APPEND).thenApply(AppendResponse::getReceiptsCount).join();
      }));
    }
    gate.complete(null);
    calls.forEach(CompletableFuture::join);
    blocked.acquire(Workers.LIMIT);
    assertEquals(1, client.append(APPEND).getReceiptsCount());
    assertEquals(0, blocked.availablePermits());
    unblocked.complete(null);
    callbacks.forEach(CompletableFuture::join);
  }

  private String threadOfCallback(long deadlineMs, Executor executor) throws Exception {
    CompletableFuture<Void> gate = new CompletableFuture<>();
    TercetClient client = client(deadlineMs, TercetClient.builder(serveBehind(gate)).executor(executor));
    CompletableFuture<String> thread = new CompletableFuture<>();
    client.appendAsync(APPEND).whenComplete((answer, error) -> thread.complete(Thread.currentThread().getName()));
    gate.complete(null);
    return thread.get();
  }

  @Test
  void callbacksRunOnTheExecutorUnlessItRejectsOrDropsThem() throws Exception {
    assertEquals("own", threadOfCallback(60_000, task -> new Thread(task, "own").start()));
    assertEquals("tercet-client", threadOfCallback(600_000, task -> {
      throw new RejectedExecutionException();
    }));
    assertEquals("tercet-client", threadOfCallback(500, task -> { }));
  }

  @Test
  void callbacksRunEvenIfTheExecutorBlocksWhoeverBringsThem() throws Exception {
    CompletableFuture<Void> gate = new CompletableFuture<>();
    CompletableFuture<Void> room = new CompletableFuture<>();
    started.add(() -> room.complete(null));
    TercetClient client = client(1_000, TercetClient.builder(serveBehind(gate)).executor(task -> room.join()));
    CountDownLatch ended = new CountDownLatch(3 * Workers.LIMIT);
    for (int call = 0; call < 3 * Workers.LIMIT; call++) {
      client.appendAsync(APPEND).whenComplete((answer, error) -> ended.countDown());
    }
    gate.complete(null);
    assertTrue(ended.await(30, TimeUnit.SECONDS));
  }

  @Test
  void aCallBeyondTheMemoryLimitIsNotSent() throws Exception {
    TercetClient client = client(60_000, TercetClient.builder(serveBehind(new CompletableFuture<>())).maxPendingBytes(1));
    client.appendAsync(APPEND);
    assertTrue(assertThrows(Unreachable.class, () -> client.append(APPEND)).getMessage().contains("limit"));
  }

  @Test
  void aCallEndsEvenIfTheTransportNeverReports() throws Exception {
    try (TercetClient client = TercetClient.builder(serve("Append", naming(1, "none"))).deadline(Duration.ofMillis(200))
        .channels((host, port, certificates) -> InProcessChannelBuilder.forName(host).executor(task -> { }).build()).build()) {
      assertThrows(Unreachable.class, () -> client.append(APPEND));
    }
  }

  @Test
  void closingAndInterruptingLeaveAWriteUnderWayUnknown() throws Exception {
    Semaphore arrived = new Semaphore(0);
    TercetClient client = client(60_000, serve("Append", (request, call) -> arrived.release()));
    CompletableFuture<AppendResponse> call = client.appendAsync(APPEND);
    arrived.acquire();
    Thread.currentThread().interrupt();
    assertThrows(OutcomeUnknown.class, () -> client.append(APPEND));
    assertTrue(Thread.interrupted());
    client.close();
    assertInstanceOf(OutcomeUnknown.class, assertThrows(ExecutionException.class, call::get).getCause());
    assertThrows(IllegalStateException.class, () -> client.append(APPEND));
    assertThrows(IllegalStateException.class, client.tail("j", Cursor.START)::next);
  }

  @Test
  void callsBeyondTheLimitWaitAndAreNotSent() throws Exception {
    Semaphore arrived = new Semaphore(0);
    TercetClient client = client(60_000, serve("Append", (request, call) -> arrived.release()));
    for (int call = 0; call < Slots.LIMIT; call++) {
      client.appendAsync(APPEND);
    }
    CompletableFuture<AppendResponse> waiting = client.appendAsync(APPEND);
    arrived.acquire(Slots.LIMIT);
    client.close();
    assertInstanceOf(IllegalStateException.class, assertThrows(ExecutionException.class, waiting::get).getCause());
  }

  @Test
  void everyCallFreesItsSlot() throws Exception {
    TercetClient client = client(60_000, serve("Append", naming(1, "none")));
    for (int call = 0; call < 2 * Slots.LIMIT; call++) {
      client.appendAsync(APPEND).cancel(false);
    }
    assertEquals(1, client.append(APPEND).getReceiptsCount());
  }

  @Test
  void aStatementWaitsAtOneNodeAndIsBegunAgainAfterABreak() throws Exception {
    GetStatementResponse line = GetStatementResponse.newBuilder().addLines(StatementLine.getDefaultInstance()).build();
    String first = serve("GetStatement", (request, call) -> {
      asked.add("first");
      if (asked.size() < 3) {
        refuse(call, Reason.DAY_NOT_READY);
      } else {
        send(call, Status.UNAVAILABLE, line);
      }
    });
    String second = serve("GetStatement", (request, call) -> {
      asked.add("second");
      send(call, Status.OK, line, line);
    });
    assertEquals(2, client(60_000, first, second).getStatement(GetStatementRequest.getDefaultInstance()).getLinesCount());
    assertEquals(Arrays.asList("first", "first", "first", "second"), asked);
  }

  @Test
  void aReadDoesNotEndBeforeTheHeadThatItHasSeen() throws Exception {
    ReadResponse[] answers = {entries(2, 1), entries(1), entries(9, 2)};
    EntryReader reader = client(60_000, serve("Read", (encoded, call) -> {
      ReadRequest request = ReadRequest.parseFrom(encoded);
      asked.add(request.getFromSeq() + ".." + request.getToSeq() + " " + request.getAfterChainHash().equals(chainHash(request.getFromSeq() - 1)));
      send(call, Status.OK, answers[asked.size() - 1]);
    })).read("j", Cursor.START);
    assertEquals(1, reader.next().getSeq());
    assertEquals(2, reader.next().getSeq());
    assertNull(reader.next());
    assertEquals(Arrays.asList("1..0 true", "2..2 true", "2..2 true"), asked);
  }

  @Test
  void aGapIsNeverPassedOn() throws Exception {
    EntryReader reader = client(60_000, serve("Read", (request, call) -> send(call, Status.OK, entries(3, 1, 3)))).read("j", Cursor.START);
    assertTrue(assertThrows(OutcomeUnknown.class, reader::next).getMessage().contains("seq 3 where 2"));
  }

  @Test
  void aSilentReadEndsByTheDeadline() throws Exception {
    assertThrows(Unreachable.class, client(300, serve("Read", (request, call) -> send(call, null))).read("j", Cursor.START)::next);
  }

  @Test
  void anIdleTailOutlivesTheDeadlineAndEndsWhenItIsClosed() throws Exception {
    Semaphore opened = new Semaphore(0);
    EntryReader reader = client(2_500, serve("Tail", (request, call) -> {
      send(call, null);
      opened.release();
    })).tail("j", Cursor.START);
    FutureTask<StoredEntry> reading = new FutureTask<>(reader::next);
    new Thread(reading).start();
    opened.acquire(2);
    reader.close();
    assertNull(reading.get());
  }

  @Test
  void manyTailsLeaveRoomForCalls() throws Exception {
    Script append = naming(2, "none");
    ServerBuilder<?> narrow = NettyServerBuilder.forAddress(new InetSocketAddress("127.0.0.1", 0)).maxConcurrentCallsPerConnection(60)
        .permitKeepAliveTime(1, TimeUnit.SECONDS);
    Server server = start(narrow, "Append Tail", (request, call) -> {
      if (call.getMethodDescriptor().getFullMethodName().endsWith("Tail")) {
        send(call, null, entries(1, 1));
      } else {
        append.answer(request, call);
      }
    });
    try (TercetClient client = TercetClient.builder("127.0.0.1:" + server.getPort()).connectTimeout(Duration.ofSeconds(6)).build()) {
      for (int tail = 0; tail < 60; tail++) {
        assertEquals(1, client.tail("j", Cursor.START).next().getSeq());
      }
      assertEquals(2, client.append("j", PAYMENT).get(0).getSeq());
    }
  }

  @Test
  void aReaderPassesFullNodesWhicheverLeads() throws Exception {
    CompletableFuture<String> leader = new CompletableFuture<>();
    Script full = (request, call) -> {
      if (call.getMethodDescriptor().getFullMethodName().endsWith("Tail")) {
        refuse(call, Reason.OVERLOADED);
      } else {
        naming(1, leader.join()).answer(request, call);
      }
    };
    leader.complete(serve("Append Tail", full));
    String free = serve("Append Tail", (request, call) -> {
      if (call.getMethodDescriptor().getFullMethodName().endsWith("Tail")) {
        send(call, null, entries(1, 1));
      } else {
        full.answer(request, call);
      }
    });
    TercetClient client = client(10_000, leader.join(), serve("Append Tail", full), free);
    FutureTask<StoredEntry> reading = new FutureTask<>(client.tail("j", Cursor.START)::next);
    new Thread(reading).start();
    // Each answer names the leader.
    while (!reading.isDone()) {
      client.append(APPEND);
    }
    assertEquals(1, reading.get().getSeq());
  }

  @Test
  void anInterruptNeverLooksLikeTheEndOfATail() throws Exception {
    Thread reading = Thread.currentThread();
    EntryReader reader = client(60_000, serve("Tail", (request, call) -> {
      long from = TailRequest.parseFrom(request).getFromSeq();
      asked.add("" + from);
      if (asked.size() == 1) {
        reading.interrupt();
      } else {
        send(call, null, entries(from, from));
      }
    })).tail("j", Cursor.START);
    // First while it opens its call, then with an open one.
    for (long seq : new long[] {1, 2}) {
      assertThrows(Unreachable.class, reader::next);
      assertThrows(CancellationException.class, reader::next);
      assertTrue(Thread.interrupted());
      assertEquals(seq, reader.next().getSeq());
      reading.interrupt();
    }
    assertThrows(Unreachable.class, reader::next);
    reader.close();
    assertNull(reader.next());
    assertTrue(Thread.interrupted());
    assertEquals(Arrays.asList("1", "1", "2"), asked);
  }

  @Test
  void silenceAmidAReadCountsAgainstItsDeadline() throws Exception {
    EntryReader reader = client(2_000, serve("Read", (request, call) ->
        send(call, null, ReadRequest.parseFrom(request).getFromSeq() == 1 ? entries(2, 1) : entries(2)))).read("j", Cursor.START);
    reader.next();
    long began = System.nanoTime();
    assertThrows(Unreachable.class, reader::next);
    assertTrue(System.nanoTime() - began < TimeUnit.MILLISECONDS.toNanos(3_500));
  }

  private static ReadResponse safe(ReadResponse message) {
    return message.toBuilder().setDurabilityClass(DurabilityClass.GEO).build();
  }

  @Test
  void aSafeTailKeepsItsClassAndTakesNoMessageOfAnother() throws Exception {
    EntryReader reader = client(60_000, serve("Read Tail", (encoded, call) -> {
      if (call.getMethodDescriptor().getFullMethodName().endsWith("Read")) {
        send(call, Status.OK, safe(entries(1)));
        return;
      }
      TailRequest request = TailRequest.parseFrom(encoded);
      long from = request.getFromSeq();
      asked.add(from + " " + request.getDurabilityClass());
      if (asked.size() != 2) {
        send(call, Status.UNAVAILABLE, safe(entries(from)), safe(entries(from, from)));
      } else {
        send(call, null, entries(from, from));
      }
    })).safeTail("j");
    assertEquals(2, reader.next().getSeq());
    assertEquals(3, reader.next().getSeq());
    assertEquals(Arrays.asList("2 GEO", "3 GEO", "3 GEO"), asked);
  }

  @Test
  void anAnswerSaysWhetherLimitsWereJudgedOnTheNet() throws Exception {
    TercetClient client = client(60_000, serve("Append", (request, call) -> {
      asked.add("" + AppendRequest.parseFrom(request).getNetLimits());
      send(call, Status.OK, AppendResponse.newBuilder().addReceipts(Receipt.newBuilder().setJournal("j").setKey("k")).setNetLimits(asked.size() % 2 == 1).build());
    }));
    assertTrue(client.appendNet("j", PAYMENT).getNetLimits());
    assertFalse(client.appendNet("j", PAYMENT).getNetLimits());
    // An echo that was not asked for belongs to another request.
    assertFalse(client.append(APPEND).getNetLimits());
    assertEquals(Arrays.asList("true", "true", "false", "false"), asked);
  }

  @Test
  void theWarningsOfAnAppendAreLogged() throws Exception {
    TercetClient client = client(60_000, serve("Append", (request, call) -> {
      String key = asked.isEmpty() ? "other" : "k";
      asked.add(key);
      send(call, Status.OK, AppendResponse.newBuilder().addReceipts(Receipt.newBuilder().setJournal("j").setKey(key)).addWarnings("about " + key).build());
    }));
    List<String> logged = new CopyOnWriteArrayList<>();
    Logger logger = Logger.getLogger("tercet.client");
    logger.setFilter(record -> logged.add(record.getLevel() + " " + record.getMessage()));
    started.add(() -> logger.setFilter(null));
    client.append(APPEND);
    assertEquals(Arrays.asList("WARNING journal j: about k"), logged);
  }

  @Test
  void aForkHasItsOwnException() throws Exception {
    assertThrows(HistoryForked.class, client(60_000, serve("Tail", (request, call) -> refuse(call, Reason.HISTORY_FORKED))).tail("j", Cursor.START)::next);
  }

  @Test
  void notNowUntilTheDeadlineIsARefusalUnlessAnAttemptWasLost() throws Exception {
    Failure notNow = Failure.of(Status.UNAVAILABLE, trailersOf(Reason.NO_LEADER));
    Attempts attempts = new Attempts(true);
    assertNull(attempts.note("a1", notNow));
    assertNull(attempts.note("a2", new Failure(Failure.Kind.NOT_SENT, "")));
    assertEquals(Reason.NO_LEADER, assertInstanceOf(Refused.class, attempts.giveUp()).reason());
    assertNull(attempts.note("b1", Failure.of(Status.DEADLINE_EXCEEDED, new Metadata())));
    assertEquals(Reason.NO_LEADER, assertInstanceOf(OutcomeUnknown.class, attempts.giveUp()).lastRefusal().get().reason());
  }
}
