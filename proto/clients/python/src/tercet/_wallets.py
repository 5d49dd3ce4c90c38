"""The entries of customers' wallets. The role `writer` may append them all."""

from __future__ import annotations

from dataclasses import dataclass

import tercet.v1 as v1
from tercet._entries import _units, payment


def open_wallet(key: str, business_date: str, account: str) -> v1.Entry:
    """Declares a CUSTOMER account, whose floor is 0 in every currency."""
    rule = v1.AccountRule(account=account, role=v1.AccountRule.CUSTOMER)
    return v1.Entry(key=key, kind=v1.Entry.ACCOUNT, business_date=business_date, account=rule)


@dataclass(frozen=True)
class Wallets:
    """Makes the payments between a participant's wallets and other banks. Between two wallets, use `payment`.

    `pool` is the participant's TRANSIT account, and `position` its POSITION account. `fee_account` gets the fees, which the wallet bears.
    """

    pool: str
    position: str
    fee_account: str = ""

    def pay_out(self, key: str, business_date: str, wallet: str, bank: str, amount: int, currency: str, *, fee: int = 0) -> v1.Entry:
        """The POSITION account `bank` gets the amount. The wallet pays the amount and the fee."""
        entry = payment(key, business_date, wallet, self.pool, amount, currency)
        entry.postings.extend(payment(key, business_date, self.position, self._other(bank), amount, currency).postings)
        entry.postings[0].amount = _units(amount + _units(fee, 0), 1)
        return self._with_fee(entry, fee, currency)

    def pay_in(self, key: str, business_date: str, bank: str, wallet: str, amount: int, currency: str, *, fee: int = 0) -> v1.Entry:
        """The POSITION account `bank` pays the amount. The wallet gets the amount less the fee."""
        entry = payment(key, business_date, self._other(bank), self.position, amount, currency)
        entry.postings.extend(payment(key, business_date, self.pool, wallet, amount, currency).postings)
        if _units(fee, 0) >= amount:
            raise ValueError(f"a fee of {fee} leaves nothing of {amount}")
        entry.postings[3].amount = amount - fee
        return self._with_fee(entry, fee, currency)

    def _other(self, bank: str) -> str:
        if bank in (self.position, self.pool):
            raise ValueError(f"{bank} is not another bank's account")
        return bank

    def _with_fee(self, entry: v1.Entry, fee: int, currency: str) -> v1.Entry:
        if fee:
            if not self.fee_account or any(posting.account == self.fee_account for posting in entry.postings):
                raise ValueError("a fee needs a fee_account that is none of the payment's other accounts")
            entry.postings.add(account=self.fee_account, side=v1.Posting.CREDIT, amount=fee, currency=currency)
        return entry
