package tercet.client;

import java.util.Objects;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * The future of a call. It ends in two steps: {@link #settle} wakes whoever waits for it, and {@link #publish} runs its callbacks. So a call
 * ends in time even while no thread is free for callbacks.
 */
final class Outcome<T> extends CompletableFuture<T> {
  /** Nothing is ever attached to it. */
  private final CompletableFuture<T> known = new CompletableFuture<>();
  /** The application never sees this future, so it has no callbacks. */
  volatile boolean isPrivate;

  /** Runs no code of the application. */
  boolean settle(T answer, Throwable error) {
    return error == null ? known.complete(answer) : known.completeExceptionally(error);
  }

  void publish() {
    known.whenComplete((answer, error) -> {
      if (error == null) {
        super.complete(answer);
      } else {
        super.completeExceptionally(error);
      }
    });
  }

  /** For Java 19's {@code state}, which code for Java 8 cannot override. */
  private void publishIfBare() {
    if (!isPrivate && known.isDone() && getNumberOfDependents() == 0) {
      publish();
    }
  }

  private boolean end(T answer, Throwable error) {
    boolean isFirst = settle(answer, error);
    if (isFirst) {
      publish();
    }
    return isFirst;
  }

  @Override
  public boolean complete(T answer) {
    return end(answer, null);
  }

  @Override
  public boolean completeExceptionally(Throwable error) {
    return end(null, Objects.requireNonNull(error));
  }

  @Override
  public boolean cancel(boolean mayInterrupt) {
    return end(null, new CancellationException()) || isCancelled();
  }

  @Override
  public void obtrudeValue(T answer) {
    known.obtrudeValue(answer);
    super.obtrudeValue(answer);
  }

  @Override
  public void obtrudeException(Throwable error) {
    known.obtrudeException(error);
    super.obtrudeException(error);
  }

  @Override
  public T get() throws InterruptedException, ExecutionException {
    try {
      return known.get();
    } finally {
      publishIfBare();
    }
  }

  @Override
  public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
    try {
      return known.get(timeout, unit);
    } finally {
      publishIfBare();
    }
  }

  @Override
  public T join() {
    try {
      return known.join();
    } finally {
      publishIfBare();
    }
  }

  @Override
  public T getNow(T absent) {
    return known.getNow(absent);
  }

  /** Overrides the method of Java 19, which would not see a result before it is published. */
  public T resultNow() {
    if (!known.isDone() || known.isCompletedExceptionally()) {
      throw new IllegalStateException("the call has no result");
    }
    return known.join();
  }

  /** As {@link #resultNow}. */
  public Throwable exceptionNow() {
    if (!known.isCompletedExceptionally() || known.isCancelled()) {
      throw new IllegalStateException("the call has not failed");
    }
    Throwable error = known.handle((answer, thrown) -> thrown).join();
    return error instanceof CompletionException && error.getCause() != null ? error.getCause() : error;
  }

  @Override
  public boolean isDone() {
    boolean isDone = known.isDone();
    publishIfBare();
    return isDone;
  }

  @Override
  public boolean isCancelled() {
    return known.isCancelled();
  }

  @Override
  public boolean isCompletedExceptionally() {
    return known.isCompletedExceptionally();
  }

  /** As {@code isDone}, for the client's own threads. */
  boolean isSettled() {
    return known.isDone();
  }
}
