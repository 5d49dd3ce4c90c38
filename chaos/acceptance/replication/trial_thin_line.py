"""A line that is only slow: the remote node catches up in about the time that the bytes take, and nobody else notices.

Was: 10 MiB for the remote node over a line of 500 kB/s never arrived. A request was given up when it had not been answered within five
election time-outs, whatever its size, and sent again from its beginning: 37 MB in 84 s, over 36 connections.

The lines here have one queue for all connections, as a router has: what is sent too early stands before heartbeats and votes.
"""

import time
from contextlib import contextmanager

import pytest
from kit import REMOTE_LINES, Cluster, Load, on_a_steady_disk, wait_for

CITY, GEO = 1, 2
KIB = 1 << 10
# What a line holds before it pushes back.
QUEUE = 256 * KIB


def sent(cluster, to_c1=True):
    """Bytes towards c1, or from it: both on connections that it dials and on those that others dial."""
    return sum(line.sent["to" if (to == "c1") == to_c1 else "from"] for (_, to), line in cluster.line.items())


def terms(cluster):
    return [node.group().term for node in cluster]


@contextmanager
def measured(cluster, what, bytes, seconds_max):
    """What happens here takes no more than so long, sends little more than so many bytes to c1, and changes no leader."""
    before, term, began = sent(cluster), terms(cluster), time.monotonic()
    said = {}
    yield said
    took, count = time.monotonic() - began, sent(cluster) - before
    said["words"] = f"{what} in {took:.1f} s, {count / 1e6:.2f} MB sent"
    print(said["words"], flush=True)
    assert terms(cluster) == term, f"{what}: terms went from {term} to {terms(cluster)}"
    assert took < seconds_max, f"{what} took {took:.1f} s, not {seconds_max}"
    assert count < 1.3 * bytes + 100_000, f"{what}: {count} bytes were sent for {bytes}"


def caught_up(cluster):
    leader = cluster.leader().group()
    return lambda: (g := cluster["c1"].group()) and g.flushed_index >= leader.last_index


def payments(count, name):
    return [f"{name}-{number}" for number in range(count)]


def backlog(cluster):
    """10 MiB over 500 kB/s, while others append."""
    client = cluster.leader().client
    load = Load(cluster, "j", clients=2, through="a1", payload=b"")
    bytes = 160 * 64 * KIB
    try:
        with measured(cluster, "10 MiB at 500 kB/s", bytes, 3 * bytes / 500_000) as said:
            began = time.monotonic()
            for request in range(10):
                client.append("j", payments(16, f"backlog-{request}"), payload=b"x" * 64 * KIB)
            wait_for("c1 has caught up", caught_up(cluster))
    finally:
        load.stop()
    wait_for("c1 has the others' entries, too", caught_up(cluster))
    assert load.longest_gap(began) < 1.5 and not load.errors, (load.longest_gap(began), load.errors)
    return said["words"]


def one_large_append(cluster):
    """A request of nearly 4 MiB that waits for the remote site, at 1 MB/s."""
    cluster.shape_lines(rate=1_000_000, delay=0.015, queue=QUEUE)
    client, keys, bytes = cluster.leader().client, payments(62, "large"), 62 * 64 * KIB
    with measured(cluster, "4 MiB of class geo at 1 MB/s", bytes, 3 * bytes / 1_000_000) as said:
        receipts = client.append("j", keys, payload=b"y" * 64 * KIB, durability_class=GEO)
    assert [receipt.key for receipt in receipts] == keys
    return said["words"]


def through_the_remote(cluster):
    """A client of the remote node appends 2 MiB at 200 kB/s: longer than a request's 5 s only to reach the leader."""
    cluster.shape_lines(rate=200_000, delay=0.015, queue=QUEUE)
    keys, bytes = payments(32, "forwarded"), 32 * 64 * KIB
    with measured(cluster, "2 MiB through c1 at 200 kB/s", bytes, 6 * bytes / 200_000) as said:
        before = sent(cluster, to_c1=False)
        receipts = cluster["c1"].client.append("j", keys, payload=b"w" * 64 * KIB, timeout=60)
        assert [receipt.key for receipt in receipts] == keys and not any(receipt.replayed for receipt in receipts)
        count = sent(cluster, to_c1=False) - before
    assert count < 1.3 * bytes, f"{count} bytes were forwarded for {bytes}"
    return said["words"]


def thinnest(cluster):
    """64 kB/s and 300 ms, as declared: small appends of class geo go on beside a backlog."""
    client, bytes, waits = cluster.leader().client, 0, []
    with measured(cluster, "geo beside a backlog at 64 kB/s", 6 * 64 * KIB, 30) as said:
        for number in range(6):
            client.append("j", payments(1, f"thin-{number}"), payload=b"z" * 64 * KIB)
            began = time.monotonic()
            client.append("j", [f"small-{number}"], durability_class=GEO)
            waits.append(time.monotonic() - began)
    return f"{said['words']}, each waited {max(waits):.1f} s at most"


def restarted(cluster):
    """Was: c1 never took part again, because no greeting over such a line was answered within 300 ms."""
    cluster["c1"].restart()
    cluster.whole(["c1"])
    wait_for("c1 has caught up after its restart", caught_up(cluster))
    return "c1 restarted"


@contextmanager
def cluster_with_journal(dir, rate, delay, **how):
    with Cluster(dir, lines=REMOTE_LINES, start=False, **how) as cluster:
        cluster.shape_lines(rate=rate, delay=delay, queue=QUEUE)
        cluster.start()
        cluster.leader().client.create_journal("j")
        yield cluster


@pytest.mark.long
@on_a_steady_disk
def trial(dir):
    with cluster_with_journal(dir / "near", 500_000, 0.015) as cluster:
        said = [backlog(cluster), one_large_append(cluster), through_the_remote(cluster)]
    declared = {"a-b": 1.0, "a-c": 300.0, "b-c": 300.0}
    with cluster_with_journal(dir / "far", 64_000, 0.15, rtt_ms=declared) as cluster:
        said += [thinnest(cluster), restarted(cluster)]
    return "; ".join(said)
