"""`tercet import`: the public samples, the made day, answers that other programs read, and repetitions that book nothing twice."""

import csv
import shutil
import subprocess
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from kit import DAY, NEXT_DAY, Cluster, has_data
from kit.importing import A, B, C, D, Journal, back, check, message, pay, said, set_up_for
from kit.surroundings import SAMPLES


def samples_give_their_rows() -> None:
    lines = (SAMPLES / "expected.tsv").read_text().splitlines()[1:]
    expected = list(csv.DictReader(lines, delimiter="\t", quoting=csv.QUOTE_NONE))
    code, rows = check(*sorted(SAMPLES.glob("*.xml")), "--time-zone", "Europe/Berlin")
    assert (code, len(rows)) == (2, len(expected)), (code, len(rows))
    for row, wanted in zip(rows, expected, strict=True):
        # The table reads neither the header, which calls one message a test, nor the expiry time of another.
        if row["file"] in ("pacs008-fedwire-envelope.xml", "pacs008-v13.xml"):
            wanted |= {"refusal": "AG03", "why": "it cannot be obeyed"}
        assert bool(row["why"]) == bool(wanted.pop("why")), row
        assert {name: row[name] for name in wanted} == wanted, (row, wanted)


def made_day(cluster: Any) -> None:
    """The answers lie within the inbox, beside what an operating system and a spreadsheet leave there."""
    journal = Journal(cluster, "made")
    inbox = journal.inbox()
    journal.answers = inbox / "answers"
    for path in SAMPLES.glob("made-day-*"):
        shutil.copy(path, inbox)
    for name in (".DS_Store", "~$book.xlsx"):
        (inbox / name).write_bytes(b"\0\1")
    set_up_for(cluster.endpoints, journal.name, inbox)
    words = ("import", inbox, "--answers", journal.answers)
    first = journal.run(*words, code=6)
    assert said(first) == ["ACSP"] * 11 + ["RJCT AM01", "RJCT CH20", "RJCT AM12", "ACSP", "ACSP"], said(first)
    positions = {row["participant"]: int(row["position"]) for row in journal.run("positions", "--session", 1) if row.get("participant")}
    assert positions == {A: 38899, B: 291112, C: -346012, D: 16001}, positions
    reports = journal.reports()
    assert [report.orgnl_grp_inf_and_sts[0].grp_sts for report in reports] == ["ACSP"] * 4 + ["PART"]
    assert [tx.sts_rsn_inf[0].rsn.cd for tx in reports[4].tx_inf_and_sts[1:]] == ["AM01", "CH20", "AM12"]
    assert reports[0].tx_inf_and_sts[3].orgnl_end_to_end_id == "=1+1"
    journal.run("day", "cut", "--closing", DAY, "--next", NEXT_DAY)
    head, written = journal.head(), journal.written()
    shutil.rmtree(journal.answers)
    assert journal.run(*words, code=6) == [row | {"replayed": True} if "seq" in row else row for row in first]
    assert (journal.head(), journal.written()) == (head, written)


def public_samples(cluster: Any) -> None:
    """A return is booked after its payment although its file comes first. Whatever a sample holds, its answer is valid.

    Two of the returns misstate their payments, one the amount and one the message, and so they wait.
    """
    for number, (names, answer, left) in enumerate(
        [
            (("pacs004-cbpr-v09-partial", "pacs008-cbpr-v12-charges"), "PDNG NARR", 13649000),
            (("pacs004-cbpr-v13-whole", "pacs009-cbpr-v11"), "ACSP", 0),
            (("pacs004-fedwire", "pacs008-fedwire-bare"), "PDNG NARR", 51000074),
        ]
    ):
        journal = Journal(cluster, f"public-{number}")
        paths = [SAMPLES / f"{name}.xml" for name in names]
        set_up_for(cluster.endpoints, journal.name, *paths)
        rows = journal.run("import", *paths, code=0 if answer == "ACSP" else 6)
        assert said(rows) == ["ACSP", answer]
        assert sorted(int(row["balance"]) for row in journal.run("balance")) == [-left, left]
    journal = Journal(cluster, "all")
    journal.set_up()
    journal.run("import", *SAMPLES.glob("*.xml"), "--answers", journal.answers, code=6)
    assert len(journal.reports()) == len(list(SAMPLES.glob("*pacs00[489]*")))


