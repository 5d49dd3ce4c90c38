"""Which postings a partial refund undoes.

Invariants: a fee stays paid; the order and the size of two credits never tell which of them is the fee.
"""

from __future__ import annotations

from collections import Counter

import tercet.v1 as v1


def _without_fee(sums: Counter[tuple[str, int]], fee_account: str) -> list[tuple[str, int]]:
    """The accounts and sides that carry the payment if this account has got the fee. Empty if they are not one payment then."""
    fee = sums[fee_account, v1.Posting.CREDIT]
    # A payee may be debited for the fee.
    legs = {
        (account, side): amount
        for (account, side), amount in sums.items()
        if (account != fee_account if side == v1.Posting.CREDIT else amount > fee or (account, v1.Posting.CREDIT) not in sums)
    }
    debits = sum(side == v1.Posting.DEBIT for _, side in legs)
    if (len(legs), debits) == (2, 1):
        return list(legs)
    if (len(legs), debits) == (4, 2) and all(amount - min(legs.values()) in (0, fee) for amount in legs.values()):
        return list(legs)
    return []


def refunded_legs(postings: list[v1.Posting], fee_account: str) -> list[tuple[str, int]]:
    """The accounts and sides of these postings that a refund undoes, each by its whole amount. `fee_account` may be empty."""
    if len({posting.currency for posting in postings}) == 1:
        sums: Counter[tuple[str, int]] = Counter()
        for posting in postings:
            sums[posting.account, posting.side] += posting.amount
        if legs := _without_fee(sums, "") or _without_fee(sums, fee_account):
            return legs
        credited = [] if fee_account else [account for account, side in sums if side == v1.Posting.CREDIT]
        readings = {account: legs for account in credited if (legs := _without_fee(sums, account))}
        if len(readings) > 1:
            raise ValueError(f"the postings do not tell whether {' or '.join(readings)} has got a fee: name the fee_account")
        if readings:
            return readings.popitem()[1]
    raise ValueError("the entry is not one payment with one fee at most: make a reversal, and set its postings and the relation RETURNS")
