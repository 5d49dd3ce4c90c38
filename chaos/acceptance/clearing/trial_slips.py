"""An operator's slips in settling, the second round of a default, and a restore to before sessions that were paid.

A central bank reads the instructions that are sent. It must have moved exactly the positions in the end.
"""

from pathlib import Path
from typing import Any

import pytest
from kit import DAY, NEXT_DAY, json_lines
from kit.iso_messages import document
from kit.restores import Backups, Named
from kit.settlement import Journal, anyway, named, pay
from kit.settlement_models import CentralBank, Readers, agree

HOUSE = "HOUSCNBJ"
NOTHING = ("--paid", 0)
VOTERS = [("a1", 1, "a"), ("b1", 3, "b"), ("c1", 5, "c")]


def dry(j: Journal, *words: object) -> str:
    """What a dry run finds implausible, or stops for. It appends nothing and writes nothing."""
    before = j.head(), sorted(j.dir.rglob("*"))
    printed, said = map(json_lines, j.tercet(*words, "--dry-run", "--json", code=(0, 3)))
    assert before == (j.head(), sorted(j.dir.rglob("*"))) and all(row["dry_run"] for row in printed), printed
    refusals = [line["error"]["message"] for line in said if "error" in line]
    return "; ".join([doubt for row in printed for doubt in row["implausible"]] + refusals)


def dates(j: Journal, folder: str) -> set[str]:
    return {document(content, "pacs.009.001.08").findtext(".//{*}IntrBkSttlmDt") for content in j.files(folder).values()}


def value_dates(node: Any, dir: Path) -> None:
    j, prepare = (Journal(node, dir, "dates", named("A", "B"), cap=900), ["settle", "prepare", 1, "--out", "rtgs"])
    j.append(pay("A", "B", 100))
    j.close(1)
    assert dry(j, *prepare) == "" and "no currency of ISO 4217" in dry(j, "journal", "amend", "--add-currency", "PTS:2")
    j.append(pay("B", "A", 30))
    j.cut()
    j.tercet("day", "cut", "--closing", NEXT_DAY, "--next", "2026-01-07")
    assert f"the value date {DAY} is past" in dry(j, *prepare)
    j.refused("before the session's", *prepare, "--value-date", "2025-01-06")
    j.refused("more than 14 days", *prepare, "--value-date", "2026-02-06")
    j.tercet(*prepare, "--value-date", NEXT_DAY)
    j.refused("was prepared in CNY with the value date", *prepare, "--value-date", "2026-01-07")
    j.tercet("settle", "prepare", 1, "--out", "again")
    assert dates(j, "rtgs") == {NEXT_DAY} and j.files("again") == j.files("rtgs")
    j.refused("is overdue", "settle", "prepare", 2, "--value-date", "2026-01-07")
    j.tercet("account", "freeze", "A")
    j.refused("it is frozen", "settle", "prepare", 2, "--value-date", NEXT_DAY)
    assert "has it paid?" in dry(j, "settle", "final", 1, "--reference", "R")

    # Another journal's file under the same name, and a file that is cut short.
    file = j.dir / "again/dates-1-CNY-pay-out.pacs009.xml"
    for content in (file.read_bytes().replace(b"<MsgId>", b"<MsgId>x"), file.read_bytes()[:300]):
        file.write_bytes(content)
        j.tercet("settle", "prepare", 1, "--out", "again", code=(2, 3))
        assert file.read_bytes() == content


