#!/usr/bin/env python3
"""Measures one release build on this machine, and writes the figures into README and docs/performance/performance.md.

A page has a block for each table: a line `<!-- figures: NAME -->`, and later a line `<!-- /figures -->`. Only what some block needs is
measured. The pages change only when every measurement has succeeded, so their figures are of one machine and one build. A block that
--only has written names its own machine and build.
"""

import argparse
import datetime
import hashlib
import json
import os
import platform
import re
import shutil
import statistics
import subprocess
import sys
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[1]
PAGES = ["README.md", "docs/zh/README.md", "docs/performance/performance.md"]
PLOT = "docs/performance/sweep.svg"
OPENING = re.compile(r"<!-- figures: (\S+) -->")
CLOSING = "<!-- /figures -->"
MIB = 1 << 20
# On a virtual machine nearly every measurement has this warning, so it stands once, with the machine.
STOLEN = re.compile(r"the hypervisor took (\d+) % of the CPU[^;]*")
# `compare` says this of a flag for a store that it has not found. The table names that store as not measured.
UNUSED_FLAG = "would have no effect"
# In an open loop, one such pause of the bare disk decides the p99 of a whole rate.
STALL_US = 100_000

# The tables from `commands`: their cases, and the title of each. They show the large size, which is ten times the usual one.
CASES = {
    "day": {
        "import": "`import`, with answers",
        "read": "`read`",
        "statement-short": "`statement` with ten entries",
        "find": "`find`",
        "pack-make": "`pack make`",
        "pack-verify": "`pack verify`",
    },
    "backup": {
        "backup-run": "the first `backup run`",
        "backup-verify": "`backup verify`",
        "backup-verify-deep": "`backup verify --deep`",
        "restore-plan": "`restore plan --quick`",
        "restore-run": "`restore run` for one node",
    },
}
USUAL_PAYMENTS = {"day": 100_000, "backup": 1_000_000}

BRIEF = "--seconds 0.5 --warmup 0.2 --floor-seconds 0.1"
# The arguments of each measurement: for figures, and for --tiny.
COMMANDS = {
    "cluster": ("cluster --seconds 10", f"cluster --batch 20 {BRIEF}"),
    "distance": ("cluster --link-delays --seconds 10", f"cluster --link-delays {BRIEF}"),
    "sweep": ("sweep --from 2000 --p99-limit-ms 30 --seconds 5", f"sweep --from 50 --to 100 --p99-limit-ms 5000 {BRIEF}"),
    "failover": ("failover --rounds 10", "failover --rounds 1"),
    "log": ("log --sizes 4096,1048576 --depths 1,16", "log --sizes 4096 --depths 1 --seconds 0.1"),
    "stores": ("compare --rounds 5 --seconds 4 --batch 8189", f"compare --with batches --rounds 1 --clients 4 --batch 20 {BRIEF}"),
    "stores-geo": (
        "compare --class geo --rounds 3 --seconds 4 --batch 8189",
        f"compare --class geo --with batches --rounds 1 --clients 4 --batch 20 {BRIEF}",
    ),
    "growth": (
        "recover --entries 1000000,10000000 --lone 100000 --payload 0 --only start,archive --brief --repeats 3",
        "recover --entries 500,1000 --lone 50 --batch 50 --payload 0 --only start,archive --brief --away 0.2",
    ),
    "age": ("age", "age --payments 2000,4000 --days 2,4"),
    "overload": ("overload --tls on", f"overload --batch 20 --times 0.5 --min-rate 0 {BRIEF}"),
    "switch": ("switch --rounds 5", "switch --rounds 1 --callers 4 --seconds 3 --floor-seconds 0.1"),
    "security": ("switch --parts security --rounds 5", "switch --parts security --rounds 1 --callers 4 --seconds 3 --floor-seconds 0.1"),
    "large-day": (
        "switch --parts lookups,seal,timeouts --rounds 1",
        "switch --parts lookups,seal,timeouts --rounds 1 --day 100 --holds 100 --due-after 3 --floor-seconds 0.1",
    ),
    **{name: tuple(f"commands --payments {size} --only {','.join(CASES[name])}" for size in (usual, 100)) for name, usual in USUAL_PAYMENTS.items()},
}
STORES = {
    "etcd": "etcd",
    "nats": "NATS JetStream",
    "postgres": "PostgreSQL",
    "tigerbeetle-ascending": "TigerBeetle, ascending ids",
    "tigerbeetle-random": "TigerBeetle, random ids",
    "batches": "Tercet with batches",
}


