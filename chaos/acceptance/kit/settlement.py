"""A clearing journal that is settled through the command line."""

import json
from decimal import Decimal
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from kit import DAY, NEXT_DAY, TERCET, finished, json_lines, postings
from kit.iso_messages import document

NO_FLOOR = -(2**63)


class Journal:
    """A journal with sessions, used through the command line. Amounts are minor units. Without `cap`, the banks have no floor in CNY."""

    def __init__(
        self,
        node: Any,
        dir: Path,
        name: str,
        banks: dict[str, str],
        cap: int | None = None,
        house: bool = True,
        flags: tuple[str, ...] = ("--class", "city"),
    ):
        self.node, self.dir, self.name, self.count, self.date = node, dir / name, name, 0, DAY
        self.banks = banks
        self.dir.mkdir()
        self.tercet("journal", "create", name, "--currency", "CNY", "--business-date", DAY, *flags, own=False)
        limits = [{"currency": "CNY", "floor": str(NO_FLOOR if cap is None else -cap)}]
        rules = [{"account": account, "participant": bank, "role": "POSITION", "limits": limits} for account, bank in banks.items()]
        rules += [{"account": "HOUSE", "participant": "HOUSCNBJ", "role": "SETTLEMENT"}] * house
        self.append(*({"kind": "ACCOUNT", "account": rule} for rule in rules))

    def tercet(self, *words: object, code: int | tuple[int, ...] = 0, own: bool = True, stdin: str = "") -> tuple[str, str]:
        command = [str(TERCET), *map(str, words), "--endpoint", self.node.endpoint, *["--journal", self.name] * own]
        done = finished(command, code, timeout=120, stdin=stdin, cwd=self.dir)
        return done.stdout, done.stderr

    def on_terminal(self, *words: object) -> str:
        """Standard output and standard error of a command that succeeds, in the order written."""
        command = [TERCET, *words, "--endpoint", self.node.endpoint, "--journal", self.name]
        return str(finished(["sh", "-c", 'exec "$@" 2>&1', "sh", *command], cwd=self.dir).stdout)

    def rows(self, *words: object) -> list[Any]:
        return json_lines(self.tercet(*words, "--json")[0])

    def refused(self, why: str, *words: object) -> None:
        """The command is refused, and appends nothing."""
        before = self.head()
        said = self.tercet(*words, code=3)[1]
        assert why in said and self.head() == before, said

    def head(self) -> int:
        return int(json.loads(self.tercet("journal", "show", self.name, "--json", own=False)[0])["head"]["seq"])

    def append(self, *entries: dict[str, Any], code: int = 0) -> str:
        lines = [json.dumps({"key": f"k{self.count + at}", "businessDate": self.date, **entry}) for at, entry in enumerate(entries)]
        self.count += len(lines)
        return self.tercet("append", "--file", "-", stdin="\n".join(lines), code=code)[1]

    def declare(self, account: str, role: str = "internal", *flags: str) -> None:
        self.tercet("account", "declare", account, "--role", role, *flags)

    def unlimited(self, currency: str) -> None:
        """Lifts the floors of all banks in a currency."""
        limits = [{"currency": currency, "floor": str(NO_FLOOR)}]
        self.append(*({"kind": "ACCOUNT", "account": {"account": account, "limits": limits}} for account in self.banks))

    def close(self, session: int) -> None:
        self.tercet("session", "close", session)

    def cut(self) -> None:
        self.tercet("day", "cut", "--closing", DAY, "--next", NEXT_DAY)
        self.date = NEXT_DAY

    def settle(self, session: int, *flags: str) -> None:
        self.tercet("settle", "prepare", session, "--out", f"rtgs{session}", *flags)
        self.tercet("settle", "final", session, "--reference", f"R{session}", "--out", f"notices{session}", "--expect", f"rtgs{session}")

    def balances(self) -> dict[str, int]:
        """Those that are not zero."""
        return {row["account"]: int(row["balance"]) for row in self.rows("balance") if row["balance"] != "0"}

    def files(self, folder: str) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in (self.dir / folder).iterdir()}

    def instructed(self, folder: str) -> dict[str, int]:
        """What each bank is paid by the pacs.009 files of a folder."""
        nets: dict[str, int] = {}
        for content in self.files(folder).values():
            for one in document(content, "pacs.009.001.08").iterfind(".//{*}CdtTrfTxInf"):
                for side, sign in (("Dbtr", -1), ("Cdtr", 1)):
                    bank = one.findtext(f"{{*}}{side}//{{*}}BICFI") or one.findtext(f"{{*}}{side}//{{*}}MmbId")
                    nets[bank] = nets.get(bank, 0) + sign * int(Decimal(one.findtext("{*}IntrBkSttlmAmt")) * 100)
        return {bank: net for bank, net in nets.items() if net}

    def notified(self, folder: str) -> dict[str, int]:
        """What the camt.054 files of a folder credit to each account."""
        credits = {}
        for name, content in self.files(folder).items():
            for one in document(content, "camt.054.001.08").iterfind(".//{*}Ntfctn"):
                assert unquote(name).endswith(f"-{one.findtext('{*}Acct/{*}Ownr/{*}Nm')}.camt054.xml"), name
                lines = [(line.findtext("{*}CdtDbtInd"), Decimal(line.findtext("{*}Amt"))) for line in one.iterfind("{*}Ntry")]
                credits[one.findtext("{*}Acct/{*}Nm")] = sum(int(amount * 100) * (1 if side == "CRDT" else -1) for side, amount in lines)
        return credits


def pay(debtor: str, creditor: str, amount: int, currency: str = "CNY", **more: str) -> dict[str, Any]:
    return {"kind": "PAYMENT", "postings": postings(debtor, creditor, str(amount), currency), **more}


def anyway(*doubts: str) -> tuple[str, ...]:
    """The flags that override these doubts."""
    return f"--anyway={','.join(doubts)}", "--reason", "the trial means it"


def named(*banks: str) -> dict[str, str]:
    return {bank: bank for bank in banks}
