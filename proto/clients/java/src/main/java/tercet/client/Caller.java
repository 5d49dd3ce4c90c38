package tercet.client;

import com.google.protobuf.Empty;
import com.google.protobuf.Message;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor.MethodType;
import io.grpc.Status;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.Predicate;
import tercet.client.Failure.Kind;

/**
 * Makes attempts until a call ends. All times are nanoseconds.
 *
 * <p>Invariants: a request counts as not sent only if it was never given to gRPC, whose errors do not tell a refused connection from a broken
 * one: a node that has not just answered is probed first. The steps of a call never block, and run on the transport's threads and
 * the timer. The application's callbacks never run there.
 */
final class Caller {
  private static final Metadata.Key<String> LEADER = Metadata.Key.of("tercet-leader", Metadata.ASCII_STRING_MARSHALLER);
  private static final Request<Empty> PROBE = new Request<>("grpc.health.v1.Health/Check", "", new byte[0], Empty.parser());
  private static final long FIRST_PAUSE = TimeUnit.MILLISECONDS.toNanos(5);
  private static final long LONGEST_PAUSE = TimeUnit.MILLISECONDS.toNanos(200);
  /** A shorter attempt would only turn a definite outcome into an unknown one. */
  private static final long SHORTEST_ATTEMPT = TimeUnit.MILLISECONDS.toNanos(100);
  /** A large request gets the time that it needs at 32 kB a second, as it does at the node. */
  private static final long NANOS_PER_BYTE = 31_250;
  /** How often calls are looked for that the transport has not ended, and how long after their deadline they are ended. */
  private static final long SWEEP = TimeUnit.MILLISECONDS.toNanos(100);
  /** A call counts as so many bytes, and three times its encoded request. */
  private static final long CALL_BYTES = 1024;

  /** Starts one attempt, which has {@code left} at most. It calls {@code done} once, with its result or its failure. Neither blocks. */
  interface Attempt<T> {
    void start(Node node, long left, BiConsumer<T, Failure> done);
  }

  /** An attempt that blocks its thread. */
  interface BlockingAttempt<T> {
    T make(Node node, long left) throws Failure;
  }

  /** A write that is ready for its first attempt. Whoever takes it calls either {@code done} or {@code alone}, once. */
  static final class FirstAttempt<T> {
    final Node node;
    final Request<T> request;
    final long endsAt;
    /** It is done if the caller has cancelled it. */
    final Outcome<T> call;
    /** As for an {@link Attempt}. */
    final BiConsumer<T, Failure> done;
    /** Says that the request was not carried out. The call then makes its own attempt, unless it has to end. */
    final Runnable alone;

    FirstAttempt(Node node, Request<T> request, long endsAt, Outcome<T> call, BiConsumer<T, Failure> done, Runnable alone) {
      this.node = node;
      this.request = request;
      this.endsAt = endsAt;
      this.call = call;
      this.done = done;
      this.alone = alone;
    }
  }

  final Router router;
  final long deadline;
  final long attemptTimeout;
  final long connectTimeout;
  private final LevelGuard level = new LevelGuard(this);
  private final Slots slots = new Slots();
  final Callbacks callbacks;
  private final Workers collectors = new Workers();
  private final Set<Call<?>> underWay = ConcurrentHashMap.newKeySet();
  private final AtomicBoolean isSweepDue = new AtomicBoolean();
  private final long maxBytes;
  /** What the calls hold whose callbacks have not begun. */
  private final AtomicLong heldBytes = new AtomicLong();

  Caller(Router router, Duration deadline, Duration attemptTimeout, Duration connectTimeout, Executor executor, long maxBytes) {
    this.callbacks = new Callbacks(executor);
    this.maxBytes = maxBytes;
    this.router = router;
    this.deadline = deadline.toNanos();
    this.attemptTimeout = attemptTimeout.toNanos();
    this.connectTimeout = Math.min(connectTimeout.toNanos(), this.attemptTimeout);
  }

  <R> CompletableFuture<R> write(Request<R> request) {
    return unary(request, true).beginInTurn();
  }

  /** A write whose first attempt is left to {@code sender}. */
  <R> CompletableFuture<R> write(Request<R> request, Consumer<FirstAttempt<R>> sender) {
    Call<R> call = unary(request, true);
    call.first = (node, left, done) -> sender.accept(new FirstAttempt<>(node, request, call.endsAt, call.result, done, () -> call.send(node)));
    return call.beginInTurn();
  }

