"""Net settlement with the commands of docs/clearing/settlement.md: caps, repeats, files, amendments, fates of holds, and a takeover.

Where ../shared has the schemas, every file is validated against them.
"""

from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from kit import CITY, DAY, NEAR_RTT_MS, NEXT_DAY, Cluster, json_lines
from kit.runbooks import assert_shown
from kit.settlement import Journal, anyway, named, pay
from kit.takeover import lose_the_city
from pyiso20022.camt.camt_054_001_08 import Document as Notice
from pyiso20022.pacs.pacs_009_001_08 import Document as Instructions
from xsdata.formats.dataclass.parsers import XmlParser


def second_day(node: Any, dir: Path) -> None:
    """A settlement frees the cap and counts in no later position. Both commands can be repeated."""
    j = Journal(node, dir, "second", named("AAAACNBJ", "B"), cap=700)
    j.append(pay("AAAACNBJ", "B", 700))
    assert "LIMIT_EXCEEDED" in j.append(pay("AAAACNBJ", "B", 300), code=3)
    j.refused("SESSION_OPEN", "settle", "prepare", 1, "--out", "rtgs")
    j.cut()
    j.refused("NOT_PREPARED", "settle", "final", 1, "--reference", "R")
    assert "may have moved" not in j.tercet("settle", "prepare", 1, "--out", "rtgs")[1]
    assert "may have moved" in j.tercet("settle", "prepare", 1, "--out", "again")[1]
    assert j.files("rtgs") == j.files("again") and j.instructed("rtgs") == {"AAAACNBJ": -700, "B": 700}
    for name, content in j.files("rtgs").items():
        read = XmlParser().from_bytes(content, Instructions).ficdt_trf
        assert [one.intr_bk_sttlm_amt.value for one in read.cdt_trf_tx_inf] == [read.grp_hdr.ctrl_sum] == [7]
        (j.dir / "again" / name).write_bytes(content.replace(b"7.00", b"7.01"))
    j.refused("SETTLEMENT_MISMATCH", "settle", "final", 1, "--reference", "R", "--expect", "again")

    (first,) = j.rows("settle", "final", 1, "--reference", "R", "--out", "notices", "--expect", "rtgs")
    (second,) = j.rows("settle", "final", 1, "--reference", "R", "--out", "notices-again")
    assert (first["replayed"], second["replayed"], second["seq"]) == (False, True, first["seq"]) and j.head() == first["seq"]
    assert j.files("notices") == j.files("notices-again") and j.notified("notices") == {"AAAACNBJ": 700, "B": -700}
    for content in j.files("notices").values():
        assert XmlParser().from_bytes(content, Notice).bk_to_cstmr_dbt_cdt_ntfctn.ntfctn[0].ntry[0].amt.value == 7
    j.refused("SETTLED_ALREADY", "settle", "final", 1, "--reference", "other")
    j.refused("SETTLED_ALREADY", "settle", "prepare", 1, "--out", "rtgs")
    assert "CNY settled as R" in j.tercet("session", "list")[0] and not j.balances()
    j.append(pay("AAAACNBJ", "B", 300))
    assert {row["participant"]: row["position"] for row in j.rows("positions")} == {"AAAACNBJ": "-300", "B": "300"}
    j.close(3)
    j.settle(3)
    assert not j.files("rtgs3") and not j.files("notices3"), "the late session is empty"


def what_needs_anyway(node: Any, dir: Path) -> None:
    """A payout beyond a cap that was lowered, and a settlement by hand. A bank cannot spend a payout that is due."""
    j = Journal(node, dir, "spent", named("A", "B", "C"), cap=100, house=False)
    j.append(pay("A", "B", 100))
    j.close(1)
    assert "LIMIT_EXCEEDED" in j.append(pay("B", "C", 101), code=3)
    j.append(pay("B", "C", 100))
    j.refused("no SETTLEMENT account", "settle", "prepare", 1, "--out", "rtgs")
    j.declare("HOUSE", "settlement")
    j.append({"kind": "ACCOUNT", "account": {"account": "B", "limits": [{"currency": "CNY", "floor": "0"}]}})
    j.refused('"B" 1.00 CNY beyond its cap', "settle", "prepare", 1, "--out", "rtgs")
    j.tercet("settle", "prepare", 1, "--out", "rtgs", "--anyway", code=2)
    j.settle(1, *anyway("beyond-cap"))
    assert j.balances() == {"B": -100, "C": 100}
    j.append(pay("HOUSE", "B", 100), pay("C", "HOUSE", 100))
    j.close(2)
    j.refused("by hand", "settle", "prepare", 2, "--out", "rtgs")
    j.settle(2, *anyway("settled-by-hand"))


