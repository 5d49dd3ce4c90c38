package tercet.client;

import com.google.protobuf.CodedOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.logging.Logger;
import tercet.client.Caller.FirstAttempt;
import tercet.client.Failure.Kind;
import tercet.v1.LedgerOuterClass.AppendManyRequest;
import tercet.v1.LedgerOuterClass.AppendManyResponse;
import tercet.v1.LedgerOuterClass.AppendRequest;
import tercet.v1.LedgerOuterClass.AppendResponse;
import tercet.v1.LedgerOuterClass.AppendStreamResponse;
import tercet.v1.Types.Entry;

/**
 * Sends the small appends that wait at one moment as one call of AppendMany. All times are nanoseconds.
 *
 * <p>Invariants: only first attempts are combined, and each has its own outcome. A request waits only behind calls in flight, or for the
 * callbacks of an answer, which often append again. Each keeps its slot, so a message has fewer requests than a node allows, and all of them can be repeated alone.
 */
final class Combiner {
  private static final Logger LOG = Logger.getLogger("tercet.client");
  /** The answers of a message come together, so it takes only requests that a node decides quickly. */
  private static final Set<Entry.Kind> QUICK_KINDS =
      EnumSet.of(Entry.Kind.PAYMENT, Entry.Kind.ADJUSTMENT, Entry.Kind.NOTE, Entry.Kind.HOLD, Entry.Kind.POST, Entry.Kind.VOID, Entry.Kind.ACCOUNT);
  private static final int SMALL_ENTRIES = 16;
  private static final int SMALL_BYTES = 16 << 10;
  private static final int MESSAGE_BYTES = 256 << 10;
  /** Requests wait while so many calls of their queue are in flight. */
  private static final int IN_FLIGHT = 2;
  /** How long they wait behind the last one at most. */
  static final long LONGEST_WAIT = TimeUnit.MILLISECONDS.toNanos(2);
  /** They wait so many times as long for callbacks. Small messages would slow a busy process down further. */
  private static final int GATHERING_WAITS = 5;
  /** How long a node that takes no AppendMany gets none. */
  private static final long PAUSE = TimeUnit.SECONDS.toNanos(5);
  /** A node that denies it writes an audit record each time. */
  private static final long PAUSE_AFTER_DENIAL = TimeUnit.SECONDS.toNanos(60);

  private final Caller caller;
  private final long longestWait;
  /** Guarded by this, as the queues are. */
  private final Map<List<Object>, Queue> queues = new HashMap<>();

  /** The appends to one node and journal in one class: a slow journal or class holds up no other. */
  private final class Queue {
    final List<Object> key;
    List<FirstAttempt<AppendResponse>> waiting = new ArrayList<>();
    int bytes;
    int inFlight;
    /** Answered messages whose callbacks are due. They still count as in flight. */
    int gathering;
    long waitsUntil;

    Queue(List<Object> key) {
      this.key = key;
    }

    /** Counts a call, and returns what it takes. */
    List<FirstAttempt<AppendResponse>> depart() {
      List<FirstAttempt<AppendResponse>> leaving = waiting;
      waiting = new ArrayList<>();
      bytes = 0;
      inFlight++;
      waitsUntil = System.nanoTime() + longestWait;
      return leaving;
    }
  }

  Combiner(Caller caller, long longestWait) {
    this.caller = caller;
    this.longestWait = longestWait;
  }

  CompletableFuture<AppendResponse> append(AppendRequest asked) {
    Request<AppendResponse> request =
        new Request<>("Append", asked.getJournal(), asked, AppendResponse.parser()).expecting(answer -> accept(asked, answer));
    boolean hasClauses = asked.getConditionsCount() > 0 || asked.getRepeatsReferencesOfCount() > 0 || asked.getNotRepeated();
    boolean mayJoin = !hasClauses && request.encoded.length <= SMALL_BYTES && asked.getEntriesCount() <= SMALL_ENTRIES;
    for (int at = 0; mayJoin && at < asked.getEntriesCount(); at++) {
      mayJoin = QUICK_KINDS.contains(asked.getEntries(at).getKind());
    }
    int durability = asked.getDurabilityClassValue();
    return mayJoin ? caller.write(request, first -> join(first, durability)) : caller.write(request);
  }

