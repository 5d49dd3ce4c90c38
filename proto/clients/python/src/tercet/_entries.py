"""The usual entries of a clearing day. The caller gives every key, and may set more fields of the result. Amounts are minor units.

An entry that another one is about can be given as it was read, or exactly as it was appended. Both give the same result.
"""

from __future__ import annotations

import tercet.v1 as v1
from tercet._amounts import MAX_AMOUNT, NO_FLOOR
from tercet._answers import content_hash
from tercet._refunds import refunded_legs


def _units(amount: int, least: int) -> int:
    if isinstance(amount, bool) or not isinstance(amount, int):
        raise TypeError(f"an amount is an int of minor units, not a {type(amount).__name__}: see minor_units()")
    if not least <= amount <= MAX_AMOUNT:
        raise ValueError(f"{amount} is not between {least} and 2^63-1 minor units")
    return amount


def _link(relation: v1.Link.Relation, target: v1.StoredEntry | v1.Entry | v1.Receipt) -> v1.Link:
    if isinstance(target, v1.Entry):
        return v1.Link(relation=relation, key=target.key, content_hash=content_hash(target))
    key = target.key if isinstance(target, v1.Receipt) else target.entry.key
    return v1.Link(relation=relation, key=key, content_hash=target.content_hash)


def _postings(target: v1.StoredEntry | v1.Entry) -> list[v1.Posting]:
    if isinstance(target, v1.Receipt):
        raise TypeError("a receipt has no postings: give the entry that was appended")
    return list((target if isinstance(target, v1.Entry) else target.entry).postings)


def _opposite(side: int) -> v1.Posting.Side:
    return v1.Posting.CREDIT if side == v1.Posting.DEBIT else v1.Posting.DEBIT


def payment(key: str, business_date: str, payer: str, payee: str, amount: int, currency: str) -> v1.Entry:
    """Debits the payer's account and credits the payee's."""
    postings = [
        v1.Posting(account=account, side=side, amount=_units(amount, 1), currency=currency)
        for account, side in ((payer, v1.Posting.DEBIT), (payee, v1.Posting.CREDIT))
    ]
    return v1.Entry(key=key, kind=v1.Entry.PAYMENT, business_date=business_date, postings=postings)


def hold(
    key: str, business_date: str, payer: str, payee: str, amount: int, currency: str, expires_on: str = "", *, timeout_seconds: int | None = None
) -> v1.Entry:
    """Reserves a payment without booking it.

    `timeout_seconds` replaces the journal's time-out. Use it only if the journal has `own_hold_timeouts_from`, and keep it in a retry.
    """
    entry = payment(key, business_date, payer, payee, amount, currency)
    entry.kind, entry.expires_on = v1.Entry.HOLD, expires_on
    if timeout_seconds is not None:
        entry.hold.timeout_seconds = timeout_seconds
    return entry


def post_hold(key: str, business_date: str, held: v1.StoredEntry | v1.Entry) -> v1.Entry:
    """Books all that a hold has reserved. For a part, lower the amounts of the result."""
    return v1.Entry(key=key, kind=v1.Entry.POST, business_date=business_date, link=_link(v1.Link.POSTS, held), postings=_postings(held))


def void_hold(key: str, business_date: str, held: v1.StoredEntry | v1.Entry | v1.Receipt) -> v1.Entry:
    """Frees what is left of a hold."""
    return v1.Entry(key=key, kind=v1.Entry.VOID, business_date=business_date, link=_link(v1.Link.VOIDS, held))


def reversal(key: str, business_date: str, booked: v1.StoredEntry | v1.Entry) -> v1.Entry:
    """Undoes a whole entry."""
    link = _link(v1.Link.REVERSES, booked)
    entry = v1.Entry(key=key, kind=v1.Entry.REVERSAL, business_date=business_date, link=link, postings=_postings(booked))
    for posting in entry.postings:
        posting.side = _opposite(posting.side)
    return entry


def refund(key: str, business_date: str, booked: v1.StoredEntry | v1.Entry, amount: int, *, fee_account: str = "") -> v1.Entry:
    """Returns a part of a payment or POST, also of a wallet's. Its fee stays paid. All its refunds together cannot exceed it.

    Name the `fee_account` if there may be a fee. Without it, postings that do not tell the fee from the payee are a `ValueError`.
    """
    paid = _postings(booked)
    postings = [
        v1.Posting(account=account, side=_opposite(side), amount=_units(amount, 1), currency=paid[0].currency)
        for account, side in refunded_legs(paid, fee_account)
    ]
    return v1.Entry(key=key, kind=v1.Entry.REVERSAL, business_date=business_date, link=_link(v1.Link.RETURNS, booked), postings=postings)


def declare_position(key: str, business_date: str, account: str, participant: str, currency: str, floor: int | None = None) -> v1.Entry:
    """Declares a participant's POSITION account. `floor` is its lowest balance, by default 0: a debit cap is negative."""
    limits = [] if floor is None else [v1.Limit(currency=currency, floor=_units(floor, NO_FLOOR))]
    rule = v1.AccountRule(account=account, participant=participant, role=v1.AccountRule.POSITION, limits=limits)
    return v1.Entry(key=key, kind=v1.Entry.ACCOUNT, business_date=business_date, account=rule)


def close_session(key: str, business_date: str, number: int) -> v1.Entry:
    """Ends a session. Append it alone."""
    return v1.Entry(key=key, kind=v1.Entry.SESSION, business_date=business_date, session=v1.SessionClose(number=number))


def cutoff(key: str, closing: str, next_date: str) -> v1.Entry:
    """Ends the business date `closing` for good. Append it alone."""
    return v1.Entry(key=key, kind=v1.Entry.CUTOFF, business_date=closing, cutoff=v1.Cutoff(closing=closing, next=next_date))
