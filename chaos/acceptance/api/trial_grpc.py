"""gRPC as its standards and ERRORS.md describe it: the order of a stream, retry policies, gzip, deadlines, health, reflection, keepalive.

The channel's options are those that ERRORS.md prints, word for word.
"""

import contextlib
import itertools
import queue
import re
import socket
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)
from h2.connection import H2Connection
from h2.events import ResponseReceived
from kit import GEO, PATIENCE, ROOT, Client, Cluster, Line, Node, Refused, eventually, expect_refusal, wait_for
from kit.client import ask_health

SERVING, SERVICE_UNKNOWN = 1, 3
SECOND_ATTEMPT = (("x-envoy-attempt-count", "2"),)


def advised_options() -> list[tuple[str, Any]]:
    block = re.search(r"```python\n(.*?)```", (ROOT / "proto/ERRORS.md").read_text(), re.DOTALL)
    assert block, "ERRORS.md has an example"
    names: dict[str, Any] = {}
    exec(block[1], names)  # noqa: S102
    return list(names["options"])


def refusal(call: Any, request: Any, **how: Any) -> Any:
    return expect_refusal(lambda: call(request, **{"timeout": PATIENCE, **how}))


def said(answer: Any) -> str:
    return str(answer.refused.reason or "receipt")


def answers_of(client: Client, requests: Iterable[Any], **how: Any) -> Iterator[Any]:
    """The answers to a stream. It may end with any reason, but not without one."""
    try:
        yield from client.stub("Ledger", "AppendStream")(iter(requests), timeout=2 * PATIENCE, **how)
    except grpc.RpcError as error:
        assert Refused(error).reason, Refused(error)


def assert_in_order(node: Node, journal: str, answers: list[Any]) -> None:
    """The journal's keys are numbers in the order sent, and no receipt follows an unknown outcome."""
    booked = [int(entry.entry.key) for entry in eventually(lambda: node.client.read_appended(journal))]
    assert booked == sorted(booked), booked
    words = [said(answer) for answer in answers]
    assert "receipt" not in itertools.dropwhile(lambda word: word != "OUTCOME_UNKNOWN", words), words
    for number, word in enumerate(words):
        assert word == "OUTCOME_UNKNOWN" or (number in booked) == (word == "receipt"), (number, word)


def order_across_a_crash(cluster: Cluster) -> str:
    node, leader = cluster["b2"], cluster.leader()
    eventually(lambda: node.client.create_journal("crash"))
    answers = []
    for answer in answers_of(node.client, (node.client.entries("crash", [str(n)]) for n in range(600))):
        answers.append(answer)
        if len(answers) == 200 and leader is not node:
            leader.kill()
    assert_in_order(node, "crash", answers)
    if not leader.is_running():
        leader.start()
    cluster.whole()
    return f"{sum(said(answer) == 'receipt' for answer in answers)} of 600 receipts across a crash"


def unknown_outcome(cluster: Cluster, journal: str) -> bool:
    """Lets a request of class geo wait in vain for the remote site. False: the leader knew already, and refused it."""
    node, remote = cluster["b2"], cluster["c1"]
    eventually(lambda: node.client.create_journal(journal))
    eventually(lambda: node.client.append(journal, ["0"], durability_class=GEO))
    first, later = node.client.entries(journal, ["1"], durability_class=GEO), node.client.entries(journal, ["2"])
    patient: queue.Queue[Any] = queue.Queue()
    remote.pause()
    try:
        patient.put(first)
        waiting = answers_of(node.client, iter(patient.get, None))
        with ThreadPoolExecutor() as threads:
            heard = threads.submit(next, waiting)
            words = [said(answer) for answer in answers_of(node.client, [first, later])]
            if (words[0], said(heard.result())) != ("OUTCOME_UNKNOWN", "OUTCOME_UNKNOWN"):
                patient.put(None)
                return False
    finally:
        remote.resume()
    assert words[1] == "STREAM_ABORTED", words
    assert not eventually(lambda: node.client.append(journal, ["2"]))[0].replayed
    # Who sends the unknown request again keeps the stream.
    eventually(lambda: node.client.append(journal, ["3"], durability_class=GEO))
    for request in (first, later, None):
        patient.put(request)
    assert [said(answer) for answer in waiting] == ["receipt", "receipt"]
    return True


def second_attempts(client: Client) -> None:
    """What a proxy's second attempt hears."""
    append, missing = client.stub("Ledger", "Append"), client.entries("nowhere", ["k"])
    assert refusal(append, missing).reason == "JOURNAL_NOT_FOUND"
    refused = refusal(append, missing, metadata=SECOND_ATTEMPT)
    assert (refused.reason, refused.metadata) == ("OUTCOME_UNKNOWN", {"last_refusal": "JOURNAL_NOT_FOUND"}), refused
    empty = client.entries("j", [])
    assert refusal(append, empty, metadata=SECOND_ATTEMPT).reason == "REQUEST_EMPTY"
    words = [said(answer) for answer in answers_of(client, [empty, missing], metadata=SECOND_ATTEMPT)]
    assert words == ["REQUEST_EMPTY", "OUTCOME_UNKNOWN"], words


