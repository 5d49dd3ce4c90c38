"""Names that look like others are refused, by raw gRPC and in one stream. Listings under load."""

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
from kit import DAY, Cluster, Workers, eventually, run_tercet, wait_for

HOLD = 6


def streamed(node: Any, journal: str, keys: list[str]) -> list[str]:
    """The reason for each key, sent as a request of its own in one stream. Empty: it has a receipt."""
    requests = [node.client.entries(journal, [key]) for key in keys]
    return [answer.refused.reason for answer in node.client.call("AppendStream", iter(requests), 60)]


def in_one_stream(cluster: Any) -> None:
    """Of three spellings only the plain one is booked, wherever it stands."""
    for node in (cluster.leader(), cluster.followers()[0]):
        journal = f"stream-{node.name}"
        node.client.create_journal(journal)
        spellings = ["ord-{}", "ord-{} ", "\ufefford-{}"]
        keys = [spellings[(number + turn) % 3].format(number) for number in range(30) for turn in range(3)]
        assert streamed(node, journal, keys) == ["" if re.fullmatch(r"ord-\d+", key) else "KEY_INVALID" for key in keys]
        assert len(node.client.read_appended(journal)) == 30


def listings(node: Any) -> None:
    """A listing says so if, and only if, entries were appended between its pages. All balances are of one seq."""
    client = node.client
    client.create_journal("many")
    for side in (1, 2):
        client.declare("many", [f"{side}-{number}" for number in range(5_100)], timeout=60)
    request = client.type("AppendRequest")(journal="many")
    for number in range(5_100):
        entry = request.entries.add(key=f"e{number}", kind=HOLD if number < 700 else 1, business_date=DAY)
        for side in (1, 2):
            entry.postings.add(account=f"{side}-{number}", side=side, amount=1, currency="CNY")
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
        in_one_stream(cluster)
        listings(cluster.leader())
