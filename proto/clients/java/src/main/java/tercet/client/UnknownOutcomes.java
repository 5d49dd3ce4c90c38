package tercet.client;

import com.google.protobuf.ByteString;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import tercet.v1.LedgerOuterClass.AppendRequest;
import tercet.v1.LedgerOuterClass.AppendResponse;
import tercet.v1.Types.Entry;

/**
 * Settles the outcome of an append that has ended as unknown. An all-or-nothing request cannot be booked once another entry has one of its
 * keys, so a NOTE under that key decides the race with every attempt that is still on its way.
 *
 * <p>Invariants: only the request's own receipts mean that it is booked. The request is never sent in a changed form. The NOTE depends only on
 * the request, and has the same bytes in every language's client, so repeated and concurrent calls agree.
 */
final class UnknownOutcomes {
  private static final ByteString GIVEN_UP = ByteString.copyFromUtf8("tercet: the request with this key was given up");

  interface Journal {
    AppendResponse append(AppendRequest request) throws TercetException;
  }

  private UnknownOutcomes() {}

  static Optional<AppendResponse> settle(Journal journal, AppendRequest request, String ownKey) throws OutcomeUnknown {
    try {
      if (request.getOnRefusal() == AppendRequest.OnRefusal.RECORD) {
        return settleEachEntry(journal, request);
      }
      AppendRequest note = notes(request, Collections.singletonList(ownEntry(request, ownKey)));
      Optional<AppendResponse> noted = unlessRefused(journal, note, Refused::settlesEarlierAttempts);
      if (!noted.isPresent()) { // The key or the date is invalid.
        return unlessRefused(journal, request, Refused::settlesEarlierAttempts);
      }
      return noted.get().getReceipts(0).getSeq() != 0 ? Optional.empty() : resend(journal, request);
    } catch (OutcomeUnknown unknown) {
      throw unknown;
    } catch (TercetException error) {
      throw new OutcomeUnknown("the request is not settled: " + error.getMessage(), error instanceof Refused ? (Refused) error : null);
    }
  }

  /** A duplicate reference uses up no key, and becomes free again if its hold is voided. So NOTEs take the keys of duplicates. */
  private static Optional<AppendResponse> settleEachEntry(Journal journal, AppendRequest request) throws TercetException {
    Optional<AppendResponse> answer = resend(journal, request);
    List<Entry> duplicates = new ArrayList<>();
    for (int at = 0; answer.isPresent() && at < request.getEntriesCount(); at++) {
      if (answer.get().getReceipts(at).getRefused().containsMetadata("duplicate_of")) {
        duplicates.add(request.getEntries(at));
      }
    }
    if (duplicates.isEmpty()) {
      return answer;
    }
    journal.append(notes(request, duplicates));
    return Optional.of(journal.append(request));
  }

  /** Empty if its only entry is recorded as refused. After any other refusal, another form of the request may have booked something. */
  private static Optional<AppendResponse> resend(Journal journal, AppendRequest request) throws TercetException {
    return unlessRefused(journal, request, refusal -> refusal.reason() == Reason.ENTRY_REFUSED && request.getEntriesCount() == 1);
  }

  private static Optional<AppendResponse> unlessRefused(Journal journal, AppendRequest request, Predicate<Refused> isFinal) throws TercetException {
    try {
      return Optional.of(journal.append(request));
    } catch (Refused refusal) {
      if (isFinal.test(refusal)) {
        return Optional.empty();
      }
      throw refusal;
    }
  }

  private static Entry ownEntry(AppendRequest request, String ownKey) {
    List<Entry> candidates = request.getEntriesList().stream().filter(entry -> ownKey == null || entry.getKey().equals(ownKey)).collect(Collectors.toList());
    if (candidates.stream().map(Entry::getKey).distinct().count() != 1) {
      throw new IllegalArgumentException("ownKey must be a key of the request that no other request uses");
    }
    if (candidates.get(0).getKind() == Entry.Kind.SETTLEMENT) {
      throw new IllegalArgumentException("a settlement cannot be given up, because its next plan has the same keys: plan again");
    }
    return candidates.get(0);
  }

  /** Refusals are recorded, so a NOTE takes its key even if its date is closed or not open yet. */
  private static AppendRequest notes(AppendRequest request, List<Entry> entries) {
    AppendRequest.Builder notes = AppendRequest.newBuilder().setJournal(request.getJournal())
        .setDurabilityClassValue(request.getDurabilityClassValue()).setOnRefusal(AppendRequest.OnRefusal.RECORD);
    for (Entry entry : entries) {
      notes.addEntriesBuilder().setKey(entry.getKey()).setKind(Entry.Kind.NOTE).setBusinessDate(entry.getBusinessDate()).setPayload(GIVEN_UP);
    }
    return notes.build();
  }
}
