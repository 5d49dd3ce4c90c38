"""The ledger says what repeats a payment, by whichever channel and on whichever date it comes, and a final answer stays."""

import base64
import json
import re

import pytest
from kit import DAY, NEXT_DAY, Cluster, json_lines
from kit.delivery import UETRS, A, B, C, Inbox
from kit.importing import back, message, said
from kit.importing import pay as transfer
from kit.iso_messages import agent, wrap
from kit.receiving_banks import Banks
from kit.settlement import pay

UETR = UETRS[0]
WAITS, DUPLICATE = "PDNG NARR", "RJCT AM05"


class House(Inbox):
    def xml(self, name, *transactions):
        return self.save(f"{name}.xml", message(name, *transactions))

    def table(self, name, columns, *rows):
        """A pays B today. Each row has an id, an amount and these columns."""
        return self.save(f"{name}.csv", f"date,from,to,currency,id,amount,{columns}\n" + "".join(f"{self.date},{A},{B},CNY,{row}\n" for row in rows))

    def expect(self, *words, answers, paid):
        """Imports twice. B has got `paid` in the end."""
        for _ in range(2):
            out, warnings = self.tercet("import", *words, "--json", code=0 if set(answers) <= {"ACSP", "ACWC"} else 6)
            assert said(json_lines(out)) == answers, (self.name, out, warnings)
        assert self.paid() == paid, self.name
        return json_lines(out)

    def collected(self):
        self.tercet("deliver", "--out", "out")
        return Banks(self.dir / "out").collect()


def undated_file(j):
    """A timer gives today's date to a file that stays in the inbox. Only a UETR shows that a row is not meant again."""
    file = j.save("orders.csv", f"id,to,amount,uetr\nrent,{B},70,\nonce,{B},5,{UETR}\n")
    words = (file, "--set", f"from={A}", "--set", "currency=CNY", "--set")
    j.expect(*words, f"date={DAY}", answers=["ACSP"] * 2, paid=75)
    j.cut()
    j.expect(*words, f"date={NEXT_DAY}", answers=[WAITS, "ACSP"], paid=75)
    j.expect(*words, f"date={NEXT_DAY}", "--not-repeated", file, answers=["ACSP"] * 2, paid=145)


def rows_with_one_id(j):
    """A second row waits, whatever the journal keeps of the first, until the operator books or rejects it."""
    ways = ([], ["--payload", "hash"], ["--payload", "none"])
    for at, kept in enumerate(ways):
        first, second = (j.table(f"{name}{at}", "account_to", f"{at},40,{name}") for name in ("tailor", "baker"))
        j.expect(first, second, *kept, answers=["ACSP", WAITS], paid=40 * (at + 1))
        if not kept:
            assert j.collected().accounts() == {(B, "tailor"): 40}
    # A timer's flag would also decide next month's rows.
    for flags in (("--not-repeated", second), ("--not-repeated", f"{second}#1"), ("--reject", second)):
        assert "by its own path" in j.tercet("import", "inbox", *flags, code=2)[1]
    j.expect("inbox/baker0.csv", "--not-repeated", "inbox/baker0.csv#1", answers=["ACSP"], paid=160)
    j.expect(first, second, "--reject", first, "--reject", second, answers=["ACSP", "RJCT MS03"], paid=160)
    j.expect("inbox/baker0.csv", second, answers=["ACSP", "RJCT MS03"], paid=160)


def statuses(j):
    """Only a status that is known to mean "pay" books a row, and no later one changes its answer."""
    file = j.table("known", "status", "1,1,new", "2,2,cancelled", "3,4,signed", "4,8,")
    j.expect(file, answers=["ACSP", WAITS, WAITS, "ACSP"], paid=9)
    j.expect(file, "--pay-status", "signed", answers=["ACSP", WAITS, "ACSP", "ACSP"], paid=13)
    j.expect(j.table("known", "status", "1,1,cancelled", "3,4,signed"), answers=["ACSP"] * 2, paid=13)
    for stage in ("ready", "archived"):
        j.expect(j.table("named", "Stage", f"5,16,{stage}", "6,32,on hold"), "--column", "status=Stage", answers=["ACSP", WAITS], paid=29)


