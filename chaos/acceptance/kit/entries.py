"""Builds entries as dictionaries, which serve for JSON and for messages alike."""

from kit.protocol import DAY


def postings(payer, payee, amount, currency="CNY"):
    """The amount stays a number or a text, as it is given."""
    sides = [(payer, "DEBIT"), (payee, "CREDIT")]
    return [{"account": account, "side": side, "amount": amount, "currency": currency} for account, side in sides]


def payment(key, payer, payee, amount, date=DAY, currency="CNY", **more):
    """As `tercet append` reads it."""
    return {"key": key, "kind": "PAYMENT", "businessDate": date, "postings": postings(payer, payee, str(amount), currency), **more}