class Failure(Exception):
    """Why no page is written."""


class Measurements:
    """Runs each measurement when it is first needed, and keeps its result for --resume."""

    def __init__(self, programs: Path, work: Path, is_tiny: bool, resumes: bool) -> None:
        self.tercet, self.bench = programs / "tercet", programs / "tercet-bench"
        self.work, self.is_tiny, self.resumes = work, is_tiny, resumes
        said = subprocess.run([self.tercet, "--version"], capture_output=True, text=True, check=True).stdout
        self.version = re.sub(r", level \d+", "", said.strip())
        self.origin = self.current_origin()
        self.plot = work / "sweep.svg"
        self.results: dict[str, Any] = {}
        work.mkdir(parents=True, exist_ok=True)

    def current_origin(self) -> list[str]:
        """What tells this machine and this build from others."""
        digests = [hashlib.sha256(program.read_bytes()).hexdigest() for program in (self.tercet, self.bench)]
        return [platform.node(), platform.release(), str(len(os.sched_getaffinity(0))), *digests]

    def command(self, name: str) -> str:
        return "tercet-bench " + COMMANDS[name][self.is_tiny]

    def __getitem__(self, name: str) -> Any:
        if name not in self.results:
            file, key = self.work / f"{name}.json", [*self.origin, self.command(name)]
            kept = json.loads(file.read_text()) if self.resumes and file.exists() else {}
            for _ in range(3):
                if kept.get("key") == key and not stall_of(kept["figures"]):
                    break
                file.unlink(missing_ok=True)
                kept = {"key": key, **self.measure(name)}
                replace(file, json.dumps(kept, indent=1))
            self.results[name] = kept
        return self.results[name]["figures"]

    def measure(self, name: str) -> dict[str, Any]:
        print(self.command(name), file=sys.stderr, flush=True)
        words = [str(self.bench), *self.command(name).split()[1:], "--json", "--dir", str(self.work / "data")]
        words += ["--plot", str(self.plot)] if name == "sweep" else []
        environment = {**os.environ, "TERCET_BIN": str(self.tercet)}
        done = subprocess.run(words, capture_output=True, text=True, check=False, env=environment)
        sys.stderr.write(done.stderr)
        # Leaving out a run that has missed a target would flatter the figures.
        missed = re.findall(r"^tercet-bench: (targets are missed: .*)$", done.stderr, re.MULTILINE)
        if done.returncode != 0 and not missed:
            raise Failure(f"{name} has failed; --resume keeps what was measured before it")
        if self.current_origin() != self.origin:
            raise Failure("a program was built again during the run")
        if "lies in memory" in done.stderr:
            raise Failure(f"{self.work} lies in memory: give a --work on the disk")
        figures = json.loads(done.stdout)
        if name in ("cluster", "distance") and any(case["failed"] for case in figures.get("cases") or figures["classes"]):
            raise Failure(f"requests have failed in {name}")
        if unknown := [row["what"] for row in figures.get("rows", []) if row["seen"] is None]:
            raise Failure(f"{name} has no figure for: {'; '.join(unknown)}")
        warnings = re.findall(r"^tercet-bench: warning: (.*)$", done.stderr, re.MULTILINE)
        return {"figures": figures, "warnings": warnings + missed, "date": str(datetime.datetime.now(datetime.UTC).date())}

    def caption(self, name: str) -> str:
        """The command of a measurement that was made, and what disturbed it."""
        own = [warning for warning in self.results[name]["warnings"] if not STOLEN.fullmatch(warning) and UNUSED_FLAG not in warning]
        if stall := stall_of(self[name]):
            own.append(f"one write to the bare disk took {duration(stall)}")
        warnings = "".join(f" Warning: {warning.rstrip('.')}." for warning in own)
        return f"Measured by `{self.command(name)}`.{warnings}"

    def own_origin(self, name: str) -> str:
        """The machine and build of a measurement that was made apart from the others."""
        cores = f"{len(os.sched_getaffinity(0))} cores of {processor()}"
        stolen = "".join(f" The hypervisor took {found[1]} % of the CPU." for found in map(STOLEN.fullmatch, self.results[name]["warnings"]) if found)
        return f"This table is from a separate run, on {self.results[name]['date']} with {self.version}, on {cores}.{stolen}"


