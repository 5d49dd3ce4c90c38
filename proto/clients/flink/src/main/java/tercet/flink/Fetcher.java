package tercet.flink;

import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import tercet.client.Cursor;
import tercet.client.EntryReader;
import tercet.client.Reason;
import tercet.client.Refused;
import tercet.client.TercetException;
import tercet.v1.Types.StoredEntry;

/**
 * A thread that follows one journal, a bounded number of entries ahead of the task.
 *
 * <p>Invariant: it ends only when it is closed or with a failure, which the task gets behind the entries that came before it.
 */
final class Fetcher {
  private static final int AHEAD = 128;
  /** A node audits each read that it denies, so a missing journal is not asked for more often. */
  private static final Duration PAUSE = Duration.ofSeconds(1);

  private final String journal;
  private final EntryReader entries;
  private final Duration deadline;
  private final Runnable onNews;
  private final BlockingQueue<JournalEntry> ready = new ArrayBlockingQueue<>(AHEAD);
  private final Thread thread;
  private volatile Throwable failure;

  Fetcher(String journal, EntryReader entries, Duration deadline, Runnable onNews) {
    this.journal = journal;
    this.entries = entries;
    this.deadline = deadline;
    this.onNews = onNews;
    thread = new Thread(this::run, "tercet-source-" + journal);
    thread.setDaemon(true);
    thread.start();
  }

  private void run() {
    try {
      for (StoredEntry entry; (entry = next()) != null; ) {
        ready.put(JournalEntry.of(journal, entry, entries.cursor().toString()));
        onNews.run();
      }
    } catch (Throwable error) {
      failure = error;
      onNews.run();
    }
  }

  /** A journal that the job may not read appears not to exist, so this waits up to the deadline for the journal or the grant. */
  private StoredEntry next() throws TercetException, InterruptedException {
    for (Duration waited = Duration.ZERO; ; waited = waited.plus(PAUSE)) {
      try {
        return entries.next();
      } catch (Refused refusal) {
        boolean mayLackGrant = refusal.reason() == Reason.JOURNAL_NOT_FOUND || refusal.reason() == Reason.PERMISSION_DENIED;
        if (!mayLackGrant || waited.compareTo(deadline) >= 0) {
          throw refusal;
        }
      }
      Thread.sleep(PAUSE.toMillis());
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
    if (reason == Reason.HISTORY_FORKED) {
      throw new JournalUnreadable("the history of journal " + journal + " has forked: the cluster does not have entry " + last
          + ", which this job has read. A takeover or a restore has given it up, or this is another cluster. What the job has made of such"
          + " entries is void: undo it, and start from a savepoint before the fork, or anew", error);
    }
    if (reason == Reason.LEVEL_REFUSED) {
      throw new JournalUnreadable("journal " + journal + " cannot be read: " + error.getMessage(), error);
    }
    if (reason == Reason.JOURNAL_NOT_FOUND) {
      throw new IOException("the cluster has no journal " + journal + ", or its access table does not let this job read it", error);
    }
    throw new IOException("journal " + journal + " cannot be read behind seq " + last.seq() + ": " + error.getMessage(), error);
  }

  void close() {
    entries.close();
    thread.interrupt();
  }
}
