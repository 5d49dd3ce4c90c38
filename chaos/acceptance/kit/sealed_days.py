"""Books and seals two days, and verifies their packs."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from kit import ROOT, TERCET, finished, json_lines, postings

DAYS = ["2026-01-05", "2026-01-06", "2026-01-07"]
BANKS = ["AAAACNBJ", "=1+1", "<b>", "../x"]
# A second account of the first bank, with a name that is too long for a camt.053's id.
LONG = "工商银行/" + "long-" * 8
UETR = "eb6305c9-1f7f-49de-aed0-16487c27b42d"
UNSETTLED = ("--anyway=unsettled", "--reason", "the sessions stay open for the trial")
SCRIPT = ROOT / "node/cli/verify_day.py"


class Journal:
    """The verbs of `tercet` on one journal, through one node."""

    def __init__(self, node: Any, name: str) -> None:
        self.name, self.endpoint = name, node.endpoint

    def run(self, *verb: Any, code: int = 0, stdin: str | None = None) -> subprocess.CompletedProcess[str]:
        return finished([TERCET, *verb, "--journal", self.name, "--endpoint", self.endpoint], code, stdin)

    def json(self, *verb: Any) -> list[Any]:
        return json_lines(self.run(*verb, "--json").stdout)

    def create(self, *rules: str) -> None:
        verb = ["journal", "create", self.name, "--currency", "CNY", "--business-date", DAYS[0], "--class", "city"]
        finished([TERCET, *verb, *rules, "--endpoint", self.endpoint], 0)

    def append(self, *entries: dict[str, Any], code: int = 0) -> None:
        self.run("append", "--file", "-", "--record-refusals", stdin="".join(json.dumps(one) + "\n" for one in entries), code=code)

    def declare(self, *rules: dict[str, Any]) -> None:
        self.append(*({"key": f"declare-{rule['account']}", "kind": "ACCOUNT", "businessDate": DAYS[0], "account": rule} for rule in rules))

    def cut(self, day: int) -> None:
        self.run("day", "cut", "--closing", DAYS[day], "--next", DAYS[day + 1])

    def read(self) -> list[Any]:
        return json_lines(self.run("read").stdout)


def payment(key: str, day: int, payer: str, payee: str, amount: int, currency: str = "CNY", **more: Any) -> dict[str, Any]:
    return {"key": key, "kind": "PAYMENT", "businessDate": DAYS[day], "postings": postings(payer, payee, str(amount), currency), **more}


def bank(account: str, participant: str = "", **floors: int) -> dict[str, Any]:
    """A POSITION account, with a floor for each currency that is named."""
    limits = [{"currency": code, "floor": str(floor)} for code, floor in floors.items()]
    return {"account": account, "participant": participant or account, "role": "POSITION", "limits": limits}


def two_days(journal: Journal, dir: Path) -> None:
    """Leaves the first date frozen, and the second one with its late session open."""
    journal.create("--roll-late")
    journal.run("journal", "amend", "--add-currency", "JPY")
    house = {"account": "house", "participant": "HOUSE", "role": "SETTLEMENT"}
    journal.declare(*(bank(name, CNY=-1_000_000) for name in BANKS), bank(LONG, BANKS[0], JPY=-5000), house)
    # More than one block of a day file.
    journal.append(*(payment(f"p{n}", 0, BANKS[n % 4], BANKS[(n + 1) % 4], 1 + n) for n in range(1100)))
    journal.append(
        payment("known", 0, BANKS[0], BANKS[1], 700, references={"uetr": UETR, "endToEndId": "=E2E", "transactionId": "TX-1"}, payload="c2VjcmV0"),
        payment("yen", 0, LONG, BANKS[2], 5000, "JPY"),
        payment("too-much", 0, BANKS[2], BANKS[3], 10**9, references={"transactionId": "TX-2"}),
        payment("hold", 0, BANKS[3], BANKS[0], 50, kind="HOLD"),
        code=6,
    )
    journal.run("session", "close", "1")
    journal.append(payment("round-2", 0, BANKS[1], LONG, 11))
    journal.cut(0)
    journal.append(payment("rolled", 0, BANKS[0], BANKS[3], 13), payment("late", 0, BANKS[3], BANKS[0], 17, kind="ADJUSTMENT"))
    assert "DAY_OPEN" in journal.run("prove", "known", code=3).stderr
    journal.run("hold", "post", "hold")
    journal.run("reverse", "--key", "known")
    journal.run("settle", "prepare", "1", "--out", dir / "rtgs")
    journal.run("settle", "final", "1", "--reference", "RTGS-1", "--out", dir / "notices")
    journal.cut(1)
    journal.append(payment("third", 2, BANKS[0], BANKS[1], 19))


def verified(*arguments: Any, code: int = 0) -> None:
    finished([TERCET, "pack", "verify", *arguments], code)
    finished([sys.executable, "-I", "-S", SCRIPT, *arguments], code)


@contextmanager
def changed(path: Path, old: bytes = b"", new: bytes = b"") -> Iterator[None]:
    """Replaces a text in a file for a while, or else changes its middle byte."""
    before = path.read_bytes()
    middle = len(before) // 2
    assert old in before, (path, old)
    path.write_bytes(before.replace(old, new, 1) if old else before[:middle] + bytes([before[middle] ^ 1]) + before[middle + 1 :])
    yield
    path.write_bytes(before)
