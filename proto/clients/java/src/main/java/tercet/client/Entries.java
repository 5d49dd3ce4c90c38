package tercet.client;

import tercet.v1.Types.AccountRule;
import tercet.v1.Types.Cutoff;
import tercet.v1.Types.Entry;
import tercet.v1.Types.HoldTerms;
import tercet.v1.Types.Limit;
import tercet.v1.Types.Link;
import tercet.v1.Types.Posting;
import tercet.v1.Types.Posting.Side;
import tercet.v1.Types.Receipt;
import tercet.v1.Types.SessionClose;
import tercet.v1.Types.StoredEntry;

/** The usual entries of a clearing day. The caller gives every key, and may set more with {@code toBuilder()}. Amounts are minor units. */
public final class Entries {
  private Entries() {}

  /** Debits the payer's account and credits the payee's. */
  public static Entry payment(String key, String businessDate, String payer, String payee, long amount, String currency) {
    Posting.Builder posting = Posting.newBuilder().setAmount(positive(amount)).setCurrency(currency);
    return entry(key, Entry.Kind.PAYMENT, businessDate)
        .addPostings(posting.setAccount(payer).setSide(Side.DEBIT).build())
        .addPostings(posting.setAccount(payee).setSide(Side.CREDIT).build())
        .build();
  }

  /** Reserves a payment without booking it. It does not expire unless {@code expires_on} is set. */
  public static Entry hold(String key, String businessDate, String payer, String payee, long amount, String currency) {
    return payment(key, businessDate, payer, payee, amount, currency).toBuilder().setKind(Entry.Kind.HOLD).build();
  }

  /** A hold with its own time-out. Use it only if the journal has {@code own_hold_timeouts_from}, and keep the seconds in a retry. */
  public static Entry hold(String key, String businessDate, String payer, String payee, long amount, String currency, int timeoutSeconds) {
    return hold(key, businessDate, payer, payee, amount, currency).toBuilder().setHold(HoldTerms.newBuilder().setTimeoutSeconds(timeoutSeconds)).build();
  }

  /** Books all that a hold has reserved. For a part, lower the amounts of the result. */
  public static Entry postHold(String key, String businessDate, StoredEntry held) {
    return entry(key, Entry.Kind.POST, businessDate).setLink(link(Link.Relation.POSTS, held)).addAllPostings(held.getEntry().getPostingsList()).build();
  }

  /** The same for the hold exactly as it was appended. */
  public static Entry postHold(String key, String businessDate, Entry held) {
    return postHold(key, businessDate, stored(held));
  }

  /** Frees what is left of a hold. */
  public static Entry voidHold(String key, String businessDate, StoredEntry held) {
    return entry(key, Entry.Kind.VOID, businessDate).setLink(link(Link.Relation.VOIDS, held)).build();
  }

  /** The same for the hold exactly as it was appended. */
  public static Entry voidHold(String key, String businessDate, Entry held) {
    return voidHold(key, businessDate, stored(held));
  }

  /** The same for the hold's receipt. */
  public static Entry voidHold(String key, String businessDate, Receipt held) {
    Entry.Builder named = Entry.newBuilder().setKey(held.getKey());
    return voidHold(key, businessDate, StoredEntry.newBuilder().setEntry(named).setContentHash(held.getContentHash()).build());
  }

  /** Undoes a whole entry. */
  public static Entry reversal(String key, String businessDate, StoredEntry booked) {
    Entry.Builder reversal = entry(key, Entry.Kind.REVERSAL, businessDate).setLink(link(Link.Relation.REVERSES, booked));
    for (Posting posting : booked.getEntry().getPostingsList()) {
      reversal.addPostings(opposite(posting));
    }
    return reversal.build();
  }

  /** The same for the entry exactly as it was appended. */
  public static Entry reversal(String key, String businessDate, Entry booked) {
    return reversal(key, businessDate, stored(booked));
  }

  /**
   * Returns a part of a payment or POST, also of a wallet's. All its refunds together cannot exceed it. Postings that do not tell a fee from
   * the payee are an {@code IllegalArgumentException}, so name the fee's account if there may be one.
   */
  public static Entry refund(String key, String businessDate, StoredEntry booked, long amount) {
    return refund(key, businessDate, booked, amount, "");
  }

  /** The same for the entry exactly as it was appended. */
  public static Entry refund(String key, String businessDate, Entry booked, long amount) {
    return refund(key, businessDate, stored(booked), amount);
  }

  /** Returns a part of a payment or POST. What {@code feeAccount} has got stays paid. */
  public static Entry refund(String key, String businessDate, StoredEntry booked, long amount, String feeAccount) {
    Entry.Builder refund = entry(key, Entry.Kind.REVERSAL, businessDate).setLink(link(Link.Relation.RETURNS, booked));
    for (Posting leg : Refunds.legs(booked.getEntry().getPostingsList(), feeAccount)) {
      refund.addPostings(opposite(leg).setAmount(positive(amount)));
    }
    return refund.build();
  }

  /** The same for the entry exactly as it was appended. */
  public static Entry refund(String key, String businessDate, Entry booked, long amount, String feeAccount) {
    return refund(key, businessDate, stored(booked), amount, feeAccount);
  }

  /** Declares a CUSTOMER account, whose floor is 0 in every currency. {@link Wallets} makes its payments with banks. */
  public static Entry openWallet(String key, String businessDate, String account) {
    AccountRule.Builder rule = AccountRule.newBuilder().setAccount(account).setRole(AccountRule.Role.CUSTOMER);
    return entry(key, Entry.Kind.ACCOUNT, businessDate).setAccount(rule).build();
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

  private static Posting.Builder opposite(Posting posting) {
    return posting.toBuilder().setSide(posting.getSide() == Side.DEBIT ? Side.CREDIT : Side.DEBIT);
  }

  private static long positive(long amount) {
    if (amount < 1) {
      throw new IllegalArgumentException(amount + " is not between 1 and 2^63-1 minor units");
    }
    return amount;
  }

  private static StoredEntry stored(Entry appended) {
    return StoredEntry.newBuilder().setEntry(appended).setContentHash(Hashes.content(appended)).build();
  }

  private static Link link(Link.Relation relation, StoredEntry target) {
    return Link.newBuilder().setRelation(relation).setKey(target.getEntry().getKey()).setContentHash(target.getContentHash()).build();
  }
}
