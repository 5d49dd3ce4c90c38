"""Compares how fast two programs read, export and verify a journal.

    python bench/read_marks.py OLD/tercet NEW/tercet --entries 1000000

Each program has five nodes of its own, which tercet-bench beside the second one fills. Then the programs take turns. TMPDIR is the place for the
nodes and the files.
"""

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "chaos/acceptance"))

from backup_marks import JOURNAL, endpoint, entries_of, fill
from kit import LONG_RTT_MS, Cluster, run, wait_for
from kit.backups import cut


def prepare(cluster: Any, program: Path, options: argparse.Namespace) -> None:
    for node in cluster:
        node.start(program=program)
    cluster.whole()
    fill(Path(f"{options.programs[1]}-bench"), cluster, options.entries, options.payload)
    cut(cluster.leader())
    wait_for("compressed units", lambda: all(node.group().archive.uncompressed_units == 0 for node in cluster), patience=3600, pause=1)


def rate(cluster: Any, program: Path, verb: str) -> float:
    """Entries a second. The command must have reached the journal's head."""
    out, entries = cluster.dir / "out", entries_of(cluster)
    flags = {"read": [], "export": ["--json", "--out", str(cluster.dir / "lake")], "verify": ["--json"]}[verb]
    with out.open("wb") as file:
        began = time.monotonic()
        subprocess.run([str(program), verb, "--journal", JOURNAL, *endpoint(cluster), *flags], stdout=file, check=True)
        seconds = time.monotonic() - began
    last = json.loads(subprocess.run(["tail", "-n", "1", out], stdout=subprocess.PIPE, check=True).stdout)
    assert int(last.get("seq") or last.get("last_seq") or last["detail"]["seq"]) == entries, last
    out.unlink()
    shutil.rmtree(cluster.dir / "lake", ignore_errors=True)
    return entries / seconds


def compare(dir: Path, options: argparse.Namespace) -> str:
    with ExitStack() as stack:
        sides = []
        for number, program in enumerate(options.programs):
            sides.append((stack.enter_context(Cluster(dir / str(number), rtt_ms=LONG_RTT_MS, start=False)), program.resolve()))
            prepare(*sides[-1], options)
        print(f"{'entries/s':<10}{'first':>10}{'second':>10}  ratio")
        for verb in ("read", "export", "verify"):
            rates: list[list[float]] = [[], []]
            for number in range(options.rounds):
                for which in (number % 2, 1 - number % 2):
                    rates[which].append(rate(*sides[which], verb))
            ratios = sorted(second / first for first, second in zip(*rates, strict=True))
            medians = "".join(f"{statistics.median(side):>10,.0f}" for side in rates)
            print(f"{verb:<10}{medians}  {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})", flush=True)
    return f"{options.entries:,} entries with {options.payload} bytes of payload"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, nargs=2, metavar="TERCET", help="the program to compare with, and the one to judge")
    parser.add_argument("--entries", type=int, default=1_000_000)
    parser.add_argument("--payload", type=int, default=0, help="bytes of each entry")
    parser.add_argument("--rounds", type=int, default=3, help="in each, both programs have a turn")
    options = parser.parse_args()
    if min(options.entries, options.rounds) < 1:
        parser.error("this needs entries and a round")
    run(lambda dir: compare(dir, options))
