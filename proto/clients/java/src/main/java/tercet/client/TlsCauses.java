package tercet.client;

import java.util.Locale;

/** Says what the transport's text about a failed connection means for TLS. */
final class TlsCauses {
  /** Parts of the texts of the JDK, OpenSSL and Netty, in small letters and without underscores, each with its meaning. The first one counts. */
  private static final String[][] WITH_TLS = {
    {"not an ssl/tls record", "the node speaks no TLS, and this client has certificates"},
    {"wrong version number", "the node speaks no TLS, and this client has certificates"},
    {"certificateexpiredexception", "the node's certificate has expired"},
    {"certificatenotyetvalidexception", "the node's certificate is not valid yet: check the clocks"},
    {"no subject alternative", "the node's certificate does not name the host that is dialled"},
    {"no name matching", "the node's certificate does not name the host that is dialled"},
    {"certification path", "none of this client's node authorities has signed the node's certificate"},
    {"trust anchors", "none of this client's node authorities has signed the node's certificate"},
    {"signatureexception", "none of this client's node authorities has signed the node's certificate"},
    {"certificate expired", "the node takes this client's certificate as expired"},
    {"certificate required", "the node has got no certificate of an authority that it trusts"},
    {"unknown ca", "the node does not trust the authority of this client's certificate"},
    {"alert", "the node does not accept this client's certificate"},
  };

  private TlsCauses() {}

  /** The text, behind its meaning if it has one. */
  static String explain(String text, boolean hasCertificates) {
    String plain = text.toLowerCase(Locale.ROOT).replace('_', ' ');
    if (hasCertificates) {
      for (String[] cause : WITH_TLS) {
        if (plain.contains(cause[0])) {
          return cause[1] + ": " + text;
        }
      }
    } else if (plain.contains("first 5 bytes: 1503")) {
      // The beginning of a TLS alert.
      return "the node speaks only TLS, and this client has no certificate: " + text;
    }
    if (plain.contains("closed") || plain.contains("connection reset") || plain.contains("broken pipe")) {
      return hasCertificates
          ? "the node has closed the connection: it may be at its limit of connections, and its log has the cause"
          : text + ": if the node is running, it may be at its limit of connections, or need a certificate";
    }
    return text;
  }
}
