"""Measures what unique references cost: the batch rate beside payments without a UETR, and a node's start as the journal grows.

    TERCET_BIN=target/release/tercet python chaos/acceptance measure_references [ROUNDS [BATCHES]]

Two journals get such payments in alternating rounds of BATCHES batches of 1,000 from four clients.
"""

import os
import statistics
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from kit import DAY, Cluster, eventually, postings

BANKS = [f"BK{chr(65 + number // 26)}{chr(65 + number % 26)}CNBJ" for number in range(100)]
BATCH = 1000


def open_journal(cluster, name):
    cluster["a1"].says("journal", "create", name, "--currency", "CNY", "--business-date", DAY)
    client = cluster["a1"].client
    rules = [{"account": bank, "participant": bank, "role": "POSITION", "limits": [{"currency": "CNY", "floor": -(1 << 50)}]} for bank in BANKS]
    entries = [{"key": rule["account"], "kind": "ACCOUNT", "business_date": DAY, "account": rule} for rule in rules]
    client.ask("Append", journal=name, entries=entries)


def batches(client, count, has_uetr):
    """Encoded requests without a journal, so that the client does next to nothing while the time is taken."""
    key, uetr = "K" * 32, "U" * 36
    templates = []
    for number in range(len(BANKS)):
        paid = postings(BANKS[number], BANKS[number - 1], 100)
        entry = {"key": key, "kind": "PAYMENT", "business_date": DAY, "postings": paid, "references": {"uetr": uetr * has_uetr}, "payload": bytes(256)}
        templates.append(client.type("AppendRequest")(entries=[entry], brief_receipts=True).SerializeToString())

    def payment(number):
        return templates[number % len(BANKS)].replace(key.encode(), os.urandom(16).hex().encode()).replace(uetr.encode(), str(uuid.uuid4()).encode())

    return [b"".join(map(payment, range(BATCH))) for _ in range(count)]


def rate(client, journal, requests):
    append, named = client.channel.unary_unary("/tercet.v1.Ledger/Append"), client.type("AppendRequest")(journal=journal).SerializeToString()
    began = time.monotonic()
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda request: append(named + request, timeout=60), requests))
    return len(requests) * BATCH / (time.monotonic() - began)


def start_after_kill(node):
    node.kill()
    began = time.monotonic()
    node.start()
    eventually(lambda: node.client.ask("GetJournal", name="unique", consistency="LOCAL"))
    return time.monotonic() - began


def trial(dir):
    rounds, count = (*map(int, sys.argv[1:]), *(6, 100)[len(sys.argv) - 1 :])
    with Cluster(dir) as cluster:
        open_journal(cluster, "plain")
        open_journal(cluster, "unique")
        ratios = []
        for number in range(rounds):
            client = cluster.leader().client
            requests = {name: batches(client, count, name == "unique") for name in ("plain", "unique")}
            rates = {name: rate(client, name, requests[name]) for name in (("plain", "unique") if number % 2 else ("unique", "plain"))}
            ratios.append(rates["unique"] / rates["plain"])
            start = start_after_kill(cluster["c1"])
            cluster.whole()
            print(f"{(number + 1) * count * BATCH:>10,} entries each: {rates['plain']:,.0f} and {rates['unique']:,.0f} a second; start in {start:.2f} s", flush=True)
        return f"unique references keep {statistics.median(ratios):.2f} of the rate ({min(ratios):.2f} to {max(ratios):.2f})"
