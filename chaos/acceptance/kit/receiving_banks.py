"""Banks that know nothing but the files of `tercet deliver`, and keep their customers' accounts by them."""

import csv
import json
import re
from collections import Counter
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

from kit.iso_messages import document

DEFINITIONS = {"pacs008": "pacs.008.001.08", "pacs009": "pacs.009.001.08", "pacs004": "pacs.004.001.09"}
UNKNOWN = "suspense"


def text(element, path):
    return element.findtext("/".join(f"{{*}}{name}" for name in path.split("/")))


@dataclass
class Booking:
    seq: int
    session: int
    currency: str
    customer: str
    amount: Decimal
    form: str
    message_id: str = ""
    element: object = None


class Bank:
    """It takes its files away, as a gateway does."""

    def __init__(self, folder: Path):
        self.folder, self.files, self.bookings, self.statuses = folder, 0, [], []

    def collect(self):
        for path in sorted(self.folder.iterdir()):
            number, session, form = re.fullmatch(r"(\d{8})(?:-session-(\d+)-[A-Z]{3})?\.(\w+)\.(?:xml|csv)", path.name).groups()
            self.files += 1
            assert int(number) == self.files, f"{path} comes where file {self.files} is due"
            if form in DEFINITIONS:
                self.message(document(path.read_bytes(), DEFINITIONS[form])[0], int(session), form)
            else:
                with path.open(encoding="utf-8-sig", newline="") as file:
                    for row in csv.DictReader(file):
                        self.status(row) if form == "status" else self.row(row, form)
            path.unlink()

    def message(self, root, session, form):
        header, *transactions = root
        is_return, before = form == "pacs004", len(self.bookings)
        for one in transactions:
            amount = one.find("{*}RtrdIntrBkSttlmAmt" if is_return else "{*}IntrBkSttlmAmt")
            seq = int(text(one, "ClrSysRef" if is_return else "PmtId/ClrSysRef"))
            customer = text(one, "OrgnlTxRef/DbtrAcct/Id/Othr/Id" if is_return else "CdtrAcct/Id/Othr/Id") or UNKNOWN
            self.bookings.append(Booking(seq, session, amount.get("Ccy"), customer, Decimal(amount.text), form, text(header, "MsgId"), one))
        total = Decimal(text(header, "CtrlSum"))
        assert (int(text(header, "NbOfTxs")), total) == (len(transactions), sum(one.amount for one in self.bookings[before:]))

    def row(self, row, form):
        amount, details = Decimal(row["amount"]), json.loads(row["details"]) if row["details"].startswith("{") else {}
        if form == "debits":
            [customer] = [one.customer for one in self.bookings if one.seq == int(row["original_seq"])]
            amount = -amount
        else:
            customer = details.get("account_to" if row["type"] == "payment" else "account_from", UNKNOWN)
        self.bookings.append(Booking(int(row["seq"]), int(row["session"]), row["currency"], customer, amount, form))

    def status(self, row):
        if row["status"] == "VOID":
            self.bookings = [one for one in self.bookings if one.seq < int(row["seq"])]
            self.statuses = [one for one in self.statuses if int(one["seq"]) < int(row["seq"])]
        else:
            self.statuses.append(row)

    def settled(self):
        """The reference of each session and currency that is settled."""
        last = {(int(row["session"]), row["currency"]): row for row in self.statuses}
        return {key: row["reference"] for key, row in last.items() if row["status"] == "SETTLED"}


class Banks(dict):
    """By the names of their folders."""

    def __init__(self, out: Path):
        self.out = out

    def collect(self):
        for folder in self.out.glob("[!.]*"):
            self.setdefault(folder.name, Bank(folder)).collect()
        return self

    def accounts(self):
        """What was credited to each bank's customers, without zeros."""
        sums = Counter()
        for name, bank in self.items():
            for one in bank.bookings:
                sums[name, one.customer] += one.amount
        return {key: amount for key, amount in sums.items() if amount}
