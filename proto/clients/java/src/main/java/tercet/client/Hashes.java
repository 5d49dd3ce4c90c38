package tercet.client;

import com.google.protobuf.ByteString;
import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import tercet.v1.Types.Entry;
import tercet.v1.Types.Posting;
import tercet.v1.Types.References;

/** The hashes of proto/WIRE.md. An entry that no node would take gets some hash, and no exception. */
final class Hashes {
  private Hashes() {}

  static ByteString sha256(ByteString bytes) {
    return ByteString.copyFrom(sha256(bytes.toByteArray()));
  }

  private static byte[] sha256(byte[] bytes) {
    try {
      return MessageDigest.getInstance("SHA-256").digest(bytes);
    } catch (NoSuchAlgorithmException impossible) {
      throw new IllegalStateException(impossible);
    }
  }

  /** In the order of their tags. */
  static String[] references(Entry entry) {
    References given = entry.getReferences();
    return new String[] {given.getMessageId(), given.getInstructionId(), given.getEndToEndId(), given.getTransactionId(),
      given.getClearingSystemReference(), given.getUetr()};
  }

  /** That of a hold, or of an entry without a body. */
  static ByteString content(Entry entry) {
    // The version, and room for the length.
    Encoder out = new Encoder().number(1, 1).number(0, 4);
    out.number(entry.getKindValue(), 1).text(entry.getKeyBytes(), 2).date(entry.getBusinessDate()).number(entry.getPostingsCount(), 1);
    for (Posting posting : entry.getPostingsList()) {
      out.number(posting.getSideValue(), 1).bytes(posting.getCurrencyBytes()).number(posting.getAmount(), 8).text(posting.getAccountBytes(), 1);
    }
    String[] references = references(entry);
    int count = 0;
    for (String reference : references) {
      count += reference.isEmpty() ? 0 : 1;
    }
    out.number(count, 1);
    for (int at = 0; at < references.length; at++) {
      if (!references[at].isEmpty()) {
        out.number(at + 1, 1).text(ByteString.copyFromUtf8(references[at]), 1);
      }
    }
    boolean expires = !entry.getExpiresOn().isEmpty();
    out.number((entry.hasLink() ? 1 : 0) + (expires ? 2 : 0) + (entry.hasHold() ? 4 : 0), 1);
    if (entry.hasLink()) {
      out.number(entry.getLink().getRelationValue(), 1).text(entry.getLink().getKeyBytes(), 2).bytes(entry.getLink().getContentHash());
    }
    if (expires) {
      out.date(entry.getExpiresOn());
    }
    if (entry.hasHold()) {
      out.number(4, 2).number(entry.getHold().getTimeoutSeconds(), 4);
    }
    ByteString payload = entry.getPayload();
    int length = out.number(payload.size(), 4).size() + payload.size();
    byte[] content = out.bytes(payload.isEmpty() ? payload : sha256(payload)).toByteArray();
    ByteBuffer.wrap(content).order(ByteOrder.LITTLE_ENDIAN).putInt(1, length);
    return ByteString.copyFrom(sha256(content));
  }

  private static final class Encoder extends ByteArrayOutputStream {
    Encoder() {
      super(160);
    }

    Encoder number(long value, int size) {
      byte[] little = new byte[size];
      for (int at = 0; at < size; at++) {
        little[at] = (byte) (value >>> 8 * at);
      }
      write(little, 0, size);
      return this;
    }

    Encoder bytes(ByteString value) {
      write(value.toByteArray(), 0, value.size());
      return this;
    }

    Encoder text(ByteString value, int lengthSize) {
      return number(value.size(), lengthSize).bytes(value);
    }

    Encoder date(String date) {
      long digits = 0;
      for (int at = 0; at < date.length(); at++) {
        digits = date.charAt(at) == '-' ? digits : 10 * digits + date.charAt(at) - '0';
      }
      return number(digits, 4);
    }
  }
}
