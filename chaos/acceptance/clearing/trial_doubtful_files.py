"""No file is paid twice or refused wrongly, and what cannot be decided is said: docs/clearing/import.md."""

import base64
import io
import json
import re
import shlex
import subprocess
import zipfile

import openpyxl
import pytest
from kit import DAY, NEXT_DAY, TERCET, run_tercet
from kit.delivery import UETRS, A, B, C, Inbox, run_stories
from kit.importing import mark
from kit.iso_messages import agent, document, wrap
from kit.receiving_banks import Banks
from kit.settlement import anyway, pay

HEADER = "id,date,from,to,currency,amount,payee\n"


def uploads(node, dir):
    """A file that is still being written is held back without an answer."""
    j, whole = Inbox(node, dir, "uploads"), f"id,date,from,to,currency,amount\n1,{DAY},{A},{B},CNY,125000\n"
    cut = j.save("rows.csv", whole[:-5])
    (j.dir / f"{cut}.done").unlink()
    assert "no line end" in j.tercet("import", cut, "--check")[1]
    j.save("half.xml", "<Document><FIToFICstmrCdtTrf>")
    said = j.tercet("import", "inbox", "--answers", "answers", code=6)[1]
    assert "rows.csv.done" in said and "2 files held back" in said and not j.files("answers") and not j.paid(), said
    j.payment("half", wrap("TxId", "T"))
    j.save("rows.csv", whole)
    assert not j.tercet("import", "inbox")[1] and j.paid() == 125_100


def first_steps(node, dir):
    """A shell runs the commands that import prints, and the files are then booked. A mistyped bank gets no command."""
    odd, where = "Lloyd's & $Co", ["--journal", "first", "--endpoint", node.endpoint]
    file = dir / "first.csv"

    def follow_advice(code):
        said = run_tercet("import", mark(file), "--sender", A, *where, code=code).stderr
        commands = [line.replace("--cap AMOUNT", "--cap 100") for line in said.splitlines() if line.startswith("  tercet ")]
        script = "\n".join(['tercet() { "$0" "$@"; }', *commands])
        subprocess.run(["/bin/sh", "-ec", script, TERCET], env={"TERCET_ENDPOINT": node.endpoint}, capture_output=True, timeout=120, check=True)
        return said, len(commands)

    file.write_text(f"{HEADER}1,{DAY},{A},{B},CNY,1,Li\n")
    assert follow_advice(3)[1] == 4
    file.write_text(f"{HEADER}1,{DAY},{A},{B},CNY,1,Li\n2,{DAY},{A},{odd},CNY,2,Wu\n3,{DAY},{A},BBBBCNSJ,CNY,4,Ma\n")
    unchanged = re.search(r"(?m)^  tercet (account declare .*)", run_tercet("import", mark(file), "--sender", A, *where, code=6).stderr)[1]
    assert "--cap" in run_tercet(*shlex.split(unchanged), "--endpoint", node.endpoint, code=2).stderr
    assert follow_advice(6)[1] == 1
    said, count = follow_advice(6)
    assert count == 0 and f'looks like "{B}"' in said and "1 pending" in said, said
    assert odd in run_tercet("balance", *where).stdout


def stale_workbook(node, dir):
    """A library has changed a cell of a template, and has left the formula's old result for a spreadsheet to renew."""
    j, book, saved = Inbox(node, dir, "stale"), openpyxl.Workbook(), io.BytesIO()
    book.active.append(["id", "date", "from", "to", "amount", "currency", "gross", "fee"])
    book.active.append(["1", DAY, A, B, "=G2-H2", "CNY", 110, 10])
    book.calculation.fullCalcOnLoad = True
    book.save(saved)
    with zipfile.ZipFile(saved) as source, zipfile.ZipFile(j.dir / "inbox/day.xlsx", "w") as copy:
        for name in source.namelist():
            copy.writestr(name, re.sub(rb"</f><v ?(/>|></v>)", b"</f><v>9000</v>", source.read(name)))
    assert "--anyway=stale-formulas" in j.tercet("import", "inbox", "--check", code=2)[1]
    assert "--anyway=stale-formulas" in j.tercet("import", "inbox", "--answers", "answers", code=6)[1]
    assert not j.paid() and not j.files("answers")
    j.tercet("import", "inbox/day.xlsx", *anyway("stale-formulas"))
    j.tercet("import", "inbox")
    assert j.paid() == 9000


def foreign_header(node, dir):
    """In a mixed inbox, a message from one bank debits another only as its delegate."""
    j = Inbox(node, dir, "header")
    file = j.dir / j.payment("m", wrap("TxId", "T"))
    file.write_text(wrap("Envelope", wrap("AppHdr/Fr", agent("FIId", C)) + file.read_text()))
    assert "--anyway=other-sender" in j.tercet("import", "inbox", code=6)[1] and not j.paid()
    j.tercet("account", "delegate", C, "--participant", A)
    assert not j.tercet("import", "inbox")[1] and j.paid() == 100


