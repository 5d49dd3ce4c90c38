"""The conditions of an append: what the caller has read, and what must still hold when the entries are booked."""

from __future__ import annotations

import tercet.v1 as v1
from tercet._amounts import MAX_AMOUNT
from tercet._entries import _units


def key_unused(key: str) -> v1.Condition:
    """No entry has this key, booked or refused."""
    return v1.Condition(key_unused=key)


def account_unchanged(read: v1.Balance) -> v1.Condition:
    """The account has had no posting in this currency since the balance was read. A hold is no posting.

    For an account without postings, give `v1.Balance(account=..., currency=...)`.
    """
    sums = v1.Condition.AccountUnchanged(account=read.account, currency=read.currency, debits=read.debits, credits=read.credits)
    return v1.Condition(account_unchanged=sums)


def balance_at_least(account: str, amount: int, currency: str) -> v1.Condition:
    """The account's credits, less its debits and its held debits, are at least so many minor units."""
    return v1.Condition(balance_at_least=v1.Condition.BalanceAtLeast(account=account, currency=currency, amount=_units(amount, -MAX_AMOUNT)))


def settlement_at(session: int, currency: str, stage: v1.Settlement.Stage) -> v1.Condition:
    """The session is PREPARED or FINAL in this currency. With STAGE_UNSPECIFIED, it is neither."""
    return v1.Condition(settlement_at=v1.Condition.SettlementAt(session=session, currency=currency, stage=stage))
