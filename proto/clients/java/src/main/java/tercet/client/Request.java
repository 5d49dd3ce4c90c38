package tercet.client;

import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.MessageLite;
import com.google.protobuf.Parser;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.Context;
import io.grpc.KnownLength;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.util.function.Predicate;

/** A request, encoded once: every attempt has the same keys and content. */
final class Request<R> {
  static final Metadata.Key<String> EPOCH = Metadata.Key.of("tercet-epoch", Metadata.ASCII_STRING_MARSHALLER);
  static final MethodDescriptor.Marshaller<byte[]> BYTES = new Bytes();

  private static final int MAX_ANSWER_BYTES = 16 << 20;

  final String journal;
  final byte[] encoded;
  private final String path;
  private final Parser<R> parser;
  private Predicate<R> fits = answer -> true;

  /** A request to a method of the service Ledger. */
  Request(String method, String journal, MessageLite request, Parser<R> parser) {
    this("tercet.v1.Ledger/" + method, journal, request.toByteArray(), parser);
  }

  Request(String path, String journal, byte[] encoded, Parser<R> parser) {
    this.path = path;
    this.journal = journal;
    this.encoded = encoded;
    this.parser = parser;
  }

  /** An answer that fails this test is for another request, and counts as lost. */
  Request<R> expecting(Predicate<R> test) {
    fits = test;
    return this;
  }

  boolean isAnsweredBy(R answer) {
    return fits.test(answer);
  }

  /** Sends it, and asks for the first message of the answer. */
  ClientCall<byte[], byte[]> send(Channel channel, MethodDescriptor.MethodType type, CallOptions options, long epoch, ClientCall.Listener<byte[]> listener) {
    MethodDescriptor<byte[], byte[]> method = MethodDescriptor.newBuilder(BYTES, BYTES).setType(type).setFullMethodName(path).build();
    Metadata headers = new Metadata();
    headers.put(EPOCH, Long.toString(epoch));
    // The client's deadline counts, and not that of a gRPC call which the calling thread is serving.
    Context callers = Context.ROOT.attach();
    try {
      ClientCall<byte[], byte[]> call = channel.newCall(method, options.withMaxInboundMessageSize(MAX_ANSWER_BYTES));
      call.start(listener, headers);
      call.request(1);
      call.sendMessage(encoded);
      call.halfClose();
      return call;
    } finally {
      Context.ROOT.detach(callers);
    }
  }

  R decode(byte[] answer) throws Failure {
    try {
      R decoded = parser.parseFrom(answer);
      if (!isAnsweredBy(decoded)) {
        throw Answers.foreign();
      }
      return decoded;
    } catch (InvalidProtocolBufferException garbled) {
      throw new Failure(Failure.Kind.LOST, "the answer cannot be decoded: " + garbled.getMessage());
    }
  }

  private static final class Bytes implements MethodDescriptor.Marshaller<byte[]> {
    @Override
    public InputStream stream(byte[] message) {
      return new Sized(message);
    }

    @Override
    public byte[] parse(InputStream stream) {
      try {
        return ByteString.readFrom(stream, Math.max(stream.available(), 256)).toByteArray();
      } catch (IOException error) {
        throw Status.INTERNAL.withCause(error).asRuntimeException();
      }
    }
  }

  /** gRPC frames a message of known length without a copy. */
  private static final class Sized extends ByteArrayInputStream implements KnownLength {
    Sized(byte[] message) {
      super(message);
    }
  }
}
