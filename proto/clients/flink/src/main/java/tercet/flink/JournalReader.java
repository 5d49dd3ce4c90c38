package tercet.flink;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.flink.api.connector.source.ReaderOutput;
import org.apache.flink.api.connector.source.SourceOutput;
import org.apache.flink.api.connector.source.SourceReader;
import org.apache.flink.api.connector.source.SourceReaderContext;
import org.apache.flink.core.io.InputStatus;
import org.apache.flink.metrics.Counter;
import org.apache.flink.metrics.Gauge;
import tercet.client.Cursor;
import tercet.client.TercetClient;

/**
 * Hands the entries of some journals to one subtask. Flink calls it on the task's thread alone, and no call waits for a node.
 *
 * <p>Invariants: a checkpoint has the cursor of the last entry that was handed over, never one that was only fetched. Each journal has an
 * output, and so a watermark, of its own. A journal that the job no longer names is not read, and keeps its cursor.
 */
final class JournalReader implements SourceReader<JournalEntry, JournalSplit> {
  private final TercetSource source;
  private final SourceReaderContext context;
  private final Counter recordsIn;
  private final List<Followed> followed = new ArrayList<>();
  private final List<JournalSplit> dormant = new ArrayList<>();
  private final TercetClient client;
  /** Whose turn it is, so that a busy journal starves no other. */
  private int turn;
  private boolean hasAllSplits;
  private boolean areOutputsSettled;
  private volatile CompletableFuture<Void> available = new CompletableFuture<>();

  private static final class Followed {
    String journal;
    String cursor;
    Fetcher fetcher;
    SourceOutput<JournalEntry> output;
    boolean isPaused;
    /** For the metric. */
    volatile long seq;
  }

  JournalReader(TercetSource source, SourceReaderContext context) {
    this.source = source;
    this.context = context;
    this.recordsIn = context.metricGroup().getIOMetricGroup().getNumRecordsInCounter();
    // Once the reader is registered, Flink would report a failure as an event that the task has lost.
    this.client = source.connect();
  }

  @Override
  public void start() {}

  @Override
  public void addSplits(List<JournalSplit> splits) {
    for (JournalSplit split : splits) {
      if (!source.reads(split.journal)) {
        dormant.add(split);
        continue;
      }
      Followed one = new Followed();
      one.journal = split.journal;
      one.cursor = split.cursor;
      one.seq = Cursor.parse(split.cursor).seq();
      one.fetcher = new Fetcher(split.journal, source.tail(client, split), source.deadline, this::wake);
      followed.add(one);
      context.metricGroup().addGroup("journal", split.journal).gauge("seq", (Gauge<Long>) () -> one.seq);
    }
  }

  @Override
  public void notifyNoMoreSplits() {
    hasAllSplits = true;
    wake();
  }

  @Override
  public InputStatus pollNext(ReaderOutput<JournalEntry> output) throws IOException, JournalUnreadable {
    if (hasAllSplits && !areOutputsSettled) {
      areOutputsSettled = true;
      // Neither may hold the job's watermark back. Before all splits are here, being idle would let it run ahead of them.
      dormant.forEach(split -> output.releaseOutputForSplit(split.journal));
      if (followed.isEmpty()) {
        output.markIdle();
      }
    }
    for (int tried = 0; tried < followed.size(); tried++) {
      turn = (turn + 1) % followed.size();
      Followed one = followed.get(turn);
      JournalEntry entry = one.isPaused ? null : one.fetcher.poll();
      if (entry != null) {
        one.output = one.output != null ? one.output : output.createOutputForSplit(one.journal);
        // First, because the job may change the entry. If it throws instead, the task fails and takes no checkpoint.
        one.cursor = entry.cursor;
        one.seq = entry.seq;
        recordsIn.inc();
        one.output.collect(entry, Math.floorDiv(entry.recordedAtMicros, 1000L));
        return InputStatus.MORE_AVAILABLE;
      }
    }
    return InputStatus.NOTHING_AVAILABLE;
  }

  /** The future is renewed before the look at the fetchers, so news that the look misses completes it. */
  @Override
  public CompletableFuture<Void> isAvailable() {
    if (available.isDone()) {
      available = new CompletableFuture<>();
    }
    if ((hasAllSplits && !areOutputsSettled) || followed.stream().anyMatch(one -> !one.isPaused && one.fetcher.hasNews())) {
      wake();
    }
    return available;
  }

  private void wake() {
    available.complete(null);
  }

  /** For watermark alignment. A paused journal's fetcher stops when its queue is full. */
  @Override
  public void pauseOrResumeSplits(Collection<String> toPause, Collection<String> toResume) {
    for (Followed one : followed) {
      one.isPaused = toPause.contains(one.journal) || (one.isPaused && !toResume.contains(one.journal));
    }
    wake();
  }

  @Override
  public List<JournalSplit> snapshotState(long checkpoint) {
    List<JournalSplit> splits = new ArrayList<>(dormant);
    followed.forEach(one -> splits.add(new JournalSplit(one.journal, one.cursor)));
    return splits;
  }

  @Override
  public void close() {
    followed.forEach(one -> one.fetcher.close());
    client.close();
  }
}
