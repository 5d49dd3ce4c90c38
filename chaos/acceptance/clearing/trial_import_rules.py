"""`tercet import` moves no wrong money: who pays whom, what repeats a payment, who may send it, and what a return must say."""

import json
import subprocess
from itertools import pairwise
from pathlib import Path

import pytest
from kit import DAY, NEXT_DAY, Cluster
from kit.importing import A, B, C, D, Journal, advised, back, check, message, pay, said
from kit.iso_messages import agent
from kit.settlement import anyway

HOUSE, MEMBER = "HOUSCNBJ", "102100099996"


def uetr(number):
    return f"7e2ce700-0000-4000-8000-{number:012}"


def rows(*lines):
    return "id,date,from,to,amount,currency,uetr\n" + "".join(
        f"{id},{date},{payer},{payee},{amount},CNY,{''.join(more)}\n" for id, date, payer, payee, amount, *more in lines
    )


def grouped(text, more):
    return text.replace("</GrpHdr>", f"{more}</GrpHdr>")


def unnamed(payer, payee, amount):
    return pay("", payer, payee, amount).replace("<TxId></TxId>", "")


def enveloped(text, sender, more=""):
    return f"<Envelope><AppHdr><Fr>{agent('FIId', sender)}</Fr>{more}</AppHdr>{text}</Envelope>"


def cut(journal, closing=DAY, following=NEXT_DAY):
    journal.run("day", "cut", "--closing", closing, "--next", following)


def elements(cluster):
    """A cover is paid once, the house is passed through, and what cannot be obeyed is named."""
    journal = Journal(cluster, "elements").set_up(house=HOUSE)
    covered = pay("1", A, B, 100, uetr=uetr(1))
    announcement = grouped(message("M1", covered), "<SttlmInf><SttlmMtd>COVE</SttlmMtd></SttlmInf>")
    bulk = grouped(message("M3", pay("2", A, B, 20), pay("3", A, C, 7)), agent("InstgAgt", A) + agent("InstdAgt", HOUSE))
    relayed = pay("4", A, D, 1).replace("<DbtrAgt>", agent("IntrmyAgt1", C) + "<DbtrAgt>")
    timed = pay("5", A, B, 1).replace("<DbtrAgt>", "<SttlmTmReq><RjctTm>09:00:00</RjctTm></SttlmTmReq><DbtrAgt>")
    copy = enveloped(message("M5", pay("6", A, B, 1)), A, "<CpyDplct>COPY</CpyDplct>")
    files = [announcement, message("M2", covered, root="FICdtTrf"), bulk, message("M4", relayed, timed), copy]
    journal.expect(files, ["RJCT AG03", *["ACSP"] * 4, "RJCT AG03", "RJCT AG03"])
    assert journal.balances() == {A: -128, B: 120, C: 8}
    assert check(journal.inbox(announcement))[0] == 2
    test = enveloped(message("M6", pay("7", A, B, 1)), A, "<BizSvc>TEST</BizSvc>")
    journal.expect([test], ["RJCT AG03"])
    journal.expect([test, test.replace("M6", "M8")], ["RJCT AG03", "ACSP"], "--allow-test")
    # A message with nothing accepted is not PART, and a member id is no BIC.
    by_member = pay("8", "BARCLAYS", B, 1).replace("<BICFI>BARCLAYS</BICFI>", "<ClrSysMmbId><MmbId>BARCLAYS</MmbId></ClrSysMmbId>")
    journal.expect([message("M7", by_member, by_member)], ["PDNG DNOR", "RJCT AM05"])
    report = next(it for it in journal.reports() if it.orgnl_grp_inf_and_sts[0].orgnl_msg_id == "M7")
    assert (report.orgnl_grp_inf_and_sts[0].grp_sts, report.grp_hdr.instd_agt.fin_instn_id.bicfi) == (None, None)


