"""Builds entries as dictionaries, which serve for JSON and for messages alike."""

from collections.abc import Iterable
from typing import Any

from kit.protocol import CUSTOMER, DAY, NO_FLOOR

# The accounts of `Client.entries`.
ACCOUNTS = ("工商银行", "BANK-B")
# The seqs that a journal of the kit begins with: its rules, and one for each of ACCOUNTS.
SETUP_SEQS = 1 + len(ACCOUNTS)


def declaration(name: str, currencies: Iterable[str] = ("CNY",), date: str = DAY, role: int = CUSTOMER) -> dict[str, Any]:
    """Declares an account without a floor, as `tercet append` reads it. Its key depends only on the name."""
    limits = [{"currency": currency, "floor": str(NO_FLOOR)} for currency in currencies]
    return {"key": f"declare-{name}", "kind": "ACCOUNT", "businessDate": date, "account": {"account": name, "role": role, "limits": limits}}


def is_setup(key: str) -> bool:
    """Whether this is the key of a journal's rules, of an operator's decision, or of a `declaration`."""
    return key in ("tercet-rules", "tercet-production") or key.startswith(("tercet-waiver-", "declare-"))


def postings(payer, payee, amount, currency="CNY"):
    """The amount stays a number or a text, as it is given."""
    sides = [(payer, "DEBIT"), (payee, "CREDIT")]
    return [{"account": account, "side": side, "amount": amount, "currency": currency} for account, side in sides]


def payment(key, payer, payee, amount, date=DAY, currency="CNY", **more):
    """As `tercet append` reads it."""
    return {"key": key, "kind": "PAYMENT", "businessDate": date, "postings": postings(payer, payee, str(amount), currency), **more}
