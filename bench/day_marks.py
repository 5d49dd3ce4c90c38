"""Measures day files, statements, packs and the import on five real nodes, each beside its mark.

    python bench/day_marks.py --entries 1000000

TERCET_BIN names the program, and TMPDIR the place for the nodes' data. GNU time measures peak memory. A missed mark is shown, and changes
no exit code. A wrong answer ends the run.
"""

import argparse
import contextlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from string import ascii_uppercase
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "chaos/acceptance"))

from kit import TERCET, Cluster, run

DAY, NEXT_DAY = "2026-01-05", "2026-01-06"
BANKS = [f"BK{first}{second}CNBJ" for first in ascii_uppercase for second in ascii_uppercase][:500]
# The first bank has ten entries, spread over the day.
QUIET, QUIET_ENTRIES = BANKS[0], 10
# The most payments in a file. The import is compared with `tercet append` on the first one.
FILE_ENTRIES = 50_000
MIB = 1 << 20
UNSETTLED = ("--anyway=unsettled", "--reason", "a benchmark")


class Cost(NamedTuple):
    seconds: float
    peak_bytes: int


def median(costs: list[Cost]) -> Cost:
    """With the highest peak."""
    return Cost(statistics.median(cost.seconds for cost in costs), max(cost.peak_bytes for cost in costs))


def uetr(number: int) -> str:
    return f"{number * 2654435761 % 2**32:08x}-0000-4000-8000-{number:012x}"


