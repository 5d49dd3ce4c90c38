"""A payment is the same one to the ledger, import, delivery and salvage, also across a takeover.

`tercet-chaos sequences` plays every short story of one payment. These are the stories that need the command line or two histories.
"""

import base64
import json
import re
from contextlib import ExitStack

from kit import DAY, Cluster, cases, only_story, run_tercet
from kit.delivery import A, B, C
from kit.held_payments import UETRS, Switch
from kit.iso_messages import agent, wrap
from kit.recovery import Clerk
from kit.relay import FailingRelay
from kit.settlement import anyway, pay

UETR = UETRS["parts"]
IDS = wrap("TxId", "T-parts") + wrap("UETR", UETR)


def entry(*legs, **more):
    """A payment with the UETR. A negative amount is a debit."""
    postings = [{"account": account, "side": "DEBIT" if amount < 0 else "CREDIT", "amount": str(abs(amount)), "currency": "CNY"} for account, amount in legs]
    return {"kind": "PAYMENT", "postings": postings, "references": {"uetr": UETR}, **more}


class House(Switch):
    def booked(self, kind):
        return [one for one in map(json.loads, self.tercet("read")[0].splitlines()) if one["entry"]["kind"] == kind]

    def answer(self, file, *flags):
        (row,) = map(json.loads, self.tercet("import", file, "--json", *flags, code=(0, 6))[0].splitlines())
        return f"{row['status']} {row['reason']}".strip()

    def delivered(self, bank):
        self.tercet("deliver", "--out", "out")
        return "".join(path.read_text() for path in sorted((self.dir / "out" / bank).iterdir()))


def final_rejection(cluster, dir):
    """A rejection outlives its reason, and needs no folder of answers for that."""
    j = House(cluster["a1"], dir, "rejected")
    j.hold("parts")
    file = j.payment("m", IDS)
    assert j.answer(file) == "RJCT AM05"
    (hold,) = j.booked("HOLD")
    j.append({"kind": "VOID", "link": {"relation": "VOIDS", "key": "parts", "contentHash": hold["contentHash"]}})
    assert (j.answer(file), j.paid()) == ("RJCT AM05", 0)
    assert (j.answer(file, "--not-repeated", file), j.answer(file), j.paid()) == ("ACSP", "ACSP", 100)


def final_acceptance(cluster, dir):
    """A former delegate keeps its answers, and books nothing new. A stranger learns nothing."""
    j = House(cluster["a1"], dir, "accepted")
    for bank in (A, B):
        j.tercet("account", "delegate", C, "--participant", bank)
    sent = [j.payment("m", IDS), j.returns("r", ("R1", "parts", 10))]
    assert [j.answer(file, "--sender", C) for file in sent] == ["ACSP"] * 2
    for declared in j.booked("ACCOUNT")[-2:]:
        j.tercet("account", "close", declared["entry"]["account"]["account"])
    new = [j.payment("n", wrap("TxId", "T-new")), j.returns("s", ("R2", "parts", 20))]
    assert [j.answer(file, "--sender", C) for file in sent + new] == ["ACSP"] * 2 + ["RJCT AG01"] * 2
    assert (j.answer(sent[0], "--sender", B), j.paid()) == ("RJCT AG01", 90)


def unnamed_refund(cluster, dir):
    """A program's refund of several POSTs is one return, also without an id."""
    j = House(cluster["a1"], dir, "unnamed")
    j.hold("parts")
    j.post(("parts", 20), ("parts", 80))
    links = [{"relation": "RETURNS", "key": post["entry"]["key"], "contentHash": post["contentHash"]} for post in j.booked("POST")]
    j.append(*(pay(B, A, amount, kind="REVERSAL", link=link) for link, amount in zip(links, (20_00, 10_00), strict=True)))
    answers = [j.answer(j.returns(f"r{amount}", ("NOTPROVIDED", "parts", amount))) for amount in (30, 10)]
    assert (answers, j.paid()) == (["PDNG NARR", "ACSP"], 60)


def fees(cluster, dir):
    """Whoever pays the fee, the payee learns whom to credit, and may pass the payment on."""
    forms = {"payer": [(A, -100_30), (B, 100_00), ("FEES", 30)], "payee": [(A, -100_00), (B, 100_00), (B, -30), ("FEES", 30)]}
    for name, legs in forms.items():
        j = House(cluster["a1"], dir, f"fee-of-{name}")
        j.tercet("account", "declare", "FEES", "--role", "position", "--participant", "SWITCH", "--currency", "CNY", "--fees")
        j.append(entry(*legs, payload=base64.b64encode(b"credit account 6200001").decode()))
        assert "credit account 6200001" in j.delivered(B)
        for bank, other in ((A, B), (B, A)):
            assert j.rows("statement", bank)[0]["lines"][0].get("counterparty") == other
        assert f"{A} {B}" in " ".join(j.tercet("find", UETR)[0].split())
        for bank, code in ((A, 0), (C, 5)):
            books = j.save("books.csv", f"date,uetr,currency,debit,credit,counterparty\n{DAY},{UETR},CNY,,100.00,{bank}\n")
            j.tercet("reconcile", B, books, "--partial", code=code)
        onward = wrap("PmtId", IDS) + wrap("IntrBkSttlmAmt Ccy='CNY'", 100) + agent("DbtrAgt", B) + agent("CdtrAgt", C)
        assert j.answer(j.message("onward", "FIToFICstmrCdtTrf", wrap("CdtTrfTxInf", onward))) == "ACSP"
        assert j.answer(j.payment("again", IDS)) == "RJCT AM05"


