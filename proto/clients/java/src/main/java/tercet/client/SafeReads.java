package tercet.client;

import tercet.v1.LedgerOuterClass.ReadRequest;
import tercet.v1.LedgerOuterClass.ReadResponse;
import tercet.v1.Types.DurabilityClass;

/** Reads of class GEO, which show only what every site holds. An older node ignores the class, and is known by the missing echo. */
final class SafeReads {
  private SafeReads() {}

  /** Null stands for a read that has ended without any message. */
  static void requireEcho(Node node, ReadResponse message) throws Failure {
    if (message == null || message.getDurabilityClass() != DurabilityClass.GEO) {
      throw Failure.levelRefused("durability_class",
          "node " + node.endpoint + " is too old to show only what every site holds: upgrade all nodes, and raise the cluster to level 3");
    }
  }

  /** One attempt to learn the newest seq that every site holds. */
  static long head(Caller caller, Node node, String journal, long nanos) throws Failure {
    // From the highest uint64, there is only the first message.
    ReadRequest read = ReadRequest.newBuilder().setJournal(journal).setFromSeq(-1).setDurabilityClass(DurabilityClass.GEO).build();
    try (Stream<ReadResponse> stream = new Stream<>(caller, node, new Request<>("Read", journal, read, ReadResponse.parser()))) {
      ReadResponse first = stream.take(Math.min(caller.attemptTimeout, nanos));
      requireEcho(node, first);
      return first.getHeadSeq();
    }
  }
}
