"""A journal into which messages are imported, and the messages for it."""

import json
import shlex
import subprocess
from collections.abc import Iterable, Sequence
from decimal import Decimal
from pathlib import Path
from typing import Any

from lxml import etree
from pyiso20022.pacs.pacs_002_001_10 import Document
from xsdata.formats.dataclass.parsers import XmlParser

from kit import DAY, TERCET, finished, has_data, json_lines, run_tercet
from kit.iso_messages import agent
from kit.protocol import NO_FLOOR
from kit.surroundings import SCHEMAS

A, B, C, D = "AAAACNBJ", "BBBBCNSH", "CCCCCNGZ", "DDDDCNCD"
Row = dict[str, Any]


def pay(tx_id: str, payer: str, payee: str, amount: int, date: str = DAY, currency: str = "CNY", uetr: str = "") -> str:
    ids = f"<EndToEndId>E{tx_id}</EndToEndId><TxId>{tx_id}</TxId>" + (uetr and f"<UETR>{uetr}</UETR>")
    terms = f'<IntrBkSttlmAmt Ccy="{currency}">{amount}</IntrBkSttlmAmt><IntrBkSttlmDt>{date}</IntrBkSttlmDt>'
    return f"<CdtTrfTxInf><PmtId>{ids}</PmtId>{terms}{agent('DbtrAgt', payer)}{agent('CdtrAgt', payee)}</CdtTrfTxInf>"


def back(return_id: str, tx_id: str, sender: str, receiver: str, amount: int, date: str = DAY, more: str = "") -> str:
    terms = f'<RtrdIntrBkSttlmAmt Ccy="CNY">{amount}</RtrdIntrBkSttlmAmt><IntrBkSttlmDt>{date}</IntrBkSttlmDt>'
    banks = agent("InstgAgt", sender) + agent("InstdAgt", receiver)
    return f"<TxInf><RtrId>{return_id}</RtrId><OrgnlTxId>{tx_id}</OrgnlTxId>{more}{terms}{banks}</TxInf>"


def message(message_id: str, *transactions: str, root: str = "FIToFICstmrCdtTrf") -> str:
    root = "PmtRtr" if transactions[0].startswith("<TxInf>") else root
    header = f"<GrpHdr><MsgId>{message_id}</MsgId><NbOfTxs>{len(transactions)}</NbOfTxs></GrpHdr>"
    return f"<Document><{root}>{header}" + "\n".join(transactions) + f"</{root}></Document>"


def said(rows: Iterable[Row]) -> list[str]:
    return [f"{row['status']} {row['reason']}".strip() for row in rows]


def mark(path: Path) -> Path:
    """Says that a file is complete."""
    path.with_name(f"{path.name}.done").touch()
    return path


def declare_banks(endpoint: str, name: str, banks: Iterable[str], *flags: object) -> None:
    """Gives each bank a POSITION account, without a floor in the journal's currencies. `flags` reach the cluster, as `--certs` does."""
    where = ["--endpoint", endpoint, *flags]
    journal = json.loads(run_tercet("journal", "show", name, "--json", *where).stdout)
    limits = [{"currency": currency["code"], "floor": str(NO_FLOOR)} for currency in journal["currencies"]]
    rules = [{"account": bank, "participant": bank, "role": "POSITION", "limits": limits} for bank in banks]
    entries = [{"key": f"declare-{rule['account']}", "kind": "ACCOUNT", "businessDate": journal["businessDate"], "account": rule} for rule in rules]
    run_tercet("append", "--file", "-", "--journal", name, *where, stdin="\n".join(map(json.dumps, entries)))


def set_up(
    endpoint: str,
    name: str,
    banks: Iterable[str] = (A, B, C, D),
    date: str = DAY,
    currencies: Sequence[str] = ("CNY",),
    house: str = "TERCET",
    flags: Sequence[str] = (),
) -> None:
    """Makes a journal for imports, with its SETTLEMENT account and banks without a floor. `flags` are those of `journal create`."""
    run_tercet("journal", "create", name, "--currency", ",".join(currencies), "--business-date", date, *flags, "--endpoint", endpoint)
    run_tercet("account", "declare", house, "--role", "settlement", "--participant", house, "--journal", name, "--endpoint", endpoint)
    declare_banks(endpoint, name, banks)


