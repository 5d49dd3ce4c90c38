package tercet.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;
import tercet.v1.LedgerOuterClass.*;
import tercet.v1.Types.*;

/** Rows that were not asked for give an answer away as another request's. */
class AnswersTest {
  private static final String UETR = "eb6305c9-1f7f-49de-aed0-16487c27b42d";

  @Test
  void aHoldHasTheAccount() {
    ListHoldsResponse answer =
        ListHoldsResponse.newBuilder().addHolds(Hold.newBuilder().addAllPostings(Entries.payment("k", "2026-01-05", "A", "B", 1, "CNY").getPostingsList())).build();
    for (String account : new String[] {"", "A", "B", "other"}) {
      assertEquals(!account.equals("other"), Answers.fits(ListHoldsRequest.newBuilder().setAccount(account).build(), answer), account);
    }
  }

  @Test
  void aFoundEntryHasAReference() {
    Entry.Builder entry = Entry.newBuilder().setKey("key").setLink(Link.newBuilder().setKey("linked")).setReferences(References.newBuilder().setUetr(UETR));
    FindEntriesResponse answer = FindEntriesResponse.newBuilder().addEntries(StoredEntry.newBuilder().setEntry(entry)).build();
    for (String reference : new String[] {"key", "linked", UETR.toUpperCase(), "other"}) {
      assertEquals(!reference.equals("other"), Answers.foundBy(FindEntriesRequest.newBuilder().addReferences(reference).build()).test(answer), reference);
    }
  }

  @Test
  void aStatementHasTheCurrency() {
    GetStatementResponse answer = GetStatementResponse.newBuilder().addClosing(DayBalance.newBuilder().setCurrency("CNY")).build();
    for (String currency : new String[] {"", "CNY", "EUR"}) {
      assertEquals(!currency.equals("EUR"), Answers.fits(GetStatementRequest.newBuilder().setCurrency(currency).build(), answer), currency);
    }
  }
}
