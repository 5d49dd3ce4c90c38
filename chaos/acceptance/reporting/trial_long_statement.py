"""A statement's memory is flat, and a reconciliation's grows little, also with the longest references and if no line matches."""

import json
import os
import sys
import uuid

import pytest
from kit import DAY, TERCET, Cluster, finished, run_tercet
from kit.protocol import PAYMENT
from kit.recovery import append, entry

SIZES = (40_000, 160_000)
MEASURE = "import resource as r, subprocess as s, sys; code = s.call(sys.argv[1:]); print(r.getrusage(r.RUSAGE_CHILDREN).ru_maxrss); sys.exit(code)"


def payment(number):
    references = {name: f"{name[0]}-ours-{number:028}" for name in ("transaction_id", "end_to_end_id", "instruction_id", "message_id")}
    references["uetr"] = str(uuid.UUID(int=0xABCDEF << 104 | number, version=4))
    return entry(f"key-{number:060}", PAYMENT, *(("A", "B") if number % 2 else ("B", "A")), 100 + number, references=references)


def peaks(own, dir, count):
    def run(*words, code=0):
        said, _, peak = finished([sys.executable, "-c", MEASURE, TERCET, *words, *own], code, timeout=900, cwd=dir).stdout.rstrip().rpartition("\n")
        return said, int(peak) << 10

    found = {f"statement {form}": run("statement", "A", "--out", f"ours.{form}")[1] for form in ("txt", "json", "csv", "xml")}
    table = (dir / "ours.txt").read_text().splitlines()
    assert len(table) == count + 4 and len(set(map(len, table[1:]))) == 1
    assert len(json.loads((dir / "ours.json").read_text())["lines"]) == count
    for form in ("csv", "xml"):
        said, found[f"reconcile {form}"] = run("reconcile", "A", f"ours.{form}", "--json")
        assert json.loads(said)["matched"] == count
        (dir / "theirs").write_text((dir / f"ours.{form}").read_text().replace("-ours-", "-them-").replace("abcdef", "fedcba"))
        said, found[f"reconcile {form} without a match"] = run("reconcile", "A", "theirs", code=5)
        assert said.count("missing in the file") == said.count("missing in the journal") == count
    return found


@pytest.mark.long
@pytest.mark.patient
def trial(dir):
    with Cluster(dir / "cluster") as cluster:
        node, found = cluster.leader(), []
        node.client.create_journal("j", accounts=("A", "B"))
        own = ("--journal", "j", "--endpoint", node.endpoint)
        for first, count in zip((0, *SIZES), SIZES, strict=False):
            for start in range(first, count, 4_000):
                append(node, "j", *map(payment, range(start, start + 4_000)), brief_receipts=True)
            found.append(peaks(own, dir, count))
        each = {case: (peak - found[0][case]) // (SIZES[1] - SIZES[0]) for case, peak in found[1].items()}
        print(each, found[1])
        assert all(grown < (500 if case.startswith("reconcile") else 200) for case, grown in each.items()), each
        without_folder = {**os.environ, "TMPDIR": str(dir / "missing")}
        assert run_tercet("statement", "A", "--csv", "--to", DAY, *own, env=without_folder).stdout == (dir / "ours.csv").read_text()
