package tercet.client;

import com.google.protobuf.InvalidProtocolBufferException;
import io.grpc.Metadata;
import io.grpc.Status;
import java.util.EnumSet;
import java.util.Map;
import java.util.Set;
import tercet.internal.StatusOuterClass;
import tercet.internal.StatusOuterClass.Detail;
import tercet.internal.StatusOuterClass.ErrorInfo;
import tercet.v1.Types.Refusal;

/** Why an attempt has failed. A status counts as a refusal only if it has a reason that this version knows. */
final class Failure extends Exception {
  private static final long serialVersionUID = 1L;

  enum Kind {
    /** The request has not left this process. */
    NOT_SENT,
    /** There is no answer, or it says nothing about the outcome. */
    LOST,
    /** As LOST: nothing has come of a stream in time. It is still open. */
    SILENCE,
    /** As LOST, and another attempt would get the same. */
    UNEXPECTED,
    /** A node has refused this attempt. */
    REFUSED
  }

  static final Metadata.Key<byte[]> DETAILS = Metadata.Key.of("grpc-status-details-bin", Metadata.BINARY_BYTE_MARSHALLER);

  /** The codes with which another attempt may fare better. Without a reason, no code proves anything. */
  private static final Set<Status.Code> PASSING =
      EnumSet.of(Status.Code.CANCELLED, Status.Code.UNKNOWN, Status.Code.DEADLINE_EXCEEDED, Status.Code.RESOURCE_EXHAUSTED,
          Status.Code.ABORTED, Status.Code.INTERNAL, Status.Code.UNAVAILABLE);

  final Kind kind;
  /** Null unless the kind is REFUSED. */
  final Refused refusal;
  /** Whether the status is UNIMPLEMENTED without a known reason. */
  final boolean isUnimplemented;

  Failure(Kind kind, String text) {
    this(kind, text, null, false);
  }

  private Failure(Kind kind, String text, Refused refusal, boolean isUnimplemented) {
    super(text, null, false, false);
    this.kind = kind;
    this.refusal = refusal;
    this.isUnimplemented = isUnimplemented;
  }

  static Failure of(Refused refusal) {
    return new Failure(Kind.REFUSED, refusal.getMessage(), refusal, false);
  }

  /** The meaning of a gRPC status other than OK. */
  static Failure of(Status status, Metadata trailers) {
    String message = status.getDescription() == null ? "" : status.getDescription();
    return of(status, message, refusalIn(trailers, message));
  }

  /** The same for the status of one request among several. */
  static Failure of(Refusal answer) {
    return of(Status.fromCodeValue(answer.getCode()), answer.getMessage(), refusal(answer.getReason(), answer.getMetadataMap(), answer.getMessage()));
  }

  private static Failure of(Status status, String message, Refused refusal) {
    if (refusal == null) {
      Throwable cause = status.getCause();
      while (cause != null && cause.getCause() != null) {
        cause = cause.getCause();
      }
      String text = status.getCode() + ": " + message.split("\n", 2)[0] + (cause == null ? "" : " (" + cause + ")");
      return new Failure(PASSING.contains(status.getCode()) ? Kind.LOST : Kind.UNEXPECTED, text, null, status.getCode() == Status.Code.UNIMPLEMENTED);
    }
    if (refusal.reason().rule == Reason.Rule.UNKNOWN) {
      return new Failure(Kind.LOST, refusal.getMessage());
    }
    return of(refusal);
  }

  /** Null if this version does not know the reason. */
  private static Refused refusal(String name, Map<String, String> facts, String message) {
    Reason reason = Reason.parse(name);
    if (reason == null) {
      return null;
    }
    return reason == Reason.HISTORY_FORKED ? new HistoryForked(facts, message) : new Refused(reason, facts, message);
  }

  private static Refused refusalIn(Metadata trailers, String message) {
    byte[] details = trailers.get(DETAILS);
    try {
      for (Detail detail : StatusOuterClass.Status.parseFrom(details == null ? new byte[0] : details).getDetailsList()) {
        if (detail.getTypeUrl().endsWith("/google.rpc.ErrorInfo")) {
          ErrorInfo info = ErrorInfo.parseFrom(detail.getValue());
          return info.getDomain().equals("tercet.v1") ? refusal(info.getReason(), info.getMetadataMap(), message) : null;
        }
      }
      return null;
    } catch (InvalidProtocolBufferException garbled) {
      return null;
    }
  }

  boolean isRefusal(Reason reason) {
    return refusal != null && refusal.reason() == reason;
  }

  /** Whether the node has judged the request itself, so that repeating it is useless. */
  boolean isFinal() {
    return refusal != null && refusal.reason().rule != Reason.Rule.REPEAT;
  }
}
