"""`tercet reconcile` on the made day: Tercet's own files agree, and each planted difference is listed once."""

import json
import re
import subprocess
from pathlib import Path

import pytest
from kit import DAY, NEXT_DAY, ROOT, Cluster, run_tercet
from kit.iso_messages import wrap

BANK = "AAAACNBJ"
PAYMENTS = f"""id,date,from,to,amount,currency
P1,{NEXT_DAY},{BANK}XXX,BBBBCNSH,10.00,CNY
P2,{NEXT_DAY},CCCCCNGZ,{BANK},20.50,CNY
P3,{NEXT_DAY},CCCCCNGZ,BBBBCNSH,30.00,CNY
"""


class Desk:
    """The command line, in a directory and for one journal."""

    def __init__(self, port: int, dir: Path):
        self.port, self.dir = port, dir

    def tercet(self, *words: object, codes: tuple[int, ...] = (0,)) -> subprocess.CompletedProcess[str]:
        return run_tercet(*words, "--endpoint", f"127.0.0.1:{self.port}", "--journal", "interbank", code=codes, timeout=120, cwd=self.dir)

    def expect(self, kinds: str, text: str, *flags: str, account: str = BANK) -> list[str]:
        """A file with this text has these differences. Returns what was not compared."""
        (self.dir / "theirs").write_text(text, encoding="utf-8")
        done = self.tercet("reconcile", account, "theirs", "--json", *flags, codes=(5 if kinds else 0,))
        assert [one["kind"] for one in json.loads(done.stdout)["differences"]] == kinds.split(), (kinds, done.stdout)
        return [one["what"] for one in json.loads(done.stdout)["not_compared"]]

    def doubts(self, what: str, text: str) -> None:
        """A file with this text has no difference, but agrees only if the part that is not compared is overridden."""
        (self.dir / "theirs").write_text(text, encoding="utf-8")
        done = self.tercet("reconcile", BANK, "theirs", "--json", codes=(6,))
        assert [one["what"] for one in json.loads(done.stdout)["not_compared"] if one["may_be_payments"]] == [what], done.stdout
        assert "--anyway=not-compared" in done.stderr, done.stderr
        self.tercet("reconcile", BANK, "theirs", "--anyway=lost-records", "--reason", "another doubt", codes=(6,))
        self.expect("", text, "--anyway=not-compared", "--reason", "it is another bank's")


def planted(desk: Desk, text: str, date: str) -> None:
    """Changes the line with TX-102 in a statement that has one line for each entry."""
    [line] = [line for line in text.splitlines(keepends=True) if "TX-102" in line]
    other = line.replace("102", "999")
    for kinds, lines in (
        ("", line),
        ("missing_in_file", ""),
        ("twice_in_file", line + line),
        ("missing_in_journal", line + other),
        ("amount", line.replace("2500.50", "2500.51")),
        ("date", line.replace(date, date.replace(DAY, NEXT_DAY))),
    ):
        desk.expect(kinds, text.replace(line, lines))
    desk.expect("", text.replace(line, ""), "--partial")
    desk.expect("closing_balance", "388.98".join(text.rsplit("388.99", 1)))


def currencies_in_pages(node) -> None:
    """A statement has each line under its own currency, whatever page has brought it."""
    own = ("--journal", "two", "--endpoint", node.endpoint)
    run_tercet("journal", "create", "two", "--currency", "CNY", "--currency", "USD", "--business-date", DAY, "--endpoint", node.endpoint)
    request = node.client.entries("two", ["first"])
    node.client.declare("two", [posting.account for posting in request.entries[0].postings], currencies=("CNY", "USD"))
    for key, currency in enumerate(["CNY", "USD", "USD", "CNY"]):
        node.client.append("two", [f"k{key}"], currency=currency)
    whole, paged = (run_tercet("statement", request.entries[0].postings[0].account, "--csv", *size, *own).stdout for size in ((), ("--page-size", 1)))
    assert paged == whole and whole.count(",PAYMENT,") == 4, paged