def unnamed_house(cluster):
    """A name that is addressed as a house is gets no command that makes a bank of it, and both answers to the question work."""
    clearing = "<SttlmInf><SttlmMtd>CLRG</SttlmMtd></SttlmInf>" + agent("InstgAgt", A) + agent("InstdAgt", HOUSE)
    bulk = grouped(message("M", pay("1", A, B, 100), pay("2", A, C, 7)), clearing)
    journal = Journal(cluster, "relay")
    journal.run("import", journal.inbox(bulk), code=3)
    assert "as a clearing house is" in journal.advice() and not any(HOUSE in words for words in advised(journal.advice()))
    journal.set_up(A, HOUSE).expect([bulk], ["ACSP"] * 2)
    assert journal.balances() == {A: -107, HOUSE: 107}
    journal = Journal(cluster, "house-later").set_up()
    journal.expect([rows((0, DAY, A, B, 1))], ["ACSP"])
    journal.expect([bulk], ["PDNG CNOR"] * 2)
    journal.run("account", "alias", HOUSE, "--participant", "TERCET")
    journal.expect([bulk], ["ACSP"] * 2)
    assert journal.balances() == {A: -108, B: 101, C: 7}


def nothing_vanishes(cluster):
    """An instruction that is not handled is named and never exit code 0. A report is no instruction."""
    journal = Journal(cluster, "bulks").set_up()
    payment, report = (message("M", pay("1", A, B, 1)), "<Document><BkToCstmrAcctRpt/></Document>")
    journal.expect([f"<Bulk>{payment}{report}</Bulk>", report], ["ACSP"])
    inbox = journal.inbox(f"<Bulk>{payment}<Document><FIToFICstmrDrctDbt/></Document><FIToFIPmtCxlReq/></Bulk>")
    (inbox / "late.xml.tmp").write_text(message("N", pay("2", A, B, 1)))
    for code, found in ((6, journal.run("import", inbox, code=6)), check(inbox)):
        assert code and [row["message_type"] for row in found if row["why"]] == ["pacs.003", "camt.056", ""], found
    assert journal.balances()[B] == 1


def repeats(cluster):
    """A payment is booked once in any form, under any name of its bank, and on any later day."""
    journal = Journal(cluster, "repeats").set_up(A, B, MEMBER)
    first = message("M", pay("1", A, B, 100, uetr=uetr(1)), pay("2", f"{A}001", B, 10, uetr=uetr(2)))
    booked = journal.expect([first, rows((3, DAY, MEMBER, B, 1))], ["ACSP"] * 3)
    assert "taken for a branch" in booked[1]["warnings"][0]
    journal.run("account", "alias", MEMBER, "--participant", A)
    forms = [rows((1, DAY, A, B, 100), (2, DAY, MEMBER, B, 10), (3, DAY, A, B, 1)), message("M", pay("1", A, B, 100, uetr=uetr(3)))]
    days = [DAY, NEXT_DAY, "2026-01-07", "2026-01-08"]
    for day, following in pairwise(days):
        head = journal.head()
        journal.expect([*forms, rows((9, day, A, B, 10, uetr(2))), first], ["RJCT AM05", "PDNG NARR", "PDNG NARR", "PDNG NARR", "RJCT AM05", "ACSP", "ACSP"])
        added = subprocess.check_output([*journal.command("read")[:-1], "--from", str(head)], text=True).splitlines()[1:]
        assert all(json.loads(line)["entry"]["kind"] == "NOTE" for line in added)
        cut(journal, day, following)
    # The end-to-end id and another day's TxId decide nothing.
    fresh = message("N", pay("1", A, B, 5, date=days[-1]), pay("7", MEMBER, B, 5, date=days[-1]).replace("E7", "E1"))
    journal.expect([fresh, message("R", back("R", "3", B, A, 1, date=days[-1]))], ["ACSP"] * 3)
    assert journal.balances() == {A: -120, B: 120, MEMBER: 0}
    journal.run("reverse", "--key", booked[0]["key"])
    assert "is reversed" in journal.expect([first], ["ACSP"] * 2)[0]["warnings"][0]


def types(cluster):
    """A pacs.009 does not repeat a pacs.008, even if only the group has named the branch that paid."""
    journal = Journal(cluster, "types").set_up()
    customer = pay("1", A, B, 10).replace("<DbtrAgt>", "<Dbtr><Nm>Mill</Nm></Dbtr><DbtrAgt>")
    files = [grouped(message("M", customer), agent("InstgAgt", f"{A}001")), message("N", pay("1", A, B, 5), root="FICdtTrf")]
    journal.expect([*files, rows((1, DAY, A, B, 10))], ["ACSP", "ACSP", "PDNG NARR"])


