package tercet.client;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.regex.Pattern;
import tercet.v1.Types.Currency;
import tercet.v1.Types.Journal;

/** Amounts. On the wire they are whole minor units. Nothing here rounds, and nothing takes a double. */
public final class Amounts {
  /** As the floor of a {@code Limit}, it lets the balance fall without limit. */
  public static final long NO_FLOOR = Long.MIN_VALUE;
  /** As its ceiling, it removes the ceiling. */
  public static final long NO_CEILING = Long.MAX_VALUE;

  private static final Pattern DECIMAL = Pattern.compile("-?[0-9]+(\\.[0-9]+)?");
  private static final int MAX_DIGITS = 4;

  private Amounts() {}

  /** {@code minorUnits("1250.00", 2)} is 125000. */
  public static long minorUnits(String amount, int digits) {
    if (!DECIMAL.matcher(amount).matches()) {
      throw new IllegalArgumentException("\"" + amount + "\" is not an amount such as 1250.00");
    }
    return minorUnits(new BigDecimal(amount), digits);
  }

  /** Throws IllegalArgumentException if the amount is no whole number of minor units, or does not fit 64 bits. */
  public static long minorUnits(BigDecimal amount, int digits) {
    if (amount.abs().compareTo(decimal(Long.MAX_VALUE, digits)) > 0) {
      throw new IllegalArgumentException(amount + " is not within 2^63-1 minor units");
    }
    if (amount.stripTrailingZeros().scale() > digits) {
      throw new IllegalArgumentException(amount + " has more than " + digits + " digits after the point");
    }
    return amount.scaleByPowerOfTen(digits).longValueExact();
  }

  /** The reverse: {@code decimal(125000, 2)} is 1250.00. */
  public static BigDecimal decimal(long minorUnits, int digits) {
    return decimal(Long.toString(minorUnits), digits);
  }

  /** The same for the 128-bit strings of balances and positions. */
  public static BigDecimal decimal(String minorUnits, int digits) {
    if (digits < 0 || digits > MAX_DIGITS) {
      throw new IllegalArgumentException("a currency has 0 to " + MAX_DIGITS + " digits, not " + digits);
    }
    return new BigDecimal(new BigInteger(minorUnits), digits);
  }

  /** The digits that a currency has in a journal. */
  public static int digitsOf(Journal journal, String currency) {
    for (Currency known : journal.getCurrenciesList()) {
      if (known.getCode().equals(currency)) {
        return known.getDigits();
      }
    }
    throw new IllegalArgumentException("the journal " + journal.getName() + " has no currency \"" + currency + "\"");
  }
}
