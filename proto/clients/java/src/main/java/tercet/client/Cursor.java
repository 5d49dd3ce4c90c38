package tercet.client;

import com.google.protobuf.ByteString;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import tercet.v1.Types.StoredEntry;

/** The last entry that a reader has given. Store it in the transaction that stores what the entry has caused. */
public final class Cursor {
  /** Before the first entry. */
  public static final Cursor START = new Cursor(0, ByteString.EMPTY);

  private static final Pattern TEXT = Pattern.compile("([0-9]{1,18}):((?:[0-9a-f]{64})?)");

  private final long seq;
  private final ByteString chainHash;

  /** With an empty chain hash, a fork before this seq cannot be noticed. */
  public Cursor(long seq, ByteString chainHash) {
    if (seq < 0) {
      throw new IllegalArgumentException("seq " + seq + " is negative");
    }
    this.seq = seq;
    this.chainHash = Objects.requireNonNull(chainHash);
  }

  public static Cursor after(StoredEntry entry) {
    return new Cursor(entry.getSeq(), entry.getChainHash());
  }

  /** The reverse of {@link #toString}. */
  public static Cursor parse(String text) {
    Matcher parts = TEXT.matcher(text);
    if (!parts.matches()) {
      throw new IllegalArgumentException("\"" + text + "\" is not a cursor");
    }
    byte[] hash = new byte[parts.group(2).length() / 2];
    for (int at = 0; at < hash.length; at++) {
      hash[at] = (byte) Integer.parseInt(parts.group(2).substring(2 * at, 2 * at + 2), 16);
    }
    return new Cursor(Long.parseLong(parts.group(1)), ByteString.copyFrom(hash));
  }

  public long seq() {
    return seq;
  }

  public ByteString chainHash() {
    return chainHash;
  }

  /** The seq, a colon, and the chain hash in hex. */
  @Override
  public String toString() {
    StringBuilder text = new StringBuilder().append(seq).append(':');
    for (byte value : chainHash.toByteArray()) {
      text.append(Character.forDigit(value >> 4 & 15, 16)).append(Character.forDigit(value & 15, 16));
    }
    return text.toString();
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Cursor && ((Cursor) other).seq == seq && ((Cursor) other).chainHash.equals(chainHash);
  }

  @Override
  public int hashCode() {
    return Objects.hash(seq, chainHash);
  }
}
