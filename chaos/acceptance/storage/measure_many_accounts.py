"""Measures a follower's start after `kill -9` and the cluster's clean stop, with 1,000,000 accounts, for this build and a released one.

    TERCET_RELEASED_BIN=... TERCET_BIN=target/release/tercet python chaos/acceptance measure_many_accounts [ROUNDS]

Both clusters run at once, and take turns. A start ends when the node shows the last payment.
"""

import random
import statistics
import sys
import time
import uuid
from contextlib import ExitStack
from functools import partial

from kit import LOCAL, TERCET, Cluster, eventually, terminate, wait_for
from kit.recovery import append
from kit.versions import RELEASED, needs_release

ACCOUNTS, POSTINGS, ENTRIES = 1_000_000, 8, 2_500


def pay(cluster, numbers):
    """Posts to these accounts, and returns the last seq."""
    for first in range(0, len(numbers), POSTINGS * ENTRIES):
        postings = [
            {"account": f"account-{number:08}", "side": 1 + at % 2, "amount": 100, "currency": "CNY"}
            for at, number in enumerate(numbers[first : first + POSTINGS * ENTRIES])
        ]
        entries = [
            {"key": uuid.uuid4().hex, "kind": 1, "business_date": "2026-01-05", "postings": postings[at : at + POSTINGS]}
            for at in range(0, len(postings), POSTINGS)
        ]
        seq = append(cluster["a1"], "j", *entries)[-1].seq
    return seq


def until_shown(node, seq):
    ask = partial(node.client.ask, "GetJournal", name="j", consistency=LOCAL)
    wait_for(f"{node.name} shows seq {seq}", lambda: eventually(ask).head.seq >= seq, pause=0.01)


def trial(dir):
    needs_release()
    programs = {"released": RELEASED, "this build": TERCET}
    clusters, starts, figures = {}, {name: [] for name in programs}, []
    with ExitStack() as stack:
        for number, (name, program) in enumerate(programs.items()):
            cluster = clusters[name] = stack.enter_context(Cluster(dir / str(number), start=False))
            cluster.start(program=program)
            eventually(partial(cluster["a1"].client.create_journal, "j"))
            for first in range(0, ACCOUNTS if program == TERCET else 0, ENTRIES):
                names = [f"account-{number:08}" for number in range(first, first + ENTRIES)]
                eventually(partial(cluster["a1"].client.declare, "j", names))
            pay(cluster, random.sample(range(ACCOUNTS), ACCOUNTS))
        for _ in range(int(sys.argv[1]) if sys.argv[1:] else 3):
            for name, cluster in clusters.items():
                seq = pay(cluster, random.sample(range(ACCOUNTS), ACCOUNTS // 10))
                for node in cluster:
                    until_shown(node, seq)
                cluster["c1"].kill()
                began = time.monotonic()
                cluster["c1"].start(program=programs[name])
                until_shown(cluster["c1"], seq)
                starts[name].append(time.monotonic() - began)
        for name, cluster in clusters.items():
            began = time.monotonic()
            terminate(*cluster)
            each = starts[name]
            figures.append(f"{name}: start {statistics.median(each):.1f} s ({min(each):.1f} to {max(each):.1f}), stop {time.monotonic() - began:.1f} s")
    return "; ".join(figures)
