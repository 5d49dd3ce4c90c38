"""A return belongs to the whole of a held payment, whichever of its POSTs it gives back."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from kit import DAY, NEXT_DAY, Cluster, cases, only_story
from kit.delivery import A, B
from kit.held_payments import UETRS, Switch
from kit.iso_messages import agent, wrap
from kit.recovery import Clerk
from kit.settlement import anyway, pay

BY_UETR = wrap("OrgnlUETR", UETRS["parts"])
WAITS = "PDNG NARR: it may repeat"


class Payment(Switch):
    def posted(self, *amounts):
        self.hold("parts")
        self.post(*(("parts", amount) for amount in amounts))

    def back(self, name, id, amount, original=BY_UETR, more=""):
        body = (id and wrap("RtrId", id)) + original + wrap("RtrdIntrBkSttlmAmt Ccy='CNY'", amount) + more + agent("InstgAgt", B) + agent("InstdAgt", A)
        return self.message(name, "PmtRtr", wrap("TxInf", body), date=wrap("IntrBkSttlmDt", self.date))

    def group(self):
        header = "<MsgId>G</MsgId><NbOfTxs>1</NbOfTxs><GrpRtr>true</GrpRtr>" + wrap("IntrBkSttlmDt", DAY) + agent("InstgAgt", B)
        original = wrap("OrgnlMsgId", "M-parts") + wrap("OrgnlMsgNmId", "pacs.008.001.08")
        return self.save("group.xml", wrap("Document/PmtRtr", wrap("GrpHdr", header) + wrap("OrgnlGrpInf", original)))

    def imports(self, *words, leaves, rejected=""):
        said = self.tercet("import", *words, code=6 if rejected else 0)[1]
        assert rejected in said and self.paid() == leaves, (self.name, said, self.paid())
        return said

    def refuse_return(self, id):
        """Message m returns 30 of a payment with two POSTs, at a moment when B lacks the funds."""
        self.posted(70, 30)
        self.append({"kind": "ACCOUNT", "account": {"account": B, "limits": [{"currency": "CNY", "floor": "0"}]}})
        self.append(pay(B, A, 100_00))
        self.imports(self.back("m", id, 30), leaves=0, rejected="AM04")
        self.append(pay(A, B, 100_00))

    def return_by_program(self, amount, **more):
        post = next(one for one in map(json.loads, self.tercet("read")[0].splitlines()) if one["entry"]["kind"] == "POST")
        link = {"relation": "RETURNS", "key": post["entry"]["key"], "contentHash": post["contentHash"]}
        self.append(pay(B, A, 100 * amount, kind="REVERSAL", link=link, **more))


def other_date(j):
    j.posted(60)
    j.cut()
    j.post(("parts", 40))
    by_id = wrap("OrgnlTxId", "T-parts")
    later = by_id + wrap("OrgnlIntrBkSttlmDt", NEXT_DAY)
    j.imports(j.back("m", "R1", 30, by_id), leaves=70)
    j.imports(j.back("n", "R1", 30, later), leaves=70, rejected="AM05")
    for _ in range(2):
        j.imports(j.back("o", "R2", 30, later), leaves=40)


def id_of_the_payment(j):
    j.append(pay(A, B, 100_00, key="parts", kind="HOLD", references={"uetr": UETRS["parts"], "instructionId": "1"}))
    j.post(("parts", 50), ("parts", 50))
    j.imports(j.back("m", "1", 50), j.back("n", "1", 50), leaves=50, rejected="AM05")


def group_again(j):
    j.posted(40, 20)
    j.imports(j.group(), "--answers", "answers", leaves=0)
    j.post(("parts", 40))
    j.imports(j.group(), "--answers", "answers", leaves=40)
    assert len(j.files("answers")) == 1


def group_after_a_part(j):
    j.posted(60, 40)
    j.imports(j.back("m", "R1", 10), leaves=90)
    j.imports(j.group(), leaves=90, rejected="AM09")


def without_id(j):
    j.posted(30, 70)
    j.imports(j.back("m", "", 15), j.back("n", "", 30), leaves=55)
    second = j.back("o", "", 30)
    j.imports(second, leaves=55, rejected=WAITS)
    j.imports(second, "--not-repeated", second, leaves=25)
    j.imports("inbox", leaves=25)


def at_once(j):
    """Equal returns without RtrId are booked once, also if they name different POSTs and their imports run together."""
    j.posted(50, 50)
    posts = [one["seq"] for one in map(json.loads, j.tercet("read")[0].splitlines()) if one["entry"]["kind"] == "POST"]
    left = 100
    with ThreadPoolExecutor() as pool:
        for amount in range(1, 9):
            files = [j.back(f"m{amount}-{seq}", "", amount, BY_UETR + wrap("OrgnlClrSysRef", seq)) for seq in posts]
            said = list(pool.map(lambda file: j.tercet("import", file, code=(0, 6))[1], files))
            left -= amount
            assert j.paid() == left and sum(WAITS in text for text in said) == 1, said


def different_at_once(j):
    """Different returns are all booked in the end, although concurrent imports choose the same POST."""
    j.posted(*[10] * 10)
    with ThreadPoolExecutor() as pool:
        for left in range(80, -1, -20):
            files = [j.back(f"{name}{left}", f"{name}{left}", 10) for name in "mn"]
            list(pool.map(lambda file: j.tercet("import", file, code=(0, 6)), files))
            j.imports(*files, leaves=left)


def refused_and_replaced(j):
    """A refused return that comes again with a new date is compared with the returns that were booked since."""
    j.refuse_return("")
    j.imports(j.back("n", "", 30), leaves=70)
    j.imports(j.back("m", "", 30), leaves=70, rejected="AM04")
    j.cut()
    j.imports(j.back("m", "", 30), leaves=70, rejected=WAITS)


def refused_and_made_by_a_program(j):
    j.refuse_return("R1")
    j.return_by_program(30, references={"instructionId": "R1", "uetr": UETRS["parts"]})
    j.cut()
    j.imports(j.back("m", "R1", 30), leaves=70, rejected="AM05")


def refused_and_corrected(j):
    j.refuse_return("R1")
    j.cut()
    # B cannot spend what it has got in a session that is not settled.
    j.unlimited("CNY")
    for _ in range(2):
        j.imports(j.back("m", "R1", 80), leaves=20)


def after_a_program(j):
    j.posted(20, 80)
    j.return_by_program(20)
    file = j.back("m", "R1", 20)
    j.imports(file, leaves=80, rejected=WAITS)
    j.imports(file, "--not-repeated", file, leaves=60)
    assert not j.imports(file, leaves=60)


def delivered(j):
    j.posted(60, 40)
    for reference, code in (("T-parts", 0), ("T-other", 5)):
        rows = "".join(f"{DAY},{reference},CNY,,{amount}\n" for amount in (60, 40))
        j.tercet("reconcile", B, j.save("books.csv", "date,reference,currency,debit,credit\n" + rows), code=code)
    j.imports(j.back("m", "R1", 100, more=wrap("RtrdInstdAmt Ccy='CNY'", 97) + wrap("CompstnAmt Ccy='CNY'", 3)), leaves=0)
    j.tercet("deliver", "--out", "out")
    (text,) = (path.read_text() for path in (j.dir / "out" / A).glob("*.pacs004.xml"))
    assert (text.count("<RtrId>"), text.count("<CompstnAmt"), text.count("<RtrdInstdAmt")) == (1, 1, 1), text


STORIES = (
    other_date, id_of_the_payment, group_again, group_after_a_part, without_id, at_once, different_at_once,
    refused_and_replaced, refused_and_made_by_a_program, refused_and_corrected, after_a_program, delivered,
)


def files(dir):
    with Cluster(dir / "cluster") as cluster:
        for story in STORIES:
            story(Payment(cluster["a1"], dir, story.__name__.replace("_", "-")))


def takeover(dir):
    """Lost returns are imported again in the opposite order, so each lands on other POSTs."""
    with ExitStack() as stack:
        clerk = Clerk(dir, stack)
        clerk.begin()
        clerk.backup("run", "--once")
        j = Payment(clerk.cluster["a1"], dir, "held")
        j.posted(30, 70)
        returns = [j.back("m", "R1", 5), j.back("n", "R2", 20), j.back("o", "R3", 15)]
        clerk.cut_off_remote()
        j.imports(*returns, leaves=60)
        clerk.lose_the_city()
        for file in reversed(returns):
            j.tercet("import", file, *anyway("open-recovery"))
        lines = clerk.salvage("--book").values()
        assert j.paid() == 60 and any("may be the same return" in line["why"] for line in lines), lines


CASES = {case.__name__: case for case in (files, takeover)}


@cases(*CASES, long=CASES, flag="--only")
def trial(dir):
    only_story(CASES)(dir)