def bare_return(cluster: Any) -> None:
    """A return needs to name neither its date nor its banks."""
    journal = Journal(cluster, "bare").set_up()
    payment = message("M1", pay("1", A, B, 10))
    returns = message("R", back("R1", "1", B, A, 1, more=f"<OrgnlIntrBkSttlmDt>{DAY}</OrgnlIntrBkSttlmDt>"), back("R2", "1", "", "", 2))
    journal.expect([payment, returns], ["ACSP"] * 3)
    assert journal.balances() == {A: -7, B: 7}


def keys(cluster: Any) -> None:
    """A rejected payment can be sent again in another message, keeps its place in the order, and is booked once."""
    journal = Journal(cluster, "keys").set_up(house="HOUSE")
    first = message("M0", pay("0", A, B, 1), pay("00", C, D, 1))
    journal.expect([first], ["ACSP"] * 2, "--system", "HOUSE")
    for bank in (A, C):
        journal.run("account", "limit", bank, "--currency", "CNY", "--floor=-1")
    sent = [message(f"M{number}", pay("1", A, C, 50)) for number in range(1, 5)]
    journal.expect(sent[:1], ["RJCT AM04"])
    funded = [message("F", pay("2", B, A, 50)), sent[1], message("N", pay("3", C, D, 50)), sent[2]]
    journal.expect(funded, ["ACSP"] * 3 + ["RJCT AM05"])
    balances = journal.balances()
    saved = [text.replace("<PmtId>", "\r\n  <PmtId>") for text in [first, *sent]]
    journal.expect(saved, ["ACSP", "ACSP", "RJCT AM04", "ACSP", "RJCT AM05", "RJCT AM05"])
    assert journal.balances() == balances
    journal.expect([message(f"X{number}", pay("4", A, B, 9)) for number in range(10)], ["RJCT AM04"] * 10)
    twice = message("T", pay("5", B, D, 1), pay("5", B, D, 1), pay("5", B, D, 2), pay("6", f"{B}001", D, 1))
    journal.expect([twice, twice], ["ACSP", "RJCT AM05", "RJCT AM05", "ACSP"] * 2)
    journal.run("account", "limit", D, "--currency", "CNY", "--ceiling", "0")
    journal.run("account", "freeze", C)
    stranger = "EEEECNBJ"
    odd = [pay("7", B, D, 1), pay("8", B, C, 1), pay("9", B, A, 1, currency="USD"), pay("10", B, A, 1, date="2026-01-04")]
    odd += [pay("11", stranger, A, 1), pay("12", B, stranger, 1), pay("13", B, A, 1, date=NEXT_DAY, currency="EUR"), pay("12", B, A, 1)]
    rejected = ["RJCT AM23", "RJCT AC06", "RJCT AM03", "RJCT TM01"]
    journal.expect([message("O", *odd)], [*rejected, "PDNG DNOR", "PDNG CNOR", "PDNG DT04", "ACSP"])
    assert "--add-currency EUR --add-currency USD" in journal.advice() and f"account declare {stranger} " in journal.advice()
    journal.run("journal", "amend", "--add-currency", "EUR,USD")
    journal.run("account", "limit", B, "--currency", "EUR", "--unlimited")
    journal.declare(stranger)
    journal.expect([message("O", *odd)], [*rejected, "ACSP", "RJCT AM05", "PDNG DT04", "ACSP"])
    journal.run("day", "cut", "--closing", DAY, "--next", NEXT_DAY)
    journal.expect([message("O", *odd)], [*rejected, "ACSP", "RJCT AM05", "ACSP", "ACSP"])
    journal.run("import", journal.inbox(first), "--system", "OTHER", code=3)
    assert {report.grp_hdr.instg_agt.fin_instn_id.clr_sys_mmb_id.mmb_id for report in journal.reports()} == {"HOUSE"}


