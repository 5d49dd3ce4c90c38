"""Amounts. On the wire they are whole minor units, and nothing here rounds."""

from __future__ import annotations

import re
from decimal import Decimal

import tercet.v1 as v1

MAX_AMOUNT = 2**63 - 1
MAX_DIGITS = 4
#: As the floor of a `v1.Limit`, it lets the balance fall without limit.
NO_FLOOR = -(2**63)
#: As its ceiling, it removes the ceiling.
NO_CEILING = MAX_AMOUNT


def _check_digits(digits: int) -> None:
    if type(digits) is not int or not 0 <= digits <= MAX_DIGITS:
        raise ValueError(f"a currency has 0 to {MAX_DIGITS} digits, not {digits!r}")


def minor_units(amount: Decimal | str | int, digits: int) -> int:
    """`minor_units("1250.00", 2)` is 125000. Rejects a float, and what is no whole number of minor units or does not fit 64 bits."""
    _check_digits(digits)
    if isinstance(amount, bool) or not isinstance(amount, (Decimal, str, int)):
        raise TypeError(f"an amount is a Decimal, a str or an int, not a {type(amount).__name__}")
    if isinstance(amount, str) and not re.fullmatch(r"-?[0-9]+(\.[0-9]+)?", amount):
        raise ValueError(f"{amount!r} is not an amount such as 1250.00")
    exact = Decimal(amount)
    if not exact.is_finite() or exact.copy_abs() > decimal_amount(MAX_AMOUNT, digits):
        raise ValueError(f"{amount} is not within 2^63-1 minor units")
    # Arithmetic on decimals would round to the precision of the caller's context.
    if exact.is_zero() or exact.adjusted() >= -digits:
        numerator, denominator = exact.as_integer_ratio()
        units: int = numerator * 10**digits
        if units % denominator == 0:
            return units // denominator
    raise ValueError(f"{amount} has more than {digits} digits after the point")


def decimal_amount(units: int | str, digits: int) -> Decimal:
    """The reverse, also for the 128-bit strings of balances and positions: `decimal_amount("125000", 2)` is Decimal("1250.00")."""
    _check_digits(digits)
    if isinstance(units, bool) or not isinstance(units, (int, str)):
        raise TypeError(f"minor units are an int or a str, not a {type(units).__name__}")
    return Decimal(f"{int(units)}E-{digits}")


def digits_of(journal: v1.Journal, currency: str) -> int:
    """The digits that a currency has in a journal."""
    for known in journal.currencies:
        if known.code == currency:
            return int(known.digits)
    raise ValueError(f"the journal {journal.name} has no currency {currency!r}")
