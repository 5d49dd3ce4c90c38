"""Two days are sealed, packed and verified offline. Statements and look-ups are compared with a naive scan of `tercet read`."""

import csv
import io
import json
import re
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from kit import TERCET, Cluster, declaration, files_of, finished, has_data, wait_for
from kit.sealed_days import BANKS, DAYS, LONG, SCRIPT, UETR, UNSETTLED, Journal, changed, payment, two_days, verified
from kit.surroundings import SCHEMAS

SCHEMA = SCHEMAS / "camt.053.001.08.xsd"


def scan(entries: list[Any], account: str, first: str, last: str) -> dict[str, tuple[int, list[tuple[int, int]]]]:
    """By currency: the opening balance, and the seq and running balance of each posting."""
    found: dict[str, tuple[int, list[tuple[int, int]]]] = {}
    for stored in sorted(entries, key=lambda stored: stored["accountingDate"]):
        if "refused" in stored or stored["entry"]["kind"] == "HOLD" or stored["accountingDate"] > last:
            continue
        for posting in (one for one in stored["entry"].get("postings", []) if one["account"] == account):
            amount = int(posting["amount"]) * (1 if posting["side"] == "CREDIT" else -1)
            opening, lines = found.get(posting["currency"], (0, []))
            if stored["accountingDate"] < first:
                opening += amount
            else:
                lines.append((int(stored["seq"]), (lines[-1][1] if lines else opening) + amount))
            found[posting["currency"]] = (opening, lines)
    return {currency: both for currency, both in found.items() if both != (0, [])}


def rows_of(text: str) -> list[dict[str, str]]:
    assert text.startswith("\ufeff")
    rows = list(csv.DictReader(io.StringIO(text[1:])))
    assert not any(row[name].startswith(("=", "+", "@")) for row in rows for name in row)
    return rows


def minor(amount: Any, currency: str) -> int:
    return int(Decimal(amount) * (100 if currency == "CNY" else 1))


def statements(journal: Journal, dir: Path) -> None:
    entries = journal.read()
    for account in [*BANKS, LONG]:
        for first, last in [(DAYS[0], DAYS[0]), (DAYS[1], DAYS[2]), (DAYS[0], DAYS[2])]:
            done = journal.run("statement", account, "--from", first, "--to", last, "--csv")
            assert ("not frozen" in done.stderr) == (last != DAYS[0]), done.stderr
            found: dict[str, tuple[int, list[tuple[int, int]]]] = {}
            for row in rows_of(done.stdout):
                balance = minor(row["balance"], row["currency"])
                opening, lines = found.setdefault(row["currency"], (balance, []))
                if row["type"] == "entry":
                    lines.append((int(row["seq"]), balance))
                assert balance == (lines[-1][1] if lines else opening), row
            assert found == scan(entries, account, first, last), (account, first, last)
        journal.run("statement", account, "--from", DAYS[0], "--out", dir / f"statements/{len(account)}.xml")
    (whole,) = journal.json("statement", LONG, "--from", DAYS[0], "--currency", "JPY")
    assert [line["balance"] for line in whole["lines"]] == ["-5000", "0"] and whole["period"]["dates"] == DAYS, whole
    assert "-5,000" in journal.run("statement", LONG, "--from", DAYS[0]).stdout
    assert "<AppHdr" in journal.run("statement", LONG, "--camt053", "--envelope").stdout
    camts = [journal.run("statement", LONG, "--from", DAYS[0], "--camt053", *pages).stdout for pages in ((), ("--page-size", 1), ("--page-size", 2))]
    assert camts[0].count("<Stmt>") > 1 and len({re.sub("<CreDtTm>[^<]*", "", camt) for camt in camts}) == 1, camts
    assert "ACCOUNT_" in journal.run("statement", "nobody", code=3).stderr
    journal.run("statement", LONG, "--from", DAYS[1], "--to", DAYS[0], code=2)


def look_ups(journal: Journal) -> None:
    (found,) = journal.json("find", UETR.upper(), "TX-2", "nowhere")
    assert [one["entry"]["key"] for one in found["entries"]][:2] == ["known", "too-much"], found
    assert (found["missing"], found["period"]["dates"]) == (["nowhere"], DAYS), found
    assert "REVERSAL" in journal.run("find", "known").stdout
    said = journal.run("find", "TX-2", "--from", DAYS[1]).stdout
    assert "no entry found" in said and DAYS[1] in said and DAYS[2] in said, said
    assert "posted by seq" in journal.run("entry", "hold").stdout
    assert "wholly" in journal.run("entry", "known").stdout
    assert "refused: LIMIT_EXCEEDED" in journal.run("entry", "--seq", found["entries"][1]["seq"]).stdout
    journal.run("entry", "nowhere", code=3)


