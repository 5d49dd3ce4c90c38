package tercet.client;

import tercet.v1.Types.Entry;
import tercet.v1.Types.Posting.Side;

/**
 * Makes the payments between a participant's wallets and other banks. The role {@code writer} may append them. Between two wallets, use
 * {@link Entries#payment}. Amounts are minor units.
 */
public final class Wallets {
  private final String pool;
  private final String position;
  private final String feeAccount;

  /** {@code pool} is the participant's TRANSIT account, and {@code position} its POSITION account. */
  public Wallets(String pool, String position) {
    this(pool, position, "");
  }

  /** {@code feeAccount} gets the fees, which the wallet bears. */
  public Wallets(String pool, String position, String feeAccount) {
    this.pool = pool;
    this.position = position;
    this.feeAccount = feeAccount;
  }

  /** The wallet pays the amount, and the POSITION account {@code bank} gets it. */
  public Entry payOut(String key, String businessDate, String wallet, String bank, long amount, String currency) {
    return payOut(key, businessDate, wallet, bank, amount, currency, 0);
  }

  /** The same, and the wallet also pays the fee. */
  public Entry payOut(String key, String businessDate, String wallet, String bank, long amount, String currency, long fee) {
    Entry.Builder entry = Entries.payment(key, businessDate, wallet, pool, amount, currency).toBuilder()
        .addAllPostings(Entries.payment(key, businessDate, position, other(bank), amount, currency).getPostingsList());
    entry.getPostingsBuilder(0).setAmount(amount + checked(fee, Long.MAX_VALUE - amount));
    return withFee(entry, fee, currency);
  }

  /** The POSITION account {@code bank} pays the amount, and the wallet gets it. */
  public Entry payIn(String key, String businessDate, String bank, String wallet, long amount, String currency) {
    return payIn(key, businessDate, bank, wallet, amount, currency, 0);
  }

  /** The same, but the wallet gets the amount less the fee. */
  public Entry payIn(String key, String businessDate, String bank, String wallet, long amount, String currency, long fee) {
    Entry.Builder entry = Entries.payment(key, businessDate, other(bank), position, amount, currency).toBuilder()
        .addAllPostings(Entries.payment(key, businessDate, pool, wallet, amount, currency).getPostingsList());
    entry.getPostingsBuilder(3).setAmount(amount - checked(fee, amount - 1));
    return withFee(entry, fee, currency);
  }

  private String other(String bank) {
    if (bank.equals(position) || bank.equals(pool)) {
      throw new IllegalArgumentException(bank + " is not another bank's account");
    }
    return bank;
  }

  private static long checked(long fee, long most) {
    if (fee < 0 || fee > most) {
      throw new IllegalArgumentException("a fee of " + fee + " is not between 0 and " + most + " minor units");
    }
    return fee;
  }

  private Entry withFee(Entry.Builder entry, long fee, String currency) {
    if (fee > 0) {
      if (feeAccount.isEmpty() || entry.getPostingsList().stream().anyMatch(posting -> posting.getAccount().equals(feeAccount))) {
        throw new IllegalArgumentException("a fee needs a feeAccount that is none of the payment's other accounts");
      }
      entry.addPostingsBuilder().setAccount(feeAccount).setSide(Side.CREDIT).setAmount(fee).setCurrency(currency);
    }
    return entry.build();
  }
}
