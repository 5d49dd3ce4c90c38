package tercet.flink;

import org.apache.flink.runtime.throwable.ThrowableAnnotation;
import org.apache.flink.runtime.throwable.ThrowableType;

/** The source cannot go on, and no restart would help. Flink fails the job whatever its restart strategy is. */
@ThrowableAnnotation(ThrowableType.NonRecoverableError)
public final class JournalUnreadable extends Exception {
  private static final long serialVersionUID = 1L;

  JournalUnreadable(String message, Throwable cause) {
    super(message, cause);
  }
}