def transfers(numbers: range, entries: int) -> Iterator[tuple[int, str, str]]:
    """Number, payer and payee."""
    quiet, others = range(0, entries, entries // QUIET_ENTRIES)[:QUIET_ENTRIES], len(BANKS) - 1
    for n in numbers:
        payee = n + 1 + n // others % (others - 1)
        yield n, QUIET if n in quiet else BANKS[1 + n % others], BANKS[1 + payee % others]


def write_message(file: Path, numbers: range, entries: int, day: str = DAY) -> None:
    with file.open("w") as out:
        out.write(
            '<?xml version="1.0" encoding="UTF-8"?>\n<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pacs.008.001.08"><FIToFICstmrCdtTrf>'
            f"<GrpHdr><MsgId>M{numbers.start}</MsgId><CreDtTm>{day}T09:00:00Z</CreDtTm><NbOfTxs>{len(numbers)}</NbOfTxs>"
            f"<IntrBkSttlmDt>{day}</IntrBkSttlmDt><SttlmInf><SttlmMtd>CLRG</SttlmMtd></SttlmInf></GrpHdr>\n"
        )
        out.writelines(
            f"<CdtTrfTxInf><PmtId><EndToEndId>E{n}</EndToEndId><TxId>T{n}</TxId><UETR>{uetr(n)}</UETR></PmtId>"
            f'<IntrBkSttlmAmt Ccy="CNY">{1 + n % 9973}.50</IntrBkSttlmAmt><ChrgBr>SLEV</ChrgBr><Dbtr><Nm>Debtor {n}</Nm></Dbtr>'
            f"<DbtrAgt><FinInstnId><BICFI>{payer}</BICFI></FinInstnId></DbtrAgt>"
            f"<CdtrAgt><FinInstnId><BICFI>{payee}</BICFI></FinInstnId></CdtrAgt><Cdtr><Nm>Creditor {n}</Nm></Cdtr></CdtTrfTxInf>\n"
            for n, payer, payee in transfers(numbers, entries)
        )
        out.write("</FIToFICstmrCdtTrf></Document>\n")


class Bench:
    """The measurements, in the order in which they run. All commands go to the leader."""

    def __init__(self, cluster: Any, dir: Path, entries: int, rounds: int, program: Path = TERCET) -> None:
        self.cluster, self.dir, self.entries, self.rounds, self.program = cluster, dir, entries, rounds, program
        self.journals, self.missed = 0, 0
        self.read_seconds = 0.0
        self.sample = dir / "sample.ndjson"

    def command(self, *words: object, node: Any = None) -> list[str]:
        where = ["--endpoint", f"127.0.0.1:{(node or self.cluster.leader()).client_port}", "--timeout", "300"]
        return [str(self.program), *map(str, words), *where * (words[:2] != ("pack", "verify"))]

    def text(self, *words: object, stdin: str = "") -> str:
        return subprocess.run(self.command(*words), input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout

    def measure(self, *words: object, node: Any = None) -> Cost:
        """A child of this process would count this one's memory as its own, so GNU time starts the command."""
        peak = self.dir / "peak"
        command = ["time", "-f", "%M", "-o", str(peak), *self.command(*words, node=node)]
        began = time.monotonic()
        done = subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, check=False)
        seconds = time.monotonic() - began
        assert done.returncode == 0, f"{command}: exit code {done.returncode}\n{done.stderr[-2000:]}"
        return Cost(seconds, int(peak.read_text()) << 10)

    def show(self, work: str, cost: Cost | None, figure: float | None = None, unit: str = "", most: float = 0, least: float = 0) -> None:
        line = f"{work:<44}" + (f"{cost.seconds:>9.3f}{cost.peak_bytes / MIB:>10.1f}" if cost else " " * 19)
        if figure is not None:
            line += f"{f'{figure:.3f} {unit}'.strip():>14}"
            if most or least:
                is_met = figure <= most if most else figure >= least
                self.missed += not is_met
                line += f"  at {'most' if most else 'least'} {most or least:g}: {'met' if is_met else 'MISSED'}"
        print(line.rstrip(), flush=True)

    def show_in_r(self, work: str, cost: Cost, most: float = 0) -> None:
        self.show(work, cost, cost.seconds / self.read_seconds, "R", most)

    def journal(self, name: str = "") -> str:
        """Makes a journal whose banks have caps that no day reaches."""
        self.journals += 1
        name = name or f"scratch-{self.journals}"
        # The flags name the default, which `import_marks.py` also wants of release 0.5.0.
        self.text("journal", "create", name, "--currency", "CNY", "--business-date", DAY, "--production", "--class", "geo")
        limits = [{"currency": "CNY", "floor": str(-(1 << 50))}]
        rules: list[dict[str, object]] = [{"account": bank, "participant": bank, "role": "POSITION", "limits": limits} for bank in BANKS]
        rules.append({"account": "TERCET", "participant": "TERCET", "role": "SETTLEMENT"})
        lines = (json.dumps({"key": rule["account"], "kind": "ACCOUNT", "businessDate": DAY, "account": rule}) for rule in rules)
        self.text("append", "--journal", name, "--file", "-", stdin="\n".join(lines))
        return name

    def imports(self) -> None:
        """Imports the day, and then its first file in turns with `tercet append` of the entries that this has become."""
        inbox = self.dir / "inbox"
        inbox.mkdir()
        for first in range(0, self.entries, FILE_ENTRIES):
            write_message(inbox / f"{first:09}.xml", range(first, min(first + FILE_ENTRIES, self.entries)), self.entries)
        files = sorted(inbox.iterdir())
        cost = self.measure("import", inbox, "--any-sender", "--journal", self.journal("day"), "--answers", self.dir / "answers")
        self.show("import of the day, with answers", cost, self.entries / cost.seconds / 1000, "k/s")
        self.show("its peak memory", None, cost.peak_bytes / MIB, "MiB", most=round(64 + 3 * max(file.stat().st_size for file in files) / MIB))

        count = min(FILE_ENTRIES, self.entries)
        # A note stands before each request.
        stored = map(json.loads, self.text("read", "--journal", "day", "--to", len(BANKS) + 3 + count + count // 100).splitlines())
        payments = [json.dumps(one["entry"]) + "\n" for one in stored if one["entry"]["kind"] == "PAYMENT"][:count]
        assert len(payments) == count, len(payments)
        self.sample.write_text("".join(payments))
        works = [("append", "--file", self.sample), ("import", files[0], "--any-sender", "--answers", self.dir / "answers")]
        costs: list[list[Cost]] = [[], []]
        for turn in range(self.rounds):
            for which in (turn % 2, 1 - turn % 2):
                costs[which].append(self.measure(*works[which], "--journal", self.journal()))
        self.show(f"append of {count:,}", median(costs[0]))
        ratio = statistics.median(appended.seconds / imported.seconds for appended, imported in zip(*costs, strict=True))
        self.show("import of the same, rate against append", median(costs[1]), ratio, least=0.5)
        for folder in (inbox, self.dir / "answers"):
            shutil.rmtree(folder)

    def build(self, node: Any) -> Cost:
        """Has a node build the day file that it lacks."""
        assert not self.day_file(node).exists()
        return self.measure("day", "show", DAY, "--journal", "day", "--local", node=node)

    @staticmethod
    def day_file(node: Any) -> Path:
        return Path(node.dir, "days", "day", f"{DAY}.day")

    def day_files(self) -> None:
        """Reads take turns with builds, each at another follower."""
        self.text("day", "cut", "--journal", "day", "--closing", DAY, "--next", NEXT_DAY)
        self.text("session", "close", 3, "--journal", "day")
        reads, builds = [], []
        for node in self.cluster.followers()[: self.rounds]:
            reads.append(self.measure("read", "--journal", "day"))
            builds.append(self.build(node))
        self.read_seconds = median(reads).seconds
        self.show_in_r("R: read of the day", median(reads))
        self.show_in_r("building a day file", median(builds), most=0.5)
        size = self.day_file(node).stat().st_size
        self.show("its bytes a payment, less 70 an account", None, (size - 70 * len(BANKS)) / self.entries, "B", most=10)

    @contextlib.contextmanager
    def building(self, node: Any) -> Iterator[None]:
        """Keeps a node building: as soon as its day file is there, that is removed and asked for again."""
        stop = threading.Event()
        command = self.command("day", "show", DAY, "--journal", "day", "--local", "--balances", node=node)
        codes: list[int] = []

        def ask() -> None:
            while not stop.is_set():
                self.day_file(node).unlink(missing_ok=True)
                codes.append(subprocess.run(command, capture_output=True, check=False).returncode)

        thread = threading.Thread(target=ask, daemon=True)
        thread.start()
        yield
        stop.set()
        thread.join()
        assert set(codes) == {0} and self.day_file(node).exists(), f"{node.name} has not built the day file: exit codes {codes}"

    def appends(self) -> None:
        alone, beside = list[Cost](), list[Cost]()
        for turn in range(self.rounds):
            for is_building in (turn % 2, 1 - turn % 2):
                journal = self.journal()
                with self.building(self.cluster.leader()) if is_building else contextlib.nullcontext():
                    cost = self.measure("append", "--journal", journal, "--file", self.sample)
                (beside if is_building else alone).append(cost)
        ratio = statistics.median(one.seconds / other.seconds for one, other in zip(alone, beside, strict=True))
        self.show("append while the leader builds, rate", median(beside), ratio, least=0.85)

    def queries(self) -> str:
        """Each answer is checked before it is timed. Returns the day hash."""
        day_hash = str(json.loads(self.text("day", "seal", DAY, "--journal", "day", "--wait", 600, *UNSETTLED, "--json"))["day_hash"])
        number, proof = self.entries // 2 + 1, self.dir / "proof.json"
        statement = ("statement", QUIET, "--from", DAY, "--to", DAY, "--journal", "day", "--json")
        assert len(json.loads(self.text(*statement))["lines"]) == QUIET_ENTRIES
        find = ("find", uetr(number), "--journal", "day", "--json")
        (found,) = json.loads(self.text(*find))["entries"]
        assert found["entry"]["references"]["transactionId"] == f"T{number}", found
        prove = ("prove", found["entry"]["key"], "--journal", "day", "--out", proof)
        self.text(*prove)
        self.text("pack", "verify", "--proof", proof, "--expect", day_hash)
        for work, words in (("statement with ten entries", statement), ("one look-up", find), ("one proof", prove)):
            self.show_in_r(work, median([self.measure(*words) for _ in range(5)]), most=0.05)
        return day_hash

    def pack(self, day_hash: str) -> None:
        pack = self.dir / "pack"
        self.show_in_r("pack make", self.measure("pack", "make", DAY, "--journal", "day", "--out", pack), most=3)
        assert len(os.listdir(pack / "banks")) == len(BANKS)
        self.show_in_r("pack verify", self.measure("pack", "verify", pack, "--expect", day_hash))


def measure_all(dir: Path, entries: int, rounds: int) -> str:
    with Cluster(dir / "cluster") as cluster:
        bench = Bench(cluster, dir, entries, rounds)
        print(f"{'work':<44}{'seconds':>9}{'peak MiB':>10}{'figure':>14}  mark", flush=True)
        bench.imports()
        bench.day_files()
        bench.appends()
        bench.pack(bench.queries())
        resident = max(node.rss_bytes() for node in cluster) / MIB
    return f"{entries:,} entries, {len(BANKS)} banks; marks missed: {bench.missed}; the largest node ends with {resident:.0f} MiB"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--entries", type=int, default=100_000, help="payments of the day; at least 1,000")
    parser.add_argument("--rounds", type=int, default=3, choices=range(1, 5), help="of each ratio")
    options = parser.parse_args()
    if options.entries < 1000 or not shutil.which("time"):
        parser.error("this needs at least 1,000 entries, and GNU time")
    run(lambda dir: measure_all(dir, options.entries, options.rounds))
