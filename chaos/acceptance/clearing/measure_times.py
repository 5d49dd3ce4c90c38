"""Measures how late the holds of many journals end, and how a read by time grows with ten times the entries.

    TERCET_BIN=target/release/tercet python chaos/acceptance measure_times [JOURNALS [ENTRIES]]

The defaults are 1,000 journals, and 1 M entries against 10 M. All holds are due within about a second.
"""

import math
import random
import statistics
import sys
import time
from functools import partial

from kit import SETUP_SEQS, Cluster, eventually, postings, wait_for

BATCH, READS = 1_000, 300


def append(client, journal, *entries):
    dated = [{"business_date": "2026-01-05", **entry} for entry in entries]
    return eventually(lambda: client.ask("Append", journal=journal, entries=dated, brief_receipts=True)).receipts[-1]


def worst_delay(client, journals):
    names = [f"j{number}" for number in range(journals)]
    began = time.monotonic()
    for name in names:
        eventually(partial(client.create_journal, name, accounts="AB"))
        append(client, name, {"key": "permit", "kind": "AMENDMENT", "amendment": {"own_hold_timeouts": True}})
    # Reserving takes about half as long as creating and amending did.
    end = 2 * time.monotonic() - began + 2
    due_us = {}
    for name in names:
        seconds = max(1, math.ceil(end - time.monotonic()))
        held = append(client, name, {"key": "h", "kind": "HOLD", "postings": postings("A", "B", 1), "hold": {"timeout_seconds": seconds}})
        due_us[name] = held.recorded_at_us + seconds * 10**6
    # Questions would disturb what is measured.
    time.sleep(max(0, end + 2 - time.monotonic()))
    for name in names:
        wait_for("a hold ends", lambda name=name: not client.ask("ListHolds", journal=name).holds)
    return max(client.ask("GetEntry", journal=name, seq=SETUP_SEQS + 5).recorded_at_us - due for name, due in due_us.items()) / 10**6


def read_ms(client, since_us):
    began = time.monotonic()
    first = client.ask("GetRange", journal="long", since_us=since_us, until_us=since_us + 1).first_seq
    assert sum(len(answer.entries) for answer in client.ask("Read", journal="long", from_seq=first, to_seq=first + 19)) == 20
    return (time.monotonic() - began) * 1000


def trial(dir):
    journals = int(sys.argv[1]) if sys.argv[1:] else 1_000
    entries = int(sys.argv[2]) if sys.argv[2:] else 1_000_000
    with Cluster(dir) as cluster:
        client = cluster.leader().client
        results = [f"{journals:,} journals: at most {worst_delay(client, journals):.2f} s late"]
        eventually(partial(client.create_journal, "long"))
        times = []
        for size in (entries, 10 * entries):
            for batch in range(len(times), size // BATCH):
                times.append(append(client, "long", *({"key": f"{batch}-{at}", "kind": "NOTE"} for at in range(BATCH))).recorded_at_us)
            results.append(f"20 of {size:,} entries by time: {statistics.median(read_ms(client, at) for at in random.choices(times, k=READS)):.2f} ms")
    return "; ".join(results)
