"""Measures backup, restore, encryption and export on growing ledgers of five real nodes, each beside its mark.

    python bench/backup_marks.py --entries 1000000,10000000

One cluster is plain and one encrypted. TERCET_BIN names the program, tercet-bench beside it makes the load, and TMPDIR is the place for the
nodes and the backup. GNU time measures peak memory. A missed mark is shown, and changes no exit code. A wrong answer ends the run.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "chaos/acceptance"))

from day_marks import MIB, Cost, median
from kit import TERCET, Cluster, run, wait_for
from kit.backups import cut

BENCH = Path(f"{TERCET}-bench")
JOURNAL = "bench-1"
ROUND_SECONDS = 4
# `tercet read` is timed on so many entries.
READ_ENTRIES = 200_000


def endpoint(cluster: Any) -> list[str]:
    return ["--endpoint", f"127.0.0.1:{cluster.leader().client_port}"]


def answer(*words: object) -> Any:
    return json.loads(subprocess.run([str(TERCET), *map(str, words), "--json"], stdout=subprocess.PIPE, check=True).stdout)


def bytes_below(dir: Path) -> int:
    return sum(path.stat().st_size for path in dir.rglob("*") if path.is_file())


def show(work: str, cost: Cost | None = None, figure: str = "", is_met: bool | None = None) -> None:
    spent = f"{cost.seconds:>9.2f}{cost.peak_bytes / MIB:>10.1f}" if cost else " " * 19
    print(f"{work:<40}{spent}  {figure}{'' if is_met is None else ': met' if is_met else ': MISSED'}", flush=True)


def load(bench: Path, cluster: Any, seconds: float, payload: int) -> float:
    """Appends batches, and returns their entries a second."""
    words = ["cluster", "--clients", 0, "--payload", payload, "--seconds", seconds, "--warmup", 0.5, "--floor-seconds", 0.01]
    words += ["--endpoints", ",".join(f"127.0.0.1:{node.client_port}" for node in cluster), "--json"]
    done = subprocess.run([str(bench), *map(str, words)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return float(json.loads(done.stdout)["cases"][0]["entries_per_second"])


def entries_of(cluster: Any) -> int:
    client = cluster.leader().client
    return int(client.call("GetJournal", client.type("GetJournalRequest")(name=JOURNAL)).head.seq)


def fill(bench: Path, cluster: Any, goal: int, payload: int) -> None:
    rate = load(bench, cluster, 1, payload)
    while (missing := goal - entries_of(cluster)) > 0:
        rate = load(bench, cluster, min(60, max(1, missing / rate)), payload)


class Bench:
    def __init__(self, dir: Path, plain: Any, encrypted: Any, key: Path, options: argparse.Namespace) -> None:
        self.dir, self.plain, self.encrypted, self.options = dir, plain, encrypted, options
        self.store, self.first_plan = dir / "store", 0.0
        self.keys: list[object] = ["--key-file", key]
        self.source: list[object] = ["--from", self.store, *self.keys]

    def measure(self, *words: object) -> Cost:
        peak, began = self.dir / "peak", time.monotonic()
        subprocess.run(["time", "-f", "%M", "-o", str(peak), str(TERCET), *map(str, words)], stdout=subprocess.DEVNULL, check=True)
        return Cost(time.monotonic() - began, int(peak.read_text()) << 10)

    def load(self, cluster: Any, seconds: float) -> float:
        return load(BENCH, cluster, seconds, self.options.payload)

    def backup(self, *words: object) -> list[object]:
        return ["backup", "run", "--to", self.store, *self.keys, *endpoint(self.plain), *words]

    def load_with_backup(self) -> float:
        """The backup has caught up before, and writes several points within the round."""
        self.measure(*self.backup("--once"))
        with subprocess.Popen([str(TERCET), *map(str, self.backup("--interval", 1))], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as running:
            try:
                rate = self.load(self.plain, ROUND_SECONDS)
                assert running.poll() is None, "the backup has ended"
                return rate
            finally:
                running.terminate()

    def throughput(self) -> None:
        rounds = [
            (self.load_with_backup(), self.load(self.plain, ROUND_SECONDS), self.load(self.encrypted, ROUND_SECONDS))
            for _ in range(self.options.rounds)
        ]
        show("batches", figure=f"{statistics.median(plain for _, plain, _ in rounds):,.0f} entries/s")
        for work, column in ("with a running backup", 0), ("encrypted", 2):
            ratios = sorted(rates[column] / rates[1] for rates in rounds)
            middle = statistics.median(ratios)
            show(work, figure=f"{middle:.2f} of that ({ratios[0]:.2f} to {ratios[-1]:.2f}); at least 0.90", is_met=middle >= 0.9)

    def size(self) -> None:
        leader = self.plain.leader()
        cut(leader)
        wait_for("compressed units", lambda: leader.group().archive.uncompressed_units == 0, patience=3600, pause=1)
        self.measure(*self.backup("--once"))
        self.measure("backup", "prune", *self.source, "--keep", 0)
        ratio = sum(map(bytes_below, self.store.glob("*/units"))) / leader.group().archive.unit_bytes
        show("size of the backup's units", figure=f"{ratio:.2f} of a node's units; at most 1.1", is_met=ratio <= 1.1)

    def restore_and_copy(self, plan: Path) -> tuple[Cost, Cost, float]:
        """The costs of plan and run, and the seconds in which `cp` and `sync` copy the result."""
        topology, restored, copied = self.dir / "new.toml", self.dir / "restored", self.dir / "copied"
        topology.write_text(self.plain.toml("a1").replace('"outside"', '"restored"'))
        os.sync()
        planned = self.measure("restore", "plan", *self.source, "--topology", topology, "--quick", "--out", plan)
        ran = self.measure("restore", "run", plan, "--node", "a1", "--data-dir", restored, *self.keys)
        os.sync()
        began = time.monotonic()
        subprocess.run(["cp", "-r", "--reflink=never", str(restored), str(copied)], check=True)
        os.sync()
        seconds = time.monotonic() - began
        for dir in restored, copied:
            shutil.rmtree(dir)
        plan.unlink()
        return planned, ran, seconds

    def restore(self) -> None:
        show("backup verify", self.measure("backup", "verify", "--offline", *self.source))
        show("backup verify --deep", self.measure("backup", "verify", "--offline", *self.source, "--deep"))
        rounds = [self.restore_and_copy(self.dir / "plan.json") for _ in range(self.options.rounds)]
        planned, ran = median([one[0] for one in rounds]), median([one[1] for one in rounds])
        self.first_plan = self.first_plan or planned.seconds
        ratio = planned.seconds / self.first_plan
        show("restore plan --quick", planned, f"{ratio:.2f} of the first size's; at most 1.5", ratio <= 1.5)
        ratios = sorted((plan.seconds + run.seconds) / copy for plan, run, copy in rounds)
        middle = statistics.median(ratios)
        show("restore run", ran, f"with the plan {middle:.2f} of a copy ({ratios[0]:.2f} to {ratios[-1]:.2f}); at most 3", middle <= 3)

    def export(self) -> None:
        read = self.measure("read", "--journal", JOURNAL, "--to", READ_ENTRIES, *endpoint(self.plain))
        cost = self.measure("export", "--journal", JOURNAL, "--out", self.dir / "lake", *endpoint(self.plain))
        ratio = entries_of(self.plain) / cost.seconds / (READ_ENTRIES / read.seconds)
        show("export", cost, f"{ratio:.2f} of the rate of tercet read; at least 1", ratio >= 1)
        shutil.rmtree(self.dir / "lake")

    def at(self, goal: int) -> None:
        for cluster in [self.plain] if self.options.restore_only else [self.encrypted, self.plain]:
            fill(BENCH, cluster, goal, self.options.payload)
        print(f"\n{f'{entries_of(self.plain):,} entries':<40}{'seconds':>9}{'peak MiB':>10}", flush=True)
        if not self.options.restore_only:
            self.export()
        shutil.rmtree(self.store, ignore_errors=True)
        show("the first backup", self.measure(*self.backup("--once")))
        self.size()
        self.restore()
        if self.options.restore_only:
            return
        self.throughput()
        nodes = [*self.plain, *self.encrypted]
        show("the largest node", figure=f"{max(node.rss_bytes() for node in nodes) / MIB:.0f} MiB")


def measure_all(dir: Path, options: argparse.Namespace) -> str:
    key = dir / "key"
    answer("keys", "new", key)
    with Cluster(dir / "plain") as plain, Cluster(dir / "encrypted", start=False) as encrypted:
        if not options.restore_only:
            for node in encrypted:
                node.start("--key-file", str(key))
            encrypted.whole()
            encrypted.registered()
        bench = Bench(dir, plain, encrypted, key, options)
        for goal in options.entries:
            bench.at(goal)
    return ""


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--entries", type=lambda text: [int(size) for size in text.split(",")], default=[1_000_000], help="sizes, rising")
    parser.add_argument("--payload", type=int, default=0, help="bytes of each entry's payload")
    parser.add_argument("--rounds", type=int, default=5, choices=range(1, 20), metavar="N", help="of each ratio")
    parser.add_argument("--restore-only", action="store_true", help="leaves out export, encryption and throughput")
    arguments = parser.parse_args()
    if min(arguments.entries) < READ_ENTRIES or not shutil.which("time"):
        parser.error(f"this needs at least {READ_ENTRIES:,} entries, and GNU time")
    run(lambda dir: measure_all(dir, arguments))
