"""Measures the console beside 1,000 journals and 1,000,000 accounts, on an optimised build and a quiet machine.

Every screen must show its data within a second, five consoles must use less than 3 % of the machine's processors, their nodes' part included,
and a killed zone must show within three seconds.
"""

import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
from kit import DAY, Client, Cluster, eventually, wait_for
from kit.console import UETR, append, declaration, get, payment, start_console
from kit.entries import ACCOUNTS as WALLETS
from kit.protocol import INTERNAL

JOURNALS, ACCOUNTS, BATCH = 1_000, 1_000_000, 5_000
BANKS, SECONDS = 200, 20
# A page asks once a second.
PAGE_PAUSE = 1.0
# Each screen, and what it shows once it has its data.
SCREENS = {
    "": "Accepting payments.",
    "events": "Leader ready",
    "drills": "No drill is known",
    "journals": "More journals",
    "positions": "Sums to zero",
    "journal?journal=big": "wanted",
    "accounts?journal=big": "More accounts",
    "statement?journal=big&account=account-7": "Closing",
    f"search?journal=big&q={UETR}": "Voucher",
    f"search?q={UETR}": "Voucher",
}


def append_batch(client: Client, first: int) -> None:
    """Payments between new accounts, from this number on."""
    for begin in (first, first + BATCH):
        names = [f"account-{number}" for number in range(max(begin, BANKS), begin + BATCH)]
        eventually(partial(client.declare, "big", names, timeout=60, role=INTERNAL))
    request = client.type("AppendRequest")(journal="big")
    for number in range(first, first + 2 * BATCH, 2):
        entry = request.entries.add(key=f"p{number}", kind="PAYMENT", business_date=DAY)
        entry.postings.add(account=f"account-{number}", side="DEBIT", amount=100, currency="CNY")
        entry.postings.add(account=f"account-{number + 1}", side="CREDIT", amount=100, currency="CNY")
    eventually(lambda: client.call("Append", request, timeout=60))


def fill(cluster: Cluster) -> None:
    client = cluster["a1"].client
    cluster["a1"].says("journal", "create", "big", "--currency", "CNY", "--business-date", DAY)
    append(client, "big", [declaration(f"account-{n}", 10**9) for n in range(BANKS)])
    for first in range(0, ACCOUNTS, 2 * BATCH):
        append_batch(client, first)
    append(client, "big", [payment("wanted", "account-7", "account-8", 1, references={"uetr": UETR})])

    def make(number: int) -> None:
        eventually(lambda: client.create_journal(f"j{number:03}"))
        append(client, f"j{number:03}", [payment("first", *WALLETS, 1)])

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(make, range(JOURNALS - 1)))


def seconds_until(url: str, text: str) -> float:
    began = time.monotonic()
    wait_for(f"{url} shows {text}", lambda: text in get(url)[1])
    return time.monotonic() - began


def cores_used(cluster: Cluster, each_second: Callable[[], object]) -> float:
    """By the nodes and the consoles."""

    def used() -> float:
        pids = [node.pid for node in cluster] + [process.pid for process in cluster.extra]
        fields = [Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in pids]
        return sum(int(one[11]) + int(one[12]) for one in fields) / os.sysconf("SC_CLK_TCK")

    before, began = used(), time.monotonic()
    for second in range(1, SECONDS + 1):
        each_second()
        time.sleep(max(0.0, began + second * PAGE_PAUSE - time.monotonic()))
    return (used() - before) / (time.monotonic() - began)


@pytest.mark.long
@pytest.mark.stage("console-scale")
def trial(dir: Path) -> str:
    with Cluster(dir) as cluster:
        fill(cluster)
        cluster.whole()
        # The first time lets the nodes finish what the load has left them to do.
        idle = min(cores_used(cluster, lambda: None) for _ in range(2))
        consoles = [start_console(cluster) for _ in range(5)]
        pages = [console + path for console, path in zip(consoles, SCREENS)]
        watched = cores_used(cluster, lambda: [get(page, headers={"tercet-refresh": "1"}) for page in pages])
        share = (watched - idle) / len(os.sched_getaffinity(0))
        took = {path or "overview": round(seconds_until(consoles[0] + path, text), 3) for path, text in SCREENS.items()}
        cluster["a1"].kill()
        cluster["a2"].kill()
        noticed = seconds_until(consoles[0], "Datacenter a is out of contact.") + PAGE_PAUSE
    said = f"seconds a screen: {took}; five consoles use {share:.1%} of the processors; a killed zone shows within {noticed:.1f} s"
    assert max(took.values()) < 1 and share < 0.03 and noticed < 3, said
    return said