  /** Checks that an answer belongs to the request, and logs its warnings. A callback for that would cost every append a change of thread. */
  private static boolean accept(AppendRequest asked, AppendResponse answer) {
    if (!Answers.fits(asked, answer)) {
      return false;
    }
    for (String warning : answer.getWarningsList()) {
      LOG.warning("journal " + asked.getJournal() + ": " + warning);
    }
    return true;
  }

  private void join(FirstAttempt<AppendResponse> first, int durability) {
    long now = System.nanoTime();
    // A message ends by its earliest deadline, so a request that is short of time stays out.
    if (!first.node.combines() || caller.isShortOfTime(first.endsAt - now)) {
      first.alone.run();
      return;
    }
    Queue queue;
    List<FirstAttempt<AppendResponse>> leaving;
    synchronized (this) {
      queue = queues.computeIfAbsent(Arrays.<Object>asList(first.node, first.request.journal, durability), Queue::new);
      List<FirstAttempt<AppendResponse>> waiting = queue.waiting;
      waiting.add(first);
      queue.bytes += first.request.encoded.length;
      if ((queue.inFlight >= IN_FLIGHT || queue.gathering > 0) && queue.waitsUntil - now > 0 && queue.bytes <= MESSAGE_BYTES - SMALL_BYTES) {
        if (waiting.size() == 1) {
          Threads.after(Math.min(queue.waitsUntil - now, longestWait), () -> overtake(queue, waiting, true));
        }
        return;
      }
      leaving = queue.depart();
    }
    send(queue, leaving);
  }

  /** The calls in flight are slow: these requests leave unless they have left. */
  private void overtake(Queue queue, List<FirstAttempt<AppendResponse>> waiting, boolean mayWaitOn) {
    synchronized (this) {
      if (queue.waiting != waiting) {
        return;
      }
      if (mayWaitOn && queue.gathering > 0) {
        Threads.after((GATHERING_WAITS - 1) * longestWait, () -> overtake(queue, waiting, false));
        return;
      }
      queue.depart();
    }
    send(queue, waiting);
  }

  /** What the callbacks append leaves as one message when they have run. Otherwise the first would leave alone, and hold up the others. */
  private void gather(Queue queue, List<Runnable> steps) {
    synchronized (this) {
      queue.gathering++;
      queue.waitsUntil = System.nanoTime() + GATHERING_WAITS * longestWait;
    }
    steps.forEach(Runnable::run);
    caller.callbacks.afterwards(() -> onAnswer(queue, true));
  }

  private synchronized boolean isBusy(Queue queue) {
    return queue.inFlight > 1;
  }

  private void onAnswer(Queue queue, boolean hasGathered) {
    List<FirstAttempt<AppendResponse>> leaving;
    synchronized (this) {
      queue.inFlight--;
      queue.gathering -= hasGathered ? 1 : 0;
      if (queue.waiting.isEmpty() || queue.gathering > 0 || (queue.inFlight >= IN_FLIGHT && !hasGathered)) {
        if (queue.inFlight == 0) {
          queues.remove(queue.key);
        }
        return;
      }
      leaving = queue.depart();
    }
    send(queue, leaving);
  }

  private void send(Queue queue, List<FirstAttempt<AppendResponse>> leaving) {
    List<FirstAttempt<AppendResponse>> members = new ArrayList<>(leaving.size());
    long now = System.nanoTime();
    long left = Long.MAX_VALUE;
    for (FirstAttempt<AppendResponse> first : leaving) {
      if (first.call.isSettled() || caller.router.isClosed() || first.endsAt - now <= 0) {
        // Its call sees the same, and ends without sending.
        first.alone.run();
      } else {
        members.add(first);
        left = Math.min(left, first.endsAt - now);
      }
    }
    if (members.isEmpty()) {
      onAnswer(queue, false);
      return;
    }
    FirstAttempt<AppendResponse> first = members.get(0);
    if (members.size() == 1) {
      caller.attempt(first.node, first.request, left, Caller.once((answer, failure) -> {
        if (isBusy(queue)) {
          gather(queue, Arrays.<Runnable>asList(() -> first.done.accept(answer, failure)));
        } else {
          onAnswer(queue, false);
          first.done.accept(answer, failure);
        }
      }));
      return;
    }
    Request<AppendManyResponse> many = new Request<>("tercet.v1.Ledger/AppendMany", first.request.journal, encode(members), AppendManyResponse.parser());
    caller.attempt(first.node, many, left, Caller.once((response, failure) -> {
      gather(queue, failure == null ? answered(members, response) : failed(members, failure));
    }));
  }

