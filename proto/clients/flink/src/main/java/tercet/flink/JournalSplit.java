package tercet.flink;

import org.apache.flink.api.connector.source.SourceSplit;

/** A journal, and the seq and chain hash of the last entry that the job has got of it. */
public final class JournalSplit implements SourceSplit {
  final String journal;
  /** As the client's Cursor writes it. */
  final String cursor;

  JournalSplit(String journal, String cursor) {
    this.journal = journal;
    this.cursor = cursor;
  }

  @Override
  public String splitId() {
    return journal;
  }

  @Override
  public String toString() {
    return journal + " after " + cursor;
  }
}