  <R> CompletableFuture<R> read(Request<R> request) {
    return unary(request, false).beginInTurn();
  }

  /** A read whose attempts take several exchanges. */
  <T> CompletableFuture<T> readBy(String journal, Attempt<T> attempt) {
    return new Call<T>(journal, 0, false, attempt).beginInTurn();
  }

  private <R> Call<R> unary(Request<R> request, boolean writes) {
    return new Call<R>(request.journal, request.encoded.length, writes, (node, left, done) -> attempt(node, request, left, done));
  }

  /** One attempt of a call with one answer. */
  <R> void attempt(Node node, Request<R> request, long left, BiConsumer<R, Failure> done) {
    exchange(node, request, Math.min(attemptTimeout + request.encoded.length * NANOS_PER_BYTE, left), done);
  }

  /** Whether a call that has so long left has spent much of its time on waiting. */
  boolean isShortOfTime(long left) {
    return left < Math.min(attemptTimeout, deadline / 2);
  }

  /** All messages of a stream, merged. One that breaks off is begun again, so the answer is whole and from one node. */
  <R extends Message> CompletableFuture<R> collect(Request<R> request) {
    return collect(request, whole -> true);
  }

  /** The same for an answer that shows only as a whole whether it is for this request. */
  <R extends Message> CompletableFuture<R> collect(Request<R> request, Predicate<R> fits) {
    return new Call<R>(request.journal, request.encoded.length, false, (node, left, done) -> {
      long end = System.nanoTime() + left;
      collectors.execute(() -> finish(() -> merge(node, request, fits, end), done));
    }).beginInTurn();
  }

  private <R extends Message> R merge(Node node, Request<R> request, Predicate<R> fits, long end) throws Failure {
    Message.Builder whole = request.decode(new byte[0]).toBuilder();
    try (Stream<R> stream = new Stream<>(this, node, request)) {
      for (R part; (part = stream.take(Math.min(attemptTimeout, end - System.nanoTime()))) != null; ) {
        whole.mergeFrom(part);
      }
    }
    @SuppressWarnings("unchecked") // It is built by an R's builder.
    R merged = (R) whole.build();
    if (!fits.test(merged)) {
      throw Answers.foreign();
    }
    return merged;
  }

  /** For a thread that waits for the result: each such call has one thread more. Its attempts end in time by themselves. */
  <T> CompletableFuture<T> readBlocking(String journal, long began, BlockingAttempt<T> attempt) {
    Call<T> call = new Call<T>(journal, 0, false, (node, left, done) -> {
      if (!Threads.start(() -> finish(() -> attempt.make(node, left), done))) {
        done.accept(null, new Failure(Kind.NOT_SENT, "this process cannot start a thread"));
      }
    });
    call.endsAt = began + deadline;
    call.attemptsEndInTime = true;
    return call.begin();
  }

  /** A transport without threads, or one that is stuck, does not keep its deadlines. */
  private void sweep() {
    isSweepDue.set(false);
    underWay.forEach(Call::endIfOverdue);
    if (!underWay.isEmpty()) {
      planSweep();
    }
  }

  private void planSweep() {
    if (!isSweepDue.get() && !isSweepDue.getAndSet(true)) {
      Threads.after(SWEEP, this::sweep);
    }
  }

  /** Waits for a call. An interrupt ends it, and leaves the thread's flag set. */
  static <T> T await(CompletableFuture<T> call, boolean writes) throws TercetException {
    ((Outcome<T>) call).isPrivate = true;
    try {
      return call.get();
    } catch (InterruptedException interrupt) {
      call.cancel(false);
      Thread.currentThread().interrupt();
      throw writes ? new OutcomeUnknown("the outcome is unknown: the thread was interrupted", null) : new Unreachable("the thread was interrupted");
    } catch (ExecutionException ended) {
      // It was made on another thread, whose stack tells the caller nothing.
      Throwable error = ended.getCause().fillInStackTrace();
      if (error instanceof IllegalStateException) {
        throw (IllegalStateException) error;
      }
      throw (TercetException) error;
    }
  }

  private interface Step<T> {
    T take() throws Failure;
  }

