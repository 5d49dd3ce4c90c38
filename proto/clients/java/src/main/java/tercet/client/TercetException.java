package tercet.client;

/** A call has ended without its answer: as {@link Refused}, {@link Unreachable} or {@link OutcomeUnknown}. */
public abstract class TercetException extends Exception {
  private static final long serialVersionUID = 1L;

  TercetException(String message) {
    super(message);
  }
}
