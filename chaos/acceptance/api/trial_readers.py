"""Readers that are slow get everything, tails are counted, and whoever takes no answers keeps no admission.

Forty readers of large entries take a message now and then, more than a node reads ahead for one address. Tails beyond those that an address
may have are refused with a reason, and their places come back. Streams of appends whose answers nobody takes ask for more than the node admits
at once: it is carried out all the same, and others append.
"""

import struct
import time
from functools import partial

import grpc
import pytest
from kit import GEO, SETUP_SEQS, Client, Cluster, Refused, in_threads, unless_refused, wait_for
from kit.http2 import Http2

READERS, TAILS, ADMITTED = 40, 512, 256
ENTRIES, PAYLOAD = 240, b"x" * 60_000
HEAD = SETUP_SEQS + ENTRIES


def slow_but_steady(node, method, request, wrong):
    """Takes a message at a time, with pauses, over a connection that takes little ahead."""
    client = Client(node.client_port, [("grpc.use_local_subchannel_pool", 1), ("grpc.http2.lookahead_bytes", 1 << 16)])
    seqs = []
    try:
        stream = client.stub("Ledger", method)(request, timeout=120)
        for answer in stream:
            seqs += [entry.seq for entry in answer.entries]
            if len(seqs) >= HEAD:
                break
            time.sleep(0.03)
        stream.cancel()
    except grpc.RpcError as error:
        wrong.append(f"{method}: {Refused(error)} after {len(seqs)} entries")
    if seqs != list(range(1, HEAD + 1)):
        wrong.append(f"{method}: {len(seqs)} entries, the last {seqs[-1:]}")
    client.close()


def slow_readers(leader):
    make, wrong = leader.client.type, []
    requests = [("Read", make("ReadRequest")(journal="large")), ("Tail", make("TailRequest")(journal="large", from_seq=1))]
    began = time.monotonic()
    in_threads(partial(slow_but_steady, leader, *requests[n % 2], wrong) for n in range(READERS))
    assert not wrong, wrong[:5]
    return time.monotonic() - began


def counted_tails(leader):
    """This machine's own address may have half of all."""
    clients = [Client(leader.client_port, [("grpc.use_local_subchannel_pool", 1)]) for _ in range(3)]
    request = leader.client.type("TailRequest")(journal="large", from_seq=HEAD)

    def tail(n):
        stream = clients[n % len(clients)].stub("Ledger", "Tail")(request, timeout=120)
        try:
            next(stream)
            return stream
        except grpc.RpcError as error:
            return Refused(error)

    opened = [tail(n) for n in range(TAILS)]
    refused = [one for one in opened if isinstance(one, Refused)]
    assert not refused, refused[:3]
    beyond = tail(0)
    assert isinstance(beyond, Refused) and beyond.reason == "OVERLOADED", beyond
    # Others are served meanwhile.
    assert leader.client.append("large", ["meanwhile"])[0].seq == HEAD + 1
    opened[7].cancel()
    again = wait_for("a place that was given back", lambda: None if isinstance(one := tail(0), Refused) else one)
    for stream in [*opened, again]:
        stream.cancel()
    for client in clients:
        client.close()


def untaken_answers(cluster, leader):
    """Streams without a window: one append that is answered at once, behind it more than is admitted that wait for the remote site."""
    client, links = leader.client, []
    cluster["c1"].pause()
    for number in range(4):
        link = Http2(leader.client_port, window=0)
        link.turn(1)
        for stream in range(8):
            at = link.open("/tercet.v1.Ledger/AppendStream")
            for n in range(64):
                request = client.entries("small", [f"{number}-{stream}-{n}"], durability_class=GEO if n else 0)
                message = request.SerializeToString()
                link.h2.send_data(at, b"\0" + struct.pack(">I", len(message)) + message)
        link.flush()
        links.append(link)
    cluster["c1"].resume()

    def admitted():
        # They are alive: pings are answered.
        assert all(link.turn() for link in links)
        waiting = ("OVERLOADED", "PLACEMENT_UNREACHABLE", "OUTCOME_UNKNOWN")
        return unless_refused(lambda: client.append("small", ["another"], durability_class=GEO), only=waiting)

    wait_for("the admission comes back", admitted, 25)
    for link in links:
        link.socket.close()


@pytest.mark.long
def trial(dir):
    with Cluster(dir, tail=f"[limits]\ninflight_requests = {ADMITTED}") as cluster:
        leader = cluster.leader()
        leader.client.create_journal("large")
        for n in range(ENTRIES // 60):
            leader.client.append("large", [f"{n}-{m}" for m in range(60)], payload=PAYLOAD, timeout=60)
        took = slow_readers(leader)
        counted_tails(leader)
        leader.client.create_journal("small")
        untaken_answers(cluster, leader)
        assert cluster.leader() is leader
        return f"{READERS} slow readers had {ENTRIES} entries each in {took:.0f} s"