def rejected_row(j):
    """A remark does not make a rejected row a new one, and a cancelled line takes no other's id."""
    file = j.table("first", "remark", "1,5,")
    j.expect(file, "--reject", file, answers=["RJCT MS03"], paid=0)
    edited = j.table("first", "remark,status", "1,5,sent again as 1b,", "2,1,,cancelled", "2,1,,new")
    assert said(json_lines(j.tercet("import", edited, "--json", code=6)[0])) == [WAITS, WAITS, "ACSP"]
    j.expect(edited, "--not-repeated", f"{edited}#1", answers=["ACSP"] * 3, paid=6)


def confirmed_file(j):
    """Confirming a whole file lifts no rejection in it: the bank may have paid that row in another way."""
    file = j.table("orders", "remark", "1,5,", "2,1,")
    for flags in (("--reject", f"{file}#1"), ("--not-repeated", file)):
        j.expect(file, *flags, answers=["RJCT MS03", "ACSP"], paid=1)


def decision_left_in_a_timer(j):
    """The payroll has the same name and the same row every day. A decision about one day's row says nothing about the next."""

    def payroll(date, payee=B):
        return j.save("payroll.csv", f"id,date,from,to,amount,currency\n1,{date},{A},{payee},5,CNY\n")

    def named(file):
        return re.search(r"inbox/payroll.csv#1@\w+", "".join(j.tercet("import", file, code=6)))[0]

    j.expect(payroll(DAY), answers=["ACSP"], paid=5)
    j.tercet("day", "cut", "--closing", DAY, "--next", NEXT_DAY)
    decided = named(payroll(NEXT_DAY))
    j.expect(payroll(NEXT_DAY), "--not-repeated", decided, answers=["ACSP"], paid=10)
    j.tercet("day", "cut", "--closing", NEXT_DAY, "--next", "2026-01-07")
    j.expect(payroll("2026-01-07"), "--not-repeated", decided, answers=[WAITS], paid=10)
    decided = named(payroll("2026-01-07"))
    j.expect(payroll("2026-01-07", C), "--reject", decided, answers=["ACSP"], paid=10)


def rejected_group_return(j):
    """It stays rejected when its payments come. Another does not grow with its message, and a stranger learns nothing from it."""

    def group(name, original, count):
        header = wrap("MsgId", name) + wrap("NbOfTxs", count) + wrap("GrpRtr", "true") + wrap("IntrBkSttlmDt", j.date) + agent("InstgAgt", B)
        return j.save(f"{name}.xml", wrap("Document/PmtRtr", wrap("GrpHdr", header) + wrap("OrgnlGrpInf/OrgnlMsgId", original)))

    early = group("early", "m", 1)
    j.expect(early, "--reject", early, answers=["RJCT MS03"], paid=0)
    j.expect(j.xml("m", transfer("secret", A, B, 5)), answers=["ACSP"], paid=5)
    j.expect(early, answers=["RJCT MS03"], paid=5)
    assert "secret" not in j.tercet("import", group("copy", "m", 1), "--sender", C, "--json", code=6)[0]
    j.expect(group("true", "m", 1), answers=["ACSP"], paid=0)
    j.expect(j.xml("m", transfer("later", A, B, 7)), answers=["ACSP"], paid=7)
    j.expect(group("true", "m", 1), answers=["ACSP"], paid=7)


def two_payers(j):
    """A bank gets a UETR once, and may pass it on."""
    files = [j.xml(f"from-{payer}", transfer("1", payer, B, 60, uetr=UETR)) for payer in (C, A)]
    j.expect(*files, answers=["ACSP", WAITS], paid=60)
    assert len(j.collected()[B].bookings) == 1
    j.expect(j.xml("chain", transfer("2", A, C, 9, uetr=UETRS[1]), transfer("2", C, B, 9, uetr=UETRS[1])), answers=["ACSP"] * 2, paid=69)


