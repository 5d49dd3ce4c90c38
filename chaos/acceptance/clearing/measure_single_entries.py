"""Measures the leader's CPU time for one hold of a batch, as a multiple of that for a hold that came alone.

    TERCET_BIN=target/release/tercet python chaos/acceptance measure_single_entries [ROUNDS]

A batch has 8,000 small holds, or 50 with large payloads. The last shape nearly fills a journal with holds, in the largest requests. Each
round reserves holds in each way, in a new journal. Then it posts, asks for and repeats some of each kind, one at a time and in random order.
"""

import os
import random
import statistics
import sys
import uuid
from functools import partial

from kit import Cluster, eventually
from kit.protocol import HOLD, POST
from kit.recovery import append, payment

CALLS = 500
# Holds in a batch, batches, and bytes of each payload.
SHAPES = {"small holds": (8_000, 2, 0), "large holds": (50, 10, 16_000), "a full journal": (8_000, 32, 300)}


def reserve(node, journal, count, payload_bytes):
    holds = [payment(uuid.uuid4().hex, kind=HOLD, uetr=uuid.uuid4().int, payload=os.urandom(payload_bytes)) for _ in range(count)]
    return list(zip(holds, append(node, journal, *holds), strict=True))


def cpu_seconds(node, call, holds):
    before = node.cpu_seconds()
    for hold, receipt in holds:
        call(hold, receipt)
    return node.cpu_seconds() - before


def trial(dir):
    with Cluster(dir) as cluster:
        node = cluster.leader()
        calls = {
            "POST": lambda hold, receipt: append(node, journal, payment(f"post-{hold['key']}", kind=POST, target=receipt)),
            "enquiry": lambda hold, _: node.client.ask("FindEntries", journal=journal, references=[hold["references"]["uetr"]]),
            "repeated hold": lambda hold, _: append(node, journal, hold),
        }
        ratios = {f"{shape}: {name}": [] for shape in SHAPES for name in calls}
        for _ in range(int(sys.argv[1]) if sys.argv[1:] else 3):
            for shape, (count, batches, payload_bytes) in SHAPES.items():
                journal = uuid.uuid4().hex
                eventually(partial(node.client.create_journal, journal, accounts="XY"))
                batched = random.sample([hold for _ in range(batches) for hold in reserve(node, journal, count, payload_bytes)], CALLS)
                alone = [reserve(node, journal, 1, payload_bytes)[0] for _ in range(CALLS)]
                for name, call in calls.items():
                    ratios[f"{shape}: {name}"].append(cpu_seconds(node, call, batched) / cpu_seconds(node, call, alone))
    return ", ".join(f"{name} {statistics.median(each):.1f} ({min(each):.1f} to {max(each):.1f})" for name, each in ratios.items())
