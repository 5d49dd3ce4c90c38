package tercet.client;

import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import tercet.v1.Types.Posting;
import tercet.v1.Types.Posting.Side;

/**
 * Which postings a partial refund undoes. A <i>leg</i> is a posting without its amount.
 *
 * <p>Invariants: a fee stays paid; the order and the size of two credits never tell which of them is the fee.
 */
final class Refunds {
  private Refunds() {}

  /** The legs of these postings that a refund undoes, each by its whole amount. {@code feeAccount} may be empty. */
  static List<Posting> legs(List<Posting> postings, String feeAccount) {
    if (postings.stream().map(Posting::getCurrency).distinct().count() != 1) {
      throw notOnePayment();
    }
    Map<Posting, Long> sums = new LinkedHashMap<>();
    postings.forEach(posting -> sums.merge(posting.toBuilder().clearAmount().build(), posting.getAmount(), Math::addExact));
    for (String account : new String[] {"", feeAccount}) {
      List<Posting> legs = withoutFee(sums, account);
      if (!legs.isEmpty()) {
        return legs;
      }
    }
    List<String> possible = new ArrayList<>();
    for (Posting leg : sums.keySet()) {
      if (feeAccount.isEmpty() && leg.getSide() == Side.CREDIT && !withoutFee(sums, leg.getAccount()).isEmpty()) {
        possible.add(leg.getAccount());
      }
    }
    if (possible.isEmpty()) {
      throw notOnePayment();
    }
    if (possible.size() > 1) {
      throw new IllegalArgumentException("the postings do not tell whether " + String.join(" or ", possible) + " has got a fee: name the feeAccount");
    }
    return withoutFee(sums, possible.get(0));
  }

  /** The legs that carry the payment if this account has got the fee. Empty if they are not one payment then. */
  private static List<Posting> withoutFee(Map<Posting, Long> sums, String feeAccount) {
    long fee = credited(sums, feeAccount);
    List<Posting> legs = new ArrayList<>(sums.keySet());
    legs.removeIf(leg -> leg.getSide() == Side.CREDIT && leg.getAccount().equals(feeAccount));
    // A payee may be debited for the fee.
    legs.removeIf(leg -> leg.getSide() == Side.DEBIT && sums.get(leg) <= fee && credited(sums, leg.getAccount()) > 0);
    long debits = legs.stream().filter(leg -> leg.getSide() == Side.DEBIT).count();
    long least = legs.stream().mapToLong(sums::get).min().orElse(0);
    boolean isPair = legs.size() == 2 && debits == 1;
    boolean isTwoPairs = legs.size() == 4 && debits == 2 && legs.stream().mapToLong(sums::get).allMatch(sum -> sum == least || sum - least == fee);
    return isPair || isTwoPairs ? legs : Collections.emptyList();
  }

  private static long credited(Map<Posting, Long> sums, String account) {
    return sums.keySet().stream().filter(leg -> leg.getSide() == Side.CREDIT && leg.getAccount().equals(account)).mapToLong(sums::get).sum();
  }

  private static IllegalArgumentException notOnePayment() {
    return new IllegalArgumentException(
        "the entry is not one payment with one fee at most: make a reversal, and set its postings and the relation RETURNS");
  }
}