def payee_collects_fees(j):
    j.tercet("account", "declare", B, "--fees")
    payload = base64.b64encode(b'{"account_to":"tailor"}').decode()
    j.append(pay(A, B, 30_00, key="held", kind="HOLD", references={"uetr": UETR}, payload=payload))
    j.tercet("hold", "post", "held")
    assert j.collected().accounts() == {(B, "tailor"): 30}
    j.expect(j.xml("again", transfer("1", A, C, 30, uetr=UETR)), answers=[DUPLICATE], paid=30)


def alias_becomes_a_bank(j):
    member = "EEEECNBJ"
    j.tercet("account", "alias", member, "--participant", B)
    j.tercet("account", "limit", A, "--currency", "CNY", "--floor=-100.00")
    files = [j.xml("paid", transfer("1", A, member, 80)), j.save("refused.csv", f"id,date,from,to,amount,currency\n2,{DAY},{A},{member},50,CNY\n")]
    words = (*files, "--sender", A, "--roll-late", "--answers", "answers")
    j.expect(*words, answers=["ACSP", "RJCT AM04"], paid=80)
    answers = j.files("answers")
    j.cut()
    j.settle(1)
    j.tercet("account", "close", f"alias:{member}")
    j.declare(member, "position", "--participant", member, "--currency", "CNY", "--cap", "100")
    j.expect(*words, answers=["ACSP", "RJCT AM04"], paid=0)
    assert j.files("answers") == answers and not j.balances()


def strangers_copy(j):
    """Its rejection neither replaces the true sender's answer, nor keeps that sender from paying."""
    early, late = (j.xml(name, transfer(name, A, B, 10)) for name in ("early", "late"))
    j.expect(early, "--sender", A, "--answers", "answers", answers=["ACSP"], paid=10)
    answers = j.files("answers")
    j.expect(early, late, "--sender", C, "--answers", "answers", answers=["RJCT AG01"] * 2, paid=10)
    assert answers.items() < j.files("answers").items()
    j.expect(late, answers=["RJCT AG01"], paid=10)
    j.expect(early, late, "--sender", A, answers=["ACSP"] * 2, paid=20)


def return_by_seq(j):
    first, _ = j.expect(j.xml("paid", transfer("1", A, B, 20), transfer("2", A, B, 50)), answers=["ACSP"] * 2, paid=70)
    seq = wrap("OrgnlClrSysRef", first["seq"])
    j.expect(j.xml("returned", back("R1", "2", B, A, 20, more=seq), back("R2", "1", B, A, 5, more=seq)), answers=[WAITS, "ACSP"], paid=65)


def return_beside_one_by_seq(j):
    """Two payments have its TxId, of which another return names one."""
    (first,) = j.expect(j.table("first", "payee", "1,20,Li"), answers=["ACSP"], paid=20)
    second = j.table("second", "payee", "1,20,Wang")
    j.expect(second, "--not-repeated", second, answers=["ACSP"], paid=40)
    returns = back("R1", "1", B, A, 5, more=wrap("OrgnlClrSysRef", first["seq"])), back("R2", "1", B, A, 7)
    j.expect(j.xml("returned", *returns), answers=["ACSP", WAITS], paid=35)


def returns_of_payment_and_cover(j):
    """They have one id and one UETR, so the second waits."""
    j.expect(j.xml("paid", transfer("1", A, B, 10, uetr=UETR)), answers=["ACSP"], paid=10)
    j.append(pay(A, B, 10_00, key="tercet-cover:1", references={"uetr": UETR, "transaction_id": "2"}))
    first, second = (j.xml(f"back{tx_id}", back("R", tx_id, B, A, 10, more=wrap("OrgnlUETR", UETR))) for tx_id in "12")
    j.expect(first, second, answers=["ACSP", WAITS], paid=10)
    j.expect(second, "--not-repeated", f"{second}#1", answers=["ACSP"], paid=0)


def return_with_its_payments_id(j):
    j.expect(j.payment("paid", wrap("InstrId", "same") + wrap("TxId", "1")), j.xml("returned", back("same", "1", B, A, 30)), answers=["ACSP"] * 2, paid=70)
    entry = json.loads(j.tercet("read", "--newest-first", "--limit", 1)[0])["entry"]
    assert "KEY_CONFLICT" in j.append(entry | {"key": "again", "payload": ""}, code=3)


