package tercet.client;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.function.BiConsumer;
import java.util.function.Function;

/**
 * The attempts of a call that reads all pages of a listing. They are one call, so they have one deadline and one future.
 *
 * <p>Invariant: every attempt begins with the first page, so no row comes twice.
 */
final class Pages<R, T> implements Caller.Attempt<List<T>> {
  private final Caller caller;
  private final Function<String, Request<R>> requestOf;
  private final Function<R, List<T>> rowsOf;
  private final Function<R, String> nextTokenOf;

  /** {@code requestOf} takes a page token, which is empty for the first page. */
  Pages(Caller caller, Function<String, Request<R>> requestOf, Function<R, List<T>> rowsOf, Function<R, String> nextTokenOf) {
    this.caller = caller;
    this.requestOf = requestOf;
    this.rowsOf = rowsOf;
    this.nextTokenOf = nextTokenOf;
  }

  @Override
  public void start(Node node, long left, BiConsumer<List<T>, Failure> done) {
    fetch(node, "", System.nanoTime() + left, new ArrayList<>(), done);
  }

  private void fetch(Node node, String token, long endsAt, List<T> rows, BiConsumer<List<T>, Failure> done) {
    caller.attempt(node, requestOf.apply(token), endsAt - System.nanoTime(), Caller.once((page, failure) -> {
      if (failure != null) {
        done.accept(null, failure);
        return;
      }
      rows.addAll(rowsOf.apply(page));
      String next = nextTokenOf.apply(page);
      if (next.isEmpty()) {
        done.accept(Collections.unmodifiableList(rows), null);
      } else {
        fetch(node, next, endsAt, rows, done);
      }
    }));
  }
}
