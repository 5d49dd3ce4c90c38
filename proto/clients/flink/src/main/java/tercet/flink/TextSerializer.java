package tercet.flink;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Function;
import org.apache.flink.core.io.SimpleVersionedSerializer;

/** What checkpoints hold: words with blanks between them. Neither a journal's name nor a cursor has a blank. Savepoints outlive releases. */
final class TextSerializer<T> implements SimpleVersionedSerializer<T> {
  static final TextSerializer<JournalSplit> SPLIT =
      new TextSerializer<>(split -> Arrays.asList(split.journal, split.cursor), words -> new JournalSplit(words.get(0), words.get(1)));
  static final TextSerializer<Set<String>> JOURNALS = new TextSerializer<>(journals -> journals, TreeSet::new);

  private static final int VERSION = 1;

  private final Function<T, Collection<String>> toWords;
  private final Function<List<String>, T> ofWords;

  private TextSerializer(Function<T, Collection<String>> toWords, Function<List<String>, T> ofWords) {
    this.toWords = toWords;
    this.ofWords = ofWords;
  }

  @Override
  public int getVersion() {
    return VERSION;
  }

  @Override
  public byte[] serialize(T state) {
    return String.join(" ", toWords.apply(state)).getBytes(StandardCharsets.UTF_8);
  }

  @Override
  public T deserialize(int version, byte[] bytes) throws IOException {
    if (version != VERSION) {
      throw new IOException("the state of the Tercet source has version " + version + ", and this source reads only " + VERSION);
    }
    return ofWords.apply(bytes.length == 0 ? Collections.emptyList() : Arrays.asList(new String(bytes, StandardCharsets.UTF_8).split(" ")));
  }
}