def advised(stderr: str) -> list[list[str]]:
    """The arguments of each command that an import has printed."""
    return [shlex.split(line)[1:] for line in stderr.splitlines() if line.startswith("  tercet ")]


def set_up_for(endpoint: str, name: str, *paths: Path) -> bool:
    """Makes the journal that an import of these files asks for, with banks that have no floor. False: the files have nothing to book."""
    commands = advised(run_tercet("import", *paths, "--any-sender", "--journal", name, "--endpoint", endpoint, code=3).stderr)
    for words in commands:
        if "position" not in words:
            run_tercet(*words, "--endpoint", endpoint)
    if banks := [words[2] for words in commands if "position" in words]:
        declare_banks(endpoint, name, banks)
    return bool(commands)


class Journal:
    """A journal, with a folder for its files and one for its answers. An import may debit any bank, unless it names its sender."""

    def __init__(self, cluster: Any, name: str) -> None:
        self.name, self.dir = name, cluster.dir / f"journal-{name}"
        self.answers = self.dir / "answers"
        self.endpoint = ["--endpoint", cluster.endpoints]
        self.dir.mkdir()
        self.inboxes = 0
        self.stderr = ""

    def command(self, *words: object) -> list[str]:
        named = [self.name] if words[0] == "journal" else ["--journal", self.name]
        sender = ["--any-sender"] * (words[0] == "import" and "--sender" not in words)
        return [str(TERCET), *map(str, words), *sender, *named, *self.endpoint, "--json"]

    def set_up(self, *banks: str, **how: Any) -> "Journal":
        set_up(self.endpoint[1], self.name, banks or (A, B, C, D), **how)
        return self

    def declare(self, *banks: str) -> None:
        declare_banks(self.endpoint[1], self.name, banks)

    def advice(self) -> str:
        """The message with which the last import has failed."""
        return str(json.loads(self.stderr.splitlines()[-1])["error"]["message"])

    def run(self, *words: object, code: int = 0) -> list[Row]:
        done = finished(self.command(*words), code, timeout=300)
        if words[0] == "import":
            self.stderr = done.stderr
        return json_lines(done.stdout)

    def inbox(self, *texts: str) -> Path:
        self.inboxes += 1
        inbox: Path = self.dir / f"inbox-{self.inboxes}"
        inbox.mkdir()
        for number, text in enumerate(texts):
            (inbox / f"{number:03}.txt").write_text(text)
            mark(inbox / f"{number:03}.txt")
        return inbox

    def expect(self, texts: list[str], expected: list[str], *flags: str) -> list[Row]:
        """Imports the files twice: the second time books nothing, and says the same."""
        words = ("import", self.inbox(*texts), "--answers", self.answers, *flags)
        code = 0 if set(expected) <= {"ACSP", "ACWC"} else 6
        rows = self.run(*words, code=code)
        assert said(rows) == expected, said(rows)
        head, written = self.head(), self.written()
        assert said(self.run(*words, code=code)) == expected
        assert (self.head(), self.written()) == (head, written)
        return rows

    def head(self) -> int:
        return int(self.run("journal", "show")[0]["head"].get("seq", 0))

    def written(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in self.answers.glob("[!.]*")}

    def balances(self) -> dict[str, Decimal]:
        return {row["account"]: Decimal(row["balance"]) / 100 for row in self.run("balance") if row["currency"] == "CNY"}

    def reports(self) -> list[Any]:
        """The pacs.002 as another program reads them. With the schema at hand, each is validated."""
        paths = sorted(self.answers.glob("*.xml"))
        if has_data(SCHEMAS):
            schema = etree.XMLSchema(etree.parse(SCHEMAS / "pacs.002.001.10.xsd"))
            for path in paths:
                schema.assertValid(etree.parse(path))
        return [XmlParser().parse(str(path), Document).fito_fipmt_sts_rpt for path in paths]


def check(*words: Path | str) -> tuple[int, list[Row]]:
    done = subprocess.run([TERCET, "import", "--check", "--json", *words], capture_output=True, timeout=120, check=False)
    return done.returncode, json_lines(done.stdout)
