package tercet.client;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import tercet.v1.LedgerOuterClass.FindEntriesRequest;
import tercet.v1.LedgerOuterClass.FindEntriesResponse;
import tercet.v1.LedgerOuterClass.GetEntryRequest;
import tercet.v1.LedgerOuterClass.Period;
import tercet.v1.Types.StoredEntry;

/**
 * One attempt of FindEntries, with {@code follow_holds} also at a node that does not know that field.
 *
 * <p>Invariant: all its exchanges go to one node, so a later one never sees less of the journal than the first.
 */
final class Search {
  private static final int MAX_REFERENCES = 1_000;

  private final Caller caller;
  private final Node node;
  private final long endsAt;

  Search(Caller caller, Node node, long left) {
    this.caller = caller;
    this.node = node;
    this.endsAt = System.nanoTime() + left;
  }

  FindEntriesResponse find(FindEntriesRequest request) throws Failure {
    FindEntriesResponse found = caller.merge(node, new Request<>("FindEntries", request.getJournal(), request, FindEntriesResponse.parser()), endsAt);
    // Checked as a whole, because a POST may come in another message than its hold.
    if (!Answers.foundBy(request).test(found)) {
      throw Answers.foreign();
    }
    return request.getFollowHolds() && !found.getFollowHolds() ? followHolds(request, found) : found;
  }

  private FindEntriesResponse followHolds(FindEntriesRequest request, FindEntriesResponse found) throws Failure {
    Period period = found.getPeriod();
    Set<String> holds = Answers.bookedHolds(found);
    Set<StoredEntry> entries = new TreeSet<>(Comparator.comparing(StoredEntry::getAccountingDate).thenComparingLong(StoredEntry::getSeq));
    for (StoredEntry stored : found.getEntriesList()) {
      String key = stored.getEntry().getKey();
      entries.add(holds.contains(key) ? withFate(request, key) : stored);
    }
    List<String> keys = new ArrayList<>(holds);
    FindEntriesRequest.Builder byKey = request.toBuilder().clearFollowHolds().setFromDate(period.getFromDate()).setToDate(period.getToDate());
    for (int at = 0; at < keys.size(); at += MAX_REFERENCES) {
      byKey.clearReferences().addAllReferences(keys.subList(at, Math.min(at + MAX_REFERENCES, keys.size())));
      for (StoredEntry stored : find(byKey.build()).getEntriesList()) {
        if (Answers.resolves(stored.getEntry(), holds) && stored.getSeq() <= period.getAsOfSeq()) {
          entries.add(stored);
        }
      }
    }
    return found.toBuilder().clearEntries().addAllEntries(entries).setFollowHolds(true).build();
  }

  private StoredEntry withFate(FindEntriesRequest request, String key) throws Failure {
    GetEntryRequest asked = GetEntryRequest.newBuilder().setJournal(request.getJournal()).setKey(key).setConsistency(request.getConsistency()).build();
    StoredEntry held = caller.merge(node, new Request<>("GetEntry", request.getJournal(), asked, StoredEntry.parser()), endsAt);
    if (!Answers.fits(asked, held)) {
      throw Answers.foreign();
    }
    return held;
  }
}
