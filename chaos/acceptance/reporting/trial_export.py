"""`tercet export`: an engine's sums equal `tercet balance`, kills leave every seq once, and a takeover changes nothing unasked.

    python chaos/acceptance trial_export            with DuckDB
    python chaos/acceptance trial_export --spark    with pyspark, too, which needs Java 17

The queries are those of docs/clearing/audit.md#export-for-sql.
"""

import json
import random
import subprocess
import sys
import time
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from kit import DAY, NEXT_DAY, SETUP_SEQS, TERCET, Cluster, declaration, files_of, flip_bit, wait_for
from kit.exports import BALANCES, FLOWS, REFUSALS, SPARK_VIEWS, Query, engine, in_duckdb
from kit.settlement import Journal, pay
from kit.takeover import lose_the_city

DIGITS = {"CNY": 2, "JPY": 0, "KWD": 3}
KILLS = 20


def in_spark(lake: Path) -> Query:
    from pyspark.sql import SparkSession

    settings: dict[str, Any] = {"spark.ui.enabled": "false", "spark.driver.host": "127.0.0.1", "spark.sql.shuffle.partitions": "2"}
    # The default of Spark 3, in every version.
    settings["spark.sql.parquet.datetimeRebaseModeInRead"] = "EXCEPTION"
    settings["spark.sql.warehouse.dir"] = str(lake.parent.parent / "warehouse")
    spark = SparkSession.builder.master("local[1]").config(map=settings).getOrCreate()
    return engine(SPARK_VIEWS, lake, lambda text: [tuple(row) for row in spark.sql(text).collect()])


def sums(node: Any, dir: Path) -> None:
    """Holds, reversals, refusals, a settlement, three scales, the largest amount and Chinese names."""
    journal = Journal(node, dir, "007", {"工商银行": "ICBKCNBJ", "<b>清算": "BKCHCNBJ"}, cap=1_000)
    lake = journal.dir / "lake/007"
    journal.tercet("export", "--out", "lake")
    assert in_duckdb(lake)(BALANCES) == []
    journal.tercet("journal", "amend", "007", "--add-currency", "JPY", "--add-currency", "KWD", own=False)
    journal.append(*(declaration(name, DIGITS) for name in "xyz"))
    journal.append({**pay("工商银行", "<b>清算", 700), "key": "undone"}, pay("<b>清算", "工商银行", 55))
    journal.append(pay("x", "y", 2**63 - 1, "JPY"), pay("x", "z", 2**63 - 1, "JPY"), pay("y", "z", 1_001, "KWD"))
    journal.append(pay("工商银行", "<b>清算", 9, kind="HOLD"))
    refused = json.dumps({"key": "too-much", "businessDate": DAY, **pay("工商银行", "<b>清算", 5_000)})
    journal.tercet("append", "--file", "-", "--record-refusals", stdin=refused, code=(3, 6))
    journal.tercet("reverse", "--key", "undone")
    journal.close(1)
    journal.settle(1)
    journal.tercet("export", "--out", "lake")
    journal.cut()
    journal.append(pay("y", "x", 3, "KWD"), pay("y", "x", 5, "KWD"))
    assert journal.rows("export", "--out", "lake")[0]["last_seq"] == journal.head()
    assert journal.rows("export", "--out", "lake", "--verify")[0]["entries"] == 0

    due = {(row["account"], row["currency"]): Decimal(row["balance"]).scaleb(-DIGITS[row["currency"]]) for row in journal.rows("balance")}
    assert due["x", "JPY"] == -2 * (2**63 - 1)
    read = [(stored.seq, stored.entry.key, stored.accounting_date) for stored in node.client.read("007")]
    for query in [in_duckdb(lake), *([in_spark(lake)] if "--spark" in sys.argv else [])]:
        assert {(account, currency): balance for account, currency, balance in query(BALANCES)} == due
        flows = [(str(date), *rest) for date, *rest in query(FLOWS)]
        assert (NEXT_DAY, "y", "KWD", Decimal("0.008"), 0) in flows
        # Neither the reversed payment counts, nor the hold, the refusal or the settlement.
        assert [row for row in flows if row[2] == "CNY"] == [(DAY, "<b>清算", "CNY", Decimal("0.55"), 0), (DAY, "工商银行", "CNY", 0, Decimal("0.55"))]
        assert query(REFUSALS) == [("工商银行", "LIMIT_EXCEEDED", "CNY", 1, 50)]
        assert [(seq, key, str(date)) for seq, key, date in query("SELECT seq, key, date FROM entries ORDER BY seq")] == read

    changed = min(lake.glob("postings/*/*.parquet"), key=lambda path: -path.stat().st_size)
    flip_bit(changed, 9)
    assert changed.name in journal.tercet("export", "--out", "lake", "--verify", code=5)[1]
    assert changed.name in journal.tercet("export", "--out", "lake", code=5)[1]
    changed.unlink()
    assert changed.name in journal.tercet("export", "--out", "lake", code=5)[1]
    journal.tercet("export", "--out", ".", code=2)


