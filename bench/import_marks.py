"""Compares the rate and the peak memory of two programs' `tercet import`, into a journal that has many days already.

    python bench/import_marks.py OLD/tercet NEW/tercet --payments 1000000 --days 30 --per-day 100000

The programs take turns, and each turn has five new nodes of its program. TMPDIR is the place for the files and the nodes' data. GNU time
measures peak memory. A missed mark is shown, and changes no exit code. A wrong answer ends the run.
"""

import argparse
import datetime
import json
import shutil
import statistics
import sys
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "chaos/acceptance"))

from day_marks import DAY, FILE_ENTRIES, MIB, Bench, Cost, median, write_message
from kit import LONG_RTT_MS, Cluster, run

# Of the second program's rate to the first one's, for the day.
LEAST_RATIO = 0.7
SMALL_FILE = 1_000


class Inbox(NamedTuple):
    folder: Path
    date: str
    payments: int


def date_of(day: int) -> str:
    return str(datetime.date.fromisoformat(DAY) + datetime.timedelta(day))


def write_inboxes(dir: Path, counts: list[tuple[int, int]]) -> list[Inbox]:
    """For each day and number of payments. No payment is in two of them."""
    inboxes, start, total = [], 0, sum(count for _, count in counts)
    for day, count in counts:
        inbox = Inbox(dir / f"inbox-{start:09}", date_of(day), count)
        inbox.folder.mkdir()
        for first in range(start, start + count, FILE_ENTRIES):
            write_message(inbox.folder / f"{first:09}.xml", range(first, min(first + FILE_ENTRIES, start + count)), total, inbox.date)
        inboxes.append(inbox)
        start += count
    return inboxes


def take_turn(dir: Path, program: Path, history: list[Inbox], works: dict[str, Inbox]) -> list[Cost]:
    """The cost of each work. The journal must grow by exactly the payments that it has not seen."""
    with Cluster(dir, rtt_ms=LONG_RTT_MS, start=False) as cluster:
        cluster.start(program=program)
        bench = Bench(cluster, dir, 0, 0, program)
        journal = bench.journal()

        def head(date: str) -> int:
            """Without the notes by which imports have claimed that date's payments."""
            found = bench.text("find", f"import-claim-{date}", f"import-summary-{date}", "--journal", journal, "--json")
            return int(json.loads(bench.text("journal", "show", journal, "--json"))["head"]["seq"]) - len(json.loads(found)["entries"])

        for day, inbox in enumerate(history, 1):
            bench.measure("import", inbox.folder, "--any-sender", "--journal", journal)
            bench.text("day", "cut", "--journal", journal, "--closing", inbox.date, "--next", date_of(day))
        costs, seen = [], set[Inbox]()
        for inbox in works.values():
            before = head(inbox.date)
            costs.append(bench.measure("import", inbox.folder, "--any-sender", "--journal", journal, "--answers", dir / "answers"))
            booked = head(inbox.date) - before
            assert booked == (0 if inbox in seen else inbox.payments), f"{program} has booked {booked} of {inbox}"
            seen.add(inbox)
    shutil.rmtree(dir)
    return costs


def compare(dir: Path, options: argparse.Namespace) -> str:
    counts = [(day, options.per_day) for day in range(options.days)]
    *history, today, small = write_inboxes(dir, [*counts, (options.days, options.payments), (options.days, SMALL_FILE)])
    works = {"the day": today, f"{SMALL_FILE:,} more": small, "the day again": today}
    turns: list[list[list[Cost]]] = [[], []]
    for number in range(options.rounds):
        for which in (number % 2, 1 - number % 2):
            costs = take_turn(dir / "cluster", options.programs[which].resolve(), history, works)
            turns[which].append(costs)
            print(f"round {number + 1}, {options.programs[which]}:", ", ".join(f"{cost.seconds:.2f} s" for cost in costs), flush=True)

    print(f"{'work':<16}" + "".join(f"{f'{name} k/s':>12}{'peak MiB':>10}" for name in ("first", "second")) + f"{'rate ratio':>12}")
    ratios, peaks = [], []
    for at, (work, inbox) in enumerate(works.items()):
        first, second = ([costs[at] for costs in rounds] for rounds in turns)
        ratios.append(statistics.median(one.seconds / other.seconds for one, other in zip(first, second, strict=True)))
        peaks.append(median(second).peak_bytes / MIB)
        shown = (f"{inbox.payments / cost.seconds / 1000:>12.2f}{cost.peak_bytes / MIB:>10.1f}" for cost in map(median, (first, second)))
        print(f"{work:<16}{''.join(shown)}{ratios[-1]:>12.2f}")
    # The bound of day_marks.py: it grows with the largest file, and with nothing else.
    most = 64 + 3 * max(file.stat().st_size for file in today.folder.iterdir()) / MIB
    rate = f"rate ratio {ratios[0]:.2f}, at least {LEAST_RATIO}: {'met' if ratios[0] >= LEAST_RATIO else 'MISSED'}"
    memory = f"peak {max(peaks):.0f} MiB, at most {most:.0f}: {'met' if max(peaks) <= most else 'MISSED'}"
    return f"{options.payments:,} payments after {options.days} days of {options.per_day:,}; {rate}; {memory}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, nargs=2, metavar="TERCET", help="the program to compare with, and the one to judge")
    parser.add_argument("--payments", type=int, default=100_000, help="of the measured day")
    parser.add_argument("--days", type=int, default=30, help="that the journal has before it")
    parser.add_argument("--per-day", type=int, default=10_000, help="payments of each of those")
    parser.add_argument("--rounds", type=int, default=3, help="in each, both programs have a turn")
    options = parser.parse_args()
    if min(options.payments, options.per_day, options.rounds) < 1 or options.days < 0 or not shutil.which("time"):
        parser.error("this needs payments, a round, and GNU time")
    run(lambda dir: compare(dir, options))