def stall_of(figures: Any) -> float | None:
    """The slowest write of the floor, if that was a stall. Tercet's own figures never cause a repetition."""
    slowest: float = figures["floors"][0]["latency"]["max_us"] if figures.get("floors") else 0
    return slowest if slowest > STALL_US else None


def duration(us: float) -> str:
    if us < 1_000:
        return f"{us:.0f} us"
    return f"{us / 1e3:.{2 if us < 10_000 else 1 if us < 100_000 else 0}f} ms"


def percentiles(latency: dict[str, float]) -> list[str]:
    return [duration(latency["p50_us"]), duration(latency["p99_us"])]


def table(header: list[str], rows: Iterable[list[str]]) -> str:
    lines = ["| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in [header, *rows]]
    return "\n".join([lines[0], "|---" * len(header) + "|", *lines[1:]])


def processor() -> str:
    """A virtual machine may give processors of different generations one name, so the family and the model follow it."""
    facts = dict(re.findall(r"^(.+?)\s*: (.+)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE))
    numbers = f" (family {facts['cpu family']}, model {facts['model']})" if "cpu family" in facts else ""
    return f"{facts.get('model name', platform.machine())}{numbers}"


def has_sha_instructions() -> bool:
    """Whether this processor computes SHA-256 in hardware: x86 calls that feature `sha_ni`, and Arm `sha2`."""
    return not {"sha_ni", "sha2"}.isdisjoint(Path("/proc/cpuinfo").read_text().split())


def machine(measured: Measurements) -> str:
    report = measured["cluster"]
    host = report["machine"]
    stolen = [int(share) for result in measured.results.values() for warning in result["warnings"] for share in STOLEN.findall(warning)]
    return (
        f"Measured on {measured.results['cluster']['date']} with {measured.version}. Five nodes and the load share {host['cores']} cores "
        f"of {processor()}, {host['memory_bytes'] / (1 << 30):.0f} GiB of memory and one disk ({report['disk']}), under Linux {host['kernel']}. "
        f"The processor has {'' if has_sha_instructions() else 'no '}SHA-256 instructions."
    ) + (f" The hypervisor took up to {max(stolen)} % of the CPU, and its pauses are in the p99." if stolen else "")


def throughput(measured: Measurements) -> str:
    report = measured["cluster"]
    floor = report["floors"][0]
    rows = [[f"floor: {floor['name']}", f"{floor['latency']['count'] / floor['seconds']:,.0f}", *percentiles(floor["latency"]), ""]]
    for case in report["cases"]:
        rows.append([case["name"], f"{case['entries_per_second']:,.0f}", *percentiles(case["latency"]), f"{case['cpu_us_per_entry']:,.0f} us"])
    return table(["work", "entries/s", "p50", "p99", "CPU an entry, nodes and load"], rows)


def distance(measured: Measurements) -> str:
    rows = [
        [f"`{one['class']}`", duration(one["round_trip"]["p50_us"]), *percentiles(one["append"]), f"{one['p50_over_floor']:.2f}"]
        for one in measured["distance"]["classes"]
    ]
    return table(["class", "round trip", "p50", "p99", "p50 / floor"], rows)


def sweep(measured: Measurements) -> str:
    cases = measured["sweep"]["cases"]
    carried = [case["due_per_second"] for case in cases if case["too_high"] is None]
    said = f"The highest rate within the limit is {max(carried):,.0f} appends a second." if carried else "No rate kept the limit."
    if any(case["load_limit"] for case in cases if case["too_high"] and case["due_per_second"] > max(carried, default=0)):
        said += " At a higher rate the load generator was the limit."
    return f"![Latency against throughput]({Path(PLOT).name})\n\n{said}"


def losses(measured: Measurements, kind: str, field: str) -> list[float]:
    return [one[field] for one in measured["failover"]["rounds"] if one["kind"] == kind]


def failover(measured: Measurements) -> str:
    rows = []
    for kind, name in (("kill", "`kill -9`"), ("blackhole", "blackhole")):
        gaps = losses(measured, kind, "gap_ms")
        counts = [f"{sum(losses(measured, kind, field)):,}" for field in ("acknowledged", "lost")]
        rows.append([name, f"{statistics.median(gaps):,.0f} ms", f"{max(gaps):,.0f} ms", *counts])
    return table(["leader's zone lost by", "median gap", "longest gap", "acknowledged", "lost"], rows)


def log(measured: Measurements) -> str:
    rows = []
    for cell in measured["log"]["cells"]:
        side = cell["log"]
        rate = f"{side['appends_per_second']:,.0f}"
        rows.append([f"{cell['size_bytes'] >> 10:,} KiB", str(cell["depth"]), rate, duration(side["p50_us"]), f"{cell['ratio']:.2f}"])
    return table(["record", "depth", "appends/s", "p50", "ratio to the floor"], rows)


def stores(measured: Measurements) -> str:
    rows = []
    for name, ratios in measured["stores"]["ratios"].items():
        ranges = [(ratios[what], ratios[f"{what}_range"]) for what in ("throughput", "p50", "p99")]
        shown = [f"{median:.2f} ({ends['min']:.2f} to {ends['max']:.2f})" for median, ends in ranges]
        rows.append([STORES[name], ratios["version"], *shown, f"{measured['stores-geo']['ratios'][name]['throughput']:.2f}"])
    # `compare` leaves out a store whose program is not on the PATH.
    missing = [title for name, title in STORES.items() if name != "batches" and name not in measured["stores"]["ratios"]]
    note = f"\n\nNot measured: {'; '.join(missing)}." if missing else ""
    return table(["Tercet over", "version", "throughput", "p50", "p99", "throughput with `--class geo`"], rows) + note


def growth(measured: Measurements) -> str:
    def start(size: Any, after: str) -> str:
        return next((f"{one['serves_seconds']:.2f} s" for one in size["starts"] if one["after"] == after), "")

    def row(size: Any, how: str) -> list[str]:
        disk = sum(size[f"{part}_bytes"] for part in ("log", "index", "archive", "table"))
        filling, reads = size["filling"], size["reads"]
        return [
            f"{size['goal']:,} {how}",
            *([f"{filling['entries_per_second']:,.0f}", f"{filling['resident_bytes'] / MIB:,.0f} MiB"] if filling else ["", ""]),
            f"{disk / MIB:,.0f} MiB",
            start(size, "kill"),
            start(size, "clean_stop"),
            f"{reads['old_us'] / reads['recent_us']:.2f}" if reads else "",
        ]

    report = measured["growth"]
    rows = [row(size, "in batches") for size in report["sizes"]] + [row(size, "one by one") for size in report["lone_sizes"]]
    header = ["entries", "entries/s", "a node's memory", "its disk", "start after `kill -9`", "after a clean stop", "old read / recent read"]
    last = report["sizes"][-1]
    entries, seeded, copied = last["archived"]["entries"], last["copying"]["seed_seconds"], last["copying"]["plain_seconds"]
    return f"{table(header, rows)}\n\nA new node gets {entries:,} entries in {seeded:.1f} s; a plain copy of the files takes {copied:.1f} s."


def age(measured: Measurements) -> str:
    names = {"holds": "posted holds", "returns": "payments, a tenth returned", "refusals": "payments, a tenth refused", "days": "sealed days"}
    rows = []
    for aged in measured["age"]["works"]:
        for one in aged["sizes"]:
            memory = max(one["load_peak_bytes"], one["start_peak_bytes"]) / MIB
            rows.append([f"{one['size']:,} {names[aged['work']]}", f"{one['start_seconds']:.2f} s", f"{memory:,.0f} MiB"])
    return table(["history", "start after a clean stop", "a follower's peak memory"], rows)


def figure(seen: float) -> str:
    return f"{seen:,.{2 if seen < 100 and seen % 1 else 0}f}"


class Rows:
    """The figures of a measurement that reports named rows. In a name, `#` stands for a number that depends on the arguments."""

    def __init__(self, measured: Measurements, name: str) -> None:
        self.name, self.rows = name, measured[name]["rows"]

    def all(self, what: str) -> list[list[str]]:
        """For each row of this name, the numbers in its name and then its figure."""
        pattern = "([0-9,]+)".join(map(re.escape, what.split("#")))
        found = [[*match.groups(), figure(row["seen"])] for row in self.rows if (match := re.fullmatch(pattern, row["what"]))]
        if not found:
            raise Failure(f"{self.name} has no figure for: {what}")
        return found

    def __getitem__(self, what: str) -> str:
        return self.all(what)[0][-1]


def switch(measured: Measurements) -> str:
    rows = Rows(measured, "switch")
    columns = [("payments/s", ""), ("p50 latency, ms", " ms"), ("leader's CPU per payment, us", " us"), ("of that on one core (applying), us", " us")]
    loads = {"switch": "a HOLD and its POST", "one-entry": "one entry"}
    lines = [[title, *(rows[f"{load}: {what}"] + unit for what, unit in columns)] for load, title in loads.items()]
    return table(["a payment is", "payments/s", "p50", "leader's CPU a payment", "of that on one core"], lines) + (
        f"\n\nThe switch has {rows['throughput, switch / one-entry']} times the throughput of one-entry payments. "
        f"Its {rows['enquiries']} enquiries took {rows['p50 latency of an enquiry, ms']} ms at the median.\n"
        f"The {rows['holds left to time out']} holds that were left to time out ended at most {rows['longest delay of a time-out, s']} s late, "
        f"and {rows['holds that timed out before their POST']} others timed out before their POST."
    )


def security(measured: Measurements) -> str:
    rows = Rows(measured, "security")
    lines = [[name, rows[f"throughput, {name} / plain"], rows[f"leader's CPU per payment, {name} / plain"]] for name in ("TLS", "TLS and encryption")]
    return table(["with", "throughput / plain", "leader's CPU a payment / plain"], lines) + (
        f"\n\nThe plain cluster takes {rows['plain: payments/s']} payments a second."
    )


def large_day(measured: Measurements) -> str:
    rows, commands = Rows(measured, "large-day"), ["find", "statement", "import"]
    moments = ["open day", "after a failover", "after the cut-off", "after the late session"]
    lines = [[when, *(" / ".join(ms for _, ms in rows.all(f"{when}: {command} at #, ms")) for command in commands)] for when in moments]
    sizes = " / ".join(size for size, _ in rows.all("open day: find at #, ms"))
    small, both = (rows[f"a node's peak memory with {days}, MiB"] for days in ("the small day", "both days"))
    after = rows["a node's peak memory after the look-ups, MiB"]
    seals = rows.all("seal of # beside # payments/s, s")
    seal_times = ", and ".join(f"{seconds} s beside {rate} payments a second" for _, rate, seconds in seals)
    [[holds, spread]] = rows.all("# time-outs: first to last deadline, s")
    burst = ["longest delay, s", "slowest single payment, s", "elections", "a node's peak memory, MiB"]
    delay, slowest, elections, memory = (rows[f"# time-outs: {what}"] for what in burst)
    return table([f"ms in a day of {sizes} payments", *(f"`{command}`" for command in commands)], lines) + (
        f"\n\n- A node's peak memory is {small} MiB with the small day, {both} MiB with both days, and {after} MiB after the look-ups.\n"
        f"- Sealing a day of {seals[0][0]} payments takes {seal_times}.\n"
        f"- If {holds} holds are due within {spread} s, each ends at most {delay} s late. "
        f"Meanwhile the slowest single payment takes {slowest} s, there are {elections} elections,\n  and a node's peak memory is {memory} MiB."
    )


def overload(measured: Measurements) -> str:
    rows = Rows(measured, "overload")
    columns = [
        "capacity, entries/s",
        "offered over capacity",
        "receipts over capacity",
        "booked entries with a receipt, %",
        "slowest single payment, s",
    ]
    sizes = zip(*(rows.all(f"# a request: {what}") for what in columns), strict=True)
    return table(["entries a request", *columns], [[size[0][0], *(seen for _, seen in size)] for size in sizes])


def costs(name: str, measured: Measurements) -> str:
    large = {case["name"]: case["sizes"][-1] for case in measured[name]["cases"]}
    rows = []
    for case, title in CASES[name].items():
        seconds, peak = large[case]["seconds"], large[case]["peak_mib"]
        rows.append([title, f"{seconds:.1f} s" if seconds >= 1 else f"{seconds * 1e3:.0f} ms", f"{peak:,.0f} MiB"])
    return table(["command", "time", "its peak memory"], rows)


def headlines(measured: Measurements, header: list[str], rows: list[list[str]]) -> str:
    one, _, many, batches = measured["cluster"]["cases"]
    switch = {row["what"]: row["seen"] for row in measured["switch"]["rows"]}
    values = {
        "switch": f"{switch['switch: payments/s']:,.0f}",
        "batches": f"{batches['entries_per_second']:,.0f}",
        "clients": many["clients"],
        "appends": f"{many['appends_per_second']:,.0f}",
        "p99": f"{many['latency']['p99_us'] / 1e3:.0f}",
        "p50": f"{one['latency']['p50_us'] / 1e3:.1f}",
        **{kind: f"{statistics.median(losses(measured, kind, 'gap_ms')) / 1e3:.2f}" for kind in ("kill", "blackhole")},
    }
    return table(header, ([cell.format(**values) for cell in row] for row in rows))


def summary(measured: Measurements) -> str:
    rows = [
        ["a payment switch: hold and post, with TLS, encryption and debit caps", "{switch} payments/s"],
        ["batches", "{batches} entries/s"],
        ["{clients} clients", "{appends} appends/s, p99 {p99} ms"],
        ["one client", "p50 {p50} ms"],
        ["recovery after a lost zone", "{kill} s after `kill -9`, {blackhole} s after a blackhole"],
    ]
    host, date = measured["cluster"]["machine"], measured.results["cluster"]["date"]
    where = f"Measured on {date} with {measured.version}. Five nodes and the load share {host['cores']} cores of {processor()} and one disk."
    return f"{where}\n\n{headlines(measured, ['measurement', 'result'], rows)}"


def summary_zh(measured: Measurements) -> str:
    rows = [
        ["支付转接：圈存后入账，启用 TLS、加密和净借记限额", "每秒 {switch} 笔支付"],
        ["批量追加", "每秒 {batches} 笔分录"],
        ["{clients} 个客户端", "每秒 {appends} 次追加，p99 为 {p99} 毫秒"],
        ["单个客户端", "p50 为 {p50} 毫秒"],
        ["失去一个数据中心后的恢复时间", "`kill -9` 后 {kill} 秒，静默断网后 {blackhole} 秒"],
    ]
    host = measured["cluster"]["machine"]
    where = f"测于 {measured.results['cluster']['date']}，版本为 {measured.version}。五个节点和负载共用 {processor()} 的 {host['cores']} 个核心和一块磁盘。"
    return f"{where}\n\n{headlines(measured, ['测试项', '结果'], rows)}"


def peers(header: list[str], measured: Measurements) -> str:
    """The medians of the table `stores`, for README."""

    def title(name: str, version: str) -> str:
        # The etcd that is measured may be an old one from a distribution.
        return f"{STORES[name]} {'.'.join(version.split('.')[:2])}" if name == "etcd" else STORES[name]

    ratios = measured["stores"]["ratios"]
    return table(header, ([title(name, ratio["version"]), f"{ratio['throughput']:.2f}", f"{ratio['p99']:.2f}"] for name, ratio in ratios.items()))


# What writes each block, and the measurement whose command stands below it.
BLOCKS: dict[str, tuple[Callable[[Measurements], str], str | None]] = {
    "summary": (summary, None),
    "summary-zh": (summary_zh, None),
    "peers": (partial(peers, ["Tercet divided by", "throughput (higher is better)", "p99 latency (lower is better)"]), None),
    "peers-zh": (partial(peers, ["对比对象", "吞吐量之比（越高越好）", "p99 时延之比（越低越好）"]), None),
    "machine": (machine, None),
    "throughput": (throughput, "cluster"),
    "distance": (distance, "distance"),
    "sweep": (sweep, "sweep"),
    "failover": (failover, "failover"),
    "log": (log, "log"),
    "stores": (stores, "stores"),
    "growth": (growth, "growth"),
    "age": (age, "age"),
    "overload": (overload, "overload"),
    "switch": (switch, "switch"),
    "security": (security, "security"),
    "large-day": (large_day, "large-day"),
    **{name: (partial(costs, name), name) for name in CASES},
}


def filled(page: Path, content: Callable[[str], str], wanted: list[str]) -> str:
    """The text of a page with new content in the wanted blocks."""
    lines, block = [], None
    for number, line in enumerate(page.read_text(encoding="utf-8").split("\n"), 1):
        opening = OPENING.fullmatch(line.strip())
        if opening and block is None and opening[1] in BLOCKS:
            block = opening[1]
            lines.append(line)
        elif line.strip() == CLOSING and block is not None:
            lines += ["", content(block), "", line] if block in wanted else [line]
            block = None
        elif re.match(r"\s*<!--\s*/?figures", line):
            raise Failure(f"{page}:{number}: this marker is out of place, or names none of {', '.join(BLOCKS)}")
        elif block not in wanted:
            lines.append(line)
    if block is not None:
        raise Failure(f"{page}: the block {block} lacks {CLOSING}")
    return "\n".join(lines)


def replace(file: Path, text: str) -> None:
    new = file.with_name(f"{file.name}.tmp")
    new.write_text(text, encoding="utf-8")
    new.replace(file)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, help="the directory with a release build of tercet and tercet-bench; by default they are built")
    parser.add_argument("--work", type=Path, default=REPOSITORY / "target/figures", help="for data and results, on the disk to be measured")
    parser.add_argument("--resume", action="store_true", help="take the results in --work that are of this machine, build and command")
    parser.add_argument("--root", type=Path, default=REPOSITORY, help="the directory with the pages")
    parser.add_argument("--tiny", action="store_true", help="try this script at sizes that say nothing; needs a --root with copies")
    captioned = [block for block, (_, source) in BLOCKS.items() if source]
    parser.add_argument("--only", nargs="+", choices=captioned, help="write only these blocks, each with its own machine and build")
    options = parser.parse_args()
    wanted = options.only or list(BLOCKS)
    if options.tiny and options.root.resolve() == REPOSITORY:
        parser.error("--tiny would write false figures into the repository: give a --root with copies of the pages")
    pages = [options.root / page for page in PAGES if (options.root / page).exists()]
    # A wrong marker is found before anything is measured.
    for page in pages:
        filled(page, str, wanted)
    if not any(CLOSING in page.read_text(encoding="utf-8") for page in pages):
        raise Failure(f"no page below {options.root} has a block")
    if not shutil.which("time") and any(block in CASES for block in wanted):
        raise Failure("GNU time is not installed")
    if options.programs is None:
        build = ["cargo", "build", "--release", "--locked", "--workspace", "--bin", "tercet", "--bin", "tercet-bench"]
        subprocess.run(build, cwd=REPOSITORY, check=True)
    programs = options.programs or REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target") / "release"
    measured = Measurements(programs.resolve(), options.work.resolve(), options.tiny, options.resume)

    def content(block: str) -> str:
        write, source = BLOCKS[block]
        text = write(measured) + (f"\n\n{measured.caption(source)}" if source else "")
        return f"{text} {measured.own_origin(source)}" if options.only and source else text

    # All measurements come first, so that what people have edited meanwhile is kept.
    for page in pages:
        filled(page, content, wanted)
    texts = {page: filled(page, content, wanted) for page in pages}
    if "sweep" in measured.results:
        texts[options.root / PLOT] = measured.plot.read_text(encoding="utf-8")
    for file, text in texts.items():
        replace(file, text)
        print(file)


if __name__ == "__main__":
    try:
        main()
    except (Failure, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"figures: {error}")
