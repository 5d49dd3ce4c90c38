package tercet.client;

import tercet.v1.LedgerOuterClass.Condition;
import tercet.v1.Types.Balance;
import tercet.v1.Types.Settlement;

/** The conditions of an append: what the caller has read, and what must still hold when the entries are booked. */
public final class Conditions {
  private Conditions() {}

  /** No entry has this key, booked or refused. */
  public static Condition keyUnused(String key) {
    return Condition.newBuilder().setKeyUnused(key).build();
  }

  /**
   * The account has had no posting in this currency since the balance was read. A hold is no posting. For an account without postings, give a
   * balance that has only the account and the currency.
   */
  public static Condition accountUnchanged(Balance read) {
    return Condition.newBuilder().setAccountUnchanged(Condition.AccountUnchanged.newBuilder()
        .setAccount(read.getAccount()).setCurrency(read.getCurrency()).setDebits(read.getDebits()).setCredits(read.getCredits())).build();
  }

  /** The account's credits, less its debits and its held debits, are at least so many minor units. */
  public static Condition balanceAtLeast(String account, long amount, String currency) {
    return Condition.newBuilder().setBalanceAtLeast(Condition.BalanceAtLeast.newBuilder().setAccount(account).setCurrency(currency).setAmount(amount)).build();
  }

  /** The session is PREPARED or FINAL in this currency. With STAGE_UNSPECIFIED, it is neither. */
  public static Condition settlementAt(int session, String currency, Settlement.Stage stage) {
    return Condition.newBuilder().setSettlementAt(Condition.SettlementAt.newBuilder().setSession(session).setCurrency(currency).setStage(stage)).build();
  }
}