def changed_messages(cluster):
    """A payment that has only an EndToEndId is booked once, at whichever position it comes again."""
    journal = Journal(cluster, "changed").set_up(A, B, C)
    old, new, waiting = unnamed(A, B, 100), unnamed(A, C, 7), unnamed(A, D, 1)
    journal.expect([message("M", old), message("M", new, old)], ["ACSP", "ACSP", "PDNG NARR"])
    journal.expect([message("M", old, new), message("M", pay("1", A, B, 100).replace("E1", "E"))], ["ACSP", "PDNG NARR", "PDNG NARR"])
    journal.expect([message("M", new, waiting)], ["ACSP", "PDNG CNOR"])
    journal.declare(D)
    journal.expect([message("M", new, waiting)], ["ACSP", "ACSP"])
    assert journal.balances() == {A: -108, B: 100, C: 7, D: 1}


def at_once(cluster):
    """Of imports that bring the same payments in different forms at the same time, one books each."""
    journal, count = Journal(cluster, "race").set_up(), 1_100
    journal.expect([rows(("first", DAY, A, B, 1))], ["ACSP"])
    forms = [rows(*((at, DAY, A, B, 1, uetr(form * count + at) if form else "") for at in range(count))) for form in range(3)]
    outputs = [journal.dir / f"{form}.json" for form in range(3)]
    commands = [journal.command("import", journal.inbox(form)) for form in forms]
    for command, output in zip(commands, outputs, strict=True):
        with output.open("w") as out:
            cluster.extra.append(subprocess.Popen(command, stdout=out, stderr=subprocess.DEVNULL))
    assert {process.wait(300) for process in cluster.extra[-3:]} <= {0, 6}
    answers = [said(map(json.loads, output.read_text().splitlines())) for output in outputs]
    assert [sorted(three) for three in zip(*answers, strict=True)] == [["ACSP", "PDNG NARR", "PDNG NARR"]] * count
    assert journal.balances()[B] == count + 1


def new_banks_and_dates(cluster):
    """No command declares a look-alike or a placeholder, or begins a journal on a mistyped date. A weekend is rolled like its Friday."""
    journal = Journal(cluster, "new")
    journal.run("import", journal.inbox(rows((1, DAY, A, B, 1), (2, "2025-01-05", A, B, 1), (3, DAY, B, A, 1))), code=3)
    assert advised(journal.advice())[0][-2:] == ["--business-date", DAY]
    friday, saturday, monday = "2026-01-09", "2026-01-10", "2026-01-12"
    journal.set_up(A, B, date=friday, flags=["--roll-late"])
    payers = (A, A.lower(), "NOTPROVIDED", "CITIBANK", "CITIBANKLDN")
    table = rows(*((at, friday, payer, B, 1) for at, payer in enumerate(payers)))
    journal.expect([table], ["ACSP", *["PDNG DNOR"] * 4])
    assert [words[2] for words in advised(journal.advice())] == ["CITIBANK", "CITIBANKLDN"]
    journal.declare("CITIBANK", "CITIBANKLDN")
    journal.expect([table], ["ACSP", "PDNG DNOR", "PDNG DNOR", "ACSP", "ACSP"])
    assert journal.balances() == {A: -1, "CITIBANK": -1, "CITIBANKLDN": -1, B: 3}
    weekend = rows((0, saturday, A, B, 10, uetr(1)), (0, monday, A, B, 11))
    journal.expect([weekend], ["PDNG DT04"] * 2)
    cut(journal, friday, monday)
    journal.expect([weekend, rows((0, saturday, A, B, 10))], ["ACWC", "ACSP", "PDNG NARR"])
    cut(journal, monday, "2026-01-13")
    journal.expect([weekend], ["ACWC", "ACSP"])
    assert journal.balances()[B] == 24


