"""Measures `tercet append` from a file against the batch rate of five real nodes, in alternating rounds.

    python bench/append_marks.py --rounds 7

TERCET_BIN names the program, and TMPDIR the place for the file and the nodes' data. Each measurement gets a new cluster. A missed mark is
shown, and changes no exit code. An entry that is not appended ends the run.
"""

import argparse
import contextlib
import json
import resource
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "chaos/acceptance"))

from kit import TERCET, Cluster, run

# The journal that tercet-bench makes and writes into.
JOURNAL = "bench-1"
MARK = 0.7


class Figures(NamedTuple):
    per_second: float
    sender_us: float
    nodes_us: float


class Work(NamedTuple):
    name: str
    is_append: bool
    flags: tuple[str, ...]


# Each `tercet append` beside the batches that get the same receipts.
PAIRS = [
    (Work("batches, brief receipts", False, ("--brief-receipts",)), Work("append", True, ())),
    (Work("batches", False, ()), Work("append --json", True, ("--json",))),
]


def children_seconds() -> float:
    """The CPU time of the commands that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Bench:
    def __init__(self, dir: Path, options: argparse.Namespace) -> None:
        self.dir, self.options = dir, options
        self.file = dir / "entries.ndjson"
        self.lines = 0

    @contextlib.contextmanager
    def cluster(self) -> Iterator[tuple[Any, str]]:
        """New nodes with an empty journal, and the leader's address."""
        with Cluster(self.dir / "cluster", tls=False) as cluster:
            leader = cluster.leader()
            endpoint = f"127.0.0.1:{leader.client_port}"
            create = ["journal", "create", JOURNAL, "--currency", "CNY", "--business-date", "2026-01-05", "--endpoint", endpoint]
            subprocess.run([str(TERCET), *create], stdout=subprocess.DEVNULL, check=True)
            yield cluster, endpoint
        shutil.rmtree(self.dir / "cluster")

    def batches(self, leader: str, *flags: str) -> Any:
        """The report of tercet-bench. Its warnings are dropped, because it takes these nodes for a disturbance."""
        command = [self.options.bench, "cluster", "--endpoints", leader, "--json", "--floor-seconds", 0.01, "--warmup", 0.5, "--clients", 0]
        command += ["--batch-clients", self.options.batch_clients, "--payload", self.options.payload, "--seconds", self.options.seconds, *flags]
        done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{command}: exit code {done.returncode}\n{done.stderr[-2000:]}"
        return json.loads(done.stdout)

    def write_file(self) -> str:
        """The file holds the declarations and payments of one run of the batches. Returns the machine in words."""
        with self.cluster() as (_, leader), self.file.open("w") as out:
            machine = self.batches(leader)["machine"]
            with subprocess.Popen([TERCET, "read", "--journal", JOURNAL, "--from", "2", "--endpoint", leader], stdout=subprocess.PIPE) as read:
                for line in read.stdout or ():
                    out.write(json.dumps(json.loads(line)["entry"], separators=(",", ":")) + "\n")
                    self.lines += 1
            assert read.returncode == 0 and self.lines, f"tercet read: exit code {read.returncode} after {self.lines} entries"
        return f"{machine['cores']} cores of {machine['cpu']}"

    def measure(self, work: Work) -> Figures:
        with self.cluster() as (cluster, leader):
            nodes_before, sender_before = sum(node.cpu_seconds() for node in cluster), children_seconds()
            if work.is_append:
                began = time.monotonic()
                command = [str(TERCET), "append", "--journal", JOURNAL, "--file", str(self.file), "--endpoint", leader, *work.flags]
                subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
                per_second = self.lines / (time.monotonic() - began)
            else:
                per_second = self.batches(leader, *work.flags)["cases"][0]["entries_per_second"]
            nodes, sender = sum(node.cpu_seconds() for node in cluster) - nodes_before, children_seconds() - sender_before
            client = cluster.leader().client
            entries = client.call("GetJournal", client.type("GetJournalRequest")(name=JOURNAL)).head.seq - 1
            assert entries == self.lines or not work.is_append, f"{entries} of {self.lines} lines were appended"
        return Figures(per_second, sender / entries * 1e6, nodes / entries * 1e6)


def row(name: str, rounds: list[Figures]) -> str:
    per_second, sender, nodes = (statistics.median(column) for column in zip(*rounds, strict=True))
    return f"{name:<26}{per_second:>10,.0f}{sender:>12.2f}{nodes:>12.2f}"


def measure_all(dir: Path, options: argparse.Namespace) -> str:
    bench = Bench(dir, options)
    machine = bench.write_file()
    print(f"{'work':<26}{'entries/s':>10}{'sender, us':>12}{'nodes, us':>12}  rate against the batches", flush=True)
    missed = 0
    for pair in PAIRS:
        rounds: list[list[Figures]] = [[], []]
        for turn in range(options.rounds):
            for which in (turn % 2, 1 - turn % 2):
                rounds[which].append(bench.measure(pair[which]))
        ratios = [append.per_second / batches.per_second for batches, append in zip(*rounds, strict=True)]
        ratio = statistics.median(ratios)
        missed += ratio < MARK
        verdict = f"{ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f}), at least {MARK}: {'MISSED' if ratio < MARK else 'met'}"
        print(f"{row(pair[0].name, rounds[0])}\n{row(pair[1].name, rounds[1])}  {verdict}", flush=True)
    return f"{bench.lines:,} lines of {bench.file.stat().st_size // bench.lines} bytes; {machine}; marks missed: {missed}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7, help="of each ratio")
    parser.add_argument("--seconds", type=float, default=3.0, help="of each run of the batches, which also decides the length of the file")
    parser.add_argument("--payload", type=int, default=256, help="bytes in each entry")
    parser.add_argument("--batch-clients", type=int, default=4, help="batches in flight; `tercet append` has one")
    parser.add_argument("--bench", type=Path, default=TERCET.with_name("tercet-bench"), help="default: tercet-bench beside TERCET_BIN")
    arguments = parser.parse_args()
    if arguments.rounds < 1 or not arguments.bench.is_file():
        parser.error(f"this needs at least one round, and {arguments.bench}")
    run(lambda dir: measure_all(dir, arguments))
