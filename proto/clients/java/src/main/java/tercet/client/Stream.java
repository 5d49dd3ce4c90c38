package tercet.client;

import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor.MethodType;
import io.grpc.Status;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import tercet.client.Failure.Kind;

/** A call with many answers, which are received one ahead of the thread that takes them. */
final class Stream<R> implements AutoCloseable {
  private static final Object END = new Object();

  final Node node;
  private final Caller caller;
  private final Request<R> request;
  private final ClientCall<byte[], byte[]> call;
  /** Encoded messages, then END or a Failure. */
  private final BlockingQueue<Object> arrived = new LinkedBlockingQueue<>();
  private volatile Metadata headers;

  Stream(Caller caller, Node node, Request<R> request) {
    this.caller = caller;
    this.node = node;
    this.request = request;
    ClientCall.Listener<byte[]> listener = new ClientCall.Listener<byte[]>() {
      @Override
      public void onHeaders(Metadata received) {
        headers = received;
      }

      @Override
      public void onMessage(byte[] message) {
        arrived.add(message);
      }

      @Override
      public void onClose(Status status, Metadata trailers) {
        node.streams.remove(Stream.this);
        arrived.add(status.isOk() ? END : caller.failed(node, status, headers(), trailers));
      }
    };
    try {
      call = request.send(caller.router.channelFor(node, this), MethodType.SERVER_STREAMING, CallOptions.DEFAULT, caller.router.epoch(), listener);
    } catch (RuntimeException | Error error) {
      node.streams.remove(this);
      throw error;
    }
  }

  private Metadata headers() {
    return headers == null ? new Metadata() : headers;
  }

  /** Whether the node has begun its answer. */
  boolean hasBegun() {
    return headers != null;
  }

  /** The next message, or null behind the last one. An interrupt counts as silence, and leaves the thread's flag set. */
  R take(long nanos) throws Failure {
    Object next = null;
    try {
      next = nanos > 0 ? arrived.poll(nanos, TimeUnit.NANOSECONDS) : null;
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }
    if (next == null) {
      throw new Failure(Kind.SILENCE, "the stream is silent");
    }
    if (next instanceof Failure) {
      throw (Failure) next;
    }
    caller.answered(node, request.journal, headers());
    if (next == END) {
      return null;
    }
    call.request(1);
    return request.decode((byte[]) next);
  }

  @Override
  public synchronized void close() {
    call.cancel("nobody reads on", null);
  }
}