def likely_repetitions(node, dir):
    """They wait for the operator's word, also if they come in one import. Once they are booked, a timer needs none."""
    j, ids = Inbox(node, dir, "likely"), wrap("InstrId", "I") + wrap("EndToEndId", "E")
    created = [wrap("CreDtTm", f"{day}T09:00:00") for day in (DAY, NEXT_DAY)]
    firsts = [j.payment("a", ids), j.payment("c", wrap("TxId", "T"), date=created[0], message_id="M")]
    second = j.payment("b", ids)
    j.payment("d", wrap("TxId", "T"), date=created[1], message_id="M")
    assert "may repeat seq" in j.tercet("import", *firsts, second, code=6)[1] and j.paid() == 200
    j.cut()
    said = j.tercet("import", "inbox", code=6)[1]
    assert said.count("may repeat seq") == 2 and "2 pending" in said and j.paid() == 200, said
    j.tercet("import", "inbox", "--roll-late", *(f"--not-repeated={name}" for name in re.findall("--not-repeated '(.*?)'", said)))
    assert not j.tercet("import", "inbox")[1] and j.paid() == 400


def true_payments(node, dir):
    """They are booked. What cannot be told from a repetition takes the operator's word."""
    j, same_id = Inbox(node, dir, "true"), wrap("TxId", "1")
    j.tercet("import", j.payment("first", same_id + wrap("UETR", UETRS[0])), j.give_back("return-1", UETRS[0], 10))
    doubtful = [j.payment("same-sum", same_id, payer=f"{A}002"), j.give_back("return-2", UETRS[0], 10)]
    doubtful.append(j.payment("new-uetr", same_id + wrap("UETR", UETRS[2])))
    j.payment("branch", same_id, payer=f"{A}001", amount=7)
    j.payment("own-uetr", same_id + wrap("UETR", UETRS[1]), amount=101)
    j.payment("till", wrap("TxId", "2"), wrap("SttlmTmReq/TillTm", "15:00:00Z"))
    for _ in range(2):
        said = j.tercet("import", "inbox", "--answers", "answers", code=6)[1]
        assert said.count("--not-repeated") == len(doubtful) and j.paid() == 90 + 208, said
    advised = [f"--not-repeated={name}" for name in re.findall("--not-repeated '(.*?)'", said)]
    j.tercet("import", "inbox", *advised)
    j.tercet("import", "inbox", "--answers", "answers")
    assert j.paid() == 90 + 208 + 190
    for answer in j.files("answers").values():
        document(answer, "pacs.002.001.10")
    (j.dir / j.give_back("return-3", UETRS[0], 10)).replace(j.dir / doubtful[1])
    assert "1 pending" in j.tercet("import", "inbox", *advised, code=6)[1], "the operator's word is about one transaction"


def programs_payments(node, dir):
    """A payment with a fee, and a held one whose POST says nothing, reach their customers and can be returned."""
    j, payload = Inbox(node, dir, "programs"), base64.b64encode(b'{"account_from":"payer","account_to":"payee"}').decode()
    j.declare("fees")
    with_fee = pay(A, B, 100_50, references={"uetr": UETRS[0]}, payload=payload)
    with_fee["postings"][1:] = [{**with_fee["postings"][1], **more} for more in ({"amount": "10000"}, {"account": "fees", "amount": "50"})]
    j.append(with_fee, {**pay(A, B, 20_00, key="held", references={"uetr": UETRS[1]}, payload=payload), "kind": "HOLD", "expiresOn": DAY})
    held = json.loads(j.tercet("read", "--from", j.head())[0])
    j.append({**pay(A, B, 20_00), "kind": "POST", "link": {"relation": "POSTS", "key": "held", "contentHash": held["contentHash"]}})
    j.tercet("import", j.give_back("r1", UETRS[0], 40), j.give_back("r2", UETRS[1], 5))
    assert not j.tercet("deliver", "--out", "out")[1]
    banks = Banks(j.dir / "out").collect()
    assert banks.accounts()[B, "payee"] == 120 and sum(one.amount for one in banks[A].bookings) == 45 and j.paid() == 75


def legs(*amounts, **more):
    """A payment with its customers. A negative amount is a debit."""
    postings = [{"account": name, "side": "DEBIT" if amount < 0 else "CREDIT", "amount": str(abs(amount)), "currency": "CNY"} for name, amount in amounts]
    return {"kind": "PAYMENT", "postings": postings, "payload": base64.b64encode(b'{"account_to":"payee"}').decode(), **more}


