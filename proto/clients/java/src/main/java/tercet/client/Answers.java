package tercet.client;

import tercet.v1.LedgerOuterClass.AppendRequest;
import tercet.v1.LedgerOuterClass.AppendResponse;
import tercet.v1.LedgerOuterClass.GetEntryRequest;
import tercet.v1.Types.Receipt;
import tercet.v1.Types.StoredEntry;

/** Whether an answer is for its request, as far as it says. */
final class Answers {
  private Answers() {}

  static Failure foreign() {
    return new Failure(Failure.Kind.LOST, "its answer is for another request");
  }

  /** A brief receipt has only its seq. The last receipt is never brief. */
  static boolean fits(AppendRequest request, AppendResponse answer) {
    int count = request.getEntriesCount();
    boolean fits = answer.getReceiptsCount() == count && (request.getNetLimits() || !answer.getNetLimits());
    for (int at = 0; fits && at < count; at++) {
      Receipt receipt = answer.getReceipts(at);
      boolean isBrief = request.getBriefReceipts() && at < count - 1 && receipt.getKey().isEmpty() && receipt.getSeq() != 0;
      fits = isBrief || (receipt.getKey().equals(request.getEntries(at).getKey()) && receipt.getJournal().equals(request.getJournal()));
    }
    return fits;
  }

  static boolean fits(GetEntryRequest request, StoredEntry answer) {
    return request.getByCase() == GetEntryRequest.ByCase.KEY ? answer.getEntry().getKey().equals(request.getKey()) : answer.getSeq() == request.getSeq();
  }
}