def doubtful_finals(node: Any, dir: Path) -> None:
    """A FINAL for the wrong session, under a used reference, or for a frozen debtor."""
    j = Journal(node, dir, "waiting", named("A", "B", "C", "D"), cap=100)
    for session, payment in enumerate([pay("A", "B", 100), pay("D", "C", 1)], 1):
        j.append(payment)
        j.close(session)
        j.tercet("settle", "prepare", session)
    j.refused("--anyway=earlier-unsettled", "settle", "final", 2, "--reference", "R1")
    j.tercet("settle", "final", 1, "--reference", "R1")
    j.refused("--anyway=reference-used", "settle", "final", 2, "--reference", "r1")
    j.tercet("account", "freeze", "D")
    j.refused("--anyway=debtor-frozen", "settle", "final", 2, "--reference", "R2")
    j.tercet("settle", "final", 2, "--reference", "R2", *anyway("debtor-frozen"))
    assert not j.balances()


def funding(node: Any, dir: Path) -> None:
    """Fees, their refund and a deposit are ordinary. A payout or a cover from an account without money is not."""
    j = Journal(node, dir, "funded", named("A", "B"), cap=1000)
    j.declare("fees")
    j.declare("deposits", "transit")
    j.declare("fund", "internal", "--currency", "CNY", "--floor=-90.00")
    for session, entry in enumerate([pay("A", "fees", 5), pay("fees", "A", 2), pay("deposits", "B", 50)], 1):
        j.append(entry)
        j.close(session)
        j.settle(session)
    j.append(pay("A", "B", 300))
    j.close(4)
    j.tercet("settle", "prepare", 4)
    cover = ("settle", "cover", 4, "--defaulter", "A", "--from", "fund")
    assert "--paid" in j.tercet(*cover, code=2)[1]
    j.refused("--anyway=unfunded", *cover, "--paid", 0)
    j.tercet("settle", "final", 4, "--reference", "R4")
    j.append(pay("fund", "B", 8000))
    j.close(5)
    j.refused('80.00 CNY from "fund"', "settle", "prepare", 5, "--out", "rtgs5")
    j.settle(5, *anyway("unfunded"))


def a_value_date_passes(node: Any, dir: Path) -> None:
    """Instructions that the central bank could not execute are issued again, twice. Each bank is paid once."""
    j = Journal(node, dir, "stale", named("A", "B", "C", "D"))
    j.declare("fund", "internal", "--participant", "INSURER", "--currency", "CNY", "--floor=-9.00")
    j.append(pay("A", "B", 900), pay("D", "C", 100))

    def cut(day: int) -> None:
        j.tercet("day", "cut", "--closing", f"2026-01-0{day}", "--next", f"2026-01-0{day + 1}")

    def reissue(what: str, day: int, out: str) -> tuple[object, ...]:
        return "settle", "reissue", 1, "--unexecuted", what, "--value-date", f"2026-01-0{day}", "--reason", "the RTGS was down", "--out", out

    def transfers(folder: str) -> dict[str, tuple[str, str]]:
        files = (content for name, content in j.files(folder).items() if name.endswith(".xml"))
        messages = [XmlParser().from_bytes(content, Instructions).ficdt_trf for content in files]
        return {
            one.pmt_id.uetr: (it.grp_hdr.msg_id, str(one.intr_bk_sttlm_dt or it.grp_hdr.intr_bk_sttlm_dt))
            for it in messages
            for one in it.cdt_trf_tx_inf
        }

    cut(5)
    cut(6)
    j.refused("--anyway=value-date", "settle", "prepare", 1, "--out", "rtgs")
    assert "is past" in j.append({"kind": "SETTLEMENT", "settlement": {"session": 1, "currency": "CNY", "stage": "PREPARED"}}, code=3)
    j.tercet("settle", "prepare", 1, "--out", "rtgs", "--value-date", "2026-01-07")
    j.refused("may still execute", *reissue("pay-in,pay-out", 8, "again"))
    cut(7)
    j.refused("settle reissue", "settle", "prepare", 1, "--out", "again", "--value-date", "2026-01-08")
    (first,), (second,) = (j.rows(*reissue("pay-in,pay-out", 8, out)) for out in ("again", "copy"))
    assert (first["replayed"], second["replayed"], j.head()) == (False, True, first["seq"]) and j.files("again") == j.files("copy")
    j.refused("not written again", "settle", "prepare", 1, "--out", "replaced")
    old, new = transfers("rtgs"), transfers("again")
    assert j.instructed("again") == j.instructed("rtgs") and old.keys() == new.keys()
    assert all(new[uetr][0] != old[uetr][0] and new[uetr][1] == "2026-01-08" for uetr in old), new

    # A fails to pay, and the day ends before the cover and the payout to B are executed.
    j.tercet("settle", "cover", 1, "--defaulter", "A", "--paid", 0, "--from", "fund", "--out", "cover")
    of_a, to_b = (next(one["uetr"] for one in first["transfers"] if one[side] == bank) for side, bank in (("debtor", "A"), ("creditor", "B")))
    assert f"{new[of_a][0]}," in j.files("cover")["stale-1-CNY-cover-1-cancel.csv"].decode()
    cut(8)
    j.refused("a cover has cancelled", *reissue(of_a, 9, "last"))
    j.tercet(*reissue(f"cover-1,{to_b}", 9, "last"))
    assert j.instructed("last") == {"INSURER": -900, "B": 900}
    j.refused("a later one has replaced it", *reissue("pay-in,pay-out", 8, "copy"))
    final = ("settle", "final", 1, "--reference", "R", "--expect", "rtgs", "--expect", "again", "--expect", "cover")
    j.refused("there is no instruction", *final)
    assert j.rows(*final, "--expect", "last")[0]["value_date"] == "2026-01-09"
    j.refused("SETTLED_ALREADY", *reissue("pay-out", 9, "late"))