@pytest.mark.patient
def trial(dir: Path) -> None:
    with Cluster(dir / "cluster") as cluster:
        currencies_in_pages(cluster["a1"])
        desk = Desk(cluster["a1"].client_port, dir)
        run_tercet("journal", "create", "interbank", "--currency", "CNY", "--business-date", DAY, "--endpoint", cluster["a1"].endpoint)
        desk.tercet("account", "declare", "TERCET", "--role", "settlement", "--participant", "TERCET")
        for bank in (BANK, "BBBBCNSH", "CCCCCNGZ", "DDDDCNCD"):
            desk.tercet("account", "declare", bank, "--role", "position", "--participant", bank, "--currency", "CNY", "--cap", "20,000.00")
        desk.tercet("import", *sorted((ROOT / "node/iso20022/tests/data").glob("made-day-*")), "--any-sender", codes=(6,))
        desk.tercet("day", "cut", "--closing", DAY, "--next", NEXT_DAY)
        (dir / "payments.csv").write_text(PAYMENTS)
        (dir / "payments.csv.done").touch()
        desk.tercet("import", "payments.csv", "--any-sender")
        desk.tercet("settle", "prepare", 1, "--out", "rtgs")
        desk.tercet("settle", "final", 1, "--reference", "R1", "--out", "notices")

        def statement(form: str, last: str = DAY, account: str = BANK) -> str:
            return desk.tercet("statement", account, "--from", DAY, "--to", last, "--format", form).stdout

        camt = statement("camt053")
        planted(desk, camt, f"<BookgDt><Dt>{DAY}")
        planted(desk, statement("csv"), f",{DAY},")
        desk.expect("", re.sub("<(UETR|AcctSvcrRef)>[^<]*</\\1>", "", camt))
        desk.expect("", statement("camt053", account="BBBBCNSH") + camt)
        for form in ("camt053", "csv"):
            assert desk.expect("", statement(form, NEXT_DAY)) == []
            desk.expect("counterparty", statement(form).replace("BBBBCNSH", "CCCCCNGZ", 1))
            desk.expect("", statement(form, NEXT_DAY), "--from", NEXT_DAY)
        desk.expect("missing_in_file " * 3, camt, "--to", NEXT_DAY)

        first_page = camt.replace("</GrpHdr>", "<MsgPgntn><PgNb>1</PgNb><LastPgInd>false</LastPgInd></MsgPgntn></GrpHdr>")
        desk.doubts("other pages", first_page)
        desk.expect("", first_page, "--partial")
        desk.doubts("BkToCstmrAcctRpt", camt + camt.replace("camt.053", "camt.052").replace("BkToCstmrStmt", "BkToCstmrAcctRpt").replace("Stmt>", "Rpt>"))
        stray = re.search("<Ntry>.*</Ntry>", camt)[0]
        for end, inside in [("BkToCstmrStmt", ""), ("BkToCstmrStmt", "SplmtryData"), ("Document", "Stmt"), ("Stmt", "More"), ("GrpHdr", ""), ("BookgDt", "")]:
            desk.doubts("Ntry", camt.replace(f"</{end}>", f"{wrap(inside, stray) if inside else stray}</{end}>", 1))
        desk.doubts("row of the bank", f"{PAYMENTS}P4,{NEXT_DAY},CCCCCNGZ,Bank A,40.00,CNY\n")

        [notice] = (dir / "notices").glob(f"*{BANK}*")
        desk.expect("", notice.read_text())
        desk.expect("amount", notice.read_text().replace("388.99", "388.98"))

        assert desk.expect("", PAYMENTS) == ["other entries of the journal"]
        desk.expect("counterparty", PAYMENTS.replace("BBBBCNSH,10", "CCCCCNGZ,10"))
        books = f"交易日期,流水号,借方发生额,贷方发生额,币种,备注\n{NEXT_DAY},P1,10.00,,人民币,x\n{NEXT_DAY},P2,,20.50,人民币,\n"
        assert "column 备注" in desk.expect("", books, "--partial")
        desk.expect("", PAYMENTS.replace(",", ";").replace(".", ","), account="CCCCCNGZ")
        desk.expect("missing_in_file", re.sub("P2.*\n", "", PAYMENTS))
        desk.expect("date", re.sub("P[23].*\n", "", PAYMENTS).replace(NEXT_DAY, "2026-01-02"))
        desk.expect("date date", PAYMENTS.replace(NEXT_DAY, "2026-01-07"))
        desk.expect("missing_in_journal " * 2, PAYMENTS.replace(NEXT_DAY, "2027-01-02"))
        (dir / "theirs").write_text(PAYMENTS.replace("20.50", "20.05"))
        said = desk.tercet("reconcile", BANK, "theirs", codes=(5,)).stdout
        assert "line 3: 20.05 CNY" in said and "20.50 CNY" in said and "P2" in said and said.endswith("; 1 difference\n"), said

        desk.tercet("reconcile", "AAAACNBX", "payments.csv", codes=(3,))
        for text in (camt[:-50], camt.replace("2500.50", "25OO"), PAYMENTS.replace("20.50", "x"), "no table"):
            (dir / "theirs").write_text(text, encoding="utf-8")
            said = desk.tercet("reconcile", BANK, "theirs", codes=(2,)).stderr
            assert "theirs: line " in said, said
