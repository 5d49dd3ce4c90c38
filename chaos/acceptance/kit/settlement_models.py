"""A central bank and banks that know nothing but the files that `tercet settle` has written for them. Amounts are minor units.

Every message is validated if ../shared has the schemas.
"""

import csv
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kit.iso_messages import document, minor


@dataclass
class Order:
    debtor: str
    creditor: str
    left: int


class CentralBank:
    """Executes each UETR once, as far as its debtor can pay. It pays out for the clearing house only what that has."""

    def __init__(self, house: str, deposits: int) -> None:
        self.house, self.cash = house, Counter({house: deposits})
        self.files: dict[Path, bytes] = {}
        self.messages: dict[str, list[Any]] = {}
        self.orders: dict[str, Order] = {}
        # What a bank in trouble can still pay.
        self.can_pay: dict[str, int] = {}

    def read(self, files: Iterable[Path]) -> None:
        for file in sorted(files, key=lambda file: file.suffix != ".csv"):
            content, is_new = file.read_bytes(), file not in self.files
            assert self.files.setdefault(file, content) == content, f"{file} has changed after it was sent"
            if is_new and file.suffix == ".csv":
                for row, order, agrees in self._cancellations(content):
                    assert agrees, (order, row)
                    order.left = 0
            elif is_new:
                self._take(document(content, "pacs.009.001.08"))
        self.execute()

    def refuse(self, file: Path) -> None:
        """It cancels nothing by a list that misstates what was paid."""
        self.files[file] = file.read_bytes()
        assert not all(agrees for _, _, agrees in self._cancellations(self.files[file])), f"{file} is right"

    def _cancellations(self, content: bytes) -> Iterable[tuple[dict[str, str], Order, bool]]:
        for row in csv.DictReader(content.decode("utf-8-sig").splitlines()):
            order = self.orders[row["uetr"]]
            yield row, order, (order.debtor, order.left) == (row["debtor"], minor(row["amount"]) - minor(row["paid"]))

    def _take(self, message: Any) -> None:
        def bank(one: Any, side: str) -> str:
            return str(one.findtext(f"{{*}}{side}//{{*}}BICFI") or one.findtext(f"{{*}}{side}//{{*}}MmbId"))

        found = message.iterfind(".//{*}CdtTrfTxInf")
        rows = [(one.findtext(".//{*}UETR"), bank(one, "Dbtr"), bank(one, "Cdtr"), minor(one.findtext("{*}IntrBkSttlmAmt"))) for one in found]
        id = message.findtext(".//{*}MsgId")
        if id in self.messages:
            assert self.messages[id] == rows, f"message {id} has come again with other transfers"
            return
        self.messages[id] = rows
        for uetr, *order in rows:
            assert uetr not in self.orders, f"UETR {uetr} is in two messages"
            self.orders[uetr] = Order(*order)

    def execute(self) -> None:
        for order in self.waiting():
            if order.debtor != self.house:
                self._move(order, min(order.left, self.can_pay.get(order.debtor, order.left)))
        if all(order.debtor == self.house for order in self.waiting()):
            for order in self.waiting():
                self._move(order, order.left)
        assert self.cash[self.house] >= 0, "the clearing house has paid out more than it has"

    def _move(self, order: Order, amount: int) -> None:
        order.left -= amount
        self.cash.update({order.debtor: -amount, order.creditor: amount})
        if order.debtor in self.can_pay:
            self.can_pay[order.debtor] -= amount

    def pay_late(self, bank: str, amount: int) -> None:
        self.cash.update({bank: -amount, self.house: amount})

    def waiting(self) -> list[Order]:
        return [order for order in self.orders.values() if order.left]


class Readers:
    """The banks. Each books every notice once, by its id."""

    def __init__(self) -> None:
        self.seen: dict[str, bytes] = {}
        self.books: dict[str, Counter[str]] = {}
        self.remarks: dict[str, list[str]] = {}
        self.reversals: Counter[str] = Counter()

    def read(self, files: Iterable[Path]) -> None:
        for file in files:
            content = file.read_bytes()
            message = document(content, "camt.054.001.08")
            id, bank = (message.findtext(".//{*}GrpHdr/{*}MsgId"), message.findtext(".//{*}MsgRcpt/{*}Nm"))
            if id in self.seen:
                assert self.seen[id] == content, f"{file} has the id of another notice"
                continue
            self.seen[id] = content
            self.remarks.setdefault(bank, []).append(message.findtext(".//{*}AddtlNtfctnInf", ""))
            for account in message.iterfind(".//{*}Ntfctn"):
                assert account.findtext("{*}Acct/{*}Ownr/{*}Nm") == bank, f"{file} tells of another bank's account"
                for line in account.iterfind("{*}Ntry"):
                    amount = minor(line.findtext("{*}Amt")) * {"CRDT": 1, "DBIT": -1}[line.findtext("{*}CdtDbtInd")]
                    self.books.setdefault(bank, Counter())[account.findtext("{*}Acct/{*}Nm")] += amount
                    self.reversals[bank] += line.findtext("{*}RvslInd") == "true"


def agree(central: CentralBank, banks: Readers, balances: dict[str, int], deposits: dict[str, int]) -> None:
    """Checks both against each other, and against Tercet's `balances`. `deposits` are what collateral and funds held at first."""
    assert not central.waiting(), central.waiting()
    for bank in {*central.cash, *banks.books} - {central.house}:
        told = banks.books.get(bank, Counter())
        assert central.cash[bank] == -sum(told.values()), f"{bank} has got {central.cash[bank]}, and its notices say {told}"
    told = {account: amount for books in banks.books.values() for account, amount in books.items()}
    for account in {*told, *balances}:
        if account.startswith(("claim:", "share:")) or (account in deposits and account in told):
            assert deposits.get(account, 0) + told.get(account, 0) == balances.get(account, 0), (account, told, balances)
    assert central.cash[central.house] == sum(balances.get(account, 0) for account in deposits), (central.cash, balances)
