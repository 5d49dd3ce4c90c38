package tercet.flink;

import java.nio.file.Paths;
import java.time.Duration;
import java.util.Collections;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import org.apache.flink.api.connector.source.Boundedness;
import org.apache.flink.api.connector.source.Source;
import org.apache.flink.api.connector.source.SourceReader;
import org.apache.flink.api.connector.source.SourceReaderContext;
import org.apache.flink.api.connector.source.SplitEnumerator;
import org.apache.flink.api.connector.source.SplitEnumeratorContext;
import org.apache.flink.core.io.SimpleVersionedSerializer;
import tercet.client.Cursor;
import tercet.client.EntryReader;
import tercet.client.TercetClient;

/**
 * The entries of some journals as an unbounded stream: each journal in order, and each entry once in the job's state. An entry's timestamp
 * is the time at which the leader has recorded it. If a journal's history forks, the job fails with {@link JournalUnreadable}.
 */
public final class TercetSource implements Source<JournalEntry, JournalSplit, Set<String>> {
  private static final long serialVersionUID = 1L;

  /** When an entry is given to the job. */
  public enum Durability {
    /** When every site holds it, so that a takeover by an intact site keeps it. The source waits while a site is away. */
    GEO,
    /** When it has the class of its journal. A takeover may then give up entries that the job has read, which stops the job. */
    CITY
  }

  private final String[] endpoints;
  private final TreeMap<String, String> starts;
  private final Durability durability;
  /** Null: no TLS. */
  private final String certificates;
  final Duration deadline;

  private TercetSource(Builder builder) {
    endpoints = builder.endpoints;
    starts = new TreeMap<>(builder.starts);
    durability = builder.durability;
    certificates = builder.certificates;
    deadline = builder.deadline;
  }

  /** The source dials these nodes, each {@code host:port}, and no others. */
  public static Builder builder(String... endpoints) {
    return new Builder(endpoints.clone());
  }

  /** The settings of a source. Each method throws an IllegalArgumentException for what cannot be used. */
  public static final class Builder {
    private final String[] endpoints;
    private final TreeMap<String, String> starts = new TreeMap<>();
    private Durability durability = Durability.GEO;
    private String certificates;
    private Duration deadline = Duration.ofMinutes(1);

    private Builder(String[] endpoints) {
      for (String endpoint : endpoints) {
        if (!endpoint.trim().matches("(https?://)?([\\w.-]+|\\[[0-9a-fA-F:.]+\\]):\\d{1,5}/?")) {
          throw new IllegalArgumentException("endpoint \"" + endpoint + "\" is not host:port");
        }
      }
      this.endpoints = endpoints;
    }

    /** Reads these journals from their first entries, unless a checkpoint has their cursors. */
    public Builder journals(String... names) {
      for (String name : names) {
        starts.putIfAbsent(checked(name), Cursor.START.toString());
      }
      return this;
    }

    /** Reads this journal behind a cursor, {@code SEQ:CHAIN_HASH} or {@code SEQ:}, unless a checkpoint has one. */
    public Builder startAfter(String journal, String cursor) {
      starts.put(checked(journal), Cursor.parse(cursor).toString());
      return this;
    }

    private static String checked(String name) {
      if (!name.matches("[a-z0-9_-]{1,64}")) {
        throw new IllegalArgumentException("\"" + name + "\" is not the name of a journal");
      }
      return name;
    }

    /** The default is GEO, the safe tail. */
    public Builder durability(Durability wanted) {
      durability = Objects.requireNonNull(wanted);
      return this;
    }

    /** A directory on every TaskManager with what {@code tercet certs client} has written. Null, the default: no TLS. */
    public Builder certificates(String directory) {
      certificates = directory;
      return this;
    }

    /** How long no node may serve a journal before the task fails, and Flink restarts it. The default is a minute. */
    public Builder deadline(Duration limit) {
      TercetClient.builder(endpoints).deadline(limit);
      deadline = limit;
      return this;
    }

    /** Opens no connection, and reads no file. */
    public TercetSource build() {
      if (starts.isEmpty() || endpoints.length == 0) {
        throw new IllegalArgumentException("a source needs an endpoint and a journal");
      }
      return new TercetSource(this);
    }
  }

  boolean reads(String journal) {
    return starts.containsKey(journal);
  }

  TercetClient connect() {
    TercetClient.Builder client = TercetClient.builder(endpoints).deadline(deadline);
    return (certificates == null ? client : client.certificates(Paths.get(certificates))).build();
  }

  EntryReader tail(TercetClient client, JournalSplit split) {
    Cursor after = Cursor.parse(split.cursor);
    return durability == Durability.GEO ? client.safeTail(split.journal, after) : client.tail(split.journal, after);
  }

  @Override
  public Boundedness getBoundedness() {
    return Boundedness.CONTINUOUS_UNBOUNDED;
  }

  @Override
  public SourceReader<JournalEntry, JournalSplit> createReader(SourceReaderContext context) {
    Unloading.guard(context.getUserCodeClassLoader());
    return new JournalReader(this, context);
  }

  @Override
  public SplitEnumerator<JournalSplit, Set<String>> createEnumerator(SplitEnumeratorContext<JournalSplit> context) {
    return restoreEnumerator(context, Collections.emptySet());
  }

  @Override
  public SplitEnumerator<JournalSplit, Set<String>> restoreEnumerator(SplitEnumeratorContext<JournalSplit> context, Set<String> assigned) {
    return new JournalEnumerator(context, starts, assigned);
  }

  @Override
  public SimpleVersionedSerializer<JournalSplit> getSplitSerializer() {
    return TextSerializer.SPLIT;
  }

  @Override
  public SimpleVersionedSerializer<Set<String>> getEnumeratorCheckpointSerializer() {
    return TextSerializer.JOURNALS;
  }
}