def fees_in_pages(cluster, dir):
    """A statement names the same payees whatever its pages are, and whether their entries are found by key or by seq."""
    j = House(cluster["a1"], dir, "pages")
    j.tercet("account", "declare", "FEES", "--role", "position", "--participant", "SWITCH", "--currency", "CNY", "--fees")
    with_fees = (entry((A, -1_30), (payee, 1_00), ("FEES", 30), references={}) for payee in (C, B, C))
    j.append(entry((A, -1_00), (B, 1_00), key="plain"), *with_fees)

    def camt(endpoint, *flags):
        return re.sub("<CreDtTm>[^<]*", "", run_tercet("statement", A, "--camt053", "--journal", j.name, "--endpoint", endpoint, *flags).stdout)

    whole = camt(j.node.endpoint)
    assert re.findall("<CdtrAcct><Id><Othr><Id>([^<]*)", whole) == [B, C, B, C]
    assert camt(j.node.endpoint, "--page-size", 1) == whole
    for method in ("FindEntries", "GetEntry"):
        with FailingRelay(j.node, method) as relay:
            assert camt(relay.endpoint) == whole, method


def senders_words(cluster, dir):
    """The payee sees the branch that was instructed, and the payer gets a return of the message that it has sent."""
    j = House(cluster["a1"], dir, "words")
    file = j.dir / j.payment("m", IDS, more=agent("InstgAgt", A) + agent("InstdAgt", f"{B}123"))
    file.write_text(file.read_text().replace("<Document>", '<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pacs.008.001.13">'))
    assert j.answer(file) == "ACSP"
    assert f"{B}123" in j.delivered(B)
    assert j.answer(j.give_back("r", UETR, 100)) == "ACSP"
    assert "<OrgnlMsgNmId>pacs.008.001.13<" in j.delivered(A)


def unlisted_journals(cluster, dir):
    """Without the list of journals, `status` says that it does not know which of them lack the payment rules."""
    j = House(cluster["a1"], dir, "unlisted")
    for hangs in (False, True):
        with FailingRelay(cluster["a1"], "ListJournals", hangs=hangs) as j.node:
            assert json.loads(j.tercet("status", "--json", own=False)[0])["journals_without_payment_rules"] is None
            assert "it is unknown whether a journal lacks the payment rules" in j.tercet("status", own=False)[0]


def unknown_fee_mark(cluster, dir):
    """A failed look-up of the mark is not taken for an account that collects no fees."""
    j = House(cluster["a1"], dir, "marks")
    declare = ("account", "declare", "FEES", "--role", "internal")
    assert "fees" not in "".join(j.tercet(*declare))
    assert "it collects fees" in j.tercet(*declare, "--fees")[0]
    with FailingRelay(cluster.leader(), "GetAccount", containing=b"tercet-fees:") as j.node:
        assert "it is unknown whether FEES collects fees" in j.tercet(*declare)[1]


def split_fee(cluster, dir):
    """An entry that credits a fee account and an account of no bank may be a fee or a payment. Neither can be paid again."""
    switch = "SWITCNBJ"
    split = entry((A, -3_00), (switch, 2_00), ("tax", 1_00))
    row = f"id,date,from,to,amount,currency,uetr\nT-fee,{DAY},{A},{switch},2.00,CNY,{UETR}\n"
    unique, file_first = (House(cluster["a1"], dir, f"split-{at}") for at in range(2))
    for j in (unique, file_first):
        j.tercet("account", "declare", switch, "--role", "position", "--participant", switch, "--fees")
        j.declare("tax")
    unique.append(split)
    assert "RJCT AM05" in unique.tercet("import", unique.save("fee.csv", row), code=6)[1]
    for account in (switch, "tax"):
        assert "KEY_CONFLICT" in unique.append(entry((A, -1_00), (account, 1_00)), code=3)
    file_first.tercet("import", file_first.save("fee.csv", row))
    assert "KEY_CONFLICT" in file_first.append(split, code=3)


def commands(dir):
    with Cluster(dir / "cluster") as cluster:
        for story in (final_rejection, final_acceptance, unnamed_refund, fees, fees_in_pages, senders_words, unlisted_journals, unknown_fee_mark, split_fee):
            story(cluster, dir)


def takeover(dir):
    """A lost payment that was sent again by another channel, or from another account of its bank, waits for a decision."""
    with ExitStack() as stack:
        clerk = Clerk(dir, stack)
        clerk.begin()
        clerk.backup("run", "--once")
        by_account, by_file = (Switch(clerk.cluster["a1"], dir, name) for name in ("by-account", "by-file"))
        by_account.append({"kind": "ACCOUNT", "account": {"account": "A-2", "participant": A, "role": "POSITION", "limits": [{"currency": "CNY", "floor": "-10000"}]}})
        clerk.cut_off_remote()
        by_account.append(entry((A, -100_00), (B, 100_00), key="lost"))
        by_file.hold("parts")
        by_file.post(("parts", 60), ("parts", 40))
        clerk.lose_the_city()
        by_account.append(entry(("A-2", -100_00), (B, 100_00), key="again"))
        by_file.tercet("import", by_file.payment("again", IDS), *anyway("open-recovery"))
        clerk.salvage("--book")
        assert (by_account.paid(), by_file.paid()) == (100, 100)
        assert any("lost" in name for name in clerk.undecided()), clerk.undecided()


CASES = {case.__name__: case for case in (commands, takeover)}


@cases(*CASES, long=["takeover"], flag="--only")
def trial(dir):
    only_story(CASES)(dir)