def seals(journal: Journal, dir: Path) -> list[str]:
    assert "not sealed" in journal.run("pack", "make", DAYS[0], "--out", dir / "early", code=3).stderr
    assert "--close-late" in journal.run("day", "seal", DAYS[1], code=3).stderr
    journal.run("day", "seal", DAYS[2], "--close-late", code=3)
    assert journal.json("day", "show")[0]["date"] == DAYS[0], "a seal that is refused closes no late session"
    sealed = journal.json("day", "seal", DAYS[1], "--close-late", *UNSETTLED)
    assert [(one["date"], len(one["agreed"]), one["replayed"]) for one in sealed] == [(DAYS[0], 5, False), (DAYS[1], 5, False)], sealed
    hashes, length = [one["day_hash"] for one in sealed], len(journal.read())
    assert hashes[1] in journal.run("day", "seal", DAYS[1], "--close-late").stdout
    assert len(journal.read()) == length
    (shown,) = journal.json("day", "show", "--balances")
    assert (shown["day_hash"], shown["previous_day_hash"], shown["seal"]["seq"]) == (hashes[1], hashes[0], length), shown
    assert "5,000" in journal.run("day", "show", DAYS[0], "--balances").stdout
    return hashes


def packs(cluster: Any, journal: Journal, dir: Path, hashes: list[str]) -> None:
    first, second = dir / "packs/first", dir / "packs/second"
    journal.run("pack", "make", DAYS[0], "--out", first)
    journal.run("pack", "make", DAYS[1], "--out", second)
    files = files_of(second)
    for node in cluster:
        local = Journal(node, journal.name)
        wait_for(f"{node.name} has the seal", lambda local=local: local.json("day", "show", "--local")[0]["seal"])
        local.run("pack", "make", DAYS[1], "--out", second, "--local")
        assert files_of(second) == files, node.name
    assert sorted(path.name for path in (dir / "packs").iterdir()) == ["first", "second"]
    assert sorted(path.name for path in (first / "banks").iterdir()) == ["%2E.%2Fx", "%3Cb%3E", "%3D1%2B1", "AAAACNBJ"]
    assert b"secret" not in (first / "entries.bin").read_bytes()
    for day, pack in enumerate([first, second]):
        from_node = journal.run("statement", "=1+1", "--to", DAYS[day], "--csv").stdout
        assert (pack / "banks/%3D1%2B1/statement.csv").read_text(encoding="utf-8") == from_node
        sessions = journal.json("day", "show", DAYS[day])[0]["sessions"]
        due = [(n, one.get("participant", ""), int(one["position"])) for n in sessions for one in journal.json("positions", "--session", n)]
        rows = rows_of((pack / "positions.csv").read_text(encoding="utf-8"))
        assert [(int(row["session"]), row["participant"].lstrip("'"), minor(row["position"], row["currency"])) for row in rows] == due

    verified(first, "--expect", hashes[0])
    verified(second, "--expect", hashes[1].upper(), "--previous", first)
    verified(second, "--expect", hashes[0], code=5)
    verified(second, "--previous", first, code=2)
    verified(first, "--previous", second, code=5)
    for name in files:
        with changed(second / name):
            finished([TERCET, "pack", "verify", second], 5)
            if name.suffix == ".bin":
                verified(second, code=5)
    camt = second / "banks/AAAACNBJ/camt053.xml"
    for path, old, new in [
        (camt, b">0.13<", b">0.14<"),
        (camt, b"CLBD</Cd></CdOrPrtry></Tp><Amt Ccy=\"CNY\">", b"CLBD</Cd></CdOrPrtry></Tp><Amt Ccy=\"CNY\">1"),
        (second / "positions.csv", b"../x,", b"../y,"),
        (second / "day.json", b'"CNY": 2', b'"CNY": 3'),
    ]:
        with changed(path, old, new):
            verified(second, code=5)
    camt.rename(dir / "away.xml")
    verified(second, code=5)
    (dir / "away.xml").rename(camt)

    proof = dir / "proof.json"
    for which in (["known"], ["--key", "too-much"], ["--seq", "1"], ["late"]):
        journal.run("prove", *which, "--out", proof)
        verified("--proof", proof, "--expect", hashes[0])
    verified(first, "--proof", proof, "--expect", hashes[0])
    verified(second, "--proof", proof, code=5)
    with changed(proof, b'"late"', b'"fake"'):
        verified(first, "--proof", proof, code=5)
    assert journal.json("prove", "rolled")[0]["date"] == DAYS[1]


