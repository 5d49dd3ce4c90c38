package tercet.client;

import com.google.protobuf.ByteString;
import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import tercet.client.Failure.Kind;
import tercet.v1.LedgerOuterClass.ReadRequest;
import tercet.v1.LedgerOuterClass.ReadResponse;
import tercet.v1.LedgerOuterClass.TailRequest;
import tercet.v1.Types.DurabilityClass;
import tercet.v1.Types.StoredEntry;

/**
 * Entries as one sequence, over as many calls as it takes. One thread reads, and any thread may close it.
 *
 * <p>Invariants: seqs are consecutive; every call names the chain hash of the entry before, so a reader never slips into another history.
 * A safe reader asks for class GEO in every call, and takes no message of another class.
 */
public final class EntryReader implements AutoCloseable {
  /** A tail that stays open for so long works, even if no entry comes. */
  private static final long STEADY = TimeUnit.SECONDS.toNanos(1);

  private final Caller caller;
  private final String journal;
  private final boolean isSafe;
  private final Queue<StoredEntry> waiting = new ArrayDeque<>();
  /** Null: this is a tail. */
  private ReadRequest read;
  /** The last seq that a node has promised for this read. */
  private long owed;
  /** Whether the open stream has brought a message. */
  private boolean hasMessage;
  private volatile Cursor cursor;
  private volatile Stream<ReadResponse> stream;
  private volatile CompletableFuture<Void> opening;
  private volatile boolean ended;
  /** Held during an attempt, which runs on a thread of its own and may outlast an interrupt. */
  private final Object attempting = new Object();
  /** An attempt that was begun before the latest one stops. */
  private volatile int interrupts;
  /** Whether the last call of {@link #next} has ended by an interrupt. */
  private boolean wasInterrupted;

  EntryReader(Caller caller, String journal, Cursor after, ReadRequest read, boolean isSafe) {
    this.isSafe = isSafe;
    this.caller = caller;
    this.journal = journal;
    this.cursor = after;
    this.read = read;
  }

  /**
   * Waits for the next entry. Returns null behind the last one of a read, and once the reader is closed. After an exception it can be asked
   * again, and goes on behind {@link #cursor}. An interrupt ends its call to the node, with {@link Unreachable}, and the thread's flag stays set.
   *
   * @throws HistoryForked a takeover has gone on without the cursor's entry
   * @throws CancellationException it is asked again while that flag is still set
   */
  public StoredEntry next() throws TercetException {
    if (wasInterrupted && !ended) {
      // A loop that asks again after every Unreachable must end, and null would look like the end of the entries.
      if (Thread.currentThread().isInterrupted()) {
        throw new CancellationException("the thread is still interrupted, and the reader stands behind seq " + cursor.seq());
      }
      synchronized (attempting) {
        wasInterrupted = false;
      }
    }
    while (!ended) {
      if (Thread.currentThread().isInterrupted()) {
        onInterrupt();
        throw new Unreachable("the thread was interrupted");
      }
      StoredEntry entry = waiting.poll();
      if (entry != null) {
        cursor = Cursor.after(entry);
        return entry;
      }
      if (read != null && read.getToSeq() > 0 && read.getToSeq() <= cursor.seq()) {
        break;
      }
      fetch();
    }
    close();
    return null;
  }

  /** The cursor of the entry that {@link #next} has returned last. */
  public Cursor cursor() {
    return cursor;
  }

  private void onInterrupt() {
    wasInterrupted = true;
    interrupts++;
    drop();
  }

  private void fetch() throws TercetException {
    Stream<ReadResponse> open = stream;
    long began = System.nanoTime();
    if (open != null) {
      try {
        // A read leaves half of its time to the other nodes.
        take(open, Math.min(caller.attemptTimeout, read == null ? caller.deadline : caller.deadline / 2));
        return;
      } catch (Failure failure) {
        // A silent tail is opened again, too: that shows whether its node is still there. A refusal that stands comes again.
        drop();
        if (ended || Thread.currentThread().isInterrupted()) {
          return;
        }
        if (read != null || failure.kind != Kind.SILENCE) {
          caller.router.leave(open.node, failure);
        }
      }
    }
    // Silence counts against a read, and not against a tail.
    reopen(read == null ? System.nanoTime() : began);
  }

