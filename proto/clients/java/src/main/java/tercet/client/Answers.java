package tercet.client;

import com.google.protobuf.ByteString;
import java.util.Arrays;
import java.util.Collections;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import tercet.v1.LedgerOuterClass.AppendRequest;
import tercet.v1.LedgerOuterClass.AppendResponse;
import tercet.v1.LedgerOuterClass.FindEntriesRequest;
import tercet.v1.LedgerOuterClass.FindEntriesResponse;
import tercet.v1.LedgerOuterClass.GetEntryRequest;
import tercet.v1.LedgerOuterClass.GetStatementRequest;
import tercet.v1.LedgerOuterClass.GetStatementResponse;
import tercet.v1.LedgerOuterClass.ListHoldsRequest;
import tercet.v1.LedgerOuterClass.ListHoldsResponse;
import tercet.v1.LedgerOuterClass.PlanSettlementRequest;
import tercet.v1.LedgerOuterClass.SettlementPlan;
import tercet.v1.Types.DayBalance;
import tercet.v1.Types.Entry;
import tercet.v1.Types.Posting;
import tercet.v1.Types.Receipt;
import tercet.v1.Types.StoredEntry;

/** Whether an answer is for its request, as far as it says. */
final class Answers {
  private Answers() {}

  static Failure foreign() {
    return new Failure(Failure.Kind.LOST, "its answer is for another request");
  }

  /** A brief receipt has only a seq. A whole one behind it vouches for it. */
  static boolean fits(AppendRequest request, AppendResponse answer) {
    if (answer.getReceiptsCount() != request.getEntriesCount() || (answer.getNetLimits() && !request.getNetLimits())) {
      return false;
    }
    long unvouched = 0;
    for (int at = 0; at < answer.getReceiptsCount(); at++) {
      Receipt receipt = answer.getReceipts(at);
      if (request.getBriefReceipts() && receipt.getKey().isEmpty() && receipt.getSeq() != 0) {
        unvouched = receipt.getSeq();
      } else if (!fits(request, request.getEntries(at), receipt)) {
        return false;
      } else if (receipt.getSeq() > unvouched) {
        unvouched = 0;
      }
    }
    return unvouched == 0;
  }

  private static boolean fits(AppendRequest request, Entry entry, Receipt receipt) {
    // The receipt of a key conflict has no hash. A node may complete a body, as with a currency's digits.
    boolean hasOwnHash = !receipt.getContentHash().isEmpty() && (entry.hasHold() || entry.getBodyCase() == Entry.BodyCase.BODY_NOT_SET);
    return receipt.getKey().equals(entry.getKey()) && receipt.getJournal().equals(request.getJournal())
        && (!receipt.hasRefused() || request.getOnRefusal() == AppendRequest.OnRefusal.RECORD)
        && (!hasOwnHash || receipt.getContentHash().equals(Hashes.content(entry)));
  }

  /** Whether an entry continues the history that ends with this hash. Without one, any does. */
  static boolean follows(ByteString chainHash, StoredEntry entry) {
    return chainHash.isEmpty() || entry.getChainHash().equals(Hashes.sha256(chainHash.concat(entry.getEntryHash())));
  }

  /** An empty question takes any answer. */
  static boolean names(String asked, String answered) {
    return asked.isEmpty() || asked.equals(answered);
  }

  static boolean fits(GetStatementRequest request, GetStatementResponse part) {
    Predicate<DayBalance> isAsked = balance -> balance.getAccount().equals(request.getAccount()) && names(request.getCurrency(), balance.getCurrency());
    return part.getOpeningList().stream().allMatch(isAsked) && part.getClosingList().stream().allMatch(isAsked);
  }

  static boolean fits(ListHoldsRequest request, ListHoldsResponse answer) {
    Predicate<Posting> isAsked = posting -> posting.getAccount().equals(request.getAccount());
    return request.getAccount().isEmpty() || answer.getHoldsList().stream().allMatch(hold -> hold.getPostingsList().stream().anyMatch(isAsked));
  }

  static boolean fits(PlanSettlementRequest request, SettlementPlan plan) {
    return (request.getSession() == 0 || plan.getSession().getNumber() == request.getSession())
        && names(request.getCurrency(), plan.getCurrency())
        && (!plan.hasPrepare() || plan.getPrepare().getJournal().equals(request.getJournal()))
        && (!plan.hasFinalise() || plan.getFinalise().getJournal().equals(request.getJournal()));
  }

  /** A UETR is found in either case. */
  static Predicate<FindEntriesResponse> foundBy(FindEntriesRequest request) {
    Set<String> asked = new TreeSet<>(String.CASE_INSENSITIVE_ORDER);
    asked.addAll(request.getReferencesList());
    return answer -> {
      Set<String> holds = request.getFollowHolds() ? bookedHolds(answer) : Collections.emptySet();
      return answer.getEntriesList().stream().map(StoredEntry::getEntry).allMatch(entry -> asked.contains(entry.getKey())
          || asked.contains(entry.getLink().getKey()) || Arrays.stream(Hashes.references(entry)).anyMatch(asked::contains) || resolves(entry, holds));
    };
  }

  /** The keys of the booked holds in an answer. */
  private static Set<String> bookedHolds(FindEntriesResponse answer) {
    return answer.getEntriesList().stream().filter(stored -> stored.getEntry().getKind() == Entry.Kind.HOLD && !stored.hasRefused())
        .map(stored -> stored.getEntry().getKey()).collect(Collectors.toSet());
  }

  /** Whether an entry is a POST or VOID of a hold with one of these keys. */
  private static boolean resolves(Entry entry, Set<String> holds) {
    return (entry.getKind() == Entry.Kind.POST || entry.getKind() == Entry.Kind.VOID) && holds.contains(entry.getLink().getKey());
  }

  static boolean fits(GetEntryRequest request, StoredEntry answer) {
    return request.getByCase() == GetEntryRequest.ByCase.KEY ? answer.getEntry().getKey().equals(request.getKey()) : answer.getSeq() == request.getSeq();
  }
}
