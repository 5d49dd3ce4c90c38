"""Names that look alike, by raw gRPC: in one stream, across a failover and in a journal that takes only plain ones. Listings under load."""

import json
import re
import subprocess
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kit import DAY, Cluster, Refused, Workers, eventually, run_tercet, wait_for

HOLD, ACCOUNT, INTERNAL = 6, 9, 4


def streamed(node: Any, journal: str, keys: list[str]) -> list[str]:
    """The reason for each key, sent as a request of its own in one stream. Empty: it has a receipt."""
    requests = [node.client.entries(journal, [key]) for key in keys]
    return [answer.refused.reason for answer in node.client.call("AppendStream", iter(requests), 60)]


def in_one_stream(cluster: Any) -> None:
    """Of three spellings the first is booked, whichever it is. A program that pads every key is served, and so are its repetitions."""
    for node in (cluster.leader(), cluster.followers()[0]):
        journal = f"stream-{node.name}"
        node.client.create_journal(journal)
        spellings = ["ord-{}", "ord-{} ", "\ufefford-{}"]
        keys = [spellings[(number + turn) % 3].format(number) for number in range(30) for turn in range(3)]
        reasons = streamed(node, journal, keys)
        for at in range(0, len(keys), 3):
            assert reasons[at : at + 3] == ["", "KEY_INVALID", "KEY_INVALID"], (keys[at], reasons)
        padded = [f"{number:<12}" for number in range(100)]
        assert not any(streamed(node, journal, padded + padded))
        assert len(node.client.read(journal)) == 130


def across_a_failover(cluster: Any) -> None:
    """A new leader knows the names that the old one has just acknowledged."""
    leader, other = cluster.leader(), cluster.followers()[0]
    leader.client.create_journal("failover")
    leader.client.append("failover", ["plain", "odd "])
    leader.kill()

    def reason(key: str) -> str:
        try:
            other.client.append("failover", [key])
        except Refused as refusal:
            if refusal.code.name != "INVALID_ARGUMENT":
                raise
            return f"{refusal.reason} {refusal.metadata['character']}"
        return "booked"

    assert eventually(lambda: reason("plain\u3000")) == "KEY_INVALID U+3000"
    assert eventually(lambda: reason("odd")) == "KEY_INVALID U+0020"
    leader.start()
    cluster.whole([leader.name])


def in_a_strict_journal(node: Any) -> None:
    request = node.client.type("CreateJournalRequest")(name="strict", business_date=DAY, plain_names=True)
    request.currencies.add(code="CNY")
    assert eventually(partial(node.client.call, "CreateJournal", request)).plain_names
    assert streamed(node, "strict", ["k ", "k"]) == ["KEY_INVALID", ""]


def listings(node: Any) -> None:
    """A listing says so if, and only if, entries were appended between its pages. All balances are of one seq."""
    client = node.client
    client.create_journal("many")
    request = client.type("AppendRequest")(journal="many")
    for number in range(5_100):
        entry = request.entries.add(key=f"e{number}", kind=HOLD if number < 700 else 1, business_date=DAY)
        for side in (1, 2):
            entry.postings.add(account=f"{side}-{number}", side=side, amount=1, currency="CNY")
    for number in range(1_100):
        rule = {"account": f"declared-{number}", "role": INTERNAL}
        request.entries.add(key=f"d{number}", kind=ACCOUNT, business_date=DAY, account=rule)
    client.call("Append", request, 60)
    verbs = [["balance"], ["account", "list"], ["hold", "list"]]

    def listed(*verb: str) -> subprocess.CompletedProcess[str]:
        return run_tercet(*verb, "--journal", "many", "--endpoint", node.endpoint, timeout=60)

    for verb in verbs:
        still = listed(*verb, "--json")
        assert not still.stderr and "asOfSeq" not in still.stdout, still.stderr
    def write(_: int, stop: Any) -> None:
        count = 0
        while not stop.is_set():
            count += 1
            eventually(lambda key=f"w{count}": client.append("many", [key]))

    def mixed(*verb: str) -> Any:
        def attempt() -> subprocess.CompletedProcess[str] | None:
            done = listed(*verb)
            return done if done.stderr else None

        return wait_for("an entry comes between two pages", attempt)

    with Workers(write):
        for _ in range(5):
            whole = listed("balance", "--json")
            total = sum(int(json.loads(line)["balance"]) for line in whole.stdout.splitlines())
            assert not whole.stderr and total == 0, (whole.stderr, total)
        for verb in verbs[1:]:
            assert re.search(r"different seqs, from \d+ to \d+\)$", mixed(*verb).stdout)
            done = mixed(*verb, "--json")
            assert "different seqs" in json.loads(done.stderr)["warning"]["message"]
            assert len({json.loads(line)["asOfSeq"] for line in done.stdout.splitlines()}) > 1


@pytest.mark.long
@pytest.mark.patient
def trial(dir: Path) -> None:
    with Cluster(dir) as cluster:
        in_a_strict_journal(cluster["b2"])
        # First, because it is about the first odd names that a group has.
        across_a_failover(cluster)
        in_one_stream(cluster)
        listings(cluster.leader())
