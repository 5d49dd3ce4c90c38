"""More large appends than a node keeps, by calls, streams and gzip, through the leader and a follower.

What is refused is not in the journal, what has a receipt is, a stream keeps its order, and single payments are never refused.
A flood of medium appends with short deadlines is refused before they pass.
"""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest
from kit import LONG_RTT_MS, Client, Cluster, Refused, eventually, expect_refusal

CALLERS, ENTRIES, PAYLOAD = 18, 16, b"x" * 60_000
ROUNDS = 5
FLOOD = 1_000
SHED, LATE = "wait for their turn", "too little of the deadline"


def large(client: Any, name: str) -> Any:
    return client.entries("j", [f"{name}-{at}" for at in range(ENTRIES)], payload=PAYLOAD)


def caller(node: Any, number: int) -> list[tuple[str, int | str]]:
    """Sends each request once. Returns its first key, with its seq or the text of its refusal."""
    client = Client(node.client_port)
    requests = [large(client, f"{node.name}-{number}-a")]
    if number % 3 == 0:
        requests += [client.entries("j", [f"{node.name}-{number}-small"]), large(client, f"{node.name}-{number}-b")]
        answers = client.call("AppendStream", iter(requests), timeout=120)
        assert all(one.refused.reason in ("", "OVERLOADED") for one in answers), answers
        said = [one.refused.message or one.appended.receipts[0].seq for one in answers]
        seqs = [one for one in said if isinstance(one, int)]
        assert seqs == sorted(seqs) and isinstance(said[1], int), said
    else:
        try:
            compression = grpc.Compression.Gzip if number % 3 == 1 else None
            said = [client.stub("Ledger", "Append")(requests[0], timeout=120, compression=compression).receipts[0].seq]
        except grpc.RpcError as error:
            assert Refused(error).reason == "OVERLOADED", error
            said = [error.details()]
    client.close()
    return [(request.entries[0].key, one) for request, one in zip(requests, said, strict=True)]


def flood(node: Any) -> list[tuple[str, int | str]]:
    """Sends more appends of 18 kB than the node books within their deadline. Returns those that have an answer, like `caller`."""
    append, results = node.client.stub("Ledger", "Append"), []
    requests = [node.client.entries("j", [f"flood-{node.name}-{number}-{at}" for at in range(200)]) for number in range(FLOOD)]
    for request, call in [(request, append.future(request, timeout=1)) for request in requests]:
        if (error := call.exception()) is None:
            results.append((request.entries[0].key, call.result().receipts[0].seq))
        elif Refused(error).reason == "OVERLOADED":
            results.append((request.entries[0].key, error.details()))
    assert any(LATE in str(said) for _, said in results), results
    return results


@pytest.mark.long
def trial(dir: Path) -> str:
    with Cluster(dir, tail=f"[limits]\ninflight_bytes = {10 << 20}", rtt_ms=LONG_RTT_MS) as cluster:
        leader = cluster.leader()
        eventually(lambda: leader.client.create_journal("j"))
        results: list[tuple[str, int | str]] = []
        # On a busy machine the callers of one round may be too slow to reach the limit.
        for first in range(0, ROUNDS * CALLERS, CALLERS):
            for node in (leader, cluster.followers()[0]):
                with ThreadPoolExecutor(CALLERS) as pool:
                    running = [pool.submit(caller, node, number) for number in range(first, first + CALLERS)]
                    while not all(one.done() for one in running):
                        key = f"single-{len(results)}"
                        results.append((key, node.client.append("j", [key], timeout=120)[0].seq))
                    results += [result for one in running for result in one.result()]
            if shed := sum(SHED in str(said) for _, said in results):
                break
        results += flood(leader)
        stored = {one.entry.key: one.seq for one in leader.client.read("j", timeout=120)}
        for key, said in results:
            assert stored.get(key) == (said if isinstance(said, int) else None), (key, said, stored.get(key))
        assert shed, f"nothing was shed: {results}"
        broken = large(leader.client, "broken").SerializeToString()[:-1]
        expect_refusal(lambda: leader.client.call("Append", broken), "REQUEST_MALFORMED")
        answers = leader.client.stub("Ledger", "AppendStream")(iter([large(leader.client, "whole"), broken]), timeout=120)
        assert [next(answers).refused.reason for _ in range(2)] == ["", "REQUEST_MALFORMED"]
        return f"{len(results)} requests, {shed} shed"