def ancient_dates(node: Any, dir: Path) -> None:
    """A refused entry may have any date. Spark 3 reads one before 1582-10-15 only if the file or the view names the calendar."""
    journal, dates = Journal(node, dir, "ancient", {}), ["0001-01-01", "1582-10-10", "9999-12-31"]
    journal.append(*map(declaration, "xy"))
    lines = [json.dumps({"key": date, "businessDate": date, **pay("x", "y", 1)}) for date in dates]
    journal.tercet("append", "--file", "-", "--record-refusals", stdin="\n".join(lines), code=6)
    journal.tercet("export", "--out", "lake")
    lake = journal.dir / "lake/ancient"
    footers = in_duckdb(lake)(f"SELECT decode(key), decode(value) FROM parquet_kv_metadata('{lake}/entries/*/*.parquet')")
    assert footers == [("org.apache.spark.version", "3.0.0")], footers
    select = "SELECT CAST(business_date AS STRING) FROM {} WHERE refused IS NOT NULL ORDER BY seq"
    reads = [(in_duckdb(lake), "entries"), *([(in_spark(lake), f"parquet.`{lake}/entries`")] if "--spark" in sys.argv else [])]
    for query, table in reads:
        assert query(select.format(table)) == [(date,) for date in dates]


def interleaved_dates(node: Any, lake: Path) -> None:
    """Without sessions an entry counts for its own date, and dates come in any order."""
    request = node.client.entries("j", [f"dated-{number}" for number in range(9)])
    for number, entry in enumerate(request.entries):
        entry.business_date = f"2026-02-0{1 + number % 3}"
    node.client.call("Append", request)
    exported(node, lake)
    found = in_duckdb(lake / "j")("SELECT key, date, accounting_date FROM entries WHERE key LIKE 'dated-%' ORDER BY seq")
    assert [(key, str(date), str(own)) for key, date, own in found] == [(e.key, e.business_date, e.business_date) for e in request.entries]


def export(node: Any, lake: Path, *flags: str) -> "subprocess.Popen[str]":
    command = [str(TERCET), "export", "--journal", "j", "--out", str(lake), "--endpoint", node.endpoint, *flags]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def exported(node: Any, lake: Path, *flags: str, code: int = 0) -> str:
    process = export(node, lake, *flags)
    said = process.communicate(timeout=120)[0]
    assert process.returncode == code, said
    return said


def assert_equal(node: Any, lake: Path) -> None:
    query = in_duckdb(lake / "j")
    due = [(stored.seq, stored.entry.key, stored.chain_hash.hex()) for stored in node.client.read("j")]
    assert query("SELECT seq, key, chain_hash FROM entries ORDER BY seq") == due
    assert query("SELECT seq, line FROM postings ORDER BY seq, line") == [(seq, line) for seq, _, _ in due[SETUP_SEQS:] for line in (1, 2)]


def kills(node: Any, lake: Path) -> None:
    """The moments of the kills are spread over the time that a whole run takes."""
    node.client.create_journal("j")
    draw, took = random.Random(42), 0.0
    for turn in range(KILLS + 1):
        node.client.append("j", [f"{turn}-{number}" for number in range(200)])
        began, process = time.monotonic(), export(node, lake)
        try:
            process.wait(took * draw.uniform(0.3, 1.1) if turn else 120)
        except subprocess.TimeoutExpired:
            process.kill()
        process.communicate()
        took = took or time.monotonic() - began
    exported(node, lake, "--verify")
    assert_equal(node, lake)


def takeover(cluster: Any, lake: Path) -> None:
    """The remote site lacks entries that were exported, and books others under their numbers."""
    leader, remote = cluster.leader(), cluster["c1"]
    wait_for("c1 has all", lambda: (group := remote.group()) and group.entries == leader.group().entries)
    remote.kill()
    leader.client.append("j", [f"lost-{number}" for number in range(5)])
    exported(leader, lake)
    lose_the_city(cluster)
    before = files_of(lake)
    for turn in range(3):
        assert "HISTORY_FORKED" in exported(remote, lake, code=3) and files_of(lake) == before
        remote.client.append("j", [f"new-{turn}-{number}" for number in range(3)])
    assert "moved 2 files" in exported(remote, lake, "--after-takeover")
    assert len(list(lake.glob("j/_void/2/*/*/*.parquet"))) == 2
    assert "moved" not in exported(remote, lake, "--after-takeover")
    assert_equal(remote, lake)


@pytest.mark.patient
def trial(dir: Path) -> None:
    with Cluster(dir / "cluster") as cluster:
        sums(cluster.leader(), dir)
        ancient_dates(cluster.leader(), dir)
        kills(cluster.leader(), dir / "lake")
        interleaved_dates(cluster.leader(), dir / "lake")
        takeover(cluster, dir / "lake")
