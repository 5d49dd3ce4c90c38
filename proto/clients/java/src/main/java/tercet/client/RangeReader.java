package tercet.client;

import java.time.Instant;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Deque;
import tercet.v1.LedgerOuterClass.GetRangeRequest;
import tercet.v1.LedgerOuterClass.GetRangeResponse;
import tercet.v1.LedgerOuterClass.ReadRequest;
import tercet.v1.Types.StoredEntry;

/** The entries of a span of time, for one thread. No call stays open between two entries, so it needs no closing. */
public final class RangeReader {
  private static final int WINDOW = 256;

  private final TercetClient client;
  private final GetRangeRequest span;
  private final boolean newestFirst;
  /** The seqs that are not fetched yet. */
  private long first;
  private long count;
  private Deque<StoredEntry> window = new ArrayDeque<>();
  private StoredEntry previous;

  RangeReader(TercetClient client, String journal, Instant since, Instant until, boolean newestFirst) throws TercetException {
    GetRangeRequest.Builder span = GetRangeRequest.newBuilder().setJournal(journal);
    if (since != null) {
      span.setSinceUs(microseconds(since));
    }
    if (until != null) {
      span.setUntilUs(microseconds(until));
    }
    this.span = span.build();
    GetRangeResponse range = client.getRange(this.span);
    this.client = client;
    this.newestFirst = newestFirst;
    this.first = range.getFirstSeq();
    this.count = range.getCount();
  }

  /** Rounding up keeps the meaning of both bounds. */
  private static long microseconds(Instant moment) {
    return Math.addExact(Math.multiplyExact(moment.getEpochSecond(), 1_000_000L), (moment.getNano() + 999L) / 1_000);
  }

  /** The next entry, or null behind the last one. */
  public StoredEntry next() throws TercetException {
    if (window.isEmpty() && count > 0) {
      fetch();
    }
    previous = newestFirst ? window.pollLast() : window.pollFirst();
    return previous;
  }

  private void fetch() throws TercetException {
    long size = Math.min(count, WINDOW);
    long from = newestFirst ? first + count - size : first;
    Deque<StoredEntry> fetched = new ArrayDeque<>();
    try (EntryReader entries = client.read(ReadRequest.newBuilder().setJournal(span.getJournal()).setFromSeq(from).setToSeq(from + size - 1).build())) {
      for (StoredEntry entry = entries.next(); entry != null; entry = entries.next()) {
        fetched.add(entry);
      }
    }
    if (fetched.size() != size || !fetched.stream().allMatch(this::isInside) || previous != null && !adjoins(fetched)) {
      throw new HistoryForked(Collections.emptyMap(), "entries have been replaced during the read: begin again");
    }
    window = fetched;
    first += newestFirst ? 0 : size;
    count -= size;
  }

  /** A takeover may have put other entries at the span's seqs. */
  private boolean isInside(StoredEntry entry) {
    long at = entry.getRecordedAtUs();
    return (!span.hasSinceUs() || at >= span.getSinceUs()) && (!span.hasUntilUs() || at < span.getUntilUs());
  }

  private boolean adjoins(Deque<StoredEntry> fetched) {
    return newestFirst ? Answers.follows(fetched.getLast().getChainHash(), previous) : Answers.follows(previous.getChainHash(), fetched.getFirst());
  }
}