def return_of_a_delivery(j):
    """The payee knows only the MsgId of its delivery, which has the payments of two messages."""
    j.expect(*(j.xml(f"paid-{amount}", transfer(str(amount), A, B, amount)) for amount in (3, 4)), answers=["ACSP"] * 2, paid=7)
    (delivery,) = {one.message_id for one in j.collected()[B].bookings}
    j.expect(j.xml("later", transfer("5", A, B, 5)), answers=["ACSP"], paid=12)
    header = "<MsgId>G</MsgId><NbOfTxs>2</NbOfTxs><GrpRtr>true</GrpRtr>" + wrap("IntrBkSttlmDt", DAY) + agent("InstgAgt", B)
    original = wrap("OrgnlMsgId", delivery) + wrap("OrgnlMsgNmId", "pacs.008.001.08")
    j.expect(j.save("group.xml", wrap("Document/PmtRtr", wrap("GrpHdr", header) + wrap("OrgnlGrpInf", original))), answers=["ACSP"] * 2, paid=5)


def one_request(j):
    """Its entries share a UETR only if they say that they are parts of one payment."""
    ids = {"uetr": UETR}
    for payee, amount in ((B, 25_00), (B, 24_00), (C, 25_00)):
        assert "tercet-part:" in j.append(pay(A, B, 25_00, references=ids), pay(A, payee, amount, references=ids), code=3)
    assert not j.balances()
    j.append(*(pay(A, B, 25_00, key=f"tercet-part:{at}", references=ids) for at in range(2)))


def hold_of_yesterday(j):
    j.append(pay(A, B, 45_00, key="held", kind="HOLD", references={"transactionId": "1"}))
    j.cut()
    j.tercet("hold", "post", "held")
    j.expect(j.xml("again", transfer("1", A, B, 45, date=NEXT_DAY)), answers=[WAITS], paid=45)


def covers(j):
    """A program's cover shares its UETR with the pacs.008 in either order. If it does not say that it is one, the operator does."""
    files = [j.xml(f"m{at}", transfer(str(at), A, B, 10, uetr=uetr)) for at, uetr in enumerate(UETRS)]
    j.expect(files[0], answers=["ACSP"], paid=10)
    j.append(*(pay(A, C, 10_00, key=key, references={"uetr": uetr}) for key, uetr in zip(("tercet-cover:0", "tercet-cover:1", "plain"), UETRS, strict=True)))
    j.expect(*files, answers=["ACSP", "ACSP", DUPLICATE], paid=20)
    assert "KEY_CONFLICT" in j.append(pay(A, C, 10_00, key="tercet-cover:again", references={"uetr": UETR}), code=3)
    j.expect(*files, "--not-repeated", f"{files[2]}#1", answers=["ACSP"] * 3, paid=30)


def weak_references(j):
    """Customers choose an EndToEndId, so its repetition waits. Without any reference, none could be recognised."""
    files = [j.payment(name, wrap("EndToEndId", id)) for name, id in (("first", "E"), ("second", "E"), ("bare", "NOTPROVIDED"))]
    j.expect(*files, answers=["ACSP", WAITS, "RJCT CH21"], paid=100)
    j.expect(j.payment("corrected", wrap("EndToEndId", "E"), amount=70, message_id="first"), answers=[DUPLICATE], paid=100)


STORIES = (
    undated_file, rows_with_one_id, statuses, rejected_row, confirmed_file, decision_left_in_a_timer, rejected_group_return,
    two_payers, payee_collects_fees, alias_becomes_a_bank, strangers_copy,
    return_by_seq, return_beside_one_by_seq, returns_of_payment_and_cover,
    return_with_its_payments_id, return_of_a_delivery, one_request, hold_of_yesterday, covers, weak_references,
)


@pytest.mark.covers("import")
def trial(dir):
    with Cluster(dir / "cluster") as cluster:
        for story in STORIES:
            story(House(cluster["a1"], dir, story.__name__.replace("_", "-")))