def many_and_odd(node: Any, dir: Path) -> None:
    """500 banks, names that look like markup or paths, a bank with two accounts, and a position above 2^63."""
    odd = ["=1+1", "<b>&", "../x", "..", "bank", "BANK", "工商银行"]
    banks = named(*(f"B{number:03}" for number in range(500)), *odd) | {"two-" + "x" * 60: "TWO", "two-b": "TWO"}
    j, accounts = Journal(node, dir, "many", banks), list(banks)
    j.declare("outside")
    j.append(*(pay(debtor, creditor, 1 + at * at) for at, (debtor, creditor) in enumerate(pairwise(accounts))))
    j.append(*[pay("B001", "B002", 2**63 - 1)] * 3, pay("two-b", "outside", 5), {**pay("two-b", "B001", 9), "kind": "HOLD"})
    owed = j.balances()
    j.cut()
    j.append(pay("two-b", "B000", 7), {**pay("B000", "two-b", 11), "kind": "ADJUSTMENT", "businessDate": DAY})
    j.settle(1, "--envelope")
    positions = {row["participant"]: int(row["position"]) for row in j.rows("positions", "--session", 1) if row.get("participant")}
    assert j.instructed("rtgs1") == positions | {"HOUSCNBJ": 5}
    assert j.notified("notices1") == {account: -net for account, net in owed.items() if account != "outside"}
    assert len({name.lower() for name in j.files("notices1")}) == len(positions)
    for session in (3, 2):
        j.close(session)
        j.settle(session)
    assert j.balances() == {"outside": 5, "HOUSE": -5}


def amendments_and_fates(node: Any, dir: Path) -> None:
    """A new currency is paid, settled by itself, and verified. An ended hold tells its fate."""
    j = Journal(node, dir, "amended", named("A", "B"))
    j.tercet("journal", "amend", "--add-currency", "USD")
    j.unlimited("USD")
    j.refused("CURRENCY_CONFLICT", "journal", "amend", "--add-currency", "USD:3")
    holds = [{**pay("A", "B", 5, key=key, expiresOn=DAY), "kind": "HOLD"} for key in ("posted", "voided", "expired")]
    j.append(pay("A", "B", 1), pay("B", "A", 2, "USD"), *holds)
    first = [j.rows("hold", verb, key)[0]["seq"] for verb, key in (("post", "posted"), ("void", "voided"))]
    j.cut()
    before = j.head()
    j.tercet("journal", "amend", "--add-currency", "USD")
    assert first == [j.rows("hold", verb, key)[0]["seq"] for verb, key in (("post", "posted"), ("void", "voided"))] and j.head() == before
    for verb, key in (("void", "posted"), ("post", "voided"), ("post", "expired")):
        j.refused(f"it {'has' if key == 'expired' else 'was'} {key}", "hold", verb, key)
    assert [row["currency"] for row in j.rows("settle", "prepare", 1, "--out", "rtgs")] == ["CNY", "USD"]
    j.tercet("settle", "final", 1, "--reference", "R", "--currency", "CNY")
    assert [row["replayed"] for row in j.rows("settle", "final", 1, "--reference", "R", "--expect", "rtgs")] == [True, False]
    assert not j.balances()
    j.tercet("verify")


