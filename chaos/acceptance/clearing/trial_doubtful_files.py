"""No file is paid twice or refused wrongly, and what cannot be decided is said: docs/clearing/import.md."""

import base64
import json
import re

import pytest
from kit import DAY, NEXT_DAY, Cluster
from kit.delivery import UETRS, A, B, C, Inbox
from kit.iso_messages import document, wrap
from kit.receiving_banks import Banks
from kit.settlement import pay

HEADER = "id,date,from,to,currency,amount,payee\n"


def uploads(node, dir):
    """A file that is still being written is named, or with the flag held back without an answer."""
    j, whole = Inbox(node, dir, "uploads"), f"id,date,from,to,currency,amount\n1,{DAY},{A},{B},CNY,125000\n"
    cut = j.save("rows.csv", whole[:-5])
    assert "no line end" in j.tercet("import", cut, "--check")[1]
    j.save("half.xml", "<Document><FIToFICstmrCdtTrf>")
    said = j.tercet("import", "inbox", "--only-complete", "--answers", "answers", code=6)[1]
    assert "rows.csv.done" in said and "2 files held back" in said and not j.files("answers") and not j.paid(), said
    j.payment("half", wrap("TxId", "T"))
    j.save("rows.csv", whole)
    j.save("rows.csv.done", "")
    for flags in (["--only-complete"], []):
        assert not j.tercet("import", "inbox", *flags)[1] and j.paid() == 125_100


def other_customers(node, dir):
    """A row for another customer is a duplicate where the journal can tell, and is named where it cannot."""
    for kept, can_tell in (("full", True), ("hash", True), ("none", False), (None, False)):
        j, flags = Inbox(node, dir, f"rows-{kept or 'default'}"), ["--payload", kept] * bool(kept)
        morning, noon = (j.save(f"{payee}.csv", f"{HEADER}1,{DAY},{A},{B},CNY,100,{payee}\n") for payee in ("Freight", "Bakery"))
        assert not j.tercet("import", morning, *flags)[1]
        assert ("AM05" if can_tell else "too little") in j.tercet("import", noon, *flags, code=6 * can_tell)[1]
        assert bool(j.tercet("import", morning)[1]) != can_tell and j.paid() == 100


def likely_repetitions(node, dir):
    j, ids = Inbox(node, dir, "likely"), wrap("InstrId", "I") + wrap("EndToEndId", "E")
    created = [wrap("CreDtTm", f"{day}T09:00:00") for day in (DAY, NEXT_DAY)]
    firsts = [j.payment("a", ids), j.payment("c", wrap("TxId", "T"), date=created[0], message_id="M")]
    seconds = [j.payment("b", ids), j.payment("d", wrap("TxId", "T"), date=created[1], message_id="M")]
    assert j.tercet("import", "inbox", "--check")[1].count("may repeat") == 2
    assert not j.tercet("import", *firsts)[1]
    assert "InstrId" in j.tercet("import", seconds[0])[1]
    j.cut()
    [told] = j.rows("import", seconds[1])
    assert told["status"] == "ACSP" and "may repeat seq" in told["warnings"][0] and j.paid() == 400, told


