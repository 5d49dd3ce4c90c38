package tercet.client;

import java.util.Optional;

/** The request may have been carried out, or may still be. Send it again unchanged, or give it to {@link TercetClient#settleOutcome}. */
public final class OutcomeUnknown extends TercetException {
  private static final long serialVersionUID = 1L;

  // Not the exception's cause: code that searches the causes for a refusal must not find one.
  private final Refused lastRefusal;

  OutcomeUnknown(String message, Refused lastRefusal) {
    super(message);
    this.lastRefusal = lastRefusal;
  }

  /** The refusal of another attempt, which says nothing about the lost one. */
  public Optional<Refused> lastRefusal() {
    return Optional.ofNullable(lastRefusal);
  }
}