def returns_and_late_payments(cluster: Any) -> None:
    journal = Journal(cluster, "returns").set_up(flags=["--roll-late"])
    uetr = "7e2ce700-0000-4000-8000-000000000001"
    payments = message("M", pay("1", A, B, 100), pay("2", A, B, 10), pay("2", C, B, 20), pay("3", A, B, 7, uetr=uetr))
    by_uetr = f"<OrgnlUETR>{uetr}</OrgnlUETR>"
    cases = [
        (back("R1", "1", B, A, 30), "ACSP"),
        (back("R2", "1", B, A, 71), "RJCT AM09"),
        (back("R3", "1", C, A, 1), "RJCT AGNT"),
        (back("R4", "2", "", "", 1), "PDNG NARR"),
        (back("R5", "2", B, C, 20), "ACSP"),
        (back("R6", "2", B, C, 20), "RJCT AM05"),
        (back("R7", "none", B, A, 1), "PDNG NARR"),
        (back("R8", "3", B, A, 2, more=by_uetr), "ACSP"),
    ]
    returns, expected = message("R", *(case for case, _ in cases)), [answer for _, answer in cases]
    journal.expect([returns, payments], ["ACSP"] * 4 + expected)
    assert journal.balances() == {A: -85, B: 85, C: 0}
    # Payments that the booked returns would fit as well.
    cover = pay("3", A, B, 7, uetr=uetr).replace("</CdtTrfTxInf>", "<UndrlygCstmrCdtTrf/></CdtTrfTxInf>")
    later = [message("C", pay("1", A, B, 40, uetr=uetr[:-1] + "2"), cover, root="FICdtTrf")]
    journal.expect([returns, *later], ["ACSP"] * 2 + expected)
    assert journal.balances() == {A: -132, B: 132, C: 0}
    journal.run("day", "cut", "--closing", DAY, "--next", NEXT_DAY)
    late = [message("L", pay("4", A, B, 1), pay("5", A, B, 1, date=NEXT_DAY)), message("S", back("R9", "2", B, A, 10, date=NEXT_DAY))]
    assert {row["accounting_date"] for row in journal.expect(late, ["ACWC", "ACSP", "ACSP"])} == {NEXT_DAY}
    assert {report.orgnl_grp_inf_and_sts[0].grp_sts for report in journal.reports()} == {"ACSP", "ACWC", "PART"}


def tables_and_bad_files(cluster: Any) -> None:
    """A refused file stops no other. A table in another spelling is the same payments, and its texts stay texts in the answer."""
    journal = Journal(cluster, "files").set_up()
    bad = ['<!DOCTYPE a [<!ENTITY b "c">]><a/>', "<a>" * 100, message("M", pay("1", A, B, 1))[:-20], "id,date\n1"]
    table = f"id,date,from,to,amount,currency\n=1+1,{DAY},{A},{B},1200.50,CNY\n2,{DAY},{A},{B},1.00,CNY\n"
    assert check(journal.inbox(*bad))[0] == 2
    journal.run("import", journal.inbox(*bad), code=2)
    journal.expect([*bad, table], ["RJCT FF01"] * 4 + ["ACSP"] * 2)
    german = f"Zahlungen\r\nID;Date;From;To;Amount;Currency\r\n=1+1;5.1.2026;{A}XXX;{B};1.200,50;CNY\r\n"
    assert journal.expect([german], ["ACSP"])[0]["replayed"]
    assert journal.balances()[B] == Decimal("1201.50")
    answer = next(journal.answers.glob("004.*.csv")).read_text(encoding="utf-8-sig")
    assert [(row["id"], row["status"]) for row in csv.DictReader(answer.splitlines())] == [("'=1+1", "ACSP"), ("2", "ACSP")]
    assert [report.orgnl_grp_inf_and_sts[0].sts_rsn_inf[0].rsn.cd for report in journal.reports()] == ["FF01"] * 3


def killed_and_repeated(cluster: Any) -> None:
    """An import that nobody reads stands still at its full pipe, so the kills come in its middle."""
    journal, count = Journal(cluster, "killed").set_up(), 3_000
    texts = [message(f"M{file}", *(pay(f"{file}-{at}", A, B, 1) for at in range(count))) for file in range(2)]
    words = ("import", journal.inbox(*texts), "--answers", journal.answers)
    for victim in ("import", "leader"):
        with subprocess.Popen(journal.command(*words), stdout=subprocess.PIPE) as process:
            assert process.stdout and process.stdout.readline()
            if victim == "import":
                process.kill()
                assert 0 < journal.balances()[B] < count and not journal.written()
            else:
                cluster.leader().kill()
                assert len(process.stdout.readlines()) == 2 * count - 1 and process.wait() == 0
    rows = journal.run("import", journal.inbox(*(text.replace("<PmtId>", " <PmtId>") for text in texts)))
    assert all(row["replayed"] for row in rows) and [row["seq"] for row in rows] == sorted({row["seq"] for row in rows})
    assert journal.balances()[B] == 2 * count and len(journal.written()) == 2


@pytest.mark.patient
@pytest.mark.covers("import")
def trial(dir: Path) -> None:
    with Cluster(dir) as cluster:
        bare_return(cluster)
        if has_data(SAMPLES):
            samples_give_their_rows()
            made_day(cluster)
            public_samples(cluster)
        keys(cluster)
        returns_and_late_payments(cluster)
        tables_and_bad_files(cluster)
        killed_and_repeated(cluster)
