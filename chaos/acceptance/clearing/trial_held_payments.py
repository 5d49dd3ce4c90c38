"""A payment that is a HOLD and its POSTs is found, delivered, returned, reconciled and packed like any other."""

import csv
import io
import json
import sys
from decimal import Decimal

import pytest
from kit import DAY, NEXT_DAY, TERCET, Cluster, finished, wait_for
from kit.delivery import A, B
from kit.exports import PAYMENTS, in_duckdb
from kit.held_payments import KEYS, UETRS, Switch
from kit.iso_messages import wrap
from kit.receiving_banks import Banks
from kit.sealed_days import SCRIPT
from kit.settlement import anyway


def posts_in(statement):
    return [(row["uetr"], Decimal(row["amount"])) for row in csv.DictReader(io.StringIO(statement)) if row["kind"] == "POST"]


def first_day(j):
    j.hold(*(key for key in KEYS if key != "slow"))
    j.post(("whole", 100), ("parts", 60), ("parts", 40), ("voided", 30))
    assert "a part of this hold had been posted" in j.tercet("hold", "void", "voided")[1]
    j.tercet("hold", "void", "unpaid")
    j.refused("after a part of it had been posted", "hold", "post", "voided")
    assert "posted      30.00 CNY" in j.tercet("hold", "show", "voided")[0]
    assert j.kinds(UETRS["voided"]) == ["HOLD", "POST", "VOID"]

    statement = j.tercet("statement", B, "--csv")[0]
    assert posts_in(statement) == [(UETRS["whole"], 100), (UETRS["parts"], 60), (UETRS["parts"], 40), (UETRS["voided"], 30)]
    assert j.tercet("statement", B, "--csv", "--page-size", 3)[0] == statement
    j.tercet("export", "--out", "lake")
    assert [uetr for _, uetr in in_duckdb(j.dir / "lake/switch")(PAYMENTS)] == [uetr for uetr, _ in posts_in(statement)]
    for parts, code in (((100,), 0), ((60, 40), 0), ((60,), 5), ((99,), 5)):
        rows = [("whole", 100), ("voided", 30), *(("parts", amount) for amount in parts)]
        books = "id,date,from,to,currency,amount\n" + "".join(f"T-{key},{DAY},{A},{B},CNY,{amount}\n" for key, amount in rows)
        j.tercet("reconcile", B, j.save("books.csv", books), code=code)

    for key in ("whole", "parts", "voided", "late"):
        assert "AM05" in j.tercet("import", j.payment(key, wrap("UETR", UETRS[key])), code=6)[1], key
    j.tercet("deliver", "--out", "out")


def second_day(j):
    """Its POSTs have their holds in the date, the pack and the delivery before."""
    j.cut()
    bulk = {key: 100 for key in KEYS if key.startswith("bulk")}
    j.post(("late", 100), *bulk.items())
    assert j.kinds(UETRS["late"], "--from", NEXT_DAY) == ["HOLD", "POST"] and not j.kinds(UETRS["whole"], "--from", NEXT_DAY)

    paid = j.paid()
    file = j.returns("back", ("R1", "parts", 50), ("R2", "parts", 30), ("R3", "voided", 30), ("R4", "late", 5))
    for _ in range(2):
        j.tercet("import", file)
        assert j.paid() == paid - 115
    assert "AM05" in j.tercet("import", j.returns("again", ("R2", "parts", 30)), code=6)[1]
    assert "AM09" in j.tercet("import", j.returns("too-much", ("R5", "parts", 21)), code=6)[1]
    j.refused("nothing posted", "reverse", "--key", "unpaid")
    for _ in range(2):
        j.tercet("reverse", "--key", "parts")
        j.tercet("reverse", "--key", "whole", "--return")
        assert j.paid() == paid - 235
    assert j.kinds("whole") == j.kinds(UETRS["whole"]) == ["HOLD", "POST", "REVERSAL"]

    j.tercet("deliver", "--out", "out")
    banks = Banks(j.dir / "out").collect()
    assert [banks.accounts()[B, key] for key in ("late", *bulk)] == [100] * 13
    assert sum(one.amount for one in banks[A].bookings) == 235


def time_outs(j):
    assert "after 30s" in j.tercet("journal", "amend", "--hold-timeout", "30s", "--dry-run")[0]
    head = j.head()
    for asked, seconds in (("1s", 1), ("off", 0), ("1s", 1), ("1s", 1)):
        assert j.rows("journal", "amend", "--hold-timeout", asked)[0].get("holdTimeoutSeconds", 0) == seconds
    assert "no hold is suspended" in j.tercet("journal", "amend", "--release-inherited-holds")[0] and j.head() == head + 3
    j.hold("slow")
    wait_for("the time-out", lambda: j.rows("hold", "show", "slow")[0]["hold"]["fate"].get("timedOut"))
    j.refused("timed out", "hold", "post", "slow")
    assert "timed out" in j.tercet("hold", "void", "slow")[0]
    # Nothing of it was paid, so a file may pay it.
    j.tercet("import", j.payment("slow", wrap("UETR", UETRS["slow"]), date=wrap("IntrBkSttlmDt", j.date)))


def packs(j):
    def verify(pack, code=0):
        expected = ["--expect", json.loads((pack / "day.json").read_text())["day_hash"]]
        finished([TERCET, "pack", "verify", pack, *expected], code)
        finished([sys.executable, SCRIPT, pack, *expected], code)

    j.tercet("day", "cut", "--closing", NEXT_DAY, "--next", "2026-01-07")
    j.tercet("day", "seal", NEXT_DAY, "--close-late", *anyway("unsettled"))
    pack = j.dir / "pack"
    j.tercet("pack", "make", NEXT_DAY, "--out", pack)
    verify(pack)
    assert posts_in((pack / f"banks/{B}/statement.csv").read_text())[0] == (UETRS["late"], 100)
    for name in ("statement.csv", "camt053.xml"):
        j.tercet("reconcile", B, pack / "banks" / B / name)
    for path in filter(lambda path: path.name != "entries.bin" and path.is_file(), pack.rglob("*")):
        path.write_bytes(path.read_bytes().replace(b"T-bulk3", b"T-other"))
    verify(pack, code=5)


@pytest.mark.covers("import", "deliver", "reverse", "hold void")
def trial(dir):
    with Cluster(dir / "cluster") as cluster:
        j = Switch(cluster["a1"], dir, "switch")
        for story in (first_day, second_day, time_outs, packs):
            story(j)