def true_payments(node, dir):
    """They are booked, unless version 0.3.0 may have refused them. What cannot be told from a repetition takes the operator's word."""
    for was_strict in (False, True):
        j, same_id = Inbox(node, dir, f"true-{was_strict:d}"), wrap("TxId", "1")
        if was_strict:
            j.append({"kind": "NOTE", "key": f"import-claim-{DAY}-0", "references": {"transactionId": f"import-claim-{DAY}"}})
        j.tercet("import", j.payment("first", same_id + wrap("UETR", UETRS[0])), j.give_back("return-1", UETRS[0], 10))
        doubtful = [j.payment("same-sum", same_id, payer=f"{A}002"), j.give_back("return-2", UETRS[0], 10)]
        doubtful.append(j.payment("new-uetr", same_id + wrap("UETR", UETRS[2])))
        true = [
            j.payment("branch", same_id, payer=f"{A}001", amount=7),
            j.payment("own-uetr", same_id + wrap("UETR", UETRS[1]), amount=101),
            j.payment("till", wrap("TxId", "2"), wrap("SttlmTmReq/TillTm", "15:00:00Z")),
        ]
        refused = doubtful + true * was_strict
        for _ in range(2):
            said = j.tercet("import", "inbox", "--answers", "answers", code=6)[1]
            assert said.count("--not-repeated") == len(refused) and j.paid() == 90 + 208 * (not was_strict), said
        advised = [f"--not-repeated={name}" for name in re.findall("--not-repeated '(.*?)'", said)]
        j.tercet("import", "inbox", *advised)
        j.tercet("import", "inbox", "--answers", "answers")
        assert j.paid() == 90 + 208 + 190
        for answer in j.files("answers").values():
            document(answer, "pacs.002.001.10")
        (j.dir / j.give_back("return-3", UETRS[0], 10)).replace(j.dir / doubtful[1])
        assert "AM05" in j.tercet("import", "inbox", *advised, code=6)[1], "the operator's word is about one transaction"


def programs_payments(node, dir):
    """A payment with a fee, and a held one whose POST says nothing, reach their customers and can be returned."""
    j, payload = Inbox(node, dir, "programs"), base64.b64encode(b'{"account_from":"payer","account_to":"payee"}').decode()
    with_fee = pay(A, B, 100_50, references={"uetr": UETRS[0]}, payload=payload)
    with_fee["postings"][1:] = [{**with_fee["postings"][1], **more} for more in ({"amount": "10000"}, {"account": "fees", "amount": "50"})]
    j.append(with_fee, {**pay(A, B, 20_00, key="held", references={"uetr": UETRS[1]}, payload=payload), "kind": "HOLD", "expiresOn": DAY})
    held = json.loads(j.tercet("read", "--from", j.head())[0])
    j.append({**pay(A, B, 20_00), "kind": "POST", "link": {"relation": "POSTS", "key": "held", "contentHash": held["contentHash"]}})
    j.tercet("import", j.give_back("r1", UETRS[0], 40), j.give_back("r2", UETRS[1], 5))
    assert not j.tercet("deliver", "--out", "out")[1]
    banks = Banks(j.dir / "out").collect()
    assert banks.accounts()[B, "payee"] == 120 and sum(one.amount for one in banks[A].bookings) == 45 and j.paid() == 75


def settlement(node, dir):
    """An empty notification agrees with nothing; shares may be percentages; instructions may name their InstgAgt."""
    j = Inbox(node, dir, "settled")
    j.append(pay(A, B, 100_00))
    j.close(1)
    j.tercet("settle", "prepare", 1, "--out", "rtgs", "--instructing-agent")
    assert all(b"<InstgAgt>" in content for content in j.files("rtgs").values()) and j.instructed("rtgs") == {A: -100_00, B: 100_00}
    shares = j.save("shares.csv", f"participant,share\n{B},60%\n{C},40%")
    j.tercet("settle", "cover", 1, "--defaulter", A, "--share", shares, "--out", "rtgs", "--instructing-agent")
    assert j.balances()[f"share:{C}"] == 40_00
    j.tercet("settle", "final", 1, "--reference", "R", "--expect", "rtgs")
    empty = j.save("empty.xml", wrap("Document/BkToCstmrDbtCdtNtfctn/Ntfctn/Acct/Id/Othr/Id", A))
    assert "missing" in j.tercet("reconcile", A, empty, code=5)[0]
    j.cut()
    assert "nothing was compared" in j.tercet("reconcile", A, empty, code=5)[0]
    j.tercet("reconcile", A, empty, "--from", NEXT_DAY, "--to", NEXT_DAY)


@pytest.mark.covers("import", "reconcile")
def trial(dir):
    with Cluster(dir / "cluster") as cluster:
        for story in (uploads, other_customers, likely_repetitions, true_payments, programs_payments, settlement):
            story(cluster["a1"], dir)