def unmarked_fee(node, dir):
    """Delivery stops before the payment that would lose its customers, until the account is marked or the operator does without them."""
    for name, customer in (("marked", "payee"), ("bare", "suspense")):
        j = Inbox(node, dir, f"fee-{name}")
        j.append(legs((A, -1_00), (B, 1_00)), legs((A, -20_30), (B, 20_00), (C, 30)))
        for _ in range(2):
            assert "--fees" in j.tercet("deliver", "--out", "out", code=6)[1]
        banks = Banks(j.dir / "out").collect()
        assert banks.accounts() == {(B, "payee"): 1}
        if name == "marked":
            j.tercet("account", "declare", C, "--fees")
        j.tercet("deliver", "--out", "out", *["--without-originals"] * (name == "bare"))
        assert (banks.collect()[B].bookings[-1].customer, banks[B].bookings[-1].amount) == (customer, 20)


def outboxes(node, dir):
    """A look at another folder takes nothing, before the first delivery or after it."""
    j = Inbox(node, dir, "looks")
    banks = Banks(j.dir / "out")
    for paid in (1, 2):
        j.append(legs((A, -1_00), (B, 1_00)))
        j.refused("--begin", "deliver", "--out", "look")
        assert not Banks(j.dir / "look").collect()
        j.tercet("deliver", "--out", "out")
        assert banks.collect().accounts() == {(B, "payee"): paid}


def wallets(node, dir):
    """A wallet's payment is delivered with the banks' amount. No file pays a wallet, or returns a payment that has moved one."""
    j, branch = Inbox(node, dir, "wallets"), f"{C}001"
    j.declare("pool", "transit", "--participant", A)
    j.declare("fees", "internal", "--fees")
    for wallet in ("w1", branch):
        j.declare(wallet, "customer")
    j.append(legs((C, -80_00), (A, 80_00), ("pool", -80_00), ("w1", 80_00), references={"uetr": UETRS[2]}))
    j.append(legs(("w1", -50_50), ("pool", 50_00), (A, -50_00), (B, 50_00), ("fees", 50), references={"uetr": UETRS[0]}))
    j.append(legs(("w1", -5_00), (branch, 5_00), references={"uetr": UETRS[1]}))
    j.tercet("deliver", "--out", "out")
    assert Banks(j.dir / "out").collect().accounts() == {(A, "payee"): 80, (B, "payee"): 50}
    before = j.balances()
    for at, uetr in enumerate(UETRS):
        j.message(f"r{at}", "PmtRtr", wrap("TxInf", wrap("OrgnlUETR", uetr) + wrap("RtrdIntrBkSttlmAmt Ccy='CNY'", 1)))
    j.save("rows.csv", f"{HEADER}1,{DAY},w1,{B},CNY,1,Li\n2,{DAY},{A},w1,CNY,1,Wu\n")
    said = j.tercet("import", "inbox", code=6)[1]
    assert said.count("its program has to return it") == 3 and "5 pending" in said and "tercet account declare" not in said, said
    assert j.balances() == before


def settlement(node, dir):
    """An empty notification agrees with nothing; shares may be percentages; instructions may name their InstgAgt."""
    j = Inbox(node, dir, "settled")
    j.append(pay(A, B, 100_00))
    j.close(1)
    j.tercet("settle", "prepare", 1, "--out", "rtgs", "--instructing-agent")
    assert all(b"<InstgAgt>" in content for content in j.files("rtgs").values()) and j.instructed("rtgs") == {A: -100_00, B: 100_00}
    shares = j.save("shares.csv", f"participant,share\n{B},60%\n{C},40%")
    j.tercet("settle", "cover", 1, "--defaulter", A, "--paid", "0", "--share", shares, "--out", "rtgs", "--instructing-agent")
    assert j.balances()[f"share:{C}"] == 40_00
    j.tercet("settle", "final", 1, "--reference", "R", "--expect", "rtgs")
    empty = j.save("empty.xml", wrap("Document/BkToCstmrDbtCdtNtfctn/Ntfctn/Acct/Id/Othr/Id", A))
    assert "missing" in j.tercet("reconcile", A, empty, code=5)[0]
    j.cut()
    assert "nothing was compared" in j.tercet("reconcile", A, empty, code=5)[0]
    j.tercet("reconcile", A, empty, "--from", NEXT_DAY, "--to", NEXT_DAY)


STORIES = (
    uploads, first_steps, stale_workbook, foreign_header, likely_repetitions, true_payments,
    programs_payments, unmarked_fee, outboxes, wallets, settlement,
)


@pytest.mark.covers("import", "reconcile")
def trial(dir):
    run_stories(dir, STORIES)