def schemas(dir: Path) -> str:
    """Every camt.053 is valid, and another library reads sums that lead from its opening to its closing balance."""
    if not has_data(SCHEMA):
        return ""
    from lxml import etree
    from pyiso20022.camt.camt_053_001_08 import Document
    from xsdata.formats.dataclass.parsers import XmlParser

    schema, paths = etree.XMLSchema(file=str(SCHEMA)), [*dir.glob("packs/**/*.xml"), *dir.glob("statements/*.xml")]
    signed = lambda one: one.amt.value * (1 if one.cdt_dbt_ind.value == "CRDT" else -1)
    for path in paths:
        schema.assertValid(etree.parse(path))
    for path in (path for path in paths if "AAAACNBJ" in path.parts):
        for statement in XmlParser().from_path(path, Document).bk_to_cstmr_stmt.stmt:
            opening, closing = map(signed, statement.bal)
            assert opening + sum(map(signed, statement.ntry)) == closing, path
    return f"{len(paths)} statements are valid"


def damaged_day_file(node: Any, journal: Journal, dir: Path) -> None:
    path = node.dir / "days" / journal.name / f"{DAYS[0]}.day"
    whole = path.read_bytes()
    for at in (len(whole) // 2, len(whole) - 1):
        path.write_bytes(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :])
        Journal(node, journal.name).run("pack", "make", DAYS[0], "--out", dir / "again", "--local")
        assert files_of(dir / "again") == files_of(dir / "packs/first")
    path.write_bytes(whole[: len(whole) // 2])
    Journal(node, journal.name).run("day", "show", DAYS[0], "--balances", "--local")
    wait_for("the day file is rebuilt", lambda: path.exists() and path.read_bytes() == whole)


def without_sessions(cluster: Any, dir: Path) -> None:
    """Also a day without postings, and seals while nodes are down and after a takeover."""
    journal = Journal(cluster["a1"], "plain")
    journal.create("--no-sessions")
    journal.append(declaration("../x"), declaration("=1+1"))
    journal.cut(0)
    cluster["b2"].kill()
    done = journal.run("day", "seal", DAYS[0], "--close-late")
    assert "b2" in done.stderr, done.stderr
    journal.run("pack", "make", DAYS[0], "--out", dir / "empty")
    journal.append(payment("p", 2, "../x", "=1+1", 5))
    journal.cut(1)

    remote = Journal(cluster["c1"], "plain")
    wait_for("c1 has the cut-off", lambda: cluster["c1"].command("day", "show", DAYS[1], "--journal", "plain", "--local")[0])
    cluster.kill("a1", "a2", "b1")

    def taken_over() -> bool:
        done, plan = cluster["c1"].command("takeover", "--plan", "--json")
        return bool(done and cluster["c1"].command("takeover", "--confirm", json.loads(plan)["plan_hash"])[0])

    wait_for("c1 takes over", taken_over, pause=0.5)
    (sealed,) = remote.json("day", "seal", DAYS[1], "--anyway=open-recovery", "--reason", "the city has booked nothing more")
    assert sealed["agreed"] == ["c1"], sealed
    remote.run("pack", "make", DAYS[1], "--out", dir / "plain")
    assert sorted(path.name for path in (dir / "plain/accounts").iterdir()) == ["%2E.%2Fx", "%3D1%2B1"]
    verified(dir / "plain", "--expect", sealed["day_hash"], "--previous", dir / "empty")


@pytest.mark.long
@pytest.mark.patient
def trial(dir: Path) -> str:
    assert len(SCRIPT.read_text().splitlines()) <= 350
    assert finished([TERCET, "pack", "script"], 0).stdout == SCRIPT.read_text()
    with Cluster(dir) as cluster:
        journal = Journal(cluster["a1"], "interbank")
        two_days(journal, dir)
        statements(journal, dir)
        look_ups(journal)
        packs(cluster, journal, dir, seals(journal, dir))
        damaged_day_file(cluster["b1"], journal, dir)
        without_sessions(cluster, dir)
    return schemas(dir)