def senders(cluster):
    """An inbox debits only its own participant, and those that it is declared to act for."""
    journal = Journal(cluster, "senders").set_up()
    foreign = journal.inbox(enveloped(message("M", pay("1", A, C, 9)), C)) / "000.txt"
    assert "--anyway=other-sender" in journal.run("import", foreign, code=6)[0]["why"]
    assert said(journal.run("import", foreign, *anyway("other-sender"))) == said(journal.run("import", foreign)) == ["ACSP"]
    files = [message("N", pay("2", A, C, 5), pay("3", C, A, 1)), rows((4, DAY, A, C, 5)), message("R", back("R", "3", "", "", 1))]
    journal.expect(files, ["RJCT AG01", "ACSP", "RJCT AG01", "RJCT AG01"], "--sender", C)
    journal.run("account", "delegate", C, "--participant", A)
    journal.expect(files, ["RJCT AG01", "ACSP", "RJCT AG01", "RJCT AG01"], "--sender", C)
    confirmed = sorted(journal.inbox(*files).glob("*.txt"))
    journal.run("import", *confirmed, "--sender", C, *(word for file in confirmed for word in ("--not-repeated", file)))
    journal.expect(files, ["ACSP"] * 4, "--sender", C)
    journal.expect(files[:1], ["ACSP", "RJCT AG01"], "--sender", A)
    assert journal.balances() == {A: -19, C: 19}


def returns(cluster):
    """All that a return says of its payment is true, a return without RtrId is booked once, and a message can be returned whole."""
    journal = Journal(cluster, "details").set_up()
    journal.expect([message("M", pay("1", A, B, 100)), message("G", pay("2", A, B, 20), pay("3", A, B, 7))], ["ACSP"] * 3)
    wrong = ["<OrgnlGrpInf><OrgnlMsgId>G</OrgnlMsgId></OrgnlGrpInf>", '<OrgnlIntrBkSttlmAmt Ccy="CNY">30</OrgnlIntrBkSttlmAmt>']
    journal.expect([message("R", *(back(f"R{at}", "1", B, A, 30, more=more) for at, more in enumerate(wrong)))], ["PDNG NARR"] * 2)
    cut(journal)
    partial = [message(id, back("", "1", B, A, amount, date=NEXT_DAY)) for id, amount in (("P1", 30), ("P2", 30), ("P3", 5))]
    journal.expect(partial, ["ACSP", "PDNG NARR", "ACSP"])
    copies = [message(f"Q{at}", back(id, "1", B, A, 2, date=NEXT_DAY)) for at, id in enumerate(("R5", "", "R6"))]
    journal.expect(copies, ["ACSP", "PDNG NARR", "ACSP"])
    journal.expect([message("Q9", back("", "1", B, A, 2, date=NEXT_DAY))], ["PDNG NARR"])

    def group(id, count, sender=B):
        header = f"<MsgId>{id}</MsgId><NbOfTxs>{count}</NbOfTxs><GrpRtr>true</GrpRtr><IntrBkSttlmDt>{NEXT_DAY}</IntrBkSttlmDt>"
        original = "<OrgnlGrpInf><OrgnlMsgId>G</OrgnlMsgId><OrgnlMsgNmId>pacs.008.001.08</OrgnlMsgNmId></OrgnlGrpInf>"
        return f"<Document><PmtRtr><GrpHdr>{header}{agent('InstgAgt', sender)}</GrpHdr>{original}</PmtRtr></Document>"

    assert check(journal.inbox(group("G1", 2)))[0] == 0
    groups = [group("G0", 3), group("GA", 2, A), group("G1", 2), group("G2", 2)]
    journal.expect(groups, ["PDNG NARR"] * 2 + ["ACSP"] * 2 + ["PDNG NARR"] * 2)
    assert journal.balances() == {A: -61, B: 61} and journal.reports()


def many_returns(cluster):
    """Every return of a file is booked, also when they have more references than one search takes."""
    journal = Journal(cluster, "many-returns").set_up()
    ids = [str(number) for number in range(501)]
    journal.expect([message("M", *(pay(id, A, B, 3) for id in ids))], ["ACSP"] * len(ids))
    # Without the payment's date, a return names no key and is searched by both of its references.
    returned = [back(f"R{id}", id, B, A, 2, more=f"<OrgnlEndToEndId>E{id}</OrgnlEndToEndId>") for id in ids]
    journal.expect([message("R", *returned)], ["ACSP"] * len(ids))
    assert journal.balances() == {A: -len(ids), B: len(ids)}


@pytest.mark.long
@pytest.mark.patient
def trial(dir: Path) -> None:
    with Cluster(dir) as cluster:
        for part in (elements, unnamed_house, nothing_vanishes, repeats, types, changed_messages, at_once):
            part(cluster)
        for part in (new_banks_and_dates, senders, returns, many_returns):
            part(cluster)
