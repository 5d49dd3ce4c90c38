package tercet.client;

import tercet.v1.Types.AccountRule;
import tercet.v1.Types.Cutoff;
import tercet.v1.Types.Entry;
import tercet.v1.Types.Limit;
import tercet.v1.Types.Link;
import tercet.v1.Types.Posting;
import tercet.v1.Types.Posting.Side;
import tercet.v1.Types.SessionClose;
import tercet.v1.Types.StoredEntry;

/** The usual entries of a clearing day. The caller gives every key, and may set more with {@code toBuilder()}. Amounts are minor units. */
public final class Entries {
  private Entries() {}

  /** Debits the payer's account and credits the payee's. */
  public static Entry payment(String key, String businessDate, String payer, String payee, long amount, String currency) {
    if (amount < 1) {
      throw new IllegalArgumentException(amount + " is not between 1 and 2^63-1 minor units");
    }
    Posting.Builder posting = Posting.newBuilder().setAmount(amount).setCurrency(currency);
    return entry(key, Entry.Kind.PAYMENT, businessDate)
        .addPostings(posting.setAccount(payer).setSide(Side.DEBIT).build())
        .addPostings(posting.setAccount(payee).setSide(Side.CREDIT).build())
        .build();
  }

  /** Reserves a payment without booking it. It does not expire unless {@code expires_on} is set. */
  public static Entry hold(String key, String businessDate, String payer, String payee, long amount, String currency) {
    return payment(key, businessDate, payer, payee, amount, currency).toBuilder().setKind(Entry.Kind.HOLD).build();
  }

  /** Books all that a hold has reserved. For a part, lower the amounts of the result. */
  public static Entry postHold(String key, String businessDate, StoredEntry held) {
    return entry(key, Entry.Kind.POST, businessDate).setLink(link(Link.Relation.POSTS, held)).addAllPostings(held.getEntry().getPostingsList()).build();
  }

  /** Frees what is left of a hold. */
  public static Entry voidHold(String key, String businessDate, StoredEntry held) {
    return entry(key, Entry.Kind.VOID, businessDate).setLink(link(Link.Relation.VOIDS, held)).build();
  }

  /** Undoes a whole entry. */
  public static Entry reversal(String key, String businessDate, StoredEntry booked) {
    Entry.Builder reversal = entry(key, Entry.Kind.REVERSAL, businessDate).setLink(link(Link.Relation.REVERSES, booked));
    for (Posting posting : booked.getEntry().getPostingsList()) {
      reversal.addPostings(posting.toBuilder().setSide(posting.getSide() == Side.DEBIT ? Side.CREDIT : Side.DEBIT));
    }
    return reversal.build();
  }

  /** Declares a participant's POSITION account. {@code floor} is its lowest balance: a debit cap is negative. */
  public static Entry declarePosition(String key, String businessDate, String account, String participant, String currency, long floor) {
    AccountRule.Builder rule = AccountRule.newBuilder().setAccount(account).setParticipant(participant).setRole(AccountRule.Role.POSITION);
    rule.addLimits(Limit.newBuilder().setCurrency(currency).setFloor(floor));
    return entry(key, Entry.Kind.ACCOUNT, businessDate).setAccount(rule).build();
  }

  /** Ends a session. Append it alone. */
  public static Entry closeSession(String key, String businessDate, int number) {
    return entry(key, Entry.Kind.SESSION, businessDate).setSession(SessionClose.newBuilder().setNumber(number)).build();
  }

  /** Ends the business date {@code closing} for good. Append it alone. */
  public static Entry cutoff(String key, String closing, String next) {
    return entry(key, Entry.Kind.CUTOFF, closing).setCutoff(Cutoff.newBuilder().setClosing(closing).setNext(next)).build();
  }

  private static Entry.Builder entry(String key, Entry.Kind kind, String businessDate) {
    return Entry.newBuilder().setKey(key).setKind(kind).setBusinessDate(businessDate);
  }

  private static Link link(Link.Relation relation, StoredEntry target) {
    return Link.newBuilder().setRelation(relation).setKey(target.getEntry().getKey()).setContentHash(target.getContentHash()).build();
  }
}
