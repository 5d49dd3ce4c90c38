package tercet.flink;

import java.io.IOException;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import tercet.client.Cursor;
import tercet.client.EntryReader;
import tercet.client.Reason;
import tercet.client.Refused;
import tercet.v1.Types.StoredEntry;

/**
 * A thread that follows one journal, a bounded number of entries ahead of the task.
 *
 * <p>Invariant: it ends only when it is closed or with a failure, which the task gets behind the entries that came before it.
 */
final class Fetcher {
  private static final int AHEAD = 128;

  private final String journal;
  private final EntryReader entries;
  private final Runnable onNews;
  private final BlockingQueue<JournalEntry> ready = new ArrayBlockingQueue<>(AHEAD);
  private final Thread thread;
  private volatile Throwable failure;

  Fetcher(String journal, EntryReader entries, Runnable onNews) {
    this.journal = journal;
    this.entries = entries;
    this.onNews = onNews;
    thread = new Thread(this::run, "tercet-source-" + journal);
    thread.setDaemon(true);
    thread.start();
  }

  private void run() {
    try {
      for (StoredEntry entry; (entry = entries.next()) != null; ) {
        ready.put(JournalEntry.of(journal, entry, entries.cursor().toString()));
        onNews.run();
      }
    } catch (Throwable error) {
      failure = error;
      onNews.run();
    }
  }

  boolean hasNews() {
    return !ready.isEmpty() || failure != null;
  }

  /** The next entry, or null if none has come. */
  JournalEntry poll() throws IOException, JournalUnreadable {
    Throwable error = failure;
    JournalEntry entry = ready.poll();
    if (entry != null || error == null) {
      return entry;
    }
    Cursor last = entries.cursor();
    Reason reason = error instanceof Refused ? ((Refused) error).reason() : null;
    if (reason == Reason.HISTORY_FORKED || (reason == Reason.JOURNAL_NOT_FOUND && !last.chainHash().isEmpty())) {
      throw new JournalUnreadable("the history of journal " + journal + " has forked: the cluster does not have entry " + last
          + ", which this job has read. A takeover or a restore has given it up, or this is another cluster. What the job has made of such"
          + " entries is void: undo it, and start from a savepoint before the fork, or anew", error);
    }
    if (reason == Reason.LEVEL_REFUSED) {
      throw new JournalUnreadable("journal " + journal + " has no safe tail: " + error.getMessage() + ". With Durability.CITY the source needs"
          + " none, and may then read entries that a takeover gives up", error);
    }
    if (reason == Reason.JOURNAL_NOT_FOUND) {
      throw new JournalUnreadable("the cluster has no journal " + journal, error);
    }
    throw new IOException("journal " + journal + " cannot be read behind seq " + last.seq() + ": " + error.getMessage(), error);
  }

  void close() {
    entries.close();
    thread.interrupt();
  }
}