def delivered_and_prepared(node: Any, dir: Path) -> Journal:
    j = Journal(node, dir, "interbank", named("AAAACNBJ", "BBBBCNSH"))
    for payment, flags in ((pay("BBBBCNSH", "AAAACNBJ", 250_00), ["--begin"]), (pay("AAAACNBJ", "BBBBCNSH", 1250_00), [])):
        j.append(payment)
        j.tercet("deliver", "--out", "outbox", *flags)
    j.close(1)
    j.tercet("settle", "prepare", 1, "--out", "sent")
    return j


def continue_clearing(j: Journal, survivor: Any) -> None:
    """The runbook's commands write the same files again on a standby."""
    j.node = survivor
    standby = ("--out", "standby/", "--last-file", "AAAACNBJ=1,BBBBCNSH=0", "--class", "city")
    # The runbook delivers after the salvage. Here the waiver takes a seq, and so does the record of what the banks have.
    assert_shown("tercet deliver", j.on_terminal("deliver", *standby, *anyway("open-recovery")), {"at seq 14": "at seq 12"})
    assert j.files("standby/BBBBCNSH") == j.files("outbox/BBBBCNSH")
    assert_shown("settle prepare", j.on_terminal("settle", "prepare", 1, "--out", "rtgs/"))
    assert j.files("rtgs") == j.files("sent")


def settlement_keys(j: Journal) -> list[str]:
    return [key for line in json_lines(j.tercet("read")[0]) if (key := line["entry"]["key"]).startswith("settle-")]


def takeover(cluster: Any, dir: Path) -> None:
    """The remote site misses the cover, FINAL and repayment of one session, and all of the next. Salvage repeats the steps in their order."""
    intact = delivered_and_prepared(cluster["a1"], dir)
    remote, j = cluster["c1"], Journal(cluster["a1"], dir, "lost", named("A", "B"), cap=100)
    j.append(pay("A", "B", 100))
    j.close(1)
    j.tercet("settle", "prepare", 1, "--out", "rtgs1")
    (j.dir / "shares.csv").write_text("participant,weight\nB,1\n")
    remote.kill()
    default = (1, "--defaulter", "A", "--out", "rtgs1", *anyway("no-remote-site"))
    j.tercet("settle", "cover", *default, "--paid", "0.40", "--share", "shares.csv")
    j.tercet("settle", "final", 1, "--reference", "R1")
    j.tercet("settle", "repay", *default, "--amount", "0.60", "--reference", "LATE")
    j.tercet("account", "open", "A")
    j.tercet("journal", "amend", "--add-currency", "USD")
    j.unlimited("USD")
    j.append(pay("A", "B", 60), pay("B", "A", 1250, "USD"))
    j.close(2)
    assert "--anyway" in j.tercet("settle", "prepare", 2, "--out", "rtgs2", "--timeout", 2, code=(3, 4))[1]
    assert not j.files("rtgs2")
    j.settle(2, *anyway("no-remote-site"))
    j.tercet("day", "cut", "--closing", DAY, "--next", NEXT_DAY)
    j.tercet("day", "seal", DAY, "--close-late", *anyway("no-remote-site"))
    j.date = NEXT_DAY
    j.append(pay("B", "A", 1, key="iso:0123:2"))
    steps = settlement_keys(j)
    j.node = lose_the_city(cluster)
    continue_clearing(intact, remote)

    salvage = ("salvage", *(cluster[name].dir for name in CITY), "--book")
    said = j.tercet(*salvage, own=False, code=6)[1]
    assert settlement_keys(j) == steps and not j.balances(), said
    j.tercet("settle", "check")
    # The entries have new times, so the day has another hash, and only a person may seal it again.
    assert f"tercet day seal {DAY} --journal lost" in said and "only `tercet import` may send it" in said, said
    j.tercet("day", "seal", DAY, *anyway("open-recovery"))
    assert " 1 to decide" in j.tercet(*salvage, own=False, code=6)[1]


@pytest.mark.patient
@pytest.mark.covers("settle prepare", "settle final", "settle reissue", "hold post", "hold void")
def trial(dir: Path) -> None:
    with Cluster(dir / "cluster", rtt_ms=NEAR_RTT_MS) as cluster:
        for story in (second_day, what_needs_anyway, doubtful_finals, funding, a_value_date_passes, many_and_odd, amendments_and_fates):
            story(cluster["a1"], dir)
        takeover(cluster, dir)