def wrong_finals(node: Any, dir: Path) -> None:
    j, banks = (Journal(node, dir, "finals", {"A": "A", "B": "B", "B-2": "B"}, cap=100), Readers())
    j.append(pay("A", "B", 10))
    j.close(1)
    j.settle(1)
    j.append(pay("A", "B", 70), pay("A", "B-2", 30))
    j.close(2)
    j.tercet("settle", "prepare", 2, "--out", "rtgs")
    unsettled = j.rows("balance")
    final, retract = (["settle", verb, 2, "--out", "notices", "--reference"] for verb in ("final", "retract"))
    j.refused("is not settled", *retract, "R1")
    assert "reference of session 1" in dry(j, *final, "R1") and "reference of session 1" in j.tercet(*final, "R1", *anyway("reference-used"))[1]
    correct = ["settle", "correct", 2, "--reference", "R2", "--out", "notices"]
    assert dry(j, *correct) == "" and [j.rows(*correct)[0]["replayed"] for _ in range(2)] == [False, True]
    assert "settled as R2" in j.tercet("session", "list")[0] and j.rows(*final, "R2")[0]["replayed"] and not j.balances()

    j.refused('as "R2", not as "R1"', *retract, "R1")
    assert dry(j, *retract, "R2") == "" and [j.rows(*retract, "R2")[0]["replayed"] for _ in range(2)] == [False, True]
    used = [[(row["account"], row["balance"], row.get("available")) for row in rows] for rows in (j.rows("balance"), unsettled)]
    assert used[0] == used[1] and not j.rows("positions") and "LIMIT_EXCEEDED" in j.append(pay("A", "B", 1), code=3), used
    j.tercet("settle", "prepare", 2, "--out", "again")
    assert j.files("again") == j.files("rtgs")

    # The same reference settles again. A retraction that is merely repeated must not undo that.
    assert "was retracted" in j.tercet(*final, "R2", *anyway("reference-used"))[1] and not j.balances()
    j.refused("retracted before", *retract, "R2")
    j.append(pay("A", "B", 60))
    j.tercet("account", "freeze", "A")
    assert "0.60 CNY beyond it" in j.tercet(*retract, "R2", *anyway("unusual-step"))[1] and j.balances()["A"] == -160
    j.tercet(*final, "R3", *anyway("debtor-frozen"))
    banks.read((j.dir / "notices").iterdir())
    assert banks.books == {"A": {"A": 100}, "B": {"B": -70, "B-2": -30}} and banks.reversals == {"A": 2, "B": 4}, banks.books
    j.tercet("statement", "A", "--out", "statement.xml")
    j.tercet("reconcile", "A", "statement.xml")
    j.tercet("verify")


def second_default(node: Any, dir: Path) -> None:
    """A survivor fails to pay its share. A fund has its own account at the central bank."""
    j, central, banks = (Journal(node, dir, "second", named("A", "B", "C", "<=D>")), CentralBank(HOUSE, 0), Readers())

    def send() -> None:
        central.read(j.dir.glob("rtgs/*"))
        banks.read(j.dir.glob("notices/*"))

    j.tercet("account", "declare", "line", "--role", "internal", "--participant", "FUNDCNBJ", "--currency", "CNY", "--floor=-0.10")
    (j.dir / "shares.csv").write_bytes("\ufeffParticipant;Share\r\nB;1,5\r\nC;1,5\r\n<=D>;0\r\n".encode())
    (j.dir / "wrong.csv").write_text("participant,share\nB,1\nX,1\n")
    j.append(pay("A", "<=D>", 100), pay("B", "<=D>", 5))
    j.close(1)
    folders = ["--out", "rtgs", "--notices", "notices"]
    cover = ["settle", "cover", 1, "--from", "line", "--share", "shares.csv", *folders, "--defaulter"]
    j.refused("NOT_PREPARED", *cover, "A", *NOTHING)
    j.tercet("settle", "prepare", 1, "--out", "rtgs")
    central.can_pay = {"A": 0, "B": 25}
    send()
    j.refused("nothing to pay in", *cover, "C", *NOTHING)
    for paid in ("1.00", "A=1,000.00"):
        j.refused("nothing is missing", *cover, "A", "--paid", paid)
    assert "line 3" in j.tercet("settle", "cover", 1, "--defaulter", "A", *NOTHING, "--share", "wrong.csv", code=2)[1]
    assert dry(j, *cover, "A", *NOTHING) == ""
    j.tercet(*cover, "A", *NOTHING)
    j.refused("on other terms", *cover, "A", "--paid", "0.01")
    send()
    j.tercet(*cover, "B", "--paid", "0.25")
    j.tercet(*cover, "A", *NOTHING)
    j.tercet("settle", "prepare", 1, "--out", "without-covers")
    j.refused("cover-1 asks", "settle", "final", 1, "--reference", "R", "--expect", "without-covers")
    j.tercet("settle", "final", 1, "--reference", "R", "--expect", "rtgs", "--out", "notices")
    send()
    assert dict(central.cash) == {HOUSE: 0, "A": 0, "B": -25, "C": -70, "FUNDCNBJ": -10, "<=D>": 105}, central.cash

    repay = ["settle", "repay", 1, *folders, "--defaulter"]
    for amount in ("1.01", "1,000.00"):
        j.refused("owes only 1.00", *repay, "A", "--amount", amount, "--reference", "L1")
    assert "ambiguous" in j.tercet(*repay, "A", "--amount", "1,000", "--reference", "L1", code=2)[1]
    early = [*repay, "A", "--amount", "1.00", "--reference", "L1"]
    assert "--anyway=payee-frozen" in dry(j, *early)
    assert "0.25 CNY of its part goes to those who covered for it" in dry(j, *early, *anyway("payee-frozen", "unusual-step"))
    for bank, amount, reference in (("B", 25, "L1"), ("A", 100, "L2")):
        central.pay_late(bank, amount)
        j.tercet(*repay, bank, "--amount", f"{amount / 100:.2f}", "--reference", reference)
        j.tercet("account", "open", bank)
    j.refused("has repaid 1.00", *repay, "A", "--amount", "0.50", "--reference", "l2")
    send()
    assert +central.cash == {"<=D>": 105} and not j.balances(), central.cash
    # The fund has moved its own money, which its notices show as a part of its line that is drawn.
    agree(central, banks, {}, {})