  private void reopen(long began) throws TercetException {
    int before = interrupts;
    BooleanSupplier isWanted = () -> !ended && interrupts == before;
    opening = caller.readBlocking(journal, began, (node, left) -> {
      synchronized (attempting) {
        return isWanted.getAsBoolean() ? open(node, left, isWanted) : null;
      }
    });
    if (ended) {
      // close() may have seen the one before.
      opening.cancel(false);
    }
    try {
      Caller.await(opening, false);
    } catch (CancellationException closed) {
      // Only close() cancels it.
    } catch (Unreachable error) {
      if (Thread.currentThread().isInterrupted()) {
        onInterrupt();
      }
      throw error;
    }
  }

  /** One attempt. It has succeeded when entries have come, a read has ended, or a tail is steady. */
  private Void open(Node node, long left, BooleanSupplier isWanted) throws Failure {
    long end = System.nanoTime() + Math.min(caller.attemptTimeout, left);
    Stream<ReadResponse> open = new Stream<>(caller, node, request());
    stream = open;
    hasMessage = false;
    try {
      while (waiting.isEmpty() && isWanted.getAsBoolean()) {
        try {
          take(open, Math.min(STEADY, end - System.nanoTime()));
        } catch (Failure failure) {
          boolean isSilence = failure.kind == Kind.SILENCE;
          // A safe tail begins with a message.
          if (isSilence && read == null && open.hasBegun() && (hasMessage || !isSafe)) {
            break;
          }
          if (!isSilence || end - System.nanoTime() <= 0) {
            throw failure;
          }
        }
      }
    } catch (Failure failure) {
      drop();
      if (isWanted.getAsBoolean()) {
        throw failure;
      }
    }
    if (!isWanted.getAsBoolean()) {
      drop();
    }
    return null;
  }

  /** One attempt to learn the newest seq that every site holds. */
  static long safeHead(Caller caller, Node node, String journal, long nanos) throws Failure {
    // From the highest uint64, there is only the first message.
    ReadRequest read = ReadRequest.newBuilder().setJournal(journal).setFromSeq(-1).setDurabilityClass(DurabilityClass.GEO).build();
    try (Stream<ReadResponse> stream = new Stream<>(caller, node, new Request<>("Read", journal, read, ReadResponse.parser()))) {
      ReadResponse first = stream.take(Math.min(caller.attemptTimeout, nanos));
      if (first == null || first.getDurabilityClass() != DurabilityClass.GEO) {
        throw Answers.foreign();
      }
      return first.getHeadSeq();
    }
  }

  private Request<ReadResponse> request() {
    long from = cursor.seq() + 1;
    if (read == null) {
      TailRequest tail = TailRequest.newBuilder().setJournal(journal).setFromSeq(from).setAfterChainHash(cursor.chainHash())
          .setDurabilityClass(isSafe ? DurabilityClass.GEO : DurabilityClass.DURABILITY_CLASS_UNSPECIFIED).build();
      return new Request<>("Tail", journal, tail, ReadResponse.parser());
    }
    return new Request<>("Read", journal, read.toBuilder().setFromSeq(from).setAfterChainHash(cursor.chainHash()).build(), ReadResponse.parser());
  }

  private void take(Stream<ReadResponse> open, long nanos) throws Failure {
    ReadResponse message = open.take(nanos);
    if (message == null) {
      if (read == null || cursor.seq() < owed || (isSafe && !hasMessage)) {
        throw new Failure(Kind.LOST, "the stream has ended early");
      }
      ended = true;
      return;
    }
    if (isSafe && message.getDurabilityClass() != DurabilityClass.GEO) {
      throw Answers.foreign();
    }
    hasMessage = true;
    long due = cursor.seq();
    ByteString chainHash = cursor.chainHash();
    for (StoredEntry entry : message.getEntriesList()) {
      if (entry.getSeq() != ++due) {
        throw new Failure(Kind.UNEXPECTED, "it has sent seq " + entry.getSeq() + " where " + due + " was due");
      }
      if (!Answers.follows(chainHash, entry)) {
        throw Answers.foreign();
      }
      chainHash = entry.getChainHash();
    }
    if (read != null) {
      read = read.getToSeq() != 0 ? read : read.toBuilder().setToSeq(message.getHeadSeq()).build();
      owed = Math.max(owed, Math.min(read.getToSeq(), message.getHeadSeq()));
    }
    waiting.addAll(message.getEntriesList());
  }

  private void drop() {
    Stream<ReadResponse> open = stream;
    stream = null;
    if (open != null) {
      open.close();
    }
  }

  /** Ends the reader, also in a thread that waits for an entry. */
  @Override
  public void close() {
    ended = true;
    if (opening != null) {
      opening.cancel(false);
    }
    drop();
  }
}
