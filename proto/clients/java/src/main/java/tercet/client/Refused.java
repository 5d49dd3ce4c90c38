package tercet.client;

import java.util.Collections;
import java.util.Map;
import java.util.TreeMap;

/** The cluster has refused the request. This call has had no effect, and will have none. */
public class Refused extends TercetException {
  private static final long serialVersionUID = 1L;

  private final Reason reason;
  private final String field;
  private final TreeMap<String, String> metadata;

  Refused(Reason reason, Map<String, String> facts, String message) {
    super(reason + ": " + message);
    this.reason = reason;
    this.field = facts.getOrDefault("field", "");
    this.metadata = new TreeMap<>(facts);
    this.metadata.remove("field");
  }

  /** A copy with a stack of its own. */
  Refused(Refused other) {
    super(other.getMessage());
    this.reason = other.reason;
    this.field = other.field;
    this.metadata = other.metadata;
  }

  public Reason reason() {
    return reason;
  }

  /** The path of the field at fault, such as {@code entries[3].postings[0].amount}, or "". */
  public String field() {
    return field;
  }

  /** More facts, such as {@code short_by}. */
  public Map<String, String> metadata() {
    return Collections.unmodifiableMap(metadata);
  }

  /** A duplicate reference does not: it may belong to a hold, which frees it if it is voided. Nor does an unfunded wallet. */
  boolean settlesEarlierAttempts() {
    return reason.rule == Reason.Rule.SETTLING && !metadata.containsKey("duplicate_of") && !"wallet-unfunded".equals(metadata.get("cause"));
  }
}