def failing_fund(node: Any, dir: Path) -> None:
    """A fund's keeper does not pay it in. What is left in that fund covers nothing."""
    j, central = Journal(node, dir, "keeper", named("A", "B", "C")), CentralBank(HOUSE, 0)
    j.tercet("account", "declare", "line", "--role", "internal", "--participant", "FUNDCNBJ", "--currency", "CNY", "--floor=-0.50")
    (j.dir / "shares.csv").write_text("participant,share\nB,1\n")
    j.append(pay("A", "C", 20))
    j.close(1)
    j.tercet("settle", "prepare", 1, "--out", "rtgs")
    central.can_pay = {"A": 0, "FUNDCNBJ": 0}
    for defaulter in ("A", "FUNDCNBJ"):
        central.read(j.dir.glob("rtgs/*"))
        j.tercet("settle", "cover", 1, "--from", "line", "--share", "shares.csv", "--out", "rtgs", "--defaulter", defaulter, *NOTHING)
    central.read(j.dir.glob("rtgs/*"))
    assert (+central.cash, -central.cash) == ({"C": 20}, {"B": 20}), central.cash


def stops_a_program(j: Journal) -> bool:
    """Whether the plan of session 1 blocks because of a restore."""
    risks = j.node.client.ask("PlanSettlement", journal=j.name, session=1).risks
    return any(risk.blocks and risk.kind == risk.RESTORED for risk in risks)


def restore(original: Named, dir: Path) -> None:
    j, central, banks = (Journal(original["a1"], dir, "paid", named("A", "B", "C")), CentralBank(HOUSE, 0), Readers())
    backups = Backups(dir / "backups")
    j.append(pay("B", "A", 49))
    covered = Journal(original["a1"], dir, "covered", named("A", "B"))
    covered.append(pay("A", "B", 100))
    covered.close(1)
    covered.tercet("settle", "prepare", 1, "--out", "rtgs")
    assert not stops_a_program(covered)
    backups.take(original, original["a1"])
    j.append(pay("A", "B", 500_00), pay("C", "B", 7))
    j.close(1)
    j.append(pay("B", "C", 20))
    j.close(2)
    for session in (1, 2):
        j.settle(session)
        central.read(j.dir.glob(f"rtgs{session}/*"))
    paid = j.files("rtgs1")
    cover = ["settle", "cover", 1, "--defaulter", "A", "--share", "shares.csv", "--out", "rtgs"]
    (covered.dir / "shares.csv").write_text("participant,share\nB,1\n")
    covered.tercet(*cover, "--paid", "0.10")
    covering = covered.files("rtgs")
    original.stop()

    with Named(dir, "restored", VOTERS) as restored:
        backups.restore(backups.plan(original, restored, "plan"), *restored.voters)
        restored.run_voters()
        j.node = restored["a1"]
        j.tercet("session", "close", 1, *anyway("open-recovery"))
        prepare = ["settle", "prepare", 1, "--out"]
        for flags in (["again"], ["again", *anyway("restored")], ["again", "--last-sent", 1]):
            j.refused("restored from a backup", *prepare, *flags)
        j.refused("other instructions", *prepare, "rtgs1")
        j.refused("other instructions", *prepare, "rtgs1", "--none-sent")
        assert "no instruction for session 1" in j.tercet(*prepare, "again", "--sent", "rtgs2", code=2)[1]
        (j.dir / "edited").mkdir()
        for name, content in paid.items():
            (j.dir / "edited" / name).write_bytes(content.replace(b"499.51", b"499.52"))
        j.refused("two versions", *prepare, "again", "--sent", "rtgs1", "--sent", "edited")
        dry(j, *prepare, "again", "--sent", "rtgs1", "--last-sent", 2)
        j.tercet(*prepare, "again", "--sent", "rtgs1", "--last-sent", 2)
        assert j.instructed("again") == {"A": 500_00, "B": -500_07, "C": 7}
        assert stops_a_program(j)
        j.tercet(*prepare, "rtgs1")
        assert j.files("rtgs1") == paid | j.files("again")
        j.refused("there is no instruction", "settle", "final", 1, "--reference", "R1", "--expect", "again")
        j.tercet("settle", "final", 1, "--reference", "R1", "--expect", "rtgs1", "--out", "notices")
        banks.read([*j.dir.glob("notices1/*"), *j.dir.glob("notices/*")])
        assert all("This replaces" in banks.remarks[bank][-1] for bank in "ABC"), banks.remarks

        # Its payment has come again, so what was sent is right.
        j.append(pay("B", "C", 20))
        j.tercet("session", "close", 2, *anyway("open-recovery"))
        j.refused("restored from a backup", "settle", "prepare", 2, "--out", "nothing")
        assert "send nothing" in j.tercet("settle", "prepare", 2, "--out", "nothing", "--sent", "rtgs2")[0] and not j.files("nothing")
        j.tercet("settle", "final", 2, "--reference", "R2", "--expect", "rtgs2")
        j.append(pay("C", "A", 3))
        j.tercet("session", "close", 3, *anyway("open-recovery"))
        j.settle(3)
        central.read(j.dir.glob("rtgs*/*"))
        assert dict(central.cash) == {HOUSE: 0, "A": 52, "B": -69, "C": 17} and not j.balances(), central.cash

        covered.node, final = j.node, ["settle", "final", 1, "--reference", "R"]
        assert "may have lost a cover" in dry(covered, *final)
        covered.refused("no such part of a cover-1", *final, "--expect", "rtgs")
        covered.refused("restored from a backup", *cover, "--paid", "0.10")
        covered.refused("as it was taken", *cover, *NOTHING, "--sent", "rtgs")
        covered.refused("never replaced", *cover, *NOTHING, "--none-sent")
        assert "do not send it again" in covered.tercet(*cover, "--paid", "0.10", "--sent", "rtgs")[1]
        covered.tercet(*final, "--expect", "rtgs")
        assert covered.files("rtgs") == covering

        new = Journal(restored["a1"], dir, "younger", named("A", "B"))
        new.tercet("session", "close", 1, *anyway("open-recovery"))
        new.settle(1)


