package tercet.client;

import java.util.LinkedHashMap;
import java.util.Map;

/**
 * What the failed attempts of one call mean together. No clock and no network.
 *
 * <p>Invariant: once an attempt of a write may have been carried out, the call ends only with an answer, with a refusal that settles that
 * attempt, or as unknown.
 */
final class Attempts {
  private final boolean writes;
  private final Map<String, String> texts = new LinkedHashMap<>();
  private boolean inDoubt;
  private Refused lastRefusal;

  Attempts(boolean writes) {
    this.writes = writes;
  }

  /** Returns the error if the call ends with this attempt, and otherwise null. */
  TercetException note(String endpoint, Failure failure) {
    texts.put(endpoint, endpoint + ": " + failure.getMessage());
    switch (failure.kind) {
      case NOT_SENT:
        return null;
      case REFUSED:
        lastRefusal = failure.refusal;
        if (lastRefusal.settlesEarlierAttempts()) {
          return lastRefusal;
        }
        return failure.isFinal() ? giveUp() : null;
      case UNEXPECTED:
        inDoubt = true;
        return giveUp();
      default:
        inDoubt |= writes;
        return null;
    }
  }

  /** As {@link #note}, after the call's deadline. A connection that the deadline has cut short does not hide why an earlier attempt failed. */
  TercetException noteLate(String endpoint, Failure failure) {
    return failure.kind == Failure.Kind.NOT_SENT && texts.containsKey(endpoint) ? null : note(endpoint, failure);
  }

  /** The error of a call that makes no further attempt. */
  TercetException giveUp() {
    String story = String.join("; ", texts.values());
    if (inDoubt) {
      return new OutcomeUnknown("the outcome is unknown: " + story, lastRefusal);
    }
    return lastRefusal != null ? lastRefusal : new Unreachable("no node has answered: " + story);
  }

  /** The error of a call whose client is closed. */
  Exception onClose() {
    return inDoubt ? giveUp() : new IllegalStateException("the client is closed");
  }
}
