"""Builds entries as dictionaries, which serve for JSON and for messages alike."""


def postings(payer, payee, amount, currency="CNY"):
    """The amount stays a number or a text, as it is given."""
    sides = [(payer, "DEBIT"), (payee, "CREDIT")]
    return [{"account": account, "side": side, "amount": amount, "currency": currency} for account, side in sides]
