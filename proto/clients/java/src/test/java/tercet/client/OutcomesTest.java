package tercet.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import org.junit.jupiter.api.Test;
import tercet.v1.LedgerOuterClass.*;
import tercet.v1.Types.*;

/** Which answers are final, with scripted answers. */
class OutcomesTest {
  private static final AppendRequest REQUEST = AppendRequest.newBuilder().setJournal("j").setDurabilityClass(DurabilityClass.GEO).setNetLimits(true)
      .addEntries(Entries.payment("shared", "2026-01-05", "A", "B", 1, "CNY")).addEntries(Entries.payment("own", "2026-01-05", "B", "A", 1, "CNY")).build();
  private static final Refusal DUPLICATE = Refusal.newBuilder().setReason("KEY_CONFLICT").putMetadata("duplicate_of", "h").build();

  private final List<AppendRequest> sent = new ArrayList<>();

  private static AppendResponse.Builder receipts(long... seqs) {
    AppendResponse.Builder answer = AppendResponse.newBuilder();
    for (long seq : seqs) {
      answer.addReceiptsBuilder().setSeq(seq);
    }
    return answer;
  }

  private String settle(AppendRequest request, String ownKey, Object... answers) {
    sent.clear();
    try {
      return UnknownOutcomes.settle(one -> {
        Object answer = answers[sent.size()];
        sent.add(one);
        if (answer instanceof Reason) {
          throw new Refused((Reason) answer, Collections.emptyMap(), "");
        }
        return ((AppendResponse.Builder) answer).build();
      }, request, ownKey).isPresent() ? "receipts" : "given up";
    } catch (OutcomeUnknown unknown) {
      return "unknown";
    }
  }

  @Test
  void onlyReceiptsAndPermanentRefusalsSettle() {
    assertEquals("given up", settle(REQUEST, "own", receipts(7)));
    assertEquals("given up", settle(REQUEST.toBuilder().removeEntries(0).build(), "own", receipts(0), Reason.ENTRY_REFUSED));
    assertEquals("unknown", settle(REQUEST.toBuilder().removeEntries(0).build(), "own", receipts(0), Reason.KEY_CONFLICT));
    for (Reason reason : new Reason[] {Reason.KEY_CONFLICT, Reason.ENTRY_REFUSED, Reason.REQUEST_MALFORMED}) {
      assertEquals("unknown", settle(REQUEST, "own", receipts(0), reason));
    }
    assertEquals("unknown", settle(REQUEST, "own", receipts(0), Reason.LIMIT_EXCEEDED));
    assertEquals("unknown", settle(REQUEST, "own", Reason.JOURNAL_NOT_FOUND));
    assertEquals("receipts", settle(REQUEST, "own", receipts(0), receipts(1, 2)));
    assertEquals(REQUEST, sent.get(1));
    assertEquals(DurabilityClass.GEO, sent.get(0).getDurabilityClass());
    assertEquals("own", sent.get(0).getEntries(0).getKey());
    assertEquals("tercet: the request with this key was given up", sent.get(0).getEntries(0).getPayload().toStringUtf8());
    assertThrows(IllegalArgumentException.class, () -> settle(REQUEST, null));
    assertThrows(IllegalArgumentException.class, () -> settle(REQUEST, "other"));
  }

  @Test
  void withRecordedRefusalsOnlyDuplicatesAreGivenUp() {
    AppendRequest recording = REQUEST.toBuilder().clearNetLimits().setOnRefusal(AppendRequest.OnRefusal.RECORD).build();
    assertEquals("receipts", settle(recording, null, receipts(1, 2)));
    assertEquals("receipts", settle(recording, null, receipts(1).addReceipts(Receipt.newBuilder().setRefused(DUPLICATE)), receipts(2), receipts(1, 0)));
    assertEquals("own", sent.get(1).getEntries(0).getKey());
  }

  @Test
  void aDuplicateReferenceDoesNotSettleALostAttempt() {
    assertInstanceOf(Refused.class, new Attempts(true).note("a", Failure.of(DUPLICATE)));
    Attempts attempts = new Attempts(true);
    attempts.note("a", new Failure(Failure.Kind.LOST, "reset"));
    assertInstanceOf(OutcomeUnknown.class, attempts.note("a", Failure.of(DUPLICATE)));
  }

  @Test
  void theDeadlineHidesNeitherAnEarlierCauseNorALostWrite() {
    Attempts attempts = new Attempts(true);
    attempts.note("a", new Failure(Failure.Kind.NOT_SENT, "wrong certificate"));
    attempts.noteLate("a", new Failure(Failure.Kind.NOT_SENT, "deadline"));
    attempts.noteLate("b", new Failure(Failure.Kind.NOT_SENT, "deadline"));
    assertEquals("no node has answered: a: wrong certificate; b: deadline", attempts.giveUp().getMessage());
    attempts.noteLate("a", new Failure(Failure.Kind.LOST, "deadline"));
    assertInstanceOf(OutcomeUnknown.class, attempts.giveUp());
  }

  @Test
  void aFutureHasItsResultBeforeItsCallbacksRun() {
    Outcome<String> answered = new Outcome<>();
    answered.thenRun(() -> {});
    assertThrows(IllegalStateException.class, answered::resultNow);
    answered.settle("receipt", null);
    assertEquals("receipt", answered.resultNow());
    assertThrows(IllegalStateException.class, answered::exceptionNow);
    Outcome<String> failed = new Outcome<>();
    failed.settle(null, new Unreachable("no"));
    assertInstanceOf(Unreachable.class, failed.exceptionNow());
    assertThrows(IllegalStateException.class, failed::resultNow);
  }
}
