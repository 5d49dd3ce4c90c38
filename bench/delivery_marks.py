"""Compares the time and the peak memory of `tercet deliver` with `tercet read`, on five real nodes.

    python bench/delivery_marks.py --payments 100000,1000000

TERCET_BIN names the program, and TMPDIR is the place for the files and the nodes' data. GNU time measures peak memory. A missed mark is shown,
and changes no exit code. A wrong answer ends the run.
"""

import argparse
import json
import shutil
import statistics
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "chaos/acceptance"))

from day_marks import Bench, Cost, median
from import_marks import write_inboxes
from kit import LONG_RTT_MS, Cluster, run


def measure(dir: Path, options: argparse.Namespace) -> str:
    with Cluster(dir / "cluster", rtt_ms=LONG_RTT_MS) as cluster:
        bench, out, first_peak = Bench(cluster, dir, 0, 0), dir / "outbox", 0.0
        for payments in options.payments:
            (inbox,) = write_inboxes(dir, [(0, payments)])
            rounds: list[tuple[Cost, Cost]] = []
            for _ in range(options.rounds):
                # A journal records its delivery, so each round needs one of its own.
                journal = bench.journal()
                bench.measure("import", inbox.folder, "--any-sender", "--journal", journal)
                deliver = ("deliver", "--journal", journal, "--out", out)
                shutil.rmtree(out, ignore_errors=True)
                rounds.append((bench.measure("read", "--journal", journal), bench.measure(*deliver, "--begin")))
            shutil.rmtree(inbox.folder)
            assert json.loads(bench.text(*deliver, "--json"))["payments"] == 0
            delivered = sum(file.read_bytes().count(b"<CdtTrfTxInf>") for file in out.glob("*/*.xml"))
            assert delivered == payments, f"{delivered} of {payments} payments are delivered"
            cost = median([one for _, one in rounds])
            first_peak = first_peak or cost.peak_bytes
            bench.show(f"read of {payments:,}", median([read for read, _ in rounds]))
            bench.show("deliver, against read", cost, statistics.median(one.seconds / read.seconds for read, one in rounds), most=2)
            bench.show("its memory, against the first size's", None, cost.peak_bytes / first_peak, most=1.3)
    return ""


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--payments", type=lambda text: [int(size) for size in text.split(",")], default=[100_000], help="sizes, rising")
    parser.add_argument("--rounds", type=int, default=3, choices=range(1, 20), metavar="N", help="in each, both commands have a turn")
    arguments = parser.parse_args()
    run(lambda dir: measure(dir, arguments))
