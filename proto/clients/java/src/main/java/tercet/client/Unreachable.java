package tercet.client;

/** No node has taken the request, or none has answered a read. This call has had no effect. */
public final class Unreachable extends TercetException {
  private static final long serialVersionUID = 1L;

  Unreachable(String message) {
    super(message);
  }
}
