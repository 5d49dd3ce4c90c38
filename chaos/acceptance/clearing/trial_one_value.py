"""A payment has one amount, one ClrSysRef, one date and one text, wherever it is shown and however its file is written."""

import json
import re
import sys

import pytest
from kit import DAY, NEXT_DAY, finished, wait_for
from kit.console import get, start_console
from kit.delivery import A, B, Inbox, run_stories
from kit.importing import mark
from kit.iso_messages import agent, wrap
from kit.sealed_days import SCRIPT
from kit.settlement import anyway, pay

ZONE = ("--time-zone", "Asia/Shanghai")


def imported(j, *words, code=0):
    return [json.loads(line) for line in j.tercet("import", *words, "--answers", "answers", "--json", code=code)[0].splitlines()]


def statuses(rows):
    return [row["status"] for row in rows]


def delivered(j, *flags):
    j.tercet("deliver", "--out", "out", *flags)
    return "".join(path.read_text(encoding="utf-8") for path in sorted((j.dir / "out" / B).iterdir()))


def one_amount(node, dir):
    """Neither a second leg nor a fee adds to it."""
    j = Inbox(node, dir, "amount")
    for account in ("till", "pool"):
        j.declare(account, "transit")
    j.declare("income", "internal", "--fees")
    legs = pay("till", "pool", 50_00)["postings"] + pay(A, B, 50_00)["postings"] + pay(A, "income", 1_00)["postings"]
    j.append(*({"key": kind, "kind": kind, "postings": legs, "references": {"endToEndId": kind}} for kind in ("PAYMENT", "HOLD")))
    assert f"{A} {B} 50.00 CNY" in " ".join(j.tercet("find", "PAYMENT")[0].split())
    assert re.findall(r"(?:reserved|left) +(\S+)", j.tercet("hold", "show", "HOLD")[0]) == ["50.00"] * 2
    assert "50.00" in delivered(j)
    url = f"{start_console(node.cluster)}journal?journal={j.name}"
    assert wait_for("the console's list", lambda: re.findall(r'class="amount">([\d.]+)', get(url)[1]) or None) == ["50.00"] * 2


def one_reference(node, dir):
    """The answer, the delivery, the statement and the pack have the seq, whatever the sender has written."""
    j = Inbox(node, dir, "reference")
    [row] = imported(j, j.payment("own", "<TxId>T1</TxId><ClrSysRef>OWN-7</ClrSysRef>"))
    j.tercet("statement", B, "--format", "camt053", "--out", "statement.xml")
    assert "not compared" not in "".join(j.tercet("reconcile", B, "statement.xml"))
    texts = [*map(bytes.decode, j.files("answers").values()), delivered(j), (j.dir / "statement.xml").read_text()]
    j.cut()
    j.tercet("day", "seal", DAY, "--close-late", *anyway("unsettled"))
    [made] = j.rows("pack", "make", DAY, "--out", "pack")
    finished([sys.executable, SCRIPT, j.dir / "pack", "--expect", made["day_hash"]], 0)
    texts.append((j.dir / "pack/banks" / B / "camt053.xml").read_text())
    assert [re.findall("<ClrSysRef>(.*?)<", text) for text in texts] == [[str(row["seq"])]] * 4


def one_date(node, dir):
    """Both times are half past seven in Beijing. Without a zone nothing is decided, and what is decided stays."""
    j = Inbox(node, dir, "date")
    j.cut()
    times = [f"{DAY}T23:30:00Z", f"{NEXT_DAY}T07:30:00+08:00"]
    for at, time in enumerate(times):
        j.payment(f"m{at}", f"<TxId>M{at}</TxId>", date=wrap("CreDtTm", time), amount=1 + at)
    j.save("rows.csv", "id,date,from,to,amount,currency\n" + "".join(f"R{at},{time},{A},{B},{3 + at},CNY\n" for at, time in enumerate(times)))
    rows = imported(j, "inbox", code=6)
    assert statuses(rows) == ["PDNG"] * 3 and all("--time-zone" in row["why"] for row in rows) and j.paid() == 0
    rows = imported(j, "inbox", *ZONE)
    assert [(row["status"], row["accounting_date"]) for row in rows] == [("ACSP", NEXT_DAY)] * 4
    answers = j.files("answers")
    imported(j, "inbox", code=6)
    assert (j.files("answers"), j.paid()) == (answers, 10)
    rewritten = j.save("rows.csv", f"id,date,from,to,amount,currency\nR0,{times[1]},{A},{B},3,CNY\n")
    assert (statuses(imported(j, rewritten, *ZONE)), j.paid()) == (["ACSP"], 10)

    def entry(at):
        booked = wrap("Amt Ccy='CNY'", 1 + at) + "<CdtDbtInd>CRDT</CdtDbtInd><Sts>BOOK</Sts>" + wrap("BookgDt/DtTm", times[at])
        return wrap("Ntry", booked + wrap("NtryDtls/TxDtls/Refs/TxId", f"M{at}"))

    (j.dir / "theirs.xml").write_text(wrap("Document/BkToCstmrStmt/Stmt", wrap("Acct/Id/Othr/Id", B) + entry(0) + entry(1)))
    assert "--time-zone" in j.tercet("reconcile", B, "theirs.xml", "--partial", code=2)[1]
    j.tercet("reconcile", B, "theirs.xml", "--partial", *ZONE)


def one_text(node, dir):
    """An inbox has files in Shift-JIS and in UTF-8. None is garbled, and none is answered before it is read."""
    j, name = Inbox(node, dir, "text"), "山田商事"
    for encoding in ("shift_jis", "utf-8"):
        table = f"id,date,from,to,amount,currency,name\n{encoding},{DAY},{A},{B},{len(encoding)},CNY,{name}\n"
        (path := j.dir / "inbox" / f"{encoding}.csv").write_text(table, encoding=encoding)
        mark(path)
    parties = agent("DbtrAgt", A) + agent("CdtrAgt", B) + wrap("Cdtr/Nm", name)
    undeclared = j.dir / j.message("message", "FIToFICstmrCdtTrf", wrap("CdtTrfTxInf", wrap("PmtId/TxId", "X") + wrap("IntrBkSttlmAmt Ccy='CNY'", 1) + parties))
    undeclared.write_text(undeclared.read_text(encoding="utf-8"), encoding="shift_jis")
    kept = ("--payload", "hash")
    rows = imported(j, "inbox", *kept, "--encoding", "shift_jis", code=6)
    assert sorted(statuses(rows)) == ["ACSP", "ACSP", "PDNG"] and j.paid() == 10
    rows = imported(j, "inbox", *kept, code=6)
    assert sorted(statuses(rows)) == ["ACSP", "PDNG", "PDNG"] and sum("--encoding" in row["why"] for row in rows) == 2
    assert j.paid() == 15 and [b"ACSP" in answer for answer in j.files("answers").values()] == [True] * 3
    assert delivered(j, "--originals", "inbox", "--encoding", "shift_jis").count(name) == 3


@pytest.mark.covers("import", "deliver", "find", "reconcile")
def trial(dir):
    run_stories(dir, (one_amount, one_reference, one_date, one_text))