def mistyped_cover(node: Any, dir: Path) -> None:
    """The operator overstates what has arrived, and forgets the collateral. The next session was prepared without files."""
    j, central, banks = (Journal(node, dir, "mistyped", named("A", "B", "C")), CentralBank(HOUSE, 0), Readers())

    def send() -> None:
        central.read(j.dir.glob("rtgs/*"))
        banks.read(j.dir.glob("notices/*"))

    j.tercet("account", "declare", "pledge", "--role", "internal", "--participant", "A", "--currency", "CNY", "--floor=-0.10")
    (j.dir / "shares.csv").write_text("participant,share\nB,1\n")
    j.append(pay("A", "C", 100))
    j.close(1)
    j.append(pay("C", "A", 7))
    j.close(2)
    j.tercet("settle", "prepare", 1, "--out", "rtgs")
    j.tercet("settle", "prepare", 2)
    central.can_pay = {"A": 9}
    send()
    folders = ["--out", "rtgs", "--notices", "notices"]
    cover = ["settle", "cover", 1, "--share", "shares.csv", *folders, "--defaulter", "A", "--paid"]
    assert '0.10 CNY of collateral on "pledge"' in dry(j, *cover, "0.90")
    j.tercet(*cover, "0.90", *anyway("unusual-step", "payee-in-default"))
    central.refuse(j.dir / "rtgs/mistyped-1-CNY-cover-1-cancel.csv")
    j.refused("--correct", *cover, "0.09")
    j.refused("on other terms", *cover, "0.95", "--correct")
    assert [j.rows(*cover, "0.09", "--correct", *anyway("unusual-step", "payee-in-default"))[0]["replayed"] for _ in range(2)] == [False, True]
    assert j.balances()["claim:A"] == -91
    j.refused("still owes 0.91", "settle", "prepare", 2, "--out", "later")
    j.tercet("settle", "final", 1, "--reference", "R", "--expect", "rtgs", "--out", "notices")
    send()
    assert dict(central.cash) == {HOUSE: 0, "A": -9, "B": -91, "C": 100}, central.cash
    repay = ["settle", "repay", 1, *folders, "--defaulter", "A", "--amount", "0.91", "--reference"]
    assert "settlement of session 1" in dry(j, *repay, "R")
    central.pay_late("A", 91)
    j.tercet(*repay, "L")
    send()
    assert dict(central.cash) == {HOUSE: 0, "A": -100, "B": 0, "C": 100} and "claim:A" not in j.balances(), central.cash


@pytest.mark.long
def trial(dir: Path) -> None:
    with Named(dir, "original", VOTERS) as original:
        original.run_voters()
        original.registered()
        for story in (value_dates, wrong_finals, second_default, failing_fund, mistyped_cover):
            story(original["a1"], dir)
        restore(original, dir)