def lost_receipt(cluster: Cluster) -> None:
    """A payment is booked, its receipt is lost, and the library's own retry finds no leader."""
    node = cluster["b2"]
    line = Line(node.client_port)
    client = Client(line.port, advised_options())
    eventually(lambda: client.append("j", ["before"]))
    line.cut["from"] = True
    call = client.stub("Ledger", "Append").future(client.entries("j", ["lost"]), timeout=2 * PATIENCE)
    wait_for("it is booked", lambda: any(e.entry.key == "lost" for e in eventually(lambda: node.client.read("j"))))
    cluster.kill("a1", "a2", "b1")
    direct, other = node.client.stub("Ledger", "Append"), client.entries("j", ["other"])
    wait_for("there is no leader", lambda: refusal(direct, other).reason == "NO_LEADER")
    # The keepalive gives the connection up, and the library dials again.
    wait_for("another connection", lambda: line.connections > 1)
    line.cut["from"] = False
    refused = Refused(call.exception())
    assert (refused.reason, refused.metadata.get("last_refusal")) == ("OUTCOME_UNKNOWN", "NO_LEADER"), refused
    line.close()


def compressed(client: Client) -> None:
    append, gzip = client.stub("Ledger", "Append"), grpc.Compression.Gzip
    request = client.entries("j", ["packed"], payload=b"x" * (64 << 10))
    seq = eventually(lambda: client.call("Append", request)).receipts[0].seq
    assert append(request, timeout=PATIENCE, compression=gzip).receipts[0].seq == seq
    assert [a.appended.receipts[0].seq for a in answers_of(client, [request] * 3, compression=gzip)] == [seq] * 3
    assert refusal(append, b"\0" * (64 << 20), compression=gzip).reason == "REQUEST_TOO_LARGE"


def standard_services(client: Client) -> None:
    database = ProtoReflectionDescriptorDatabase(client.channel)
    assert {name for name in database.get_services() if "tercet" in name} == {"tercet.v1.Ledger", "tercet.v1.Admin"}
    pool = DescriptorPool(database)
    for detail in ("ErrorInfo", "BadRequest", "Status"):
        pool.FindMessageTypeByName(f"google.rpc.{detail}")
    statuses = ask_health(client, "List").statuses
    assert set(statuses) == {"", "tercet.v1.Ledger", "tercet.v1.Admin"}, statuses
    assert statuses["tercet.v1.Admin"].status == SERVING
    watch = ask_health(client, "Watch", service="other")
    assert next(watch).status == SERVICE_UNKNOWN and watch.is_active()
    watch.cancel()


def expired_deadline(node: Node) -> None:
    """A request that never comes, over bare HTTP/2: a gRPC library would give its own status, and not the node's."""
    link = H2Connection()
    link.initiate_connection()
    call = {":method": "POST", ":scheme": "http", ":authority": "node", ":path": "/tercet.v1.Ledger/Append"}
    link.send_headers(1, [*call.items(), ("content-type", "application/grpc"), ("grpc-timeout", "200m")])
    with socket.create_connection(("127.0.0.1", node.client_port), PATIENCE) as wire:
        while True:
            wire.sendall(link.data_to_send())
            data = wire.recv(1 << 16)
            assert data, "the node has closed the connection"
            for event in link.receive_data(data):
                if isinstance(event, ResponseReceived):
                    assert (b"grpc-status", b"4") in event.headers, event.headers
                    return


def cut_line(node: Node) -> float:
    """How long it takes to notice a cut under a call that has been silent for three pings."""
    line = Line(node.client_port)
    client = Client(line.port, advised_options())
    watch = ask_health(client, "Watch", service="tercet.v1.Admin")
    next(watch)
    # The silence is what is tried.
    time.sleep(35)
    assert watch.is_active()
    line.cut.update({"to": True, "from": True})
    began = time.monotonic()
    with contextlib.suppress(grpc.RpcError):
        next(watch)
    line.close()
    return time.monotonic() - began


@pytest.mark.long
def trial(dir: Path) -> str:
    with Cluster(dir, tls=False) as cluster, ThreadPoolExecutor() as threads:
        node = cluster["b2"]
        eventually(lambda: node.client.create_journal("j"))
        standard_services(node.client)
        noticing = threads.submit(cut_line, node)
        compressed(node.client)
        expired_deadline(node)
        second_attempts(node.client)
        crash = order_across_a_crash(cluster)
        assert any(unknown_outcome(cluster, f"unknown-{attempt}") for attempt in range(5))
        lost_receipt(cluster)
        noticed = noticing.result()
        assert noticed < 25, f"a cut line was noticed after {noticed:.0f} s"
        return f"{crash}; a cut line was noticed after {noticed:.0f} s"