  private static byte[] encode(List<FirstAttempt<AppendResponse>> members) {
    int size = 0;
    for (FirstAttempt<AppendResponse> member : members) {
      size += CodedOutputStream.computeByteArraySize(AppendManyRequest.REQUESTS_FIELD_NUMBER, member.request.encoded);
    }
    byte[] encoded = new byte[size];
    CodedOutputStream out = CodedOutputStream.newInstance(encoded);
    try {
      for (FirstAttempt<AppendResponse> member : members) {
        out.writeByteArray(AppendManyRequest.REQUESTS_FIELD_NUMBER, member.request.encoded);
      }
    } catch (IOException noRoom) {
      throw new UncheckedIOException(noRoom);
    }
    return encoded;
  }

  /** The next step of each member after the message has failed. */
  private static List<Runnable> failed(List<FirstAttempt<AppendResponse>> members, Failure failure) {
    Reason reason = failure.refusal == null ? null : failure.refusal.reason();
    if (reason == Reason.PERMISSION_DENIED) {
      members.get(0).node.pauseCombining(PAUSE_AFTER_DENIAL);
    } else if (reason == Reason.METHOD_UNKNOWN || reason == Reason.LEVEL_REFUSED || failure.kind == Kind.UNEXPECTED) {
      members.get(0).node.pauseCombining(PAUSE);
    }
    // A refusal of the message is no verdict on its requests.
    boolean isDefinite = reason != null || failure.isUnimplemented;
    Failure lost = new Failure(Kind.LOST, failure.getMessage());
    List<Runnable> steps = new ArrayList<>();
    for (FirstAttempt<AppendResponse> member : members) {
      steps.add(isDefinite ? member.alone : () -> member.done.accept(null, lost));
    }
    return steps;
  }

  /** The next step of each member after the message was answered. */
  private List<Runnable> answered(List<FirstAttempt<AppendResponse>> members, AppendManyResponse response) {
    if (response.getAnswersCount() != members.size()) {
      return failed(members, new Failure(Kind.LOST, "it has given " + response.getAnswersCount() + " answers to " + members.size() + " requests"));
    }
    List<Runnable> steps = new ArrayList<>();
    for (int at = 0; at < members.size(); at++) {
      FirstAttempt<AppendResponse> member = members.get(at);
      AppendStreamResponse answer = response.getAnswers(at);
      if (answer.hasAppended() && !member.request.isAnsweredBy(answer.getAppended())) {
        // Then the refusals, which name no request, may be misplaced, too.
        return failed(members, Answers.foreign());
      }
      Failure failure = failureIn(answer);
      Reason reason = failure == null || failure.refusal == null ? null : failure.refusal.reason();
      // These two may be due to the other requests.
      boolean goesAlone = reason == Reason.OVERLOADED || reason == Reason.STREAM_ABORTED;
      steps.add(goesAlone ? member.alone : () -> member.done.accept(answer.getAppended(), failure));
    }
    return steps;
  }

  /** Null: the answer has receipts that count. */
  private Failure failureIn(AppendStreamResponse answer) {
    Failure failure = null;
    if (!answer.hasAppended()) {
      failure = answer.hasRefused() ? Failure.of(answer.getRefused()) : new Failure(Kind.LOST, "the answer has no result");
    }
    boolean isVoid = !caller.router.isCurrent(answer.getEpoch()) && (failure == null || failure.isFinal());
    return isVoid ? Caller.formerEpoch(answer.getEpoch()) : failure;
  }
}
