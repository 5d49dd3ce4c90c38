package tercet.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import tercet.v1.Types.Entry;
import tercet.v1.Types.Link;
import tercet.v1.Types.Posting.Side;

/** The postings of refunds and of wallets' payments. RECIPES.md books them on real nodes. */
class EntriesTest {
  private static final String DATE = "2026-01-05";
  private static final Wallets WALLETS = new Wallets("pool", "OURS", "fees");

  /** Makes an entry of postings such as {@code A-5 B+5}. A debit has a minus. */
  private static Entry paid(String text) {
    Entry.Builder entry = Entry.newBuilder().setKey("paid").setKind(Entry.Kind.PAYMENT).setBusinessDate(DATE);
    for (String word : text.split(" ")) {
      String[] parts = word.split("[-+]");
      entry.addPostingsBuilder()
          .setAccount(parts[0]).setSide(word.contains("-") ? Side.DEBIT : Side.CREDIT).setAmount(Long.parseLong(parts[1])).setCurrency("CNY");
    }
    return entry.build();
  }

  private static String shown(Entry entry) {
    return entry.getPostingsList().stream()
        .map(one -> one.getAccount() + (one.getSide() == Side.DEBIT ? "-" : "+") + one.getAmount()).collect(Collectors.joining(" "));
  }

  @Test
  void theFeeStaysPaid() {
    String[][] cases = {
      {"A-50 B+50", "", "A+7 B-7"},
      {"A-50 B+50", "F", "A+7 B-7"},
      {"A-3 F+3", "F", "A+7 F-7"},
      {"A-53 B+50 F+3", "F", "A+7 B-7"},
      {"F+50 B+8 A-58", "F", "B-7 A+7"},
      {"A-50 B+50 A-3 F+3", "F", "A+7 B-7"},
      {"A-50 B+50 B-3 F+3", "F", "A+7 B-7"},
      {"w-50 pool+50 A-50 B+50", "", "w+7 pool-7 A+7 B-7"},
      {"w-53 pool+50 A-50 B+50 F+3", "", "w+7 pool-7 A+7 B-7"},
      {"w-53 pool+53 A-53 B+50 F+3", "F", "w+7 pool-7 A+7 B-7"},
      {"B-50 A+50 pool-50 w+47 F+3", "F", "B+7 A-7 pool+7 w-7"},
    };
    for (String[] one : cases) {
      Entry refund = Entries.refund("back", DATE, paid(one[0]), 7, one[1]);
      assertEquals(one[2], shown(refund), one[0]);
      assertEquals(Link.Relation.RETURNS, refund.getLink().getRelation());
    }
  }

  @Test
  void nothingIsGuessed() {
    String[][] cases = {
      {"A-53 B+50 F+3", "", "whether B or F"},
      {"B-50 A+50 pool-50 w+47 F+3", "", "whether w or F"},
      {"A-53 B+50 F+3", "mistyped", "not one payment"},
      {"A-53 B+30 C+20 F+3", "F", "not one payment"},
      {"A-50 B+50 C-30 D+30", "", "not one payment"},
      {"A-50 B+50 C-3 F+3", "F", "not one payment"},
    };
    for (String[] one : cases) {
      String why = assertThrows(IllegalArgumentException.class, () -> Entries.refund("back", DATE, paid(one[0]), 7, one[1]), one[0]).getMessage();
      assertTrue(why.contains(one[2]), why);
    }
    Entry.Builder exchange = paid("A-50 D+50 D-50 B+50").toBuilder();
    exchange.getPostingsBuilderList().subList(2, 4).forEach(posting -> posting.setCurrency("USD"));
    assertThrows(IllegalArgumentException.class, () -> Entries.refund("back", DATE, exchange.build(), 7));
  }

  @Test
  void theBanksMoveTheAmountAndTheWalletBearsTheFee() {
    assertEquals("w-50 pool+50 OURS-50 B+50", shown(WALLETS.payOut("k", DATE, "w", "B", 50, "CNY")));
    assertEquals("w-53 pool+50 OURS-50 B+50 fees+3", shown(WALLETS.payOut("k", DATE, "w", "B", 50, "CNY", 3)));
    assertEquals("B-50 OURS+50 pool-50 w+50", shown(WALLETS.payIn("k", DATE, "B", "w", 50, "CNY")));
    assertEquals("B-50 OURS+50 pool-50 w+47 fees+3", shown(WALLETS.payIn("k", DATE, "B", "w", 50, "CNY", 3)));
  }

  @Test
  void badInputIsRejected() {
    assertThrows(IllegalArgumentException.class, () -> WALLETS.payOut("k", DATE, "w", "B", 50, "CNY", -1));
    assertThrows(IllegalArgumentException.class, () -> WALLETS.payOut("k", DATE, "w", "B", Long.MAX_VALUE, "CNY", 1));
    assertThrows(IllegalArgumentException.class, () -> WALLETS.payOut("k", DATE, "w", "OURS", 50, "CNY"));
    assertThrows(IllegalArgumentException.class, () -> WALLETS.payOut("k", DATE, "w", "fees", 50, "CNY", 3));
    assertThrows(IllegalArgumentException.class, () -> WALLETS.payIn("k", DATE, "B", "w", 50, "CNY", 50));
    assertThrows(IllegalArgumentException.class, () -> new Wallets("pool", "OURS").payOut("k", DATE, "w", "B", 50, "CNY", 3));
  }
}