  /** Whatever goes wrong in an attempt, its call hears of it. */
  private static <T> void finish(Step<T> step, BiConsumer<T, Failure> done) {
    T result = null;
    Failure failure = null;
    try {
      result = step.take();
    } catch (Failure failed) {
      failure = failed;
    } catch (RuntimeException | Error error) {
      failure = new Failure(Kind.UNEXPECTED, error.toString());
    }
    done.accept(result, failure);
  }

  private <R> void exchange(Node node, Request<R> request, long limit, BiConsumer<R, Failure> done) {
    ClientCall.Listener<byte[]> listener = new ClientCall.Listener<byte[]>() {
      private Metadata headers = new Metadata();
      private byte[] answer;

      @Override
      public void onHeaders(Metadata received) {
        headers = received;
      }

      @Override
      public void onMessage(byte[] message) {
        answer = message;
      }

      @Override
      public void onClose(Status status, Metadata trailers) {
        finish(() -> {
          if (!status.isOk()) {
            throw failed(node, status, headers, trailers);
          }
          answered(node, request.journal, headers);
          if (answer == null) {
            throw new Failure(Kind.LOST, "the answer has no message");
          }
          return request.decode(answer);
        }, done);
      }
    };
    try {
      request.send(node.channel, MethodType.UNARY, CallOptions.DEFAULT.withDeadlineAfter(limit, TimeUnit.NANOSECONDS), router.epoch(), listener);
    } catch (RuntimeException | Error error) {
      listener.onClose(Status.UNKNOWN.withCause(error), new Metadata());
    }
  }

  private static long epochIn(Metadata metadata) {
    String text = metadata.get(Request.EPOCH);
    try {
      return text == null ? 0 : Math.max(Long.parseLong(text), 0);
    } catch (NumberFormatException garbled) {
      return 0;
    }
  }

  static Failure formerEpoch(long epoch) {
    return new Failure(Kind.LOST, "it is in epoch " + epoch + ", which is over");
  }

  /** The meaning of a failed gRPC call. */
  Failure failed(Node node, Status status, Metadata headers, Metadata trailers) {
    Failure failure = Failure.of(status, trailers);
    if (failure.refusal != null) {
      node.onAnswer();
    }
    long epoch = Math.max(epochIn(headers), epochIn(trailers));
    // "Not now" is true in any epoch. A judgement of the request rests on a journal that may be void.
    return !router.isCurrent(epoch) && failure.isFinal() ? formerEpoch(epoch) : failure;
  }

  /** Takes note of an answer, and throws if it does not count. */
  void answered(Node node, String journal, Metadata headers) throws Failure {
    long epoch = epochIn(headers);
    if (!router.isCurrent(epoch)) {
      throw formerEpoch(epoch);
    }
    node.onAnswer();
    router.follow(journal, headers.get(LEADER));
  }

  /** One call. Its steps follow each other: wait for a slot, choose, probe and check the level if needed, attempt, then the end or a pause. */
  private final class Call<T> {
    private final Outcome<T> result = new Outcome<>();
    private final AtomicBoolean origin = Callbacks.running();
    private final AtomicBoolean hasEnded = new AtomicBoolean();
    /** It does not change once the call has begun. */
    private long endsAt = System.nanoTime() + deadline;
    private final String journal;
    private final boolean writes;
    private final Attempts attempts;
    private final Attempt<T> attempt;
    /** It takes the place of the next attempt, unless it is null. */
    private Attempt<T> first;
    private long step = FIRST_PAUSE;
    private final long bytes;
    private boolean hasSlot;
    private boolean attemptsEndInTime;
    /** Guarded by this, as {@code attempts} is. */
    private boolean isInAttempt;

    Call(String journal, int requestBytes, boolean writes, Attempt<T> attempt) {
      this.journal = journal;
      this.bytes = CALL_BYTES + 3L * requestBytes;
      this.writes = writes;
      this.attempts = new Attempts(writes);
      this.attempt = attempt;
      heldBytes.addAndGet(bytes);
    }

    CompletableFuture<T> begin() {
      underWay.add(this);
      planSweep();
      probe(router.choose(journal));
      return result;
    }

    /** It needs no timer while it waits: the calls before it end by their deadlines, which are earlier. */
    CompletableFuture<T> beginInTurn() {
      if (heldBytes.get() > Math.max(maxBytes, bytes)) {
        heldBytes.addAndGet(-bytes);
        result.completeExceptionally(new Unreachable("the call was not sent: this client's unfinished calls hold " + maxBytes + " bytes, which is its limit"));
        return result;
      }
      hasSlot = true;
      return slots.takeOr(this::onTurn) ? begin() : result;
    }

