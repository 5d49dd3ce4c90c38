package tercet.client;

import java.util.Map;

/** A takeover has gone on without the entry of the reader's cursor. */
public final class HistoryForked extends Refused {
  private static final long serialVersionUID = 1L;

  HistoryForked(Map<String, String> facts, String message) {
    super(Reason.HISTORY_FORKED, facts, message);
  }
}
