package tercet.flink;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeSet;
import org.apache.flink.api.connector.source.SplitEnumerator;
import org.apache.flink.api.connector.source.SplitEnumeratorContext;
import org.apache.flink.api.connector.source.SplitsAssignment;

/**
 * Deals the journals out to the readers. It calls no node.
 *
 * <p>Invariant: a journal is given out once. From then on its cursor is in some reader's state, which Flink moves when the job is rescaled.
 */
final class JournalEnumerator implements SplitEnumerator<JournalSplit, Set<String>> {
  private final SplitEnumeratorContext<JournalSplit> context;
  /** The cursor at which each journal begins. */
  private final SortedMap<String, String> starts;
  private final Set<String> assigned;

  JournalEnumerator(SplitEnumeratorContext<JournalSplit> context, SortedMap<String, String> starts, Set<String> assigned) {
    this.context = context;
    this.starts = starts;
    this.assigned = new TreeSet<>(assigned);
  }

  @Override
  public void addReader(int subtask) {
    List<JournalSplit> splits = new ArrayList<>();
    int at = 0;
    for (Map.Entry<String, String> start : starts.entrySet()) {
      if (at++ % context.currentParallelism() == subtask && assigned.add(start.getKey())) {
        splits.add(new JournalSplit(start.getKey(), start.getValue()));
      }
    }
    // Together, so that no journal moves the reader's watermark before the others are there.
    if (!splits.isEmpty()) {
      context.assignSplits(new SplitsAssignment<>(Map.of(subtask, splits)));
    }
    context.signalNoMoreSplits(subtask);
  }

  /** No checkpoint has these, so their reader gets them from the start when it is back. */
  @Override
  public void addSplitsBack(List<JournalSplit> splits, int subtask) {
    splits.forEach(split -> assigned.remove(split.journal));
  }

  @Override
  public Set<String> snapshotState(long checkpoint) {
    return new TreeSet<>(assigned);
  }

  @Override
  public void start() {}

  @Override
  public void handleSplitRequest(int subtask, String host) {}

  @Override
  public void close() {}
}