    private void onTurn() {
      if (isShortOfTime(endsAt - System.nanoTime()) && !router.isClosed()) {
        end(null, new Unreachable("the call was not sent: it has waited too long behind others of this client"));
      } else {
        begin();
      }
    }

    /** The slot is free before the caller's callbacks run, which may wait for another call. */
    private void end(T answer, Exception error) {
      if (hasEnded.getAndSet(true)) {
        return;
      }
      underWay.remove(this);
      if (hasSlot) {
        slots.release();
      }
      if (result.isPrivate || result.isSettled()) {
        heldBytes.addAndGet(-bytes);
        result.settle(answer, error);
        return;
      }
      result.settle(answer, error);
      callbacks.run(() -> {
        heldBytes.addAndGet(-bytes);
        result.publish();
      }, origin, endsAt);
    }

    private synchronized void giveUp() {
      end(null, router.isClosed() ? attempts.onClose() : attempts.giveUp());
    }

    synchronized void endIfOverdue() {
      if (System.nanoTime() - endsAt > SWEEP && !(isInAttempt && attemptsEndInTime)) {
        attempts.note("this client", new Failure(isInAttempt ? Kind.LOST : Kind.NOT_SENT, "the transport has not ended the attempt by the deadline"));
        giveUp();
      }
    }

    /** False: the call has ended, and nothing may be sent. */
    private synchronized boolean enterAttempt() {
      isInAttempt = !hasEnded.get();
      return isInAttempt;
    }

    private synchronized TercetException note(Node node, Failure failure) {
      isInAttempt = false;
      return endsAt - System.nanoTime() > 0 ? attempts.note(node.endpoint, failure) : attempts.noteLate(node.endpoint, failure);
    }

    private void probe(Node node) {
      if (router.isClosed() || result.isSettled()) {
        giveUp();
      } else if (node.isFresh()) {
        checkLevel(node);
      } else {
        node.redial();
        exchange(node, PROBE, Math.min(connectTimeout, endsAt - System.nanoTime()), once((answer, failure) -> {
          if (failure != null && failure.kind == Kind.LOST) {
            onFailure(node, new Failure(Kind.NOT_SENT, "cannot connect: " + router.explain(failure.getMessage())));
          } else {
            checkLevel(node);
          }
        }));
      }
    }

    private void checkLevel(Node node) {
      level.require(node, endsAt, failure -> {
        if (failure == null) {
          send(node);
        } else {
          onFailure(node, failure);
        }
      });
    }

    private void send(Node node) {
      long left = endsAt - System.nanoTime();
      if (router.isClosed() || result.isSettled()) {
        giveUp();
      } else if (left <= 0) {
        onFailure(node, new Failure(Kind.NOT_SENT, "the deadline has passed while connecting"));
      } else if (enterAttempt()) {
        Attempt<T> next = first != null ? first : attempt;
        first = null;
        next.start(node, left, once((answer, failure) -> {
          if (failure == null) {
            end(answer, null);
          } else {
            onFailure(node, failure);
          }
        }));
      }
    }

    private void onFailure(Node node, Failure failure) {
      Reason reason = failure.refusal == null ? null : failure.refusal.reason();
      // Another node would only begin to build the same day file.
      boolean stays = failure.isFinal() || reason == Reason.DAY_NOT_READY;
      // The answers to other calls would lead back to the full node.
      boolean movesOn = reason == Reason.OVERLOADED && !writes;
      if (!stays) {
        router.leave(node, failure);
      }
      TercetException error = note(node, failure);
      long pause = ThreadLocalRandom.current().nextLong(step / 2, step);
      step = Math.min(step * 2, LONGEST_PAUSE);
      if (error != null) {
        end(null, error);
      } else if (endsAt - System.nanoTime() > pause + SHORTEST_ATTEMPT) {
        Threads.after(pause, () -> probe(stays ? node : movesOn ? router.after(node) : router.choose(journal)));
      } else {
        giveUp();
      }
    }
  }

  /** A channel may both throw and close its listener. A call that went on twice could overlook a lost attempt. */
  static <T> BiConsumer<T, Failure> once(BiConsumer<T, Failure> done) {
    AtomicBoolean called = new AtomicBoolean();
    return (result, failure) -> {
      if (!called.getAndSet(true)) {
        done.accept(result, failure);
      }
    };
  }
}
